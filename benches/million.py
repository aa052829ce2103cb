#!/usr/bin/env python3
"""Measures a million keys: how long their removal delays other writes, and how much memory they need.

Each removal runs on three new members, while one client writes other keys. It fails if the term changes.
`memory` writes the keys to one member with v2, so it also works with a release without v3.
`small` writes scattered keys of 40 bytes with values of 100 to one member with v3, and restarts it.
`large` does the same with a fifth of the keys and values of 4 KiB.
`renewals` only renews a lease beside the keys of `large`. It fails if the member writes them again.

    cargo build --release
    python3 benches/million.py --quorate target/release/quorate
"""

import argparse
import base64
import concurrent.futures
import contextlib
import hashlib
import json
import pathlib
import socket
import sys
import threading
import time

from members import FORM, cluster, optimized, send

VALUE = "v" * 256
LEASE = 7
PUTS_PER_TXN = 128
RENEWALS = 3000


def encoded(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def key(number: int) -> str:
    return f"/big/region-{number % 10}/node-{number:08}"


RANGE = {"key": encoded("/big/"), "range_end": encoded("/big0")}

# The lease of the keys, and the request that removes them.
REMOVALS = {
    "directory": (0, ("DELETE", "/v2/keys/big?recursive=true", "")),
    "leased-directory": (LEASE, ("DELETE", "/v2/keys/big?recursive=true", "")),
    "range": (0, ("POST", "/v3/kv/deleterange", json.dumps(RANGE))),
    "lease": (LEASE, ("POST", "/v3/lease/revoke", json.dumps({"ID": LEASE}))),
}


def fill_v3(port: int, keys: int, lease: int) -> None:
    fields = {"value": encoded(VALUE), "lease": lease}

    def put(first: int) -> None:
        numbers = range(first, min(first + PUTS_PER_TXN, keys))
        puts = [{"request_put": {"key": encoded(key(number))} | fields} for number in numbers]
        send(port, "POST", "/v3/kv/txn", json.dumps({"success": puts}))

    send(port, "POST", "/v3/lease/grant", json.dumps({"ID": LEASE, "TTL": 10_000}))
    with concurrent.futures.ThreadPoolExecutor(4) as threads:
        list(threads.map(put, range(0, keys, PUTS_PER_TXN)))


def fill_v2(port: int, keys: int) -> None:
    rest = f"Host: 127.0.0.1\r\nContent-Type: {FORM}\r\nContent-Length: {6 + len(VALUE)}\r\n\r\nvalue={VALUE}"
    with contextlib.ExitStack() as opened:
        streams = [opened.enter_context(socket.create_connection(("127.0.0.1", port))) for _ in range(250)]
        for first in range(0, keys, len(streams)):
            used = streams[: keys - first]
            for number, stream in enumerate(used, first):
                stream.sendall(f"PUT /v2/keys{key(number)} HTTP/1.1\r\n{rest}".encode())
            if not all(stream.recv(65536).startswith(b"HTTP/1.1 201") for stream in used):
                sys.exit("million: a write has failed")


def slowest_write(port: int, stop: threading.Event) -> float:
    slowest = 0.0
    while not stop.wait(0.002):
        started = time.monotonic()
        send(port, "PUT", "/v2/keys/other", "value=v")
        slowest = max(slowest, time.monotonic() - started)
    return slowest


def stall(port: int, request: tuple[str, str, str]) -> float:
    """The slowest write in milliseconds, until the members have had three seconds to free the keys."""
    stop = threading.Event()
    with concurrent.futures.ThreadPoolExecutor() as threads:
        slowest = threads.submit(slowest_write, port, stop)
        try:
            send(port, *request)
            time.sleep(3)
        finally:
            stop.set()
        return slowest.result() * 1000


def count_and_term(port: int) -> tuple[int, str]:
    found = send(port, "POST", "/v3/kv/range", json.dumps(RANGE | {"count_only": True}))
    return int(found.get("count", 0)), found["header"]["raft_term"]


def measure_removal(program: str, port: int, keys: int, name: str) -> None:
    lease, request = REMOVALS[name]
    with cluster(program, 3, port):
        fill_v3(port, keys, lease)
        leader = next(at for at in range(port, port + 3) if send(at, "GET", "/v2/stats/self")["state"] == "StateLeader")
        usual = stall(leader, ("GET", "/health", ""))
        count, term = count_and_term(leader)
        print(f"{name}: slowest write {stall(leader, request):.0f} ms, before the removal {usual:.0f} ms", flush=True)
        if (count, count_and_term(leader)) != (keys, (0, term)):
            sys.exit("million: there was an election, or the number of keys is wrong")


def measure_memory(program: str, port: int, keys: int) -> None:
    with cluster(program, 1, port) as (member,):
        fill_v2(port, keys)
        time.sleep(30)  # for the last checkpoint
        status = pathlib.Path(f"/proc/{member.pid}/status").read_text()
        print(f"memory: {int(status.split('RssAnon:')[1].split()[0]) / 1024:.0f} MiB", flush=True)


def fill_scattered(port: int, keys: int, value_bytes: int) -> None:
    value = encoded("v" * value_bytes)
    for first in range(0, keys, PUTS_PER_TXN):
        paths = (f"/small/{hashlib.sha1(str(at).encode()).hexdigest()[:33]}" for at in range(first, min(first + PUTS_PER_TXN, keys)))
        puts = [{"request_put": {"key": encoded(path), "value": value}} for path in paths]
        send(port, "POST", "/v3/kv/txn", json.dumps({"success": puts}))
    time.sleep(20)  # for the last checkpoint


def measure_renewals(program: str, port: int, keys: int) -> None:
    """A hundredth of the default `-snapshot-count` shortens the run. A small state would get three checkpoints."""
    with cluster(program, 1, port, flags=["-snapshot-count=1000"]) as (member,):

        def counters() -> tuple[int, int, int]:
            index = send(port, "POST", "/v3/maintenance/status", "{}")["raftIndex"]
            return int(index), int(member.metric("quorate_checkpoint_duration_seconds_count")), member.written_bytes()

        fill_scattered(port, keys, 4096)
        send(port, "POST", "/v3/lease/grant", json.dumps({"ID": LEASE, "TTL": 60}))
        before = counters()
        for _ in range(RENEWALS):
            send(port, "POST", "/v3/lease/keepalive", json.dumps({"ID": LEASE}))
        entries, checkpoints, written = (new - old for old, new in zip(before, counters(), strict=True))
        print(f"renewals: {entries} log entries, {checkpoints} checkpoints, {written >> 20} MiB written", flush=True)
        if entries < RENEWALS or checkpoints or written > member.metric("quorate_store_bytes") / 2:
            sys.exit("million: the member wrote its keys again, or the renewals did not reach the log")


def measure_restart(program: str, port: int, name: str, keys: int, value_bytes: int) -> None:
    with cluster(program, 1, port) as (member,):
        fill_scattered(port, keys, value_bytes)
        loaded = member.memory()
        member.kill()
        started = time.monotonic()
        member.start()
        member.await_health()
        took, processor = time.monotonic() - started, member.processor_seconds()
        print(f"{name}: {loaded >> 20} MiB; restart in {took:.1f} s with {processor:.1f} s of CPU time,"
              f" then {member.memory() >> 20} MiB", flush=True)


def main() -> None:
    names = [*REMOVALS, "memory", "small", "large", "renewals"]
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", type=optimized, required=True, metavar="PATH")
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--port", type=int, default=23900, help="the first of six ports")
    parser.add_argument("--only", choices=names, action="append")
    arguments = parser.parse_args()
    for name in arguments.only or names:
        if name == "memory":
            measure_memory(arguments.quorate, arguments.port, arguments.keys)
        elif name == "small":
            measure_restart(arguments.quorate, arguments.port, name, arguments.keys, 100)
        elif name == "large":
            measure_restart(arguments.quorate, arguments.port, name, arguments.keys // 5, 4096)
        elif name == "renewals":
            measure_renewals(arguments.quorate, arguments.port, arguments.keys // 5)
        else:
            measure_removal(arguments.quorate, arguments.port, arguments.keys, name)


if __name__ == "__main__":
    main()
