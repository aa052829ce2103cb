"""Clients that write during a fault, and remember which writes were acknowledged."""

import threading
import time

from support.checking import expect, expect_equal
from support.cluster import request

# In seconds. Short, because the clients must not wait for a response of the killed leader.
WRITE_TIMEOUT = 0.5
# Members write many checkpoints, so that they recover from checkpoints and snapshots too.
SMALL_LOGS = ("--snapshot-count", "200")


class Writer(threading.Thread):
    """Writes keys, and remembers the acknowledged writes and their times."""

    def __init__(self, number, members, stop):
        super().__init__(daemon=True)
        self.number, self.members, self.stop = number, members, stop
        self.prefix = f"/load/{number}"
        self.acknowledged = {}
        self.times = []  # of the acknowledged writes, in the same order

    def run(self):
        count, at = 0, self.number
        while not self.stop.is_set():
            count += 1
            path, value = f"{self.prefix}/{count}", f"{self.number}.{count}"
            try:
                answer = request("PUT", self.members[at % len(self.members)].key(path), {"value": value}, timeout=WRITE_TIMEOUT)
            except OSError:
                # The write may have succeeded or not. Continues with another member.
                at += 1
                time.sleep(0.01)
                continue
            if answer.status in (200, 201):
                self.acknowledged[path] = (value, answer.node["modifiedIndex"])
                self.times.append(time.monotonic())
            else:
                at += 1
                time.sleep(0.01)


def start_writers(members, count=8):
    stop = threading.Event()
    writers = [Writer(number, members, stop) for number in range(count)]
    for writer in writers:
        writer.start()
    return stop, writers


def stop_writers(stop, writers):
    """Returns all acknowledged writes: a dictionary from path to value and index."""
    stop.set()
    for writer in writers:
        writer.join(15)
    acknowledged = {path: known for writer in writers for path, known in writer.acknowledged.items()}
    indexes = [index for _, index in acknowledged.values()]
    expect_equal(len(set(indexes)), len(indexes), "number of different indexes")
    return acknowledged


def write_times(writers, since):
    return sorted(at for writer in writers for at in list(writer.times) if at > since)


def expect_all_written(ctx, member, acknowledged):
    """Checks that one listing contains all acknowledged writes."""
    root = request("GET", member.key("/load", recursive="true", quorum="true"), timeout=30)
    expect(root.status == 200, f"/load on {member.name}: {root.status} {root.text[:200]}")
    found = {}
    for directory in root.node["nodes"]:
        for node in directory.get("nodes", []):
            found[node["key"]] = (node["value"], node["modifiedIndex"])
    lost = [path for path, known in acknowledged.items() if found.get(path) != known]
    expect(not lost, f"{member.name} lost {len(lost)} acknowledged writes of {len(acknowledged)}: {sorted(lost)[:5]}")
