"""Runs the commands of the README. `.ci/run` runs those for cargo, and `tests/run guest` its Rust example."""

import os
import pathlib
import re
import textwrap

from support.checking import BRIDGE, check, eventually, expect, expect_equal
from support.hosts import Hosts
from support.operating import PATIENCE, shell_settings
from support.programs import start

README = (pathlib.Path(__file__).resolve().parents[3] / "README.md").read_text()

# In a network namespace of its own, the default ports are free. The end of the shell ends all its processes.
START = """
ip link set lo up
cd "$1"
quorate > member.log 2>&1 &
until curl --silent --fail --output /dev/null http://127.0.0.1:4001/health; do sleep 0.1; done
"""
# A person needs longer to type a look-up than the commands in the background need to start.
AWAIT_ANSWER = "for _ in $(seq 200); do {} | grep --quiet '^[0-9]' && break; sleep 0.1; done\n"


@check("readme")
def readme(ctx):
    examples = re.findall(r"^    \$ (.+)\n((?:    [^$].*\n)*)", README, re.MULTILINE)
    expect(len(examples) >= 2, "the README has an example for each API")
    script = START
    for at, (command, _) in enumerate(examples):
        if command.startswith("dig "):
            script += AWAIT_ANSWER.format(command)
        script += f"{{ {command}\n}} > {at}.out\n"
    path = f"{os.path.dirname(ctx.programs['quorate'])}:{os.environ['PATH']}"
    done = ctx.run("unshare", "--net", "--pid", "--kill-child", "bash", "-ec", script, "readme", ctx.dir, env={"PATH": path}, timeout=60)
    expect_equal(done.returncode, 0, f"exit code: {done.stderr}")
    for at, (command, shown) in enumerate(examples):
        printed = (ctx.dir / f"{at}.out").read_text()
        pattern = re.escape(re.sub(r"(?m)^    ", "", shown)).replace(re.escape("..."), '[^"]+')
        expect(re.fullmatch(pattern, printed), f"{command} prints {printed!r}")


@check("readme-forms-a-cluster", timeout=200, needs=[BRIDGE])
def cluster(ctx):
    """Three hosts with their own names and directories, and a fourth one for the token."""
    section = README.partition("## Form a cluster")[2].partition("\n## ")[0].replace("10.0.0.9", Hosts.address(4))
    prepare, daemon, announce, look_up = map(textwrap.dedent, re.findall(r"(?:^    .+\n)+", section, re.MULTILINE))
    hosts = Hosts(ctx, 4)

    def shell(number, commands):
        (ctx.dir / f"n{number}").mkdir(exist_ok=True)
        return [*hosts.prefix(number), "unshare", "--uts", "bash", "-ec", f"hostname n{number}; cd {ctx.dir}/n{number}\n{commands}"]

    def keep_running(name, number, commands):
        """The end of the shell ends its jobs."""
        argv = shell(number, f"{commands}\necho typed $?; wait")
        terminal = start(ctx, name, "unshare", "--pid", "--kill-child", *argv, env=shell_settings(ctx))
        eventually(lambda: "typed 0" in terminal.output(), PATIENCE, f"the commands of {name} have run")
        return terminal

    token = re.search(r"http://\S+/([0-9a-f]{32})", keep_running("service", 4, prepare).output())[1]
    copy = f"cp ../n4/secret .\n{daemon.replace('TOKEN', token)}"
    machines = [keep_running(f"daemon{number}", number, copy) for number in (1, 2, 3)]
    keep_running("announcer", 1, announce)
    eventually(lambda: ctx.run(*shell(3, look_up), env=shell_settings(ctx)).returncode == 0, PATIENCE, "a healthy cluster with the service")
    hosts.unplug(2)
    machines[1].kill()

    def shows_the_loss():
        printed = ctx.run(*shell(3, look_up), env=shell_settings(ctx), timeout=PATIENCE).stdout
        return printed.startswith("10.0.0.7:80\n") and re.search(r"Problem: .*n2", printed)

    eventually(shows_the_loss, PATIENCE, "the service and the missing member are shown")
    for typed, named in (("announce", "quorate v2 announce"), ("lock", "quorate ctl lock"), ("--help", "/new?size=3")):
        done = ctx.run(ctx.programs["quorate"], typed)
        expect(named in done.stdout + done.stderr, f"quorate {typed} does not name {named}")
