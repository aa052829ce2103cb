"""Members are added, promoted, replaced and removed while clients write."""

import json
import shutil
import statistics
import time

from support.checking import QUIET, check, eventually, expect, expect_equal
from support.cluster import request
from support.links import Relay
from support.membership import add, etcdctl, expect_ends_as_removed, id_of, join, listed, remove
from support.writers import SMALL_LOGS, expect_all_written, start_writers, stop_writers, write_times

# In seconds: two election timeouts with the default settings. Limits the median, because a busy machine may delay single writes.
LONGEST_WRITE_PAUSE = 2.0


def send(ctx, method, url, body=None):
    """Sends a request, with a JSON body if there is one. Returns the status and the body."""
    argv = ["curl", "--silent", "--max-time", "15", "-X", method, "-w", "\n%{http_code}", url]
    if body is not None:
        argv += ["-H", "Content-Type: application/json", "-d", json.dumps(body)]
    done = ctx.run(*argv)
    text, _, status = done.stdout.rpartition("\n")
    return int(status), text


def votes(ctx, running, member):
    """Whether the running member lists the other one as a voter."""
    entry = next((entry for entry in listed(ctx, running).values() if entry["name"] == member.name), None)
    return entry is not None and not entry.get("isLearner")


def longest_pause(writers, since, until):
    """The longest time without an acknowledged write, in seconds."""
    moments = [since, *[at for at in write_times(writers, since) if at < until], until]
    return max(late - early for early, late in zip(moments, moments[1:]))


@check("members-grow-and-shrink", timeout=240, needs=[QUIET])
def grow_and_shrink(ctx):
    """A cluster grows from one to seven members, and shrinks to one again, also by removing leaders.

    Meanwhile no acknowledged write is lost, and there is no long time without one.
    """
    members = ctx.static_cluster(size=1, extra=SMALL_LOGS)
    stop, writers = start_writers(members, count=4)
    pauses = {"joins": [], "removals of a leader": [], "removals of a follower": []}
    for number in range(2, 8):
        started = time.monotonic()
        program = "real-etcdctl" if number == 3 else "etcdctl"
        members.append(join(ctx, members[-1], f"m{number}", program=program))
        pauses["joins"].append(longest_pause(writers, started, time.monotonic()))
    for number in range(6):
        # Removes the leader and a follower in turn.
        leader = ctx.leader(members)
        victim = leader if number % 2 == 0 else next(member for member in members if member is not leader)
        members.remove(victim)
        started = time.monotonic()
        remove(ctx, members[0], victim)
        victim.stop()
        time.sleep(0.3)
        role = "leader" if victim is leader else "follower"
        pauses[f"removals of a {role}"].append(longest_pause(writers, started, time.monotonic()))
    for change, seconds in pauses.items():
        text = f"writes paused during {change} for {', '.join(f'{each:.2f}' for each in seconds)} s"
        expect(statistics.median(seconds) < LONGEST_WRITE_PAUSE, text)
        ctx.note(text)
    acknowledged = stop_writers(stop, writers)
    ctx.note(f"{len(acknowledged)} writes acknowledged")
    (last,) = members
    expect_equal([entry["name"] for entry in listed(ctx, last).values()], [last.name], "the members in the end")
    expect_all_written(ctx, last, acknowledged)
    status, text = send(ctx, "DELETE", f"{last.url}/v2/members/{id_of(ctx, last, last)}")
    expect(status == 409 and "last voting member" in text, f"removing the last member: {status} {text}")


@check("members-change-while-one-is-down", timeout=180)
def change_while_one_is_down(ctx):
    """Replaces a killed member. The cluster refuses a removal after which it would have no quorum."""
    members = ctx.static_cluster(extra=SMALL_LOGS)
    stop, writers = start_writers(members, count=4)
    time.sleep(0.5)
    leader = ctx.leader(members)
    dead, other = [member for member in members if member is not leader]
    dead.kill()
    # Until the leader has noticed it, the dead member counts as started.
    time.sleep(5)
    status, text = send(ctx, "DELETE", f"{leader.url}/v2/members/{id_of(ctx, leader, other)}")
    expect(status == 409 and "not enough started members" in text and "2 remaining voters" in text, f"removing one of two running members: {status} {text}")
    remove(ctx, leader, dead)
    members.remove(dead)
    # Without one of the two members there are no writes. When it is running again, the new member can join.
    fresh = add(ctx, leader, "m4").start()
    other.kill()
    time.sleep(0.5)
    other.start()
    eventually(lambda: votes(ctx, leader, fresh), 20, "m4 has a vote")
    ctx.wait_healthy([fresh, other])
    members.append(fresh)
    time.sleep(0.5)
    acknowledged = stop_writers(stop, writers)
    for member in members:
        expect_all_written(ctx, member, acknowledged)
    expect_ends_as_removed(dead.start())


@check("members-follow-a-new-leader", timeout=150)
def follow_a_new_leader(ctx):
    """A member was down while another one was added and became the leader.

    The old member follows the new one only after a member that it lists has reported the new one.
    """
    members = ctx.static_cluster(extra=SMALL_LOGS)
    old = next(member for member in members if not member.leads())
    running = [member for member in members if member is not old]
    ctx.put(running[0], "/before", "v")
    old.kill()
    new = join(ctx, running[0], "m4")
    leader = ctx.leader([*running, new])
    removed = next(member for member in running if member is not leader)
    other = next(member for member in running if member is not removed)
    remove(ctx, other, removed)
    removed.kill()
    ctx.put(other, "/meanwhile", "v")
    # Of the two running voters, only the new member can become the leader, because the old one lacks entries.
    other.kill()
    old.start()
    eventually(lambda: "no other member that this one lists answers" in old.output(), 30, "the log of the old member reports why it waits")
    expect(not old.healthy(), "the old member follows a member that it does not know")
    started = time.monotonic()
    other.start()
    eventually(lambda: old.healthy() and new.healthy(), 30, "the old member follows the new one")
    ctx.note(f"followed after {time.monotonic() - started:.1f} s")
    for path in ("/before", "/meanwhile"):
        expect_equal(ctx.get(old, path).node["value"], "v", f"{path} on the old member")
    ctx.put(old, "/through/old", "v")
    expect_equal(ctx.get(new, "/through/old").node["value"], "v", "a write that the old member has acknowledged")
    names = sorted(member.name for member in (old, other, new))
    eventually(lambda: sorted(entry["name"] for entry in listed(ctx, old).values()) == names, 10, "the old member lists the new one")
    ctx.wait_healthy([old, other, new])


@check("members-snapshot-resumes", timeout=150)
def snapshot_resumes(ctx):
    """A new member receives a snapshot. When the connection breaks, the transfer continues where it stopped."""
    mib = 1 << 20
    first = ctx.static_cluster(size=1, extra=SMALL_LOGS)[0]
    value = "v" * (mib // 2)
    for number in range(64):
        ctx.put(first, f"/large/{number}", value)
    stop, writers = start_writers([first], count=2)
    relay = Relay(ctx, 20 * mib)
    fresh = add(ctx, first, "m2", relay=relay)
    started = time.monotonic()
    fresh.start()
    eventually(lambda: votes(ctx, first, fresh), 60, "m2 has a vote")
    ctx.wait_healthy([first, fresh])
    ctx.note(f"the new member had a vote after {time.monotonic() - started:.1f} s")
    acknowledged = stop_writers(stop, writers)
    expect(relay.cut, f"the connection was not cut: {relay.passed}")
    passed = sum(relay.passed)
    ctx.note(f"it received {passed / mib:.1f} MiB")
    # The snapshot has 32 MiB. Some of it is lost when the connection breaks. Sending it again would make 52 MiB.
    expect(passed < 44 * mib, f"the new member received {passed / mib:.1f} MiB: {relay.passed}")
    expect_all_written(ctx, fresh, acknowledged)
    for number in (0, 63):
        expect(ctx.get(fresh, f"/large/{number}").node["value"] == value, f"/large/{number} on the new member")
    left = [path.name for path in (fresh.data / "member/state").iterdir() if path.name.startswith("quorate-")]
    expect_equal(left, [], "temporary files of the snapshot")


@check("members-wiped", timeout=120)
def wiped(ctx):
    """A member that has lost its data refuses to start. Its error message describes how to replace it."""
    members = ctx.static_cluster(extra=SMALL_LOGS)
    ctx.put(members[0], "/kept", "yes")
    lost = next(member for member in members if not member.leads())
    running = next(member for member in members if member is not lost)
    lost.stop()
    shutil.rmtree(lost.data)
    ctx.expect_refusal(lost.start(), "quorate ctl member remove", one_line=False)
    ctx.put(running, "/meanwhile", "yes")
    remove(ctx, running, lost)
    fresh = join(ctx, running, lost.name + "b")
    expect_equal(ctx.get(fresh, "/kept").node["value"], "yes", "/kept on the new member")
    ctx.put(fresh, "/after", "yes")


@check("members-standby", timeout=120)
def standby(ctx):
    """A member that joins a full cluster with its discovery URL has no vote until it is promoted."""
    token = ctx.new_token(ctx.discovery_service())
    members = [ctx.old_style(f"m{number}", token).start() for number in (1, 2, 3)]
    ctx.expect_forms(members)
    fourth = ctx.old_style("m4", token).start()
    ctx.wait_healthy([fourth])
    eventually(lambda: "m4" in [entry["name"] for entry in listed(ctx, members[0]).values()], 10, "m4 is listed")
    entry = next(entry for entry in listed(ctx, members[0]).values() if entry["name"] == "m4")
    expect_equal(entry.get("isLearner"), True, "whether m4 is a learner")
    ctx.put(fourth, "/through/standby", "v")
    expect_equal(ctx.get(members[1], "/through/standby").node["value"], "v", "a write that m4 has acknowledged")
    expect_equal(ctx.get(fourth, "/formed/0").node["value"], "m1", "a write before m4 joined")
    fourth.kill()
    fourth.start()
    ctx.wait_healthy([fourth])
    expect_equal(len(listed(ctx, fourth)), 4, "number of members after the restart of m4")
    done = etcdctl(ctx, members[0], "member", "promote", entry["id"])
    expect_equal(done.stdout.strip(), f"Promoted member {entry['id']}", f"etcdctl member promote: {done.stderr}")
    expect(votes(ctx, members[0], fourth), "m4 has no vote")
    # Three of four members are a quorum, two are not.
    members[0].kill()
    ctx.put(fourth, "/after", "v")
    members[1].kill()
    try:
        answer = request("PUT", fourth.key("/no/quorum"), {"value": "v"}, timeout=3)
        expect(answer.status >= 500, f"a write with two of four members: {answer.text}")
    except OSError:
        pass


@check("members-force-new-cluster", timeout=120)
def force_new_cluster(ctx):
    """One member continues alone with all its keys. The other old members cannot take part any more."""
    members = ctx.static_cluster(extra=SMALL_LOGS)
    for number in range(300):
        ctx.put(members[number % 3], f"/kept/{number}", number)
    index = ctx.put(members[0], "/last", "v", ttl=60).index
    for member in members:
        member.kill()
    survivor, *others = members
    survivor.argv.append("--force-new-cluster")
    survivor.start()
    ctx.wait_healthy([survivor])
    expect_equal([entry["name"] for entry in listed(ctx, survivor).values()], ["m1"], "the members")
    expect_equal(len(ctx.get(survivor, "/kept").node["nodes"]), 300, "number of keys")
    expect(ctx.get(survivor, "/last").index >= index, "the index went back")
    survivor.kill()
    survivor.argv.pop()
    survivor.start()
    ctx.wait_healthy([survivor])
    others[0].start()
    eventually(lambda: "it was removed from the cluster" in others[0].output(), 10, "the log of another member reports its removal")
    expect(not others[0].healthy(), "a removed member is healthy")
    fresh = join(ctx, survivor, "m9")
    ctx.put(fresh, "/grown", "again")
    expect_equal(ctx.get(survivor, "/grown").node["value"], "again", "/grown")


@check("members-force-new-cluster-of-a-removed-member", timeout=90)
def force_new_cluster_of_a_removed_member(ctx):
    """Also a member whose log contains its own removal can continue alone."""
    other, removed = ctx.static_cluster(size=2)
    for number in range(50):
        ctx.put(other, f"/kept/{number}", number)
    remove(ctx, other, removed)
    for member in (other, removed):
        member.kill()
    removed.argv.append("--force-new-cluster")
    for _ in range(2):
        removed.start()
        ctx.wait_healthy([removed])
        expect_equal([entry["name"] for entry in listed(ctx, removed).values()], [removed.name], "the members")
        expect_equal(len(ctx.get(removed, "/kept").node["nodes"]), 50, "number of keys")
        ctx.put(removed, "/after", "v")
        removed.kill()
        removed.argv = [arg for arg in removed.argv if arg != "--force-new-cluster"]


@check("members-refusals", timeout=90)
def refusals(ctx):
    """Invalid changes fail with the errors of etcd, and have no effect."""
    members = ctx.static_cluster()
    url = f"{members[1].url}/v2/members"
    before = listed(ctx, members[0])
    own, peer = next((found, entry["peerURLs"]) for found, entry in before.items() if entry["name"] == "m1")
    table = [
        ("POST", "", {"peerURLs": peer}, 409, "peerURL exists"),
        ("POST", "", {"peerURLs": []}, 400, "no valid URLs given"),
        ("POST", "", {"peerURLs": ["ftp://h:1"]}, 400, "URL scheme must be http"),
        ("POST", "", {"peerURLs": ["http://h"]}, 400, "host:port"),
        ("POST", "", {"peerURLs": ["http://h:1/p"]}, 400, "must not contain a path"),
        ("POST", "", "text", 400, ""),
        ("PUT", f"/{own}", {"peerURLs": before[next(i for i in before if i != own)]["peerURLs"]}, 409, "peerURL exists"),
        ("PUT", "/1234", {"peerURLs": ["http://127.0.0.1:9"]}, 404, "No such member: 1234"),
        ("DELETE", "/1234", None, 404, "No such member: 1234"),
        ("DELETE", "/xyz", None, 404, "No such member: xyz"),
        ("POST", "/1234/promote", None, 404, "No such member: 1234"),
    ]
    for method, path, body, status, text in table:
        got, answer = send(ctx, method, url + path, body)
        expect(got == status and text in answer, f"{method} {path} {body}: {got} {answer}")
    done = ctx.run("curl", "--silent", "-X", "POST", "-d", "x", url)
    expect("Bad Content-Type" in done.stdout, f"a body with another content type: {done.stdout}")
    same_name = etcdctl(ctx, members[0], "member", "add", members[1].name, "http://127.0.0.1:9")
    hint = f"etcdctl member remove {id_of(ctx, members[0], members[1])}"
    expect(same_name.returncode != 0 and hint in same_name.stderr, f"adding a member with the name of another: {same_name}")
    expect_equal(listed(ctx, members[2]), before, "the members after the refused changes")
    # Adds and removes a member that is never started. Its ID is not used again.
    status, text = send(ctx, "POST", url, {"peerURLs": ["http://127.0.0.1:9"]})
    expect_equal(status, 201, f"adding a member: {text}")
    unstarted = json.loads(text)["id"]
    expect_equal(send(ctx, "PUT", f"{url}/{unstarted}", {"peerURLs": ["http://127.0.0.1:10"]})[0], 204, "updating it")
    expect_equal(listed(ctx, members[1])[unstarted]["peerURLs"], ["http://127.0.0.1:10"], "its new URL")
    expect_equal(send(ctx, "DELETE", f"{url}/{unstarted}")[0], 204, "removing it")
    status, text = send(ctx, "DELETE", f"{url}/{unstarted}")
    expect(status == 410 and "permanently removed" in text, f"removing it twice: {status} {text}")
    # A member that was not added cannot join.
    unknown = ctx.member(
        "m9", "--name", "m9", "--listen-client-urls", "http://{client}", "--listen-peer-urls", "http://{peer}",
        "--advertise-client-urls", "http://{client}", "--initial-advertise-peer-urls", "http://{peer}",
        "--initial-cluster", "m9=http://{peer}," + ",".join(f"m1={u}" for u in peer),
        "--initial-cluster-state", "existing",
    )  # fmt: skip
    ctx.expect_refusal(unknown.start(), "quorate ctl member add m9", timeout=30)
    # The API of etcd 0.4 removes a member by its name, also on the member itself, but not on the peer port.
    removed = next(member for member in members if member is not ctx.leader(members))
    path = f"/v2/admin/machines/{removed.name}"
    expect_equal(send(ctx, "DELETE", f"http://{removed.host}:{removed.peer_port}{path}")[0], 405, "a removal on the peer port")
    expect_equal(send(ctx, "DELETE", removed.url + path)[0], 200, "a removal by name")
    rest = [member for member in members if member is not removed]
    eventually(lambda: removed.name not in {entry["name"] for entry in listed(ctx, rest[0]).values()}, 5, "it is removed")
    ctx.put(rest[1], "/after", "v")
