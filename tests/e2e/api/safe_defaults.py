"""Default settings give no outdated answer, apply no write twice, and show no secret."""

import gzip
import json
import os
import signal
import threading
import time

import etcd
import grpc
from support import programs
from support.benches import TIMEOUT, greedy, pb
from support.checking import FLEET, check, eventually, expect, expect_equal
from support.cluster import ROOT, credentials, request
from support.fleet import wait_for
from support.memory import small_member
from support.operating import Archiver, Client, endpoints, prefix_range, quorate, start_restored


def cut_off(ctx, member):
    ctx.fleet.drop_from_others(member, "blocked", "")


def value_at(ctx, member, key):
    answer = ctx.get(member, key)
    return answer.status == 200 and answer.node["value"]


@check("defaults-reads-are-current", modes=FLEET)
def reads_are_current(ctx):
    """A member that is cut off answers only those who ask for its own data."""
    members = ctx.static_cluster()
    leader = ctx.leader(members)
    lost = next(member for member in members if member is not leader)
    ctx.put(leader, "/primary", "old")
    ctx.put(leader, "/services/web/1", "10.0.0.7:80")
    wait_for(lambda: value_at(ctx, lost, "/services/web/1"), "the keys on the member")
    cut_off(ctx, lost)
    ctx.put(leader, "/primary", "new")
    ctx.put(leader, "/later", "v")

    for path in ("/primary", "/later", "/?recursive=true"):
        answer = ctx.http("GET", f"{lost.url}/v2/keys{path}")
        expect(answer.status == 500 and "quorum=false" in answer.json["cause"], f"{path}: {answer.status} {answer.text}")
    for command in ("get /primary", "ls /", "tree /"):
        code, output = ctx.shell(lost.prefix, f"quorate v2 {command}")
        expect(code and "--quorum=false" in output and "old" not in output.split(), f"{command}: {code} {output!r}")
    try:
        found = etcd.Client(lost.host, lost.client_port).read("/primary").value
    except etcd.EtcdException as error:
        found = str(error)
    expect("quorum=false" in found, f"python-etcd reads {found!r}")
    code, output = ctx.shell(lost.prefix, "quorate ctl --command-timeout 2s snapshot save lost.db")
    expect(code and not (ctx.dir / "lost.db").exists(), f"a snapshot without the last writes: {output}")

    expect_equal(ctx.succeed(lost.prefix, "quorate v2 get --quorum=false /primary"), "old\n", "the member's own value")
    expect("10.0.0.7:80" in ctx.shell(lost.prefix, "quorate services")[1], "services does not work through the outage")
    ctx.fleet.unblock(lost)
    wait_for(lambda: ctx.http("GET", lost.key("/primary")).json.get("node", {}).get("value") == "new", "the new value")


@check("defaults-reads-wait-through-an-election")
def reads_wait(ctx):
    members = ctx.static_cluster(5)
    ctx.put(members[0], "/k", "v")
    for lose in (lambda leader: leader.kill(), lambda leader: leader.pause()):
        leader = ctx.leader(members)
        members.remove(leader)
        lose(leader)
        answers = []
        readers = [threading.Thread(target=lambda m=m, a=answers: a.append(request("GET", m.key("/k")))) for m in members]
        for reader in readers:
            reader.start()
        for reader in readers:
            reader.join()
        expect_equal([answer.status for answer in answers], [200] * len(members), f"the reads ({[a.text for a in answers]})")


@check("defaults-a-write-is-applied-once", modes=FLEET)
def applied_once(ctx):
    """A member that is cut off or frozen keeps no copy of a write that another one has confirmed."""
    members = ctx.static_cluster()
    faults = (
        (lambda member: ctx.fleet.block(member, 7001), ctx.fleet.unblock),
        (lambda member: cut_off(ctx, member), ctx.fleet.unblock),
        (lambda member: member.pause(), lambda member: member.resume()),
    )
    for number, (begin, end) in enumerate(faults):
        key, leader = f"/once/{number}", ctx.leader(members)
        faulty = next(member for member in members if member is not leader)
        begin(faulty)
        quorate(ctx, "v2", "--no-sync", *endpoints([faulty, leader]), "set", key, "first")
        ctx.put(leader, key, "second")
        end(faulty)
        # The member passes its writes on in their order, so this one follows any copy.
        wait_for(lambda m=faulty: ctx.http("PUT", m.key("/flush"), {"value": "v"}).status < 300, "a write through the member")
        expect_equal(value_at(ctx, leader, key), "second", key)


@check("defaults-the-heartbeat-loop-moves-on", modes=FLEET)
def heartbeat_loop(ctx):
    """The loop of the README, with several endpoints, keeps its key while one member after another fails."""
    members = ctx.static_cluster()
    command = f"{ctx.programs['etcdctl']} {' '.join(endpoints(members))} set /services/web/1 10.0.0.7:80 --ttl 10"
    loop = programs.start(ctx, "loop", "sh", "-c", f"while :; do {command}; sleep 1; done")
    ctx.cleanups.append(lambda: os.killpg(loop.process.pid, signal.SIGKILL) if loop.alive else None)
    wait_for(lambda: value_at(ctx, members[2], "/services/web/1"), "the key")
    first = ctx.get(members[2], "/services/web/1").node["modifiedIndex"]
    members[0].pause()
    time.sleep(12)
    members[0].resume()
    ctx.wait_healthy(members)
    cut_off(ctx, members[0])
    time.sleep(12)

    last, actions = ctx.get(members[2], "/services/web/1").node["modifiedIndex"], set()
    while first < last:
        event = ctx.http("GET", members[2].key("/services/web/1", wait="true", waitIndex=first + 1)).json
        first = event["node"]["modifiedIndex"]
        actions.add(event["action"])
    expect_equal(actions, {"set"}, "the events of the key")


@check("defaults-a-refused-delete-keeps-its-keys")
def refused_delete(ctx):
    """The response would exceed the limit of a small member."""
    member, jobs = small_member(ctx), greedy.prefix(b"/jobs/")
    with greedy.connect(member.address) as channel:
        kv = pb.KVStub(channel)
        greedy.fill(channel, [b"/jobs/%04d" % number for number in range(8000)], bytes(5000))
        get, delete = pb.RequestOp(request_range=pb.RangeRequest(**jobs)), pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(**jobs))
        take = pb.TxnRequest(success=[get, delete])
        for request_of_kind in (take, pb.TxnRequest(success=[pb.RequestOp(request_txn=take)])):
            expect_equal(kv.Txn.future(request_of_kind, TIMEOUT).code(), grpc.StatusCode.RESOURCE_EXHAUSTED, "the code of a transaction")
        quorate(ctx, "ctl", *endpoints([member]), "del", "--prefix", "--prev-kv", "/jobs/", code=1, says="ask for fewer keys")
        expect_equal(Client(member).count("/jobs/"), 8000, "the keys after the refusals")

        halves = [pb.DeleteRangeRequest(key=first, range_end=end, prev_kv=True) for first, end in ((b"/jobs/", b"/jobs/4"), (b"/jobs/4", b"/jobs0"))]
        expect_equal([len(kv.DeleteRange(half, TIMEOUT).prev_kvs) for half in halves], [4000, 4000], "the values in two parts")


def files_with(directory, text):
    def content(path):
        data = path.read_bytes()
        return gzip.decompress(data) if data.startswith(b"\x1f\x8b") else data

    return [path.name for path in directory.rglob("*") if path.is_file() and text.encode() in content(path)]


@check("defaults-downloads-have-no-tokens")
def no_tokens(ctx):
    """Backups, snapshots and archives of a discovery service have its tokens only if they need a login."""
    service, public = ctx.discovery_service(), ctx.dir / "public"
    public.mkdir()
    client, at = Client(service), endpoints([service])

    def register(token, number, headers=None):
        form = {"value": f"n{number}=http://10.0.0.{number}:7001", "prevExist": "false"}
        answer = request("PUT", f"{service.url}/{token}/{number}", form, headers=headers)
        expect_equal(answer.status, 201, f"the status of a registration ({answer.text})")

    tokens = [ctx.new_token(service).rsplit("/", 1)[1]]
    client.set("/kept", "before")
    archiver = Archiver(ctx, [service], name="public/archive").catch_up()
    tokens.append(ctx.new_token(service).rsplit("/", 1)[1])
    for token in tokens:
        register(token, 1)
    client.set("/kept", "after")
    archiver.catch_up()
    quorate(ctx, "backup", *at, "--out", public / "backup.gz", says="the backup lacks the discovery tokens")
    programs.etcdctl(ctx, [service], "snapshot", "save", public / "snapshot.db")
    expect(len(files_with(public, "/kept")) >= 4, f"the search does not read all files: {files_with(public, '/kept')}")
    expect_equal([files_with(public, token) for token in tokens], [[], []], "the files with the tokens")
    for source, *point in (["backup.gz"], ["snapshot.db"], ["archive", "--until", "latest"]):
        expect_equal(value_at(ctx, start_restored(ctx, public / source, *point), "/kept"), "after", f"a key from {source}")

    # The archive continues across a change of authentication, although its base has no tokens.
    archiver.process.stop()
    root = client.enable_users()
    register(tokens[0], 2, credentials(ROOT))
    root.set("/kept", "with users")
    Archiver(ctx, [service], "--user", ROOT, name="public/archive").catch_up()
    quorate(ctx, "backup", *at, "--user", ROOT, "--out", ctx.dir / "private.gz")
    for source, *point in ([public / "archive", "--until", "latest"], [ctx.dir / "private.gz"]):
        restored = Client(start_restored(ctx, source, *point), ROOT)
        expect_equal(restored.v2("GET", "/kept")["value"], "with users", f"a key from {source.name}")
    found = [len(restored.v2("GET", f"/_etcd/registry/{token}")["nodes"]) for token in tokens]
    expect_equal(found, [2, 1], "the registrations in a backup with a login")


@check("defaults-no-v3-role-is-public")
def guest_role(ctx):
    (member,) = ctx.static_cluster(1)
    client = Client(member)
    client.set("/private/k", "v")
    client.v3("auth/role/add", name="guest")
    refused = client.try_v3("auth/role/grant", name="guest", perm={"permType": "READ"} | prefix_range("/private/"))
    expect(refused.status == 400 and "use another name" in refused.text, f"a grant to guest: {refused.status} {refused.text}")
    client.enable_users()
    expect_equal(client.try_v2("GET", "/private/k").status, 401, "a read without a login")

    body = json.dumps({"role": "guest", "grant": {"kv": {"read": ["/private/*"]}}}).encode()
    request("PUT", f"{member.url}/v2/auth/roles/guest", body=body, headers=credentials(ROOT))
    eventually(lambda: client.try_v2("GET", "/private/k").status == 200, 10, "the v2 API makes keys public")
