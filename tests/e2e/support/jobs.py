"""Runs checks at the same time, each in a process of its own."""

import multiprocessing
import multiprocessing.connection
import os
import sys
import tempfile
import time
from collections.abc import Callable
from dataclasses import dataclass

from support.checking import ALONE, QUIET

# This many checks may always run. Further ones start only while few threads wait for a core, or a slow machine would starve their clients.
JOBS_MIN = 2
THREADS_PER_CORE = 2.5
# In seconds.
SAMPLE_TIME = 0.02
SAMPLES = 15


@dataclass
class Job:
    name: str
    needs: frozenset
    # Takes a number that no other running job has, and returns whether the check has passed.
    run: Callable


def may_start(job, running):
    if any(ALONE in job.needs | other.needs for other in running):
        return False
    if any((QUIET in other.needs) != (QUIET in job.needs) for other in running):
        return False
    return not any((job.needs & other.needs) - {QUIET} for other in running)


def has_spare_time():
    """Whether few threads are ready to run. The load average would follow too slowly."""
    counts = []
    for _ in range(SAMPLES):
        time.sleep(SAMPLE_TIME)
        with open("/proc/loadavg") as file:
            # This thread is one of them.
            counts.append(int(file.read().split()[3].partition("/")[0]) - 1)
    return sum(counts) / SAMPLES <= THREADS_PER_CORE * os.process_cpu_count()


def in_child(job, slot, output):
    # Linux can divide the processors by session, and each member has its own. The clients would starve in a shared one.
    os.setsid()
    os.dup2(output.fileno(), sys.stdout.fileno())
    os.dup2(output.fileno(), sys.stderr.fileno())
    sys.exit(0 if job.run(slot) else 1)


def run_all(jobs, slots):
    """Starts each job as early as its needs allow, and prints its output when it ends. Returns the names of the failed ones."""
    waiting, running, failed = list(jobs), {}, []
    try:
        while waiting or running:
            job = next((job for job in waiting if may_start(job, [other for other, _, _ in running.values()])), None)
            has_slot = job and len(running) < slots
            if has_slot and (len(running) < JOBS_MIN or has_spare_time()):
                waiting.remove(job)
                slot, output = min(set(range(slots)) - set(running)), tempfile.TemporaryFile("w+", errors="replace")
                process = multiprocessing.get_context("fork").Process(target=in_child, args=(job, slot, output))
                process.start()
                running[slot] = job, process, output
                continue
            sentinels = {process.sentinel: slot for slot, (_, process, _) in running.items()}
            for ended in multiprocessing.connection.wait(sentinels, 0 if has_slot else None):
                job, process, output = running.pop(sentinels[ended])
                process.join()
                with output:
                    output.seek(0)
                    print(output.read(), end="", flush=True)
                if process.exitcode != 0:
                    failed.append(job.name)
    finally:
        for _, process, _ in running.values():
            process.terminate()
        for _, process, _ in running.values():
            process.join()
    return failed
