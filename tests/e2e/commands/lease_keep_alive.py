"""Scripts take the end of `lease keep-alive` as the sign that they no longer own their keys."""

from support.checking import FLEET, check, eventually, expect, expect_equal, expect_unless_busy, retry
from support.programs import start, v3_directory

PATIENCE = 60


def keep_alive(ctx, ctl, ttl, *flags):
    """Returns the ID of a new lease, and the command that has renewed it."""
    lease = eventually(lambda: ctx.run(*ctl, "lease", "grant", ttl).stdout.split()[1:2], PATIENCE, "a lease")[0]
    keeper = start(ctx, f"keeper-{lease}", *ctl, "lease", "keep-alive", lease, *flags)
    eventually(lambda: "keepalived" in keeper.output(), PATIENCE, "the first renewal")
    return lease, keeper


def renewals(keeper):
    return keeper.output().count("keepalived")


@check("lease-keep-alive-on-a-machine-that-is-cut-off", modes=FLEET)
def cut_off(ctx):
    """The command ends with the exit code of etcd's, and no later than the others see its key expire."""
    machines = ctx.static_cluster()
    other = ctx.fleet.leader()
    primary = next(machine for machine in machines if machine is not other)
    ours = [*primary.prefix, ctx.programs["quorate"], "ctl"]
    lease, keeper = keep_alive(ctx, ours, 5)
    _, theirs = keep_alive(ctx, [*primary.prefix, v3_directory() / "etcdctl", "--endpoints=127.0.0.1:4001"], 5)
    _, patient = keep_alive(ctx, ours, 5, "--keep-trying")
    expect_equal(ctx.run(*ours, "put", "--lease", lease, "/primary", primary.name).returncode, 0, "the exit code of put")

    ctx.fleet.hosts.unplug(ctx.fleet.number(primary))
    eventually(lambda: ctx.get(other, "/primary").status == 404, PATIENCE, "the key expires")
    # Both times are the same, except for the delays of a busy machine.
    expect_equal((keeper.wait_for_exit(3), theirs.wait_for_exit(PATIENCE)), (0, 0), "the exit codes")
    expect(f"lease {lease} may be expired or revoked." in keeper.output(), f"the command says {keeper.output()!r}")

    eventually(lambda: "still trying" in patient.output(), PATIENCE, "the warning of --keep-trying")
    ctx.fleet.hosts.plug_in(ctx.fleet.number(primary))
    expect_equal(patient.wait_for_exit(PATIENCE), 0, "the exit code with --keep-trying")
    expect("may be" not in patient.output() and "expired or revoked." in patient.output(), f"the command says {patient.output()!r}")


@check("lease-keep-alive-through-an-election", modes=FLEET, timeout=240)
def through_an_election(ctx):
    machines = ctx.static_cluster()

    def attempt(_):
        leader = ctx.fleet.leader()
        follower = next(machine for machine in machines if machine is not leader)
        _, keeper = keep_alive(ctx, [*follower.prefix, ctx.programs["quorate"], "ctl"], 5)
        ctx.fleet.pause(leader)
        before = renewals(keeper)
        eventually(lambda: renewals(keeper) > before + 3 or not keeper.alive, PATIENCE, "renewals for more than a TTL")
        ctx.fleet.resume(leader)
        expect_unless_busy(keeper.alive, f"the command has ended with {keeper.output()!r}")

    retry(attempt)


@check("lease-keep-alive-outlasts-an-outage")
def outlasts_an_outage(ctx):
    """The member is down for longer than the TTL, and still has the lease afterwards."""
    (member,) = ctx.static_cluster(1)
    ctl = [ctx.programs["quorate"], "ctl", "--endpoints", member.url]
    lease, keeper = keep_alive(ctx, ctl, 5, "--keep-trying")
    member.kill()
    eventually(lambda: "still trying" in keeper.output() or not keeper.alive, PATIENCE, "the TTL has passed")
    expect(keeper.alive, f"the command has ended with {keeper.output()!r}")

    before = renewals(keeper)
    member.start()
    eventually(lambda: renewals(keeper) > before, PATIENCE, "a renewal after the outage")
    # The command also ends with its reader.
    piped = ctx.run("sh", "-c", '"$@" | head -n 1', "sh", *ctl, "lease", "keep-alive", lease, "--keep-trying")
    expect_equal(piped.stdout, f"lease {lease} keepalived with TTL(5)\n", "the output through head")
    ctx.run(*ctl, "lease", "revoke", lease)
    expect_equal(keeper.wait_for_exit(PATIENCE), 0, "the exit code")
    expect(f"lease {lease} expired or revoked" in keeper.output(), f"the command says {keeper.output()!r}")
