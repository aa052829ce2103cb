"""A full pipe delays no heartbeat and no lookup, but it loses no data."""

import os
import subprocess
from signal import SIGTERM

from support import gateway
from support.checking import check, eventually, expect, expect_equal
from support.cluster import free_port
from support.locking import PATIENCE, full_pipe


class Blocked:
    """A command whose stdout and stderr are one full pipe."""

    def __init__(self, ctx, member, tool, *arguments):
        self.reader, writer = full_pipe()
        argv = [ctx.programs["quorate"], tool, "--endpoints", member.url, *map(str, arguments)]
        self.process, self.text = subprocess.Popen(argv, stdin=subprocess.DEVNULL, stdout=writer, stderr=writer), ""
        ctx.cleanups.append(self.process.kill)
        os.set_blocking(self.reader, False)

    def wait_for(self, text, count=1):
        """Reads the pipe."""

        def has_it():
            try:
                self.text += os.read(self.reader, 1 << 20).decode().replace("\0", "")
            except BlockingIOError:
                return self.text.count(text) >= count
            return False

        eventually(has_it, PATIENCE, f"{self.process.args} prints {text!r}", 0.01)


@check("commands-with-a-blocked-output")
def blocked_output(ctx):
    [member] = ctx.static_cluster(1)
    ctx.put(member, "/services/web/1", "10.0.0.1:80")
    port, listed = free_port(), ctx.dir / "list"
    lease = ctx.run(ctx.programs["quorate"], "ctl", "--endpoints", member.url, "lease", "grant", "5").stdout.split()[1]
    ctx.run(ctx.programs["quorate"], "ctl", "--endpoints", member.url, "put", "--lease", lease, "/alive/lease", "v")
    lines = {
        "keepalived": f"ctl lease keep-alive {lease}",
        "/alive/v2 is registered": "v2 announce --ttl 5 /alive/v2 v",
        "/alive/v3 is registered": "ctl announce --ttl 5 /alive/v3 v",
        "chosen": "v2 elect --ttl 5 /alive/leader chosen",
        "/alive/v2-lock/": "v2 lock --ttl 5 /alive/v2-lock",
        "/alive/v3-lock/": "ctl lock --ttl 5 /alive/v3-lock",
        "answering for": f"dns --listen 127.0.0.1:{port}",
        "are current": f"follow /services/web -- dd status=none of={listed}",
    }
    commands = {text: Blocked(ctx, member, *line.split()) for text, line in lines.items()}

    def alive():
        found = gateway.call(member, "kv/range", {"key": gateway.b64("/alive/"), "range_end": gateway.b64("/alive0")})
        return {pair["key"]: pair["create_revision"] for pair in found.get("kvs", [])}

    keys = eventually(lambda: len(found := alive()) == 6 and found, PATIENCE, "all keys")
    ctx.put(member, "/hourglass", "v", ttl=7)
    ctx.put(member, "/services/web/1", "10.0.0.2:80")
    dig = ["dig", "@127.0.0.1", "-p", port, "+short", "+time=9", "web.quorate.internal"]
    eventually(lambda: ctx.run(*dig).stdout == "10.0.0.2\n", PATIENCE, "dns has the new address")
    eventually(lambda: listed.exists() and "10.0.0.2" in listed.read_text(), PATIENCE, "follow has the new address")

    # More than the 1 MiB that a log keeps.
    ctx.put(member, "/data", "first")
    watch = Blocked(ctx, member, "ctl", "watch", "--rev=1", "/data")
    for _ in range(4):
        ctx.put(member, "/data", "x" * 400_000 + "end")
    eventually(lambda: ctx.get(member, "/hourglass").status == 404, PATIENCE, "more than a TTL has passed")
    expect_equal(alive(), keys, "the keys of the commands")
    watch.wait_for("xend\n", 4)
    expect("first" in watch.text, "the watch has lost its first event")

    # A blocked output does not hide the end of a lease either.
    keeper = commands.pop("keepalived")
    gateway.call(member, "lease/revoke", {"ID": str(int(lease, 16))})
    expect_equal(keeper.process.wait(PATIENCE), 0, "the exit code of lease keep-alive")
    for text, command in commands.items():
        command.wait_for(text)
        command.process.send_signal(SIGTERM)
        expect_equal(command.process.wait(PATIENCE), 0, f"the exit code of {lines[text]}")
