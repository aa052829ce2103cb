"""Calls whose client has given up have no effect later."""

import contextlib
import signal
import time

from support import gateway
from support.checking import check, eventually, expect, expect_equal
from support.cluster import request
from support.disks import faulty_cluster
from support.gateway import b64
from support.operating import metric
from support.programs import start

LOCK, CAMPAIGN, PUT = "v3lockpb.Lock/Lock", "v3electionpb.Election/Campaign", "etcdserverpb.KV/Put"
# How long an impatient client waits, in seconds.
PATIENCE = 0.3


def encode(*fields):
    """A gRPC message with short strings and small numbers in its first fields."""
    message = b""
    for number, field in enumerate(fields, 1):
        message += bytes([number << 3, field]) if isinstance(field, int) else bytes([number << 3 | 2, len(field)]) + field.encode()
    return len(message).to_bytes(5, "big") + message


def give_up_grpc(ctx, member, method, *fields):
    (ctx.dir / "request").write_bytes(encode(*fields))
    done = ctx.run(
        "curl", "--silent", "--noproxy", "*", "--http2-prior-knowledge", "--max-time", PATIENCE, "--output", ctx.dir / "response",
        "-H", "content-type: application/grpc", "--data-binary", f"@{ctx.dir / 'request'}", f"{member.url}/{method}",
    )  # fmt: skip
    expect_equal(done.returncode, 28, f"the exit code of curl, which must time out in {method}")


def give_up(send):
    with contextlib.suppress(OSError):
        expect(False, f"a response that was not expected: {send().text}")


def pause_others(ctx, members):
    """Returns a follower, and the others, which are paused."""
    leader = ctx.leader(members)
    member = next(member for member in members if member is not leader)
    others = [other for other in members if other is not member]
    for other in others:
        other.pause()
    return member, others


def resume(ctx, member, others):
    """Returns when the member has applied all writes that it still had."""
    time.sleep(0.8)  # with HTTP/1.1, the member needs 0.2 s to notice that a client is gone
    for other in others:
        other.resume()
    ctx.wait_healthy([member, *others])
    gateway.put(member, "/later", "v")


def applied_revision(member):
    return int(gateway.call(member, "kv/range", {"key": b64("/")})["header"]["revision"])


@check("abandoned-locks")
def locks(ctx):
    """Locks and campaigns leave no key, whether they have waited for a leader or for the disks."""
    members, disks = faulty_cluster(ctx)
    for lease in (1, 2):
        gateway.call(members[0], "lease/grant", {"ID": lease, "TTL": 600})

    def abandon_all(member):
        give_up_grpc(ctx, member, LOCK, "/q/lock", 1)
        give_up_grpc(ctx, member, CAMPAIGN, "/q/election", 1, "me")
        give_up(lambda: gateway.attempt(member, "lock/lock", {"name": b64("/q/json"), "lease": 1}, PATIENCE))

    before = applied_revision(members[0])
    member, others = pause_others(ctx, members)
    abandon_all(member)
    resume(ctx, member, others)
    expect_equal(applied_revision(member), before + 1, "the revision after calls without a leader, and one put")

    for disk in disks.values():
        disk.delay("sync", 60_000)
    abandon_all(member)
    # This client repeats its call on another member, and must keep the lock that it gets there.
    give_up_grpc(ctx, member, LOCK, "/repeated", 1)
    (ctx.dir / "repeat").write_bytes(encode("/repeated", 1))
    repeated = start(
        ctx, "curl", "curl", "--silent", "--noproxy", "*", "--http2-prior-knowledge", "-H", "content-type: application/grpc",
        "--data-binary", "@repeat", f"{others[0].url}/{LOCK}",
    )  # fmt: skip
    time.sleep(0.2)
    for disk in disks.values():
        disk.heal()
    repeated.wait_for_exit(20)
    expect("/repeated/1" in repeated.output(), f"the response to the repeated call: {repeated.output()!r}")
    for name in ("/q/lock", "/q/election", "/q/json"):
        gateway.call(member, "lock/lock", {"name": b64(name), "lease": 2})
    expect_equal(list(gateway.pairs(member, "/q/")), ["/q/election/2", "/q/json/2", "/q/lock/2"], "the keys of the queues")
    expect_equal(list(gateway.pairs(member, "/repeated/")), ["/repeated/1"], "the keys of the repeated call")


@check("abandoned-etcdctl-locks")
def etcdctl_locks(ctx):
    """`lock` and `elect` delete a key whose creation was running when they got a signal."""
    members, disks = faulty_cluster(ctx)
    leader = ctx.leader(members)
    for disk in disks.values():
        disk.delay("sync", 60_000)
    commands = [
        start(ctx, name, ctx.programs["etcdctl"], "--no-sync", "--endpoints", leader.url, name, "--ttl", "600", *arguments)
        for name, *arguments in (["lock", "/held/lock"], ["elect", "/held/leader", "me"])
    ]
    eventually(lambda: metric(leader.url, "etcd_server_proposals_pending") == 2, 10, "both writes wait")
    for command in commands:
        command.process.send_signal(signal.SIGINT)
    time.sleep(0.2)
    for disk in disks.values():
        disk.heal()
    for command in commands:
        expect_equal(command.wait_for_exit(20), 130, f"the exit code of {command.name}")
    ctx.put(leader, "/later", "v")
    expect_equal(gateway.pairs(leader, "/held/"), {}, "the keys")


@check("abandoned-puts")
def puts(ctx):
    """A member without a leader does not keep the puts of clients that have gone."""
    members = ctx.static_cluster()
    gateway.put(members[0], "/before", "v")
    member, others = pause_others(ctx, members)
    eventually(lambda: metric(member.url, "etcd_server_has_leader") == 0, 20, "the member has no leader")
    give_up_grpc(ctx, member, PUT, "/gone/grpc", "v")
    give_up(lambda: gateway.attempt(member, "kv/put", {"key": b64("/gone/json"), "value": b64("v")}, PATIENCE))
    give_up(lambda: request("PUT", member.key("/gone/v2"), {"value": "v"}, PATIENCE))
    resume(ctx, member, others)
    expect_equal(gateway.pairs(member, "/gone/"), {}, "the keys")
