"""The commands in `quorate --help` run as they are shown."""

import re

from support.checking import check, eventually, expect, expect_equal
from support.cluster import free_port
from support.operating import PATIENCE, quorate
from support.programs import start

# What a command prints, by its first words.
PRINTS = {"ctl get": "value", "ctl lock": "ran", "ctl member": "started", "services": "web", "changes": "/services/web/1"}
# The same for the commands that keep running. `announce` prints nothing, but `follow` shows its key.
LASTING = {"v2 announce": "", "follow": "10.0.0.7:80", "dns": "are current", "archive": "saved a base"}
# These need another situation than a working cluster, and have their own checks.
ELSEWHERE = {"demo", "recover", "reset-password", "restore", "undo", "import", "swap"}


@check("help-runs-as-shown")
def runs_as_shown(ctx):
    member = ctx.member("single", *ctx.urls()).start()
    ctx.wait_healthy([member])
    env = {"ETCDCTL_ENDPOINTS": member.url, "QUORATE_DNS_LISTEN": f"127.0.0.1:{free_port()}"}
    text = quorate(ctx, "--help")
    groups = dict(re.findall(r"^([A-Z].*):\n((?:  quorate [a-z].*\n)+)", text, re.MULTILINE))
    for title, command in (("Services", "announce"), ("Keys and locks", "lock"), ("Cluster", "member")):
        expect(f" {command} " in groups.get(title, ""), f"the group {title} lacks {command}: {text}")

    for usage in re.findall(r"^  quorate (.+?)  ", "".join(groups.values()), re.MULTILINE):
        name = " ".join(usage.split()[: 2 if usage.startswith(("ctl", "v2")) else 1])
        words = {"KEY": ["key"], "VALUE": ["value"], "NAME": ["lock"], "CMD": ["echo", "ran"], "PREFIX": ["/services/web"], "SHELL": ["bash"]}
        words |= {"FILE": [ctx.dir / "backup.gz"], "DIR": [ctx.dir / name], "URL": [member.url]}
        words |= {"v2 announce": {"KEY": ["/services/web/1"], "VALUE": ["10.0.0.7:80"]}, "follow": {"CMD": ["cat"]}}.get(name, {})
        # Leaves out what is optional, and takes the first of several choices.
        shown = re.sub(r"\[.*?\]|\|\S+", "", usage).split()
        argv = [ctx.programs["quorate"], *(word for part in shown for word in words.get(part, [part]))]
        if name in LASTING:
            tool = start(ctx, name.replace(" ", "-"), *argv, env=env)
            eventually(lambda t=tool, n=name: LASTING[n] in t.output(), PATIENCE, f"quorate {usage} prints {LASTING[name]!r}")
            if name == "v2 announce":
                eventually(lambda: ctx.http("GET", member.key("/services/web/1")).status == 200, PATIENCE, "the service is registered")
        elif name in ELSEWHERE:
            described = quorate(ctx, "help", name)
            expect(all(part in described for part in shown if part.startswith("--")), f"quorate {name} lacks a flag of {usage}")
        else:
            done = ctx.run(*argv, env=env | ({"ETCD_DATA_DIR": str(ctx.dir / "new")} if name == "config" else {}), timeout=PATIENCE)
            expect_equal(done.returncode, 0, f"the exit code of quorate {usage} ({done.stderr})")
            expect(PRINTS.get(name, "") in done.stdout, f"quorate {usage} prints {done.stdout!r}")
