"""Self-healing with many machines, and with many writes. Each check needs the whole processor."""

import time

from support import gateway
from support.checking import ALONE, check, expect, expect_equal
from support.cluster import free_port
from support.fleet import Fleet, wait_for
from support.links import SlowLinks
from support.programs import start, v3_directory

MACHINES = 64
# In seconds.
HEALTHY_WITHIN = 240


def start_at_once(ctx, members, flags=()):
    fleet = Fleet(ctx, flags=flags, vote_delay=None)
    machines = [fleet.create() for _ in range(MACHINES)]
    started = time.monotonic()
    for machine in machines:
        machine.start()
    ctx.wait_healthy(machines, HEALTHY_WITHIN)
    ctx.note(f"all were healthy after {time.monotonic() - started:.1f} s")

    fleet.write("/key")
    fleet.expect_keys(["/key"], machines)
    fleet.wait_for_voters()
    expect_equal(len(fleet.listed()), members, "the number of members")


@check("large-fleet-starts-at-once", timeout=500, needs=[ALONE], slow=True)
def with_default_settings(ctx):
    """The machines beyond the limit forward their clients."""
    start_at_once(ctx, members=16)


@check("large-fleet-with-data-on-each-machine", timeout=500, needs=[ALONE], slow=True)
def with_data_everywhere(ctx):
    """Each member shakes hands with all others. They share one processor here, so they get ten times the usual timeouts."""
    timeouts = ("-election-timeout", 10_000, "-heartbeat-interval", 1000)
    start_at_once(ctx, members=MACHINES, flags=("-cluster-max-members", MACHINES, *timeouts))


@check("large-load-and-a-distant-standby", timeout=300, needs=[ALONE], slow=True)
def distant_standby(ctx):
    """The standby always lacks the entries of a round trip of 150 ms. It still gets the vote of a dead machine."""
    fleet = Fleet(ctx, vote_delay=None)
    voters = fleet.start(3)
    # The answers of the standby use connections of its own, so the way to it has the whole delay.
    port = free_port()
    distant = f"http://127.0.0.1:{SlowLinks(2 * 0.15).add(port)}"
    standby = fleet.join("--initial-advertise-peer-urls", distant, ports=(free_port(), port))
    leader = fleet.leader()

    def position():
        return int(gateway.call(leader, "maintenance/status", {})["raftIndex"]), time.monotonic()

    # It writes for a minute.
    load = start(ctx, "load", v3_directory() / "etcdctl", "--endpoints", leader.url, "check", "perf", "--load", "l")
    wait_for(lambda: position()[0] > 2000, "the load has begun")
    first, began = position()
    fleet.pause(next(voter for voter in voters if voter is not leader))
    wait_for(lambda: standby in fleet.voters(), "the standby has a vote")
    last, ended = position()
    expect(load.alive, f"the standby has got its vote only after the load: {load.output()[-500:]}")
    ctx.note(f"it had the vote after {ended - began:.1f} s, at {(last - first) / (ended - began):.0f} entries per second")
