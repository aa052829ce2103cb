"""The members of a real etcd are swapped one after the other, while clients use them."""

import contextlib
import itertools
import json
import random
import shlex
import shutil
import socket
import threading
import time

from support import gateway, programs
from support.checking import MOUNTS, PROCESSOR, check, eventually, expect, expect_equal
from support.cluster import ROOT, free_port, request
from support.control_plane import CONFIG_MAPS, ControlPlane
from support.disks import FaultyDisk, give_own_disk
from support.fleet import new_token, plain_service
from support.gateway import b64, call
from support.links import Relay
from support.manual import blocks, expect_printed
from support.memory import limited
from support.operating import PATIENCE, Client, prefix_range, put_op, quorate, shell_settings
from support.programs import etcdctl, v3_directory
from support.takeover import etcd_cluster, everything, go_back, leader, peer_url, roster, start_etcd, swap, wait_for_log


def rehearse(ctx, member, *flags):
    return ctx.run(ctx.programs["quorate"], "swap", "check", *member.argv[1:], *flags, env=member.env, timeout=PATIENCE)


def expect_untouched(member):
    names = {path.name for path in [*member.data.iterdir(), *(member.data / "member").iterdir()]}
    expect_equal(names, {"member", "snap", "wal"}, f"the files of {member.name}")


class Writer(threading.Thread):
    """Puts new keys through any member, and notes the revision of each that is acknowledged."""

    def __init__(self, ctx, members):
        super().__init__(daemon=True)
        self.members = members
        self.written = {}
        self.stop = threading.Event()
        ctx.cleanups.append(self.stop.set)
        self.start()

    def run(self):
        for number, member in enumerate(itertools.cycle(self.members)):
            if self.stop.wait(0.01):
                return
            with contextlib.suppress(OSError):
                answer = gateway.attempt(member, "kv/put", {"key": b64(f"/load/{number}"), "value": ""}, timeout=0.5)
                if answer.status == 200:
                    self.written[b64(f"/load/{number}")] = answer.json["header"]["revision"]

    def expect_progress(self):
        count = len(self.written)
        eventually(lambda: len(self.written) > count + 10, PATIENCE, "writes succeed")


def expect_renewals(announcers):
    before = [(announcer, announcer.output().count("renewed")) for announcer in announcers]
    eventually(lambda: all(announcer.output().count("renewed") > count for announcer, count in before), PATIENCE, "each lease is renewed")


@check("swap-one-by-one-under-kubernetes", modes=("tls",), timeout=400, needs=[PROCESSOR], slow=True)
def one_by_one(ctx):
    members = start_etcd(ctx, etcd_cluster(ctx, 3))
    # The leader stays an etcd to the end, and collects entries that it cannot commit.
    last = leader(members)
    first, second = (member for member in members if member is not last)
    plane = ControlPlane(ctx, members)
    events = plane.watch(CONFIG_MAPS)

    def client(name, *flags):
        return programs.start(ctx, name, v3_directory() / "go-client", *flags, *(m.url for m in members), env=ctx.client_settings)

    def register(address):
        gateway.put(second, f"web/{address}", json.dumps({"Addr": address}))
        plane.create(CONFIG_MAPS, {"metadata": {"name": address}})
        eventually(lambda: f"address {address}" in resolver.output() and ("ADDED", address) in events, PATIENCE, f"both see {address}")

    resolver = client("resolver", "-resolve", "web")
    # Each one chooses its member, and its pauses between attempts to connect, at random.
    announcers = {f"/alive/{number}": client(f"announcer{number}", "-announce", f"/alive/{number}") for number in range(8)}
    expect_renewals(announcers.values())
    register("before")
    writer = Writer(ctx, members)
    rehearsal = rehearse(ctx, first)
    expect(rehearsal.returncode == 0 and "expected pause" in rehearsal.stdout, f"the rehearsal: {rehearsal}")

    first.stop(60)
    wait_for_log(swap(ctx, first), "Swap the next member")
    for number in range(12):
        etcdctl(ctx, members, "put", "/meanwhile", number)
    expect_untouched(first)
    expect(not first.healthy(), "a waiting member is healthy")

    second.stop(60)
    ctx.wait_healthy([swap(ctx, second), first])
    writer.expect_progress()
    term = everything(first)[0]["raft_term"]
    # Its clients renew nothing, so the manual says to stop it at once.
    last.kill()
    ctx.wait_healthy([swap(ctx, last)])
    writer.expect_progress()
    register("after")
    expect_renewals(announcers.values())
    time.sleep(6)
    writer.stop.set()
    writer.join()
    for member in members:
        found = {pair["key"]: pair["mod_revision"] for pair in everything(member)[1]}
        expect_equal({key: found.get(key) for key in writer.written}, writer.written, "the acknowledged writes")
        expect_equal([key for key in announcers if b64(key) not in found], [], "the renewed leases that have ended")
        expect("has other keys" not in member.output(), f"{member.name} takes a member for diverged")
    expect_equal(everything(first)[0]["raft_term"], term, "the term after the third member has joined")
    for text in ("has been compacted", "too old resource version"):
        expect(text not in plane.server.output(), f"the API server logs {text!r}")


@check("swap-keeps-leases-for-late-clients", slow=True)
def late_clients(ctx):
    """Also through a restart, after which a leader renews short leases."""
    first, second, _ = members = start_etcd(ctx, etcd_cluster(ctx, 3))
    for lease, key in enumerate(("/late", "/lost"), 1):
        call(first, "lease/grant", {"ID": lease, "TTL": 5})
        call(first, "kv/put", {"key": b64(key), "lease": lease})

    def keys():
        return {pair["key"] for pair in everything(first)[1]}

    for _ in range(2):
        for member in members:
            member.kill()
        ctx.wait_healthy([swap(ctx, first), swap(ctx, second)])
    time.sleep(7)
    expect_equal(call(first, "lease/keepalive", {"ID": 1})["result"].get("TTL"), "5", "the TTL of a late renewal")
    eventually(lambda: keys() == {b64("/lost")}, PATIENCE, "the renewed lease ends first, after its own TTL")
    eventually(lambda: not keys(), 40, "the lease without a client ends")


@check("swap-with-a-dead-member-and-a-forgotten-one")
def dead_and_forgotten(ctx):
    first, second, dead = members = start_etcd(ctx, etcd_cluster(ctx, 3))
    gateway.put(first, "/a", "old")
    for member in members:
        member.kill()
    with socket.create_server(("127.0.0.1", dead.peer_port)):
        ctx.wait_healthy([swap(ctx, first), swap(ctx, second)])
    expect_equal(gateway.pairs(second, "/a"), {"/a": "old"}, "the keys of a majority")
    expect("in use" in go_back(ctx, first).stderr, "a running member goes back")
    first.kill()
    expect("still runs Quorate" in go_back(ctx, first).stderr, "one member goes back alone")
    second.kill()
    expect_equal(go_back(ctx, first).returncode, 0, "the way back")
    gateway.put(start_etcd(ctx, [first, dead])[0], "/a", "new")
    for member in (first, dead):
        member.kill()
    second.start()
    wait_for_log(swap(ctx, dead), "the log here is newer")
    expect_untouched(dead)


@check("swap-with-slow-links-and-disks", modes=("tls",), timeout=240, slow=True)
def slow_surroundings(ctx):
    """Round trips take 150 ms, a connection carries at most 7 Mbit/s, and each fsync of Quorate takes 100 ms."""
    members = etcd_cluster(ctx, 3)
    for member in members:
        relay = Relay(ctx, delay=0.075)
        direct = f"127.0.0.1:{member.peer_port}"
        relay.serve(direct)
        member.argv[member.argv.index("--initial-advertise-peer-urls") + 1] = f"https://{relay.address}"
        for other in members:
            other.argv[-1] = other.argv[-1].replace(direct, relay.address)
    last = leader(start_etcd(ctx, members))
    first, second = (member for member in members if member is not last)
    for member in members:
        FaultyDisk(ctx, member).delay("sync", 100, member.data.name)
    for number in range(40):
        gateway.put(last, f"/{number}", random.randbytes(100_000).hex())
    first.kill()
    wait_for_log(swap(ctx, first), "Swap the next member")
    lease = call(last, "lease/grant", {"TTL": 8})["ID"]
    call(last, "kv/put", {"key": b64("/meanwhile"), "lease": lease})
    before = everything(last)[1]
    second.kill()
    started = time.monotonic()
    ctx.wait_healthy([swap(ctx, second), first], timeout=90)
    ctx.note(f"healthy after {time.monotonic() - started:.0f} s")
    expect(everything(first)[1] == before, "the keys differ after a pause that is longer than the lease")
    gateway.put(first, "/meanwhile", "without a lease")
    last.kill()
    ctx.wait_healthy([swap(ctx, last)], timeout=90)
    expect(everything(last)[1] == everything(first)[1], "the keys of the last member differ")


@check("swap-again-with-a-member-that-was-left-out", timeout=120, slow=True)
def left_out(ctx):
    """It has the discarded writes of the first swap, and runs both during the second swap and after it."""
    *others, left = members = start_etcd(ctx, etcd_cluster(ctx, 3))
    for member in members:
        member.kill()
    ctx.wait_healthy([swap(ctx, member) for member in members])
    gateway.put(left, "/a", "discarded")
    for member in members:
        member.stop()
    for member in others:
        expect_equal(go_back(ctx, member, "--discard-writes").returncode, 0, "the way back")
    gateway.put(start_etcd(ctx, others)[0], "/a", "etcd")
    left.start()

    def has_old_data():
        with contextlib.suppress(OSError):
            return "discarded" in request("GET", left.key("/a", quorum="false")).text

    eventually(has_old_data, PATIENCE, "the left member runs")
    for member in others:
        member.kill()
    ctx.wait_healthy([swap(ctx, member) for member in others])
    gateway.put(others[0], "/b", "second swap")
    # The members remember their retired directories.
    for member in others:
        member.stop()
        shutil.rmtree(member.data / "quorate-1")
    ctx.wait_healthy([member.start() for member in others])
    for member in others:
        wait_for_log(member, "was left out of `quorate swap back`")
        gateway.put(member, "/c", "later")
        expect_equal(gateway.pairs(member, "/"), {"/a": "etcd", "/b": "second swap", "/c": "later"}, "the keys")
        expect("is suspended" not in member.output() and "ALARM" not in member.output(), f"{member.name} is disturbed")
    expect(not left.healthy(), "the left member serves clients")


@check("swap-of-the-leader-keeps-leases", timeout=120)
def swapped_leader(ctx):
    """Until they elect, the followers forward requests about leases to the peer port of the old leader."""
    members = start_etcd(ctx, etcd_cluster(ctx, 3, "--election-timeout", "3000"))
    first = leader(members)
    second, third = (member for member in members if member is not first)
    lease = call(first, "lease/grant", {"TTL": 600})["ID"]

    def expect_unavailable(member):
        for path in ("leases", "leases/internal", "members/promote/1"):
            expect_equal(request("POST", f"{peer_url(member)}/{path}", body=b"").status, 503, f"the status of /{path}")

    def is_renewed():
        # An error is an acceptable answer, but a result without a TTL means that the lease is gone.
        result = gateway.attempt(second, "lease/keepalive", {"ID": lease}, timeout=PATIENCE).json.get("result")
        expect(result is None or result.get("TTL") == "600", f"etcd answers a keep-alive with {result}")
        return result

    first.kill()
    wait_for_log(swap(ctx, first), "found the data of a stopped etcd")
    eventually(is_renewed, PATIENCE, "etcd renews the lease")
    expect_unavailable(first)
    third.kill()
    ctx.wait_healthy([swap(ctx, third), first], PATIENCE)
    expect_unavailable(third)


@check("swap-honours-the-last-keep-alive-of-etcd", timeout=180, slow=True)
def last_keep_alive(ctx):
    """etcd's leader confirms keep-alives for up to two election timeouts after its followers have stopped."""
    members = etcd_cluster(ctx, 3, "--election-timeout", "5000")
    ctx.wait_healthy([member.start() for member in members], PATIENCE)
    last = leader(members)
    followers = [member for member in members if member is not last]
    lease = call(last, "lease/grant", {"TTL": 100})["ID"]
    gateway.put(last, "lock", "held", lease=lease)

    def seconds_left(member):
        """The call TimeToLive never answers with more than the granted TTL."""
        quorate(ctx, "backup", "--endpoints", member.url, "--out", ctx.dir / "backup")
        return json.loads(quorate(ctx, "check", ctx.dir / "backup", "--json"))["ttl"]

    for member in followers:
        expect_equal(gateway.pairs(member, "lock"), {"lock": "held"}, "the keys of a follower")
    for member in followers:
        member.kill()
    for member in followers:
        swap(ctx, member)
    renewed = time.monotonic()
    with contextlib.suppress(OSError):
        while True:
            sent = time.monotonic()
            if "result" not in gateway.attempt(last, "lease/keepalive", {"ID": lease}, timeout=1).json:
                break
            renewed = sent
            time.sleep(0.1)
    ctx.wait_healthy(followers, PATIENCE)
    remaining = seconds_left(followers[0])
    lifetime = time.monotonic() - renewed + remaining
    expect(lifetime >= 100, f"the lease ends {lifetime:.1f} s after its last keep-alive")
    expect(remaining > 100, f"the lease has no margin: {remaining} s remain")

    # With another timeout, a member would convert the same log to another deadline.
    last.kill()
    last.argv += ["--election-timeout", "1000"]
    ctx.wait_healthy([swap(ctx, last)], PATIENCE)
    own, later = seconds_left(last), seconds_left(followers[0])
    expect(own >= later - 2, f"the members have different deadlines: {own} and {later} s")


@check("swap-rehearsal-with-a-slow-member", slow=True)
def slow_member(ctx):
    members = start_etcd(ctx, etcd_cluster(ctx, 3, "--strict-reconfig-check=false"))
    own = leader(members)
    slow = next(member for member in members if member is not own)
    gateway.put(slow, "/a", "v")
    slow.pause()
    done = rehearse(ctx, own)
    expect(done.returncode == 3 and "not all members were compared" in done.stdout, f"the verdict hides a silent member: {done}")
    threading.Timer(9, slow.resume).start()
    own.env = own.env | {"ETCDCTL_COMMAND_TIMEOUT": "50s"}
    done = rehearse(ctx, own)
    expect(done.returncode == 0 and done.stdout.endswith("no obstacles\n"), f"the rehearsal with more time: {done}")
    call(own, "cluster/member/add", {"peerURLs": [f"http://127.0.0.1:{free_port()}"]})
    done = rehearse(ctx, own)
    expect(done.returncode == 3 and "never started" in done.stderr, f"the verdict hides a voter without a client URL: {done}")


@check("swap-rehearsal-with-different-compactions", slow=True)
def different_compactions(ctx):
    """Such hashes cannot be compared."""
    members = start_etcd(ctx, etcd_cluster(ctx, 3))
    for value in "abc":
        gateway.put(members[0], "/a", value)
    call(members[0], "kv/compaction", {"revision": 3, "physical": True})
    odd = members[2]
    gateway.put(odd, "/b", "v")
    odd.stop()
    database = odd.data / "member/snap/db"
    database.write_bytes(database.read_bytes().replace(b"CompactRev" + bytes(7) + b"\x03", b"CompactRev" + bytes(7) + b"\x02"))
    start_etcd(ctx, [odd])
    done = rehearse(ctx, members[0])
    expect("not all members were compared" in done.stdout and "different revisions" in done.stderr, f"the rehearsal: {done}")


@check("swap-keeps-the-history", slow=True)
def history(ctx):
    for old, compacts in itertools.product((False, True), repeat=2):
        (member,) = start_etcd(ctx, etcd_cluster(ctx, 1, "--backend-batch-interval", "1h", old=old))
        client = Client(member)
        choose = random.Random(f"{old} {compacts}")
        oldest = 1
        for step in range(150):
            key, other = choose.sample(["/a", "/a/1", "/a/2", "/b", "flat"], 2)
            if step == 40 and compacts:
                client.put(key, "x")
                # etcd 3.4 drops a deletion at the compacted revision.
                if not old:
                    client.delete("")
                oldest = client.revision()
                client.v3("kv/compaction", revision=oldest, physical=True)
            elif step % 10 == 0:
                lease = client.grant(600)
                client.v3("kv/txn", success=[put_op(key, "1", lease=lease), put_op(other, "2", lease=lease)])
            elif step % 20 == 15:
                client.v3("lease/revoke", ID=lease)
            elif choose.random() < 0.2:
                client.delete(key)
            else:
                client.put(key, str(step))
        newest = client.put("/end", "")

        def past(member=member, client=client, oldest=oldest, newest=newest):
            watch = ctx.run("timeout", 2, *programs.etcdctl_command(ctx, [member]), "watch", "--prefix", "", "--prev-kv", "--rev", oldest)
            expect("/end" in watch.stdout, f"the watch is incomplete: {watch}")
            return watch.stdout, client.revision(), [client.pairs("", revision=revision) for revision in range(oldest, newest + 1)]

        expected = past()
        for _ in ("the swap", "a restart"):
            member.kill()
            ctx.wait_healthy([swap(ctx, member)])
            expect_equal(past(), expected, "the history")
        member.kill()


@check("swap-refuses-members-without-data", slow=True)
def without_data(ctx):
    first, second, third = start_etcd(ctx, etcd_cluster(ctx, 3))
    first.kill()
    shutil.rmtree(first.data)
    ctx.expect_refusal(swap(ctx, first), "belongs to an etcd")
    for member in (second, third):
        member.kill()
    wait_for_log(swap(ctx, second), "waiting to take over")
    for state in ("new", "existing"):
        first.argv += ["--initial-cluster-state", state]
        ctx.expect_refusal(first.start(), "belongs to an etcd", one_line=False)
    expect("still waits" in go_back(ctx, second).stderr, "a waiting member goes back while it runs")
    ctx.wait_healthy([swap(ctx, third), second])
    first.argv[-1] = "new"
    ctx.expect_refusal(first.start(), "continues the cluster of an etcd", one_line=False)
    expect(not first.data.exists(), "a refused member has written files")


@check("swap-refuses-a-token-with-an-etcd")
def token_with_an_etcd(ctx):
    """An etcd registers without entering the waiting room. The long timeout lets it answer on a busy machine."""
    (etcd,) = start_etcd(ctx, etcd_cluster(ctx, 1))
    token = new_token(ctx, plain_service(ctx)[1], 2)
    expect_equal(ctx.http("PUT", f"{token}/1f", {"value": f"m1={peer_url(etcd)}"}).status, 201, "the registration")
    member = ctx.member("m2", "--name", "m2", *ctx.urls(), "--discovery", token, "--election-timeout", "20000")
    ctx.expect_refusal(member.start(), "belongs to an etcd", one_line=False)


@check("swap-back-without-files-of-etcd", slow=True)
def never_an_etcd(ctx):
    """A new member and a restored one get etcd's program, which would serve an empty cluster."""
    for old in (False, True):
        (member,) = etcd_cluster(ctx, 1, old=old)
        ctx.wait_healthy([swap(ctx, member)])
        gateway.put(member, "/a", "kept")
        quorate(ctx, "backup", "--out", ctx.dir / "backup", "--endpoints", member.url)
        for is_restored in (False, True):
            member.kill()
            if is_restored:
                shutil.rmtree(member.data)
                quorate(ctx, "restore", ctx.dir / "backup", *member.argv[1:])
            expect("no files of an etcd" in go_back(ctx, member).stderr, "the way back is open")
            expect(ctx.run(member.etcd, *member.argv[1:]).returncode != 0, "etcd starts")
            ctx.wait_healthy([swap(ctx, member)])
            expect_equal(gateway.pairs(member, "/"), {"/a": "kept"}, "the keys")
        member.kill()


@check("swap-checks-that-the-data-fits", needs=[MOUNTS], slow=True)
def fits(ctx):
    (member,) = etcd_cluster(ctx, 1, "--wal-dir", ctx.dir / "wal")
    give_own_disk(ctx, member, 64)
    start_etcd(ctx, [member])
    for number in range(12):
        gateway.put(member, f"/{number % 8}", "v" * 1_000_000)
    done = rehearse(ctx, member, "--v3-history-bytes=2000000")
    expect(done.returncode == 0 and "ends as compacted" in done.stderr, f"a history that does not fit: {done}")
    flags = list(member.argv)
    for flag, text in (("--quota-backend-bytes=5000000", "writes stop at"), ("--name=m1", "the disk has")):
        if text == "the disk has":
            (member.data / "filler").write_bytes(bytes(shutil.disk_usage(member.data).free - (8 << 20)))
        done = rehearse(ctx, member, flag)
        expect(done.returncode == 1 and text in done.stdout, f"the rehearsal with {flag}: {done}")
        member.stop()
        member.argv = [*flags, flag]
        ctx.expect_refusal(swap(ctx, member), text, one_line=False)
        member.argv = list(flags)
        gateway.put(start_etcd(ctx, [member])[0], "/still", "etcd")


@check("swap-checks-the-memory", timeout=240, needs=[PROCESSOR], slow=True)
def fits_in_memory(ctx):
    """The refusal comes before the kernel ends the process: with large values, many keys, and many directories."""
    for batches, count, tail, size in ((200, 1, "", 1_000_000), (4000, 128, "", 200), (3000, 128, "/a/b/c", 8)):
        (member,) = start_etcd(ctx, etcd_cluster(ctx, 1, "--unsafe-no-fsync"))
        for batch in range(batches):
            call(member, "kv/txn", {"success": [put_op(f"/{batch}/{number}{tail}", "v" * size) for number in range(count)]})
        member.stop()
        member.argv.remove("--unsafe-no-fsync")
        prefix = limited(ctx, size, 160 << 20)
        for command in (["swap", "check"], []):
            done = ctx.run(*prefix, ctx.programs["quorate"], *command, *member.argv[1:], timeout=PATIENCE)
            expect(done.returncode == 1 and "add memory" in done.stdout + done.stderr, f"values of {size} bytes: {done}")
        expect_untouched(member)


@check("swap-with-a-log-larger-than-the-memory", timeout=240, needs=[PROCESSOR], slow=True)
def long_log(ctx):
    """etcd 3.4 keeps 100,000 entries after its snapshot, however large they are."""
    (member,) = start_etcd(ctx, etcd_cluster(ctx, 1, old=True))
    for number in range(400):
        gateway.put(member, "/large", "v" * 1_000_000)
        gateway.put(member, "/count", str(number))
    member.kill()
    member.argv[:1] = [*limited(ctx, "log", 256 << 20), ctx.programs["quorate"]]
    ctx.wait_healthy([member.start()], timeout=PATIENCE)
    expect_equal(Client(member).values("/count"), {"/count": "399"}, "the last write")


@check("swap-after-a-denied-transaction", slow=True)
def denied(ctx):
    (member,) = start_etcd(ctx, etcd_cluster(ctx, 1, "--backend-batch-interval", "1h"))
    Client(member).add_user("w:password", {"/": "WRITE"})
    Client(member).enable_users().put("/a", "right")
    answer = Client(member, "w:password").try_v3("kv/txn", success=[put_op("/a", "denied", prev_kv=True)])
    expect("permission denied" in answer.text, f"etcd answers {answer.text}")
    member.kill()
    ctx.expect_refusal(swap(ctx, member), "stop it with SIGTERM", one_line=False)
    start_etcd(ctx, [member])[0].stop()
    ctx.wait_healthy([swap(ctx, member)])
    expect_equal(Client(member, ROOT).values("/"), {"/a": "right"}, "the keys")


@check("swap-of-diverged-members")
def diverged(ctx):
    first, wrong, third = members = start_etcd(ctx, etcd_cluster(ctx, 3))
    gateway.put(first, "/a", "the right value")
    time.sleep(1)
    first.stop()
    eventually(lambda: gateway.attempt(wrong, "kv/put", {"key": b64("/b"), "value": b64("later")}).status == 200, PATIENCE, "a put")
    for member in (wrong, third):
        member.kill()
    database = wrong.data / "member/snap/db"
    database.write_bytes(database.read_bytes().replace(b"the right value", b"the wrong value"))
    done = rehearse(ctx, start_etcd(ctx, [wrong, third])[1])
    expect(done.returncode == 1 and "have diverged" in done.stdout and "not all members" in done.stderr, f"the rehearsal: {done}")
    time.sleep(0.5)
    for member in (wrong, third):
        member.kill()
    for member in [swap(ctx, first), swap(ctx, wrong)]:
        wait_for_log(member, "have diverged")
        expect_untouched(member)
    swap(ctx, third)
    ctx.wait_healthy(members)
    expect_equal(gateway.pairs(wrong, "/"), {"/a": "the right value", "/b": "later"}, "the keys of the majority")


@check("documented-swap")
def documented(ctx):
    """An etcd 3.4 with a forgotten v2 key, a learner whose URL has changed, and its log behind a link."""
    (member,) = start_etcd(ctx, etcd_cluster(ctx, 1, "--enable-v2=true", old=True))
    ctx.put(member, "/forgotten", "v2")
    gateway.put(member, "/a", "v3")
    learner = call(member, "cluster/member/add", {"peerURLs": [f"http://127.0.0.1:{free_port()}"], "isLearner": True})["member"]
    call(member, "cluster/member/update", {"ID": learner["ID"], "peerURLs": [f"http://127.0.0.1:{free_port()}"]})

    def run(command):
        done = ctx.run("bash", "-ec", command.replace("FLAGS", shlex.join(map(str, member.argv[1:]))), env=shell_settings(ctx))
        expect_equal(done.returncode, 0, f"{command}: {done.stderr}")
        return done

    rehearsal = run(blocks("Rehearse the swap")[0])
    expect("/forgotten" in rehearsal.stderr, "the rehearsal does not name the key")
    expect_printed("Rehearse the swap", rehearsal.stdout)
    member.stop()
    expect_equal(rehearse(ctx, member).returncode, 0, "the rehearsal of a stopped etcd with one voter")
    (member.data / "member/wal").symlink_to((member.data / "member/wal").rename(ctx.dir / "other-disk"))
    member.argv.append("--enable-v2=false")
    ctx.wait_healthy([swap(ctx, member)])
    expect_equal(gateway.pairs(member, "/"), {"/a": "v3"}, "the keys")
    expect_equal(sorted(is_learner for _, _, is_learner in roster(member)), [False, True], "the learners")
    member.stop()
    expect_printed("Undo the swap", run(blocks("Undo the swap")[0]).stdout)
    expect_equal(gateway.pairs(start_etcd(ctx, [member])[0], "/"), {"/a": "v3"}, "the keys of etcd")


@check("swap-keeps-what-scripts-rely-on", slow=True)
def scripts(ctx):
    (member,) = start_etcd(ctx, etcd_cluster(ctx, 1))
    revision = [Client(member).put("/a", "b") for _ in range(50)][-1]
    member.stop()
    ctx.run(ctx.programs["quorate"], "launchers", ctx.dir / "bin")
    member.argv = [ctx.dir / "bin/etcd", *member.argv[1:], "--enable-grpc-gateway=false"]
    ctx.wait_healthy([member.start()])
    expect_equal(gateway.attempt(member, "kv/range", prefix_range("/")).status, 404, "the closed gateway")
    ctl, utl = (shutil.copy(ctx.programs["quorate"], ctx.dir / name) for name in ("etcdctl", "etcdutl"))
    status = json.loads(ctx.run(ctl, "--endpoints", member.url, "endpoint", "status", "-w", "json").stdout)[0]["Status"]
    expect(min(status["raftIndex"], status["raftAppliedIndex"]) >= revision, f"{status} at revision {revision}")
    expect_equal(ctx.run(ctl, "--endpoints", member.url, "lock", "job", "echo", "held").stdout, "held\n", "a command with a lock")
    ctx.run(ctl, "--endpoints", member.url, "snapshot", "save", ctx.dir / "db")
    member.stop()
    (member.data / "member").rename(ctx.dir / "old")
    expect_equal(ctx.run(utl, "snapshot", "restore", ctx.dir / "db", "--data-dir", member.data).returncode, 0, "a restore in place")
