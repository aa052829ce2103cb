"""Runs the recipe for a fleet and the commands of the recovery pages on machines with systemd, and checks the data afterwards."""

import json
import pathlib
import re

from support.checking import MOUNTS, CheckFailed, check, eventually, expect, expect_equal
from support.machines import Machine, Network
from support.manual import ADD_THROUGH_V2, ADDRESSES_FOR_V2, MANUAL, blocks, confirmed, is_shown, steps

DEPLOY = pathlib.Path(__file__).resolve().parents[3] / "deploy"
# What a recovery adds to indexes and revisions, at least.
JUMP = 100_000


def for_machine(commands, number):
    """Changes the commands or settings of n1 to those of another machine. The list of all members stays."""
    return re.sub(r"(?<!n1=http://)10\.0\.0\.1\b", f"10.0.0.{number}", commands).replace("-name n1", f"-name n{number}")


def as_new_member(commands, number):
    """Changes the commands that add n4 to those that add another machine."""
    return commands.replace("n4", f"n{number}").replace("10.0.0.4", f"10.0.0.{number}")


class Site:
    """Machines with the program and its service, and the workstation of their operator."""

    def __init__(self, ctx):
        self.ctx, self.network, self.machines = ctx, Network(ctx), {}
        self.program = ctx.dir / "quorate"
        done = ctx.run("strip", "-o", self.program, ctx.programs["quorate"])
        expect_equal(done.returncode, 0, f"strip: {done.stderr}")

    def boot(self, number):
        machine = self.machines[number] = Machine(self.ctx, f"n{number}")
        self.network.connect(machine, number)
        machine.copy(self.program, "/usr/bin/quorate")
        machine.copy(DEPLOY / "systemd/quorate.service", "/usr/lib/systemd/system/quorate.service")
        machine.copy(DEPLOY / "systemd/quorate.sysusers", "/usr/lib/sysusers.d/quorate.conf")
        machine.run("chmod 755 /usr/bin/quorate; systemd-sysusers quorate.conf; systemctl daemon-reload")
        return machine

    def form(self, settings, port=4001):
        for number in (1, 2, 3):
            self.boot(number).write("/etc/default/quorate", for_machine(settings, number).encode())
            self.machines[number].run("systemctl start --no-block quorate")
        self.wait_healthy(1, 2, 3, port=port)

    def wait_healthy(self, *numbers, port=4001):
        for number in numbers:
            wait = f"until curl --fail --silent http://10.0.0.{number}:{port}/health; do sleep 0.2; done"
            if self.network.try_run(f"timeout 50 bash -c '{wait}'").returncode != 0:
                log = self.machines[number].run("systemctl status quorate || true")
                raise CheckFailed(f"n{number} is not healthy: {log}")

    def try_ask(self, number, commands):
        """Runs commands on the workstation, with one member as the endpoint."""
        return self.network.try_run(f"export ETCDCTL_ENDPOINTS=http://10.0.0.{number}:4001\n{commands}")

    def ask(self, number, commands):
        return self.network.run(f"export ETCDCTL_ENDPOINTS=http://10.0.0.{number}:4001\n{commands}")

    def v3(self, number, arguments):
        return json.loads(self.ask(number, f"quorate ctl --write-out json {arguments}"))

    def join(self, number, through_v3):
        """Adds a machine through n1, with the settings that the command prints and the addresses in the manual."""
        [_, add, settings, start] = blocks("Replace a dead machine")
        if not through_v3:
            add, settings = ADD_THROUGH_V2, ADDRESSES_FOR_V2
        printed = re.findall(r"^ETCD_.*\n", self.ask(1, as_new_member(add, number)), re.MULTILINE)
        addresses = re.findall(r"^\w+(?:ADDR|URLS)=.*\n", as_new_member(settings, number), re.MULTILINE)
        self.machines[number].write("/etc/default/quorate", "".join(printed + addresses).encode())
        self.machines[number].run(start)
        self.wait_healthy(number)


class Data:
    """A key of v2, a hidden one, a path of v3, and a flat key with a lease."""

    def __init__(self, site):
        self.site = site
        self.lease = site.v3(1, "lease grant 3600")["ID"]
        site.ask(1, f"quorate v2 set /v2 a; quorate v2 set /_hidden b; quorate ctl put /v3 c; quorate ctl put flat d --lease {self.lease:x}")
        self.highest = 0
        self.kvs = site.v3(1, "get --prefix ''")["kvs"]
        expect_equal([kv.get("lease") for kv in self.kvs], [None, None, self.lease], "the leases of the keys that v3 sees")

    def expect_on(self, *numbers):
        """Checks that these machines are all voters, have the data, and accept writes."""
        for number in numbers:
            members = self.site.v3(number, "member list")["members"]
            voters = sorted(member["name"] for member in members if not member.get("isLearner"))
            expect_equal((voters, len(members)), ([f"n{n}" for n in numbers], len(numbers)), f"the members that n{number} lists")
            expect_equal(self.site.v3(number, "get --prefix ''")["kvs"], self.kvs, f"the keys of v3 on n{number}")
            values = self.site.ask(number, "for key in /v2 /_hidden /v3; do quorate v2 --no-sync get $key; done")
            expect_equal(values, "a\nb\nc\n", f"the keys of v2 on n{number}")
            expect(self.site.v3(number, f"lease timetolive {self.lease:x}")["ttl"] > 3000, f"the lease has ended on n{number}")
            self.site.ask(number, "quorate ctl put /new 1; quorate v2 --no-sync rm /new")

    def expect_jump(self):
        """Checks that indexes and revisions are above all earlier ones, and that watchers must read again."""
        revision = self.site.v3(1, "get /v2")["header"]["revision"]
        written = json.loads(self.site.ask(1, "curl --fail --silent -X PUT $ETCDCTL_ENDPOINTS/v2/keys/_index"))
        numbers = (revision, written["node"]["modifiedIndex"])
        expect(min(numbers) > self.highest + JUMP, f"the revision and the index after {self.highest}: {numbers}")
        self.highest = max(numbers)
        expect_error(self.site.try_ask(1, "quorate ctl watch /v2 --rev 2"), "required revision has been compacted")
        watched = json.loads(self.site.ask(1, 'curl --silent "$ETCDCTL_ENDPOINTS/v2/keys/v2?wait=true&waitIndex=2"'))
        expect_equal(watched.get("errorCode"), 401, "the error of an old watch of v2")


def expect_error(done, text):
    expect(done.returncode != 0 and text in done.stderr, f"expected the error {text!r}: {done.stdout!r} {done.stderr!r}")
    expect(f"`{text}`" in MANUAL, f"the manual does not explain {text!r}")


def replace_dead_machine(site, data):
    """Replaces n3 with n4, through v3. The check `packages` does that through v2."""
    [remove, *_] = blocks("Replace a dead machine")
    [dead] = [member["ID"] for member in site.v3(1, "member list")["members"] if member["name"] == "n3"]
    site.machines[3].power_off()
    eventually(lambda: site.try_ask(1, "quorate ctl del /nothing").returncode == 0, 30, "a write without n3")
    site.ask(1, re.sub(r"quorate ctl member remove \w+", f"quorate ctl --command-timeout 20s member remove {dead:x}", remove))
    site.boot(4)
    site.join(4, through_v3=True)
    data.expect_on(1, 2, 4)


def lose_quorum(site, data):
    """n1 continues alone, and the machines n2 and n4 join it as new members."""
    [status, recover], [move] = blocks("Recover after a lost quorum"), blocks("The other machines")
    site.machines[2].run("systemctl stop quorate")
    site.ask(1, "quorate ctl --command-timeout 20s put /late 1; quorate ctl del /late")
    site.machines[4].run("systemctl stop quorate")
    expect_error(site.try_ask(1, "quorate ctl --command-timeout 1s get /v3"), "context deadline exceeded")
    expect_equal(site.ask(1, "quorate ctl get --consistency=s /v3"), "/v3\nc\n", "a serializable read without a quorum")

    [(command, advice)] = steps(status)
    eventually(lambda: is_shown(site.try_ask(1, command).stdout, advice), 60, f"{command} names the survivor")
    [(command, shown)] = steps(recover)
    printed = site.machines[1].run(confirmed(command))
    expect(is_shown(printed, shown), f"{command} prints:\n{printed}")
    data.expect_on(1)
    for number in (2, 4):
        machine = site.machines[number]
        machine.run("systemctl start --no-block quorate")
        eventually(lambda m=machine: m.try_run("systemctl is-failed quorate").returncode == 0, 60, f"n{number} stops for good", 0.5)
        machine.run(move)
        site.join(number, through_v3=number == 4)
    site.machines[1].run("systemctl restart quorate")
    site.wait_healthy(1, 2, 4)
    data.expect_on(1, 2, 4)
    data.expect_jump()


def restore(site, data, file):
    """Restores the machines n1, n2 and n4. n4 has lost its disk."""
    [commands] = blocks("Restore")
    numbers = (1, 2, 4)
    site.ask(1, "quorate ctl put /after-the-backup 1")
    for number in numbers:
        site.machines[number].run("systemctl stop quorate")
    site.machines[4].run("rm -r /var/lib/quorate")
    for number in numbers:
        site.machines[number].copy(site.ctx.dir / file, "/var/lib/quorate.restore")
        site.machines[number].run(for_machine(commands, number).replace("n3=http://10.0.0.3", "n4=http://10.0.0.4"))
    site.wait_healthy(*numbers)
    data.expect_on(*numbers)
    data.expect_jump()


@check("documented-recovery", timeout=400, needs=[MOUNTS])
def recovery(ctx):
    site = Site(ctx)
    site.form(blocks("Form a cluster from a list")[0])
    data = Data(site)
    replace_dead_machine(site, data)
    lose_quorum(site, data)
    [backup, snapshot, _] = blocks("Back up")
    site.ask(1, backup)
    restore(site, data, "keys.gz")
    site.ask(1, snapshot)
    restore(site, data, "keys.db")


def type_on(machine, block):
    """Runs the commands of a block, and compares what they print with the page. Returns the last output."""
    for command, shown in steps(block):
        printed = machine.run(f"exec 2>&1; {command}")
        expect(is_shown(printed, shown), f"{command} prints on {machine.name}:\n{printed}")
    return printed


def recover_from_disaster(site, machines):
    """Restores the fleet on n1, which has lost its disk. The other machines still have newer data."""
    [stop, new_token, set_token, restore_one, start] = blocks("Disaster recovery")
    first, *others = machines
    first.run(f"cd /root; {blocks('Back up')[0]}")
    first.run("quorate ctl put /config/color red; systemctl stop quorate; rm -r /var/lib/quorate")
    for machine in machines:
        machine.run(stop)
    url = site.network.run(new_token).strip()
    for machine in machines:
        machine.run(set_token.replace("NEW_URL", url))
    first.run(f"cd /root; {restore_one.replace('NEW_URL', url)}")
    for machine in others:
        machine.run(start)
    for machine in machines:
        value = machine.run("quorate ctl get /config/color --print-value-only")
        expect_equal(value, "blue\n", f"the restored key on {machine.name}")
    return url


@check("documented-fleet", timeout=400, needs=[MOUNTS])
def fleet(ctx):
    """Forms a fleet as the manual recommends, restores it, replaces all its machines, shrinks it, and switches it off."""
    site = Site(ctx)
    [service] = blocks("Start the discovery service")
    [settings, start] = blocks("Run a daemon on each machine")
    [use] = blocks("Use the local daemon")
    [wait, stop, read] = blocks("Update the fleet")
    [create_secret, install_secret] = blocks("Create the secret")
    url = type_on(site.boot(9), service).strip()
    site.network.run(create_secret)

    def configure(number):
        machine = site.boot(number)
        machine.copy(ctx.dir / "secret", "/root/secret")
        machine.run(f"cd /root; {install_secret}")
        machine.write("/etc/default/quorate", for_machine(settings, number).replace("http://10.0.0.9:4001/TOKEN", url).encode())
        return machine

    founders = [configure(number) for number in (1, 2, 3)]
    # The command of the page would wait for 30 seconds on each of the first two machines.
    for machine in founders[:2]:
        machine.run("systemctl start --no-block quorate")
    for machine in reversed(founders):
        type_on(machine, start)
    # A person is slower than the members, which first have to connect to each other.
    [(status, healthy), (put, ok)] = steps(use)
    eventually(lambda: is_shown(founders[0].try_run(status).stdout, healthy), 60, f"{status} prints what the page shows")
    expect_equal(founders[0].run(put), ok, f"the output of {put}")

    url = recover_from_disaster(site, founders)
    eventually(lambda: is_shown(founders[0].try_run(status).stdout, healthy), 60, "the restored fleet has three voters")
    for number, old in enumerate(founders, 4):
        new = configure(number)
        type_on(new, start + wait)
        type_on(old, stop)
        old.power_off()
    type_on(new, read)

    [lower, take_away] = blocks("Shrink the fleet")
    type_on(new, lower)
    for number in (4, 5):
        eventually(lambda: re.search(r"take a vote: [1-9].*\nThe cluster is healthy", new.try_run(status).stdout), 60, "a standby is ready")
        type_on(site.machines[number], take_away)
        site.machines[number].power_off()
    expect_equal(new.run(put), ok, f"the output of {put} on the last machine")
    type_on(new, read)

    [save, delete] = blocks("Switch the fleet off for good")
    type_on(new, save + delete)
    expect(new.try_run("systemctl is-active quorate").returncode != 0, "the daemon still runs")
    new.run("quorate check last.gz")


@check("documented-ports-of-etcd-3", needs=[MOUNTS])
def ports_of_etcd_3(ctx):
    [settings, look] = blocks("With the ports of etcd 3")
    site = Site(ctx)
    site.form(settings, port=2379)
    printed = site.machines[2].run(f"exec 2>&1; {look}")
    expect_equal(printed.count(":2379 is healthy"), 3, f"healthy members in {printed!r}")
