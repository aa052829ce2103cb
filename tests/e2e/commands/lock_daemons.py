"""The daemons that a job starts: `lock` leaves them running, and `elect` stays the leader while they run."""

import contextlib
import os
import pathlib
import shutil
import tempfile
import time
from signal import SIGKILL, SIGQUIT, SIGTERM

from support.checking import check, eventually, expect, expect_equal
from support.cluster import free_port, is_running
from support.locking import COMMANDS, LOCKS, LOST_EXIT_CODES, PATIENCE, Run, key_of, lock_line, locked
from support.programs import etcdctl_command, find, write

LEFT_RUNNING = "its daemons keep running without the lock"
WAITING = "waiting for the processes that it has started"
# Prints the process ID of a daemon.
DAEMON = "setsid sh -c 'echo $$; exec sleep 100' &"


def signal_at_end(ctx, pid_files, number):
    def send():
        for path in pid_files():
            with contextlib.suppress(OSError):
                os.kill(int(path.read_text().split()[0]), number)

    ctx.cleanups.append(send)


def kill_at_end(ctx, pids):
    ctx.cleanups.append(lambda: [os.kill(int(pid), SIGKILL) for pid in pids if is_running(pid)])


@check("lock-starts-a-server")
def starts_a_server(ctx):
    """As with etcd's tool, nginx runs after a rolling start, in which each step needs the lock."""
    [member] = ctx.static_cluster(1)
    edition = ctx.dir / "etcdctl"
    edition.symlink_to(ctx.programs["quorate"])
    lines = {command: lock_line(ctx, member, command, "/deploy") for command in LOCKS}
    lines["the edition"] = [edition, "--endpoints", member.url, "--command-timeout=20s", "lock", "/deploy", "--"]
    lines["etcd's tool"] = [*etcdctl_command(ctx, [member]), "lock", "/deploy", "--"]
    signal_at_end(ctx, lambda: ctx.dir.glob("nginx*.pid"), SIGTERM)
    ports = {name: free_port() for name in lines}
    paths = " ".join(f"{kind}_temp_path {kind};" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))

    for name, port in ports.items():
        server = f"server {{ listen 127.0.0.1:{port}; return 204; }}"
        config = write(ctx, f"{port}.conf", f"pid nginx{port}.pid; error_log stderr; events {{}} http {{ access_log off; {paths} {server} }}")
        run = Run(ctx, [*lines[name], find("nginx"), "-e", "stderr", "-p", ctx.dir, "-c", config])
        expect_equal(run.exit_code(), 0, run)
        expect(name == "etcd's tool" or f"{LEFT_RUNNING}: nginx (" in run.errors(), run)
    for name, port in ports.items():
        expect_equal(ctx.http("GET", f"http://127.0.0.1:{port}/").status, 204, f"the answer of the nginx of {name}")


@check("lock-cron-job-with-gpg")
def cron_job_with_gpg(ctx):
    """gpg starts an agent that never ends. The next run must still get the lock."""
    [member] = ctx.static_cluster(1)
    for command in LOCKS:
        # The path of the agent's socket must be short.
        home = tempfile.mkdtemp()
        ctx.cleanups += [lambda home=home: shutil.rmtree(home), lambda home=home: ctx.run("gpgconf", "--homedir", home, "--kill", "gpg-agent")]
        script = f"echo dump | gpg --homedir {home} --quiet --batch --symmetric --passphrase p > /dev/null && echo saved"
        for starts_agent in (True, False):
            run = locked(ctx, member, command, "/cron", "--wait=0", script=script)
            expect_equal((run.exit_code(), run.words(), f"{LEFT_RUNNING}: gpg-agent" in run.errors()), (0, ["saved"], starts_agent), run)


@check("lock-jobs-with-daemons")
def with_daemons(ctx):
    """What keeps a lock beside a daemon, and what a lost lock stops."""
    [member] = ctx.static_cluster(1)
    script = f"exec 3<&0; {DAEMON} read line <&3 &"
    background = [locked(ctx, member, command, key_of(command), script=script) for command in LOCKS]
    lost = {command: locked(ctx, member, command, "/lost" + key_of(command), "--ttl=600", script=script) for command in COMMANDS}
    awaited = locked(ctx, member, "ctl lock", "/awaited", "--wait-background=1h", script=DAEMON)
    worker = """setsid sh -c 'trap "sleep 2; echo clean; exit" TERM; echo $$; while :; do sleep 0.1; done' 2> /dev/null & wait"""
    stopped = locked(ctx, member, "ctl lock", "/stopped", script=worker)
    pids = {run: run.wait_for_words()[0] for run in (*background, *lost.values(), awaited, stopped)}
    kill_at_end(ctx, pids.values())

    stopped.signal_main(SIGTERM)
    expect_equal((stopped.exit_code(), stopped.words()[1:]), (143, ["clean"]), "a daemon that was told to stop")
    for run in (*background, *lost.values(), awaited):
        run.wait_for_error(WAITING)
    for command, run in zip(LOCKS, background, strict=True):
        expect_equal(locked(ctx, member, command, key_of(command), "--wait=0").exit_code(), 1, f"a rival of {run}")
        expect_equal((run.finish(), is_running(pids[run])), (0, True), run)
        expect(f"{LEFT_RUNNING}: sleep ({pids[run]})" in run.errors(), run)

    ctx.http("DELETE", member.key("/lost", recursive="true"))
    for command, run in lost.items():
        expect_equal((run.exit_code(), is_running(pids[run])), (LOST_EXIT_CODES[command], False), run)
    expect(awaited.process.poll() is None, awaited)
    os.kill(int(pids[awaited]), SIGTERM)
    expect_equal(awaited.exit_code(), 0, awaited)


@check("elect-with-pg-ctl-start")
def pg_ctl_start(ctx):
    """`pg_ctl start` ends at once, but the second database starts only when the first one has stopped."""
    [member] = ctx.static_cluster(1)
    home = pathlib.Path(tempfile.mkdtemp())
    ctx.cleanups.append(lambda: shutil.rmtree(home, ignore_errors=True))
    signal_at_end(ctx, lambda: home.glob("*/postmaster.pid"), SIGQUIT)
    shutil.chown(home, "postgres")
    programs = max(pathlib.Path("/usr/lib/postgresql").glob("*/bin"))
    as_postgres = ["setpriv", "--reuid=postgres", "--regid=postgres", "--clear-groups", "env", "--chdir", home]
    for line in ([programs / "initdb", "--no-sync", "first"], ["cp", "--archive", "first", "second"]):
        done = ctx.run(*as_postgres, *line, timeout=PATIENCE)
        expect_equal(done.returncode, 0, done)

    def campaign(name):
        start = [programs / "pg_ctl", "start", "-D", name, "-l", f"{name}.log", "-o", f"-k {home} -h '' -p {free_port()}"]
        return Run(ctx, [*lock_line(ctx, member, "v2 elect", "/primary"), *as_postgres, *start])

    def primaries():
        return [path.parent.name for path in home.glob("*/postmaster.pid")]

    first = campaign("first")
    first.wait_for_error(f"{WAITING}: postgres")
    second = campaign("second")
    second.wait_for_error("which is locked by candidate")
    time.sleep(2)
    expect_equal(primaries(), ["first"], "the databases that run")
    first.signal_main(SIGTERM)
    expect_equal(first.exit_code(), 0, first)
    eventually(lambda: primaries() == ["second"], PATIENCE, "only the second database runs")
    eventually(lambda: "started" in second.words(), PATIENCE, second)
    second.signal_main(SIGTERM)
    expect_equal((second.exit_code(), primaries()), (0, []), second)
