"""Replaces machines as a scaling group does. `long/rollouts.py` describes the scenario."""

import itertools
import statistics

from support.driver import Driver, Services

# In seconds.
TTL = 10


def run(fleet, count, machines, kills, ttl=TTL, report=lambda line: None):
    """`kills` says for each replacement in turn whether it uses SIGKILL. Half of the replacements start the new machine first.
    Returns a summary."""
    driver = Driver(fleet, [Services.etcd_watch, Services.our_watch, Services.etcd_lease, Services.our_announce], ttl)
    driver.found(machines)
    waits = []
    for number, is_killed in zip(range(count), itertools.cycle(kills)):
        waits.append(driver.replace(fleet.machines[number], is_killed, starts_first=number >= count // 2))
        report(f"{number + 1}: {fleet.machines[-1].name} was healthy after {waits[-1]:.1f} s")
    driver.verify_after_ttl()
    return f"{count} replacements; new machines were healthy after {statistics.median(waits):.1f} s (median), and {max(waits):.1f} s at most"
