"""Machines that all start with the same discovery token, and what an operator sees of them."""

import contextlib
import json
import shutil

from support import gateway
from support.checking import CheckFailed, eventually, expect, expect_equal
from support.cluster import can_write, request
from support.hosts import Hosts
from support.operating import PATIENCE, endpoints, metric, quorate
from support.programs import write

# In seconds. It is the shortest delay that counts with the default election timeout.
VOTE_DELAY = 2
# In seconds. No check lasts this long, so a change that happens has another reason.
NEVER = 3600


def names(machines):
    return sorted(machine.name for machine in machines)


def wait_for(probe, what):
    return eventually(probe, PATIENCE, what, interval=0.2)


def wait_for_log(machines, text):
    wait_for(lambda: any(text in machine.output() for machine in machines), f"one of {names(machines)} logs {text!r}")


def plain_service(ctx, host="127.0.0.1", program=None):
    """Starts a discovery service that has neither TLS nor users, in any mode. Returns it, and its URL."""
    if ctx.certificates:
        ctx.certificates.add_member("discovery")
    service = ctx.old_style("discovery", host=host, program=program)
    service.env = {}
    service.start()
    url = f"http://{service.address}"
    wait_for(lambda: ctx.run("curl", "--silent", "--fail", "--noproxy", "*", f"{url}/health").returncode == 0, "a healthy service")
    return service, url


def new_token(ctx, url, size):
    done = ctx.run("curl", "--silent", "--show-error", "--fail", "--noproxy", "*", f"{url}/new?size={size}")
    expect_equal(done.returncode, 0, f"the exit code of curl ({done.stderr})")
    return done.stdout.strip()


def new_secret(ctx):
    return quorate(ctx, "cert", "secret").strip()


def secret_file(ctx, *lines):
    """Returns the path of a further file with these lines, or with a new secret."""
    name = f"secret{len(list(ctx.dir.glob('secret*')))}"
    file = write(ctx, name, "".join(f"{line}\n" for line in lines or [new_secret(ctx)]))
    file.chmod(0o600)
    return str(file)


def wipe(machine):
    """Switches a machine off, and gives it an empty disk."""
    machine.kill()
    shutil.rmtree(machine.data)
    return machine


class Fleet:
    """The machines of one token. `flags` are for all of them. Without `discovery`, the flags for the token, the fleet starts
    a service of its own. Without `vote_delay`, the machines have the default."""

    def __init__(self, ctx, size=3, flags=(), discovery=None, host="127.0.0.1", vote_delay=VOTE_DELAY):
        self.ctx, self.size, self.host, self.machines, self.paused = ctx, size, host, [], []
        if not discovery:
            self.service, url = plain_service(ctx, host)
            self.token = new_token(ctx, url, size)
            discovery = ("-discovery", self.token)
        self.flags = [*discovery, *(["-cluster-vote-delay", vote_delay] if vote_delay else []), *flags]

    def create(self, *flags, **options):
        """Returns a further machine, which is not started. The options are those of `Context.member`."""
        options = {"host": self.host} | options
        name = self.next_name(options["host"])
        self.machines.append(self.ctx.member(name, "-name", name, *self.address_flags(), *self.flags, *flags, **options))
        return self.machines[-1]

    def address_flags(self):
        return self.ctx.urls()

    def next_name(self, host="127.0.0.1"):
        name = f"n{len(self.machines) + 1}"
        if self.ctx.certificates:
            self.ctx.certificates.add_member(name, host)
        return name

    def start(self, count, *flags, patience=PATIENCE, **options):
        """Starts further machines at the same time, and waits until they are healthy."""
        started = [self.create(*flags, **options).start() for _ in range(count)]
        self.ctx.wait_healthy(started, patience)
        return started

    def found(self, count, **options):
        """Starts the first machines, and enables authentication if the test has users."""
        machines = self.start(count, **options)
        if self.ctx.user:
            self.ctx.enable_authentication(self.leader())
            wait_for(lambda: all(can_write(machine, "/users") for machine in machines), "all members know the user")
        return machines

    def join(self, *flags, **options):
        return self.start(1, *flags, **options)[0]

    @property
    def running(self):
        return [machine for machine in self.machines if machine.alive and machine not in self.paused]

    def switch_on(self, machine):
        return machine.start()

    def switch_off(self, machine, kills):
        """Ends the daemon as a power cut does, or as an orderly shutdown does."""
        if kills:
            machine.kill()
        else:
            machine.stop(PATIENCE)
            expect_equal(machine.process.returncode, 0, f"the exit code of {machine.name}")

    def pause(self, machine):
        """Unlike a killed process, and like a dead machine, it neither answers nor refuses connections."""
        machine.pause()
        self.paused.append(machine)

    def resume(self, machine):
        machine.resume()
        self.paused.remove(machine)

    def leader(self):
        """A machine that forwards its clients shows the statistics of another one, so the name must fit too."""

        def leads(machine):
            with contextlib.suppress(OSError, CheckFailed):
                stats = request("GET", f"{machine.url}/v2/stats/self", timeout=5).json
                return (stats.get("name"), stats.get("state")) == (machine.name, "StateLeader")
            return False

        return wait_for(lambda: next(filter(leads, self.running), None), "a leader")

    def listed(self):
        """The entries of the leader's list of members."""

        def ask():
            with contextlib.suppress(OSError, CheckFailed):
                return request("GET", f"{self.leader().url}/v2/members").json.get("members")
            return None

        return wait_for(ask, "the list of members")

    def ids(self, machine):
        return [entry["id"] for entry in self.listed() if entry["name"] == machine.name]

    def voters(self):
        voting = [entry["name"] for entry in self.listed() if not entry.get("isLearner")]
        return [machine for machine in self.machines if machine.name in voting]

    def standbys(self):
        waiting = [entry["name"] for entry in self.listed() if entry.get("isLearner")]
        return [machine for machine in self.running if machine.name in waiting]

    def wait_for_voters(self, count=None, among=None):
        """Waits until `count` machines vote, and all of them are in `among`. The defaults are the size and the running machines."""
        count, allowed = count or self.size, self.running if among is None else among

        def complete():
            voters = self.voters()
            return len(voters) == count and all(voter in allowed for voter in voters) and voters

        return wait_for(complete, f"{count} voters among {names(allowed)}")

    def wait_for_members(self, machines):
        wait_for(lambda: sorted(entry["name"] for entry in self.listed()) == names(machines), f"the members are {names(machines)}")

    def wait_for_token(self, machines):
        """Waits until the token of the fleet's own service leads to these machines."""

        def leads_to_them():
            nodes = json.loads(self.ctx.run("curl", "--silent", "--noproxy", "*", self.token).stdout)["node"].get("nodes", [])
            present = "".join(node["value"] for node in nodes if node.get("value", "").startswith("quorate-cluster="))
            return all(f":{machine.peer_port}" in present for machine in machines)

        wait_for(leads_to_them, f"the token leads to {names(machines)}")

    def settings(self):
        return self.ctx.http("GET", f"{self.leader().url}/v2/healing").json

    def write(self, key):
        """Repeats a write until it is acknowledged, because the leader may change."""
        wait_for(lambda: can_write(self.leader(), key), f"a write of {key}")

    def expect_keys(self, keys, machines=None):
        """These machines, or all that run, return the keys of `write` in a linearizable read."""

        def has_quorum(machine):
            with contextlib.suppress(OSError):
                return gateway.attempt(machine, "kv/range", {"key": gateway.b64("/")}).status == 200
            return False

        for machine in machines or self.running:
            wait_for(lambda m=machine: has_quorum(m), f"{machine.name} serves reads")
            found = gateway.pairs(machine, "/", serializable=True)
            expect(set(keys) <= set(found), f"{machine.name} has {sorted(found)}, but not all of {keys}")


class HostFleet(Fleet):
    """Each machine is a network namespace with the usual ports. The machines are spread over a number of `zones`. With `firewall`,
    only their peer ports are open to each other. The test and the discovery service always reach a machine that is on."""

    CLIENT_PORT, PEER_PORT = 4001, 7001

    def __init__(self, ctx, zones=0, firewall=False, **options):
        self.hosts, self.zones, self.firewall = Hosts(ctx), zones, firewall
        super().__init__(ctx, host=self.hosts.bridge_address, **options)

    def create(self, *flags, **options):
        number = self.hosts.add()
        zone = ["-zone", f"z{number % self.zones}"] if self.zones else []
        place = {"host": self.hosts.address(number), "prefix": self.hosts.prefix(number), "ports": (self.CLIENT_PORT, self.PEER_PORT)}
        machine = super().create(*zone, *flags, **place, **options)
        if self.firewall:
            self.drop_from_others(machine, "firewall", f"tcp dport != {self.PEER_PORT} tcp flags & (syn | ack) == syn")
        return machine

    def number(self, machine):
        return self.machines.index(machine) + 1

    def drop_from_others(self, machine, table, condition):
        self.hosts.drop(self.number(machine), table, f"iifname eth0 ip saddr != {self.hosts.bridge_address} {condition}")

    def block(self, machine, port):
        """The other machines get no answer from this port, also on open connections."""
        self.drop_from_others(machine, "blocked", f"tcp dport {port}")

    def unblock(self, machine):
        self.hosts.accept(self.number(machine), "blocked")

    def switch_on(self, machine):
        self.hosts.accept(self.number(machine), "off")
        return machine.start()

    def switch_off(self, machine, kills):
        """Like a machine without power behind a router, the host then drops all packets, and sends no errors."""
        if not kills:
            super().switch_off(machine, kills)
        self.hosts.drop(self.number(machine), "off", hooks=("input", "output"))
        machine.kill()


class LoopbackFleet(HostFleet):
    """Machines behind a firewall, with only a token and a peer address. They serve clients on 127.0.0.1 alone, so each
    host passes its own connections to `url` there, and those of the test."""

    def __init__(self, ctx, zones=0, **options):
        super().__init__(ctx, zones, firewall=True, **options)

    def address_flags(self):
        return ["-peer-addr", "{peer}"]

    def create(self, *flags, **options):
        machine = super().create(*flags, **options)
        self.hosts.redirect_to_loopback(self.number(machine), self.CLIENT_PORT)
        return machine


class SecretFleet(LoopbackFleet):
    """The machines also have a cluster secret, as the manual recommends."""

    def __init__(self, ctx, zones=0, **options):
        super().__init__(ctx, zones, **options)
        self.secret = new_secret(ctx)
        self.flags += ["-cluster-secret-file", secret_file(ctx, self.secret)]


def healing(fleet, *arguments):
    return quorate(fleet.ctx, "healing", *arguments, *endpoints([fleet.leader()]))


def wait_for_reserve(fleet, failures, standbys):
    """Waits until the metrics of all running members show this reserve."""

    def shows_it(machine):
        return [metric(machine.url, f"quorate_{name}") for name in ("failures_survived", "ready_standbys")] == [failures, standbys]

    wait_for(lambda: all(map(shows_it, fleet.running)), f"the metrics show {failures} failures survived and {standbys} ready standbys")


def probe(machine, path):
    """The status and the text of a response; 0 if there is none."""
    with contextlib.suppress(OSError):
        answer = request("GET", machine.url + path, timeout=5)
        return answer.status, answer.text
    return 0, ""


def answering_name(machine):
    """The name of the member that serves the clients of a machine."""
    status, text = probe(machine, "/v2/stats/self")
    return status == 200 and json.loads(text)["name"]
