#!/usr/bin/env python3
"""Measures the memory of a start, a restore and snapshots, with as many keys as the default quota allows.

    python3 benches/memory.py --quorate target/release/quorate --limit-mib 512 --value-bytes 4096

Needs root: each member runs in a mount namespace, in which a file imitates the limit of a container.
The limit is not enforced. Instead, this script fails if the peak of a member's resident memory exceeds it,
or if a start, a restore or a new member needs more than 1.2 times the peak of the running member.
"""

import argparse
import contextlib
import http.client
import itertools
import json
import os
import re
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterable
from pathlib import Path

MIB = 1 << 20
IMITATE_LIMIT = 'mount -t tmpfs none /sys/fs/cgroup && echo "$0" > /sys/fs/cgroup/memory.max && exec "$@"'


class Member:
    """A member that joins those with lower numbers."""

    def __init__(self, number: int, directory: Path, args: argparse.Namespace) -> None:
        self.port = args.port + 2 * number
        self.peer_url = f"http://127.0.0.1:{self.port + 1}"
        self.data = directory / f"m{number}"
        self.log = directory / f"m{number}.log"
        cluster = ",".join(f"m{n}=http://127.0.0.1:{args.port + 2 * n + 1}" for n in range(number + 1))
        self.command = [
            *("unshare", "--mount", "sh", "-c", IMITATE_LIMIT, str(args.limit_mib * MIB), args.quorate),
            *(f"-name=m{number}", f"-data-dir={self.data}", f"-initial-cluster={cluster}"),
            *(f"-addr=127.0.0.1:{self.port}", f"-peer-addr=127.0.0.1:{self.port + 1}", "-election-timeout=5000"),
            f"-initial-cluster-state={'existing' if number else 'new'}",
        ]
        self.process: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(self.command, stdout=log, stderr=log)
        self.wait(lambda: b"action" in self.request("GET", "/v2/keys/?quorum=true"))

    def kill(self) -> None:
        if self.process:
            self.process.kill()
            self.process.wait()

    def wait(self, is_done: Callable[[], bool]) -> None:
        deadline = time.monotonic() + 300
        while time.monotonic() < deadline and self.process and self.process.poll() is None:
            time.sleep(1)
            with contextlib.suppress(OSError):
                if is_done():
                    return
        sys.exit(self.log.read_text())

    def request(self, method: str, target: str, body: str | None = None) -> bytes:
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", self.port, timeout=60)) as connection:
            connection.request(method, target, body, {"Content-Type": "application/json"})
            return connection.getresponse().read()

    def memory(self, field: str = "VmHWM") -> int:
        """Returns the peak of the resident memory or another field in MiB, after the current checkpoint."""
        self.wait(lambda: not any(self.data.glob("member/state/*.tmp")))
        assert self.process
        return int(re.findall(rf"{field}:\s*(\d+)", Path(f"/proc/{self.process.pid}/status").read_text())[0]) >> 10

    def add(self, member: "Member") -> None:
        body = json.dumps({"peerURLs": [member.peer_url]})
        self.wait(lambda: b"peerURLs" in self.request("POST", "/v2/members", body))
        member.start()


def write(member: Member, keys: Iterable[int], value_bytes: int) -> int:
    """Writes the keys in groups until one is refused. Returns the number of keys in the complete groups."""
    form = b"value=" + b"x" * value_bytes
    rest = b"Host: 127.0.0.1\r\nContent-Type: application/x-www-form-urlencoded\r\nContent-Length: %d\r\n\r\n" % len(form)
    remaining, written = iter(keys), 0
    with contextlib.ExitStack() as stack:
        count = min(128, 4 * MIB // value_bytes)
        sockets = [stack.enter_context(socket.create_connection(("127.0.0.1", member.port))) for _ in range(count)]
        while group := list(zip(sockets, remaining, strict=False)):
            for connection, key in group:
                connection.sendall(b"PUT /v2/keys/k/%08d?noValueOnSuccess=true HTTP/1.1\r\n" % key + rest + form)
            if not all(is_written(connection) for connection, _ in group):
                break
            written += len(group)
    return written


def is_written(connection: socket.socket) -> bool:
    response = b""
    while not response.endswith(b"}\n") and (received := connection.recv(4096)):
        response += received
    return response.startswith(b"HTTP/1.1 20")


def restore(member: Member, quorate: str, directory: Path) -> int:
    """Returns the peak memory of `quorate restore`, in MiB."""
    backup = directory / "backup"
    endpoint = f"--endpoints=http://127.0.0.1:{member.port}"
    subprocess.run([quorate, "backup", endpoint, "--out", backup], check=True, capture_output=True)
    command = [quorate, "restore", str(backup), f"-data-dir={directory / 'restored'}"]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as process:
        _, status, usage = os.wait4(process.pid, 0)
    assert status == 0, "the restore failed"
    return usage.ru_maxrss >> 10


def measure(members: list[Member], directory: Path, args: argparse.Namespace) -> dict[str, int]:
    first, second, third = members
    first.start()
    keys = write(first, itertools.count(), args.value_bytes)
    refusal = first.request("PUT", "/v2/keys/more?value=1")
    assert b"space exceeded" in refusal, refusal
    assert write(first, range(keys), args.value_bytes) == keys
    found = {"keys": keys, "at rest": first.memory("VmRSS"), "running": first.memory()}
    first.kill()
    first.start()
    found["start"] = first.memory()
    found["restore"] = restore(first, args.quorate, directory)
    found["checkpoint file"] = next(directory.glob("restored/member/state/*/db")).stat().st_size // MIB
    first.add(second)
    found["new member"] = second.memory()
    first.add(third)
    third.kill()
    # All keys change, so the snapshot shares nothing with the old state. The leader keeps at most 64 MiB of log.
    for _ in range(1 + 64 * MIB // (keys * (args.value_bytes + 20))):
        assert write(first, range(keys), args.value_bytes) == keys
    sent = first.log.read_text().count("the whole state")
    third.start()
    assert first.log.read_text().count("the whole state") > sent, "the member has caught up without a snapshot"
    return found | {"lagging member": third.memory(), "leader": first.memory()}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", required=True)
    parser.add_argument("--limit-mib", type=int, default=512)
    parser.add_argument("--value-bytes", type=int, default=4096)
    parser.add_argument("--port", type=int, default=12100, help="the first of six ports")
    args = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory, contextlib.ExitStack() as stack:
        members = [Member(number, Path(directory), args) for number in range(3)]
        for member in members:
            stack.callback(member.kill)
        found = measure(members, Path(directory), args)
    print(json.dumps(found))
    if max(found["start"], found["restore"], found["new member"]) > 1.2 * found["running"]:
        sys.exit("more than 1.2 times the peak of the running member")
    if max(found["running"], found["lagging member"], found["leader"]) > args.limit_mib:
        sys.exit("more memory than the limit")


if __name__ == "__main__":
    main()
