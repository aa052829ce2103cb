"""Services stay listed while the disks of the recommended fleet fill up."""

import time

from support.checking import check, expect, expect_equal
from support.cluster import can_write, request
from support.disks import fill, free_disk, give_own_disk
from support.driver import Loop, expect_alive
from support.fleet import SecretFleet, names, probe, wait_for, wait_for_log, wait_for_reserve
from support.operating import Client, metric
from support.programs import etcdctl_command, start
from support.service_lookups import Follower, Server

# With this size, a disk has the default reserve of 64 MiB.
DISK_MIB = 640
NEARLY_FULL_MIB = 20
TTL = 5


def start_machines(fleet, count, mib=DISK_MIB):
    machines = [fleet.create() for _ in range(count)]
    for machine in machines:
        give_own_disk(fleet.ctx, machine, mib)
        machine.start()
    fleet.ctx.wait_healthy(machines, 60)
    return machines


def use_up_log(fleet, machines):
    """Fills the disks. Deletes then take what the log has preallocated."""
    for machine in machines:
        fill(machine, 0)
    leader = fleet.leader()
    try:
        for _ in range(5000):
            request("DELETE", leader.key("/" + "k" * 4000), timeout=2)
    except OSError:
        wait_for(lambda: any("DISKFULL" in probe(machine, "/health")[1] for machine in machines), "a log waits for space")


class Listing:
    """Each machine runs the README's loop and both announcers, with its own program. `follow` and DNS look them up."""

    def __init__(self, ctx, machines):
        self.ctx, self.programs, self.addresses = ctx, [], []
        for machine in machines:
            self.programs += [self.loop(machine), self.announce(machine, "v2"), self.announce(machine, "ctl")]
        self.live = set(self.addresses)
        self.followers = [Follower(ctx, machine, f"follow-{machine.name}") for machine in machines]
        self.dns = Server(ctx, machines[0])
        wait_for(lambda: self.all_list(self.live), "all services are listed")
        self.first_runs = [len(follower.runs()) - 1 for follower in self.followers]
        self.lookups = Loop(ctx, "lookups", 0.3, lambda: self.expect_live("DNS", self.in_dns()))

    def new_service(self):
        self.addresses.append(f"10.0.0.{len(self.addresses) + 1}")
        return f"/services/web/{len(self.addresses)}", f"{self.addresses[-1]}:80"

    def loop(self, machine):
        command = [*machine.prefix, self.ctx.programs["etcdctl"], "set", *self.new_service(), "--ttl", TTL]
        return Loop(self.ctx, f"{machine.name}-set", TTL / 3, lambda: self.ctx.run(*command))

    def announce(self, machine, tool):
        command = [*machine.argv[: len(machine.prefix) + 1], tool, "announce", *self.new_service(), "--ttl", TTL]
        return start(self.ctx, f"announcer{len(self.addresses)}", *command)

    def in_dns(self):
        return set(self.dns.dig("+short web.DOMAIN").split())

    @staticmethod
    def in_list(text):
        return {line.split(":")[0] for line in text.splitlines()}

    def all_list(self, addresses):
        lists = [self.in_list("".join(follower.runs()[-1:])) for follower in self.followers]
        return all(found == addresses for found in (*lists, self.in_dns()))

    def expect_live(self, where, found):
        expect(self.live <= found, f"{where} has lost {sorted(self.live - found)}")

    def verify_for(self, seconds):
        time.sleep(seconds)
        expect_alive([*self.programs, self.lookups])
        for follower, first in zip(self.followers, self.first_runs, strict=True):
            for text in follower.runs()[first:]:
                self.expect_live(follower.process.name, self.in_list(text))

    def stop_service(self, number):
        self.live = self.live - {self.addresses[number]}
        self.programs[number].kill()
        self.programs[number] = self.lookups

    def wait_for_expiry(self):
        wait_for(lambda: self.all_list(self.live), "only the stopped services expire")


def fill_in_stages(ctx, fleet, listing, order, ttls):
    """Two disks and then all three fill up, first nearly and then completely."""
    for count in (2, 3):
        for machine in order[:count]:
            fill(machine, NEARLY_FULL_MIB)
        wait_for(lambda: "WRITESREFUSED" in probe(fleet.leader(), "/health")[1], "the cluster refuses writes")
        listing.stop_service(count)
        listing.verify_for(ttls * TTL)
        listing.wait_for_expiry()

        use_up_log(fleet, order[:count])
        listing.stop_service(count + 4)
        listing.verify_for(ttls * TTL)
        for machine in order:
            free_disk(machine)
        wait_for(lambda: all(can_write(machine, "/again") for machine in order), "writes succeed again")
        listing.wait_for_expiry()
        listing.verify_for(TTL)
    ctx.note(f"{len(listing.live)} services stayed listed")


def full_disks(ctx, ttls):
    fleet = SecretFleet(ctx, vote_delay=None)
    machines = start_machines(fleet, 3)
    leader = fleet.leader()
    order = [leader, *(machine for machine in machines if machine is not leader)]
    fill_in_stages(ctx, fleet, Listing(ctx, machines), order, ttls)


@check("heartbeats-with-full-disks", timeout=300, modes=("fleet",))
def full_disks_briefly(ctx):
    full_disks(ctx, ttls=1.5)


@check("heartbeats-with-full-disks-for-long", timeout=400, modes=("fleet",), slow=True)
def full_disks_for_long(ctx):
    full_disks(ctx, ttls=5)


@check("heartbeats-of-etcd-with-low-space", modes=("fleet",))
def lease_of_etcd(ctx):
    """etcd's client gives its lease up after one TTL without an answer."""
    fleet = SecretFleet(ctx, vote_delay=None)
    machines = start_machines(fleet, 3, mib=64)
    lease = Client(machines[0]).grant(TTL)
    renewals = start(ctx, "lease", *etcdctl_command(ctx, machines[:1]), "lease", "keep-alive", f"{int(lease):x}")
    for machine in machines:
        fill(machine, 3)
    wait_for(lambda: not can_write(machines[0], "/refused"), "the cluster refuses writes")
    before = renewals.output().count("keepalived")
    wait_for(lambda: expect_alive([renewals]) or renewals.output().count("keepalived") >= before + 5, "more than a TTL of keep-alives")


@check("healing-with-low-space", modes=("fleet",))
def votes_move(ctx):
    """The votes go to standbys with space, and rest while all disks are near their reserve."""
    fleet = SecretFleet(ctx)
    voters = start_machines(fleet, 3, mib=64)
    standbys = start_machines(fleet, 2, mib=64)
    wait_for_reserve(fleet, failures=1, standbys=2)
    leader = fleet.leader()
    kept, other = (voter for voter in voters if voter is not leader)
    for machine in (leader, other):
        fill(machine, 3)
    fleet.wait_for_voters(among=[kept, *standbys])
    wait_for_log(fleet.running, "its disk is nearly full")
    fleet.write("/healed")

    # The former voters are ready again, but near their reserve.
    for machine in (leader, other):
        free_disk(machine)
        fill(machine, 12)
    wait_for_reserve(fleet, failures=1, standbys=2)
    fill(kept, 3)
    wait_for(lambda: metric(kept.url, 'quorate_alarm{type="NOSPACE"}') == 1, "the alarm")
    time.sleep(4)
    expect_equal(names(fleet.voters()), names([kept, *standbys]), "the voters")
