"""The days after `quorate recover`: machines come and go, and lost voters return at any time."""

import contextlib
import os
import shutil
import time

from support.checking import BRIDGE, check, expect, expect_equal
from support.cluster import request
from support.driver import Loop, expect_alive
from support.fleet import NEVER, Fleet, SecretFleet, answering_name, healing, names, secret_file, wait_for, wait_for_log, wipe
from support.hosts import Hosts
from support.lost_quorum import (
    ASIDE,
    FAST,
    KEY,
    cut_off,
    expect_keys,
    expect_nobody_follows,
    expect_refused,
    expect_side,
    granting_no_lock,
    moved_aside,
    named_survivor,
    read,
    reconnect,
    recover,
    status,
    wait_for_split,
    wait_for_status,
    write,
)
from support.manual import blocks
from support.operating import PATIENCE, endpoints, quorate

FORWARDS = "forwarding clients to its members"


def fleet_of(ctx, further, *flags, **options):
    """Returns a fleet in the recommended set-up, whose first three machines vote."""
    fleet = SecretFleet(ctx, flags=(*FAST, *flags), vote_delay=NEVER, **options)
    fleet.found(3)
    fleet.start(further)
    fleet.write(KEY)
    expect_keys(fleet.running, [KEY])
    return fleet


def lose(fleet, lost):
    """Returns the member that the status then names."""
    for machine in lost:
        fleet.switch_off(machine, kills=True)
    return named_survivor(fleet.ctx, fleet.running)


def expect_to_follow(fleet, lost):
    """The lost voters boot together, and grant no lock before they serve the recovered cluster."""
    write(fleet.running[0], "/recovered")
    with granting_no_lock(fleet.ctx, fleet.running[0], lost):
        for machine in lost:
            fleet.switch_on(machine)
        expect_keys(lost, [KEY, "/recovered"])
    expect_equal(moved_aside(lost), [f"{name}/{ASIDE}" for name in names(lost)], "the old data")


@check("recovered-member-replaced", timeout=400, needs=[BRIDGE], slow=True)
def replaced(ctx):
    """The lost voters reach only a machine that was installed after the recovered member had gone."""
    fleet = fleet_of(ctx, 1)
    lost = fleet.machines[:2]
    survivor = lose(fleet, lost)
    [other] = [machine for machine in fleet.running if machine is not survivor]
    recover(ctx, survivor)
    fleet.start(3)
    fleet.wait_for_members(fleet.running)
    for machine in (survivor, other):
        fleet.switch_off(machine, kills=False)
        fleet.wait_for_voters()
    ctx.wait_healthy([fleet.switch_on(wipe(other))], PATIENCE)
    # It can be healthy a moment before its first survey has brought the proof.
    wait_for((other.data / "member/notes/recoveries").exists, "the proof is on its disk")
    other.kill()
    cut_off(fleet, [other, *lost])
    other.start()
    wait_for(lambda: answering_name(other), f"{other.name} runs")
    for machine in lost:
        fleet.switch_on(machine)
    wait_for(lambda: len(moved_aside(lost)) == len(lost), "the lost voters follow")
    reconnect(fleet, [other, *lost])
    fleet.write("/recovered")
    expect_keys(fleet.running, [KEY, "/recovered"])


@check("recovered-member-restarts", timeout=400, needs=[BRIDGE])
def restarts(ctx):
    fleet = fleet_of(ctx, 2)
    lost = fleet.machines[:2]
    survivor = lose(fleet, lost)
    recover(ctx, survivor)
    fleet.wait_for_members(fleet.running)
    fleet.wait_for_voters()
    fleet.switch_off(survivor, kills=True)
    expect_to_follow(fleet, lost)
    wait_for_status(ctx, fleet.switch_on(survivor), "The cluster is healthy")


@check("recovered-cluster-at-other-addresses", timeout=400, needs=[BRIDGE], slow=True)
def other_addresses(ctx):
    """A lost voter does not follow a cluster that it finds only at the token, but offers no second recovery either."""
    fleet = fleet_of(ctx, 0)
    lost = fleet.machines[:2]
    survivor = lose(fleet, lost)
    recover(ctx, survivor)
    heirs = fleet.start(3)
    fleet.switch_off(survivor, kills=False)
    fleet.wait_for_voters()

    wait_for_status(ctx, fleet.switch_on(lost[0]), "the cluster runs without this member")
    expect("`quorate recover" not in status(ctx, lost[0]), "the status advises a recovery")
    expect_refused(ctx, lost[0], "the cluster runs without this member")
    expect_nobody_follows(lost[:1])
    lost[0].kill()
    for machine in lost:
        machine.argv += ["-peers", f"{heirs[0].host}:{fleet.PEER_PORT}"]
    expect_to_follow(fleet, lost)


def limit_rate(fleet, machine, rate):
    done = fleet.ctx.run(*machine.prefix, "tc", "qdisc", "add", "dev", "eth0", "root", "tbf", "rate", rate, "burst", "64k", "latency", "50ms")
    expect_equal(done.returncode, 0, f"the exit code of tc ({done.stderr})")


def fill(ctx, machine, megabytes):
    for number in range(4 * megabytes):
        ctx.put(machine, f"/data/{number}", os.urandom(125_000).hex())


def keeps_services(ctx, machines, megabytes, rate):
    """Each machine renews a key through its own daemon, which needs longer than the TTL to copy the data."""

    def renew(machine):
        with contextlib.suppress(OSError):
            answer = request("PUT", machine.key(f"/live/{machine.name}", prevExist="true"), {"value": "v", "ttl": ttl}, timeout=2)
            expect(answer.status != 404, f"the key of {machine.name} has expired")

    fleet, ttl = fleet_of(ctx, machines - 3), 10
    lost, left = fleet.machines[:2], fleet.machines[2:]
    fill(ctx, lost[0], megabytes)
    for key in ("/dead", *(f"/live/{machine.name}" for machine in left)):
        expect_equal(request("PUT", lost[0].key(key), {"value": "v", "ttl": ttl}).status, 201, f"the status for {key}")
    loops = [Loop(ctx, f"renew-{machine.name}", 1, lambda m=machine: renew(m)) for machine in left]
    survivor = lose(fleet, lost)
    limit_rate(fleet, survivor, rate)
    recover(ctx, survivor)
    began = time.monotonic()
    fleet.wait_for_members(left)
    expect_keys(left, [KEY])
    expect(time.monotonic() - began > ttl, "the machines have returned within the TTL")
    wait_for(lambda: read(survivor, "/dead") == 404, "the dead service expires")
    expect_alive(loops)
    expect_keys([survivor], [f"/live/{machine.name}" for machine in left])


@check("recovered-cluster-keeps-services", timeout=400, needs=[BRIDGE])
def few_services(ctx):
    keeps_services(ctx, machines=5, megabytes=4, rate="5mbit")


@check("recovered-cluster-keeps-services-with-30-mb", timeout=400, needs=[BRIDGE], slow=True)
def many_services(ctx):
    keeps_services(ctx, machines=8, megabytes=30, rate="100mbit")


@check("recovered-cluster-is-full", timeout=400, needs=[BRIDGE])
def full(ctx):
    """Forwarders take the free places, while two voters are cut off, each alone."""
    fleet = fleet_of(ctx, 1, "-cluster-max-members", 4)
    lost, members = fleet.machines[:2], fleet.machines[2:]
    for forwarder in fleet.start(2):
        wait_for_log([forwarder], FORWARDS)
    for machine in lost:
        cut_off(fleet, [machine])
    survivor = named_survivor(ctx, members)
    recover(ctx, survivor)
    fleet.wait_for_members(fleet.machines[2:])
    fleet.wait_for_voters()
    write(survivor, "/recovered")
    reconnect(fleet, lost)
    expect_keys(lost, ["/recovered"])
    for machine in lost:
        wait_for_log([machine], FORWARDS)
        expect((machine.data / ASIDE / "member/notes/followed").exists(), f"{machine.name} has not finished following")

    fleet.switch_off(survivor, kills=False)
    for machine in lost:
        machine.kill()
    expect_keys([machine.start() for machine in lost], [KEY, "/recovered"])


@check("recovered-standby-calls-its-list", timeout=400, needs=[BRIDGE])
def calls_its_list(ctx):
    """All machines of the list are installed again, and boot together."""
    listed = ",".join(f"n{number}=http://{Hosts.address(number)}:{SecretFleet.PEER_PORT}" for number in (1, 2, 3))
    fleet = fleet_of(ctx, 1, discovery=("-initial-cluster", listed))
    lost = fleet.machines[:3]
    survivor = lose(fleet, lost)
    plan = recover(ctx, survivor)
    expect(f"ETCD_PEERS=http://{survivor.host}" in plan, f"the plan is {plan}")
    for machine in lost:
        fleet.switch_on(wipe(machine))
    expect_keys(lost, [KEY])
    fleet.wait_for_members(fleet.machines)


@check("recovered-cluster-is-closed", timeout=400, needs=[BRIDGE], slow=True)
def closed(ctx):
    """The other survivor is refused. The recovered member is lost meanwhile, so that one goes back to its old data."""
    fleet = fleet_of(ctx, 2)
    healing(fleet, "--newcomers", "closed")
    fleet.write("/closed")
    expect_keys(fleet.running, ["/closed"])
    survivor = lose(fleet, fleet.machines[:2])
    others = [machine for machine in fleet.running if machine is not survivor]
    recover(ctx, survivor)
    for machine in others:
        machine.wait_for_exit(PATIENCE)
    fleet.switch_off(survivor, kills=True)
    survivor = go_back(ctx, others)

    plan = recover(ctx, survivor)
    expect("`quorate healing --newcomers guarded`" in plan, f"the plan is {plan}")
    [other] = [machine for machine in others if machine is not survivor]
    other.wait_for_exit(PATIENCE)
    healing(fleet, "--newcomers", "guarded")
    expect_keys([other.start()], [KEY])


def go_back(ctx, machines, without_old_data=()):
    """Follows the manual after the recovered member is lost. Returns the next survivor."""
    for machine in machines:
        wait_for(lambda m=machine: ASIDE in ctx.run(ctx.programs["quorate"], "recover", m.data).stderr, "the way back is named")
    for machine in machines:
        machine.kill()
        [commands] = blocks("If the recovered member is lost")
        done = ctx.run("bash", "-ec", commands.replace("/var/lib/quorate", str(machine.data)))
        expect_equal(done.returncode, 0, f"the exit code of the manual's commands ({done.stderr})")
    for machine in without_old_data:
        machine.kill()
        (machine.data / "member/notes/superseded").unlink(missing_ok=True)
        machine.argv += ["-peers", ",".join(f"{other.host}:{other.peer_port}" for other in machines)]
        machine.start()
    return named_survivor(ctx, [machine.start() for machine in machines])


@check("recovered-member-dies-early", timeout=400, needs=[BRIDGE], slow=True)
def dies_early(ctx):
    """It has admitted the other machines, but they have not got its data."""
    fleet = fleet_of(ctx, 2)
    fill(ctx, fleet.machines[0], 4)
    survivor = lose(fleet, fleet.machines[:2])
    others = [machine for machine in fleet.running if machine is not survivor]
    limit_rate(fleet, survivor, "1mbit")
    recover(ctx, survivor)
    wait_for(lambda: all((machine.data / ASIDE / "member/notes/followed").exists() for machine in others), "the others are admitted")
    fleet.switch_off(survivor, kills=True)
    wait_for_status(ctx, others[0], "If the recovered member is lost")
    recover(ctx, go_back(ctx, others))
    expect_keys(others, [KEY])


@check("recovered-member-dies-beside-an-empty-machine", timeout=400, needs=[BRIDGE], slow=True)
def dies_beside_an_empty_machine(ctx):
    """The empty machine has got the proof of the recovery, but none of its data."""
    listed = ",".join(f"n{number}=http://{Hosts.address(number)}:{SecretFleet.PEER_PORT}" for number in (1, 2, 3))
    fleet = fleet_of(ctx, 2, discovery=("-initial-cluster", listed))
    fill(ctx, fleet.machines[0], 4)
    survivor = lose(fleet, fleet.machines[:2])
    others = [machine for machine in fleet.running if machine is not survivor]
    empty = fleet.switch_on(wipe(fleet.machines[0]))
    limit_rate(fleet, survivor, "1mbit")
    recover(ctx, survivor)
    wait_for(lambda: all((machine.data / ASIDE / "member/notes/followed").exists() for machine in others), "the others are admitted")
    wait_for(lambda: (empty.data / "member/notes/recoveries").exists(), "the empty machine has the proof")
    fleet.switch_off(survivor, kills=True)
    wait_for_status(ctx, others[0], "If the recovered member is lost")
    recover(ctx, go_back(ctx, others, without_old_data=[empty]))
    expect_keys([*others, empty], [KEY])
    expect_equal([machine.name for machine in others if (machine.data / "before-recovery-3").exists()], [], "those who went round")


def rehearse(ctx, keeps_url):
    """While the fleet is off, one of its machines starts empty, and the token leads it to a recovered copy."""
    fleet = Fleet(ctx, flags=(*FAST, "-cluster-secret-file", secret_file(ctx)), vote_delay=NEVER)
    original, *voters = fleet.found(3)
    stray = fleet.join()
    fleet.write(KEY)
    expect_keys(fleet.running, [KEY])
    for machine in fleet.machines:
        machine.kill()
    clone = ("-initial-advertise-peer-urls", f"http://{original.host}:{original.peer_port}") if keeps_url else ()
    copy = ctx.member(original.name, "-name", original.name, *ctx.urls(), *fleet.flags, *clone)
    shutil.copytree(original.data, copy.data)
    recover(ctx, named_survivor(ctx, [copy.start()]))
    write(copy, "/rehearsed")
    own_id = ctx.http("GET", f"{copy.url}/v2/stats/self").json["id"]
    quorate(ctx, "ctl", *endpoints([copy]), "member", "update", own_id, f"--peer-urls=http://{copy.host}:{copy.peer_port}")
    fleet.wait_for_token([copy])
    expect_keys([wipe(stray).start()], ["/rehearsed"])

    wait_for_log([voters[0].start()], "does not take it back")
    expect_side([voters[1].start(), voters[0]], KEY, "/rehearsed")
    expect_nobody_follows(voters)


@check("recovered-copy-has-a-real-machine", timeout=300, slow=True)
def rehearsal(ctx):
    rehearse(ctx, keeps_url=False)


@check("recovered-clone-has-a-real-machine", timeout=300, slow=True)
def rehearsal_on_a_clone(ctx):
    """The copy still advertises the peer URL of its original."""
    rehearse(ctx, keeps_url=True)


@check("recovered-and-old-cluster-admit-nobody", timeout=400, needs=[BRIDGE], slow=True)
def split(ctx):
    """During SPLIT, a forwarder stays healthy, and new machines wait."""
    fleet = fleet_of(ctx, 1, "-cluster-max-members", 4)
    alone, *old = fleet.machines
    forwarder = fleet.join("-listen-metrics-urls", "http://0.0.0.0:2381")
    cut_off(fleet, [alone])
    write(old[0], "/old")
    recover(ctx, named_survivor(ctx, [alone]))
    expect_keys([forwarder], ["/old"])
    reconnect(fleet, [alone])
    wait_for_split([alone, *old[:2]])

    health = f"http://{forwarder.host}:2381/health"
    newcomers = [fleet.create().start() for _ in range(3)]
    for machine in newcomers:
        wait_for_log([machine], "it has the alarm SPLIT")
    for _ in range(15):
        expect_equal(request("GET", health).status, 200, "the health of the forwarder")
        time.sleep(1)
    joined = [machine.name for machine in newcomers if answering_name(machine)]
    expect_equal(joined, [], "the machines that have joined")
    # The cluster is full, so the machines serve only when a standby has the vote of the emptied member.
    quorate(ctx, "healing", *endpoints(old[:1]), "--vote-delay", "5s")
    expect_keys([wipe(alone).start(), *newcomers], ["/old"])
