"""Typical uses of a client library ("roles"). A process has one role, and runs until its stdin ends.

    PROGRAM ROLE ID ENDPOINT,ENDPOINT,... SCRATCH [INDEX]

The process prints one JSON object per line: the result of a request, or {"violation": "..."} if the server has
violated a guarantee. The programs in other languages (`node/roles.js`, `rust/src/main.rs`) have the same
interface. `tests/e2e/api/v2_clients_in_failover.py` runs all of them and checks their output. The roles:

- `basics`: calls each function of the library once. Ends by itself.
- `write`: writes keys and appends to a queue, and reads the acknowledged values.
- `cas`: increments a shared number with compare-and-swap.
- `keep`: refreshes a key with a TTL.
- `lock`: acquires and releases a shared lock.
- `elect`: takes part in a leader election. A leader needs to refresh its key.
- `watch`: prints every event below /app from INDEX on, until /app/end is written.

A request without a response may have been executed, and even twice if the library retries. So every written
value is unique, and after a lost response the process reads the key to find out.

The holder of the lock, and the leader, create a symbolic link in SCRATCH, whose target is their name. They delete
it before they release the key, or before its TTL ends according to their own clock. If the link already exists,
two processes have the lock or the leadership at the same time.
"""

import json
import os
import sys
import threading
import time

KEEP_TTL = 10
LOCK_TTL = 4
ELECTION_TTL = 3
# A leader that cannot refresh its key for this time, in seconds, resigns. It is shorter than the TTL, because
# processes may be slow.
LEADS_FOR = 1.5
TERM = 4.0
CODES = {"not found": 100, "compare failed": 101, "exists": 105}


class Refused(Exception):
    """The request failed with an error code."""

    def __init__(self, code, message=""):
        super().__init__(f"{code}: {message}")
        self.code = code


class Unknown(Exception):
    """There is no response."""


class Node:
    def __init__(self, key, value, created, modified, ttl=None):
        self.key, self.value, self.created, self.modified, self.ttl = key, value, created, modified, ttl


_output = threading.Lock()


def say(**what):
    """Prints a result as JSON."""
    with _output:
        sys.stdout.write(json.dumps(what) + "\n")
        sys.stdout.flush()


class Ending(threading.Thread):
    """Becomes true when stdin ends."""

    def __init__(self):
        super().__init__(daemon=True)
        self.flag = threading.Event()
        self.start()

    def run(self):
        sys.stdin.read()
        self.flag.set()

    def sleep(self, seconds):
        self.flag.wait(seconds)

    def __bool__(self):
        return self.flag.is_set()


class Guard:
    """Checks that only one process at a time has the lock or the leadership."""

    def __init__(self, scratch, name):
        self.path = os.path.join(scratch, name)

    def enter(self, name):
        try:
            os.symlink(name, self.path)
        except FileExistsError:
            say(violation=f"{name} has the {os.path.basename(self.path)} key, but another process has it too")

    def leave(self):
        os.unlink(self.path)


def refused(code, call, *arguments, **options):
    """Checks that `call` fails with this code."""
    try:
        call(*arguments, **options)
    except Refused as no:
        if no.code == CODES[code]:
            return
        raise AssertionError(f"{arguments}: failed with {no}, not {CODES[code]}") from None
    raise AssertionError(f"{arguments}: succeeded, but must fail with {code}")


def equal(actual, expected):
    assert actual == expected, f"{actual!r} instead of {expected!r}"


def basics(store, me, _ending, _scratch):
    base = f"/app/basics-{me}"
    first = store.set(f"{base}/a", "one")
    read = store.get(f"{base}/a")
    equal((read.value, read.created, read.modified), ("one", first.created, first.modified))
    refused("not found", store.get, f"{base}/none")
    refused("exists", store.create, f"{base}/a", "two")
    equal(store.create(f"{base}/b", "two").value, "two")
    refused("compare failed", store.swap, f"{base}/a", "x", "two")
    second = store.swap(f"{base}/a", "three", "one")
    equal((second.created, second.modified > first.modified), (first.created, True))
    refused("compare failed", store.remove, f"{base}/a", "one")
    # This value must be escaped in the form, in the query and in JSON.
    odd = "a b+c&d=e%41/?#\u00fc\n\"'"
    store.set(f"{base}/odd", odd)
    equal(store.get(f"{base}/odd").value, odd)
    store.swap(f"{base}/odd", "even", odd)
    store.set(f"{base}/deep/er", "v", ttl=60)
    ttl = store.get(f"{base}/deep/er").ttl
    assert 50 < ttl <= 60, f"a TTL of 60 is {ttl}"
    equal(store.listing(base), [f"{base}/{name}" for name in ("a", "b", "deep/er", "odd")])
    keys = [store.append(f"{base}/queue", value).key for value in "abc"]
    equal(store.listing(f"{base}/queue"), keys)
    store.remove(f"{base}/a", "three")
    refused("not found", store.get, f"{base}/a")
    say(basics="passed")


def write(store, me, ending, _scratch):
    count = 0
    while not ending:
        count += 1
        key, value = f"/app/write/{me}/{count}", f"{me}.{count}"
        try:
            if count % 3:
                done = store.set(key, value)
            else:
                done = store.append("/app/queue", value)
            say(wrote=done.key, value=value, index=done.modified)
            found = store.get(done.key).value
            if found != value:
                say(violation=f"{done.key} was acknowledged as {value!r}, and then read as {found!r}")
        except Unknown:
            ending.sleep(0.05)
        except Refused as no:
            say(violation=f"writing {value}: {no}")
        ending.sleep(0.01)


def cas(store, me, ending, _scratch):
    count = 0
    while not ending:
        try:
            current = store.get("/app/register")
            count += 1
            value = f"{int(current.value.split()[0]) + 1} {me}.{count}"
            done = store.swap("/app/register", value, current.value)
            say(swapped=value, index=done.modified)
        except Refused as no:
            if no.code != CODES["compare failed"]:
                say(violation=f"the register: {no}")
        except Unknown:
            ending.sleep(0.05)
        ending.sleep(0.01)


def keep(store, me, ending, _scratch):
    store.set("/app/keep", me, ttl=KEEP_TTL)
    say(keeps=KEEP_TTL)
    while not ending:
        ending.sleep(0.4)
        try:
            say(refreshed=store.refresh("/app/keep", me, KEEP_TTL).modified)
        except Unknown:
            pass
        except Refused as no:
            say(violation=f"a refresh of a key before the end of its TTL failed: {no}")


def claim(store, key, name, ttl, ending):
    """Waits until it can create `key`. `name` is a unique value. Returns None if stdin ends.

    `since` of the returned node is a time before the TTL began.
    """
    first = time.monotonic()
    while not ending:
        sent = time.monotonic()
        try:
            made = store.create(key, name, ttl)
            made.since = sent
            return made
        except Unknown:
            ending.sleep(0.05)
        except Refused as no:
            if no.code != CODES["exists"]:
                say(violation=f"claiming {key}: {no}")
        try:
            found = store.get(key)
            if found.value == name:
                found.since = first
                return found
            store.wait(key, found.modified + 1, 1.0)
        except Refused:
            pass  # the key is free
        except Unknown:
            ending.sleep(0.05)


def release(store, key, name):
    """Deletes the key if it still has this value."""
    for _ in range(50):
        try:
            return store.remove(key, name)
        except Refused:
            return None  # an earlier attempt succeeded, or the key has expired
        except Unknown:
            time.sleep(0.1)


def lock(store, me, ending, scratch):
    guard, count = Guard(scratch, "lock"), 0
    while not ending:
        count += 1
        name = f"{me}.{count}"
        claimed = claim(store, "/app/lock", name, LOCK_TTL, ending)
        if claimed is None:
            break
        # After a slow request, the remaining TTL may be too short.
        if (claimed.ttl or 0) >= LOCK_TTL - 1:
            guard.enter(name)
            say(acquired=claimed.created)
            time.sleep(0.1)
            guard.leave()
        release(store, "/app/lock", name)
        ending.sleep(0.02)


def elect(store, me, ending, scratch):
    guard, count = Guard(scratch, "leader"), 0
    while not ending:
        count += 1
        name = f"{me}.{count}"
        claimed = claim(store, "/app/leader", name, ELECTION_TTL, ending)
        if claimed is None:
            break
        if time.monotonic() - claimed.since < LEADS_FOR:
            guard.enter(name)
            say(elected=claimed.created)
            leading = Leading(store, name, claimed.since)
            leading.last(ending)
            guard.leave()
            say(resigned=claimed.created)
            leading.over.set()
            leading.join()
        release(store, "/app/leader", name)


class Leading(threading.Thread):
    """Refreshes the key of a leader. Runs in a thread, because a request may take longer than the TTL."""

    def __init__(self, store, name, since):
        super().__init__(daemon=True)
        self.store, self.name, self.refreshed, self.over = store, name, since, threading.Event()
        self.start()

    def run(self):
        while not self.over.wait(0.3):
            sent = time.monotonic()
            try:
                self.store.swap("/app/leader", self.name, self.name, ttl=ELECTION_TTL)
                self.refreshed = sent
                say(led=self.name)
            except Unknown:
                pass
            except Refused as no:
                late = time.monotonic() - self.refreshed
                if late < ELECTION_TTL and not self.over.is_set():
                    say(violation=f"{self.name} was elected, and its key was deleted {late:.2f} s after a refresh: {no}")
                self.over.set()

    def last(self, ending):
        """Waits until the term ends, or until the key may have expired."""
        started = time.monotonic()
        while not ending and time.monotonic() - started < TERM and time.monotonic() - self.refreshed < LEADS_FOR:
            if self.over.wait(0.02):
                return


def watch(store, _me, _ending, _scratch, index):
    for action, key, modified, value in store.changes("/app", int(index)):
        say(event=action, key=key, index=modified, value=value)
        if key == "/app/end":
            return


ROLES = {"basics": basics, "write": write, "cas": cas, "keep": keep, "lock": lock, "elect": elect, "watch": watch}


def main(make_store, roles=None):
    role, me, endpoints, scratch, *more = sys.argv[1:]
    known = {**ROLES, **(roles or {})}
    known[role](make_store(endpoints.split(",")), me, Ending(), scratch, *more)
