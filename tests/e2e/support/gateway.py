"""Calls of the v3 API as JSON."""

import base64
import json

from support.checking import expect_equal
from support.cluster import REQUEST_TIMEOUT, request


def b64(text):
    return base64.b64encode(text.encode()).decode()


def attempt(member, path, body, timeout=REQUEST_TIMEOUT):
    """Returns a response with any status. Raises an OSError if there is none."""
    return request("POST", f"{member.url}/v3/{path}", body=json.dumps(body).encode(), timeout=timeout)


def call(member, path, body, timeout=REQUEST_TIMEOUT):
    """Returns the response of a call that must succeed."""
    answer = attempt(member, path, body, timeout)
    expect_equal(answer.status, 200, f"the status of {path} on {member.name} ({answer.text.strip()})")
    return answer.json


def put(member, key, value, **fields):
    return call(member, "kv/put", {"key": b64(key), "value": b64(value)} | fields)


def pairs(member, prefix, **fields):
    """The keys with a prefix, and their values."""
    end = prefix[:-1] + chr(ord(prefix[-1]) + 1)
    found = call(member, "kv/range", {"key": b64(prefix), "range_end": b64(end)} | fields).get("kvs", [])
    return {base64.b64decode(pair["key"]).decode(): base64.b64decode(pair.get("value", "")).decode() for pair in found}
