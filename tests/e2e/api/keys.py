"""Keys and watches on all members."""

import asyncio
import http.client
import os
import pathlib
import re
import statistics
import time

from support.checking import BOTH, PROCESSOR, QUIET, CheckFailed, allow_open_files, check, expect, expect_equal
from support.watching import Stream, Waiter


@check("keys-on-every-member", targets=BOTH)
def keys(ctx):
    members = ctx.static_cluster()
    for number, member in enumerate(members):
        others = members[:number] + members[number + 1 :]
        path = f"/keys/{number}"
        created = ctx.put(member, path, "one")
        expect_equal(created.status, 201, "a first set")
        index = created.node["modifiedIndex"]
        expect_equal(created.index, index, "X-Etcd-Index of a write")
        for other in others:
            answer = ctx.get(other, path)
            expect_equal(answer.json["node"], created.json["node"], f"{path} on {other.name}")

        changed = ctx.put(others[0], path, "two", prevIndex=index)
        expect_equal(changed.json["action"], "compareAndSwap", "action")
        expect_equal(changed.json["prevNode"]["value"], "one", "prevNode")
        refused = ctx.http("PUT", others[1].key(path), {"value": "three", "prevValue": "one"})
        expect_equal((refused.status, refused.json["errorCode"]), (412, 101), "a compare-and-swap with the wrong value")
        expect_equal(refused.json["cause"], "[one != two]", "its cause")
        exists = ctx.http("PUT", member.key(path), {"value": "x", "prevExist": "false"})
        expect_equal((exists.status, exists.json["errorCode"]), (412, 105), "creation of an existing key")
        deleted = ctx.http("DELETE", member.key(path, prevValue="two"))
        expect_equal(deleted.json["action"], "compareAndDelete", "action")
        for other in members:
            missing = ctx.get(other, path)
            expect_equal((missing.status, missing.json["errorCode"]), (404, 100), f"{path} on {other.name}")

    for member in members:
        first = ctx.http("POST", member.key("/queue"), {"value": member.name})
        expect_equal(first.status, 201, "POST")
        expect(re.fullmatch(r"/queue/\d{20}", first.node["key"]), f"in-order key {first.node['key']}")
    listing = ctx.get(members[0], "/queue", sorted="true").node["nodes"]
    expect_equal([node["value"] for node in listing], [member.name for member in members], "the queue in order")

    ctx.put(members[0], "/dir/sub/key", "v")
    expect_equal(ctx.http("DELETE", members[1].key("/dir")).json["errorCode"], 102, "delete of a directory as a key")
    expect_equal(ctx.http("DELETE", members[1].key("/dir", dir="true")).json["errorCode"], 108, "delete of a full directory")
    expect_equal(ctx.http("DELETE", members[1].key("/dir", recursive="true")).status, 200, "recursive delete")


@check("watch-recursive-and-past", targets=BOTH)
def watch(ctx):
    members = ctx.static_cluster()
    first = ctx.put(members[0], "/w/a/one", "1").node["modifiedIndex"]
    for member in members:
        # A watch without an index begins with the next event that its member applies. The member may be behind the others,
        # except directly after a linearizable read.
        ctx.get(member, "/w")
        waiter = Waiter(member, "/w", recursive="true")
        ctx.put(members[0], "/elsewhere", "x")
        written = ctx.put(members[1], "/w/a/b/c", member.name).json
        event = waiter.event()
        expect_equal(event["node"]["value"], member.name, f"the event on {member.name}")
        expect_equal(event["node"]["modifiedIndex"], written["node"]["modifiedIndex"], "its index")

    # All members return all past events in order.
    for member in members:
        index, seen = first, []
        for _ in range(4):
            event = Waiter(member, "/w", recursive="true", waitIndex=index).event()
            seen.append(event["node"]["value"])
            index = event["node"]["modifiedIndex"] + 1
        expect_equal(seen, ["1", "m1", "m2", "m3"], f"events since {first} on {member.name}")

    hidden = Waiter(members[0], "/w", recursive="true")
    ctx.put(members[0], "/w/_hidden/key", "x")
    ctx.put(members[0], "/w/shown", "y")
    expect_equal(hidden.event()["node"]["key"], "/w/shown", "the first event of a recursive watch, after a change of a hidden key")


@check("watch-stream", targets=BOTH)
def stream(ctx):
    members = ctx.static_cluster()
    streams = [Stream(member, "/s", recursive="true") for member in members]
    written = [ctx.put(members[number % 3], f"/s/{number % 7}", number).node["modifiedIndex"] for number in range(60)]
    for member, each in zip(members, streams):
        indexes = [event["node"]["modifiedIndex"] for event, _ in each.take(60)]
        expect_equal(indexes, written, f"the stream on {member.name}")


@check("watch-stream-from-the-past")
def stream_from_the_past(ctx):
    """A stream contains all past events and then all new ones. (etcd sends only one past event.)"""
    members = ctx.static_cluster()
    written = [ctx.put(members[0], "/s/key", number).node["modifiedIndex"] for number in range(30)]
    streams = [Stream(member, "/s", recursive="true", waitIndex=written[0]) for member in members]
    written += [ctx.put(members[1], "/s/key", number).node["modifiedIndex"] for number in range(30)]
    for member, each in zip(members, streams):
        indexes = [event["node"]["modifiedIndex"] for event, _ in each.take(60)]
        expect_equal(indexes, written, f"the stream on {member.name}")


@check("watch-cleared-and-future-events")
def watch_cleared(ctx):
    """A watch of an event that was removed from the history fails. A watch of a future index waits."""
    members = ctx.static_cluster(extra=("--history-events", "50"))
    indexes = [ctx.put(members[0], "/c/key", number).node["modifiedIndex"] for number in range(80)]
    for member in members:
        old = ctx.http("GET", member.key("/c/key", wait="true", waitIndex=indexes[0]))
        expect_equal((old.status, old.json["errorCode"]), (400, 401), f"a watch of a removed event on {member.name}")
        expect("outdated and cleared" in old.text, f"its message: {old.text}")
        expect(re.fullmatch(r"\[the requested history has been cleared \[\d+/\d+\]\]", f"[{old.json['cause']}]"), f"its cause: {old.text}")
        kept = ctx.http("GET", member.key("/c/key", wait="true", waitIndex=indexes[40]))
        expect_equal(kept.node["value"], "40", f"a watch of a past event on {member.name}")
    last = indexes[-1]
    waiter = Waiter(members[1], "/c/key", waitIndex=last + 3)
    for number in range(4):
        ctx.put(members[2], "/c/key", f"later {number}")
    expect_equal(waiter.event()["node"]["modifiedIndex"], last + 3, "a watch of a future index")


# Number of long polls.
CROWD = 10_000
# Limit of the member's memory for each long poll. etcd needs 39 KiB.
CROWD_KIB_EACH = 5


def resident_kib(member):
    status = pathlib.Path(f"/proc/{member.process.pid}/status").read_text()
    return int(re.search(r"VmRSS:\s+(\d+) kB", status)[1])


async def crowd(member, fire):
    """Opens `CROWD` long polls on one member, and triggers an event with `fire`.

    Returns the time until all have received it, in seconds, and the memory for each long poll, in KiB.
    """
    opening = asyncio.Semaphore(200)
    started_count = 0
    all_started = asyncio.Event()

    async def one(number):
        nonlocal started_count
        async with opening:
            reader, writer = await asyncio.open_connection(member.host, member.client_port)
            writer.write(b"GET /v2/keys/crowd?wait=true&recursive=true HTTP/1.1\r\nHost: e2e\r\n\r\n")
            head = await reader.readuntil(b"\r\n\r\n")
            expect(b" 200 " in head.split(b"\r\n")[0], f"a watch failed: {head!r}")
        started_count += 1
        if started_count == CROWD:
            all_started.set()
        body = await reader.readuntil(b"}\n")
        writer.close()
        return b'"now"' in body

    before = resident_kib(member)
    watches = [asyncio.create_task(one(number)) for number in range(CROWD)]
    try:
        waiting = asyncio.create_task(all_started.wait())
        done, _ = await asyncio.wait([*watches, waiting], timeout=90, return_when=asyncio.FIRST_COMPLETED)
        for early in done - {waiting}:
            early.result()
        expect(waiting in done, f"only {started_count} of {CROWD} watches have started after 90 s")
        kib_each = (resident_kib(member) - before) / CROWD
        started = time.monotonic()
        await asyncio.to_thread(fire)
        received = await asyncio.wait_for(asyncio.gather(*watches), timeout=60)
        expect_equal(sum(received), CROWD, "number of watches that received the event")
        return time.monotonic() - started, kib_each
    finally:
        for task in watches:
            task.cancel()


@check("watch-ten-thousand", targets=BOTH, timeout=240, needs=[PROCESSOR])
def watch_ten_thousand(ctx):
    # Each watch needs an open file in this process and in the member, which inherits the limit.
    allow_open_files(CROWD + 1_000)
    members = ctx.static_cluster()
    seconds, kib_each = asyncio.run(crowd(members[0], lambda: ctx.put(members[1], "/crowd/key", "now")))
    expect(seconds < 30, f"{CROWD} watches received the event only after {seconds:.1f} s")
    ctx.note(f"{kib_each:.1f} KiB each")
    expect(ctx.is_etcd or kib_each < CROWD_KIB_EACH, f"{kib_each:.1f} KiB for each watch")
    expect_equal(ctx.get(members[0], "/crowd/key").status, 200, "the member afterwards")


def timed_put(member):
    """Writes a key on a new connection. Returns the latency in milliseconds."""
    started = time.monotonic()
    connection = http.client.HTTPConnection(member.url.removeprefix("http://"), timeout=10)
    form = {"Content-Type": "application/x-www-form-urlencoded"}
    connection.request("PUT", "/v2/keys/cold", "value=v", form)
    status = connection.getresponse().status
    connection.close()
    expect(status in (200, 201), f"a write got {status}")
    return (time.monotonic() - started) * 1000


# Largest allowed additional latency, in milliseconds. An idle processor causes one or two, but a delayed acknowledgement of
# TCP, or a new connection between members, causes at least 40.
COLD_MS = 25


@check("batch-scheduling")
def batch_scheduling(ctx):
    """With -batch-scheduling, only the threads that serve clients use SCHED_BATCH. The server keeps a policy that the
    operator has set."""

    def policies(member):
        tasks = list(pathlib.Path(f"/proc/{member.process.pid}/task").iterdir())
        names = {task.name: (task / "comm").read_text().strip() for task in tasks}
        return {(name, os.sched_getscheduler(int(task))) for task, name in names.items()}

    addresses = ("--name", "m1", "-addr", "{client}", "-peer-addr", "{peer}")
    usual = ctx.member("m0", *addresses).start()
    ctx.wait_healthy([usual])
    found = policies(usual)
    expect({policy for _, policy in found} == {os.SCHED_OTHER}, f"threads: {found}")
    member = ctx.member("m1", *addresses, "-batch-scheduling").start()
    ctx.wait_healthy([member])
    found = policies(member)
    expect(("clients", os.SCHED_BATCH) in found, f"threads: {found}")
    expect(("clients", os.SCHED_OTHER) not in found, f"threads: {found}")
    expect({("core", os.SCHED_OTHER), ("log", os.SCHED_OTHER)} <= found, f"threads: {found}")
    chosen = ctx.member("m2", *addresses, "-batch-scheduling", prefix=("chrt", "--idle", "0")).start()
    ctx.wait_healthy([chosen])
    found = policies(chosen)
    expect({policy for _, policy in found} == {os.SCHED_IDLE}, f"threads: {found}")


@check("cold-requests", timeout=120, needs=[QUIET])
def cold_requests(ctx):
    """The first request after the start, and a request after a pause, have a normal latency."""
    seen, additional = [], []
    # One good result for each of the two is enough, because the machine may be busy.
    for _ in range(5):
        members = ctx.static_cluster()
        first = [timed_put(member) for member in members]
        usual = statistics.median(timed_put(member) for _ in range(20) for member in members)
        after_pause = []
        for _ in range(3):
            time.sleep(1)
            after_pause.append(timed_put(members[0]))
        for member in members:
            member.stop()
        seen.append(f"first {max(first):.1f} ms, after a pause {statistics.median(after_pause):.1f} ms, usual {usual:.1f} ms")
        additional.append((max(first) - usual, statistics.median(after_pause) - usual))
        if all(min(each) < COLD_MS for each in zip(*additional)):
            ctx.note("; ".join(seen))
            return
    raise CheckFailed("; ".join(seen))
