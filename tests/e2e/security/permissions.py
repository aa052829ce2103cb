"""Rights allow the same through both APIs, and cost no space in the log."""

import json
import re

from support.checking import check, expect, expect_equal
from support.cluster import credentials, request
from support.gateway import b64
from support.revisions import call, succeed

PASSWORD = "a-long-password"


def v2(member, user, method, path, form=None, body=None):
    headers = credentials(f"{user}:{PASSWORD}")
    return request(method, member.url + path, form, headers=headers, body=body and json.dumps(body).encode())


def login(member, user):
    """Returns a function for the v3 calls of a user."""
    headers = {"Authorization": succeed(member, "auth/authenticate", name=user, password=PASSWORD)["token"]}
    return lambda method, **body: request("POST", f"{member.url}/v3/{method}", headers=headers, body=json.dumps(body).encode())


def add_user(member, name, patterns=None):
    """Adds a user with a role of the same name. The patterns are granted through v2."""
    succeed(member, "auth/user/add", name=name, password=PASSWORD)
    if patterns:
        created = v2(member, name, "PUT", f"/v2/auth/roles/{name}", body={"role": name, "permissions": {"kv": patterns}})
        expect_equal(created.status, 201, f"the role {name}")
    else:
        succeed(member, "auth/role/add", name=name)
    succeed(member, "auth/user/grant", user=name, role=name)


@check("rights-of-v3-through-v2")
def through_v2(ctx):
    """`new` has its rights from v3. `old` has the same from v2, where they allow what they do in etcd."""
    (member,) = ctx.static_cluster(1)
    singles = ["/app", "/legacy", "/later", "/t/"]
    add_user(member, "root")
    add_user(member, "old", {"read": singles, "write": [*singles, "/s/*"]})
    add_user(member, "new")
    rights = [("READWRITE", key, "") for key in [*singles, "/file"]] + [("WRITE", "/s/", "/s0"), ("READWRITE", "/own/", "/own0")]
    for kind, key, end in rights:
        succeed(member, "auth/role/grant", name="new", perm={"permType": kind, "key": b64(key), "range_end": b64(end)})
    for key in ("/app/old", "/legacy/old", "/s/k", "/file", "/own/k"):
        ctx.put(member, key, "guess", ttl=5000)
    succeed(member, "kv/put", key=b64("/app/secret"))
    succeed(member, "auth/enable")

    expire = {"dir": "true", "prevExist": "true", "ttl": 900}
    for method, path, form, for_new, for_old in [
        ("PUT", "/app", expire, 401, 401),  # the directory has a key of v3
        ("PUT", "/legacy", expire, 401, 200),
        ("PUT", "/legacy", {"prevExist": "true"}, 401, 200),
        ("PUT", "/legacy", {"prevExist": "true", "refresh": "true", "ttl": 900}, 401, 200),
        ("PUT", "/later", {"dir": "true", "ttl": 900}, 401, 201),
        ("POST", "/t/", {"value": "v"}, 401, 201),
        ("PUT", "/t/", expire, 401, 200),
        ("PUT", "/s/k", {"value": "v", "prevValue": "wrong"}, 401, 412),
        ("PUT", "/s/k", {"value": "v", "prevIndex": 999}, 401, 412),
        ("DELETE", "/s/k?prevValue=wrong", None, 401, 412),
        ("PUT", "/s/k", {"value": "v", "prevValue": "guess"}, 401, 200),
        ("POST", "/s/", {"value": "v"}, 201, 201),
        ("PUT", "/file", {"prevExist": "true", "refresh": "true", "ttl": 900}, 200, 401),
        ("PUT", "/file", {"value": "v", "prevValue": "guess"}, 200, 401),
        ("PUT", "/own/", expire, 200, 401),
        ("POST", "/own/", {"dir": "true", "ttl": 900}, 201, 401),
    ]:
        for user, status in (("new", for_new), ("old", for_old)):
            answer = v2(member, user, method, f"/v2/keys{path}", form)
            expect_equal(answer.status, status, f"{user}: {method} {path} {form}: {answer.text}")
    refreshed = v2(member, "new", "PUT", "/v2/keys/file", {"prevExist": "true", "refresh": "true", "ttl": 900}).json
    expect_equal((refreshed["action"], refreshed["node"]["value"]), ("compareAndSwap", "v"), "a refresh that cannot reach a directory")
    expect("ttl" not in v2(member, "root", "GET", "/v2/keys/app").node, "/app does not expire")

    written = v2(member, "old", "PUT", "/v2/keys/s/k", {"value": "secret", "ttl": 900})
    replaced = v2(member, "new", "PUT", "/v2/keys/s/k", {"value": "v"}).json["prevNode"]
    expect(written.json["prevNode"]["modifiedIndex"] > 0, "a right of v2 shows the previous index")
    expect_equal({name for name, value in replaced.items() if value}, {"key"}, "what a right to write shows")

    revoke = {"role": "new", "revoke": {"kv": {"write": ["/file"]}}}
    expect_equal(v2(member, "root", "PUT", "/v2/auth/roles/new", body=revoke).status, 200, "v2 revokes a right of v3")
    statuses = [v2(member, "new", method, "/v2/keys/file").status for method in ("GET", "PUT")]
    expect_equal(statuses, [200, 401], "the rights that are left")


@check("rights-cost-no-space-in-the-log")
def log_size(ctx):
    """A user with 2,000 rights writes small entries, and still cannot use a lease that has a foreign key."""
    members = ctx.static_cluster(2)
    leader = ctx.leader(members)
    patterns = [f"/tenant/{number:04}/*" for number in range(2000)]
    add_user(leader, "root")
    add_user(leader, "many", {"write": patterns})
    succeed(leader, "kv/range", key="AA==")
    succeed(leader, "auth/enable")
    root, many = login(leader, "root"), login(leader, "many")

    def sent_bytes():
        texts = [v2(member, "root", "GET", "/metrics").text for member in members]
        return sum(float(count) for text in texts for count in re.findall(r"peer_sent_bytes_total\{.*\} (\S+)", text))

    before = sent_bytes()
    own = [b64(f"/tenant/{number:04}/k") for number in (0, 7, 1999)]
    calls = [("lease/grant", {"ID": 7, "TTL": 900}), ("kv/put", {"key": own[0]})]
    calls += [("kv/put", {"key": key, "lease": 7}) for key in own]
    calls += [("lease/keepalive", {"ID": 7}), ("kv/deleterange", {"key": own[0], "range_end": b64("/tenant/00000")})]
    for method, body in [*calls, ("lease/revoke", {"ID": 7})]:
        answer = many(method, **body)
        expect(answer.status == 200 and "error" not in answer.json, f"{method}: {answer.text}")
    sent = sent_bytes() - before
    # The rights alone have 56,000 bytes. Heartbeats count too.
    expect(0 < sent < 40_000, f"eight writes have sent {sent:.0f} bytes")
    expect("kvs" not in root("kv/range", key=own[1]).json, "the revocation has deleted the keys")

    root("lease/grant", ID=8, TTL=900)
    for key in (own[0], b64("/tenant/0007x"), own[2]):
        root("kv/put", key=key, lease=8)
    nested = {"success": [{"request_txn": {"success": [{"request_put": {"key": own[1], "lease": 8}}]}}]}
    refused = [("lease/revoke", {"ID": 8}), ("lease/keepalive", {"ID": 8}), ("kv/put", {"key": own[1], "lease": 8}), ("kv/txn", nested)]
    for method, body in refused:
        answer = many(method, **body)
        expect("permission denied" in answer.text, f"{method} with a foreign key: {answer.text}")
    ctx.note(f"{sent:.0f} bytes for eight writes")


@check("rights-of-the-role-root")
def role_root(ctx):
    """The role is listed, and a command that cannot take it away fails."""
    (member,) = ctx.static_cluster(1)
    succeed(member, "auth/role/add", name="root")
    expect_equal(succeed(member, "auth/role/list").get("roles"), ["root"], "the roles")
    for user in ("root", "admin"):
        succeed(member, "auth/user/add", name=user, password=PASSWORD)
        succeed(member, "auth/user/grant", user=user, role="root")
    for method, body in [
        ("auth/user/revoke", {"name": "root", "role": "root"}),
        ("auth/role/delete", {"role": "root"}),
        ("auth/role/revoke", {"role": "root", "key": b64("/a")}),
    ]:
        answer = call(member, method, **body)
        expect("invalid auth management" in answer.text, f"{method}: {answer.status} {answer.text}")
    expect_equal(succeed(member, "auth/user/get", name="admin")["roles"], ["root"], "the roles of admin")
    succeed(member, "auth/user/revoke", name="admin", role="root")
    expect("roles" not in succeed(member, "auth/user/get", name="admin"), "another user can lose the role")
