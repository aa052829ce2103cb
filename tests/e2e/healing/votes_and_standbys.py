"""Self-healing: votes move to living machines, dead standbys are dropped, and the operator stays in charge."""

import shutil
import time

from support import gateway, replacements
from support.checking import check, expect, expect_equal
from support.cluster import can_write, free_port
from support.fleet import NEVER, VOTE_DELAY, Fleet, answering_name, healing, names, wait_for, wait_for_log, wait_for_reserve, wipe
from support.membership import expect_ends_as_removed
from support.operating import PATIENCE, endpoints

AWAITED = "there is no quorum: waiting for these voters"


def change_members(fleet, *arguments):
    """Runs `quorate ctl member`. The cluster refuses some changes while a busy machine delays a member."""

    def attempt():
        done = fleet.ctx.run(fleet.ctx.programs["quorate"], "ctl", *endpoints([fleet.leader()]), "member", *arguments)
        return done.returncode == 0 and done.stdout

    return wait_for(attempt, f"member {' '.join(arguments)} succeeds")


def expect_voters_stay(fleet):
    before, end = names(fleet.voters()), time.monotonic() + 2 * VOTE_DELAY
    while time.monotonic() < end:
        time.sleep(0.5)
        expect_equal(names(fleet.voters()), before, "the voters")


@check("healing-voters-die", timeout=300)
def voters_die(ctx):
    """Two voters die one after the other, and standbys get their votes. Without a standby, a dead voter keeps its vote."""
    fleet = Fleet(ctx)
    fleet.start(5)
    fleet.write("/before")
    wait_for_reserve(fleet, 1, 2)

    fleet.leader().kill()
    voters = fleet.wait_for_voters()
    wait_for_log(fleet.running, "a voter became a standby, because it was silent")
    wait_for_log(fleet.running, "a standby got a vote, because")
    fleet.write("/between")
    silent = next(voter for voter in voters if voter is not fleet.leader())
    fleet.pause(silent)
    fleet.wait_for_voters()
    fleet.write("/after")
    fleet.expect_keys(["/before", "/between", "/after"])
    wait_for_reserve(fleet, 1, 0)

    third = next(voter for voter in fleet.running if voter is not fleet.leader())
    third.kill()
    wait_for_reserve(fleet, 0, 0)
    expect_voters_stay(fleet)
    expect(third in fleet.voters(), "the number of voters has fallen")

    # The silent machine does not know that it has lost its vote.
    fleet.resume(silent)
    fleet.wait_for_voters()
    wait_for_reserve(fleet, 1, 0)
    healing(fleet, "--vote-delay", f"{NEVER}s")
    ctx.wait_healthy([third.start()], PATIENCE)
    wait_for_reserve(fleet, 1, 1)
    expect_equal(names(fleet.standbys()), [third.name], "the standbys after a former voter has returned")


@check("healing-switched-off", timeout=300)
def switched_off(ctx):
    """A fleet starts again without its discovery service, and its first machines name the voters that they wait for."""
    fleet = Fleet(ctx, vote_delay=NEVER)
    machines = fleet.start(5)
    fleet.write("/first")
    wait_for_reserve(fleet, 1, 2)
    fleet.service.kill()

    # Machine by machine. The vote delay is long, so only the orderly stops move the votes.
    old_voters, heirs = fleet.voters(), fleet.standbys()
    leader = fleet.leader()
    stopped = [leader, *(voter for voter in old_voters if voter is not leader)]
    for machine in stopped[:2]:
        machine.stop(PATIENCE)
        expect_equal(machine.process.returncode, 0, f"the exit code of {machine.name}")
        fleet.wait_for_voters()
    fleet.write("/second")
    for machine in (stopped[2], *heirs):
        machine.stop(PATIENCE)
        expect("stops with its vote" in machine.output(), f"{machine.name} does not say that it keeps its vote")

    # These two were a majority of the founders.
    for machine in stopped[:2]:
        machine.start()

    def names_the_last_voters():
        lines = [line for line in stopped[0].output().splitlines() if AWAITED in line]
        return any(all(f"{voter.name} (" in line for voter in (stopped[2], *heirs)) for line in lines)

    wait_for(names_the_last_voters, f"{stopped[0].name} names the voters that have stopped after it")
    expect(not any(machine.leads() for machine in stopped[:2]), "former voters have elected a leader")
    for machine in (*reversed(heirs), stopped[2]):
        machine.start()
    fleet.expect_keys(["/first", "/second"])
    wait_for_reserve(fleet, 1, 2)

    # All at once.
    order = fleet.standbys() + fleet.voters()
    for machine in machines:
        machine.process.kill()
    for machine in order:
        machine.kill()
        machine.start()
    fleet.write("/third")
    fleet.expect_keys(["/first", "/second", "/third"])


@check("healing-quorum-with-an-unknown-voter", timeout=300)
def unknown_voter(ctx):
    """A voter returns when all members that it knows are dead. It forms a quorum with one that has joined meanwhile."""
    fleet = Fleet(ctx, vote_delay=NEVER)
    stopping, dying, away = fleet.start(3)
    fleet.write("/first")
    fleet.expect_keys(["/first"])
    away.kill()
    # It is not healthy while the dead voter has its vote.
    newcomer = fleet.create().start()
    wait_for(lambda: can_write(newcomer, "/joined"), "the newcomer serves")
    wait_for_reserve(fleet, 0, 1)
    fleet.wait_for_token([newcomer])
    stopping.stop(PATIENCE)
    fleet.wait_for_voters(among=[dying, away, newcomer])
    fleet.write("/second")
    dying.kill()
    away.start()
    fleet.write("/third")
    fleet.expect_keys(["/first", "/second", "/third"])


@check("healing-empty-disks", timeout=300)
def empty_disks(ctx):
    """Founders without data form no empty cluster. A single one joins again, with its old name and address."""
    fleet = Fleet(ctx)
    keeper, *others = founders = fleet.start(3)
    fleet.write("/kept")
    fleet.expect_keys(["/kept"])
    fleet.wait_for_token(founders)

    def expect_no_cluster():
        wait_for(lambda: all("waiting for" in other.output().partition("looking for")[2] for other in others), "they wait")
        time.sleep(2 * VOTE_DELAY)
        for other in others:
            expect(other.alive and not other.healthy() and not can_write(other, "/empty"), f"{other.name} serves without data")

    # After a crash without a quorum, a local read may lack the last writes. They must return with the quorum.
    for key in ("/later", "/last"):
        fleet.write(key)
        fleet.expect_keys([key])
    for machine in founders:
        machine.kill()
    for other in others:
        other.data.rename(f"{other.data}.aside")
        other.start()
    expect_no_cluster()
    keeper.start()
    wait_for_log(others, "it has no quorum without")
    expect_equal(ctx.get(keeper, "/kept", quorum="false").status, 200, "the status of a local read")
    expect(not any(machine.healthy() for machine in founders), "machines without data have given a quorum")

    # One disk is found again. The other machine stays empty, and so is one with a new image.
    found, empty = others
    wipe(found)
    shutil.move(f"{found.data}.aside", found.data)
    found.start()
    ctx.wait_healthy(founders, PATIENCE)
    fleet.expect_keys(["/kept", "/later", "/last"])
    fleet.wait_for_members(founders)
    fleet.wait_for_voters()
    wait_for_log(founders, "another member has its name or address")

    # The same while the cluster runs, and for its leader.
    leader = fleet.leader()
    [old_id] = fleet.ids(leader)
    ctx.wait_healthy([wipe(leader).start()], PATIENCE)
    wait_for(lambda: old_id not in fleet.ids(leader), "the earlier member of the machine is dropped")
    fleet.wait_for_voters()
    fleet.expect_keys(["/kept"], [leader, empty])


@check("healing-dropped-and-removed", timeout=300)
def dropped_and_removed(ctx):
    """A dropped machine returns with its data, also to members that it has never seen. A removed one does not."""
    fleet = Fleet(ctx, size=1, flags=("-cluster-remove-delay", 3))
    founder, away = fleet.join(), fleet.join()
    fleet.write("/first")
    own_id = fleet.ids(away)

    def drop():
        away.kill()
        fleet.wait_for_members(fleet.running)

    def expect_return(*keys):
        ctx.wait_healthy([away.start()], PATIENCE)
        fleet.wait_for_members(fleet.running)
        expect_equal(fleet.ids(away), own_id, "the ID after the return")
        fleet.expect_keys(keys)

    drop()
    wait_for_log([founder], "a standby was dropped, because it was silent for the remove delay")
    fleet.write("/second")
    expect_return("/first", "/second")

    drop()
    heir = fleet.join()
    wait_for_reserve(fleet, 0, 1)
    founder.stop(PATIENCE)
    fleet.wait_for_members([heir])
    fleet.wait_for_token([heir])
    fleet.write("/third")
    expect_return("/first", "/second", "/third")

    # It is off during its removal, so its own directory does not know of that.
    healing(fleet, "--remove-delay", f"{NEVER}s")
    away.kill()
    change_members(fleet, "remove", own_id[0])
    expect_ends_as_removed(away.start())
    fleet.wait_for_members([heir])
    ctx.wait_healthy([wipe(away).start()], PATIENCE)
    fleet.wait_for_members([heir, away])
    expect(fleet.ids(away) != own_id, "a removed ID has returned")


@check("healing-operator", timeout=300)
def operator(ctx):
    """Neither an operator's learner nor a machine that declines gets a vote. Manual changes set the size."""
    fleet = Fleet(ctx)
    founders = fleet.start(3)
    declining = fleet.join("-may-vote=false")
    ports = (free_port(), free_port())
    printed = change_members(fleet, "add", "manual", "--learner", "--peer-urls", f"http://127.0.0.1:{ports[1]}")
    settings = dict(line.replace('"', "").split("=", 1) for line in printed.splitlines() if line.startswith("ETCD_"))
    del settings["ETCD_NAME"], settings["ETCD_INITIAL_ADVERTISE_PEER_URLS"]
    learner = ctx.member("manual", "-name", "manual", *ctx.urls(), ports=ports, env=settings).start()
    fleet.machines.append(learner)
    fleet.write("/key")
    fleet.expect_keys(["/key"])

    dead = next(founder for founder in founders if founder is not fleet.leader())
    dead.kill()
    wait_for_reserve(fleet, 0, 0)
    expect_voters_stay(fleet)
    expect_equal(names(fleet.voters()), names(founders), "the voters")

    # The usual way to replace a machine.
    change_members(fleet, "remove", *fleet.ids(dead))
    expect_equal(fleet.settings()["activeSize"], 3, "the size after a removal")
    change_members(fleet, "promote", *fleet.ids(learner))
    expect_equal(fleet.settings()["activeSize"], 3, "the size after a promotion")
    fleet.wait_for_voters(among=[*founders, learner])

    # A voter that restarts with the flag passes its vote on, and a larger size takes a standby.
    founder = next(founder for founder in founders if founder.alive)
    founder.kill()
    founder.argv.append("-may-vote=false")
    ctx.wait_healthy([founder.start()], PATIENCE)
    fleet.join()
    willing = [machine for machine in fleet.running if machine not in (founder, declining)]
    fleet.wait_for_voters(among=willing)
    healing(fleet, "--size", "1")
    fleet.wait_for_voters(1, among=willing)
    healing(fleet, "--size", "2")
    fleet.wait_for_voters(2, among=willing)


@check("healing-zones", timeout=300)
def zones(ctx):
    """The votes spread over the zones, and a dead voter's vote stays in its zone."""
    fleet = Fleet(ctx)
    in_a = fleet.start(3, "-zone", "a")
    b, c = fleet.join("-zone", "b"), fleet.join("-zone", "c")
    wait_for(lambda: len(voters := fleet.voters()) == 3 and b in voters and c in voters, "one voter in each zone")
    wait_for_log(in_a, "one zone had too many of the votes")
    heir = fleet.join("-zone", "c")
    wait_for_reserve(fleet, 1, 3)
    c.kill()
    wait_for(lambda: len(voters := fleet.voters()) == 3 and b in voters and heir in voters, "one voter in each zone again")


@check("healing-full-cluster", timeout=300)
def full_cluster(ctx):
    """Standbys connect only to voters. A further machine forwards its clients, and takes the place of a dead standby."""
    fleet = Fleet(ctx, size=1, flags=("-cluster-max-members", 3, "-cluster-sync-interval", 1), vote_delay=NEVER)
    voter, standbys = fleet.join(), fleet.start(2)
    further = fleet.join()
    wait_for_log([further], "forwarding clients to its members")
    ctx.put(further, "/v2", "v")
    gateway.put(further, "/v3", "v")
    fleet.expect_keys(["/v2", "/v3"])
    fleet.wait_for_members([voter, *standbys])

    def peers_of(machine):
        lines = ctx.run("ss", "--tcp", "--numeric", "--processes", "--no-header", "state", "established").stdout.splitlines()
        own = [line.split()[3] for line in lines if f"pid={machine.process.pid}," in line]
        return [other.name for other in (voter, *standbys) if f"127.0.0.1:{other.peer_port}" in own]

    # A newcomer asks any member for its place, and that connection ends a little later.
    wait_for(lambda: all(peers_of(standby) == [voter.name] for standby in standbys), "the standbys connect only to the voter")

    dropped_id = fleet.ids(standbys[0])
    standbys[0].kill()
    healing(fleet, "--vote-delay", f"{VOTE_DELAY}s")
    fleet.wait_for_members([voter, standbys[1], further])
    wait_for_log([voter], "it was silent, and the cluster was full")
    fleet.expect_keys(["/v2", "/v3"])
    wait_for(lambda: answering_name(further) == further.name, "the machine serves its clients itself")

    # The dropped machine finds the cluster full too. It keeps its data and its ID until it has a place.
    healing(fleet, "--vote-delay", f"{NEVER}s")
    wait_for_log([standbys[0].start()], "forwarding clients to its members")
    fleet.expect_keys(["/v2", "/v3"], standbys[:1])
    healing(fleet, "--max-members", "4")
    fleet.wait_for_members([voter, *standbys, further])
    expect_equal(fleet.ids(standbys[0]), dropped_id, "the ID after the return")


@check("healing-replacements", timeout=400)
def short_replacements(ctx):
    """A short run of long/replacements.py. The TTL is longer, because other checks run at the same time."""
    ctx.note(replacements.run(ctx, count=4, machines=4, ttl=9))
