#!/usr/bin/env python3
"""A scaling group replaces its machines, oldest first, and waits only for the `/health` of each new one.

    tests/e2e/rollouts.py --quorate target/release/quorate --machines 20 --zones 3 --signal KILL

Each machine is a network namespace with a daemon, which has the default settings. A dead machine drops all packets. Beside each
daemon, etcd's tools and ours keep keys alive and watch them. Fails if the key of a running machine disappears, or if a new machine
does not become healthy. Needs root, and the environment of run.py.
"""

import argparse
import contextlib
import http.client
import itertools
import os
import signal
import statistics
import sys
import time

from checking import CheckFailed, eventually, expect, expect_equal
from cluster import Context, can_write, use_ports
from fleet import Fleet, wait_for
from hosts import Hosts
from operating import PATIENCE, Client
from programs import start, v3_directory

PREFIX = "/machines/"
# In seconds.
TTL = 10
HEALTHY_WITHIN = 120


def read(call):
    """Repeats a read, as clients do: a machine without a place ends its connections when it changes its member or its role."""

    def attempt():
        with contextlib.suppress(OSError, http.client.HTTPException, CheckFailed):
            return [call()]
        return None

    return wait_for(attempt, "a read succeeds")[0]


class Services:
    """The programs of one machine. They know only its own daemon."""

    def __init__(self, ctx, machine, ttl):
        self.machine, self.keys = machine, [f"{PREFIX}{machine.name}/{kind}" for kind in ("lease", "ttl")]
        theirs = [v3_directory() / "etcdctl", "--endpoints", machine.url, f"--command-timeout={PATIENCE}s"]
        ours = [ctx.programs["quorate"], "ctl", "--endpoints", machine.url]

        def etcdctl(*arguments):
            done = wait_for(lambda: (done := ctx.run(*theirs, *arguments)).returncode == 0 and done, f"etcdctl {arguments[0]}")
            return done.stdout

        watch = ["watch", "--prefix", f"--rev={read(Client(machine).revision) + 1}", PREFIX]
        self.watches = [start(ctx, f"{machine.name}-watch-{at}", *tool, *watch) for at, tool in enumerate((theirs, ours))]
        lease = etcdctl("lease", "grant", ttl).split()[1]
        announce = [ctx.programs["quorate"], "v2", "--no-sync", "--endpoints", machine.url, "announce", "--ttl", ttl, self.keys[1], "up"]
        renewals = start(ctx, f"{machine.name}-lease", *theirs, "lease", "keep-alive", lease)
        self.programs = [*self.watches, renewals, start(ctx, f"{machine.name}-announce", *announce)]
        etcdctl("put", "--lease", lease, self.keys[0], "up")
        # etcd's client waits only 3 seconds for the response to its first keep-alive, whatever the TTL.
        wait_for(lambda: "keepalived" in renewals.output() or not renewals.alive, f"the first keep-alive of {machine.name}")
        self.await_lines(self.keys)

    def await_lines(self, lines):
        def has_them():
            for program in self.programs:
                expect(program.alive, f"{program.name} has ended: {program.output()[-500:]}")
            return all(set(lines) <= set(watch.output().splitlines()) for watch in self.watches)

        wait_for(has_them, f"the watchers of {self.machine.name} get {lines}")

    def deleted_keys(self):
        events = (itertools.pairwise(watch.output().splitlines()) for watch in self.watches)
        return {key for event, key in itertools.chain(*events) if event == "DELETE"}

    def stop(self):
        for program in self.programs:
            program.kill()


class Group:
    """The running machines, oldest first."""

    def __init__(self, ctx, hosts, zones, flags, ttl):
        self.ctx, self.hosts, self.zones, self.ttl = ctx, hosts, zones, ttl
        self.fleet = Fleet(ctx, flags=flags, host=hosts.bridge_address, vote_delay=None)
        self.running = []

    def start(self, count):
        """Returns the new machines, and the seconds until they were healthy."""
        started, machines = time.monotonic(), []
        for _ in range(count):
            number = len(self.fleet.machines) + 1
            zone = ["-zone", f"z{number % self.zones}"] if self.zones else []
            place = {"host": self.hosts.address(number), "prefix": ["ip", "netns", "exec", self.hosts.names[number - 1]]}
            machines.append(self.fleet.create(*zone, ports=(4001, 7001), **place).start())
        self.ctx.wait_healthy(machines, HEALTHY_WITHIN)
        return machines, time.monotonic() - started

    def add_services(self, machines):
        self.running += [Services(self.ctx, machine, self.ttl) for machine in machines]

    def end_oldest(self, kills):
        services = self.running.pop(0)
        machine = services.machine
        if not kills:
            machine.stop(PATIENCE)
            expect_equal(machine.process.returncode, 0, f"the exit code of {machine.name}")
        self.hosts.silence(self.fleet.machines.index(machine) + 1)
        machine.kill()
        services.stop()

    def verify(self, marker):
        """A watcher has missed no deletion if it has a later event."""
        eventually(lambda: any(can_write(services.machine, marker) for services in self.running), PATIENCE, f"a write of {marker}")
        keys = {key for services in self.running for key in services.keys}
        for services in self.running:
            services.await_lines([marker])
            gone = keys & services.deleted_keys()
            expect(not gone, f"the watchers of {services.machine.name} have seen the end of {sorted(gone)}")


def run(ctx, count, machines, kills, zones=0, flags=(), ttl=TTL, report=lambda line: None):
    """`kills` says for each replacement in turn whether it uses SIGKILL. Half of the replacements start the new machine first.
    Returns a summary."""
    group = Group(ctx, Hosts(ctx, machines + count), zones, flags, ttl)
    group.add_services(group.start(machines)[0])
    waits = []
    for number, is_killed in zip(range(count), itertools.cycle(kills)):
        starts_first = number >= count // 2
        if not starts_first:
            group.end_oldest(is_killed)
        new, seconds = group.start(1)
        waits.append(seconds)
        if starts_first:
            group.end_oldest(is_killed)
        group.add_services(new)
        report(f"{number + 1}: {new[0].name} was healthy after {seconds:.1f} s")

    # The key of a lost renewal expires meanwhile.
    time.sleep(ttl)
    group.verify(f"{PREFIX}marker")
    first = read(lambda: Client(group.running[0].machine).pairs(PREFIX))
    expect({key for services in group.running for key in services.keys} <= set(first), f"the keys at the end are {sorted(first)}")
    return f"{count} replacements; new machines were healthy after {statistics.median(waits):.1f} s (median), and {max(waits):.1f} s at most"


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", metavar="PATH", type=os.path.abspath, required=True, help="the server")
    parser.add_argument("--signal", choices=("KILL", "TERM"), required=True, help="how the machines end")
    parser.add_argument("--machines", metavar="N", type=int, default=3, help="default: %(default)s")
    parser.add_argument("--zones", metavar="N", type=int, default=0, help="default: none")
    parser.add_argument("--count", metavar="N", type=int, default=40, help="the number of replacements (default: %(default)s)")
    parser.add_argument("--scratch", metavar="DIR", type=os.path.abspath, help="directory for the members' data")
    arguments = parser.parse_args()
    use_ports(20000, 32000)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))

    ctx = Context({"quorate": arguments.quorate}, "quorate", arguments.scratch)
    try:
        print(run(ctx, arguments.count, arguments.machines, [arguments.signal == "KILL"], arguments.zones, report=print))
    except CheckFailed as error:
        sys.exit(f"\n{ctx.evidence()}\nrollouts: failed: {error}")
    finally:
        ctx.close()


if __name__ == "__main__":
    main()
