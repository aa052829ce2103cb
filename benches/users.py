#!/usr/bin/env python3
"""Compares linearizable reads with and without users: requests per second, and processor time.

Authentication is enabled and disabled in turn on one member, so that other programs on the machine disturb both alike.
Needs wrk.

    cargo build --release
    python3 benches/users.py --quorate target/release/quorate
"""

import argparse
import base64
import json
import statistics
import tempfile
import urllib.request

from members import cluster, optimized
from tls import load

ROOT, USER = "root:correct_horse", "ann:battery_staple"


def credentials(user):
    return "Basic " + base64.b64encode(user.encode()).decode()


def send(member, method, path, body=None, user=ROOT):
    data = json.dumps(body).encode() if body else None
    url = f"http://127.0.0.1:{member.port}/v2/{path}"
    urllib.request.urlopen(urllib.request.Request(url, data, {"Authorization": credentials(user)}, method=method)).close()


def create_users(member):
    """The user has a right to the key, among others."""
    rights = {"kv": {"read": ["/a/*", "/b/*", "/k"], "write": ["/a/*"]}}
    (root, root_password), (name, password) = ROOT.split(":"), USER.split(":")
    send(member, "PUT", f"auth/users/{root}", {"user": root, "password": root_password})
    send(member, "PUT", "auth/roles/r", {"role": "r", "permissions": rights})
    send(member, "PUT", f"auth/users/{name}", {"user": name, "password": password, "roles": ["r"]})


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("--quorate", type=optimized, required=True)
    parser.add_argument("--rounds", type=int, default=15)
    parser.add_argument("--seconds", type=int, default=2)
    parser.add_argument("--connections", type=int, default=64)
    parser.add_argument("--port", type=int, default=23300, help="the first of two ports")
    args = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory, cluster(args.quorate, 1, args.port) as (member,):
        send(member, "PUT", "keys/k?value=0123456789")
        create_users(member)
        script = f"{directory}/user.lua"
        with open(script, "w") as file:
            file.write(f'wrk.headers["Authorization"] = "{credentials(USER)}"\n')
        rates, times = [], []
        for _ in range(args.rounds):
            without = load(member, "http", args.connections, args.seconds, None)
            send(member, "PUT", "auth/enable")
            send(member, "GET", "keys/k", user=USER)  # the first request also pays for the hash of the password
            users = load(member, "http", args.connections, args.seconds, script)
            send(member, "DELETE", "auth/enable")
            rates.append(users[0] / without[0])
            times.append((without[1], users[1]))
    print(f"{statistics.median(rates):.3f} of the linearizable reads per second with users ({min(rates):.3f} to {max(rates):.3f}); "
          f"processor time of the member for one read: {statistics.median(t[0] for t in times):.1f} µs, "
          f"with users {statistics.median(t[1] for t in times):.1f} µs")


if __name__ == "__main__":
    main()
