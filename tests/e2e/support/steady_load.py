"""Repeats requests at a fixed rate, also while earlier ones hang."""

import contextlib
import threading

from support.cluster import request


@contextlib.contextmanager
def repeating(interval, *actions):
    """Runs each action again and again. A new run does not wait for the last one, and may get no response."""
    stopped = threading.Event()

    def attempt(action):
        with contextlib.suppress(OSError):
            action()

    def run():
        while not stopped.wait(interval):
            for action in actions:
                threading.Thread(target=attempt, args=[action], daemon=True).start()

    threading.Thread(target=run, daemon=True).start()
    try:
        yield
    finally:
        stopped.set()


def writing(member):
    return repeating(0.1, lambda: request("PUT", member.key("/load"), {"value": "v"}))
