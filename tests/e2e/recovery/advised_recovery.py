"""The README's cluster has no leader. An operator does what `quorate status` and `quorate recover` print, and nothing else."""

import concurrent.futures
import re
import shutil

from support.checking import FLEET, check, expect, expect_equal
from support.fleet import wait_for, wipe
from support.lost_quorum import expect_nobody_follows, expect_side, moved_aside, write
from support.manual import confirmed
from support.operating import PATIENCE
from support.readme_fleet import KEY, ReadmeFleet

NO_LEADER = "there is no leader"
RECOVER = r"If they are lost for good, run `(quorate recover.*?)` on (\w+)"
ONLY_ONE = "^No other member has answered, so first check their addresses.*Only one machine may recover"
MOVE_AWAY = r"do not recover this member: stop its daemon, move (\S+) away, and start it again\. Keep that directory"


def recover_as_advised(fleet, machine):
    """Returns the machine that the status has named, and what the command has printed there."""
    command, name = fleet.advice(machine, NO_LEADER, RECOVER).groups()
    survivor = next(machine for machine in fleet.machines if machine.name == name)
    return survivor, fleet.type(survivor, confirmed(command))


@check("advice-recovers-a-lost-quorum", timeout=300, modes=FLEET)
def lost_quorum(ctx):
    fleet = ReadmeFleet(ctx)
    *lost, survivor = fleet.form()
    fleet.cut_power(*lost)
    fleet.advice(survivor, NO_LEADER, ONLY_ONE)

    # The log and the web page name the command without a directory.
    _, plan = ctx.shell(survivor.prefix, f"cd {survivor.data.parent}; quorate recover")
    expect(f"{survivor.name} would continue alone" in plan and "Recover only one machine" in plan, f"the plan is {plan}")
    recover_as_advised(fleet, survivor)
    wait_for(lambda: "Voters: 1 of 3 wanted. Start more machines." in fleet.status(survivor), "the status asks for more machines")
    fleet.start(2)
    fleet.expect_healthy()


@check("advice-starts-the-lost-voters", timeout=300, modes=FLEET, slow=True)
def returning_voters(ctx):
    """Meanwhile, each command keeps etcd's exit code and text, names the missing leader, and says what has become of its write."""
    fleet = ReadmeFleet(ctx)
    *lost, left = fleet.form()
    fleet.cut_power(*lost)
    fleet.advice(left, NO_LEADER, "Start the voters with their data directories")
    late, unknown, refused = "Error: context deadline exceeded\n", "the write may have been applied", "the write was not applied"
    failures = {
        f"quorate ctl get {KEY}": (1, late, None),
        f"quorate ctl get --stream {KEY}": (1, late, None),
        "quorate ctl put /late 1": (1, late, unknown),
        "quorate ctl put /refused 1 --command-timeout 60s": (1, "Error: etcdserver: no leader\n", refused),
        f"quorate v2 get {KEY}": (4, "Error:  client: etcd cluster is unavailable or misconfigured", None),
        "quorate v2 set /late 1": (4, "exceeded header timeout\n", unknown),
        "quorate v2 --timeout 60s --total-timeout 60s set /refused 1": (4, "has no leader\n", refused),
        "quorate healing": (1, "Still trying", None),
        "quorate healing --size 3": (1, "Still trying", unknown),
    }
    with concurrent.futures.ThreadPoolExecutor(len(failures)) as pool:
        outcomes = list(pool.map(lambda command: ctx.shell(left.prefix, command), failures))
    for (command, (code, text, fate)), (got, printed) in zip(failures.items(), outcomes, strict=True):
        fates = [sentence for sentence in (unknown, refused) if sentence in printed]
        seen = (got, text in printed, "there is no leader at http://127.0.0.1:4001" in printed, fates)
        expect_equal(seen, (code, True, True, [fate] if fate else []), f"the failure of {command} ({printed})")

    for machine in lost:
        fleet.switch_on(machine)
    fleet.expect_healthy()
    expect_equal(ctx.get(left, "/refused").status, 404, "the status of the write that was not applied")


@check("advice-finds-new-addresses", timeout=300, modes=FLEET)
def new_addresses(ctx):
    """All machines boot with new addresses, and the discovery service has lost the token."""
    fleet = ReadmeFleet(ctx)
    machines = fleet.form()
    old_hosts = {machine.name: machine.host for machine in machines}
    fleet.cut_power(*machines)
    wipe(fleet.service).start()
    for machine in machines:
        fleet.renumber(machine)
        fleet.switch_on(machine)
    for machine in machines:
        fleet.advice(machine, NO_LEADER, ONLY_ONE)
        expect("newest log" not in fleet.status(machine), f"{machine.name} claims to know the other logs")

    flag, members = fleet.advice(machines[0], NO_LEADER, r"restart all daemons with `(\S+) (\S+)` in place of -discovery").groups()
    for machine in machines:
        members = members.replace(f"//{old_hosts[machine.name]}:", f"//{machine.host}:")
    for machine in machines:
        machine.stop(PATIENCE)
        at = machine.argv.index("-discovery")
        machine.argv[at : at + 2] = [flag, members]
        machine.start()
    fleet.expect_healthy()


@check("advice-after-a-recovery-at-a-new-address", timeout=400, modes=FLEET, slow=True)
def recovery_at_a_new_address(ctx):
    """Two voters never return from a power cut. The third and a standby get new addresses, and meet through the token."""
    fleet = ReadmeFleet(ctx)
    *lost, voter = fleet.form()
    left = [voter, fleet.join()]
    fleet.expect_healthy()
    fleet.cut_power(*fleet.machines)
    for machine in left:
        fleet.renumber(machine)
        fleet.switch_on(machine)
    for machine in left:
        fleet.advice(machine, NO_LEADER, "which has the newest log")

    survivor, plan = recover_as_advised(fleet, voter)
    [other] = [machine for machine in left if machine is not survivor]
    expect(f"Other members that answer: {other.name}" in plan and "joins it" not in plan, f"the plan is {plan}")
    expect("stop the daemon, move its data directory away, and start it again" in plan, f"the plan has no step: {plan}")
    expect("`quorate status` there" in fleet.status(survivor), "the status on the recovered side does not lead to the other machine")
    directory = fleet.advice(other, "the cluster runs without this member", MOVE_AWAY)[1]
    expect_equal(fleet.status(other).count("Problem: "), 1, "the number of problems")
    expect(not re.search(r"\b(empty|delete) ", other.output()), f"the log of {other.name} advises deleting its data")
    expect_nobody_follows([other])

    fleet.move_away(other, directory).start()
    fleet.switch_on(fleet.move_away(lost[0]))
    fleet.expect_healthy()


@check("advice-after-a-recovery-for-practice", timeout=400, modes=FLEET, slow=True)
def practice(ctx):
    """While the fleet is off, an operator recovers a copy on a further machine. Then one of the real voters boots."""
    fleet = ReadmeFleet(ctx)
    original, first, second = machines = fleet.form()
    fleet.cut_power(*machines)
    copy = fleet.create("-name", original.name)
    copy.data = copy.data.with_stem(original.name)
    shutil.copytree(original.data, copy.data)
    command = fleet.advice(copy.start(), NO_LEADER, RECOVER)[1]
    wait_for(lambda: "do not follow it" in ctx.shell(copy.prefix, command)[1], "the copy has its own address")
    fleet.type(copy, confirmed(command))
    write(copy, "/rehearsed")

    fleet.advice(fleet.switch_on(first), NO_LEADER, "^If a copy of the cluster runs for practice, stop that")
    expect_nobody_follows([first])
    copy.stop(PATIENCE)
    for machine in (original, second):
        fleet.switch_on(machine)
    fleet.expect_healthy()
    expect_side(machines, KEY, "/rehearsed")
    expect_equal(moved_aside(machines), [], "the data that was moved aside")


@check("advice-ends-a-split-brain", timeout=400, modes=FLEET, slow=True)
def split_brain(ctx):
    """The operator has recovered a machine that was only cut off."""
    fleet = ReadmeFleet(ctx)
    *old, alone = fleet.form()
    fleet.drop_from_others(alone, "cut", "")
    recover_as_advised(fleet, alone)
    fleet.hosts.accept(fleet.number(alone), "cut")
    fleet.advice(alone, "alarm SPLIT", r"Stop one of the two.*Keep the recovered one.*repair\.md")
    for machine in old:
        fleet.move_away(machine)
    fleet.expect_healthy(voters=1)
    for machine in old:
        machine.start()
    fleet.expect_healthy()
