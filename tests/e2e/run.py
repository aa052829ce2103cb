#!/usr/bin/env python3
"""End-to-end checks with real processes, sockets and signals.

    tests/e2e/run.py --quorate target/release/quorate --etcdctl target/release/etcdctl

Needs Linux, root, systemd, curl, iproute2, Prometheus, etcd and etcdctl (Debian: etcd-server, etcd-client), python-etcd, node-etcd, and the
program in tests/clients/rust. `tests/run` installs all of them. A check fails if a program is missing.
`--target etcd` runs those checks that etcd must pass too on a real etcd, to test the checks.
"""

import argparse
import functools
import os
import shutil
import signal
import sys
import tempfile
import time
import traceback

from support.checking import ALL_MODES, CHECKS, FAILED_ATTEMPTS, CheckFailed
from support.cluster import Context, use_ports, use_tls, use_users
from support.jobs import Job, run_all
from support.layout import E2E, has_checks, load_checks
from support.recommended import FleetContext
from support.tls import Certificates


def parse_arguments():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", metavar="PATH", help="the server")
    parser.add_argument("--older", metavar="PROGRAM", help="the previous release, for the checks of upgrades")
    parser.add_argument("--etcdctl", metavar="PATH", help="our etcdctl")
    parser.add_argument("--real-etcd", metavar="PATH", default="etcd", help="a real etcd (default: the one in the PATH)")
    parser.add_argument("--real-etcdctl", metavar="PATH", default="/usr/bin/etcdctl", help="default: %(default)s")
    parser.add_argument("--node-modules", metavar="DIR", help="where node-etcd is installed")
    parser.add_argument("--rust-client", metavar="PATH", help="the program of tests/clients/rust")
    parser.add_argument("--target", choices=("quorate", "etcd"), default="quorate", help="the server to check")
    parser.add_argument("--tls", action="store_true", help="run the checks for clients over TLS, with client certificates")
    parser.add_argument("--users", action="store_true", help="run the checks for clients with authentication enabled")
    parser.add_argument("--fleet", action="store_true", help="run the checks for the recommended fleet: a secret, and one open port")
    parser.add_argument("--all-modes", action="store_true", help="run the plain checks, and those of --tls, --users and --fleet")
    parser.add_argument("--short", action="store_true", help="run each check in its first mode only, and leave out the slow ones")
    parser.add_argument("--jobs", metavar="N", type=int, default=1, help="run up to N checks at the same time")
    parser.add_argument("--only", metavar="NAME", action="append", help="run only checks whose name starts with NAME; may be repeated")
    parser.add_argument("--repeat", metavar="N", type=int, default=1, help="run all checks N times")
    parser.add_argument("--scratch", metavar="DIR", type=os.path.abspath, help="directory for the members' data (default: the system's)")
    parser.add_argument("--ports", metavar="FIRST-LAST", default="20000-31999", help="ports for the members (default: %(default)s)")
    parser.add_argument("--list", action="store_true", help="list the checks")
    arguments = parser.parse_args()
    if (arguments.target == "quorate" or arguments.tls or arguments.all_modes or arguments.short) and not arguments.quorate and not arguments.list:
        parser.error("--quorate is needed (or --target etcd without --tls)")
    try:
        first, last = map(int, arguments.ports.split("-"))
        arguments.ports = range(first, last + 1)
    except ValueError:
        parser.error(f"--ports: {arguments.ports!r} is not FIRST-LAST")
    if arguments.jobs < 1:
        parser.error("--jobs must be at least 1")
    return arguments


def program(path, wanted=True):
    """Returns the absolute path, because members run in other directories."""
    found = path and shutil.which(path)
    if path and wanted and not found:
        sys.exit(f"e2e: no program {path}")
    return os.path.abspath(found) if found else None


def older_program(arguments):
    return arguments.older and program(arguments.older, wanted=False)


def too_long(_signal, _frame):
    raise CheckFailed("timeout of the check")


def run_one(name, check, context, programs, arguments):
    """Runs a check with its own members. Returns whether it passed."""
    started = time.monotonic()
    ctx = context(programs | {"older": older_program(arguments)}, arguments.target, arguments.scratch)
    signal.alarm(check.timeout)
    try:
        check.function(ctx)
        signal.alarm(0)
        print(f"ok {name} ({time.monotonic() - started:.1f} s)" + "".join(f"; {note}" for note in ctx.notes), flush=True)
        return True
    except Exception as error:  # the other checks must run after any error
        signal.alarm(0)
        print(f"FAILED {name} ({time.monotonic() - started:.1f} s): {error}")
        where = [frame for frame in traceback.extract_tb(error.__traceback__) if has_checks(frame.filename)]
        for frame in where[-3:]:
            print(f"    {os.path.relpath(frame.filename, E2E)}:{frame.lineno}: {frame.line}")
        if not isinstance(error, CheckFailed):
            traceback.print_exc(file=sys.stdout)
        print("    " + ctx.evidence().replace("\n", "\n    "), flush=True)
        return False
    finally:
        signal.alarm(0)
        for attempt in FAILED_ATTEMPTS:
            print(f"repeated {name}: {attempt}", flush=True)
        ctx.close()


def run_in_slot(name, check, modes, programs, arguments, slot):
    """Prepares a new process for a check, and runs it."""
    share = len(arguments.ports) // arguments.jobs
    use_ports(arguments.ports.start + slot * share, arguments.ports.start + (slot + 1) * share)
    with tempfile.TemporaryDirectory(prefix="e2e-certs-", dir=arguments.scratch) as directory:
        if "tls" in modes:
            use_tls(Certificates(programs["quorate"], directory))
        if "users" in modes:
            use_users()
        return run_one(name, check, FleetContext if "fleet" in modes else Context, programs, arguments)


def rounds_of(check, arguments):
    """The modes of each run of a check."""
    # etcd has no cluster secret.
    modes = [mode for mode in check.modes if mode != "fleet" or arguments.target != "etcd"]
    if arguments.short:
        return [{mode} for mode in modes[:1]]
    if arguments.all_modes:
        return [{mode} for mode in modes]
    chosen = {mode for mode in ALL_MODES if vars(arguments).get(mode)} or {"plain"}
    return [chosen] if chosen.issubset(modes) else []


def select(arguments):
    """The checks that the options ask for."""
    load_checks()
    checks = [check for check in CHECKS if arguments.target in check.targets and rounds_of(check, arguments)]
    for only in arguments.only or ():
        if not any(check.name.startswith(only) for check in checks):
            sys.exit(f"e2e: no check of this mode starts with {only}")
    return [check for check in checks if check.name.startswith(tuple(arguments.only or [""]))]


def reason_to_leave_out(check, arguments):
    if check.slow and arguments.short:
        return "only `tests/run all_checks` runs it"
    if check.older and not older_program(arguments):
        return "it needs the previous release as --older, which `tests/run older` builds"
    if check.name == "etcdctl-ours" and arguments.target == "etcd" and not arguments.etcdctl:
        return "it needs --etcdctl"
    return None


def main():
    arguments = parse_arguments()
    checks = select(arguments)
    if arguments.list:
        print("\n".join(check.name for check in checks))
        return 0
    programs = {
        "quorate": program(arguments.quorate),
        "etcdctl": program(arguments.etcdctl),
        "etcd": program(arguments.real_etcd),
        "real-etcdctl": program(arguments.real_etcdctl),
        "node-modules": arguments.node_modules and os.path.abspath(arguments.node_modules),
        "rust-client": program(arguments.rust_client),
    }
    signal.signal(signal.SIGALRM, too_long)
    # Exits after SIGTERM, so that members and namespaces are removed.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))

    jobs, left_out = [], []
    # Checks that must take turns and long ones go first, so that none of them runs alone at the end.
    for check in sorted(checks, key=lambda check: (not check.needs, -check.timeout)):
        if reason := reason_to_leave_out(check, arguments):
            left_out.append(f"{check.name}: {reason}")
            continue
        for modes in rounds_of(check, arguments):
            label = check.name + "".join(f" --{mode}" for mode in sorted(modes - {"plain"}))
            jobs.append(Job(label, frozenset(check.needs), functools.partial(run_in_slot, label, check, modes, programs, arguments)))
    jobs *= arguments.repeat
    failed = run_all(jobs, arguments.jobs)

    for line in sorted(left_out):
        print(f"left out: {line}")
    for name in failed:
        print(f"failed: {name}")
    print(f"{len(jobs) - len(failed)} passed, {len(failed)} failed, {len(left_out)} left out")
    return 1 if failed or not jobs else 0


if __name__ == "__main__":
    sys.exit(main())
