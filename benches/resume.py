#!/usr/bin/env python3
"""Measures the CPU time of a single member for watchers that resume, as they do after a failover.

    target/e2e-venv/bin/python benches/resume.py --quorate target/release/quorate

Each watcher has its own key, and all keys were written three times while the watchers were away.
Each run prints one line of JSON.
"""

import argparse
import contextlib
import json
from collections.abc import Callable

from calls_v3 import Grpc
from dataset import Connection, ask, encoded, key
from members import Member, cluster, optimized, send

MISSED = 3


def resume_v3(member: Member, keys: list[str], revision: int) -> None:
    """All watches share a stream, as in etcd's Go client."""
    client = Grpc(member)
    requests = [client.encode("Watch", {"create_request": {"key": encoded(name), "start_revision": revision}}) for name in keys]
    with client.channel:
        responses, missing = client.channel.stream_stream("/etcdserverpb.Watch/Watch")(iter(requests), timeout=60), MISSED * len(keys)
        while missing:
            missing -= len(client.decode("Watch", next(responses)).get("events", []))


def resume_v2(member: Member, keys: list[str], index: int) -> None:
    """A request returns one event."""
    with contextlib.closing(Connection(member)) as connection:
        for name in keys:
            since = index
            for _ in range(MISSED):
                connection.request("GET", f"/v2/keys{name}?wait=true&waitIndex={since}")
                since = json.load(connection.getresponse())["node"]["modifiedIndex"] + 1


def run(member: Member, watchers: int) -> dict[str, float]:
    def cpu_ms(resume: Callable[[Member, list[str], int], None], start: int) -> float:
        before = member.processor_seconds()
        resume(member, keys, start)
        return (member.processor_seconds() - before) * 1000

    revision = int(ask(member, "POST", "/v3/kv/put", {"key": encoded("/v3")})["header"]["revision"])
    index = send(member.port, "PUT", "/v2/keys/v2", "value=")["node"]["modifiedIndex"]
    keys = [key(number) for number in range(watchers)]
    for name in keys * MISSED:
        send(member.port, "PUT", f"/v2/keys{name}", "value=10.0.0.1")
    return {"v3": cpu_ms(resume_v3, revision + 1), "v2": cpu_ms(resume_v2, index + 1)}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", type=optimized, required=True)
    parser.add_argument("--watchers", type=int, nargs="+", default=[300, 3000])
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--port", type=int, default=12700, help="the first of two ports")
    args = parser.parse_args()
    for watchers in args.watchers * args.rounds:
        with cluster(args.quorate, 1, args.port) as [member]:
            print(json.dumps({"watchers": watchers} | run(member, watchers)), flush=True)


if __name__ == "__main__":
    main()
