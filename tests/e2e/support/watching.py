"""Background threads that watch keys, and record the events and their times."""

import http.client
import json
import queue
import threading
import time

from support.checking import CheckFailed, expect
from support.cluster import client_headers, connect


class Waiter(threading.Thread):
    """A long poll."""

    def __init__(self, member, path, timeout=30, **query):
        super().__init__(daemon=True)
        self.member, self.answer, self.at, self.error = member, None, None, None
        self.connection = connect(member, timeout)
        self.connection.request("GET", member.key(path, wait="true", **query).removeprefix(member.url), headers=client_headers())
        # The server sends the headers after the watch has started, so no later event can be missed.
        self.response = self.connection.getresponse()
        self.start()

    def run(self):
        try:
            self.answer = json.loads(self.response.read())
            self.at = time.monotonic()
        except (OSError, ValueError, http.client.HTTPException) as error:
            self.error = error

    def event(self, timeout=30):
        self.join(timeout)
        expect(self.answer is not None, f"no event on {self.member.name} within {timeout:g} s ({self.error})")
        return self.answer


class Stream(threading.Thread):
    """A stream of events."""

    def __init__(self, member, path, **query):
        super().__init__(daemon=True)
        self.member, self.events = member, queue.Queue()
        self.connection = connect(member, 60)
        path = member.key(path, wait="true", stream="true", **query).removeprefix(member.url)
        self.connection.request("GET", path, headers=client_headers())
        self.response = self.connection.getresponse()
        self.start()

    def run(self):
        try:
            # The lines are parsed later, because that would delay the time of the next event.
            while line := self.response.readline():
                self.events.put((line, time.monotonic()))
        except (OSError, http.client.HTTPException):
            pass

    def take(self, count, timeout=20):
        taken = []
        deadline = time.monotonic() + timeout
        while len(taken) < count:
            try:
                line, at = self.events.get(timeout=max(0.0, deadline - time.monotonic()))
            except queue.Empty:
                raise CheckFailed(f"{len(taken)} events of {count} within {timeout:g} s") from None
            taken.append((json.loads(line), at))
        return taken
