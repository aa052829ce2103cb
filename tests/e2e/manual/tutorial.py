"""The tutorial, the page for clients, the examples for a bootstrap without a token and for the gateway, and the Compose file."""

import json
import os
import pathlib
import re
import sys

from support.checking import LIBRARIES, check, expect, expect_equal
from support.fleet import secret_file, wait_for
from support.manual import blocks, is_shown, listing, steps
from support.operating import PATIENCE, Client, shell_settings
from support.programs import start, write
from support.v3_clients import SOURCES

DEPLOY = pathlib.Path(__file__).resolve().parents[3] / "deploy"


def expect_session(ctx, text, timeout):
    """Runs the commands after `$` in one shell. Each must print the lines below it.

    The commands run once and without a pause, so the page itself must wait.
    """
    typed = steps(text)
    expect(len(typed) > 20, "the pages have their commands")
    script, patterns = f"ip link set lo up\ncd {ctx.dir}\n", []
    for at, (command, shown) in enumerate(typed):
        patterns.append(rf"(?s)\A\s*{re.escape(shown.strip()).replace(re.escape('...'), '.+')}\s*\Z".replace("\\\n", r"\n"))
        script += f"{{ {command}\n}} > {at}.out\n"
    path = f"{os.path.dirname(ctx.programs['quorate'])}:{os.environ['PATH']}"
    done = ctx.run("unshare", "--net", "--pid", "--mount-proc", "--kill-child", "bash", "-c", script, env={"PATH": path}, timeout=timeout)
    for at, (command, _) in enumerate(typed):
        printed = (ctx.dir / f"{at}.out").read_text()
        expect(re.match(patterns[at], printed), f"{command} prints {printed!r}: {done.stderr}")


@check("tutorial", timeout=300)
def tutorial(ctx):
    indented = re.findall(r"^    (.+\n)", (DEPLOY / "start.md").read_text(), re.MULTILINE)
    expect_session(ctx, "".join(indented), timeout=280)


@check("documented-keys")
def keys(ctx):
    """Types the commands of keys.md into one shell, and stops the watch when it has printed its event."""
    [member] = ctx.static_cluster(size=1)
    typed = steps("".join(re.findall(r"^    (.+\n)", (DEPLOY / "keys.md").read_text().partition("\n## Python\n")[0], re.MULTILINE)))
    expect(len(typed) > 10, "the page has its commands")
    script = f"cd {ctx.dir}\n"
    for at, (command, shown) in enumerate(typed):
        if " watch " in command:
            script += f"{command} > {at}.out &\nuntil grep --quiet --no-messages {shown.split()[-1]} {at}.out; do sleep 0.1; done; kill $!\n"
        else:
            script += f"{{ {command}\n}} > {at}.out\n"
    env = shell_settings(ctx) | {"ETCDCTL_ENDPOINTS": member.url}
    done = ctx.run("bash", "-ec", script.replace("http://127.0.0.1:4001", member.url), env=env, timeout=PATIENCE)
    expect_equal(done.returncode, 0, f"the exit code of the commands: {done.stderr}")
    for at, (command, shown) in enumerate(typed):
        printed = (ctx.dir / f"{at}.out").read_text()
        expect(is_shown(printed, shown), f"{command} prints {printed!r}")
    expect_equal(Client(member).values("/"), {"/config/color": "red", "/config/size": "10"}, "the keys at the end")


@check("documented-clients", timeout=300, needs=[LIBRARIES])
def clients(ctx):
    """The programs of keys.md register their services, and Patroni reads its cluster with the page's settings."""
    [member] = ctx.static_cluster(size=1)
    client = Client(member)

    def save(name, heading, language):
        return write(ctx, name, listing(heading, language).replace("4001", str(member.client_port)))

    built = ctx.run("go", "build", "-C", SOURCES / "go", "-ldflags=-s", "-o", ctx.dir / "register", save("main.go", "Go", "go"), timeout=200)
    expect_equal(built.returncode, 0, f"the exit code of go build: {built.stderr}")
    start(ctx, "go", ctx.dir / "register")
    python = start(ctx, "python", sys.executable, "-u", save("register.py", "Python", "python"))
    wait_for(lambda: "['10.0.0.7:80', '10.0.0.8:80']" in python.output(), "Python finds both instances")

    member.stop(PATIENCE)
    wait_for(lambda: "retrying" in python.output(), "Python notices that the daemon is down")
    ctx.wait_healthy([member.start()], PATIENCE)
    lease = client.pairs("/services/web/1")["/services/web/1"]["lease"]
    client.v3("lease/revoke", ID=lease)
    wait_for(lambda: client.values("/services/web/1"), "Python registers again after its lease has ended")

    client.put("/service/db/members/pg1", json.dumps({"conn_url": "postgres://10.0.0.1:5432/postgres", "state": "running"}))
    listed = ctx.run(pathlib.Path(sys.executable).with_name("patronictl"), "-c", save("patroni.yml", "Patroni", "yaml"), "list", "db", timeout=PATIENCE)
    expect("pg1" in listed.stdout, f"patronictl prints {listed.stdout!r} {listed.stderr!r}")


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
