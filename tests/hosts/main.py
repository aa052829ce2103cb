"""Runs each scenario in namespaces of its own. `run` starts this program; README.md describes it."""

import argparse
import contextlib
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import traceback
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "e2e"))
import lifecycle
import locks
import recipes
import recovery
from nspawn import DEPLOY, Site, output
from support.checking import eventually

SCENARIOS = {function.__name__: function for function in (*lifecycle.SCENARIOS, *locks.SCENARIOS, *recipes.SCENARIOS, *recovery.SCENARIOS)}
# The first step, which is run like a scenario.
BUILD = "build_image"


def parse_arguments():
    parser = argparse.ArgumentParser(prog="tests/hosts/run", description="Follows the manual on hosts with systemd.")
    parser.add_argument("scenarios", nargs="*", metavar="SCENARIO", help=f"{', '.join(SCENARIOS)} (default: all)")
    source = parser.add_mutually_exclusive_group()
    source.add_argument("--programs", metavar="DIR", type=Path, help="contains quorate and etcdctl (default: a new release build)")
    source.add_argument("--package", metavar="FILE", type=Path, help="a Debian package")
    parser.add_argument("--previous", metavar="FILE", type=Path, help="the package from which `upgrade` starts (default: the same one)")
    parser.add_argument("--tools", type=Path, required=True, help=argparse.SUPPRESS)
    parser.add_argument("--scratch", type=Path, help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    if not arguments.scratch and (unknown := set(arguments.scenarios) - set(SCENARIOS)):
        parser.error(f"no such scenario: {', '.join(unknown)}")
    return arguments


def pack(programs, scratch):
    if not programs:
        output("cargo", "build", "--locked", "--release", "--bins", "--manifest-path", DEPLOY.parent / "Cargo.toml")
        programs = DEPLOY.parent / os.getenv("CARGO_TARGET_DIR", "target") / "release"
    output("install", "-D", "--strip", "--target-directory", scratch / "programs", programs / "quorate", programs / "etcdctl")
    output(DEPLOY / "package/package.py", "--programs", scratch / "programs", "--arch", "amd64", "--out", scratch / "packages", "--fast")
    [package] = scratch.glob("packages/*.deb")
    return package


@contextlib.contextmanager
def child_cgroup():
    mounted = output("findmnt", "--types=cgroup2", "--noheadings", "--first-only", "--output=TARGET").strip()
    [own] = [line.removeprefix("0::") for line in Path("/proc/self/cgroup").read_text().splitlines() if line.startswith("0::")]
    child = Path(mounted + own, f"quorate-hosts-{os.getpid()}")

    def remove():
        with contextlib.suppress(OSError):
            for path, _, _ in os.walk(child, topdown=False):
                os.rmdir(path)
        return not child.exists()

    child.mkdir()
    try:
        yield child
    finally:
        eventually(remove, 60, f"the removal of {child}", 0.5)


def run_outside(name, tools, scratch):
    """Returns whether the scenario has passed. Its processes, mounts and networks end with its namespaces."""
    unshare = "unshare --mount --net --pid --cgroup --propagation=private --mount-proc --kill-child".split()
    argv = [*unshare, sys.executable, "-B", "-u", __file__, name, "--tools", tools, "--scratch", scratch]
    began = time.monotonic()
    with child_cgroup() as cgroup:
        with subprocess.Popen(argv, stdin=subprocess.DEVNULL, preexec_fn=lambda: (cgroup / "cgroup.procs").write_text("0")) as process:
            try:
                has_passed = process.wait() == 0
            finally:
                process.kill()
    print(f"{'ok' if has_passed else 'FAILED'} {name} ({time.monotonic() - began:.0f} s)")
    return has_passed


def run_inside(name, tools, scratch):
    site = Site(tools / "root", scratch, scratch / name)
    try:
        (Site.build_image if name == BUILD else SCENARIOS[name])(site)
    except Exception:
        traceback.print_exc()
        site.save_logs(tools / "logs" / name)
        return 1
    return 0


def main():
    arguments = parse_arguments()
    if arguments.scratch:
        return run_inside(*arguments.scenarios, arguments.tools, arguments.scratch)
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with tempfile.TemporaryDirectory(prefix="run-", dir=arguments.tools) as directory:
        scratch = Path(directory)
        shutil.copy(arguments.package or pack(arguments.programs, scratch), scratch / "current.deb")
        shutil.copy(arguments.previous or scratch / "current.deb", scratch / "previous.deb")
        if not run_outside(BUILD, arguments.tools, scratch):
            return 1
        failed = [name for name in arguments.scenarios or SCENARIOS if not run_outside(name, arguments.tools, scratch)]
    print(f"FAILED: {', '.join(failed)}" if failed else "all scenarios passed")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
