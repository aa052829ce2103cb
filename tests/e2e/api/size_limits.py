"""Large and deep inputs either work, or are refused by the name of their limit."""

import json

from support.checking import check, expect, expect_equal
from support.cluster import request
from support.memory import small_member
from support.operating import PATIENCE, Client, endpoints, quorate, shell_settings


def with_little_memory(ctx, member, command):
    """Runs a line whose programs may allocate 150 MiB."""
    env = shell_settings(ctx) | {"ETCDCTL_ENDPOINTS": member.url}
    return ctx.run("bash", "-c", f"ulimit -d {150 << 10}; {command}", env=env, timeout=PATIENCE)


@check("sizes-of-listings-and-values")
def listings(ctx):
    [member] = ctx.static_cluster(1)
    client, deep = Client(member), "/d" * 500
    for number in range(120):
        client.put(f"/large/{number}", "v" * 1_000_000)
    for command in ("ls -r", "tree"):
        done = with_little_memory(ctx, member, f"quorate v2 {command} /large")
        expect(done.returncode == 0 and "119" in done.stdout, f"{command}: {done.stderr}")
    client.set(deep, "value")
    for command in (["ls", "-r"], ["-o", "json", "ls", "-r"]):
        quorate(ctx, "v2", *endpoints([member]), *command, "/d", says=deep)
    done = with_little_memory(ctx, member, "yes | quorate v2 set /key")
    expect("larger than 32 MiB" in done.stderr, f"an endless value: {done.stderr}")


@check("sizes-of-users-and-roles")
def users(ctx):
    member = small_member(ctx)

    def put_role(count):
        role = {"role": "wide", "permissions": {"kv": {"read": [f"/services/team/{number:030}/*" for number in range(count)]}}}
        return request("PUT", f"{member.url}/v2/auth/roles/wide", body=json.dumps(role).encode())

    refused = put_role(40_000)
    expect(refused.status == 413 and "larger than" in refused.text, f"too large a role: {refused.status} {refused.text}")
    expect_equal(put_role(5_000).status, 201, "the status of a large role")
    client = Client(member)
    for number in range(200):
        client.v3("auth/user/add", name=f"user{number}", options={"no_password": True})
        client.v3("auth/user/grant", user=f"user{number}", role="wide")
    listed = request("GET", f"{member.url}/v2/auth/users", timeout=PATIENCE)
    expect(listed.status == 400 and "quorate ctl user list" in listed.text, f"the list of users: {listed.status} {listed.text[:200]}")
    quorate(ctx, "ctl", *endpoints([member]), "user", "list", says="user199")


@check("sizes-of-registrations")
def registrations(ctx):
    service = ctx.discovery_service()
    token = f"{service.url}/{ctx.new_token(service).rsplit('/', 1)[1]}"

    def register(number, port="7001"):
        return request("PUT", f"{token}/{number}", {"value": f"n{number}=http://10.0.0.1:{port}"})

    expect("at most 4 KiB" in register(0, "7" * 5000).text, "a large registration is not refused by name")
    expect_equal({register(number).status for number in range(2000)}, {201}, "the statuses")
    expect("at most 2,000" in register(2000).text, "one more is not refused by name")
    expect_equal(register(7).status, 200, "the status of a renewal")
