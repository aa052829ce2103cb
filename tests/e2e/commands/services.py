"""`quorate services` shows the state of each instance, and the consumers of the manual follow the back ends."""

import json

from support import gateway, lookups
from support.checking import MOUNTS, check, eventually, expect, expect_equal
from support.cluster import ROOT
from support.operating import PATIENCE, Client

SICK = '{"since":"2020-05-01T14:30:00Z","reason":"no route\\u001b[2J"}'


def services(ctx, member, *flags, code=0):
    done = ctx.run(ctx.programs["quorate"], "services", "--endpoints", member.url, *flags, timeout=PATIENCE)
    expect_equal(done.returncode, code, f"the exit code ({done.stderr})")
    return done


def ctl(ctx, member, *arguments):
    done = ctx.run(ctx.programs["quorate"], "ctl", "--endpoints", member.url, *(["--user", ROOT] if ctx.user else []), *arguments)
    expect_equal(done.returncode, 0, f"the exit code of {arguments}: {done.stderr}")


def instances(done):
    return {row["key"].removeprefix("/services/"): row for service in json.loads(done.stdout)["services"] for row in service["instances"]}


@check("services-states", modes=("plain", "users"))
def states(ctx):
    member, other = ctx.static_cluster(size=2)
    expect("There are no instances" in services(ctx, member).stdout, "the text for an empty cluster")
    ctx.put(member, "/services/web/up", "10.0.0.1:80")
    ctx.put(member, "/services/web/bad", "x")
    # v2 hides these two keys, and their services have no others.
    ctx.put(member, "/services/db/_down/1", SICK)
    ctx.put(member, "/services/_down/mail", SICK)
    for _ in range(3):
        ctx.put(member, "/services/web/flaps", "10.0.0.2:80")
        ctx.http("DELETE", member.key("/services/web/flaps"))
    ctl(ctx, member, "put", "/services/web/_down/flaps", SICK)
    ctx.put(member, "/services/web/stopped", "10.0.0.3:80")
    ctx.http("DELETE", member.key("/services/web/stopped"))
    # The announcer of this instance dies while its check fails.
    ctx.put(member, "/services/web/abandoned", "10.0.0.5:80")
    ctx.http("DELETE", member.key("/services/web/abandoned"))
    ctx.put(member, "/services/web/_down/abandoned", SICK, ttl=1)
    # Both keys of this directory expire in one revision.
    for name in ("a", "b"):
        ctx.put(member, f"/services/dead/{name}", "10.0.0.4:80")
    ctx.http("PUT", member.key("/services/dead"), {"dir": "true", "prevExist": "true", "ttl": 1})
    eventually(lambda: ctx.get(member, "/services/dead").status == 404, PATIENCE, "the directory expires")

    # The right to the prefix is enough.
    if ctx.user:
        ctl(ctx, member, "role", "add", "reader")
        ctl(ctx, member, "role", "grant-permission", "reader", "--prefix", "read", "/services/")
        ctl(ctx, member, "user", "revoke-role", "app", "all")
        ctl(ctx, member, "user", "grant-role", "app", "reader")

    present = {"db/1": "down", "mail": "down", "web/bad": "invalid", "web/flaps": "down", "web/up": "up"}
    rows = instances(services(ctx, member, "--json"))
    gone = {"dead/a": "expired", "dead/b": "expired", "web/abandoned": "expired", "web/stopped": "removed"}
    expect_equal({key: row["state"] for key, row in rows.items()}, present | gone, "the states")
    expect_equal([key for key, row in rows.items() if row["flapping"]], ["web/flaps"], "the instances that flap")
    expect_equal((rows["db/1"]["since"], rows["db/1"]["reason"]), tuple(json.loads(SICK).values()), "the time and the reason")
    expect(all(row["since"] for row in rows.values()), f"a time is missing: {rows}")
    text = services(ctx, member).stdout
    expect("flapping: gone 3 times; no route\\u{1b}[2J\n" in text and text.endswith("of the last 1h.\n"), f"the table: {text}")
    recent = instances(services(ctx, member, "--json", "--since=0s"))
    expect_equal({key: row["state"] for key, row in recent.items()}, present, "the states without a past")

    # A login needs a quorum.
    if not ctx.user:
        other.kill()
        done = services(ctx, member, "--json", code=3)
        expect_equal({key: row["state"] for key, row in instances(done).items()}, present, "the states without a quorum")
        expect("no quorum" in done.stderr, f"the warning: {done.stderr}")
        member.kill()
        expect_equal(services(ctx, member, code=1).stdout, "", "the output without a member")


@check("services-short-history")
def short_history(ctx):
    """The history has lost the registration, and the cluster has no v2 API."""
    [member] = ctx.static_cluster(size=1, extra=["--enable-v2=false"])
    gateway.put(member, "/services/web/1", "10.0.0.1:80")
    revision = gateway.put(member, "/other", "x")["header"]["revision"]
    gateway.call(member, "kv/compaction", {"revision": revision})
    gateway.put(member, "/services/web/2", "10.0.0.2:80")
    done = services(ctx, member, "--json")
    rows = instances(done)
    expect_equal([row["since"] for row in rows.values()], [None, json.loads(done.stdout)["historyBegins"]], "the times")


@check("services-look-ups", timeout=500, needs=[MOUNTS])
def look_ups(ctx):
    """A short run of long/lookups.py. The outage is still longer than the TTL."""
    ctx.note(lookups.run(ctx, outage=lookups.TTL, is_strict=False))


@check("services-find-the-reasons-of-one-revision")
def reasons_of_one_revision(ctx):
    """One command has removed the reasons of several instances and services."""
    [member] = ctx.static_cluster(size=1)
    names = ["web/1", "web/2", "db/1"]
    reasons = [f"/services/{name.replace('/', '/_down/')}" for name in names]
    for name, reason in zip(names, reasons, strict=True):
        ctx.put(member, f"/services/{name}", "10.0.0.1:80")
        ctx.http("DELETE", member.key(f"/services/{name}"))
        ctx.put(member, reason, json.dumps({"reason": name}))
    Client(member).v3("kv/txn", success=[{"request_delete_range": {"key": gateway.b64(reason)}} for reason in reasons])
    rows = instances(services(ctx, member, "--json"))
    expect_equal([rows[name]["lastLoss"]["reason"] for name in names], names, "the last reasons")


@check("services-keep-the-last-reason")
def last_reason(ctx):
    """The instance was down, and is back."""
    [member] = ctx.static_cluster(size=1)
    ctx.put(member, "/services/web/1", "10.0.0.1:80")
    ctx.http("DELETE", member.key("/services/web/1"))
    ctx.put(member, "/services/web/_down/1", '{"reason":"status 500"}')
    ctx.put(member, "/services/web/1", "10.0.0.1:80")
    ctx.http("DELETE", member.key("/services/web/_down/1"))
    row = instances(services(ctx, member, "--json"))["web/1"]
    expect_equal((row["state"], row["lastLoss"]["reason"]), ("up", "status 500"), "the state and the last reason")
    expect("ago: status 500" in services(ctx, member).stdout, "the table lacks the reason")
