"""Alarms that an operator raises."""

import json
import time

from support import gateway
from support.alarms import alarm, change
from support.checking import check, eventually, expect, expect_equal
from support.edition import READY, call_as, enable_users, launchers, succeed, wait_for_line
from support.gateway import attempt, b64, call
from support.programs import etcdctl, v3_directory
from support.takeover import leader

PUT = {"key": b64("a"), "value": b64("1")}
DELETE = {"key": b64("none")}


def observe(ctx, member, tool):
    """What clients and probes get in the present state of the alarms."""
    seen = {}
    for number, (path, body) in enumerate((
        ("kv/put", PUT), ("kv/range", {"key": b64("a")}), ("kv/deleterange", DELETE),
        ("kv/txn", {"failure": [{"request_put": PUT}]}), ("kv/txn", {"success": [{"request_delete_range": DELETE}]}),
        ("kv/txn", {"success": [{"request_range": DELETE}]}), ("kv/compaction", {"revision": 10**6}),
        ("lease/grant", {"TTL": 600}), ("lease/revoke", {"ID": 404}), ("auth/role/delete", {"role": "none"}),
    )):  # fmt: skip
        answer = attempt(member, path, body)
        seen[number, path] = answer.status, answer.json.get("code"), answer.json.get("message")
    seen["renewal"] = call(member, "lease/keepalive", {"ID": 1})["result"]["TTL"]
    seen["status"] = [error.split() for error in call(member, "maintenance/status", {}).get("errors", [])]
    seen["lists"] = [alarm(member, "GET", kind) for kind in ("NOSPACE", "CORRUPT")]
    for path in ("health", "health?exclude=NOSPACE", "health?exclude=CORRUPT", "readyz", "readyz/data_corruption", "livez"):
        answer = ctx.http("GET", f"{member.url}/{path}")
        seen[path] = answer.status, path.startswith("health") and answer.json
    for command in ("alarm list", "endpoint health"):
        done = ctx.run(tool, "--endpoints", member.url, "--command-timeout=20s", *command.split())
        seen[command] = done.returncode, command == "alarm list" and done.stdout.split()
    return seen


def story(ctx, programs):
    member = ctx.member("m", *ctx.urls(), "--initial-cluster", "default=http://{peer}", "--bcrypt-cost=4", program=programs / "etcd")
    wait_for_line(member.start(), READY)
    call(member, "lease/grant", {"ID": 1, "TTL": 600})
    tool, told = programs / "etcdctl", {}
    told["nothing to do"] = alarm(member, "ACTIVATE", "NONE"), alarm(member, "DEACTIVATE", "NOSPACE")
    for kind, named in (("NOSPACE", "7"), ("CORRUPT", "0")):
        told[kind, "raised"] = [alarm(member, "ACTIVATE", kind, named) for _ in range(2)]
        told[kind, "for another member"] = alarm(member, "DEACTIVATE", kind, "8")
        told |= {(kind, what): value for what, value in observe(ctx, member, tool).items()}
        told[kind, "disarmed"] = succeed(ctx, tool, "--endpoints", member.url, "--command-timeout=20s", "alarm", "disarm").split()
    told |= observe(ctx, member, tool)

    call(member, "auth/user/add", {"name": "user", "password": "secret"})
    root = enable_users(member)
    user = call(member, "auth/authenticate", {"name": "user", "password": "secret"})["token"]
    for action in ("ACTIVATE", "GET", "DEACTIVATE"):
        for name, token in (("nobody", None), ("user", user), ("root", root)):
            request = "maintenance/alarm", change(action, "NOSPACE")
            answer = call_as(member, token, *request) if token else attempt(member, *request)
            told[action, name] = answer.status, answer.json.get("alarms")
    member.kill()
    return told


@check("alarms-like-etcd")
def like_etcd(ctx):
    theirs, ours = story(ctx, v3_directory()), story(ctx, launchers(ctx))
    expect_equal(theirs["CORRUPT", (0, "kv/put")][2], "etcdserver: corrupt cluster", "the error of etcd")
    expect_equal({key: (ours[key], value) for key, value in theirs.items() if ours[key] != value}, {}, "what differs from etcd")


def expect_writes(ctx, members, v3, v2):
    for member in members:
        expect_equal(attempt(member, "kv/put", PUT).status, v3, f"a v3 put on {member.name}")
        expect_equal(ctx.http("PUT", member.key("/kept"), {"value": "1", "ttl": 600}).status, 200, f"a renewal on {member.name}")
        expect_equal(ctx.http("PUT", member.key("/other"), {"value": "1"}).status, v2, f"a v2 write on {member.name}")


@check("alarms-hold-for-the-cluster")
def whole_cluster(ctx):
    members = ctx.static_cluster(3)
    ctx.put(members[0], "/kept", "1", ttl=600)
    ctx.put(members[0], "/other", "1")
    for kind, statuses, deletes in (("NOSPACE", (429, 507), 404), ("CORRUPT", (500, 503), 503)):
        for member in members:
            alarm(member, "ACTIVATE", kind)
            expect_writes(ctx, members, *statuses)
            expect_equal(ctx.http("DELETE", member.key("/none")).status, deletes, f"a v2 delete with {kind}")
            expect_equal(ctx.http("PUT", member.key("/kept"), {"refresh": "true", "ttl": 600}).status, 200, f"a renewal with {kind}")
            expect_equal(ctx.http("GET", f"{member.url}/health").json["reason"], f"ALARM {kind} RAISED", "the reason")
            alarm(member, "DEACTIVATE", kind)
            expect_writes(ctx, members, 200, 200)

    first = leader(members)
    others = [member for member in members if member is not first]
    alarm(first, "ACTIVATE", "NOSPACE")
    for key in ("", "/alarms", "/alarms/NOSPACE-0000000000000007", "/x/../alarms/CORRUPT-0000000000000007"):
        for method, form in (("PUT", {"value": ""}), ("PUT", {"dir": "true", "ttl": 1, "prevExist": "true"}), ("DELETE", None)):
            status = ctx.http(method, first.key(f"/_etcd{key}", recursive="true"), form).status
            expect(status in (301, 403), f"{method} of /_etcd{key} has the status {status}")
    call(first, "kv/deleterange", {"key": b64("/_"), "range_end": b64("/`")})
    first.kill()
    eventually(lambda: attempt(others[0], "kv/range", DELETE).status == attempt(others[1], "kv/range", DELETE).status == 200, 30, "reads")
    expect_writes(ctx, others, 429, 507)
    etcdctl(ctx, others[:1], "snapshot", "save", ctx.dir / "snapshot.db")
    for member in others:
        member.kill()
    restart(others)
    expect_writes(ctx, others, 429, 507)
    expect(alarm(others[0], "ACTIVATE", "CORRUPT"), "no alarm is raised while a member is down")
    expect(alarm(others[0], "DEACTIVATE", "CORRUPT"), "no alarm is disarmed while a member is down")
    expect_equal(etcdctl(ctx, others, "alarm", "disarm").split(), ["memberID:7", "alarm:NOSPACE"], "what is disarmed")
    expect_writes(ctx, others, 200, 200)

    restored = ctx.member("restored", *ctx.urls())
    succeed(ctx, ctx.programs["quorate"], "utl", "snapshot", "restore", ctx.dir / "snapshot.db", "--data-dir", restored.data)
    expect_writes(ctx, restart([restored]), 429, 507)
    expect(alarm(restored, "DEACTIVATE", "NOSPACE"), "the restored alarm cannot be disarmed")
    expect_writes(ctx, [restored], 200, 200)


def restart(members):
    """Starts members that will not become healthy."""
    for member in members:
        member.log.unlink(missing_ok=True)
        member.start()
    for member in members:
        wait_for_line(member, READY)
    return members


@check("alarms-at-the-quota-and-expiry")
def quota_and_expiry(ctx):
    (member,) = restart([ctx.member("m", *ctx.urls(), "--quota-backend-bytes", "100000")])
    gateway.put(member, "/large", "x" * 200_000)
    expect_equal(attempt(member, "kv/put", PUT).status, 429, "a put at the quota")
    for action in ("ACTIVATE", "DEACTIVATE"):
        expect(alarm(member, action, "CORRUPT"), f"{action} at the quota")
    call(member, "kv/deleterange", {"key": b64("/large")})

    def expires(kind):
        expect_equal(ctx.http("PUT", member.key("/brief"), {"value": "1", "ttl": 2}).status, 201, "a key with a TTL")
        alarm(member, "ACTIVATE", kind)
        return lambda: ctx.http("GET", member.key("/brief")).status == 404

    eventually(expires("NOSPACE"), 20, "a key expires with NOSPACE")
    alarm(member, "DEACTIVATE", "NOSPACE")
    has_expired = expires("CORRUPT")
    if not has_expired():
        time.sleep(3)
        expect(not has_expired(), "a key expires with CORRUPT")
    alarm(member, "DEACTIVATE", "CORRUPT")
    eventually(has_expired, 20, "the key expires after the alarm")

    for body in (change(9, "NOSPACE"), change("ACTIVATE", 9)):
        expect_equal(attempt(member, "maintenance/alarm", body).status, 400, f"the status of {json.dumps(body)}")
    statuses = [attempt(member, "maintenance/alarm", change("ACTIVATE", "NOSPACE", str(number))).status for number in range(129)]
    expect_equal(statuses, [200] * 128 + [429], "the statuses of many alarms")
