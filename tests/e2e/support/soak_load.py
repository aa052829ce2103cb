"""The clients of `long/soak.py`. Each is a thread that counts its errors."""

import collections
import contextlib
import http.client
import itertools
import json
import random
import sys
import threading
import time
import urllib.parse

import grpc
from etcd3 import etcdrpc as rpc

from support.cluster import request

# A client opens a new connection after this number of requests or events.
PER_CONNECTION = 100
TIMEOUT = 10
FORM = {"Content-Type": "application/x-www-form-urlencoded"}
SERVICES = {"key": b"/services/", "range_end": b"/services0"}


def open_channel(member):
    """Opens a gRPC connection that no other client shares."""
    options = [("grpc.use_local_subchannel_pool", 1), ("grpc.enable_http_proxy", 0)]
    return grpc.insecure_channel(f"{member.host}:{member.client_port}", options)


def compact(member, revision):
    """Compacts the history before a revision, unless it is 0. Returns the present revision."""
    with open_channel(member) as channel:
        if revision:
            rpc.KVStub(channel).Compact(rpc.CompactionRequest(revision=revision), TIMEOUT)
        return rpc.KVStub(channel).Range(rpc.RangeRequest(key=b"/"), TIMEOUT).header.revision


class Load(threading.Thread):
    def __init__(self, stopped):
        super().__init__(daemon=True)
        self.stopped, self.errors = stopped, 0

    def fail(self, error):
        if not self.stopped.is_set():
            self.errors += 1
            print(f"soak: {type(self).__name__}: {error}", file=sys.stderr, flush=True)


class Client(Load):
    """Sends requests at a fixed rate to one member after the other, and measures them."""

    def __init__(self, number, members, rate, stopped):
        super().__init__(stopped)
        self.number, self.members, self.interval = number, members, 1 / rate
        self.random = random.Random(number)
        self.times = collections.defaultdict(list)
        self.sent = 0

    def run(self):
        due = time.monotonic()
        for member in itertools.cycle(self.members):
            with contextlib.closing(self.connect(member)) as connection:
                for _ in range(PER_CONNECTION):
                    self.sent += 1
                    started = time.monotonic()
                    try:
                        kind = self.send(connection, self.random.random(), self.random.randrange(1000))
                    except (OSError, http.client.HTTPException, grpc.RpcError) as error:
                        self.fail(error)
                        self.stopped.wait(self.interval)
                        break
                    self.times[kind].append(time.monotonic() - started)
                    due = max(due + self.interval, time.monotonic() - 1)
                    if self.stopped.wait(max(0, due - time.monotonic())):
                        break
            if self.stopped.is_set():
                return

    def text(self):
        return "x" * self.random.randrange(10, 2000)

    def take(self, kind):
        """Returns the durations since the last call."""
        return self.times.pop(kind, [])


class V2Client(Client):
    def connect(self, member):
        return http.client.HTTPConnection(member.host, member.client_port, timeout=TIMEOUT)

    def send(self, connection, pick, key):
        method, path, form = self.choose(pick, key)
        connection.request(method, f"/v2/keys{path}", urllib.parse.urlencode(form) if form else None, FORM)
        answer = connection.getresponse()
        body = answer.read()
        if answer.status >= 300 and not (answer.status == 404 and method in ("GET", "DELETE")):
            self.fail(body)
        return "v2 read" if method == "GET" else "v2 write"

    def choose(self, pick, key):
        if pick < 0.25:
            return "PUT", f"/services/web/{self.number}-{key % 50}", {"value": f"10.0.0.{key % 250}:80", "ttl": 30}
        if pick < 0.45:
            return "PUT", f"/config/{key}", {"value": self.text()}
        if pick < 0.55:
            return "PUT", f"/sessions/{self.number}-{self.sent}", {"value": "short", "ttl": 5}
        if pick < 0.60:
            return "POST", f"/queue/{self.number}", {"value": "job", "ttl": 20}
        if pick < 0.65:
            return "DELETE", f"/config/{key}", None
        if pick < 0.70:
            return "GET", "/services?recursive=true&sorted=true", None
        return "GET", f"/config/{key}?quorum=true", None


class V3Client(Client):
    """Every second connection has only small calls for keys, because another thread of the member serves those."""

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.revisions, self.only_keys = {}, False

    def connect(self, member):
        self.only_keys = not self.only_keys
        return open_channel(member)

    def send(self, channel, pick, key):
        kv, config = rpc.KVStub(channel), f"/config/{key}".encode()
        if pick < 0.20:
            kv.Put(rpc.PutRequest(key=config, value=self.text().encode()), TIMEOUT)
        elif pick < 0.45:
            self.swap(kv, f"/objects/{self.number}-{key}".encode())
        elif pick < 0.50:
            kv.DeleteRange(rpc.DeleteRangeRequest(key=config), TIMEOUT)
        elif pick < 0.65 and not self.only_keys:
            lease = rpc.LeaseStub(channel).LeaseGrant(rpc.LeaseGrantRequest(TTL=5), TIMEOUT).ID
            kv.Put(rpc.PutRequest(key=f"/services/job/{self.number}-{self.sent}".encode(), value=b"short", lease=lease), TIMEOUT)
        else:
            keys = {**SERVICES, "limit": 50} if pick > 0.95 else {"key": config}
            kv.Range(rpc.RangeRequest(**keys), TIMEOUT)
            return "v3 read"
        return "v3 write"

    def swap(self, kv, key):
        """Only this client writes the key, so the comparison must succeed."""
        compare = rpc.Compare(key=key, target=rpc.Compare.MOD, mod_revision=self.revisions.get(key, 0))
        put = rpc.RequestOp(request_put=rpc.PutRequest(key=key, value=self.text().encode()))
        response = kv.Txn(rpc.TxnRequest(compare=[compare], success=[put]), TIMEOUT)
        if response.succeeded:
            self.revisions[key] = response.header.revision
        else:
            self.fail(f"{key} does not have the revision of its last write")


class Watcher(Load):
    def __init__(self, member, stopped):
        super().__init__(stopped)
        self.member, self.events = member, 0


class V2Watcher(Watcher):
    """Waits for events, one request for each."""

    def run(self):
        index = 0
        while not self.stopped.is_set():
            try:
                answer = request("GET", self.member.key("/services", wait="true", recursive="true", waitIndex=index), timeout=30)
                if answer.status != 200:
                    raise ValueError(f"status {answer.status}: {answer.text.strip()}")
                index = json.loads(answer.text)["node"]["modifiedIndex"] + 1
                self.events += 1
            except (OSError, ValueError, KeyError) as error:
                self.fail(repr(error))
                index = 0
                self.stopped.wait(1)


class ImpatientWatcher(Watcher):
    """Abandons five v2 watches per second. Their key does not change, so each must still be waiting."""

    def run(self):
        while not self.stopped.is_set():
            try:
                answer = request("GET", self.member.key("/never", wait="true"), timeout=0.2)
                self.fail(f"status {answer.status}: {answer.text.strip()}")
            except OSError as error:
                if isinstance(getattr(error, "reason", error), TimeoutError):
                    continue
                self.fail(repr(error))
            self.stopped.wait(1)


class V3Watcher(Watcher):
    """Abandons its stream again and again, and continues after the last revision. The versions of the keys show a lost event."""

    def run(self):
        revision, versions = 0, {}
        while not self.stopped.is_set():
            watches = ({**SERVICES, "start_revision": revision + 1}, {"key": b"/never"})
            requests = (rpc.WatchRequest(create_request=rpc.WatchCreateRequest(**watch)) for watch in watches)
            try:
                with open_channel(self.member) as channel:
                    for response in itertools.islice(rpc.WatchStub(channel).Watch(requests, 60), PER_CONNECTION):
                        if response.canceled:
                            self.fail(f"the watch ended: {response}")
                            return
                        for event in response.events:
                            self.check(event.kv, versions)
                            revision = event.kv.mod_revision
            except grpc.RpcError as error:
                self.fail(error)
                self.stopped.wait(1)

    def check(self, pair, versions):
        """The version of a deleted key is 0."""
        self.events += 1
        before = versions.pop(pair.key, 0)
        if pair.version:
            versions[pair.key] = pair.version
        if not (pair.version == before + 1 if pair.version else before):
            self.fail(f"{pair.key} has version {pair.version} after {before}")


class LeaseHolder(Load):
    """Keeps one lease alive on one stream, for the whole run."""

    TTL = 10

    def __init__(self, member, stopped):
        super().__init__(stopped)
        self.member = member

    def renewals(self, lease):
        while not self.stopped.wait(self.TTL / 5):
            yield rpc.LeaseKeepAliveRequest(ID=lease)

    def run(self):
        try:
            with open_channel(self.member) as channel:
                leases = rpc.LeaseStub(channel)
                lease = leases.LeaseGrant(rpc.LeaseGrantRequest(TTL=self.TTL), TIMEOUT).ID
                for response in leases.LeaseKeepAlive(self.renewals(lease)):
                    if response.TTL != self.TTL:
                        self.fail(f"the lease has a TTL of {response.TTL}")
        except grpc.RpcError as error:
            self.fail(error)
