"""What set-ups of etcd 3 rely on: metrics, the retention, gzip, Unix sockets, signed tokens and WebSockets."""

import base64
import hmac
import json
import pathlib
import re
import time

import grpc
from etcd3 import etcdrpc
from support import gateway
from support.checking import CheckFailed, check, eventually, expect, expect_equal
from support.edition import READY, call_as, enable_users, succeed, wait_for_line
from support.gateway import b64
from support.programs import v3_directory
from support.websocket import CLOSE, CONTINUATION, PING, PONG, TEXT, WebSocket


def single(ctx, *flags, **options):
    member = ctx.member("m", *ctx.urls(), *flags, **options).start()
    wait_for_line(member, READY)
    return member


def metrics(ctx, member):
    lines = ctx.http("GET", f"{member.url}/metrics").text.splitlines()
    return {line.rpartition(" ")[0]: float(line.rpartition(" ")[2]) for line in lines if not line.startswith("#")}


@check("features-metrics")
def common_metrics(ctx):
    member = single(ctx, "--quota-backend-bytes", "-1")
    for key in "abc":
        gateway.put(member, key, "1")
    gateway.call(member, "kv/deleterange", {"key": b64("a"), "range_end": b64("c")})
    gateway.pairs(member, "c")
    gateway.attempt(member, "kv/range", {"key": b64("c"), "revision": 1000})
    expect(member.healthy(), "the member is unhealthy")
    expected = {
        "etcd_mvcc_put_total": 3, "etcd_mvcc_delete_total": 2, "etcd_mvcc_txn_total": 4, "etcd_mvcc_range_total": 2,
        'etcd_server_range_duration_seconds_count{success="true"}': 1, 'etcd_server_range_duration_seconds_count{success="false"}': 1,
        'etcd_server_client_requests_total{type="unary"}': 6, "etcd_server_health_success": 1, "etcd_server_health_failures": 0,
        'etcd_server_version{server_version="3.5.24"}': 1, 'etcd_cluster_version{cluster_version="3.5"}': 1,
        "etcd_server_quota_backend_bytes": None,
    }  # fmt: skip
    eventually(lambda: metrics(ctx, member)["etcd_mvcc_delete_total"], 10, "the delete is counted")
    found = metrics(ctx, member)
    expect_equal({name: found.get(name) for name in expected}, expected, "the metrics")
    expect(found["etcd_disk_backend_commit_duration_seconds_count"] >= 4, "the commits are not counted")


@check("features-retention")
def retention(ctx):
    """A member warns once if it drops revisions that the operator wants, and not if it drops older ones."""
    warning = "the history is shorter than -auto-compaction-retention asks"
    for mode, wanted, warnings in (("periodic", "72h", 1), ("revision", "1000", 1), ("revision", "2", 0)):
        member = single(ctx, "--v3-history-bytes", "200000", "--auto-compaction-mode", mode, "--auto-compaction-retention", wanted)
        for count in (3, 30, 5):
            for _ in range(count):
                revision = int(gateway.put(member, "a", "x" * 10_000)["header"]["revision"])
            expect_equal(metrics(ctx, member)["etcd_mvcc_put_total"], revision - 1, "the puts, also those that the history has dropped")
            # The tick that measures the keys also checks the history.
            size = metrics(ctx, member)["etcd_mvcc_db_total_size_in_bytes"]
            gateway.call(member, "kv/put", {"key": b64(f"tick-{count}"), "value": b64("x" * 1000)})
            eventually(lambda member=member, size=size: metrics(ctx, member)["etcd_mvcc_db_total_size_in_bytes"] > size, 10, "a tick")
            expect(count > 3 or warning not in member.output(), "a warning although nothing was dropped")
        member.stop()
        expect_equal(member.output().count(warning), warnings, f"the warnings for {wanted}")


def peak_memory(member):
    status = pathlib.Path(f"/proc/{member.process.pid}/status").read_text()
    return int(re.search(r"VmHWM:\s*(\d+) kB", status)[1]) * 1024


@check("features-gzip")
def gzip(ctx):
    member = single(ctx)
    with grpc.insecure_channel(member.address, compression=grpc.Compression.Gzip) as channel:
        kv = etcdrpc.KVStub(channel)
        kv.Put(etcdrpc.PutRequest(key=b"a", value=b"x" * 1_000_000), timeout=20)
        expect_equal(len(kv.Range(etcdrpc.RangeRequest(key=b"a"), timeout=20).kvs[0].value), 1_000_000, "the size of the value")
        # The client compresses only the long request.
        keys = (b"a", b"b" * 5000, b"c")
        requests = (etcdrpc.WatchRequest(create_request=etcdrpc.WatchCreateRequest(key=key)) for key in keys)
        responses = etcdrpc.WatchStub(channel).Watch(requests, timeout=20)
        expect_equal([next(responses).created for _ in keys], [True] * 3, "the watches of one stream")
        before = peak_memory(member)
        try:
            kv.Put(etcdrpc.PutRequest(key=b"a", value=bytes(200_000_000)), timeout=60)
        except grpc.RpcError as error:
            expect("after decompression" in error.details(), f"the error for a large request: {error}")
        else:
            raise CheckFailed("a request of 200 MB was accepted")
        expect(peak_memory(member) - before < 60_000_000, f"the memory has grown from {before} to {peak_memory(member)} bytes")


@check("features-unix-socket")
def unix_socket(ctx):
    """The flags are those of Kubernetes' integration tests."""
    path = ctx.dir / "etcd.sock"
    flags = ["--listen-client-urls", f"unix://{path}", "--advertise-client-urls", f"unix://{path}", "--listen-peer-urls", "http://{peer}"]
    member = ctx.member("m", *flags)
    etcdctl = [v3_directory() / "etcdctl", "--endpoints", f"unix://{path}", "--command-timeout=20s", "--dial-timeout=20s"]
    wait_for_line(member.start(), READY)
    succeed(ctx, *etcdctl, "put", "/a", "1")
    expect(f"unix://{path}" in succeed(ctx, *etcdctl, "member", "list"), "the socket is not announced")
    ctx.expect_refusal(ctx.member("second", *flags).start(), "cannot listen")
    member.kill()
    wait_for_line(member.start(), READY)
    printed = succeed(ctx, "curl", "--silent", "--unix-socket", path, "http://localhost/v2/keys/a")
    expect_equal(json.loads(printed)["node"]["value"], "1", "the value after a crash")
    member.stop()
    path.unlink()
    path.write_text("other")
    ctx.expect_refusal(member.start(), "cannot listen")
    expect_equal(path.read_text(), "other", "a file that is no socket")


@check("features-unix-socket-with-tls")
def unix_socket_with_tls(ctx):
    """The certificate is for the name of the socket. A socket without TLS beside it causes a warning."""
    quorate, files = ctx.programs["quorate"], ctx.dir / "tls"
    succeed(ctx, quorate, "cert", "member", "--dir", files, "m=127.0.0.1")
    cert, key, ca = (files / "m" / name for name in ("server.crt", "server.key", "ca.crt"))
    secure, plain = f"unixs://{ctx.dir}/localhost:1", f"unix://{ctx.dir}/plain"
    tls = ["--cert-file", cert, "--key-file", key, "--trusted-ca-file", ca, "--client-crl-file", files / "m/ca.crl"]

    def start(urls, *flags):
        return ctx.member("m", "--listen-client-urls", urls, "--listen-peer-urls", "http://{peer}", *flags).start()

    ctx.expect_refusal(start(secure), "needs -cert-file")
    for urls in (secure, f"{secure},{plain}"):
        member = start(urls, *tls)
        wait_for_line(member, READY)
        warnings = re.findall(r"clients need no certificate at (\S+):|do not protect", member.output())
        expect_equal(warnings, urls.split(",")[1:], "the sockets with a warning")
        for tool in ([v3_directory() / "etcdctl"], [quorate, "ctl"]):
            put = [*tool, "--endpoints", secure, "--cacert", ca, "put", "a", "1"]
            succeed(ctx, *put, "--cert", cert, "--key", key, "--command-timeout=20s", "--dial-timeout=20s")
            expect(ctx.run(*put, "--command-timeout=500ms").returncode != 0, f"{tool} needs no certificate")
        member.kill()
    ctx.expect_refusal(start(f"http://{{client}},{secure}"), "needs -cert-file")


@check("features-unix-socket-between-members")
def unix_socket_between_members(ctx):
    """A second member joins through the socket of the first, which then restarts after a crash."""
    for scheme, tls in (("unix", []), ("unixs", ["--peer-auto-tls"])):
        urls = {name: f"{scheme}://{scheme}-{name}:0" for name in "ab"}
        flags = ["--listen-client-urls", "http://{client}", *tls]
        first = ctx.member("a", "--name", "a", "--listen-peer-urls", urls["a"], *flags).start()
        wait_for_line(first, READY)
        gateway.call(first, "cluster/member/add", {"peerURLs": [urls["b"]]})
        cluster = ["--initial-cluster", f"a={urls['a']},b={urls['b']}", "--initial-cluster-state", "existing"]
        second = ctx.member("b", "--name", "b", "--listen-peer-urls", urls["b"], *cluster, *flags).start()
        ctx.wait_healthy([first, second])
        first.kill()
        ctx.wait_healthy([first.start(), second])
        eventually(lambda member=second: gateway.attempt(member, "kv/put", {"key": b64("a")}).status == 200, 20, "a write")
        expect((ctx.dir / f"{scheme}-b:0").is_socket(), "the socket is not in the working directory")


def may_read(member, token):
    return call_as(member, token, "kv/range", {"key": b64("a")}).status == 200


def login(member):
    return gateway.call(member, "auth/authenticate", {"name": "root", "password": "secret"})["token"]


def auth_revision(member, token):
    return int(call_as(member, token, "auth/status").json["authRevision"])


@check("features-jwt-claims")
def jwt_claims(ctx):
    (ctx.dir / "key").write_text("the key")
    member = single(ctx, "--auth-token", f"jwt,sign-method=HS256,priv-key={ctx.dir / 'key'},ttl=1h")
    gateway.call(member, "auth/user/add", {"name": "service", "options": {"no_password": True}})
    issued = enable_users(member)
    call_as(member, issued, "auth/disable")
    before = auth_revision(member, "")
    gateway.call(member, "auth/enable", {})
    issued = login(member)
    expect_equal(auth_revision(member, issued), before, "the revision after enabling")
    expect_equal(call_as(member, issued, "auth/user/grant", {"user": "service", "role": "root"}).status, 200, "a grant")
    expect(may_read(member, issued), "a token of a login ends with a change of another user")
    revision = auth_revision(member, issued)

    def signed(key=b"the key", algorithm="HS256", **changes):
        def encode(data):
            return base64.urlsafe_b64encode(data).decode().rstrip("=")

        claims = {"username": "service", "revision": revision, "exp": int(time.time()) + 600} | changes
        text = ".".join(encode(json.dumps(part).encode()) for part in ({"alg": algorithm, "typ": "JWT"}, claims))
        return f"{text}.{encode(hmac.digest(key, text.encode(), 'sha' + algorithm[2:])) if key else ''}"

    expect(may_read(member, signed()), "a token of the operator is refused")
    for changes in (
        {"key": b"other"}, {"key": None, "algorithm": "none"}, {"algorithm": "HS512"}, {"exp": int(time.time()) - 5}, {"exp": "never"},
        {"nbf": int(time.time()) + 600}, {"revision": revision - 1}, {"revision": None}, {"username": "nobody"},
    ):  # fmt: skip
        expect_equal(call_as(member, signed(**changes), "kv/range", {"key": b64("a")}).status, 401, f"a token with {changes}")
    expect_equal(call_as(member, issued, "auth/user/changepw", {"name": "root", "password": "secret"}).status, 200, "a new password")
    expect(not may_read(member, issued), "a token outlasts its password")

    member.stop()
    member.argv = [str(argument).replace("ttl=1h", "ttl=1s") for argument in member.argv]
    wait_for_line(member.start(), READY)
    token = login(member)
    eventually(lambda: not may_read(member, token), 10, "a token that is in use ends after its ttl")
    member.stop()
    (ctx.dir / "key").unlink()
    ctx.expect_refusal(member.start(), "cannot use -auth-token jwt")


@check("features-jwt-keys")
def jwt_keys(ctx):
    """With each kind of key, Quorate and etcd accept the tokens of each other."""
    kinds = {"RS256": ["RSA"], "PS384": ["RSA"], "ES256": ["EC", "-pkeyopt", "ec_paramgen_curve:P-256"], "EdDSA": ["ED25519"]}
    kinds["ES512"] = ["EC", "-pkeyopt", "ec_paramgen_curve:P-521"]
    for method, kind in kinds.items():
        private, public = ctx.dir / f"{kind[-1]}.key", ctx.dir / f"{kind[-1]}.pub"
        if not private.exists():
            succeed(ctx, "openssl", "genpkey", "-out", private, "-algorithm", *kind, timeout=90)
            succeed(ctx, "openssl", "pkey", "-in", private, "-pubout", "-out", public)
        flags = ["--auth-token", f"jwt,sign-method={method},priv-key={private},pub-key={public}"]
        etcd = single(ctx, *flags, "--initial-cluster", "default=http://{peer}", "--bcrypt-cost=4", program=v3_directory() / "etcd")
        quorate = single(ctx, *flags)
        servers = [(member, enable_users(member)) for member in (etcd, quorate)]
        for (signer, own), (verifier, other) in (servers, servers[::-1]):
            # The revision in the token must not be older than that of the verifier.
            while (revision := auth_revision(signer, own)) < auth_revision(verifier, other):
                expect_equal(call_as(signer, own, "auth/role/add", {"name": f"role{revision}"}).status, 200, "a new role")
            expect(may_read(verifier, login(signer)), f"{method}: {verifier.argv[0]} refuses the token of the other")
        etcd.kill()
        quorate.kill()


@check("features-websockets")
def websockets(ctx):
    member = single(ctx)
    watch = WebSocket(ctx, member, "watch")
    for key in "ab":
        watch.send({"create_request": {"key": b64(key)}})
        expect(watch.receive()["result"]["created"], "the watch was not created")
        gateway.put(member, key, key * 100_000)
        expect_equal(watch.receive()["result"]["events"][0]["kv"]["value"], b64(key * 100_000), "the value in the event")
    watch.send_frame(TEXT, b'{"progress_request"', is_last=False)
    watch.send_frame(PING, b"here?")
    expect_equal(watch.receive_frame(), (PONG, b"here?"), "the answer to a ping")
    watch.send_frame(CONTINUATION, b":{}}")
    expect_equal(watch.receive()["result"]["watch_id"], "-1", "the answer to a request in two frames")
    watch.send_frame(CLOSE)
    expect_equal(watch.receive_frame()[0], CLOSE, "the answer to the closing")
    gone = WebSocket(ctx, member, "watch")
    gone.send({"create_request": {"key": b64("a")}})
    gone.receive()
    gone.close()
    eventually(lambda: metrics(ctx, member)["etcd_debugging_mvcc_watcher_total"] == 0, 10, "the watches end with their connections")

    for data, length, words in ((b"{]", None, "line 1"), (b"", 1 << 40, "too large")):
        invalid = WebSocket(ctx, member, "watch")
        invalid.send_frame(TEXT, data, length=length)
        expect(words in invalid.receive()["error"]["message"], f"the error lacks {words!r}")
        expect_equal(invalid.receive_frame()[0], CLOSE, "the frame after an error")
    expect_equal(WebSocket(ctx, member, "watch", "Origin: http://other.example").status, 403, "the status for a foreign web page")

    token = enable_users(member)
    for headers, field in (([], "error"), ([f"Authorization: {token}"], "kvs"), ([f"Sec-WebSocket-Protocol: Bearer, {token}"], "kvs")):
        unary = WebSocket(ctx, member, "kv/range", *headers)
        unary.send({"key": b64("a")})
        expect(field in unary.receive(), f"the response with {headers} lacks {field}")
        expect_equal(unary.receive_frame()[0], CLOSE, "the frame after the response")
