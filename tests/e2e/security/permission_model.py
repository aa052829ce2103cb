"""Random permissions, requests and passwords against a model.

A request is allowed if and only if each key that it touches is, and no token outlasts its password. The model divides the keys into cells:
an even cell is one of the `KEYS`, and an odd one is everything between two of them.
"""

import random
from collections import Counter

from support.checking import check, expect, expect_equal
from support.gateway import b64
from support.operating import Client

KEYS = [f"/{letter}" for letter in "abcde"]
ACCESS = {"READ": "r", "WRITE": "w", "READWRITE": "rw"}


def needs(cells, access):
    return {(cell, letter) for cell in cells for letter in access}


def random_keys(choose, is_single=False):
    """Returns a key or a range for a request, and its cells."""
    first = choose.randrange(len(KEYS) - 1)
    if is_single or choose.random() < 0.5:
        return {"key": b64(KEYS[first])}, [2 * first]
    end = choose.randrange(first + 1, len(KEYS))
    return {"key": b64(KEYS[first]), "range_end": b64(KEYS[end])}, range(2 * first, 2 * end)


def random_operation(choose, depth=0):
    """Returns the kind of a v3 request, its body, and what it needs."""
    kind = choose.choice(["range", "put", "delete_range", "txn"][: 4 if depth < 2 else 3])
    keys, cells = random_keys(choose, kind == "put")
    if kind == "range":
        return kind, keys, needs(cells, "r")
    if kind != "txn":
        returns_old = choose.random() < 0.3
        return kind, keys | {"prev_kv": returns_old}, needs(cells, "rw" if returns_old else "w")
    body, needed = {"compare": [keys | {"target": "VERSION", "version": 0}]}, needs(cells, "r")
    for branch in choose.sample(["success", "failure"], choose.randint(1, 2)):
        inner, request, more = random_operation(choose, depth + 1)
        body[branch], needed = [{f"request_{inner}": request}], needed | more
    return kind, body, needed


class User:
    """The model of a user with a role of its own, and its logins."""

    def __init__(self, root, name):
        self.root, self.name, self.permissions, self.old_logins = root, name, {}, []
        root.add_user(f"{name}:first_password", {})
        self.login = Client(root.member, f"{name}:first_password")

    def may(self, needed):
        return needed <= set().union(*self.permissions.values())

    def change_permission(self, choose):
        keys, cells = random_keys(choose)
        place, kind = tuple(keys.values()), choose.choice(list(ACCESS))
        if place in self.permissions:
            self.root.v3("auth/role/revoke", role=self.name, **keys)
            del self.permissions[place]
        else:
            self.root.v3("auth/role/grant", name=self.name, perm=keys | {"permType": kind})
            self.permissions[place] = needs(cells, ACCESS[kind])

    def change_password(self, password):
        self.root.v3("auth/user/changepw", name=self.name, password=password)
        self.old_logins.append(self.login)
        self.login = Client(self.root.member, f"{self.name}:{password}")


def send(choose, client):
    """Sends a random request through one of the APIs. Returns it, what it needs, and the status."""
    if choose.random() < 0.25:
        method, number = choose.choice(["GET", "PUT", "DELETE"]), choose.randrange(len(KEYS))
        return (method, KEYS[number]), needs([2 * number], "r" if method == "GET" else "w"), client.try_v2(method, KEYS[number]).status
    kind, body, needed = random_operation(choose)
    return (kind, body), needed, client.try_v3(f"kv/{kind.replace('_', '')}", **body).status


@check("permissions-follow-a-model", timeout=200)
def model(ctx):
    members, choose, outcomes = ctx.static_cluster(), random.Random(1), Counter()
    root = Client(members[0]).enable_users()
    users = [User(root, name) for name in "ab"]
    for step in range(1500):
        user, action = choose.choice(users), choose.random()
        if action < 0.08:
            user.change_permission(choose)
        elif action < 0.09:
            user.change_password(f"password_of_step_{step}")
        elif action < 0.15 and user.old_logins:
            client = choose.choice(user.old_logins[-2:])
            client.member = choose.choice(members)
            sent, _, status = send(choose, client)
            expect_equal(status, 401, f"step {step}: the status of {sent} with an old login")
            outcomes["old"] += 1
        else:
            user.login.member = choose.choice(members)
            sent, needed, status = send(choose, user.login)
            allowed = user.may(needed)
            expect(status in ((200, 201, 404) if allowed else (401, 403)), f"step {step}: {sent} has the status {status} with {user.permissions}")
            outcomes[allowed] += 1
    expect(len(outcomes) == 3 and min(outcomes.values()) > 30, f"the run lacks a kind of request: {outcomes}")
