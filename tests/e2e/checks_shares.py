"""Greedy clients of a member with little memory, and transactions that occupy the core."""

import os
import pathlib
import re
import sys

from checking import check, expect, expect_equal
from cluster import request

sys.path.append(str(pathlib.Path(__file__).resolve().parents[2] / "benches"))
import greedy_clients as greedy  # noqa: E402
from greedy_clients import TIMEOUT, pb  # noqa: E402
from million import fill_v2  # noqa: E402

MEMORY = 512 << 20


def limited_group(ctx):
    """Creates a control group with `MEMORY` below that of this process, until the check ends. Returns None if that is impossible."""
    for line in pathlib.Path("/proc/self/cgroup").read_text().splitlines():
        _, controller, own = line.split(":", 2)
        if limit := {"memory": "memory.limit_in_bytes", "": "memory.max"}.get(controller):
            parent = pathlib.Path("/sys/fs/cgroup", controller, own.lstrip("/"))
            if (parent / "cgroup.procs").exists() and os.access(parent, os.W_OK):
                group = parent / ctx.dir.name
                group.mkdir()
                ctx.cleanups.append(group.rmdir)
                if (group / limit).exists():
                    (group / limit).write_text(str(MEMORY))
                    return group
    return None


def small_member(ctx):
    """Starts a member that the kernel kills beyond `MEMORY`. Without control groups, the member only sees such a limit."""
    if group := limited_group(ctx):
        prefix = ("sh", "-c", f'echo $$ > {group}/cgroup.procs && exec "$@"', "sh")
    else:
        ctx.note("the memory limit was not enforced")
        script = f'mount -t tmpfs limit /sys/fs/cgroup && echo {MEMORY} > /sys/fs/cgroup/memory.max && exec "$@"'
        prefix = ("unshare", "--mount", "sh", "-c", script, "sh")
    (member,) = ctx.static_cluster(1, prefix=prefix)
    return member


def expect_within_memory(ctx, member):
    expect(member.alive, "the member was killed")
    peak = int(re.search(r"VmHWM:\s*(\d+)", pathlib.Path(f"/proc/{member.process.pid}/status").read_text())[1]) << 10
    expect(peak < MEMORY, f"the member needed {peak >> 20} MiB")
    ctx.note(f"peak {peak >> 20} MiB")


@check("shares-history-in-bytes", timeout=240)
def history_in_bytes(ctx):
    """Large changes replace a history that is full of small ones."""
    member = small_member(ctx)
    with greedy.connect(member.address) as channel:
        kv = pb.KVStub(channel)
        kv.Put(pb.PutRequest(key=b"k"), TIMEOUT)  # from now on, the history of v3 has its own limit
        fill_v2(member.client_port, 100_000)
        for _ in range(400):
            kv.Put(pb.PutRequest(key=b"k", value=bytes(1_400_000)), TIMEOUT)
    history = float(re.search(r"^quorate_v3_history_bytes (\S+)", request("GET", f"{member.url}/metrics").text, re.MULTILINE)[1])
    expect(MEMORY / 32 < history <= MEMORY / 16, f"the history has {history} bytes")
    expect_within_memory(ctx, member)


@check("shares-lists-and-puts-wait", timeout=240)
def lists_and_puts_wait(ctx):
    member = small_member(ctx)
    for kind in greedy.LargeLists, greedy.LargePuts:
        with greedy.running(kind, member.address) as client:
            expect_equal(client.round(), [], kind.__doc__)
    expect_within_memory(ctx, member)


@check("shares-leaked-watches")
def leaked_watches(ctx):
    """Another client from the same address can still do everything."""
    member = small_member(ctx)
    with greedy.running(greedy.LeakedWatches, member.address) as leaker, greedy.connect(member.address) as channel:
        leaker.key *= 1000
        refused = next(filter(None, (leaker.round() for _ in range(10))), [""])
        expect("too many requests" in refused[0], f"the watches have no limit: {refused[0]}")
        watch = pb.WatchStub(channel).Watch(iter([greedy.watch_request(leaker.key)]), TIMEOUT)
        expect_equal(next(watch).cancel_reason, "", "the refusal of another client's watch")
        kv = pb.KVStub(channel)
        kv.Put(pb.PutRequest(key=b"k", value=bytes(50_000)), TIMEOUT)
        kv.Txn(pb.TxnRequest(success=[pb.RequestOp(request_range=pb.RangeRequest(key=b"k"))] * 128), TIMEOUT)
    expect_within_memory(ctx, member)


@check("shares-slow-transactions")
def slow_transactions(ctx):
    """They wait for each other, unless one alone would stop the heartbeats. benches/greedy.py measures the latency."""
    (member,) = ctx.static_cluster(1)
    value = bytes(10_000)
    with greedy.connect(member.address) as channel:
        greedy.fill(channel, [b"/svc/%d/addr" % number for number in range(1000)], value)
        kv, put = pb.KVStub(channel), pb.RequestOp(request_put=pb.PutRequest(key=b"done"))
        compare = pb.Compare(**greedy.prefix(b"/svc/"), result=pb.Compare.EQUAL, target=pb.Compare.VALUE, value=value)
        failed = greedy.errors(kv.Txn.future(pb.TxnRequest(compare=[compare] * count, success=[put]), TIMEOUT) for count in (8, 8, 128, 8))
        expect_equal(failed, ["INVALID_ARGUMENT: etcdserver: too many operations in txn request"], "the errors")
        expect_equal(kv.Range(pb.RangeRequest(key=b"done"), TIMEOUT).kvs[0].version, 3, "the number of puts")
