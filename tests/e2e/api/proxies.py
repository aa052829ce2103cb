"""Both APIs and the health check behind HAProxy, nginx and Traefik. With `--tls`, both sides of the proxy use TLS."""

import json

from support.checking import check, eventually, expect, expect_equal
from support.cluster import Member, free_port
from support.curl import curl_command, fetch
from support.gateway import b64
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
