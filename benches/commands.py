#!/usr/bin/env python3
"""Compares the CPU time of Quorate's commands with those of etcd 3.7, each against its own single member.

    python3 benches/commands.py --quorate target/release/quorate --etcd target/v3/etcd

`etcdctl` and `etcdutl` must be beside `etcd`. Each command prints one line of JSON, with the milliseconds of the command and the member together.
"""

import argparse
import base64
import json
import os
import resource
import subprocess
import time
from collections.abc import Iterator
from itertools import batched
from pathlib import Path

from members import Member, cluster, optimized, request

VALUE_BYTES, TRANSACTION_KEYS = 100, 128
# In this order. `utl` stands for `etcdutl`, and `ctl` for `etcdctl`. Only Quorate has the others.
COMMANDS = (
    "ctl put /key value",
    "ctl get /key",
    "ctl lease grant 60",
    "ctl lock /lock true",
    "ctl member list",
    "ctl endpoint health",
    "ctl endpoint status",
    "ctl endpoint hashkv",
    "ctl get --prefix /app/",
    "ctl get --prefix /app/ --keys-only",
    "ctl get --prefix /app/ -w json",
    "ctl snapshot save db",
    "utl snapshot status db",
    "utl snapshot restore db",
    "ctl del --prefix /app/",
    "undo /app/ --to {revision} --yes",
)


def fill(member: Member, keys: int) -> int:
    """Returns the last revision."""

    def put(number: int) -> dict[str, dict[str, str]]:
        pair = {"key": b"/app/team-%d/key-%d" % (number % 100, number), "value": os.urandom(VALUE_BYTES // 2).hex().encode()}
        return {"request_put": {name: base64.b64encode(content).decode() for name, content in pair.items()}}

    for puts in batched(map(put, range(keys)), TRANSACTION_KEYS, strict=False):
        status, text = request(member.port, "POST", "/v3/kv/txn", json.dumps({"success": puts}))
        if status != 200:
            raise OSError(text)
    return int(json.loads(text)["header"]["revision"])


def used_seconds(member: Member) -> float:
    """The CPU time of the member, and of all commands that have ended."""
    commands = resource.getrusage(resource.RUSAGE_CHILDREN)
    return member.processor_seconds() + commands.ru_utime + commands.ru_stime


def settle(member: Member) -> None:
    """Waits for the work that a member does after a request, such as a checkpoint."""
    while True:
        before = member.processor_seconds()
        time.sleep(0.1)
        if member.processor_seconds() - before < 0.002:
            return


def run(program: str, tools: dict[str, list[str]], keys: int, port: int) -> Iterator[tuple[str, float]]:
    with cluster(program, 1, port) as [member]:
        revision = fill(member, keys)
        settle(member)
        settings = {"ETCDCTL_ENDPOINTS": f"127.0.0.1:{port}"}
        for command in COMMANDS:
            tool, *words = command.format(revision=revision).split()
            if tool in tools:
                before = used_seconds(member)
                subprocess.run([*tools[tool], *words], check=True, cwd=member.data.parent, env=os.environ | settings,
                               stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
                settle(member)
                yield command, (used_seconds(member) - before) * 1000


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", type=optimized, required=True)
    parser.add_argument("--etcd", type=Path, required=True)
    parser.add_argument("--keys", type=int, nargs="+", default=[10_000, 100_000])
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--port", type=int, default=12400, help="the first of two ports")
    args = parser.parse_args()
    etcd, quorate = str(args.etcd.absolute()), os.path.abspath(args.quorate)
    servers = {
        "etcd": (etcd, {tool: [f"{etcd}{tool}"] for tool in ("ctl", "utl")}),
        "Quorate": (quorate, {tool: [quorate, tool] for tool in ("ctl", "utl", "undo")}),
    }
    for keys in args.keys * args.rounds:
        for server, (program, tools) in servers.items():
            for command, millis in run(program, tools, keys, args.port):
                print(json.dumps({"server": server, "keys": keys, "command": command, "cpu_ms": round(millis, 1)}), flush=True)


if __name__ == "__main__":
    main()
