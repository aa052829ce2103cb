"""Times each call of the v3 API, through gRPC or through the JSON gateway."""

import contextlib
import json
from collections.abc import Callable, Generator, Iterable
from pathlib import Path
from typing import Any

import grpc  # type: ignore
from dataset import LARGE_LEASE, LARGE_ROLE, Connection, encoded, fill_v3, key, prefix, value
from google.protobuf import descriptor_pb2, descriptor_pool, json_format, message_factory  # type: ignore
from members import Member
from stopwatch import Run

DESCRIPTORS = Path(__file__).resolve().parents[1] / "proto/generated/v3.binpb"
# How often a short call is made.
MANY = range(128)
FEW = range(5)
# The gateway's paths below /v3/.
PATHS = {
    "Range": "kv/range", "Put": "kv/put", "DeleteRange": "kv/deleterange", "Txn": "kv/txn", "Compact": "kv/compaction", "Watch": "watch",
    "LeaseGrant": "lease/grant", "LeaseKeepAlive": "lease/keepalive", "LeaseRevoke": "lease/revoke", "LeaseLeases": "lease/leases",
    "LeaseTimeToLive": "lease/timetolive", "Lock": "lock/lock", "Unlock": "lock/unlock", "MoveLeader": "maintenance/transfer-leadership",
    "Authenticate": "auth/authenticate", "UserChangePassword": "auth/user/changepw", "UserGrantRole": "auth/user/grant",
    "UserRevokeRole": "auth/user/revoke", "RoleGrantPermission": "auth/role/grant", "RoleRevokePermission": "auth/role/revoke",
    **{name: f"election/{name.lower()}" for name in ("Campaign", "Proclaim", "Leader", "Observe", "Resign")},
    **{name: f"maintenance/{name.lower()}" for name in ("Alarm", "Status", "Defragment", "Hash", "HashKV", "Snapshot", "Downgrade")},
    **{f"Member{verb}": f"cluster/member/{verb.lower()}" for verb in ("Add", "Remove", "Update", "List", "Promote")},
    **{f"Auth{verb}": f"auth/{verb.lower()}" for verb in ("Enable", "Disable", "Status")},
    **{noun + verb: f"auth/{noun}/{verb}".lower() for noun in ("User", "Role") for verb in ("Add", "Get", "List", "Delete")},
}

# A message in the JSON form of the gateway.
type Message = dict[str, Any]


class Gateway:
    name = "gateway"

    def __init__(self, member: Member) -> None:
        self.connection = Connection(member)

    def encode(self, method: str, request: Message) -> Any:
        return request

    def decode(self, method: str, response: bytes) -> Any:
        return json.loads(response)

    def send(self, method: str, request: Any, token: str) -> Generator[bytes]:
        response = self.connection.begin("POST", f"/v3/{PATHS[method]}", request, **({"Authorization": token} if token else {}))
        try:
            yield from iter(response.readline, b"")
        finally:
            if not response.isclosed():
                self.connection.close()


class Grpc:
    name = "gRPC"

    def __init__(self, member: Member) -> None:
        options = {"grpc.max_receive_message_length": -1, "grpc.enable_http_proxy": 0, "grpc.use_local_subchannel_pool": 1}
        self.channel = grpc.insecure_channel(f"127.0.0.1:{member.port}", list(options.items()))
        self.factory = message_factory.MessageFactory(descriptor_pool.DescriptorPool())
        self.methods: dict[str, Any] = {}
        for file in descriptor_pb2.FileDescriptorSet.FromString(DESCRIPTORS.read_bytes()).file:
            self.factory.pool.Add(file)
            for service in self.factory.pool.FindFileByName(file.name).services_by_name.values():
                self.methods |= service.methods_by_name

    def encode(self, method: str, request: Message) -> Any:
        return json_format.ParseDict(request, self.factory.GetPrototype(self.methods[method].input_type)()).SerializeToString()

    def decode(self, method: str, response: bytes) -> Any:
        message = self.factory.GetPrototype(self.methods[method].output_type).FromString(response)
        return json_format.MessageToDict(message, preserving_proto_field_name=True)

    def send(self, method: str, request: Any, token: str) -> Generator[bytes]:
        path = f"/{self.methods[method].containing_service.full_name}/{method}"
        call = self.channel.unary_stream(path)(request, timeout=120, metadata=[("token", token)] if token else [])
        try:
            yield from call
        finally:
            call.cancel()


class Caller:
    """Times one call after the other. Encoding and decoding are not timed."""

    def __init__(self, run: Run, transport: Gateway | Grpc) -> None:
        self.run, self.transport, self.token = run, transport, ""

    def ask(self, method: str, request: Message) -> Any:
        """Makes a call that is not timed."""
        [response] = self.transport.send(method, self.transport.encode(method, request), self.token)
        return self.transport.decode(method, response)

    def __call__(self, name: str, requests: Iterable[Message], until: Callable[[bytes], bool] = lambda _: False) -> Callable[[], list[Any]]:
        """`name` begins with the method. A stream ends when `until` accepts a message. The result decodes the last message of each call."""
        method = name.partition(",")[0]
        bodies, responses = [self.transport.encode(method, request) for request in requests], []
        with self.run.timed(self.transport.name, name, len(bodies)):
            for body in bodies:
                with contextlib.closing(self.transport.send(method, body, self.token)) as stream:
                    for response in stream:
                        if response.startswith(b'{"error"'):
                            raise OSError(f"{name}: {response!r}")
                        if until(response):
                            break
                    responses.append(response)
        return lambda: [self.transport.decode(method, response) for response in responses]


def keys(call: Caller, revision: int) -> None:
    app, names = prefix("/app/"), [{"key": encoded(f"/new/{number}")} for number in MANY]
    call("Put", (name | {"value": encoded(value())} for name in names))
    call("Put, 1 MB", ({"key": encoded("/large"), "value": encoded(value() * 10_000)} for _ in FEW))
    call("Range", names)
    call("Range, all keys", [app])
    call("Range, a page of 500", (app | {"limit": 500} for _ in FEW))
    call("Range, count only", (app | {"count_only": True} for _ in FEW))
    call("Range, sorted by value", [app | {"limit": 10, "sort_target": "VALUE", "sort_order": "ASCEND"}])
    call("Range, an old revision", [app | {"revision": revision // 2}])
    if isinstance(call.transport, Grpc):
        call("RangeStream, all keys", [app])
    call("Txn, compare and put", ({"compare": [name | {"version": 1}], "success": [{"request_put": name}]} for name in names))
    call("Txn, 128 puts", ({"success": [{"request_put": name} for name in names]} for _ in FEW))
    call("DeleteRange", names)
    last = b"/app/last" if isinstance(call.transport, Grpc) else encoded("/app/last").encode()
    call("Watch, the whole history", [{"create_request": app | {"start_revision": 1}}], until=lambda response: last in response)
    call("Watch, until it is created", ({"create_request": name} for name in names[:50]), until=bool)


def leases_and_locks(call: Caller) -> None:
    leases = [{"ID": 10**9 + number} for number in MANY]
    call("LeaseGrant", (lease | {"TTL": 600} for lease in leases))
    call("LeaseKeepAlive", leases)
    call("LeaseTimeToLive", leases)
    call("LeaseTimeToLive, with many keys", ({"ID": LARGE_LEASE, "keys": True} for _ in FEW))
    call("LeaseLeases", ({} for _ in FEW))
    locks = call("Lock", ({"name": encoded(f"/locks/{number}"), "lease": leases[number]["ID"]} for number in MANY))
    call("Unlock", ({"key": lock["key"]} for lock in locks()))
    elections = [{"name": encoded(f"/elections/{number}")} for number in MANY]
    won = call("Campaign", (election | {"lease": lease["ID"]} for election, lease in zip(elections, leases, strict=True)))
    leaders = [{"leader": response["leader"]} for response in won()]
    call("Proclaim", (leader | {"value": encoded("me")} for leader in leaders))
    call("Leader", elections)
    call("Observe, the first leader", elections[:50], until=bool)
    call("Resign", leaders)
    call("LeaseRevoke", leases)


def users(call: Caller) -> None:
    names, roles = [{"name": f"new-{number}"} for number in MANY], [{"role": f"new-{number}"} for number in MANY]
    call("UserAdd", (name | {"options": {"no_password": True}} for name in names))
    logins = [{"name": name, "password": "secret"} for name in ("root", "shop")]
    call("UserAdd, with a password", logins)
    call("UserChangePassword", logins)
    call("RoleAdd", names)
    call("UserGrantRole", (role | {"user": role["role"]} for role in roles))
    call("RoleGrantPermission", ({"name": LARGE_ROLE, "perm": {"key": encoded(f"/new/{number}")}} for number in MANY))
    call("UserGet", names)
    call("UserList", ({} for _ in MANY))
    call("RoleGet", ({"role": LARGE_ROLE} for _ in MANY))
    call("RoleList", ({} for _ in MANY))
    call("AuthStatus", ({} for _ in MANY))

    call.ask("RoleAdd", {"name": "root"})
    call.ask("UserGrantRole", {"user": "root", "role": "root"})
    call.ask("UserGrantRole", {"user": "shop", "role": LARGE_ROLE})
    call("AuthEnable", [{}])
    root, call.token = (login["token"] for login in call("Authenticate", logins)())
    call("Range, with a login", ({"key": encoded(key(1))} for _ in MANY))
    call("Put, with a login", ({"key": encoded(key(1))} for _ in MANY))
    call.token = root
    call("AuthDisable", [{}])
    call.token = ""

    call("RoleRevokePermission", ({"role": LARGE_ROLE, "key": encoded(f"/new/{number}")} for number in MANY))
    call("UserRevokeRole", (name | role for name, role in zip(names, roles, strict=True)))
    call("RoleDelete", roles)
    call("UserDelete", names)


def maintenance(call: Caller) -> None:
    for method in ("Status", "Alarm", "MemberList"):
        call(method, ({} for _ in MANY))
    for method in ("Hash", "HashKV", "Snapshot"):
        call(method, [{}])
    call("LeaseRevoke, with many keys", [{"ID": LARGE_LEASE}])
    [deleted] = call("DeleteRange, all keys", [prefix("/app/")])()
    call("Compact", [{"revision": deleted["header"]["revision"], "physical": True}])
    call("Defragment", [{}])


def members(call: Caller) -> None:
    urls = {"peerURLs": [call.run.spare_url]}
    [added] = call("MemberAdd", [urls | {"isLearner": True}])()
    member = {"ID": added["member"]["ID"]}
    with call.run.joined():
        call("MemberPromote", [member])
        call("MemberUpdate", [member | urls])
        call("MemberRemove", [member])
    followers = {listed["ID"] for listed in added["members"]} - {added["header"]["member_id"], member["ID"]}
    call("MoveLeader", [{"targetID": followers.pop()}])


def all_calls(run: Run, transport: type[Gateway | Grpc]) -> None:
    revision = fill_v3(run.members[0], run.keys)
    call = Caller(run, transport(run.leader()))
    keys(call, revision)
    leases_and_locks(call)
    users(call)
    maintenance(call)
    members(call)
