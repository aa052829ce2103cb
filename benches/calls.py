#!/usr/bin/env python3
"""Compares the time of each API call with etcd's. One client calls the leader of three members.

    target/e2e-venv/bin/python benches/calls.py --quorate target/release/quorate --etcd target/v3/etcd

Each call prints one line of JSON. Its CPU time is the total of the members.
"""

import calls_http
import calls_v3
from stopwatch import compare

if __name__ == "__main__":
    groups = {
        "gRPC": lambda run: calls_v3.all_calls(run, calls_v3.Grpc),
        "gateway": lambda run: calls_v3.all_calls(run, calls_v3.Gateway),
        "v2": calls_http.all_calls,
    }
    compare(__doc__, groups, size=3, port=12500)
