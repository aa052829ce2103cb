"""Starts a cluster on this machine, for the benchmarks in Python."""

import contextlib
import http.client
import json
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from typing import Any

FORM = "application/x-www-form-urlencoded"


def send(port: int, method: str, path: str, body: str = "") -> Any:
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=60)) as connection:
        connection.request(method, path, body.encode(), {"Content-Type": FORM})
        response = connection.getresponse()
        text = response.read().decode()
    if response.status >= 300:
        raise OSError(f"{method} {path}: {text}")
    return json.loads(text)


def await_health(port: int) -> None:
    for _ in range(300):
        with contextlib.suppress(OSError):
            send(port, "GET", "/health")
            return
        time.sleep(0.1)
    sys.exit(f"the member at port {port} is not healthy")


@contextlib.contextmanager
def cluster(program: str, size: int, port: int, tls: bool = False) -> Iterator[list[subprocess.Popen[bytes]]]:
    """Starts members whose client ports begin at `port`.

    With `tls`, the members use TLS with each other, and their client ports serve both http and https.
    """
    peers = [f"{'https' if tls else 'http'}://127.0.0.1:{port + size + at}" for at in range(size)]
    initial = ",".join(f"m{at}={peer}" for at, peer in enumerate(peers))
    with tempfile.TemporaryDirectory() as directory, contextlib.ExitStack() as running:
        members = []
        for at, peer in enumerate(peers):
            url = f"http://127.0.0.1:{port + at}"
            flags = ["-name", f"m{at}", "-data-dir", f"{directory}/{at}", "-initial-cluster", initial]
            if tls:
                flags += ["-auto-tls", "-peer-auto-tls"]
                url += f",https://127.0.0.1:{port + at}"
            flags += ["-listen-client-urls", url, "-advertise-client-urls", url, "-log-level", "error"]
            flags += ["-listen-peer-urls", peer, "-initial-advertise-peer-urls", peer]
            members.append(running.enter_context(subprocess.Popen([program, *flags])))
            running.callback(members[-1].kill)
        for at in range(size):
            await_health(port + at)
        yield members
