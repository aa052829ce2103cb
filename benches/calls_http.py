"""Times each call of the v2 API, and the routes for operators."""

import base64
import json
from collections.abc import Iterable

from dataset import VALUE_BYTES, Connection, Request, fill_v2, value
from stopwatch import Run

# How often a short call is made.
MANY = range(200)


class Caller:
    """Times one request after the other, on one connection to the leader."""

    def __init__(self, run: Run) -> None:
        self.run, self.connection = run, Connection(run.leader())

    def each(self, name: str, requests: Iterable[Request], login: str = "") -> bytes:
        """Returns the last response."""
        waiting, headers = list(requests), {"Authorization": f"Basic {base64.b64encode(login.encode()).decode()}"} if login else {}
        with self.run.timed("v2", name, len(waiting)):
            responses = [self.connection.exchange(*request, **headers) for request in waiting]
        return responses[-1]

    def __call__(self, line: str, body: object = "", count: int = len(MANY), login: str = "", **values: object) -> bytes:
        """`line` has the method and the path. In it and in the body, `NAME` differs for each request, and `values` replace their names."""

        def request(number: int) -> Request:
            text = json.dumps([*line.split(), body])
            for placeholder, content in {"NAME": f"new-{number}", **values}.items():
                text = text.replace(placeholder, str(content))
            method, path, content = json.loads(text)
            return method, path, content

        return self.each(f"{line}, with a login" if login else line, map(request, range(count)), login)


def keys(call: Caller, index: int) -> None:
    for options in ("?prevExist=false", "", "?prevExist=true&ttl=600", "?prevValue=VALUE"):
        call(f"PUT /v2/keys/new/NAME{options}", "value=VALUE", VALUE="x" * VALUE_BYTES)
    call("PUT /v2/keys/new/NAME?refresh=true&ttl=600")
    call.each("PUT /v2/keys/large, 1 MB", [("PUT", "/v2/keys/large", f"value={value() * 10_000}")] * 5)
    call("POST /v2/keys/queue", f"value={value()}")
    call("PUT /v2/keys/dirs/NAME?dir=true")
    for options in ("", "?quorum=true", "?quorum=false"):
        call(f"GET /v2/keys/new/NAME{options}")
    call("GET /v2/keys/app/team-1", count=20)
    call("GET /v2/keys/app?recursive=true&sorted=true", count=1)
    call("GET /v2/keys/new?wait=true&recursive=true&waitIndex=INDEX", count=20, INDEX=index + 700)
    call("DELETE /v2/keys/new/NAME")
    call("DELETE /v2/keys/dirs/NAME?dir=true")


def users(call: Caller) -> None:
    permissions = {"kv": {"read": ["/app/*"], "write": ["/app/*"]}}
    call("PUT /v2/auth/roles/NAME", {"role": "NAME", "permissions": permissions})
    call("PUT /v2/auth/users/NAME", {"user": "NAME", "password": "secret", "roles": ["NAME"]}, count=3)
    call("PUT /v2/auth/users/root", {"user": "root", "password": "secret"}, count=1)
    for line in ("GET /v2/auth/roles/NAME", "GET /v2/auth/users/root", "GET /v2/auth/enable"):
        call(line)
    for line in ("GET /v2/auth/users", "GET /v2/auth/roles"):
        call(line, count=5)
    call("PUT /v2/auth/enable", count=1)
    call("GET /v2/keys/app/last", count=5, login="new-0:secret")
    call("DELETE /v2/auth/enable", count=1, login="root:secret")
    call("DELETE /v2/auth/users/NAME", count=3)
    call("DELETE /v2/auth/roles/NAME")


def members(call: Caller) -> None:
    added = json.loads(call("POST /v2/members", {"peerURLs": [call.run.spare_url]}, count=1))["id"]
    call("PUT /v2/members/ID", {"peerURLs": [call.run.spare_url]}, count=1, ID=added)
    call("DELETE /v2/members/ID", count=1, ID=added)


def operations(call: Caller) -> None:
    for path in ("version", "health", "v2/members", "v2/members/leader", "v2/stats/self", "v2/stats/store", "v2/stats/leader"):
        call(f"GET /{path}")
    for path in ("metrics", "debug/vars"):
        call(f"GET /{path}", count=20)


def own_routes(call: Caller) -> None:
    """The routes that etcd 3.4 lacks."""
    for path in ("readyz", "livez", "ok-to-stop", "debug/requests"):
        call(f"GET /{path}")
    for path in ("status", "machines", "leader", "admin/machines", "admin/config", "limits", "healing", "upgrade", "migration"):
        call(f"GET /v2/{path}")
    for path in ("keys", "keys?flat=true", "leases", "history?key=/app/last", "changes?prefix=/app/", "prefixes?prefix=/app/"):
        call(f"GET /debug/v3/{path}", count=20)
    for path in ("keys/app?recursive=true&limit=500", "keys/app?expiring=true", "undo?prefix=/app/"):
        call(f"GET /v2/{path}", count=20)
    for path in ("v2/backup", "v2/archive?base=true"):
        call(f"GET /{path}", count=1)
    call("PUT /v2/limits?prefix=/NAME/&keys=1000")
    call("PUT /v2/limits?prefix=/app/&keys=1000000", count=1)
    token = call("GET /new?size=64").decode().rpartition("/")[2]
    call("PUT /TOKEN/NAME", "value=NAME%3Dhttp://NAME:7001", count=64, TOKEN=token)
    call("GET /TOKEN", TOKEN=token)


def all_calls(run: Run) -> None:
    index = fill_v2(run.members[0], run.keys)
    call = Caller(run)
    keys(call, index)
    users(call)
    operations(call)
    if run.is_quorate:
        own_routes(call)
    call("DELETE /v2/keys/app?recursive=true", count=1)
    members(call)
