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

import checks_keys  # noqa: F401  importing these modules registers their checks
import checks_announce  # noqa: F401
import checks_follow  # noqa: F401
import checks_dns  # noqa: F401
import checks_services  # noqa: F401
import checks_consumers  # noqa: F401
import checks_locks  # noqa: F401
import checks_terminal  # noqa: F401
import checks_ttl  # noqa: F401
import checks_clients  # noqa: F401
import checks_real_clients  # noqa: F401
import checks_v3_clients  # noqa: F401
import checks_ctl  # noqa: F401
import checks_patroni  # noqa: F401
import checks_kubernetes  # noqa: F401
import checks_bootstrap  # noqa: F401
import checks_addresses  # noqa: F401
import checks_documented  # noqa: F401
import checks_readme  # noqa: F401
import checks_tutorial  # noqa: F401
import checks_sessions  # noqa: F401
import checks_commands  # noqa: F401
import checks_package  # noqa: F401
import checks_runbooks  # noqa: F401
import checks_edition  # noqa: F401
import checks_etcd_features  # noqa: F401
import checks_v3_discovery  # noqa: F401
import checks_alarms  # noqa: F401
import checks_operator  # noqa: F401
import checks_faults  # noqa: F401
import checks_disk  # noqa: F401
import checks_lost_data  # noqa: F401
import checks_members  # noqa: F401
import checks_healing  # noqa: F401
import checks_healing_settings  # noqa: F401
import checks_joining  # noqa: F401
import checks_rollouts  # noqa: F401
import checks_large_fleets
import checks_accidents  # noqa: F401
import checks_leaving  # noqa: F401
import checks_abandoned  # noqa: F401
import checks_probes  # noqa: F401
import checks_network  # noqa: F401
import checks_sick  # noqa: F401
import checks_revisions  # noqa: F401
import checks_recovery  # noqa: F401
import checks_undo  # noqa: F401
import checks_archive  # noqa: F401
import checks_tenants  # noqa: F401
import checks_takeover  # noqa: F401
import checks_swap  # noqa: F401
import checks_changes  # noqa: F401
import checks_copies  # noqa: F401
import checks_small_revisions  # noqa: F401
import checks_sequences  # noqa: F401
import checks_rights  # noqa: F401
import checks_refusals  # noqa: F401
import checks_setups  # noqa: F401
import checks_attacks  # noqa: F401
import checks_shares  # noqa: F401
import checks_users  # noqa: F401
import checks_tls  # noqa: F401
import checks_protocols  # noqa: F401
import checks_proxies  # noqa: F401
import checks_alerts  # noqa: F401
import checks_logs  # noqa: F401
from checking import ALL_MODES, CHECKS, CheckFailed
from cluster import Context, use_ports, use_tls, use_users
from jobs import Job, run_all
from tls import Certificates

# `tests/run release` runs these, and CI does not.
SLOW_FOREIGN_PROGRAMS = ("kubernetes-without-cache", "kubernetes-storage", "swap-one-by-one-under-kubernetes", "v3-patroni")


def parse_arguments():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", metavar="PATH", help="the server")
    parser.add_argument("--old-quorate", metavar="PATH", help="a release without v3; adds the check upgrade-from-v2-only")
    parser.add_argument("--previous-quorate", metavar="PATH", help="the release 0.3.0; adds the checks previous-release-*")
    parser.add_argument("--etcdctl", metavar="PATH", help="our etcdctl")
    parser.add_argument("--real-etcd", metavar="PATH", default="etcd", help="a real etcd (default: the one in the PATH)")
    parser.add_argument("--real-etcdctl", metavar="PATH", default="/usr/bin/etcdctl", help="default: %(default)s")
    parser.add_argument("--node-modules", metavar="DIR", help="where node-etcd is installed")
    parser.add_argument("--rust-client", metavar="PATH", help="the program of tests/clients/rust")
    parser.add_argument("--target", choices=("quorate", "etcd"), default="quorate", help="the server to check")
    parser.add_argument("--tls", action="store_true", help="run the checks for clients over TLS, with client certificates")
    parser.add_argument("--users", action="store_true", help="run the checks for clients with authentication enabled")
    parser.add_argument("--all-modes", action="store_true", help="run the plain checks, those of --tls, and those of --users")
    parser.add_argument("--short", action="store_true", help="run each check in its first mode only, without large fleets and the slowest programs")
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


def too_long(_signal, _frame):
    raise CheckFailed("timeout of the check")


def run_one(name, function, timeout, programs, arguments):
    """Runs a check with its own members. Returns whether it passed."""
    started = time.monotonic()
    ctx = Context(programs, arguments.target, arguments.scratch)
    signal.alarm(timeout)
    try:
        function(ctx)
        signal.alarm(0)
        print(f"ok {name} ({time.monotonic() - started:.1f} s)" + "".join(f"; {note}" for note in ctx.notes), flush=True)
        return True
    except Exception as error:  # the other checks must run after any error
        signal.alarm(0)
        print(f"FAILED {name} ({time.monotonic() - started:.1f} s): {error}")
        where = [frame for frame in traceback.extract_tb(error.__traceback__) if "checks_" in frame.filename]
        for frame in where[-3:]:
            print(f"    {os.path.basename(frame.filename)}:{frame.lineno}: {frame.line}")
        if not isinstance(error, CheckFailed):
            traceback.print_exc(file=sys.stdout)
        print("    " + ctx.evidence().replace("\n", "\n    "), flush=True)
        return False
    finally:
        signal.alarm(0)
        ctx.close()


def run_in_slot(name, function, timeout, modes, programs, arguments, slot):
    """Prepares a new process for a check, and runs it."""
    share = len(arguments.ports) // arguments.jobs
    use_ports(arguments.ports.start + slot * share, arguments.ports.start + (slot + 1) * share)
    with tempfile.TemporaryDirectory(prefix="e2e-certs-", dir=arguments.scratch) as directory:
        if "tls" in modes:
            use_tls(Certificates(programs["quorate"], directory))
        if "users" in modes:
            use_users()
        return run_one(name, function, timeout, programs, arguments)


def main():
    arguments = parse_arguments()
    chosen = {mode for mode in ("tls", "users") if vars(arguments)[mode]} or {"plain"}
    rounds = [{mode} for mode in ALL_MODES] if arguments.all_modes or arguments.short else [chosen]
    checks = [entry for entry in CHECKS if arguments.target in entry[1] and any(modes.issubset(entry[4]) for modes in rounds)]
    if arguments.short:
        checks = [(*entry[:4], entry[4][:1], entry[5]) for entry in checks if entry[0] not in SLOW_FOREIGN_PROGRAMS]
        checks = [entry for entry in checks if entry[3].__module__ != checks_large_fleets.__name__]
    if not arguments.old_quorate:
        checks = [entry for entry in checks if entry[0] != "upgrade-from-v2-only"]
    if not arguments.previous_quorate:
        checks = [entry for entry in checks if not entry[0].startswith("previous-release-")]
    if arguments.only:
        checks = [entry for entry in checks if any(entry[0].startswith(only) for only in arguments.only)]
        for only in arguments.only:
            if not any(entry[0].startswith(only) for entry in checks):
                sys.exit(f"e2e: no check of this mode starts with {only}")
    if arguments.list:
        print("\n".join(entry[0] for entry in checks))
        return 0
    programs = {
        "quorate": program(arguments.quorate),
        "old-quorate": program(arguments.old_quorate),
        "previous-quorate": program(arguments.previous_quorate),
        "etcdctl": program(arguments.etcdctl),
        "etcd": program(arguments.real_etcd),
        "real-etcdctl": program(arguments.real_etcdctl),
        "node-modules": arguments.node_modules and os.path.abspath(arguments.node_modules),
        "rust-client": program(arguments.rust_client),
    }
    if arguments.target == "etcd" and not programs["etcdctl"]:
        checks = [entry for entry in checks if entry[0] != "etcdctl-ours"]
    signal.signal(signal.SIGALRM, too_long)
    # Exits after SIGTERM, so that members and namespaces are removed.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    jobs = []
    # Checks that must take turns and long ones go first, so that none of them runs alone at the end.
    for name, _, timeout, function, supported, needs in sorted(checks, key=lambda entry: (not entry[5], -entry[2])):
        for modes in (modes for modes in rounds if modes.issubset(supported)):
            label = name + "".join(f" --{mode}" for mode in sorted(modes - {"plain"}))
            jobs.append(Job(label, needs, functools.partial(run_in_slot, label, function, timeout, modes, programs, arguments)))
    jobs *= arguments.repeat
    failed = run_all(jobs, arguments.jobs)
    for name in failed:
        print(f"failed: {name}")
    print(f"{len(jobs) - len(failed)} passed, {len(failed)} failed")
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
