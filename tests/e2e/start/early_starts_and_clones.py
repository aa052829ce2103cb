"""The recommended fleet stays one cluster after early starts, images, clones, restores and removals."""

import shutil

from support.addresses import WAITING, expect_one_cluster, right_address, set_flag
from support.checking import BRIDGE, check, expect, expect_equal
from support.cluster import can_write
from support.fleet import NEVER, Fleet, SecretFleet, healing, new_token, wait_for, wait_for_log, wipe
from support.lost_quorum import status, wait_for_status
from support.operating import PATIENCE, endpoints, quorate
from support.public_service import use_public_service

HEALTHY = "The cluster is healthy"


def run_without_settings(machine, key=None):
    """Runs the daemon with nothing but its data directory, as its unit does in a new image."""
    argv = machine.argv
    machine.argv = [*argv[: len(machine.prefix) + 1], "--data-dir", machine.data]
    wait_for(machine.start().healthy, f"{machine.name} runs alone")
    if key:
        expect(can_write(machine, key), "the write")
    machine.stop()
    machine.argv = argv
    return machine


def expect_stop(machine, *texts):
    """The daemon exits with the code after which its unit stays down."""
    expect_equal(machine.wait_for_exit(PATIENCE), 2, f"the exit code of {machine.name}")
    expect(all(text in machine.output() for text in texts), f"{machine.name} says {machine.output()!r}")


def copy_disk(source, machine):
    shutil.copytree(source.data, machine.data)
    return machine


@check("early-start-with-a-token", timeout=300, needs=[BRIDGE])
def early_start_with_a_token(ctx):
    fleet = SecretFleet(ctx)
    empty = [run_without_settings(fleet.create()) for _ in range(3)]
    expect_one_cluster(fleet, [machine.start() for machine in empty])

    used = run_without_settings(fleet.create(), "/own")
    expect_stop(used.start(), "belongs to another cluster", "quorate backup --data-dir", "remove -discovery")
    for machine in empty:
        machine.kill()

    # It has kept its keys, and an unused token becomes its own. Another machine with the same cluster ID is refused.
    fleet.flags[1] = new_token(ctx, f"http://{fleet.service.address}", 3)
    twin = run_without_settings(fleet.create(), "/twin")
    wait_for_log([set_flag(used, "-discovery", fleet.flags[1]).start()], "has taken the unused discovery token")
    expect_stop(twin.start(), "belongs to another cluster")
    machines = [used, wipe(twin).start(), fleet.create().start()]
    expect_one_cluster(fleet, machines)
    fleet.expect_keys(["/own"], machines)


@check("early-start-at-the-address-of-another", timeout=300, needs=[BRIDGE])
def early_start_at_another_address(ctx):
    """Both have the default cluster ID, and the token still has the address at which the first one has taken it."""
    fleet = SecretFleet(ctx)
    first, twin = (run_without_settings(fleet.create(), key) for key in ("/own", "/twin"))
    wait_for_log([first.start()], "has taken the unused discovery token")
    first.stop()
    expect_stop(copy_disk(twin, wipe(first)).start(), "belongs to another cluster")


@check("early-start-and-a-move-during-a-join", timeout=300, needs=[BRIDGE])
def move_during_a_join(ctx):
    """The ID of the leader does not prove its key, and the new member has no entries that record it."""
    fleet = SecretFleet(ctx)
    leader, late = run_without_settings(fleet.create(), "/own"), fleet.create()
    ctx.wait_healthy([leader.start()], PATIENCE)
    fleet.block(late, fleet.PEER_PORT)
    late.start()
    wait_for((late.data / "member/identity").exists, "the cluster admits the new machine")
    leader.stop()
    moved = copy_disk(leader, fleet.create()).start()
    fleet.unblock(late)
    fleet.expect_keys(["/own"], [moved, late])


@check("early-start-with-a-list", timeout=300, needs=[BRIDGE])
def early_start_with_a_list(ctx):
    fleet = SecretFleet(ctx)
    fleet.flags[:2] = ["-initial-cluster", ",".join(f"n{number}=http://{fleet.hosts.address(number)}:7001" for number in (1, 2, 3))]
    machines = [run_without_settings(fleet.create()) for _ in range(3)]
    expect_one_cluster(fleet, [machine.start() for machine in machines])

    # While the others are out of reach, it cannot tell them from machines that will join it.
    used = run_without_settings(fleet.create(), "/own")
    expect_stop(used.start(), "lead to another cluster", "remove -initial-cluster")
    fleet.drop_from_others(used, "cut", "")
    wait_for(used.start().healthy, "it runs alone")
    fleet.hosts.accept(fleet.number(used), "cut")
    expect_stop(used, "lead to another cluster")


@check("copies-of-a-waiting-machine", timeout=300, needs=[BRIDGE])
def image(ctx):
    fleet = SecretFleet(ctx)
    builder = fleet.create().start()
    wait_for_log([builder], WAITING)
    builder.stop()
    machines = [copy_disk(builder, fleet.create()) for _ in range(3)]
    for size in (3, 1):
        token = fleet.token if size == 3 else new_token(ctx, f"http://{fleet.service.address}", size)
        ctx.wait_healthy([set_flag(machine, "-discovery", token).start() for machine in machines], 60)
        fleet.wait_for_members(machines)
        fleet.write(f"/size{size}")
        fleet.expect_keys([f"/size{size}"], machines)
        for machine in machines:
            copy_disk(builder, wipe(machine))


@check("copies-of-the-only-member", timeout=300, needs=[BRIDGE])
def clone(ctx):
    fleet = SecretFleet(ctx, size=1)
    original = set_flag(fleet.create(), "-peer-addr", "auto").start()
    expect_one_cluster(fleet, [original])
    original.stop()
    fixed, automatic, late = (copy_disk(original, fleet.create()) for _ in range(3))
    ctx.wait_healthy([original.start()], PATIENCE)
    for copy in (fixed, set_flag(automatic, "-peer-addr", "auto")):
        expect_stop(copy.start(), "already runs at")
        expect("became the leader" not in copy.output(), f"{copy.name} has served")

    fleet.drop_from_others(late, "cut", "")
    wait_for(late.start().healthy, "the copy runs while its original is out of reach")
    fleet.hosts.accept(fleet.number(late), "cut")
    expect_stop(late, "already runs at")
    fleet.expect_keys(["/formed"], [fleet.join()])


def move_only_member(fleet):
    """Returns the stopped machine, and the one that runs with a copy of its disk and has a newer key."""
    old = fleet.create().start()
    expect_one_cluster(fleet, [old])
    old.stop()
    new = copy_disk(old, fleet.create()).start()
    expect_one_cluster(fleet, [new])
    fleet.write("/newer")
    wait_for(lambda: new.host in fleet.ctx.http("GET", fleet.token).text, "the token has the new address")
    return old, new


@check("copies-when-the-old-machine-boots", timeout=300, needs=[BRIDGE])
def old_machine(ctx):
    fleet = SecretFleet(ctx, size=1)
    old, new = move_only_member(fleet)
    for _ in ("as it is", "after a restart of the new machine"):
        expect_stop(old.start(), f"already runs at http://{new.host}", "may be the newer one")
        expect("became the leader" not in old.output(), "the old machine has served")
        fleet.expect_keys(["/newer"], [new])
        new.stop()
        ctx.wait_healthy([new.start()], PATIENCE)

    # It cannot ask before it serves. Each of the two then overwrites the other's address at the token.
    fleet.drop_from_others(old, "cut", "")
    wait_for(old.start().healthy, "the old machine runs while the new one is out of reach")
    fleet.hosts.accept(fleet.number(old), "cut")
    expect_stop(old, "already runs at")
    fleet.expect_keys(["/newer"], [new])

    # The question to the token must not keep a member from starting.
    fleet.service.pause()
    new.stop()
    ctx.wait_healthy([new.start()], PATIENCE)


@check("copies-without-the-service", timeout=300, needs=[BRIDGE])
def old_machine_without_the_service(ctx):
    """The old machine cannot learn of the new one, so that gives way, and keeps its writes."""
    fleet = SecretFleet(ctx, size=1)
    old, new = move_only_member(fleet)
    fleet.service.kill()
    old.start()
    expect_stop(new, f"already runs at http://{old.host}", "may be the newer one")
    old.stop()
    fleet.expect_keys(["/newer"], [new.start()])


@check("healing-after-removals", timeout=300, needs=[BRIDGE])
def removals(ctx):
    """The operator removes two dead voters, as etcd's manual teaches."""
    fleet = SecretFleet(ctx, vote_delay=NEVER)
    founders = fleet.found(3)
    fleet.start(2)
    for dead in founders[:2]:
        [member] = fleet.ids(dead)
        dead.kill()
        quorate(ctx, "ctl", "member", "remove", member, *endpoints([fleet.leader()]))
        fleet.wait_for_voters(3)
    wait_for_status(ctx, founders[2], "survives the failure of 1 more voter")


@check("restore-on-each-machine", timeout=300, needs=[BRIDGE])
def restore_on_each_machine(ctx):
    fleet, backup = SecretFleet(ctx), ctx.dir / "keys.gz"
    machines = fleet.found(3)
    fleet.write("/saved")
    healing(fleet, "--remove-delay", "7min", "--newcomers", "open")
    settings = fleet.settings()
    quorate(ctx, "backup", "--out", backup, *endpoints([fleet.leader()]))

    def restore(machine, *more):
        flags = machine.argv[len(machine.prefix) + 1 :]
        return ctx.run(*machine.prefix, ctx.programs["quorate"], "restore", backup, *flags, *more)

    for machine in machines:
        wipe(machine)
    done = restore(machines[0])
    expect(done.returncode == 1 and "new token" in done.stderr, f"a restore with the old token says {done}")
    token = new_token(ctx, f"http://{fleet.service.address}", 3)
    results = [restore(set_flag(machine, "-discovery", token)) for machine in machines]
    expect_equal([done.returncode for done in results], [0, 1, 1], "the exit codes of the restores")
    expect("it joins" in results[1].stderr and not machines[1].data.exists(), f"the second restore says {results[1]}")

    # The empty machines start first.
    for machine in machines[1:]:
        wait_for_log([machine.start()], "waiting for an answer of the running cluster")
    expect_one_cluster(fleet, [machines[0].start(), *machines[1:]])
    fleet.expect_keys(["/saved"], machines)
    expect_equal(fleet.settings(), settings, "the settings of self-healing")


def save_and_lose(ctx):
    """Returns a fleet without data, its machines, a new token, and a function that restores the backup on one of them."""
    fleet, backup = SecretFleet(ctx), ctx.dir / "keys.gz"
    machines = fleet.found(3)
    fleet.write("/saved")
    quorate(ctx, "backup", "--out", backup, *endpoints([fleet.leader()]))
    fleet.token = token = new_token(ctx, f"http://{fleet.service.address}", 3)
    for machine in machines:
        set_flag(wipe(machine), "-discovery", token)

    def restore(machine, *flags):
        command = [*machine.prefix, ctx.programs["quorate"], "restore", backup, "-name", machine.name, "-data-dir", machine.data]
        return ctx.run(*command, *flags).returncode

    return fleet, machines, token, restore


@check("restore-on-each-machine-before-the-token", timeout=300, needs=[BRIDGE])
def restore_before_the_token(ctx):
    """Two of the restores have the same flags, and so the same IDs."""
    fleet, machines, _, restore = save_and_lose(ctx)
    first, *others = machines
    for machine, address in zip(machines, (first, first, others[1]), strict=True):
        expect_equal(restore(machine, "-peer-addr", right_address(address)), 0, "the exit code of a restore")
    wait_for_log([first.start()], "has taken the unused discovery token")
    for machine in others:
        expect_stop(machine.start(), "belongs to another cluster")
        # These settings could not bootstrap a cluster, but a member with data starts with them.
        machine.argv.append("-initial-cluster-state=existing")
        expect_stop(machine.start(), "belongs to another cluster")
        machine.argv.pop()

    # The token stays its own, also after a start without it.
    fleet.wait_for_token([first])
    first.stop(PATIENCE)
    ctx.wait_healthy([run_without_settings(first).start()], PATIENCE)
    expect_one_cluster(fleet, [first, *(wipe(machine).start() for machine in others)])
    fleet.expect_keys(["/saved"], machines)


@check("restore-line-pasted-on-each-machine", timeout=300, needs=[BRIDGE])
def pasted_restore(ctx):
    fleet, machines, token, restore = save_and_lose(ctx)
    first, second, third = machines
    line = ("-peer-addr", right_address(first), "-discovery", token)
    # A file in place of the checkpoints interrupts the restore after its claim.
    (first.data / "member").mkdir(parents=True)
    (first.data / "member/state").touch()
    expect_equal(restore(first, *line), 1, "the exit code of the interrupted restore")
    fleet.wait_for_token([first])
    (first.data / "member/state").unlink()

    (third.data / "member").mkdir(parents=True)
    expect_equal([restore(machine, *line) for machine in (second, third, first)], [1, 1, 0], "the exit codes of the restores")
    expect_one_cluster(fleet, [machine.start() for machine in machines])
    fleet.expect_keys(["/saved"], machines)


@check("status-with-a-dropped-token", timeout=200)
def dropped_token(ctx):
    fleet = Fleet(ctx, size=1)
    public = use_public_service(fleet)
    [member] = fleet.found(1)
    wait_for_status(ctx, member, HEALTHY)

    public.has_dropped = True
    wait_for_status(ctx, member, "(?s)no new machine can join.*-peers")
    expect(HEALTHY not in status(ctx, member), "the status is healthy")
    late = fleet.create().start()
    expect_equal(late.wait_for_exit(PATIENCE), 1, "the exit code of a new machine")
    expect("12 hours" in late.output() and "-peers" in late.output(), f"a new machine says {late.output()!r}")

    # The cure.
    for machine in (late, member):
        machine.stop()
        machine.argv += ["-peers", f"127.0.0.1:{member.peer_port}"]
    ctx.wait_healthy([member.start(), late.start()], PATIENCE)
    wait_for_status(ctx, member, f"(?s)new machines need -peers.*{HEALTHY}")
