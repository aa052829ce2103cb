"""Greedy clients of a member with little memory, and transactions that occupy the core."""

import base64
import concurrent.futures
import contextlib
import http.client
import json
import pathlib
import re
import select
import threading
import time

import grpc
from support.benches import TIMEOUT, Keys, fill_v2, greedy, pb
from support.checking import PROCESSOR, check, eventually, expect, expect_equal
from support.cluster import request
from support.frames import END_STREAM, Frames, message
from support.memory import MEMORY, limited, small_member


def expect_within_memory(ctx, member):
    expect(member.alive, "the member was killed")
    peak = int(re.search(r"VmHWM:\s*(\d+)", pathlib.Path(f"/proc/{member.process.pid}/status").read_text())[1]) << 10
    expect(peak < MEMORY, f"the member needed {peak >> 20} MiB")
    ctx.note(f"peak {peak >> 20} MiB")


@check("shares-history-in-bytes", timeout=240, needs=[PROCESSOR])
def history_in_bytes(ctx):
    """Large changes replace a history that is full of small ones."""
    member = small_member(ctx)
    with greedy.connect(member.address) as channel:
        kv = pb.KVStub(channel)
        kv.Put(pb.PutRequest(key=b"k"), TIMEOUT)  # from now on, the history of v3 has its own limit
        fill_v2(member.client_port, 100_000)
        for _ in range(400):
            kv.Put(pb.PutRequest(key=b"k", value=bytes(1_400_000)), TIMEOUT)
    history = float(re.search(r"^quorate_v3_history_bytes (\S+)", request("GET", f"{member.url}/metrics").text, re.MULTILINE)[1])
    expect(MEMORY / 32 < history <= MEMORY / 16, f"the history has {history} bytes")
    expect_within_memory(ctx, member)


@check("shares-snapshot-at-the-quota", timeout=300, needs=[PROCESSOR])
def snapshot_at_the_quota(ctx):
    """A member at the default quota misses a change of all keys, and has no memory for two states."""
    members, keys = ctx.static_cluster(start=False, extra=("--election-timeout", "3000")), Keys(2000, 64 << 10)
    for member in members:
        member.argv[:0] = limited(ctx, member.name)
    ctx.wait_healthy([member.start() for member in members])
    leader = ctx.leader(members)
    behind = next(member for member in members if member is not leader)
    keys.write(leader.address, keys.batches)
    keys.verify(behind.address)
    behind.kill()
    # The leader keeps the log of two checkpoints, and a third one may be under way.
    checkpoints = leader.output().count("wrote a checkpoint")
    while leader.output().count("wrote a checkpoint") < checkpoints + 3:
        keys.write(leader.address, keys.batches // 4)
    with keys.writing([leader.address], 0.5):
        ctx.wait_healthy([behind.start()], timeout=120)
    expect("a snapshot needs the memory of the present keys" in behind.output(), "the member has kept its keys")
    keys.verify(behind.address)
    for member in members:
        expect_within_memory(ctx, member)
    behind.kill()
    ctx.wait_healthy([behind.start()], timeout=120)
    keys.verify(behind.address)


@check("shares-lists-and-puts-wait", timeout=240, needs=[PROCESSOR])
def lists_and_puts_wait(ctx):
    member = small_member(ctx)
    for kind in greedy.LargeLists, greedy.LargePuts:
        with greedy.running(kind, member.address) as client:
            expect_equal(client.round(), [], kind.__doc__)
    expect_within_memory(ctx, member)


@check("shares-many-uploads-wait", timeout=240, needs=[PROCESSOR])
def many_uploads_wait(ctx):
    """The bodies together are much larger than the memory for clients."""
    member, value = small_member(ctx), b"x" * 300_000
    with Frames(member.client_port) as client:
        put = pb.PutRequest(key=b"k", value=value)
        streams = [client.call("Put", put, only=1000) for _ in range(300)]
        client.write(streams, message(put)[1000:], END_STREAM)
        expect_equal(sum(not client.finish(stream) for stream in streams), 0, "the number of refused gRPC puts")
    value *= 3
    gateway = json.dumps({"key": "aw==", "value": base64.b64encode(value).decode()}).encode()
    requests = [("PUT", "/v2/keys/k?noValueOnSuccess=true", b"value=" + value), ("POST", "/v3/kv/put", gateway)] * 50
    all_have_begun = threading.Barrier(len(requests))

    def send(method, path, body):
        with contextlib.closing(begin_upload(member, method, path, body, 20_000)) as connection:
            all_have_begun.wait(TIMEOUT)
            connection.send(body[20_000:])
            return connection.getresponse().status

    with concurrent.futures.ThreadPoolExecutor(len(requests)) as threads:
        expect_equal(set(threads.map(send, *zip(*requests, strict=True))) - {200, 201}, set(), "the errors of HTTP/1.1")
    for method, path, body in requests[:2]:
        with Frames(member.client_port) as client:
            streams = [client.upload(method, path, body, only=20_000) for _ in range(100)]
            client.write(streams, body[20_000:], END_STREAM)
            for stream in streams:
                client.finish(stream)
            expect_equal(len(set(streams) - client.ok), 0, f"the number of refused requests for {path} over HTTP/2")
    expect_within_memory(ctx, member)


def begin_upload(member, method, path, body, count):
    connection = http.client.HTTPConnection(member.address, timeout=TIMEOUT)
    connection.request(method, path, body[:count], {"Content-Length": str(len(body)), "Content-Type": "application/x-www-form-urlencoded"})
    return connection


@contextlib.contextmanager
def trickling(step):
    """Calls `step` five times per second."""
    stop = threading.Event()

    def run():
        while not stop.wait(0.2):
            step()

    with concurrent.futures.ThreadPoolExecutor(1) as threads:
        running = threads.submit(run)
        try:
            yield
        finally:
            stop.set()
        running.result()


@check("shares-slow-uploads")
def slow_uploads(ctx):
    """Slow uploads take all that their address may have. They lose it when another upload waits."""
    member, body = small_member(ctx), b"value=" + b"x" * 1_000_000
    put = pb.PutRequest(key=b"k", value=body)
    with greedy.connect(member.address) as channel:
        kv = pb.KVStub(channel)
        with contextlib.ExitStack() as stack:
            clients = [stack.enter_context(Frames(member.client_port)) for _ in range(24)]
            streams = [client.call("Put", put, only=50_000) for client in clients]
            time.sleep(0.5)
            with trickling(lambda: [client.write([stream], b"x") for client, stream in zip(clients, streams, strict=True)]):
                kv.Put(put, 20)  # the others have 30 seconds
        with contextlib.ExitStack() as stack:
            uploads = [stack.enter_context(contextlib.closing(begin_upload(member, "PUT", "/v2/keys/k", body, 50_000))) for _ in range(25)]
            refused = select.select([upload.sock for upload in uploads], [], [], 20)[0]
            expect_equal({upload.getresponse().status for upload in uploads if upload.sock in refused}, {503}, "the status of slow uploads")
            kv.Put(put, 20)


@check("shares-unread-puts")
def unread_puts(ctx):
    """A put returns its memory although the client does not take the response."""
    member = small_member(ctx)
    with Frames(member.client_port) as client:
        for _ in range(12):
            stream = client.call("Put", pb.PutRequest(key=b"k", value=bytes(1_000_000)))
            client.wait_for_head(stream)
            expect(stream not in client.ended, "a put was refused")


@check("shares-slow-readers", timeout=240)
def slow_readers(ctx):
    """Two addresses keep all memory for responses, and read a byte at a time."""
    member = small_member(ctx)
    with contextlib.ExitStack() as stack:
        channel = stack.enter_context(greedy.connect(member.address))
        kv = pb.KVStub(channel)
        greedy.fill(channel, [b"list/%02d" % number for number in range(33)], bytes(1_000_000), per_txn=1)
        groups = [[b"delete/%d/%d" % (group, number) for number in range(count)] for group, count in enumerate((7, 5, 5, 5, 5))]
        greedy.fill(channel, [key for group in groups for key in group], bytes(1_000_000), per_txn=1)
        greedy.fill(channel, [b"queue/%d" % number for number in range(7)], bytes(1_000_000), per_txn=1)
        readers = []
        for source, count in ("127.0.0.1", 33), ("127.0.0.2", 8):
            client = stack.enter_context(Frames(member.client_port, source))
            readers.append((client, client.call("Range", pb.RangeRequest(**greedy.prefix(b"list/"), limit=count)), count))
            client.wait_for_head(readers[-1][1])
        with trickling(lambda: [client.grant(stream, 1) for client, stream, _ in readers]):
            for _ in range(3):
                expect_equal(len(kv.Range(pb.RangeRequest(**greedy.prefix(b"list/"), limit=3), 20).kvs), 3, "the keys of another client")
            # A delete of a range waits for the memory of its response before it changes anything.
            drained = kv.DeleteRange.future(pb.DeleteRangeRequest(**greedy.prefix(b"queue/"), prev_kv=True), TIMEOUT)
            # These results are too large for the reserve. The memory for clients cannot hold all of them.
            deletes, ended = [], threading.Event()
            for group, names in enumerate(groups):
                keys = greedy.prefix(b"delete/%d/" % group)
                ops = [pb.RequestOp(request_delete_range=pb.DeleteRangeRequest(key=name, prev_kv=True)) for name in names]
                deletes.append(kv.Txn.future(pb.TxnRequest(success=ops), TIMEOUT))
                deletes[-1].add_done_callback(lambda _: ended.set())
                eventually(lambda keys=keys: not kv.Range(pb.RangeRequest(**keys, count_only=True), TIMEOUT).count, 30, "a delete")
                time.sleep(2 if group == 0 else 0)  # the readers make progress after the first one has begun to wait
            expect(ended.wait(30), "any number of results can wait")
            expect_equal(kv.Range(pb.RangeRequest(**greedy.prefix(b"queue/"), count_only=True), TIMEOUT).count, 7, "the keys of the range")
        for client, stream, count in reversed(readers):
            expect(client.finish(stream) > count * 1_000_000, "a slow reader has lost its response")
        expect_equal(len(drained.result().prev_kvs), 7, "the deleted values of the range")
        failed = greedy.errors(deletes)
        expect_equal(set(failed), {"DATA_LOSS: too many responses wait for memory; the request was applied"}, "the errors")
        expect(len(failed) < len(deletes), "no result has waited")


@check("shares-slow-range-stream", timeout=240)
def slow_range_stream(ctx):
    """A stream ends when more keys have changed than the memory for clients holds."""
    member, keys = small_member(ctx), [b"k%d" % number for number in range(40)]
    with greedy.connect(member.address) as channel, grpc.insecure_channel(member.address, [("grpc.http2.bdp_probe", 0)]) as slow:

        def begin():
            parts = slow.unary_stream("/etcdserverpb.KV/RangeStream")(pb.RangeRequest(**greedy.prefix(b"k")).SerializeToString(), TIMEOUT)
            next(parts)
            return parts

        streams = []
        for _ in range(2):
            greedy.fill(channel, keys, bytes(1_000_000), per_txn=1)
            streams.append(begin())
        greedy.fill(channel, keys, b"", per_txn=1)
        eventually(lambda: "aborted listings" in member.log.read_text(), 30, "the abort of a stream")
        older, newer = streams
        expect_equal(len(list(newer)), len(keys) - 1, "the other parts after 40 MB have changed")
        with contextlib.suppress(grpc.RpcError):
            list(older)
        expect_equal(greedy.errors([older]), ["RESOURCE_EXHAUSTED: etcdserver: the client reads the range too slowly"], "the error after 80 MB")


@check("shares-leaked-watches")
def leaked_watches(ctx):
    """Another client from the same address can still do everything."""
    member = small_member(ctx)
    with greedy.running(greedy.LeakedWatches, member.address) as leaker, greedy.connect(member.address) as channel:
        leaker.key *= 1000
        refused = next(filter(None, (leaker.round() for _ in range(10))), [""])
        expect("too many requests" in refused[0], f"the watches have no limit: {refused[0]}")
        watch = pb.WatchStub(channel).Watch(iter([greedy.watch_request(leaker.key)]), TIMEOUT)
        expect_equal(next(watch).cancel_reason, "", "the refusal of another client's watch")
        kv = pb.KVStub(channel)
        kv.Put(pb.PutRequest(key=b"k", value=bytes(50_000)), TIMEOUT)
        kv.Txn(pb.TxnRequest(success=[pb.RequestOp(request_range=pb.RangeRequest(key=b"k"))] * 128), TIMEOUT)
    expect_within_memory(ctx, member)


@check("shares-slow-transactions", needs=[PROCESSOR])
def slow_transactions(ctx):
    """They wait for each other, unless one alone would stop the heartbeats. benches/greedy.py measures the latency."""
    (member,) = ctx.static_cluster(1)
    value = bytes(10_000)
    with greedy.connect(member.address) as channel:
        greedy.fill(channel, [b"/svc/%d/addr" % number for number in range(1000)], value)
        kv, put = pb.KVStub(channel), pb.RequestOp(request_put=pb.PutRequest(key=b"done"))
        compare = pb.Compare(**greedy.prefix(b"/svc/"), result=pb.Compare.EQUAL, target=pb.Compare.VALUE, value=value)
        failed = greedy.errors(kv.Txn.future(pb.TxnRequest(compare=[compare] * count, success=[put]), TIMEOUT) for count in (8, 8, 128, 8))
        expect_equal(failed, ["INVALID_ARGUMENT: etcdserver: too many operations in txn request"], "the errors")
        expect_equal(kv.Range(pb.RangeRequest(key=b"done"), TIMEOUT).kvs[0].version, 3, "the number of puts")
