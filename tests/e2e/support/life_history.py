"""What the clients of a random life have seen, and the rules that it must meet. Times are those of `time.monotonic`."""

import itertools
from dataclasses import dataclass, field

# Of the services and the lock, in seconds.
TTL = 5


@dataclass(frozen=True)
class Write:
    """An acknowledged write."""

    key: str
    sent: float
    acknowledged: float
    index: int
    # Whether the key was absent before.
    creates: bool = True


@dataclass(frozen=True)
class Hold:
    """A client had the lock from the acknowledgement of `taken`, whose index is its fencing token."""

    taken: Write
    released: float


@dataclass
class Watch:
    """The indexes of the events that a watcher got without an interruption, after the index `start`."""

    start: int
    seen: list = field(default_factory=list)


@dataclass
class History:
    # Each of these has a key of its own.
    writes: list = field(default_factory=list)
    heartbeats: list = field(default_factory=list)
    holds: list = field(default_factory=list)
    watches: list = field(default_factory=list)

    def faults(self, final_keys):
        """Returns a sentence for each broken rule. `final_keys` has the keys of `writes` that each machine returns at the end."""
        rules = (self.one_order(), self.nothing_lost(final_keys), self.one_holder(), self.no_early_expiry(), self.no_gap())
        return [fault for rule in rules for fault in itertools.islice(rule, 3)]

    def one_order(self):
        """Two clusters would count the same indexes, and fencing tokens would fall."""
        writes = [*self.writes, *self.heartbeats, *(hold.taken for hold in self.holds)]
        by_index = sorted(writes, key=lambda write: write.index)
        for one, other in itertools.pairwise(by_index):
            if one.index == other.index:
                yield f"{one.key} and {other.key} both have the index {one.index}"
        last_sent = None
        for write in by_index:
            if last_sent and write.acknowledged < last_sent.sent:
                yield f"{last_sent.key} has the index {last_sent.index}, although {write.key} had {write.index} before"
            last_sent = max(last_sent or write, write, key=lambda it: it.sent)

    def nothing_lost(self, final_keys):
        for machine, keys in final_keys.items():
            if lost := [write.key for write in self.writes if write.key not in keys]:
                yield f"{machine} lacks {len(lost)} acknowledged writes, such as {lost[0]}"

    def one_holder(self):
        for first, second in itertools.pairwise(sorted(self.holds, key=lambda hold: hold.taken.index)):
            if second.taken.acknowledged < min(first.released, first.taken.sent + TTL):
                yield f"the tokens {first.taken.index} and {second.taken.index} had the lock at the same time"

    def no_early_expiry(self):
        for first, second in itertools.pairwise(sorted(self.heartbeats, key=lambda write: (write.key, write.sent))):
            if first.key == second.key and second.creates and second.acknowledged < first.sent + TTL:
                yield f"{first.key} expired within {second.acknowledged - first.sent:.1f} s of a heartbeat"

    def no_gap(self):
        for watch in (watch for watch in self.watches if watch.seen):
            if watch.seen != sorted(set(watch.seen)):
                yield f"the watch after {watch.start} repeats or reorders events"
            due = {write.index for write in self.writes if watch.start < write.index <= watch.seen[-1]}
            if missed := sorted(due - set(watch.seen)):
                yield f"the watch after {watch.start} lacks the events {missed[:5]}"
