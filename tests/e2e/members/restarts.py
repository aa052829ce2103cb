"""What a member answers from its own state just after a restart."""

import contextlib

from support import gateway
from support.checking import FLEET, check, expect_equal
from support.cluster import request
from support.fleet import wait_for
from support.operating import PATIENCE, Client, decoded
from support.service_lookups import Follower, Server


def read_v2(member):
    answer = request("GET", member.key("/leader", quorum="false"))
    return answer.status == 200 and answer.node["value"]


def read_v3(member):
    answer = gateway.attempt(member, "kv/range", {"key": gateway.b64("/leader"), "serializable": True})
    return answer.status == 200 and decoded(answer.json["kvs"][0]["value"])


def first_answer(member, read):
    while True:
        with contextlib.suppress(OSError):
            if value := read(member):
                return value


@check("restart-answers-no-old-keys", modes=FLEET, timeout=180)
def no_old_keys(ctx):
    restarted, other, _ = members = ctx.static_cluster()
    Client(other).put("/leader", "first")
    for turn, read in enumerate([read_v2, read_v3] * 2):
        restarted.stop(PATIENCE)
        Client(other).put("/leader", f"turn {turn}")
        expect_equal(first_answer(restarted.start(), read), f"turn {turn}", "the first local read")
        ctx.wait_healthy(members, PATIENCE)


@check("restart-during-an-outage", modes=FLEET, timeout=180)
def during_outage(ctx):
    """Local reads, `dns` and `follow` get the keys that the member has."""
    restarted, *_ = members = ctx.static_cluster()
    Client(restarted).put("/leader", "last")
    Client(restarted).put("/services/web/1", "10.0.0.7:80")
    for member in members:
        member.stop(PATIENCE)
    restarted.start()
    follower, dns = Follower(ctx, restarted, "follow"), Server(ctx, restarted)
    expect_equal([first_answer(restarted, read) for read in (read_v2, read_v3)], ["last"] * 2, "the local reads")
    wait_for(lambda: dns.dig("+short web.DOMAIN").split() == ["10.0.0.7"], "an answer of DNS")
    wait_for(lambda: "10.0.0.7:80" in "".join(follower.runs()), "a run of `follow`")
