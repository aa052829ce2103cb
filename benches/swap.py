#!/usr/bin/env python3
"""Compares the pause of a swap with a restart of three etcds. Each is the time from the start to the first write.

    python3 benches/swap.py --quorate target/release/quorate --etcd target/v3/etcd --megabytes 100
"""

import argparse
import base64
import contextlib
import itertools
import json
import os
import shutil
import statistics
import subprocess
import tempfile
import time
from pathlib import Path

from members import WAIT_SECONDS_MAX, Member, optimized, request, send

VALUE_BYTES = 2000


def put(key: str, size: int) -> dict[str, str]:
    return {"key": base64.b64encode(key.encode()).decode(), "value": base64.b64encode(os.urandom(size)).decode()}


def start(members: list[Member], program: str) -> None:
    for member in members:
        member.command[0] = program
        member.start()


def stop(members: list[Member]) -> None:
    for member in members:
        member.kill()


def wait_for_write(member: Member) -> None:
    deadline = time.monotonic() + WAIT_SECONDS_MAX
    while time.monotonic() < deadline:
        with contextlib.suppress(OSError):
            if request(member.port, "POST", "/v3/kv/put", json.dumps(put("/probe", 8)))[0] == 200:
                return
        time.sleep(0.02)
    raise TimeoutError(member.log.read_text()[-2000:])


def pause(members: list[Member], program: str) -> float:
    os.sync()
    started = time.monotonic()
    start(members, program)
    wait_for_write(members[0])
    return time.monotonic() - started


def fill(member: Member, megabytes: int) -> None:
    keys = (f"/registry/pods/space-{number % 100}/{number}" for number in itertools.count())
    while int(send(member.port, "POST", "/v3/maintenance/status", "{}")["dbSize"]) < megabytes * 1_000_000:
        puts = [{"request_put": put(key, VALUE_BYTES)} for key in itertools.islice(keys, 20)]
        send(member.port, "POST", "/v3/kv/txn", json.dumps({"success": puts}))


def measure(members: list[Member], etcd: str, quorate: str) -> dict[str, float]:
    def go_back() -> None:
        stop(members)
        for member in members:
            subprocess.run([quorate, "swap", "back", "--discard-writes", *member.command[1:]], check=True, capture_output=True)
            shutil.rmtree(member.data / "quorate-1", ignore_errors=True)

    def settle() -> None:
        for member in members:
            wait_for_write(member)
        time.sleep(1)

    first, second, _ = members
    stop(members)
    times = {"restart of etcd": pause(members, etcd)}
    settle()
    stop(members)
    times["swap of all at once"] = pause(members, quorate)
    go_back()
    start(members, etcd)
    settle()
    first.kill()
    first.log.write_text("")
    start([first], quorate)
    while "waiting to take over" not in first.log.read_text():
        time.sleep(0.1)
    wait_for_write(second)
    second.kill()
    times["swap of the second member"] = pause([second], quorate)
    go_back()
    return times


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--quorate", type=optimized, required=True)
    parser.add_argument("--etcd", required=True)
    parser.add_argument("--megabytes", type=int, default=100, help="the size of etcd's database")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--port", type=int, default=24100)
    args = parser.parse_args()
    peers = [f"http://127.0.0.1:{args.port + 10 + number}" for number in range(3)]
    with tempfile.TemporaryDirectory() as directory, contextlib.ExitStack() as stack:
        members = [stack.enter_context(Member([args.etcd], number, args.port + number, peers, Path(directory))) for number in range(3)]
        pause(members, args.etcd)
        fill(members[0], args.megabytes)
        subprocess.run([args.quorate, "swap", "check", *members[0].command[1:]], check=True)
        rounds = [measure(members, args.etcd, args.quorate) for _ in range(args.rounds)]
    medians = {name: statistics.median(times[name] for times in rounds) for name in rounds[0]}
    for name, seconds in medians.items():
        print(f"{name}: {seconds:.1f} s, {seconds / medians['restart of etcd']:.1f} restarts")


if __name__ == "__main__":
    main()
