"""What the checks with the programs and users of etcd 3 share."""

import json

from support import gateway
from support.checking import eventually, expect_equal
from support.cluster import request

READY = "ready to serve client requests"
# For etcd's v3 discovery.
TOKEN = "8a591fab-1d72-41fa-bdf2"


def succeed(ctx, *argv, **options):
    done = ctx.run(*argv, **options)
    expect_equal(done.returncode, 0, f"exit code of {argv[-6:]} ({done.stderr})")
    return done.stdout


def launchers(ctx):
    succeed(ctx, ctx.programs["quorate"], "launchers", ctx.dir / "bin")
    return ctx.dir / "bin"


def wait_for_line(member, words):
    eventually(lambda: words in member.output(), 30, f"{member.name} logs {words!r}")


def enable_users(member):
    """Creates `root` with the password `secret`, and returns a token of it."""
    gateway.call(member, "auth/user/add", {"name": "root", "password": "secret"})
    gateway.call(member, "auth/role/add", {"name": "root"})
    gateway.call(member, "auth/user/grant", {"user": "root", "role": "root"})
    gateway.call(member, "auth/enable", {})
    return gateway.call(member, "auth/authenticate", {"name": "root", "password": "secret"})["token"]


def call_as(member, token, path, body=None):
    return request("POST", f"{member.url}/v3/{path}", body=json.dumps(body or {}).encode(), headers={"Authorization": token})


def service_with_token(ctx, program, size):
    service = ctx.member("service", *ctx.urls(), "--initial-cluster", "default=http://{peer}", program=program).start()
    wait_for_line(service, READY)
    gateway.put(service, f"/_etcd/registry/{TOKEN}/_config/size", str(size))
    return service
