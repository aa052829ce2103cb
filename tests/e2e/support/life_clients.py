"""The clients of a random life. Each request goes to the daemon of one machine, and is never repeated."""

import contextlib
import itertools
import random
import time

from support.cluster import request
from support.driver import Loop, expect_alive
from support.life_history import TTL, History, Hold, Watch, Write

# In seconds.
REQUEST_TIME = 2
EVENTS_LOST = 401


def attempt(method, url, form=None):
    """Returns the answer, or None if there is none."""
    with contextlib.suppress(OSError):
        return request(method, url, form, REQUEST_TIME)
    return None


def put(machine, key, **form):
    """Returns the write if it was acknowledged."""
    sent = time.monotonic()
    answer = attempt("PUT", machine.key(key), {"value": machine.name} | form)
    if answer and answer.status in (200, 201):
        return Write(key, sent, time.monotonic(), answer.node["modifiedIndex"], "prevNode" not in answer.json)
    return None


class Clients:
    """Each machine sends heartbeats, writes new keys, and takes one lock. One watcher goes from machine to machine."""

    def __init__(self, ctx):
        self.ctx, self.history, self.machines, self.numbers = ctx, History(), [], itertools.count()
        self.history.watches.append(Watch(0))
        self.loops = [Loop(ctx, "the watcher", 0.01, self.watch)]

    def add(self, machine):
        self.machines.append(machine)
        for action, pause in ((self.send_heartbeat, 1), (self.write, 0.5), (self.take_lock, 1)):
            self.loops.append(Loop(self.ctx, f"{action.__name__} on {machine.name}", pause, lambda action=action: action(machine)))

    def stop(self):
        for loop in self.loops:
            loop.kill()
        for loop in self.loops:
            loop.join()
        expect_alive(self.loops)

    def send_heartbeat(self, machine):
        if written := put(machine, f"/services/{machine.name}", ttl=TTL):
            self.history.heartbeats.append(written)

    def write(self, machine):
        if written := put(machine, f"/writes/{next(self.numbers)}"):
            self.history.writes.append(written)

    def take_lock(self, machine):
        if taken := put(machine, "/lock", ttl=TTL, prevExist="false"):
            time.sleep(0.3)
            self.history.holds.append(Hold(taken, time.monotonic()))
            attempt("DELETE", machine.key("/lock", prevIndex=taken.index))

    def watch(self):
        watch, running = self.history.watches[-1], [machine for machine in self.machines if machine.alive]
        if not running:
            return
        after = watch.seen[-1] if watch.seen else watch.start
        answer = attempt("GET", random.choice(running).key("/writes", wait="true", recursive="true", waitIndex=after + 1))
        # A member that stops ends its watches without an event.
        if not answer or not answer.text.strip():
            return
        if answer.status == 200:
            watch.seen.append(answer.node["modifiedIndex"])
        elif answer.status == 400 and answer.json.get("errorCode") == EVENTS_LOST:
            self.history.watches.append(Watch(answer.json["index"]))
