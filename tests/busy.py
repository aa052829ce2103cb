#!/usr/bin/env python3
"""Runs the demo and `cargo test` as on an overloaded machine: beside busy processes, and with pauses of all their processes.

It compiles first, without that load, and ends at the first failure.
"""

import argparse
import contextlib
import os
import pathlib
import random
import shlex
import signal
import subprocess
import sys
import time

ROOT = pathlib.Path(__file__).resolve().parents[1]
COMMANDS = (["cargo", "run", "--locked", "--", "demo", "--plain"], ["cargo", "test", "--locked", "--no-fail-fast"])
PAUSE_SECONDS = 3
# Shorter than the demo, so that each command is paused at least once.
FIRST_PAUSE_WITHIN_SECONDS = 12
# It ends with this script, even after SIGKILL.
BUSY = ["sh", "-c", f"while kill -0 {os.getpid()} 2> /dev/null; do :; done"]


def processes():
    """Yields the ID, the state and the parent's ID of each process."""
    for pid in filter(str.isdigit, os.listdir("/proc")):
        with contextlib.suppress(OSError):
            state, parent = pathlib.Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()[:2]
            yield int(pid), state, int(parent)


def send(pids, number):
    for pid in pids:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, number)


def pause(root):
    """Stops a process and its descendants for a while. A process that a test has stopped stays stopped."""
    found, stopped, generation = set(), [], {root: b"R"}
    try:
        while generation:
            found.update(generation)
            stopped += [pid for pid, state in generation.items() if state != b"T"]
            send(stopped, signal.SIGSTOP)
            generation = {pid: state for pid, state, parent in processes() if parent in found and pid not in found}
        time.sleep(PAUSE_SECONDS)
    finally:
        send(stopped, signal.SIGCONT)


def run_with_pauses(command, interval):
    """Returns the command's exit code, and the number of pauses."""
    pauses, delay = 0, random.uniform(1, FIRST_PAUSE_WITHIN_SECONDS)
    with subprocess.Popen(command, cwd=ROOT, stdin=subprocess.DEVNULL) as process:
        while True:
            with contextlib.suppress(subprocess.TimeoutExpired):
                return process.wait(delay), pauses
            pause(process.pid)
            pauses, delay = pauses + 1, interval * random.uniform(0.5, 1.5)


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.ArgumentDefaultsHelpFormatter)
    parser.add_argument("--runs", type=int, default=3, help="number of runs in a row")
    parser.add_argument("--busy", type=int, default=8, help="number of busy processes")
    parser.add_argument("--interval", type=float, default=60, help=f"mean seconds between two pauses of {PAUSE_SECONDS} s")
    parser.add_argument("command", nargs="*", help="run this command instead, and compile nothing first")
    arguments = parser.parse_args()
    if not arguments.command:
        subprocess.run(["cargo", "test", "--locked", "--no-run"], cwd=ROOT, check=True)
    with contextlib.ExitStack() as cleanup:
        for _ in range(arguments.busy):
            cleanup.callback(cleanup.enter_context(subprocess.Popen(BUSY)).kill)
        for run in range(1, arguments.runs + 1):
            for command in [arguments.command] if arguments.command else COMMANDS:
                began = time.monotonic()
                code, pauses = run_with_pauses(command, arguments.interval)
                result = f"{'FAILED' if code else 'passed'} after {time.monotonic() - began:.0f} s and {pauses} pause(s)"
                print(f"busy.py: run {run} of {arguments.runs}: `{shlex.join(command)}` {result}", flush=True)
                if code:
                    sys.exit(1)


if __name__ == "__main__":
    main()
