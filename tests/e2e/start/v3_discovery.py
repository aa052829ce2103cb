"""etcd's v3 discovery, with etcd 3.7 and with Quorate as the service."""

from support import gateway
from support.checking import check, eventually, expect
from support.cluster import free_port
from support.edition import READY, TOKEN, call_as, enable_users, launchers, service_with_token, wait_for_line
from support.programs import v3_directory


def founder(ctx, name, endpoints, *flags, token=TOKEN):
    discovery = ["--discovery-token", token, "--discovery-endpoints", endpoints]
    return ctx.member(name, "--name", name, *ctx.urls(), *discovery, *flags)


@check("discovery-v3-at-etcd")
def at_etcd(ctx):
    """The service needs a user, and one of its endpoints is down. No secret is shown."""
    service = service_with_token(ctx, v3_directory() / "etcd", 2)
    root, endpoints = enable_users(service), f"127.0.0.1:{free_port()},{service.url}"
    login = ["--discovery-user", "root", "--discovery-password", "secret"]
    ctx.expect_refusal(founder(ctx, "a", endpoints, "--discovery-user=root:wrong").start(), "authentication failed", one_line=False)
    ctx.expect_refusal(founder(ctx, "a", endpoints, *login, token="other").start(), "size key not found", one_line=False)
    first = founder(ctx, "a", endpoints, *login).start()
    wait_for_line(first, "waiting for 1 more members")
    ctx.expect_refusal(founder(ctx, "a", endpoints, *login).start(), "duplicate name", one_line=False)
    first.kill()
    wait_for_line(first.start(), "waiting for 1 more members")
    second = founder(ctx, "b", endpoints, *login).start()
    ctx.wait_healthy([first, second])
    ctx.expect_refusal(founder(ctx, "c", endpoints, *login, "--discovery-fallback=exit").start(), "cluster is full", one_line=False)
    members = {"key": gateway.b64(f"/_etcd/registry/{TOKEN}/members/"), "range_end": gateway.b64(f"/_etcd/registry/{TOKEN}/members0")}
    eventually(lambda: call_as(service, root, "kv/range", members).json["count"] == "3", 30, "two founders and their cluster are registered")
    shown = second.output() + ctx.http("GET", f"{second.url}/debug/vars").text
    expect(TOKEN not in shown and '"secret"' not in shown and "--discovery-password" in shown, f"a secret is shown: {shown}")
    service.kill()
    second.kill()
    ctx.wait_healthy([first, second.start()])


@check("discovery-v3-at-quorate")
def at_quorate(ctx):
    """A member that comes too late joins without a vote."""
    service = service_with_token(ctx, launchers(ctx) / "etcd", 1)
    first = founder(ctx, "a", service.address).start()
    wait_for_line(first, READY)
    wait_for_line(founder(ctx, "b", service.address).start(), READY)

    def learners():
        return {member.get("name"): member.get("isLearner", False) for member in gateway.call(first, "cluster/member/list", {})["members"]}

    eventually(lambda: learners() == {"a": False, "b": True}, 10, "a voter and a standby")
