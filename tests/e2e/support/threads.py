"""Inspects and freezes single threads of a process."""

import contextlib
import ctypes
import os
import pathlib
import platform

from support.checking import eventually, expect

PTRACE_DETACH, PTRACE_SEIZE, PTRACE_INTERRUPT = 17, 0x4206, 0x4207
# The option `__WALL` of waitpid(2).
ALL_THREADS = 0x40000000
# The numbers of the system calls epoll_wait, epoll_pwait and futex.
IDLE_CALLS = {"x86_64": ("232", "281", "202"), "aarch64": ("22", "98")}


def thread_states(pid, name):
    """The letters of proc_pid_stat(5) for the threads with this name, by their IDs."""
    states = {}
    with contextlib.suppress(OSError):
        for thread in os.listdir(f"/proc/{pid}/task"):
            with contextlib.suppress(OSError):
                _, found, rest = pathlib.Path(f"/proc/{pid}/task/{thread}/stat").read_text().partition(f" ({name}) ")
                if found:
                    states[int(thread)] = rest[0]
    return states


def ptrace(request, thread):
    return ctypes.CDLL(None, use_errno=True).ptrace(request, thread, None, None) == 0


@contextlib.contextmanager
def frozen_core(member, name="core"):
    """Stops the thread that runs Raft, or another one. If the member exits meanwhile, its exit code is only available afterwards."""
    (thread,) = thread_states(member.process.pid, name)

    # Elsewhere, it could hold a lock of the allocator, and so freeze a random set of other threads.
    def stop_while_idle():
        expect(ptrace(PTRACE_SEIZE, thread) and ptrace(PTRACE_INTERRUPT, thread), f"ptrace: {os.strerror(ctypes.get_errno())}")
        os.waitpid(thread, ALL_THREADS)
        is_idle = pathlib.Path(f"/proc/{thread}/syscall").read_text().split()[0] in IDLE_CALLS[platform.machine()]
        if not is_idle:
            ptrace(PTRACE_DETACH, thread)
        return is_idle

    eventually(stop_while_idle, 30, f"the thread {name} of {member.name} is frozen")
    try:
        yield
    finally:
        if not ptrace(PTRACE_DETACH, thread):
            os.waitpid(thread, ALL_THREADS)
