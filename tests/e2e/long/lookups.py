#!/usr/bin/env python3
"""Three back ends announce themselves, and nginx, HAProxy, Prometheus and dig find them, with the settings of deploy/services.md.

    tests/e2e/long/lookups.py --quorate target/release/quorate

First a back end crashes, one hangs, and the machine of one dies. Then the cluster loses its quorum for two minutes, and all its
members are replaced and restarted. Fails if a sick back end gets traffic for too long, or if a request fails while all are
healthy. Needs root, and the environment of run.py.
"""

import pathlib
import sys

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1]))
from support import standalone
from support.lookups import run


def main():
    parser = standalone.parser(__doc__)
    parser.add_argument("--outage", metavar="SECONDS", type=int, default=120, help="the time without a quorum (default: %(default)s)")
    parser.add_argument("--secure", action="store_true", help="use TLS and users")
    arguments = parser.parse_args()
    with standalone.context(arguments, tls=arguments.secure, users=arguments.secure) as ctx:
        print(run(ctx, arguments.outage, is_strict=True))


if __name__ == "__main__":
    main()
