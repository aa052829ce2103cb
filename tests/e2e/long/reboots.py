#!/usr/bin/env python3
"""The machines of a full cluster with much data are rebooted in turn, and then replaced in turn.

    tests/e2e/long/reboots.py --quorate target/release/quorate

Each machine is a network namespace with a daemon, which has the default settings. Beside it, etcd's client holds a lease of
10 seconds through that daemon. Every second machine ends by a power cut. Fails if a machine loses its lease because of what
happens to another one. Needs root, the environment of run.py, and memory for the keys on each member.
"""

import base64
import os
import pathlib
import statistics
import sys

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1]))
from support import gateway, standalone
from support.checking import expect_equal
from support.driver import Driver, Services, read
from support.fleet import HostFleet
from support.operating import Client

# In seconds.
TTL = 10
# Long enough for a forwarder to ask for the place of the machine.
SECONDS_OFF = 5
KEYS_PER_MIB = 16


def expect_data(fleet, mib):
    for machine in fleet.running:
        expect_equal(read(lambda m=machine: Client(m).count("/data/")), mib * KEYS_PER_MIB, f"the number of keys on {machine.name}")


def write_data(fleet, mib):
    leader = fleet.leader()
    for number in range(mib * KEYS_PER_MIB):
        # Random bytes, because compression would shorten the copy.
        value = base64.b64encode(os.urandom((1 << 20) // KEYS_PER_MIB)).decode()
        read(lambda n=number, v=value: gateway.call(leader, "kv/put", {"key": gateway.b64(f"/data/{n}"), "value": v}))
    expect_data(fleet, mib)


def in_turn(driver, what, action):
    """`action(machine, number)` returns the seconds until the machine or its successor was healthy."""
    waits = []
    for number, machine in enumerate(driver.fleet.running):
        print(f"{what} of {machine.name}: ", end="", flush=True)
        waits.append(action(machine, number))
        driver.verify()
        print(f"healthy after {waits[-1]:.1f} s")
    driver.verify_after_ttl()
    print(f"{len(waits)} {what}s lost no lease; healthy after {statistics.median(waits):.1f} s (median), and {max(waits):.1f} s at most")


def run(fleet, machines, mib):
    driver = Driver(fleet, [Services.etcd_lease], TTL)
    fleet.found(machines)
    write_data(fleet, mib)
    for machine in fleet.running:
        driver.start_services(machine)
    in_turn(driver, "reboot", lambda machine, number: driver.reboot(machine, kills=number % 2 == 1, seconds_off=SECONDS_OFF))
    in_turn(driver, "replacement", lambda machine, number: driver.replace(machine, kills=number % 2 == 0, starts_first=number >= machines // 2))
    expect_data(fleet, mib)


def main():
    parser = standalone.parser(__doc__)
    parser.add_argument("--machines", metavar="N", type=int, default=20, help="default: %(default)s")
    parser.add_argument("--places", metavar="N", type=int, help="the number of members with data (default: that of the server)")
    parser.add_argument("--mib", metavar="N", type=int, default=400, help="the size of all keys (default: %(default)s)")
    arguments = parser.parse_args()
    flags = ("-cluster-max-members", arguments.places) if arguments.places else ()
    with standalone.context(arguments) as ctx:
        run(HostFleet(ctx, flags=flags, vote_delay=None), arguments.machines, arguments.mib)


if __name__ == "__main__":
    main()
