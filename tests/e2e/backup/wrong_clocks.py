"""Archives, backups and `quorate undo` after a wall clock was wrong."""

import datetime
import glob
import json
import pathlib
import re
import time

from support.archives import expect_no_point, restored_keys
from support.checking import check, eventually, expect, expect_equal
from support.operating import PATIENCE, Archiver, Client, endpoints, quorate, shell_settings, timestamp

BACKUP_UNIT = pathlib.Path(__file__).parents[3] / "deploy/systemd/quorate-backup.service"


class Clock:
    """The wall clock of the processes that have `env`."""

    def __init__(self, ctx, offset="+0"):
        [library] = glob.glob("/usr/lib/*/faketime/libfaketime.so.1")
        self.file = ctx.dir / "clock"
        self.env = {"LD_PRELOAD": library, "FAKETIME_TIMESTAMP_FILE": str(self.file)}
        self.env |= {"FAKETIME_NO_CACHE": "1", "FAKETIME_DONT_FAKE_MONOTONIC": "1"}
        self.set(offset)

    def set(self, offset):
        new = self.file.with_suffix(".new")
        new.write_text(offset)
        new.rename(self.file)


def start_member(ctx, clock):
    (member,) = ctx.static_cluster(1, start=False)
    member.env = clock.env
    ctx.wait_healthy([member.start()], PATIENCE)
    return member


def set_date(ctx, member, clock, days):
    """Returns when the member stamps its writes with this clock, which it reads only once in a tick."""
    clock.set(f"{days:+}d")

    def has_date():
        revision = Client(member).put("/tick", "")
        listed = quorate(ctx, "changes", "/tick", "--json", "--since", revision - 1, *endpoints([member]))
        stamp = datetime.datetime.fromisoformat(json.loads(listed)["time"]).timestamp()
        return round((stamp - time.time()) / 86400) == days

    eventually(has_date, PATIENCE, f"the member's date is off by {days} days")


def pass_a_moment():
    """Returns a time between the last write and the next one."""
    time.sleep(0.1)
    moment = timestamp(time.time())
    time.sleep(0.1)
    return moment


@check("clocks-archive-keeps-its-points", timeout=400)
def archive(ctx):
    """The clocks of the member and the archiver jump while both run, and are still wrong when both start again."""
    clock = Clock(ctx)
    member = start_member(ctx, clock)
    client, archiver = Client(member), Archiver(ctx, [member], "--keep", "8s", env=clock.env)

    def put(value):
        revision = client.put("/key", value)
        eventually(lambda: any(last == revision for _, (_, last) in archiver.runs()), PATIENCE, f"the archive has {value}", 0.2)
        return revision

    eventually(lambda: archiver.process.output().count("saved a base") >= 2, PATIENCE, "two bases")
    archiver.process.stop()
    [(first, _)] = archiver.runs()
    archiver = Archiver(ctx, [member], "--keep", "7d", env=clock.env)
    put("before")
    moments = {pass_a_moment(): "before"}
    put("later")

    set_date(ctx, member, clock, 30)
    put("ahead")
    archiver.process.kill()
    member.kill()
    ctx.wait_healthy([member.start()], PATIENCE)
    archiver.process.start()
    put("restarted")
    put("still ahead")
    set_date(ctx, member, clock, 0)
    put("corrected")
    moments[pass_a_moment()] = "corrected"
    last = put("last")
    archiver.process.stop()

    [(oldest, (newest_time, newest_revision))] = archiver.runs()
    expect_equal(oldest, first, "the first point")
    expect(newest_time < time.time() and newest_revision == last, f"the last point is {timestamp(newest_time)}, {newest_revision}")
    for moment, value in moments.items():
        expect_equal(restored_keys(ctx, archiver.dir, moment)[1]["/key"]["value"], value, f"the key at {moment}")
    expect_no_point(ctx, archiver.dir, timestamp(time.time()), f"(revision {last})")


@check("clocks-undo-finds-its-point")
def undo(ctx):
    clock = Clock(ctx)
    member = start_member(ctx, clock)
    client = Client(member)

    def expect_point(point, revision):
        quorate(ctx, "undo", "/key", "--to", point, *endpoints([member]), code=1, says=f"Back to revision {revision}:")

    client.put("/key", "first")
    good = client.put("/key", "good")
    before = pass_a_moment()
    set_date(ctx, member, clock, -30)
    for _ in range(5):
        client.put("/key", "behind")
    set_date(ctx, member, clock, 0)
    corrected = client.put("/key", "corrected")
    expect_point(before, good)

    after = pass_a_moment()
    client.put("/key", "mistake")
    set_date(ctx, member, clock, 30)
    client.put("/key", "ahead")
    set_date(ctx, member, clock, 0)
    expect_point(after, corrected)
    # The history begins later.
    quorate(ctx, "undo", "/key", "--to", "1h", "--yes", *endpoints([member]), code=1, says="reaches back only")


@check("clocks-undo-takes-a-listed-time-exactly")
def listed_time(ctx):
    """The next write follows at once, and the command runs on a machine with another time."""
    (member,) = members = ctx.static_cluster(1)
    client = Client(member)
    for value in ("old", "wrong"):
        time.sleep(0.002)
        client.put("/key", value)
    old, _ = map(json.loads, quorate(ctx, "changes", "/key", "--json", *endpoints(members)).splitlines())
    command = [ctx.programs["quorate"], "undo", "/key", "--to", old["time"], "--yes", *endpoints(members)]
    done = ctx.run(*command, env=shell_settings(ctx) | Clock(ctx, "-1h").env, timeout=PATIENCE)
    expect_equal(client.values("/key"), {"/key": "old"}, f"the key after {done.stdout} {done.stderr}")


@check("clocks-daily-backup-stays")
def daily_backup(ctx):
    """The names of the older backups have a later date."""
    members, directory = ctx.static_cluster(1), ctx.dir / "backups"
    directory.mkdir()
    older = [directory / f"2999-01-0{day}T000000.gz" for day in (1, 2, 3)]
    for path in older:
        path.touch()
    env = shell_settings(ctx) | {"STATE_DIRECTORY": str(directory), "KEEP": "3", "ETCDCTL_ENDPOINTS": members[0].url}
    for command in re.findall(r"^ExecStart\w*=/bin/sh -c '(.*)'$", BACKUP_UNIT.read_text(), re.MULTILINE):
        done = ctx.run("sh", "-c", command.replace("$$", "$").replace("%%", "%"), env=env, timeout=PATIENCE)
        expect_equal(done.returncode, 0, f"the exit code of the unit ({done.stderr})")
    new, *others = sorted(directory.iterdir())
    expect_equal(others, older[1:], "the other backups")
    quorate(ctx, "check", new, says="backup of cluster")
