"""Calls the v3 API with fields as keywords, and lists the keys of a revision."""

import base64
import json

from support.checking import expect_equal
from support.cluster import request


def call(member, method, **body):
    return request("POST", f"{member.url}/v3/{method}", body=json.dumps(body).encode())


def succeed(member, method, **body):
    answer = call(member, method, **body)
    expect_equal(answer.status, 200, f"{method} at {member.name}: {answer.text}")
    return answer.json


def pairs(member, revision=0):
    """Returns the revision of the store, and all its keys by name."""
    found = succeed(member, "kv/range", key="AA==", range_end="AA==", revision=revision)
    return int(found["header"]["revision"]), {base64.b64decode(pair["key"]).decode(): pair for pair in found["kvs"]}
