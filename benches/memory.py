#!/usr/bin/env python3
"""Measures the memory of a start, a restore and snapshots, with as many keys as the default quota allows.

    python3 benches/memory.py --quorate target/release/quorate --limit-mib 512 --value-bytes 4096

Needs root: each member runs in a mount namespace, in which a file imitates the limit of a container.
The limit is not enforced. Instead, this script fails if the peak of a member's resident memory exceeds it,
or if a start, a restore or a new member needs more than 1.2 times the peak of the running member, plus 64 MiB.
"""

import argparse
import contextlib
import itertools
import json
import os
import socket
import subprocess
import sys
import tempfile
from collections.abc import Iterable
from pathlib import Path

from members import Member, optimized, request, send

MIB = 1 << 20
# The buffers that read a checkpoint, and the log in memory, which a lone member does not keep.
FIXED_MIB = 64
CHECKPOINTS = "quorate_checkpoint_duration_seconds_count"
IMITATE_LIMIT = 'mount -t tmpfs none /sys/fs/cgroup && echo "$0" > /sys/fs/cgroup/memory.max && exec "$@"'


def create(number: int, directory: Path, args: argparse.Namespace) -> Member:
    """Returns a member that joins those with lower numbers."""
    command = ["unshare", "--mount", "sh", "-c", IMITATE_LIMIT, str(args.limit_mib * MIB), args.quorate]
    command += ["-election-timeout=5000", f"-initial-cluster-state={'existing' if number else 'new'}"]
    peers = [f"http://127.0.0.1:{args.port + 2 * at + 1}" for at in range(number + 1)]
    return Member(command, number, args.port + 2 * number, peers, directory)


def start(member: Member) -> None:
    member.start()
    member.wait(lambda: send(member.port, "GET", "/v2/keys/?quorum=true"), interval=1)


def join(member: Member, leader: Member) -> None:
    body = json.dumps({"peerURLs": [member.peer_url]})
    leader.wait(lambda: request(leader.port, "POST", "/v2/members", body, "application/json")[0] == 201, interval=1)
    start(member)


def memory(member: Member, field: str = "VmHWM") -> int:
    """Returns the peak of the resident memory or another field in MiB, after the current checkpoint."""
    member.wait(lambda: not any(member.data.glob("member/state/*.tmp")), interval=1)
    return member.memory(field) // MIB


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
    start(first)
    keys = write(first, itertools.count(), args.value_bytes)
    _, refusal = request(first.port, "PUT", "/v2/keys/more?value=1")
    assert "space exceeded" in refusal, refusal
    assert write(first, range(keys), args.value_bytes) == keys
    found = {"keys": keys, "at rest": memory(first, "VmRSS"), "running": memory(first)}
    first.kill()
    start(first)
    found["start"] = memory(first)
    found["restore"] = restore(first, args.quorate, directory)
    found["checkpoint file"] = next(directory.glob("restored/member/state/*/db")).stat().st_size // MIB
    join(second, first)
    found["new member"] = memory(second)
    join(third, first)
    third.kill()
    # All keys change, so the snapshot shares nothing with the old state. The leader keeps the log of two
    # checkpoints, and a third one may be under way.
    goal = first.metric(CHECKPOINTS) + 3
    while first.metric(CHECKPOINTS) < goal:
        assert write(first, range(keys), args.value_bytes) == keys
    sent = first.log.read_text().count("the whole state")
    start(third)
    assert first.log.read_text().count("the whole state") > sent, "the member has caught up without a snapshot"
    return found | {"lagging member": memory(third), "leader": memory(first)}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", type=optimized, required=True)
    parser.add_argument("--limit-mib", type=int, default=512)
    parser.add_argument("--value-bytes", type=int, default=4096)
    parser.add_argument("--port", type=int, default=12100, help="the first of six ports")
    args = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory, contextlib.ExitStack() as stack:
        members = [stack.enter_context(create(number, Path(directory), args)) for number in range(3)]
        found = measure(members, Path(directory), args)
    print(json.dumps(found))
    if max(found["start"], found["restore"], found["new member"]) > 1.2 * found["running"] + FIXED_MIB:
        sys.exit(f"more than 1.2 times the peak of the running member, plus {FIXED_MIB} MiB")
    if max(found["running"], found["lagging member"], found["leader"]) > args.limit_mib:
        sys.exit("more memory than the limit")


if __name__ == "__main__":
    main()
