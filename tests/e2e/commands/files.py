"""The files that a user names can be links, devices and pipes, and can be on a full disk or on NFS."""

import contextlib
import os
import pathlib
import re
import stat
import subprocess
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

from support.checking import MOUNTS, check, expect, expect_equal
from support.operating import PATIENCE, Client, endpoints, quorate
from support.takeover import etcd_cluster, go_back, start_etcd, swap, wait_for_log

# Runs its arguments with a /dev of their own, because a faulty command would replace these names.
PRIVATE_DEV = """mount -t tmpfs tmpfs /dev && ln -s /proc/self/fd /dev/fd && ln -s fd/1 /dev/stdout && "$@" && test -L /dev/stdout"""


@dataclass
class Writer:
    # Returns the arguments with which the command writes this path.
    arguments: Callable
    # The path in an empty directory.
    name: str = "out"
    # How the file begins. None for what `quorate check` verifies.
    start: bytes | None = None
    mode: int = 0o600
    refuses_existing: bool = False
    # Whether the user gives the whole path, and not only a directory.
    takes_any_path: bool = True
    # Whether the command replaces files only in a directory that it has written before.
    needs_earlier_run: bool = False


def writers(ctx, member, revision):
    cluster = endpoints([member])

    def cert(path):
        return ["cert", "member", "m=127.0.0.1", "--dir", path.parent.parent]

    return {
        "backup": Writer(lambda path: ["backup", *cluster, "--out", path]),
        "ctl snapshot save": Writer(lambda path: ["ctl", *cluster, "snapshot", "save", path]),
        "import": Writer(lambda path: ["import", "--from-dir", ctx.dir / "keys.db", "--out", path]),
        "v2 backup": Writer(lambda path: ["v2", *cluster, "backup", "--backup-dir", path.parent], "quorate-backup.gz", takes_any_path=False),
        "undo": Writer(lambda path: ["undo", "/", *cluster, "--to", revision, "--plan", path], start=b"quorate undo", refuses_existing=True),
        "launchers": Writer(lambda path: ["launchers", path.parent], "etcd", b"#!", 0o755, refuses_existing=True, takes_any_path=False),
        "cert member": Writer(cert, "m/ca.crt", b"-----BEGIN", 0o644, takes_any_path=False, needs_earlier_run=True),
    }


def readers(ctx, member):
    """The arguments with which each command reads a file of keys from stdin."""
    return {
        "check": ["check", "/dev/stdin"],
        "restore": ["restore", "/dev/stdin", "-data-dir", ctx.dir / "restored"],
        "import": ["import", "--from-dir", "/dev/stdin", "--out", ctx.dir / "imported"],
        "undo": ["undo", "/", *endpoints([member]), "--from", "/dev/stdin"],
        "utl hashkv": ["utl", "hashkv", "/dev/stdin"],
    } | {
        f"{tool} snapshot {verb}": [tool, "snapshot", verb, "/dev/stdin", *flags]
        for tool in ("utl", "ctl")
        for verb, flags in (("status", []), ("restore", ["--data-dir", ctx.dir / "restored"]))
    }


# These commands name only a directory that the product owns, or a key. The other `cert` commands write as `cert member` does.
WITHOUT_NAMED_FILES = {"archive", "changes", "recover", "reset-password", "utl defrag", "cert", "v2 announce", "ctl announce"}


def expect_all_commands_covered(ctx, covered):
    """The manual page has a section for each row of the command tables."""
    sections = re.split(r'^\.SS "quorate (.+)"$', quorate(ctx, "man").partition("\n.SH COMMANDS\n")[2].partition("\n.SH ")[0], flags=re.MULTILINE)
    certificates = r"(cacert|cert|key|file)\\fR \S+"
    pairs = zip(sections[1::2], sections[2::2], strict=True)
    with_paths = {name for name, text in pairs if re.search(r"\b(fI)?(FILE|DIR|PATH|BACKUP)\b", re.sub(certificates, "", text))}
    expect_equal(with_paths ^ (covered | WITHOUT_NAMED_FILES), set(), "the commands with a path that this check does not know")


def prepare(ctx):
    """Returns a member, and a revision that an undo can go back to."""
    [member] = ctx.static_cluster(1)
    client = Client(member)
    revision = client.put("/key", os.urandom(20_000).hex())
    client.put("/key", os.urandom(20_000).hex())
    quorate(ctx, "ctl", *endpoints([member]), "snapshot", "save", ctx.dir / "keys.db")
    return member, revision


class Trial:
    """Gives one command one kind of file after the other."""

    def __init__(self, ctx, name, writer, disk):
        self.ctx, self.name, self.writer, self.disk = ctx, name, writer, disk / name.replace(" ", "-")
        self.code = 1 if writer.refuses_existing else 0

    def place(self, case):
        path = self.disk / case / self.writer.name
        path.parent.mkdir(parents=True)
        if self.writer.needs_earlier_run:
            self.run(path)
            path.unlink()
        return path

    def run(self, path, **expected):
        return quorate(self.ctx, *self.writer.arguments(path), **expected)

    def expect_complete(self, content):
        if self.writer.start:
            expect(content.startswith(self.writer.start), f"{self.name} has written {content[:40]}")
        else:
            (self.ctx.dir / "written").write_bytes(content)
            quorate(self.ctx, "check", self.ctx.dir / "written", says="1 keys")

    def expect_failure(self, path, says):
        done = self.ctx.run(self.ctx.programs["quorate"], *self.writer.arguments(path), timeout=PATIENCE)
        expect(done.returncode != 0 and says in done.stderr, f"{self.name} does not fail with {says!r}: {done}")

    def link(self):
        path, target = self.place("link"), self.ctx.dir / "on-another-disk"
        target.write_text("old")
        path.symlink_to(target)
        self.run(path, code=self.code)
        expect(path.is_symlink(), f"{self.name} has replaced a link")
        if self.writer.refuses_existing:
            expect_equal(target.read_text(), "old", f"the target after {self.name}")
        else:
            self.expect_complete(target.read_bytes())

    def foreign_link(self):
        path, target = self.place("foreign"), self.ctx.dir / "precious"
        target.write_text("old")
        path.symlink_to(target)
        os.lchown(path, 65534, 65534)
        path.parent.chmod(0o1777)
        self.expect_failure(path, "exists" if self.writer.refuses_existing else "another user")
        expect_equal(target.read_text(), "old", f"the target after {self.name}")

    def devices(self):
        null, full = self.place("null"), self.place("full")
        os.mknod(null, stat.S_IFCHR | 0o666, os.makedev(1, 3))
        os.mknod(full, stat.S_IFCHR | 0o666, os.makedev(1, 7))
        self.run(null, code=self.code)
        self.expect_failure(full, "exists" if self.writer.refuses_existing else "No space left")
        expect(null.is_char_device() and full.is_char_device(), f"{self.name} has replaced a device")

    def pipe(self):
        path = self.place("pipe")
        os.mkfifo(path)
        # While this end is open, neither side waits for the other, and the reader sees no end.
        keeper = os.open(path, os.O_RDWR)
        with ThreadPoolExecutor() as pool, path.open("rb") as pipe:
            received = pool.submit(pipe.read)
            try:
                self.run(path, code=self.code)
            finally:
                os.close(keeper)
            content = received.result()
        expect(path.is_fifo(), f"{self.name} has replaced a pipe")
        if not self.writer.refuses_existing:
            self.expect_complete(content)

    def leftovers(self):
        path = self.place("leftovers")
        leftovers = {path.with_name(f"{path.name}.tmp"), path.with_suffix(".tmp")}
        for leftover in leftovers:
            leftover.write_text("other")
            leftover.chmod(0o666)
        self.run(path)
        self.expect_complete(path.read_bytes())
        expect_equal(path.stat().st_mode & 0o777 & ~self.writer.mode, 0, f"the additional mode bits after {self.name}")
        found = {other: other.read_text() for other in path.parent.glob("*.tmp")}
        expect_equal(found, dict.fromkeys(leftovers, "other"), f"the temporary files after {self.name}")

    def descriptors(self):
        if self.writer.refuses_existing or not self.writer.takes_any_path:
            return
        out = self.ctx.dir / "stdout"
        for name, redirection in (("-", f"> {out}"), ("/dev/stdout", f"> {out}"), ("/dev/fd/3", f"3>&1 | cat > {out}")):
            argv = [self.ctx.programs["quorate"], *self.writer.arguments(name)]
            script = f"set -o pipefail; cd {self.ctx.dir}; {{ {PRIVATE_DEV}; }} {redirection}"
            done = self.ctx.run("unshare", "--mount", "bash", "-c", script, "bash", *argv, timeout=PATIENCE)
            expect(done.returncode == 0 and done.stderr, f"{self.name} to {name} fails, or has no summary on stderr: {done}")
            self.expect_complete(out.read_bytes())

    def full_disk(self):
        path, ballast = self.place("full-disk"), self.disk / "ballast"
        if not self.writer.refuses_existing:
            self.run(path)
        before = {other: other.read_bytes() for other in path.parent.iterdir()}
        with contextlib.suppress(OSError), ballast.open("wb", buffering=0) as file:
            while file.write(bytes(4096)):
                pass
        self.expect_failure(path, "No space left")
        expect({other: other.read_bytes() for other in path.parent.iterdir()} == before, f"{self.name} has changed files on a full disk")
        ballast.unlink()
        self.run(path)
        self.expect_complete(path.read_bytes())


@check("files-that-commands-write", needs=[MOUNTS], timeout=300)
def written_files(ctx):
    member, revision = prepare(ctx)
    table = writers(ctx, member, revision)
    expect_all_commands_covered(ctx, table.keys() | readers(ctx, member).keys())
    disk = ctx.dir / "disk"
    disk.mkdir()
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=8m", "tmpfs", disk], check=True)
    ctx.cleanups.append(lambda: subprocess.run(["umount", "--lazy", disk], check=False))
    for name, writer in table.items():
        trial = Trial(ctx, name, writer, disk)
        for case in (trial.link, trial.foreign_link, trial.devices, trial.pipe, trial.leftovers, trial.descriptors, trial.full_disk):
            case()


@check("files-descriptors-that-were-not-inherited")
def foreign_descriptors(ctx):
    """sudo closes all descriptors above 2. Their numbers then name the sockets that the command has opened for itself."""
    member, _ = prepare(ctx)
    for number in range(3, 12):
        for command in (["backup", "--out"], ["ctl", "snapshot", "save"]):
            done = ctx.run(ctx.programs["quorate"], *command, f"/dev/fd/{number}", *endpoints([member]), timeout=PATIENCE)
            expect(done.returncode != 0, f"a success without a file: {done}")


@check("files-under-sudo", needs=[MOUNTS])
def under_sudo(ctx):
    """Another user works in a directory whose parent is closed, and writes to what root has opened."""
    member, revision = prepare(ctx)
    nobody, work = 65534, ctx.dir / "closed" / "work"
    work.mkdir(parents=True)
    os.chown(work, nobody, nobody)
    work.parent.chmod(0o700)

    def run(arguments, redirection=""):
        # The binary may be in a closed directory too.
        as_nobody = f'setpriv --reuid {nobody} --regid {nobody} --clear-groups /dev/fd/9 "$@" 9< {ctx.programs["quorate"]}'
        done = ctx.run("bash", "-c", f"set -o pipefail; cd {work}; {as_nobody} {redirection}", "bash", *arguments, timeout=PATIENCE)
        expect_equal(done.returncode, 0, f"the exit code of {done}")

    for command in (["backup", *endpoints([member]), "--out"], ["ctl", *endpoints([member]), "snapshot", "save"]):
        for name, redirection in (("out", ""), ("/dev/fd/3", "3> out"), ("/dev/fd/3", "3>&1 | cat > out")):
            run([*command, name], redirection)
            quorate(ctx, "check", work / "out", says="1 keys")
            (work / "out").unlink()
    run(["undo", "/", *endpoints([member]), "--to", revision, "--plan", "plan"])
    expect_equal([path.name for path in work.iterdir()], ["plan"], "the files in the working directory")


@check("files-that-commands-read")
def read_files(ctx):
    member, revision = prepare(ctx)

    def piped(source, *arguments):
        return ctx.run("sh", "-c", f'{source} | "$@"', "sh", ctx.programs["quorate"], *arguments, timeout=PATIENCE)

    for name, arguments in readers(ctx, member).items():
        done = piped(f"cat {ctx.dir}/keys.db", *arguments)
        expect(done.returncode != 0 and "it is a pipe, but a regular file is needed" in done.stderr, f"{name} with a pipe: {done}")

    # A plan is read only once.
    plan, apply = ctx.dir / "plan", ["undo", *endpoints([member]), "--apply", "/dev/stdin"]
    quorate(ctx, "undo", "/", *endpoints([member]), "--to", revision, "--plan", plan)
    cut = piped(f"head -c -1 {plan}", *apply)
    expect(cut.returncode == 1 and "no complete plan" in cut.stderr, f"a truncated plan: {cut}")
    expect("1 set to their old value" in piped(f"cat {plan}", *apply).stdout, "a plan from a pipe is not applied")


@check("files-with-the-locks-of-nfs", needs=[MOUNTS])
def nfs_locks(ctx):
    library = ctx.dir / "nfs_locks.so"
    subprocess.run(["cc", "-shared", "-fPIC", "-o", library, pathlib.Path(__file__).with_name("nfs_locks.c")], check=True)
    nfs = {"LD_PRELOAD": str(library)}

    def expect_code(code, *arguments, launcher=()):
        done = ctx.run(*launcher, ctx.programs["quorate"], *arguments, env=nfs, timeout=PATIENCE)
        expect(done.returncode == code and "Bad file descriptor" not in done.stderr, f"the exit code is not {code}: {done}")

    [member] = ctx.static_cluster(1, env=nfs)
    read_only = ["unshare", "--mount", "sh", "-c", f'mount --bind -o ro {member.data} {member.data} && exec "$@"', "sh"]
    backup = ["backup", "--data-dir", member.data, "--out", ctx.dir / "keys.gz"]
    expect_code(1, *backup, launcher=read_only)
    member.stop()
    for arguments in (["check", member.data], backup, [*backup, "--salvage"]):
        expect_code(0, *arguments)
        expect_code(0, *arguments, launcher=read_only)

    etcd, other = start_etcd(ctx, etcd_cluster(ctx, 2))
    for stopped in (etcd, other):
        stopped.kill()
    etcd.env |= nfs
    expect_code(0, "utl", "defrag", "--data-dir", etcd.data)
    expect_equal(go_back(ctx, etcd).returncode, 0, "the exit code of swap back while nothing runs")
    wait_for_log(swap(ctx, etcd), "waiting to take over")
    expect("still waits" in go_back(ctx, etcd).stderr, "a waiting member goes back while it runs")
