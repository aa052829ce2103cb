"""Copies of running members and archives, damaged directories, and backups in an object store."""

import contextlib
import itertools
import json
import os
import pathlib
import random
import shutil
import threading
import time

from support import programs
from support.checking import MOUNTS, PROCESSOR, check, eventually, expect, expect_equal
from support.cluster import free_port
from support.disks import give_own_disk
from support.manual import blocks
from support.operating import PATIENCE, Archiver, Client, put_op, quorate, shell, shell_settings, start_restored


class Counter(threading.Thread):
    """Writes /n/0, /n/1 and so on. So each consistent state has the first ones of them."""

    def __init__(self, ctx, member, filler_bytes):
        super().__init__(daemon=True)
        self.client = Client(member)
        self.filler = "v" * filler_bytes
        self.count = 0
        self.stop = threading.Event()
        ctx.cleanups.append(self.stop.set)
        self.start()

    def run(self):
        with contextlib.suppress(OSError):
            while not self.stop.wait(0.002):
                self.client.v3("kv/txn", success=[put_op(f"/n/{self.count}", ""), put_op("/filler", self.filler)])
                self.count += 1

    def advance(self, count):
        wanted = self.count + count
        eventually(lambda: self.count >= wanted, PATIENCE, "writes succeed", interval=0.002)
        return self.count


def counted(member):
    keys = set(Client(member).values("/n/"))
    expect_equal(keys, {f"/n/{number}" for number in range(len(keys))}, "the keys")
    return len(keys)


def contents(directory):
    return {path: path.read_bytes() for path in directory.rglob("*") if path.is_file()}


@check("copies-of-a-running-member", timeout=300, needs=[PROCESSOR])
def running(ctx):
    (member,) = ctx.static_cluster(1, extra=["--snapshot-count=150", "--v3-history-bytes=100000", "--history-bytes=100000"])
    counter = Counter(ctx, member, 100_000)
    choose = random.Random(1)
    copies = []
    for number in range(12):
        copy = ctx.member(f"copy{number}", "--name", "m1", *ctx.urls(), "--force-new-cluster")
        before = counter.advance(20)
        copy.data.mkdir()
        if number % 3 == 0:
            ctx.run("sh", "-c", f"tar cf - -C {member.data} . | gzip | tar xzf - -C {copy.data}")
        else:
            files = [pathlib.Path(parent, name) for parent, _, names in os.walk(member.data) for name in names]
            for path in choose.sample(files, len(files)):
                target = copy.data / path.relative_to(member.data)
                target.parent.mkdir(parents=True, exist_ok=True)
                with contextlib.suppress(FileNotFoundError):
                    shutil.copy(path, target)
                counter.advance(4)
        copies.append((copy, before))
    counter.stop.set()
    counter.join()
    repaired = 0
    for copy, before in copies:
        ctx.wait_healthy([copy.start()])
        repaired += "consistent up to revision" in copy.output()
        expect(counted(copy) >= before, f"{copy.name} lacks writes from before the copy began")
        revision = Client(copy).put("/after", "v")
        expect(revision > Client(member).revision(), "the revision has gone back")
        copy.kill()
        ctx.wait_healthy([copy.start()])
        expect_equal(Client(copy).revision(), revision, "the revision after a second start with the flag")
        copy.kill()
    expect(repaired > 0, "no copy needed a repair")
    ctx.note(f"{repaired} of {len(copies)} copies needed a repair")


@check("copies-with-damage")
def damaged(ctx):
    (member,) = ctx.static_cluster(1)
    client = Client(member)
    for number in range(24):
        client.put(f"/n/{number}", f"<value {number}>".ljust(1_000_000))
    member.kill()
    log = min(member.data.glob("member/log/*.raftlog"))
    intact = log.read_bytes()
    at = intact.index(b"<value 9>")
    for content in (intact[:at] + b"X" + intact[at + 1 :], intact[:at], intact[: intact.rindex(bytes(4) + b"\x0f", 0, at)]):
        log.write_bytes(content)
        expect(member.start().wait_for_exit(PATIENCE) != 0, "an ordinary start succeeds")
        expect(all(way in member.output().splitlines()[-1] for way in ("--salvage", "-force-new-cluster")), "it names no way")
        before = contents(member.data)
        said = shell(ctx, blocks("Recover a copy of a data directory")[0].replace("/var/lib/quorate", str(member.data)))
        expect("consistent up to revision 10 " in said and "15 more log entries" in said, f"the command says {said!r}")
        expect(contents(member.data) == before, "the command has changed a file")
        expect_equal(counted(start_restored(ctx, ctx.dir / "saved.gz")), 9, "the saved keys")


@check("archive-on-a-full-disk", needs=[MOUNTS])
def full_disk(ctx):
    members = ctx.static_cluster(1)
    disk = ctx.member("disk")
    give_own_disk(ctx, disk, 8)
    archiver = Archiver(ctx, members, "--keep", "12s", name=disk.data.name).catch_up()
    for bases in (2, 3):
        Client(members[0]).put("/key", "v" * 500_000)
        eventually(lambda bases=bases: archiver.process.output().count("saved a base") >= bases, PATIENCE, "a base")
    ctx.run("dd", "if=/dev/zero", f"of={disk.data}/filler", "bs=4096")
    expect_equal(archiver.process.wait_for_exit(PATIENCE), 1, "the exit code")
    ctx.run("dd", "if=/dev/zero", f"of={disk.data}/more", "bs=4096")
    archiver = Archiver(ctx, members, "--keep", "2s", name=disk.data.name).catch_up()
    # The last points of a lost cluster stay.
    members[0].kill()
    time.sleep(1.5)
    points = archiver.runs()
    time.sleep(3)
    expect_equal(archiver.runs(), points, "the points")
    quorate(ctx, "check", archiver.dir)


def start_s3(ctx):
    """Returns the variables with which rclone calls it `s3`."""
    ports = {f"{part}.{kind}": free_port() for part, kind in itertools.product(("master", "volume", "filer", "s3"), ("port", "port.grpc"))}
    user = {"name": "test", "credentials": [{"accessKey": "test", "secretKey": "test"}], "actions": ["Admin"]}
    (ctx.dir / "s3.json").write_text(json.dumps({"identities": [user]}))
    (ctx.dir / "weed").mkdir()
    flags = ["-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.telemetry=false", "-s3.port.iceberg=0", "-master.volumeSizeLimitMB=100"]
    flags += ["-volume.max=50", "-dir=weed", "-s3", "-s3.config=s3.json", *(f"-{name}={port}" for name, port in ports.items())]
    programs.start(ctx, "s3", "weed", "server", *flags)
    settings = {"TYPE": "s3", "PROVIDER": "SeaweedFS", "ACCESS_KEY_ID": "test", "SECRET_ACCESS_KEY": "test"}
    settings["ENDPOINT"] = f"http://127.0.0.1:{ports['s3.port']}"
    env = {f"RCLONE_CONFIG_S3_{name}": value for name, value in settings.items()} | {"AWS_CA_BUNDLE": ""}
    create = ["rclone", "mkdir", "s3:bucket", "--retries=1", "--low-level-retries=1"]
    eventually(lambda: ctx.run(*create, env=env).returncode == 0, PATIENCE, "the bucket", interval=1)
    return env


@check("documented-object-storage", timeout=300)
def object_storage(ctx):
    members = ctx.static_cluster(1)
    env = start_s3(ctx) | {"ETCDCTL_ENDPOINTS": members[0].url}
    archiver = Archiver(ctx, members, "--keep", "10s").catch_up()
    counter = Counter(ctx, members[0], 1000)
    backup, sync = blocks("Copy to another machine")
    before = counter.advance(50)
    shell(ctx, backup + "rclone copyto s3:bucket/keys.gz fetched.gz", env)
    expect(counted(start_restored(ctx, ctx.dir / "fetched.gz")) >= before, "the backup lacks writes")
    for number in range(3):
        before = counter.advance(500)
        archiver.catch_up()
        shell(ctx, sync, env | {"RCLONE_BWLIMIT": "700k"})
        shell(ctx, f"rclone copy s3:bucket/$(cat archive/name) fetched{number}; quorate check fetched{number}", env)
        expect(counted(start_restored(ctx, ctx.dir / f"fetched{number}", "--until", "latest")) >= before, "the archive lacks writes")
    failed = ctx.run("sh", "-c", "quorate backup --out - > /dev/full", env=shell_settings(ctx) | env)
    expect_equal(failed.returncode, 1, "the exit code if the output fails")
