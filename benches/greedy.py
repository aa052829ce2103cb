#!/usr/bin/env python3
"""Runs a well-behaved client beside each greedy one, on three members of Quorate and of etcd.

Every 10 ms, the well-behaved client puts a key that it watches, with a lease that it renews every 100 ms. It does not wait
for responses, so a stall counts for all requests that it delays. Both clients use the leader, from the same address.
Runs of the two products alternate. The table has the median p99, its range, and the total of each count. The benchmark fails if
Quorate's median is higher than etcd's, or if Quorate returns an error to this client or has an election in any run. Beside
`leaked-watches`, the median may be 2 ms higher.

    cargo build --release
    target/e2e-venv/bin/python benches/greedy.py --quorate target/release/quorate --etcd target/v3/etcd
"""

import argparse
import contextlib
import dataclasses
import multiprocessing
import os
import queue
import statistics
import struct
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from typing import Any

import grpc  # type: ignore
from etcd3 import etcdrpc as pb  # type: ignore
from greedy_clients import CLIENTS, connect, running, watch_request
from members import cluster, optimized, send

INTERVAL = 0.01
# A request without a response in this time is an error, in seconds.
TIMEOUT = 5.0
KEY = b"well-behaved"
# How far Quorate's median may be above etcd's, for the clients beside which both are equally fast. Chance would decide such a tie.
MARGINS_MS = {"leaked-watches": 2.0}


@dataclasses.dataclass
class Result:
    p99_ms: float
    errors: int
    elections: int = 0
    greedy_rounds: int = 0
    greedy_errors: int = 0


def be_greedy(name: str, address: str, ready: Any, rounds: Any, errors: Any) -> None:
    with running(CLIENTS[name], address) as client:
        ready.set()
        while True:
            try:
                errors.value += len(client.round())
            except (OSError, grpc.RpcError):
                errors.value += 1
            rounds.value += 1


def behave(address: str, lease: int, seconds: float) -> Result:
    """Measures the time from when a request was due to its response or event."""
    latencies: list[float] = []
    renewals: queue.SimpleQueue[Any] = queue.SimpleQueue()
    renewed: queue.SimpleQueue[float] = queue.SimpleQueue()

    def record(due: float, is_ok: bool = True) -> None:
        if is_ok:
            latencies.append(time.monotonic() - due)

    def on_events(response: Any) -> None:
        for event in response.events:
            record(*struct.unpack_from("d", event.kv.value.ljust(8)))

    def follow(responses: Any, on_response: Callable[[Any], None]) -> None:
        with contextlib.suppress(grpc.RpcError):
            for response in responses:
                on_response(response)

    with connect(address) as channel:
        kv, leases = pb.KVStub(channel), pb.LeaseStub(channel)
        events = pb.WatchStub(channel).Watch(iter([watch_request(KEY)]))
        next(events)
        alive = leases.LeaseKeepAlive(iter(renewals.get, None))
        for stream in (events, on_events), (alive, lambda response: record(renewed.get(), response.TTL > 0)):
            threading.Thread(target=follow, args=stream, daemon=True).start()
        started, expected, puts = time.monotonic(), 0, []
        for number in range(round(seconds / INTERVAL)):
            due = started + number * INTERVAL
            time.sleep(max(0, due - time.monotonic()))
            value = struct.pack("d", due).ljust(5000 if number % 10 == 5 else 100)
            puts.append(kv.Put.future(pb.PutRequest(key=KEY, value=value, lease=lease), TIMEOUT))
            puts[-1].add_done_callback(lambda put, due=due: record(due, put.code() == grpc.StatusCode.OK))
            expected += 2
            if number % 10 == 0:
                renewed.put(due)
                renewals.put(pb.LeaseKeepAliveRequest(ID=lease))
                expected += 1
        while len(latencies) < expected and time.monotonic() < started + seconds + TIMEOUT:
            time.sleep(INTERVAL)
        missing = expected - len(latencies)
        ordered = sorted(latencies + [TIMEOUT] * missing)
        renewals.put(None)
    return Result(ordered[len(ordered) * 99 // 100] * 1000, missing)


def status(port: int) -> Any:
    return send(port, "POST", "/v3/maintenance/status", "{}")


def await_quiet_disk() -> None:
    """Waits until no fsync has taken 20 ms longer than usual for three seconds, but at most for a minute.

    A virtual machine stalls while it returns the memory of the previous run to its host, which Linux does every two seconds.
    """
    os.sync()
    with tempfile.TemporaryFile() as file:
        for _ in range(20):
            durations, end = [], time.monotonic() + 3
            while (started := time.monotonic()) < end:
                time.sleep(INTERVAL)
                os.pwrite(file.fileno(), b"x", 0)
                os.fsync(file.fileno())
                durations.append(time.monotonic() - started)
            if max(durations) < statistics.median(durations) + 0.02:
                return
    print("greedy: the disk still stalls, which can affect the next run", file=sys.stderr)


def measure(program: str, port: int, name: str, seconds: float) -> Result:
    processes = multiprocessing.get_context("spawn")  # gRPC does not survive a fork
    ready, rounds, errors = processes.Event(), processes.Value("i"), processes.Value("i")
    await_quiet_disk()
    with cluster(program, 3, port):
        statuses = {at: status(at) for at in range(port, port + 3)}
        leader = next(at for at, found in statuses.items() if found["leader"] == found["header"]["member_id"])
        # The greedy client can make this fail, and the measurement has not begun yet.
        lease = int(send(leader, "POST", "/v3/lease/grant", '{"TTL": 600}')["ID"])
        greedy = processes.Process(target=be_greedy, args=(name, f"127.0.0.1:{leader}", ready, rounds, errors))
        greedy.start()
        try:
            if not ready.wait(120):
                sys.exit(f"greedy: {name} has not created its keys")
            result = behave(f"127.0.0.1:{leader}", lease, seconds)
            result.greedy_rounds, result.greedy_errors = rounds.value, errors.value
        finally:
            greedy.kill()
            greedy.join()
        result.elections = max(int(status(at)["raftTerm"]) for at in statuses) - int(statuses[leader]["raftTerm"])
    return result


def summarize(runs: list[Result]) -> Result:
    """Adds the counts, because a median would hide an error in one run."""
    latencies, *counts = zip(*map(dataclasses.astuple, runs), strict=True)
    return Result(statistics.median(latencies), *map(sum, counts))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", type=optimized, required=True, metavar="PATH")
    parser.add_argument("--etcd", required=True, metavar="PATH", help="etcd 3.7")
    parser.add_argument("--seconds", type=float, default=4, help="the length of one run")
    parser.add_argument("--runs", type=int, default=5, help="for each greedy client and product")
    parser.add_argument("--port", type=int, default=23900, help="the first of six ports")
    parser.add_argument("--only", choices=list(CLIENTS), action="append")
    arguments = parser.parse_args()
    print("| greedy client | product | median p99 | range | errors | elections | greedy rounds | greedy errors |")
    print("| --- | --- |" + " ---: |" * 6)
    failed = []
    for name in arguments.only or CLIENTS:
        programs = [arguments.quorate, arguments.etcd] * arguments.runs
        runs = [measure(program, arguments.port, name, arguments.seconds) for program in programs]
        ours, theirs = summarize(runs[::2]), summarize(runs[1::2])
        for product, result, own_runs in ("Quorate", ours, runs[::2]), ("etcd", theirs, runs[1::2]):
            p99s = sorted(run.p99_ms for run in own_runs)
            counts = " | ".join(map(str, dataclasses.astuple(result)[1:]))
            print(f"| {name} | {product} | {result.p99_ms:.1f} ms | {p99s[0]:.1f} to {p99s[-1]:.1f} | {counts} |", flush=True)
        if ours.errors or ours.elections or ours.p99_ms > theirs.p99_ms + MARGINS_MS.get(name, 0):
            failed.append(name)
    if failed:
        sys.exit(f"greedy: Quorate has missed the goal beside {', '.join(failed)}")


if __name__ == "__main__":
    main()
