#!/usr/bin/env python3
"""The suite for releases, which `tests/run release` starts. It records each step in benches/results/release.md.

Without arguments, it runs the steps that have not passed for this version, and those that must be repeated because the product has
changed. It continues after a failure. Name steps to repeat them.
"""

import argparse
import os
import pathlib
import subprocess
import sys

from suite import Suite

ROOT = pathlib.Path(__file__).resolve().parents[2]


def steps_of(script, names, prefix=""):
    return {prefix + name: f"{script} {name}" for name in names.split()}


STEPS = {
    **steps_of("tests/release/steps", "advisories oldest_rust semver publish"),
    "ci": ".ci/run",
    "busy": "tests/busy.py",
    **steps_of("tests/release/steps", "seeds coverage mutants"),
    **steps_of("tests/run", "optimized disk_states comparisons all_checks million benchmarks fleets etcd_suites hosts node limits"),
    **steps_of("tests/run", "guest_unlocked"),
    **steps_of("tests/installation", "git packages crate", "install_"),
    **steps_of("tests/platforms", "macos aarch64"),
    **steps_of("tests/fuzz/run", "archives gateway heads peers requests snapshots", "fuzz_"),
    **steps_of("tests/run", "kubernetes_soak soak"),
}
# These steps must have passed on the final product source.
FINAL = {"ci", "all_checks", "seeds", "fleets", "semver", "soak"}


def main():
    parser = argparse.ArgumentParser(prog="tests/run release", description=__doc__)
    parser.add_argument("steps", nargs="*", metavar="STEP", help=", ".join(STEPS))
    parser.add_argument("--check", action="store_true", help="run nothing, and fail if a step is open, has failed or must be repeated")
    arguments = parser.parse_args()
    if unknown := [step for step in arguments.steps if step not in STEPS]:
        parser.error(f"no such step: {', '.join(unknown)}")
    # .ci/run has another default.
    target = ROOT / os.environ.get("CARGO_TARGET_DIR", "target")
    os.environ["CARGO_TARGET_DIR"] = str(target)
    suite = Suite(ROOT, STEPS, FINAL, target / "release-logs")
    if not arguments.check:
        subprocess.run([ROOT / "tests/install"], check=True)
        failed = [step for step in arguments.steps or suite.remaining() if not suite.run(step)]
        if arguments.steps:
            sys.exit(f"failed: {', '.join(failed)}" if failed else 0)
    if problems := suite.problems():
        sys.exit("\n  ".join(["the record is incomplete:", *problems]))
    for step, row in suite.present_rows().items():
        print(f"{step}: {row.result} at {row.commit}, {row.source}")


if __name__ == "__main__":
    main()
