"""Runs the commands of the README. `.ci/run` runs those for cargo, and `tests/run guest` its Rust example."""

import os
import pathlib
import re

from checking import check, expect, expect_equal

README = (pathlib.Path(__file__).resolve().parents[2] / "README.md").read_text()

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
