"""The same routes over HTTP/1.1 and HTTP/2, and clients that give up."""

import json
import re
import socket
import time

from support.checking import check, eventually, expect, expect_equal
from support.cluster import free_port
from support.curl import curl_command, fetch
from support.gateway import b64
from support.programs import etcdctl, etcdctl_command, start

BROWSER = ("-A", "Mozilla/5.0")


def watchers(ctx, member):
    return ctx.http("GET", f"{member.url}/debug/requests").json["watchers"]


@check("protocols-same-responses", modes=("plain", "tls"))
def same_responses(ctx):
    """HTTP/2 has the routes, rights, limits and protection against web pages of HTTP/1.1."""
    metrics = f"{'https' if ctx.certificates else 'http'}://127.0.0.1:{free_port()}"
    (member,) = ctx.static_cluster(1, extra=["--listen-metrics-urls", metrics, "--max-request-bytes", "500000"])
    url, large = member.url, "x" * 400_000
    expect_equal(fetch(ctx, "2", member.key("/k"), "-XPUT", "-d", "value=1")[0], 201, "a v2 put")
    expect_equal(fetch(ctx, "2", member.key("/url", value=large[:60_000]), "-XPUT")[0], 201, "a put with a long URL")
    for key, headers in (("/d/1", ()), ("/d/2", ("-H", "Expect: 100-continue", "--expect100-timeout", "100"))):
        expect_equal(fetch(ctx, "2", member.key(key), "-XPUT", "-d", "@-", *headers, stdin=f"value={large}")[0], 201, "a large put")
    put = json.dumps({"key": b64("/g"), "value": b64("2")})
    expect_equal(fetch(ctx, "2", f"{url}/v3/kv/put", "-d", put)[0], 200, "a put of the gateway")
    for key, value in (("/k", "1"), ("/g", "2"), ("/url", large[:60_000]), ("/d/1", large), ("/d/2", large)):
        expect(ctx.get(member, key).node["value"] == value, f"{key} has another value")
    expect(fetch(ctx, "2", f"{url}/new")[2].startswith(f"{url}/"), "a discovery URL does not name the host of its request")

    def compare(status, *request):
        old, new = (fetch(ctx, version, *request) for version in ("1.1", "2"))
        expect_equal((old[0], new[0]), (status, status), f"the status of {request}")
        for _, headers, _ in (old, new):
            expect(headers.pop("date", None), f"the response to {request} has no date")
            for name in ("connection", "transfer-encoding", "x-raft-index"):
                headers.pop(name, None)
        expect_equal(new[1], old[1], f"the headers of {request}")
        expect(new[2] == old[2], f"the body of {request}: {new[2][:200]!r} is not {old[2][:200]!r}")

    for row in (
        (200, member.key("/k")),
        (200, member.key("/k"), "--head"),
        (200, member.key("/d", recursive="true")),
        (200, member.key("/d", limit=1), "--head"),
        (200, member.key("/k", wait="true", waitIndex=1)),
        (404, member.key("/none")),
        (412, member.key("/k", prevValue="other"), "-XPUT", "-d", "value=2"),
        (405, member.key("/k"), "-XPATCH"),
        (301, f"{url}/v2//keys", "--path-as-is"),
        (200, f"{url}/v3/kv/range", "-d", json.dumps({"key": b64("/d/1")})),
        (400, f"{url}/v3/kv/put", "-d", "{"),
        (404, f"{url}/etcdserverpb.KV/Put", "-d", "x"),
        (200, f"{url}/health"),
        (200, f"{url}/version"),
        (200, f"{url}/v2/members"),
        (200, f"{url}/web/main.js"),
        (200, member.key("/k"), *BROWSER, "-H", f"Origin: {url}"),
        (403, member.key("/k"), *BROWSER, "-XDELETE", "-H", "Origin: http://other.example"),
        (421, member.key("/k"), *BROWSER, "-H", "Host: other.example"),
        (200, member.key("/k"), *BROWSER, "-H", "Host: [::1]:1"),
        (200, f"{metrics}/health"),
        (404, f"{metrics}/v2/keys/k"),
        (404, f"{metrics}/etcdserverpb.KV/Range", "-XPOST", "-H", "Content-Type: application/grpc"),
    ):
        compare(*row)
    expect_equal(fetch(ctx, "2", member.key("/k"), "-XPUT", "-d", "@-", stdin=f"value={large * 2}")[0], 413, "a too large put")

    etcdctl(ctx, [member], "user", "add", "root:secret")
    etcdctl(ctx, [member], "auth", "enable")
    compare(401, member.key("/k"), "-XDELETE")
    compare(401, f"{url}/metrics")
    compare(200, member.key("/k"), "-u", "root:secret")
    expect_equal(fetch(ctx, "2", f"{metrics}/metrics")[0], 200, "metrics without a user on their own port")


@check("protocols-watches")
def watches(ctx):
    """Watches over HTTP/2 get their events, and end with their client and with the member."""
    (member,) = ctx.static_cluster(1)
    create = json.dumps({"create_request": {"key": b64("/w")}})
    requests = [(member.key("/w", wait="true", stream="true"),), (f"{member.url}/v3/watch", "-d", create)] * 2
    clients = [start(ctx, f"curl{at}", *curl_command(ctx, "2"), "--no-buffer", *request) for at, request in enumerate(requests)]
    eventually(lambda: watchers(ctx, member) == 4, 20, "four watchers")
    ctx.put(member, "/w", "event")
    eventually(lambda: all(re.search(f'"event"|{b64("event")}', client.output()) for client in clients), 20, "all get the event")
    for client in clients[:2]:
        client.kill()
    eventually(lambda: watchers(ctx, member) == 2, 20, "two watchers")
    member.stop()
    expect_equal([client.wait_for_exit(20) for client in clients[2:]], [0, 0], "curl's exit codes after the member has stopped")


def read_chunk(stream):
    chunk = stream.read(int(stream.readline(), 16))
    expect_equal(stream.readline(), b"\r\n", "the end of a chunk")
    return chunk


@check("protocols-gateway-chunks")
def gateway_chunks(ctx):
    """Each chunk of a stream is one document, which OpenStack's etcd3gw relies on."""
    (member,) = ctx.static_cluster(1)
    values = ["x" * size for size in (50_000, 1, 1_000_000, 1)]
    for key, connection in (("/a", "keep-alive"), ("/b", "close")):
        for value in values:
            ctx.put(member, key, value)
        # The events of two watches come from the history, and then while they wait.
        body = json.dumps({"create_request": {"key": b64(key), "start_revision": 1}}) * 2
        with socket.create_connection((member.host, member.client_port), 30) as client, client.makefile("rb") as stream:
            client.sendall(f"POST /v3/watch HTTP/1.1\r\nHost: m\r\nConnection: {connection}\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode())
            while stream.readline().strip():
                pass
            for is_live in (False, True):
                for value in values if is_live else ():
                    ctx.put(member, key, value)
                seen = []
                while len(seen) < 2 * len(values):
                    seen += [event["kv"]["value"] for event in json.loads(read_chunk(stream))["result"].get("events", [])]
                expect(sorted(seen) == sorted(map(b64, values * 2)), "the events have other values")
    with socket.create_connection((member.host, member.client_port), 30) as client, client.makefile("rb") as stream:
        client.sendall(b'POST /v3/lease/keepalive HTTP/1.1\r\nHost: m\r\nConnection: close\r\nContent-Length: 16\r\n\r\n{"ID":1}{"ID":1}')
        response = stream.read()
        expect(response.count(b'"result"') == 2 and response.endswith(b"\r\n0\r\n\r\n"), f"a stream that ends: {response!r}")


@check("protocols-new-password")
def new_password(ctx):
    """The Go client logs in again, and resumes its watch."""
    members = ctx.static_cluster(1)
    etcdctl(ctx, members, "user", "add", "root:secret")
    etcdctl(ctx, members, "auth", "enable")
    root = ("--user", "root:secret")
    watch = start(ctx, "watch", *etcdctl_command(ctx, members), *root, "watch", "--rev=1", "/k")
    etcdctl(ctx, members, *root, "put", "/k", "before")
    eventually(lambda: "before" in watch.output(), 30, "the first event")
    etcdctl(ctx, members, *root, "user", "passwd", "root", "--interactive=false", stdin="secret\n")
    etcdctl(ctx, members, *root, "put", "/k", "after")
    eventually(lambda: "after" in watch.output(), 30, "the event after the change")
    expect_equal(re.findall("^(before|after)$", watch.output(), re.MULTILINE), ["before", "after"], "the events")


@check("protocols-abandoned-writes", modes=("plain", "tls"))
def abandoned_writes(ctx):
    """A member drops a write whose client has gone. One that has only closed its sending side gets the response."""
    # Without the other member, a write waits for more than ten seconds.
    members = ctx.static_cluster(2, extra=["--election-timeout", "3000"])
    member = ctx.leader(members)
    other = members[members[0] is member]

    def running():
        return [entry["request"] for entry in ctx.http("GET", f"{member.url}/debug/requests").json["running"]]

    other.pause()
    requests = [(member.key("/gone"), "-XPUT", "-d", "value=1"), (f"{member.url}/v3/kv/put", "-d", json.dumps({"key": b64("/gone")}))]
    commands = [[*curl_command(ctx, version), *request] for version in ("1.1", "2") for request in requests]
    commands.append([*etcdctl_command(ctx, [member]), "put", "/gone", "1"])
    clients = [start(ctx, f"client{at}", *command) for at, command in enumerate(commands)]
    eventually(lambda: len(running()) == len(clients), 10, "all writes wait")
    for client in clients:
        client.kill()
    eventually(lambda: not running(), 4, "no write waits")
    if not ctx.certificates:
        with socket.create_connection((member.host, member.client_port), 30) as client, client.makefile("rb") as stream:
            client.sendall(b"PUT /v2/keys/half?value=1 HTTP/1.1\r\nHost: m\r\n\r\n")
            client.shutdown(socket.SHUT_WR)
            time.sleep(1)
            other.resume()
            response = stream.read()
        expect(response.startswith(b"HTTP/1.1 201 Created\r\n") and b'"/half"' in response, f"the response is {response!r}")


@check("protocols-json-in-a-query", modes=("plain", "tls"))
def json_in_a_query(ctx):
    """curl sends the URL as it was typed. With HTTP/2, it compresses a path only if that makes it shorter."""
    [member] = ctx.static_cluster(1)
    for version in ("1.1", "2"):
        for value in ('{"a":1}', '{"name":"José","tag":"<a>`"}', '{"text":"' + "e" * 3000 + '"}', '"<>' * 40):
            ctx.put(member, "/job", value)
            for previous, expected in ((value + '"', 412), (value, 200)):
                status, _, body = fetch(ctx, version, f"{member.url}/v2/keys/job?prevValue={previous}", "--globoff", "-XPUT", "-d", "value=2")
                expect_equal(status, expected, f"the status of a swap with HTTP/{version} and {previous[:40]}, and the body {body[:200]}")
