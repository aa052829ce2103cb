"""Starts members on this machine, for the benchmarks in Python."""

import argparse
import contextlib
import http.client
import json
import os
import re
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import Any

FORM = "application/x-www-form-urlencoded"
WAIT_SECONDS_MAX = 300


def optimized(program: str) -> str:
    """The type of the argument `--quorate`: a program whose speed is worth measuring."""
    try:
        version = subprocess.run([program, "--version"], check=True, capture_output=True, text=True).stdout
    except (OSError, subprocess.CalledProcessError) as error:
        raise argparse.ArgumentTypeError(str(error)) from error
    if "unoptimized build" in version:
        raise argparse.ArgumentTypeError(f"{program} is an unoptimized build: run cargo build --release")
    return program


def request(port: int, method: str, path: str, body: str = "", content_type: str = FORM) -> tuple[int, str]:
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, timeout=60)) as connection:
        connection.request(method, path, body.encode(), {"Content-Type": content_type})
        response = connection.getresponse()
        return response.status, response.read().decode()


def send(port: int, method: str, path: str, body: str = "") -> Any:
    """Returns the JSON of the response. Raises `OSError` if the request fails."""
    status, text = request(port, method, path, body)
    if status >= 300:
        raise OSError(f"{method} {path}: {text}")
    return json.loads(text)


@contextlib.contextmanager
def control_group(name: str, files: dict[str, str], limit: int) -> Iterator[Path | None]:
    """Creates a control group below that of this process. Returns the file of its limit, or None if it cannot be created.

    `files` has the name of that file for a controller of cgroup v1, and under "" for v2.
    """
    for line in Path("/proc/self/cgroup").read_text().splitlines():
        _, controllers, own = line.split(":", 2)
        file = files.get(controllers.split(",")[0])
        parent = Path("/sys/fs/cgroup", controllers, own.lstrip("/"))
        if file and (parent / "cgroup.procs").exists() and os.access(parent, os.W_OK):
            group = parent / name
            group.mkdir()
            try:
                if (group / file).exists():
                    (group / file).write_text(str(limit))
                    yield group / file
                    return
            finally:
                group.rmdir()
    yield None


@contextlib.contextmanager
def memory_limit(name: str, limit_bytes: int) -> Iterator[list[str] | None]:
    """Returns the words that start a command which the kernel kills beyond the limit, or None without control groups."""
    with control_group(name, {"memory": "memory.limit_in_bytes", "": "memory.max"}, limit_bytes) as file:
        yield ["sh", "-c", f'echo $$ > {file.parent}/cgroup.procs && exec "$@"', "sh"] if file else None


class Member:
    """A member that can be started again and again. The end of a `with` block kills it.

    `command` is the program with additional flags, and `peers` has the peer URLs of the initial cluster.
    """

    def __init__(self, command: Sequence[str], number: int, port: int, peers: Sequence[str], directory: Path,
                 https_port: int | None = None) -> None:
        self.name, self.port, self.https_port, self.peer_url = f"m{number}", port, https_port, peers[number]
        self.program, self.data, self.log = command, directory / self.name, directory / f"{self.name}.log"
        urls = f"http://127.0.0.1:{port}" + (f",https://127.0.0.1:{https_port}" if https_port else "")
        self.command = [
            *command, "-name", self.name, "-data-dir", str(self.data), *(["-auto-tls"] if https_port else []),
            "-initial-cluster", ",".join(f"m{at}={peer}" for at, peer in enumerate(peers)),
            "-listen-client-urls", urls, "-advertise-client-urls", urls,
            "-listen-peer-urls", self.peer_url, "-initial-advertise-peer-urls", self.peer_url,
        ]
        self.process: subprocess.Popen[bytes] | None = None

    def __enter__(self) -> Member:
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()

    @property
    def pid(self) -> int:
        assert self.process, f"{self.name} was never started"
        return self.process.pid

    def start(self) -> None:
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(self.command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def stop(self) -> None:
        if self.process:
            self.process.terminate()
            self.process.wait()

    def kill(self) -> None:
        if self.process:
            self.process.kill()
            self.process.wait()

    def is_running(self) -> bool:
        return self.process is not None and self.process.poll() is None

    def wait(self, is_done: Callable[[], object], interval: float = 0.1, seconds: float = WAIT_SECONDS_MAX) -> None:
        """Exits with the log of the member if the member ends, or if the condition stays false."""
        deadline = time.monotonic() + seconds
        while time.monotonic() < deadline and self.is_running():
            time.sleep(interval)
            with contextlib.suppress(OSError):
                if is_done():
                    return
        sys.exit(f"{self.name} {'is not ready' if self.is_running() else 'has ended'}:\n{self.log.read_text()}")

    def await_health(self) -> None:
        self.wait(lambda: send(self.port, "GET", "/health"))

    def metric(self, name: str) -> float:
        """Raises `OSError` while the member does not serve it."""
        if match := re.search(rf"^{name} (\S+)", request(self.port, "GET", "/metrics")[1], re.MULTILINE):
            return float(match[1])
        raise OSError(f"{self.name} has no metric {name}")

    def memory(self, field: str = "VmRSS") -> int:
        """Returns the resident memory in bytes, or with `VmHWM` its peak."""
        return int(re.findall(rf"{field}:\s*(\d+)", Path(f"/proc/{self.pid}/status").read_text())[0]) * 1024

    def written_bytes(self) -> int:
        """Returns how much the process has written to disks."""
        return int(re.findall(r"^write_bytes: (\d+)", Path(f"/proc/{self.pid}/io").read_text(), re.MULTILINE)[0])

    def processor_seconds(self) -> float:
        # The clock that `clock_getcpuclockid` returns. /proc counts only hundredths of a second.
        return time.clock_gettime(~self.pid << 3 | 2)


@contextlib.contextmanager
def cluster(program: str, size: int, port: int, tls: bool = False, flags: Sequence[str] = (),
            parent: str | None = None) -> Iterator[list[Member]]:
    """Starts members whose client ports begin at `port`, with their data in a new directory below `parent`.

    With `tls`, the members use TLS with each other, and their client ports serve both http and https.
    """
    peers = [f"{'https' if tls else 'http'}://127.0.0.1:{port + size + at}" for at in range(size)]
    command = [program, "-log-level", "error", *(["-peer-auto-tls"] if tls else []), *flags]
    with tempfile.TemporaryDirectory(dir=parent) as directory, contextlib.ExitStack() as running:
        members = [Member(command, at, port + at, peers, Path(directory), port + at if tls else None) for at in range(size)]
        for member in members:
            running.enter_context(member).start()
        for member in members:
            member.await_health()
        try:
            yield members
        finally:
            sys.stderr.writelines(member.log.read_text() for member in members)
