"""Clients leave a member that cannot serve them. etcd's Go client repeats no write that a member has answered."""

from support import gateway
from support.checking import check, eventually, expect, expect_equal
from support.membership import expect_ends_as_removed, remove
from support.programs import start, v3_directory
from support.suspension import expect_suspended, wipe, write_to_all
from support.v3_clients import printed


def start_puts(ctx, members):
    """Starts a Go client, and waits until it uses all members."""
    client = start(ctx, "go", v3_directory() / "go-client", "-put", *(member.url for member in members))
    for member in members:
        eventually(lambda member=member: 'grpc_method="Put"' in ctx.http("GET", f"{member.url}/metrics").text, 30, f"a put on {member.name}")
    return client


def expect_puts(client, when):
    """Checks the next 60 puts. One more may be running already."""
    first = len(printed(client, "put")) + 1
    eventually(lambda: len(printed(client, "put")) >= first + 60, 60, f"60 puts {when}")
    expect_equal(printed(client, "put")[first:].count(0), 0, f"failed puts {when}")


@check("leave-a-removed-member")
def removed_member(ctx):
    """A follower and then the leader are asked for their own removal."""
    members = ctx.static_cluster()
    client = start_puts(ctx, members)
    for role in ("follower", "leader"):
        leader = ctx.leader(members)
        removed = leader if role == "leader" else next(member for member in members if member is not leader)
        members.remove(removed)
        remove(ctx, members[0], removed, asked=removed)
        expect_ends_as_removed(removed)
        ctx.wait_healthy(members)
        expect_puts(client, f"after the removal of the {role}")
    expect_ends_as_removed(removed.start())
    ctx.note(f"{printed(client, 'put').count(0)} puts failed during the removals")


@check("leave-a-suspended-member")
def suspended_member(ctx):
    """The client has connections to two members when they are suspended. It also lists a member of another cluster."""
    survivor, *wiped = members = ctx.static_cluster()
    working = ctx.static_cluster(size=1)
    write_to_all(ctx, members)
    survivor.kill()
    wipe(*wiped)
    ctx.wait_healthy([member.start() for member in wiped])
    ctx.put(wiped[0], "/kept", "no")
    client = start_puts(ctx, wiped + working)
    survivor.start()
    expect_suspended(ctx, *wiped)
    expect_puts(client, "after the suspension")
    for path, status in [("/metrics", 200), ("/v2/status", 200), ("/livez", 200), ("/readyz/serializable_read", 503)]:
        expect_equal(ctx.http("GET", wiped[0].url + path).status, status, f"the status of {path}")
    health = ctx.run("curl", "--silent", "--noproxy", "*", "--http2-prior-knowledge", f"{wiped[0].url}/health")
    expect("SUSPENDED" in health.stdout, f"/health over HTTP/2: {health}")
    errors = gateway.call(wiped[0], "maintenance/status", {})["errors"]
    expect(any("still belongs to the cluster" in error for error in errors), f"the errors in the status: {errors}")
