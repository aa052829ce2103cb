#!/usr/bin/env python3
"""Machines announce themselves and a Kubernetes API server writes, while one fault follows the other.

    tests/e2e/long/announcements.py --quorate target/release/quorate

Some machines repeat `etcdctl set --ttl 5`, and others keep a v3 lease of 5 seconds alive. Fails if an announcement
disappears, if a look-up fails or lacks one, or if an object of Kubernetes is lost. Needs the environment of run.py.
"""

import pathlib
import sys
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1]))
from support import gateway, standalone
from support.checking import expect, expect_equal
from support.control_plane import CONFIG_MAPS, ControlPlane
from support.disks import HANGS, faulty_cluster
from support.driver import PREFIX, Loop, Services, expect_alive
from support.membership import expect_ends_as_removed, followers, remove
from support.programs import etcdctl

# In seconds. The lease of the Go client has the same.
TTL = 5
# How long a fault of a disk lasts, in seconds. It is longer than the TTL.
FAULT_SECONDS = 8


class Faults:
    """Each method that `NAMES` lists causes a fault and ends it."""

    NAMES = ["leader_hangs", "leader_slow", "follower_hangs", "all_hang", "leader_killed", "far_behind", "removal"]

    def __init__(self, ctx):
        self.ctx = ctx
        self.members, self.disks = faulty_cluster(ctx)

    def delay(self, members, milliseconds):
        for member in members:
            self.disks[member.name].delay("sync", milliseconds, member.data.name)
        time.sleep(FAULT_SECONDS)
        for member in members:
            self.disks[member.name].heal()

    def leader_hangs(self):
        self.delay([self.ctx.leader(self.members)], HANGS)

    def leader_slow(self):
        self.delay([self.ctx.leader(self.members)], 300)

    def follower_hangs(self):
        self.delay(followers(self.ctx, self.members)[:1], HANGS)

    def all_hang(self):
        self.delay(self.members, HANGS)

    def leader_killed(self):
        leader = self.ctx.leader(self.members)
        leader.kill()
        time.sleep(FAULT_SECONDS)
        leader.start()

    def far_behind(self):
        behind, other = followers(self.ctx, self.members)
        behind.kill()
        for number in range(300):
            gateway.put(other, f"/large/{number % 100}", "v" * (1 << 20))
        behind.start()

    def removal(self):
        leader = self.ctx.leader(self.members)
        self.members = [member for member in self.members if member is not leader]
        remove(self.ctx, self.members[0], leader)
        expect_ends_as_removed(leader)


class Clients:
    """The programs that use the cluster. Each lists all members, also the removed one, and the lists begin with different ones."""

    def __init__(self, ctx, members):
        self.ctx, self.members, self.look_ups, self.objects = ctx, members, 0, []
        self.plane = ControlPlane(ctx, members)
        kinds = [Services.etcd_watch, Services.go_lease, Services.our_set]
        self.services = [Services(ctx, f"machine{first}", members[first:] + members[:first], kinds, TTL) for first in range(len(members))]
        self.keys = {key for services in self.services for key in services.keys}
        self.loops = [loop for services in self.services for loop in services.loops]
        self.loops += [Loop(ctx, "ls", 0.5, self.look_up_v2), Loop(ctx, "get", 0.5, self.look_up_v3)]
        self.loops.append(Loop(ctx, "create", 0.2, self.create_object))

    def look_up_v2(self):
        urls = self.services[self.look_ups % len(self.services)].urls
        done = self.ctx.run(self.ctx.programs["etcdctl"], "--endpoints", ",".join(urls), "ls", PREFIX)
        expect(self.keys <= set(done.stdout.split()), f"a look-up with v2 finds {done.stdout.split()} ({done.stderr.strip()})")
        self.look_ups += 1

    def look_up_v3(self):
        found = etcdctl(self.ctx, self.members, "get", "--prefix", "--keys-only", PREFIX).split()
        expect(self.keys <= set(found), f"a look-up with v3 finds {found}")
        self.look_ups += 1

    def create_object(self):
        name = f"test-{len(self.objects):06}"
        self.plane.create(CONFIG_MAPS, {"metadata": {"name": name}})
        self.objects.append(name)

    def verify(self, member, marker):
        expect_alive(self.loops)
        gateway.put(member, marker, "v")
        for services in self.services:
            services.expect_no_deletion(self.keys, marker)

    def stop(self):
        for loop in self.loops:
            loop.kill()
            loop.join()
        expect_alive(self.loops)


def run(ctx, names):
    faults = Faults(ctx)
    clients = Clients(ctx, faults.members)
    for name in names:
        print(f"{name}: ", end="", flush=True)
        for loop in clients.loops:
            loop.longest_call = 0
        getattr(faults, name)()
        ctx.wait_healthy(faults.members, timeout=120)
        time.sleep(TTL + 1)  # a key whose renewals were lost expires meanwhile
        clients.verify(faults.members[0], f"{PREFIX}after-{name}")
        print("ok; longest " + ", ".join(f"{loop.name} {loop.longest_call:.1f} s" for loop in clients.loops))
    clients.stop()
    stored = [name for name in clients.plane.names(CONFIG_MAPS, 500) if name.startswith("test-")]
    expect_equal(stored, clients.objects, "the objects of Kubernetes")
    print(f"{clients.look_ups} look-ups found all machines; Kubernetes has all {len(stored)} objects")


def main():
    parser = standalone.parser(__doc__)
    parser.add_argument("--only", choices=Faults.NAMES, action="append", help="cause only this fault; may be repeated")
    arguments = parser.parse_args()
    with standalone.context(arguments, tls=True) as ctx:
        run(ctx, [name for name in Faults.NAMES if name in (arguments.only or Faults.NAMES)])


if __name__ == "__main__":
    main()
