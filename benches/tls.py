#!/usr/bin/env python3
"""Compares a member with and without TLS: instructions, requests per second, processor time, and memory per watcher.

One member listens on a plain port and on one with TLS, and both are measured in turn, so that other programs on the
machine disturb both alike. Needs valgrind and wrk.

    cargo build --release
    python3 benches/tls.py --quorate target/release/quorate
"""

import argparse
import contextlib
import pathlib
import re
import socket
import ssl
import statistics
import subprocess
import sys
import tempfile
import time

from members import Member, optimized, send

# The member and the load generator have a processor core each. Otherwise, the cost of TLS for the load generator would count
# as well.
MEMBER_CORE, LOAD_CORE = ("taskset", "-c", "0"), ("taskset", "-c", "1")

LUA = 'wrk.method = "PUT"; wrk.body = "value=0123456789"; wrk.headers["Content-Type"] = "application/x-www-form-urlencoded"\n'

REQUESTS = {
    "GET": b"GET /v2/keys/k HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n",
    "PUT": b"PUT /v2/keys/k HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Type: application/x-www-form-urlencoded\r\n"
           b"Content-Length: 16\r\n\r\nvalue=0123456789",
}  # fmt: skip

# The member has signed its own certificate.
CONTEXT = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
CONTEXT.check_hostname, CONTEXT.verify_mode = False, ssl.CERT_NONE


def run(*command):
    return subprocess.run(command, check=True, capture_output=True, text=True).stdout


@contextlib.contextmanager
def start(args, directory, prefix=()):
    command, peers = [*prefix, args.quorate, "-log-level", "error"], [f"http://127.0.0.1:{args.port + 2}"]
    with Member(command, 0, args.port, peers, pathlib.Path(directory), https_port=args.port + 1) as member:
        member.start()
        member.await_health()
        send(member.port, "PUT", "/v2/keys/k", "value=0123456789")
        yield member


def port(member, scheme):
    return member.https_port if scheme == "https" else member.port


def connect(member, scheme, own_host="127.0.0.1"):
    stream = socket.create_connection(("127.0.0.1", port(member, scheme)), source_address=(own_host, 0))
    stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return CONTEXT.wrap_socket(stream) if scheme == "https" else stream


def instructions(member, scheme, request, directory, count=3_000):
    """Returns the number of instructions for one request on a kept connection, without those of the kernel."""
    stream = connect(member, scheme)

    def repeat(count):
        for _ in range(count):
            stream.sendall(request)
            if not stream.recv(65536).endswith(b"}\n"):
                sys.exit("tls: unexpected response")

    repeat(50)
    control = lambda *options: run("callgrind_control", *options, str(member.pid))
    control("-i", "on")
    repeat(count)
    control("-i", "off")
    control("--dump")
    newest = max(pathlib.Path(directory).glob("calls.*"), key=lambda path: int(path.suffix[1:]))
    return int(re.search(r"^totals: (\d+)", newest.read_text(), re.M)[1]) / count


def load(member, scheme, connections, seconds, script):
    """Returns requests per second, and the processor time of the member for one request in microseconds."""
    before = member.processor_seconds()
    more = ("-s", script) if script else ()
    url = f"{scheme}://127.0.0.1:{port(member, scheme)}/v2/keys/k"
    output = run(*LOAD_CORE, "wrk", "-t1", f"-c{connections}", f"-d{seconds}s", *more, url)
    requests = int(re.search(r"(\d+) requests in", output)[1])
    return float(re.search(r"Requests/sec:\s+([\d.]+)", output)[1]), (member.processor_seconds() - before) * 1e6 / requests


def watchers(member, scheme, count):
    """Opens watchers, and returns the memory of the member for each of them, in bytes."""
    request = b"GET /v2/keys/watched?wait=true HTTP/1.1\r\nHost: m\r\n\r\n"
    before, streams = member.memory(), []
    for number in range(count):
        stream = connect(member, scheme, f"127.0.0.{number % 4 + 1}")
        stream.sendall(request)
        stream.recv(1024)  # the head of the response
        streams.append(stream)
    time.sleep(1)
    return (member.memory() - before) / count


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("--quorate", type=optimized, required=True)
    parser.add_argument("--rounds", type=int, default=9)
    parser.add_argument("--seconds", type=int, default=2)
    parser.add_argument("--connections", type=int, default=64)
    parser.add_argument("--watchers", type=int, default=10_000)
    parser.add_argument("--port", type=int, default=23200, help="the first of three ports")
    args = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory:
        callgrind = ("valgrind", "-q", "--tool=callgrind", "--instr-atstart=no", f"--callgrind-out-file={directory}/calls")
        with start(args, directory, callgrind) as member:
            for operation, request in REQUESTS.items():
                plain, secure = (instructions(member, scheme, request, directory) for scheme in ("http", "https"))
                print(f"{operation}: {plain:,.0f} instructions, with TLS {secure:,.0f} ({secure / plain - 1:+.0%})", flush=True)
    for operation in ("GET", "PUT"):
        with tempfile.TemporaryDirectory() as directory, start(args, directory, MEMBER_CORE) as member:
            script = f"{directory}/put.lua" if operation == "PUT" else None
            if script:
                with open(script, "w") as file:
                    file.write(LUA)
            rates, times = [], []
            for _ in range(args.rounds):
                plain = load(member, "http", args.connections, args.seconds, script)
                secure = load(member, "https", args.connections, args.seconds, script)
                rates.append(secure[0] / plain[0])
                times.append((plain[1], secure[1]))
            print(f"{operation}: {statistics.median(rates):.2f} of the requests per second with TLS "
                  f"({min(rates):.2f} to {max(rates):.2f}); processor time of the member for one request: "
                  f"{statistics.median(t[0] for t in times):.1f} µs, with TLS {statistics.median(t[1] for t in times):.1f} µs")
    for scheme in ("http", "https"):
        with tempfile.TemporaryDirectory() as directory, start(args, directory) as member:
            watchers(member, scheme, 100)  # the first ones also pay for what all share
            print(f"{scheme}: {watchers(member, scheme, args.watchers):,.0f} bytes for each of {args.watchers} watchers")


if __name__ == "__main__":
    sys.exit(main())
