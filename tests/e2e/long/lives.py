#!/usr/bin/env python3
"""Runs random lives of the recommended fleet, each in a network of its own.

    tests/e2e/long/lives.py --quorate target/release/quorate --count 100

`support/life.py` has the events, and `support/life_history.py` the rules. Needs root. Exits with status 1 if a life fails.
"""

import concurrent.futures
import pathlib
import random
import subprocess
import sys
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1]))
from support import standalone
from support.checking import expect
from support.life import Life


def live(arguments):
    with standalone.context(arguments) as ctx:
        ctx.run("ip", "link", "set", "lo", "up")
        life = Life(ctx, arguments.seed)
        faults = life.run()
        expect(not faults, "; ".join(faults))
        print(f"{len(life.clients.history.writes)} writes")


def run_in_own_network(seed):
    began = time.monotonic()
    command = ["unshare", "--net", sys.executable, "-u", *sys.argv, "--seed", str(seed)]
    done = subprocess.run(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True, check=False)
    has_passed = done.returncode == 0
    details = done.stdout.splitlines()[-1] if has_passed else f"\n{done.stdout}"
    print(f"{'ok' if has_passed else 'FAILED'} life {seed} ({time.monotonic() - began:.0f} s): {details}", flush=True)
    return has_passed


def main():
    parser = standalone.parser(__doc__)
    parser.add_argument("--count", type=int, default=10, help="default: %(default)s")
    parser.add_argument("--first", type=int, default=random.randrange(10**9), metavar="SEED", help="default: a random one")
    parser.add_argument("--jobs", type=int, default=4, help="lives at the same time (default: %(default)s)")
    parser.add_argument("--seed", type=int, help="run only this life, in the present network")
    arguments = parser.parse_args()
    if arguments.seed is not None:
        return live(arguments)
    seeds = range(arguments.first, arguments.first + arguments.count)
    with concurrent.futures.ThreadPoolExecutor(arguments.jobs) as pool:
        failed = [seed for seed, has_passed in zip(seeds, pool.map(run_in_own_network, seeds), strict=True) if not has_passed]
    print(f"{len(seeds) - len(failed)} lives passed, {len(failed)} failed", *failed)
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
