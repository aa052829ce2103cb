#!/usr/bin/env python3
"""Runs the recommended fleet for hours under a small, mixed load, and checks that it does not grow or slow down.

    tests/e2e/long/soak.py --quorate target/release/quorate

Five machines vote. They have a cluster secret and the default settings, and only their peer ports are open to each other. Three of them
stay, serve the load and are measured. The other two are replaced again and again, also while they lead. The services of each machine
must keep their keys. Needs root, and the environment of run.py.

Half of the requests use v2, and half use v3 over gRPC, on the same keys. Clients register services, renew and overwrite keys, let
them expire, run queues and transactions, keep leases alive, list directories, compact, and start and abandon watches.
Once a minute, the script records memory, files, threads, disk space and latency. The first third of the time fills the
event history and the caches. In the last third, nothing may be higher than in the second one, except for the tolerance in `LIMITS`.
Prints a Markdown table, and exits with status 1 if something grew.
"""

import contextlib
import csv
import itertools
import os
import pathlib
import statistics
import sys
import threading
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1]))
from support import standalone
from support.cluster import request
from support.driver import Driver, Loop, Services, expect_alive
from support.fleet import SecretFleet
from support.operating import endpoints, quorate
from support.soak_load import ImpatientWatcher, LeaseHolder, V2Client, V2Watcher, V3Client, V3Watcher, compact

MIB = 1 << 20
# For each API.
CLIENTS = 2
KINDS = ("v2 write", "v2 read", "v3 write", "v3 read")
# Rows between two compactions. With the default interval, this is the rhythm of Kubernetes.
COMPACTION_ROWS = 5
# Rows between two replacements.
REPLACEMENT_ROWS = 4
MACHINES, STAYING = 5, 3
# Of the services on each machine, in seconds.
TTL = 10
# Seconds between two counts of files and threads. A checkpoint needs more of both, and one count per row would often miss it.
COUNT_INTERVAL = 0.2

# Column: (unit, allowed factor, allowed increase). A value may exceed the earlier one by both. Other programs on the machine
# influence the latency.
LIMITS = {
    "memory": ("MiB", 1.05, 8),
    # The kernel's peak since the last row. It includes each checkpoint, which a sample meets only by chance.
    "peak memory": ("MiB", 1.05, 8),
    "files": ("", 1.0, 8),
    "threads": ("", 1.0, 2),
    "keys and history": ("MiB", 1.05, 1),
    # A fixed limit, because the log can grow for hours before a member removes its beginning.
    "disk": ("MiB", 0, 256),
    **{f"{kind} {name}": limit for kind in KINDS for name, limit in (("p50", ("ms", 1.5, 2)), ("p99", ("ms", 2.0, 20)))},
}


def disk_use(directory):
    """Allocated bytes of all files."""
    total = 0
    for where, _, names in os.walk(directory):
        for name in names:
            with contextlib.suppress(FileNotFoundError):
                total += os.stat(os.path.join(where, name)).st_blocks * 512
    return total


def state_size(member):
    """Bytes of all keys and values, and of the v3 history."""
    lines = request("GET", f"http://{member.host}:{member.client_port}/metrics").text.splitlines()
    metrics = dict(line.rsplit(" ", 1) for line in lines if line.startswith("quorate_"))
    return float(metrics["quorate_store_bytes"]) + float(metrics["quorate_v3_history_bytes"])


def milliseconds(times, share):
    return 1000 * sorted(times)[int(share * (len(times) - 1))] if times else 0.0


def proc_directory(member):
    if not member.alive:
        sys.exit(f"soak: {member.name} has ended:\n{member.output()[-2000:]}")
    return pathlib.Path(f"/proc/{member.process.pid}")


def measure(members, clients, seconds):
    """Observes the members for some seconds. Returns their highest values, and the latency since the last call."""
    row = dict.fromkeys(("memory", "peak memory", "files", "threads", "keys and history", "disk"), 0)
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        time.sleep(COUNT_INTERVAL)
        for process in map(proc_directory, members):
            row["threads"] = max(row["threads"], len(os.listdir(process / "task")))
            row["files"] = max(row["files"], len(os.listdir(process / "fd")))
    for member in members:
        process = proc_directory(member)
        status = dict(line.split(":", 1) for line in (process / "status").read_text().splitlines())
        row["memory"] = max(row["memory"], int(status["VmRSS"].split()[0]) * 1024 / MIB)
        row["peak memory"] = max(row["peak memory"], int(status["VmHWM"].split()[0]) * 1024 / MIB)
        # This resets the peak; see proc_pid_clear_refs(5).
        (process / "clear_refs").write_text("5")
        row["keys and history"] = max(row["keys and history"], state_size(member) / MIB)
        row["disk"] = max(row["disk"], disk_use(member.data) / MIB)
    for kind in KINDS:
        times = [taken for client in clients for taken in client.take(kind)]
        row |= {f"{kind} p50": milliseconds(times, 0.5), f"{kind} p99": milliseconds(times, 0.99)}
    return row


def summarize(rows):
    """Prints the table. Returns the columns that grew."""
    third = len(rows) // 3
    thirds = rows[:third], rows[third : 2 * third], rows[2 * third :]
    grown = []
    print("\n| | first third | second | last | allowed |\n| --- | ---: | ---: | ---: | ---: |")
    for name, (unit, factor, increase) in LIMITS.items():
        # The latency of a single minute says more about the machine. The peak of the memory has its own column.
        combine = statistics.median if unit == "ms" or name == "memory" else max
        values = [combine(row[name] for row in part) for part in thirds]
        limit = values[1] * factor + increase
        label = f"{name}, {unit}" if unit else name
        print(f"| {label} | " + " | ".join(f"{value:.1f}" if unit else f"{value:.0f}" for value in (*values, limit)) + " |")
        if values[2] > limit:
            grown.append(name)
    return grown


def replace(driver, number):
    """Replaces the older one of the machines that do not stay. Two signals and three turns, so the leader meets both signals."""
    fleet = driver.fleet
    old = fleet.running[STAYING]
    if number % 3 == 0 and (leader := fleet.leader()) is not old:
        quorate(fleet.ctx, "ctl", "move-leader", *fleet.ids(old), *endpoints([leader]))
    driver.replace(old, kills=number % 2 == 0, starts_first=False)
    fleet.wait_for_voters()
    driver.verify_after_ttl()


def main():
    parser = standalone.parser(__doc__)
    parser.add_argument("--hours", type=float, default=2, help="default: %(default)s")
    parser.add_argument("--rate", type=float, default=200, help="requests per second (default: %(default)s)")
    parser.add_argument("--interval", type=float, default=60, metavar="SECONDS", help="between two rows (default: %(default)s)")
    parser.add_argument("--out", metavar="FILE", help="write all rows to a CSV file")
    arguments = parser.parse_args()
    if arguments.hours * 3600 < 6 * arguments.interval:
        parser.error("the run must be at least six times as long as --interval")

    stopped, rows = threading.Event(), []
    with standalone.context(arguments) as ctx, contextlib.ExitStack() as first_cleanups:
        first_cleanups.callback(stopped.set)
        fleet = SecretFleet(ctx, size=MACHINES, vote_delay=None)
        driver = Driver(fleet, [Services.etcd_watch, Services.etcd_lease, Services.our_announce], TTL)
        driver.found(MACHINES)
        members, numbers = fleet.machines[:STAYING], itertools.count()
        kinds = [V2Client, V3Client] * CLIENTS
        clients = [kind(number, members, arguments.rate / len(kinds), stopped) for number, kind in enumerate(kinds)]
        watchers = [kind(member, stopped) for kind in (V2Watcher, V3Watcher, ImpatientWatcher) for member in members]
        holders = [LeaseHolder(member, stopped) for member in members]
        threads, started, revision = clients + watchers + holders, time.monotonic(), 0
        for thread in threads:
            thread.start()
        replacer = Loop(ctx, "the replacement of machines", REPLACEMENT_ROWS * arguments.interval, lambda: replace(driver, next(numbers)))
        while time.monotonic() - started < arguments.hours * 3600:
            values = measure(members, clients, arguments.interval)
            row = {"minutes": (time.monotonic() - started) / 60} | values
            rows.append(row)
            if not all(thread.is_alive() for thread in threads):
                sys.exit("soak: failed: a client has ended")
            expect_alive([replacer])
            if len(rows) % COMPACTION_ROWS == 0:
                revision = compact(members[0], revision)
            print(", ".join(f"{name} {value:.1f}" for name, value in row.items()), flush=True)
            if arguments.out:
                with open(arguments.out, "w", newline="") as file:
                    writer = csv.DictWriter(file, row)
                    writer.writeheader()
                    writer.writerows({name: f"{value:.2f}" for name, value in row.items()} for row in rows)
        replacer.kill()
        replacer.join()
        expect_alive([replacer])
        driver.verify()
        grown = summarize(rows)
        requests, errors = sum(client.sent for client in clients), sum(thread.errors for thread in threads)
        events = sum(watcher.events for watcher in watchers)
        hours, replaced = (time.monotonic() - started) / 3600, len(fleet.machines) - MACHINES
        print(f"\n{hours:.1f} hours, {replaced} replacements, {requests} requests, {events} events, {errors} errors")
    if grown or errors:
        sys.exit(f"soak: failed: {', '.join(grown) or 'errors'}")


if __name__ == "__main__":
    main()
