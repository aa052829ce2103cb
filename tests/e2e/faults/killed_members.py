"""Members that are killed, stopped, or down for a long time."""

import time

from support.checking import BOTH, check, eventually, expect, expect_equal
from support.watching import Stream
from support.writers import SMALL_LOGS, expect_all_written, start_writers, stop_writers, write_times

# In seconds. A follower starts an election after one to two election timeouts (1 s by default). etcd needs more time
# under load, and so does a busy machine.
LONGEST_WRITE_PAUSE = 8.0


@check("kill-any-under-load", targets=BOTH, timeout=180)
def kill_any(ctx):
    """Kills each member, and then the leader. A stream on another member must not miss events."""
    members = ctx.static_cluster(extra=SMALL_LOGS)
    stop, writers = start_writers(members)
    for number in (0, 1, 2, None):
        time.sleep(0.7)
        leader = ctx.leader(members)
        victim = leader if number is None else members[number]
        stream = Stream(next(member for member in members if member is not victim), "/load", recursive="true")
        started = time.monotonic()
        eventually(lambda since=started: write_times(writers, since), 20, "a write is acknowledged before the kill")
        victim.kill()
        killed = time.monotonic()
        eventually(lambda since=killed: write_times(writers, since), 20, f"a write is acknowledged after {victim.name} was killed")
        # There may be another pause after the first write, if the first new leader fails.
        time.sleep(1.5)
        before = max(at for at in write_times(writers, started) if at <= killed)
        moments = [before, *write_times(writers, killed)]
        pause = max(late - early for early, late in zip(moments, moments[1:]))
        role = "leader" if victim is leader else "follower"
        expect(pause < LONGEST_WRITE_PAUSE, f"no write was acknowledged for {pause:.2f} s after {victim.name} ({role}) was killed")
        ctx.note(f"{role} killed: writes paused {pause:.2f} s")
        expect_stream_complete(stream, writers, time.monotonic() - 0.5)
        victim.start()
        ctx.wait_healthy(members)
    acknowledged = stop_writers(stop, writers)
    ctx.note(f"{len(acknowledged)} writes acknowledged")
    for member in members:
        expect_all_written(ctx, member, acknowledged)


def expect_stream_complete(stream, writers, until):
    """Checks that the stream contains all writes since its start that were acknowledged before `until`, in order."""
    begun = int(stream.response.headers["X-Etcd-Index"])
    wanted = {
        index
        for writer in writers
        for (_, index), at in zip(list(writer.acknowledged.values()), list(writer.times))
        if index > begun and at < until
    }
    received = []
    while not received or received[-1] < max(wanted):
        received += [event["node"]["modifiedIndex"] for event, _ in stream.take(1)]
    expect_equal(received, sorted(set(received)), "the order of the events in a stream")
    missed = sorted(wanted - set(received))
    expect(not missed, f"a stream on {stream.member.name} missed {len(missed)} of {len(wanted)} events: {missed[:5]}")


@check("kill-all-and-restart", targets=BOTH, timeout=180)
def kill_all(ctx):
    """Kills all members several times. Keys, TTLs and past events must survive."""
    extra = () if ctx.is_etcd else SMALL_LOGS
    members = ctx.static_cluster(extra=extra)
    past = [ctx.put(members[number % 3], f"/history/{number}", number).node["modifiedIndex"] for number in range(20)]
    ctx.put(members[0], "/lease/long", "v", ttl=100)
    acknowledged = {}
    for round_number in range(3):
        ctx.put(members[0], "/lease/short", "v", ttl=3)
        created = time.monotonic()
        stop, writers = start_writers(members, count=6)
        for writer in writers:
            writer.prefix = f"/load/{round_number}-{writer.number}"
        time.sleep(1.5)
        for member in members:
            member.process.kill()
        for member in members:
            member.process.wait()
        down = time.monotonic()
        new = stop_writers(stop, writers)
        expect(len(new) > 10, f"only {len(new)} writes were acknowledged")
        acknowledged |= new
        for member in members:
            member.start()
        ctx.wait_healthy(members)
        ctx.note(f"{len(new)} writes, back {time.monotonic() - down:.1f} s after the kill")
        for member in members:
            expect_restored(ctx, member, acknowledged, past)
        within_ttl = time.monotonic() - created < 3
        expect(not within_ttl or ctx.get(members[1], "/lease/short").status == 200, "the key with the short TTL expired early")
        eventually(lambda: ctx.get(members[1], "/lease/short").status == 404, 6, "the key with the short TTL expires")
    for member in members:
        ctx.put(member, f"/after/{member.name}", "v")


def expect_restored(ctx, member, acknowledged, past):
    expect_all_written(ctx, member, acknowledged)
    ttl = ctx.get(member, "/lease/long").node["ttl"]
    expect(60 < ttl <= 100, f"a TTL of 100 s is now {ttl} on {member.name}")
    for number in range(len(past)):
        found = ctx.get(member, f"/history/{number}")
        expect_equal(found.node["value"], str(number), f"/history/{number} on {member.name}")
    if ctx.is_etcd:
        return  # its history contains only 1,000 events
    stream = Stream(member, "/history", recursive="true", waitIndex=past[0])
    received = [event["node"]["modifiedIndex"] for event, _ in stream.take(len(past))]
    expect_equal(received, past, f"the past events on {member.name}")
    # The history also contains one event for each acknowledged write.
    first = min(index for _, index in acknowledged.values())
    last = max(index for _, index in acknowledged.values())
    stream = Stream(member, "/load", recursive="true", waitIndex=first)
    received = []
    while not received or received[-1] < last:
        received += [event["node"]["modifiedIndex"] for event, _ in stream.take(1)]
    expect_equal(received, sorted(set(received)), f"the order of the past events on {member.name}")
    missing = {index for _, index in acknowledged.values()} - set(received)
    expect(not missing, f"{len(missing)} acknowledged writes have no event in the history of {member.name}: {sorted(missing)[:5]}")


@check("snapshot-after-compaction", targets=BOTH, timeout=180)
def snapshot(ctx):
    """A member that needs compacted log entries receives a snapshot with keys, TTLs and past events."""
    members = ctx.static_cluster(extra=("--snapshot-count", "20"))
    behind, rest = members[2], members[:2]
    ctx.put(behind, "/snap/before", "v", ttl=100)
    behind.kill()
    written = [ctx.put(rest[number % 2], f"/snap/{number % 50}", number).node["modifiedIndex"] for number in range(300)]
    # etcd keeps 5000 entries for slow followers, so it needs no snapshot here.
    behind.start()
    ctx.wait_healthy(members)
    for number in range(50):
        expect_equal(ctx.get(behind, f"/snap/{number}").node["value"], str(250 + number), f"/snap/{number} on {behind.name}")
    ttl = ctx.get(behind, "/snap/before").node["ttl"]
    expect(70 < ttl <= 100, f"a TTL of 100 s is now {ttl}")
    if not ctx.is_etcd:
        stream = Stream(behind, "/snap", recursive="true", waitIndex=written[0])
        received = [event["node"]["modifiedIndex"] for event, _ in stream.take(len(written))]
        expect_equal(received, written, f"the past events on {behind.name}")
        sender = [member for member in rest if "sending it the whole state" in member.output()]
        expect(sender, "no member sent a snapshot, so this check is useless")
    # Without one of the others, the cluster needs the vote of this member.
    rest[0].kill()
    ctx.leader([behind, rest[1]], timeout=15)
    ctx.put(behind, "/snap/after", "v")


@check("stop-and-start", targets=BOTH)
def stop_and_start(ctx):
    """Restarts all members with SIGTERM, one after the other. The cluster must accept writes all the time."""
    members = ctx.static_cluster()
    for number, member in enumerate(members):
        member.stop()
        rest = [other for other in members if other is not member]
        ctx.leader(rest, timeout=15)
        ctx.put(rest[0], f"/rolling/{number}", "v")
        member.start()
        ctx.wait_healthy(members)
        expect_equal(ctx.get(member, f"/rolling/{number}").status, 200, f"a write during the restart of {member.name}")
