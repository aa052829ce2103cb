"""What health checks, `/v2/status`, metrics, requests, watches and systemd show in each condition of a member.

Each check brings a member into some conditions, and waits until its responses equal those in `conditions.json`. That file
has the whole observation of a healthy leader. Each other entry names the condition that it is `like`, and has what differs.

After an intended change, record the file again, and read its diff:

    RECORD_CONDITIONS=1 tests/e2e/run.py --quorate target/release/quorate --only conditions
"""

import concurrent.futures
import contextlib
import fcntl
import functools
import http.client
import itertools
import json
import os
import pathlib
import re
import socket
import threading
import time

import grpc
from support import gateway
from support.alarms import alarm
from support.benches import greedy, pb
from support.checking import check, expect, expect_unless_busy, retry
from support.cluster import can_write, connect, free_port, request
from support.disks import HANGS, FaultyDisk, fill, free_disk, give_own_disk
from support.fleet import NEVER, Fleet, probe, wait_for
from support.membership import remove
from support.operating import PATIENCE
from support.suspension import wipe
from support.threads import frozen_core

RECORDED = pathlib.Path(__file__).with_name("conditions.json")
IS_RECORDING = bool(os.environ.get("RECORD_CONDITIONS"))
# In seconds. An observation is recorded when it has not changed for this time. A core needs 5 s to stall.
SETTLED = 8
# In seconds; longer than the time after which a member fails a request.
TIMEOUT = 30
# In an entry of the file, it stands for a field that only the other condition has.
ABSENT = "<absent>"

PROBES = ("/health", "/health?serializable=true", "/readyz?verbose", "/livez", "/ok-to-stop")
# The fields of `/v2/status` of which only the type is compared.
VOLATILE = {
    "version", "uptime", "leaderUptime", "term", "committed", "applied", "index", "keys", "bytes", "usedBytes", "quotaBytes",
    "freeDiskBytes", "connections", "durations", "failed", "revision", "oldestRevision", "historyAge", "roundTrip",
    "downFor", "survivorDir",
}  # fmt: skip
# The metrics whose values are compared too.
GAUGES = {
    "etcd_server_has_leader", "etcd_server_is_leader", "etcd_server_is_learner", "quorate_alarm", "quorate_core_stalled",
    "quorate_disk_state", "quorate_failures_survived", "quorate_healthy", "quorate_ok_to_stop", "quorate_ready_standbys",
    "quorate_token_lost",
}  # fmt: skip
# The volatile parts of a text.
PLACEHOLDERS = (
    (r"127\.0\.0\.1:\d+", "<address>"),
    (r"\b(?=[a-f]*\d)[0-9a-f]{12,}\b", "<id>"),
    (r"\b\d+(\.\d+)? m?s\b", "<time>"),
    (r"\b\d+(\.\d+)? (bytes|B|[KMG]iB)\b", "<size>"),
)
# The user agent of a library that resumes its watches at another member.
GO = "grpc-go/1"
# Numbers the keys of all writes.
WRITES = itertools.count()


# The recorded file.


def difference(base, other):
    """The fields of `other` that differ from `base`."""
    if not (isinstance(base, dict) and isinstance(other, dict)):
        return other
    changed = {name: difference(base.get(name), value) for name, value in other.items() if not is_same(base.get(name, ABSENT), value)}
    return changed | {name: ABSENT for name in base if name not in other}


def is_same(one, other):
    """Unlike `==`, it tells `true` from 1."""
    return json.dumps(one, sort_keys=True) == json.dumps(other, sort_keys=True)


def patched(base, changes):
    """The reverse of `difference`."""
    if not (isinstance(base, dict) and isinstance(changes, dict)):
        return changes
    return {name: value for name, value in (base | {n: patched(base.get(n), v) for n, v in changes.items()}).items() if value != ABSENT}


def recorded(entries, name):
    expect(name in entries, f"{RECORDED.name} lacks the condition {name!r}")
    changes = dict(entries[name])
    like = changes.pop("like", None)
    return patched(recorded(entries, like), changes) if like else changes


def record(name, like, seen):
    """Replaces one observation. The others keep their meaning, also if they are like this one."""
    with open(RECORDED, "r+") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        entries = json.load(file)
        whole = {other: recorded(entries, other) for other in entries} | {name: seen}
        likes = {other: entry.get("like") for other, entry in entries.items()} | {name: like}
        expect(like is None or like in whole, f"record {like!r} before {name!r}")
        entries = {n: {"like": base} | difference(whole[base], whole[n]) if base else whole[n] for n, base in likes.items()}
        file.seek(0)
        file.truncate()
        file.write(formatted(entries) + "\n")


def formatted(value, indent=""):
    """JSON in which a short object takes one line."""
    line = json.dumps(value)
    if not isinstance(value, dict) or len(line) <= 100:
        return line
    fields = [f"{indent}  {json.dumps(name)}: {formatted(field, indent + '  ')}" for name, field in value.items()]
    return "{\n" + ",\n".join(fields) + f"\n{indent}}}"


# Observations.


class Systemd(threading.Thread):
    """Receives the notifications of a member from its next start on. It reads all the time, so that the member never waits."""

    def __init__(self, ctx, member):
        super().__init__(daemon=True)
        self.reset()
        self.socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
        path = str(member.log.with_suffix(".notify"))
        self.socket.bind(path)
        ctx.cleanups.append(self.socket.close)
        member.env = member.env | {"NOTIFY_SOCKET": path}
        self.start()

    def reset(self):
        self.seen = {"READY": False, "STATUS": None}

    def run(self):
        with contextlib.suppress(OSError):
            while message := self.socket.recv(4096).decode():
                fields = dict(line.split("=", 1) for line in message.splitlines())
                self.seen = {"READY": self.seen["READY"] or "READY" in fields, "STATUS": fields.get("STATUS", self.seen["STATUS"])}


class Watch(threading.Thread):
    """Reads the events of an open watch, and notes how it ends."""

    def __init__(self, events):
        super().__init__(daemon=True)
        self.events, self.text, self.end = events, "", None
        self.start()

    def run(self):
        try:
            for event in self.events:
                self.text += str(event)
            self.end = "ends"
        except grpc.RpcError as error:
            self.end = f"ends with {error.code().name}: {error.details()}"
        except (OSError, http.client.HTTPException):
            self.end = "ends"

    def state(self, written):
        """`written` is a key that the watch should report, or None."""
        deadline = time.monotonic() + 2
        while written and written not in self.text and not self.end and time.monotonic() < deadline:
            time.sleep(0.02)
        return self.end or ("gets events" if written and written in self.text else "stays open")


def v2_watch(member, headers):
    connection = connect(member, None)
    connection.request("GET", "/v2/keys/new?wait=true&stream=true&recursive=true", headers=headers)
    return Watch(connection.getresponse())


def v3_watch(ctx, member, agent, metadata=()):
    options = [("grpc.primary_user_agent", agent), ("grpc.enable_http_proxy", 0), ("grpc.use_local_subchannel_pool", 1)]
    channel = grpc.insecure_channel(member.address, options)
    ctx.cleanups.append(channel.close)
    create = pb.WatchRequest(create_request=pb.WatchCreateRequest(**greedy.prefix(b"/new/")))
    responses = pb.WatchStub(channel).Watch(iter([create]), metadata=metadata)
    next(responses)
    return Watch(responses)


def in_parallel(calls):
    """Returns the result of each call, or a text if the member has not responded."""

    def attempt(call):
        try:
            return call()
        except OSError:
            return "no response"

    with concurrent.futures.ThreadPoolExecutor(len(calls)) as pool:
        return dict(zip(calls, pool.map(attempt, calls.values()), strict=True))


def outcome(answer):
    """The status of a request for keys, and its error."""
    if answer.status < 300:
        return str(answer.status)
    fields = [answer.json.get(name) for name in ("errorCode", "code", "message", "cause")]
    return " | ".join(str(field) for field in (answer.status, *fields) if field is not None)


def type_of(value):
    if isinstance(value, list):
        return f"<{len(value)} of {' '.join(sorted(set(map(type_of, value))))}>"
    return None if value is None else f"<{type(value).__name__}>"


class Observer:
    """Observes one member of a cluster. Create it before the start of the member."""

    def __init__(self, ctx, member):
        self.ctx, self.member, self.systemd = ctx, member, Systemd(ctx, member)
        self.watches = {}

    def open_watches(self):
        self.watches = {
            "v2": v2_watch(self.member, {}),
            "v2, resuming client": v2_watch(self.member, {"User-Agent": GO}),
            "v3": v3_watch(self.ctx, self.member, "other/1"),
            "v3, resuming client": v3_watch(self.ctx, self.member, GO),
            "v3, hasleader": v3_watch(self.ctx, self.member, "other/1", [("hasleader", "true")]),
        }
        return self

    def reduced(self, value):
        """Replaces the volatile parts of texts. Any member may win an election, so names only tell this member from its peers."""
        if isinstance(value, dict):
            return {name: self.reduced(field) for name, field in value.items()}
        if isinstance(value, list):
            return [self.reduced(item) for item in value]
        if isinstance(value, str):
            value = re.sub(r"\b[mn]\d+\b", lambda name: "<self>" if name[0] == self.member.name else "<peer>", value)
            for pattern, placeholder in PLACEHOLDERS:
                value = re.sub(pattern, placeholder, value)
        return value

    def get(self, path):
        return request("GET", self.member.url + path, timeout=TIMEOUT)

    def health_check(self, path):
        answer = self.get(path)
        lines = answer.text.splitlines(keepends=True)
        return {"code": answer.status} | {f"line {number}": line for number, line in enumerate(lines, 1)}

    def status(self):
        answer = self.get("/v2/status")
        if answer.status != 200:
            return outcome(answer)
        document = answer.json
        names = {member["id"]: member["name"] for member in document["members"]}

        def typed(value, name=None):
            if name in VOLATILE:
                return type_of(value)
            if name in ("id", "leader") and value in names:
                return f"<id of {names[value]}>"
            if isinstance(value, dict):
                return {name: typed(value[name], name) for name in sorted(value)}
            return [typed(item) for item in value] if isinstance(value, list) else value

        document = self.reduced(typed(document))
        # A standby has measured only those voters that have led.
        if any(member["name"] == "<self>" and member["isLearner"] for member in document["members"]):
            document["members"] = [member | {"roundTrip": "<float or null>"} for member in document["members"]]
        # The order of the members depends on their IDs.
        members = sorted(document["members"], key=lambda member: (member["name"] != "<self>", member["isLearner"], json.dumps(member)))
        return document | {"members": {str(number): member for number, member in enumerate(members, 1)}}

    def metrics(self):
        answer = self.get("/metrics")
        if answer.status != 200:
            return outcome(answer)
        types = dict(sorted(re.findall(r"^# TYPE (\S+) (\S+)$", answer.text, re.MULTILINE)))
        samples = sorted(re.findall(r"^(\w+)(\S*) (\S+)$", answer.text, re.MULTILINE))
        return {"names": types, "values": {name + labels: value for name, labels, value in samples if name in GAUGES}}

    def reports(self):
        """What the member says about itself."""
        calls = {path: functools.partial(self.health_check, path) for path in PROBES}
        seen = in_parallel(calls | {"/v2/status": self.status, "/metrics": self.metrics})
        return self.reduced(seen | {"systemd": self.systemd.seen, "exit code": self.member.process.poll()})

    def service(self):
        """What clients get. Each write creates a key, because a cluster without space still accepts some updates."""
        member, key, kept = self.member, f"/new/{next(WRITES)}-", {"key": gateway.b64("/kept")}
        requests = in_parallel({
            "v2 write": lambda: outcome(request("PUT", member.key(key + "v2"), {"value": "v"}, TIMEOUT)),
            "v2 linearizable read": lambda: outcome(self.get("/v2/keys/kept?quorum=true")),
            "v2 default read": lambda: outcome(self.get("/v2/keys/kept")),
            "v2 local read": lambda: outcome(self.get("/v2/keys/kept?quorum=false")),
            "v3 write": lambda: outcome(gateway.attempt(member, "kv/put", {"key": gateway.b64(key + "v3")}, TIMEOUT)),
            "v3 linearizable read": lambda: outcome(gateway.attempt(member, "kv/range", kept, TIMEOUT)),
            "v3 local read": lambda: outcome(gateway.attempt(member, "kv/range", kept | {"serializable": True}, TIMEOUT)),
        })  # fmt: skip
        written = key + "v2" if requests["v2 write"] == "201" else None
        watches = {name: watch.state(written) for name, watch in self.watches.items()}
        if not member.alive:
            # The message depends on which step of the exit has reached the watch first.
            watches = {name: state.partition(":")[0] for name, state in watches.items()}
        return self.reduced({"requests": requests, "watches": watches})

    def observe(self):
        """The requests come first, because some metrics appear only after a request."""
        service = self.service()
        return self.reports() | service

    def settled(self):
        """Returns an observation that has stayed the same for a while."""
        last, since, deadline = None, 0, time.monotonic() + PATIENCE
        while True:
            began, seen = time.monotonic(), self.observe()
            if seen == last and began - since >= SETTLED:
                return seen
            expect(began < deadline, f"the observation still changes: {formatted(difference(last, seen))}")
            if seen != last:
                last, since = seen, began
            time.sleep(1)

    def expect(self, name, like=None, leader=None):
        """Waits until the member is in the recorded condition `name`. `leader` is the observer whose member must still lead."""
        if IS_RECORDING:
            return record(name, like, self.settled())
        expected, deadline = recorded(json.loads(RECORDED.read_text()), name), time.monotonic() + PATIENCE
        while True:
            # Requests that fail take seconds, so they wait until the reports are right.
            seen = expected | self.reports()
            if is_same(seen | {"/metrics": expected["/metrics"]}, expected):
                seen = self.observe()
            if is_same(seen, expected):
                return None
            message = f"{name}: expected {formatted(difference(seen, expected))}, got {formatted(difference(expected, seen))}"
            # A busy machine can cause an election, which changes the roles and ends some watches. Waiting does not undo that.
            for kind, watch in self.watches.items():
                may_end = expected["watches"][kind].startswith("ends")
                expect_unless_busy(may_end or not watch.end, f"the watch {kind!r} {watch.end}. {message}")
            expect_unless_busy(leader is None or leader.member.leads(), f"the leader has changed. {message}")
            # A member gives up on a silent discovery service after 25 s, which a slow machine may need for the observation.
            expect_unless_busy(self.member.alive or "discovery: no answer from" not in self.member.output(), message)
            expect(time.monotonic() < deadline and (self.member.alive or expected["exit code"] is not None), message)
            time.sleep(0.5)


# The checks.


def conditions(name, **fields):
    """Registers a check that begins again with new members if a busy machine has disturbed it."""

    def register(function):
        def attempt(ctx, _number):
            for member in ctx.members:
                if member.alive:
                    member.kill()
            function(ctx)

        check(f"conditions-{name}", timeout=400, **fields)(lambda ctx: retry(functools.partial(attempt, ctx)))
        return function

    return register


def start(ctx, members):
    """Starts a cluster with the key /kept. Returns the observers, first that of the leader."""
    observers = [Observer(ctx, member) for member in members]
    ctx.wait_healthy([member.start() for member in members], PATIENCE)
    wait_for(lambda: can_write(members[0], "/kept"), "a write")
    leader = ctx.leader(members, PATIENCE)
    return sorted(observers, key=lambda observer: observer.member is not leader)


@conditions("of-voters")
def of_voters(ctx):
    leader, follower, other = start(ctx, ctx.static_cluster(start=False))
    leader.open_watches().expect("leader", leader=leader)
    follower.open_watches().expect("follower", like="leader", leader=leader)
    for kind in ("NOSPACE", "CORRUPT"):
        alarm(leader.member, "ACTIVATE", kind)
        follower.expect(f"raised {kind}", like="follower", leader=leader)
        alarm(leader.member, "DEACTIVATE", kind)
    other.member.kill()
    leader.expect("leader without a spare voter", like="leader", leader=leader)
    leader.member.kill()
    follower.expect("no leader", like="follower")


@conditions("of-a-stalled-member")
def of_a_stalled_member(ctx):
    members = ctx.static_cluster(start=False)
    disks = {member.name: FaultyDisk(ctx, member) for member in members}
    # An earlier attempt may have left a fault.
    for disk in disks.values():
        disk.heal()
    leader, follower, _ = start(ctx, members)
    follower.open_watches()
    disks[follower.member.name].delay("sync", HANGS)
    wait_for(lambda: can_write(leader.member, "/kept"), "a write that the disk does not finish")
    follower.expect("stalled disk", like="follower", leader=leader)
    disks[follower.member.name].heal()
    follower.expect("follower", like="leader", leader=leader)
    with frozen_core(follower.member):
        follower.expect("stalled core", like="follower", leader=leader)


@conditions("of-a-removed-member")
def of_a_removed_member(ctx):
    leader, follower, _ = start(ctx, ctx.static_cluster(start=False))
    follower.open_watches()
    remove(ctx, leader.member, follower.member)
    follower.expect("removed", like="follower")


@conditions("at-the-quota")
def at_the_quota(ctx):
    leader, follower, _ = start(ctx, ctx.static_cluster(start=False, extra=["--quota-backend-bytes", "100000"]))
    follower.open_watches()
    gateway.put(leader.member, "/large", "x" * 200_000)
    follower.expect("quota", like="follower", leader=leader)


def start_with_own_disks(ctx, size):
    members = ctx.static_cluster(size, start=False)
    for member in members:
        give_own_disk(ctx, member)
    return start(ctx, members)


@conditions("of-low-disks")
def of_low_disks(ctx):
    """The disks have a reserve of 6.4 MiB."""
    leader, follower, other = start_with_own_disks(ctx, 3)
    follower.open_watches()
    fill(follower.member, 4)
    follower.expect("low disk", like="follower", leader=leader)
    fill(other.member, 4)
    follower.expect("low disks of a majority", like="low disk", leader=leader)


@conditions("of-a-full-disk", slow=True)
def of_a_full_disk(ctx):
    leader, follower, _ = start_with_own_disks(ctx, 3)
    follower.open_watches()
    fill(follower.member, 0)

    def has_used_up_log():
        request("PUT", leader.member.key("/large"), {"value": "v" * 200_000}, TIMEOUT)
        return "DISKFULL" in probe(follower.member, "/health")[1]

    wait_for(has_used_up_log, "the log has used the space that it had preallocated")
    follower.expect("full disk", like="low disk", leader=leader)
    free_disk(follower.member)
    follower.expect("follower", like="leader", leader=leader)


@conditions("of-a-starting-member")
def of_a_starting_member(ctx):
    """Nothing listens at the port of the discovery service."""
    observer = Observer(ctx, ctx.old_style("m1", discovery=f"http://127.0.0.1:{free_port()}/token"))
    observer.member.start()
    observer.expect("starting", like="follower")


@conditions("of-a-standby")
def of_a_standby(ctx):
    fleet = Fleet(ctx, vote_delay=NEVER)
    *_, voter = start(ctx, [fleet.create() for _ in range(3)])
    standby = Observer(ctx, fleet.create())
    ctx.wait_healthy([standby.member.start()], PATIENCE)
    standby.open_watches().expect("standby", like="follower")

    # The paused voter keeps its vote, so the probation of a member that starts now does not end.
    fleet.pause(voter.member)
    standby.member.kill()
    standby.systemd.reset()
    standby.member.start()
    wait_for(lambda: can_write(standby.member, "/kept"), "the standby serves its clients")
    standby.open_watches().expect("probation", like="standby")


@conditions("of-a-split-cluster", slow=True)
def of_a_split_cluster(ctx):
    """Two wiped members form an empty cluster while the third is away."""
    survivor, *wiped = start(ctx, ctx.static_cluster(start=False))
    # After a crash, its local reads might lack the last write.
    survivor.member.stop(PATIENCE)
    members = [observer.member for observer in wiped]
    wipe(*members)
    ctx.wait_healthy([member.start() for member in members], PATIENCE)
    wait_for(lambda: can_write(members[0], "/kept"), "a write")
    leader = ctx.leader(members, PATIENCE)
    follower = next(observer for observer in wiped if observer.member is not leader).open_watches()
    survivor.member.start()
    follower.expect("suspended", like="follower")
    survivor.expect("split", like="no leader")
