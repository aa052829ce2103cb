"""The commands that run for long: behind a forwarder, far from their cluster, and at a member that lags."""

import re

from support.checking import FLEET, check, expect, expect_equal
from support.fleet import NEVER, HostFleet, answering_name, wait_for, wait_for_log, wipe
from support.hosts import Hosts
from support.operating import PATIENCE, Client, quorate
from support.programs import start

# In seconds.
ROUND_TRIP = 0.15
# The share of the packets that are lost in each direction.
LOSS = 0.03
KEY = "/services/web/a"
# What the commands say if they distrust their cluster.
DISTRUST = "another cluster|same cluster|bootstrapped again|has lost|was lost|GAP"


class Commands:
    """Announcers, lock holders, watchers, a mirror and an archive on the host that `prefix` enters."""

    WATCHERS = ("follow", "ctl-watch", "v2-watch")

    def __init__(self, ctx, fleet, prefix, env=None):
        self.ctx, self.fleet = ctx, fleet
        self.destination = ctx.member("destination", *ctx.urls(), host=fleet.hosts.bridge_address).start()
        ctx.wait_healthy([self.destination])
        lines = {
            "archive": f"archive {ctx.dir}/archive",
            "follow": "follow /services/web -- cat",
            "ctl-announce": "ctl announce /announced/ctl up --ttl 30",
            "ctl-lock": "ctl lock --ttl 120 /lock/ctl -- sh -c echo${IFS}held;sleep${IFS}600",
            "ctl-watch": "ctl watch --prefix /services/",
            "mirror": f"ctl make-mirror --prefix /services/ {self.destination.url}",
            "v2-announce": "v2 announce /announced/v2 up --ttl 30",
            "v2-lock": "v2 lock --ttl 120 /lock/v2 -- sh -c echo${IFS}held;sleep${IFS}600",
            "v2-watch": "v2 watch --forever --recursive /services",
        }
        self.tools = {name: start(ctx, name, *prefix, ctx.programs["quorate"], *line.split(), env=env) for name, line in lines.items()}
        for name, text in (("archive", "saved a base"), ("ctl-lock", "held"), ("v2-lock", "held")):
            wait_for_log([self.tools[name]], text)
        wait_for(lambda: self.put("10.0.0.1:80") and self.have_printed("10.0.0.1"), "the watchers have begun")

    def put(self, value):
        return self.ctx.put(self.fleet.leader(), KEY, value)

    def have_printed(self, text):
        for tool in self.tools.values():
            expect(tool.alive, f"{tool.name} has ended: {tool.output()!r}")
        return all(text in self.tools[name].output() for name in self.WATCHERS)

    def expect_announcements(self):
        wait_for(lambda: Client(self.fleet.leader()).count("/announced/") == 2, "both announcers have their keys")

    def expect_to_follow(self, address):
        """Each command reacts to a change, and none has doubted its cluster."""
        client = Client(self.fleet.leader())
        self.put(f"{address}:80")
        client.delete("/announced/")
        revision = client.revision()
        wait_for(lambda: self.have_printed(address), f"the watchers print {address}")
        wait_for(lambda: Client(self.destination).values(KEY) == {KEY: f"{address}:80"}, f"the mirror has copied {address}")
        self.expect_announcements()
        wait_for(lambda: self.archived_revision() >= revision, f"the archive has revision {revision}")
        expect_equal(client.count("/lock/"), 2, "the keys of the locks")
        for tool in self.tools.values():
            expect(tool.alive and not re.search(DISTRUST, tool.output()), f"{tool.name} says {tool.output()!r}")

    def archived_revision(self):
        listed = self.ctx.run(self.ctx.programs["quorate"], "check", self.ctx.dir / "archive", timeout=PATIENCE).stdout
        return max(map(int, re.findall(r"\(revision (\d+)\)", listed)), default=0)


def through_a_forwarder(ctx, is_distant):
    voters = ctx.static_cluster(extra=("-cluster-max-members", 4, "-cluster-vote-delay", NEVER))
    fleet = ctx.fleet
    members, forwarder = [*voters, fleet.join()], fleet.create()
    if is_distant:
        fleet.hosts.move_away(fleet.number(forwarder), ROUND_TRIP, LOSS)
    ctx.wait_healthy([forwarder.start()], PATIENCE)
    wait_for_log([forwarder], "forwarding clients to its members")

    etcd = ctx.etcd("etcd", "--initial-cluster", "etcd=http://{peer}", host=fleet.hosts.bridge_address).start()
    ctx.wait_healthy([etcd])
    ctx.put(etcd, "/old", "1")
    ctx.succeed(forwarder.prefix, f"quorate import --from {etcd.url}; quorate import --cut-over --observe 0")
    expect_equal(ctx.get(voters[0], "/old").node["value"], "1", "the imported key")
    etcd.kill()

    commands = Commands(ctx, fleet, forwarder.prefix)
    commands.expect_to_follow("10.0.0.2")
    name = wait_for(lambda: answering_name(forwarder), "a member serves the forwarder")
    serving = next(member for member in members if member.name == name)
    fleet.switch_off(serving, kills=True)
    fleet.write("/elected")
    commands.expect_to_follow("10.0.0.3")
    ctx.wait_healthy([fleet.switch_on(serving)], PATIENCE)
    forwarder.kill()
    forwarder.start()
    commands.expect_to_follow("10.0.0.4")

    # The new bootstrap passes the old revision while the commands cannot see it.
    reached = Client(fleet.leader()).revision()
    for machine in (forwarder, *members):
        wipe(machine)
    ctx.wait_healthy([voter.start() for voter in voters], PATIENCE)
    ctx.wait_healthy([members[-1].start()], PATIENCE)
    for _ in range(reached + 10):
        commands.put("10.9.9.9:80")
    forwarder.start()
    commands.expect_announcements()
    for name in ("ctl-watch", "v2-watch", "mirror", "ctl-lock", "v2-lock"):
        tool = commands.tools[name]
        expect(tool.wait_for_exit(PATIENCE) != 0 and "10.9.9.9" not in tool.output(), f"{name} says {tool.output()!r}")
    expect_equal(Client(commands.destination).values(KEY), {KEY: "10.0.0.4:80"}, "the mirror's copy")


@check("lasting-through-a-forwarder", timeout=400, modes=FLEET, slow=True)
def near_forwarder(ctx):
    """The forwarder's member loses its power, the forwarder restarts, and at last the whole fleet is wiped."""
    through_a_forwarder(ctx, is_distant=False)


@check("lasting-through-a-distant-forwarder", timeout=600, modes=FLEET, slow=True)
def distant_forwarder(ctx):
    """The same with a round trip of 150 ms and lost packets between the forwarder and the members."""
    through_a_forwarder(ctx, is_distant=True)


@check("lasting-far-from-a-lagging-member", timeout=400, modes=FLEET, slow=True)
def distant_clients(ctx):
    """The given member fails. The only other one that the clients reach still has a leader, but lacks what they have seen."""
    # A member that is cut off believes in its leader for one election timeout.
    fleet = HostFleet(ctx, vote_delay=NEVER, flags=("-election-timeout", 10_000, "-heartbeat-interval", 500))
    voters = fleet.start(3)
    leader, lagging = fleet.leader(), fleet.join()
    given, other = (voter for voter in voters if voter is not leader)
    host = fleet.hosts.add()
    fleet.hosts.move_away(host, ROUND_TRIP, LOSS)
    commands = Commands(ctx, fleet, fleet.hosts.prefix(host), {"ETCDCTL_ENDPOINTS": given.url, "ETCDCTL_DEBUG": "true"})
    commands.expect_to_follow("10.0.0.2")

    fleet.hosts.drop(host, "firewall", f"ip saddr {{ {leader.host}, {other.host} }}")
    fleet.block(lagging, fleet.PEER_PORT)
    commands.expect_to_follow("10.0.0.3")
    expect_equal(Client(lagging).values(KEY, serializable=True), {KEY: "10.0.0.2:80"}, "the key at the member that lags")
    given.kill()
    # The mirror finds the lower revision, and asks for the present one with a quorum.
    wait_for_log([commands.tools["mirror"]], f"{lagging.url}: /etcdserverpb.KV/Range")
    fleet.unblock(lagging)
    commands.expect_to_follow("10.0.0.4")


@check("lasting-import-from-a-lagging-etcd", timeout=300, modes=FLEET, slow=True)
def lagging_etcd(ctx):
    """For a while, the new cluster reaches only a member of the etcd that has a lower index than the copy."""
    hosts = Hosts(ctx, 4)
    listed = ",".join(f"e{number}=http://{hosts.address(number)}:7001" for number in (1, 2, 3))

    def place(number):
        return {"host": hosts.address(number), "prefix": hosts.prefix(number), "ports": (4001, 7001)}

    etcds = [ctx.etcd(f"e{number}", "--initial-cluster", listed, **place(number)).start() for number in (1, 2, 3)]
    hosts.move_away(4, ROUND_TRIP, LOSS)
    new = ctx.member("new", *ctx.urls(), **place(4)).start()
    ctx.wait_healthy([*etcds, new], PATIENCE)
    leader = ctx.leader(etcds)
    lagging, other = (etcd for etcd in etcds if etcd is not leader)
    others, number = f"ip saddr {{ {leader.host}, {other.host} }}", etcds.index(lagging) + 1

    hosts.drop(number, "cut", others)
    for key in range(30):
        ctx.put(leader, f"/app/{key}", "kept")
    copy = ("import", "--to", new.url, "--from", ",".join(etcd.url for etcd in (leader, other, lagging)))
    quorate(ctx, *copy, says="in sync")
    wait_for(lambda: ctx.http("GET", f"{new.url}/v2/migration").json["keys"] == 31, "the copy has the directory and its keys")

    hosts.drop(4, "cut", others)
    progress = start(ctx, "import", ctx.programs["quorate"], *copy)
    wait_for_log([new], "cannot follow the changes of the etcd; trying again error=the etcd has no quorum")
    expect(progress.alive, f"the import has ended without a quorum: {progress.output()!r}")
    hosts.accept(number, "cut")
    expect_equal(progress.wait_for_exit(PATIENCE), 0, f"the exit code of the import ({progress.output()})")
    quorate(ctx, "import", "--to", new.url, "--cut-over", "--observe", 0)
    expect_equal(Client(new).count("/app/"), 30, "the number of keys")
