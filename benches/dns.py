#!/usr/bin/env python3
"""Compares the queries per second of `quorate dns` with CoreDNS on etcd, with Consul, and with NSD, which serves a static zone.

All servers have the same 10,000 instances of 1,000 services, and dnsperf asks for the A records of each service in turn. The
script also measures how soon a change is in the answers of `quorate dns`. Needs dnsperf and nsd (Debian packages of these
names), and the programs of tests/install. Consul is only measured with `--consul`; conda-forge has a package.

    cargo build --release
    python3 benches/dns.py --quorate target/release/quorate --etcd target/v3/etcd --coredns target/conda/bin/coredns
"""

import argparse
import base64
import contextlib
import json
import re
import socket
import statistics
import struct
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path

from members import cluster, optimized, request

# The names of Consul must have the label `service`.
DOMAIN = "service.internal"
SERVICES, INSTANCES = 1000, 10
CHANGES = 200
START_SECONDS_MAX = 60


def address(service: int, instance: int) -> str:
    return f"10.{service // 256}.{service % 256}.{instance + 1}"


def put(port: int, pairs: dict[str, str]) -> None:
    """Writes some keys in one transaction."""

    def encoded(text: str) -> str:
        return base64.b64encode(text.encode()).decode()

    puts = [{"request_put": {"key": encoded(key), "value": encoded(value)}} for key, value in pairs.items()]
    status, text = request(port, "POST", "/v3/kv/txn", json.dumps({"success": puts}), "application/json")
    if status != 200:
        raise OSError(text)


def register(port: int, prefix: str) -> None:
    """Writes all instances as records of SkyDNS, which CoreDNS needs."""
    for service in range(SERVICES):
        values = (json.dumps({"host": address(service, at), "port": 80}) for at in range(INSTANCES))
        put(port, {f"{prefix}/s{service}/i{at}": value for at, value in enumerate(values)})


def ask(port: int, service: int) -> bytes:
    """Returns the response to a query for the A records of a service."""
    name = b"".join(bytes([len(label)]) + label.encode() for label in f"s{service}.{DOMAIN}.".split("."))
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as client:
        client.settimeout(1)
        client.sendto(struct.pack(">6H", 1, 0, 1, 0, 0, 0) + name + struct.pack(">HH", 1, 1), ("127.0.0.1", port))
        return client.recv(512)


def has_all(port: int, service: int) -> bool:
    response = ask(port, service)
    return all(socket.inet_aton(address(service, at)) in response for at in range(INSTANCES))


def wait(is_ready: Callable[[], bool], what: str) -> None:
    deadline = time.monotonic() + START_SECONDS_MAX
    while time.monotonic() < deadline:
        with contextlib.suppress(OSError):
            if is_ready():
                return
        time.sleep(0.1)
    sys.exit(f"{what} is not ready")


@contextlib.contextmanager
def running(*command: str | Path) -> Iterator[int]:
    """Runs a server during a `with` block. Returns its process ID."""
    with subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL) as process:
        try:
            yield process.pid
        finally:
            process.terminate()


def start_coredns(servers: contextlib.ExitStack, etcd: str, coredns: str, directory: Path, port: int) -> None:
    """The etcd uses the two ports after `port`."""
    client, peer = f"http://127.0.0.1:{port + 1}", f"http://127.0.0.1:{port + 2}"
    servers.enter_context(running(
        etcd, "--data-dir", directory / "etcd", "--log-level", "error", "--initial-cluster", f"default={peer}",
        "--listen-client-urls", client, "--advertise-client-urls", client, "--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer,
    ))
    wait(lambda: request(port + 1, "GET", "/health")[0] == 200, "etcd")
    register(port + 1, "/skydns/" + "/".join(reversed(DOMAIN.split("."))))
    (directory / "Corefile").write_text(f"{DOMAIN}:{port} {{\n bind 127.0.0.1\n etcd {{\n endpoint {client}\n }}\n}}\n")
    servers.enter_context(running(coredns, "-conf", directory / "Corefile"))


def start_consul(servers: contextlib.ExitStack, consul: str, port: int) -> None:
    """One server with its data in memory and a node for each instance. It also uses the three ports after `port`."""
    ports = f"ports {{ dns = {port} http = {port + 1} server = {port + 2} serf_lan = {port + 3} serf_wan = -1 grpc = -1 }}"
    settings = ["-domain", DOMAIN.removeprefix("service."), "-log-level", "err", "-hcl", ports, "-hcl", "disable_update_check = true"]
    servers.enter_context(running(consul, "agent", "-dev", *settings))
    wait(lambda: ":" in request(port + 1, "GET", "/v1/status/leader")[1], "Consul")
    for service in range(SERVICES):
        steps: list[object] = []
        for at in range(INSTANCES):
            node = f"s{service}-i{at}"
            steps.append({"Node": {"Verb": "set", "Node": {"Node": node, "Address": address(service, at)}}})
            steps.append({"Service": {"Verb": "set", "Node": node, "Service": {"ID": "web", "Service": f"s{service}", "Port": 80}}})
        status, text = request(port + 1, "PUT", "/v1/txn", json.dumps(steps), "application/json")
        if status != 200:
            raise OSError(text)
    # Over UDP, it answers with only some of the instances.
    last = SERVICES - 1
    wait(lambda: any(socket.inet_aton(address(last, at)) in ask(port, last) for at in range(INSTANCES)), "the name server of Consul")


def start_nsd(servers: contextlib.ExitStack, directory: Path, port: int) -> None:
    records = "".join(f"s{service} 1 A {address(service, at)}\n" for service in range(SERVICES) for at in range(INSTANCES))
    (directory / "zone").write_text(f"@ 1 SOA ns admin 1 3600 600 86400 1\n{records}")
    files = "".join(f" {name}: {directory / name}\n" for name in ("pidfile", "zonelistfile", "xfrdfile", "logfile"))
    (directory / "nsd.conf").write_text(
        f'server:\n ip-address: 127.0.0.1@{port}\n username: ""\n database: ""\n rrl-ratelimit: 0\n{files}'
        f"remote-control:\n control-enable: no\nzone:\n name: {DOMAIN}\n zonefile: {directory / 'zone'}\n"
    )
    servers.enter_context(running("nsd", "-d", "-c", directory / "nsd.conf"))


def measure_rate(port: int, queries: Path, seconds: int) -> float:
    """Returns the successful queries per second."""
    command = ["dnsperf", "-s", "127.0.0.1", "-p", str(port), "-d", str(queries), "-l", str(seconds)]
    output = subprocess.run(command, check=True, capture_output=True, text=True).stdout
    successes, duration = re.findall(r"NOERROR (\d+)", output), re.findall(r"Run time \(s\): +(\S+)", output)
    if not successes:
        sys.exit(f"no query has succeeded:\n{output}")
    return int(successes[0]) / float(duration[0])


def measure_delay(member_port: int, dns_port: int, service: int) -> float:
    """Returns the milliseconds from the start of a write until the answers have it."""
    host, started = address(service, INSTANCES), time.monotonic()
    put(member_port, {f"/services/s{service}/new": f"{host}:80"})
    while socket.inet_aton(host) not in ask(dns_port, service):
        if time.monotonic() - started > START_SECONDS_MAX:
            sys.exit("a change does not reach the answers")
    return (time.monotonic() - started) * 1000


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", type=optimized, required=True)
    parser.add_argument("--etcd", required=True)
    parser.add_argument("--coredns", required=True)
    parser.add_argument("--consul")
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--seconds", type=int, default=5)
    parser.add_argument("--port", type=int, default=23400, help="the first of eleven ports")
    args = parser.parse_args()
    ports = {"quorate dns": args.port + 2, "NSD, static zone": args.port + 3, "CoreDNS on etcd": args.port + 4}
    with tempfile.TemporaryDirectory() as temporary, contextlib.ExitStack() as servers:
        directory = Path(temporary)
        [member] = servers.enter_context(cluster(args.quorate, 1, args.port))
        register(member.port, "/services")
        flags = ["--domain", DOMAIN, "--endpoints", f"127.0.0.1:{member.port}", "--listen", f"127.0.0.1:{ports['quorate dns']}"]
        pid = servers.enter_context(running(args.quorate, "dns", *flags))
        start_nsd(servers, directory, ports["NSD, static zone"])
        start_coredns(servers, args.etcd, args.coredns, directory, ports["CoreDNS on etcd"])
        wait(lambda: all(has_all(port, service) for port in ports.values() for service in (0, SERVICES - 1)), "a name server")
        if args.consul:
            ports["Consul"] = args.port + 7
            start_consul(servers, args.consul, ports["Consul"])

        # The servers take turns, so that other programs on the machine disturb all alike.
        queries = directory / "queries"
        queries.write_text("".join(f"s{service}.{DOMAIN} A\n" for service in range(SERVICES)))
        rounds = [{name: measure_rate(port, queries, args.seconds) for name, port in ports.items()} for _ in range(args.rounds)]
        delays = [measure_delay(member.port, ports["quorate dns"], service) for service in range(CHANGES)]
        peak = int(re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{pid}/status").read_text())[0]) / 1024

    for name in ports:
        rates = [rates[name] for rates in rounds]
        print(f"{name}: {statistics.median(rates):,.0f} queries per second ({min(rates):,.0f} to {max(rates):,.0f})")
    print(f"a change is in the answers after {statistics.median(delays):.1f} ms (at most {max(delays):.1f} ms), including its write")
    print(f"peak memory of quorate dns: {peak:.1f} MiB")


if __name__ == "__main__":
    main()
