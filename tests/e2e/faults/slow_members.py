"""One member with a slow or hanging disk, a long absence, or a late start harms no client."""

import contextlib
import time

from support import gateway
from support.checking import PROCESSOR, QUIET, check, eventually, expect, expect_equal, expect_unless_busy, retry
from support.cluster import request
from support.disks import HANGS, FaultyDisk, faulty_cluster
from support.keep_alives import Leases
from support.membership import followers
from support.operating import metric
from support.steady_load import repeating, writing
from support.websocket import WebSocket


def term(member):
    return int(gateway.call(member, "maintenance/status", {})["raftTerm"])


@check("sick-leader-hands-over", needs=[QUIET])
def leader_hands_over(ctx):
    """First its disk hangs, and then that of the next leader is slow."""
    members, disks = faulty_cluster(ctx)
    for milliseconds in (HANGS, 300):
        sick, client = ctx.leader(members), followers(ctx, members)[0]
        others = [member for member in members if member is not sick]
        disks[sick.name].delay("sync", milliseconds)
        with writing(client):
            ctx.leader(others, timeout=20)
            ctx.put(client, "/after", "v")
            if milliseconds == HANGS:
                eventually(lambda sick=sick: not sick.healthy(), 10, "the member with the hanging disk is unhealthy")
                ready = ctx.http("GET", f"{sick.url}/readyz")
                expect(ready.status == 503 and "disk" in ready.text, f"/readyz: {ready.status} {ready.text}")
        disks[sick.name].heal()
        with writing(client):
            ctx.wait_healthy(members)


@check("sick-all-disks-slow", needs=[QUIET])
def all_disks_slow(ctx):
    """Another leader would be no faster."""
    members, disks = faulty_cluster(ctx)
    for disk in disks.values():
        disk.delay("sync", 300)

    def attempt(_):
        before = term(ctx.leader(members))
        with writing(followers(ctx, members)[0]):
            time.sleep(6)
        expect_unless_busy(term(ctx.leader(members)) == before, "the leader has changed")

    retry(attempt, times=2)


@check("sick-follower-answers", needs=[QUIET])
def follower_answers(ctx):
    """The client of a follower with a hanging disk gets its response, or an error with which it can go elsewhere."""
    members, disks = faulty_cluster(ctx)
    sick, other = followers(ctx, members)
    gateway.call(other, "lease/grant", {"ID": 1, "TTL": 600})
    disks[sick.name].delay("sync", HANGS)
    gateway.put(other, "/k", "new")
    key = gateway.b64("/k")
    for path, body in [("kv/range", {"key": key}), ("lease/keepalive", {"ID": 1}), ("kv/put", {"key": key})]:
        answer = gateway.attempt(sick, path, body, timeout=6)  # the member's own timeout is 7 s
        expect(answer.status in (200, 503), f"{path}: {answer.status} {answer.text}")
        expect(path != "kv/range" or answer.status == 503 or gateway.b64("new") in answer.text, f"a stale read: {answer.text}")
        ctx.note(f"{path}: {answer.status}")


@check("sick-renewals-win", needs=[QUIET])
def renewals_win(ctx):
    """All disks hang for longer than the TTL. Only the key that nobody renews expires."""
    members, disks = faulty_cluster(ctx)
    member, ttl = followers(ctx, members)[0], 3
    gateway.call(member, "lease/grant", {"ID": 1, "TTL": ttl})
    gateway.put(member, "/alive/v3", "v", lease=1)
    ctx.put(member, "/alive/v2", "v", ttl=ttl)
    ctx.put(member, "/alive/forgotten", "v", ttl=1)
    with repeating(
        0.5,
        lambda: gateway.attempt(member, "lease/keepalive", {"ID": 1}),
        lambda: request("PUT", member.key("/alive/v2"), {"ttl": ttl, "refresh": "true", "prevExist": "true"}),
    ):
        for disk in disks.values():
            disk.delay("sync", HANGS)
        time.sleep(ttl + 2)
        for disk in disks.values():
            disk.heal()
        ctx.wait_healthy(members)
        eventually(lambda: "/alive/forgotten" not in gateway.pairs(member, "/alive/"), 20, "the forgotten key expires")
        expect_equal(list(gateway.pairs(member, "/alive/")), ["/alive/v2", "/alive/v3"], "the keys")


@check("sick-keep-alive-means-the-full-ttl")
def full_ttl(ctx):
    """A keep-alive is answered while all disks hang. Then the leader, or every member, loses its memory."""
    members, disks = faulty_cluster(ctx)
    for lease, ttl in ((1, 8), (2, 8)):
        leader = ctx.leader(members)
        gateway.call(leader, "lease/grant", {"ID": lease, "TTL": ttl})
        gateway.put(leader, "/lock/owner", "v", lease=lease)
        time.sleep(ttl / 2)
        for disk in disks.values():
            disk.delay("sync", HANGS)
        with contextlib.suppress(OSError):
            gateway.attempt(leader, "kv/put", {"key": gateway.b64("/stuck")}, timeout=0.2)
        sent = time.monotonic()
        expect_equal(gateway.call(leader, "lease/keepalive", {"ID": lease})["result"]["TTL"], str(ttl), "the TTL")
        killed = [leader] if lease == 1 else members
        for member in killed:
            member.kill()
        for disk in disks.values():
            disk.heal()
        for member in killed:
            member.start()
        ctx.wait_healthy(members)
        eventually(lambda: not gateway.pairs(members[0], "/lock/"), 30, "the lease expires")
        lived = time.monotonic() - sent
        expect(lived >= ttl, f"the lease ended {lived:.1f} s after its keep-alive")


@check("sick-keep-alives-of-one-stream")
def one_stream(ctx):
    """All disks hang for longer than the timeout of a request. A long and a revoked lease wait for them, but a short one does not."""
    members, disks = faulty_cluster(ctx)
    member, (long, revoked, short) = followers(ctx, members)[0], ("1", "2", "3")
    gateway.call(member, "lease/grant", {"ID": long, "TTL": 600})
    gateway.call(member, "lease/grant", {"ID": short, "TTL": 20})
    gateway.pairs(ctx.leader(members), "/")  # waits until the leader has applied the grants
    stream = WebSocket(ctx, member, "lease/keepalive")

    def answer():
        response = stream.receive()
        expect("result" in response, f"the stream has ended: {response}")
        return response["result"]["ID"], response["result"].get("TTL")

    for disk in disks.values():
        disk.delay("sync", HANGS)
    stream.send({"ID": long})
    stream.send({"ID": revoked})
    end = time.monotonic() + 9
    while time.monotonic() < end:
        stream.send({"ID": short})
        expect_equal(answer(), (short, "20"), "the answer while the disks hang")
    for disk in disks.values():
        disk.heal()
    expect_equal({answer(), answer()}, {(long, "600"), (revoked, None)}, "the answers afterwards")


@check("sick-backlog-of-keep-alives", timeout=400)
def backlog_of_keep_alives(ctx):
    """A slow disk gets more keep-alives than it can store. A new lease passes those that come too early, but not the others."""
    retry(lambda number: overload(ctx, f"attempt{number}"))


def overload(ctx, name):
    """If the real disk adds seconds, the member takes it for hanging, and lets all keep-alives run."""
    member = ctx.member(name, "-name", name, *ctx.urls(), "-election-timeout", 5000)
    disk = FaultyDisk(ctx, member)
    ctx.wait_healthy([member.start()])
    fresh, fleet = Leases(ctx, member, range(1, 1001), ttl=600), Leases(ctx, member, range(2001, 10_001), ttl=75)

    def waiting():
        return metric(member.url, "quorate_keep_alives_waiting") or 0

    disk.delay("sync", 2000)
    fresh.renew(ctx, streams=40)
    eventually(lambda: waiting() > 0, 30, "the flood waits")
    time.sleep(2)
    # By its TTL, the keep-alive of this lease would be the last in the backlog.
    lease = gateway.call(member, "lease/grant", {"TTL": 6000}, timeout=60)["ID"]
    expect_unless_busy(waiting() > 0, "the new lease has waited for the flood")
    gateway.call(member, "lease/keepalive", {"ID": lease}, timeout=60)
    expect_unless_busy(waiting() > 0, "the first keep-alive has waited for the flood")
    disk.heal()
    fresh.expect_renewed()

    # The disk needs 39 s for these. A new lease waits for 15 s, and their leases are in danger after 40 s.
    fleet.wait_for_a_third_of_the_ttl()
    disk.delay("sync", 2000)
    fleet.renew(ctx, streams=10)
    # The delay grows only from the end of the first slow sync on, however fast the keep-alives were sent.
    for _ in range(32):
        time.sleep(0.25)
        if (delay := metric(member.url, "quorate_keep_alive_delay_seconds") or 0) > 1.25:
            break
    expect_unless_busy(delay > 1.25, f"the keep-alives have a delay of {delay} s")
    grant = gateway.attempt(member, "lease/grant", {"TTL": 600}, timeout=60)
    expect_unless_busy("too many requests" in grant.text, f"the answer to a grant is {grant.text}")
    gateway.call(member, "kv/put", {"key": gateway.b64("/other")}, timeout=60)
    expect_unless_busy(waiting() > 0, "the put has waited for all keep-alives")
    expect_unless_busy("gets more keep-alives than the cluster can apply" in member.output(), "there is no warning")
    disk.heal()
    fleet.expect_renewed()
    gateway.call(member, "lease/grant", {"TTL": 600}, timeout=60)


@check("sick-member-catches-up-from-the-log", needs=[PROCESSOR])
def catches_up_from_the_log(ctx):
    """The member lacks more of the log than the leader keeps in memory."""
    members = ctx.static_cluster()
    leader, behind = ctx.leader(members), followers(ctx, members)[0]
    behind.kill()
    for number in range(80):
        gateway.put(leader, f"/large/{number}", "v" * (1 << 20))
    gateway.put(leader, "/last/key", "v")
    with writing(leader):
        ctx.wait_healthy([behind.start()], timeout=60)
    expect_equal(gateway.pairs(behind, "/last/", serializable=True), {"/last/key": "v"}, "the last key")
    snapshots = sum(member.output().count("sending it the whole state") for member in members)
    expect_equal(snapshots, 0, "the number of snapshots")


@check("sick-two-founders-serve-v3")
def two_founders(ctx):
    *early, late = ctx.static_cluster(start=False)
    ctx.wait_healthy([member.start() for member in early])
    gateway.put(early[0], "/early/key", "v")
    ctx.wait_healthy([late.start()])
    for member in (early[1], late):
        expect_equal(gateway.pairs(member, "/early/"), {"/early/key": "v"}, f"the keys on {member.name}")


@check("sick-own-reads-do-not-go-back", needs=[QUIET])
def own_reads(ctx):
    """Each member starts alone, after an orderly stop or after it was killed while idle."""
    members = ctx.static_cluster()
    for how in ("stop", "kill"):
        gateway.put(members[0], "/own/key", how)
        for member in members:
            expect_equal(gateway.pairs(member, "/own/"), {"/own/key": how}, f"the key on {member.name}")
        if how == "kill":
            time.sleep(2)
        for member in followers(ctx, members) + [ctx.leader(members)]:
            getattr(member, how)()
        for member in members:
            member.start()

            def read(member=member):
                with contextlib.suppress(OSError):
                    answer = request("GET", member.key("/own/key", quorum="false"))
                    return answer.status < 500 and answer.text
                return None

            text = eventually(read, 20, f"{member.name} answers")
            expect(f'"value":"{how}"' in text, f"{member.name} after a {how}: {text}")
            member.kill()
        ctx.wait_healthy([member.start() for member in members])
