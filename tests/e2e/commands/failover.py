"""The commands that run for long outlive the members that they were started with."""

import shutil
import time

from support import gateway
from support.checking import check, eventually, expect, expect_equal
from support.fleet import Fleet
from support.operating import metric
from support.programs import start

WATCHERS = "etcd_debugging_store_watchers"
# The commands ask for the members every 10 seconds.
FOLLOW_SECONDS = 12


def command(ctx, tool, members, *arguments):
    endpoints = ",".join(member.url for member in members)
    return start(ctx, f"{tool}-{len(ctx.members)}", ctx.programs["quorate"], tool, "--endpoints", endpoints, *arguments)


def start_watchers(ctx, members, *v2_flags):
    return [
        command(ctx, "v2", members, *v2_flags, "watch", "--forever", "/key"),
        command(ctx, "v2", members, *v2_flags, "exec-watch", "/key", "--", "sh", "-c", "echo $ETCD_WATCH_VALUE"),
    ]


def expect_events(watchers, events):
    for watcher in watchers:
        eventually(lambda w=watcher: events[-1] in w.output() or not w.alive, 60, f"{watcher.name} prints {events[-1]}")
        expect_equal([line for line in watcher.output().splitlines() if line.startswith("event")], events, f"the events of {watcher.name}")


@check("consumers-leave-a-frozen-member")
def frozen(ctx):
    """The cluster has had no write, so the watches begin at index 0."""
    members = ctx.static_cluster()
    watchers = start_watchers(ctx, members, "--no-sync")
    eventually(lambda: metric(members[0].url, WATCHERS) == len(watchers), 30, "all watch at the first member")
    # This request passes the member after it has sent the headers of the watches.
    ctx.get(members[0], "/")
    members[0].pause()
    watchers.append(command(ctx, "v2", members, "--no-sync", "watch", "--forever", "--after-index", "1", "/key"))
    writer = ctx.leader(members[1:], timeout=30)
    ctx.put(writer, "/key", "event 1")
    expect_events(watchers[:2], ["event 1"])
    ctx.put(writer, "/key", "event 2")
    expect_events(watchers[:2], ["event 1", "event 2"])
    expect_events(watchers[2:], ["event 2"])


@check("consumers-outlive-all-members", timeout=240)
def outlive(ctx):
    flags = ["--history-events", "12"]
    (old,) = ctx.static_cluster(size=1, extra=flags)
    watchers = [*start_watchers(ctx, [old]), command(ctx, "ctl", [old], "watch", "/key")]
    eventually(lambda: metric(old.url, WATCHERS) == len(watchers), 30, "all watch")
    services = [command(ctx, tool, [old], "announce", f"/services/{tool}", "v") for tool in ("v2", "ctl")]
    lock = command(ctx, "ctl", [old], "lock", "--ttl", "60", "/lock")
    archive = command(ctx, "archive", [old], ctx.dir / "archive")
    eventually(lambda: "/lock/" in lock.output() and "saved a base" in archive.output(), 30, "the lock and the archive have begun")

    old.kill()
    eventually(lambda: "still trying" in watchers[0].output(), 30, "the watch notices the outage")
    ctx.wait_healthy([old.start()])
    ctx.put(old, "/key", "event 1")
    expect_events(watchers, ["event 1"])

    # Meanwhile, the last event of the watches leaves the history.
    new = join(ctx, old, flags)
    for pause in (FOLLOW_SECONDS / 2, FOLLOW_SECONDS / 2, 0):
        for number in range(5):
            ctx.put(old, "/other", str(number))
        time.sleep(pause)
    (listed,) = (member for member in ctx.http("GET", f"{new.url}/v2/members").json["members"] if member["name"] == old.name)
    ctx.http("DELETE", f"{new.url}/v2/members/{listed['id']}")
    old.wait_for_exit(30)
    ctx.wait_healthy([new])
    ctx.put(new, "/key", "event 2")
    expect_events(watchers, ["event 1", "event 2"])
    for holder in (*services, lock):
        holder.stop()
        expect_equal(holder.process.returncode, 0, f"the exit code of {holder.name}")
    expect_equal(gateway.pairs(new, "/services/") | gateway.pairs(new, "/lock/"), {}, "the keys after their owners have stopped")

    def is_archived():
        return "/key" in ctx.run(ctx.programs["quorate"], "changes", "--from", ctx.dir / "archive", "--since", revision, "/key").stdout

    revision = gateway.put(new, "/other", "last")["header"]["revision"]
    ctx.put(new, "/key", "last")
    eventually(is_archived, 30, "the archive has a write to the new member", interval=0.5)


@check("consumers-report-a-gap-in-the-history")
def gap(ctx):
    """A watch that has missed events fails, instead of continuing without them."""
    (member,) = ctx.static_cluster(size=1, extra=["--history-events", "12"])
    watchers = start_watchers(ctx, [member])
    eventually(lambda: metric(member.url, WATCHERS) == len(watchers), 30, "all watch")
    ctx.put(member, "/key", "event 1")
    expect_events(watchers, ["event 1"])

    for watcher in watchers:
        watcher.pause()
    member.kill()
    ctx.wait_healthy([member.start()])
    ctx.put(member, "/key", "event 2")
    for number in range(50):
        ctx.put(member, "/other", str(number))
    ctx.put(member, "/key", "event 3")
    for watcher in watchers:
        watcher.resume()
        expect(watcher.wait_for_exit(60) != 0 and "401" in watcher.output(), f"{watcher.name} has printed {watcher.output()}")
    expect_events(watchers, ["event 1"])


@check("consumers-know-the-standbys")
def standbys(ctx):
    """A standby gets the only vote, and the old voter is gone before the commands ask for the members again."""
    fleet = Fleet(ctx, size=1)
    old, new = fleet.join(), fleet.join()
    watcher = command(ctx, "ctl", [old], "watch", "/key")
    eventually(lambda: metric(old.url, "etcd_debugging_mvcc_watcher_total") == 1, 30, "the command watches")
    ctx.put(old, "/key", "event 1")
    expect_events([watcher], ["event 1"])
    # The command asks for the members just after its start.
    time.sleep(2)
    old.stop(30)
    ctx.wait_healthy([new])
    ctx.put(new, "/key", "event 2")
    expect_events([watcher], ["event 1", "event 2"])


def join(ctx, old, flags):
    new = ctx.member("new", "--name", "new", *ctx.urls(), *flags)
    peers = {member.name: f"http://127.0.0.1:{member.peer_port}" for member in (old, new)}
    done = ctx.run(ctx.programs["etcdctl"], "--endpoints", old.url, "member", "add", new.name, peers[new.name])
    expect_equal(done.returncode, 0, f"the exit code of member add ({done.stderr})")
    new.argv += ["--initial-cluster", ",".join(f"{name}={url}" for name, url in peers.items()), "--initial-cluster-state", "existing"]
    ctx.wait_healthy([new.start()])
    return new


@check("consumers-notice-a-wiped-cluster")
def wiped(ctx):
    (member,) = ctx.static_cluster(size=1)
    ctx.put(member, "/key", "before")
    watchers = start_watchers(ctx, [member])
    eventually(lambda: metric(member.url, WATCHERS) == len(watchers), 30, "all watch")
    ctx.put(member, "/key", "event 1")
    expect_events(watchers, ["event 1"])
    member.kill()
    eventually(lambda: all("still trying" in watcher.output() for watcher in watchers), 30, "the watches notice the outage")
    shutil.rmtree(member.data)
    member.start()
    for watcher in watchers:
        expect_equal(watcher.wait_for_exit(30), 4, f"the exit code of {watcher.name}")
        expect("has lost the changes" in watcher.output(), f"{watcher.name} says {watcher.output()!r}")
