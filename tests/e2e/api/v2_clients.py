"""Existing clients: etcdctl and python-etcd."""

import os
import pathlib
import re
import socket

from support.checking import ALL_MODES, BOTH, CheckFailed, allow_open_files, check, eventually, expect, expect_equal
from support.cluster import request

# Arguments, exit code, stdout and stderr, for both versions of etcdctl.
ETCDCTL = (
    (["set", "/ctl/a", "one"], 0, r"one\n", ""),
    (["get", "/ctl/a"], 0, r"one\n", ""),
    (["--output", "extended", "get", "/ctl/a"], 0, r"Key: /ctl/a\nCreated-Index: \d+\nModified-Index: \d+\nTTL: 0\nIndex: \d+\n\none\n", ""),
    (["mk", "/ctl/a", "two"], 4, "", r"Error:  105: Key already exists \(/ctl/a\) \[\d+\]\n"),
    (["update", "/ctl/a", "two"], 0, r"two\n", ""),
    (["set", "/ctl/a", "three", "--swap-with-value", "two"], 0, r"three\n", ""),
    (["set", "/ctl/a", "four", "--swap-with-value", "two"], 4, "", r"Error:  101: Compare failed \(\[two != three\]\) \[\d+\]\n"),
    (["get", "/ctl/none"], 4, "", r"Error:  100: Key not found \(/ctl/none\) \[\d+\]\n"),
    (["mkdir", "/ctl/dir"], 0, "", ""),
    (["set", "/ctl/dir/b", "five"], 0, r"five\n", ""),
    (["get", "/ctl/dir"], 1, "", r"/ctl/dir: is a directory\n"),
    (["ls", "--sort", "--recursive", "-p", "/ctl"], 0, r"/ctl/a\n/ctl/dir/\n/ctl/dir/b\n", ""),
    (["set", "/ctl/ttl", "x", "--ttl", "60"], 0, r"x\n", ""),
    (["rm", "/ctl/a"], 0, r"PrevNode.Value: three\n", ""),
    (["rm", "/ctl/dir"], 4, "", r"Error:  102: Not a file \(/ctl/dir\) \[\d+\]\n"),
    (["rm", "--recursive", "/ctl"], 0, "", ""),
    (["member", "list"], 0, r"([0-9a-f]+: name=m[123] peerURLs=https?://[\d.:]+ clientURLs=https?://[\d.:]+ isLeader=(true|false)\n){3}", ""),
    (["cluster-health"], 0, r"(member [0-9a-f]+ is healthy: got healthy result from (m[123] via )?https?://[\d.:]+\n){3}cluster is healthy\n", ""),
)  # fmt: skip


def drive_etcdctl(ctx, program, members):
    endpoints = ",".join(member.url for member in members)
    env = {"ETCDCTL_API": "2", "ETCDCTL_ENDPOINTS": endpoints}
    for arguments, code, stdout, stderr in ETCDCTL:
        done = ctx.run(program, *arguments, env=env)
        what = f"etcdctl {' '.join(arguments)}"
        expect_equal(done.returncode, code, f"{what}: exit code ({done.stdout!r} {done.stderr!r})")
        expect(re.fullmatch(stdout, done.stdout), f"{what}: printed {done.stdout!r}, not {stdout!r}")
        expect(re.fullmatch(stderr, done.stderr), f"{what}: stderr is {done.stderr!r}, not {stderr!r}")

    # A watch of a past event.
    waiting = ctx.put(members[0], "/ctl-watch", "before").node["modifiedIndex"]
    ctx.put(members[1], "/ctl-watch", "after")
    done = ctx.run(program, "watch", "/ctl-watch", "--after-index", waiting, env=env)
    expect_equal((done.returncode, done.stdout), (0, "after\n"), "etcdctl watch --after-index")
    # The command that services typically use to register themselves.
    done = ctx.run(program, "--endpoints", members[1].url, "set", "/announce/services/apache80", "192.0.2.1:80", "--ttl", "60",
                   env={"ETCDCTL_API": "2"})  # fmt: skip
    expect_equal((done.returncode, done.stdout), (0, "192.0.2.1:80\n"), f"set --ttl ({done.stderr})")
    ttl = ctx.get(members[2], "/announce/services/apache80").node["ttl"]
    expect(55 < ttl <= 60, f"ttl is {ttl}")


@check("etcdctl-real", targets=BOTH, modes=ALL_MODES)
def real_etcdctl(ctx):
    drive_etcdctl(ctx, ctx.programs["real-etcdctl"], ctx.static_cluster())


@check("etcdctl-ours", targets=BOTH, modes=ALL_MODES)
def our_etcdctl(ctx):
    expect(ctx.programs["etcdctl"], "no --etcdctl given")
    members = ctx.static_cluster()
    drive_etcdctl(ctx, ctx.programs["etcdctl"], members)
    # Without a scheme, it uses http.
    peers = ",".join(member.url if ctx.certificates else member.address for member in members)
    done = ctx.run(ctx.programs["etcdctl"], "--peers", peers, "set", "/old", "style")
    expect_equal((done.returncode, done.stdout), (0, "style\n"), f"--peers ({done.stderr})")


@check("python-etcd", targets=BOTH, modes=ALL_MODES)
def python_etcd(ctx):
    try:
        import etcd
    except ImportError as error:
        raise CheckFailed(f"{error}: pip install python-etcd, and run this with that Python") from error
    members = ctx.static_cluster()
    options = {"host": tuple((member.host, member.client_port) for member in members), "allow_reconnect": True}
    if ctx.certificates:
        options |= {"protocol": "https", "ca_cert": ctx.certificates.ca, "cert": (ctx.certificates.cert, ctx.certificates.key)}
    if ctx.user:
        options |= dict(zip(("username", "password"), ctx.user.split(":")))
    client = etcd.Client(**options)
    client.write("/py/a", "one")
    expect_equal(client.read("/py/a", quorum=True).value, "one", "read")
    result = client.read("/py/a")
    result.value = "two"
    client.update(result)
    try:
        client.write("/py/a", "x", prevValue="one")
        raise CheckFailed("a compare-and-swap with a wrong value succeeded")
    except etcd.EtcdCompareFailed:
        pass
    try:
        client.read("/py/none")
        raise CheckFailed("a read of a missing key succeeded")
    except etcd.EtcdKeyNotFound:
        pass
    client.write("/py/queue", "first", append=True)
    client.write("/py/queue", "second", append=True)
    found = [leaf.value for leaf in client.read("/py/queue", sorted=True, recursive=True).leaves]
    expect_equal(found, ["first", "second"], "a directory")

    index = client.write("/py/ttl", "x", ttl=1).modifiedIndex
    expired = client.watch("/py/ttl", index=index + 1, timeout=10)
    expect_equal(expired.action, "expire", "the event after a TTL")

    first, second = etcd.Lock(client, "job"), etcd.Lock(etcd.Client(**options), "job")
    expect(first.acquire(blocking=True, lock_ttl=30, timeout=10), "the first lock")
    expect(not second.acquire(blocking=False, lock_ttl=30), "two clients have the same lock")
    first.release()
    expect(second.acquire(blocking=True, lock_ttl=30, timeout=10), "the lock after its release")
    second.release()


# Number of clients.
CROWD = 3000


@check("clients-connect-at-once")
def clients_connect_at_once(ctx):
    """Thousands of clients can connect at the same time, for example after the failure of another member."""
    backlog = int(pathlib.Path("/proc/sys/net/core/somaxconn").read_text())
    allow_open_files(CROWD + 100)
    member = ctx.member("m1", "--name", "m1", "-addr", "{client}", "-peer-addr", "{peer}").start()
    ctx.wait_healthy([member])
    host, port = member.address.split(":")
    member.pause()  # it accepts no connection, so that all of them are in the backlog
    clients = []
    try:
        for _ in range(min(CROWD, backlog)):
            clients.append(socket.create_connection((host, int(port)), timeout=0.9))
    except TimeoutError:
        raise CheckFailed(f"only {len(clients)} clients are connected; the limit of the system is {backlog}") from None
    finally:
        member.resume()
    for client in clients[:: len(clients) // 20]:
        client.settimeout(10)
        client.sendall(b"GET /version HTTP/1.1\r\nHost: m1\r\n\r\n")
        expect(client.recv(100).startswith(b"HTTP/1.1 200 "), "no response")
    for client in clients:
        client.close()


@check("idle-clients-leave-descriptors")
def idle_clients_leave_descriptors(ctx):
    """Clients that connect and send nothing use at most half of the descriptors, and other clients get their slots."""
    limit = 400
    allow_open_files(2 * limit)
    limited = ("prlimit", f"--nofile={limit}")
    member = ctx.member("m1", "--name", "m1", "-addr", "{client}", "-peer-addr", "{peer}", prefix=limited).start()
    ctx.wait_healthy([member])
    host, port = member.address.split(":")
    addresses = [(f"127.0.0.{number % 4 + 1}", 0) for number in range(limit)]
    clients = [socket.create_connection((host, int(port)), timeout=5, source_address=own) for own in addresses]
    try:
        eventually(lambda: open_files(member) >= limit / 2, 5, "the member has accepted clients")
        expect(open_files(member) < limit * 3 / 4, f"the member has opened {open_files(member)} files of {limit}")

        def is_served():
            try:
                return request("GET", f"{member.url}/version").status == 200
            except OSError:
                return False

        eventually(is_served, 30, "a new client is served")
        ctx.put(member, "/k", "1")
    finally:
        for client in clients:
            client.close()


def open_files(member):
    return len(os.listdir(f"/proc/{member.process.pid}/fd"))
