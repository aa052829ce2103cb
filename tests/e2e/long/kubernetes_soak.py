#!/usr/bin/env python3
"""Loads objects through a Kubernetes API server into three members, and changes them while members are killed.

    tests/e2e/long/kubernetes_soak.py --quorate target/release/quorate

Each round lists all objects in pages. It kills a member after a third of the pages, and starts it again after two thirds. In
every second round, that member is the leader. The first member is never killed, because a restart would hide a leak.

The run fails unless a watcher gets exactly the acknowledged changes, each list has exactly the objects of its resource version,
and the peaks of memory and disk space in the last third of the changes are those of the second third, within `TOLERANCE`.
A member keeps two checkpoints and the log since the older one, so the disk space has its first full peak at the third checkpoint
after the load. With the defaults, one is due about every 50,000 changes. A machine that is too slow for the rate takes longer.
Needs root, kubeadm, kube-apiserver and ETCD_V3_DIR: see tests/README.md.
"""

import argparse
import contextlib
import json
import os
import pathlib
import random
import signal
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1]))
from soak import MIB, disk_use
from support import kubeadm
from support.checking import CheckFailed, eventually, expect, expect_equal
from support.cluster import Context, use_ports
from support.control_plane import CONFIG_MAPS, ControlPlane
from support.programs import etcdctl, v3_directory

LOADERS = 16
PAGE = 500
# A peak may exceed the earlier one by this factor, plus this number of MiB.
TOLERANCE = (1.05, 16)


def change_of(item):
    return int(item["metadata"]["annotations"]["change"])


class Writer:
    """Changes one object after the other, and keeps the events that a watcher must get."""

    def __init__(self, plane, size):
        self.plane, self.size = plane, size
        self.names, self.events, self.slowest = [], [], 0.0

    def body(self, name, change):
        data = {"value": random.randbytes(self.size // 2).hex()}
        return {"metadata": {"name": name, "annotations": {"change": str(change)}}, "data": data}

    def load(self, count):
        self.names = [f"object-{number}" for number in range(count)]
        pool = ThreadPoolExecutor(LOADERS)
        try:
            list(pool.map(lambda name: self.plane.create(CONFIG_MAPS, self.body(name, 0)), self.names))
        finally:
            pool.shutdown(cancel_futures=True)

    def write(self, event, statuses, method, path, body=None):
        started = time.monotonic()
        self.plane.until(statuses, method, path, body)
        self.slowest = max(self.slowest, time.monotonic() - started)
        self.events.append(event)

    def change(self):
        """Updates an object, or replaces it by one with a new name. A repeated request has no further effect."""
        index, change = random.randrange(len(self.names)), len(self.events) + 1
        old, new = self.names[index], f"object-{index}-{change}"
        if random.random() < 0.8:
            self.write(("MODIFIED", old, change), (200,), "PUT", f"{CONFIG_MAPS}/{old}", self.body(old, change))
            return
        self.write(("DELETED", old, None), (200, 404), "DELETE", f"{CONFIG_MAPS}/{old}")
        self.write(("ADDED", new, change), (201, 409), "POST", CONFIG_MAPS, self.body(new, change))
        self.names[index] = new

    def run(self, rate, stopped):
        due = time.monotonic()
        while not stopped.wait(max(0, due - time.monotonic())):
            before = len(self.events)
            self.change()
            due = max(due + (len(self.events) - before) / rate, time.monotonic() - 10)


class Observer:
    """Compares the events with the writes, and the lists with the result of the events."""

    def __init__(self, plane, writer):
        def summary(event):
            kind, metadata = event["type"], event["object"]["metadata"]
            return int(metadata["resourceVersion"]), (kind, metadata["name"], None if kind == "DELETED" else change_of(event["object"]))

        self.writer, self.objects, self.applied = writer, dict.fromkeys(writer.names, 0), 0
        self.events = plane.watch(CONFIG_MAPS, summary)

    def expect_events(self):
        count = len(self.writer.events)
        eventually(lambda: len(self.events) >= count, 120, f"the watcher has {count} events", interval=0.2)
        for number in range(self.applied, count):
            expect_equal(self.events[number][1], self.writer.events[number], f"event {number}")
        return count

    def expect_list(self, version, listed):
        count = self.expect_events()
        while self.applied < count and self.events[self.applied][0] <= version:
            kind, name, change = self.events[self.applied][1]
            if kind == "DELETED":
                del self.objects[name]
            else:
                self.objects[name] = change
            self.applied += 1
        wrong = set(listed) ^ self.objects.items()
        expect(not wrong, f"the list at {version} differs in {len(wrong)} entries, such as {sorted(wrong)[:10]}")
        expect(listed == sorted(self.objects.items()), f"the list at {version} has a wrong order or repeats objects")


class Meter:
    """Measures the highest memory and disk space of a member, and the processor time of all."""

    def __init__(self, members, writer):
        self.members, self.writer, self.seconds, self.samples = members, writer, {}, []

    def sample(self):
        memory = 0
        for member in self.members:
            pid = member.process.pid
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                # The fields after the name of the program; see proc_pid_stat(5).
                fields = pathlib.Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
                self.seconds[pid] = (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")
                memory = max(memory, int(fields[21]) * os.sysconf("SC_PAGE_SIZE"))
        disk = max(disk_use(member.data) for member in self.members)
        changes = len(self.writer.events)
        self.samples.append({"changes": changes, "memory": memory / MIB, "disk": disk / MIB, "processor": sum(self.seconds.values())})

    def run(self, stopped):
        while not stopped.wait(1):
            self.sample()

    def summarize(self):
        """Prints the peaks. Returns the names of those that grew."""
        end, (factor, increase), grown = self.samples[-1]["changes"] + 1, TOLERANCE, []
        thirds = [[sample for sample in self.samples if 3 * sample["changes"] // end == number] for number in range(3)]
        print("\n| peak of a member, MiB | first third | second | last | allowed |\n| --- | ---: | ---: | ---: | ---: |")
        for name in ("memory", "disk"):
            peaks = [max(sample[name] for sample in part) for part in thirds]
            limit = peaks[1] * factor + increase
            print(f"| {name} | " + " | ".join(f"{value:.0f}" for value in (*peaks, limit)) + " |")
            if peaks[2] > limit:
                grown.append(name)
        return grown


def choose_victim(ctx, members, number):
    victim, leader = members[1 + number // 2 % 2], ctx.leader(members, timeout=60)
    if number % 2 == 0 and leader is not victim:
        etcdctl(ctx, [leader], "move-leader", kubeadm.member_id(ctx, members, victim))
    return victim


def list_during_restart(ctx, plane, members, victim, objects):
    """Returns the resource version of the list, and the name and last change of each object."""
    pages, listed = -(-objects // PAGE), []
    for number, page in enumerate(plane.pages(CONFIG_MAPS, PAGE)):
        listed += [(item["metadata"]["name"], change_of(item)) for item in page["items"]]
        if number == pages // 3:
            victim.kill()
        if number == 2 * pages // 3:
            victim.start()
            ctx.wait_healthy(members, timeout=120)
    return int(page["metadata"]["resourceVersion"]), listed


def run(ctx, arguments, stopped):
    members = kubeadm.create_nodes(ctx, v3_directory() / "etcd" if arguments.etcd else os.path.abspath(arguments.quorate))
    kubeadm.form(ctx, members)
    plane = ControlPlane(ctx, members, *([] if arguments.watch_cache else ["--watch-cache-sizes=configmaps#0"]))
    writer = Writer(plane, arguments.size)
    meter, started = Meter(members, writer), time.monotonic()
    writer.load(arguments.objects)
    meter.sample()
    loaded = meter.samples[0]["processor"]
    print(f"loaded {arguments.objects} objects in {time.monotonic() - started:.0f} s, with {loaded:.0f} s of the members' processor time")

    observer, threads, started = Observer(plane, writer), ThreadPoolExecutor(), time.monotonic()
    writing, measuring = threads.submit(writer.run, arguments.rate, stopped), threads.submit(meter.run, stopped)
    rounds, leaders = 0, 0
    while len(writer.events) < arguments.minutes * 60 * arguments.rate:
        victim = choose_victim(ctx, members, rounds)
        leaders += victim.leads()
        version, listed = list_during_restart(ctx, plane, members, victim, arguments.objects)
        # The list may contain a write that is not acknowledged yet.
        count = len(writer.events)
        eventually(lambda count=count: len(writer.events) > count or writing.done(), 150, "a further write")
        for task in (writing, measuring):
            if task.done():
                task.result()
        observer.expect_list(version, listed)
        rounds += 1
        now = ", ".join(f"{name} {value:.0f}" for name, value in meter.samples[-1].items())
        print(f"minute {(time.monotonic() - started) / 60:.1f}: {now}", flush=True)
        time.sleep(max(0, started + rounds * arguments.interval - time.monotonic()))
    stopped.set()
    writing.result()
    measuring.result()
    expect_equal(observer.expect_events(), len(observer.events), "the number of events")

    grown = meter.summarize()
    seconds, used = time.monotonic() - started, meter.samples[-1]["processor"] - loaded
    status = json.loads(etcdctl(ctx, members[:1], "endpoint", "status", "--write-out=json"))[0]["Status"]
    print(f"\n{seconds / 60:.1f} minutes, {len(writer.events)} changes and events; the slowest change took {writer.slowest:.1f} s")
    print(f"{rounds} complete lists and kills, {leaders} of the leader; dbSize {status['dbSize'] / MIB:.0f} MiB")
    print(f"processor time of all members: {used:.0f} s, or {100 * used / seconds / len(members):.1f} % of a core for each")
    expect(not grown, f"still growing: {', '.join(grown)}")


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    store = parser.add_mutually_exclusive_group(required=True)
    store.add_argument("--quorate", metavar="PATH", help="the server")
    store.add_argument("--etcd", action="store_true", help="use the etcd in ETCD_V3_DIR, for a comparison")
    parser.add_argument("--objects", type=int, default=50_000, help="number of ConfigMaps (default: %(default)s)")
    parser.add_argument("--size", type=int, default=2048, metavar="BYTES", help="of the data of each (default: %(default)s)")
    parser.add_argument("--minutes", type=float, default=75, help="after the load, at the full rate (default: %(default)s)")
    parser.add_argument("--rate", type=float, default=50, help="changes per second (default: %(default)s)")
    parser.add_argument("--interval", type=float, default=60, metavar="SECONDS", help="between two kills (default: %(default)s)")
    parser.add_argument("--watch-cache", action="store_true", help="let the API server's cache serve the lists and the watch")
    parser.add_argument("--scratch", metavar="DIR", type=os.path.abspath, help="directory for the members' data")
    parser.add_argument("--ports", metavar="FIRST-LAST", default="20000-31999", help="default: %(default)s")
    arguments = parser.parse_args()
    if arguments.objects < 3 * PAGE or arguments.rate <= 0 or not 0 < 3 * arguments.interval <= arguments.minutes * 60:
        parser.error(f"needs at least {3 * PAGE} objects, a positive rate, and the time for three intervals")
    first, last = map(int, arguments.ports.split("-"))
    use_ports(first, last + 1)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))

    ctx, stopped = Context({}, "etcd" if arguments.etcd else "quorate", arguments.scratch), threading.Event()
    try:
        run(ctx, arguments, stopped)
    except CheckFailed as error:
        sys.exit(f"{ctx.evidence()}\nkubernetes_soak: failed: {error}")
    finally:
        stopped.set()
        ctx.close()


if __name__ == "__main__":
    main()
