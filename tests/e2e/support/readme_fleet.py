"""The cluster of the README, and an operator who reads `quorate status` on its machines. A check needs the mode "fleet"."""

import re
import shlex

from support.checking import expect, expect_equal
from support.cluster import can_write
from support.fleet import HostFleet, new_secret, wait_for
from support.manual import ROOT

KEY = "/kept"
# It gives a machine its host name, and enters the directory in which the operator has typed the README's line.
LOG_IN = ("unshare", "--uts", "sh", "-c", 'hostname "$0"; cd "$1"; shift; exec "$@"')


class ReadmeFleet(HostFleet):
    """Each machine runs the README's line, so the daemon chooses its name, its address and its data directory."""

    def __init__(self, ctx):
        super().__init__(ctx, vote_delay=None)
        self.secret = new_secret(ctx)
        line = re.search(r"^    quorate (-discovery .*) &>", (ROOT / "README.md").read_text(), re.MULTILINE)[1]
        self.flags = [self.token if word.endswith("/TOKEN") else word for word in shlex.split(line)]

    def create(self, *flags, **options):
        number, name = self.hosts.add(), self.next_name()
        home = self.ctx.dir / name
        home.mkdir()
        (home / "secret").write_text(self.secret)
        (home / "secret").chmod(0o600)
        prefix = (*self.hosts.prefix(number), *LOG_IN, name, home)
        place = {"host": self.hosts.address(number), "prefix": prefix, "ports": (self.CLIENT_PORT, self.PEER_PORT)}
        machine = self.ctx.member(name, *self.flags, *flags, data=False, **place, **options)
        machine.data = home / f"{name}.etcd"
        self.hosts.redirect_to_loopback(number, self.CLIENT_PORT)
        self.machines.append(machine)
        return machine

    def form(self, machines=None):
        """Starts three voters, and writes `KEY`. Returns them, the leader first."""
        machines = [machine.start() for machine in machines or [self.create() for _ in range(3)]]
        wait_for(lambda: can_write(machines[0], KEY), "the first write")
        self.expect_healthy()
        leader = self.leader()
        return sorted(machines, key=lambda machine: machine is not leader)

    def cut_power(self, *machines):
        for machine in machines:
            self.switch_off(machine, kills=True)

    def renumber(self, machine):
        """Gives a machine another address, as DHCP may after a power cut."""
        number = self.number(machine)
        machine.host = self.hosts.address(100 + number)
        self.ctx.succeed(machine.prefix, f"ip addr flush dev eth0; ip addr add {machine.host}/24 dev eth0")
        self.hosts.accept(number, "loopback", family="ip")
        self.hosts.redirect_to_loopback(number, self.CLIENT_PORT, machine.host)

    def type(self, machine, command):
        """Runs a command that must succeed, in another directory than that of the daemon. Returns its output."""
        return self.ctx.succeed(machine.prefix, command)

    def status(self, machine, options=""):
        return self.ctx.shell(machine.prefix, f"quorate status {options}")[1]

    def advice(self, machine, problem, remedy, options=""):
        """Waits until the status on a machine has a problem and a remedy that match these patterns. Returns the second match."""
        printed = ""

        def find():
            nonlocal printed
            printed = self.status(machine, options)
            problems = re.findall(r"^Problem: (.*)\n((?:  .*\n)+)", printed, re.MULTILINE)
            matches = (re.search(remedy, " ".join(steps.split())) for text, steps in problems if re.search(problem, text))
            return next(filter(None, matches), None)

        try:
            return wait_for(find, f"the status on {machine.name} says {problem!r}, and advises {remedy!r}")
        finally:
            self.ctx.history.append(printed)

    def expect_healthy(self, voters=3, key=KEY):
        """Each machine that runs calls the cluster healthy, has the key, and accepts a write."""

        def is_healthy(machine):
            printed = self.status(machine)
            self.ctx.history.append(printed)
            return f"Voters: {voters} of" in printed and printed.endswith("The cluster is healthy.\n")

        for machine in self.running:
            wait_for(lambda m=machine: is_healthy(m), f"the status on {machine.name} shows a healthy cluster with {voters} voters")
            wait_for(lambda m=machine: can_write(m, "/healthy"), f"a write through {machine.name}")
        self.expect_keys([key])

    def move_away(self, machine, directory=None):
        """Stops the daemon, and moves its data directory away."""
        expect_equal(str(directory or machine.data), str(machine.data), "the directory in the advice")
        machine.stop()
        machine.data.rename(machine.data.with_suffix(f".old{len(list(machine.data.parent.iterdir()))}"))
        return machine


def expect_row(printed, machine, *cells):
    """The table of the status has these patterns, in this order, in the row of a machine."""
    expect(re.search(rf"^{machine.name} +\w+ +{' +'.join(cells)} ", printed, re.MULTILINE), f"{machine.name} is not {cells} in:\n{printed}")
