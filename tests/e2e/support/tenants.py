"""Two users with a prefix each, and their limits."""

from support.cluster import ROOT
from support.operating import Client, endpoints, quorate

NOISY, QUIET = "team-a:password-a", "team-b:password-b"


def limit(ctx, members, *arguments, **expected):
    return quorate(ctx, "limit", *arguments, *endpoints(members), "-u", ROOT, **expected)


def with_tenants(member):
    """Returns a client that is root."""
    for user in (NOISY, QUIET):
        Client(member).add_user(user, {f"/{user.partition(':')[0]}/": "READWRITE"})
    return Client(member).enable_users()


def refusal(answer):
    """The status, the code and the text of an error of either API, or None."""
    if answer.status in (200, 201):
        return None
    return answer.status, answer.json.get("errorCode") or answer.json["code"], answer.json.get("cause") or answer.json["message"]
