"""Clients of the v3 API that take as much as they can. Each function sends one round of requests, and returns the errors."""

import contextlib
import queue
import time
from collections.abc import Iterable, Iterator
from typing import Any

import grpc  # type: ignore
from etcd3 import etcdrpc as pb  # type: ignore

TIMEOUT = 120


def connect(address: str) -> Any:
    """Opens a connection that no other channel shares."""
    options = {"grpc.use_local_subchannel_pool": 1, "grpc.max_receive_message_length": -1, "grpc.enable_http_proxy": 0}
    return grpc.insecure_channel(address, list(options.items()))


def prefix(key: bytes) -> dict[str, bytes]:
    return {"key": key, "range_end": key[:-1] + bytes([key[-1] + 1])}


def errors(calls: Iterable[Any]) -> list[str]:
    """Starts all calls, and waits for them."""
    return [f"{call.code().name}: {call.details()}" for call in list(calls) if call.exception()]


def fill(channel: Any, keys: list[bytes], value: bytes, per_txn: int = 128) -> None:
    puts = [pb.RequestOp(request_put=pb.PutRequest(key=key, value=value)) for key in keys]
    txns = [pb.TxnRequest(success=puts[at : at + per_txn]) for at in range(0, len(puts), per_txn)]
    for at in range(0, len(txns), 16):
        if failed := errors(pb.KVStub(channel).Txn.future(txn, TIMEOUT) for txn in txns[at : at + 16]):
            raise OSError(failed[0])


def watch_request(key: bytes) -> Any:
    return pb.WatchRequest(create_request=pb.WatchCreateRequest(key=key))


class Greedy:
    """One connection. The constructor creates the keys that the rounds need."""

    def __init__(self, address: str) -> None:
        self.channel = connect(address)
        self.kv = pb.KVStub(self.channel)

    def round(self) -> list[str]:
        raise NotImplementedError


class OldReads(Greedy):
    """Three transactions with 4,096 reads at a revision before 100,000 other changes. It cancels them after half a second."""

    def __init__(self, address: str) -> None:
        super().__init__(address)
        revision = self.kv.Put(pb.PutRequest(key=b"old/key", value=b"v"), TIMEOUT).header.revision
        fill(self.channel, [b"other/%d" % (number % 12_800) for number in range(100_000)], b"v")
        read = pb.RequestOp(request_range=pb.RangeRequest(**prefix(b"old/"), revision=revision))
        self.txn = pb.TxnRequest(success=[pb.RequestOp(request_txn=pb.TxnRequest(success=[read] * 64))] * 64)

    def round(self) -> list[str]:
        failed = errors(self.kv.Txn.future(self.txn, 0.5) for _ in range(3))
        return [error for error in failed if not error.startswith("DEADLINE_EXCEEDED")]


class LargeLists(Greedy):
    """Six lists of 24 MB at once, on a connection with a watch."""

    def __init__(self, address: str) -> None:
        super().__init__(address)
        fill(self.channel, [b"list/%d" % number for number in range(240)], bytes(100_000), per_txn=4)
        self.watch = pb.WatchStub(self.channel).Watch(iter([watch_request(b"watched")]))
        next(self.watch)

    def round(self) -> list[str]:
        undecoded = self.channel.unary_unary("/etcdserverpb.KV/Range")
        request = pb.RangeRequest(**prefix(b"list/")).SerializeToString()
        failed = errors(undecoded.future(request, TIMEOUT) for _ in range(6))
        return failed + ([] if self.watch.is_active() else ["the watch has ended"])


class LeakedWatches(Greedy):
    """Adds 1,000 watches to one stream, and cancels none."""

    def __init__(self, address: str) -> None:
        super().__init__(address)
        self.requests: queue.SimpleQueue[Any] = queue.SimpleQueue()
        self.responses = pb.WatchStub(self.channel).Watch(iter(self.requests.get, None))
        self.key = b"leaked"

    def round(self) -> list[str]:
        for _ in range(1000):
            self.requests.put(watch_request(self.key))
        responses = [next(self.responses) for _ in range(1000)]
        return [response.cancel_reason for response in responses if response.canceled]


class SlowTxns(Greedy):
    """Four transactions at once, each with a put and 64 comparisons of 15,000 keys."""

    def __init__(self, address: str) -> None:
        super().__init__(address)
        fill(self.channel, [b"/svc/%d/addr" % number for number in range(15_000)], b"v")
        compare = pb.Compare(**prefix(b"/svc/"), result=pb.Compare.GREATER, target=pb.Compare.VERSION, version=0)
        self.txn = pb.TxnRequest(compare=[compare] * 64, success=[pb.RequestOp(request_put=pb.PutRequest(key=b"done"))])

    def round(self) -> list[str]:
        return errors(self.kv.Txn.future(self.txn, TIMEOUT) for _ in range(4))


class DeepDeletes(Greedy):
    """Creates 5,000 keys of 100 levels, and deletes them."""

    def round(self) -> list[str]:
        fill(self.channel, [b"/deep/%d" % number + b"/d" * 98 for number in range(5000)], b"v")
        return errors([self.kv.DeleteRange.future(pb.DeleteRangeRequest(**prefix(b"/deep/")), TIMEOUT)])


class LargePuts(Greedy):
    """200 puts of 1 MB at once, on 50 connections."""

    def __init__(self, address: str) -> None:
        super().__init__(address)
        self.stubs = [pb.KVStub(connect(address)) for _ in range(50)]

    def round(self) -> list[str]:
        put = pb.PutRequest(key=b"large", value=bytes(1_000_000))
        return errors(stub.Put.future(put, TIMEOUT) for stub in self.stubs * 4)


class CancelledCalls(Greedy):
    """Starts 3,000 reads and cancels them."""

    def round(self) -> list[str]:
        for call in [self.kv.Range.future(pb.RangeRequest(key=b"k"), TIMEOUT) for _ in range(3000)]:
            call.cancel()
        return errors([self.kv.Range.future(pb.RangeRequest(key=b"k"), TIMEOUT)])


class UnreadStreams(Greedy):
    """Five watch streams that send requests and read no response. The rounds are reads on the same connection."""

    def __init__(self, address: str) -> None:
        super().__init__(address)
        self.streams = [pb.WatchStub(self.channel).Watch(self.refused_watches()) for _ in range(5)]

    @staticmethod
    def refused_watches() -> Iterator[Any]:
        for _ in range(200_000):
            yield pb.WatchRequest(create_request=pb.WatchCreateRequest(key=b"z" * 100, range_end=b"a"))

    def round(self) -> list[str]:
        time.sleep(0.1)
        return errors([self.kv.Range.future(pb.RangeRequest(key=b"k"), 5)])


@contextlib.contextmanager
def running(kind: type[Greedy], address: str) -> Iterator[Greedy]:
    client = kind(address)
    with client.channel:
        yield client


CLIENTS: dict[str, type[Greedy]] = {
    "old-reads": OldReads,
    "large-lists": LargeLists,
    "leaked-watches": LeakedWatches,
    "slow-txns": SlowTxns,
    "deep-deletes": DeepDeletes,
    "large-puts": LargePuts,
    "cancelled-calls": CancelledCalls,
    "unread-streams": UnreadStreams,
}
