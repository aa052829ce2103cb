"""The tutorial, the examples for a cluster from a token, and the Compose file."""

import json
import os
import pathlib
import re

from checking import check, expect, expect_equal
from fleet import secret_file
from manual import blocks

DEPLOY = pathlib.Path(__file__).resolve().parents[2] / "deploy"
# A person is slower than the members. So these commands are repeated until they print what the page shows.
PATIENT = ("quorate status", "curl --silent $url")
REPEAT = "for _ in $(seq 300); do {{ {0}\n}} > {1}.out; grep --quiet --null-data --perl-regexp \"$(cat {1}.pattern)\" {1}.out && break; sleep 0.2; done\n"
# A person also needs longer to type the next command than a member needs to open its ports.
AWAIT_PORT = "until curl --silent --output /dev/null http://{}/version; do sleep 0.1; done\n"


def expect_session(ctx, text, timeout, is_pasted=False):
    """Runs the commands after `$` in one shell, which has the addresses 10.0.0.x. Each must print the lines below it.

    Pasted commands run once and without a pause, so the page itself must wait.
    """
    steps = re.findall(r"^\$ (.+)\n((?:[^$\n].*\n)*)", text, re.MULTILINE)
    expect(len(steps) > 20, "the pages have their commands")
    script, patterns = f"ip link set lo up\nip address add 10.0.0.0/24 dev lo\ncd {ctx.dir}\n", []
    for at, (command, shown) in enumerate(steps):
        patterns.append(rf"(?s)\A\s*{re.escape(shown.strip()).replace(re.escape('...'), '.+')}\s*\Z".replace("\\\n", r"\n"))
        (ctx.dir / f"{at}.pattern").write_text(patterns[-1])
        is_repeated = command.startswith(PATIENT) and not is_pasted
        script += REPEAT.format(command, at) if is_repeated else f"{{ {command}\n}} > {at}.out\n"
        if not is_pasted and (started := re.fullmatch(r"quorate -name .* -addr (\S+) .*&(?: \w+=\$!)?", command)):
            script += AWAIT_PORT.format(started[1])
    path = f"{os.path.dirname(ctx.programs['quorate'])}:{os.environ['PATH']}"
    done = ctx.run("unshare", "--net", "--pid", "--mount-proc", "--kill-child", "bash", "-c", script, env={"PATH": path}, timeout=timeout)
    for at, (command, _) in enumerate(steps):
        printed = (ctx.dir / f"{at}.out").read_text()
        expect(re.match(patterns[at], printed), f"{command} prints {printed!r}: {done.stderr}")


@check("tutorial", timeout=300)
def tutorial(ctx):
    indented = re.findall(r"^    (.+\n)", (DEPLOY / "start.md").read_text(), re.MULTILINE)
    expect_session(ctx, "".join(indented), timeout=280, is_pasted=True)


@check("tutorial-for-a-token", timeout=300)
def with_a_token(ctx):
    session = blocks("Form a cluster from a token") + blocks("Lose a machine") + blocks("Restore the fleet from a backup")
    expect_session(ctx, "".join(session), timeout=280)


@check("tutorial-without-a-token")
def without_a_token(ctx):
    """A member accepts the flags of the other ways to form a cluster."""
    for block in blocks("How the members find each other"):
        script = f"ip link set lo up; ip address add 10.0.0.1/32 dev lo; cd {ctx.dir}; {ctx.programs['quorate']} config"
        done = ctx.run("unshare", "--net", "bash", "-c", script + block.removeprefix("quorate"))
        expect_equal(done.returncode, 0, f"the exit code of {block}: {done.stderr}")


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
