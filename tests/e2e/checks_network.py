"""Real clients while links between members are cut. benches/network has the slow networks."""

import contextlib
import functools
import time

import gateway
from checking import BRIDGE, check, eventually, expect, expect_equal
from checks_sick import repeating
from hosts import Hosts
from programs import start
from v3_clients import COUNTER, increment_with_v2, printed, start_clients

CUT_OFF = "cut off from the cluster"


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


def expect_event(ctx, writer, watchers, when):
    value = increment_with_v2(ctx, writer)
    for client, word in watchers:
        eventually(lambda c=client, w=word: value in printed(c, w), 40, f"{client.name} gets an event {when}", interval=0.2)


@check("network-watches-leave-a-cut-off-member", modes=("plain", "users"), timeout=400, needs=[BRIDGE])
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
    # With a password, the Go client would give up, so its watch stays.
    names = ["java", "node", "etcdctl", "quorate"] + ([] if ctx.user else ["go"])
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


@check("network-one-link", needs=[BRIDGE])
def one_link(ctx):
    site = Site(ctx)
    leader = ctx.leader(site.members)
    follower, bridge = site.others(leader)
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


@check("network-an-election-ends-nothing")
def election(ctx):
    members = ctx.static_cluster()
    leader = ctx.leader(members)
    others = [member for member in members if member is not leader]
    before = [member.output().count(CUT_OFF) for member in others]
    leader.pause()
    ctx.put(ctx.leader(others), "/key", "v")
    expect_equal([member.output().count(CUT_OFF) for member in others], before, "how often the others were cut off")
