#!/usr/bin/env python3
"""A scaling group replaces its machines, oldest first, and waits only for the `/health` of each new one.

    tests/e2e/long/rollouts.py --quorate target/release/quorate --machines 20 --zones 3 --signal KILL

Each machine is a network namespace with a daemon, which has the default settings. A dead machine drops all packets. Beside each
daemon, etcd's tools and ours keep keys alive and watch them. Fails if the key of a running machine disappears, or if a new machine
does not become healthy. Needs root, and the environment of run.py.
"""

import pathlib
import sys

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1]))
from support import standalone
from support.fleet import HostFleet, SecretFleet
from support.rollouts import run


def main():
    parser = standalone.parser(__doc__)
    parser.add_argument("--signal", choices=("KILL", "TERM"), required=True, help="how the machines end")
    parser.add_argument("--machines", metavar="N", type=int, default=3, help="default: %(default)s")
    parser.add_argument("--zones", metavar="N", type=int, default=0, help="default: none")
    parser.add_argument("--count", metavar="N", type=int, default=40, help="the number of replacements (default: %(default)s)")
    parser.add_argument("--flag", action="append", default=[], help="a further flag of each daemon, as --flag=-NAME=VALUE")
    parser.add_argument("--firewall", action="store_true", help="open only the peer port between the machines")
    security = parser.add_mutually_exclusive_group()
    security.add_argument("--secure", action="store_true", help="use certificates and users")
    security.add_argument("--secret", action="store_true", help="use a cluster secret, users and the firewall")
    arguments = parser.parse_args()
    with standalone.context(arguments, tls=arguments.secure, users=arguments.secure or arguments.secret) as ctx:
        options = {"zones": arguments.zones, "flags": arguments.flag, "vote_delay": None}
        fleet = SecretFleet(ctx, **options) if arguments.secret else HostFleet(ctx, firewall=arguments.firewall, **options)
        print(run(fleet, arguments.count, arguments.machines, [arguments.signal == "KILL"], report=print))


if __name__ == "__main__":
    main()
