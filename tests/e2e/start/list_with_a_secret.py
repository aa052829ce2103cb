"""A list with a secret founds one cluster, and a restore leads to one cluster that heals itself."""

from support.checking import check, expect, expect_equal
from support.cluster import free_port
from support.cluster_secret import AWAITS_LIST, FILE, KEY, ListFleet, expect_no_cluster, wait_with_restarts
from support.fleet import NEVER, Fleet, secret_file, wait_for, wait_for_log, wipe
from support.operating import PATIENCE, endpoints, quorate

EXISTING = ["-initial-cluster-state", "existing"]


def status_says(ctx, machine, text):
    def says_it():
        done = ctx.run(ctx.programs["quorate"], "status", *endpoints([machine]))
        return text in done.stdout + done.stderr

    wait_for(says_it, f"the status of {machine.name} says {text!r}")


def expect_waiting(ctx, machine, text):
    """The log and the status say why the machine waits."""
    expect_no_cluster([machine], text)
    status_says(ctx, machine, text)


def expect_healing(fleet, size):
    wait_for(lambda: [fleet.settings().get(name) for name in ("enabled", "activeSize")] == [True, size], f"the cluster heals, with {size} voters")


def at(machine):
    return f"{machine.name} at http://127.0.0.1:{machine.peer_port}"


@check("list-differs-among-founders", timeout=200)
def differing_founders(ctx):
    """The third machine has one slip after the other. No disk is emptied."""
    env = {FILE: secret_file(ctx)}
    fleet = ListFleet(ctx, 3, env)
    first, second, third = fleet.machines
    right, listed = list(third.argv), fleet.flags[1]
    first.start()
    second.start()
    for flags, setting in (
        (["-initial-cluster", f"{listed},n4=http://127.0.0.1:{free_port()}"], "-initial-cluster"),
        (["-initial-cluster-token", "a-private-token"], "-initial-cluster-token"),
    ):
        third.argv = right + flags
        third.start()
        expect_waiting(ctx, first, f"{at(third)} (it has another {setting} than")
        expect_waiting(ctx, third, f"{at(first)} (it has another {setting} than")
        third.kill()
    expect("a-private-token" not in first.output(), "the log shows the token")

    # Without a secret, the machine creates its data directory at once.
    third.argv, third.env = right, {}
    third.start()
    expect_waiting(ctx, first, f"{at(third)} (the other side has no cluster secret")
    third.kill()
    expect((third.data / "member/identity").exists(), "the machine without a secret has not founded")
    third.env = env
    third.start()
    ctx.wait_healthy(fleet.machines, PATIENCE)
    expect_healing(fleet, 3)


@check("list-of-an-existing-cluster", timeout=300)
def existing(ctx):
    """The cluster is full. An emptied machine of the list has a place anyway, and the list founds no second cluster."""
    env = {FILE: secret_file(ctx)}
    fleet = ListFleet(ctx, 2, env, flags=("-cluster-max-members", 3))
    first, second = founders = list(fleet.machines)
    ctx.wait_healthy([machine.start() for machine in founders], PATIENCE)
    fleet.write(KEY)
    for machine in founders:
        machine.kill()
        machine.argv += EXISTING
    ctx.wait_healthy([machine.start() for machine in founders], PATIENCE)
    further = fleet.join(*EXISTING, env=env)
    fleet.expect_keys([KEY], [further])

    quorate(ctx, "healing", "--vote-delay", f"{NEVER}s", *endpoints([further]))
    [old_id] = fleet.ids(second)
    second.stop(PATIENCE)
    fleet.wait_for_voters(among=[first, further])
    ctx.wait_healthy([wipe(second).start()], PATIENCE)
    expect_equal((len(fleet.listed()), fleet.ids(second) != [old_id]), (4, True), "the number of members, and whether one is new")

    for machine in fleet.machines:
        machine.kill()
    expect_no_cluster([wipe(machine).start() for machine in founders], "founds no cluster because")


@check("list-with-an-added-member", timeout=200)
def added_member(ctx):
    """What `member add` prints has no token, and also works in a cluster that does not heal itself."""
    env = {FILE: secret_file(ctx)}
    fleet = ListFleet(ctx, 1, env, flags=("-self-healing=false", "-initial-cluster-token", "ours"), vote_delay=None)
    ctx.wait_healthy([fleet.machines[0].start()], PATIENCE)
    fleet.write(KEY)
    for token in ({}, {"ETCD_INITIAL_CLUSTER_TOKEN": "ours"}):
        name, ports = fleet.next_name(), (free_port(), free_port())
        printed = quorate(ctx, "ctl", "member", "add", name, f"--peer-urls=http://127.0.0.1:{ports[1]}", *endpoints(fleet.machines[:1]))
        settings = dict(line.replace('"', "").split("=", 1) for line in printed.splitlines() if line.startswith("ETCD_"))
        fleet.machines.append(ctx.member(name, *ctx.urls(), ports=ports, env=env | settings | token).start())
        fleet.wait_for_voters(len(fleet.machines))
    fleet.expect_keys([KEY])


def backup_of_a_key(ctx):
    old = ListFleet(ctx, 1, env={}, vote_delay=None)
    ctx.wait_healthy([old.machines[0].start()], PATIENCE)
    old.write(KEY)
    quorate(ctx, "backup", "--out", ctx.dir / "keys.gz", *endpoints(old.machines))
    wipe(old.machines[0])
    return ctx.dir / "keys.gz"


def restore(ctx, backup, machine, says, without=()):
    """Restores a machine with its own settings, except for the arguments `without`."""
    flags = [argument for argument in machine.argv[1:] if argument not in without]
    done = ctx.run(ctx.programs["quorate"], "restore", backup, *flags, env=machine.env)
    expect(done.returncode == 0 and says in done.stdout, f"the restore of {machine.name} says {done.stdout} {done.stderr}")
    return machine


@check("restore-with-a-token", timeout=300)
def restore_with_a_token(ctx):
    backup, fleet = backup_of_a_key(ctx), Fleet(ctx, size=2)
    restore(ctx, backup, fleet.create(), "has taken the discovery token").start()
    ctx.wait_healthy([fleet.create().start()], PATIENCE)
    fleet.wait_for_voters()
    expect_healing(fleet, 2)
    fleet.expect_keys([KEY])


@check("restore-with-a-list", timeout=300)
def restore_with_a_list(ctx):
    backup, env = backup_of_a_key(ctx), {FILE: secret_file(ctx)}
    fleet = ListFleet(ctx, 3, env)
    first, second, third = fleet.machines
    first.argv += EXISTING
    restore(ctx, backup, first, "Restore each machine of the list")
    del first.argv[-len(EXISTING) :]
    wait_for_log([second.start(), third.start()], AWAITS_LIST)
    first.start()
    for machine in (second, third):
        expect_waiting(ctx, machine, f"{at(first)}: it was restored from a backup")

    # With a majority, the third machine gets the keys without a restore.
    restore(ctx, backup, wipe(second), "Restore each machine of the list").start()
    wait_with_restarts(fleet.machines)
    expect_healing(fleet, 3)
    fleet.join(env=env)
    fleet.expect_keys([KEY])
