"""No signal lets an update continue too early, a place changes hands only if it must, and clients never notice a role."""

import base64
import contextlib
import http.client
import os
import socket
import time

from support.checking import BRIDGE, CheckFailed, check, eventually, expect, expect_equal
from support.cluster import REQUEST_TIMEOUT, can_write, connect, request
from support.disks import HANGS, FaultyDisk, fill, give_own_disk
from support.driver import Loop, expect_alive
from support.fleet import (
    NEVER,
    VOTE_DELAY,
    Fleet,
    HostFleet,
    answering_name,
    healing,
    names,
    new_token,
    probe,
    wait_for,
    wait_for_log,
    wait_for_reserve,
)
from support.operating import PATIENCE

# In seconds. Meanwhile, a forwarder with the flags of `with_places` asks for a place several times.
SEVERAL_ATTEMPTS = 5


def with_places(count):
    return ("-cluster-max-members", count, "-cluster-sync-interval", 1)


def keep_checking(seconds, expectation):
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        expectation()
        time.sleep(0.2)


def placed(fleet):
    """The machines with a place. One that has no data yet is listed without its name."""
    urls = {url for entry in fleet.listed() for url in entry["peerURLs"]}
    return [machine for machine in fleet.machines if f"http://{machine.host}:{machine.peer_port}" in urls]


def expect_places_stay(fleet, members):
    keep_checking(SEVERAL_ATTEMPTS, lambda: expect_equal(names(placed(fleet)), names(members), "the machines with a place"))


class Systemd:
    """Receives the notifications of a machine that has `env`."""

    def __init__(self, ctx, name):
        self.env, self.lines = {"NOTIFY_SOCKET": str(ctx.dir / name)}, []
        self.socket = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
        self.socket.bind(self.env["NOTIFY_SOCKET"])
        ctx.cleanups.append(self.socket.close)

    def is_active(self):
        with contextlib.suppress(BlockingIOError):
            while True:
                self.lines += self.socket.recv(4096).decode().splitlines()
        return "READY=1" in self.lines


class Watch:
    """A v2 watch on a connection of its own. Unlike a client library, it never connects again."""

    def __init__(self, ctx, machine):
        self.machine, connection = machine, connect(machine, REQUEST_TIMEOUT)
        ctx.cleanups.append(connection.close)
        connection.request("GET", "/v2/keys/watched?wait=true")
        self.response = connection.getresponse()

    def expect_open(self, fleet):
        fleet.write("/watched")
        with contextlib.suppress(OSError, http.client.HTTPException):
            if b'"/watched"' in self.response.read():
                return
        raise CheckFailed(f"the connection of a watch to {self.machine.name} has ended")


@check("roles-silent-discovery-service", timeout=300)
def silent_service(ctx):
    """systemd goes on after 30 seconds for a founder that waits for the others, but not for a machine that knows nothing."""
    running, new = Fleet(ctx, size=1), Fleet(ctx)
    running.join()
    running.write("/key")
    running.service.pause()
    of_newcomer, of_founder = Systemd(ctx, "newcomer"), Systemd(ctx, "founder")
    newcomer = running.create(env=of_newcomer.env).start()
    wait_for(lambda: of_newcomer.is_active() or of_newcomer.lines, "the newcomer tells systemd what it waits for")

    def expect_newcomer_waits():
        expect(not of_newcomer.is_active(), f"systemd calls a machine active that has never joined: {of_newcomer.lines[-3:]}")

    founder = new.create(env=of_founder.env).start()
    wait_for(lambda: expect_newcomer_waits() or of_founder.is_active(), "the first founder is active without the others")
    keep_checking(3, expect_newcomer_waits)
    new.start(2)
    ctx.wait_healthy([founder], PATIENCE)

    # If the newcomer has given up, systemd starts it again.
    running.service.resume()
    wait_for(lambda: (newcomer.alive or newcomer.start()) and of_newcomer.is_active(), "the newcomer is active")
    running.expect_keys(["/key"], [newcomer])


@check("roles-restart-with-a-blocked-peer-port", timeout=300, needs=[BRIDGE])
def restart_with_blocked_port(ctx):
    """The voter never hears from its leader. But the others answer its questions, so systemd waits for longer than 30 seconds."""
    fleet, systemd = HostFleet(ctx, vote_delay=NEVER), Systemd(ctx, "voter")
    voter = fleet.start(3)[0]
    voter.stop(PATIENCE)
    fleet.write("/key")
    fleet.block(voter, fleet.PEER_PORT)
    voter.env = voter.env | systemd.env
    voter.start()
    wait_for(lambda: systemd.is_active() or systemd.lines, "the voter tells systemd what it waits for")
    keep_checking(35, lambda: expect(not systemd.is_active(), f"systemd calls a voter active that is cut off: {systemd.lines[-3:]}"))
    fleet.unblock(voter)
    wait_for(systemd.is_active, "the voter is active")


@check("roles-blocked-client-port", timeout=300, needs=[BRIDGE])
def blocked_client_port(ctx):
    """The member of a forwarder still answers at its peer port. The forwarder leaves it, and later returns to it."""
    fleet = HostFleet(ctx, size=1, flags=with_places(2), vote_delay=NEVER)
    members, forwarder = [fleet.join(), fleet.join()], fleet.join()
    first = wait_for(lambda: answering_name(forwarder), "a member answers")
    members.sort(key=lambda member: member.name != first)
    for blocked, other in (members, reversed(members)):
        fleet.unblock(other)
        fleet.block(blocked, fleet.CLIENT_PORT)
        wait_for(lambda o=other: answering_name(forwarder) == o.name, f"the forwarder moves from {blocked.name} to {other.name}")
        ctx.put(forwarder, "/key", "v")


@check("roles-new-zone-with-a-blocked-peer-port", timeout=300, needs=[BRIDGE])
def new_zone(ctx):
    """A machine of a missing zone gets a place beyond the limit, and harms nobody. A further zone would not help, and gets none."""
    fleet = HostFleet(ctx, flags=with_places(4), vote_delay=NEVER)
    ctx.wait_healthy([fleet.create("-zone", zone).start() for zone in "aab"], PATIENCE)
    standby = fleet.join("-zone", "a")
    members, watch = fleet.running, Watch(ctx, standby)

    in_c = fleet.create("-zone", "c")
    fleet.block(in_c, fleet.PEER_PORT)
    in_c.start()
    wait_for(lambda: in_c in placed(fleet), "the machine of the new zone has a place")
    expect_places_stay(fleet, [*members, in_c])

    fleet.unblock(in_c)
    wait_for(lambda: len(voters := fleet.voters()) == 3 and in_c in voters, "the zone c has a vote")
    fleet.join("-zone", "d")
    expect_places_stay(fleet, [*members, in_c])
    watch.expect_open(fleet)


@check("roles-restarted-standby-keeps-its-place", timeout=300)
def restarted_standby(ctx):
    """Another standby can take a vote, so the place waits for the vote delay."""
    fleet = Fleet(ctx, flags=with_places(5), vote_delay=NEVER)
    members, forwarder = fleet.start(5), fleet.join()
    wait_for_reserve(fleet, 1, 2)
    standby = fleet.standbys()[0]
    standby.stop(PATIENCE)
    expect_places_stay(fleet, members)
    ctx.wait_healthy([standby.start()], PATIENCE)
    expect_equal(answering_name(standby), standby.name, "the member that answers after the restart")

    standby.stop(PATIENCE)
    healing(fleet, "--vote-delay", f"{VOTE_DELAY}s")
    fleet.wait_for_members(fleet.running)
    wait_for(lambda: answering_name(forwarder) == forwarder.name, "the forwarder has the place after the vote delay")


@check("roles-forwarder-serves-while-it-copies", timeout=300, needs=[BRIDGE])
def serves_while_it_copies(ctx):
    """A blocked peer port makes the copy of the keys last. No request fails, and no connection ends."""
    fleet = HostFleet(ctx, size=1, flags=with_places(2), vote_delay=NEVER)
    fleet.start(2)
    forwarder = fleet.join()
    fleet.write("/key")
    fleet.expect_keys(["/key"])

    def read_key():
        expect_equal(request("GET", forwarder.key("/key", quorum="false")).status, 200, "the status of a read")

    watch, reader = Watch(ctx, forwarder), Loop(ctx, "the reader", 0.02, read_key)
    fleet.block(forwarder, fleet.PEER_PORT)
    healing(fleet, "--max-members", "3")
    wait_for(lambda: forwarder in placed(fleet), "the forwarder has a place")
    keep_checking(3, lambda: expect_alive([reader]) or ctx.put(forwarder, "/meanwhile", "v"))

    fleet.unblock(forwarder)
    wait_for(lambda: answering_name(forwarder) == forwarder.name, "the machine serves new connections itself")
    keep_checking(3, lambda: expect_alive([reader]))
    watch.expect_open(fleet)


@check("roles-dropped-member-keeps-its-port-open", timeout=300)
def dropped_member(ctx):
    """A frozen standby loses its place, and then becomes a forwarder. Its socket stays the same, so it refuses no connection."""
    fleet = Fleet(ctx, size=1, flags=with_places(2), vote_delay=NEVER)
    voter, standby, further = fleet.join(), fleet.join(), fleet.join()

    def listener():
        listed = ctx.run("ss", "--tcp", "--listening", "--extended", "--no-header", "src", standby.address).stdout
        return [word for word in listed.split() if word.startswith("ino:")]

    [before] = listener()
    fleet.pause(standby)
    healing(fleet, "--vote-delay", f"{VOTE_DELAY}s")
    fleet.wait_for_members([voter, further])
    healing(fleet, "--vote-delay", f"{NEVER}s")
    fleet.resume(standby)
    wait_for_log([standby], "forwarding clients to its members")
    wait_for(lambda: can_write(standby, "/key"), "the forwarder serves its clients")
    expect_equal(listener(), [before], "the socket for clients")


def start_with_disks(ctx, give_disk):
    """Returns a fleet of three, one of its followers, and what `give_disk(ctx, machine)` has returned for that follower."""
    fleet = Fleet(ctx, vote_delay=NEVER)
    disks = [give_disk(ctx, fleet.create()) for _ in range(3)]
    ctx.wait_healthy([machine.start() for machine in fleet.machines], PATIENCE)
    leader = fleet.leader()
    return next((fleet, machine, disk) for machine, disk in zip(fleet.machines, disks, strict=True) if machine is not leader)


def expect_vote_moves_first(fleet, sick):
    """A newcomer that may not vote cannot help, and is healthy. One that may vote is healthy only with the vote of `sick`."""
    fleet.join("-may-vote=false")
    expect(sick in fleet.voters(), "a vote has moved without a standby that may take it")
    newcomer = fleet.create().start()

    def is_rightly_healthy():
        is_healthy = newcomer.healthy()
        expect(not is_healthy or sick not in fleet.voters(), f"{newcomer.name} is healthy while {sick.name} votes and stores nothing")
        return is_healthy

    wait_for(lambda: can_write(newcomer, "/joined"), "the newcomer serves its clients")
    # Several election timeouts pass without a change, and are no proof.
    keep_checking(6, is_rightly_healthy)
    healing(fleet, "--vote-delay", f"{VOTE_DELAY}s")
    wait_for(is_rightly_healthy, "the newcomer is healthy")

    # The next step of an update.
    next(voter for voter in fleet.voters() if voter is not newcomer).kill()
    wait_for(lambda: can_write(newcomer, "/after"), "a write after the loss of another voter")


@check("roles-voter-with-a-hanging-disk", timeout=300)
def hanging_disk(ctx):
    fleet, sick, disk = start_with_disks(ctx, FaultyDisk)
    disk.delay("sync", HANGS, sick.data.name)
    expect_vote_moves_first(fleet, sick)


def fill_up(fleet, machine):
    fill(machine, 0)

    # The log first uses the space that it has allocated.
    def is_full():
        fleet.ctx.put(fleet.leader(), "/large", base64.b64encode(os.urandom(100_000)))
        return "DISKFULL" in probe(machine, "/health")[1]

    eventually(is_full, PATIENCE, f"{machine.name} reports its full disk")


@check("roles-voter-with-a-full-disk", timeout=300)
def full_disk(ctx):
    fleet, sick, _ = start_with_disks(ctx, give_own_disk)
    fill_up(fleet, sick)
    expect_vote_moves_first(fleet, sick)


@check("roles-only-standby-has-a-full-disk", timeout=300)
def unfit_standby(ctx):
    """The standby keeps its place, and cannot take the vote of a dead voter. A further machine could, so it is not healthy."""
    fleet = Fleet(ctx, flags=with_places(4))
    fleet.start(3)
    standby = fleet.create()
    give_own_disk(ctx, standby)
    ctx.wait_healthy([standby.start()], PATIENCE)
    fill_up(fleet, standby)
    dead = next(voter for voter in fleet.voters() if voter is not fleet.leader())
    dead.kill()
    further = fleet.create().start()
    # These cannot help, so they become healthy. Each must leave the standby, if it has chosen that as its member.
    fleet.start(3, "-may-vote=false")
    keep_checking(SEVERAL_ATTEMPTS, lambda: expect(not further.healthy(), "a machine that could take the vote is healthy without it"))

    standby.kill()
    ctx.wait_healthy([further], PATIENCE)
    expect(further in fleet.voters() and dead not in fleet.voters(), "the machine is healthy before it has the vote")


@check("roles-healing-off-changes-no-members", timeout=300)
def healing_off(ctx):
    """A forwarder gets no place, neither beyond the limit nor that of a stopped standby."""
    fleet = Fleet(ctx, size=1, flags=with_places(2), vote_delay=NEVER)
    members, forwarder = [fleet.join(), fleet.join()], fleet.join()
    healing(fleet, "off")
    expect_places_stay(fleet, members)
    members[1].stop(PATIENCE)
    expect_places_stay(fleet, members)
    wait_for(lambda: can_write(forwarder, "/key"), "the forwarder serves its clients")

    # The standby has not said that it stops, so it keeps its place for the vote delay.
    healing(fleet, "on", "--vote-delay", "3s")
    wait_for(lambda: answering_name(forwarder) == forwarder.name, "the forwarder has a place")


@check("roles-new-token", timeout=300)
def replace_token(ctx):
    """Follows "Replace the token" in healing.md. After each restart, all machines serve the old key, so there is no second cluster."""
    fleet = Fleet(ctx, flags=with_places(4), vote_delay=NEVER)
    members, forwarders = fleet.start(4), fleet.start(3)
    fleet.write("/key")
    old, fleet.token = fleet.token, new_token(ctx, f"http://{fleet.service.address}", 3)

    def restart(machines):
        for machine in machines:
            machine.stop(PATIENCE)
            machine.argv[machine.argv.index(old)] = fleet.token
            ctx.wait_healthy([machine.start()], PATIENCE)
            fleet.expect_keys(["/key"])

    healing(fleet, "off")
    [standby] = fleet.standbys()
    restart(fleet.voters())
    healing(fleet, "on")
    fleet.wait_for_token(members)
    restart([*forwarders, standby])
