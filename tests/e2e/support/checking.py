"""Expectations with readable messages, and the list of all checks."""

import resource
import time
from collections.abc import Callable
from dataclasses import dataclass


class CheckFailed(Exception):
    """An expectation is not met."""


class MaybeBusy(CheckFailed):
    """An expectation is not met, but a busy machine can be the reason."""


def expect(condition, message):
    if not condition:
        raise CheckFailed(message)


def expect_equal(actual, expected, what):
    expect(actual == expected, f"{what}: expected {expected!r}, got {actual!r}")


def expect_unless_busy(condition, message):
    """An expectation that a busy machine may violate once, but not each time. See `retry`."""
    if not condition:
        raise MaybeBusy(message)


def eventually(probe, timeout, what, interval=0.05):
    """Calls `probe` until it returns something true, and returns that."""
    deadline = time.monotonic() + timeout
    while True:
        result = probe()
        if result:
            return result
        expect(time.monotonic() < deadline, f"not within {timeout:g} s: {what}")
        time.sleep(interval)


# What `retry` has excused. Each check has a process of its own, and reports this list at its end.
FAILED_ATTEMPTS = []


def retry(attempt, times=3):
    """Calls `attempt` with 0, 1 and so on until `expect_unless_busy` does not fail. Other failures end the check."""
    for number in range(times - 1):
        try:
            return attempt(number)
        except MaybeBusy as error:
            FAILED_ATTEMPTS.append(f"attempt {number + 1} of {times} failed: {error}")
    return attempt(times - 1)


def allow_open_files(count):
    """Increases the limit of open files and sockets."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft >= count:
        return
    try:
        resource.setrlimit(resource.RLIMIT_NOFILE, (count, max(count, hard)))
    except (OSError, ValueError) as error:
        raise CheckFailed(f"needs {count} open files, the limit is {soft} ({error})") from error


CHECKS = []

# What a check needs if others run at the same time. Only one check at a time gets each of these:
PROCESSOR = "processor"  # it keeps a core busy for a long time
LIBRARIES = "clients"  # it starts many programs with client libraries
BRIDGE = "bridge"  # the addresses of `Hosts`
MOUNTS = "mounts"  # it mounts a disk, or copies all mounts into a namespace and so keeps them alive
# A check that measures a short time runs only beside others of this kind.
QUIET = "quiet"
# A check that takes nearly all processor time runs beside no other.
ALONE = "alone"


@dataclass(frozen=True)
class Check:
    name: str
    function: Callable
    # The servers that must pass it.
    targets: tuple = ("quorate",)
    # In seconds.
    timeout: int = 120
    # With "tls", "users" or "fleet", it also runs with the option of that name. CI runs only the first mode.
    modes: tuple = ("plain",)
    needs: tuple = ()
    # Whether only `tests/run all_checks` runs it, and CI does not.
    slow: bool = False
    # Whether it needs the previous release, which it gets as `ctx.programs["older"]`.
    older: bool = False


def check(name, **fields):
    """Registers a function as a `Check`."""

    def register(function):
        CHECKS.append(Check(name, function, **fields))
        return function

    return register


BOTH = ("quorate", "etcd")
FLEET = ("fleet",)
ALL_MODES = ("plain", "tls", "users", "fleet")
