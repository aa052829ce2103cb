"""`quorate follow` keeps a command informed."""

import json
import time

from support import gateway
from support.checking import MOUNTS, check, eventually, expect, expect_equal
from support.cluster import ROOT, is_running
from support.manual import expect_printed
from support.operating import PATIENCE, quorate
from support.programs import start
from support.service_lookups import Follower, Server


def line(number):
    return f"10.0.0.{number}:8080 /services/web/{number}"


def register(ctx, member, number):
    ctx.put(member, f"/services/web/{number}", f"10.0.0.{number}:8080")


@check("follow-without-a-writable-disk", needs=[MOUNTS])
def read_only(ctx):
    [member] = ctx.static_cluster(size=1)
    register(ctx, member, 1)
    directory = ctx.dir / "tmp"
    directory.mkdir()
    container = ["unshare", "--mount", "sh", "-c", 'mount -t tmpfs -o ro tmpfs "$TMPDIR" && exec "$@"', "sh"]
    command = [ctx.programs["quorate"], "follow", "--endpoints", member.url, "/services/web", "--", "cat"]
    follower = start(ctx, "follow", *container, *command, env={"TMPDIR": str(directory)})
    eventually(lambda: line(1) in follower.output(), PATIENCE, "the command gets the list")


@check("follow-lists")
def lists(ctx):
    [member] = ctx.static_cluster(size=1)
    plain, keeping = Follower(ctx, member, "plain"), Follower(ctx, member, "keeping", "--keep-last")
    as_json = Follower(ctx, member, "json", "--json")
    plain.wait_for()
    keeping.wait_for_log("has no instances")

    # Both APIs, and all forms of an address.
    register(ctx, member, 1)
    gateway.put(member, "/services/web/2", '{"Op":0,"Addr":"10.0.0.2:8080"}')
    ctx.put(member, "/services/web/3", '{"host":"10.0.0.3","port":8080}')
    for follower in (plain, keeping):
        follower.wait_for(line(1), line(2), line(3))
    expect_printed("Let nginx follow", plain.runs()[-1] + "\n")

    # None of these changes the list.
    count = len(plain.runs())
    register(ctx, member, 1)
    ctx.put(member, "/services/web-old/1", "10.0.0.9:8080")
    gateway.put(member, "/services/web/_down/4", "10.0.0.4:8080")
    ctx.put(member, "/services/web/5", "x; }")
    plain.wait_for_log("/services/web/5 is left out")
    bad = {"key": "/services/web/5", "value": "x; }", "address": None}
    eventually(lambda: as_json.runs() and json.loads(as_json.runs()[-1])[3:] == [bad], PATIENCE, "the JSON has the bad value")

    ctx.http("DELETE", member.key("/services/web", recursive="true"))
    plain.wait_for()
    expect_equal(len(plain.runs()), count + 1, "the number of runs")
    eventually(lambda: keeping.process.output().count("has no instances") == 2, PATIENCE, "a second warning")
    register(ctx, member, 6)
    keeping.wait_for(line(6))
    expect("" not in keeping.runs(), f"--keep-last has passed an empty list: {keeping.runs()}")

    ctx.put(member, "/services/db", "10.0.0.7:5432")
    Follower(ctx, member, "single", prefix="/services/db").wait_for("10.0.0.7:5432 /services/db")


@check("follow-runs")
def runs(ctx):
    [member] = ctx.static_cluster(size=1)
    register(ctx, member, 1)
    slow = Follower(ctx, member, "slow", script="until test -e go; do sleep 0.1; done")
    failing = Follower(ctx, member, "failing", script="test -e go")
    hanging = Follower(ctx, member, "hanging", "--timeout=1s", script="trap '' TERM; sleep 1000 & echo $! >> children; wait")

    slow.wait_for(line(1))
    eventually(lambda: failing.runs()[:2] == [line(1)] * 2, PATIENCE, "a failed run is repeated")
    failing.wait_for_log("exit status: 1")
    for number in range(2, 10):
        register(ctx, member, number)
    everything = [line(number) for number in range(1, 10)]
    failing.wait_for(*everything)
    expect_equal(slow.runs(), [line(1)], "the runs while the first has not ended")
    # The slow follower reads the same changes meanwhile.
    hanging.wait_for_log("has not ended within 1s")
    (ctx.dir / "go").touch()
    slow.wait_for(*everything)
    expect_equal(len(slow.runs()), 2, "the number of runs after a burst")

    hanging.wait_for(*everything)
    for follower in (slow, failing, hanging):
        follower.process.stop(PATIENCE)
        expect_equal(follower.process.process.returncode, 0, "the exit code after SIGTERM")
    children = (ctx.dir / "children").read_text().split()
    eventually(lambda: not any(is_running(int(child)) for child in children), PATIENCE, "no child of a run is left")

    follow = [ctx.programs["quorate"], "follow", "--endpoints", member.url]
    for arguments, code, text in (("/a -- /no/such", 1, "cannot run /no/such"), ("/a", 2, "COMMAND"), ("/a --timeout=0s -- true", 2, "30s")):
        done = ctx.run(*follow, *arguments.split())
        expect(done.returncode == code and text in done.stderr, f"follow {arguments}: {done}")


@check("follow-a-silent-member", timeout=240)
def silent_member(ctx):
    """The follower starts before the cluster, and knows only the member that then freezes."""
    members = ctx.static_cluster(start=False)
    follower = Follower(ctx, members[0], "follower")
    follower.wait_for_log("waiting for the keys")
    expect_equal(follower.runs(), [], "the runs without a cluster")
    for member in members:
        member.start()
    ctx.wait_healthy(members)
    register(ctx, members[0], 1)
    follower.wait_for(line(1))
    # It looks for members every 10 seconds.
    time.sleep(12)
    members[0].pause()
    ctx.leader(members[1:], PATIENCE)
    register(ctx, members[1], 2)
    follower.wait_for(line(1), line(2))

    # Without a quorum, a new follower gets the keys of one member.
    members[2].pause()
    late = Follower(ctx, members[1], "late")
    late.wait_for(line(1), line(2))
    late.wait_for_log("no quorum confirms")

    # That member may be behind, so it cannot say that a service has no instances.
    unsure = Follower(ctx, members[1], "unsure", prefix="/services/db")
    dns = Server(ctx, members[1])
    dns.wait_for("web.DOMAIN", "10.0.0.1", "10.0.0.2")
    unsure.wait_for_log("no quorum confirms")
    expect_equal(dns.head("db.DOMAIN")[0], "SERVFAIL", "the code for a name that the member lacks")
    time.sleep(1)
    expect_equal(unsure.runs(), [], "the runs before a quorum has confirmed the empty list")
    members[2].resume()
    unsure.wait_for()
    eventually(lambda: dns.head("db.DOMAIN")[0] == "NXDOMAIN", PATIENCE, "a quorum confirms that the name does not exist")


@check("follow-without-the-right", modes=("users",))
def without_the_right(ctx):
    [member] = ctx.static_cluster(size=1)
    register(ctx, member, 1)
    follower = Follower(ctx, member, "follower")
    follower.wait_for(line(1))

    def change_user(action):
        done = ctx.run(ctx.programs["quorate"], "ctl", "--endpoints", member.url, "--user", ROOT, "user", action, "app", "all")
        expect_equal(done.returncode, 0, f"the exit code of {action}: {done.stderr}")

    change_user("revoke-role")
    follower.wait_for_log("permission denied")
    done = ctx.run(ctx.programs["quorate"], "follow", "--endpoints", member.url, "/services", "--", "echo", "ran")
    expect(done.returncode == 1 and "permission denied" in done.stderr and not done.stdout, f"a start without the right: {done}")
    change_user("grant-role")
    register(ctx, member, 2)
    follower.wait_for(line(1), line(2))
    expect_equal(len(follower.runs()), 2, "the number of runs")

    # The right to the keys below the prefix is enough.
    change_user("revoke-role")
    for command in ("role add web", "role grant-permission web --prefix read /services/web/", "user grant-role app web"):
        quorate(ctx, "ctl", "--endpoints", member.url, "--user", ROOT, *command.split())
    Follower(ctx, member, "narrow").wait_for(line(1), line(2))
