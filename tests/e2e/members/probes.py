"""The probes `/readyz` and `/livez`."""

import time

from support import gateway
from support.checking import check, eventually, expect, expect_equal
from support.cluster import request
from support.programs import v3_directory

READY = ["data_corruption", "serializable_read", "linearizable_read", "non_learner"]
PATHS = [
    "/readyz", "/readyz?exclude=NOSPACE", "/readyz?exclude=unknown", *(f"/readyz/{name}" for name in READY),
    "/readyz/non_learner?verbose", "/readyz/non_learner?verbose&exclude=non_learner", "/readyz/unknown", "/readyz/",
    "/livez", "/livez/serializable_read", "/livez/serializable_read?verbose=false", "/livez/linearizable_read",
    "/livez?verbose&exclude=serializable_read",
]  # fmt: skip


def probe(member, path, method="GET"):
    answer = request(method, member.url + path)
    return answer.status, answer.text


@check("probes-at-the-quota")
def at_the_quota(ctx):
    """The responses are those of the current etcd."""
    flags = ["--name", "m", *ctx.urls(), "--initial-cluster", "m=http://{peer}", "--quota-backend-bytes", "200000"]
    ours, etcd = members = [ctx.member("m", *flags, program=program).start() for program in (None, v3_directory() / "etcd")]
    ctx.wait_healthy(members)
    for member in members:

        def is_full(member=member):
            gateway.attempt(member, "kv/put", {"key": gateway.b64(f"/{time.monotonic()}"), "value": gateway.b64("x" * 120_000)})
            return not member.healthy()

        eventually(is_full, 10, "/health reports the quota")
    for path in PATHS:
        expect_equal(probe(ours, path), probe(etcd, path), path)
    expect_equal(probe(ours, "/readyz/non_learner", "PUT")[0], 405, "the status of a PUT")
    for path in ("/readyz?verbose", "/livez?verbose"):
        lines, theirs = (set(probe(member, path)[1].splitlines()) for member in members)
        expect(lines >= theirs, f"{path}: {lines} lacks some of {theirs}")


@check("probes-without-a-leader")
def without_a_leader(ctx):
    """Also checks that the log says in words why the other member is gone."""
    member, other = ctx.static_cluster(size=2)
    other.kill()
    eventually(lambda: probe(member, "/readyz")[0] == 503, 10, "the member is not ready")
    text = probe(member, "/readyz")[1]
    expect("[-]linearizable_read failed: " in text and "[+]serializable_read ok" in text, text)
    for path, status in [
        ("/readyz/linearizable_read", 503),
        ("/readyz?exclude=serializable_read", 503),
        ("/readyz?exclude=linearizable_read", 200),
        ("/readyz/serializable_read", 200),
        ("/livez", 200),
    ]:
        expect_equal(probe(member, path)[0], status, f"the status of {path}")
    eventually(lambda: "Connection refused" in member.output(), 10, "the log says why there is no connection")
    lines = [line for line in member.output().splitlines() if "a peer" in line]
    expect(any("the other side closed the connection" in line for line in lines), f"no cause in {lines}")
    expect(not any(debug in line for line in lines for debug in ("Error(", "::", "code:", "{")), f"debug text in {lines}")


@check("probes-of-a-learner")
def of_a_learner(ctx):
    [member] = ctx.static_cluster(size=1)
    learner = ctx.member("m2", "--name", "m2", *ctx.urls(), "--initial-cluster-state", "existing")
    url = f"http://127.0.0.1:{learner.peer_port}"
    gateway.call(member, "cluster/member/add", {"peerURLs": [url], "isLearner": True})
    learner.argv += ["--initial-cluster", f"m1=http://127.0.0.1:{member.peer_port},m2={url}"]
    ctx.wait_healthy([learner.start()])
    expect("[-]non_learner failed" in probe(learner, "/readyz")[1], "a learner is ready")
    expect_equal(probe(learner, "/readyz?exclude=non_learner"), (200, "ok\n"), "the other checks")
