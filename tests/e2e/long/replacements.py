#!/usr/bin/env python3
"""One machine after the other is replaced, while the services of all machines announce themselves. Nobody runs a command.

    tests/e2e/long/replacements.py --quorate target/release/quorate

Each machine has a daemon with the settings of deploy/systemd/cloud-config.yaml and short delays. Beside it, one service repeats
`etcdctl set --ttl`, one keeps a v3 lease alive, and one watches all announcements. Every second daemon ends with SIGKILL.
Fails if an announcement of a running machine disappears, or if the voters do not become complete again. Needs the
environment of run.py.
"""

import pathlib
import sys

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1]))
from support import standalone
from support.replacements import run


def main():
    parser = standalone.parser(__doc__)
    parser.add_argument("--count", metavar="N", type=int, default=50, help="the number of replacements (default: %(default)s)")
    parser.add_argument("--secure", action="store_true", help="use TLS and users")
    parser.add_argument("--round-trip", metavar="MS", type=int, default=0, help="delay the links between the members")
    arguments = parser.parse_args()
    with standalone.context(arguments, tls=arguments.secure, users=arguments.secure) as ctx:
        print(run(ctx, arguments.count, round_trip=arguments.round_trip / 1000, report=print))


if __name__ == "__main__":
    main()
