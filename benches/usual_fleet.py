#!/usr/bin/env python3
"""Compares the cost of heartbeats in a fleet of the usual size with etcd 3.4.

    python3 benches/usual_fleet.py --quorate target/release/quorate

1,000 services repeat `set KEY VALUE --ttl 60` at random moments, on 60 connections to three members. The servers take turns.
Each run prints one line of JSON.
"""

import argparse
import base64
import contextlib
import http.client
import json
import random
import statistics
import time
from concurrent.futures import ThreadPoolExecutor
from queue import SimpleQueue

from members import FORM, Member, cluster, optimized, request

SERVICES, CONNECTIONS, PASSWORD = 1000, 60, "battery-staple"
# etcd 3.4 verifies the password of each request, so it cannot serve many more on two cores.
LOGIN_RATE = 10
IDLE_SECONDS = 5


class Fleet(contextlib.ExitStack):
    """Sends heartbeats, each on the connection that has been free for the longest time."""

    def __init__(self, members: list[Member]) -> None:
        super().__init__()
        self.members, self.headers = members, {"Content-Type": FORM}
        self.free: SimpleQueue[http.client.HTTPConnection] = SimpleQueue()
        for number in range(CONNECTIONS):
            connection = http.client.HTTPConnection("127.0.0.1", members[number % len(members)].port, timeout=10)
            self.free.put(self.enter_context(contextlib.closing(connection)))
        self.threads = self.enter_context(ThreadPoolExecutor(CONNECTIONS))

    def heartbeat(self, service: int) -> float:
        """Returns the latency in seconds."""
        connection, began = self.free.get(), time.perf_counter()
        connection.request("PUT", f"/v2/keys/services/web/{service % SERVICES}", b"value=10.0.0.1%3A80&ttl=60", self.headers)
        response = connection.getresponse()
        body, latency = response.read(), time.perf_counter() - began
        self.free.put(connection)
        if response.status >= 300:
            raise OSError(f"a heartbeat has failed: {body!r}")
        return latency

    def log_in(self) -> None:
        port = self.members[0].port
        for path, body in (("users/root", json.dumps({"user": "root", "password": PASSWORD})), ("enable", "")):
            status, text = request(port, "PUT", f"/v2/auth/{path}", body, "application/json")
            if status >= 300:
                raise OSError(f"{path}: {text}")
        self.headers["Authorization"] = f"Basic {base64.b64encode(f'root:{PASSWORD}'.encode()).decode()}"
        # Quorate verifies a password once on each member.
        for service in range(CONNECTIONS):
            self.heartbeat(service)

    def usage(self) -> tuple[float, int]:
        """The CPU time of all members in microseconds, and the bytes that they have written to their disks."""
        return sum(member.processor_seconds() for member in self.members) * 1e6, sum(member.written_bytes() for member in self.members)

    def idle(self) -> dict[str, float]:
        time.sleep(2)
        before, _ = self.usage()
        time.sleep(IDLE_SECONDS)
        return {"cpu_us": (self.usage()[0] - before) / IDLE_SECONDS}

    def measure(self, rate: float, seconds: float) -> dict[str, float]:
        count, sent, due, before = int(rate * seconds), [], time.perf_counter(), self.usage()
        for service in range(count):
            due += random.expovariate(rate)
            time.sleep(max(due - time.perf_counter(), 0))
            sent.append(self.threads.submit(self.heartbeat, service))
        percentiles = statistics.quantiles((answer.result() * 1000 for answer in sent), n=100)
        micros, written = ((end - start) / count for start, end in zip(before, self.usage(), strict=True))
        return {"cpu_us": micros, "disk_bytes": written, "median_ms": percentiles[49], "p99_ms": percentiles[98]}


def run(program: str, flags: list[str], args: argparse.Namespace) -> dict[str, dict[str, float]]:
    with cluster(program, 3, args.port, flags=flags) as members, Fleet(members) as fleet:
        list(fleet.threads.map(fleet.heartbeat, range(SERVICES)))
        figures = {"idle": fleet.idle(), "plain": fleet.measure(args.rate, args.seconds)}
        fleet.log_in()
        return figures | {"login": fleet.measure(LOGIN_RATE, args.seconds / 4)}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", type=optimized, required=True)
    parser.add_argument("--etcd", default="etcd")
    parser.add_argument("--rate", type=float, default=50, help="heartbeats per second")
    parser.add_argument("--seconds", type=float, default=20)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--port", type=int, default=12300, help="the first of six ports")
    args = parser.parse_args()
    for _ in range(args.rounds):
        for server, program, flags in (("etcd", args.etcd, ["-enable-v2", "-logger", "zap"]), ("Quorate", args.quorate, [])):
            print(json.dumps({"server": server} | run(program, flags, args)), flush=True)


if __name__ == "__main__":
    main()
