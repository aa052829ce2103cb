"""Members whose core thread hangs or whose log is blocked, and the settings of the daemon's process."""

import concurrent.futures
import contextlib
import os
import pathlib
import re
import time

import grpc
from support import gateway
from support.benches import TIMEOUT, control_group, greedy, pb
from support.checking import check, eventually, expect, expect_equal
from support.cluster import can_write, connect, is_running, request
from support.disks import HANGS, FaultyDisk
from support.programs import etcdctl, etcdctl_command, start
from support.threads import frozen_core, thread_states

TTL = 30
# A blocked core stops its member after this many seconds.
STUCK = 30


def metric(member, pattern):
    """The sum of the matching series."""
    return sum(map(float, re.findall(rf"^{pattern} (\S+)$", request("GET", f"{member.url}/metrics").text, re.MULTILINE)))


class GoClients:
    """etcd's Go client with all endpoints. At least one lease and one watch use the `victim`."""

    def __init__(self, ctx, members, victim):
        self.others = [member for member in members if member is not victim]
        self.leases, self.watches, self.ctx = {}, [], ctx

        def streams(method, members):
            return sum(metric(member, rf'grpc_server_started_total\S+"{method}"\S+') for member in members)

        def open_stream(method, *arguments):
            before = streams(method, members)
            members.append(members.pop(0))  # the order of the endpoints affects the client's choice
            client = start(ctx, f"{method}-{len(ctx.members)}", *etcdctl_command(ctx, members), *arguments)
            eventually(lambda: streams(method, members) > before, 60, f"a new stream {method}", 0.2)
            return client

        while not streams("Watch", [victim]):
            self.watches.append(open_stream("Watch", "watch", "--rev=1", "/event"))
        while not streams("LeaseKeepAlive", [victim]):
            lease = etcdctl(ctx, members, "lease", "grant", TTL).split()[1]
            self.leases[lease] = client = open_stream("LeaseKeepAlive", "lease", "keep-alive", lease)
            eventually(lambda client=client: "keepalived" in client.output(), 30, "the first keep-alive")
        self.began = time.monotonic()

    def write(self):
        """Waits until each watch has got a new event, and all earlier ones."""
        eventually(lambda: can_write(self.others[0], "/event"), 60, "a write")

        def have_all():
            version = int(gateway.call(self.others[0], "kv/range", {"key": gateway.b64("/event"), "serializable": True})["kvs"][0]["version"])
            return all(watch.output().splitlines().count("PUT") == version for watch in self.watches)

        eventually(have_all, 60, "each watch has each event once", 0.2)

    def expect_no_loss(self):
        time.sleep(max(0, self.began + TTL + 2 - time.monotonic()))
        self.write()
        expect(all(client.alive for client in self.leases.values()), "a client has given up its lease")
        expect_equal(set(etcdctl(self.ctx, self.others, "lease", "list").splitlines()[1:]), set(self.leases), "the leases")


def expect_stall(ctx, member):
    eventually(lambda: ctx.http("GET", f"{member.url}/health?serializable=true").status == 503, 25, "the stall is reported", 0.2)
    expect("[-]core failed" in ctx.http("GET", f"{member.url}/readyz").text, "/readyz does not name the core")
    names = ("quorate_core_stalled", "quorate_healthy", "etcd_server_has_leader", "quorate_failures_survived")
    expect_equal([metric(member, name) for name in names], [1, 0, 0, 0], f"the metrics {names}")
    expect_equal(ctx.http("PUT", member.key("/refused"), {"value": "v"}).status, 500, "a write")


def freeze_until_exit(ctx, leads):
    members = ctx.static_cluster()
    leader = ctx.leader(members)
    victim = next(member for member in members if (member is leader) == leads)
    clients = GoClients(ctx, members, victim)
    clients.write()
    with frozen_core(victim):
        expect_stall(ctx, victim)
        clients.write()
        expect(is_running(victim.process.pid), "the watches have only moved at the exit")
        eventually(lambda: not is_running(victim.process.pid), 3 * STUCK, "the member exits", 0.2)
    ctx.expect_refusal(victim, "must stop: the thread that runs Raft is stuck", one_line=False)
    clients.expect_no_loss()
    ctx.wait_healthy([victim.start()])


@check("stuck-leader", timeout=240)
def stuck_leader(ctx):
    freeze_until_exit(ctx, leads=True)


@check("stuck-follower", timeout=240, slow=True)
def stuck_follower(ctx):
    freeze_until_exit(ctx, leads=False)


@check("stuck-watch-thread", timeout=240)
def stuck_watch_thread(ctx):
    """The member stalls when an event is due, recovers when the thread continues, and exits if it does not."""
    members = ctx.static_cluster()
    leader = ctx.leader(members)
    victim = next(member for member in members if member is not leader)
    clients = GoClients(ctx, members, victim)
    with frozen_core(victim, "watches"):
        clients.write()
        expect(is_running(victim.process.pid), "the watches have only moved at the exit")
        expect_stall(ctx, victim)
        expect("events to watchers has stalled" in ctx.http("GET", f"{victim.url}/v2/status").text, "the status does not name the thread")
    # The member must accept a watch as soon as it reports health, because etcd's client gives one up after `no leader`.
    eventually(victim.healthy, 30, "the member recovers", 0)
    watch = watch_with_leader(ctx, victim, "grpc-go/1", b"/event")
    ctx.wait_healthy(members)

    with frozen_core(victim, "watches"):
        clients.write()
        eventually(lambda: not is_running(victim.process.pid), 3 * STUCK, "the member exits", 0.2)
    expect_equal(watch.code().name, "UNAVAILABLE", "the end of a watch")
    ctx.expect_refusal(victim, "must stop: the thread that delivers events to watchers is stuck", one_line=False)
    clients.expect_no_loss()


def watch_with_leader(ctx, member, agent, key):
    channel = grpc.insecure_channel(member.address, [("grpc.primary_user_agent", agent), ("grpc.enable_http_proxy", 0)])
    ctx.cleanups.append(channel.close)
    responses = pb.WatchStub(channel).Watch(iter([greedy.watch_request(key)]), STUCK, [("hasleader", "true")])
    next(responses)
    return responses


@check("stuck-briefly")
def stuck_briefly(ctx):
    """A stalled follower ends the requests that wait for it, recovers, and obeys SIGTERM."""
    members = ctx.static_cluster()
    leader = ctx.leader(members)
    member = next(member for member in members if member is not leader)
    # The core thread itself serves a connection with repeated writes.
    reused = connect(member, 25)
    for _ in range(3):
        reused.request("PUT", "/v2/keys/k?value=v")
        reused.getresponse().read()
    # Only the first watch can move: the second would repeat the last event, and the third library may do so.
    watches = [watch_with_leader(ctx, member, *case) for case in [("grpc-go/1", b"/quiet"), ("grpc-go/1", b"/k"), ("grpc-java/1", b"/quiet")]]
    with frozen_core(member):
        expect_equal(ctx.http("PUT", member.key("/k"), {"value": "v"}, timeout=25).status, 500, "a write that waits for the core")
        expect_equal(reused.sock.recv(1), b"", "the end of the connection on the core thread")
        expect_stall(ctx, member)
        ends = [(watch.code().name, watch.details() == "etcdserver: no leader") for watch in watches]
        expect_equal(ends, [("UNAVAILABLE", False), ("UNAVAILABLE", True), ("UNAVAILABLE", True)], "the codes of the watches, and `no leader`")
    ctx.wait_healthy(members)
    expect_equal(ctx.get(member, "/refused").status, 404, "the write that was refused")

    with frozen_core(member):
        member.process.terminate()
        eventually(lambda: not is_running(member.process.pid), STUCK, "the member exits", 0.2)
    ctx.expect_refusal(member, "the thread that runs Raft is stuck", one_line=False)


def block_stderr(ctx, member):
    """From its next start on, the member logs each request to a pipe. Returns the other end."""
    path = ctx.dir / f"{member.name}.pipe"
    os.mkfifo(path)
    pipe = os.open(path, os.O_RDONLY | os.O_NONBLOCK)
    ctx.cleanups.append(lambda: os.close(pipe))
    member.argv = ["sh", "-c", 'exec "$@" 2> "$0"', path, *member.argv, "-log-level", "info,access=debug"]
    return pipe


def fill_log(member):
    def has_dropped():
        for _ in range(100):
            request("GET", member.key("/" + "k" * 4000))
        return metric(member, "quorate_log_dropped_lines_total") > 0

    eventually(has_dropped, 90, f"{member.name} drops lines")


def blocked_log(ctx):
    members = ctx.static_cluster(start=False)
    blocked, disk = members[0], FaultyDisk(ctx, members[0])
    pipe = block_stderr(ctx, blocked)
    ctx.wait_healthy([member.start() for member in members])
    fill_log(blocked)
    clients = GoClients(ctx, members, blocked)
    # The core logs this, and the quorum needs it afterwards.
    clients.others.pop().kill()
    clients.write()
    clients.expect_no_loss()

    # The reader continues after the member has failed.
    disk.fail("sync", 5)
    can_write(blocked, "/fatal")
    eventually(lambda: not thread_states(blocked.process.pid, "core"), 30, "the member stops")
    os.set_blocking(pipe, True)
    text = b"".join(iter(lambda: os.read(pipe, 1 << 16), b"")).decode()
    expect("this member must stop" in text and "dropped log lines" in text, f"the end of the log: {text[-1000:]}")


@check("stuck-surroundings", timeout=300)
def stuck_surroundings(ctx):
    """A blocked log, a pause and a hanging disk stop no member. The three cases share their waiting time."""
    paused, hanging = ctx.old_style("paused"), ctx.old_style("hanging")
    disk = FaultyDisk(ctx, hanging)
    ctx.wait_healthy([paused.start(), hanging.start()])
    paused.pause()
    disk.delay("sync", HANGS, part="/member/")
    with contextlib.suppress(OSError):
        request("PUT", hanging.key("/k"), {"value": "v"}, timeout=1)
    began = time.monotonic()

    blocked_log(ctx)

    time.sleep(max(0, began + STUCK + 3 - time.monotonic()))
    expect(not hanging.healthy(), "the disk does not hang")
    paused.resume()
    disk.heal()
    ctx.wait_healthy([paused, hanging])
    for member in (paused, hanging):
        ctx.put(member, "/k", "after")
        expect("runs Raft" not in member.output(), f"{member.name} has reported a stall")


@check("stuck-cpu-limit")
def stuck_cpu_limit(ctx):
    """The largest allowed transaction on 1 % of a core causes no stall, which precedes each exit of a stuck member."""
    stack = contextlib.ExitStack()
    ctx.cleanups.append(stack.close)
    # The quota is in microseconds for each 100 ms.
    quota = stack.enter_context(control_group(f"{ctx.dir.name}-{os.getpid()}", {"cpu": "cpu.cfs_quota_us", "": "cpu.max"}, 1000))
    (member,) = ctx.static_cluster(1)
    channel = stack.enter_context(greedy.connect(member.address))
    # Each key has a directory, so 128 comparisons visit almost the limit of 2 million nodes.
    greedy.fill(channel, [b"/svc/%d/addr" % number for number in range(7800)], b"v")
    compare = pb.Compare(**greedy.prefix(b"/svc/"), result=pb.Compare.GREATER, target=pb.Compare.VERSION, version=0)
    txn = pb.TxnRequest(compare=[compare] * 128, success=[pb.RequestOp(request_put=pb.PutRequest(key=b"done"))])

    if quota:
        quota.with_name("cgroup.procs").write_text(str(member.process.pid))
    else:
        ctx.note("the CPU limit was not enforced")
    call = pb.KVStub(channel).Txn.future(txn, TIMEOUT)
    with contextlib.suppress(grpc.FutureTimeoutError):
        call.exception(STUCK / 2)
    ctx.note(f"the core was {'done' if call.done() else 'still busy'} when the limit ended")
    if quota:
        (quota.parent.parent / "cgroup.procs").write_text(str(member.process.pid))
    expect(call.result().succeeded, "the transaction has skipped comparisons")
    ctx.wait_healthy([member])
    expect("runs Raft" not in member.output(), "the member has reported a stall")


@check("stuck-exits", timeout=240, slow=True)
def stuck_exits(ctx):
    """SIGTERM ends a daemon whose log stays blocked, or whose disk hangs while it runs or starts."""
    members = blocked, running, starting = [ctx.old_style(name) for name in ("blocked", "running", "starting")]
    block_stderr(ctx, blocked)
    disk = FaultyDisk(ctx, running)
    FaultyDisk(ctx, starting).delay("sync", HANGS, part=starting.data)
    starting.start()
    ctx.wait_healthy([blocked.start(), running.start()])
    fill_log(blocked)
    disk.delay("sync", HANGS)
    expect(not can_write(running, "/k"), "the disk does not hang")
    for member in members:
        member.process.terminate()
    expect_equal(blocked.wait_for_exit(30), 0, "the exit code with a blocked log")
    ctx.expect_refusal(running, "could not close its files in time", timeout=85, one_line=False)
    ctx.expect_refusal(starting, "could not stop in time", timeout=30, one_line=False)


@check("process-settings")
def process_settings(ctx):
    """The daemon turns huge pages off, and tokio's variable overrides the limit of its workers."""
    member = ctx.old_style("wide", env={"TOKIO_WORKER_THREADS": "20"}).start()
    ctx.wait_healthy([member])
    expect("THP_enabled:\t0" in pathlib.Path(f"/proc/{member.process.pid}/status").read_text(), "huge pages are on")
    eventually(lambda: len(thread_states(member.process.pid, "clients")) >= 20, 30, "20 workers")


@check("process-on-a-large-host", timeout=240)
def on_a_large_host(ctx):
    """200 connections write and read 3 MB of keys, with 64 cores and a kernel that prefers huge pages."""
    library = ctx.dir / "large_host.so"
    built = ctx.run("cc", "-shared", "-fPIC", "-o", library, pathlib.Path(__file__).with_name("large_host.c"), timeout=60)
    expect_equal(built.returncode, 0, f"building {library.name}: {built.stderr}")
    member = ctx.old_style("large", env={"LD_PRELOAD": str(library)}).start()
    ctx.wait_healthy([member])

    def write_and_read(client):
        with contextlib.closing(connect(member, TIMEOUT)) as connection:
            for number in range(60):
                path = f"/v2/keys/{client}/{number % 15}"
                for method, query in (("PUT", "?value=" + "v" * 1000), ("GET", "")):
                    connection.request(method, path + query)
                    response = connection.getresponse()
                    expect(response.read() and response.status in (200, 201), f"{method} {path}: status {response.status}")

    with concurrent.futures.ThreadPoolExecutor(200) as clients:
        list(clients.map(write_and_read, range(200)))
    status = pathlib.Path(f"/proc/{member.process.pid}/status").read_text()
    peak = int(re.search(r"VmHWM:\s*(\d+) kB", status)[1]) >> 10
    workers = len(thread_states(member.process.pid, "clients"))
    ctx.note(f"the peak was {peak} MiB, with {workers} threads for clients")
    expect(peak <= 120, f"the peak was {peak} MiB")
    # tokio's threads for blocking work have the same name.
    expect(workers < 32, f"there are {workers} threads for clients")
