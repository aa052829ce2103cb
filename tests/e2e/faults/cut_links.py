"""Real clients while links between members are cut. benches/network has the slow networks."""

import concurrent.futures
import contextlib
import functools
import json
import pathlib
import re
import time

from support import gateway
from support.checking import BOTH, BRIDGE, LIBRARIES, check, eventually, expect, expect_equal
from support.cluster import request
from support.hosts import Hosts
from support.operating import metric, shell_settings
from support.programs import etcdctl, etcdctl_command, start, v3_directory
from support.steady_load import repeating
from support.v3_clients import COUNTER, increment_with_v2, java, printed, start_clients

PAGE = pathlib.Path(__file__).resolve().parents[3] / "deploy/failures.md"
CUT_OFF = "cut off from the cluster"
WATCHERS = "etcd_debugging_store_watchers"
ENDED_WATCHES = 'grpc_server_handled_total{grpc_code="Unavailable",grpc_method="Watch",grpc_service="etcdserverpb.Watch",grpc_type="bidi_stream"}'


class Site:
    """Three members on hosts of their own. Clients always reach all of them."""

    def __init__(self, ctx, *flags):
        self.ctx, self.hosts = ctx, Hosts(ctx, 3)
        initial = ",".join(f"m{number}=http://{self.hosts.address(number)}:7001" for number in (1, 2, 3))
        self.members = [
            ctx.member(
                f"m{number}", "--name", f"m{number}", *ctx.urls(), "--initial-cluster", initial, *flags,
                host=self.hosts.address(number), ports=(4001, 7001), prefix=("ip", "netns", "exec", name),
            ).start()
            for number, name in enumerate(self.hosts.names, 1)
        ]  # fmt: skip
        ctx.wait_healthy(self.members)
        if ctx.user:
            ctx.enable_authentication(self.members[0])

    def others(self, member):
        return [other for other in self.members if other is not member]

    @contextlib.contextmanager
    def firewall(self, member, rule):
        """Drops the packets to a member that match a rule."""
        nft = ("netns", "exec", self.hosts.names[self.members.index(member)], "nft")
        self.hosts.ip(*nft, f"add table ip t; add chain ip t c {{ type filter hook input priority 0; }}; add rule ip t c {rule} drop")
        yield
        self.hosts.ip(*nft, "delete table ip t")

    def cut(self, member, others):
        return self.firewall(member, f"ip saddr {{ {', '.join(other.host for other in others)} }}")


def expect_as_on_page(ctx, heading, member):
    """Runs the command below a heading of failures.md, until it prints the lines that the page shows."""

    def general(line):
        """Leaves out the names, roles, IDs, sizes and times."""
        return re.sub(r"\b([mn]\d|leader|follower|[0-9a-f]{8,}|[\d.]+( \w?i?B)?)\b", "#", " ".join(line.split()))

    command, shown = re.search(rf"## {heading}\n(?s:.*?)\n    \$ (.+)\n((?:    .+\n)+)", PAGE.read_text()).groups()
    command = command.replace("http://127.0.0.1:4001", member.url)
    beginnings = [".*".join(re.escape(general(part)) for part in line.split("...")) for line in shown.splitlines()]

    def prints_them():
        lines = ctx.run("sh", "-c", command, env=shell_settings(ctx) | {"ETCDCTL_ENDPOINTS": member.url}).stdout.splitlines()
        return all(any(re.match(beginning, general(line)) for line in lines) for beginning in beginnings)

    eventually(prints_them, 40, f"`{command}` prints {beginnings}", interval=0.5)


def expect_event(ctx, writer, watchers, when):
    value = increment_with_v2(ctx, writer)
    for client, word in watchers:
        eventually(lambda c=client, w=word: value in printed(c, w), 40, f"{client.name} gets an event {when}", interval=0.2)


@check("network-watches-leave-a-cut-off-member", modes=("plain", "users"), timeout=400, needs=[BRIDGE, LIBRARIES])
def watches_leave(ctx):
    """Libraries that resume do so at another member. No library gives up, also if all members are cut off."""
    site = Site(ctx)
    members, urls = site.members, ",".join(member.url for member in site.members)
    first = ctx.put(members[0], "/first", "v").node["modifiedIndex"]
    ctx.put(members[0], COUNTER, "0")
    watchers = [(client, "event") for client in start_clients(ctx, members)]
    v2 = ["--no-sync", "--endpoints", urls, "watch", "--forever", "--after-index", first, COUNTER]
    v3 = ["ctl", "--endpoints", urls, *(["--user", ctx.user] if ctx.user else []), "watch", "--rev=1", COUNTER]
    for name, arguments in (("etcdctl", v2), ("real-etcdctl", v2), ("quorate", v3)):
        env = ctx.client_settings | {"ETCDCTL_API": "2"} if arguments is v2 else {}
        watchers.append((start(ctx, name, ctx.programs[name], *arguments, env=env), ""))
    # jetcd would report an error, and the Go client with a password would give up. So their watches stay.
    names = ["node", "etcdctl", "quorate"] + ([] if ctx.user else ["go"])
    moving = [(client, word) for client, word in watchers if client.name in names]
    expect_event(ctx, members[0], watchers, "at the start")

    for member in members:
        with site.cut(member, site.others(member)):
            eventually(lambda member=member: not member.healthy(), 20, f"{member.name} is unhealthy")
            expect_event(ctx, ctx.leader(site.others(member)), moving, f"while {member.name} is cut off")
            expect_equal(ctx.get(member, "/first", quorum="false").status, 200, "the status of a local read")
        ctx.wait_healthy(members)
    with site.cut(members[0], members[1:]), site.cut(members[1], members[2:]):
        time.sleep(5)
    ctx.wait_healthy(members)
    expect_event(ctx, members[0], watchers, "after the repair")
    for client, word in watchers:
        events = printed(client, word)
        expect_equal(events, list(range(len(events))), f"the events of {client.name}")


@check("network-quiet-watches-survive-a-cut", timeout=240)
def quiet_watches(ctx):
    """Watches whose last event has left the history continue, and get no event twice."""
    members = ctx.static_cluster(extra=["--history-events", "10"])
    member, *others = sorted(members, key=lambda member: member.leads())
    lease = etcdctl(ctx, [member], "lease", "grant", "600").split()[1]
    etcdctl(ctx, [member], "put", "/lock/owner", "", "--lease", lease)
    gateway.put(member, "/quiet", "0")
    waiter = start(ctx, "lock", *etcdctl_command(ctx, [member]), "lock", "--ttl=600", "/lock", "echo", "locked")
    eventually(lambda: len(gateway.pairs(member, "/lock/")) == 2, 30, "etcdctl waits for the lock")
    # The last write before the watches begin is to their key. Some libraries would resume with it.
    gateway.put(member, "/quiet", "1")
    go = start(ctx, "go", v3_directory() / "go-client", "-watch", "/quiet", member.url)
    own = start(ctx, "quorate", ctx.programs["quorate"], "ctl", "--endpoints", member.url, "watch", "/quiet")
    own_v2 = start(ctx, "v2", ctx.programs["etcdctl"], "--no-sync", "--endpoints", member.url, "watch", "--forever", "/quiet")
    jetcd = start(ctx, "jetcd", *java("Watcher"), member.url, "/quiet")
    eventually(lambda: metric(member.url, WATCHERS) == 5, 90, "all clients watch", interval=0.2)
    for number in range(20):
        revision = gateway.put(member, "/other", str(number))["header"]["revision"]
    gateway.call(member, "kv/compaction", {"revision": revision})

    for other in others:
        other.pause()
    eventually(lambda: metric(member.url, ENDED_WATCHES), 60, "the member ends the stream of `quorate ctl`", interval=0.2)
    time.sleep(4)
    expect_as_on_page(ctx, "A member that is cut off", member)
    for other in others:
        other.resume()
    ctx.wait_healthy(members)
    gateway.put(member, "/quiet", "2")
    for client, word in ((go, "event"), (own, ""), (own_v2, ""), (jetcd, "event")):
        eventually(lambda c=client, w=word: printed(c, w), 60, f"{client.name} gets an event")
        expect_equal(printed(client, word), [2], f"the events of {client.name}")
    expect("error" not in jetcd.output(), f"the listener of jetcd got an error: {jetcd.output()}")
    expect("progress" not in own.output(), f"`quorate ctl watch` prints progress without a request: {own.output()}")
    expect(waiter.alive, f"etcdctl has stopped waiting for the lock: {waiter.output()}")
    etcdctl(ctx, [member], "lease", "revoke", lease)
    expect_equal((waiter.wait_for_exit(60), waiter.output()), (0, "locked\n"), "the end of `etcdctl lock`")


@check("network-one-link", needs=[BRIDGE])
def one_link(ctx):
    site = Site(ctx)
    leader = ctx.leader(site.members)
    follower, bridge = site.others(leader)
    expect_as_on_page(ctx, "Zones and regions", leader)
    with site.cut(follower, [leader]):
        ctx.leader([bridge], timeout=20)
        ctx.wait_healthy(site.members)
        gateway.put(follower, "/key", "v")
    expect("reaches more of the members: handing the leadership over" in leader.output(), "the log has the reason")


@check("network-large-packets-of-the-leader-are-lost", needs=[BRIDGE])
def wrong_mtu(ctx):
    """Heartbeats still pass. A large write blocks the leader's entries, or the forwarded writes of its followers."""
    site = Site(ctx)
    for is_forwarded in (False, True):
        ctx.wait_healthy(site.members, timeout=60)
        leader = ctx.leader(site.members)
        others = site.others(leader)
        with contextlib.ExitStack() as rules:
            for member, senders in ((leader, others), *((other, [leader]) for other in others)):
                rules.enter_context(site.firewall(member, f"ip saddr {{ {', '.join(s.host for s in senders)} }} meta length > 1400"))
            with repeating(1, *(functools.partial(put_large, writer) for writer in (others if is_forwarded else [leader]))):
                ctx.leader(others, timeout=30)
            eventually(lambda member=others[0]: can_put_large(member), 20, "a large write succeeds")
            eventually(lambda member=leader: not member.healthy(), 20, "the former leader fails its health check")
        expect("check the MTU" in leader.output(), "the log has the reason")


def put_large(member):
    return gateway.attempt(member, "kv/put", {"key": gateway.b64("/large"), "value": gateway.b64("v" * 4000)})


def can_put_large(member):
    with contextlib.suppress(OSError):
        return put_large(member).status == 200
    return False


@check("network-without-hand-overs", needs=[BRIDGE])
def without_hand_overs(ctx):
    site = Site(ctx, "--leader-handover=false")
    leader = ctx.leader(site.members)
    follower = site.others(leader)[0]
    with site.cut(follower, [leader]):
        eventually(lambda: CUT_OFF in follower.output(), 20, "the follower sends its clients away")
        expect_equal(ctx.http("GET", f"{follower.url}/readyz").status, 503, "the status of /readyz")
        expect(leader.leads(), "the leader has handed over")


@check("network-firewall-in-one-direction", needs=[BRIDGE])
def firewall(ctx):
    site = Site(ctx)
    member = site.others(ctx.leader(site.members))[0]
    member.kill()
    with site.firewall(member, "tcp dport 7001"):
        member.start()
        for each in site.members:
            eventually(lambda each=each: "in only one direction" in each.output(), 30, f"{each.name} names the firewall")
        expect_as_on_page(ctx, "Firewalls", site.others(member)[0])


@check("network-an-election-ends-nothing")
def election(ctx):
    members = ctx.static_cluster()
    leader = ctx.leader(members)
    others = [member for member in members if member is not leader]
    before = [member.output().count(CUT_OFF) for member in others]
    leader.pause()
    ctx.put(ctx.leader(others), "/key", "v")
    expect_equal([member.output().count(CUT_OFF) for member in others], before, "how often the others were cut off")


@check("network-a-restart-ends-no-watch", targets=BOTH, modes=("plain", "users"), timeout=240)
def restart(ctx):
    """`etcdctl watch` requires a leader. It reconnects while its member has not found one yet."""
    members = ctx.static_cluster()
    member, *others = sorted(members, key=lambda member: member.leads())
    etcdctl(ctx, [member], "put", "/key", "before")
    watcher = start(ctx, "watch", *etcdctl_command(ctx, [member]), "watch", "/key", "--rev=1")
    eventually(lambda: "before" in watcher.output(), 60, "the first event")
    restart_alone(member, others)
    time.sleep(10)  # longer than the timeout of a login
    if not ctx.is_etcd and not ctx.user:
        eventually(lambda: metric(member.url, ENDED_WATCHES), 60, "the member refuses the watch", interval=0.2)
    for other in others:
        other.resume()
    ctx.wait_healthy(members)
    etcdctl(ctx, [member], "put", "/key", "after")
    eventually(lambda: "after" in watcher.output() or not watcher.alive, 60, "the second event")
    events = [line for line in watcher.output().splitlines() if not line.startswith("{")]  # without its log
    expect_equal(events, ["PUT", "/key", "before", "PUT", "/key", "after"], "the output of the watcher")


@check("network-calls-wait-for-the-first-leader")
def first_leader(ctx):
    member, *others = sorted(ctx.static_cluster(), key=lambda member: member.leads())
    gateway.put(member, "/key", "v")
    restart_alone(member, others)
    eventually(lambda: "starts with this state" in member.output(), 30, "the member has read its data")
    expect_equal(gateway.pairs(member, "/key", serializable=True), {"/key": "v"}, "a local read")

    def read():
        body = json.dumps({"key": gateway.b64("/key"), "serializable": True}).encode()
        began = time.monotonic()
        answer = request("POST", f"{member.url}/v3/kv/range", body=body, headers={"Grpc-Metadata-Hasleader": "true"}, timeout=60)
        waited = time.monotonic() - began
        expect(answer.status == 200 or ("no leader" in answer.text and waited > 5), f"after {waited:.1f} s: {answer.text}")
        return answer.status

    expect_equal(read(), 503, "the status without a leader")
    with concurrent.futures.ThreadPoolExecutor() as pool:
        waiting = pool.submit(read)
        time.sleep(0.5)
        for other in others:
            other.resume()
        # On a busy machine, the election can take longer than the timeout of one call.
        expect(waiting.result() == 200 or read() == 200, "the call succeeds after the election")


@check("network-watch-begins-during-an-election")
def watch_during_election(ctx):
    """etcd's `etcdctl watch` requires a leader, and would end after "no leader". The long timeout prolongs the election."""
    member, leader = sorted(ctx.static_cluster(2, extra=("--election-timeout", "20000")), key=lambda member: member.leads())
    gateway.put(member, "/key", "before")
    leader.kill()
    eventually(lambda: metric(member.url, "etcd_server_has_leader") == 0, 30, "the member has no leader")
    watch = start(ctx, "watch", *etcdctl_command(ctx, [member]), "watch", "--rev=1", "/key")

    def await_value(value):
        eventually(lambda: value in watch.output().splitlines() or not watch.alive, 60, f"the watch gets {value}")
        expect(watch.alive, f"the watch has ended: {watch.output()}")

    await_value("before")
    ctx.wait_healthy([leader.start(), member], 60)
    gateway.put(member, "/key", "after")
    await_value("after")


@check("network-login-during-an-election", modes=("users",), timeout=240)
def login_during_election(ctx):
    """With a password, `etcdctl watch` logs in again when its member is gone. The long timeout prolongs the election."""
    member, third, leader = sorted(ctx.static_cluster(extra=("--election-timeout", "20000")), key=lambda member: member.leads())
    etcdctl(ctx, [leader], "put", "/key", "before")
    member.pause()  # so that the watch begins at the leader
    watch = start(ctx, "watch", *etcdctl_command(ctx, [leader, member]), "watch", "--rev=1", "/key")

    def await_output(text):
        eventually(lambda: text in watch.output() or not watch.alive, 90, f"the watch prints {text}")
        expect(watch.alive, f"the watch has ended: {watch.output()}")

    await_output("before")
    watch.pause()
    member.resume()
    third.kill()
    leader.kill()
    eventually(lambda: metric(member.url, "etcd_server_has_leader") == 0, 30, "the member has no leader")
    watch.resume()
    await_output("no leader")
    ctx.wait_healthy([third.start(), member], 60)
    etcdctl(ctx, [member], "put", "/key", "after")
    await_output("\nafter")


def restart_alone(member, others):
    member.stop()
    for other in others:
        other.pause()
    member.start()
