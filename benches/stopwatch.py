"""Times single commands and calls against both servers, for `commands.py` and `calls.py`."""

import argparse
import contextlib
import json
import os
import resource
import tempfile
import time
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path

from dataset import ask, encoded
from members import Member, cluster, optimized

# The members have finished their work if they use less than a share of one core during an interval.
IDLE_INTERVAL_SECONDS, IDLE_SHARE = 0.03, 0.08
APPLIED = "etcd_server_proposals_applied_total"
V2_FLAGS = ("-enable-v2", "-logger", "zap")


@dataclass(frozen=True)
class Run:
    """One new cluster of one server. `program` is its binary."""

    server: str
    program: str
    keys: int
    members: list[Member]
    etcd_v2: str

    @property
    def is_quorate(self) -> bool:
        return self.server == "Quorate"

    @property
    def directory(self) -> Path:
        return self.members[0].data.parent

    @property
    def spare_url(self) -> str:
        """The peer URL for a further member."""
        return f"http://127.0.0.1:{self.members[0].port + 10}"

    def leader(self) -> Member:
        return next(member for member in self.members if member.metric("etcd_server_is_leader"))

    def cpu_seconds(self) -> float:
        """The CPU time of the members, and of all commands that have ended."""
        commands = resource.getrusage(resource.RUSAGE_CHILDREN)
        return sum(member.processor_seconds() for member in self.members if member.is_running()) + commands.ru_utime + commands.ru_stime

    def settle(self) -> float:
        """Waits for the work that follows a request, such as a checkpoint. Returns `cpu_seconds` at the end of that work."""
        while True:
            before = self.cpu_seconds()
            time.sleep(IDLE_INTERVAL_SECONDS)
            if self.cpu_seconds() - before < IDLE_INTERVAL_SECONDS * IDLE_SHARE:
                return before

    @contextlib.contextmanager
    def timed(self, group: str, name: str, count: int = 1) -> Iterator[None]:
        """Prints one line of JSON with the milliseconds for each of `count` operations."""
        self.settle()
        before, began = self.cpu_seconds(), time.perf_counter()
        yield
        seconds = {"wall_ms": time.perf_counter() - began, "cpu_ms": self.settle() - before}
        figures = {figure: round(total * 1000 / count, 4) for figure, total in seconds.items()}
        print(json.dumps({"server": self.server, "keys": self.keys, "group": group, "name": name} | figures), flush=True)

    @contextlib.contextmanager
    def joined(self) -> Iterator[Member]:
        """Starts the member that was added with `spare_url`, and waits until it has caught up."""
        peers = [*(member.peer_url for member in self.members), self.spare_url]
        command = [*self.members[0].program, "-initial-cluster-state", "existing"]
        directory = Path(tempfile.mkdtemp(dir=self.directory))
        with Member(command, len(self.members), self.members[0].port + 11, peers, directory) as member:
            member.start()

            def has_caught_up() -> bool:
                # After a snapshot, etcd updates its metric only with the next entry.
                applied = self.members[0].metric(APPLIED)
                ask(self.members[0], "POST", "/v3/kv/put", {"key": encoded("/key")})
                return member.metric(APPLIED) >= applied

            member.wait(has_caught_up, seconds=60)
            yield member


def compare(description: str, groups: Mapping[str, Callable[[Run], None]], size: int, port: int) -> None:
    """Runs each group on new clusters of `size` members, alternating between the servers. The group `v2` needs etcd 3.4."""
    parser = argparse.ArgumentParser(description=description, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", type=optimized, required=True)
    parser.add_argument("--etcd", required=True, help="etcd 3.7, with etcdctl and etcdutl beside it")
    parser.add_argument("--etcd-v2", default="/usr/bin/etcd", help="etcd 3.4, with etcdctl beside it")
    parser.add_argument("--groups", nargs="+", choices=list(groups), default=list(groups))
    parser.add_argument("--keys", type=int, nargs="+", default=[10_000, 100_000])
    parser.add_argument("--rounds", type=int, default=1)
    parser.add_argument("--port", type=int, default=port, help="the first of 40 ports")
    args = parser.parse_args()
    for keys in args.keys * args.rounds:
        for group in args.groups:
            etcd = (args.etcd_v2, V2_FLAGS) if group == "v2" else (args.etcd, ())
            for server, (program, flags) in {"etcd": etcd, "Quorate": (args.quorate, ())}.items():
                # Without the last flag, etcd refuses membership changes in the first seconds of a cluster.
                strictness = ["-strict-reconfig-check=false"] if server == "etcd" else []
                with cluster(os.path.abspath(program), size, args.port, flags=[*flags, *strictness]) as members:
                    groups[group](Run(server, os.path.abspath(program), keys, members, args.etcd_v2))
