"""Full, broken and slow disks.

Full disks are small file systems in memory. For the other faults, the preloaded library `faulty_disk.c` lets system
calls fail or wait.
"""

import errno
import os
import subprocess

from support.checking import expect, expect_equal

MIB = 1 << 20
DISK_MIB = 64
# In milliseconds; `FaultyDisk.heal` ends the wait.
HANGS = 600_000


def give_own_disk(ctx, member, mib=DISK_MIB):
    """Mounts a small file system as the member's data directory."""
    mount(ctx, member, "-t", "tmpfs", "-o", f"size={mib}m,mode=700", "tmpfs")


def mount(ctx, member, *source):
    member.data.mkdir()
    subprocess.run(["mount", *source, member.data], check=True)
    ctx.cleanups.append(lambda: subprocess.run(["umount", "--lazy", member.data], check=False))


def free_mib(member):
    stat = os.statvfs(member.data)
    return stat.f_bavail * stat.f_frsize / MIB


def ballast(member):
    # The member may delete files with this name, and does not reject the data directory because of it.
    return member.data / "member" / "ballast.tmp"


def fill(member, leave_mib):
    """Fills the member's disk except for `leave_mib` MiB."""
    with open(ballast(member), "ab") as file:
        while free_mib(member) > leave_mib:
            count = int(min(MIB, max((free_mib(member) - leave_mib) * MIB, 4096)))
            try:
                os.write(file.fileno(), b"x" * count)
            except OSError as error:
                expect(error.errno == errno.ENOSPC, f"filling the disk of {member.name}: {error}")
                return


def free_disk(member):
    ballast(member).unlink(missing_ok=True)


class FaultyDisk:
    """Lets system calls of a member fail or wait."""

    def __init__(self, ctx, member):
        library = ctx.dir / "faulty_disk.so"
        if not library.exists():
            source = os.path.join(os.path.dirname(__file__), "faulty_disk.c")
            built = ctx.run("gcc", "-shared", "-fPIC", "-O1", "-o", library, source, "-ldl", timeout=60)
            expect_equal(built.returncode, 0, f"building faulty_disk.so: {built.stderr}")
        self.control = ctx.dir / f"{member.name}.faults"
        member.env = member.env | {"LD_PRELOAD": str(library), "FAULTY_DISK": str(self.control)}

    def fail(self, call, error, part="/member/log/"):
        self.set(f"{call} {error} 0 {part}")

    def delay(self, call, milliseconds, part="/member/log/"):
        self.set(f"{call} 0 {milliseconds} {part}")

    def set(self, line):
        new = self.control.with_suffix(".new")
        new.write_text(line + "\n")
        new.rename(self.control)

    def heal(self):
        self.control.unlink(missing_ok=True)


def faulty_cluster(ctx):
    members = ctx.static_cluster(start=False)
    disks = [FaultyDisk(ctx, member) for member in members]
    for member in members:
        member.start()
    ctx.wait_healthy(members)
    return members, dict(zip((member.name for member in members), disks, strict=True))
