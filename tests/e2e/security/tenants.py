"""Quotas for prefixes and rates for users, and `etcd gateway`, which gives the clients of a cluster one address."""

import collections
import itertools
import json
import threading
from concurrent.futures import ThreadPoolExecutor

from support import programs
from support.checking import PROCESSOR, check, eventually, expect, expect_equal
from support.cluster import ROOT, Member, free_port, request
from support.gateway import b64
from support.manual import MANUAL, blocks
from support.operating import PATIENCE, Client, endpoints, metric, prefix_range, put_op, quorate, shell_settings, start_restored
from support.tenants import NOISY, QUIET, limit, refusal, with_tenants

NO_SPACE = 'etcdserver: mvcc: database space exceeded: the quota of the prefix "{}" is {}'
TOO_MANY = 'etcdserver: too many requests: the rate of the user "team-a" is {} requests per second'
RESOURCE_EXHAUSTED = 8


def expect_printed(ctx, member, text):
    """Waits until the etcdctl of etcd 3.7 and both clients of v2 fail with the text."""
    v3 = [*programs.etcdctl_command(ctx, [member]), "--user", NOISY, "put"]
    v2 = [[ctx.programs[name], "--no-sync", *endpoints([member]), "-u", NOISY, "set"] for name in ("real-etcdctl", "etcdctl")]
    for command, line in [(v3, f"Error: rpc error: code = ResourceExhausted desc = {text}\n"), *((argv, f"({text})") for argv in v2)]:

        def fails(command=command, line=line):
            done = ctx.run(*command, "/team-a/more", "v", env={} if command is v3 else {"ETCDCTL_API": "2"}, timeout=PATIENCE)
            return done.returncode != 0 and line in done.stderr

        eventually(fails, PATIENCE, f"{command[0]} prints {line!r}")


def flood(client, api, stop, refusals):
    while not stop.is_set():
        key = f"/team-a/flood-{len(refusals)}"
        answer = client.try_v2("PUT", key, value="v") if api == "v2" else client.try_v3("kv/put", key=b64(key), value=b64("v"))
        refusals.append(refusal(answer))


def announce_and_look_up(client, stop, rounds):
    """Each request must succeed."""
    name, lease = client.member.name, client.grant(60)
    client.put(f"/team-b/v3/{name}", "address", lease=lease)
    while not stop.wait(0.02):
        client.set(f"/team-b/v2/{name}", "address", ttl=60)
        client.v2("PUT", f"/team-b/v2/{name}", refresh="true", ttl=60)
        expect_equal(client.v3("lease/keepalive", ID=lease)["result"].get("TTL"), "60", "the TTL after a keep-alive")
        expect(f"/team-b/v2/{name}" in client.values("/team-b/"), "a look-up of v3 lacks an announcement")
        found = client.v2("GET", "/team-b/v3", quorum="true")["nodes"]
        expect(f"/team-b/v3/{name}" in [node["key"] for node in found], "a look-up of v2 lacks an announcement")
        rounds[name] += 1


@check("tenants-flood", timeout=400, needs=[PROCESSOR])
def flooding(ctx):
    """One tenant fills its quota and floods all members. The other one gets no error."""
    members, rate, keys = ctx.static_cluster(), 5, 20
    root = with_tenants(members[0])
    limit(ctx, members, "--prefix", "/team-a/", "--keys", keys)
    limit(ctx, members, "--user", "team-a", "--rate", rate)
    limit(ctx, members, "--prefix", "/team-b/", "--keys", keys, "--bytes", "1M")
    no_space, too_many = NO_SPACE.format("/team-a/", f"{keys} keys"), TOO_MANY.format(rate)
    expected = {(403, 300, no_space), (429, 300, too_many), (429, RESOURCE_EXHAUSTED, no_space), (429, RESOURCE_EXHAUSTED, too_many)}
    noisy, quiet = ([Client(member, user) for member in members] for user in (NOISY, QUIET))
    stop, refusals, rounds, lease = threading.Event(), [], collections.Counter(), noisy[0].grant(3600)
    with ThreadPoolExecutor(30) as threads:
        tasks = [threads.submit(announce_and_look_up, client, stop, rounds) for client in quiet]
        tasks += [threads.submit(flood, client, api, stop, refusals) for client in noisy for api in ("v2", "v3") * 4]

        def wait_until(condition, what):
            eventually(lambda: any(task.done() for task in tasks) or condition(), PATIENCE, what)

        try:
            wait_until(lambda: expected <= set(refusals), "both limits refuse requests of both APIs")
            rounds.clear()
            expect_printed(ctx, members[0], too_many)
            for _ in range(3):
                expect_equal(noisy[0].v3("lease/keepalive", ID=lease)["result"].get("TTL"), "3600", "a keep-alive beyond the rate")
            wait_until(lambda: all(rounds[member.name] >= 20 for member in members), "the other tenant is served")
        finally:
            stop.set()
    for task in tasks:
        task.result()
    expect_equal(set(refusals) - {None}, expected, "the errors of the flood")
    expect_equal(root.count("/team-a/"), keys, "the keys of the flood")
    expect_equal(root.v3("maintenance/alarm").get("alarms"), None, "the alarms")
    for member in members:
        expect_equal(metric(member.url, 'quorate_rate_limit{user="team-a"}', ROOT), rate, f"the rate on {member.name}")
        expect(metric(member.url, 'quorate_rate_refused_total{user="team-a"}', ROOT) > 0, f"{member.name} counts no refusals")
    limit(ctx, members, "--user", "team-a", "--remove")
    for _ in range(4 * rate):
        noisy[0].count("/team-a/")
    expect_printed(ctx, members[0], no_space)
    ctx.note(f"{len(refusals)} requests of the flood")


@check("tenants-batch-jobs")
def batch_jobs(ctx):
    """A job uses up its user's rate. The user's service renews its key, and registers again after an expiry."""
    members = ctx.static_cluster(1)
    root = with_tenants(members[0])
    client = Client(members[0], NOISY)
    client.set("/team-a/service", "address", ttl=600)
    root.set("/team-b/service", "address", ttl=600)
    numbers = itertools.count()

    def job(stop, refusals, form):
        while not stop.is_set():
            refusals.add(refusal(client.try_v2("PUT", f"/team-a/job/{next(numbers)}", value="v", **form)))

    def register_again():
        root.v2("DELETE", "/team-a/service")
        client.set("/team-a/service", "address", ttl=600)

    def heartbeat():
        client.set("/team-a/service", str(next(numbers)), ttl=600)

    def others_key():
        """A refusal must not tell whether a key of another tenant exists."""
        refused = refusal(client.try_v2("PUT", "/team-b/service", value="v", ttl=600))
        return refused[0] == 429 and "new keys with a TTL" in refused[2]

    limit(ctx, members, "--user", "team-a", "--rate", 8)
    for form, unit, service in (({}, "requests", register_again), ({"ttl": 600}, "new keys with a TTL", heartbeat)):
        stop, refusals = threading.Event(), set()
        expected = (429, 300, TOO_MANY.format(8).replace("requests per", f"{unit} per"))
        with ThreadPoolExecutor() as threads:
            tasks = [threads.submit(job, stop, refusals, form) for _ in range(4)]
            try:
                eventually(lambda refusals=refusals: refusals - {None}, PATIENCE, "the job is refused")
                for _ in range(6):
                    service()
                if form:
                    eventually(others_key, PATIENCE, "a write to another tenant's key counts as a new key")
            finally:
                stop.set()
        for task in tasks:
            task.result()
        expect_equal(refusals - {None}, {expected}, "the errors of the job")


@check("tenants-at-the-quota", timeout=300)
def at_the_quota(ctx):
    """Only growth fails. Only root sets limits, and they survive a restart, a backup and a snapshot."""
    members = ctx.static_cluster(1)
    [member] = members
    root, tenant = with_tenants(member), Client(member, NOISY)
    for login in ([], ["-u", NOISY]):
        for arguments in ([], ["--prefix", "/team-b/", "--keys", 1], ["--user", "team-b", "--rate", 1]):
            quorate(ctx, "limit", *arguments, *endpoints(members), *login, code=1)
    limit(ctx, members, "--user", "nobody", "--rate", 1, code=1, says="no user")
    limit(ctx, members, "--prefix", "/team-a/", "--remove", code=1, says="no quota")
    limit(ctx, members, says="there are no limits")

    lease = tenant.grant(3600)
    tenant.put("/team-a/lease", "v", lease=lease)
    tenant.set("/team-a/ttl", "v", ttl=3600)
    tenant.set("/team-a/_hidden", "v")
    tenant.put("/team-a//flat", "v")
    used = json.loads(limit(ctx, members, "--prefix", "/team-a/", "--keys", 4, "--json"))["quotas"][0]["usedBytes"]
    too_many_keys, revision = NO_SPACE.format("/team-a/", "4 keys"), root.revision()
    for answer in (
        tenant.try_v2("PUT", "/team-a/new", value="v"),
        tenant.try_v2("PUT", "/team-a/_new", value="v"),
        tenant.try_v2("PUT", "/team-a/dir", dir="true"),
        root.try_v2("POST", "/team-a", value="v"),
        tenant.try_v3("kv/put", key=b64("/team-a//new")),
        root.try_v3("kv/txn", success=[put_op("/elsewhere", "v"), {"request_txn": {"success": [put_op("/team-a/new", "v")]}}]),
    ):
        expect(answer.status >= 400 and refusal(answer)[2] == too_many_keys, f"a write beyond the quota: {answer.text}")
    expect_equal(root.revision(), revision, "the revision after refused writes")
    tenant.v3("kv/txn", success=[put_op("/team-a//FLAT", "v"), {"request_delete_range": prefix_range("/team-a//flat")}])

    limit(ctx, members, "--prefix", "/team-a/", "--bytes", used, "--keys", 100, says=f"{used} of {used} bytes, 4 of 100 keys")
    longer = tenant.try_v2("PUT", "/team-a/ttl", value="vv")
    expect_equal(refusal(longer), (403, 300, NO_SPACE.format("/team-a/", f"{used} bytes")), "the error for a longer value")
    limit(ctx, members, "--prefix", "/team-a/", "--bytes", 10, "--keys", 2)
    samples = {"bytes": used, "keys": 4, "quota_bytes": 10, "quota_keys": 2}
    for name, value in samples.items():
        expect_equal(metric(member.url, f'quorate_prefix_{name}{{prefix="/team-a/"}}', ROOT), value, f"the metric of {name}")
    tenant.set("/team-a/ttl", "w", ttl=3600)
    tenant.v2("PUT", "/team-a/ttl", refresh="true", ttl=3600)
    tenant.put("/team-a/lease", "w", lease=tenant.grant(3600))
    tenant.v3("lease/keepalive", ID=lease)
    tenant.v2("DELETE", "/team-a/_hidden")
    tenant.delete("/team-a//")
    expect_equal(tenant.values("/team-a/"), {"/team-a/lease": "w", "/team-a/ttl": "w"}, "the keys above a lowered quota")
    Client(member, QUIET).set("/team-b/key", "v")

    limits = limit(ctx, members, "--user", "team-a", "--rate", 1000)
    quorate(ctx, "backup", "--out", ctx.dir / "keys.gz", *endpoints(members), "-u", ROOT)
    programs.etcdctl(ctx, members, "--user", ROOT, "snapshot", "save", ctx.dir / "keys.db")
    member.kill()
    ctx.wait_healthy([member.start()], PATIENCE)
    for other in (member, start_restored(ctx, ctx.dir / "keys.gz"), start_restored(ctx, ctx.dir / "keys.db")):
        expect_equal(limit(ctx, [other]), limits, f"the limits of {other.log.stem}")
        expect_equal(Client(other, NOISY).try_v2("PUT", "/team-a/new", value="v").status, 403, f"a new key on {other.log.stem}")


@check("documented-tenants")
def documented(ctx):
    members = ctx.static_cluster(1)
    with_tenants(members[0])
    [commands] = blocks("Quotas and rate limits")
    env = shell_settings(ctx) | {"ETCDCTL_ENDPOINTS": members[0].url, "ETCDCTL_USERNAME": ROOT}
    done = ctx.run("bash", "-ec", commands, env=env, timeout=PATIENCE)
    expect(done.returncode == 0 and "user team-a: 200 requests" in done.stdout, f"the commands print {done.stdout!r} {done.stderr!r}")
    expect_equal(limit(ctx, members), "prefix /team-a/: 0 of 104857600 bytes, 0 of 50000 keys\n", "the limits afterwards")
    for text in (NO_SPACE.format("/team-a/", "50000 keys"), TOO_MANY.format(200)):
        expect(f"`{text}`" in MANUAL, f"the manual lacks {text!r}")


@check("gateway-with-a-dead-member")
def tcp_gateway(ctx):
    members, port = ctx.static_cluster(), free_port()
    dead = next(member for member in members if not member.leads())
    dead.kill()
    quorate(ctx, "launchers", ctx.dir / "bin")
    addresses = ",".join(member.address for member in members)
    argv = [ctx.dir / "bin/etcd", "gateway", "start", f"--endpoints={addresses}", f"--listen-addr=127.0.0.1:{port}", "--retry-delay=1s"]
    gateway = Member("gateway", argv, ctx.dir / "gateway.log", client_port=port)
    ctx.members.append(gateway.start())
    eventually(lambda: "ready to proxy client requests" in gateway.output(), PATIENCE, "the gateway listens")

    def served_by():
        return {request("GET", f"{gateway.url}/v2/stats/self").json["name"] for _ in range(6)}

    expect_equal(served_by(), {member.name for member in members if member.alive}, "the members behind the gateway")
    ctx.leader(members, PATIENCE)
    programs.etcdctl(ctx, [gateway], "put", "/key", "v")
    expect_equal(ctx.get(gateway, "/key").node["value"], "v", "a key of v3 through v2")
    dead.start()
    eventually(lambda: dead.name in served_by(), PATIENCE, "the gateway uses the member again")
    gateway.stop()
    expect_equal(gateway.process.returncode, 0, "exit code after SIGTERM")
