"""Replaces one machine after the other. `long/replacements.py` describes the scenario."""

import pathlib
import re
import statistics
import time

from support.checking import expect, expect_equal
from support.cluster import free_port
from support.driver import Driver, Services
from support.fleet import VOTE_DELAY, Fleet, names, secret_file
from support.links import SlowLinks
from support.operating import PATIENCE

CLOUD_CONFIG = pathlib.Path(__file__).resolve().parents[3] / "deploy/systemd/cloud-config.yaml"
# In seconds. The lease of the Go client has the same.
TTL = 5
REMOVE_DELAY = 10


class CloudFleet(Fleet):
    """Machines that get their settings from deploy/systemd/cloud-config.yaml, with other ports."""

    def __init__(self, ctx, round_trip):
        super().__init__(ctx)
        self.links = round_trip and SlowLinks(round_trip)
        self.secret_file = secret_file(ctx)

    def create(self):
        name, ports = self.next_name(), (free_port(), free_port())
        advertised = self.links.add(ports[1]) if self.links else ports[1]
        content = re.search(r"path: /etc/quorate/cloud-config.yaml\n.*?content: \|\n(.*?\n)\n", CLOUD_CONFIG.read_text(), re.DOTALL)[1]
        own = {"http://HOST:4001/TOKEN": self.token, "/etc/quorate/secret": self.secret_file, "addr: auto": f"addr: 127.0.0.1:{advertised}"}
        for old, new in own.items():
            expect(old in content, f"{old} is missing: {content}")
            content = content.replace(old, new)
        further = {"addr": f"127.0.0.1:{ports[0]}", "cluster-vote-delay": VOTE_DELAY, "cluster-remove-delay": REMOVE_DELAY}
        if self.links:
            further["peer-bind-addr"] = f"127.0.0.1:{ports[1]}"
        indent = re.search(r"( +)discovery:", content)[1]
        file = self.ctx.dir / f"{name}.yaml"
        file.write_text(content + "".join(f"{indent}{key}: {value}\n" for key, value in further.items()))
        env = {"ETCD_CONFIG_FILE": str(file), "ETCD_NAME": name}
        self.machines.append(self.ctx.member(name, env=env, ports=ports))
        return self.machines[-1]


def describe_calls(everything):
    loops = [loop for services in everything for loop in services.loops]
    failures = sum(services.failed_sets for services in everything)
    longest, pause = max(loop.longest_call for loop in loops), max(loop.longest_pause for loop in loops)
    return f"{failures} calls of `set` failed, the longest took {longest:.1f} s, and the longest pause between two was {pause:.1f} s"


def run(ctx, count, machines=5, round_trip=0, ttl=TTL, report=lambda line: None):
    """Returns a summary."""
    fleet = CloudFleet(ctx, round_trip)
    driver = Driver(fleet, [Services.etcd_watch, Services.go_lease, Services.our_set], ttl)
    driver.found(machines)
    everything, healed = list(driver.services.values()), {"SIGKILL": [], "SIGTERM": []}

    for number in range(count):
        # Three kinds of victims and two signals, so all pairs occur.
        role, victim = (("the leader", fleet.leader()), ("a voter", fleet.voters()[0]), ("the oldest", fleet.running[0]))[number % 3]
        how = "SIGTERM" if number % 2 else "SIGKILL"
        had_vote = victim in fleet.voters()
        driver.verify()

        started = time.monotonic()
        driver.switch_off(victim, kills=how == "SIGKILL")
        newcomer = fleet.create().start()
        fleet.wait_for_voters()
        seconds = time.monotonic() - started
        healed[how] += [seconds] * had_vote
        ctx.wait_healthy([newcomer], PATIENCE)
        driver.start_services(newcomer)
        everything.append(driver.services[newcomer.name])
        report(f"{number + 1}: {how} for {victim.name}, {role}; the voters are {names(fleet.voters())} after {seconds:.1f} s")

    # A key whose renewals were lost expires meanwhile, because the remove delay is longer than the TTL.
    fleet.wait_for_members(fleet.running)
    driver.verify()
    expect_equal(len(fleet.running), machines, "the number of running machines")
    times = [f"{statistics.median(t):.1f} s (at most {max(t):.1f}) after {how} ({len(t)} voters)" for how, t in healed.items() if t]
    return f"{count} replacements; the voters were complete in {' and '.join(times)}; {describe_calls(everything)}"
