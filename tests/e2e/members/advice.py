"""Brings the README's cluster into each condition that `quorate status` knows, follows the advice, and ends healthy.

`recovery/advised_recovery.py` has the conditions without a leader, and `advice_for_rare_faults.py` the rest. No check has the alarm
OUTDATED, which needs a log entry of a later release.
"""

import glob
import re
import shutil
import time

from support.alarms import alarm
from support.checking import FLEET, check, expect, expect_equal
from support.cluster import can_write, request
from support.disks import HANGS, FaultyDisk, fill, free_disk, give_own_disk
from support.fleet import new_secret, new_token, probe, wait_for, wipe
from support.lost_quorum import write
from support.operating import PATIENCE
from support.programs import start
from support.readme_fleet import KEY, ReadmeFleet, expect_row
from support.threads import frozen_core

FIREWALL = "peer port in both|[Oo]pen the peer port|firewall"
# It opens watches until it is killed. The end of its namespace ends them.
LEAK = "while sleep 0.5; do curl --silent 'http://127.0.0.1:4001/v2/keys/k?wait=true' & done"


def restart(machine):
    machine.stop(PATIENCE)
    return machine.start()


def use_token(machine, token):
    machine.argv[machine.argv.index("-discovery") + 1] = token
    return machine


def expect_missing_at_once(fleet, victim, witness):
    """The first status after a power cut counts on nothing that it has not seen."""
    fleet.cut_power(victim)
    printed = fleet.status(witness)
    expect_row(printed, victim, r"(silent|down.*) \(voter\)")
    expect("Voters: 3 of 3 wanted, 1 not answering." in printed, f"the voters are not counted:\n{printed}")
    expect(not re.search(f"failure of [1-9]|is connected|is healthy|{FIREWALL}", printed), f"the status claims too much:\n{printed}")


@check("advice-after-a-power-cut", timeout=300, modes=FLEET)
def power_cut(ctx):
    fleet = ReadmeFleet(ctx)
    leader, victim, witness = machines = fleet.form([fleet.create("-zone", f"zone-n{number}") for number in (1, 2, 3)])
    printed = fleet.status(witness)
    for machine in machines:
        expect_row(printed, machine, "(leader|follower)", f"{machine.host}:7001", f"zone-{machine.name}")

    began = time.monotonic()
    expect_missing_at_once(fleet, victim, witness)
    fleet.advice(witness, f"{victim.name} .* is down", "^Start it, or")
    seconds = int(wait_for(lambda: re.search(r"down for (\d+)s", fleet.status(witness)), "the status says since when")[1])
    passed = time.monotonic() - began
    expect(passed / 2 - 3 < seconds < passed + 1, f"it has been down for {passed:.0f} s, not for {seconds}")
    fleet.switch_on(victim)
    fleet.expect_healthy()

    expect_missing_at_once(fleet, leader, witness)
    fleet.switch_on(leader)
    fleet.expect_healthy()


@check("advice-replaces-machines", timeout=400, modes=FLEET, slow=True)
def replacements(ctx):
    fleet = ReadmeFleet(ctx)
    witness, first, second = fleet.form()
    fleet.type(witness, "quorate healing --vote-delay 15s")
    fleet.cut_power(first)
    fleet.advice(witness, f"{first.name} .* is down", "start a new machine with the token")
    newcomer = fleet.create().start()
    fleet.advice(witness, f"{first.name} .* is down", "^Wait: unless it returns, a standby gets its vote")
    fleet.advice(newcomer, f"^{newcomer.name}: ", "^Wait, and stop no other machine")
    fleet.expect_healthy()
    expect_row(fleet.status(witness), first, r"down for .* \(standby\)")

    expect("raise --max-members" in fleet.type(witness, "quorate healing --size 20"), "an impossible size causes no warning")
    fleet.type(witness, "quorate healing --size 5")
    wait_for(lambda: "Voters: 3 of 5 wanted. Start more machines." in fleet.status(witness), "the status asks for more machines")
    fleet.start(2)
    fleet.expect_healthy(voters=5)

    fleet.type(witness, "quorate healing off")
    fleet.cut_power(second)
    fleet.advice(witness, f"{second.name} .* is down", "^Start it, or check its network")
    fleet.switch_on(second)
    fleet.type(witness, "quorate healing on")
    fleet.expect_healthy(voters=5)


@check("advice-for-firewalls", timeout=400, modes=FLEET, slow=True)
def firewalls(ctx):
    fleet = ReadmeFleet(ctx)
    leader, one, other = fleet.form()
    fleet.type(leader, "quorate healing --vote-delay 1h")

    # The leader still reaches both. It alone can tell that from a failure.
    fleet.hosts.drop(fleet.number(other), "blocked", f"ip saddr {one.host} tcp dport 7001")
    fleet.advice(one, f"{other.name} .* does not answer", f"If this lasts, run it on {leader.name}")
    fleet.advice(leader, f"{one.name} cannot connect to {other.name}", "^Open the peer port in both directions")
    fleet.unblock(other)
    fleet.expect_healthy()

    fleet.block(other, fleet.PEER_PORT)
    fleet.advice(restart(other), "there is no leader", f"^Open the peer port of {other.name}")
    fleet.unblock(other)
    fleet.expect_healthy()

    late = fleet.create()
    fleet.block(late, fleet.PEER_PORT)
    late.start()
    fleet.advice(leader, "was admitted, but is not reachable", "or open its peer port")
    fleet.unblock(late)
    fleet.expect_healthy()


@check("advice-for-another-secret", timeout=300, modes=FLEET, slow=True)
def another_secret(ctx):
    fleet = ReadmeFleet(ctx)
    leader, machine, _ = fleet.form()
    file = machine.data.with_name("secret")
    file.write_text(new_secret(ctx))
    remedy = "Correct the file, and restart its daemon"
    fleet.advice(restart(machine), "there is no leader.*another cluster secret", remedy)
    fleet.advice(leader, f"{machine.name} .* runs, but is cut off", remedy)
    file.write_text(fleet.secret)
    restart(machine)
    fleet.expect_healthy()


@check("advice-for-alarms", timeout=400, modes=FLEET, slow=True)
def alarms(ctx):
    fleet = ReadmeFleet(ctx)
    leader, follower, _ = fleet.form([fleet.create("-quota-backend-bytes", 100_000) for _ in range(3)])
    alarm(leader, "ACTIVATE", "NOSPACE")
    fleet.type(follower, fleet.advice(follower, "alarm RAISED", "Run `(.*)`")[1])
    fleet.expect_healthy()

    ctx.put(leader, "/large", "x" * 200_000)
    fleet.advice(follower, "alarm QUOTA", "^Delete keys")
    fleet.type(follower, "quorate ctl del /large")
    fleet.expect_healthy()

    with frozen_core(follower):
        fleet.advice(follower, "has stalled", "^Restart it, unless it recovers")
        follower.process.kill()
    follower.kill()
    follower.start()
    fleet.expect_healthy()


@check("advice-for-disks", timeout=500, modes=FLEET, slow=True)
def disks(ctx):
    fleet = ReadmeFleet(ctx)
    machines = [fleet.create() for _ in range(3)]
    faulty = {machine.name: FaultyDisk(ctx, machine) for machine in machines}
    for machine in machines:
        give_own_disk(ctx, machine)
    leader, follower, other = fleet.form(machines)

    fill(follower, 4)
    fleet.advice(leader, f"{follower.name} has the alarm NOSPACE", "^Free some space")
    fill(other, 4)
    fleet.advice(leader, "alarm WRITESREFUSED", "^Free some disk space")
    for machine in (follower, other):
        free_disk(machine)
    fleet.expect_healthy()

    def has_used_up_log():
        request("PUT", leader.key("/large"), {"value": "v" * 200_000}, PATIENCE)
        return "DISKFULL" in probe(follower, "/health")[1]

    fill(follower, 0)
    wait_for(has_used_up_log, "the log has used the space that it had preallocated")
    fleet.advice(leader, f"{follower.name} has the alarm DISKFULL", "^Free some space")
    free_disk(follower)
    fleet.expect_healthy()

    faulty[other.name].delay("sync", HANGS)
    write(leader, KEY)
    fleet.advice(leader, f"{other.name}: the disk of this member does not finish", "^Check that disk")
    faulty[other.name].heal()
    fleet.expect_healthy()


@check("advice-for-a-lost-directory", timeout=300, modes=FLEET, slow=True)
def lost_directory(ctx):
    fleet = ReadmeFleet(ctx)
    leader, machine, _ = fleet.form()
    fleet.type(leader, "quorate healing --vote-delay 5s")
    shutil.rmtree(machine.data)
    fleet.advice(leader, f"{machine.name} has the alarm DISKFAILED", "Then repair its disk, and restart it")
    restart(machine)
    fleet.expect_healthy()


@check("advice-for-mistakes", timeout=400, modes=FLEET, slow=True)
def mistakes(ctx):
    fleet = ReadmeFleet(ctx)
    leader, machine, _ = fleet.form()
    [library] = glob.glob("/usr/lib/*/faketime/libfaketime.so.1")
    machine.env = {"LD_PRELOAD": library, "FAKETIME": "+2h", "FAKETIME_DONT_FAKE_MONOTONIC": "1"}
    fleet.advice(restart(machine), f"the clock of {machine.name} is", "^Synchronize both")
    machine.env = {}
    restart(machine)
    fleet.expect_healthy()

    fleet.type(leader, "quorate healing --size 2")
    fleet.type(leader, fleet.advice(leader, "keeps only two voters", "Run `(.*)`")[1])
    fleet.expect_healthy()

    fleet.advice(leader, "several clusters", "^Correct --endpoints", f"--endpoints 127.0.0.1:4001,{fleet.service.url}")
    machine.stop(PATIENCE)
    fleet.advice(machine, "no member answers", "whether the members run")
    machine.start()
    fleet.expect_healthy()

    newcomer = fleet.create()
    added = fleet.type(leader, f"quorate ctl member add {newcomer.name} --learner --peer-urls http://{newcomer.host}:7001")
    fleet.advice(leader, "has never joined", "^Start it")
    at = newcomer.argv.index("-discovery")
    del newcomer.argv[at : at + 2]
    newcomer.env = dict(re.findall(r'^(ETCD_(?:NAME|INITIAL_CLUSTER\w*))="(.*)"$', added, re.MULTILINE))
    newcomer.start()
    wait_for(lambda: fleet.status(leader).endswith("The cluster is healthy.\n"), "a healthy cluster with the added member")


@check("advice-for-a-removed-member", timeout=300, modes=FLEET, slow=True)
def removed(ctx):
    """The machine misses its removal, and then reaches too few members to be sure of it."""
    fleet = ReadmeFleet(ctx)
    leader, machine, other = fleet.form()
    [member] = fleet.ids(machine)
    fleet.cut_power(machine)
    wait_for(lambda: ctx.shell(leader.prefix, f"quorate ctl member remove {member}")[0] == 0, "the removal")
    fleet.hosts.drop(fleet.number(machine), "cut", f"ip saddr {other.host}")
    directory = fleet.advice(fleet.switch_on(machine), "the cluster runs without this member", r"move (\S+) away, and start it again")[1]
    fleet.hosts.accept(fleet.number(machine), "cut")
    fleet.move_away(machine, directory).start()
    fleet.expect_healthy()


@check("advice-for-a-forgotten-flag", timeout=300, modes=FLEET, slow=True)
def forgotten_flag(ctx):
    fleet = ReadmeFleet(ctx)
    survivor, *lost = fleet.form()
    fleet.cut_power(*lost)
    survivor.argv.append("-force-new-cluster")
    write(restart(survivor), KEY)
    fleet.advice(restart(survivor), "still has -force-new-cluster", "^Remove the flag .* and restart it")
    survivor.argv.remove("-force-new-cluster")
    restart(survivor)
    fleet.expect_healthy(voters=1)


@check("advice-for-machines-that-wait", timeout=400, modes=FLEET, slow=True)
def waiting(ctx):
    """First, the initial members are missing. Later, all disks of the cluster are lost."""
    fleet = ReadmeFleet(ctx)
    first, *others = machines = [fleet.create() for _ in range(3)]
    fleet.advice(first.start(), "is starting", "^Start the machines that it waits for")
    fleet.form(others)

    for machine in machines:
        wipe(machine)
    fleet.advice(first.start(), "is starting", "If all disks of its cluster are lost, give all machines a new token")
    first.kill()
    token = new_token(ctx, fleet.service.url, 3)
    for machine in machines:
        use_token(machine, token).start()
    wait_for(lambda: can_write(first, "/new"), "a write in the new cluster")
    fleet.expect_healthy(key="/new")
    expect_equal(ctx.get(first, KEY).status, 404, "the status of a key of the lost cluster")


@check("advice-for-a-bootstrap-without-a-quorum", timeout=300, modes=FLEET, slow=True)
def never_formed(ctx):
    """Two initial members register at the token, and are lost before they reach the third."""
    fleet = ReadmeFleet(ctx)
    left, *lost = machines = [fleet.create() for _ in range(3)]
    for machine in machines:
        fleet.block(machine, fleet.PEER_PORT)
        machine.start()
    wait_for(lambda: all((machine.data / "member/identity").exists() for machine in machines), "all are members")
    fleet.cut_power(*lost)
    fleet.unblock(left)
    fleet.advice(left, "there is no leader", "move all data directories away, and begin again with a new token")
    token = new_token(ctx, fleet.service.url, 3)
    fleet.form([use_token(machine, token) for machine in (fleet.move_away(left), fleet.create(), fleet.create())])


@check("advice-for-a-token-of-another-cluster", timeout=300, modes=FLEET, slow=True)
def token_of_another_cluster(ctx):
    """While the members cannot reach their token, an operator creates it again, and a new machine uses it."""
    fleet = ReadmeFleet(ctx)
    machines = fleet.form()
    for machine in machines:
        fleet.hosts.drop(fleet.number(machine), "cut", f"tcp dport {fleet.service.client_port}", hooks=("output",))
    ctx.wait_healthy([wipe(fleet.service).start()], PATIENCE)
    ctx.put(fleet.service, f"/_etcd/registry/{fleet.token.rpartition('/')[2]}/_config/size", 1)
    stranger = fleet.join()
    for machine in machines:
        fleet.hosts.accept(fleet.number(machine), "cut")
    fleet.advice(machines[0], "token belongs to another cluster", "^Stop that cluster, and give all members a new token")
    stranger.stop(PATIENCE)
    token = new_token(ctx, fleet.service.url, 3)
    for machine in machines:
        ctx.wait_healthy([restart(use_token(machine, token))], PATIENCE)
    fleet.expect_healthy()


@check("advice-for-too-many-connections", timeout=200, modes=FLEET, slow=True)
def leaked_connections(ctx):
    fleet = ReadmeFleet(ctx)
    machine, *_ = fleet.form([fleet.create("-max-connections-per-address", 8) for _ in range(3)])
    program = start(ctx, "leak", *machine.prefix, "unshare", "--pid", "--kill-child", "sh", "-c", LEAK)
    fleet.advice(machine, "no member answers", "^Find the program that keeps them open")
    program.kill()
    fleet.expect_healthy()
