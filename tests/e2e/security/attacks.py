"""Other hosts attack a cluster in its default configuration. The cluster must continue to serve its clients."""

import contextlib
import multiprocessing
import select
import socket
import threading
import time

from support.checking import PROCESSOR, allow_open_files, check, expect
from support.cluster import connect, request

# The members may open this many files. With the usual limits, the attacks would need more connections.
OPEN_FILES = 3000
# In bytes. The largest value that a member accepts is a bit larger.
LARGE = 1_500_000
# How many connections each attacker opens to a member.
CONNECTIONS = {"watches": 1500, "bodies": 50, "responses": 20, "streams": 20, "peers": 560}


def connect_from(source, port, receive_buffer=None):
    connection = socket.socket()
    if receive_buffer:
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, receive_buffer)
    connection.settimeout(5)
    connection.bind((source, 0))
    connection.connect(("127.0.0.1", port))
    return connection


def send_and_wait(source, port, count, data, receive_buffer=None):
    """Sends the same data on many connections, and reads nothing. Repeats it, because the server closes some of them."""
    while True:
        connections = []
        for _ in range(count):
            with contextlib.suppress(OSError):
                connections.append(connect_from(source, port, receive_buffer))
                connections[-1].sendall(data)
        time.sleep(8)


def get(path):
    return f"GET /v2/keys{path} HTTP/1.1\r\nHost: a\r\n\r\n".encode()


def open_watches(port):
    """Uses up connections and file descriptors."""
    send_and_wait("127.0.0.9", port, CONNECTIONS["watches"], get("/none?wait=true"))


def send_unfinished_bodies(port):
    head = f"PUT /v2/keys/none HTTP/1.1\r\nHost: a\r\nContent-Type: application/x-www-form-urlencoded\r\nContent-Length: {LARGE}\r\n\r\n"
    send_and_wait("127.0.0.10", port, CONNECTIONS["bodies"], head.encode() + b"value=".ljust(LARGE - 1, b"x"))


def leave_responses_unread(port):
    send_and_wait("127.0.0.11", port, CONNECTIONS["responses"], get("/attacked/large?quorum=false"), 2048)


def leave_events_unread(port):
    path = "/attacked?wait=true&stream=true&recursive=true"
    send_and_wait("127.0.0.12", port, CONNECTIONS["streams"], get(path), 2048)


def occupy_peer_port(port):
    """Keeps HTTP/2 connections open by answering pings, and replaces those that the server closes."""
    preface = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + bytes(3) + b"\4" + bytes(5)
    settings, ping, is_answer = 4, 6, 1
    poll, connections = select.epoll(), {}
    while True:
        for _ in range(min(40, CONNECTIONS["peers"] - len(connections))):
            with contextlib.suppress(OSError):
                connection = connect_from("127.0.0.13", port)
                connection.sendall(preface)
                connections[connection.fileno()] = connection
                poll.register(connection, select.EPOLLIN)
        time.sleep(0.1)
        for descriptor, _ in poll.poll(0):
            received = b""
            with contextlib.suppress(OSError):
                received = connections[descriptor].recv(65536)
                frames = received
                while len(frames) >= 9:
                    end, kind, flags = 9 + int.from_bytes(frames[:3], "big"), frames[3], frames[4]
                    if kind in (settings, ping) and not flags & is_answer:
                        content = frames[9:end] if kind == ping else b""
                        head = len(content).to_bytes(3, "big") + bytes([kind, is_answer]) + bytes(4)
                        connections[descriptor].sendall(head + content)
                    frames = frames[end:]
            if not received:
                poll.unregister(descriptor)
                connections.pop(descriptor).close()


@contextlib.contextmanager
def attacked(members):
    """Attacks the members with processes, so that the threads of this one can measure times."""
    context = multiprocessing.get_context("fork")
    attacks = [(attack, members[0].client_port) for attack in (open_watches, send_unfinished_bodies, leave_responses_unread, leave_events_unread)]
    attacks += [(occupy_peer_port, member.peer_port) for member in members]
    processes = [context.Process(target=attack, args=(port,), daemon=True) for attack, port in attacks]
    for process in processes:
        process.start()
    try:
        yield
        for process in processes:
            expect(process.is_alive(), f"an attacker failed: {process}")
    finally:
        for process in processes:
            process.kill()
            process.join()


class Client(threading.Thread):
    """Writes and reads a key, each time on a new connection, and measures the time."""

    def __init__(self, member, stop):
        super().__init__(daemon=True)
        self.member, self.stop, self.seconds, self.failures = member, stop, [], []

    def run(self):
        number = 0
        while not self.stop.is_set():
            number += 1
            for method, form in (("PUT", {"value": number}), ("GET", None)):
                started = time.monotonic()
                try:
                    answer = request(method, self.member.key(f"/clients/{self.member.name}"), form)
                    if answer.status not in (200, 201) or answer.node["value"] != str(number):
                        self.failures.append(f"{method}: {answer.status} {answer.text}")
                except OSError as error:
                    self.failures.append(f"{method}: {error}")
                self.seconds.append(time.monotonic() - started)
            time.sleep(0.02)


def resident_mib(member):
    with open(f"/proc/{member.process.pid}/status") as status:
        return next(int(line.split()[1]) for line in status if line.startswith("VmRSS")) >> 10


def measure(members, work):
    """Sends requests to the members while `work` runs. Returns the time that 90 % of them took at most, and their number."""
    stop = threading.Event()
    clients = [Client(member, stop) for member in members]
    for client in clients:
        client.start()
    try:
        work()
    finally:
        stop.set()
        for client in clients:
            client.join(15)
    for client in clients:
        expect(not client.failures, f"{len(client.failures)} requests to {client.member.name} failed: {client.failures[:3]}")
    seconds = sorted(time for client in clients for time in client.seconds)
    # A successful attack delays most requests. A busy machine may delay a few of these few hundred.
    return seconds[len(seconds) * 9 // 10], len(seconds)


@check("attacks", timeout=240, needs=[PROCESSOR])
def attacks(ctx):
    allow_open_files(2 * OPEN_FILES)
    members = ctx.static_cluster(prefix=("prlimit", f"--nofile={OPEN_FILES}"))
    # In JSON, this value is six times as long.
    connection = connect(members[0], 30)
    connection.request("PUT", "/v2/keys/attacked/large", b"value=" + b"<" * LARGE, {"Content-Type": "application/x-www-form-urlencoded"})
    expect(connection.getresponse().status == 201, "the large value was refused")
    connection.close()
    follower = next(member for member in members[1:] if member is not ctx.leader(members))
    others = [member for member in members if member is not follower]

    def use_cluster():
        # Each of these keys would need 0.4 MB of memory.
        for number in range(50):
            deep = ctx.http("PUT", members[0].key(f"/{number}" + ("/" + "a" * 29) * 511), {"value": "v"})
            expect(deep.status == 400, f"a key with 512 levels: {deep.status}")
        # The log needs new files for these values.
        for number in range(40):
            ctx.put(others[1], f"/attacked/{number % 10}", "x" * 1_000_000)
        follower.stop()
        follower.start()
        ctx.wait_healthy([follower])
        ctx.put(follower, "/after", "restart")

    usual, _ = measure(others, lambda: time.sleep(3))
    with attacked(members):
        time.sleep(3)
        slow, count = measure(others, use_cluster)
        resident = max(map(resident_mib, members))
    # A busy machine is slow without attacks, too.
    expect(slow < max(1, 10 * usual), f"10 % of {count} requests took more than {slow:.2f} s, and {usual:.2f} s without the attacks")
    ctx.wait_healthy(members, timeout=5)
    for member in members:
        log = member.log.read_text(errors="replace")
        expect("panicked" not in log, f"{member.name} panicked")
        expect(len(log) < 200_000, f"the attacks have caused {len(log)} bytes in the log of {member.name}")
    ctx.note(f"p90 of {count} requests: {slow * 1000:.0f} ms ({usual * 1000:.0f} ms before the attacks); up to {resident} MiB of memory")
