"""The rules of a random life can fail. `long/lives.py` runs the lives."""

import shutil

from support.checking import BRIDGE, check, expect, expect_equal
from support.fleet import wait_for
from support.life import Life
from support.life_history import History, Hold, Watch, Write
from support.lost_quorum import cut_off


@check("lives-have-rules-that-fail")
def rules(_):
    first, second = Write("/a", 0, 1, 10), Write("/b", 2, 3, 11)
    renewal = Write("/a", 2, 3, 12, creates=False)
    for history, expected in (
        (History([first, second], watches=[Watch(0, [10, 11]), Watch(10, [11])]), None),
        (History([first, Write("/b", 0.5, 3, 9)]), None),
        (History([first, Write("/b", 0.5, 3, 10)]), "both have the index 10"),
        (History([first, Write("/b", 2, 3, 9)]), "although /a had 10 before"),
        (History([Write("/lost", 0, 1, 10)]), "n1 lacks 1 acknowledged"),
        (History(holds=[Hold(first, 2), Hold(second, 4)]), None),
        (History(holds=[Hold(first, 9), Hold(Write("/b", 5, 6, 11), 9)]), None),
        (History(holds=[Hold(first, 4), Hold(second, 4)]), "had the lock at the same time"),
        (History(heartbeats=[first, renewal, Write("/a", 7, 8, 13)]), None),
        (History(heartbeats=[first, renewal, Write("/a", 4, 5, 13)]), "/a expired within 3.0 s"),
        (History([first, second], watches=[Watch(0, [11])]), "lacks the events [10]"),
        (History([first, second], watches=[Watch(0, [10, 10, 11])]), "repeats or reorders"),
    ):
        faults = history.faults({"n1": {"/a", "/b"}})
        expect_equal([expected in fault for fault in faults if expected] or faults, [True] if expected else [], f"the faults of {history}")


@check("lives-notice-a-split-brain", timeout=300, needs=[BRIDGE], slow=True)
def split_brain(ctx):
    """A copy of a voter on the small side of a partition is outside the guarantees, and makes a second cluster."""
    life = Life(ctx, 0)
    machines = [life.add_machine() for _ in range(3)]
    life.wait_until_healed()
    _, original, lone = machines
    original.kill()
    copy = life.fleet.create()
    shutil.copytree(original.data, copy.data)
    cut_off(life.fleet, [lone, copy])
    original.start()
    life.clients.add(copy.start())
    life.machines.append(copy)
    wait_for(lambda: any(write.key.endswith(copy.name) for write in life.clients.history.heartbeats), "a heartbeat through the copy")
    life.pass_time(3)
    faults = "; ".join(life.judge())
    expect("acknowledged writes" in faults and "index" in faults, f"the faults are {faults!r}")
