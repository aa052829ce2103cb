"""A member that is pointed at saved keys serves them, or stops with commands that make it serve them."""

import json
import os
import re
import shutil

from support.advice import follow_advice, run
from support.checking import check, eventually, expect, expect_equal
from support.cluster import START_TIMEOUT, free_port
from support.gateway import b64
from support.programs import etcdctl, v3_directory
from support.revisions import pairs, succeed


def member_on(ctx, path, *flags, **options):
    return ctx.member("new", "--name", "new", *ctx.urls(), "--data-dir", path, *flags, data=False, **options)


def expect_key(ctx, member, key, value):
    ctx.wait_healthy([member])
    expect_equal(ctx.get(member, key).json.get("node", {}).get("value"), value, f"{key} after the recovery")


def recent_etcd(ctx, name, *flags, **options):
    return ctx.member(name, "--name", name, *ctx.urls(), *flags, program=v3_directory() / "etcd", **options)


@check("recovery-as-in-the-v2-manual")
def v2_manual(ctx):
    """`etcdctl backup`, then `-force-new-cluster` on the backup directory, with the flags of the old member."""
    members = ctx.static_cluster()
    first, backup = members[0], ctx.dir / "backup"
    ctx.put(first, "/a", "b")
    run(ctx, ctx.programs["etcdctl"], "backup", "--data-dir", first.data, "--backup-dir", backup)
    for member in members:
        member.kill()
    copies = [shutil.copytree(backup, ctx.dir / name) for name in ("without flag's", "damaged", "hidden")]

    first.argv[-1] = backup
    first.argv.append("--force-new-cluster")
    expect_key(ctx, first.start(), "/a", "b")
    expect("unrelated" not in first.output(), f"the backup is no unrelated file: {first.output()}")
    ctx.put(first, "/a", "later")
    for _ in ("with the flag", "without it"):
        first.kill()
        expect_key(ctx, first.start(), "/a", "later")
        first.argv = [argument for argument in first.argv if argument != "--force-new-cluster"]

    expect_key(ctx, follow_advice(ctx, member_on(ctx, copies[0])), "/a", "b")

    os.truncate(copies[1] / "quorate-backup.gz", 40)
    ctx.expect_refusal(member_on(ctx, copies[1], "--force-new-cluster").start(), "cannot restore the backup")

    empty = member_on(ctx, ctx.dir / "mistyped", "--force-new-cluster").start()
    ctx.wait_healthy([empty])
    expect(re.search("WARN.*-force-new-cluster has nothing to recover", empty.output()), f"no warning: {empty.output()}")
    empty.stop()
    shutil.copytree(copies[2], ctx.dir / "mistyped", dirs_exist_ok=True)
    expect_key(ctx, follow_advice(ctx, empty), "/a", "b")


@check("recovery-from-files")
def from_files(ctx):
    """`-data-dir` names a backup or a snapshot, or a directory with one."""
    (old,) = ctx.static_cluster(1)
    ctx.put(old, "/a", "b")
    backup, snapshot = ctx.dir / "keys.gz", ctx.dir / "snapshot.db"
    run(ctx, ctx.programs["quorate"], "backup", "--endpoints", old.url, "--out", backup)
    etcdctl(ctx, [old], "snapshot", "save", snapshot)
    started = []
    places = [(backup, "daily.gz"), (backup, "monday/quorate-backup.gz"), (snapshot, "s.db"), (snapshot, "member/snap/db")]
    for number, (file, place) in enumerate(places):
        data = ctx.dir / f"data{number}"
        (data / place).parent.mkdir(parents=True)
        shutil.copy(file, data / place)
        started.append(follow_advice(ctx, member_on(ctx, data)))
    started += [follow_advice(ctx, member_on(ctx, file, "--force-new-cluster")) for file in (backup, snapshot)]
    for member in started:
        expect_key(ctx, member, "/a", "b")

    # A new member gets the keys from its cluster, so a backup in its directory does no harm.
    joining = ctx.member("m2", *ctx.urls())
    joining.data.mkdir()
    shutil.copy(backup, joining.data)
    added = run(ctx, ctx.programs["etcdctl"], "--endpoints", old.url, "member", "add", "m2", f"http://127.0.0.1:{joining.peer_port}")
    joining.env |= dict(re.findall(r'(ETCD_\w+)="(.*)"', added.stdout))
    expect_key(ctx, joining.start(), "/a", "b")


@check("recovery-from-directories-of-etcd")
def from_etcd(ctx):
    """The directories of `etcdutl snapshot restore`, of a stopped etcd, and of etcd's own `etcdctl backup`."""
    log, snapshot, restored = ctx.dir / "log", ctx.dir / "snapshot.db", ctx.dir / "restored"
    recent = recent_etcd(ctx, "recent", "--initial-cluster", "recent=http://{peer}", "--wal-dir", log).start()
    old = ctx.etcd("old", "--initial-cluster", "old=http://{peer}").start()
    ctx.wait_healthy([recent, old])
    etcdctl(ctx, [recent], "put", "/a", "b")
    etcdctl(ctx, [recent], "snapshot", "save", snapshot)
    ctx.put(old, "/a", "b")
    recent.stop()
    old.stop()
    run(ctx, v3_directory() / "etcdutl", "snapshot", "restore", snapshot, "--data-dir", restored)
    backup = ["backup", "--data-dir", old.data, "--backup-dir", ctx.dir / "backup"]
    run(ctx, ctx.programs["real-etcdctl"], *backup, env={"ETCDCTL_API": "2"})

    out = ctx.dir / "empty.gz"
    refused = ctx.run(ctx.programs["quorate"], "import", "--from-dir", restored, "--out", out)
    expect(refused.returncode == 1 and "with --v3" in refused.stderr and not out.exists(), f"an import of no keys: {refused}")
    refused = ctx.run(ctx.programs["quorate"], "import", "--from-dir", snapshot, "--v3=false", "--out", out)
    expect(refused.returncode == 1 and "only data of the v3 API" in refused.stderr, f"a snapshot without v3: {refused}")

    (ctx.dir / "copy").mkdir()
    shutil.copy(recent.data / "member/snap/db", ctx.dir / "copy")
    shutil.copytree(restored, ctx.dir / "parent/default")
    starts = [[recent.data, "--wal-dir", log], [ctx.dir / "backup", "--force-new-cluster"]]
    started = [member_on(ctx, *flags).start() for flags in starts]
    started += [follow_advice(ctx, member_on(ctx, path)) for path in (old.data / "member", ctx.dir / "copy", ctx.dir / "parent")]
    for member in started:
        expect_key(ctx, member, "/a", "b")


@check("recovery-of-three-members-of-etcd")
def three_of_etcd(ctx):
    """The import names the directory with the acknowledged writes, and its file restores a whole cluster."""
    ports = [(free_port(), free_port()) for _ in range(3)]
    cluster = ["--initial-cluster", ",".join(f"m{at}=http://127.0.0.1:{peer}" for at, (_, peer) in enumerate(ports))]
    members = [recent_etcd(ctx, f"m{at}", *cluster, ports=pair).start() for at, pair in enumerate(ports)]
    ctx.wait_healthy(members)
    etcdctl(ctx, members, "put", "/config", "old")

    def leads(member):
        status = succeed(member, "maintenance/status")
        return status.get("leader") == status["header"]["member_id"]

    stale = eventually(lambda: next(filter(leads, members), None), START_TIMEOUT, "a leader")
    stale.kill()
    others = [member for member in members if member is not stale]
    eventually(lambda: any(map(leads, others)), START_TIMEOUT, "another leader")
    etcdctl(ctx, others, "put", "/config", "acknowledged")
    # The follower stops first, so that the leader does not wait to hand over.
    for member in sorted(others, key=leads):
        member.stop()

    def log_end(member):
        done = run(ctx, ctx.programs["quorate"], "import", "--v3", "--from-dir", member.data, "--out", ctx.dir / f"{member.name}.gz")
        return tuple(map(int, re.search(r"term (\d+) with entry (\d+)", done.stdout).groups()))

    ends = {member.name: log_end(member) for member in members}
    expect(all(ends[member.name][0] > ends[stale.name][0] for member in others), f"{stale.name} is stale: {ends}")
    for member in members:
        member.argv[0] = ctx.programs["quorate"]
        shutil.rmtree(member.data)
        run(ctx, ctx.programs["quorate"], "restore", ctx.dir / f"{max(ends, key=ends.get)}.gz", *member.argv[1:])
    ctx.wait_healthy([member.start() for member in members])
    for member in members:
        expect_key(ctx, member, "/config", "acknowledged")


@check("recovery-without-a-quorum")
def without_quorum(ctx):
    """The last member saves its keys only for `backup --local` and for etcd's `etcdctl snapshot save`, also after a restart."""
    last, *lost = ctx.static_cluster(extra=["--heartbeat-interval", "50", "--election-timeout", "500"])
    ctx.put(last, "/a", "b")
    succeed(last, "kv/put", key=b64("flat"), value=b64("v3"))
    expected = pairs(last)[1]
    for member in lost:
        member.kill()
    files = [ctx.dir / name for name in ("snapshot.db", "local.gz", "restarted.db")]
    etcdctl(ctx, [last], "snapshot", "save", files[0])
    expect("the last writes may be missing" in last.output(), "the member warns")
    unconfirmed = ctx.dir / "unconfirmed"
    for command in (
        ["v2", "backup", "--data-dir", last.data, "--backup-dir", unconfirmed],
        ["ctl", "--endpoints", last.url, "--command-timeout", "2s", "snapshot", "save", unconfirmed / "snapshot.db"],
    ):
        unconfirmed.mkdir(exist_ok=True)
        failed = ctx.run(ctx.programs["quorate"], *command)
        expect(failed.returncode and "--local" in failed.stderr, f"{command} needs a quorum, and names the way out: {failed}")
        expect_equal(list(unconfirmed.iterdir()), [], f"the files of {command}")
    run(ctx, ctx.programs["quorate"], "backup", "--local", "--endpoints", last.url, "--out", files[1])
    urls = [member.url for member in (last, *lost)]
    failed = ctx.run(ctx.programs["quorate"], "backup", "--endpoints", ",".join(urls), "--out", ctx.dir / "none.gz")
    expect(failed.returncode and all(url in failed.stderr for url in urls), f"the backup names each member: {failed.stderr}")
    last.stop()
    etcdctl(ctx, [last.start()], "snapshot", "save", files[2])
    for file in files:
        lines = run(ctx, ctx.programs["quorate"], "check", "--json", file).stdout.splitlines()
        found = {node["key"]: b64(node["value"]) for node in map(json.loads, lines)}
        expect_equal(found, {key: pair["value"] for key, pair in expected.items()}, f"the keys in {file.name}")
