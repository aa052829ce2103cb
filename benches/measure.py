#!/usr/bin/env python3
"""Measures this commit, and writes the tables of benches/results and the figures of the README.

    benches/measure.py [TABLE...]

All tables take hours, on a machine that does nothing else. Needs root on Debian, as tests/install does.
The output of each benchmark stays in the folder `measurements` of cargo's target directory.
"""

import argparse
import os
import re
import subprocess
import sys
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

import figures
import tables

ROOT = Path(__file__).resolve().parents[1]
TARGET = ROOT / os.environ.get("CARGO_TARGET_DIR", "target")
QUORATE = TARGET / "release/quorate"
# etcd 3.7 has no v2 API, so Debian's etcd 3.4 takes its place there.
ETCD_V2, ETCD_V3 = "etcd", str(TARGET / "v3/etcd")


@dataclass(frozen=True)
class Measurement:
    """`script` is run by bash, with `$quorate`, `$etcd`, `$target` and an empty directory `$scratch`."""

    page: str
    render: Callable[[str], str]
    script: str
    etcd: str = ""


FIRST_BUILD = """
unset CARGO_TARGET_DIR OPENSSL_NO_VENDOR
git clone --quiet . "$scratch/quorate"
cd "$scratch/quorate"
export CARGO_INSTALL_ROOT=$scratch
cargo fetch --locked
rustc --version
for command in 'cargo build' 'cargo run -- demo' 'cargo test --no-run' 'cargo test' 'cargo install --locked --path .'; do
    TIMEFORMAT="timed: $command: %0R %0U %0S"
    time $command
done
"""
LIMIT = """
cc -O2 -pthread benches/embedded/limit.c -o "$scratch/limit"
cd "$scratch"
for work in 'put 3' 'put 63' 'get 3'; do
    for _ in 1 2 3; do ./limit $work zeroed; done
done
"""
CLUSTER = 'cargo bench --locked --bench cluster -- --quorate "$quorate" --etcd "${etcd:-etcd}" --out "$scratch"'
V3_WORKS = "put1,put64,put1000,swap1,swap64,swap1000,range1,range64,put64-watched,put64-watching,range64-watching,pages,watchers"
NETWORK = '"$target/v3/network"'
PYTHON = '"$target/e2e-venv/bin/python"'
EMBEDDED_CALLS = """
for keys in 10000 100000; do
    echo "keys: $keys"
    cargo bench --locked --bench embedded -- --calls --keys $keys --tasks 1 --rounds 3 --seconds 0.3
done
"""
MILLION = 'python3 benches/million.py --quorate "$quorate"'
MEMORY = """
for setting in 256/4096 512/4096 768/4096 1024/1000000; do
    (set -x; python3 benches/memory.py --quorate "$quorate" --limit-mib "${setting%/*}" --value-bytes "${setting#*/}")
done
"""
USUAL_FLEET = """
packaged=$(deploy/package/build.sh --pgo | grep '/dist/quorate$')
cc -O2 -pthread benches/heartbeat_limit.c -o "$scratch/limit"
python3 benches/usual_fleet.py --quorate "$quorate" --packaged "$packaged" --limit "$scratch/limit"
"""
SECRET = f"""
"$quorate" cert secret > "$scratch/secret"
printf '#!/bin/sh\\nETCD_CLUSTER_SECRET_FILE=%q exec %q "$@"\\n' "$scratch/secret" "$quorate" > "$scratch/with-secret"
chmod +x "$scratch/with-secret"
{CLUSTER} --rows put1,put64,get64 --rounds 3 --seconds 4 --builds "$scratch/with-secret"
"""


def network(scenarios: str) -> str:
    """etcd misses the expectations of some scenarios. Its table then shows by how much."""
    return f'{NETWORK} "$etcd" {scenarios} || true; {NETWORK} "$quorate" {scenarios}'


MEASUREMENTS = {
    "build": Measurement("build.md", tables.build, FIRST_BUILD),
    "embedded": Measurement("embedded.md", tables.embedded, "cargo bench --locked --bench embedded -- --seconds 1", ETCD_V3),
    "limit": Measurement("embedded.md", tables.limit, LIMIT),
    "v2": Measurement("v2-api.md", tables.v2, f"{CLUSTER} --rounds 3 --seconds 2", ETCD_V2),
    "v3": Measurement("v3-api.md", tables.v3, f"{CLUSTER} --rounds 3 --seconds 2 --v3 {V3_WORKS}", ETCD_V3),
    "failures": Measurement("failures.md", tables.failures, f"{CLUSTER} --faults", ETCD_V3),
    "leases": Measurement(
        "heartbeats.md", tables.heartbeats, network("heartbeats,sizes=5000/10000/20000/40000/60000/100000/200000/300000"), ETCD_V3
    ),
    "usual-fleet": Measurement("heartbeats.md", tables.usual_fleet, USUAL_FLEET, ETCD_V2),
    "commands": Measurement("calls.md", tables.calls, 'python3 benches/commands.py --quorate "$quorate" --etcd "$etcd"', ETCD_V3),
    "calls": Measurement("calls.md", tables.calls, f'{PYTHON} benches/calls.py --quorate "$quorate" --etcd "$etcd"', ETCD_V3),
    "embedded-calls": Measurement("calls.md", tables.embedded_calls, EMBEDDED_CALLS, ETCD_V3),
    "resume": Measurement("calls.md", tables.resume, f'{PYTHON} benches/resume.py --quorate "$quorate"'),
    "ttl-keys": Measurement("heartbeats.md", tables.heartbeats, network("heartbeats-v2,sizes=10000/100000"), ETCD_V2),
    "region": Measurement("network.md", tables.region, network("cloud"), ETCD_V3),
    "distances": Measurement("network.md", tables.distances, network("five150 leader-slow one-link bulk-follower"), ETCD_V3),
    "million": Measurement("size.md", tables.million, f"{MILLION} --only small --only large"),
    "removals": Measurement("size.md", tables.removals, f"{MILLION} --only directory --only leased-directory --only range --only lease"),
    "memory": Measurement("size.md", tables.memory, MEMORY),
    "etcd-snapshot": Measurement(
        "size.md",
        tables.etcd_snapshot,
        'python3 benches/etcd_snapshot.py --quorate "$quorate" --etcd "$etcd" --etcdctl "$target/v3/etcdctl" --snapshot "$scratch/db"',
        ETCD_V3,
    ),
    "disk": Measurement(
        "size.md",
        tables.disk,
        'python3 benches/disk_use.py --quorate "$quorate" --data "$scratch" --out "$scratch" '
        "--members 1 --minutes 4 --rate 384 --keys 16384 --value-size 65536",
    ),
    "dns": Measurement(
        "dns.md",
        tables.dns,
        'python3 benches/dns.py --quorate "$quorate" --etcd "$etcd" --coredns "$target/conda/bin/coredns" --rounds 3 --seconds 4',
        ETCD_V3,
    ),
    "secret": Measurement("fleet.md", tables.secret, SECRET),
    "idle-fleet": Measurement("fleet.md", tables.idle_fleet, f'{PYTHON} tests/e2e/long/idle_fleet.py --quorate "$quorate" --members 4 16'),
}


def version(program: str | Path) -> str:
    output = subprocess.run([program, "--version"], check=True, capture_output=True, text=True).stdout
    return tables.found(r"\d+\.\d+\.\d+", output)[0]


def caption(measurement: Measurement) -> str:
    """Names the versions and the machine."""
    etcd = f" and etcd {version(measurement.etcd)}" if measurement.etcd else ""
    model = re.search(r"^model name\s*: (.+)", Path("/proc/cpuinfo").read_text(), re.MULTILINE)
    cores = f"{len(os.sched_getaffinity(0))} cores ({model[1] if model else os.uname().machine})"
    return f"Measured with Quorate {version(QUORATE)}{etcd}, on {cores}."


def run(measurement: Measurement, log: Path) -> bool:
    """Returns whether the benchmark has succeeded."""
    path = f"{os.environ['PATH']}:{TARGET}/conda/bin"
    variables = {"quorate": str(QUORATE), "etcd": measurement.etcd, "target": str(TARGET), "PATH": path}
    script = f"""scratch=$(mktemp --directory --tmpdir="$target"); trap 'rm -rf "$scratch"' EXIT\n{measurement.script}"""
    with log.open("w") as output:
        done = subprocess.run(
            ["bash", "-euc", script], cwd=ROOT, env=os.environ | variables, stdin=subprocess.DEVNULL, stdout=output, stderr=output
        )
    return done.returncode == 0


def write(name: str, output: str) -> None:
    measurement = MEASUREMENTS[name]
    page = figures.RESULTS / measurement.page
    text = f"{caption(measurement)}\n\n{measurement.render(output)}"
    page.write_text(tables.with_block(page.read_text(encoding="utf-8"), name, text), encoding="utf-8")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("names", nargs="*", metavar="TABLE", help=", ".join(MEASUREMENTS))
    names: list[str] = parser.parse_args().names or list(MEASUREMENTS)
    if unknown := [name for name in names if name not in MEASUREMENTS]:
        parser.error(f"no such table: {', '.join(unknown)}")
    subprocess.run([ROOT / "tests/install", "dnsperf", "nsd", "strace"], check=True)
    subprocess.run(["cargo", "build", "--locked", "--release", "--bins"], cwd=ROOT, check=True)
    logs = TARGET / "measurements"
    logs.mkdir(exist_ok=True)

    failed = []
    for name in names:
        log = logs / f"{name}.log"
        print(f"{name} > {log}", flush=True)
        if run(MEASUREMENTS[name], log):
            write(name, log.read_text(errors="replace"))
        else:
            failed.append(name)
    figures.write()
    if failed:
        sys.exit(f"these benchmarks have failed, and their tables are unchanged: {', '.join(failed)}")


if __name__ == "__main__":
    main()
