#!/usr/bin/env python3
"""Compares three members that use TLS on both ports with three that use none, for v2 and v3.

Both clusters run at the same time, and get the load in turns, so that changes in the machine's speed affect them alike.
Each member gets 21 connections with one request at a time, all for the same key. Needs h2load (Debian: nghttp2-client).

    cargo build --release
    python3 benches/tls_cluster.py --quorate target/release/quorate
"""

import argparse
import dataclasses
import re
import statistics
import subprocess
import sys
import tempfile

from members import FORM, Member, cluster, optimized, send

MEMBERS = 3
CONNECTIONS = 21
VALUE = "v" * 256
# With TLS, a client that also offers HTTP/1.1 gets that.
GRPC = ("--npn-list=h2", "-H", "content-type: application/grpc", "-H", "te: trailers")


@dataclasses.dataclass
class Work:
    path: str
    options: tuple[str, ...]
    body: bytes = b""


def grpc_message(fields: bytes) -> bytes:
    return b"\0" + len(fields).to_bytes(4, "big") + fields


# In protobuf: field 1 with 2 bytes, and field 2 with 256.
KEY_FIELD, VALUE_FIELD = b"\x0a\x02/k", b"\x12\x80\x02" + VALUE.encode()
WORK = {
    "v2 `PUT`": Work("/v2/keys/k", ("--h1", "-H", ":method: PUT", "-H", f"content-type: {FORM}"), f"value={VALUE}".encode()),
    "v2 linearizable `GET`": Work("/v2/keys/k", ("--h1",)),
    "v3 Put": Work("/etcdserverpb.KV/Put", GRPC, grpc_message(KEY_FIELD + VALUE_FIELD)),
    "v3 linearizable Range": Work("/etcdserverpb.KV/Range", GRPC, grpc_message(KEY_FIELD)),
}


def processor_seconds(members: list[Member]) -> float:
    return sum(member.processor_seconds() for member in members)


def succeeded(output: str) -> int:
    """Returns the number of requests in a report of h2load. Exits if they failed."""
    found = re.search(r"(\d+) succeeded, 0 failed.*\((\d+)\) data", output, re.DOTALL)
    # A failed gRPC call has the status 200 too, but no body. The body of each response here has more than 20 bytes.
    if not found or int(found[2]) <= 20 * int(found[1]):
        sys.exit(f"tls_cluster: requests failed:\n{output}")
    return int(found[1])


def load(work: Work, scheme: str, port: int, milliseconds: int) -> int:
    """Returns the number of requests that the members answered."""
    with tempfile.NamedTemporaryFile() as body:
        body.write(work.body)
        body.flush()
        command = ["h2load", f"-c{CONNECTIONS}", f"-D{milliseconds}ms", *work.options, *(("-d", body.name) if work.body else ())]
        urls = [f"{scheme}://127.0.0.1:{port + at}{work.path}" for at in range(MEMBERS)]
        clients = [subprocess.Popen([*command, url], stdout=subprocess.PIPE, text=True) for url in urls]
        outputs = [client.communicate()[0] for client in clients]
    return sum(map(succeeded, outputs))


def spread(ratios: list[float]) -> str:
    return f"{statistics.median(ratios):.2f} ({min(ratios):.2f} to {max(ratios):.2f})"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", type=optimized, required=True)
    parser.add_argument("--rounds", type=int, default=5)
    parser.add_argument("--milliseconds", type=int, default=2000, help="of each turn (default: %(default)s)")
    parser.add_argument("--port", type=int, default=23100, help="the first of twelve ports (default: %(default)s)")
    args = parser.parse_args()
    ports = {"http": args.port, "https": args.port + 2 * MEMBERS}
    with cluster(args.quorate, MEMBERS, ports["http"]) as plain, cluster(args.quorate, MEMBERS, ports["https"], tls=True) as secure:
        members = {"http": plain, "https": secure}
        for port in ports.values():
            send(port, "PUT", "/v2/keys/k", f"value={VALUE}")
        print("| with TLS / without | requests per second | CPU time per request |\n| --- | ---: | ---: |")
        for name, work in WORK.items():
            rates, times = [], []
            for number in range(args.rounds):
                requests, seconds = {}, {}
                for scheme in sorted(ports, reverse=number % 2 == 1):
                    before = processor_seconds(members[scheme])
                    requests[scheme] = load(work, scheme, ports[scheme], args.milliseconds)
                    seconds[scheme] = (processor_seconds(members[scheme]) - before) / requests[scheme]
                rates.append(requests["https"] / requests["http"])
                times.append(seconds["https"] / seconds["http"])
            print(f"| {name} | {spread(rates)} | {spread(times)} |", flush=True)


if __name__ == "__main__":
    main()
