"""Fills a cluster for `commands.py` and `calls.py`. All parts of the data grow with the number of keys."""

import base64
import contextlib
import http.client
import json
import os
from collections.abc import Iterable, Sequence
from concurrent.futures import ThreadPoolExecutor
from itertools import batched
from typing import Any

from members import FORM, Member

VALUE_BYTES, TRANSACTION_KEYS, CONNECTIONS = 100, 128, 16
# A tenth of the keys has this lease, and the role `team` has a permission for each hundredth key.
LARGE_LEASE, LARGE_ROLE = 1, "team"
JSON = "application/json"

# The method, the path and the body. A body that is not text is sent as JSON.
type Request = tuple[str, str, object]


class Connection(http.client.HTTPConnection):
    def __init__(self, member: Member) -> None:
        super().__init__("127.0.0.1", member.port, timeout=120)

    def begin(self, method: str, path: str, body: object = "", **headers: str) -> http.client.HTTPResponse:
        """Raises `OSError` if the request fails."""
        content, kind = (body, FORM) if isinstance(body, str) else (json.dumps(body), JSON)
        self.request(method, path, content.encode(), {"Content-Type": kind} | headers)
        response = self.getresponse()
        if response.status >= 300:
            raise OSError(f"{method} {path}: {response.status} {response.read()[:300]!r}")
        return response

    def exchange(self, method: str, path: str, body: object = "", **headers: str) -> bytes:
        return self.begin(method, path, body, **headers).read()


def ask(member: Member, method: str, path: str, body: object = "") -> Any:
    with contextlib.closing(Connection(member)) as connection:
        return json.loads(connection.exchange(method, path, body))


def send_all(member: Member, requests: Iterable[Request]) -> None:
    """Uses several connections, so the order is arbitrary."""

    def send(share: Sequence[Request]) -> None:
        with contextlib.closing(Connection(member)) as connection:
            for request in share:
                connection.exchange(*request)

    waiting = list(requests)
    with ThreadPoolExecutor(CONNECTIONS) as threads:
        list(threads.map(send, (waiting[first::CONNECTIONS] for first in range(CONNECTIONS))))


def encoded(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def prefix(text: str) -> dict[str, str]:
    return {"key": encoded(text), "range_end": encoded(text[:-1] + chr(ord(text[-1]) + 1))}


def key(number: int) -> str:
    return f"/app/team-{number % 100}/key-{number}"


def value() -> str:
    return os.urandom(VALUE_BYTES // 2).hex()


def fill_v3(member: Member, keys: int) -> int:
    """Writes keys, a lease for every 10, and a service instance, a user and a role for every 100. Returns the last revision."""
    few = range(keys // 100)
    send_all(member, (("POST", "/v3/lease/grant", {"ID": LARGE_LEASE + number, "TTL": 3600}) for number in range(keys // 10)))
    send_all(member, (("POST", "/v3/auth/role/add", {"name": name}) for name in (LARGE_ROLE, *(f"role-{number}" for number in few))))
    send_all(member, (("POST", "/v3/auth/user/add", {"name": f"user-{number}", "options": {"no_password": True}}) for number in few))
    permissions = ({"name": LARGE_ROLE, "perm": {"permType": "READWRITE", "key": encoded(key(number))}} for number in few)
    send_all(member, (("POST", "/v3/auth/role/grant", permission) for permission in permissions))

    pairs = [(f"/services/web-{number // 10}/{number}", f"10.0.0.7:{1024 + number}", 0) for number in few]
    pairs += [(key(number), value(), 0 if number % 10 else LARGE_LEASE) for number in range(keys)]
    puts = ({"request_put": {"key": encoded(name), "value": encoded(text), "lease": lease}} for name, text, lease in pairs)
    send_all(member, (("POST", "/v3/kv/txn", {"success": batch}) for batch in batched(puts, TRANSACTION_KEYS, strict=False)))
    return int(ask(member, "POST", "/v3/kv/put", {"key": encoded("/app/last"), "value": encoded("end")})["header"]["revision"])


def fill_v2(member: Member, keys: int) -> int:
    """Writes keys, and a role for every 100. Returns the last index."""
    send_all(member, (("PUT", f"/v2/auth/roles/role-{number}", {"role": f"role-{number}"}) for number in range(keys // 100)))
    send_all(member, (("PUT", f"/v2/keys{key(number)}", f"value={value()}") for number in range(keys)))
    return int(ask(member, "PUT", "/v2/keys/app/last", "value=end")["node"]["modifiedIndex"])
