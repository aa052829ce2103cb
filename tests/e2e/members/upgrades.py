"""A fleet with voters, standbys and forwarders moves from the previous release to this one, back, and forth again, under load."""

import contextlib
import itertools

from support import gateway
from support.checking import PROCESSOR, check, expect, expect_equal
from support.cluster import request
from support.driver import Driver, Loop, Services, expect_alive, read
from support.fleet import Fleet, new_token, plain_service, wait_for
from support.operating import PATIENCE, endpoints, quorate

MACHINES, PLACES = 7, 5
# In seconds. It includes the restart of a daemon, and the time until etcd's client connects again.
TTL = 30


class Load:
    """Writes new keys through all running machines and both APIs, and remembers the acknowledged ones."""

    def __init__(self, fleet):
        self.fleet, self.written, self.numbers = fleet, [], itertools.count()
        self.loops = [Loop(fleet.ctx, write.__name__, 0.02, lambda w=write: self.attempt(w)) for write in (self.put_v2, self.put_v3)]

    @staticmethod
    def put_v2(machine, key):
        return request("PUT", machine.key(key), {"value": key}).status == 201

    @staticmethod
    def put_v3(machine, key):
        return gateway.attempt(machine, "kv/put", {"key": gateway.b64(key), "value": gateway.b64(key)}).status == 200

    def attempt(self, write):
        number, machines = next(self.numbers), self.fleet.running
        with contextlib.suppress(OSError):
            if write(machines[number % len(machines)], f"/load/{number}"):
                self.written.append(f"/load/{number}")

    def await_writes(self):
        goal = len(self.written) + 20
        wait_for(lambda: expect_alive(self.loops) or len(self.written) >= goal, "writes succeed")

    def verify(self):
        """Ends the load. Each machine returns all acknowledged writes."""
        for loop in self.loops:
            loop.kill()
            loop.join()
        for machine in self.fleet.running:
            found = read(lambda m=machine: gateway.pairs(m, "/load/"))
            expect_equal([key for key in self.written if found.get(key) != key], [], f"the lost writes on {machine.name}")


def wait_for_all_roles(fleet):
    """All places belong to running machines, and the other machines forward."""
    fleet.wait_for_voters()
    wait_for(lambda: len(fleet.listed()) == PLACES == 3 + len(fleet.standbys()), f"{PLACES} running machines have places")
    expect_equal(len(fleet.running), MACHINES, "the number of running machines")


def upgrade(ctx, give_program, watchers=()):
    """`give_program(driver, machine, program)` is the way to upgrade one machine. The discovery service keeps the old program."""
    old, new = ctx.programs["older"], ctx.programs["quorate"]
    token = new_token(ctx, plain_service(ctx, program=old)[1], 3)
    # With the short log, members start from checkpoints of the other release, and receive its snapshots.
    flags = ("-cluster-max-members", PLACES, "-cluster-remove-delay", 20, "-snapshot-count", 100)
    fleet = Fleet(ctx, flags=flags, discovery=("-discovery", token), vote_delay=4)
    driver = Driver(fleet, [*watchers, Services.etcd_lease, Services.our_announce], TTL)
    driver.found(MACHINES, program=old)
    load = Load(fleet)
    wait_for_all_roles(fleet)

    for program in (new, old, new):
        for machine in fleet.running:
            give_program(driver, machine, program)
            load.await_writes()
        wait_for_all_roles(fleet)
        driver.verify()

    has_new_features = "No upgrade is open" not in quorate(ctx, "ctl", *endpoints([fleet.leader()]), "upgrade", "status")
    wait_for(lambda: ctx.run(new, "ctl", *endpoints(fleet.running), "upgrade", "finish").returncode == 0, "the upgrade is finished")
    load.await_writes()
    if has_new_features:
        expect_no_way_back(driver, fleet.standbys()[0])
    driver.switch_off(fleet.leader(), kills=True)
    fleet.wait_for_voters()
    load.await_writes()
    driver.verify_after_ttl()
    load.verify()
    ctx.note(f"{len(load.written)} writes; the release has {'a' if has_new_features else 'no'} new command version")


def expect_no_way_back(driver, member):
    """The old program refuses the data, and leaves it intact."""
    member.stop(PATIENCE)
    member.argv[0] = driver.ctx.programs["older"]
    expect(member.start().wait_for_exit(PATIENCE) != 0 and "command version" in member.output(), f"the old program says {member.output()!r}")
    driver.install(member, driver.ctx.programs["quorate"])


@check("upgrade-in-place", timeout=900, needs=[PROCESSOR], slow=True, older=True)
def in_place(ctx):
    upgrade(ctx, Driver.install, [Services.our_watch, Services.etcd_watch])


@check("upgrade-with-new-machines", timeout=900, needs=[PROCESSOR], slow=True, older=True)
def with_new_machines(ctx):
    """Every second machine ends with SIGKILL. It ends after the start of its successor, but on the way back before that."""
    kills = itertools.cycle((True, False))

    def replace(driver, machine, program):
        driver.replace(machine, next(kills), starts_first=program != ctx.programs["older"], program=program)

    upgrade(ctx, replace, [Services.etcd_watch])
