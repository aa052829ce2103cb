"""Members with full, broken and slow disks."""

import contextlib
import errno
import os
import statistics
import subprocess
import time

from support.checking import MOUNTS, QUIET, check, eventually, expect, expect_equal, expect_unless_busy, retry
from support.cluster import can_write, request
from support.disks import DISK_MIB, MIB, FaultyDisk, faulty_cluster, fill, free_disk, free_mib, give_own_disk, mount
from support.membership import add
from support.operating import metric
from support.watching import Waiter

# With less free space, the disk is "nearly full".
RESERVE_MIB = DISK_MIB // 10


def health(ctx, member):
    return ctx.http("GET", f"{member.url}/health").text


def disk_cluster(ctx, extra=(), size=3):
    members = ctx.static_cluster(size, start=False, extra=extra)
    for member in members:
        give_own_disk(ctx, member)
        member.start()
    ctx.wait_healthy(members)
    return members


def expect_no_space(ctx, member, path):
    answer = ctx.http("PUT", member.key(path), {"value": "v"})
    expect_equal((answer.status, answer.json["errorCode"]), (507, 300), f"a write on {member.name} with a full disk")
    expect("no space" in answer.json["cause"], f"the error does not contain the reason: {answer.text}")


def reads(member, path):
    """Whether a local read finds the key."""
    try:
        return request("GET", member.key(path, quorum="false"), timeout=2).status == 200
    except OSError:
        return False


@check("disk-full-of-one-member", timeout=120)
def full_follower(ctx):
    """With a full disk, one member still serves reads, and can restart. It recovers when there is free space."""
    members = disk_cluster(ctx)
    ctx.put(members[0], "/announce/web", "10.0.0.7:80", ttl=600)
    leader = ctx.leader(members)
    full = next(member for member in members if member is not leader)
    rest = [member for member in members if member is not full]
    fill(full, 0)
    # More than the log has preallocated.
    value = "v" * 60_000
    for number in range(100):
        ctx.put(rest[number % 2], f"/during/{number % 10}", f"{number} {value}")
    eventually(lambda: "DISKFULL" in health(ctx, full), 5, f"{full.name} reports that its disk is full")
    # After an election timeout, the write that waits for space must not count as a stalled disk.
    time.sleep(2)
    expect('"health":"false"' in health(ctx, full), "it does not count towards a quorum")
    # It may still be applying the writes.
    eventually(lambda: ctx.http("GET", f"{full.url}/health?exclude=NOSPACE").status == 200, 10, "the health for load balancers of reads")
    for query in ({}, {"quorum": "false"}):
        expect_equal(ctx.get(full, "/announce/web", **query).node["value"], "10.0.0.7:80", f"a key on {full.name}, read with {query}")
    expect_equal(ctx.get(full, "/during/9").node["value"][:2], "99", f"a later write, read on {full.name}")
    # The member forwards writes to the leader.
    ctx.put(full, "/during/through-it", "v")
    expect("the disk is full" in full.output(), "the log does not report the full disk")
    full.kill()
    full.start()
    eventually(lambda: reads(full, "/announce/web"), 20, f"{full.name} starts with a full disk")
    ctx.put(rest[0], "/during/restarted", "v")
    freed = time.monotonic()
    free_disk(full)
    eventually(lambda: metric(full.url, 'quorate_alarm{type="DISKFULL"}') == 0, 10, "the alarm ends")
    eventually(lambda: health(ctx, full) == '{"health":"true"}', 10, f"{full.name} is healthy")
    ctx.note(f"healthy {time.monotonic() - freed:.1f} s after there was free space")
    # Without one of the others, the cluster needs the vote of this member.
    rest[0].kill()
    ctx.leader([full, rest[1]], timeout=15)
    eventually(lambda: can_write(full, "/after"), 15, "a write with its vote")
    for path in ("/during/through-it", "/during/restarted", "/announce/web"):
        expect_equal(ctx.get(full, path).status, 200, f"{path} on {full.name}")


@check("disk-full-of-the-leader", timeout=120)
def full_leader(ctx):
    """The leader transfers the leadership before its disk is full. Writes fail only for a short time."""
    members = disk_cluster(ctx)
    leader = ctx.leader(members)
    rest = [member for member in members if member is not leader]
    ctx.put(leader, "/before", "v")
    fill(leader, RESERVE_MIB / 2)
    successor = eventually(lambda: next((member for member in rest if member.leads()), None), 10, "another leader")
    eventually(lambda: can_write(leader, "/after"), 5, "a write on the former leader")
    expect("NOSPACE" in health(ctx, leader), "its health does not report the low disk space")
    expect_equal(health(ctx, successor), '{"health":"true"}', "the health of the new leader")
    fill(leader, 0)
    for number in range(30):
        ctx.put(rest[number % 2], f"/more/{number}", "v" * 5000)
    expect_equal(ctx.get(leader, "/more/29").status, 200, "a later write, read on the former leader")
    expect(not leader.leads(), "a member with a full disk is the leader")
    free_disk(leader)
    eventually(lambda: health(ctx, leader) == '{"health":"true"}', 10, "the member is healthy")


@check("disk-full-of-all-members", timeout=120)
def all_full(ctx):
    """Members reject writes before the disks are full. Reads, watches, renewals, deletes and expiry still work."""
    members = disk_cluster(ctx)
    ctx.put(members[0], "/announce/web", "10.0.0.7:80", ttl=600)
    ctx.put(members[0], "/announce/short", "v", ttl=4)
    ctx.put(members[0], "/announce/old", "v")
    for member in members:
        fill(member, RESERVE_MIB / 2)
    for member in members:
        eventually(lambda member=member: "NOSPACE" in health(ctx, member), 5, f"{member.name} reports the low disk space")
    for member in members:
        eventually(lambda member=member: not can_write(member, "/refused"), 5, f"{member.name} rejects writes")
        expect_no_space(ctx, member, "/refused")
        expect_no_space(ctx, member, "/announce/web")
        ctx.put(member, "/announce/web", "10.0.0.7:80", ttl=600)
        expect_equal(ctx.get(member, "/announce/web").node["value"], "10.0.0.7:80", f"a key read on {member.name}")
        # The leader rejects the writes. Its next heartbeat informs the others.
        eventually(lambda member=member: "WRITESREFUSED" in health(ctx, member), 1, f"{member.name} reports the rejected writes")
        expect_equal(metric(member.url, 'quorate_alarm{type="WRITESREFUSED"}'), 1, "the metric of this alarm")
        expect_equal(ctx.http("GET", f"{member.url}/health").status, 503, "the health of a member that refuses writes")
        # The leader may be handing over to the last member that noticed, and no member is healthy without a leader.
        for_reads = f"{member.url}/health?exclude=NOSPACE"
        eventually(lambda url=for_reads: ctx.http("GET", url).status == 200, 5, "the health for load balancers of reads")
    waiter = Waiter(members[1], "/announce/old")
    answer = ctx.http("DELETE", members[2].key("/announce/old"))
    expect_equal(answer.status, 200, "a delete with all disks nearly full")
    expect_equal(waiter.event()["action"], "delete", "the event of the watcher")
    eventually(lambda: ctx.get(members[0], "/announce/short").status == 404, 8, "keys still expire")
    for member in members:
        expect(free_mib(member) > 0.5, f"{member.name} used up its reserve")
    freed = time.monotonic()
    for member in members[:2]:
        free_disk(member)
    # Two of three members with free space form a quorum.
    eventually(lambda: can_write(members[0], "/back/first"), 10, "writes succeed again")
    ctx.note(f"writes succeeded {time.monotonic() - freed:.1f} s after there was free space")
    free_disk(members[2])
    for member in members:
        eventually(lambda member=member: health(ctx, member) == '{"health":"true"}', 10, f"{member.name} is healthy")
        ctx.put(member, f"/back/{member.name}", "v")


@check("disk-full-during-an-election", timeout=120)
def full_during_election(ctx):
    """The loss of the leader does not end the alarm."""
    members = disk_cluster(ctx)
    for member in members:
        fill(member, RESERVE_MIB / 2)
    for alarm in ("NOSPACE", "WRITESREFUSED"):
        eventually(lambda alarm=alarm: all(alarm in health(ctx, member) for member in members), 10, f"all members report {alarm}")
    leader = ctx.leader(members)
    rest = [member for member in members if member is not leader]
    leader.kill()

    def has_successor():
        for member in rest:
            expect("WRITESREFUSED" in health(ctx, member), f"{member.name} has ended the alarm")
        return any(member.leads() for member in rest)

    deadline = time.monotonic() + 30
    while not has_successor():
        expect(time.monotonic() < deadline, "there is no new leader")
    for member in rest:
        expect_no_space(ctx, member, "/refused")
        free_disk(member)
    eventually(lambda: all(health(ctx, member) == '{"health":"true"}' for member in rest), 10, "the alarm ends")


@check("disk-nearly-full-frees-its-log", timeout=300)
def renewals_free_the_log(ctx):
    """Less than half of the reserve is free. At 1 MB per second, the renewals would use that up within a minute."""
    (member,) = ctx.static_cluster(1, start=False, extra=[f"--disk-reserve-bytes={128 * MIB}", "--history-bytes=100000", "--v3-history-bytes=100000"])
    give_own_disk(ctx, member, 200)
    ctx.wait_healthy([member.start()])
    ctx.put(member, "/announce/web", "first", ttl=600)
    fill(member, 60)
    eventually(lambda: "NOSPACE" in health(ctx, member), 10, "the alarm")
    began = time.monotonic()
    for number in range(13_000):
        ctx.put(member, "/announce/web", f"{number} {'v' * 4000}", ttl=600)
        time.sleep(max(0, began + number * 0.004 - time.monotonic()))


@check("disk-without-inodes")
def without_inodes(ctx):
    (member,) = ctx.static_cluster(1, start=False)
    mount(ctx, member, "-t", "tmpfs", "-o", "size=1g,nr_inodes=2000,mode=700", "tmpfs")
    ctx.wait_healthy([member.start()])
    ctx.put(member, "/announce/web", "10.0.0.7:80", ttl=600)
    files = [member.data / "member" / f"{number}.tmp" for number in range(os.statvfs(member.data).f_favail - 50)]
    for file in files:
        file.touch()
    eventually(lambda: "NOSPACE" in health(ctx, member) and "free_inodes=" in member.output(), 10, "the alarm and its cause")
    expect_no_space(ctx, member, "/refused")
    ctx.put(member, "/announce/web", "10.0.0.7:80", ttl=600)
    for file in files:
        file.unlink()
    eventually(lambda: can_write(member, "/after"), 10, "writes succeed again")


@check("disk-full-of-the-only-member", timeout=120)
def full_single(ctx):
    """Nobody can take over. The member is ready only because it serves reads."""
    (member,) = disk_cluster(ctx, size=1)
    ctx.put(member, "/announce/web", "10.0.0.7:80")
    fill(member, 0)
    # Deletes are accepted until they have used what the log has preallocated.
    with contextlib.suppress(OSError):
        for _ in range(5000):
            request("DELETE", member.key("/" + "k" * 4000), timeout=2)
    eventually(lambda: "DISKFULL" in health(ctx, member), 5, "the member reports that its disk is full")
    for path, status in (("/health", 503), ("/health?exclude=NOSPACE", 200), ("/readyz", 200)):
        expect_equal(ctx.http("GET", member.url + path).status, status, path)
    expect_equal(ctx.get(member, "/announce/web", quorum="true").node["value"], "10.0.0.7:80", "a key")
    expect_no_space(ctx, member, "/refused")
    free_disk(member)
    eventually(lambda: can_write(member, "/after"), 10, "writes succeed again")


@check("disk-full-xfs", timeout=120, needs=[MOUNTS])
def full_xfs(ctx):
    """A full XFS refuses even an empty file. The member still starts after a torn write, and serves reads."""
    (member,) = ctx.static_cluster(size=1, start=False)
    image = ctx.dir / "xfs.image"
    with open(image, "wb") as file:
        file.truncate(300 * MIB)
    subprocess.run(["mkfs.xfs", "-q", image], check=True)
    mount(ctx, member, "-o", "loop", image)
    ctx.wait_healthy([member.start()])
    ctx.put(member, "/announce/web", "10.0.0.7:80")
    member.kill()
    with open(max((member.data / "member/log").glob("*.rewrite")), "ab") as file:
        file.write(b"torn")

    with open(member.data / "ballast", "wb", buffering=0) as file:
        for size in (MIB, 4096):
            with contextlib.suppress(OSError):
                while True:
                    os.posix_fallocate(file.fileno(), file.seek(0, os.SEEK_END), size)
    with contextlib.suppress(OSError):
        for number in range(100_000):
            (member.data / f"empty{number}").touch()
        expect(False, "the disk still takes empty files")
    member.start()
    eventually(lambda: expect(member.alive, "the member has ended") or reads(member, "/announce/web"), 30, "a read")
    for path in [member.data / "ballast", *member.data.glob("empty*")]:
        path.unlink()
    eventually(lambda: can_write(member, "/after"), 30, "writes succeed again")


@check("disk-without-a-size")
def without_size(ctx):
    (member,) = ctx.static_cluster(size=1, start=False, extra=("-disk-reserve-bytes", "1000000"))
    mount(ctx, member, "-t", "ramfs", "ramfs")
    ctx.wait_healthy([member.start()])
    for number in range(3):
        ctx.put(member, f"/key{number}", "v" * 10_000)
    expect_equal(ctx.http("GET", f"{member.url}/v2/status").json["freeDiskBytes"], None, "the free space")
    expect_equal(metric(member.url, "quorate_disk_free_bytes"), float("inf"), "the metric of the free space")


@check("quota-of-the-keyspace", timeout=60)
def quota(ctx):
    """When the quota is reached, writes that need more memory fail, until keys are deleted."""
    members = ctx.static_cluster(extra=("--quota-backend-bytes", "200000"))
    ctx.put(members[0], "/beat", "v", ttl=60)
    for number in range(30):
        answer = ctx.http("PUT", members[number % 3].key(f"/quota/{number}"), {"value": "x" * 10_000})
        if answer.status == 507:
            break
        time.sleep(0.05)
    expect_equal((answer.status, answer.json["errorCode"]), (507, 300), "a write beyond the quota")
    expect("database space exceeded" in answer.json["cause"], f"the error differs from etcd's: {answer.text}")
    expect(15 <= number <= 22, f"rejected after {number} writes of 10,000 bytes")
    eventually(lambda: "QUOTA" in health(ctx, members[0]), 5, "the alarm")
    expect('"health":"false"' in health(ctx, members[0]), "a member that refuses writes is healthy")
    eventually(lambda: "directories: 1, with 200 bytes" in members[0].output(), 5, "the log counts the directory /quota")
    answer = ctx.http("PUT", members[1].key("/beat"), {"ttl": "60", "refresh": "true", "prevExist": "true"})
    expect_equal(answer.status, 200, "a refresh over the quota")
    ctx.put(members[2], "/beat", "w", ttl=60)
    for number in range(5):
        expect_equal(ctx.http("DELETE", members[number % 3].key(f"/quota/{number}")).status, 200, "a delete over the quota")
    eventually(lambda: all(can_write(member, "/quota/after") for member in members), 5, "writes succeed again")
    eventually(lambda: health(ctx, members[0]) == '{"health":"true"}', 5, "the alarm ends")


def expect_stops_alone(ctx, members, victim, text):
    """Checks that the victim ends and reports the error in one line, while the others accept writes.

    Returns the acknowledged writes.
    """
    rest = [member for member in members if member is not victim]
    acknowledged = []
    deadline = time.monotonic() + 15
    while victim.alive and time.monotonic() < deadline:
        path = f"/fault/{time.monotonic_ns()}"
        if can_write(rest[0], path):
            acknowledged.append(path)
    expect(victim.wait_for_exit(5) != 0, f"{victim.name} ended with exit code 0")
    lines = [line for line in victim.output().splitlines() if "this member must stop" in line]
    expect(len(lines) == 1 and text in lines[0], f"expected one line with {text!r}: {lines}")
    ctx.leader(rest, timeout=15)
    eventually(lambda: can_write(rest[0], "/fault/after"), 10, "the other members accept writes")
    return [*acknowledged, "/fault/after"]


def expect_back(ctx, members, victim, acknowledged):
    victim.start()
    ctx.wait_healthy(members)
    for path in acknowledged:
        expect_equal(ctx.get(victim, path).status, 200, f"{path} on {victim.name}")
    ctx.put(victim, "/fault/back", "v")


@check("disk-write-and-flush-errors", timeout=180)
def write_errors(ctx):
    """After an error of a write or an fsync, the member stops. It can start again."""
    members, disks = faulty_cluster(ctx)
    for call, of_leader in (("sync", True), ("write", False)):
        leader = ctx.leader(members)
        victim = leader if of_leader else next(member for member in members if member is not leader)
        disks[victim.name].fail(call, errno.EIO)
        began = time.monotonic()
        acknowledged = expect_stops_alone(ctx, members, victim, "Input/output error")
        ctx.note(f"EIO from {call} of the {'leader' if of_leader else 'follower'}: writes after {time.monotonic() - began:.1f} s")
        disks[victim.name].heal()
        expect_back(ctx, members, victim, acknowledged)


@check("disk-read-errors", timeout=120)
def read_errors(ctx):
    """If a member cannot read its log or its checkpoints, it reports the file and does not start."""
    members, disks = faulty_cluster(ctx)
    victim = members[0]
    ctx.put(members[1], "/read/key", "v")
    for part in ("/member/log/", "/member/state/"):
        victim.kill()
        disks[victim.name].fail("read", errno.EIO, part)
        victim.start()
        expect(victim.wait_for_exit(20) != 0, "it ended with exit code 0")
        line = victim.output().strip().splitlines()[-1]
        expect(line.startswith("quorate: ") and part in line, f"the error does not contain the file: {line}")
        disks[victim.name].heal()
        victim.start()
        ctx.wait_healthy(members)
        expect_equal(ctx.get(victim, "/read/key").status, 200, "an old key")


@check("disk-read-error-of-a-snapshot", timeout=90)
def snapshot_read_error(ctx):
    """A new member that cannot read its snapshot does not start. It starts as soon as the disk works again."""
    first = ctx.static_cluster(size=1)[0]
    ctx.put(first, "/read/key", "v")
    fresh = add(ctx, first, "m2", extra=())
    disk = FaultyDisk(ctx, fresh)
    fresh.start()
    ctx.wait_healthy([first, fresh])
    fresh.kill()
    # The new member also has an older checkpoint without any keys.
    snapshot = max(path.name for path in (fresh.data / "member/state").iterdir())
    disk.fail("read", errno.EIO, f"/member/state/{snapshot}/")
    ctx.expect_refusal(fresh.start(), "check the disk")
    disk.heal()
    fresh.start()
    ctx.wait_healthy([first, fresh])
    expect_equal(ctx.get(fresh, "/read/key").node["value"], "v", "the key on the new member")


@check("disk-slow", timeout=180, needs=[QUIET])
def slow_disk(ctx):
    """An fsync that takes longer than the election timeout causes an election only if the leader alone is slow."""
    members, disks = faulty_cluster(ctx)
    for role, limit in (("follower", 0.5), ("leader", 0.5), ("cluster", 4.5)):
        retry(lambda _, role=role, limit=limit: write_with_slow_disk(ctx, members, disks, role, limit))


def write_with_slow_disk(ctx, members, disks, role, limit):
    """Writes while the disk of one member, or all, is slow. The median must take less than `limit` seconds."""
    leader = ctx.leader(members)
    slow = leader if role == "leader" else next(member for member in members if member is not leader)
    term = metric(leader.url, "quorate_raft_term")
    slowed = list(disks.values()) if role == "cluster" else [disks[slow.name]]
    for disk in slowed:
        disk.delay("sync", 1500)
    seconds, failed, end = [], 0, time.monotonic() + 6
    while time.monotonic() < end:
        began = time.monotonic()
        failed += not can_write(leader, f"/slow/{slow.name}/{len(seconds)}")
        seconds.append(time.monotonic() - began)
    elections = metric(leader.url, "quorate_raft_term") - term
    for disk in slowed:
        disk.heal()
    ctx.wait_healthy(members)
    expect_unless_busy(elections == (role == "leader"), f"{elections:g} elections while the disk of the {role} was slow")
    expect_unless_busy(not failed, f"{failed} of {len(seconds)} writes failed with the slow disk of the {role}")
    usual = statistics.median(seconds)
    expect_unless_busy(usual < limit, f"a write took {usual:.1f} s (median) with the slow disk of the {role}")
    expect("the disk is slow" in slow.output(), f"the log of {slow.name} does not report the slow disk")
    if usual > 1.2:
        lines = [line for line in leader.output().splitlines() if "a write was slow" in line]
        expect(lines and "own_disk_ms=" in lines[0], f"the log of {leader.name} does not report slow writes: {lines}")
    ctx.note(f"writes took {usual:.2f} s (median of {len(seconds)}) with the slow disk of the {role}")


@check("disk-slow-under-a-renamed-member", timeout=120)
def renamed_member(ctx):
    """As with etcd, a healthy member is listed with its present name and client URLs, however long that write takes."""
    member = ctx.old_style("old")
    disk = FaultyDisk(ctx, member)
    ctx.wait_healthy([member.start()])
    disk.delay("sync", 200)
    for flag, value, field, expected in (
        ("-name", "new", "name", "new"),
        ("-addr", member.url.replace("http://127.0.0.1", "localhost"), "clientURLs", [member.url.replace("127.0.0.1", "localhost")]),
    ):
        member.stop()
        member.argv[member.argv.index(flag) + 1] = value
        ctx.wait_healthy([member.start()])
        [listed] = ctx.http("GET", f"{member.url}/v2/members").json["members"]
        expect_equal(listed[field], expected, f"the member after a change of {flag}")


@check("disk-read-only", timeout=120)
def read_only(ctx):
    """On a read-only file system, a member stops with an error, and does not start."""
    members = disk_cluster(ctx)
    victim = members[0]
    # The file system cannot be remounted while the member writes to it, so this simulates the error.
    disks = FaultyDisk(ctx, victim)
    victim.stop()
    victim.start()
    ctx.wait_healthy(members)
    disks.fail("write", errno.EROFS)
    acknowledged = expect_stops_alone(ctx, members, victim, "remount the file system for writing")
    disks.heal()
    subprocess.run(["mount", "-o", "remount,ro", victim.data], check=True)
    victim.start()
    expect(victim.wait_for_exit(10) != 0, "it started on a read-only file system")
    expect("remount the file system for writing" in victim.output(), f"the error is: {victim.output()}")
    subprocess.run(["mount", "-o", "remount,rw", victim.data], check=True)
    expect_back(ctx, members, victim, acknowledged)
