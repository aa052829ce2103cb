"""Runs each scenario on a new Kubernetes node. `run` starts this program; README.md describes it."""

import argparse
import os
import shutil
import signal
import sys
import tempfile
import time
import traceback
from pathlib import Path

sys.path.append(str(Path(__file__).resolve().parents[1] / "e2e"))
import images
import sandbox
from node import Node
from scenarios import SCENARIOS
from support.checking import expect


def parse_arguments():
    parser = argparse.ArgumentParser(prog="tests/node/run", description="Runs a Kubernetes node on Quorate's image.")
    parser.add_argument("scenarios", nargs="*", metavar="SCENARIO", help=f"{', '.join(SCENARIOS)} (default: all)")
    parser.add_argument("--programs", metavar="DIR", type=Path, help="contains quorate and etcdctl (default: a new release build)")
    parser.add_argument("--service", metavar="FILE", type=Path, help="the example service for `embedded` (default: a new release build)")
    parser.add_argument("--hold", action="store_true", help="keep the node of a failed scenario running until Ctrl-C")
    parser.add_argument("--tools", type=Path, required=True, help=argparse.SUPPRESS)
    parser.add_argument("--scratch", type=Path, help=argparse.SUPPRESS)
    parser.add_argument("--outside", nargs="+", help=argparse.SUPPRESS)
    arguments = parser.parse_args()
    if unknown := set(arguments.scenarios) - set(SCENARIOS):
        parser.error(f"no such scenario: {', '.join(unknown)}")
    return arguments


def run_inside(arguments):
    [name] = arguments.scenarios
    sandbox.enter(arguments.scratch / name, arguments.outside)
    try:
        SCENARIOS[name](Node(arguments.tools, arguments.scratch / "images"))
    except Exception:
        traceback.print_exc()
        if arguments.hold:
            print("The node keeps running. Enter it with `nsenter --all --target PID`, with the PID of its containerd.")
            signal.pause()
        sys.exit(1)


def run_scenario(arguments, scratch, name):
    """Returns whether the scenario has passed. Keeps its logs."""
    tools = arguments.tools
    path = [scratch / "etcd3", tools / "conda/bin", tools / "debian/usr/bin", "/usr/sbin", "/usr/bin", "/sbin", "/bin"]
    argv = [sys.executable, "-B", "-u", __file__, name, "--tools", tools, "--scratch", scratch, "--outside", *sandbox.namespaces()]
    (scratch / name / "var/log").mkdir(parents=True)
    print(f"{name}:")
    try:
        return sandbox.run(argv + ["--hold"] * arguments.hold, os.pathsep.join(map(str, path))) == 0
    finally:
        shutil.rmtree(tools / "logs" / name, ignore_errors=True)
        shutil.copytree(scratch / name / "var/log", tools / "logs" / name, ignore=shutil.ignore_patterns("containers"))
        shutil.rmtree(scratch / name)


def build_release(tools, targets):
    """Returns the directory of the programs."""
    sandbox.output("cargo", "build", "--locked", "--release", targets, "--manifest-path", images.PACKAGE.parents[1] / "Cargo.toml")
    return tools.parent / "release"


def run_all(arguments):
    names = arguments.scenarios or SCENARIOS
    programs = arguments.programs or build_release(arguments.tools, "--bins")
    with tempfile.TemporaryDirectory(prefix="quorate-node-") as directory:
        scratch = Path(directory)
        # The programs may be rebuilt during the run.
        sandbox.output("install", "-D", "--strip", "--target-directory", scratch / "programs", programs / "quorate", programs / "etcdctl")
        sandbox.output(scratch / "programs/quorate", "launchers", scratch / "etcd3")
        (scratch / "etcd3/quorate").symlink_to(scratch / "programs/quorate")
        images.build(arguments.tools, scratch / "programs", scratch / "images")
        if "embedded" in names:
            service = arguments.service or build_release(arguments.tools, "--example=service") / "examples/service"
            sandbox.output("install", "--strip", service, scratch / "service")
            images.build_service(scratch / "service", scratch / "images")
        return [name for name in names if not run_scenario(arguments, scratch, name)]


def main():
    arguments = parse_arguments()
    if arguments.outside:
        return run_inside(arguments)
    expect(os.geteuid() == 0, "needs root")
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    started, before = time.monotonic(), sandbox.machine_state()
    try:
        failed = run_all(arguments)
    finally:
        after = sandbox.machine_state()
        for line in sorted(before ^ after):
            print(f"the machine has changed: {'before' if line in before else 'after'}: {line}")
        print(f"{len(before & after)} of {len(before | after)} settings of the machine are unchanged")
    print(f"{'FAILED: ' + ', '.join(failed) if failed else 'all scenarios passed'} in {time.monotonic() - started:.0f} s")
    print(f"logs: {arguments.tools / 'logs'}")
    return 1 if failed or before != after else 0


if __name__ == "__main__":
    sys.exit(main())
