"""Types the terminal sessions of the manual, and compares what they print with the pages."""

import re
import time

from support import programs
from support.checking import check, eventually, expect, expect_equal
from support.disks import HANGS, faulty_cluster
from support.manual import blocks, is_shown, steps
from support.operating import PATIENCE, Client, answer_on_terminal, endpoints, put_op, quorate, shell_settings, timestamp
from support.steady_load import writing


def session(heading):
    """The steps of all blocks of a section."""
    return steps("\n".join(blocks(heading)))


class Terminal:
    """A shell for a cluster. The manual calls its members n1 to n3, and gives them the addresses 10.0.0.1 to 10.0.0.3. It runs on n1."""

    def __init__(self, ctx, members):
        self.ctx, self.members = ctx, members
        self.env = shell_settings(ctx) | {"ETCDCTL_ENDPOINTS": ",".join(member.url for member in members)}

    def argv(self, command):
        command = command.replace("http://127.0.0.1:4001", self.members[0].url)
        return ["bash", "-c", f"cd {self.ctx.dir}; exec 2>&1; {command}"]

    def as_in_manual(self, printed):
        for number, member in enumerate(self.members, 1):
            printed = printed.replace(f"{member.host}:{member.peer_port}", f"10.0.0.{number}:7001")
            printed = re.sub(rf"\b{member.name}\b", f"n{number}", printed.replace(member.address, f"10.0.0.{number}:4001"))
        return printed.replace(str(self.ctx.dir), "/tmp")

    def type(self, step, code=0, replacing=None):
        """Runs a command once, and answers its question. `replacing` maps its words to those that fit this cluster."""
        command, shown = step
        argv = self.argv(" ".join(str((replacing or {}).get(word, word)) for word in command.split(" ")))
        if "\nyes\n" in shown:
            exit_code, printed = answer_on_terminal(self.ctx, argv, "yes\n", env=self.env)
        else:
            done = self.ctx.run(*argv, env=self.env, timeout=PATIENCE)
            exit_code, printed = done.returncode, done.stdout
        expect(is_shown(self.as_in_manual(printed), shown), f"{command} prints:\n{self.as_in_manual(printed)}")
        expect_equal(exit_code, code, f"exit code of {command}")

    def wait_for(self, step, prepare=lambda: None):
        """Repeats a command until it prints what the page shows."""
        (command, shown), deadline = step, time.monotonic() + PATIENCE
        while True:
            prepare()
            printed = self.as_in_manual(self.ctx.run(*self.argv(command), env=self.env, timeout=PATIENCE).stdout)
            if is_shown(printed, shown):
                return
            expect(time.monotonic() < deadline, f"{command} prints:\n{printed}")
            time.sleep(0.3)


@check("documented-failures", timeout=300)
def failures(ctx):
    members, disks = faulty_cluster(ctx)
    n1, n2, n3 = members
    terminal = Terminal(ctx, members)

    n1_id = ctx.http("GET", f"{n1.url}/v2/stats/self").json["id"]

    def let_n1_lead():
        if not n1.leads():
            ctx.run(ctx.programs["quorate"], "ctl", *endpoints([n1, n2]), "move-leader", n1_id)

    n3.kill()
    [status] = session("A member that is down")
    terminal.wait_for(status, prepare=let_n1_lead)
    ctx.wait_healthy([n3.start()], PATIENCE)

    [metric, status] = session("A slow or hanging disk")
    disks[n1.name].delay("sync", HANGS)
    with writing(n2):
        terminal.wait_for(metric)
        terminal.wait_for(status)
        disks[n1.name].heal()
        ctx.wait_healthy(members, PATIENCE)


@check("documented-limits")
def limits(ctx):
    terminal = Terminal(ctx, ctx.static_cluster(1))
    [fits, too_large] = session("The size of a request")
    terminal.type(fits)
    terminal.type(too_large, code=1)
    [connections] = session("Connections")
    terminal.wait_for(connections)


@check("documented-sizing")
def sizing(ctx):
    """The rule for the size of the keys, also for those with many directories."""
    [member] = ctx.static_cluster(1)
    client = Client(member)
    keys = ["/skydns/arpa/ip6/" + "/".join(f"{number * 0x9E3779B97F4A7C15 % 2**64:016x}") for number in range(100)]
    directories = {key[:end] for key in keys for end in range(1, len(key)) if key[end] == "/"}
    keys.append("no/path")
    client.v3("kv/txn", success=[put_op(key, "value") for key in keys])
    by_the_rule = sum(len(key) + len("value") + 200 for key in keys) + sum(len(path) + 200 for path in directories)
    expect_equal(ctx.http("GET", f"{member.url}/v2/status").json["usedBytes"], by_the_rule, "the size of the keys")


@check("documented-mistakes", timeout=300)
def mistakes(ctx):
    """Each undo follows the same deletion. The check `packages` starts the unit of the archive."""
    members = ctx.static_cluster()
    terminal, client = Terminal(ctx, members), Client(members[0])
    keys = {"/app/color": "blue", "/app/size": "10"}

    def wait_for_archive():
        newest = f"(revision {client.revision()})"
        eventually(lambda: newest in quorate(ctx, "check", ctx.dir / "archive"), PATIENCE, f"the archive has {newest}", interval=0.3)

    expect_equal(client.revision(), 1, "the revision with which the page begins")
    [(follow, shown), verify] = session("Keep an archive")
    archiver = programs.start(ctx, "archive", *terminal.argv(f"exec {follow}"), env=terminal.env)
    eventually(lambda: any(is_shown(line, shown) for line in archiver.output().splitlines()), PATIENCE, "the first base")
    for key, value in keys.items():
        intact = client.put(key, value)
    quorate(ctx, "backup", "--out", ctx.dir / "keys.gz", *endpoints(members))
    moment = timestamp(time.time())
    # The cluster is younger than the duration on the page.
    points = {"10m": intact, "2030-05-01T14:30:00Z": moment}

    [to_a_point, plan, apply] = session("Undo")
    [from_backup, from_archive] = session("Undo from a backup")
    for example in (session("Find the mistake"), [to_a_point], [plan, apply], [from_backup], [from_archive]):
        client.delete("/app/")
        wait_for_archive()
        for step in example:
            terminal.type(step, replacing=points)
        expect_equal(client.values("/app/"), keys, f"the keys after {example[-1][0]}")

    wait_for_archive()
    terminal.type(verify)
    [restore] = session("Restore a point")
    terminal.type(restore, replacing=points)
    quorate(ctx, "backup", "--data-dir", ctx.dir / "n1", "--out", ctx.dir / "n1.gz")
    quorate(ctx, "check", "--json", ctx.dir / "n1.gz", says=list(keys))
