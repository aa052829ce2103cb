"""All connections of a command use its settings, and the command reports only what a member has said."""

import re
import time

from support.checking import check, eventually, expect, expect_equal, expect_unless_busy, retry
from support.cluster import connect, free_port
from support.programs import start

PATIENCE = 60
PASSWORD = "correct_horse"


@check("connections-hide-passwords")
def hide_passwords(ctx):
    """The user in a URL logs in, but no message shows its password."""
    dead = f"http://root:{PASSWORD}@127.0.0.1:{free_port()}"
    lines = [
        f"archive {ctx.dir}/archive",
        f"backup --out {ctx.dir}/backup",
        "ctl get k --command-timeout 200ms",
        "ctl endpoint health --command-timeout 200ms",
        "ctl upgrade status",
        "health",
        f"import --from {dead} --to {dead}",
        "status",
        "v2 --debug get k",
        "v2 cluster-health",
        f"v2 --endpoints {dead}x get k",
        f"ctl --endpoints {dead}x get k",
    ]
    env = {"ETCDCTL_ENDPOINTS": dead}
    tools = [start(ctx, f"tool{number}", ctx.programs["quorate"], *line.split(), env=env) for number, line in enumerate(lines)]
    for line, tool in zip(lines, tools, strict=True):
        eventually(lambda tool=tool: "127.0.0.1" in tool.output(), PATIENCE, f"{line} names the endpoint")
        if not line.startswith("archive"):
            tool.wait_for_exit(PATIENCE)
        expect(PASSWORD not in tool.output(), f"{line} prints {tool.output()!r}")

    (member,) = ctx.static_cluster(1)
    for line in (f"user add root:{PASSWORD}", "auth enable"):
        expect_equal(ctx.run(ctx.programs["quorate"], "ctl", "--endpoints", member.url, *line.split()).returncode, 0, line)
    # The member announces another name.
    url = f"http://root:{PASSWORD}@localhost:{member.client_port}"
    for line in (f"backup --out {ctx.dir}/backup", "limit", "v2 set /k v", "ctl upgrade status"):
        done = ctx.run(ctx.programs["quorate"], *line.split(), env={"ETCDCTL_ENDPOINTS": url})
        expect(done.returncode == 0 and PASSWORD not in done.stdout + done.stderr, f"{line}: {done.stdout} {done.stderr}")


@check("connections-use-the-certificates", modes=("tls",))
def use_the_certificates(ctx):
    """The way back to an etcd, and `ctl upgrade`, each have a client of their own."""
    (member,) = ctx.static_cluster(1)
    etcd = ctx.etcd("m2").start()
    ctx.wait_healthy([etcd])
    ctx.put(member, "/k", "v")
    done = ctx.run(ctx.programs["quorate"], "import", "--from", member.url, "--to", etcd.url)
    expect_equal(done.returncode, 0, f"the exit code of the import, which says {done.stderr!r}")
    expect_equal(ctx.get(etcd, "/k").node["value"], "v", "the copy")

    files = ctx.certificates
    unverified = ["--insecure-skip-tls-verify", "--cert", files.cert, "--key", files.key, "--endpoints", member.url]
    tool = start(ctx, "upgrade", ctx.programs["quorate"], "ctl", *unverified, "upgrade", "status")
    expect_equal(tool.wait_for_exit(PATIENCE), 0, "the exit code of upgrade status")


@check("connections-beyond-the-limit", modes=("plain", "tls"))
def beyond_the_limit(ctx):
    """A program on the same machine has leaked its watches. Each tool names the cause."""
    (member,) = ctx.static_cluster(1, extra=("-max-connections-per-address", 4))

    def leak():
        watch = connect(member, PATIENCE)
        ctx.cleanups.append(watch.close)
        watch.request("GET", "/v2/keys/k?wait=true")
        watch.response = watch.getresponse()
        return watch.response.status == 200

    for _ in range(4):
        eventually(leak, PATIENCE, "a watch")
    for line in ("v2 set /k v", "v2 get /k", "ctl put /k v --command-timeout 3s", "status", "health"):
        tool, *arguments = line.split()
        done = ctx.run(ctx.programs["quorate"], tool, "--endpoints", member.url, *arguments)
        output = done.stdout + done.stderr
        expect(done.returncode != 0 and "the member has too many connections" in output and "certificate" not in output, f"{line}: {done}")


def expect_timeouts(ctx, lines):
    """Each command has a timeout of 300 ms, and a frozen member. The defaults for a whole command are 5 s or more."""
    frozen, healthy = (ctx.member(name, *ctx.urls()).start() for name in ("frozen", "healthy"))
    ctx.wait_healthy([frozen, healthy])
    frozen.pause()

    def expect_timeout(line):
        began = time.monotonic()
        arguments = line.format(frozen=frozen.url, healthy=healthy.url, dir=ctx.dir).split()
        done = ctx.run(ctx.programs["quorate"], *arguments, timeout=PATIENCE)
        took, output = time.monotonic() - began, done.stdout + done.stderr
        expect(done.returncode != 0 and re.search("deadline exceeded|timeout|no answer", output), f"{line}: {done}")
        expect_unless_busy(took < 4, f"{line} has taken {took:.1f} s")

    for line in lines:
        retry(lambda _, line=line: expect_timeout(line))


@check("connections-use-the-timeouts")
def use_the_timeouts(ctx):
    """These commands have further clients, or calls that may otherwise take any time."""
    ctl = ("upgrade status", "defrag", "snapshot save {dir}/keys.db", "lease keep-alive 1", "lock /lock", "make-mirror {healthy}")
    lines = [f"ctl --command-timeout 300ms --endpoints {{frozen}} {command}" for command in ctl]
    lines += [f"v2 --total-timeout 300ms --timeout 20s --endpoints {{frozen}} {command}" for command in ("cluster-health", "top")]
    lines += ["ctl --command-timeout 300ms --endpoints {healthy} make-mirror {frozen}", "status --timeout 300ms --endpoints {frozen}"]
    expect_timeouts(ctx, lines)


@check("connections-of-a-backup-use-the-timeouts")
def backup_uses_the_timeouts(ctx):
    """A backup may take long, but the wait for its beginning has the limit that the user gives."""
    expect_timeouts(ctx, ["v2 --total-timeout 300ms --timeout 300ms --endpoints {frozen} backup --backup-dir {dir}/backup"])
