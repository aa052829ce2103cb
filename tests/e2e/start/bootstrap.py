"""Forming a cluster: with a discovery URL, with environment variables, and with the flags of etcd 0.4 and 2.x."""

import random
import re
import time

from support.checking import BOTH, BRIDGE, CheckFailed, check, eventually, expect, expect_equal
from support.hosts import Hosts


@check("bootstrap-discovery")
def discovery(ctx):
    service = ctx.discovery_service()
    token = ctx.new_token(service)
    expect(token.startswith(f"http://127.0.0.1:{service.client_port}/"), f"the URL is {token}")
    # The members may write the URL differently. The proxy does not exist.
    spellings = (token, f"{token}/", token.replace("127.0.0.1", "localhost"))
    proxy = {"http_proxy": "http://127.0.0.1:1"}
    members = [ctx.old_style(f"m{number}", url, env=proxy).start() for number, url in enumerate(spellings, 1)]
    ctx.expect_forms(members)


@check("bootstrap-discovery-at-real-etcd")
def discovery_at_real_etcd(ctx):
    service = ctx.etcd("discovery").start()
    ctx.wait_healthy([service])
    ctx.put(service, "/registry/6c007a14875d53d9bf0ef5a6fc0257c8/_config/size", "3")
    token = service.key("/registry/6c007a14875d53d9bf0ef5a6fc0257c8")
    members = [ctx.old_style(f"m{number}", token).start() for number in (1, 2, 3)]
    ctx.expect_forms(members)


@check("bootstrap-environment")
def environment(ctx):
    token = ctx.new_token(ctx.discovery_service())
    members = []
    for number in (1, 2, 3):
        env = {
            "ETCD_NAME": f"m{number}",
            "ETCD_DATA_DIR": "{data}",
            "ETCD_DISCOVERY": token,
            "ETCD_ADDR": "{client}",
            "ETCD_PEER_ADDR": "{peer}",
        }
        members.append(ctx.member(f"m{number}", env=env, data=False).start())
    ctx.expect_forms(members)
    for member in members:
        expect(member.data.is_dir(), f"{member.name} did not use ETCD_DATA_DIR")


@check("bootstrap-static", targets=BOTH)
def static(ctx):
    ctx.expect_forms(ctx.static_cluster())


@check("bootstrap-flag-forms", targets=BOTH)
def flag_forms(ctx):
    forms = (
        lambda flag, value: [f"-{flag}", value],
        lambda flag, value: [f"--{flag}={value}"],
        lambda flag, value: [f"-{flag}={value}"],
    )
    members = ctx.static_cluster(start=False)
    for member, form in zip(members, forms):
        program, rest, argv = member.argv[0], list(map(str, member.argv[1:])), []
        while rest:
            flag = rest.pop(0)
            if "=" in flag:
                argv.append(flag)
            else:
                argv += form(flag.lstrip("-"), rest.pop(0))
        member.argv = [program, *argv]
        member.start()
    ctx.expect_forms(members)


@check("bootstrap-killed-and-started-again")
def killed_and_started_again(ctx):
    service = ctx.discovery_service()
    token = ctx.new_token(service)
    first, second, third = (ctx.old_style(f"m{number}", token) for number in (1, 2, 3))
    for pause in (0.02, 0.1, 0.3):
        first.start()
        second.start()
        time.sleep(pause)
        first.kill()
        time.sleep(pause / 2)
        second.kill()
    # The discovery service must remember the registered members.
    service.kill()
    service.start()
    ctx.wait_healthy([service])
    # Kills the members while the cluster forms.
    rng = random.Random(ctx.dir.name)
    for _ in range(6):
        for member in (first, second, third):
            member.start()
        time.sleep(rng.uniform(0.05, 0.4))
        for member in (first, second, third):
            member.kill()
    for member in (first, second, third):
        member.start()
    ctx.expect_forms([first, second, third])


@check("bootstrap-static-killed-and-started-again")
def static_killed_and_started_again(ctx):
    members = ctx.static_cluster(start=False)
    rng = random.Random(ctx.dir.name)
    for _ in range(6):
        for member in members:
            member.start()
        time.sleep(rng.uniform(0.02, 0.4))
        for member in members:
            member.kill()
    for member in members:
        member.start()
    ctx.expect_forms(members)


@check("bootstrap-full")
def full(ctx):
    token = ctx.new_token(ctx.discovery_service())
    members = [ctx.old_style(f"m{number}", token).start() for number in (1, 2, 3)]
    ctx.expect_forms(members)
    fourth = ctx.old_style("m4", token, env={"ETCD_DISCOVERY_FALLBACK": "exit"}).start()
    ctx.expect_refusal(fourth, "cluster is full", timeout=30)
    ctx.expect_forms(members)


@check("bootstrap-refusals")
def refusals(ctx):
    service = ctx.discovery_service()
    for size in ("0", "-1", "x"):
        answer = ctx.http("GET", f"{service.url}/new?size={size}")
        expect_equal(answer.status, 400, f"/new?size={size}")

    ctx.expect_refusal(ctx.old_style("no-url", "not a url").start(), "discovery|url", one_line=True)
    ctx.expect_refusal(ctx.old_style("no-token", f"{service.url}/{'0' * 32}").start(), "size|not found|token")

    # Invalid tokens that were created by hand in a real etcd.
    registry = ctx.etcd("registry").start()
    ctx.wait_healthy([registry])
    for number, size in enumerate(("0", "-1", "many")):
        ctx.put(registry, f"/registry/{number}/_config/size", size)
        ctx.expect_refusal(ctx.old_style(f"size{number}", registry.key(f"/registry/{number}")).start(), "size")


@check("bootstrap-dead-discovery")
def dead_discovery(ctx):
    """A member waits for a discovery service that is down, and logs that. After a timeout, it ends with an error."""
    dead, late = ctx.member("never-started"), ctx.old_style("discovery")
    lost = ctx.old_style("lost", f"{dead.url}/{'a' * 32}").start()
    nowhere = ctx.old_style("nowhere", f"http://quorate.invalid/{'a' * 32}").start()
    service = late.start()
    ctx.wait_healthy([service])
    token = ctx.new_token(service, size=1)
    service.stop()
    patient = ctx.old_style("patient", token).start()
    for member, place in ((lost, str(dead.client_port)), (nowhere, "quorate.invalid"), (patient, str(service.client_port))):
        def reports_it(member=member, place=place):
            return re.search(f"discovery: no answer.*{place}", member.output())

        eventually(reports_it, 15, "the member reports that the discovery service does not respond")
    service.start()
    ctx.expect_forms([patient])
    for member, place in ((lost, str(dead.client_port)), (nowhere, "quorate.invalid")):
        ctx.expect_refusal(member, f"discovery: no answer from .*{place}.*is the URL right", timeout=60, one_line=False)


@check("bootstrap-discovery-stopped-afterwards")
def discovery_stopped(ctx):
    """After the cluster has formed, its members can restart without the discovery service."""
    service = ctx.discovery_service()
    token = ctx.new_token(service)
    members = []
    for number in (1, 2, 3):
        env = {"ETCD_LISTEN_CLIENT_URLS": "http://{client}", "ETCD_ADVERTISE_CLIENT_URLS": "http://{client}"}
        members.append(
            ctx.member(
                f"m{number}", "--name", f"m{number}", "--discovery", token,
                "--listen-peer-urls", "http://{peer}", "--initial-advertise-peer-urls", "http://{peer}", env=env,
            ).start()
        )  # fmt: skip
    ctx.expect_forms(members)
    service.kill()
    for member in members:
        member.kill()
    for member in members:
        member.start()
    ctx.expect_forms(members)


@check("bootstrap-duplicate-name")
def duplicate_name(ctx):
    token = ctx.new_token(ctx.discovery_service(), size=2)
    first = ctx.old_style("same", token).start()
    time.sleep(0.5)
    second = ctx.member(
        "same-again", "-name", "same", "-addr", "{client}", "-peer-addr", "{peer}", "-discovery", token
    ).start()
    eventually(lambda: not (first.alive and second.alive), 20, "one of two members of the same name ends")
    loser = second if not second.alive else first
    ctx.expect_refusal(loser, "duplicate|already")


@check("hosts-in-namespaces", timeout=180, needs=[BRIDGE])
def hosts(ctx):
    """Three members with different IP addresses. Then the leader loses its network connection."""
    machines = Hosts(ctx, 3)
    service = ctx.old_style("discovery", host=machines.bridge_address).start()
    ctx.wait_healthy([service])
    token = ctx.new_token(service)
    members = [
        ctx.old_style(
            f"m{number}", token, host=machines.address(number), ports=(4001, 7001),
            prefix=("ip", "netns", "exec", machines.names[number - 1]),
        ).start()
        for number in (1, 2, 3)
    ]  # fmt: skip
    ctx.expect_forms(members)

    leader = ctx.leader(members)
    rest = [member for member in members if member is not leader]
    number = members.index(leader) + 1
    ctx.put(leader, "/cut", "before")
    machines.unplug(number)
    ctx.leader(rest, timeout=15)
    ctx.put(rest[0], "/cut", "after")

    # The old leader must not return an old value for a linearizable read.
    local = ["ip", "netns", "exec", machines.names[number - 1], "curl", "--silent", "--max-time", "4"]
    stale = ctx.run(*local, leader.key("/cut", quorum="true"))
    expect('"before"' not in stale.stdout, f"{leader.name} returned an old value without a quorum: {stale.stdout}")
    own = ctx.run(*local, leader.key("/cut", quorum="false"))
    expect('"before"' in own.stdout, f"{leader.name} does not answer local reads without a quorum: {own.stdout!r}")
    plain = ctx.run(*local, leader.key("/cut"))
    expect('"errorCode":300' in plain.stdout and "quorum=false" in plain.stdout, f"a read without the parameter: {plain.stdout!r}")

    machines.plug_in(number)

    def caught_up():
        try:
            return ctx.get(leader, "/cut").json.get("node", {}).get("value") == "after"
        except CheckFailed:
            return False

    eventually(caught_up, 20, f"{leader.name} catches up", interval=0.2)


@check("bootstrap-hides-secrets")
def secrets(ctx):
    """The password and the token of a discovery URL are in no log, no file and no response."""
    service = ctx.discovery_service()
    url = ctx.new_token(service, size=1)
    member = ctx.old_style("m1", discovery=url.replace("//", "//user:hunter2@")).start()
    ctx.wait_healthy([member])
    found = {"the log": member.output().encode()}
    for path in ("/debug/vars", "/metrics", "/v2/stats/self"):
        found[path] = ctx.http("GET", f"{member.url}{path}").text.encode()
    found |= {str(path.relative_to(member.data)): path.read_bytes() for path in member.data.rglob("*") if path.is_file()}
    expect(b"user:xxxxx@" in found["/debug/vars"], "/debug/vars does not show the discovery URL")
    for place, content in found.items():
        for secret in ("hunter2", url.rsplit("/", 1)[1]):
            expect(secret.encode() not in content, f"{place} contains {secret}")
