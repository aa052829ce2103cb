"""`quorate changes`, the undo of one revision or to a time, and what else depends on the user of a write."""

import json
import time

from support.checking import check, eventually, expect, expect_equal
from support.cluster import ROOT
from support.gateway import b64
from support.operating import PATIENCE, Archiver, Client, endpoints, put_op, quorate, start_restored, timestamp
from support.tenants import NOISY, QUIET, limit, refusal, with_tenants
from support.undo import Undo, listed


def changes(ctx, *arguments):
    return [json.loads(line) for line in quorate(ctx, "changes", "--json", *arguments).splitlines() if line.startswith("{")]


def restart(ctx, member):
    member.kill()
    ctx.wait_healthy([member.start()])


@check("changes-name-their-users")
def users(ctx):
    (member,) = members = ctx.static_cluster(1, extra=["--snapshot-count=5", "--log-level=debug"])
    root = with_tenants(member)
    archiver = Archiver(ctx, members, "-u", ROOT).catch_up()
    tenant = Client(member, NOISY)
    began = time.time()
    first = tenant.put("/team-a/1", "v")
    tenant.set("/team-a/1", "w")
    root.v3("kv/txn", success=[put_op(key, "x") for key in ("/team-a/1", "/team-a/2", "/team-b/1")])
    root.delete("/team-")
    tenant.set("/team-a/%1b[2J", "v", ttl=1)
    eventually(lambda: root.count("/") == 0, PATIENCE, "the expiry")
    found = changes(ctx, *endpoints(members), "-u", ROOT)
    expected = [("team-a", "create", 1), ("team-a", "update", 1), ("root", "mixed", 3), ("root", "delete", 3)]
    expected += [("team-a", "create", 1), (None, "expire", 1)]
    expect_equal([(change["user"], change["kind"], change["keys"]) for change in found], expected, "the changes")
    expect(all(began - 1 < change["timeMs"] / 1000 < time.time() for change in found), f"the times: {found}")
    seen = changes(ctx, *endpoints(members), "-u", QUIET)
    expect_equal([(change["firstKey"], change["keys"]) for change in seen], [("/team-b/1", 1)] * 2, "what another tenant sees")
    quorate(ctx, "changes", *endpoints(members), code=1, says="needs a user")
    expect("\x1b" not in quorate(ctx, "changes", *endpoints(members), "-u", ROOT, says="team-a"), "a key controls the terminal")
    for kind in ("KV/Put", "/v2/keys/team-a/1"):
        expect(any(kind in line and "user=team-a" in line for line in member.output().splitlines()), f"no user for {kind} in the log")
    archiver.catch_up()
    checkpoints = member.output().count("wrote a checkpoint")
    eventually(lambda: root.grant(600) and member.output().count("wrote a checkpoint") > checkpoints + 1, PATIENCE, "a checkpoint")
    restart(ctx, member)
    for source in ([*endpoints(members), "-u", ROOT], ["--from", archiver.dir]):
        expect_equal(changes(ctx, *source), found, f"the changes from {source}")
        expect_equal(changes(ctx, *source, "--since", first + 1), found[2:], "those after a revision")
        expect_equal(changes(ctx, *source, "--since", found[-2]["time"]), found[-1:], "those after a time")


@check("undo-one-revision")
def one_revision(ctx):
    undo = Undo(ctx)
    client = undo.client
    archiver = Archiver(ctx, undo.members).catch_up()
    for source in ([], ["--from", archiver.dir]):
        client.delete("/app/")
        for name in "abce":
            client.put(f"/app/{name}", "old")
        client.delete("/app/")
        mistake = client.revision()
        client.put("/app/b", "newer")
        client.put("/app/d", "newer")
        client.put("/app/e", "newer")
        client.delete("/app/e")
        archiver.catch_up()
        output = undo("/app/", "--revision", mistake, "--yes", *source, code=1)
        expect_equal(listed(output, "changed"), ["/app/b", "/app/e"], "the keys that stay")
        expect_equal(list(client.values("/app/").values()), ["old", "newer", "old", "newer"], "the values")
        undo("/other/", "--revision", mistake, *source, code=1, says="none of these keys")
    quorate(ctx, "changes", "/app/", "--from", archiver.dir, "--json", says=f'"revision":{mistake},')


@check("undo-to-a-time-after-a-restart")
def after_restart(ctx):
    undo = Undo(ctx, extra=["--v3-history-bytes=100000"])
    for number in range(6):
        revision = undo.client.put(f"/app/{number}", "v" * 50_000)
        time.sleep(0.3)
    moment = timestamp(time.time())
    time.sleep(1.2)
    # This is larger than the history.
    undo.client.delete("/app/")
    undo.members[0].kill()
    time.sleep(3)
    ctx.wait_healthy([undo.members[0].start()])
    undo("/app/", "--to", moment, "--yes", says=[f"Back to revision {revision}:", "It was written at 20", "6 restored"])


@check("tenants-leases-bytes-and-logins")
def more_limits(ctx):
    (member,) = members = ctx.static_cluster(1)
    with_tenants(member)
    tenant = Client(member, NOISY)
    lease = tenant.grant(600)
    limit(ctx, members, "--user", "team-a", "--leases", 2, says="1 of 2 leases")
    tenant.grant(600)
    quorate(ctx, "backup", "--out", ctx.dir / "backup", *endpoints(members), "-u", ROOT)
    for cluster in (member, start_restored(ctx, ctx.dir / "backup")):
        client = Client(cluster, NOISY)
        expect('user "team-a" is 2 leases' in refusal(client.try_v3("lease/grant", TTL=600))[2], "a third lease")
        Client(cluster, QUIET).grant(600)
        client.v3("lease/revoke", ID=lease)
        client.grant(600)

    def put_twice():
        value = "v" * 100_000
        yield refusal(tenant.try_v3("kv/put", key=b64("/team-a/2"), value=b64(value)))
        yield refusal(tenant.try_v2("PUT", "/team-a/2", value=value))

    limit(ctx, members, "--prefix", "/team-a/", "--keys", 9)
    limit(ctx, members, "--prefix", "/team-a/", "--bytes", 150_000, says="replaced prefix /team-a/: 0 bytes, 0 of 9 keys")
    limit(ctx, members, says="0 of 9 keys")
    for _ in range(2):
        tenant.put("/team-a/1", "v" * 100_000)
    index = tenant.try_v2("GET", "/team-a/1").headers["X-Raft-Index"]
    expect(all("quota of the prefix" in text for _, _, text in put_twice()), "writes beyond the quota")
    expect_equal(tenant.try_v2("GET", "/team-a/1").headers["X-Raft-Index"], index, "the log after refused writes")

    limit(ctx, members, "--user", "team-a", "--byte-rate", 100, says="100 bytes per second on each member, 2 of 2 leases")
    tenant.put("/team-a/1", "v" * 100_000)
    expect(all("100 bytes per second" in text for _, _, text in put_twice()), "writes beyond the rate")
    key, large = b64("/team-a/1"), "w" * 100_000
    txn = {"compare": [{"key": key, "target": "VALUE", "value": b64(large)}], "success": [{"request_delete_range": {"key": key}}]}
    indirect = [
        lambda: tenant.try_v3("kv/put", key=key, ignore_value=True),
        lambda: tenant.try_v3("kv/txn", **txn),
        lambda: tenant.try_v2("PUT", "/team-a/1", value="v", prevValue=large),
    ]
    for rate, write in enumerate(indirect, 200):
        limit(ctx, members, "--user", "team-a", "--byte-rate", rate)
        expect_equal(["bytes per second" in write().text for _ in range(2)], [False, True], f"the refusals at {rate}")
    tenant.delete("/team-a/")
    limit(ctx, members, "--user", "team-a", "--rate", 1)
    name, password = NOISY.split(":")
    eventually(lambda: "logins per" in Client(member).try_v3("auth/authenticate", name=name, password=password).text, PATIENCE, "a refusal")
    limit(ctx, members, "--user", "team-a", "--remove")
    expect("user team-a" not in limit(ctx, members), "a limit remains")
