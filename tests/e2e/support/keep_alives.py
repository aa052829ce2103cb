"""Many leases, and more keep-alives than a member with a slow disk can store."""

import contextlib
import json
import socket
import time

from support.checking import expect_equal
from support.websocket import WebSocket


def grant_many(member, leases, ttl):
    """Sends all requests before it reads a response, which needs little processor time."""
    with contextlib.ExitStack() as stack:
        connections = [stack.enter_context(socket.create_connection((member.host, member.client_port), 60)) for _ in range(64)]
        for at, connection in enumerate(connections):
            bodies = [json.dumps({"ID": lease, "TTL": ttl}) for lease in leases[at :: len(connections)]]
            head = f"POST /v3/lease/grant HTTP/1.1\r\nHost: {member.address}\r\nContent-Length:"
            requests = [f"{head} {len(body)}\r\n\r\n{body}" for body in bodies]
            requests[-1] = requests[-1].replace("\r\n", "\r\nConnection: close\r\n", 1)
            connection.sendall("".join(requests).encode())
        granted = sum(stack.enter_context(connection.makefile("rb")).read().count(b"HTTP/1.1 200") for connection in connections)
    expect_equal(granted, len(leases), "the number of granted leases")


class Leases:
    def __init__(self, ctx, member, ids, ttl):
        grant_many(member, ids, ttl)
        self.member, self.ids, self.ttl, self.streams = member, ids, ttl, []
        # The first keep-alive of a lease would wait only briefly.
        self.renew(ctx, streams=1)
        self.expect_renewed()
        self.renewed, self.streams = time.monotonic(), []

    def wait_for_a_third_of_the_ttl(self):
        time.sleep(max(0, self.renewed + self.ttl / 3 - time.monotonic()))

    def renew(self, ctx, streams):
        """Each thousand of the leases gets this number of streams, and a keep-alive for each lease on each of them."""
        for first in range(0, len(self.ids), 1000):
            ids = self.ids[first : first + 1000]
            for _ in range(streams):
                stream = WebSocket(ctx, self.member, "lease/keepalive")
                stream.socket.settimeout(60)
                stream.send_all({"ID": lease} for lease in ids)
                self.streams.append((stream, ids))

    def expect_renewed(self):
        for stream, ids in self.streams:
            answers = [stream.receive()["result"] for _ in ids]
            renewed = {int(answer["ID"]) for answer in answers if answer.get("TTL") == str(self.ttl)}
            expect_equal(set(ids) - renewed, set(), "the leases that were not renewed")
