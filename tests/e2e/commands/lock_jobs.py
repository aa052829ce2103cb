"""A job behaves the same under each lock command and without a lock, and it stops when its lock is lost."""

import contextlib
import itertools
import os
import pathlib
import pty
import re
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from dataclasses import dataclass
from signal import SIGALRM, SIGCONT, SIGHUP, SIGINT, SIGKILL, SIGQUIT, SIGSTOP, SIGTERM, SIGUSR1, SIGUSR2, SIGWINCH

from support.checking import MOUNTS, check, eventually, expect, expect_equal, expect_unless_busy, retry
from support.cluster import is_running
from support.locking import COMMANDS, LOCKS, LOST_EXIT_CODES, PATIENCE, Run, full_pipe, key_of, lock_line, locked
from support.programs import etcdctl_command

# Longer than the tool delays a signal, in seconds. A repeated signal arrives within this time.
SETTLE = 0.6
NAMES = "HUP INT QUIT USR1 USR2 ALRM TERM WINCH"
TRAPS = f'for name in {NAMES}; do trap "echo $0-$name" $name; done'
# A Perl program that prints each signal until stdin is readable. It polls, because a signal that arrives just before a
# blocking read would be handled only after that read.
REPORT = (
    f'$| = 1; $SIG{{$_}} = sub {{ print "$ARGV[0]-$_[0]\\n" }} for qw({NAMES}); print "ready\\n"; '
    "vec($stdin, 0, 1) = 1; 1 until select($found = $stdin, undef, undef, 0.1) > 0"
)
# Prints "ready" only once its parent is waiting for it, because bash overlooks a signal that arrives just before that wait.
SLEEP = "sh -c 'until grep -q ^State:.S /proc/$PPID/status; do :; done; echo ready; exec sleep 100'"

REPORTER = ["perl", "-e", REPORT, "command"]
WITH_WORKER = ["sh", "-c", f"{TRAPS}; exec 3<&0; perl -e '{REPORT}' worker <&3 & until wait; do :; done", "command"]
CLEANS_UP = ["bash", "-c", f"trap 'sleep {SETTLE} && echo clean' EXIT; {SLEEP}"]
CLEANS_UP_LATER = ["sh", "-c", f"trap '(sleep {SETTLE} && echo clean) & exit 3' TERM; {SLEEP} & wait"]
STOPS_WORKER = ["sh", "-c", f"trap 'kill $!; sleep 0.1; exit 3' TERM; exec 3<&0; perl -e '{REPORT}' worker <&3 & wait"]
EXITS = ["perl", "-e", '$| = 1; print "ready\\n"; <STDIN>; exit 7']
# Becomes the leader of a process group, as `timeout` does.
OWN_GROUP = ["perl", "-e", "setpgrp; exec @ARGV"]


@dataclass
class Case:
    name: str
    job: list
    # The words after "ready", in any order.
    prints: str
    send: Callable = Run.signal_main
    signals: tuple = ()
    exit_code: int = 0
    # What starts the lock command, or the job itself.
    launcher: tuple = ()


EACH = (SIGHUP, SIGINT, SIGQUIT, SIGUSR1, SIGUSR2, SIGALRM, SIGTERM, SIGWINCH)
EACH_ONCE = " ".join(f"command-{number.name[3:]}" for number in EACH)
CASES = [
    Case("stdin and the exit code", ["sh", "-c", "echo ready; read line; echo $line; exit 7"], "input", exit_code=7),
    Case("bytes in an argument", ["echo", "ready", b"caf\xe9"], r"caf\xe9"),
    Case("open files", ["sh", "-c", "echo ready; ls /proc/$$/fd; true"], "0 1 2"),
    Case("each signal to the process", REPORTER, EACH_ONCE, Run.signal_main, EACH),
    Case("each signal to the group", REPORTER, EACH_ONCE, Run.signal_group, EACH),
    Case("each signal to the unit", REPORTER, EACH_ONCE, Run.signal_all, EACH),
    Case("pidof", REPORTER, "command-TERM", Run.signal_binary, (SIGTERM,)),
    Case("a reload", WITH_WORKER, "command-HUP command-USR1", Run.signal_main, (SIGHUP, SIGUSR1)),
    Case("a graceful stop", WITH_WORKER, "command-TERM", Run.signal_main, (SIGTERM,)),
    Case("a hangup", WITH_WORKER, "command-HUP worker-HUP", Run.signal_group, (SIGHUP,)),
    Case("nohup", ["sh", "-c", "echo ready; read line; echo alive"], "alive", Run.signal_group, (SIGHUP,), launcher=("nohup",)),
    Case("a handler under nohup", ["env", "--default-signal", *REPORTER], "command-HUP", signals=(SIGHUP,), launcher=("nohup",)),
    Case("SIGCHLD ignored", EXITS, "", exit_code=7, launcher=("env", "--ignore-signal=CHLD")),
    Case("SIGCHLD blocked", EXITS, "", exit_code=7, launcher=("env", "--block-signal=CHLD")),
    Case("cleanup after kill", CLEANS_UP, "clean", Run.signal_main, (SIGTERM,), 143),
    Case("cleanup after a stop of the unit", CLEANS_UP, "clean", Run.signal_all, (SIGTERM,), 143),
    Case("cleanup after Ctrl-C", CLEANS_UP, "clean", Run.signal_group, (SIGINT,), 130),
    Case("cleanup in the background", CLEANS_UP_LATER, "clean", Run.signal_main, (SIGTERM,), 3),
    Case("a command that stops its worker", STOPS_WORKER, "worker-TERM", Run.signal_main, (SIGTERM,), 3),
    Case("Ctrl-C for a new group", [*OWN_GROUP, *REPORTER], "command-INT", Run.signal_group, (SIGINT,)),
    Case("a new group in a unit", [*OWN_GROUP, *REPORTER], "command-TERM", Run.signal_all, (SIGTERM,)),
]


def outcomes(ctx, member, case, suffix):
    lines = {"no lock": []} | {command: lock_line(ctx, member, command, key_of(command, suffix), "--ttl=60") for command in COMMANDS}
    runs = {way: Run(ctx, [*case.launcher, *line, *case.job]) for way, line in lines.items()}
    for run in runs.values():
        run.wait_for_words()
        for number in case.signals:
            case.send(run, number)
    for run in runs.values():
        run.wait_for_words(1 + len(re.findall("command-|worker-|clean", case.prints)))
    time.sleep(SETTLE if case.signals else 0)
    return {way: (run.finish(), sorted(run.words()[1:])) for way, run in runs.items()}


@check("lock-jobs-behave-as-without-a-lock", timeout=300)
def as_without_a_lock(ctx):
    [member] = ctx.static_cluster(1)
    for number, case in enumerate(CASES):
        found = outcomes(ctx, member, case, number)
        expect_equal(found, dict.fromkeys(found, (case.exit_code, sorted(case.prints.split()))), case.name)


@check("lock-of-the-edition-leaves-stdin-to-its-script")
def stdin_of_a_loop(ctx):
    [member] = ctx.static_cluster(1)
    edition = ctx.dir / "etcdctl"
    edition.symlink_to(ctx.programs["quorate"])
    loop = 'while read host; do "$@" lock /restart -- sh -c "cat > /dev/null; echo $host"; done'
    for tool in (etcdctl_command(ctx, [member]), [edition, "--endpoints", member.url, "--command-timeout=20s"]):
        expect_equal(ctx.run("sh", "-c", loop, "sh", *tool, stdin="a\nb\n").stdout, "a\nb\n", f"the hosts with {tool[0]}")


@check("lock-jobs-on-a-terminal")
def on_a_terminal(ctx):
    """Ctrl-C and `kill -INT` each reach the command once."""
    [member] = ctx.static_cluster(1)
    for command in COMMANDS:
        keyboard, terminal = pty.openpty()
        # The leader of a session gets the first terminal that it opens.
        attach = ["sh", "-c", f'exec "$@" <> {os.ttyname(terminal)}', "sh"]
        run = Run(ctx, [*attach, *lock_line(ctx, member, command, key_of(command)), *REPORTER])
        run.wait_for_words()
        run.signal_main(SIGINT)
        run.wait_for_words(2)
        os.write(keyboard, b"\x03")
        run.wait_for_words(3)
        time.sleep(SETTLE)
        os.write(keyboard, b"\n")
        expect_equal((run.exit_code(), run.words()[1:]), (0, ["command-INT"] * 2), command)


@check("lock-jobs-with-background-processes")
def background_processes(ctx):
    [member] = ctx.static_cluster(1)
    script = "sleep 100 & echo $!"
    for command, run in [(command, locked(ctx, member, command, key_of(command), script=script)) for command in COMMANDS]:
        [agent] = run.wait_for_words()
        run.wait_for_error(f"sleep ({agent})")
        limited = locked(ctx, member, command, key_of(command), "--wait-background=100ms", script=script)
        limited.wait_for_error("which is locked by " + ("candidate" if command == "v2 elect" else run.name))
        run.signal_main(SIGTERM)
        expect_equal((run.exit_code(), is_running(agent)), (0, False), f"{command} after SIGTERM")
        expect_equal((limited.exit_code(), is_running(*limited.words())), (0, True), f"{command} with a limit")


def stubborn(ctx, member, command, name, ttl, **options):
    """Starts a job outside the tool's process group, which only SIGKILL ends. It prints its process ID."""
    script = """setsid sh -c 'trap "echo TERM" TERM; echo $$; for round in 1 2 3; do sleep 30 & wait; done' 2> /dev/null"""
    return locked(ctx, member, command, name, f"--ttl={ttl}", script=script, **options)


def wait_for_end_of_job(run):
    eventually(lambda: not is_running(run.words()[0]), PATIENCE, run)


@check("lock-jobs-stop-when-the-key-is-deleted", modes=("plain", "tls", "users"))
def deleted_key(ctx):
    [member] = ctx.static_cluster(1)
    runs = {command: stubborn(ctx, member, command, "/all" + key_of(command), 600) for command in COMMANDS}
    blocked = [stubborn(ctx, member, command, "/all" + key_of(command, 2), 600, stderr=full_pipe()[1]) for command in COMMANDS]
    for run in (*runs.values(), *blocked):
        run.wait_for_words()
    ctx.http("DELETE", member.key("/all", recursive="true"))
    for run in (*runs.values(), *blocked):
        wait_for_end_of_job(run)
    for command, run in runs.items():
        expect_equal((run.exit_code(), run.words()[1:]), (LOST_EXIT_CODES[command], ["TERM"]), command)
        expect("was lost: it has expired or was deleted; stopping the command" in run.errors(), str(run))


@check("lock-jobs-end-before-the-next-holder-starts")
def before_the_next_holder(ctx):
    """The tool's process group is stopped, as by Ctrl-Z, or killed."""
    [member] = ctx.static_cluster(1)

    def attempt(turn):
        successors = []
        for command in COMMANDS:
            for number in (SIGSTOP, SIGKILL):
                name = key_of(command, f"-{turn}-{number}")
                run = stubborn(ctx, member, command, name, 6)
                pid = run.wait_for_words()[0]
                run.signal_group(number)
                successors.append(locked(ctx, member, command, name, script=f"! grep -s '^State:.[RS]' /proc/{pid}/status"))
        for run in successors:
            expect_unless_busy(run.exit_code() == 0, f"the old job runs beside {run}")

    retry(attempt)


@check("lock-jobs-stop-without-a-cluster")
def without_a_cluster(ctx):
    """Some holders have a blocked stderr. The others resume from a suspend that has outlasted their TTL."""
    [member] = ctx.static_cluster(1)
    ttl, library, lost_time = 8, ctx.dir / "clock.so", ctx.dir / "suspended"
    subprocess.run(["cc", "-shared", "-fPIC", "-o", library, pathlib.Path(__file__).with_name("suspended_clock.c")], check=True)
    env = {"LD_PRELOAD": str(library), "SUSPENDED": str(lost_time)}
    suspended = [stubborn(ctx, member, command, key_of(command), ttl, env=env) for command in COMMANDS]
    blocked = [stubborn(ctx, member, command, key_of(command, 2), ttl, stderr=full_pipe()[1]) for command in COMMANDS]
    for run in (*suspended, *blocked):
        run.wait_for_words()
    for run in suspended:
        run.signal_all(SIGSTOP)
    member.pause()
    time.sleep(ttl + 0.5)
    lost_time.write_bytes(bytes(ttl))
    for run in suspended:
        run.signal_all(SIGCONT)
    # With a clock that has stood still, a holder would believe that it has time for SIGTERM.
    for runs, signals in ((suspended, []), (blocked, ["TERM"])):
        for run in runs:
            wait_for_end_of_job(run)
            expect_equal(run.words()[1:], signals, f"the signals before SIGKILL for {run}")


def processes_of(program):
    """The running processes of a program."""
    found = []
    for path in pathlib.Path("/proc").glob("[0-9]*/cmdline"):
        with contextlib.suppress(OSError):
            found += [int(path.parent.name)] if path.read_bytes().startswith(bytes(program) + b"\0") else []
    return found


@check("lock-jobs-that-proc-hides", needs=[MOUNTS])
def hidden_jobs(ctx):
    """`hidepid` hides a process whose program the user may not read. An outer `/proc` has other process IDs."""
    [member] = ctx.static_cluster(1)
    place = pathlib.Path(tempfile.mkdtemp())
    ctx.cleanups.append(lambda: shutil.rmtree(place))
    place.chmod(0o755)
    (place / "quorate").touch()
    hide = f"mount -t proc -o hidepid=2 proc /proc && mount --bind {ctx.programs['quorate']} {place}/quorate && "
    as_nobody = ["setpriv", "--reuid=65534", "--regid=65534", "--clear-groups"]
    # Process 1 outlives the tool, because its end would kill the job.
    inner = ["unshare", "--pid", "--kill-child", "sh", "-c", '"$@"; sleep 100', "sh"]
    hosts = {"hidepid": as_nobody, "outer": inner, "both": [*inner, *as_nobody]}
    ends = {"deleted": "v2 lock", "tool": "ctl lock", "supervisor": "ctl lock"}
    # The command has a child and a grandchild, and only SIGKILL ends them.
    script = '$| = 1; $SIG{TERM} = sub { print "TERM\\n" }; fork or fork or print "ready\\n"; sleep 1 for 1..100'

    for (host, launcher), (end, command) in itertools.product(hosts.items(), ends.items()):
        job, name = place / f"{host}-{end}", f"/{host}-{end}"
        shutil.copy(shutil.which("perl"), job)
        job.chmod(0o711)
        line = [place / "quorate", *lock_line(ctx, member, command, name, "--ttl=600")[1:]]
        run = Run(ctx, ["unshare", "--mount", "sh", "-c", hide + 'exec "$@"', "sh", *launcher, *line, job, "-e", script])
        run.wait_for_words()
        expect_equal(len(processes_of(job)), 3, f"the processes of {run}")
        tool, supervisor = [pid for pid in run.tree() if os.readlink(f"/proc/{pid}/exe") == str(place / "quorate")]
        os.kill(tool, SIGTERM)
        expect_equal(run.wait_for_words(2), ["ready", "TERM"], f"the forwarded signal on {host}")
        if end == "deleted":
            ctx.http("DELETE", member.key(name, recursive="true"))
        else:
            os.kill(tool if end == "tool" else supervisor, SIGKILL)
        eventually(lambda job=job: not processes_of(job), PATIENCE, f"the end of {run}")


@check("lock-jobs-spare-other-processes")
def other_processes(ctx):
    """The tool inherits a child from its shell, and later an orphan from another child."""
    [member] = ctx.static_cluster(1)
    for command, end in zip(LOCKS, ("deleted", "supervisor"), strict=True):
        go = ctx.dir / end
        before = f'sleep 100 & echo $!; (until test -e {go}; do sleep 0.1; done; sleep 100 & echo $!) & exec "$@"'
        line = lock_line(ctx, member, command, key_of(command), "--ttl=600")
        run = Run(ctx, ["sh", "-c", before, "sh", *line, "sh", "-c", "echo $PPID $$; exec sleep 100"])
        tunnel, supervisor, job = run.wait_for_words(3)
        go.touch()
        orphan = run.wait_for_words(4)[-1]
        # The tool looks at its children once a second.
        time.sleep(3)
        if end == "deleted":
            ctx.http("DELETE", member.key(key_of(command), recursive="true"))
        else:
            os.kill(int(supervisor), SIGKILL)
        run.exit_code()
        expect_equal([is_running(pid) for pid in (tunnel, orphan, job)], [True, True, False], f"what runs after {run}")


@check("commands-get-exit-codes-with-sigchld-ignored")
def ignored_sigchld(ctx):
    [member] = ctx.static_cluster(1)
    ctx.put(member, "/services/web/1", "10.0.0.1:80")
    tool = ["env", "--ignore-signal=CHLD", ctx.programs["quorate"]]
    for name, arguments, text in (
        ("v2", ["announce", "/a", "v", "--check", "true"], "is registered"),
        ("follow", ["/services/web", "--", "sh", "-c", "exit 7"], "exit status: 7"),
        ("ctl", ["watch", "--rev=1", "/services/web/1", "--", "sh", "-c", "exit 7"], "exit status: 7"),
    ):
        Run(ctx, [*tool, name, "--endpoints", member.url, *arguments]).wait_for_error(text)


@check("jobs-get-the-settings-of-their-caller")
def settings_of_the_caller(ctx):
    """Huge pages, signals, limits and scheduling are as without the tool, both with the defaults and with other values."""
    [member] = ctx.static_cluster(1)
    ctx.put(member, "/services/web/1", "10.0.0.1:80")
    # A shell would change its signals.
    job = ["grep", "-hE", "^(THP_enabled|SigBlk|SigIgn|Umask|NoNewPrivs|Cpus_allowed|Max|policy|prio)|^[0-9a-f]+$"]
    job += [f"/proc/self/{name}" for name in ("status", "limits", "sched", "oom_score_adj", "personality", "timerslack_ns")]
    no_huge_pages = [sys.executable, "-c", "import ctypes, os, sys; ctypes.CDLL(None).prctl(41, 1, 0, 0, 0); os.execvp('env', ['env', *sys.argv[1:]])"]
    changed = [*no_huge_pages, "--default-signal", "--ignore-signal=HUP", "--block-signal=USR2", "nice", "chrt", "--batch", "0", "prlimit", "--nofile=500:600"]

    def settings(run):
        # `posix_spawn` ignores the signals 32 and 33, which only the C library uses.
        return re.sub(r"SigIgn:\s(\w+)", lambda found: hex(int(found[1], 16) & ~(3 << 31)), run.out.read_text())

    for turn, launcher in enumerate(([], changed)):
        direct = Run(ctx, [*launcher, *job])
        expect_equal((direct.exit_code(), direct.words()[direct.words().index("THP_enabled:") + 1]), (0, "0" if launcher else "1"), direct)
        lines = [lock_line(ctx, member, command, key_of(command, turn)) for command in COMMANDS]
        lines.append([ctx.programs["quorate"], "follow", "--endpoints", member.url, "/services/web", "--"])
        for run in [Run(ctx, [*launcher, *line, *job]) for line in lines]:
            run.wait_for_words(len(direct.words()))
            expect_equal(settings(run), settings(direct), run.argv)
