"""Starts the lock commands, each in a session of its own."""

import contextlib
import fcntl
import itertools
import os
import pathlib
import re
import signal
import socket
import subprocess

from support.checking import eventually

LOCKS = ("v2 lock", "ctl lock")
COMMANDS = (*LOCKS, "v2 elect")
LOST_EXIT_CODES = {"v2 lock": 4, "v2 elect": 4, "ctl lock": 1}
# In seconds, for anything that must happen.
PATIENCE = 40
NUMBERS = itertools.count()


def key_of(command, suffix=""):
    """A lock name that no other command uses."""
    return f"/{command.replace(' ', '-')}{suffix}"


def lock_line(ctx, member, command, name, *flags, program="quorate"):
    tool, verb = command.split()
    patient = ["--timeout=20s", "--total-timeout=20s"] if tool == "v2" else ["--command-timeout=20s"]
    value = [f"candidate{next(NUMBERS)}"] if verb == "elect" else []
    return [ctx.programs[program], tool, "--endpoints", member.url, *patient, verb, name, *value, *flags, "--"]


class Run:
    def __init__(self, ctx, argv, stderr=None, env=None):
        self.argv, number = argv, next(NUMBERS)
        self.out, self.err = ctx.dir / f"{number}.out", ctx.dir / f"{number}.err"
        env = {"PATH": os.environ["PATH"]} | ctx.client_settings | (env or {})
        with self.out.open("a") as out, self.err.open("a") as err:
            # A shell may have started the checks with ignored signals.
            argv = ["env", "--default-signal", *argv]
            self.process = subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=out, stderr=stderr or err, env=env, start_new_session=True)
        self.name = f"{socket.gethostname()}:{self.process.pid}"
        ctx.cleanups.append(lambda: self.signal_group(signal.SIGKILL))

    def __str__(self):
        return f"{self.argv}, which printed {self.words()} and {self.errors()!r}"

    def words(self):
        return self.out.read_text(errors="backslashreplace").split()

    def errors(self):
        return self.err.read_text()

    def wait_for_words(self, count=1):
        eventually(lambda: len(self.words()) >= count, PATIENCE, self)
        return self.words()

    def wait_for_error(self, text):
        eventually(lambda: text in self.errors(), PATIENCE, self)

    def exit_code(self):
        """Waits for the end, and returns the code that a shell would show."""
        eventually(lambda: self.process.poll() is not None, PATIENCE, self)
        return self.process.returncode if self.process.returncode >= 0 else 128 - self.process.returncode

    def finish(self):
        """Gives the job a line to read, and returns the exit code."""
        with contextlib.suppress(BrokenPipeError):
            os.write(self.process.stdin.fileno(), b"input\n")
        return self.exit_code()

    def tree(self):
        pids = [self.process.pid]
        for pid in pids:
            with contextlib.suppress(OSError):
                pids += map(int, pathlib.Path(f"/proc/{pid}/task/{pid}/children").read_text().split())
        return pids

    def signal_main(self, number):
        self.process.send_signal(number)

    def signal_group(self, number):
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.process.pid, number)

    def signal_all(self, number):
        """As systemd signals a unit."""
        for pid in self.tree():
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, number)

    def signal_binary(self, number):
        """As `kill $(pidof PROGRAM)` does, but only within this run."""
        program = os.readlink(f"/proc/{self.process.pid}/exe")
        for pid in [pid for pid in self.tree() if os.readlink(f"/proc/{pid}/exe") == program]:
            os.kill(pid, number)


def locked(ctx, member, command, name, *flags, script="echo running; read line", program="quorate", **options):
    """Runs a script under a lock. By default, it runs until `Run.finish`."""
    return Run(ctx, [*lock_line(ctx, member, command, name, *flags, program=program), "sh", "-c", script], **options)


def full_pipe():
    """Returns both ends."""
    reader, writer = os.pipe()
    os.write(writer, bytes(fcntl.fcntl(writer, fcntl.F_GETPIPE_SZ)))
    return reader, writer


def output_as_holder(program):
    """What a program from `programs.start` has printed, without the notice that it waits."""
    return re.sub(r"waiting for .*\n?", "", program.output())


class Tool:
    """Starts `etcdctl`, and kills it after the check."""

    def __init__(self, ctx, members):
        self.ctx = ctx
        self.argv = [ctx.programs["etcdctl"], "--endpoints", ",".join(member.url for member in members)]
        self.env = {name: value for name, value in os.environ.items() if not name.startswith("ETCDCTL_")} | ctx.client_settings

    def start(self, *arguments):
        process = subprocess.Popen(
            [*self.argv, *map(str, arguments)],
            env=self.env,
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        )
        self.ctx.cleanups.append(process.kill)
        return process

    def run(self, *arguments):
        process = self.start(*arguments)
        output, errors = process.communicate(timeout=20)
        return process.returncode, output, errors
