#!/usr/bin/env python3
"""Restarts, replaces, saves and restores members with large states, under steady writes and a memory limit.

    target/e2e-venv/bin/python benches/large.py --quorate target/release/quorate

Needs root, 24 GiB of memory and 55 GB of disk. Each scenario alternates between a tenth of its size and its full size. It fails if a
write is lost, if there is an election without a fault, if the kernel kills a process, or if the median time or memory grows faster than
the data.
"""

import argparse
import contextlib
import dataclasses
import json
import os
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Iterator
from pathlib import Path

from large_keys import Keys
from members import Member, memory_limit, optimized, request, send

MIB, GIB = 1 << 20, 1 << 30
WRITES_PER_SECOND = 10
WAIT_SECONDS = 1800
# The number of members, of keys, and of bytes in a value.
SCENARIOS = {"small": (1, 10_000_000, 100), "large": (1, 10 * GIB // 4096, 4096), "cluster": (3, 3 * GIB // 4096, 4096)}
# For ten times the data, a figure may be this many times as large, plus a constant. Other processes change the wall time most.
GROWTH_MAX = {"seconds": (30, 30), "processor_seconds": (20, 10), "memory_mib": (12, 0)}


@dataclasses.dataclass
class Cost:
    """The processor time is the sum of all members and commands. The memory is the highest peak of one."""

    seconds: float = 0
    processor_seconds: float = 0
    memory_mib: int = 0


class Run:
    """One scenario at one size."""

    def __init__(self, args: argparse.Namespace, keys: Keys, stack: contextlib.ExitStack) -> None:
        self.args, self.keys, self.stack = args, keys, stack
        self.directory = Path(stack.enter_context(tempfile.TemporaryDirectory(dir=args.data)))
        # The rule of the manual, so that the keys just fit the default quota.
        quota = keys.quota_bytes + MIB
        needed = max(2 * quota, (quota + 192 * MIB) * 8 // 5, 512 * MIB) // MIB * MIB + MIB
        self.limit = min(needed, int(args.memory_max_gib * GIB))
        self.flags = [f"-quota-backend-bytes={quota}"] if self.limit < needed else []
        self.members: list[Member] = []
        self.created = 0
        self.cost = Cost()
        self.costs: dict[str, Cost] = {}
        self.disk_bytes = 0

    def limited(self) -> list[str]:
        """Returns the command of the program, with a memory limit of its own."""
        self.created += 1
        prefix = self.stack.enter_context(memory_limit(f"{self.directory.name}-{self.created}", self.limit))
        return [*(prefix or sys.exit("cannot create a control group")), self.args.quorate]

    def create(self, number: int, listed: list[int], state: str) -> Member:
        peers = {at: f"http://127.0.0.1:{self.args.port + 2 * at + 1}" for at in range(max(listed) + 1)}
        command = [*self.limited(), *self.flags, f"-initial-cluster-state={state}"]
        member = Member(command, number, self.args.port + 2 * number, list(peers.values()), self.directory)
        member.command[member.command.index("-initial-cluster") + 1] = ",".join(f"m{at}={peers[at]}" for at in listed)
        return self.stack.enter_context(member)

    def kill(self, member: Member) -> None:
        self.count(member)
        member.kill()
        self.members.remove(member)

    def start(self, *members: Member) -> None:
        for member in members:
            member.start()
            self.members.append(member)
        for member in members:
            member.wait(lambda: send(member.port, "GET", "/health"), seconds=WAIT_SECONDS)  # noqa: B023

    def command(self, *words: str) -> None:
        with subprocess.Popen([*self.limited(), *words], stdout=sys.stderr) as process:
            _, status, usage = os.wait4(process.pid, 0)
        assert status == 0, f"{words} ended with the wait status {status}"
        self.cost.processor_seconds += usage.ru_utime + usage.ru_stime
        self.cost.memory_mib = max(self.cost.memory_mib, usage.ru_maxrss >> 10)

    def count(self, member: Member) -> None:
        assert member.is_running(), f"{member.name} has ended:\n{member.log.read_text()}"
        self.cost.processor_seconds += member.processor_seconds()
        self.cost.memory_mib = max(self.cost.memory_mib, member.memory("VmHWM") // MIB)

    def leader(self) -> Member:
        return next(member for member in self.members if member.metric("etcd_server_is_leader"))

    def follower(self) -> Member:
        return next(member for member in self.members if not member.metric("etcd_server_is_leader"))

    def term(self) -> float:
        return max((member.metric("quorate_raft_term") for member in self.members), default=0)

    @contextlib.contextmanager
    def step(self, name: str, may_elect: bool = False) -> Iterator[None]:
        self.cost = self.costs[name] = Cost(processor_seconds=-sum(member.processor_seconds() for member in self.members))
        for member in self.members:
            Path(f"/proc/{member.pid}/clear_refs").write_text("5")  # resets the peak of the memory
        term, started = self.term(), time.monotonic()
        yield
        self.cost.seconds = time.monotonic() - started
        for member in self.members:
            self.count(member)
        assert may_elect or self.term() == term, f"there was an election without a fault during: {name}"
        print(f"{name}: {self.cost.seconds:.1f} s, {self.cost.processor_seconds:.1f} s of CPU time, "
              f"{self.cost.memory_mib} MiB", file=sys.stderr)

    @contextlib.contextmanager
    def step_under_writes(self, name: str, may_elect: bool = False) -> Iterator[None]:
        """Afterwards, all members must have the writes of this step, and the last ones before it."""
        since = max(0, self.keys.written - 1000)
        with self.keys.writing([address(member) for member in self.members], WRITES_PER_SECOND):
            time.sleep(1)
            with self.step(name, may_elect):
                yield
        for member in self.members:
            self.keys.verify(address(member), since)

    def watch_disk(self, stop: threading.Event) -> None:
        while not stop.wait(2):
            used = subprocess.run(["du", "-sB1", self.directory], capture_output=True, text=True).stdout
            self.disk_bytes = max(self.disk_bytes, int(used.split()[0]))
            if shutil.disk_usage(self.directory).free < self.args.keep_free_gb * 1e9:
                print(f"the disk is too small: the data has {self.disk_bytes / GIB:.1f} GiB", file=sys.stderr)
                return os.kill(os.getpid(), signal.SIGTERM)

    def fill(self, size: int) -> None:
        """In a cluster, one follower misses the last two thirds of the keys, and catches up."""
        self.start(*(self.create(number, list(range(size)), "new") for number in range(size)))
        with self.step("fill"):
            self.keys.write(address(self.leader()), self.keys.batches // 3)
            if lagging := size > 1 and self.follower():
                self.kill(lagging)
            self.keys.write(address(self.leader()), self.keys.batches - self.keys.written)
        if lagging:
            with self.step_under_writes("a follower catches up"):
                self.start(lagging)

    def restart(self, name: str, member: Member) -> None:
        with self.step_under_writes(name, may_elect=member is self.leader()):
            self.kill(member)
            self.start(member)

    def replace(self, old: Member) -> None:
        leader, path = self.leader(), "/v2/members"
        (old_id,) = (entry["id"] for entry in send(leader.port, "GET", path)["members"] if entry["name"] == old.name)
        number = len(self.members)
        new = self.create(number, [*(int(member.name[1:]) for member in self.members if member is not old), number], "existing")
        self.kill(old)
        shutil.rmtree(old.data)
        with self.step_under_writes("replace a member"):
            leader.wait(lambda: request(leader.port, "DELETE", f"{path}/{old_id}")[0] == 204, interval=1)
            body = json.dumps({"peerURLs": [new.peer_url]})
            leader.wait(lambda: request(leader.port, "POST", path, body, "application/json")[0] == 201, interval=1)
            self.start(new)

    def back_up_and_restore(self) -> None:
        backup = str(self.directory / "backup")
        with self.step_under_writes("backup"):
            acknowledged = self.keys.written
            self.command("backup", f"--endpoints=http://{address(self.leader())}", "--out", backup)
        with self.step("read all keys"):
            for member in self.members:
                self.keys.verify(address(member))
        self.cost = Cost()
        for member in list(self.members):
            self.kill(member)
            shutil.rmtree(member.data)
        restored = self.create(0, [0], "new")
        with self.step("restore"):
            self.command("restore", backup, *restored.command[restored.command.index("-name") :])
        with self.step("start after the restore", may_elect=True):
            self.start(restored)
        self.keys.rewind(address(restored), acknowledged)
        self.keys.verify(address(restored))

    def keep_logs(self, name: str) -> None:
        for log in self.directory.glob("*.log"):
            shutil.copy(log, Path(self.args.logs, f"{name}-{log.name}"))


def address(member: Member) -> str:
    return f"127.0.0.1:{member.port}"


def measure(args: argparse.Namespace, name: str, scale: float) -> dict[str, Cost]:
    size, count, value_bytes = SCENARIOS[name]
    keys, stop = Keys(int(count * scale), value_bytes), threading.Event()
    with contextlib.ExitStack() as stack:
        run = Run(args, keys, stack)
        title = f"{name}: {keys.count:,} keys, {keys.quota_bytes // MIB:,} MiB by the quota, limit {run.limit // MIB:,} MiB"
        print(title, file=sys.stderr)
        watcher = threading.Thread(target=run.watch_disk, args=[stop])
        watcher.start()
        stack.callback(watcher.join)
        stack.callback(stop.set)
        if args.logs:
            stack.callback(run.keep_logs, f"{name}-{keys.count}")
        run.fill(size)
        if size > 1:
            run.restart("restart a follower", run.follower())
        run.restart("restart the leader", run.leader())
        if size > 1:
            run.replace(run.follower())
        run.back_up_and_restore()
    print(f"{title}, at most {run.disk_bytes / GIB:.1f} GiB of disk", flush=True)
    return run.costs


def medians(runs: list[dict[str, Cost]]) -> dict[str, Cost]:
    return {step: Cost(**{field: statistics.median(getattr(run[step], field) for run in runs) for field in GROWTH_MAX}) for step in runs[0]}


def compare(tenth: dict[str, Cost], whole: dict[str, Cost]) -> list[str]:
    """Prints a table. Returns the figures that grow too fast."""
    print("\n| step | seconds | CPU seconds | memory, MiB |\n| --- | ---: | ---: | ---: |")
    too_fast = []
    for step in whole:
        pairs = {field: (getattr(tenth[step], field), getattr(whole[step], field)) for field in GROWTH_MAX}
        print(f"| {step} | " + " | ".join(f"{round(low, 1):,} → {round(high, 1):,}" for low, high in pairs.values()) + " |")
        too_fast += [f"{step}: {field}" for field, (factor, constant) in GROWTH_MAX.items()
                     if pairs[field][1] > factor * pairs[field][0] + constant]
    print(flush=True)
    return too_fast


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", type=optimized, required=True)
    parser.add_argument("--scenario", action="append", choices=SCENARIOS, help="default: all")
    parser.add_argument("--scale", type=float, default=1, help="a factor for all sizes")
    parser.add_argument("--runs", type=int, default=3, help="for each scenario and size")
    parser.add_argument("--memory-max-gib", type=float, default=18, help="upper bound of a member's limit")
    parser.add_argument("--keep-free-gb", type=float, default=8, help="stop if the disk has less free space")
    parser.add_argument("--data", help="directory for the members' data, on a real disk")
    parser.add_argument("--logs", help="directory to which the members' logs are copied")
    parser.add_argument("--port", type=int, default=24000, help="the first of eight ports")
    args = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    too_fast = []
    for name in args.scenario or SCENARIOS:
        runs = [measure(args, name, scale) for scale in [args.scale / 10, args.scale] * args.runs]
        too_fast += [f"{name}, {figure}" for figure in compare(medians(runs[::2]), medians(runs[1::2]))]
    if too_fast:
        sys.exit("these figures grow faster than the data:\n" + "\n".join(too_fast))


if __name__ == "__main__":
    main()
