"""Work that follows the manual raises no alert, while clients use both APIs."""

import contextlib
import random
import time

from support import gateway
from support.checking import check, eventually, expect_equal
from support.cluster import request
from support.fleet import Fleet, healing, probe, wait_for
from support.operating import PATIENCE, endpoints, metric
from support.prometheus import Prometheus, scaled_rules
from support.steady_load import repeating
from support.writers import start_writers, stop_writers

# In seconds: what a minute of the rules lasts.
MINUTE = 8


@contextlib.contextmanager
def monitored(fleet):
    """Runs Prometheus and the clients."""
    prometheus = Prometheus(fleet.ctx, scaled_rules(MINUTE), fleet.running)
    prometheus.watch(fleet.running)

    def write():
        machine = random.choice(fleet.running)
        request("PUT", machine.key("/v2"), {"value": "v"})
        gateway.attempt(machine, "kv/put", {"key": gateway.b64("v3")})

    with repeating(1, write):
        yield prometheus


def restart_all(fleet, program=None):
    """Restarts the leader whenever it is still to do, because that causes the most elections."""
    waiting = fleet.running
    while waiting:
        leader = fleet.leader()
        waiting.remove(machine := leader if leader in waiting else waiting[0])
        wait_for(lambda m=machine: probe(m, "/ok-to-stop")[0] == 200, f"{machine.name} may stop")
        fleet.switch_off(machine, kills=False)
        machine.argv[0] = program or machine.argv[0]
        fleet.ctx.wait_healthy([machine.start()], PATIENCE)


def add(fleet, prometheus, count):
    fleet.start(count)
    prometheus.watch(fleet.running)


def retire(fleet, prometheus, machine):
    prometheus.watch([other for other in fleet.running if other is not machine])
    fleet.switch_off(machine, kills=False)


def write_many(member):
    """Writes more entries than a member may lack."""
    goal = metric(member.url, "etcd_server_proposals_committed_total") + 1100
    stop, writers = start_writers([member], 4)
    eventually(lambda: (metric(member.url, "etcd_server_proposals_committed_total") or 0) > goal, 300, "the writes", interval=1)
    stop_writers(stop, writers)


@check("alerts-planned-work", timeout=900, slow=True)
def planned_work(ctx):
    """Restarts, the replacement of all machines, and changes of the size."""
    fleet = Fleet(ctx, vote_delay=None)
    first = fleet.found(3)
    with monitored(fleet) as prometheus:
        for _ in range(3):
            restart_all(fleet)
        time.sleep(2 * MINUTE)
        prometheus.expect_never_fired("three rolling restarts")

        for machine in first:
            add(fleet, prometheus, 1)
            retire(fleet, prometheus, machine)
        write_many(fleet.leader())
        time.sleep(6 * MINUTE)
        expect_equal(len(fleet.listed()), 6, "the number of members, with the retired ones")
        prometheus.expect_never_fired("a replacement")

        add(fleet, prometheus, 2)
        for size in (5, 3, 1):
            healing(fleet, "--size", size)
            fleet.wait_for_voters(size)
        for machine in fleet.standbys():
            retire(fleet, prometheus, machine)
        time.sleep(16 * MINUTE)
        prometheus.expect_never_fired("changes of the size")


@check("upgrade-alerts", timeout=400, slow=True, older=True)
def upgrade(ctx):
    """An upgrade from the previous release, a rollback, and a second upgrade."""
    old, new = ctx.programs["older"], ctx.programs["quorate"]
    fleet = Fleet(ctx, vote_delay=None)
    fleet.found(3, program=old)
    with monitored(fleet) as prometheus:
        for program in (new, old, new):
            restart_all(fleet, program)
        wait_for(lambda: ctx.run(new, "ctl", *endpoints(fleet.running), "upgrade", "finish").returncode == 0, "the upgrade is finished")
        time.sleep(11 * MINUTE)
        prometheus.expect_never_fired("an upgrade")
