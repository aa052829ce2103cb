"""Real v3 clients and a v2 client on the same keys. tests/clients/v3/README.md describes the programs."""

import json

import dns.exception
import dns.message
import dns.query
import dns.rcode
from support import gateway
from support.checking import ALL_MODES, PROCESSOR, check, eventually, expect, expect_equal
from support.cluster import free_port
from support.edition import READY, call_as, enable_users, launchers, wait_for_line
from support.programs import etcdctl, etcdctl_command, start, v3_directory
from support.v3_clients import COUNTER, increment_with_v2, printed, run_erlang_client, start_clients

RECIPES = {"go": ["locked", "elected"], "java": ["locked"]}


def expect_progress(clients, when):
    kinds = [(client, what) for client in clients for what in ["swapped", "event", *RECIPES.get(client.name, [])]]
    for client, what, before in [(client, what, len(printed(client, what))) for client, what in kinds]:

        def moved(client=client, what=what, before=before):
            return len(printed(client, what)) > before + 1

        eventually(moved, 60, f"{client.name} prints {what!r} {when}", interval=0.2)


@check("v3-clients", modes=ALL_MODES, timeout=300, needs=[PROCESSOR])
def clients_survive_the_leader(ctx):
    members = ctx.static_cluster()
    leader = ctx.leader(members)
    # Clients that use only their first URL must lose their connection too.
    members.sort(key=lambda member: member is not leader)
    survivor = members[1]
    ctx.put(leader, COUNTER, "0")
    clients = start_clients(ctx, members)
    watch = start(ctx, "etcdctl", *etcdctl_command(ctx, members), "watch", "--rev=1", COUNTER)
    expect_progress(clients, "at the start")
    swapped = [increment_with_v2(ctx, survivor)]
    leader.kill()
    expect_progress(clients, "after the leader was killed")
    use_etcdctl(ctx, members)
    leader.start()
    ctx.wait_healthy(members)
    swapped.append(last := increment_with_v2(ctx, leader))

    for client, word in [(watch, ""), *((client, "event") for client in clients)]:
        eventually(lambda c=client, w=word: last in printed(c, w), 30, f"{client.name} sees the write of v2")
        events = printed(client, word)
        expect_equal(events, list(range(len(events))), f"the events of {client.name}")
    for client in clients:
        swapped += printed(client, "swapped")
        for recipe in RECIPES.get(client.name, []):
            expect(all(printed(client, recipe)), f"{client.name} was not alone after {recipe!r}")
        alive = ctx.get(survivor, f"/app/alive/{client.name}")
        expect(alive.status == 200 and alive.node["ttl"] <= 15, f"the lease of {client.name}: {alive.text}")
    expect_equal(len(swapped), len(set(swapped)), "the number of swaps, which must all have their own value")
    ctx.note(f"{len(swapped)} swaps")


def use_etcdctl(ctx, members):
    lease = etcdctl(ctx, members, "lease", "grant", "60").split()[1]
    etcdctl(ctx, members, "put", "/ctl/a", "1", "--lease", lease)
    result = etcdctl(ctx, members, "txn", stdin='value("/ctl/a") = "1"\n\nput /ctl/b 2\n\n\n')
    expect(result.startswith("SUCCESS"), f"txn: {result}")
    etcdctl(ctx, members, "lease", "revoke", lease)
    expect_equal(etcdctl(ctx, members, "get", "--prefix", "/ctl/"), "/ctl/b\n2\n", "the keys after the revocation")
    expect_equal(etcdctl(ctx, members, "lock", "/ctl/lock", "echo", "held"), "held\n", "the output of `lock`")
    expect_equal(etcdctl(ctx, members, "member", "list").count(", started,"), 3, "the listed members")


ERLANG_RESULTS = """\
burst 100
past 1
shared 2
campaign won
observe election_no_leader
revoke "etcdserver: requested lease not found"
lock "etcdserver: requested lease not found"
"""


def start_single(ctx, program):
    member = ctx.member("m", *ctx.urls(), "--initial-cluster", "default=http://{peer}", "--bcrypt-cost=4", program=program)
    wait_for_line(member.start(), READY)
    return member


def expect_erlang_results(ctx, member, *login):
    done = run_erlang_client(ctx, member, *login)
    expect_equal(done.stdout, ERLANG_RESULTS, f"the results of eetcd with {member.argv[0]} ({done.stderr})")


@check("v3-erlang", timeout=240)
def eetcd_works_as_with_etcd(ctx):
    for program in (v3_directory() / "etcd", ctx.programs["quorate"]):
        member = start_single(ctx, program)
        expect_erlang_results(ctx, member)
        member.kill()


@check("v3-erlang-with-a-password", timeout=240)
def eetcd_logs_in(ctx):
    """eetcd asks for the status before it logs in. The edition answers only if there is a role `guest`."""
    plain, edition = (start_single(ctx, program) for program in (ctx.programs["quorate"], launchers(ctx) / "etcd"))
    enable_users(plain)
    token = enable_users(edition)
    expect_equal(gateway.attempt(edition, "maintenance/status", {}).status, 400, "the status without the role")
    expect_equal(call_as(edition, token, "auth/role/add", {"name": "guest"}).status, 200, "adding the role")
    for member in (plain, edition):
        expect_erlang_results(ctx, member, "root", "secret")
        everything = {"key": gateway.b64("\0"), "range_end": gateway.b64("\0")}
        expect_equal(gateway.attempt(member, "kv/range", everything).status, 400, "a read without a user")


@check("v3-coredns")
def coredns_resolves_a_v2_service(ctx):
    members, port = ctx.static_cluster(), free_port()
    urls = " ".join(member.url for member in members)
    (ctx.dir / "Corefile").write_text(f"cluster.test:{port} {{\n bind 127.0.0.1\n etcd {{\n endpoint {urls}\n }}\n}}\n")
    start(ctx, "coredns", "coredns", "-conf", "Corefile")

    def resolve():
        try:
            answer = dns.query.udp(dns.message.make_query("web.cluster.test", "A"), "127.0.0.1", 2, port)
        except (OSError, dns.exception.Timeout):
            return None
        return [str(record) for records in answer.answer for record in records] or dns.rcode.to_text(answer.rcode())

    eventually(lambda: resolve() == "NXDOMAIN", 30, "CoreDNS answers")
    announce = ["set", "/skydns/test/cluster/web/1", json.dumps({"host": "192.0.2.7"}), "--ttl", "4"]
    done = ctx.run(ctx.programs["etcdctl"], "--endpoints", members[0].url, *announce)
    expect_equal(done.returncode, 0, f"etcdctl set: {done.stderr}")
    expect_equal(resolve(), ["192.0.2.7"], "the addresses of the service")
    eventually(lambda: resolve() == "NXDOMAIN", 15, "the name ends with the TTL", interval=0.3)
