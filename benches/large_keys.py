"""Writes and verifies many keys with little processor time of the client.

The keys form batches, and each write is a transaction that sets one batch. Write number `n` sets batch `n % batches`,
and stores `n` in the values. So the number of acknowledged writes determines every byte of the state.
"""

import concurrent.futures
import contextlib
import random
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from typing import Any

import grpc  # type: ignore
from greedy_clients import TIMEOUT, connect, pb, prefix  # type: ignore[attr-defined]

KEY_BYTES = 40
QUOTA_BYTES_PER_KEY = 200
BATCH_KEYS_MAX = 128
BATCH_BYTES_MAX = 1 << 20
THREADS = 8
PREFIX = b"/large/"
# Transactions are encoded once. Each use replaces these texts with others of the same length.
BATCH, NUMBER = b"<-batch->!", b"<-number->"


class Keys:
    """At least `count` keys. Half of each value is random, so a backup is about half as large."""

    def __init__(self, count: int, value_bytes: int) -> None:
        per_batch = min(BATCH_KEYS_MAX, BATCH_BYTES_MAX // value_bytes)
        self.batches = -(-count // per_batch)
        self.count = self.batches * per_batch
        self.quota_bytes = self.count * (KEY_BYTES + value_bytes + QUOTA_BYTES_PER_KEY)
        self.written = 0
        noise = random.Random(0)
        pairs = {
            (b"%s%03d/%s" % (PREFIX, slot, BATCH)).ljust(KEY_BYTES, b"k"):
            (NUMBER + noise.randbytes(value_bytes // 2)).ljust(value_bytes, b"v")
            for slot in range(per_batch)
        }
        self.first_key = next(iter(pairs))
        puts = [pb.RequestOp(request_put=pb.PutRequest(key=key, value=value)) for key, value in pairs.items()]
        self.put: bytes = pb.TxnRequest(success=puts).SerializeToString()
        compares = [pb.Compare(key=key, target=pb.Compare.VALUE, value=value) for key, value in pairs.items()]
        self.compare: bytes = pb.TxnRequest(compare=compares).SerializeToString()

    def encoded(self, template: bytes, number: int) -> bytes:
        # An odd factor maps the batches to different, scattered names.
        name = b"%010x" % (number % self.batches * 0x9E3779B97F % (1 << 40))
        return template.replace(BATCH, name).replace(NUMBER, b"%010d" % number)

    def write(self, address: str, writes: int) -> None:
        """Sends the next writes as fast as possible. They must not exceed the number of batches."""
        with transactions(address) as send:
            in_parallel(lambda number: persist([send], self.encoded(self.put, number)), range(self.written, self.written + writes))
        self.written += writes

    @contextlib.contextmanager
    def writing(self, addresses: Sequence[str], per_second: float) -> Iterator[None]:
        """Sends one write after the other during the block. The last one is acknowledged at its end."""
        stop = threading.Event()

        def run(senders: list[Callable[[bytes], bytes]]) -> None:
            while not stop.wait(1 / per_second):
                persist(senders, self.encoded(self.put, self.written), failed)
                self.written += 1

        failed = threading.Event()
        with contextlib.ExitStack() as stack:
            senders = [stack.enter_context(transactions(address)) for address in addresses]
            running = stack.enter_context(concurrent.futures.ThreadPoolExecutor(1)).submit(run, senders)
            try:
                yield
            except BaseException:
                failed.set()
                raise
            finally:
                stop.set()
            running.result()

    def verify(self, address: str, since: int = 0) -> None:
        """Fails unless the member has exactly the values of the writes from number `since` on, and no other keys."""
        def check(number: int) -> None:
            if not pb.TxnResponse.FromString(persist([send], self.encoded(self.compare, number))).succeeded:
                raise AssertionError(f"{address} has lost write {number}")

        with transactions(address) as send:
            in_parallel(check, range(max(since, self.written - self.batches), self.written))
        count = read(address, **prefix(PREFIX), count_only=True).count
        if count != self.count // self.batches * min(self.written, self.batches):
            raise AssertionError(f"{address} has {count} keys")

    def rewind(self, address: str, acknowledged: int) -> None:
        """Continues with a restored member, which must have at least this many writes, and may have later ones."""
        self.written = acknowledged
        while int(read(address, key=self.encoded(self.first_key, self.written)).kvs[0].value[: len(NUMBER)]) >= self.written:
            self.written += 1


@contextlib.contextmanager
def transactions(address: str) -> Iterator[Callable[[bytes], bytes]]:
    """Returns a function that sends an encoded transaction, and returns the encoded response."""
    with connect(address) as channel:
        call = channel.unary_unary("/etcdserverpb.KV/Txn")
        yield lambda request: call(request, TIMEOUT)


def read(address: str, **fields: Any) -> Any:
    with connect(address) as channel:
        return pb.KVStub(channel).Range(pb.RangeRequest(**fields), TIMEOUT)


def persist(senders: Sequence[Callable[[bytes], bytes]], request: bytes, failed: threading.Event | None = None) -> bytes:
    """Sends a request until a member answers it. Gives up when `failed` is set, and without that after `TIMEOUT`."""
    deadline, attempts = time.monotonic() + TIMEOUT, 0
    while True:
        try:
            return senders[attempts % len(senders)](request)
        except grpc.RpcError as error:
            if error.code() != grpc.StatusCode.UNAVAILABLE or (failed.is_set() if failed else time.monotonic() > deadline):
                raise
        attempts += 1
        if attempts % len(senders) == 0:
            time.sleep(0.2)


def in_parallel(work: Callable[[int], object], numbers: range) -> None:
    """Ends early after a failure or a signal."""
    stop = threading.Event()

    def run(first: int) -> None:
        for number in numbers[first::THREADS]:
            if not stop.is_set():
                work(number)

    with concurrent.futures.ThreadPoolExecutor(THREADS) as threads:
        try:
            for running in concurrent.futures.as_completed(threads.submit(run, first) for first in range(THREADS)):
                running.result()
        finally:
            stop.set()
