"""Starts members as processes, and sends requests to them."""

import base64
import contextlib
import http.client
import json
import os
import pathlib
import re
import shutil
import signal
import socket
import subprocess
import tempfile
import time
import urllib.error
import urllib.parse
import urllib.request
from collections import deque
from dataclasses import dataclass, field

from support.checking import CheckFailed, eventually, expect, expect_equal
from support.threads import thread_states

START_TIMEOUT = 30.0
# In seconds; longer than a leader election with default settings.
REQUEST_TIMEOUT = 10.0

# Ignores a proxy in the environment.
_opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))

# The certificates, if the members use TLS.
_certificates = None


def use_tls(certificates):
    """From now on, all members use TLS, and so do the requests to them."""
    global _certificates, _opener
    _certificates = certificates
    _opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=certificates.context))


# The name and password of the client, if authentication is enabled.
_user = None
ROOT = "root:correct_horse"


def use_users():
    """From now on, clusters enable authentication, and all clients are a user who may read and write every key."""
    global _user
    _user = "app:battery_staple"


def client_headers():
    """The headers of all requests."""
    return credentials(_user) if _user else {}


def credentials(user):
    """The header of a request from this user."""
    return {"Authorization": "Basic " + base64.b64encode(user.encode()).decode()}


def scheme():
    return "https" if _certificates else "http"


def connect(member, timeout):
    """Returns a connection to the client port of a member."""
    if _certificates:
        return http.client.HTTPSConnection(member.host, member.client_port, timeout=timeout, context=_certificates.context)
    return http.client.HTTPConnection(member.host, member.client_port, timeout=timeout)


# A line of Quorate's log that is not an error.
LOG_LINE = re.compile(r"\d{4}-\d\d-\d\dT[\d:.]+Z  ?(INFO|WARN) ")

_taken_ports = set()
_port_range = (20000, 32000)


def use_ports(first, end):
    """Sets the range of `free_port` to [first, end)."""
    global _port_range
    _port_range = (first, end)


def free_port():
    """Returns an unused port. The default range is below the ephemeral ports, so that no connection takes the port of a
    member that is down."""
    first, end = _port_range
    count = end - first
    start = (os.getpid() * 97) % count
    for number in range(count):
        port = first + (start + number) % count
        if port in _taken_ports:
            continue
        with contextlib.closing(socket.socket()) as probe:
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            try:
                probe.bind(("0.0.0.0", port))
            except OSError:
                continue
        _taken_ports.add(port)
        return port
    raise CheckFailed("no free port")


@dataclass
class Answer:
    status: int
    headers: object
    text: str

    @property
    def json(self):
        try:
            return json.loads(self.text)
        except ValueError:
            raise CheckFailed(f"not JSON (status {self.status}): {self.text[:500]!r}") from None

    @property
    def node(self):
        return self.json["node"]

    @property
    def index(self):
        return int(self.headers["X-Etcd-Index"])


def request(method, url, form=None, timeout=REQUEST_TIMEOUT, headers=None, body=None):
    """Sends an HTTP request with a form or another body. Returns a response with any status. Raises an OSError if there is none."""
    data = urllib.parse.urlencode(form).encode() if form is not None else body
    sent = urllib.request.Request(url, data=data, method=method, headers=client_headers() | (headers or {}))
    try:
        with _opener.open(sent, timeout=timeout) as answer:
            return Answer(answer.status, answer.headers, answer.read().decode())
    except urllib.error.HTTPError as error:
        with error:
            return Answer(error.code, error.headers, error.read().decode(errors="replace"))
    except http.client.HTTPException as error:
        raise ConnectionError(f"{type(error).__name__}: {error}") from error


@dataclass
class Member:
    """A member, and its process while it runs."""

    name: str
    argv: list
    log: pathlib.Path
    env: dict = field(default_factory=dict)
    client_port: int = 0
    peer_port: int = 0
    data: pathlib.Path = None
    host: str = "127.0.0.1"
    # The beginning of `argv` before the program, for example to enter a network namespace.
    prefix: tuple = ()
    process: subprocess.Popen = None

    @property
    def url(self):
        return f"{scheme()}://{self.host}:{self.client_port}"

    @property
    def address(self):
        return f"{self.host}:{self.client_port}"

    def key(self, path, **query):
        text = "&".join(f"{name}={value}" for name, value in query.items())
        return f"{self.url}/v2/keys{path}" + (f"?{text}" if text else "")

    @property
    def alive(self):
        return self.process is not None and self.process.poll() is None

    def start(self):
        expect(not self.alive, f"{self.name} is already running")
        # The members would use these variables as their configuration.
        env = {name: value for name, value in os.environ.items() if not name.startswith("ETCD")}
        with open(self.log, "ab") as log:
            log.write(f"$ {' '.join(map(str, self.argv))}\n".encode())
            log.flush()
            self.process = subprocess.Popen(
                list(map(str, self.argv)),
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                env=env | self.env,
                cwd=self.log.parent,
                start_new_session=True,
            )
        return self

    def kill(self):
        """Sends SIGKILL."""
        self.wait_for_log()
        if self.alive:
            self.process.kill()
        self.process.wait()

    def pause(self):
        """Sends SIGSTOP. The sockets stay open."""
        self.process.send_signal(signal.SIGSTOP)

        def runs():
            with contextlib.suppress(OSError):
                return pathlib.Path(f"/proc/{self.process.pid}/stat").read_text().rsplit(")", 1)[1].split()[0] in "RS"
            return False

        # The other threads go on until the main one has had a processor and taken the signal.
        eventually(lambda: not runs(), 30, f"{self.name} is paused", 0.001)

    def resume(self):
        self.process.send_signal(signal.SIGCONT)

    def stop(self, timeout=15.0):
        if self.alive:
            self.process.send_signal(signal.SIGTERM)
            try:
                self.process.wait(timeout)
            except subprocess.TimeoutExpired:
                self.kill()
                raise CheckFailed(f"{self.name} did not stop within {timeout:g} s of SIGTERM") from None

    def wait_for_exit(self, timeout):
        try:
            return self.process.wait(timeout)
        except subprocess.TimeoutExpired:
            raise CheckFailed(f"{self.name} still runs after {timeout:g} s") from None

    def wait_for_log(self):
        """Waits until the daemon has written the lines that it has logged so far. Its threads for that sleep then."""
        deadline = time.monotonic() + 10
        while self.alive and {"R", "D"} & set(thread_states(self.process.pid, "logger").values()) and time.monotonic() < deadline:
            time.sleep(0.002)

    def output(self):
        """The output since the last start."""
        self.wait_for_log()
        text = self.log.read_text(errors="replace")
        return text[text.rindex("$ ") :].partition("\n")[2] if "$ " in text else text

    def healthy(self):
        with contextlib.suppress(OSError):
            answer = request("GET", f"{self.url}/health", timeout=2)
            return answer.status == 200 and "true" in answer.text
        return False

    def leads(self):
        with contextlib.suppress(OSError, ValueError):
            return request("GET", f"{self.url}/v2/stats/self", timeout=2).json.get("state") == "StateLeader"
        return False


def is_running(pid):
    """Whether the process exists, and is not only waiting for its parent."""
    try:
        with open(f"/proc/{pid}/stat") as stat:
            return ") Z " not in stat.read()
    except OSError:
        return False


def can_write(member, path):
    """Whether a write succeeds."""
    try:
        return request("PUT", member.key(path), {"value": "v"}, timeout=5).status in (200, 201)
    except OSError:
        return False


class Context:
    """The environment of a check: a directory, the programs, and the members, which end with the check."""

    def __init__(self, programs, target, scratch=None):
        self.programs = programs
        self.target = target
        self.dir = pathlib.Path(tempfile.mkdtemp(prefix="e2e-", dir=scratch))
        self.members = []
        self.history = deque(maxlen=40)
        self.notes = []
        self.cleanups = []

    def note(self, text):
        """Adds a measurement to the output of a successful check."""
        self.notes.append(text)

    @property
    def is_etcd(self):
        return self.target == "etcd"

    @property
    def certificates(self):
        """The certificates, or None without TLS."""
        return _certificates

    @property
    def client_settings(self):
        """The environment variables that give certificates and credentials to `etcdctl` and to the programs in tests/clients."""
        settings = _certificates.client_settings if _certificates else {}
        return settings | ({"ETCDCTL_USERNAME": _user} if _user else {})

    @property
    def user(self):
        """The name and password of the client, or None if authentication is disabled."""
        return _user

    @property
    def expiry_lateness(self):
        """Allowed delay of an expiry in seconds. etcd deletes expired keys every half second."""
        return 1.0 if self.is_etcd else 0.1

    def close(self):
        for member in self.members:
            if member.alive:
                member.process.kill()
        for member in self.members:
            if member.process is not None:
                member.process.wait()
        for cleanup in reversed(self.cleanups):
            cleanup()
        shutil.rmtree(self.dir, ignore_errors=True)

    def evidence(self):
        """The last requests, and the end of each log."""
        lines = ["last commands:"]
        lines += [f"  {entry}" for entry in self.history.copy()]
        for member in self.members:
            state = "running" if member.alive else f"ended: {member.process and member.process.returncode}"
            lines.append(f"log of {member.name} ({state}), its end:")
            if member.log.exists():
                lines += [f"  {line}" for line in member.log.read_text(errors="replace").splitlines()[-20:]]
        return "\n".join(lines)

    # Requests.

    def http(self, method, url, form=None, timeout=REQUEST_TIMEOUT):
        sent = f"{method} {url}" + (f" {urllib.parse.urlencode(form)[:200]}" if form is not None else "")
        try:
            answer = request(method, url, form, timeout)
        except OSError as error:
            self.history.append(f"{sent} -> {error}")
            raise CheckFailed(f"{sent}: {error}") from error
        self.history.append(f"{sent} -> {answer.status} {answer.text.strip()[:300]}")
        return answer

    def put(self, member, path, value, **form):
        answer = self.http("PUT", member.key(path), {"value": value} | form)
        expect(answer.status in (200, 201), f"PUT {path} on {member.name}: {answer.status} {answer.text.strip()}")
        return answer

    def get(self, member, path, **query):
        return self.http("GET", member.key(path, **({"quorum": "true"} | query)))

    def run(self, *argv, env=None, timeout=30.0, stdin=""):
        """Runs a program, and waits for its end."""
        argv = list(map(str, argv))
        clean = {name: value for name, value in os.environ.items() if not name.startswith("ETCD")}
        clean |= self.client_settings
        try:
            done = subprocess.run(argv, env=clean | (env or {}), input=stdin, capture_output=True, text=True, timeout=timeout)
        except subprocess.TimeoutExpired:
            raise CheckFailed(f"{' '.join(argv)}: still running after {timeout:g} s") from None
        self.history.append(f"$ {' '.join(argv)} -> {done.returncode} {done.stdout.strip()[:300]!r} {done.stderr.strip()[:300]!r}")
        return done

    # Members.

    def member(self, name, *arguments, program=None, env=None, host="127.0.0.1", ports=None, data=True, prefix=()):
        """Creates a member without starting it. Replaces `{client}`, `{peer}` and `{data}` in the arguments and in the environment."""
        client, peer = ports or (free_port(), free_port())
        # Members of different clusters may have the same name, but need different directories.
        label = name
        while any(other.log.stem == label for other in self.members):
            label += "x"
        directory = self.dir / f"{label}.data"
        places = {"client": f"{host}:{client}", "peer": f"{host}:{peer}", "data": str(directory)}
        argv = [*prefix, program or self.programs["quorate"]]
        argv += [str(argument).format(**places) for argument in arguments]
        if data:
            argv += ["--data-dir", directory]
        env = {key: value.format(**places) for key, value in (env or {}).items()}
        if _certificates:
            env |= _certificates.member_settings(name)
        made = Member(name, argv, self.dir / f"{label}.log", env, client, peer, directory, host, prefix)
        self.members.append(made)
        return made

    def old_style(self, name, discovery=None, **options):
        """Creates a member with the flags of etcd 0.4."""
        arguments = ["-name", name, "-addr", "{client}", "-peer-addr", "{peer}"]
        if discovery:
            arguments += ["-discovery", discovery]
        return self.member(name, *arguments, **options)

    def urls(self):
        """The flags of 2.x for the addresses of a member."""
        client, peer = f"{scheme()}://{{client}}", f"{scheme()}://{{peer}}"
        return [
            "--listen-client-urls", client, "--advertise-client-urls", client,
            "--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer,
        ]  # fmt: skip

    def etcd(self, name, *arguments, **options):
        """Creates a real etcd with the flags of 2.x."""
        return self.member(
            name, "--enable-v2=true", "--name", name,
            *self.urls(), "--logger", "zap", "--log-level", "error", *arguments,
            program=self.programs["etcd"], **options,
        )  # fmt: skip

    def static_cluster(self, size=3, token="e2e", start=True, extra=(), **options):
        """Creates a cluster from a list. The options are those of `member`."""
        members = self.listed_members(size, token, extra, **options)
        if start:
            for member in members:
                member.start()
            self.wait_healthy(members)
            if _user:
                self.enable_authentication(members[0])
        return members

    def listed_members(self, size, token, extra, **options):
        """Creates members on this machine, with the flags of 2.x."""
        ports = [(free_port(), free_port()) for _ in range(size)]
        initial = ",".join(f"m{number}={scheme()}://127.0.0.1:{peer}" for number, (_, peer) in enumerate(ports, 1))
        members = []
        for number, pair in enumerate(ports, 1):
            name = f"m{number}"
            cluster = ["--initial-cluster", initial, "--initial-cluster-state", "new", "--initial-cluster-token", token, *extra]
            if self.is_etcd:
                members.append(self.etcd(name, *cluster, ports=pair, **options))
            else:
                members.append(self.member(name, "--name", name, *self.urls(), *cluster, ports=pair, **options))
        return members

    def enable_authentication(self, member):
        """Creates `root` and the user of the clients."""
        rights = {"kv": {"read": ["/*"], "write": ["/*"]}}
        (root, root_password), (name, password) = ROOT.split(":"), _user.split(":")
        for path, body in (
            (f"users/{root}", {"user": root, "password": root_password}),
            ("roles/all", {"role": "all", "permissions": rights}),
            (f"users/{name}", {"user": name, "password": password, "roles": ["all"]}),
            ("enable", None),
        ):
            answer = request("PUT", f"{member.url}/v2/auth/{path}", body=json.dumps(body).encode())
            expect(answer.status in (200, 201), f"PUT /v2/auth/{path}: {answer.status} {answer.text}")

    def wait_healthy(self, members, timeout=START_TIMEOUT):
        def all_healthy():
            for member in members:
                expect(member.alive, f"{member.name} ended while starting: {member.process.returncode}")
            return all(member.healthy() for member in members)

        eventually(all_healthy, timeout, f"{', '.join(member.name for member in members)} healthy")

    def leader(self, members, timeout=10.0):
        return eventually(
            lambda: next((member for member in members if member.alive and member.leads()), None), timeout, "a leader"
        )

    def discovery_service(self):
        """Starts a single member as a discovery service."""
        member = self.old_style("discovery").start()
        self.wait_healthy([member])
        return member

    def new_token(self, service, size=3):
        """Requests a discovery URL with curl."""
        done = self.run("curl", "--silent", "--show-error", f"{service.url}/new?size={size}")
        lines = [line for line in done.stdout.splitlines() if line.startswith("http")]
        expect(done.returncode == 0 and len(lines) == 1, f"/new?size={size} returned {done.stdout!r} {done.stderr!r}")
        return lines[0]

    def expect_forms(self, members):
        """Checks that all members list each other, and return the writes of each other."""
        self.wait_healthy(members)
        names = sorted(member.name for member in members)
        for member in members:
            def lists_all(member=member):
                listed = self.http("GET", f"{member.url}/v2/members").json["members"]
                return sorted(entry["name"] for entry in listed) == names

            eventually(lists_all, 10, f"{member.name} lists {names}")
        for number, writer in enumerate(members):
            self.put(writer, f"/formed/{number}", writer.name)
            for reader in members:
                answer = self.get(reader, f"/formed/{number}")
                expect(answer.status == 200, f"{reader.name} does not return a write that {writer.name} has acknowledged: {answer.text}")
                expect_equal(answer.node["value"], writer.name, f"/formed/{number} on {reader.name}")

    def expect_refusal(self, member, pattern, timeout=20.0, one_line=True):
        """Checks that the member ends with code 1 or 2 and an error message that matches `pattern`, without a panic.

        With `one_line`, the message is the last line and the only error. Otherwise other lines may follow, because a member
        continues to log while it stops.
        """
        code = member.wait_for_exit(timeout)
        output = member.output()
        lines = [line for line in output.splitlines() if line.strip()]
        expect(code in (1, 2), f"{member.name}: exit code {code}, not 1 or 2; it printed {output!r}")
        expect("panicked" not in output and "backtrace" not in output, f"{member.name} panicked: {output!r}")
        expect(lines, f"{member.name} ended with {code} and without output")
        where = lines[-1:] if one_line else lines
        expect(any(re.search(pattern, line, re.IGNORECASE) for line in where), f"{member.name}: {where!r} does not match {pattern!r}")
        errors = [line for line in lines if not LOG_LINE.match(line)]
        expect(not one_line or len(errors) == 1, f"{member.name}: more than one line of error: {output!r}")
