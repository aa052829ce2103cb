"""Disks that lose data: the member must notice it, and must not lose more."""

import subprocess

from support.checking import BRIDGE, MOUNTS, check, eventually, expect, expect_equal
from support.cluster import request

MIB = 1 << 20


class ThinDisk:
    """An ext4 file system that can become larger than its storage, like a volume in a thin pool.

    When the pool is full, the kernel accepts writes to preallocated files, but cannot write them to the disk later.
    """

    def __init__(self, ctx, directory):
        self.directory, self.pool = directory, ctx.dir / "pool"
        self.pool.mkdir()
        self.run("mount", "-t", "tmpfs", "-o", "size=64m", "tmpfs", self.pool)
        ctx.cleanups.append(lambda: subprocess.run(["umount", "--lazy", self.pool], check=False))
        self.image = self.pool / "image"
        with open(self.image, "wb") as image:
            image.truncate(256 * MIB)
        # Errors of the journal would make the file system read-only.
        self.run("mkfs.ext4", "-q", "-m", "0", "-O", "^has_journal", "-E", "lazy_itable_init=0", self.image)
        directory.mkdir()
        self.mount()
        ctx.cleanups.append(lambda: subprocess.run(["umount", "--lazy", directory], check=False))

    def run(self, *command):
        subprocess.run(command, check=True)

    def mount(self):
        self.run("mount", "-o", "loop,errors=continue", self.image, self.directory)

    def unmount(self):
        """Also removes all data from the page cache."""
        self.run("umount", self.directory)
        # `ip netns exec` in other checks copies all mounts, and a copy keeps the cache. Removing the directory ends the copies.
        self.directory.rmdir()
        self.directory.mkdir()
        eventually(lambda: not subprocess.check_output(["losetup", "--associated", self.image]), 10, "the kernel releases the disk")

    def fill_pool(self):
        with open(self.pool / "other-volume", "wb", buffering=0) as file:
            try:
                while True:
                    file.write(b"x" * MIB)
            except OSError:
                pass

    def empty_pool(self):
        (self.pool / "other-volume").unlink()


def can_write_large_value(member, path):
    try:
        return request("PUT", member.key(path), {"value": "v" * 200_000}, timeout=10).status == 201
    except OSError:
        return False


@check("disk-lost-pages", timeout=120, needs=[BRIDGE, MOUNTS])
def lost_pages(ctx):
    """After a failed fsync, the page cache contains data that the disk does not have. The next start must not trust it."""
    [member] = ctx.static_cluster(size=1, start=False)
    disk = ThinDisk(ctx, member.data)
    member.start()
    ctx.wait_healthy([member])
    ctx.put(member, "/before", "v")
    disk.fill_pool()
    writes = 0
    while writes < 300 and can_write_large_value(member, f"/during/{writes}"):
        writes += 1
    expect(member.wait_for_exit(10) != 0, "the member did not stop after the failed fsync")
    disk.empty_pool()
    acknowledged = [f"/during/{number}" for number in range(writes)]
    member.start()
    eventually(lambda: not member.alive or member.healthy(), 30, "the member starts or ends")
    if not member.alive:
        # Some kernels fail every read of the lost pages until the next mount. The member must not guess their content.
        ctx.expect_refusal(member, "Input/output error.*check the disk")
        read = ctx.run("dd", f"if={max(member.data.glob('member/log/*.raftlog'))}", "of=/dev/null")
        expect(read.returncode != 0, "the member refuses a log that is readable")
        ctx.note("the log was unreadable until the next mount")
        disk.unmount()
        disk.mount()
        member.start()
    ctx.wait_healthy([member])
    for number in range(20):
        ctx.put(member, f"/after/{number}", "v")
        acknowledged.append(f"/after/{number}")
    member.kill()
    disk.unmount()
    disk.mount()
    member.start()
    ctx.wait_healthy([member])
    for path in ["/before", *acknowledged]:
        expect_equal(ctx.get(member, path).status, 200, path)
    ctx.note(f"{writes} writes before the error")


@check("disk-lost-identity", timeout=60)
def lost_identity(ctx):
    """A member does not replace its log with a new one if only the file `identity` is missing."""
    [member] = ctx.static_cluster(size=1)
    ctx.put(member, "/before", "v")
    member.stop()
    identity = member.data / "member/identity"
    saved = identity.read_bytes()
    identity.unlink()
    ctx.expect_refusal(member.start(), "no file `identity`")
    identity.write_bytes(saved)
    identity.chmod(0o600)
    member.start()
    ctx.wait_healthy([member])
    expect_equal(ctx.get(member, "/before").node["value"], "v", "the key")


@check("restore-again", timeout=60)
def restore_again(ctx):
    """After an interrupted `quorate restore`, the directory can be used for another backup."""
    [old] = ctx.static_cluster(size=1)
    [new] = ctx.static_cluster(size=1, start=False)
    for value in ("first", "second"):
        ctx.put(old, "/backup", value)
        file = ctx.dir / f"{value}.gz"
        saved = ctx.run(ctx.programs["quorate"], "backup", "--endpoints", old.url, "--out", file, env=ctx.client_settings)
        expect_equal(saved.returncode, 0, saved.stderr)
        # The state after a crash: the identity is written last.
        (new.data / "member/identity").unlink(missing_ok=True)
        restored = ctx.run(ctx.programs["quorate"], "restore", file, *new.argv[1:])
        expect_equal(restored.returncode, 0, restored.stderr)
    for _ in range(2):
        new.start()
        ctx.wait_healthy([new])
        expect_equal(ctx.get(new, "/backup").node["value"], "second", "the key from the second backup")
        new.kill()


@check("backup-of-a-replaced-directory", timeout=60)
def backup_of_a_replaced_directory(ctx):
    """A wiped member with the same cluster ID answers at the address of the directory."""
    [member] = ctx.static_cluster(size=1)
    ctx.put(member, "/before", "v")
    member.stop()
    old, file = member.data.rename(ctx.dir / "old"), ctx.dir / "backup"
    ctx.wait_healthy([member.start()])
    ctx.put(member, "/after", "v")
    saved = ctx.run(ctx.programs["quorate"], "v2", "backup", "--data-dir", old, "--backup-dir", file, env=ctx.client_settings)
    expect_equal((saved.returncode, "was bootstrapped separately" in saved.stderr), (0, True), saved.stderr)
    keys = ctx.run(ctx.programs["quorate"], "check", "--json", file).stdout
    expect("/before" in keys and "/after" not in keys, f"the keys of the backup: {keys}")
