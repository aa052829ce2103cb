"""`quorate archive`, and what `quorate check` and `quorate restore --until` make of its directory."""

import contextlib
import gzip
import itertools
import os
import random
import shutil
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from support.archives import expect_no_point, restored_keys
from support.checking import check, eventually, expect, expect_equal
from support.cluster import ROOT, free_port
from support.gateway import b64
from support.operating import PATIENCE, Archiver, Client, decoded, endpoints, prefix_range, put_op, quorate, start_restored, timestamp

WRITERS = 6
DIRECTORIES = ("/a", "/a/b", "/c", "/_hidden")


class Load:
    """Random changes of both APIs. The value of a key begins with `ttl` if it has a TTL or a lease."""

    def __init__(self, members, seed):
        self.members, self.seed, self.stop = members, seed, threading.Event()
        # When each acknowledged put began and ended, and its revision.
        self.puts = []

    def change(self, client, choose, leases):
        directory, value = choose.choice(DIRECTORIES), str(choose.random())
        path = f"{directory}/{choose.randrange(6)}"
        key = choose.choice([path, path, directory, f"flat{choose.randrange(6)}", f"{directory}//flat"])
        match choose.randrange(20):
            case 0 | 1 | 2:
                client.try_v2("PUT", path, value=value)
            case 3 | 4:
                client.try_v2("PUT", path, value=f"ttl{value}", ttl=choose.choice([1, 2, 3600]))
            case 5:
                client.try_v2("POST", "/queue", value=f"ttl{value}", ttl=1)
            case 6:
                client.try_v2("PUT", path, value=value, prevExist=choose.choice(["true", "false"]))
            case 7:
                client.try_v2("DELETE", choose.choice([path, path, directory]), recursive="true")
            case 8:
                client.try_v2("PUT", f"/expiring/{choose.randrange(3)}", dir="true", ttl=1)
            case 9:
                client.try_v2("PUT", f"/expiring/{choose.randrange(3)}/{choose.randrange(3)}", value=value)
            case 10:
                leases.append(client.try_v3("lease/grant", TTL=choose.choice([2, 3600])).json.get("ID", leases[-1]))
            case 11 | 12:
                client.try_v3("kv/put", key=b64(key), value=b64(f"ttl{value}"), lease=choose.choice(leases[-3:]))
            case 13:
                client.try_v3(choose.choice(["lease/keepalive", "lease/revoke"]), ID=choose.choice(leases[-5:]))
            case 14:
                client.try_v3("kv/deleterange", **prefix_range(key))
            case 15 | 16:
                is_missing = {"key": b64(key), "target": "VERSION", "version": 0}
                failure = [{"request_delete_range": {"key": b64(key)}}, put_op("/txn/failed", value)]
                client.try_v3("kv/txn", compare=[is_missing], success=[put_op(key, value), put_op("/txn/done", value)], failure=failure)
            case _:
                began, answer = time.time(), client.try_v3("kv/put", key=b64(key), value=b64(value))
                if answer.status == 200:
                    self.puts.append((began, time.time(), int(answer.json["header"]["revision"])))

    def write(self, number):
        choose, leases = random.Random(f"{self.seed} {number}"), [1]
        while not self.stop.wait(0.005):
            with contextlib.suppress(OSError):
                self.change(Client(choose.choice(self.members)), choose, leases)

    def add_users(self):
        """A key in /users/ follows each user, so that a revision tells which users exist."""
        clients = map(Client, itertools.cycle(self.members))
        for number in itertools.count():
            user = {"name": f"u{number}", "options": {"no_password": True}}
            for path, body in (("auth/user/add", user), ("kv/put", {"key": b64(f"/users/u{number}")})):
                while True:
                    if self.stop.wait(0.1):
                        return
                    with contextlib.suppress(OSError):
                        answer = next(clients).try_v3(path, **body)
                        if answer.status == 200 or "already exists" in answer.text:
                            break

    def wait(self):
        goal = len(self.puts) + 25
        eventually(lambda: len(self.puts) >= goal, PATIENCE, "puts succeed")

    def revisions_at(self, moment):
        """The revisions that the cluster can have had. The clocks of entries have whole milliseconds."""
        least = max((revision for _, ended, revision in self.puts if ended < moment - 0.002), default=1)
        return range(least, min((revision for began, _, revision in self.puts if began > moment + 0.002), default=2**53))


def keys_at(client, revision):
    """All keys of a past revision, in the form of `quorate check --json`."""
    pairs = client.pairs("", revision=revision) | client.pairs("/_hidden", revision=revision)
    return {
        key: {
            "value": decoded(pair.get("value", "")),
            "createRevision": int(pair["create_revision"]),
            "modRevision": int(pair["mod_revision"]),
            "version": int(pair["version"]),
            "lease": int(pair.get("lease", 0)),
        }
        for key, pair in pairs.items()
    }


def expect_point(ctx, client, archive, point, revisions, v3_used_at=0):
    """Returns the restored revision."""
    revision, nodes = restored_keys(ctx, archive, point, v3_used_at)
    expect(revision in revisions, f"{point} gives the revision {revision}, which is not in {revisions}")
    expected = keys_at(client, revision)
    expect_equal(sorted(nodes), sorted(expected), f"the keys at {point}")
    for key, node in nodes.items():
        found = {field: node.get(field) for field in expected[key]} | {"lease": int(node.get("lease", "0"), 16)}
        expect_equal(found, expected[key], f"{key} at {point}")
        expect_equal("ttl" in node, node["value"].startswith("ttl"), f"whether {node} has a TTL at {point}")
    return revision


def disturb(ctx, members, archivers, load, choose):
    """Kills members and archivers. Returns revisions that are probably in the middle of an entry."""
    inner = []
    for victim in ("leader", "any", "leader"):
        load.wait()
        member = ctx.leader(members, PATIENCE) if victim == "leader" else choose.choice(members)
        member.kill()
        load.wait()
        for archiver in archivers:
            archiver.process.kill()
        ctx.wait_healthy([member.start()], PATIENCE)
        for archiver in archivers:
            archiver.process.start()
        load.wait()
        # The requests that wait for a stopped leader share its next entries.
        leader = ctx.leader(members, PATIENCE)
        leader.pause()
        time.sleep(0.2)
        inner.append(max(revision for _, _, revision in load.puts) + 2)
        leader.resume()
    # A change of the members is another kind of entry.
    learner = {"peerURLs": [f"http://127.0.0.1:{free_port()}"], "isLearner": True}

    def has_learner():
        Client(members[0]).try_v3("cluster/member/add", **learner)
        return len(Client(members[0]).v3("cluster/member/list")["members"]) > len(members)

    eventually(has_learner, PATIENCE, "a learner is added", interval=0.5)
    load.wait()
    return inner


@check("archive-random-points", timeout=600)
def random_points(ctx):
    """The history of the cluster says which keys each point must have. `ARCHIVE_SEED` repeats the choices."""
    seed = int(os.getenv("ARCHIVE_SEED") or random.randrange(1 << 32))
    try:
        restore_random_points(ctx, seed)
    except Exception:
        print(f"ARCHIVE_SEED={seed}")
        raise


def restore_random_points(ctx, seed):
    members, choose = ctx.static_cluster(), random.Random(seed)
    # The second archive saves a base each second, under load, and lets old ones expire.
    whole, short = Archiver(ctx, members), Archiver(ctx, members[::-1], "--keep", "4s", name="short")
    whole.catch_up()
    load, began = Load(members, seed), time.time()
    # Revision 2 is from before the first request of v3.
    Client(members[0]).try_v2("PUT", "/a/0", value="first")
    with ThreadPoolExecutor(WRITERS + 1) as threads:
        writers = [threads.submit(load.add_users), *(threads.submit(load.write, number) for number in range(WRITERS))]
        try:
            inner = disturb(ctx, members, [whole, short], load, choose)
            eventually(lambda: any(first > load.puts[0][2] for (_, first), _ in short.runs()), PATIENCE, "points expire", interval=0.5)
        finally:
            load.stop.set()
    for writer in writers:
        writer.result()
    ended, client = time.time(), Client(members[0])
    last = client.revision()
    for archiver in (short, whole):
        archiver.catch_up().process.stop()
        expect_equal(archiver.process.process.returncode, 0, "exit code after SIGTERM")
        quorate(ctx, "check", archiver.dir)

    v3_used_at = min(revision for _, _, revision in load.puts)
    for revision in [2, *inner, *choose.sample(range(2, last + 1), 10 - len(inner))]:
        expect_point(ctx, client, whole.dir, revision, [revision], v3_used_at)
    for moment in (began, *(choose.uniform(began, ended) for _ in range(9))):
        revision = expect_point(ctx, client, whole.dir, timestamp(moment), load.revisions_at(moment), v3_used_at)

    restored = Client(start_restored(ctx, whole.dir, "--until", timestamp(moment)))
    expected, found = keys_at(client, revision), keys_at(restored, 0)
    lasting = {key: pair for key, pair in expected.items() if not pair["value"].startswith("ttl") and not key.startswith("/expiring/")}
    expect(lasting.items() <= found.items() <= expected.items(), f"a started member has {found}, not {expected}")
    users, known = set(restored.v3("auth/user/list").get("users", [])), restored.count("/users/")
    expect(users - {f"u{known}"} == {f"u{number}" for number in range(known)}, f"{known} users had their key, but it has {users}")

    [((oldest, first), (newest, final))] = short.runs()
    expect_no_point(ctx, short.dir, first - 1, "begins later")
    for revision in (first, choose.randint(first, final), final):
        expect_point(ctx, client, short.dir, revision, [revision])
    moment = choose.uniform(oldest + 0.001, newest)
    expect_point(ctx, client, short.dir, timestamp(moment), load.revisions_at(moment))
    expect(len(list(short.dir.glob("run-*/base-*"))) <= 6, f"old bases stay: {sorted(short.dir.glob('*/*'))}")
    ctx.note(f"seed {seed}, {last} revisions in {client.v3('maintenance/status')['raftIndex']} entries")


@check("archive-gap", timeout=400)
def gap(ctx):
    """The cluster neither waits for a stopped archiver nor keeps its log for it."""
    members = ctx.static_cluster(extra=["--snapshot-count", "20", "--log-bytes-min", "4096"])
    archiver, client = Archiver(ctx, members).catch_up(), Client(members[0])
    before = client.put("/key", "before")
    archiver.catch_up()
    eventually(lambda: archiver.metric("lag_seconds") < 2, PATIENCE, "a small lag")
    expect_equal(archiver.metric("gaps_total"), 0, "the gaps")
    quorate(ctx, "archive", archiver.dir, *endpoints(members), code=1, says="another `quorate archive`")

    for member in members:
        member.pause()
    eventually(lambda: archiver.metric("lag_seconds") > 3, PATIENCE, "the lag grows without a cluster")
    for member in members:
        member.resume()
    ctx.wait_healthy(members, PATIENCE)

    lost = archiver.make_gap(members)
    after = client.put("/key", "after")
    archiver.catch_up()
    expect_equal(archiver.metric("gaps_total"), 1, "the gaps")
    expect("GAP" in archiver.process.output(), f"the log of the archiver: {archiver.process.output()}")
    quorate(ctx, "check", archiver.dir, code=1, says=["there is a gap", f"(revision {before}) and"])
    expect_no_point(ctx, archiver.dir, lost, "gap")
    for revision, value in ((before, "before"), (after, "after")):
        expect_equal(restored_keys(ctx, archiver.dir, revision)[1]["/key"]["value"], value, f"the key at revision {revision}")
    shutil.rmtree(archiver.dir / "run-000001")
    quorate(ctx, "check", archiver.dir)


@check("archive-damage", timeout=400)
def damage(ctx):
    """Damage is reported, and never gives other keys. Another cluster cannot continue an archive."""
    members = ctx.static_cluster(1)
    archiver, client = Archiver(ctx, members).catch_up(), Client(members[0])
    revision = client.put("/key", "the-first-value")
    archiver.catch_up().process.stop()
    run = archiver.dir / "run-000001"
    [base], [log] = run.glob("base-*"), [path for path in run.glob("log-*") if b"the-first-value" in path.read_bytes()]
    expect_equal({path.stat().st_mode & 0o077 for path in [archiver.dir, run, *run.iterdir()]}, {0}, "the rights of other users")
    expect_no_point(ctx, archiver.dir, revision + 1, "does not have this point")
    expect_no_point(ctx, archiver.dir, timestamp(time.time()), "does not have this point")

    on_archive = ctx.member("mistaken", "--name", "mistaken", *ctx.urls(), "--data-dir", archiver.dir, data=False)
    ctx.expect_refusal(on_archive.start(), "it is an archive.*--until POINT", PATIENCE)
    for path in sorted(run.iterdir()):
        path.rename(ctx.dir / "missing")
        quorate(ctx, "check", archiver.dir, code=1, says=run.name)
        (ctx.dir / "missing").rename(path)

    for path in (base, run / "end", log):
        whole = path.read_bytes()
        at = whole.index(b"the-first-value") if path == log else len(whole) // 2
        for damaged in (None, whole[:at], whole[:at] + bytes([whole[at] ^ 1]) + whole[at + 1 :]):
            path.unlink() if damaged is None else path.write_bytes(damaged)
            quorate(ctx, "check", archiver.dir, code=1, says=run.name if damaged is None else path.name)
            if path.name == "end":
                quorate(ctx, "undo", "/key", "--from", archiver.dir, "--to", revision, *endpoints(members), says="1 already right")
            else:
                expect_no_point(ctx, archiver.dir, revision, run.name)
        if path != log:
            path.write_bytes(whole)

    archiver.process.start()
    eventually(lambda: "saved a base" in archiver.process.output(), PATIENCE, "a new base after the damage")
    later = client.put("/key", "later")
    archiver.catch_up().process.stop()
    expect_equal(restored_keys(ctx, archiver.dir, later)[1]["/key"]["value"], "later", "the key after the damage")
    quorate(ctx, "check", archiver.dir, code=1, says=log.name)

    other, files = start_restored(ctx, archiver.dir, "--until", later), {path: path.read_bytes() for path in run.iterdir()}
    quorate(ctx, "archive", archiver.dir, *endpoints([other]), code=1, says="use another directory")
    expect(files == {path: path.read_bytes() for path in archiver.dir.glob("run-*/*")}, "another cluster has changed the archive")


def has_hashes(archive):
    bases = [gzip.decompress(path.read_bytes()) for path in archive.glob("run-*/base-*")]
    return any(b"$argon2" in content for content in [*bases, *(path.read_bytes() for path in archive.glob("run-*/log-*"))])


@check("archive-users", timeout=400)
def users(ctx):
    """An archive begins before authentication is enabled. Its later points have the passwords and the limits."""
    members, app = ctx.static_cluster(1), "app:battery_staple"
    client = Client(members[0])
    client.add_user("early:before-the-base", {"/app/": "READ"})
    archiver = Archiver(ctx, members).catch_up()
    client.add_user(app, {"/app/": "READWRITE"})
    quorate(ctx, "limit", "--prefix", "/app/", "--keys", 1, *endpoints(members))
    revision = client.put("/app/key", "open")
    archiver.catch_up()
    expect(not has_hashes(archiver.dir), "everybody can download the hashes of passwords")
    unprotected = Client(start_restored(ctx, archiver.dir, "--until", revision))
    expect_equal(unprotected.v3("auth/user/list")["users"], ["app", "early"], "the users while authentication was disabled")
    restored_root = unprotected.enable_users()
    for user in (app, "app:", "early:before-the-base", "early:"):
        name, password = user.split(":")
        expect(unprotected.try_v3("auth/authenticate", name=name, password=password).status != 200, f"{user} logs in without a hash")
    restored_root.v3("auth/user/changepw", name="app", password="again")
    unprotected.v3("auth/authenticate", name="app", password="again")

    root = client.enable_users()
    expect_equal(archiver.process.wait_for_exit(PATIENCE), 1, "exit code of an archiver without a user")
    for login in (app, "root:wrong"):
        quorate(ctx, "archive", archiver.dir, *endpoints(members), "-u", login, code=1)
    archiver.process.env["ETCDCTL_USERNAME"] = ROOT
    archiver.process.start()
    quorate(ctx, "limit", "--user", "app", "--rate", 1000, *endpoints(members), "-u", ROOT)
    revision = root.put("/app/key", "protected")
    root.v3("auth/user/changepw", name="app", password="later")
    quorate(ctx, "limit", "--prefix", "/app/", "--remove", *endpoints(members), "-u", ROOT)
    archiver.catch_up()
    expect(has_hashes(archiver.dir), "the search for hashes finds none")

    restored = start_restored(ctx, archiver.dir, "--until", revision)
    expect_equal(Client(restored).try_v2("GET", "/app/key").status, 401, "a read without a user")
    for user in (app, "early:before-the-base"):
        expect_equal(Client(restored, user).values("/app/"), {"/app/key": "protected"}, f"the keys of {user}")
    quorate(ctx, "limit", *endpoints([restored]), "-u", ROOT, says=["1 of 1 key", "user app: 1000 requests"])
    expect_equal(Client(restored, app).try_v2("PUT", "/app/more", value="v").status, 403, "a write beyond the restored quota")


@check("archive-refuses-a-rollback")
def rollback(ctx):
    """The copy has the same members, and soon a higher revision. Later, its log no longer shows the difference."""
    [member] = members = ctx.static_cluster(1, extra=["--snapshot-count=50"])
    client, copy = Client(member), ctx.dir / "copy"
    client.put("/key", "old")
    member.kill()
    shutil.copytree(member.data, copy)
    ctx.wait_healthy([member.start()])
    archiver = Archiver(ctx, members).catch_up()
    client.put("/key", "precious")
    archiver.catch_up().process.kill()
    member.kill()
    shutil.rmtree(member.data)
    copy.rename(member.data)
    ctx.wait_healthy([member.start()])
    for writes in (5, 500):
        for _ in range(writes):
            client.put("/key", "other")
        archiver.process.start()
        expect_equal(archiver.process.wait_for_exit(PATIENCE), 1, "the exit code of the archiver")
        expect("lost archived entries" in archiver.process.output().splitlines()[-1], archiver.process.output())
    expect_equal(restored_keys(ctx, archiver.dir, "latest")[1]["/key"]["value"], "precious", "the latest point")


@check("archive-remembers-its-retention")
def remembered_retention(ctx):
    """Only the first start has `--keep`."""
    members = ctx.static_cluster(1)
    Archiver(ctx, members, "--keep", "2s").catch_up().process.stop()
    revision = Client(members[0]).put("/key", "v")
    archiver = Archiver(ctx, members)
    deletion = f"(revision {revision}), because the retention is 2s"
    eventually(lambda: deletion in archiver.process.output(), PATIENCE, "the points before the put expire")
    archiver.process.stop()
    expect_equal(archiver.runs()[0][0][1], revision, "the oldest revision")


@check("archive-refusal-changes-nothing", timeout=300)
def refusal(ctx):
    """Each command has a shorter retention than the archive."""
    [member] = members = ctx.static_cluster(1)
    archiver = Archiver(ctx, members, "--keep", "6s")
    eventually(lambda: archiver.process.output().count("saved a base") >= 3, PATIENCE, "three bases")
    archiver.process.stop()
    (archiver.dir / "run-000001/base-1.gz").write_text("unfinished")
    before = {path: path.read_bytes() for path in archiver.dir.rglob("*") if path.is_file()}

    def expect_refusal(says, *options, directory=archiver.dir):
        quorate(ctx, "archive", directory, "--keep", "1s", *options, code=1, says=says)
        after = {path: path.read_bytes() for path in archiver.dir.rglob("*") if path.is_file()}
        expect_equal([path for path in before | after if before.get(path) != after.get(path)], [], f"the changed files after {says!r}")

    other = ctx.member("other", "--name", "other", *ctx.urls()).start()
    ctx.wait_healthy([other], PATIENCE)
    expect_refusal("use another directory", *endpoints([other]))
    expect_refusal("cannot listen", *endpoints(members), "--listen-metrics", other.address)
    Client(other).enable_users()
    expect_refusal("the role root", *endpoints([other]), directory=ctx.dir / "new")
    expect(not (ctx.dir / "new").exists(), "a refused command has created its directory")

    member.kill()
    shutil.rmtree(member.data)
    ctx.wait_healthy([member.start()], PATIENCE)
    expect_refusal("another history", *endpoints(members))
