"""A token leads to the present members of its own cluster, and admits only the machines that the cluster allows."""

import socket

from support import gateway
from support.checking import BRIDGE, check, expect_equal
from support.cluster import ROOT, free_port
from support.edition import TOKEN, launchers, service_with_token
from support.fleet import Fleet, new_token, plain_service, wait_for, wait_for_log, wait_for_reserve
from support.hosts import Hosts
from support.name_server import A, NameServer, use_name_server
from support.operating import PATIENCE, Client, endpoints, quorate
from support.programs import start, v3_directory


def outlive_founder(ctx, discovery, registrations):
    """A machine joins after the only founder has gone. `registrations` returns what the service stores for the token."""
    fleet = Fleet(ctx, size=1, discovery=discovery)
    founder, heir = fleet.join(), fleet.join()
    fleet.write("/key")
    wait_for_reserve(fleet, 0, 1)
    founder.stop(PATIENCE)
    fleet.wait_for_voters()
    wait_for(lambda: f":{heir.peer_port}" in registrations(), "the token leads to the new voter")
    fleet.expect_keys(["/key"], [fleet.join()])
    for machine in fleet.running:
        machine.kill()


def outlive_founder_at_url(ctx, url):
    outlive_founder(ctx, ("-discovery", url), lambda: ctx.http("GET", url).text)


@check("joining-token-at-etcd", timeout=300)
def token_at_etcd(ctx):
    """The service is an etcd with the v2 API, and then Debian's `etcd-discovery` in front of it and of a Quorate."""
    etcd = ctx.etcd("registry").start()
    ctx.wait_healthy([etcd], PATIENCE)
    ctx.put(etcd, "/registry/token/_config/size", "1")
    outlive_founder_at_url(ctx, etcd.key("/registry/token"))

    for number, store in enumerate((etcd.url, plain_service(ctx)[1])):
        address = f"127.0.0.1:{free_port()}"
        url = f"http://{address}"
        start(ctx, f"etcd-discovery{number}", "discovery.etcd.io", "--addr", address, "--etcd", store, "--host", url)
        wait_for(lambda u=url: ctx.run("curl", "--silent", "--fail", f"{u}/health").returncode == 0, "etcd-discovery is healthy")
        outlive_founder_at_url(ctx, new_token(ctx, url, 1))


@check("joining-token-of-v3", timeout=300)
def token_of_v3(ctx):
    for program in (v3_directory() / "etcd", launchers(ctx) / "etcd"):
        service = service_with_token(ctx, program, 1)
        discovery = ("-discovery-token", TOKEN, "-discovery-endpoints", service.url)
        outlive_founder(ctx, discovery, lambda s=service: str(gateway.pairs(s, f"/_etcd/registry/{TOKEN}/members/")))
        service.kill()


@check("joining-only-the-own-cluster", timeout=300)
def only_the_own_cluster(ctx):
    """Another cluster has the address of the founder, and for a while it is the only one that answers."""
    fleet = Fleet(ctx, size=1)
    founder, heir = fleet.join(), fleet.join()
    fleet.write("/own")
    wait_for_reserve(fleet, 0, 1)
    fleet.wait_for_token([founder, heir])
    founder.stop(PATIENCE)
    fleet.wait_for_voters()

    other_token = ("-discovery", new_token(ctx, fleet.service.url, 1))
    for number, flags in enumerate(((), other_token)):
        ports = (founder.client_port, founder.peer_port)
        stranger = ctx.member(f"stranger{number}", "-name", founder.name, *ctx.urls(), *flags, ports=ports).start()
        ctx.wait_healthy([stranger], PATIENCE)
        heir.kill()
        newcomer = fleet.create().start()
        wait_for_log([newcomer], "waiting for an answer of the running cluster")
        ctx.wait_healthy([heir.start(), newcomer], PATIENCE)
        fleet.expect_keys(["/own"], [newcomer])
        expect_equal(len(ctx.http("GET", f"{stranger.url}/v2/members").json["members"]), 1, "the members of the other cluster")
        newcomer.kill()
        stranger.kill()


@check("joining-through-peers", timeout=300)
def through_peers(ctx):
    """The service is gone, and `-peers` has the address of a member. The machine still needs the right token."""
    fleet = Fleet(ctx, size=1)
    founder = fleet.join()
    fleet.write("/key")
    fleet.service.kill()
    wrong = ctx.old_style("wrong", f"{fleet.service.url}/{'0' * 32}")
    wrong.argv += ["-peers", f"127.0.0.1:{founder.peer_port}"]
    wrong.start()

    standby = fleet.join("-peers", f"127.0.0.1:{free_port()},127.0.0.1:{founder.peer_port}")
    fleet.join("-peers", f"127.0.0.1:{standby.peer_port}")
    fleet.expect_keys(["/key"])
    wait_for_log([wrong], "another discovery token")
    fleet.wait_for_members(fleet.machines)


@check("joining-through-a-dns-name", timeout=300, needs=[BRIDGE])
def through_a_dns_name(ctx):
    """The service is gone. The first address of the name belongs to no machine."""
    hosts, name = Hosts(ctx, 1), "members.cluster.example"
    server = NameServer(hosts.bridge_address, {name: hosts.address(9)}, {})
    server.records[(name, A)].append(socket.inet_aton(hosts.bridge_address))
    ctx.cleanups.append(server.close)
    use_name_server(ctx, hosts.names[0], hosts.bridge_address)
    fleet = Fleet(ctx, size=1, host=hosts.bridge_address)
    founder = fleet.join()
    fleet.write("/key")
    fleet.service.kill()
    fleet.join("-peers", f"{name}:{founder.peer_port}", host=hosts.address(1), prefix=hosts.prefix(1))
    fleet.expect_keys(["/key"])


@check("joining-a-cluster-with-users", timeout=300, modes=("plain", "tls"))
def with_users(ctx):
    """With users, a newcomer needs a certificate for members, or the permission of root. Root can close the cluster."""
    fleet = Fleet(ctx, size=1)
    founder = fleet.join()
    client = Client(founder)
    client.add_user("app:secret", {"/": "READWRITE"})
    client.enable_users()

    def allow(newcomers, user=ROOT, code=0):
        quorate(ctx, "healing", "--newcomers", newcomers, "--user", user, *endpoints([founder]), code=code)

    def expect_members(count):
        expect_equal(len(Client(founder, ROOT).v3("cluster/member/list")["members"]), count, "the number of members")

    if not ctx.certificates:
        ctx.expect_refusal(fleet.create().start(), "token alone admits nobody", timeout=PATIENCE)
        allow("open", user="app:secret", code=1)
        expect_equal(ctx.run(ctx.programs["quorate"], "healing", "off", *endpoints([founder])).returncode, 1, "the exit code without a user")
        expect_equal(ctx.http("PUT", f"{founder.url}/v2/admin/config", {}).status, 401, "the status without a user")
        expect_members(1)
        allow("open")
    admitted = fleet.join()
    expect_members(2)

    allow("closed")
    ctx.expect_refusal(fleet.create().start(), "closed to newcomers", timeout=PATIENCE)
    expect_members(2)
    # A member is no newcomer.
    admitted.kill()
    ctx.wait_healthy([admitted.start()], PATIENCE)
