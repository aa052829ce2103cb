"""Existing client libraries in all roles of `tests/clients/roles.py`, while the leader is killed and restarted."""

import contextlib
import json
import os
import pathlib
import subprocess
import sys
import threading
import time

from support.checking import ALL_MODES, BOTH, LIBRARIES, check, eventually, expect, expect_equal, expect_unless_busy, retry
from support.watching import Stream, Waiter

CLIENTS = pathlib.Path(__file__).resolve().parents[2] / "clients"
# In seconds. Each process must make progress within this time.
PROGRESS_TIMEOUT = 40.0
# Twelve interpreters start at once, and share one part of the processors.
START_TIMEOUT = 120.0
KEEP_TTL = 10


class Role(threading.Thread):
    """A process in one role, and the lines that it has printed, with their times."""

    def __init__(self, ctx, program, name, label, endpoints, *more):
        super().__init__(daemon=True)
        self.name, self.label, self.lines = name, label, []
        self.errors = ctx.dir / f"{label}.err"
        command, env = program
        argv = [*command, name, label, ",".join(endpoints), ctx.dir, *more]
        with open(self.errors, "wb") as errors:
            self.process = subprocess.Popen(
                list(map(str, argv)), env=os.environ | env, text=True,
                stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=errors,
            )  # fmt: skip
        ctx.cleanups.append(self.kill)
        self.start()

    def run(self):
        for line in self.process.stdout:
            self.lines.append((time.monotonic(), json.loads(line)))

    def done(self, what):
        """All results of one kind, with their times."""
        return [(at, line[what]) for at, line in list(self.lines) if what in line]

    def end(self):
        with contextlib.suppress(OSError):
            self.process.stdin.close()

    def kill(self):
        self.process.kill()
        self.process.wait()

    def ending(self):
        return f"exit code {self.process.returncode} of {self.label}: {self.errors.read_text(errors='replace')[-1500:]}"

    def expect_running(self):
        if self.process.poll() is not None:
            expect(False, self.ending())

    def expect_over(self, timeout=15):
        try:
            code = self.process.wait(timeout)
        except subprocess.TimeoutExpired:
            expect(False, f"{self.label} still runs after {timeout} s")
        self.join(5)
        # The role `basics` also fails if the library does not receive a response in time.
        expect_unless_busy(code == 0, self.ending())


# The output that shows the progress of a role.
PROGRESS = {"write": "wrote", "cas": "swapped", "keep": "refreshed", "lock": "acquired", "elect": "led", "watch": "event"}


class Crowd:
    """All roles of one library at the same time, with one cluster."""

    def __init__(self, ctx, program, members):
        self.ctx, self.program, self.members, self.roles = ctx, program, members, []
        self.basics_run = 0
        self.first = ctx.put(members[0], "/app/register", "0 start").node["modifiedIndex"] + 1

    def role(self, name, *more):
        count = len(self.roles) + self.basics_run
        urls = [self.members[(count + number) % len(self.members)].url for number in range(len(self.members))]
        return Role(self.ctx, self.program, name, f"{name}{count}", urls, *more)

    def basics(self):
        retry(lambda _: self.basics_once())

    def basics_once(self):
        self.basics_run += 1
        role = self.role("basics")
        # It shares its part of the processors with twelve busy roles.
        role.expect_over(90)
        expect(role.done("basics"), f"{role.label} printed nothing")

    def start(self):
        for name in ("watch", "watch", "write", "write", "cas", "cas", "keep", "lock", "lock", "lock", "elect", "elect"):
            self.roles.append(self.role(name, *([self.first] if name == "watch" else [])))

    def of(self, name):
        return [role for role in self.roles if role.name == name]

    def expect_progress(self, since, when, timeout=PROGRESS_TIMEOUT):
        """Checks that every process makes progress. Of the roles that take turns, one process is enough."""
        for name, what in PROGRESS.items():
            taking_turns = name in ("lock", "elect")
            groups = [self.of(name)] if taking_turns else [[role] for role in self.of(name)]
            for group in groups:

                def moved(group=group, what=what):
                    for role in group:
                        role.expect_running()
                    return any(at > since for role in group for at, _ in role.done(what))

                eventually(moved, timeout, f"{group[0].label} makes progress {when}")

    def expect_no_violation(self):
        for role in self.roles:
            for _, what in role.done("violation"):
                expect(False, f"{role.label}: {what}")

    def all_done(self, name):
        """The results of all processes in one role, sorted by time: (time, line)."""
        what = {"elect": "elected"}.get(name, PROGRESS[name])
        return sorted(((at, line) for role in self.of(name) for at, line in role.lines if what in line), key=lambda pair: pair[0])


def drive(ctx, command, env=None):
    members = ctx.static_cluster()
    crowd = Crowd(ctx, (command, (env or {}) | ctx.client_settings), members)
    crowd.basics()
    crowd.start()
    crowd.expect_progress(0, "at first", START_TIMEOUT)

    leader = ctx.leader(members)
    killed = time.monotonic()
    leader.kill()
    ctx.leader([member for member in members if member is not leader], timeout=15)
    crowd.basics()
    crowd.expect_progress(time.monotonic(), "after the leader was killed")
    ctx.note(f"all processes made progress {time.monotonic() - killed:.1f} s after the kill")
    leader.start()
    ctx.wait_healthy(members)
    crowd.basics()
    crowd.expect_progress(time.monotonic(), "after the leader came back")
    crowd.expect_no_violation()

    keeper = crowd.of("keep")[0]
    keeper.end()
    keeper.expect_over()
    expiry = Waiter(members[0], "/app/keep", waitIndex=keeper.done("refreshed")[-1][1] + 1)
    expect_succession(ctx, crowd)
    for role in crowd.roles:
        role.end()
    for role in crowd.roles:
        if role.name != "watch" and role.process.returncode != -9:
            role.expect_over()
    expect_expiry(ctx, expiry, keeper)
    ctx.put(members[0], "/app/end", "")
    for role in crowd.of("watch"):
        # A watcher that needs a TLS handshake for each event can be hundreds of them behind.
        role.expect_over(timeout=60)
    crowd.expect_no_violation()
    check_results(ctx, crowd)


def expect_succession(ctx, crowd):
    """Kills the elected process. The other one must be elected after the key has expired."""
    link, candidates = ctx.dir / "leader", {role.label: role for role in crowd.of("elect")}

    def elected():
        for role in candidates.values():
            role.expect_running()
        with contextlib.suppress(FileNotFoundError):
            return os.readlink(link).partition(".")[0]
        return None

    victim = candidates.pop(eventually(elected, PROGRESS_TIMEOUT, "a process is elected"))
    victim.kill()
    # Its term may have ended just before the kill. Then the link belongs to the other process.
    if elected() == victim.label:
        link.unlink()
    eventually(lambda: elected() in candidates, PROGRESS_TIMEOUT, "another process is elected after the kill")


def expect_expiry(ctx, expiry, keeper):
    """A key that is no longer refreshed expires. The checks `ttl-*` measure the delay precisely."""
    event = expiry.event(timeout=KEEP_TTL + 10)
    expect_equal(event["action"], "expire", "the event of a key that is no longer refreshed")
    late = expiry.at - keeper.done("refreshed")[-1][0] - KEEP_TTL
    # Both times include a delay between the response and the printed line.
    expect(-2 < late < 5, f"a key expired {late:+.2f} s after its TTL")


def history(stream):
    """All events from a stream, until /app/end."""
    events = []
    while not events or events[-1][1] != "/app/end":
        event, _ = stream.take(1)[0]
        node = event["node"]
        events.append((event["action"], node["key"], node["modifiedIndex"], node.get("value") or ""))
    return events


def check_results(ctx, crowd):
    watched = {
        # etcdctl does not distinguish between no value and an empty one.
        role.label: [(line["event"], line["key"], line["index"], line["value"] or "") for _, line in role.lines if "event" in line]
        for role in crowd.of("watch")
    }
    received = dict(watched)
    if not ctx.is_etcd:  # its streams do not contain past events
        received |= {member.name: history(Stream(member, "/app", recursive="true", waitIndex=crowd.first)) for member in crowd.members}
    events = list(received.values())[-1]
    for label, other in received.items():
        expect_same_events(label, other, events)
    indexes = [index for _, _, index, _ in events]
    expect_equal(indexes, sorted(set(indexes)), "the order of the events")

    by_place = {(key, index): (action, value) for action, key, index, value in events}
    for _, line in crowd.all_done("write"):
        found = by_place.get((line["wrote"], line["index"]))
        expect(found is not None and found[1] == line["value"], f"{line} was acknowledged, but its event is {found}")
    expect_nothing_lost(ctx, crowd)
    expect_register(crowd, [(value, index) for _, key, index, value in events if key == "/app/register"])
    for name, what in (("lock", "acquired"), ("elect", "elected")):
        expect_rising(name, [(at, line[what]) for at, line in crowd.all_done(name)])
    kept = [action for action, key, _, _ in events if key == "/app/keep"]
    expect_equal([action for action in kept if action in ("expire", "delete")], ["expire"], "the last events of the refreshed key")
    expect_equal(kept[-1], "expire", "the last event of the refreshed key")
    counts = ", ".join(f"{len(crowd.all_done(name))} {what}" for name, what in PROGRESS.items() if name != "watch")
    ctx.note(f"{len(events)} events, {counts}")


def expect_rising(name, tokens):
    """Checks that later owners have higher `createdIndex`es. `tokens` contains pairs: (time, createdIndex)."""
    indexes = [index for _, index in tokens]
    expect_equal(len(set(indexes)), len(indexes), f"different createdIndexes of {name}")
    # On a busy machine, a line can be read late. So this compares only owners that are a second apart.
    for at, index in tokens:
        later = [other for when, other in tokens if when > at + 1 and other < index]
        expect(not later, f"{name}: the owners {later} came at least a second after {index}")


def expect_same_events(label, events, reference):
    if events == reference:
        return
    number = next((at for at, (one, other) in enumerate(zip(events, reference)) if one != other), min(len(events), len(reference)))
    expect(False, f"{label}: event {number} is {events[number : number + 2]}, elsewhere {reference[number : number + 2]}")


def expect_nothing_lost(ctx, crowd):
    for member in crowd.members:
        found = {}
        for path in ("/app/write", "/app/queue"):
            collect(ctx.http("GET", member.key(path, recursive="true", quorum="true")).node, found)
        # Without a response, a client retries on another member. The first attempt may be executed after the acknowledged
        # second one, so the index may be higher.
        lost = []
        for _, line in crowd.all_done("write"):
            value, index = found.get(line["wrote"], (None, 0))
            if value != line["value"] or index < line["index"]:
                lost.append(line)
        expect(not lost, f"{member.name} lost {len(lost)} acknowledged writes: {lost[:3]}")


def collect(node, found):
    """Adds the value and the index of each key below `node` to the dictionary `found`."""
    for child in node.get("nodes", []):
        collect(child, found)
    if "value" in node:
        found[node["key"]] = (node["value"], node["modifiedIndex"])


def expect_register(crowd, changes):
    """Checks that the register was incremented by one each time, and contains all acknowledged swaps."""
    numbers = [int(value.split()[0]) for value, _ in changes]
    expect_equal(numbers, list(range(1, len(numbers) + 1)), "the values of the register")
    swapped = [(line["swapped"], line["index"]) for _, line in crowd.all_done("cas")]
    lost = set(swapped) - set(changes)
    expect(not lost, f"acknowledged swaps without an event: {sorted(lost)[:3]}")


def built(path, how):
    expect(path and os.path.exists(path), f"{path} is missing: {how}")
    return path


@check("real-client-python-etcd", timeout=240, targets=BOTH, modes=ALL_MODES, needs=[LIBRARIES])
def python_etcd(ctx):
    drive(ctx, [sys.executable, CLIENTS / "python_etcd.py"])


@check("real-client-node-etcd", timeout=400, targets=BOTH, modes=ALL_MODES, needs=[LIBRARIES])
def node_etcd(ctx):
    modules = built(ctx.programs["node-modules"], "npm ci with tests/clients/node/package-lock.json, and --node-modules")
    drive(ctx, ["node", CLIENTS / "node/roles.js"], {"NODE_PATH": modules})


# Not with a real etcd: the crate does not send `quorum=true`, so its reads there may be stale.
@check("real-client-rust-etcd", timeout=240, modes=("plain", "users"), needs=[LIBRARIES])
def rust_etcd(ctx):
    drive(ctx, [built(ctx.programs["rust-client"], "cargo build in tests/clients/rust, and --rust-client")])


@check("real-client-etcdctl", timeout=240, targets=BOTH, modes=("plain", "tls"), needs=[LIBRARIES])
def etcdctl(ctx):
    drive(ctx, [sys.executable, CLIENTS / "etcdctl.py"], {"ETCDCTL_PROGRAM": ctx.programs["real-etcdctl"]})
