"""Three instances of the example service, which are killed and cut off in turn: guest.py QUORATE SERVICE"""

import re
import sys

from checking import eventually, expect, expect_equal
from cluster import Context
from hosts import Hosts
from programs import start


def last(instance, word):
    expect(instance.alive, f"{instance.name} has ended")
    return ["", *re.findall(rf"^{word}: (.*)\n", instance.output(), re.MULTILINE)][-1]


def leaders(instances):
    return [instance for instance in instances if last(instance, "role").startswith("leader")]


class Service:
    def __init__(self, ctx, program):
        self.hosts, self.tokens = Hosts(ctx, 3), [0]
        registry = ctx.member("registry", *ctx.urls(), host=self.hosts.bridge_address).start()
        ctx.wait_healthy([registry])
        token = ctx.run("curl", "--silent", "--fail", "--noproxy", "*", f"{registry.url}/new?size=3").stdout
        self.urls = {f"s{number}": f"http://{self.hosts.address(number)}:7001" for number in (1, 2, 3)}
        self.all = [
            start(ctx, name, "env", "--chdir", ctx.dir, "ip", "netns", "exec", host, program, name, url, token)
            for (name, url), host in zip(self.urls.items(), self.hosts.names, strict=True)
        ]
        self.settle(self.all)
        registry.kill()

    def settle(self, instances):
        """These instances see exactly each other, and one of them leads."""
        expected = " ".join(self.urls[instance.name] for instance in instances)

        def leader():
            found = leaders(instances)
            return len(found) == 1 and all(last(instance, "instances") == expected for instance in instances) and found[0]

        elected = eventually(leader, 60, f"{expected} agree")
        self.tokens.append(int(last(elected, "role").split()[-1]))
        expect(self.tokens[-1] >= self.tokens[-2], f"the tokens fall: {self.tokens}")
        return elected

    def without(self, instance):
        return [other for other in self.all if other is not instance]


def run(ctx, program):
    service = Service(ctx, program)
    for instance in service.all:
        instance.kill()
        service.settle(service.without(instance))
        (ctx.dir / f"{instance.name}.log").write_text("")
        instance.start()
        service.settle(service.all)
    for number, instance in enumerate(service.all, 1):
        service.hosts.unplug(number)
        service.settle(service.without(instance))
        expect_equal(leaders([instance]), [], "the leaders beside the new one")
        eventually(lambda i=instance: last(i, "instances").endswith("(stale)"), 10, "the view says that it is stale")
        service.hosts.plug_in(number)
        leader = service.settle(service.all)
    leader.stop()
    expect_equal(leader.process.returncode, 0, "the exit code after SIGTERM")
    service.settle(service.without(leader))
    expect(len(set(service.tokens)) >= 5, f"too few elections: {service.tokens}")
    print(f"passed, with the tokens {sorted(set(service.tokens[1:]))}")


if __name__ == "__main__":
    context = Context({"quorate": sys.argv[1]}, "quorate")
    try:
        run(context, sys.argv[2])
    except Exception:
        print(context.evidence())
        raise
    finally:
        context.close()
