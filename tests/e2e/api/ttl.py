"""Keys with a TTL. They must never expire early, and must expire on time, also after changes of the leader."""

import http.client
import statistics
import threading
import time

from support.checking import BOTH, QUIET, check, eventually, expect, expect_equal, expect_unless_busy, retry
from support.cluster import REQUEST_TIMEOUT, can_write, request
from support.watching import Stream, Waiter


class Poller(threading.Thread):
    """Reads a directory on one member in a loop. Remembers when each key was last found, and when it was first missing."""

    def __init__(self, member, path, stop):
        super().__init__(daemon=True)
        self.member, self.path, self.stop = member, path, stop
        self.seen, self.missed = {}, {}
        self.start()

    def run(self):
        while not self.stop.is_set():
            asked = time.monotonic()
            try:
                answer = request("GET", self.member.key(self.path, quorum="false"), timeout=5)
                keys = {node["key"] for node in answer.node.get("nodes", [])} if answer.status == 200 else set()
            except OSError:
                continue
            answered = time.monotonic()
            for key in keys:
                self.seen[key] = asked
            for key in self.seen.keys() - keys:
                self.missed.setdefault(key, answered)
            time.sleep(0.02)


@check("ttl-on-time", targets=BOTH, needs=[QUIET])
def ttl_on_time(ctx):
    """Keys with a TTL of 2 s expire 2.0 to 2.1 s after the last write, update or refresh, on all members."""
    members = ctx.static_cluster()
    ctx.put(members[0], "/warm", "up")
    on_time(ctx, lambda attempt: lateness_of_refreshed(ctx, members, f"/ttl-{attempt}"))


def lateness_of_refreshed(ctx, members, root):
    paths = [f"{root}/{number}" for number in range(len(members))]
    refreshes = ({"value": "v"}, {"value": "w", "prevExist": "true"}, {"refresh": "true", "prevExist": "true"})
    for path, writer in zip(paths, members):
        ctx.put(writer, path, "v", ttl=2)
    stop = threading.Event()
    pollers = [Poller(member, root, stop) for member in members]
    time.sleep(1.2)
    sent, answered, waiters = {}, {}, []
    for path, writer, form in zip(paths, members, refreshes):
        sent[path] = time.monotonic()
        answer = ctx.http("PUT", writer.key(path), form | {"ttl": "2"})
        answered[path] = time.monotonic()
        expect_equal(answer.status, 200, f"the refresh of {path}")
        index = answer.node["modifiedIndex"]
        waiters += [(path, Waiter(member, path, waitIndex=index + 1)) for member in members]
    late = []
    for path, waiter in waiters:
        event = waiter.event(10)
        name = waiter.member.name
        expect_equal(event["action"], "expire", f"the event of {path} on {name}")
        lived = waiter.at - sent[path]
        expect(lived >= 2.0, f"{path} expired early on {name}: {lived:.3f} s after its refresh was sent")
        late.append(waiter.at - answered[path] - 2.0)
        expect_equal(ctx.get(waiter.member, path).status, 404, f"{path} after its expiry on {name}")
    time.sleep(0.2)
    stop.set()
    for poller in pollers:
        poller.join(10)
        for path in paths:
            # `seen` is the time of the request, and `missed` is the time of the response.
            late.append(poller.seen[path] - answered[path] - 2.0)
            lived = poller.missed[path] - sent[path]
            expect(lived >= 2.0, f"{path} expired early on {poller.member.name}: {lived:.3f} s after its refresh was sent")
    return late


def on_time(ctx, measure):
    """Checks the delays of expiries that `measure` returns. Measures up to four times, because a busy machine may delay some."""

    def attempt(number):
        late = measure(number)
        worst, usual = max(late), statistics.median(late)
        ctx.note(f"expired at most {worst * 1000:.0f} ms late, median of {len(late)} {usual * 1000:.0f} ms")
        expect_unless_busy(worst <= ctx.expiry_lateness, f"late each time: {'; '.join(ctx.notes)}")

    retry(attempt, times=4)


MANY = 250


class ManyWriter(threading.Thread):
    """Writes keys with a TTL, and then keys without. Remembers the times of requests and responses."""

    def __init__(self, number, member):
        super().__init__(daemon=True)
        self.number, self.member = number, member
        self.sent, self.answered = {}, {}
        self.stop = threading.Event()
        self.start()

    def run(self):
        connection = http.client.HTTPConnection(self.member.host, self.member.client_port, timeout=10)
        while not self.stop.is_set():
            count = len(self.sent)
            path = f"/many/{self.number}-{count}"
            self.sent[path] = time.monotonic()
            connection.request("PUT", f"/v2/keys{path}?value=v" + ("&ttl=2" if count < MANY else ""))
            answer = connection.getresponse()
            answer.read()
            if answer.status != 201:
                return
            self.answered[path] = time.monotonic()
            time.sleep(0.004)


@check("ttl-many", needs=[QUIET])
def ttl_many(ctx):
    """Hundreds of keys expire on time, once, and in the same order on all members.

    etcd cannot pass this check: it expires many keys at once, and ends streams that are a hundred events behind.
    """
    members = ctx.static_cluster()
    ctx.put(members[0], "/warm", "up")
    streams = [Stream(member, "/many", recursive="true") for member in members]
    writers = [ManyWriter(number, member) for number, member in enumerate(members)]
    received = []
    for each in streams:
        events, expired = [], 0
        while expired < MANY * len(writers):
            events += each.take(1)
            expired += events[-1][0]["action"] == "expire"
        received.append(events)
    for writer in writers:
        writer.stop.set()
        writer.join(10)
    sent = {path: at for writer in writers for path, at in writer.sent.items()}
    answered = {path: at for writer in writers for path, at in writer.answered.items()}
    with_ttl = sorted(f"/many/{number}-{count}" for number in range(len(writers)) for count in range(MANY))
    late, slow, unexplained = [], [], []
    for member, events in zip(members, received):
        expired = [(event["node"]["key"], at) for event, at in events if event["action"] == "expire"]
        expect_equal(sorted(path for path, _ in expired), with_ttl, f"the expired keys on {member.name}")
        lived = [(at - sent[path], path) for path, at in expired]
        expect(min(lived)[0] >= 2.0, f"{min(lived)[1]} expired early on {member.name}: {min(lived)[0]:.3f} s after it was sent")
        writes = [(sent[event["node"]["key"]], at) for event, at in events if event["action"] != "expire"]
        slow += [at - began for began, at in writes]
        for path, at in expired:
            late.append(at - answered[path] - 2.0)
            if late[-1] > ctx.expiry_lateness and not was_stalled(writes, at - late[-1], at, ctx.expiry_lateness / 3):
                unexplained.append(f"{path} on {member.name} by {late[-1]:.3f} s")
    indexes = [[event["node"]["modifiedIndex"] for event, _ in events] for events in received]
    shortest = min(map(len, indexes))
    expect(all(each[:shortest] == indexes[0][:shortest] for each in indexes), "the members send different events")
    expect_equal(indexes[0], sorted(set(indexes[0])), "the order of the events")
    beyond = sum(each > ctx.expiry_lateness for each in late)
    worst, usual, slowest = max(late) * 1000, statistics.median(late) * 1000, max(slow) * 1000
    ctx.note(f"late by {usual:.0f} ms (median of {len(late)}), {worst:.0f} ms at most; other writes took {slowest:.0f} ms at most")
    ctx.note(f"{beyond} beyond the limit, all while other writes were delayed" if beyond else "none beyond the limit")
    expect(not unexplained, f"{len(unexplained)} keys of {len(late)} were late: {'; '.join(unexplained[:5])} ({ctx.notes})")
    expect(usual <= ctx.expiry_lateness * 500, f"the median is {usual:.0f} ms late")


def was_stalled(writes, due, expired, limit):
    """Whether another write at the same time also needed longer than `limit` to reach the same watcher.

    An expiry is a log entry like a write, so a stall of the machine delays both.
    """
    return any(began < expired and at > due and at - began > limit for began, at in writes)


@check("ttl-refresh-and-forever", targets=BOTH, needs=[QUIET])
def ttl_refresh(ctx):
    members = ctx.static_cluster()
    ctx.put(members[0], "/announce/a", "192.0.2.1:80", ttl=2)
    ctx.put(members[1], "/announce/b", "192.0.2.2:80", ttl=2)
    deadline = time.monotonic() + 4
    while time.monotonic() < deadline:
        ctx.put(members[2], "/announce/a", "192.0.2.1:80", ttl=2)
        time.sleep(0.5)
    expect_equal(ctx.get(members[1], "/announce/a").status, 200, "a key that is refreshed")
    expect_equal(ctx.get(members[1], "/announce/b").status, 404, "a key that is not refreshed")
    ctx.http("PUT", members[0].key("/announce/a"), {"value": "192.0.2.1:80", "ttl": "", "prevExist": "true"})
    time.sleep(3)
    answer = ctx.get(members[0], "/announce/a")
    expect(answer.status == 200 and "ttl" not in answer.node, f"a key whose TTL was removed: {answer.text}")


# In seconds. The time after the last heartbeat of a killed leader counts as time without a leader.
HEARTBEAT = 0.1


@check("ttl-through-changes-of-leader", targets=BOTH, timeout=180, needs=[QUIET])
def ttl_through_changes_of_leader(ctx):
    """After a change of the leader, the delay of an expiry is at most the time without a leader."""
    members = ctx.static_cluster()
    for ttl, after, end in ((4, 0.0, "kill"), (2, 1.9, "kill"), (3, 1.0, "stop")):

        def attempt(number, ttl=ttl, after=after, end=end):
            late, leaderless = change_of_leader(ctx, members, f"/{end}-{ttl}-{number}", ttl, after, end)
            ctx.note(f"{end} after {after:g} s: {late:.2f} s late, no leader for {leaderless:.2f} s")
            unknown = HEARTBEAT if end == "kill" else 0
            expect_unless_busy(late <= leaderless + unknown + ctx.expiry_lateness, f"late each time: {'; '.join(ctx.notes)}")

        retry(attempt, times=4)


def change_of_leader(ctx, members, path, ttl, after, end):
    """Returns the delay of the expiry, and the time without a leader."""
    leader = ctx.leader(members)
    rest = [member for member in members if member is not leader]
    sent = time.monotonic()
    index = ctx.put(leader, path, "v", ttl=ttl).node["modifiedIndex"]
    answered = time.monotonic()
    waiters = [Waiter(member, path, waitIndex=index + 1) for member in rest]
    time.sleep(max(0.0, sent + after - time.monotonic()))
    ended = time.monotonic()
    ending = threading.Thread(target=getattr(leader, end))
    ending.start()
    time.sleep(0.02)
    eventually(lambda: can_write(rest[0], f"/after{path}"), 15, "a write after the end of the leader", interval=0.01)
    leaderless = time.monotonic() - ended
    ending.join()
    for waiter in waiters:
        name = waiter.member.name
        event = waiter.event(15)
        expect_equal((event["action"], event["node"]["key"]), ("expire", path), f"the event on {name}")
        lived = waiter.at - sent
        expect(lived >= ttl, f"ttl={ttl} expired early on {name}: after {lived:.3f} s ({end} after {after:g} s)")
    leader.start()
    ctx.wait_healthy(members)
    return max(waiter.at for waiter in waiters) - answered - ttl, leaderless


@check("paused-leader", needs=[QUIET])
def paused_leader(ctx):
    """A leader that was paused while another one took over must not expire refreshed keys, or return old values.

    etcd cannot pass this check: the key expires during the time without a leader.
    """
    members = ctx.static_cluster()
    leader = ctx.leader(members)
    rest = [member for member in members if member is not leader]
    ctx.put(leader, "/paused/ttl", "v", ttl=3)
    ctx.put(leader, "/paused/key", "before")
    stream = Stream(leader, "/paused", recursive="true")
    leader.pause()
    try:
        eventually(lambda: can_write(rest[0], "/paused/ttl"), 20, "a write while the leader is paused")
        ctx.put(rest[0], "/paused/ttl", "w", ttl=10)
        refreshed = time.monotonic()
        ctx.put(rest[1], "/paused/key", "after")
        time.sleep(2)
    finally:
        leader.resume()
    for _ in range(20):
        answer = request("GET", leader.key("/paused/key", quorum="true"), timeout=REQUEST_TIMEOUT)
        if answer.status == 200:
            expect_equal(answer.node["value"], "after", f"the value on {leader.name}, which was paused")
    while time.monotonic() < refreshed + 4.5:
        for member in rest:
            expect_equal(ctx.get(member, "/paused/ttl").status, 200, "a key that was refreshed while its leader was paused")
        time.sleep(0.1)
    received = []
    while not received or received[-1][0] != "expire":
        ((event, _),) = stream.take(1)
        change = (event["action"], event["node"].get("value"))
        # `can_write` writes again if a write was not acknowledged in time.
        if change not in received[-1:]:
            received.append(change)
    expect_equal(received, [("set", "v"), ("set", "w"), ("set", "after"), ("expire", None)], f"events on {leader.name}")


@check("ttl-begins-again-after-an-outage")
def outage(ctx):
    """A heartbeat fails while the quorum is lost. The key waits for the next one, and its owner can still compare its index."""
    members = ctx.static_cluster()
    leader = ctx.leader(members)
    others = [member for member in members if member is not leader]
    eventually(lambda: ctx.http("GET", f"{leader.url}/v2/upgrade").json["enabled"] > 0, 20, "the members have agreed on a version")
    index = ctx.put(leader, "/service", "v", ttl=60).node["modifiedIndex"]
    ctx.put(leader, "/cache", "v", ttl=61)
    time.sleep(4)
    for member in others:
        member.pause()
    time.sleep(5)
    for member in others:
        member.resume()
    eventually(lambda: can_write(leader, "/after"), 30, "a write after the outage")
    paused, restarted = (ctx.get(leader, key).node["ttl"] for key in ("/cache", "/service"))
    expect(restarted > paused, f"the short TTL has {restarted} s left, and the long one {paused} s")
    ctx.put(leader, "/service", "v", ttl=60, prevIndex=index)
