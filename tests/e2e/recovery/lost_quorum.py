"""`quorate recover`, the machines that follow it, and the slips of an operator that must not cost any data."""

import re
import shlex
import shutil

from support.checking import BRIDGE, check, expect, expect_equal
from support.cluster_secret import FILE, ListFleet
from support.fleet import NEVER, Fleet, SecretFleet, names, probe, secret_file, wait_for, wait_for_log, wait_for_reserve, wipe
from support.hosts import Hosts
from support.lost_quorum import (
    ASIDE,
    FAST,
    KEY,
    LOCK,
    cut_off,
    expect_keys,
    expect_nobody_follows,
    expect_refused,
    expect_side,
    granting_no_lock,
    moved_aside,
    named_survivor,
    reconnect,
    recover,
    status,
    wait_for_split,
    wait_for_status,
    write,
)
from support.operating import PATIENCE, Client, answer_on_terminal, endpoints, quorate, start_restored

FLAG = "-force-new-cluster"
HAS_LEADER = "has a leader"


def expect_followed(fleet, survivor, keys):
    """All machines that run are one healthy cluster, and all but the survivor have kept their old data."""
    machines = fleet.running
    fleet.wait_for_members(machines)
    fleet.wait_for_voters()
    expect_keys(machines, keys)
    wait_for_status(fleet.ctx, machines[0], "The cluster is healthy")
    expect_equal(moved_aside(machines), [f"{name}/{ASIDE}" for name in names(machines) if name != survivor.name], "the old data")


def five_machines(fleet):
    """Returns three voters, and two standbys."""
    voters, standbys = fleet.found(3), fleet.start(2)
    fleet.write(KEY)
    expect_keys(fleet.running, [KEY])
    return voters, standbys


def recover_fleet(fleet, lost, keys):
    """Does what the status says. Then the lost voters boot together. Returns the survivor."""
    ctx, left = fleet.ctx, fleet.running
    survivor = named_survivor(ctx, left)
    for other in left:
        if other is not survivor:
            expect_refused(ctx, other, f"{survivor.name} has the newest log")
    code, printed = answer_on_terminal(ctx, [ctx.programs["quorate"], "recover", survivor.data], "yes\n")
    expect_equal(code, 0, f"the exit code of the recovery ({printed})")
    missing = re.search("Missing members: (.*)", printed)[1]
    expect_equal(sorted(re.findall(r"(n\d) \(", missing)), names(lost), "the missing members")
    expect_followed(fleet, survivor, keys)

    with granting_no_lock(ctx, survivor, lost):
        for machine in lost:
            fleet.switch_on(machine)
        expect_followed(fleet, survivor, keys)
    for machine in (survivor, lost[0]):
        expect_refused(ctx, machine, HAS_LEADER)
    fleet.wait_for_members(fleet.machines)
    return survivor


@check("recover-with-a-token", timeout=400, modes=("users", "plain"), needs=[BRIDGE])
def with_a_token(ctx):
    """The lost voters have acknowledged a write that no other machine has."""
    fleet = SecretFleet(ctx, flags=FAST, vote_delay=NEVER)
    (_, *lost), _ = five_machines(fleet)
    cut_off(fleet, lost)
    write(lost[0], "/lost")
    for machine in lost:
        fleet.switch_off(machine, kills=True)
    reconnect(fleet, lost)
    survivor = recover_fleet(fleet, lost, [KEY])

    expect_side(lost, KEY, "/lost")
    wait_for_log(lost[:1], "that the recovered cluster lacks")
    notes = dict(re.findall(r"Note: on (\w+), .*`(quorate backup .*)`", status(ctx, survivor)))
    expect_equal(sorted(notes), names(lost), "the machines with writes that the cluster lacks")
    file = ctx.dir / "saved.gz"
    quorate(ctx, *shlex.split(notes[lost[0].name].replace("FILE", str(file)))[1:])
    expect_keys([start_restored(ctx, file)], [KEY, "/lost"])
    for machine in lost:
        shutil.rmtree(machine.data / ASIDE)
    wait_for(lambda: ASIDE not in status(ctx, survivor), "the notes end with their directories")


@check("recover-with-a-list", timeout=400, needs=[BRIDGE], slow=True)
def with_a_list(ctx):
    """A standby has the newest log, so all machines of the list begin again without data."""
    listed = ",".join(f"n{number}=http://{Hosts.address(number)}:{SecretFleet.PEER_PORT}" for number in (1, 2, 3))
    fleet = SecretFleet(ctx, flags=FAST, discovery=("-initial-cluster", listed), vote_delay=NEVER)
    (behind, *lost), standbys = five_machines(fleet)
    cut_off(fleet, [behind])
    write(lost[0], "/late")
    expect_keys(standbys, ["/late"])
    for machine in lost:
        fleet.switch_off(machine, kills=True)
    reconnect(fleet, [behind])
    wait_for_status(ctx, behind, "`quorate recover .*` on n[45]")
    survivor = recover_fleet(fleet, lost, [KEY, "/late"])
    expect(survivor in standbys, f"the survivor is {survivor.name}")


def expect_no_right(ctx, member):
    """Another user may read the data directory, but not write it."""
    program = ctx.dir / "quorate"
    shutil.copy(ctx.programs["quorate"], program)
    expect_equal(ctx.run("chmod", "-R", "o+rX", ctx.dir).returncode, 0, "the exit code of chmod")
    # The directories above may be closed to that user.
    as_nobody = ("env", "--chdir", ctx.dir, "setpriv", "--reuid=nobody", "--regid=nogroup", "--clear-groups")
    done = ctx.run(*as_nobody, "./quorate", "recover", member.data.name, "--yes")
    expect(done.returncode == 1 and "Permission denied" in done.stderr, f"another user gets {done.returncode}: {done.stderr}")


@check("recover-without-healing", timeout=300)
def without_healing(ctx):
    """Each refusal changes nothing. After the recovery, another member stops with the remedy."""
    survivor, behind, *lost = members = ctx.static_cluster(5, extra=FAST)
    expect_refused(ctx, survivor, HAS_LEADER)
    behind.kill()
    quorate(ctx, "recover", behind.data, "--yes", "--timeout", "1s", code=1, says="no daemon answers")
    write(survivor, KEY)
    for member in lost:
        member.kill()
    # As long as it leads, the survivor would pass its entries on.
    named_survivor(ctx, [survivor])
    behind.start()
    wait_for_status(ctx, behind, f"`quorate recover {survivor.data}` on {survivor.name}")
    expect(named_survivor(ctx, members) is survivor, "the members name different survivors")

    quorate(ctx, "recover", survivor.data, code=1, says="there is no terminal")
    quorate(ctx, "recover", "--data-dir", survivor.data, code=1, says="there is no terminal")
    command = [ctx.programs["quorate"], "recover", survivor.data]
    expect_equal(answer_on_terminal(ctx, command, "no\n")[0], 1, "the exit code after a no")
    expect_no_right(ctx, survivor)
    # The operator hesitates, and meanwhile the quorum returns.
    code, printed = answer_on_terminal(ctx, command, "yes\n", lambda: write(lost[0].start(), "/returned"))
    expect(code == 1 and HAS_LEADER in printed, f"a late confirmation exits with {code}: {printed}")
    expect_equal(len(ctx.http("GET", f"{survivor.url}/v2/members").json["members"]), 5, "the number of members")

    behind.kill()
    lost[0].kill()
    named_survivor(ctx, [survivor])
    recover(ctx, survivor, "--small-revisions")
    expect(10**6 < Client(survivor).put("/small", "v") < 2**31, "the revision has not made a small step")
    for _ in range(2):
        code = behind.start().wait_for_exit(PATIENCE)
        remedy = f"recovered the cluster from {survivor.name}.*move its data directory away.*member add"
        expect(code == 2 and re.search(remedy, behind.output()), f"{behind.name} exits with {code}: {behind.output()[-500:]}")
    expect_equal(moved_aside(members), [], "the data that was moved aside")
    quorate(ctx, "check", behind.data)
    expect_keys([survivor], [KEY])


@check("recover-before-an-election")
def before_an_election(ctx):
    """Two of three voters have started, and have not campaigned yet."""
    members = ctx.static_cluster()
    for member in members:
        member.kill()
    for member in members[:2]:
        member.argv += ["-heartbeat-interval", 5000, "-election-timeout", 50_000]
        member.start()
    for member in members[:2]:
        wait_for(lambda m=member: probe(m, "/v2/stats/self")[0] == 200, f"{member.name} runs")
    expect_refused(ctx, members[0], "the members that answer are a quorum")


@check("recover-on-the-wrong-side", timeout=400, needs=[BRIDGE])
def on_the_wrong_side(ctx):
    """The missing voters were only cut off. Both clusters go on until the operator chooses one."""
    fleet = SecretFleet(ctx, flags=FAST, vote_delay=NEVER)
    alone, *old = machines = fleet.found(3)
    cut_off(fleet, [alone])
    write(old[0], "/old")
    recover(ctx, named_survivor(ctx, [alone]))
    write(alone, "/new")

    def expect_two_clusters():
        wait_for_split(machines)
        expect_side(old, "/old", "/new")
        expect_side([alone], "/new", "/old")
        expect_equal(moved_aside(machines), [], "the data that was moved aside")

    reconnect(fleet, [alone])
    expect_two_clusters()
    # Without its leader, the other old voter is in the same state as one that should follow.
    leader = ctx.leader(old, PATIENCE)
    fleet.switch_off(leader, kills=True)
    expect_nobody_follows(fleet.running)
    fleet.switch_on(leader)
    expect_two_clusters()
    for machine in machines:
        machine.kill()
    for machine in machines:
        machine.start()
    expect_two_clusters()

    wipe(alone).start()
    expect_keys(fleet.running, ["/old"])
    wait_for_status(ctx, alone, "The cluster is healthy")


@check("recover-beside-a-frozen-leader", timeout=300, slow=True)
def frozen_leader(ctx):
    """The lost leader wakes up, and still believes that it leads. All logs have directories of their own."""
    fleet = Fleet(ctx, flags=(*FAST, "-cluster-secret-file", secret_file(ctx), "-wal-dir", "{data}.log"), vote_delay=NEVER)
    machines = fleet.found(3)
    fleet.write(KEY)
    expect_keys(fleet.running, [KEY])
    frozen = fleet.leader()
    survivor, dead = (machine for machine in machines if machine is not frozen)
    dead.kill()
    fleet.pause(frozen)
    recover(ctx, named_survivor(ctx, [survivor]))
    with granting_no_lock(ctx, survivor, [frozen]):
        fleet.resume(frozen)
        fleet.wait_for_members([survivor, frozen])
    dead.start()
    expect_followed(fleet, survivor, [KEY])

    file = ctx.dir / "old.gz"
    quorate(ctx, "backup", "--data-dir", frozen.data / ASIDE, "--out", file)
    expect_keys([start_restored(ctx, file)], [KEY])
    frozen.kill()
    expect_keys([frozen.start()], [KEY, LOCK])


@check("recover-a-copy", timeout=300)
def rehearsal(ctx):
    """An operator rehearses with a copy at another address, but with the same token and secret, while the fleet is off."""
    fleet = Fleet(ctx, flags=(*FAST, "-cluster-secret-file", secret_file(ctx)), vote_delay=NEVER)
    original, first, second = machines = fleet.found(3)
    fleet.write(KEY)
    expect_keys(fleet.running, [KEY])
    for machine in machines:
        machine.kill()
    copy = ctx.member(original.name, "-name", original.name, *ctx.urls(), *fleet.flags)
    shutil.copytree(original.data, copy.data)
    recover(ctx, named_survivor(ctx, [copy.start()]))
    write(copy, "/rehearsed")

    wait_for_status(ctx, first.start(), "there is no leader")
    expect_nobody_follows([first])
    expect_side([second.start(), original.start(), first], KEY, "/rehearsed")
    wait_for_split([copy])
    expect_nobody_follows([*machines, copy])


@check("recover-with-the-flag", timeout=300)
def with_the_flag(ctx):
    """Nobody follows the flag of etcd. It then stays in the settings."""
    fleet = Fleet(ctx, flags=FAST, vote_delay=NEVER)
    survivor, *old = machines = fleet.found(3)
    for machine in machines:
        machine.kill()
    survivor.argv.append(FLAG)
    write(survivor.start(), "/new")
    wait_for_log([old[0].start()], "it was removed from the cluster")
    expect_nobody_follows(old[:1])
    old[0].kill()
    for machine in old:
        machine.start()
    wait_for_split(machines)
    expect_nobody_follows(machines)

    for machine in old:
        wipe(machine)
    for machine in old:
        machine.start()
    fleet.wait_for_voters()
    members = fleet.listed()
    survivor.stop(PATIENCE)
    write(survivor.start(), "/after")
    wait_for_log([survivor], "so it removes no member")
    expect_keys(fleet.running, ["/new", "/after"])
    expect_equal(fleet.listed(), members, "the members after a restart with the flag")
    wait_for_status(ctx, old[0], f"still has {FLAG}")
    survivor.stop(PATIENCE)
    survivor.argv.remove(FLAG)
    wait_for_status(ctx, survivor.start(), "The cluster is healthy")


@check("recover-nothing-from-an-empty-cluster", timeout=300)
def empty_second_cluster(ctx):
    """The machine of a list founds an empty cluster, which gets a longer log and a higher term than the one with the data."""
    env = {FILE: secret_file(ctx)}
    fleet = ListFleet(ctx, 1, env, flags=(*FAST, "-cluster-remove-delay", 3, "-snapshot-count", 20))
    [founder] = fleet.machines
    write(founder.start(), KEY)
    heirs = fleet.start(2, env=env)
    wait_for_reserve(fleet, 0, 2)
    founder.stop(PATIENCE)
    fleet.wait_for_members(heirs)
    [voter], [standby] = fleet.voters(), fleet.standbys()
    position = ctx.put(voter, KEY, "v").headers
    expect_keys(fleet.running, [KEY])
    for machine in heirs:
        machine.kill()

    write(wipe(founder).start(), "/empty")
    while int(ctx.put(founder, "/empty", "v").headers["X-Raft-Index"]) < int(position["X-Raft-Index"]) + 100:
        pass
    while int(ctx.put(founder, "/empty", "v").headers["X-Raft-Term"]) <= int(position["X-Raft-Term"]):
        founder.stop(PATIENCE)
        write(founder.start(), "/empty")

    wait_for_split([standby.start(), founder])
    expect_side([voter.start(), standby], KEY, "/empty")
    wait_for_split([voter, founder])
    expect_side([founder], "/empty", KEY)
    expect_equal(moved_aside(fleet.machines), [], "the data that was moved aside")


@check("upgrade-with-a-recovery", timeout=400, slow=True, older=True)
def before_the_finish(ctx):
    """The quorum is lost in the middle of an upgrade. After the recovery, the previous release can still be put back."""
    old, new = ctx.programs["older"], ctx.programs["quorate"]
    fleet = Fleet(ctx, flags=(*FAST, "-cluster-secret-file", secret_file(ctx)), vote_delay=NEVER)
    (_, *lost), [standby] = fleet.start(3, program=old), fleet.start(1, program=old)
    fleet.write(KEY)

    def install(program, machines):
        for machine in machines:
            machine.kill()
            machine.argv[0] = program
            ctx.wait_healthy([machine.start()], PATIENCE)

    install(new, fleet.machines[:3])
    for machine in lost:
        machine.kill()
    wait_for_status(ctx, fleet.machines[0], "there is no quorum")
    survivor = named_survivor(ctx, [standby, fleet.machines[0]])
    recover(ctx, survivor)
    for machine in lost:
        machine.start()
    expect_followed(fleet, survivor, [KEY])

    for program in (old, new):
        install(program, fleet.machines)
        fleet.write("/again")
        expect_keys(fleet.running, [KEY])
    wait_for(lambda: ctx.run(new, "ctl", *endpoints([survivor]), "upgrade", "finish").returncode == 0, "the upgrade is finished")
    fleet.write("/finished")
    expect_followed(fleet, survivor, [KEY, "/finished"])
