"""Splits a fleet, runs `quorate recover`, and checks what each side serves."""

import contextlib
import re
import time

from support.checking import expect_equal
from support.cluster import can_write, request
from support.driver import Loop, expect_alive
from support.fleet import probe, wait_for
from support.operating import PATIENCE, endpoints, quorate

KEY, LOCK = "/kept", "/lock"
ASIDE = "before-recovery-1"
# Members notice a lost quorum after some election timeouts.
FAST = ("-heartbeat-interval", 50, "-election-timeout", 500)
# In seconds. A member without a leader asks the others more often than this.
SURVEYS = 4


def status(ctx, machine):
    """What `quorate status` prints on a machine."""
    return ctx.run(*machine.prefix, ctx.programs["quorate"], "status", *endpoints([machine]), timeout=PATIENCE).stdout


def wait_for_status(ctx, machine, pattern):
    return wait_for(lambda: re.search(pattern, status(ctx, machine)), f"the status on {machine.name} says {pattern!r}")


def named_survivor(ctx, machines):
    """Returns the machine that the status on the first one names."""
    name = wait_for_status(ctx, machines[0], r"run `quorate recover.*` on (\w+)")[1]
    return next(machine for machine in machines if machine.name == name)


def recover(ctx, machine, *options):
    return quorate(ctx, "recover", machine.data, "--yes", *options, says="The cluster is recovered")


def expect_refused(ctx, machine, reason):
    quorate(ctx, "recover", machine.data, "--yes", code=1, says=reason)


def read(machine, key):
    """The status of a linearizable read. Unlike `Fleet.expect_keys`, it works with users."""
    return probe(machine, f"/v2/keys{key}?quorum=true")[0]


def expect_keys(machines, keys):
    for machine in machines:
        wait_for(lambda m=machine: all(read(m, key) == 200 for key in keys), f"{machine.name} has {keys}")


def moved_aside(machines):
    return sorted(f"{machine.name}/{path.name}" for machine in machines for path in machine.data.glob("before-recovery-*"))


def has_split(machine):
    return "SPLIT" in probe(machine, "/health")[1]


def wait_for_split(machines):
    for machine in machines:
        wait_for(lambda m=machine: has_split(m), f"{machine.name} has the alarm SPLIT")


def expect_nobody_follows(machines):
    time.sleep(SURVEYS)
    expect_equal([machine.name for machine in machines if not machine.alive], [], "the machines that have stopped")
    expect_equal(moved_aside(machines), [], "the data that was moved aside")


def expect_side(machines, own, foreign):
    """These machines accept writes, and have the key `own`, but not `foreign`."""
    for machine in machines:
        write(machine, f"/by/{machine.name}")
        wait_for(lambda m=machine: (read(m, own), read(m, foreign)) == (200, 404), f"{machine.name} has {own}, but not {foreign}")


def write(machine, key):
    wait_for(lambda: can_write(machine, key), f"a write of {key} through {machine.name}")


def cut_off(fleet, side):
    """The machines of `side` reach only each other, and the discovery service."""
    others = ", ".join(machine.host for machine in fleet.machines if machine not in side)
    for machine in side:
        fleet.hosts.drop(fleet.number(machine), "cut", f"ip saddr {{ {others} }}")
        fleet.hosts.drop(fleet.number(machine), "cut", f"ip daddr {{ {others} }}", hooks=("output",))


def reconnect(fleet, side):
    for machine in side:
        fleet.hosts.accept(fleet.number(machine), "cut")


@contextlib.contextmanager
def granting_no_lock(ctx, survivor, machines):
    """A client of the survivor holds a lock. Meanwhile, a client of each of these machines tries to take it."""

    def take(machine):
        with contextlib.suppress(OSError):
            return request("PUT", machine.key(LOCK, prevExist="false"), {"value": machine.name}, timeout=2).status
        return None

    def attempt(machine):
        answers[machine.name].append(take(machine))

    expect_equal(take(survivor), 201, "the status of the first lock")
    answers = {machine.name: [] for machine in machines}
    loops = [Loop(ctx, f"lock-{machine.name}", 0.05, lambda m=machine: attempt(m)) for machine in machines]
    yield
    wait_for(lambda: expect_alive(loops) or all(412 in seen for seen in answers.values()), "all clients see that the lock is taken")
    for loop in loops:
        loop.kill()
        loop.join()
    expect_equal([name for name, seen in answers.items() if 201 in seen], [], "the machines that have granted the lock again")
