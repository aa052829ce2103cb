"""Patroni with PostgreSQL moves from the v2 API to v3, while vip-manager follows its leader with v2."""

import contextlib
import ctypes
import json
import os
import pathlib
import shutil
import signal
import sys
import tempfile
import threading
import time

import psycopg2
from support.checking import check, eventually, expect, expect_equal
from support.cluster import free_port, request
from support.operating import Client, endpoints, quorate
from support.programs import start

CLONE_NEWNET = 0x40000000
VIRTUAL_ADDRESS = "192.0.2.10"
# PostgreSQL refuses to run as root. The capability lets its user read a checkout in root's home directory.
AS_POSTGRES = [
    "setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups",
    "--inh-caps=+dac_read_search", "--ambient-caps=+dac_read_search",
]  # fmt: skip


def enter_own_network(ctx):
    """Moves the check to a network namespace with one interface for each node, because vip-manager adds addresses."""
    libc, original = ctypes.CDLL(None), os.open("/proc/thread-self/ns/net", os.O_RDONLY)
    expect_equal(libc.unshare(CLONE_NEWNET), 0, "unshare")
    ctx.cleanups += [lambda: os.close(original), lambda: libc.setns(original, CLONE_NEWNET)]
    links = "link set lo up\nlink add pg1 type veth peer name pg2\nlink set pg1 up\nlink set pg2 up\n"
    links += "address add 192.0.2.1/24 dev pg1\naddress add 192.0.2.2/24 dev pg2\n"
    expect_equal(ctx.run("ip", "-batch", "-", stdin=links).returncode, 0, "exit code of ip")


class Node:
    """Patroni, its PostgreSQL and its vip-manager."""

    def __init__(self, ctx, name, members):
        self.ctx, self.name, self.members, self.patroni = ctx, name, members, None
        self.port, self.rest_port = free_port(), free_port()
        self.home = pathlib.Path(tempfile.mkdtemp(prefix="patroni-"))
        shutil.chown(self.home, "postgres")
        ctx.cleanups += [lambda: shutil.rmtree(self.home, ignore_errors=True), self.crash]
        start(
            ctx, f"vip-{name}", "vip-manager", "--ip", VIRTUAL_ADDRESS, "--netmask", "24", "--interface", name,
            "--trigger-key", "/service/db/leader", "--trigger-value", name, "--interval", "200",
            "--dcs-endpoints", ",".join(member.url for member in members),
        )  # fmt: skip

    def start(self, api):
        database, rest = f"127.0.0.1:{self.port}", f"127.0.0.1:{self.rest_port}"
        timing = {"ttl": 20, "loop_wait": 1, "retry_timeout": 9}
        settings = {
            "scope": "db",
            "name": self.name,
            # With one member, Patroni must not look up the others. In a fleet, they all announce 127.0.0.1.
            api: {"hosts": [member.address for member in self.members], "use_proxies": len(self.members) == 1},
            "restapi": {"listen": rest, "connect_address": rest},
            "watchdog": {"mode": "off"},
            "bootstrap": {"dcs": timing | {"postgresql": {"use_pg_rewind": True}}, "initdb": ["no-sync"]},
            "postgresql": {
                "listen": database,
                "connect_address": database,
                "data_dir": str(self.home / "data"),
                "bin_dir": str(max(pathlib.Path("/usr/lib/postgresql").glob("*/bin/postgres")).parent),
                "authentication": {"superuser": {"username": "postgres"}, "replication": {"username": "replicator"}},
                "parameters": {"unix_socket_directories": str(self.home)},
                "basebackup": {"checkpoint": "fast"},
            },
        }
        (self.home / "patroni.yml").write_text(json.dumps(settings))
        command = [*AS_POSTGRES, "env", "--chdir", self.home, sys.executable, "-m", "patroni", "patroni.yml"]
        self.patroni = start(self.ctx, f"{self.name}-{api}", *command, env={"HOME": str(self.home), "LC_ALL": "C"})

    def crash(self):
        if self.patroni:
            self.patroni.kill()
        with contextlib.suppress(OSError):
            os.kill(int((self.home / "data/postmaster.pid").read_text().split()[0]), signal.SIGQUIT)

    def query(self, sql):
        """Returns the first value of the result, or None after an error."""
        address = f"host=127.0.0.1 port={self.port} user=postgres connect_timeout=5"
        with contextlib.suppress(psycopg2.Error), contextlib.closing(psycopg2.connect(address)) as connection:
            connection.autocommit = True
            cursor = connection.cursor()
            cursor.execute(sql)
            return cursor.fetchone()[0]
        return None

    def is_primary(self):
        return self.query("select not pg_is_in_recovery()")

    def rest(self, path, body=None):
        url = f"http://127.0.0.1:{self.rest_port}{path}"
        return request("POST" if body else "GET", url, body=body and json.dumps(body).encode(), timeout=30)

    def sees_switchover(self):
        return "scheduled_switchover" in self.rest("/cluster").text

    def has_address(self):
        return VIRTUAL_ADDRESS in self.ctx.run("ip", "-brief", "address", "show", self.name).stdout


def expect_leader(leader, other):
    eventually(leader.is_primary, 90, f"{leader.name} is the primary", interval=0.5)
    eventually(lambda: leader.has_address() and not other.has_address(), 20, f"only {leader.name} has the address", 0.5)


def expect_replication(leader, replica):
    row = leader.query("create table if not exists t (n serial); insert into t default values returning n")
    expect(row, f"{leader.name} refuses a write")
    eventually(lambda: replica.query("select max(n) from t") == row, 90, f"{replica.name} replicates", interval=0.5)


def look_for_two_primaries(ctx, first, second):
    """Polls both nodes until the check ends. Returns an event that is set if both were primaries at once."""
    found, over = threading.Event(), threading.Event()

    def poll():
        while not over.wait(0.2):
            if first.is_primary() and second.is_primary() and first.is_primary():
                found.set()

    ctx.cleanups.append(over.set)
    threading.Thread(target=poll, daemon=True).start()
    return found


def delete_and_undo(ctx, members, leader, replica, api):
    """All keys are deleted in the store. Running nodes write most of them again, but not a scheduled switchover."""
    client, nodes, prefix = Client(members[0]), (leader, replica), "/service/db/"

    def delete():
        revision = client.revision()
        client.v2("DELETE", prefix, recursive="true") if api == "v2" else client.delete(prefix)
        return revision

    def is_quiet():
        before = client.revision()
        time.sleep(2)
        return client.revision() == before

    def expect_switchover(is_seen):
        eventually(lambda: all(node.sees_switchover() == is_seen for node in nodes), 90, f"both nodes see a switchover: {is_seen}", 0.5)

    switchover = {"leader": leader.name, "scheduled_at": "2099-01-01T00:00:00+00:00"}
    eventually(lambda: leader.rest("/switchover", switchover).status == 202, 90, "a switchover is scheduled", interval=0.5)
    expect_switchover(True)

    # Stopped nodes cannot write their keys again, so all keys are those of the undo, with their TTLs and leases.
    for node in nodes:
        node.patroni.pause()
    eventually(is_quiet, 90, "the writes that the nodes had already sent are applied")
    revision = delete()
    quorate(ctx, "undo", prefix, "--to", revision, "--yes", *endpoints(members), says=f"restore {prefix}leader")
    expect_equal(client.values(prefix), client.values(prefix, revision=revision), "the keys of Patroni after the undo")
    expect("ttl" in client.v2("GET", f"{prefix}leader"), "the key of the leader has become permanent")
    for node in nodes:
        node.patroni.resume()
    expect_replication(leader, replica)

    revision = delete()
    expect_switchover(False)
    # Patroni clears a switchover that it sees when it takes the lock.
    eventually(lambda: f"{prefix}leader" in client.values(prefix), 90, "the leader takes its lock again")
    done = ctx.run(ctx.programs["quorate"], "undo", prefix, "--to", revision, "--only-deleted", "--yes", *endpoints(members))
    # A node may write one of its keys between the preview and the undo.
    is_done = done.returncode == 0 or "changed since the preview" in done.stdout
    expect(is_done and f"restore {prefix}failover" in done.stdout, f"the undo: {done.stdout}{done.stderr}")
    expect_switchover(True)
    expect_leader(leader, replica)
    expect_replication(leader, replica)
    client.delete(f"{prefix}failover")


@check("v3-patroni", timeout=400, slow=True)
def patroni_moves_to_v3(ctx):
    enter_own_network(ctx)
    members = ctx.static_cluster()
    first, second = Node(ctx, "pg1", members), Node(ctx, "pg2", members)
    two_primaries = look_for_two_primaries(ctx, first, second)
    first.start("etcd")
    expect_leader(first, second)
    second.start("etcd")
    expect_replication(first, second)

    second.patroni.stop(60)
    second.start("etcd3")
    expect_replication(first, second)
    expect_leader(first, second)
    delete_and_undo(ctx, members, first, second, "v2")

    # The v3 node must see that the v2 key of the leader expires.
    first.crash()
    expect_leader(second, first)
    first.start("etcd")
    expect_replication(second, first)
    delete_and_undo(ctx, members, second, first, "v3")

    first.patroni.stop(60)
    first.start("etcd3")
    ctx.leader(members).kill()
    expect_replication(second, first)
    ctx.leader(members)
    second.patroni.stop(60)
    expect_leader(first, second)
    expect_equal(first.query("select count(*) from t"), 8, "the rows after two failovers")
    expect(not two_primaries.is_set(), "both nodes were primaries at the same time")


@check("v3-patroni-after-a-restart-of-its-daemon", timeout=400, slow=True)
def daemon_of_old_primary(ctx):
    """Each node knows only its own daemon. That of the primary returns after the failover, with the old key of the leader."""
    enter_own_network(ctx)
    members = ctx.static_cluster()
    first, second = Node(ctx, "pg1", members[:1]), Node(ctx, "pg2", members[1:2])
    first.start("etcd3")
    eventually(first.is_primary, 90, "pg1 is the primary", interval=0.5)
    second.start("etcd3")
    expect_replication(first, second)

    members[0].stop(60)
    eventually(lambda: second.is_primary() and not first.is_primary(), 120, "pg2 is the only primary", interval=0.5)
    expect_equal(second.query("create table committed as select 7 as n; select n from committed"), 7, "the new table")
    # The daemon stays behind for longer than Patroni waits between two attempts. Patroni 3.0.2 takes over if it gets the old key.
    for member in members[1:]:
        member.pause()
    members[0].start()
    time.sleep(1.5)
    for member in members[1:]:
        member.resume()
    eventually(lambda: first.query("select n from committed") == 7, 120, "pg1 gets the new table", interval=0.5)
    expect("promoted self to leader" not in first.patroni.output(), "the old primary has taken over")
    expect(second.is_primary(), "pg2 is no longer the primary")
