"""The tutorial, the examples for a bootstrap without a token and for the gateway, and the Compose file."""

import json
import os
import pathlib
import re

from support.checking import check, expect, expect_equal
from support.fleet import secret_file
from support.manual import blocks

DEPLOY = pathlib.Path(__file__).resolve().parents[3] / "deploy"


def expect_session(ctx, text, timeout):
    """Runs the commands after `$` in one shell. Each must print the lines below it.

    The commands run once and without a pause, so the page itself must wait.
    """
    steps = re.findall(r"^\$ (.+)\n((?:[^$\n].*\n)*)", text, re.MULTILINE)
    expect(len(steps) > 20, "the pages have their commands")
    script, patterns = f"ip link set lo up\ncd {ctx.dir}\n", []
    for at, (command, shown) in enumerate(steps):
        patterns.append(rf"(?s)\A\s*{re.escape(shown.strip()).replace(re.escape('...'), '.+')}\s*\Z".replace("\\\n", r"\n"))
        script += f"{{ {command}\n}} > {at}.out\n"
    path = f"{os.path.dirname(ctx.programs['quorate'])}:{os.environ['PATH']}"
    done = ctx.run("unshare", "--net", "--pid", "--mount-proc", "--kill-child", "bash", "-c", script, env={"PATH": path}, timeout=timeout)
    for at, (command, _) in enumerate(steps):
        printed = (ctx.dir / f"{at}.out").read_text()
        expect(re.match(patterns[at], printed), f"{command} prints {printed!r}: {done.stderr}")


@check("tutorial", timeout=300)
def tutorial(ctx):
    indented = re.findall(r"^    (.+\n)", (DEPLOY / "start.md").read_text(), re.MULTILINE)
    expect_session(ctx, "".join(indented), timeout=280)


@check("tutorial-without-a-token")
def without_a_token(ctx):
    """A member accepts the flags of the other ways to form a cluster."""
    for block in blocks("Bootstrap a cluster"):
        script = f"ip link set lo up; ip address add 10.0.0.1/32 dev lo; cd {ctx.dir}; {ctx.programs['quorate']} config"
        done = ctx.run("unshare", "--net", "bash", "-c", script + block.removeprefix("quorate"))
        expect_equal(done.returncode, 0, f"the exit code of {block}: {done.stderr}")


@check("tutorial-of-the-gateway")
def of_the_gateway(ctx):
    [member] = ctx.static_cluster(size=1)
    ctx.put(member, "/services/web", "up")
    [command] = blocks("Services")
    done = ctx.run("bash", "-c", command.replace("http://127.0.0.1:4001", member.url))
    expect_equal([pair["value"] for pair in json.loads(done.stdout)["kvs"]], ["dXA="], "the values in base64")


@check("compose-file")
def compose_file(ctx):
    """Compose accepts the file, and a member accepts the settings of each service."""
    done = ctx.run("docker-compose", "--file", DEPLOY / "containers/compose.yaml", "config", "--format", "json")
    expect_equal((done.returncode, done.stderr), (0, ""), "the result of docker-compose")
    services = json.loads(done.stdout)["services"]
    expect_equal(list(services), ["n1", "n2", "n3"], "the services")
    image = "quorate:" + ctx.run(ctx.programs["quorate"], "version").stdout.split()[1]
    expect(f"image: {image}\n" in (DEPLOY / "containers/statefulset.yaml").read_text(), "the StatefulSet has another version")
    for service in services.values():
        flags = [*service["command"], "-data-dir", ctx.dir / "data"]
        # With `on-failure`, a container stays down after a restart of Docker.
        expect_equal(service["restart"], "unless-stopped", "the policy for restarts")
        [secret] = service["secrets"]
        expect_equal(service["environment"]["ETCD_CLUSTER_SECRET_FILE"], f"/run/secrets/{secret['source']}", "the file of the secret")
        env = service["environment"] | {"ETCD_CLUSTER_SECRET_FILE": secret_file(ctx)}
        done = ctx.run(ctx.programs["quorate"], "config", *flags, env=env)
        expect_equal((done.returncode, service["image"]), (0, image), f"the settings and the image: {done.stderr}")
        # Other containers must reach the client port.
        warnings = done.stderr.splitlines()
        expect(len(warnings) == 1 and "every host can connect" in warnings[0], f"the warnings: {warnings}")
