#!/usr/bin/env python3
"""Compares the cost of heartbeats in a fleet of the usual size with etcd 3.4.

    python3 benches/usual_fleet.py --quorate target/release/quorate

1,000 services repeat `set KEY VALUE --ttl 60` at random moments, on 60 connections to three members. The servers take turns.
Each run prints one line of JSON. It has these phases:

    idle     no requests
    open     the connections stay open
    connect  each heartbeat has a new connection, as with etcdctl
    login    the connections stay open, and each request has a password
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
from stopwatch import V2_FLAGS

SERVICES, CONNECTIONS, PASSWORD = 1000, 60, "battery-staple"
# etcd 3.4 verifies the password of each request, so it cannot serve many more on two cores.
LOGIN_RATE = 10
IDLE_SECONDS = 5
PHASES = ("idle", "open", "connect", "login")


class Fleet(contextlib.ExitStack):
    """Sends heartbeats, each on the connection that has been free for the longest time."""

    def __init__(self, members: list[Member]) -> None:
        super().__init__()
        self.members, self.headers, self.reconnects = members, {"Content-Type": FORM}, False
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
        if self.reconnects:
            connection.close()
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


def measure_phase(fleet: Fleet, phase: str, args: argparse.Namespace) -> dict[str, float]:
    fleet.reconnects = phase == "connect"
    if phase == "idle":
        return fleet.idle()
    if phase == "login":
        fleet.log_in()
        return fleet.measure(LOGIN_RATE, args.seconds / 4)
    return fleet.measure(args.rate, args.seconds)


def run(server: str, program: str, args: argparse.Namespace) -> dict[str, dict[str, float]]:
    phases = [phase for phase in PHASES if phase in args.phases and (server, phase) != ("limit", "login")]
    with cluster(program, 3, args.port, flags=V2_FLAGS if server == "etcd" else ()) as members:
        with Fleet(members) as fleet:
            list(fleet.threads.map(fleet.heartbeat, range(SERVICES)))
            figures = {phase: measure_phase(fleet, phase, args) for phase in phases}
        if server == "Quorate":
            # The training of the packages needs this, because a member writes its profile only when it exits.
            for member in members:
                member.stop()
        return figures


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", type=optimized, required=True)
    parser.add_argument("--etcd", default="etcd")
    parser.add_argument("--quorate-only", dest="etcd", action="store_const", const=None, help="leaves etcd out")
    parser.add_argument("--packaged", type=optimized, help="also measures this binary of deploy/package/build.sh")
    parser.add_argument("--limit", help="also measures this build of heartbeat_limit.c")
    parser.add_argument("--phases", nargs="+", choices=PHASES, default=PHASES)
    parser.add_argument("--rate", type=float, default=50, help="heartbeats per second")
    parser.add_argument("--seconds", type=float, default=20)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--port", type=int, default=12300, help="the first of six ports")
    args = parser.parse_args()
    servers = {"etcd": args.etcd, "Quorate": args.quorate, "packaged": args.packaged, "limit": args.limit}
    for _ in range(args.rounds):
        for server, program in servers.items():
            if program:
                print(json.dumps({"server": server} | run(server, program, args)), flush=True)


if __name__ == "__main__":
    main()
