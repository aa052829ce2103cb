"""Runs the example service. Three instances are killed and cut off in turn. Then a group of them grows, shrinks and is replaced.

Others are recovered and get new addresses. The service is built without the feature `certificates`.
"""

import argparse
import contextlib
import os
import pathlib
import re
import sys
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1]))
from support.checking import eventually, expect, expect_equal
from support.cluster import Context, request
from support.fleet import new_token, plain_service, secret_file
from support.hosts import Hosts
from support.programs import start

# In seconds: the default vote delay, and time for an election and for the swap. A killed voter is replaced by then.
HEALING_SECONDS = 40


def last(instance, word):
    expect(instance.alive, f"{instance.name} has ended")
    return ["", *re.findall(rf"^{word}: (.*)\n", instance.output(), re.MULTILINE)][-1]


def leaders(instances):
    return [instance for instance in instances if last(instance, "role").startswith("leader")]


def recover(ctx, directory):
    """Returns whether the instance with this working directory now continues alone."""
    return ctx.run(ctx.programs["quorate"], "recover", "--yes", directory / "data").returncode == 0


class Service:
    """Instances of the service, and the fencing tokens of their leaders."""

    def __init__(self, ctx, program):
        self.ctx, self.program, self.tokens = ctx, program, [0]
        self.hosts = Hosts(ctx)
        self.registry, url = plain_service(ctx, self.hosts.bridge_address)
        self.settings = {"DISCOVERY": new_token(ctx, url, 3), "SECRET_FILE": secret_file(ctx)}

    def start(self, finds_address=False):
        """Starts an instance on a new host. Its name is the first address of that host."""
        number = self.hosts.add()
        name = self.hosts.address(number)
        (self.ctx.dir / name).mkdir()
        command = ("env", "--chdir", self.ctx.dir / name, *self.hosts.prefix(number))
        if finds_address:
            with_host_name = ("unshare", "--uts", "sh", "-c", 'echo "$0" > /proc/sys/kernel/hostname && exec "$@"', name)
            return start(self.ctx, name, *command, *with_host_name, self.program, env=self.settings)
        return start(self.ctx, name, *command, self.program, env=self.settings | {"HOST": name})

    def settle(self, instances):
        """These instances see exactly each other, and one of them leads."""
        expected = " ".join(sorted(instance.name for instance in instances))

        def leader():
            found = leaders(instances)
            return len(found) == 1 and all(last(instance, "instances") == expected for instance in instances) and found[0]

        elected = eventually(leader, 60, f"{expected} agree")
        self.tokens.append(int(last(elected, "role").split()[-1]))
        expect(self.tokens[-1] >= self.tokens[-2], f"the tokens fall: {self.tokens}")
        return elected


def stop(instance):
    instance.stop(60)
    expect_equal(instance.process.returncode, 0, f"the exit code of {instance.name} after SIGTERM")


def fail_in_turn(ctx, program):
    service = Service(ctx, program)
    hosts, instances = service.hosts, [service.start() for _ in range(3)]
    service.settle(instances)
    service.registry.kill()

    def without(instance):
        return [other for other in instances if other is not instance]

    for instance in instances:
        instance.kill()
        service.settle(without(instance))
        (ctx.dir / f"{instance.name}.log").write_text("")
        instance.start()
        service.settle(instances)
    for number, instance in enumerate(instances, 1):
        hosts.unplug(number)
        service.settle(without(instance))
        expect_equal(leaders([instance]), [], "the leaders beside the new one")
        eventually(lambda i=instance: last(i, "instances").endswith("(stale)"), 10, "the view says that it is stale")
        hosts.plug_in(number)
        leader = service.settle(instances)
    stop(leader)
    service.settle(without(leader))
    expect(len(set(service.tokens)) >= 5, f"too few elections: {service.tokens}")
    print(f"faults: passed, with the tokens {sorted(set(service.tokens[1:]))}")


def scale_and_replace(ctx, program, most, replacements, kills):
    """The oldest instance always goes first, as in a scaling group. With `kills`, every second replacement uses SIGKILL."""
    service, instances = Service(ctx, program), []

    def add(count):
        instances.extend(service.start() for _ in range(count))
        service.settle(instances)

    add(3)
    add(most - 3)
    while len(instances) > 3:
        stop(instances.pop(0))
    service.settle(instances)
    for number in range(replacements):
        if kills and number % 2 == 0:
            instances.pop(0).kill()
            healed = time.monotonic() + HEALING_SECONDS
            add(1)
            time.sleep(max(0, healed - time.monotonic()))
        else:
            add(1)
            stop(instances.pop(0))
        service.settle(instances)
    print(f"scaling: passed, from 3 to {most} instances and back, and {replacements} replacements")


def recover_and_move(ctx, program):
    """All instances have the same settings, and no code for either event. None of them ends by itself."""
    service = Service(ctx, program)
    hosts, instances = service.hosts, [service.start(finds_address=True) for _ in range(3)]
    service.settle(instances)

    def status(address, method, body=None):
        with contextlib.suppress(OSError):
            return request(method, f"http://{address}:8080/settings/kept", body=body).status
        return None

    eventually(lambda: status(instances[0].name, "PUT", b"1") == 200, 30, "a write")
    # A member that gives way must have applied what it needs to believe the survivor.
    eventually(lambda: all(status(instance.name, "GET") == 200 for instance in instances), 30, "all have the write")
    survivor, *lost = instances
    for instance in lost:
        instance.kill()
        (ctx.dir / f"{instance.name}.log").write_text("")
    eventually(lambda: recover(ctx, ctx.dir / survivor.name), 60, "the recovery", 0.5)
    service.settle([survivor])
    for instance in lost:
        instance.start()
    service.settle(instances)

    moved = {number: hosts.address(100 + number) for number in (1, 2, 3)}
    for number, address in moved.items():
        hosts.ip("-n", hosts.names[number - 1], "addr", "flush", "dev", "eth0")
        hosts.ip("-n", hosts.names[number - 1], "addr", "add", f"{address}/24", "dev", "eth0")

    def lists_new_addresses():
        listed = ctx.run(*hosts.prefix(1), ctx.programs["quorate"], "ctl", "member", "list").stdout
        return all(f"http://{address}:7001" in listed for address in moved.values())

    eventually(lists_new_addresses, 120, "the members have their new addresses", 0.5)
    for address in moved.values():
        eventually(lambda address=address: status(address, "GET") == 200, 60, f"a read through {address}")
    service.settle(instances)
    print(f"recovery and new addresses: passed, with the tokens {sorted(set(service.tokens[1:]))}")


def meet_certificates(ctx, program):
    """A daemon, which has the feature, forms one cluster with two instances. An instance refuses `https://`."""
    service = Service(ctx, program)
    token, secret = service.settings["DISCOVERY"], service.settings["SECRET_FILE"]
    daemon = (ctx.programs["quorate"], "-data-dir", ctx.dir / "daemon", "-peer-addr", "auto", "-discovery", token)
    start(ctx, "daemon", *service.hosts.prefix(service.hosts.add()), *daemon, "-cluster-secret-file", secret)
    instances = [service.start() for _ in range(2)]
    service.settle(instances)
    # The other instance needs the daemon to see the end of this registration.
    instances.pop().kill()
    service.settle(instances)

    service.settings["DISCOVERY"] = token.replace("http://", "https://")
    refused = service.start()
    expect_equal(refused.wait_for_exit(30), 1, "the exit code with an https:// URL")
    expect("needs the feature `certificates`" in refused.output(), "the error names the feature")
    print("certificates: passed")


def run_scenario(scenario, quorate, *arguments):
    ctx = Context({"quorate": quorate}, "quorate")
    try:
        scenario(ctx, *arguments)
    except Exception:
        print(ctx.evidence())
        raise
    finally:
        ctx.close()


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("quorate", type=os.path.abspath, help="the server, as the discovery service")
    parser.add_argument("service", type=os.path.abspath, help="the example")
    parser.add_argument("--long", action="store_true", help="10 instances and 20 replacements, half by SIGKILL; takes 8 minutes")
    arguments = parser.parse_args()
    sizes = (10, 20, True) if arguments.long else (5, 3, False)
    run_scenario(fail_in_turn, arguments.quorate, arguments.service)
    run_scenario(recover_and_move, arguments.quorate, arguments.service)
    run_scenario(meet_certificates, arguments.quorate, arguments.service)
    run_scenario(scale_and_replace, arguments.quorate, arguments.service, *sizes)


if __name__ == "__main__":
    main()
