"""The options and the environment of a long test that is a program of its own."""

import argparse
import contextlib
import os
import shutil
import signal
import sys
import tempfile

from support.checking import CheckFailed
from support.cluster import Context, use_ports, use_tls, use_users
from support.tls import Certificates


def parser(description):
    made = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    made.add_argument("--quorate", metavar="PATH", type=os.path.abspath, required=True, help="the server")
    made.add_argument("--etcdctl", metavar="PATH", type=os.path.abspath, help="our etcdctl (default: the one beside the server)")
    made.add_argument("--scratch", metavar="DIR", type=os.path.abspath, help="directory for the members' data")
    made.add_argument("--ports", metavar="FIRST-LAST", default="20000-31999", help="default: %(default)s")
    return made


def keep_logs(ctx, scratch):
    """Returns a new directory with the whole logs. In a long test, the cause of a failure may lie minutes back."""
    directory = tempfile.mkdtemp(prefix="e2e-logs-", dir=scratch)
    for member in ctx.members:
        if member.log.exists():
            shutil.copy(member.log, directory)
    return directory


@contextlib.contextmanager
def context(arguments, tls=False, users=False):
    """Yields a `Context`. A failed expectation ends the program with the logs of the members."""
    first, last = map(int, arguments.ports.split("-"))
    use_ports(first, last + 1)
    # Exits after SIGTERM, so that members and namespaces are removed.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    etcdctl = arguments.etcdctl or os.path.join(os.path.dirname(arguments.quorate), "etcdctl")
    ctx = Context({"quorate": arguments.quorate, "etcdctl": etcdctl}, "quorate", arguments.scratch)
    try:
        if tls:
            use_tls(Certificates(arguments.quorate, ctx.dir / "certificates"))
        if users:
            use_users()
        yield ctx
    except CheckFailed as error:
        logs = keep_logs(ctx, arguments.scratch)
        sys.exit(f"\n{ctx.evidence()}\nthe whole logs are in {logs}\n{os.path.basename(sys.argv[0])}: failed: {error}")
    finally:
        ctx.close()
