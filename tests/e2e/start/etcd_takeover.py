"""Quorate starts in the data directories of a real etcd, and `quorate utl` does what `etcdutl` does."""

import contextlib
import fcntl
import http.server
import itertools
import json
import shutil
import threading

from support import gateway
from support.advice import follow_advice, run
from support.checking import check, eventually, expect, expect_equal
from support.cluster import START_TIMEOUT, free_port
from support.gateway import b64, call
from support.programs import etcdctl, v3_directory
from support.takeover import etcd_cluster, everything, go_back, leader, peer_url, roster, start_etcd, swap, wait_for_log

OWN_FILES = ("identity", "clock", "notes", "log", "state")


def files_of_etcd(member):
    """Also if they were set aside."""
    paths = [path for name in ("snap", "wal") for path in member.data.glob(f"member/{name}*/*")]
    return {path.name: (path.stat().st_size, path.stat().st_ctime_ns) for path in paths}


def delete_own_files(member):
    for path in (member.data / "member" / name for name in OWN_FILES):
        shutil.rmtree(path) if path.is_dir() else path.unlink(missing_ok=True)


def utl(ctx, *arguments):
    return ctx.run(ctx.programs["quorate"], "utl", *arguments)


def write_until_killed(members, acknowledged):
    """Kills the members while clients write through each of them."""

    def write(member, writer):
        with contextlib.suppress(OSError):
            for key in (f"/load/{writer}/{number}" for number in itertools.count()):
                answer = gateway.attempt(member, "kv/put", {"key": b64(key), "value": b64(key)})
                if answer.status == 200:
                    acknowledged[b64(key)] = answer.json["header"]["revision"]

    threads = [threading.Thread(target=write, args=(member, at)) for at, member in enumerate(members * 3)]
    for thread in threads:
        thread.start()
    try:
        eventually(lambda: len(acknowledged) > 300, START_TIMEOUT, "300 writes")
    finally:
        for member in members:
            member.process.kill()
        for member in members:
            member.kill()
        for thread in threads:
            thread.join()


def crash_while_converting(members):
    """Restarts each member as soon as it begins to write its files."""
    waiting = list(members)

    def converting():
        return next((member for member in waiting if "taking over from etcd" in member.output()), None)

    while waiting:
        member = eventually(converting, START_TIMEOUT, "a member converts", interval=0.002)
        member.kill()
        member.start()
        waiting.remove(member)


def after_kill(ctx, old):
    """One member is a former leader with entries that were never committed. The others are killed under load."""
    members = start_etcd(ctx, etcd_cluster(ctx, 3, "--snapshot-count", "100", old=old))
    stale = leader(members)
    others = [member for member in members if member is not stale]
    lease = call(stale, "lease/grant", {"TTL": 600})["ID"]
    gateway.put(stale, "/leased", "x", lease=lease)
    ids, (before, _) = roster(stale), everything(stale)
    for member in others:
        member.kill()
    with contextlib.suppress(OSError):
        gateway.attempt(stale, "kv/put", {"key": b64("/never"), "value": b64("x")}, timeout=0.3)
    stale.kill()
    term = int(everything(leader(start_etcd(ctx, others)))[0]["raft_term"])
    acknowledged = {}
    write_until_killed(others, acknowledged)
    files = [files_of_etcd(member) for member in members]

    wait_for_log(swap(ctx, stale), peer_url(others[1]))
    expect(not stale.healthy() and [path.name for path in stale.data.iterdir() if path.name != "fixtures"] == ["member"], "it waits")
    stale.kill()
    for member in members:
        swap(ctx, member)
    crash_while_converting(members)
    ctx.wait_healthy(members)

    header, pairs = everything(stale)
    found = {pair["key"]: pair["mod_revision"] for pair in pairs}
    expect_equal({key: found.get(key) for key in acknowledged}, acknowledged, "the revisions of acknowledged writes")
    expect(b64("/never") not in found, "a write that etcd has overruled")
    expect_equal((header["cluster_id"], header["member_id"]), (before["cluster_id"], before["member_id"]), "the IDs")
    expect(int(header["raft_term"]) > term, f"the term continues after {term}: {header}")
    expect_equal(call(stale, "lease/timetolive", {"ID": lease, "keys": True})["keys"], [b64("/leased")], "the lease")
    for member in members:
        expect_equal((everything(member)[1], roster(member)), (pairs, ids), f"the state of {member.name}")
    gateway.put(stale, "/after", "x")
    for member in members:
        member.kill()
    ctx.wait_healthy([member.start() for member in members])
    expect_equal(gateway.pairs(others[0], "/after"), {"/after": "x"}, "a write after a restart")
    expect(files == [files_of_etcd(member) for member in members], "the files of etcd are unchanged")

    # Each member that converts a second time would vote with outdated data.
    for member in members:
        member.kill()
        aside = shutil.copytree(member.data / "member", ctx.dir / f"{member.name}.aside", ignore=shutil.ignore_patterns("snap*", "wal*"))
        delete_own_files(member)
        ctx.expect_refusal(member.start(), "has taken over already")
        shutil.copytree(aside, member.data / "member", dirs_exist_ok=True)
        member.start()


@check("takeover-of-three-after-kill", modes=("plain", "tls"))
def recent_after_kill(ctx):
    after_kill(ctx, old=False)


@check("takeover-of-three-of-etcd-3.4", slow=True)
def old_after_kill(ctx):
    after_kill(ctx, old=True)


@check("takeover-with-changed-members", slow=True)
def changed_members(ctx):
    """The flags list a removed member, and lack an added one. The learner starts late, and a voter runs etcd for longer."""
    members = start_etcd(ctx, etcd_cluster(ctx, 3, "--strict-reconfig-check=false"))
    first = leader(members)
    second, removed = (member for member in members if member is not first)
    learner = ctx.member("m4", "--name", "m4", *ctx.urls(), "--initial-cluster-state", "existing")
    learner.argv += ["--initial-cluster", ",".join(f"{member.name}={peer_url(member)}" for member in (first, second, learner))]
    call(first, "cluster/member/remove", {"ID": everything(removed)[0]["member_id"]})
    call(first, "cluster/member/add", {"peerURLs": [peer_url(learner)], "isLearner": True})
    gateway.put(first, "/a", "b")
    learner.argv[0] = first.etcd
    learner.start()
    wait_for_log(learner, "ready to serve client requests")
    ids = roster(first)
    for member in (learner, first, removed):
        member.kill()
    wait_for_log(swap(ctx, first), "still runs etcd")
    second.kill()
    ctx.wait_healthy([swap(ctx, second), first])
    ctx.wait_healthy([swap(ctx, learner)])
    expect_equal((roster(first), gateway.pairs(learner, "/a", serializable=True)), (ids, {"/a": "b"}), "members and keys")


def lose_founder(ctx, **unique):
    """The member with the newest log dies after the others have accepted it. `unique` changes what it says about its log."""
    members = start_etcd(ctx, etcd_cluster(ctx, 3))
    # The logs must end with the same entry, so etcd's own ones come before the put.
    eventually(lambda: ctx.http("GET", f"{members[0].url}/version").json["etcdcluster"] == "3.7.0", START_TIMEOUT, "etcd sets its version")
    gateway.put(members[0], "/a", "b")
    for member in members:
        expect_equal(gateway.pairs(member, "/a"), {"/a": "b"}, "the keys of etcd")
    for member in members:
        member.kill()
    answers = {}
    for member in members:
        wait_for_log(swap(ctx, member), "waiting to take over")
        answers[member.name] = ctx.http("GET", f"{peer_url(member)}/etcd-takeover").json
        member.kill()
    *others, founder = sorted(members, key=lambda one: [answers[one.name]["log"][part] for part in ("term", "index", "revision", "member")])
    answer = answers[founder.name]
    answer["log"] |= unique
    answer["promised"] = [1, answer["log"]["member"]]
    answer["accepted"] = [answer["promised"], answer["log"]]

    # The real founder would send its data at once, so the check answers in its place.
    class Founder(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response(200)
            self.end_headers()
            self.wfile.write(json.dumps(answer).encode())

        def log_message(self, *_):
            pass

    with http.server.ThreadingHTTPServer(("127.0.0.1", founder.peer_port), Founder) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        for member in others:
            member.start()
        eventually(lambda: all((member.data / "member/identity").exists() for member in others), START_TIMEOUT, "the votes")
        server.shutdown()
    return founder, others


@check("takeover-with-a-dead-founder", slow=True)
def dead_founder(ctx):
    _, others = lose_founder(ctx)
    ctx.wait_healthy(others)
    expect_equal(gateway.pairs(others[0], "/a"), {"/a": "b"}, "the keys of the members with the same log")


@check("takeover-with-a-wiped-founder", slow=True)
def wiped_founder(ctx):
    founder, others = lose_founder(ctx, state_hash=1)
    members = [founder, *others]
    shutil.rmtree(founder.data)
    founder.start()
    for member in others:
        wait_for_log(member, "still waiting for the data of etcd")
    expect(not any("the cluster has a leader" in member.output() for member in members), "an empty cluster has formed")

    for member in members:
        member.kill()
    for member in others:
        expect_equal(go_back(ctx, member, "--discard-writes").returncode, 0, "the way back")
    expect_equal(gateway.pairs(start_etcd(ctx, others)[0], "/a"), {"/a": "b"}, "the keys after the way back")


def way_back(ctx, old):
    """A single member with users and a `--wal-dir`."""
    log, root = ctx.dir / "wal", ("--user", "root:secret")
    (member,) = start_etcd(ctx, etcd_cluster(ctx, 1, "--wal-dir", log, old=old))
    for command in ("user add root:secret", "user grant-role root root", "put /a etcd", "auth enable"):
        etcdctl(ctx, [member], *command.split())

    def expect_value(expected):
        ctx.wait_healthy([member])
        expect_equal(etcdctl(ctx, [member], *root, "get", "/a", "--print-value-only").strip(), expected, "the value")

    beside = ctx.member("beside", *ctx.urls(), "--data-dir", member.data, "--wal-dir", log, data=False)
    ctx.expect_refusal(beside.start(), "in use by a running etcd")
    member.kill()
    swap(ctx, member)
    expect_value("etcd")
    with open(member.data / "member/snap.etcd/db") as database, contextlib.suppress(BlockingIOError):
        fcntl.flock(database, fcntl.LOCK_EX | fcntl.LOCK_NB)
        expect(False, "an etcd that waits for its database would get it")
    expect(gateway.attempt(member, "kv/range", {"key": b64("/a")}).status != 200, "a client needs a user")
    etcdctl(ctx, [member], *root, "put", "/a", "quorate")
    expect_equal(utl(ctx, "defrag", "--data-dir", member.data, "--timeout", "1ms").returncode, 1, "defrag beside a member")
    member.stop()
    run(ctx, ctx.programs["quorate"], "check", member.data)
    run(ctx, ctx.programs["quorate"], "utl", "defrag", "--data-dir", member.data)
    member.argv[0] = member.etcd
    expect(member.start().wait_for_exit(START_TIMEOUT) != 0 and "and proxy" in member.output(), "etcd refuses the directory")

    expect(ctx.run("cp", "-a", member.data / "member/snap/db", ctx.dir / "nightly").returncode != 0, "an old backup job succeeds")
    fence = (member.data / "proxy").rename(ctx.dir / "fence")
    expect(member.start().wait_for_exit(START_TIMEOUT) != 0, "etcd starts without the fence")
    fence.rename(member.data / "proxy")
    expect("--discard-writes" in go_back(ctx, member).stderr, "the way back loses writes in silence")
    for _ in range(2):
        expect_equal(go_back(ctx, member, "--discard-writes").returncode, 0, "the way back")
    run(ctx, ctx.programs["quorate"], "backup", "--data-dir", member.data / "quorate-1", "--out", ctx.dir / "discarded.gz")
    member.start()
    expect_value("etcd")
    etcdctl(ctx, [member], *root, "put", "/a", "etcd again")
    member.stop()
    member.argv[0] = ctx.programs["quorate"]
    member.start()
    expect_value("etcd again")
    # Somebody puts another database of etcd in place.
    member.kill()
    (member.data / "member/snap").unlink()
    (member.data / "member/snap").mkdir()
    (member.data / "member/snap/db").write_text("other")
    ctx.expect_refusal(member.start(), "the etcd may have run later")
    shutil.rmtree(member.data / "member/snap")
    # A conversion must not replace a log with writes.
    (member.data / "member/identity").unlink()
    ctx.expect_refusal(member.start(), "member/identity is missing")


@check("takeover-and-the-way-back")
def recent_way_back(ctx):
    way_back(ctx, old=False)


@check("takeover-and-the-way-back-to-3.4", slow=True)
def old_way_back(ctx):
    way_back(ctx, old=True)


@check("takeover-that-needs-the-operator", slow=True)
def needs_operator(ctx):
    """A key exists in both APIs. The other members of a cluster are lost."""
    (both,) = start_etcd(ctx, etcd_cluster(ctx, 1, "--enable-v2=true", old=True))
    ctx.put(both, "/a", "v2")
    gateway.put(both, "/a", "v3")
    both.stop()
    ctx.expect_refusal(swap(ctx, both), "--prefer v2 or --prefer v3")
    expect_equal([path.name for path in both.data.iterdir()], ["member"], "the files after a refusal")
    ctx.wait_healthy([follow_advice(ctx, both, choice="--prefer v2")])
    expect_equal(gateway.pairs(both, "/a"), {"/a": "v2"}, "the chosen value")

    survivor, lost = start_etcd(ctx, etcd_cluster(ctx, 2))
    gateway.put(survivor, "/a", "b")
    for member in (survivor, lost):
        member.kill()
    survivor.argv.append("--force-new-cluster")
    ctx.wait_healthy([swap(ctx, survivor)])
    expect_equal((gateway.pairs(survivor, "/a"), len(roster(survivor))), ({"/a": "b"}, 1), "the keys and members of the survivor")


def snapshot_of(ctx, member, name):
    for number in range(200):
        gateway.put(member, f"/k/{number % 150}", "v" * 500)
    call(member, "kv/deleterange", {"key": b64("/k/7")})
    etcdctl(ctx, [member], "snapshot", "save", ctx.dir / name)
    return ctx.dir / name, *everything(member)


@check("takeover-of-restored-snapshots", slow=True)
def restored(ctx):
    """The procedure of Kubernetes' manual, with both tools, for one member and for three."""
    (source,) = start_etcd(ctx, etcd_cluster(ctx, 1))
    file, header, pairs = snapshot_of(ctx, source, "snapshot.db")
    revision = int(header["revision"])
    source.kill()
    for tool, size in itertools.product(([v3_directory() / "etcdutl"], [ctx.programs["quorate"], "utl"]), (1, 3)):
        members = etcd_cluster(ctx, size)
        for member in members:
            # The manual passes no identity, so a single member has another one than its flags say.
            url = peer_url(member) if size > 1 else f"http://127.0.0.1:{free_port()}"
            flags = ["--name", member.name, "--bump-revision", "1000", "--mark-compacted", *member.argv[-2:]]
            flags = flags if size > 1 else ["--initial-cluster", f"default={url}"]
            run(ctx, *tool, "--data-dir", member.data, "snapshot", "restore", file, "--initial-advertise-peer-urls", url, *flags)
        ctx.wait_healthy([swap(ctx, member) for member in members])
        for member in members:
            now, found = everything(member)
            expect_equal((found, len(roster(member))), (pairs, size), f"the keys and members after {tool}")
            step = 1000 if size > 1 else 0 if len(tool) == 1 else 10_000_000
            expect(int(now["revision"]) - revision in (step, step + 1), f"{now} after revision {revision}")
        # A watch must not skip the deletion of the last revision silently.
        watch = ctx.run("timeout", 3, v3_directory() / "etcdctl", "--endpoints", members[0].url, "watch", "/k/7", "--rev", revision)
        has_history = size == 1 and len(tool) == 1
        expect("DELETE" in watch.stdout if has_history else "compacted" in watch.stderr, f"a watch from the last revision: {watch}")
        for member in members:
            member.kill()


@check("takeover-utl-like-etcdutl", slow=True)
def like_etcdutl(ctx):
    """Both tools print the same, and end with the same codes."""
    (recent,), (old,) = start_etcd(ctx, etcd_cluster(ctx, 1)), start_etcd(ctx, etcd_cluster(ctx, 1, old=True))
    (own,) = ctx.static_cluster(1)
    saved = [snapshot_of(ctx, member, f"{at}.db") for at, member in enumerate((recent, old, own))]
    file, database, damaged = saved[0][0], recent.data / "member/snap/db", ctx.dir / "damaged.db"
    damaged.write_bytes(file.read_bytes()[:-1] + bytes([file.read_bytes()[-1] ^ 1]))
    expect_equal(utl(ctx, "defrag", "--data-dir", recent.data, "--timeout", "1ms").returncode, 1, "defrag beside an etcd")
    call(recent, "kv/compaction", {"revision": 170, "physical": True})
    recent.stop()

    formats = ("simple", "table", "json", "fields", "protobuf")
    lines = [f"snapshot status {path} -w {form}" for path, _, _ in saved for form in formats]
    lines += ["snapshot status", f"snapshot status {own.log}", f"snapshot status {ctx.dir}/no", f"snapshot status {database}", "no"]
    lines += ["defrag", f"defrag --data-dir {ctx.dir}/no", f"snapshot restore {file} --data-dir {own.data}"]
    restores = ["", f"{file} --name other", f"{file} --bump-revision 5", f"{file} --mark-compacted", f"{file} --unknown"]
    restores += [f"{file} --wal-dir {own.data}", f"{file} --initial-cluster x", f"{file} --wal-dir NEW.wal"]
    restores += [f"{path} {flag}" for path in (saved[2][0], damaged, database) for flag in ("", "--skip-hash-check=true")]
    lines += [f"snapshot restore --data-dir NEW {flags}" for flags in restores]
    # etcd's tool writes to the file that it hashes.
    copies = [shutil.copy(path, ctx.dir / f"hashed{at}") for at, path in enumerate((file, saved[2][0], database))]
    lines += [f"hashkv {path} --rev {revision}" for path in copies for revision in (0, 50, 180, 999)]
    lines += [f"hashkv {copies[0]} -w {form}" for form in formats]
    for number, line in enumerate(lines):
        theirs = ctx.run(v3_directory() / "etcdutl", *line.replace("NEW", f"{ctx.dir}/theirs{number}").split())
        ours = utl(ctx, *line.replace("NEW", f"{ctx.dir}/ours{number}").split())
        expect_equal((ours.returncode, ours.stdout), (theirs.returncode, theirs.stdout), line)
        expect(ours.returncode == 0 or not (ctx.dir / f"ours{number}").exists(), f"{line} leaves a directory")

    def status():
        return json.loads(run(ctx, v3_directory() / "etcdutl", "snapshot", "status", database, "-w", "json").stdout)

    before, size = status(), database.stat().st_size
    run(ctx, ctx.programs["quorate"], "utl", "defrag", "--data-dir", recent.data)
    expect(status()["hash"] == before["hash"] and database.stat().st_size < size, f"{status()} after {before}")
    start_etcd(ctx, [recent])
    expect_equal(everything(recent)[1], saved[0][2], "the keys of the defragmented etcd")
    gateway.put(recent, "/a", "b")
