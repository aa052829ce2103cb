#!/usr/bin/env python3
"""Measures `quorate restore` with a large snapshot of a real etcd. Needs curl with HTTP/2, etcd and its etcdctl.

    python3 benches/etcd_snapshot.py --quorate target/release/quorate --snapshot /tmp/large.db

The snapshot is created if it does not exist. The script fails if the restore takes more than two minutes for each GiB,
or needs more memory than the member that starts from the result and writes its first checkpoint.
"""

import argparse
import contextlib
import itertools
import json
import os
import re
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections.abc import Iterator
from pathlib import Path

from members import optimized

MIB = 1 << 20
# Ignores a proxy in the environment.
OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def fetch(port: int, path: str, body: bytes | None = None) -> str:
    with OPENER.open(f"http://127.0.0.1:{port}{path}", body, timeout=120) as response:
        return str(response.read().decode())


def flags(data: Path, port: int) -> list[str]:
    client, peer = f"http://127.0.0.1:{port}", f"http://127.0.0.1:{port + 1}"
    urls = [f"--listen-client-urls={client}", f"--advertise-client-urls={client}", f"--listen-peer-urls={peer}"]
    return [*urls, f"--initial-advertise-peer-urls={peer}", "--name=m", f"--initial-cluster=m={peer}", f"--data-dir={data}"]


@contextlib.contextmanager
def running(command: list[str], port: int) -> Iterator[int]:
    """Yields the ID of the process when it is healthy."""
    with tempfile.TemporaryFile("w+") as log, subprocess.Popen(command, stdout=log, stderr=log) as process:
        try:
            while process.poll() is None:
                time.sleep(0.2)
                with contextlib.suppress(OSError):
                    fetch(port, "/health")
                    break
            else:
                log.seek(0)
                sys.exit(log.read())
            yield process.pid
        finally:
            process.kill()


def field(number: int, content: bytes) -> bytes:
    """Encodes a field of protobuf. The JSON gateway would take much longer."""
    head, length = bytearray([number << 3 | 2]), len(content)
    while length > 127:
        head.append(length & 127 | 128)
        length >>= 7
    return bytes(head) + bytes([length]) + content


def create_snapshot(args: argparse.Namespace, data: Path) -> None:
    url = f"http://127.0.0.1:{args.port}"
    curl = ["curl", "-sSf", "--noproxy", "*", "--http2-prior-knowledge", "-H", "Content-Type: application/grpc", "--data-binary", "@-"]
    options = [f"--quota-backend-bytes={4 * args.mib * MIB}", "--max-txn-ops=5000", "--snapshot-count=100", "--unsafe-no-fsync"]
    keys = (b"/registry/configmaps/space-%d/name-%d" % (number % 100, number) for number in itertools.count())
    count = max(1, min(5000, MIB // (args.value_bytes + 64)))
    with running([args.etcd, *flags(data, args.port), *options], args.port):
        while int(json.loads(fetch(args.port, "/v3/maintenance/status", b"{}"))["dbSize"]) < args.mib * MIB:
            puts = (field(1, key) + field(2, os.urandom(args.value_bytes)) for key in itertools.islice(keys, count))
            transaction = b"".join(field(2, field(2, put)) for put in puts)
            message = len(transaction).to_bytes(5) + transaction
            done = subprocess.run([*curl, f"{url}/etcdserverpb.KV/Txn"], input=message, capture_output=True, check=True)
            assert done.stdout, "the etcd has refused a transaction"
        subprocess.run([args.etcdctl, f"--endpoints={url}", "snapshot", "save", args.snapshot], capture_output=True, check=True)


def measure(args: argparse.Namespace, data: Path) -> dict[str, float]:
    started = time.monotonic()
    with subprocess.Popen([args.quorate, "restore", args.snapshot, *flags(data, args.port)]) as process:
        _, status, usage = os.wait4(process.pid, 0)
    assert status == 0, "the restore failed"
    seconds = time.monotonic() - started
    with running([args.quorate, *flags(data, args.port), "--log-bytes-min=1", "--log-bytes-max=1"], args.port) as pid:
        found = json.loads(fetch(args.port, "/v3/kv/range", b'{"key": "AA==", "range_end": "AA==", "count_only": true}'))
        while not re.search(r"^quorate_checkpoint_duration_seconds_count [1-9]", fetch(args.port, "/metrics"), re.MULTILINE):
            time.sleep(0.5)
        [peak_kib] = re.findall(r"VmHWM:\s*(\d+)", Path(f"/proc/{pid}/status").read_text())
    return {
        "file MiB": args.snapshot.stat().st_size // MIB,
        "keys": int(found["count"]),
        "seconds": round(seconds, 1),
        "CPU seconds": round(usage.ru_utime + usage.ru_stime, 1),
        "restore MiB": usage.ru_maxrss >> 10,
        "member MiB": int(peak_kib) >> 10,
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", type=optimized, required=True)
    parser.add_argument("--snapshot", required=True, type=Path)
    parser.add_argument("--etcd", default="etcd")
    parser.add_argument("--etcdctl", default="etcdctl")
    parser.add_argument("--mib", type=int, default=1024, help="the size of a new snapshot")
    parser.add_argument("--value-bytes", type=int, default=4000)
    parser.add_argument("--port", type=int, default=12200, help="the first of two ports")
    args = parser.parse_args()
    if not args.snapshot.exists():
        with tempfile.TemporaryDirectory() as directory:
            create_snapshot(args, Path(directory))
    with tempfile.TemporaryDirectory() as directory:
        found = measure(args, Path(directory))
    print(json.dumps(found))
    if found["seconds"] > 120 * max(1, found["file MiB"] / 1024):
        sys.exit("more than two minutes for each GiB")
    if found["restore MiB"] > found["member MiB"]:
        sys.exit("more memory than the member")


if __name__ == "__main__":
    main()
