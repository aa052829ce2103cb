"""Starts members of a real etcd, swaps them for Quorate, and goes back."""

from support.checking import eventually
from support.cluster import START_TIMEOUT, scheme
from support.gateway import b64, call
from support.programs import v3_directory


def peer_url(member):
    return f"{scheme()}://127.0.0.1:{member.peer_port}"


def etcd_cluster(ctx, size, *flags, old=False):
    """Members of etcd 3.7, or 3.4 if `old`. They are not started."""
    flags = (*flags, "--heartbeat-interval", "50", "--election-timeout", "500") if size == 1 else flags
    program = ctx.programs["etcd"] if old else v3_directory() / "etcd"
    members = [ctx.member(f"m{at}", "--name", f"m{at}", *ctx.urls(), *flags, program=program) for at in range(1, size + 1)]
    for member in members:
        member.argv += ["--initial-cluster", ",".join(f"{other.name}={peer_url(other)}" for other in members)]
        member.etcd = program
    return members


def start_etcd(ctx, members):
    for member in members:
        member.argv[0] = member.etcd
        member.start()
    ctx.wait_healthy(members)
    return members


def swap(ctx, member):
    member.argv[0] = ctx.programs["quorate"]
    return member.start()


def wait_for_log(member, text):
    eventually(lambda: text in member.output(), START_TIMEOUT, f"{member.name} logs {text!r}")


def leader(members):
    def leads(member):
        status = call(member, "maintenance/status", {})
        return status.get("leader") == status["header"]["member_id"]

    return eventually(lambda: next(filter(leads, members), None), START_TIMEOUT, "a leader")


def everything(member):
    """The header, and all keys with their revisions, versions and leases."""
    answer = call(member, "kv/range", {"key": b64("\0"), "range_end": b64("\0")})
    return answer["header"], answer.get("kvs", [])


def roster(member):
    members = call(member, "cluster/member/list", {})["members"]
    return sorted((listed["ID"], listed["peerURLs"], listed.get("isLearner", False)) for listed in members)


def go_back(ctx, member, *options):
    return ctx.run(ctx.programs["quorate"], "swap", "back", *options, *member.argv[1:], env=member.env)
