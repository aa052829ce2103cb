"""The tutorial and the Compose file."""

import json
import os
import pathlib
import re

from checking import check, expect, expect_equal

DEPLOY = pathlib.Path(__file__).resolve().parents[2] / "deploy"
# A person is slower than the members. This waits until `quorate status` prints the last line that the page shows.
PATIENCE = """for _ in $(seq 100); do quorate status 2> /dev/null | tail -1 | grep -qF '{}' && break; sleep 0.2; done\n"""


@check("tutorial")
def tutorial(ctx):
    steps = re.findall(r"^    \$ (.+)\n((?:    [^$].*\n)*)", (DEPLOY / "start.md").read_text(), re.MULTILINE)
    expect(len(steps) > 20, "the tutorial has its commands")
    script = f"ip link set lo up\ncd {ctx.dir}\n"
    for at, (command, shown) in enumerate(steps):
        if command == "quorate status":
            script += PATIENCE.format(shown.splitlines()[-1].strip())
        script += f"{{ {command}\n}} > {at}.out\n"
    path = f"{os.path.dirname(ctx.programs['quorate'])}:{os.environ['PATH']}"
    done = ctx.run("unshare", "--net", "--pid", "--mount-proc", "--kill-child", "bash", "-c", script, env={"PATH": path}, timeout=100)
    for at, (command, shown) in enumerate(steps):
        printed = (ctx.dir / f"{at}.out").read_text().strip()
        pattern = re.escape(re.sub(r"(?m)^    ", "", shown).strip()).replace(re.escape("..."), ".+")
        expect(re.fullmatch(pattern, printed, re.DOTALL), f"{command} prints {printed!r}: {done.stderr}")


@check("compose-file")
def compose_file(ctx):
    """Compose accepts the file, and a member accepts the settings of each service."""
    done = ctx.run("docker-compose", "--file", DEPLOY / "compose.yaml", "config", "--format", "json")
    expect_equal((done.returncode, done.stderr), (0, ""), "the result of docker-compose")
    services = json.loads(done.stdout)["services"]
    expect_equal(list(services), ["n1", "n2", "n3"], "the services")
    image = "quorate:" + ctx.run(ctx.programs["quorate"], "version").stdout.split()[1]
    expect(f"image: {image}\n" in (DEPLOY / "statefulset.yaml").read_text(), "the StatefulSet has another version")
    for service in services.values():
        flags = [*service["command"], "-strict-config", "-data-dir", ctx.dir / "data"]
        done = ctx.run(ctx.programs["quorate"], "config", *flags, env=service["environment"])
        expect_equal((done.returncode, service["image"]), (0, image), f"the settings and the image: {done.stderr}")
