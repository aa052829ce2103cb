"""`quorate undo`. The checks of Patroni and Kubernetes also use it."""

import contextlib
import http.client
import http.server
import json
import re
import shlex
import shutil
import threading
import time

from support import programs
from support.checking import PROCESSOR, check, eventually, expect, expect_equal, expect_unless_busy, retry
from support.cluster import ROOT, connect, free_port
from support.operating import PATIENCE, Archiver, Client, decoded, endpoints, put_op, quorate, start_restored, timestamp
from support.undo import Undo, listed
from support.watching import Stream

MANY = 20_000


class Relay(http.server.ThreadingHTTPServer):
    """Stands before a member. `on_sent` runs when the member has a request; if it returns true, the response is dropped."""

    def __init__(self, ctx, member, on_sent):
        class Handler(http.server.BaseHTTPRequestHandler):
            def forward(self):
                body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
                with contextlib.suppress(OSError, http.client.HTTPException), contextlib.closing(connect(member, PATIENCE)) as connection:
                    connection.request(self.command, self.path, body)
                    if not on_sent():
                        response = connection.getresponse()
                        content = response.read()
                        self.wfile.write(f"HTTP/1.0 {response.status} -\r\nContent-Length: {len(content)}\r\n\r\n".encode() + content)

            do_GET = do_POST = forward

        super().__init__(("127.0.0.1", free_port()), Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        threading.Thread(target=self.serve_forever, args=[0.05], daemon=True).start()
        ctx.cleanups += [self.server_close, self.shutdown]


@check("undo-preview", timeout=300)
def preview(ctx):
    """Nothing changes without a confirmation. Then watchers follow, and later changes stay."""
    undo = Undo(ctx)
    client, odd = undo.client, "/app/odd\x1b[2J\n\u202e"
    for key in ("/app/v2", "/app/dir/deep", "/app/changed", "/application"):
        client.set(key, "old")
    for key in ("/app/v3", "/app//flat", odd):
        revision = client.put(key, "old")
    before = client.values("/app/")
    client.delete("/app")
    client.set("/app/changed", "wrong")
    wrong = client.put("/app/new", "wrong")

    output = undo("/app/", "--to", revision, code=1, says=["no terminal", "5 to restore", r"/app/odd\u{1b}[2J\n\u{202e}"])
    expect_equal((listed(output, "revert"), listed(output, "delete")), (["/app/changed"], ["/app/new"]), "the preview")
    for answer in ("no\n", "\n", "\x04"):
        code, output = undo.on_terminal("/app/", "--to", revision, answer=answer)
        expect(code == 1 and "nothing was changed" in output and not set(output) & set("\x1b\u202e"), f"after {answer!r}: {output!r}")
    plan = ctx.dir / "plan"
    undo("/app/", "--to", revision, "--plan", plan, says="Nothing was changed")
    expect_equal(plan.stat().st_mode & 0o777, 0o600, "the mode of a plan")
    undo("/app/", "--to", revision, "--plan", plan, "--yes", code=1, says="exists")
    (ctx.dir / "cut").write_bytes(plan.read_bytes()[:-5])
    undo("--apply", ctx.dir / "cut", code=1, says="cut")
    undo("/app/", "--to", wrong + 1, "--yes", code=1, says="future")
    undo("", "--to", revision, "--yes", code=1, says="empty")
    for point in ("0", "yesterday", "2030-05-01T14:30:00"):
        undo("/app/", "--to", point, "--yes", code=2)
    expect_equal(client.revision(), wrong, "the revision after previews and errors")

    v2_watch = Stream(undo.members[0], "/app", recursive="true")
    watch = ["watch", "--prefix", "/app/", f"--rev={wrong + 1}", "--write-out=json"]
    v3_watch = programs.start(ctx, "watch", *programs.etcdctl_command(ctx, undo.members), *watch)
    code, output = undo.on_terminal("/app/", "--to", revision, answer="yes\n")
    expect_equal((code, client.values("/app")), (0, before), f"the exit code and the keys ({output!r})")
    expect_equal(client.v2("GET", "/app/dir/deep")["value"], "old", "a key through v2")
    expect(not list(ctx.dir.glob("quorate-undo-*")), "the plan of a complete undo stays")
    expected = before | {"/app/new": None}
    seen = {event["node"]["key"]: event["node"].get("value") for event, _ in v2_watch.take(len(expected) - 1, PATIENCE)}
    expect_equal(seen | {"/app//flat": "old"}, expected, "the events of v2")

    def v3_events():
        events = [event["kv"] for line in v3_watch.output().split("\n")[:-1] for event in json.loads(line)["Events"]]
        return {decoded(pair["key"]): pair.get("value") and decoded(pair["value"]) for pair in events}

    eventually(lambda: v3_events() == expected, PATIENCE, "the events of v3")
    undo("/app/", "--to", revision, says="Nothing to change")

    def change_after_the_preview():
        client.set("/app/v2", "later")
        client.put("/app/changed", "later")
        client.put("/app/new", "later")
        client.put("/app/v3", "later")
        client.delete("/app/v3")

    client.v2("DELETE", "/app", recursive="true")
    client.put("/app/changed", "wrong")
    client.put("/app/new", "wrong")
    code, output = undo.on_terminal("/app/", "--to", revision, answer="yes\n", before_answer=change_after_the_preview)
    later = ["/app/changed", "/app/new", "/app/v2"]
    expect_equal((code, sorted(listed(output, "changed"))), (1, [*later, "/app/v3"]), f"the conflicts in {output!r}")
    expected = {key: "old" for key in ("/app//flat", "/app/dir/deep", odd)} | dict.fromkeys(later, "later")
    expect_equal(client.values("/app/"), expected, "the keys that changed after the preview")
    undo("/app/", "--to", revision, "--only-deleted", "--yes")
    expect_equal(client.values("/app/"), expected | {"/app/v3": "old"}, "the keys after --only-deleted")

    # A key and a directory have exchanged their places.
    client.set("/swap/was-key", "old")
    client.set("/swap/was-dir/key", "old")
    revision = client.revision()
    client.v2("DELETE", "/swap", recursive="true")
    client.put("/swap/was-key/key", "wrong")
    client.set("/swap/was-dir", "wrong")
    undo("/swap/", "--to", revision, "--yes")
    expect_equal([client.v2("GET", key)["value"] for key in ("/swap/was-key", "/swap/was-dir/key")], ["old"] * 2, "the exchanged keys")


@check("undo-lifetimes", timeout=300)
def lifetimes(ctx):
    """A key gets its lease or the rest of its TTL. If that has ended, it needs `--revive`."""
    undo = Undo(ctx)
    client = undo.client
    lasting, revoked = client.grant(3600), client.grant(3600)
    client.put("/app/lease", "v", lease=lasting)
    client.put("/app/revoked", "v", lease=revoked)
    client.set("/app/ttl", "v", ttl=3600)
    client.set("/app/expired", "v", ttl=3600)
    for directory in ("/app/dir", "/app/expired-dir"):
        client.v2("PUT", directory, dir="true", ttl=3600)
        client.set(f"{directory}/key", "v")
    revision = client.revision()
    quorate(ctx, "backup", "--out", ctx.dir / "keys.gz", *endpoints(undo.members))
    undo("/app/", "--from", ctx.dir / "keys.gz", "--yes", says="Nothing to change")

    client.v3("lease/revoke", ID=revoked)
    client.v2("PUT", "/app/expired", refresh="true", ttl=1)
    client.v2("PUT", "/app/expired-dir", dir="true", prevExist="true", ttl=1)
    eventually(lambda: client.count("/app/") == 3, PATIENCE, "the keys expire")
    client.v2("DELETE", "/app", recursive="true")
    ended = ["/app/expired", "/app/expired-dir/key", "/app/revoked"]
    expect_equal(listed(undo("/app/", "--to", revision, "--yes", says="--revive"), "ended"), ended, "the keys that have ended")
    leases = {key: pair.get("lease") for key, pair in client.pairs("/app/").items()}
    expect_equal(leases, {"/app/dir/key": None, "/app/lease": lasting, "/app/ttl": None}, "the keys and their leases")
    for key in ("/app/ttl", "/app/dir/key"):
        expect(3000 < client.v2("GET", key).get("ttl", 0) < 3600, f"{key} lacks the rest of its TTL")
    expect_equal(listed(undo("/app/", "--to", revision, "--yes", "--revive"), "revive"), ended, "the revived keys")
    expect_equal([client.v2("GET", key).get("ttl") for key in ended], [None] * 3, "the TTLs of revived keys")

    client.delete("/app/lease")
    undo("/app/lease", "--to", revision, "--plan", ctx.dir / "plan")
    client.v3("lease/revoke", ID=lasting)
    undo("--apply", ctx.dir / "plan", code=1, says="has ended")
    expect_equal(client.count("/app/lease"), 0, "keys whose lease has ended after the preview")


@check("undo-owners", timeout=300)
def owners(ctx):
    """A lock that has passed on, and services that came later, stay with their owners."""
    undo = Undo(ctx)
    client = undo.client
    first, second = client.grant(3600), client.grant(3600)
    client.put("/app/config", "old")
    client.put("/app/lock/first", "v", lease=first)
    revision = client.put("/app/leader", "first", lease=first)
    before = client.values("/app/")
    client.delete("/app/lock/first")
    client.put("/app/lock/second", "v", lease=second)
    client.put("/app/leader", "second", lease=second)
    client.set("/app/service", "v", ttl=3600)
    client.v2("PUT", "/app/host", dir="true", ttl=3600)
    client.set("/app/host/port", "v")
    client.put("/app/config", "wrong")
    owned = {key: pair for key, pair in client.pairs("/app/").items() if key != "/app/config"}

    output = undo("/app/", "--to", revision, "--yes", says=["4 left alone", "restore /app/lock/first: with its lease", "revert  /app/config"])
    expect_equal(sorted(listed(output, "owned")), sorted(owned), "the listed keys")
    pairs = client.pairs("/app/")
    expect_equal({key: pairs.get(key) for key in owned}, owned, "the keys with an owner")
    expect(int(pairs["/app/lock/first"]["create_revision"]) > int(pairs["/app/lock/second"]["create_revision"]), "the lock has passed back")
    undo("/app/", "--to", revision, "--yes", "--leases")
    expect_equal(client.values("/app/"), before, "the keys after --leases")


@check("undo-all", timeout=300)
def everything(ctx):
    undo = Undo(ctx)
    undo.client.set("/v2", "old")
    revision = undo.client.put("v3", "old")
    quorate(ctx, "backup", "--out", ctx.dir / "keys.gz", *endpoints(undo.members))
    time.sleep(1.5)
    moment = timestamp(time.time())
    time.sleep(1.5)
    for source in (["--to", revision], ["--to", moment], ["--from", ctx.dir / "keys.gz"]):
        quorate(ctx, "ctl", "del", "--prefix", "", *endpoints(undo.members), says="2")
        undo("--all", *source, "--yes", says="2 restored")
        expect_equal(undo.client.values("/") | undo.client.values("v"), {"/v2": "old", "v3": "old"}, f"the keys after {source}")
    undo("/", "--all", "--to", revision, code=2)


@check("undo-rights", timeout=300)
def rights(ctx):
    """A user needs the whole prefix, and gets its hidden keys too. A quota applies."""
    undo, owner, reader, writer = Undo(ctx), "owner:password", "reader:password", "writer:password"
    undo.client.add_user(owner, {"/app/": "READWRITE"})
    undo.client.add_user(reader, {"/app/": "READ", "/app/open": "READWRITE"})
    undo.client.add_user(writer, {"/app/": "WRITE"})
    root = undo.client.enable_users()
    for key in ("/app/open", "/app/_secret/key", "/app/_other", "/foreign"):
        root.set(key, "v")
    revision = root.revision()
    root.v2("DELETE", "/app", recursive="true")
    root.delete("/foreign")
    undo("/app/", "--to", revision, "--plan", ctx.dir / "plan", "-u", ROOT)
    for login in ([], ["-u", "owner:wrong"], ["-u", reader], ["-u", writer]):
        for arguments in (["/app/", "--to", revision, "--yes"], ["--apply", ctx.dir / "plan"]):
            output = undo(*arguments, *login, code=1)
            expect("/app/open" not in output, f"{login} learns a key: {output!r}")
    for more in ("/", "--all"):
        undo(more, "--to", revision, "--yes", "-u", owner, code=1)
    expect_equal(root.revision(), revision + 2, "the revision after the refusals")

    undo("/app/_secret/", "--to", revision, "--yes", "-u", owner, says="1 restored")
    quorate(ctx, "limit", "--prefix", "/app/", "--keys", 1, *endpoints(undo.members), "-u", ROOT)
    undo("/app/", "--to", revision, "--yes", "-u", owner, code=1, says='the quota of the prefix "/app/"')
    quorate(ctx, "limit", "--prefix", "/app/", "--remove", *endpoints(undo.members), "-u", ROOT)
    undo("/app/", "--to", revision, "--yes", "-u", owner, says=["restore /app/_other", "2 restored"])
    undo("/app/", "--to", revision, "--yes", "-u", ROOT, says=["3 already right", "Nothing to change"])
    expect_equal(root.values("/"), {"/app/open": "v"}, "the keys that are not hidden")
    expect_equal([root.v2("GET", key)["value"] for key in ("/app/_secret/key", "/app/_other")], ["v", "v"], "the hidden keys")


@check("undo-from-backups", timeout=300)
def from_backups(ctx):
    """The history is too short. A backup, a snapshot, an archive and an older plan still have the keys."""
    undo = Undo(ctx)
    client, archiver = undo.client, Archiver(ctx, undo.members).catch_up()
    client.set("/app/v2", "old")
    client.set("/app/_hidden", "old")
    client.set("/app/ttl", "old", ttl=3600)
    client.put("/app//flat", "old")
    revision = client.put("/app/lease", "old", lease=client.grant(3600))
    before, backup, snapshot, plan = client.values("/app/"), ctx.dir / "keys.gz", ctx.dir / "keys.db", ctx.dir / "plan"
    quorate(ctx, "backup", "--out", backup, *endpoints(undo.members))
    programs.etcdctl(ctx, undo.members, "snapshot", "save", snapshot)
    moment = timestamp(time.time())
    archiver.catch_up()

    def lose_the_keys():
        client.v2("DELETE", "/app", recursive="true")
        client.delete("/app/")

    lose_the_keys()
    undo("/app/", "--to", revision, "--plan", plan)
    compacted = client.put("/other", "stays")
    client.v3("kv/compaction", revision=compacted)
    for point in (revision, "1h"):
        undo("/app/", "--to", point, "--yes", code=1, says=[f"only to revision {compacted}", "--from"])
    undo("--apply", plan, says="no longer reaches back")
    expect_equal(client.values("/app/"), before, "the keys from a plan")

    for source in ([backup], [snapshot], [archiver.dir, "--to", revision], [archiver.dir, "--to", moment]):
        lose_the_keys()
        client.put("/app/new", "wrong")
        client.set("/app/_new", "wrong")
        undo("/app/", "--from", *source, "--yes", says=["restore /app/_hidden", "delete  /app/_new"])
        expect_equal(client.values("/"), before | {"/other": "stays"}, f"the keys from {source}")
        expect(all("ttl" in client.v2("GET", key) for key in ("/app/ttl", "/app/lease")), f"a key from {source} is permanent")
        expect_equal(client.values("/app/_hidden"), {"/app/_hidden": "old"}, f"the hidden key from {source}")
    undo("/app/", "--from", archiver.dir, code=1, says="--to")
    undo("/app/", "--from", backup, "--to", revision, code=1, says="no archive")

    other = start_restored(ctx, backup)
    Client(other).delete("/app/")
    quorate(ctx, "undo", "--apply", plan, *endpoints([other]), code=1, says="the plan is for")
    output = quorate(ctx, "undo", "/app/", "--from", backup, "--yes", *endpoints([other]))
    expect_equal(listed(output, "ended"), ["/app/ttl"], "the keys with a TTL of another cluster")
    backup.write_bytes(backup.read_bytes()[:-4])
    undo("/app/", "--from", backup, "--yes", code=1, says=backup.name)


@check("undo-to-a-time", timeout=300)
def to_a_time(ctx):
    """The point does not move while the command waits for a member."""
    undo = Undo(ctx)

    def attempt(number):
        key = f"/app{number}/key"
        undo.client.put(key, "old")
        time.sleep(0.5)
        moment = time.time()
        time.sleep(1.5)
        undo.client.put(key, "wrong")
        silent = Relay(ctx, undo.members[0], lambda: time.sleep(2) or True)
        output = quorate(ctx, "undo", key, "--to", timestamp(moment), "--yes", *endpoints([silent, *undo.members]))
        expect_unless_busy(undo.client.values(key) == {key: "old"}, f"the undo went to another time: {output!r}")

    def with_duration(number):
        key = f"/ago{number}/key"
        undo.client.put(key, "old")
        time.sleep(2.2)
        undo.client.put(key, "wrong")
        output = undo(key, "--to", "2s", "--yes")
        expect_unless_busy(undo.client.values(key) == {key: "old"}, f"the undo went to another time: {output!r}")

    retry(attempt)
    retry(with_duration)


@check("undo-interrupted", timeout=600, needs=[PROCESSOR])
def interrupted(ctx):
    """First the command is killed in the middle of a request, and then the leader that serves it."""
    undo = Undo(ctx, 3)
    leader = ctx.leader(undo.members)
    others = [member for member in undo.members if member is not leader]
    client, expected = Client(others[0]), {f"/many/{number:05}": str(number) for number in range(MANY)}
    puts = [put_op(key, value) for key, value in expected.items()]
    for first in range(0, MANY, 125):
        client.v3("kv/txn", success=puts[first : first + 125])
    revision = client.revision()
    client.delete("/many/")

    def killing(program, count):
        def on_sent():
            if client.count("/many/") < count:
                return False
            program().kill()
            return True

        return Relay(ctx, leader, on_sent)

    relay = killing(lambda: command, MANY // 4)
    argv = [ctx.programs["quorate"], "undo", "/many/", "--to", revision, "--yes", *endpoints([relay])]
    command = programs.start(ctx, "undo", *argv, env={"TMPDIR": str(ctx.dir)})
    expect_equal(command.wait_for_exit(3 * PATIENCE), -9, "exit code of the killed command")
    expect(len(command.output().splitlines()) < 30, "the preview lists all keys")
    expect(MANY // 4 <= client.count("/many/") < MANY // 2, "the undo was not interrupted")
    client.v3("kv/compaction", revision=client.revision())

    advice = shlex.split(re.search("continue with: quorate (.*)", command.output())[1])
    quorate(ctx, *advice, *endpoints([killing(lambda: leader, MANY // 2), *others]), says="already right")
    expect(not leader.alive, "the leader was not killed")
    expect(client.values("/many/") == expected, "the keys differ after the undo")
    expect_equal(client.revision(), revision + 1 + MANY, "the revision if each key is written once")


@check("undo-keeps-the-order-of-a-lock")
def lock_order(ctx):
    undo = Undo(ctx, 3)
    queue = [f"/lock/{number * 7 % 200}" for number in range(200)]
    for key in queue:
        revision = undo.client.put(key, "v", lease=undo.client.grant(3600))
    quorate(ctx, "backup", "--out", ctx.dir / "keys.gz", *endpoints(undo.members))
    for source in (["--revision", revision + 1], ["--to", revision], ["--from", ctx.dir / "keys.gz"]):
        undo.client.delete("/lock/")
        undo.members = [*undo.members[1:], undo.members[0]]
        undo("/lock/", *source, "--yes")
        created = sorted((int(pair["create_revision"]), key) for key, pair in undo.client.pairs("/lock/").items())
        expect_equal([key for _, key in created], queue, f"the queue after {source}")


@check("undo-keeps-what-each-api-sees")
def both_views(ctx):
    """Of a key and the keys below it, v2 sees those that came first."""
    undo = Undo(ctx)
    client = undo.client
    client.set("/app/by-v2/host", "h")
    client.put("/app/leased/host", "h", lease=client.grant(3600))
    for key in ("/app/db/host", "/app/db", "/app/by-v2", "/app/leased", "/app/file", "/app/file/below"):
        revision = client.put(key, "v")

    def views():
        def files(node):
            return [key for child in node.get("nodes", []) for key in files(child)] if node.get("dir") else [node["key"]]

        return sorted(files(client.v2("GET", "/app", recursive="true"))), client.values("/app/")

    before = views()
    expect_equal(before[0], ["/app/by-v2/host", "/app/db/host", "/app/file", "/app/leased/host"], "the keys of v2")
    quorate(ctx, "backup", "--out", ctx.dir / "keys.gz", *endpoints(undo.members))
    for source in (["--revision", revision + 1], ["--to", revision], ["--from", ctx.dir / "keys.gz"]):
        client.delete("/app/")
        client.v2("DELETE", "/app", recursive="true")
        undo("/app/", *source, "--yes", says="8 restored")
        expect_equal(views(), before, f"the keys after {source}")

    # A put would hide these two keys from v2.
    revision = client.revision()
    client.delete("/app/")
    client.put("/app/db", "v")
    client.v2("PUT", "/app/file", dir="true")
    output = undo("/app/", "--to", revision, "--yes", code=1, says="and undo again")
    expect_equal(sorted(listed(output, "failed")), ["/app/db/host", "/app/file"], "the keys that have lost their place")
    client.v2("DELETE", "/app/db")
    client.v2("DELETE", "/app/file", recursive="true")
    undo("/app/", "--to", revision, "--yes")
    expect_equal(views()[1], before[1], "the keys of v3 after the second undo")
    expect("/app/db/host" in views()[0], "v2 lacks a key after the second undo")


@check("undo-in-a-wiped-cluster")
def wiped_cluster(ctx):
    """The new cluster has the same ID, but another clock and other revisions."""
    undo = Undo(ctx)
    [member], client = undo.members, undo.client
    archiver = Archiver(ctx, [member]).catch_up()
    created = client.put("/app/key", "old")
    client.set("/app/lock", "holder", ttl=3600)
    quorate(ctx, "backup", "--out", ctx.dir / "keys.gz", *endpoints([member]))
    quorate(ctx, "ctl", *endpoints([member]), "snapshot", "save", ctx.dir / "keys.db")
    archiver.catch_up().process.stop()
    client.v2("DELETE", "/app/lock")
    sources = [[ctx.dir / "keys.gz"], [ctx.dir / "keys.db"], [archiver.dir, "--to", "latest"]]
    for number, source in enumerate(sources):
        undo("/app/", "--from", *source, "--plan", ctx.dir / f"{number}.plan", says="restore /app/lock")

    member.kill()
    shutil.rmtree(member.data)
    ctx.wait_healthy([member.start()])
    expect_equal(client.put("/app/key", "new"), created, "the revision in the new cluster")
    undo("/app/", "--from", archiver.dir, "--revision", created, "--yes", code=1)
    undo("--apply", ctx.dir / "0.plan", code=1, says="was wiped or restored after the plan")
    expect_equal(client.values("/app/"), {"/app/key": "new"}, "the keys after both refusals")
    for source in sources:
        expect_equal(listed(undo("/app/", "--from", *source, "--yes"), "ended"), ["/app/lock"], f"the ended keys of {source}")
    expect_equal(client.values("/app/"), {"/app/key": "old"}, "the keys")
