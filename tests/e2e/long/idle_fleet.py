#!/usr/bin/env python3
"""Measures what an idle fleet costs, for several numbers of members with data. All other machines forward their clients.

    tests/e2e/long/idle_fleet.py --quorate target/release/quorate --machines 100 --members 4 16 64

All machines have one token of size 3 and the default delays. Prints a row of a Markdown table for each number of members.
The bytes are what the voters send to other members for one small write, without the heartbeats of the same time.
"""

import pathlib
import re
import statistics
import sys
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1]))
from support import standalone
from support.checking import allow_open_files, expect_equal
from support.cluster import request
from support.fleet import Fleet

WRITES = 200
# Machines start in groups, because few cores must start all of them.
GROUP = 8


def processor_seconds(machine):
    """Sums the exact times of the threads. The ticks in `stat` are too coarse for an idle process."""
    threads = pathlib.Path(f"/proc/{machine.process.pid}/task").glob("*/schedstat")
    return sum(int(thread.read_text().split()[0]) for thread in threads) / 1e9


def sockets(machine):
    return sum(file.is_socket() for file in pathlib.Path(f"/proc/{machine.process.pid}/fd").iterdir())


def mebibytes(machine):
    """The proportional set size, because all machines share the pages of the program here."""
    return int(re.search(r"^Pss: +(\d+)", pathlib.Path(f"/proc/{machine.process.pid}/smaps_rollup").read_text(), re.MULTILINE)[1]) / 1024


def sent_bytes(voters):
    texts = [request("GET", f"{voter.url}/metrics").text for voter in voters]
    return sum(float(found) for text in texts for found in re.findall(r"^etcd_network_peer_sent_bytes_total\S* (\S+)$", text, re.MULTILINE))


def measure(ctx, machines, members, seconds):
    fleet = Fleet(ctx, flags=("-cluster-max-members", members), vote_delay=None)
    while (missing := machines - len(fleet.machines)) > 0:
        fleet.start(min(GROUP, missing))
    voters, standbys = fleet.wait_for_voters(), fleet.standbys()
    expect_equal(len(voters) + len(standbys), min(members, machines), "the number of members")
    groups = [voters, standbys, [machine for machine in fleet.machines if machine not in voters + standbys]]
    time.sleep(seconds / 3)

    idle_bytes, started = sent_bytes(voters), time.monotonic()
    before = {machine.name: processor_seconds(machine) for machine in fleet.machines}
    time.sleep(seconds)
    used = {machine.name: processor_seconds(machine) - before[machine.name] for machine in fleet.machines}
    elapsed = time.monotonic() - started
    idle_rate = (sent_bytes(voters) - idle_bytes) / elapsed

    def each(value, digits):
        return "; ".join(f"{statistics.mean(map(value, group)):.{digits}f}" if group else "-" for group in groups)

    cells = [members, f"{100 * sum(used.values()) / elapsed:.1f}", each(lambda machine: 100 * used[machine.name] / elapsed, 2)]
    cells += [each(sockets, 0), each(mebibytes, 1), f"{idle_rate:.0f}"]

    leader, first, started = fleet.leader(), sent_bytes(voters), time.monotonic()
    for number in range(WRITES):
        ctx.put(leader, f"/key/{number}", "v" * 64)
        time.sleep(0.02)
    cells.append(f"{(sent_bytes(voters) - first - idle_rate * (time.monotonic() - started)) / WRITES:.0f}")
    expect_equal(len(fleet.running), machines, "the number of running machines")
    return cells


def main():
    parser = standalone.parser(__doc__)
    parser.add_argument("--machines", metavar="N", type=int, default=100, help="default: %(default)s")
    parser.add_argument("--members", metavar="N", type=int, nargs="+", default=[4, 16, 64], help="at least 4 (default: %(default)s)")
    parser.add_argument("--seconds", metavar="S", type=float, default=30, help="how long the fleet idles (default: %(default)s)")
    arguments = parser.parse_args()
    allow_open_files(4096)

    print(f"{arguments.machines} machines. Three values are the means of a voter, a standby and a forwarding machine.\n")
    print("| members | % of a core, in all | % of a core | sockets | MiB | idle bytes/s | bytes for a write |\n" + "| --- " * 7 + "|")
    for members in arguments.members:
        with standalone.context(arguments) as ctx:
            print("| " + " | ".join(map(str, measure(ctx, arguments.machines, members, arguments.seconds))) + " |", flush=True)


if __name__ == "__main__":
    main()
