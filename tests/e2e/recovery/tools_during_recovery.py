"""What the tools do during a recovery, and after an operator has given the recovered side up."""

from support.checking import check, eventually, expect, expect_equal
from support.fleet import NEVER, Fleet, secret_file, wait_for, wait_for_log, wipe
from support.lost_quorum import FAST, KEY, named_survivor, recover, wait_for_status, write
from support.operating import PATIENCE, endpoints
from support.programs import start

GONE_BACK = "the cluster has lost the changes"


def start_tool(ctx, name, machines, api, *arguments):
    return start(ctx, name, ctx.programs["quorate"], api, *endpoints(machines), *arguments)


def expect_events(machine, watchers):
    def have_printed():
        expect(all(watcher.alive for watcher in watchers), "a watcher has ended")
        write(machine, KEY)
        return all(watcher.output().count(KEY) > count for watcher, count in counts)

    counts = [(watcher, watcher.output().count(KEY)) for watcher in watchers]
    wait_for(have_printed, "all watchers print an event")


def start_watchers(ctx, machines):
    return [
        start_tool(ctx, "watch", machines, "ctl", "watch", KEY),
        start_tool(ctx, "v2-watch", machines, "v2", "watch", "--forever", "--recursive", "/"),
    ]


@check("recover-tools-after-a-split", timeout=200)
def after_a_split(ctx):
    """The old side continues, so revisions fall from 13 digits to one."""
    fleet = Fleet(ctx, flags=(*FAST, "-cluster-secret-file", secret_file(ctx)), vote_delay=NEVER)
    alone, *old = fleet.found(3)
    for machine in old:
        machine.kill()
    recover(ctx, named_survivor(ctx, [alone]))

    def ctl(name, *arguments):
        return start_tool(ctx, name, [alone], "ctl", *arguments)

    watch, v2_watch = watchers = start_watchers(ctx, [alone])
    mirror = ctl("mirror", "make-mirror", "--prefix", KEY, fleet.service.url)
    holder, leader = ctl("holder", "lock", "--ttl=60", "/lock"), ctl("leader", "elect", "/election", "first")
    listener = ctl("listener", "elect", "--listen", "/election")
    wait_for_log([holder], "/lock/")
    waiter = ctl("waiter", "lock", "--ttl=60", "/lock")
    wait_for_log([listener], "first")
    expect_events(alone, watchers)
    wait_for(lambda: ctx.get(fleet.service, KEY).status == 200, "the mirror has copied the key")
    wait_for(lambda: len(ctx.get(alone, "/lock").node["nodes"]) == 2, "two processes want the lock")

    wipe(alone)
    ctx.wait_healthy([machine.start() for machine in old], PATIENCE)
    write(alone.start(), KEY)
    for tool, code in ((watch, 5), (v2_watch, 4), (mirror, 1), (holder, 1), (waiter, 1), (leader, 1)):
        expect_equal(tool.wait_for_exit(PATIENCE), code, f"the exit code of {tool.name}")
    for tool in (*watchers, mirror):
        expect(GONE_BACK in tool.output(), f"{tool.name} says {tool.output()!r}")
    ctl("successor", "elect", "/election", "second")
    wait_for_log([listener], "second")


@check("recover-tools-at-a-member-that-lags")
def at_a_member_that_lags(ctx):
    """For a while, the watchers reach only a member that lacks their last events."""
    behind, *others = members = ctx.static_cluster(extra=FAST)
    write(behind, KEY)
    behind.kill()
    watchers = start_watchers(ctx, members)
    expect_events(others[0], watchers)
    for member in others:
        member.kill()
    named_survivor(ctx, [behind.start()])
    others[0].start()
    expect_events(behind, watchers)


@check("recover-tools-name-the-next-step")
def name_the_next_step(ctx):
    """A new machine waits for a cluster without a quorum. Then the survivor is killed while it works on an order."""
    fleet = Fleet(ctx, flags=FAST, vote_delay=NEVER)
    survivor, *lost = fleet.found(3)
    for machine in lost:
        fleet.pause(machine)
    named_survivor(ctx, [survivor])
    wait_for_status(ctx, fleet.create().start(), f"run `quorate status` on {survivor.name}")

    # The daemon's answer stays `Taken` while it waits for the silent voters.
    command = start(ctx, "recover", ctx.programs["quorate"], "recover", survivor.data, "--yes")

    def is_paused_at_work():
        survivor.pause()
        if any(b"Taken" in note.read_bytes() for note in survivor.data.rglob("recover-answer")):
            return True
        survivor.resume()
        return False

    eventually(is_paused_at_work, PATIENCE, "the daemon has taken an order", interval=0.002)
    survivor.kill()
    survivor.start()
    expect_equal(command.wait_for_exit(PATIENCE), 1, "the exit code of the interrupted command")
    expect("begin again" in command.output(), f"the command says {command.output()!r}")
