"""Operates the example service as deploy/embed.md says, while a client writes. Takes about five minutes.

Processes stand for the Pods of service.yaml, with their names and settings. After each step, every replica must have every acknowledged
write. A second cluster would lack the earlier ones, and the first cluster would lack those of the second.
"""

import argparse
import contextlib
import itertools
import os
import pathlib
import random
import re
import shutil
import sys
import threading
import time
import types

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1]))
from guest import last, leaders, recover, run_scenario
from support.checking import eventually, expect, expect_equal
from support.cluster import request
from support.disks import FaultyDisk
from support.fleet import secret_file
from support.hosts import Hosts
from support.programs import start, write

MANIFEST = (pathlib.Path(__file__).resolve().parents[3] / "src/embed/examples/service.yaml").read_text()
FOUNDERS = re.search(r'name: FOUNDERS, value: "(.*)"', MANIFEST)[1]
ALL_REPLICAS = re.search(r"name: ALL_REPLICAS, value: ([\w-]+)", MANIFEST)[1]
SOLE_FOUNDER = FOUNDERS.split(",")[0]
REPLICAS_MAX = 5

# In seconds: for how long a replica that must not found a cluster is watched. One that may do so needs at most five.
WATCH_SECONDS = 10


def host_name(ordinal):
    return f"app-{ordinal}.{ALL_REPLICAS}"


class Replicas:
    """What a StatefulSet does. `settings` apply to the replicas that start from now on."""

    def __init__(self, ctx, program, founders):
        self.ctx, self.program, self.hosts = ctx, program, Hosts(ctx, REPLICAS_MAX)
        self.settings = {"FOUNDERS": founders, "ALL_REPLICAS": ALL_REPLICAS, "SECRET_FILE": secret_file(ctx)}
        lines = (f"{self.hosts.address(ordinal + 1)} {host_name(ordinal)} {ALL_REPLICAS}\n" for ordinal in range(REPLICAS_MAX))
        self.names = write(ctx, "hosts", "".join(lines))
        self.running, self.acknowledged, self.numbers = {}, [], itertools.count()
        self.step_began = time.monotonic()

    def volume(self, ordinal):
        return self.ctx.dir / host_name(ordinal)

    def start(self, ordinal):
        self.volume(ordinal).mkdir(exist_ok=True)
        # `ip netns exec` gives the process mounts of its own.
        with_names = ("sh", "-c", 'mount --bind "$0" /etc/hosts && exec "$@"', self.names)
        command = (*self.hosts.prefix(ordinal + 1), *with_names, "env", "--chdir", self.volume(ordinal), self.program)
        self.running[ordinal] = start(self.ctx, host_name(ordinal), *command, env=self.settings | {"HOST": host_name(ordinal)})

    def stop(self, *ordinals):
        """Sends SIGTERM to all at once. Returns those that ask to keep their disks."""
        stopping = {ordinal: self.running.pop(ordinal) for ordinal in ordinals}
        for replica in stopping.values():
            replica.process.terminate()
        for replica in stopping.values():
            expect_equal(replica.wait_for_exit(30), 0, f"the exit code of {replica.name}")
        return [ordinal for ordinal, replica in stopping.items() if "keep the disk of this replica" in replica.output()]

    def status(self, ordinal, method, path, body=None):
        """Returns None without a response."""
        with contextlib.suppress(OSError):
            return request(method, f"http://{self.hosts.address(ordinal + 1)}:8080{path}", body=body).status
        return None

    def has_member(self, ordinal):
        """The metrics are empty while the member starts."""
        with contextlib.suppress(OSError):
            return "quorate_healthy" in request("GET", f"http://{self.hosts.address(ordinal + 1)}:8080/metrics").text
        return False

    def is_ready(self, ordinal):
        expect(self.running[ordinal].alive, f"{host_name(ordinal)} has ended")
        expect(self.status(ordinal, "GET", "/livez") in (200, None), f"{host_name(ordinal)} fails the liveness probe")
        return self.status(ordinal, "GET", "/readyz") == 200

    def await_ready(self, *ordinals):
        eventually(lambda: all([self.is_ready(ordinal) for ordinal in ordinals]), 120, f"the replicas {ordinals} are ready")

    def scale(self, count):
        needed = self.stop(*(ordinal for ordinal in self.running if ordinal >= count))
        for ordinal in set(range(count)) - set(self.running):
            self.start(ordinal)
        self.await_ready(*self.running)
        return needed

    def update(self, keeps_disks):
        for ordinal in sorted(self.running, reverse=True):
            self.stop(ordinal)
            if not keeps_disks:
                shutil.rmtree(self.volume(ordinal))
            self.start(ordinal)
            self.await_ready(ordinal)

    def tool(self, ordinal, *arguments):
        """Runs `quorate` beside a replica, where it finds the client port by itself."""
        done = self.ctx.run(*self.hosts.prefix(ordinal + 1), self.ctx.programs["quorate"], *arguments)
        expect_equal(done.returncode, 0, f"the exit code of quorate {arguments} ({done.stdout}{done.stderr})")
        return done.stdout

    def write(self, ordinal):
        name = f"s{next(self.numbers)}"
        is_acknowledged = self.status(ordinal, "PUT", f"/settings/{name}", name.encode()) == 200
        if is_acknowledged:
            self.acknowledged.append(name)
        return is_acknowledged

    @contextlib.contextmanager
    def writing(self):
        """Writes to all hosts, also to replicas that are not ready."""
        done = threading.Event()

        def keep_writing():
            while not done.wait(0.02):
                self.write(random.randrange(REPLICAS_MAX))

        writers = [threading.Thread(target=keep_writing) for _ in range(3)]
        for writer in writers:
            writer.start()
        try:
            yield
        finally:
            done.set()
            for writer in writers:
                writer.join()

    def expect_all_writes(self, step):
        for ordinal in self.running:
            eventually(lambda ordinal=ordinal: self.write(ordinal), 30, f"a write through {host_name(ordinal)}")
        expected = list(self.acknowledged)
        for ordinal in self.running:
            found = self.tool(ordinal, "ctl", "get", "--prefix", "/settings/", "--print-value-only").split()
            expect_equal(set(expected) - set(found), set(), f"{step}: the writes that {host_name(ordinal)} lacks")
            expect_equal(self.status(ordinal, "GET", f"/settings/{expected[0]}"), 200, "the status of a read")
        print(f"{step}: {len(self.running)} replicas have all {len(expected)} writes, after {time.monotonic() - self.step_began:.0f} s")
        self.step_began = time.monotonic()

    def expect_waiting(self, ordinal):
        """The replica lives, but it is not ready, and accepts no write."""
        eventually(lambda: self.status(ordinal, "GET", "/livez") == 200, 30, "the liveness probe passes")
        end = time.monotonic() + WATCH_SECONDS
        while time.monotonic() < end:
            expect(not self.is_ready(ordinal) and not self.write(ordinal), f"{host_name(ordinal)} has founded a cluster")
            time.sleep(0.2)


def scale_and_update(ctx, program):
    replicas = Replicas(ctx, program, SOLE_FOUNDER)
    with replicas.writing():
        replicas.scale(1)
        replicas.expect_all_writes("one founder")
        replicas.settings["FOUNDERS"] = FOUNDERS
        replicas.update(keeps_disks=True)
        for count in (3, 5, 1):
            replicas.scale(count)
            replicas.expect_all_writes(f"scaled to {count}")
        expect_equal(replicas.scale(0), [0], "the replicas whose disks must stay")
        replicas.scale(3)
        replicas.expect_all_writes("scaled to 0 and to 3")

        for keeps_disks in (True, False):
            replicas.update(keeps_disks)
            replicas.expect_all_writes(f"updated with {'kept' if keeps_disks else 'empty'} disks")

        # The first founder returns empty, and cannot reach the others at first.
        replicas.running.pop(0).kill()
        shutil.rmtree(replicas.volume(0))
        replicas.hosts.drop(1, "alone", f"ip saddr != {replicas.hosts.bridge_address}")
        replicas.start(0)
        replicas.expect_waiting(0)
        replicas.hosts.accept(1, "alone")
        replicas.await_ready(0)
        replicas.expect_all_writes("a volume was lost")

        # The disks of the last two replicas know none of the present members.
        replicas.scale(5)
        replicas.expect_all_writes("scaled to 5 with old disks")
        replicas.update(keeps_disks=False)
        replicas.scale(1)
        replicas.expect_all_writes("updated with empty disks, and scaled to 1")


def shrink_with_slow_disks(ctx, program):
    """Each vote that moves needs several entries, and so several seconds."""
    replicas, all_disks = Replicas(ctx, program, FOUNDERS), types.SimpleNamespace(name="all", env={})
    disk = FaultyDisk(ctx, all_disks)
    replicas.settings |= all_disks.env
    # With an fsync as long as the election timeout, the votes may not move in time. The replicas must then say so.
    for fsync_ms, may_keep_votes in ((500, False), (1000, True)):
        replicas.scale(5)
        replicas.expect_all_writes("five replicas")
        disk.delay("sync", fsync_ms)
        needed = replicas.stop(1, 2, 3, 4)
        expect(may_keep_votes or not needed, f"the replicas {needed} have stopped with their votes")
        disk.heal()
        for ordinal in needed:
            replicas.start(ordinal)
        replicas.await_ready(*replicas.running)
        replicas.expect_all_writes(f"scaled to 1 with an fsync of {fsync_ms} ms")


def found_and_restore(ctx, program):
    replicas = Replicas(ctx, program, FOUNDERS)
    replicas.start(0)
    replicas.expect_waiting(0)
    replicas.scale(3)
    replicas.expect_all_writes("three founders")
    replicas.scale(0)
    replicas.scale(3)
    replicas.expect_all_writes("all stopped at once, and started again")

    replicas.tool(1, "backup", "--out", ctx.dir / "keys.gz")
    replicas.scale(0)
    for ordinal in range(3):
        shutil.rmtree(replicas.volume(ordinal))
    usual = replicas.settings
    replicas.settings = usual | {"FOUNDERS": SOLE_FOUNDER, "RESTORE": str(ctx.dir / "keys.gz")}
    replicas.scale(1)
    replicas.settings = usual
    replicas.update(keeps_disks=True)
    replicas.scale(3)
    replicas.expect_all_writes("restored")

    # The restored cluster has three voters again.
    replicas.running.pop(0).kill()
    replicas.expect_all_writes("the restored replica was killed")


def leave_and_return(ctx, program):
    """A replica gets SIGTERM before it has caught up, and others get it while self-healing is off."""
    replicas = Replicas(ctx, program, SOLE_FOUNDER)
    replicas.scale(1)
    replicas.expect_all_writes("one founder")

    def stop_newcomer(ordinal):
        # It can ask for its place, but the leader cannot connect to send the log.
        replicas.hosts.drop(ordinal + 1, "behind", "tcp dport 7001")
        replicas.start(ordinal)
        eventually(lambda: replicas.has_member(ordinal), 60, "the start has ended")
        replicas.running[ordinal].process.terminate()
        replicas.hosts.accept(ordinal + 1, "behind")
        expect_equal(replicas.running.pop(ordinal).wait_for_exit(30), 0, "the exit code of the new replica")

    stop_newcomer(1)
    replicas.scale(3)
    replicas.expect_all_writes("a new replica has left and returned")

    replicas.tool(0, "healing", "off")
    stop_newcomer(3)
    expect_equal(replicas.stop(2), [2], "the replicas whose disks must stay")
    replicas.scale(4)
    replicas.expect_all_writes("a new replica and a voter have left and returned without healing")


def await_work(replicas):
    """All replicas see each other's registrations, and one of them leads."""
    running, expected = replicas.running.values(), " ".join(map(host_name, sorted(replicas.running)))
    eventually(lambda: len(leaders(running)) == 1 and all(last(it, "instances") == expected for it in running), 120, "the replicas work")


def restart_at_the_quota(ctx, program):
    replicas = Replicas(ctx, program, SOLE_FOUNDER)
    replicas.scale(1)
    replicas.expect_all_writes("one founder")
    for number in itertools.count():
        if replicas.status(0, "PUT", f"/settings/large{number}", b"v" * 1_000_000) == 503:
            break
    replicas.update(keeps_disks=True)
    eventually(lambda: "keeps trying: no space" in replicas.running[0].output(), 30, "the replica waits for space")
    for large in range(number):
        expect_equal(replicas.status(0, "DELETE", f"/settings/large{large}"), 200, "the status of a delete")
    await_work(replicas)
    replicas.expect_all_writes(f"restarted at the quota, with {number} MB")


def recover_in_process(ctx, program):
    """Two voters are lost. No process ends: neither the recovered replica, nor one that follows, nor a lost voter that returns."""
    replicas = Replicas(ctx, program, FOUNDERS)
    replicas.scale(4)
    replicas.expect_all_writes("three voters and a standby")
    for ordinal in (1, 2):
        replicas.running.pop(ordinal).kill()

    def survivor_if_recovered():
        return next(([ordinal] for ordinal in replicas.running if recover(ctx, replicas.volume(ordinal))), None)

    [survivor] = eventually(survivor_if_recovered, 60, "the recovery", 0.5)
    await_work(replicas)
    replicas.scale(4)
    await_work(replicas)
    replicas.expect_all_writes("recovered")
    followers = {ordinal for ordinal in replicas.running if (replicas.volume(ordinal) / "data/before-recovery-1").exists()}
    expect_equal(followers, set(replicas.running) - {survivor}, "the replicas that have moved their data aside")


SCENARIOS = (leave_and_return, restart_at_the_quota, recover_in_process, scale_and_update, shrink_with_slow_disks, found_and_restore)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("quorate", type=os.path.abspath, help="the program with the tools")
    parser.add_argument("service", type=os.path.abspath, help="the example")
    parser.add_argument("--only", choices=[scenario.__name__ for scenario in SCENARIOS], help="run one scenario")
    arguments = parser.parse_args()
    for scenario in SCENARIOS:
        if arguments.only in (None, scenario.__name__):
            run_scenario(scenario, arguments.quorate, arguments.service)


if __name__ == "__main__":
    main()
