#!/usr/bin/env python3
"""Compares a member with and without TLS: instructions, requests per second, processor time, and memory per watcher.

One member listens on a plain port and on one with TLS, and both are measured in turn, so that other programs on the
machine disturb both alike. Needs openssl, valgrind and wrk.

    cargo build --release
    python3 benches/tls.py --quorate target/release/quorate
"""

import argparse
import atexit
import os
import pathlib
import re
import socket
import ssl
import statistics
import subprocess
import sys
import tempfile
import time
import urllib.request

# The member and the load generator have a processor core each. Otherwise, the cost of TLS for the load generator would count
# as well.
MEMBER_CORE, LOAD_CORE = ("taskset", "-c", "0"), ("taskset", "-c", "1")

LUA = 'wrk.method = "PUT"; wrk.body = "value=0123456789"; wrk.headers["Content-Type"] = "application/x-www-form-urlencoded"\n'

REQUESTS = {
    "GET": b"GET /v2/keys/k HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n",
    "PUT": b"PUT /v2/keys/k HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Type: application/x-www-form-urlencoded\r\n"
           b"Content-Length: 16\r\n\r\nvalue=0123456789",
}  # fmt: skip


def run(*command):
    return subprocess.run(command, check=True, capture_output=True, text=True).stdout


def free_port():
    with socket.create_server(("127.0.0.1", 0)) as server:
        return server.getsockname()[1]


class Member:
    def __init__(self, program, directory, prefix=()):
        cert, key = f"{directory}/cert.pem", f"{directory}/key.pem"
        run("openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes", "-days", "30",
            "-subj", "/CN=m", "-addext", "subjectAltName=IP:127.0.0.1", "-keyout", key, "-out", cert)
        os.chmod(key, 0o600)
        self.plain, self.secure = free_port(), free_port()
        peer = f"http://127.0.0.1:{free_port()}"
        self.process = subprocess.Popen(
            [*prefix, program, "-data-dir", f"{directory}/data", "-cert-file", cert, "-key-file", key, "-log-level", "error",
             "-listen-client-urls", f"http://127.0.0.1:{self.plain},https://127.0.0.1:{self.secure}",
             "-listen-peer-urls", peer, "-initial-advertise-peer-urls", peer])
        atexit.register(self.process.kill)  # also if the measurement fails
        self.context = ssl.create_default_context(cafile=cert)
        while True:
            try:
                urllib.request.urlopen(f"http://127.0.0.1:{self.plain}/health")
                break
            except OSError:
                time.sleep(0.1)
        form = {"Content-Type": "application/x-www-form-urlencoded"}
        key = urllib.request.Request(f"http://127.0.0.1:{self.plain}/v2/keys/k", b"value=0123456789", form, method="PUT")
        urllib.request.urlopen(key)

    def connect(self, scheme):
        stream = socket.create_connection(("127.0.0.1", self.secure if scheme == "https" else self.plain))
        stream.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return self.context.wrap_socket(stream, server_hostname="127.0.0.1") if scheme == "https" else stream

    def instructions(self, scheme, request, directory, count=3_000):
        """Returns the number of instructions for one request on a kept connection, without those of the kernel."""
        stream = self.connect(scheme)

        def send(count):
            for _ in range(count):
                stream.sendall(request)
                if not stream.recv(65536).endswith(b"}\n"):
                    sys.exit("tls: unexpected response")

        send(50)
        control = lambda *options: run("callgrind_control", *options, str(self.process.pid))
        control("-i", "on")
        send(count)
        control("-i", "off")
        control("--dump")
        newest = max(pathlib.Path(directory).glob("calls.*"), key=lambda path: int(path.suffix[1:]))
        return int(re.search(r"^totals: (\d+)", newest.read_text(), re.M)[1]) / count

    def cpu_seconds(self):
        with open(f"/proc/{self.process.pid}/stat") as stat:
            fields = stat.read().rsplit(") ", 1)[1].split()
        return (int(fields[11]) + int(fields[12])) / os.sysconf("SC_CLK_TCK")

    def memory(self):
        with open(f"/proc/{self.process.pid}/status") as status:
            return int(re.search(r"VmRSS:\s+(\d+)", status.read())[1]) * 1024

    def load(self, scheme, connections, seconds, script):
        """Returns requests per second, and the processor time of the member for one request in microseconds."""
        port = self.secure if scheme == "https" else self.plain
        before = self.cpu_seconds()
        more = ("-s", script) if script else ()
        output = run(*LOAD_CORE, "wrk", "-t1", f"-c{connections}", f"-d{seconds}s", *more, f"{scheme}://127.0.0.1:{port}/v2/keys/k")
        requests = int(re.search(r"(\d+) requests in", output)[1])
        return float(re.search(r"Requests/sec:\s+([\d.]+)", output)[1]), (self.cpu_seconds() - before) * 1e6 / requests

    def watchers(self, scheme, count):
        """Opens watchers, and returns the memory of the member for each of them, in bytes."""
        request = b"GET /v2/keys/watched?wait=true HTTP/1.1\r\nHost: m\r\n\r\n"
        before, streams = self.memory(), []
        port = self.secure if scheme == "https" else self.plain
        for number in range(count):
            own_address = (f"127.0.0.{number % 4 + 1}", 0)
            stream = socket.create_connection(("127.0.0.1", port), source_address=own_address)
            if scheme == "https":
                stream = self.context.wrap_socket(stream, server_hostname="127.0.0.1")
            stream.sendall(request)
            stream.recv(1024)  # the head of the response
            streams.append(stream)
        time.sleep(1)
        return (self.memory() - before) / count


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("--quorate", required=True)
    parser.add_argument("--rounds", type=int, default=9)
    parser.add_argument("--seconds", type=int, default=2)
    parser.add_argument("--connections", type=int, default=64)
    parser.add_argument("--watchers", type=int, default=10_000)
    args = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory:
        callgrind = ("valgrind", "-q", "--tool=callgrind", "--instr-atstart=no", f"--callgrind-out-file={directory}/calls")
        member = Member(args.quorate, directory, callgrind)
        for operation, request in REQUESTS.items():
            plain, secure = (member.instructions(scheme, request, directory) for scheme in ("http", "https"))
            print(f"{operation}: {plain:,.0f} instructions, with TLS {secure:,.0f} ({secure / plain - 1:+.0%})", flush=True)
        member.process.kill()
        member.process.wait()
    for operation in ("GET", "PUT"):
        with tempfile.TemporaryDirectory() as directory:
            member = Member(args.quorate, directory, MEMBER_CORE)
            script = f"{directory}/put.lua" if operation == "PUT" else None
            if script:
                with open(script, "w") as file:
                    file.write(LUA)
            rates, times = [], []
            for _ in range(args.rounds):
                plain = member.load("http", args.connections, args.seconds, script)
                secure = member.load("https", args.connections, args.seconds, script)
                rates.append(secure[0] / plain[0])
                times.append((plain[1], secure[1]))
            print(f"{operation}: {statistics.median(rates):.2f} of the requests per second with TLS "
                  f"({min(rates):.2f} to {max(rates):.2f}); processor time of the member for one request: "
                  f"{statistics.median(t[0] for t in times):.1f} µs, with TLS {statistics.median(t[1] for t in times):.1f} µs")
            member.process.kill()
            member.process.wait()
    for scheme in ("http", "https"):
        with tempfile.TemporaryDirectory() as directory:
            member = Member(args.quorate, directory)
            member.watchers(scheme, 100)  # the first ones also pay for what all share
            print(f"{scheme}: {member.watchers(scheme, args.watchers):,.0f} bytes for each of {args.watchers} watchers")
            member.process.kill()
            member.process.wait()


if __name__ == "__main__":
    sys.exit(main())
