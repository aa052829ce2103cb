"""Wipes members, and waits until the others suspend themselves."""

import shutil

from support.checking import eventually, expect, expect_equal
from support.cluster import request

# In seconds. A follower may learn of a conflict only with its next routine survey, after 30 seconds.
WAIT = 60


def wipe(*members):
    for member in members:
        member.kill()
        shutil.rmtree(member.data)


def alarms(member):
    """The alarms in `/health`; none if the member does not answer."""
    try:
        return request("GET", f"{member.url}/health").json.get("reason", "").split()[1:]
    except OSError:
        return []


def wait_for_alarm(alarm, *members):
    for member in members:
        eventually(lambda member=member: alarm in alarms(member), WAIT, f"{member.name} has the alarm {alarm}")


def expect_suspended(ctx, *members):
    wait_for_alarm("SUSPENDED", *members)
    for member in members:
        expect(not member.healthy(), f"{member.name} is healthy")
        expect(ctx.get(member, "/kept", quorum="false").status >= 500, f"{member.name} serves keys")


def write_to_all(ctx, members):
    ctx.put(members[0], "/kept", "yes")
    for member in members:
        expect_equal(ctx.get(member, "/kept").status, 200, f"/kept on {member.name}")
