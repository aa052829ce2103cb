#!/usr/bin/env python3
"""Compares the time of Quorate's commands with that of etcd's, each against its own single member.

    python3 benches/commands.py --quorate target/release/quorate --etcd target/v3/etcd

Each command prints one line of JSON. Its CPU time is the total of the command and the member.
"""

import os
import shlex
import subprocess
import time
from collections.abc import Callable
from typing import Any

from dataset import LARGE_LEASE, LARGE_ROLE, ask, encoded, fill_v2, fill_v3, prefix
from members import cluster, send
from stopwatch import V2_FLAGS, Run, compare

TIMEOUT_SECONDS = 30


class Shell:
    """Times command lines of `quorate`. For etcd, `ctl` and `v2` stand for `etcdctl`, and `utl` for `etcdutl`."""

    def __init__(self, run: Run, group: str) -> None:
        self.run, self.group, self.output = run, group, run.directory / "output"
        self.environment = os.environ | {"ETCDCTL_ENDPOINTS": f"http://127.0.0.1:{run.members[0].port}"}
        if group == "v2" and not run.is_quorate:
            self.environment["ETCDCTL_API"] = "2"

    def __call__(self, line: str, stdin: str = "", until: str | Callable[[], object] = "", **values: object) -> None:
        """`values` replace the words in capitals. A command that does not end is stopped when it prints `until`, or when that is true."""
        given = (values.get(word, word) for word in shlex.split(line))
        tool, *words = (str(word) for value in given for word in (value if isinstance(value, list) else [value]))
        program = [self.run.program, tool] if self.run.is_quorate else [self.run.program + tool.replace("v2", "ctl")]
        with self.output.open("wb") as output, self.run.timed(self.group, line):
            process = subprocess.Popen(
                [*program, *words], cwd=self.run.directory, env=self.environment, stdin=subprocess.PIPE, stdout=output, stderr=output
            )
            if until:
                self.stop_when(process, until if callable(until) else lambda: until.encode() in self.last_output())
            process.communicate(stdin.encode())
        if process.returncode and not until:
            raise OSError(f"{self.run.server}: `{line}` has failed: {self.last_output()!r}")

    def last_output(self) -> bytes:
        with self.output.open("rb") as output:
            output.seek(max(self.output.stat().st_size - 4096, 0))
            return output.read()

    def stop_when(self, process: subprocess.Popen[bytes], is_done: Callable[[], object]) -> None:
        deadline = time.monotonic() + TIMEOUT_SECONDS
        try:
            while not is_done():
                if process.poll() is not None or time.monotonic() > deadline:
                    raise OSError(f"{self.run.server}: {process.args!r} has not done its work: {self.last_output()!r}")
                time.sleep(0.001)
        finally:
            process.terminate()


def newest_member(members: list[dict[str, Any]]) -> dict[str, Any]:
    """A member that has never started has no name."""
    return next(member for member in members if not member.get("name"))


def v3_keys(sh: Shell, revision: int) -> None:
    sh("ctl version")
    sh("ctl put /key value")
    sh("ctl get /key")
    sh("ctl txn", 'value("/key") = "value"\n\nput /key other\n\nget /key\n\n')
    sh("ctl del /key")
    sh("ctl get --prefix /app/")
    sh("ctl get --prefix /app/ --keys-only")
    sh("ctl get --prefix /app/ --sort-by VALUE --order ASCEND --limit 10")
    sh("ctl get --prefix /app/ -w json")
    sh("ctl get --prefix /app/ --rev N", N=revision - 1)
    sh("ctl watch --prefix /app/ --rev 1", until="/app/last")
    sh("ctl lease grant 60")
    sh("ctl lease keep-alive --once ID", ID=LARGE_LEASE)
    sh("ctl lease timetolive --keys ID", ID=LARGE_LEASE)
    sh("ctl lease list")
    sh("ctl lock /lock true")
    sh("ctl elect /election me", until="me\n")
    with cluster(sh.run.program, 1, sh.run.members[0].port + 30) as [copy]:
        last = {"key": encoded("/app/team-99/key-9999")}
        sh("ctl make-mirror --prefix /app/team-99/ URL", URL=f"127.0.0.1:{copy.port}",
           until=lambda: ask(copy, "POST", "/v3/kv/range", last).get("count"))


def v3_users(sh: Shell) -> None:
    sh("ctl user add root:secret")
    sh("ctl user add shop:secret")
    sh("ctl user passwd shop --interactive=false", "password\n")
    sh("ctl role add root")
    sh("ctl user grant-role root root")
    sh(f"ctl user grant-role shop {LARGE_ROLE}")
    sh(f"ctl role grant-permission {LARGE_ROLE} read /key")
    for line in ("user get shop", "user list", f"role get {LARGE_ROLE}", "role list", "auth status", "auth enable"):
        sh(f"ctl {line}")
    sh("ctl --user shop:password get /key")
    sh("ctl --user root:secret auth disable")
    sh(f"ctl role revoke-permission {LARGE_ROLE} /key")
    sh(f"ctl user revoke-role shop {LARGE_ROLE}")
    sh("ctl user delete shop")
    sh(f"ctl role delete {LARGE_ROLE}")


def v3_maintenance(sh: Shell) -> None:
    for line in ("member list", "endpoint health", "endpoint status", "endpoint hashkv", "alarm list", "alarm disarm", "snapshot save db"):
        sh(f"ctl {line}")
    for line in ("version", "snapshot status db", "snapshot restore db", "hashkv db", "defrag --data-dir default.etcd"):
        sh(f"utl {line}")


def v3_members(sh: Shell) -> None:
    [member], url = sh.run.members, sh.run.spare_url
    sh("ctl member add m1 --learner --peer-urls URL", URL=url)
    added = f"{int(newest_member(ask(member, 'POST', '/v3/cluster/member/list', {})['members'])['ID']):x}"
    with sh.run.joined() as second:
        sh("ctl member promote ID", ID=added)
        sh("ctl member update ID --peer-urls URL", ID=added, URL=url)
        sh("ctl move-leader ID", ID=added)
        second.wait(lambda: second.metric("etcd_server_is_leader"))
        sh("ctl member remove ID", ID=added)
        member.await_health()


def own_commands(sh: Shell, revision: int) -> None:
    """The commands that etcd lacks."""
    offline = ("version", "--help", "config", "man", "completion bash", "launchers bin", "cert secret",
               "cert member n1=127.0.0.1", "cert client ci")
    settings = ("healing", "limit --prefix /app/ --keys 1000000", "limit", "ctl upgrade status", "ctl upgrade finish")
    backups = ("backup --out keys.gz", "check keys.gz", "restore keys.gz -data-dir restored", "check restored")
    for line in (*offline, "health", "status", "services", "changes /app/", *settings, *backups):
        sh(line)
    sh("reset-password DIR", "password\n", DIR=sh.run.members[0].data)
    sh("follow /services/ -- echo done", until="done")
    sh("ctl announce /services/db/1 10.0.0.8:5432",
       until=lambda: ask(sh.run.members[0], "POST", "/v3/kv/range", prefix("/services/db/")).get("count"))
    sh("archive archive", until=lambda: any(sh.run.directory.glob("archive/**/*base*")))
    sh("undo /app/ --to N --plan plan", N=revision // 2)


def v3(run: Run) -> None:
    sh, [member] = Shell(run, "v3"), run.members
    revision = fill_v3(member, run.keys)
    v3_keys(sh, revision)
    v3_users(sh)
    v3_maintenance(sh)
    if run.is_quorate:
        own_commands(sh, revision)
    sh("ctl lease revoke ID", ID=LARGE_LEASE)
    sh("ctl del --prefix /app/")
    if run.is_quorate:
        sh("undo /app/ --to N --revive --yes", N=revision)
    sh("ctl compaction --physical N", N=ask(member, "POST", "/v3/kv/put", {"key": encoded("/key")})["header"]["revision"])
    sh("ctl defrag")
    v3_members(sh)


def v2_users(sh: Shell) -> None:
    sh("v2 user add root:secret")
    sh("v2 user add shop:password")
    sh("v2 user passwd shop", "secret\n")
    for line in ("role add shop", "role grant shop --path /shop/* --readwrite", "user grant shop --roles shop", "user get shop",
                 "user list", "role get shop", "role list", "auth enable", "-u shop:secret set /shop/key value",
                 "-u root:secret auth disable", "user revoke shop --roles shop", "role revoke shop --path /shop/* --readwrite",
                 "role remove shop", "user remove shop"):
        sh(f"v2 {line}")


def v2_members(sh: Shell) -> None:
    [member], url = sh.run.members, sh.run.spare_url
    sh("v2 member add m1 URL", URL=url)
    added = newest_member(send(member.port, "GET", "/v2/members")["members"])["id"]
    with sh.run.joined() as second:
        second.await_health()
        sh("v2 member update ID URL", ID=added, URL=url)
        sh("v2 member remove ID", ID=added)


def migration(sh: Shell) -> None:
    """The keys move to an etcd, and from there in three ways. The CPU time of that etcd and of the new member is left out."""
    run, port = sh.run, sh.run.members[0].port
    with cluster(run.etcd_v2, 1, port + 20, flags=V2_FLAGS) as [etcd], cluster(run.program, 1, port + 30) as [new]:
        old_url, new_url = (f"http://127.0.0.1:{member.port}" for member in (etcd, new))
        sh("import --from QUORATE --to ETCD", QUORATE=f"http://127.0.0.1:{port}", ETCD=old_url)
        sh("import --from ETCD --to QUORATE", ETCD=old_url, QUORATE=new_url)
        sh("import --to QUORATE --cut-over --observe 0", QUORATE=new_url)
        etcd.kill()
        sh("import --from-dir DIR --out imported.gz", DIR=etcd.data)
        flags = etcd.command[1:]
        sh("swap check FLAGS", FLAGS=flags)
        etcd.command[0] = run.program
        etcd.start()
        etcd.await_health()
        etcd.kill()
        sh("swap back --discard-writes FLAGS", FLAGS=flags)


def recovery(sh: Shell) -> None:
    [member] = sh.run.members
    ask(member, "POST", "/v2/members", {"peerURLs": [sh.run.spare_url]})
    with sh.run.joined() as second:
        second.await_health()
    member.wait(lambda: send(member.port, "GET", "/v2/status").get("survivor"))
    sh("recover --yes DIR", DIR=member.data)


def v2(run: Run) -> None:
    sh, [member] = Shell(run, "v2"), run.members
    index = fill_v2(member, run.keys)
    for line in ("mk /key value", "set /key value --ttl 60", "update /key value", "get /key", "rm /key", "mkdir /dir",
                 "updatedir /dir --ttl 60", "rmdir /dir", "setdir /dir", "ls /app/team-1", "ls -r /app", "-o json ls -r /app",
                 "cluster-health", "member list"):
        sh(f"v2 {line}")
    sh("v2 watch -r --after-index N /app", N=index - 1)
    sh("v2 backup --data-dir DIR --backup-dir backup", DIR=member.data)
    v2_users(sh)
    if run.is_quorate:
        sh("v2 exec-watch -r --after-index N /app -- echo done", until="done", N=index - 1)
        for line in ("tree /app", "top", "lock /lock -- true", "elect /election me -- true", "upgrade status"):
            sh(f"v2 {line}")
        sh("v2 announce /dir/web 10.0.0.7:80", until=lambda: send(member.port, "GET", "/v2/keys/dir")["node"].get("nodes"))
        migration(sh)
        recovery(sh)
    sh("v2 rm -r /app")
    v2_members(sh)


if __name__ == "__main__":
    compare(__doc__, {"v3": v3, "v2": v2}, size=1, port=12400)
