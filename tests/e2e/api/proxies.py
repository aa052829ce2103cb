"""Both APIs and the health check behind HAProxy, nginx and Traefik. With `--tls`, both sides of the proxy use TLS."""

import json
import os

from support import gateway
from support.checking import check, eventually, expect, expect_equal
from support.cluster import Member, free_port
from support.curl import curl_command, fetch
from support.gateway import b64
from support.locking import LOCKS, PATIENCE, Run, key_of, locked
from support.operating import put_op
from support.programs import etcdctl, etcdctl_command, find, start, write
from support.proxies import haproxy, nginx, server_files


def traefik(ctx, member):
    port, router = free_port(), {"rule": "PathPrefix(`/`)", "service": "etcd"}
    balancer = {"servers": [{"url": member.url.replace("http:", "h2c:")}]}
    config = {"http": {"routers": {"etcd": router}, "services": {"etcd": {"loadBalancer": balancer}}}}
    if files := ctx.certificates:
        cert, key = map(str, server_files(ctx))
        router["tls"], balancer["serversTransport"] = {}, "member"
        config["tls"] = {"stores": {"default": {"defaultCertificate": {"certFile": cert, "keyFile": key}}}}
        config["http"]["serversTransports"] = {"member": {"rootCAs": [files.ca], "certificates": [{"certFile": files.cert, "keyFile": files.key}]}}
    flags = [f"--entrypoints.etcd.address=127.0.0.1:{port}", f"--providers.file.filename={write(ctx, 'routes.yml', json.dumps(config))}"]
    start(ctx, "traefik", find("traefik"), "--global.checknewversion=false", "--global.sendanonymoususage=false", *flags)
    return port, port


def use(ctx, member, name, version, proxy):
    """Writes and watches through a proxy, and compares with the member."""
    eventually(lambda: ctx.run(*curl_command(ctx, version), "--fail", f"{proxy.url}/health").returncode == 0, 60, f"{name} is healthy")
    key, large = f"/{name}/{version}", "x" * 200_000
    create = json.dumps({"create_request": {"key": b64(key), "start_revision": 1}})
    commands = [[*curl_command(ctx, version), "--no-buffer", f"{proxy.url}/v3/watch", "-d", create]]
    if version == "2":
        commands.append([*etcdctl_command(ctx, [proxy]), "watch", "--rev=1", "--write-out=json", key])
    watches = [start(ctx, f"{name}-{version}-watch{at}", *command) for at, command in enumerate(commands)]

    status, headers, _ = fetch(ctx, version, proxy.key(key), "-XPUT", "-d", "@-", stdin=f"value={large}")
    expect_equal(status, 201, f"a v2 put through {name}")
    expect(ctx.get(member, key).node["value"] == large, f"the v2 put through {name} is not stored")
    event = fetch(ctx, version, proxy.key(key, wait="true", waitIndex=headers["x-etcd-index"]))[2]
    expect(json.loads(event)["node"]["value"] == large, f"a v2 watch through {name} has another value")
    fetch(ctx, version, f"{proxy.url}/v3/kv/put", "-d", json.dumps({"key": b64(key), "value": b64("gateway")}))
    expect_equal(ctx.get(member, key).node["value"], "gateway", f"a put of the gateway through {name}")
    if version == "2":
        etcdctl(ctx, [proxy], "put", key, "grpc")
        expect_equal(ctx.get(member, key).node["value"], "grpc", f"a put of gRPC through {name}")
    for watch in watches:
        eventually(lambda watch=watch: b64(large) in watch.output() and b64("gateway") in watch.output(), 30, f"{watch.name} gets its events")
        watch.kill()


@check("proxies", modes=("plain", "tls"), timeout=240)
def proxies(ctx):
    member, other = ctx.static_cluster(2)
    ports = {"haproxy": haproxy(ctx, member, "h2,http/1.1"), "nginx": nginx(ctx, member), "traefik": traefik(ctx, member)}
    if ctx.certificates:
        ports["haproxy-h2"] = haproxy(ctx, member, "h2")
    fronts = [
        (name, version, Member(name, [], None, client_port=port))
        for name, pair in ports.items()
        for version, port in zip(("1.1", "2"), pair, strict=True)
    ]
    for front in fronts:
        use(ctx, member, *front)
    other.kill()
    eventually(lambda: ctx.http("GET", f"{member.url}/health").status == 503, 30, "the member is unhealthy without a quorum")
    for name, version, proxy in fronts:
        status, _, body = fetch(ctx, version, f"{proxy.url}/health")
        expect(status == 503 and json.loads(body)["health"] == "false", f"/health through {name} without a quorum: {status} {body}")


@check("proxies-limit-the-streams")
def limited_streams(ctx):
    """HAProxy allows 100 streams on a connection, and nginx 128."""
    [member] = ctx.static_cluster(1)
    for name, port in (("haproxy", haproxy(ctx, member, "h2")[1]), ("nginx", nginx(ctx, member)[1])):
        keys = [f"/{name}/{number}" for number in range(150)]
        watch = Run(ctx, [ctx.programs["quorate"], "ctl", "--endpoints", f"127.0.0.1:{port}", "watch", "-i"])
        os.write(watch.process.stdin.fileno(), "".join(f"watch --rev=1 {key}\n" for key in keys).encode())
        for part in (keys[:75], keys[75:]):
            gateway.call(member, "kv/txn", {"success": [put_op(key, "v") for key in part]})
        expect_equal(sorted(watch.wait_for_words(3 * len(keys))[1::3]), sorted(keys), f"the events through {name}")


@check("proxies-without-their-member", timeout=240)
def without_their_member(ctx):
    """The first proxy answers by itself, as Traefik does for a service without endpoints. The second one passes on only etcd's paths."""
    [member] = ctx.static_cluster(1)
    ctx.put(member, "/k", "v")

    def proxy(rules):
        front = Member("proxy", [], None, client_port=haproxy(ctx, member, "h2", rules)[0])
        eventually(lambda: ctx.run("curl", "--silent", front.url).returncode == 0, PATIENCE, "the proxy listens")
        return front

    def run(tool, fronts, line):
        endpoints = ",".join(front.url for front in fronts)
        done = ctx.run(ctx.programs["quorate"], tool, "--endpoints", endpoints, *line.split())
        return done.returncode, done.stdout.split(), done.stderr

    working = proxy("http-request return status 404 unless { path_beg /etcdserverpb. /v2/ }")
    expect_equal(run("ctl", [working], "get /k"), (0, ["/k", "v"], ""), "a read through a proxy that has no health check")
    for status in (404, 401, 500, 200):
        broken = proxy(f"http-request return status {status} content-type text/html string page")
        for tool, line, words in (
            ("ctl", "get /k", ["/k", "v"]),
            ("ctl", "put /k v", ["OK"]),
            ("v2", "--no-sync get /k", ["v"]),
            ("v2", "--no-sync set /k v", ["v"]),
            ("limit", "", ["there", "are", "no", "limits"]),
        ):
            if (tool, status) != ("limit", 200):
                expect_equal(run(tool, [broken, working], line)[:2], (0, words), f"{tool} {line} after status {status}")
    code, _, errors = run("ctl", [broken], "get /k --command-timeout=2s")
    expect(code == 1 and "responds with status 200 OK, but not as a member" in errors, f"the only endpoint is no member: {errors}")

    # This proxy passes a write on, and loses its response.
    lossy = proxy("http-response return status 404 if { var(txn.writes) -m found }\nhttp-request set-var(txn.writes) int(1) if { path_end /Put } || METH_PUT")
    expect_equal(run("v2", [lossy, working], "--no-sync set /once v")[0], 4, "the exit code of a v2 write without a response")
    expect_equal(run("ctl", [lossy, lossy], "put /once v")[0], 1, "the exit code of a v3 write without a response")
    expect_equal(gateway.call(member, "kv/range", {"key": b64("/once")})["kvs"][0]["version"], "2", "the number of writes")


@check("proxies-lose-their-member")
def lose_their_member(ctx):
    """Each member has a proxy, which answers 404 without it. The running commands move to the other proxy."""
    members = ctx.static_cluster()
    leader = ctx.leader(members)
    lost = next(member for member in members if member is not leader)
    rules = "default-server check inter 100ms fall 1\nhttp-request return status 404 if { nbsrv(etcd) eq 0 }"
    ports = [haproxy(ctx, member, "h2", rules)[0] for member in (lost, leader)]
    both = Member("proxies", [], None, host=f"127.0.0.1:{ports[0]},http://127.0.0.1", client_port=ports[1])
    for port in ports:
        eventually(lambda port=port: ctx.run("curl", "--fail", f"127.0.0.1:{port}/health").returncode == 0, PATIENCE, "a proxy works")

    # The commands begin at the first proxy.
    second = ctx.members[-1]
    second.pause()
    holders = [locked(ctx, both, command, key_of(command)) for command in LOCKS]
    tools = [[ctx.programs["quorate"], "ctl", "--endpoints", both.url], [ctx.programs["quorate"], "v2", "--no-sync", "--endpoints", both.url]]
    watches = [Run(ctx, [*tools[0], "watch", "/k"]), Run(ctx, [*tools[1], "watch", "--forever", "/k"])]
    for tool in tools:
        Run(ctx, [*tool, "announce", "--ttl=10", f"/alive/{tool[1]}", "v"]).wait_for_error("is registered")
    eventually(lambda: ctx.put(leader, "/k", "before") and all(run.words() for run in (*holders, *watches)), PATIENCE, "all have begun")
    second.resume()

    lost.kill()
    hourglass = ctx.put(leader, "/hourglass", "v", ttl=11).node["modifiedIndex"]
    eventually(lambda: ctx.get(leader, "/hourglass").status == 404, PATIENCE, "more than a TTL has passed")
    ctx.put(leader, "/k", "after")
    for watch in watches:
        eventually(lambda watch=watch: "after" in watch.words(), PATIENCE, watch)
    services = ctx.get(leader, "/alive").node.get("nodes", [])
    expect_equal([node["createdIndex"] < hourglass for node in services], [True, True], f"the services {services} have not expired")
    expect_equal([run.finish() for run in holders], [0, 0], "the exit codes of the locks")
