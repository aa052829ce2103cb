"""A random life of the recommended fleet: overlapping events, while clients work.

A life never destroys a majority of the disks, and starts no second copy of one. So the fleet must heal by itself at its end,
unless it has too few machines, and its status asks for one.
Each event is a generator, which yields after it has begun, and ends when it is resumed.
"""

import contextlib
import errno
import random
import shutil
import time

from support.addresses import set_flag
from support.checking import CheckFailed, expect
from support.cluster import can_write, request
from support.disks import FaultyDisk
from support.fleet import SecretFleet, wait_for, wipe
from support.life_clients import Clients
from support.lost_quorum import cut_off, reconnect, status
from support.operating import PATIENCE, endpoints

# In seconds.
VOTE_DELAY, REMOVE_DELAY = 4, 12
EVENTS_MAX, MACHINES_MAX = 11, 6
# The exit code after which the daemon's unit stays down.
NEEDS_OPERATOR = 2
NEEDS_MACHINE = "start a new machine with the token, which then gets its vote"


class Life:
    def __init__(self, ctx, seed):
        self.ctx, self.random, self.began = ctx, random.Random(seed), time.monotonic()
        self.fleet = SecretFleet(ctx, vote_delay=VOTE_DELAY, flags=("-cluster-remove-delay", REMOVE_DELAY))
        self.clients, self.machines, self.disks = Clients(ctx), [], {}
        # The machines, or the service, that an event has in hand; and the events that have begun, with the times of their ends.
        self.busy, self.open = [], []
        self.spare_addresses = [self.fleet.hosts.address(number) for number in range(20, 200)]

    def note(self, text):
        print(f"{time.monotonic() - self.began:5.1f} s  {text}", flush=True)

    def add_machine(self, address=None):
        machine = set_flag(self.fleet.create(), "-peer-addr", "auto")
        if address:
            self.give_addresses([machine], [address])
        self.disks[machine.name] = FaultyDisk(self.ctx, machine)
        self.machines.append(machine.start())
        self.clients.add(machine)
        return machine

    def run(self):
        """Returns the faults."""
        for _ in range(self.random.randint(3, 5)):
            self.add_machine()
        self.wait_until_healed()
        for _ in range(self.random.randint(3, EVENTS_MAX)):
            event = self.random.choice(EVENTS)(self)
            with contextlib.suppress(StopIteration):
                next(event)
                self.open.append((time.monotonic() + self.random.choice((0.2, 1, 3, 6, 15)), event))
            self.pass_time(self.random.choice((0.1, 1, 2, 4)))
        self.settle()
        return self.judge()

    def judge(self):
        self.clients.stop()
        history = self.clients.history
        expect(history.writes and history.heartbeats and history.holds and history.watches[0].seen, "a kind of client has never succeeded")
        return history.faults({machine.name: self.keys_on(machine) for machine in self.machines})

    def keys_on(self, machine):
        def read():
            with contextlib.suppress(OSError):
                answer = request("GET", machine.key("/writes", quorum="true"))
                return answer.status == 200 and answer
            return None

        return {node["key"] for node in wait_for(read, f"a read through {machine.name}").node["nodes"]}

    def pass_time(self, seconds):
        end = time.monotonic() + seconds
        while True:
            for due in [entry for entry in self.open if entry[0] <= time.monotonic()]:
                self.open.remove(due)
                next(due[1], None)
            self.restart_failed()
            if time.monotonic() >= end:
                return
            time.sleep(0.05)

    def restart_failed(self):
        """Does what the unit of the daemon does."""
        for machine in self.free():
            if not machine.alive:
                code = machine.process.returncode
                expect(code != NEEDS_OPERATOR, f"{machine.name} has stopped for good: {machine.output()[-600:]}")
                self.note(f"{machine.name} has exited with {code}, and starts again")
                machine.start()

    def settle(self):
        """Ends all events, and waits until the fleet has healed."""
        while self.open:
            self.pass_time(0.1)
        self.wait_until_healed()

    def wait_until_healed(self):
        def is_healed():
            self.restart_failed()
            if not all(machine.healthy() and can_write(machine, "/healed") for machine in self.machines):
                return False
            voters = self.fleet.voters()
            # A retired voter keeps its vote while there is no standby.
            lacks_standby = len(voters) > len(self.machines) and all(machine in voters for machine in self.machines)
            if lacks_standby and NEEDS_MACHINE in status(self.ctx, self.machines[0]):
                self.note(f"new machine, as the status advises: {self.add_machine().name}")
                return False
            return len(voters) >= 3 and all(voter in self.machines for voter in voters)

        try:
            wait_for(is_healed, "the fleet heals")
        except CheckFailed as error:
            reports = "".join(f"\nstatus on {machine.name}:\n{status(self.ctx, machine)}" for machine in self.machines)
            raise CheckFailed(f"{error}{reports}") from None

    def free(self):
        return [machine for machine in self.machines if machine not in self.busy]

    @contextlib.contextmanager
    def take(self, what, count=1, among=None):
        """Yields up to `count` machines that no other event has."""
        free = [machine for machine in among or self.machines if machine not in self.busy]
        taken = self.random.sample(free, min(count, len(free)))
        named = f"{what}: {' '.join(machine.name for machine in taken) or 'nobody'}"
        self.busy += taken
        self.note(named)
        yield taken
        self.note(f"end of {named}")
        self.busy = [machine for machine in self.busy if machine not in taken]

    def give_addresses(self, machines, addresses):
        hosts = self.fleet.hosts
        for machine in machines:
            hosts.ip(*machine.prefix[1:], "ip", "addr", "del", f"{machine.host}/24", "dev", "eth0")
        for machine, address in zip(machines, addresses, strict=True):
            machine.host, number = address, self.fleet.number(machine)
            hosts.ip(*machine.prefix[1:], "ip", "addr", "add", f"{address}/24", "dev", "eth0")
            hosts.accept(number, "loopback", family="ip")
            hosts.redirect_to_loopback(number, self.fleet.CLIENT_PORT, address)
        # A DHCP client announces its new address.
        for prefix in [(), *(machine.prefix for machine in self.machines)]:
            self.ctx.run(*prefix, "ip", "neigh", "flush", "all")


def power_cut(life, what="power cut", count=None, new_addresses=None):
    with life.take(what, count or life.random.choice((1, 1, 2, MACHINES_MAX))) as machines:
        for machine in machines:
            life.fleet.switch_off(machine, kills=True)
        yield
        if new_addresses:
            life.give_addresses(machines, new_addresses(machines))
        for machine in machines:
            life.fleet.switch_on(machine)


def new_address(life):
    return power_cut(life, "new addresses", new_addresses=lambda machines: [life.spare_addresses.pop() for _ in machines])


def swapped_addresses(life):
    return power_cut(life, "swapped addresses", 2, lambda machines: [machine.host for machine in reversed(machines)])


def restart(life):
    kills = life.random.random() < 0.5
    with life.take("kill" if kills else "stop") as machines:
        for machine in machines:
            machine.kill() if kills else machine.stop(PATIENCE)
        yield
        for machine in machines:
            machine.start()


def pause(life):
    with life.take("pause", among=[machine for machine in life.machines if machine.alive]) as machines:
        for machine in machines:
            life.fleet.pause(machine)
        yield
        for machine in machines:
            life.fleet.resume(machine)


def partition(life):
    with life.take("partition", life.random.randint(1, 2)) as side:
        cut_off(life.fleet, side)
        yield
        reconnect(life.fleet, side)


def sick_disk(life):
    hangs = life.random.random() < 0.5
    with life.take("hanging disk" if hangs else "full disk") as machines:
        for machine in machines:
            disk = life.disks[machine.name]
            disk.delay("sync", 20_000) if hangs else disk.fail("write", errno.ENOSPC)
        yield
        for machine in machines:
            life.disks[machine.name].heal()


def service_outage(life):
    with life.take("outage of the discovery service", among=[life.fleet.service]) as services:
        for service in services:
            service.kill()
        yield
        for service in services:
            service.start()


def lost_token(life):
    """The leader must have restored the token before the next event, because a fleet that moves as a whole needs it."""
    life.settle()
    with life.take("the discovery service loses its data", among=[life.fleet.service]) as [service]:
        wipe(service).start()
        wait_for(lambda: "quorate-cluster=" in life.ctx.run("curl", "--silent", "--noproxy", "*", life.fleet.token).stdout, "the token")
    yield


def lost_disk(life):
    """One disk at a time. Other events may follow at once, because all other disks return."""
    life.settle()
    with life.take("wiped disk") as [machine]:
        wipe(machine)
        yield
        machine.start()


def old_disk(life):
    """The manual allows this for one machine, while all others run."""
    life.settle()
    with life.take("disk from a snapshot") as [machine]:
        machine.kill()
        copy = shutil.copytree(machine.data, life.ctx.dir / "copy")
        machine.start()
        life.pass_time(3)
        life.wait_until_healed()
        copy.rename(wipe(machine).data)
        machine.start()
    life.wait_until_healed()
    yield


def new_machine(life):
    if len(life.machines) < MACHINES_MAX:
        life.note(f"new machine: {life.add_machine().name}")
    yield


def retirement(life):
    """A machine is switched off for good. Sometimes an operator removes it, and sometimes the next machine gets its address."""
    life.settle()
    with life.take("retirement") as [machine]:
        ids = life.fleet.ids(machine)
        life.fleet.switch_off(machine, kills=True)
        life.machines.remove(machine)
    if life.random.random() < 0.5:
        for member_id in ids:
            operate(life, "ctl", "member", "remove", member_id)
    yield
    if len(life.machines) < 3 or life.random.random() < 0.5:
        address = machine.host
        life.give_addresses([machine], [life.spare_addresses.pop()])
        life.note(f"new machine: {life.add_machine(address).name}")


def resize(life):
    operate(life, "healing", "--size", life.random.choice((3, 5)))
    yield


def operate(life, *arguments):
    """Runs a command, which may fail because of other events."""
    done = life.ctx.run(life.ctx.programs["quorate"], *arguments, *endpoints(life.free() or life.machines), timeout=PATIENCE)
    life.note(f"quorate {' '.join(map(str, arguments))}: exit code {done.returncode}")


EVENTS = [
    *(power_cut, restart, partition, new_address) * 2,
    *(swapped_addresses, pause, sick_disk, service_outage, lost_token, lost_disk, old_disk, new_machine, retirement, resize),
]
