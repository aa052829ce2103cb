"""Other programs that run beside the members during a check."""

import os
import pathlib
import shutil

from support.checking import expect
from support.cluster import Member


def v3_directory():
    """The directory in which `tests/install` builds the current etcd and the v3 clients."""
    expect("ETCD_V3_DIR" in os.environ, "ETCD_V3_DIR is not set: run tests/install, and set it to target/v3")
    return pathlib.Path(os.environ["ETCD_V3_DIR"]).resolve()


def start(ctx, name, *argv, env=None):
    """Starts a program. It ends with the check, and a failed check prints the end of its output."""
    program = Member(name, list(argv), ctx.dir / f"{name}.log", env or {})
    ctx.members.append(program)
    return program.start()


def etcdctl_command(ctx, members):
    """The beginning of a command line of the current etcd's `etcdctl`."""
    argv = [v3_directory() / "etcdctl", "--command-timeout=20s", "--dial-timeout=20s"]
    argv += ["--endpoints", ",".join(member.url for member in members)]
    if files := ctx.certificates:
        argv += ["--cacert", files.ca, "--cert", files.cert, "--key", files.key]
    return argv + (["--user", ctx.user] if ctx.user else [])


def etcdctl(ctx, members, *arguments, stdin=""):
    """Runs the current etcd's `etcdctl`, which must succeed. Returns its output."""
    done = ctx.run(*etcdctl_command(ctx, members), *arguments, stdin=stdin)
    expect(done.returncode == 0, f"etcdctl {arguments}: {done.stderr}")
    return done.stdout


def find(name):
    path = shutil.which(name, path=f"{os.environ['PATH']}:/usr/sbin")
    expect(path, f"no program {name}: run tests/install, and add target/conda/bin to the PATH")
    return path


def write(ctx, name, text):
    (ctx.dir / name).write_text(text)
    return ctx.dir / name
