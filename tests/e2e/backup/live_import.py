"""`quorate import` from a running etcd. `tests/programs/migration` and `commands/two_clusters.py` have more situations."""

from concurrent.futures import ThreadPoolExecutor

from support.checking import check, eventually, expect, expect_equal
from support.disks import FaultyDisk
from support.membership import wipe
from support.operating import PATIENCE, quorate

# An etcd remembers this many events.
HISTORY = 1000


def start_etcd(ctx, *flags):
    etcd = ctx.etcd("etcd", *flags).start()
    ctx.wait_healthy([etcd], PATIENCE)
    return etcd


def status(ctx, member):
    return ctx.http("GET", f"{member.url}/v2/migration", timeout=PATIENCE).json


def forget_events(ctx, etcd):
    with ThreadPoolExecutor(8) as threads:
        list(threads.map(lambda _: ctx.put(etcd, "/busy", "v"), range(HISTORY)))


@check("import-keeps-hidden-keys", timeout=300)
def hidden_keys(ctx):
    """No event of the etcd shows these keys. Clients use them at a follower, which is then restarted."""
    etcd, members = start_etcd(ctx), ctx.static_cluster()
    used = ["/_read/key", "/_read/beside", "/app/_file", "/_outer/key", "/_outer/_inner/key", "/_missed/key", "/_watched/key", "/_changed/old"]
    for key in [*used, "/_unused/key"]:
        ctx.put(etcd, key, "v")
    forget_events(ctx, etcd)
    quorate(ctx, "import", "--from", etcd.url, "--to", members[0].url)

    leader = ctx.leader(members, PATIENCE)
    follower = next(member for member in members if member is not leader)
    for key in ("/_read/key", "/app/_file", "/_outer/_inner/key"):
        expect_equal(ctx.get(follower, key).node["value"], "v", key)
    for key in ("/_missed/other", "/_nothing/key"):
        expect_equal(ctx.get(follower, key).status, 404, key)
    ctx.http("GET", follower.key("/_watched", wait="true", waitIndex=1))
    ctx.put(etcd, "/_changed/new", "v")
    # Seven directories, `/busy` and `/_changed/new`. The copy has them before the cut-over, because the etcd may be lost.
    count = len(used) + 9
    eventually(lambda: status(ctx, leader)["keys"] == count, PATIENCE, "the copy has the hidden keys")
    follower.kill()
    ctx.wait_healthy([follower.start()], PATIENCE)

    said = quorate(ctx, "import", "--to", leader.url, "--cut-over", "--force", says=[f"with {count} keys", "cannot list its hidden keys"])
    expect("none" not in said and "_quorate" not in said, f"the cut-over says {said!r}")
    etcd.kill()
    expect_equal([ctx.get(follower, key).node["value"] for key in used], ["v"] * len(used), "the values")


@check("import-forced-cut-over-on-a-slow-disk", timeout=300)
def forced_cut_over(ctx):
    """The member notices the loss of the etcd, and its disk is still busy with that when the cut-over arrives."""
    etcd, new = start_etcd(ctx), ctx.member("new", *ctx.urls(), "--election-timeout=10000")
    disk = FaultyDisk(ctx, new)
    ctx.wait_healthy([new.start()], PATIENCE)
    for _ in range(10):
        ctx.put(etcd, "/key", "kept")
    quorate(ctx, "import", "--from", etcd.url, "--to", new.url)
    disk.delay("sync", 1500)
    wipe(ctx, etcd)
    eventually(lambda: status(ctx, new).get("sourceLost"), PATIENCE, "the member notices the loss")
    quorate(ctx, "import", "--to", new.url, "--cut-over", "--force", says="lost its data")
    disk.heal()
    expect_equal(ctx.get(new, "/key").node["value"], "kept", "the key")


@check("import-stops-only-if-a-restart-loses-a-change", timeout=300)
def restarts(ctx):
    """etcd's snapshots alter bytes that are not UTF-8. A write that compares them fails when etcd replays its log."""
    etcd, (new,) = start_etcd(ctx, "--snapshot-count=100"), ctx.static_cluster(1)
    quorate(ctx, "import", "--from", etcd.url, "--to", new.url)

    def write_and_restart_both(**condition):
        """Returns the index of the etcd afterwards."""
        ctx.put(etcd, "/key", b"\xff")
        snapshots = set(etcd.data.glob("member/snap/*.snap"))
        while set(etcd.data.glob("member/snap/*.snap")) <= snapshots:
            ctx.put(etcd, "/busy", b"\xfe")
        index = ctx.put(etcd, "/key", "acknowledged", **condition).node["modifiedIndex"]
        eventually(lambda: status(ctx, new)["index"] >= index, PATIENCE, "the copy has the write")
        etcd.kill()
        new.kill()
        ctx.wait_healthy([etcd.start()], PATIENCE)
        index = ctx.put(etcd, "/later", "v").node["modifiedIndex"]
        ctx.wait_healthy([new.start()], PATIENCE)
        return index

    index = write_and_restart_both()
    eventually(lambda: status(ctx, new)["index"] >= index, PATIENCE, "the copy continues")
    expect_equal(ctx.get(new, "/key").node["value"], "acknowledged", "the key after a harmless restart")

    write_and_restart_both(prevValue=b"\xff")
    expect_equal(ctx.get(etcd, "/key").node["value"], "\ufffd", "the key in the etcd")
    eventually(lambda: status(ctx, new).get("sourceLost"), PATIENCE, "the member notices the loss")
    quorate(ctx, "import", "--to", new.url, "--cut-over", "--force", says="lost its data")
    expect_equal(ctx.get(new, "/key").node["value"], "acknowledged", "the key in the copy")
