#!/usr/bin/env python3
"""One machine after the other is replaced, while the services of all machines announce themselves. Nobody runs a command.

    tests/e2e/replacements.py --quorate target/release/quorate --etcdctl target/release/etcdctl

Each machine has a daemon with the settings of deploy/systemd/cloud-config.yaml and short delays. Beside it, one service repeats
`etcdctl set --ttl`, one keeps a v3 lease alive, and one watches all announcements. Every second daemon ends with SIGKILL.
Fails if an announcement of a running machine disappears, or if the voters do not become complete again. Needs the
environment of run.py.
"""

import argparse
import asyncio
import contextlib
import itertools
import os
import pathlib
import re
import signal
import statistics
import sys
import threading
import time

from checking import CheckFailed, expect, expect_equal
from cluster import Context, can_write, free_port, use_ports, use_tls, use_users
from fleet import VOTE_DELAY, Fleet, names, wait_for
from operating import PATIENCE, Client
from programs import etcdctl_command, start, v3_directory

from tls import Certificates

CLOUD_CONFIG = pathlib.Path(__file__).resolve().parents[2] / "deploy/systemd/cloud-config.yaml"
PREFIX = "/machines/"
# In seconds. The lease of the Go client has the same.
TTL = 5
REMOVE_DELAY = 10


class SlowLinks:
    """Proxies that delay each direction by half of a round trip. Unlike `checks_members.Relay`, they keep the throughput."""

    def __init__(self, round_trip):
        self.delay, self.loop = round_trip / 2, asyncio.new_event_loop()
        # The loop refers only weakly to its tasks.
        self.tasks = set()
        threading.Thread(target=self.loop.run_forever, daemon=True).start()

    def add(self, target):
        """Returns a port that leads to the port `target`."""
        port = free_port()
        server = asyncio.start_server(lambda reader, writer: self.connect(reader, writer, target), "127.0.0.1", port)
        asyncio.run_coroutine_threadsafe(server, self.loop).result()
        return port

    async def connect(self, reader, writer, target):
        self.tasks.add(asyncio.current_task())
        asyncio.current_task().add_done_callback(self.tasks.discard)
        try:
            from_target, to_target = await asyncio.open_connection("127.0.0.1", target)
        except OSError:
            writer.close()
            return
        await asyncio.gather(self.carry(reader, to_target), self.carry(from_target, writer))

    async def carry(self, reader, writer):
        def deliver(data):
            if not writer.is_closing():
                writer.write(data)

        with contextlib.suppress(OSError):
            while data := await reader.read(1 << 16):
                self.loop.call_later(self.delay, deliver, data)
        self.loop.call_later(self.delay, writer.close)


class CloudFleet(Fleet):
    """Machines that get their settings from deploy/systemd/cloud-config.yaml, with other ports."""

    def __init__(self, ctx, round_trip):
        super().__init__(ctx)
        self.links = round_trip and SlowLinks(round_trip)

    def create(self):
        name, ports = self.next_name(), (free_port(), free_port())
        advertised = self.links.add(ports[1]) if self.links else ports[1]
        content = re.search(r"path: /etc/quorate/cloud-config.yaml\n.*?content: \|\n(.*?\n)\n", CLOUD_CONFIG.read_text(), re.DOTALL)[1]
        for old, new in (("http://HOST:4001/TOKEN", self.token), ("ipv4:4001", f"ipv4:{ports[0]}"), ("ipv4:7001", f"ipv4:{advertised}")):
            expect(old in content, f"{old} is missing: {content}")
            content = content.replace(old, new)
        further = {"cluster-vote-delay": VOTE_DELAY, "cluster-remove-delay": REMOVE_DELAY}
        if self.links:
            further["peer-bind-addr"] = f"127.0.0.1:{ports[1]}"
        indent = re.search(r"( +)discovery:", content)[1]
        file = self.ctx.dir / f"{name}.yaml"
        file.write_text(content + "".join(f"{indent}{key}: {value}\n" for key, value in further.items()))
        env = {"ETCD_CONFIG_FILE": str(file), "COREOS_PRIVATE_IPV4": "127.0.0.1", "ETCD_NAME": name}
        self.machines.append(self.ctx.member(name, env=env, ports=ports))
        return self.machines[-1]


class Services:
    """The programs of one machine. They use only its own daemon."""

    def __init__(self, ctx, machine, ttl):
        self.ctx, self.machine, self.keys = ctx, machine, [f"{PREFIX}{machine.name}/{kind}" for kind in ("lease", "ttl")]
        self.failures, self.error, self.stopped = 0, None, threading.Event()
        # In seconds: the longest call of `set`, and the longest pause between two calls. Only a busy machine makes a pause long.
        self.longest, self.longest_pause = 0, 0
        first = Client(machine, ctx.user).revision() + 1
        self.watch = start(ctx, f"{machine.name}-watch", *etcdctl_command(ctx, [machine]), "watch", "--prefix", f"--rev={first}", PREFIX)
        go_client = v3_directory() / "go-client"
        self.holder = start(ctx, f"{machine.name}-lease", go_client, "-announce", self.keys[0], machine.url, env=ctx.client_settings)
        self.announcer = threading.Thread(target=self.announce, args=[ttl], daemon=True)
        self.announcer.start()
        ctx.cleanups.append(self.stopped.set)
        wait_for(lambda: set(self.keys) <= set(self.lines()), f"the services of {machine.name} are announced")

    def announce(self, ttl):
        command = [self.ctx.programs["etcdctl"], "--endpoints", self.machine.url, "set", "--ttl", ttl, self.keys[1], "up"]
        try:
            while not self.stopped.is_set():
                started = time.monotonic()
                self.failures += self.ctx.run(*command).returncode != 0
                ended = time.monotonic()
                self.stopped.wait(1)
                self.longest, self.longest_pause = max(self.longest, ended - started), max(self.longest_pause, time.monotonic() - ended)
        except CheckFailed as error:
            self.error = error

    def lines(self):
        for program in (self.watch, self.holder):
            expect(program.alive, f"{program.name} has ended")
        expect(not self.error, f"the announcer of {self.machine.name}: {self.error}")
        return self.watch.output().splitlines()

    def stop(self):
        self.stopped.set()
        self.announcer.join()
        self.watch.kill()
        self.holder.kill()


def describe_calls(everything):
    failures = sum(services.failures for services in everything)
    longest, pause = max(services.longest for services in everything), max(services.longest_pause for services in everything)
    return f"{failures} calls of `set` failed, the longest took {longest:.1f} s, and the longest pause between two was {pause:.1f} s"


def verify(fleet, running, number):
    """No watcher has seen the deletion of a key whose service runs, and each machine finds all of these keys."""
    keys, marker = {key for services in running for key in services.keys}, f"{PREFIX}marker-{number}"
    fleet.write(marker)
    for services in running:
        # A watcher has missed no deletion if it has a later event.
        wait_for(lambda s=services: marker in s.lines(), f"the watcher of {services.machine.name} gets {marker}")
        gone = [key for event, key in itertools.pairwise(services.lines()) if event == "DELETE" and key in keys]
        expect(not gone, f"announcements have disappeared on {services.machine.name}: {gone}; {describe_calls(running)}")
        found = Client(services.machine, fleet.ctx.user).pairs(PREFIX, serializable=True)
        expect(keys <= set(found), f"{services.machine.name} lacks {sorted(keys - set(found))}")


def run(ctx, count, machines=5, round_trip=0, ttl=TTL, report=lambda line: None):
    """Returns a summary."""
    fleet = CloudFleet(ctx, round_trip)
    fleet.start(machines)
    if ctx.user:
        ctx.enable_authentication(fleet.leader())
        wait_for(lambda: all(can_write(machine, "/users") for machine in fleet.running), "all members know the user")
    everything = [Services(ctx, machine, ttl) for machine in fleet.running]
    healed = {"SIGKILL": [], "SIGTERM": []}

    for number in range(count):
        # Three kinds of victims and two signals, so all pairs occur.
        role, victim = (("the leader", fleet.leader()), ("a voter", fleet.voters()[0]), ("the oldest", fleet.running[0]))[number % 3]
        how = "SIGTERM" if number % 2 else "SIGKILL"
        had_vote = victim in fleet.voters()
        running = [services for services in everything if services.machine.alive]
        verify(fleet, running, number)
        next(services for services in running if services.machine is victim).stop()

        started = time.monotonic()
        if how == "SIGKILL":
            victim.kill()
        else:
            victim.stop(PATIENCE)
            expect_equal(victim.process.returncode, 0, f"the exit code of {victim.name}")
        newcomer = fleet.create().start()
        fleet.wait_for_voters()
        seconds = time.monotonic() - started
        healed[how] += [seconds] * had_vote
        ctx.wait_healthy([newcomer], PATIENCE)
        everything.append(Services(ctx, newcomer, ttl))
        report(f"{number + 1}: {how} for {victim.name}, {role}; the voters are {names(fleet.voters())} after {seconds:.1f} s")

    # A key whose renewals were lost expires meanwhile, because the remove delay is longer than the TTL.
    fleet.wait_for_members(fleet.running)
    running = [services for services in everything if services.machine.alive]
    verify(fleet, running, count)
    expect_equal(len(running), machines, "the number of running machines")
    for services in running:
        services.stop()
    times = [f"{statistics.median(t):.1f} s (at most {max(t):.1f}) after {how} ({len(t)} voters)" for how, t in healed.items() if t]
    return f"{count} replacements; the voters were complete in {' and '.join(times)}; {describe_calls(everything)}"


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", metavar="PATH", type=os.path.abspath, required=True, help="the server")
    parser.add_argument("--etcdctl", metavar="PATH", type=os.path.abspath, required=True, help="our etcdctl")
    parser.add_argument("--count", metavar="N", type=int, default=50, help="the number of replacements (default: %(default)s)")
    parser.add_argument("--secure", action="store_true", help="use TLS and users")
    parser.add_argument("--round-trip", metavar="MS", type=int, default=0, help="delay the links between the members")
    parser.add_argument("--scratch", metavar="DIR", type=os.path.abspath, help="directory for the members' data")
    parser.add_argument("--ports", metavar="FIRST-LAST", default="20000-31999", help="default: %(default)s")
    arguments = parser.parse_args()
    first, last = map(int, arguments.ports.split("-"))
    use_ports(first, last + 1)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))

    ctx = Context({"quorate": arguments.quorate, "etcdctl": arguments.etcdctl}, "quorate", arguments.scratch)
    try:
        if arguments.secure:
            use_tls(Certificates(arguments.quorate, ctx.dir / "certificates"))
            use_users()
        print(run(ctx, arguments.count, round_trip=arguments.round_trip / 1000, report=print))
    except CheckFailed as error:
        sys.exit(f"\n{ctx.evidence()}\nreplacements: failed: {error}")
    finally:
        ctx.close()


if __name__ == "__main__":
    main()
