"""Starts, reboots and replaces the machines of a fleet, while the services of each machine keep their keys alive."""

import contextlib
import http.client
import itertools
import threading
import time

from support.checking import CheckFailed, expect
from support.fleet import wait_for
from support.operating import PATIENCE, Client
from support.programs import etcdctl_command, start, v3_directory

PREFIX = "/machines/"
# In seconds. After a voter was killed, a new machine waits for the vote delay.
HEALTHY_WITHIN = 120


def read(call):
    """Repeats a read, as clients do: a machine without a place ends its connections when it loses its member."""

    def attempt():
        with contextlib.suppress(OSError, http.client.HTTPException, CheckFailed):
            return [call()]
        return None

    return wait_for(attempt, "a read succeeds")[0]


class Loop(threading.Thread):
    """Repeats an action with pauses, until the action raises an error. It has the methods of a running program."""

    def __init__(self, ctx, name, pause, action):
        super().__init__(name=name, daemon=True)
        self.pause, self.action, self.error, self.stopped = pause, action, None, threading.Event()
        # In seconds. Only a busy machine makes a pause long.
        self.longest_call, self.longest_pause = 0, 0
        ctx.cleanups.append(self.kill)
        self.start()

    def run(self):
        try:
            while not self.stopped.is_set():
                started = time.monotonic()
                self.action()
                ended = time.monotonic()
                self.stopped.wait(self.pause)
                self.longest_call = max(self.longest_call, ended - started)
                self.longest_pause = max(self.longest_pause, time.monotonic() - ended)
        except Exception as error:  # `expect_alive` reports it
            self.error = error

    @property
    def alive(self):
        return self.error is None

    def output(self):
        return repr(self.error)

    def kill(self):
        self.stopped.set()


def expect_alive(programs):
    for program in programs:
        expect(program.alive, f"{program.name} has ended: {program.output()[-500:]}")


class Services:
    """The programs of one machine, which know only these `daemons`. Each of `kinds` is a method below that starts a program.
    Watchers must come first."""

    def __init__(self, ctx, name, daemons, kinds, ttl):
        self.ctx, self.name, self.daemons, self.ttl = ctx, name, daemons, ttl
        self.urls = [daemon.url for daemon in daemons]
        self.keys, self.programs, self.watchers, self.loops, self.failed_sets = [], [], [], [], 0
        for kind in kinds:
            self.programs.append(kind(self))
        self.await_events(self.keys)

    def start(self, kind, *argv, env=None):
        return start(self.ctx, f"{self.name}-{kind}", *self.daemons[0].prefix, *argv, env=env)

    def new_key(self, kind):
        self.keys.append(f"{PREFIX}{self.name}-{kind}")
        return self.keys[-1]

    def watch_with(self, kind, *command):
        first = read(lambda: Client(self.daemons[0], self.ctx.user).revision()) + 1
        self.watchers.append(self.start(kind, *command, "watch", "--prefix", f"--rev={first}", PREFIX))
        return self.watchers[-1]

    def etcd_watch(self):
        return self.watch_with("etcd-watch", *etcdctl_command(self.ctx, self.daemons))

    def our_watch(self):
        return self.watch_with("our-watch", self.ctx.programs["quorate"], "ctl", *etcdctl_command(self.ctx, self.daemons)[1:])

    def etcd_lease(self):
        """etcd's `etcdctl lease keep-alive`. It ends when it has had no response for a TTL."""
        command = etcdctl_command(self.ctx, self.daemons)

        def etcdctl(*arguments):
            done = wait_for(lambda: (done := self.ctx.run(*command, *arguments)).returncode == 0 and done, f"etcdctl {arguments[0]}")
            return done.stdout

        lease = etcdctl("lease", "grant", self.ttl).split()[1]
        renewals = self.start("lease", *command, "lease", "keep-alive", lease)
        etcdctl("put", "--lease", lease, self.new_key("lease"), "up")
        # etcd's client waits only 3 seconds for the response to its first keep-alive, whatever the TTL.
        wait_for(lambda: "keepalived" in renewals.output() or not renewals.alive, f"the first keep-alive of {self.name}")
        return renewals

    def go_lease(self):
        """etcd's Go client with a lease of 5 seconds. It continues after any time without a response."""
        return self.start("go", v3_directory() / "go-client", "-announce", self.new_key("go"), *self.urls, env=self.ctx.client_settings)

    def our_announce(self):
        tool = [self.ctx.programs["quorate"], "v2", "--no-sync", "--endpoints", ",".join(self.urls)]
        return self.start("announce", *tool, "announce", "--ttl", self.ttl, self.new_key("announce"), "up", env=self.ctx.client_settings)

    def our_set(self):
        """`etcdctl set --ttl` once per second."""
        command = [self.ctx.programs["etcdctl"], "--endpoints", ",".join(self.urls), "set", "--ttl", self.ttl, self.new_key("set"), "up"]

        def set_key():
            self.failed_sets += self.ctx.run(*self.daemons[0].prefix, *command).returncode != 0

        self.loops.append(Loop(self.ctx, f"{self.name}-set", 1, set_key))
        return self.loops[-1]

    def await_events(self, keys):
        def has_them():
            expect_alive(self.programs)
            return all(set(keys) <= set(watcher.output().splitlines()) for watcher in self.watchers)

        wait_for(has_them, f"the watchers of {self.name} get {keys}")

    def expect_no_deletion(self, keys, marker):
        """A watcher has missed no deletion if it has the event of `marker`, a key that the caller has just written."""
        self.await_events([marker])
        for watcher in self.watchers:
            gone = [key for event, key in itertools.pairwise(watcher.output().splitlines()) if event == "DELETE" and key in keys]
            expect(not gone, f"{watcher.name} has seen the end of {gone}")

    def stop(self):
        for program in self.programs:
            program.kill()


class Driver:
    """Does to a `Fleet` what a scaling group does: it waits only for the `/health` of each machine. The services of a machine
    use only its own daemon."""

    def __init__(self, fleet, kinds, ttl):
        self.ctx, self.fleet, self.kinds, self.ttl = fleet.ctx, fleet, kinds, ttl
        # Those of each running machine, by its name.
        self.services = {}
        self.numbers = itertools.count(1)

    def found(self, count, **options):
        """Starts the first machines. The options are those of `Fleet.create`."""
        for machine in self.fleet.found(count, patience=HEALTHY_WITHIN, **options):
            self.start_services(machine)

    def start_services(self, machine):
        # After a reboot, the services have new keys, because the old ones may expire.
        self.services[machine.name] = Services(self.ctx, f"{machine.name}.{next(self.numbers)}", [machine], self.kinds, self.ttl)

    def switch_on(self, machine):
        """Returns the seconds until the machine was healthy."""
        started = time.monotonic()
        self.ctx.wait_healthy([self.fleet.switch_on(machine)], HEALTHY_WITHIN)
        return time.monotonic() - started

    def switch_off(self, machine, kills):
        services = self.services.pop(machine.name)
        expect_alive(services.programs)
        self.fleet.switch_off(machine, kills)
        services.stop()

    def reboot(self, machine, kills, seconds_off):
        """Returns the seconds from the start until the machine was healthy."""
        self.switch_off(machine, kills)
        time.sleep(seconds_off)
        seconds = self.switch_on(machine)
        self.start_services(machine)
        return seconds

    def replace(self, old, kills, starts_first, **options):
        """Returns the seconds until the new machine was healthy. The options are those of `Fleet.create`."""
        if not starts_first:
            self.switch_off(old, kills)
        new = self.fleet.create(**options)
        seconds = self.switch_on(new)
        if starts_first:
            self.switch_off(old, kills)
        self.start_services(new)
        return seconds

    def install(self, machine, program):
        """Restarts only the daemon of a machine, with another program."""
        machine.stop(PATIENCE)
        machine.argv[len(machine.prefix)] = program
        self.switch_on(machine)

    def verify(self):
        """All services of the running machines still work, and their keys have never disappeared."""
        keys = {key for services in self.services.values() for key in services.keys}
        marker = f"{PREFIX}marker-{next(self.numbers)}"
        self.fleet.write(marker)
        for services in self.services.values():
            services.expect_no_deletion(keys, marker)
            found = read(lambda s=services: Client(s.daemons[0], self.ctx.user).pairs(PREFIX))
            expect(keys <= set(found), f"{services.name} lacks {sorted(keys - set(found))}")

    def verify_after_ttl(self):
        """The key of a lost renewal expires meanwhile."""
        time.sleep(self.ttl)
        self.verify()
