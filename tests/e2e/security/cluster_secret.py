"""The cluster secret: a fleet with one open port, a list in place of a token, hosts without the secret, and a new secret."""

import base64
import contextlib
import glob
import gzip
import itertools
import json
import pathlib
import shutil
import socket
import ssl
import threading

from support import gateway
from support.checking import BRIDGE, check, expect, expect_equal
from support.cluster import ROOT, credentials, free_port, request
from support.cluster_secret import AWAITS_LIST, FILE, FORWARDS, KEY, VALUE, ListFleet, expect_no_cluster, wait_with_restarts
from support.disks import DISK_MIB, fill, free_disk, give_own_disk
from support.driver import Driver, Loop, Services, expect_alive
from support.fleet import (
    NEVER,
    Fleet,
    LoopbackFleet,
    SecretFleet,
    answering_name,
    healing,
    new_secret,
    secret_file,
    wait_for,
    wait_for_log,
    wait_for_reserve,
    wipe,
)
from support.hosts import Hosts
from support.links import SlowLinks
from support.manual import blocks
from support.operating import PATIENCE, Client

FOUR_PLACES = ("-cluster-max-members", 4)
METRICS_PORT = 2381
# In seconds, as in the manual.
TTL = 10
# The first byte of a connection with TLS.
HANDSHAKE = b"\x16"
# The protocol with which a forwarder passes a client to the peer port.
TUNNEL = "quorate-client"
ANOTHER_SECRET = "the other side has another cluster secret"
NEEDS_SECRET = "only for machines with the cluster secret"


def try_on(ctx, machine, program, *arguments, user=ROOT):
    """Runs one of our programs on a machine, without an endpoint."""
    env = {"TMPDIR": str(ctx.dir)} | ({"ETCDCTL_USERNAME": user} if ctx.user else {})
    return ctx.run(*machine.prefix, ctx.programs[program], *arguments, env=env, timeout=PATIENCE)


def wait_for_status(ctx, machine, code, text):
    """Waits until `quorate status` on a machine has this exit code and text. Returns the rows of its members."""

    def shows_it():
        done = try_on(ctx, machine, "quorate", "status", "--json", user=ctx.user)
        return done.returncode == code and text in done.stdout and json.loads(done.stdout)["members"]

    return wait_for(shows_it, f"the status on {machine.name} exits with {code}, and says {text!r}")


def on(ctx, machine, program, *arguments, user=ROOT):
    """Like `try_on`, for a command that must succeed. Returns its output."""
    done = try_on(ctx, machine, program, *arguments, user=user)
    expect_equal(done.returncode, 0, f"the exit code of {arguments} on {machine.name} ({done.stdout} {done.stderr})")
    return done.stdout


def stored(machine):
    """All bytes in the data directory of a machine."""
    contents = []
    for path in machine.data.rglob("*"):
        # A running member may have deleted the file.
        with contextlib.suppress(FileNotFoundError, IsADirectoryError):
            contents.append(path.read_bytes())
    return b"".join(contents)


def has_secret(data, secret):
    return secret.encode() in data or base64.urlsafe_b64decode(secret + "=") in data


class Capture:
    """Records the IP packets on the bridge of the test hosts."""

    IP, ALL_PROTOCOLS = b"\x08\x00", 3

    def __init__(self, ctx, hosts):
        # A bridge otherwise shows only the packets for its own address.
        hosts.ip("link", "set", hosts.bridge, "promisc", "on")
        self.socket = socket.socket(socket.AF_PACKET, socket.SOCK_RAW)
        ctx.cleanups.append(self.socket.close)
        self.socket.bind((hosts.bridge, self.ALL_PROTOCOLS))
        self.own_address, self.frames = socket.inet_aton(hosts.bridge_address), []
        self.loop = Loop(ctx, "capture", 0, lambda: self.frames.append(self.socket.recv(1 << 17)))

    def between_machines(self):
        """Leaves out the packets of the test and of the discovery service."""
        expect_alive([self.loop])
        return b"".join(frame for frame in self.frames if frame[12:14] == self.IP and self.own_address not in (frame[26:30], frame[30:34]))


def members_that_answer(ctx, machine):
    return [row["name"] for row in wait_for_status(ctx, machine, 0, '"healthy": true') if row["version"]]


def use_each_machine(fleet):
    """Writes with `etcdctl` on each machine, and runs the tools of an operator there. Returns the backups."""
    ctx, backups, members = fleet.ctx, [], sorted(entry["name"] for entry in fleet.listed())
    for machine in fleet.running:
        on(ctx, machine, "etcdctl", "set", f"{KEY}/{machine.name}", VALUE, "--ttl", 600, user=ctx.user)
    for machine in fleet.running:
        expect_equal(list(Client(machine, ctx.user).values(KEY).values()), [VALUE] * len(fleet.running), f"the values on {machine.name}")
        wait_for(lambda m=machine: members_that_answer(ctx, m) == members, f"the status on {machine.name} has all members")
        page = request("GET", f"{machine.url}/", headers={"Accept": "text/html"})
        expect(page.status == 200 and "<script" in page.text, f"the page of {machine.name}: {page.status}")
        shown = request("GET", f"{machine.url}/v2/status").json
        expect_equal(sorted(entry["name"] for entry in shown["members"]), members, f"the members for the page of {machine.name}")
        on(ctx, machine, "quorate", "ctl", "upgrade", "finish")
        file = ctx.dir / f"{machine.name}.gz"
        on(ctx, machine, "quorate", "backup", "--out", file)
        backups.append(gzip.decompress(file.read_bytes()))
        expect(KEY[1:].encode() in backups[-1], f"the backup on {machine.name} lacks the key")
    return backups


@check("secret-fleet", timeout=400, modes=("users",), needs=[BRIDGE])
def one_open_port(ctx):
    """Three voters, and a standby and a forwarder that join when the cluster has users."""
    fleet = SecretFleet(ctx, flags=(*FOUR_PLACES, "-listen-metrics-urls", f"http://0.0.0.0:{METRICS_PORT}"), vote_delay=NEVER)
    capture = Capture(ctx, fleet.hosts)
    voter, *_ = fleet.found(3)
    fleet.join()
    forwarder = fleet.join()
    wait_for_log([forwarder], FORWARDS)
    backups = use_each_machine(fleet)
    for machine in fleet.running:
        expect_equal(request("GET", f"http://{machine.host}:{METRICS_PORT}/health").status, 200, f"the health of {machine.name}")
    expect_equal(request("GET", forwarder.key(KEY), headers=credentials("app:wrong")).status, 401, "the status with a wrong password")
    expect(request("GET", f"{forwarder.url}/v2/backup").status in (401, 403), "a user who is not root gets a backup")

    driver = Driver(fleet, [Services.our_watch, Services.etcd_lease, Services.our_announce, Services.our_set], TTL)
    for machine in (voter, forwarder):
        driver.start_services(machine)
    driver.install(forwarder, ctx.programs["quorate"])
    expect(wait_for(lambda: answering_name(forwarder), "a member answers") != forwarder.name, "the forwarder has become a member")
    driver.install(voter, ctx.programs["quorate"])
    driver.verify_after_ttl()

    traffic = capture.between_machines()
    expect(len(traffic) > 50_000, f"the capture has only {len(traffic)} bytes")
    words = (KEY[1:], VALUE, "machines/", credentials(ctx.user)["Authorization"], "HTTP/")
    expect_equal([word for word in words if word.encode() in traffic], [], "the words in the capture")

    shown = [request("GET", voter.url + path, headers=credentials(ROOT)).text for path in ("/debug/vars", "/metrics", "/v2/status")]
    places = {
        "the capture": capture.frames,
        "a backup": backups,
        "a log": [program.log.read_bytes() for program in ctx.members],
        "a data directory": map(stored, [*fleet.machines, fleet.service]),
        "a response": map(str.encode, shown),
        "the settings": [on(ctx, voter, "quorate", "config", *voter.argv[len(voter.prefix) + 1 :]).encode()],
    }
    expect_equal([place for place, parts in places.items() if has_secret(b"".join(parts), fleet.secret)], [], "the places with the secret")


@check("secret-is-not-set", timeout=200, needs=[BRIDGE])
def without_a_secret(ctx):
    """The tools need no client port of another member, and the capture of `secret-fleet` shows what is not encrypted."""
    fleet = LoopbackFleet(ctx, size=2, vote_delay=NEVER)
    capture = Capture(ctx, fleet.hosts)
    fleet.found(2)
    use_each_machine(fleet)
    expect_equal([word for word in (KEY[1:], VALUE) if word.encode() not in capture.between_machines()], [], "the words that it lacks")


@check("secret-status-of-other-members", timeout=300, modes=("users",), needs=[BRIDGE])
def status_of_other_members(ctx):
    """Each machine shows the alarm of a standby, also another standby and a forwarder. Later, the standby freezes."""
    fleet = SecretFleet(ctx, size=1, flags=("-cluster-max-members", 3), vote_delay=NEVER)
    [voter], other, sick = fleet.found(1), fleet.join(), fleet.create()
    give_own_disk(ctx, sick)
    ctx.wait_healthy([sick.start()], PATIENCE)
    forwarder, [sick_id] = fleet.join(), fleet.ids(sick)
    fill(sick, DISK_MIB / 20)  # half of its reserve
    for machine in (voter, other, forwarder):
        wait_for_status(ctx, machine, 1, f"{sick.name} has the alarm NOSPACE")
        url = f"{machine.url}/v2/status?member="
        expect_equal(request("GET", url + sick_id, headers=credentials("app:wrong")).status, 401, "the status with a wrong password")
        expect_equal([request("GET", url + wrong).status for wrong in ("1", "x")], [502, 400], "the statuses for wrong IDs")
    free_disk(sick)
    wait_for_status(ctx, other, 0, '"healthy": true')

    fleet.pause(sick)
    rows = wait_for_status(ctx, other, 0, '"role": "down"')
    expect_equal([row["name"] for row in rows if row["role"] == "down"], [sick.name], "the members that are down")


@check("secret-file")
def file_of_the_secret(ctx):
    secret = new_secret(ctx)
    expect(secret != new_secret(ctx), "the command prints the same secret twice")
    for lines, problem in (
        ([secret[:31]], "at least 32"), ([secret, secret[:8]], "at least 32"), ([""], "no secret"), (["none"], "no secret"),
        ([f"{secret} # the new one"], "without spaces or comments"),
    ):  # fmt: skip
        member = ctx.member("refused", *ctx.urls(), env={FILE: secret_file(ctx, *lines)}).start()
        ctx.expect_refusal(member, problem, PATIENCE)
        expect(secret[:8] not in member.output(), f"the error shows the secret: {member.output()}")
    ctx.expect_refusal(ctx.member("missing", *ctx.urls(), env={FILE: str(ctx.dir / "missing")}).start(), "cannot read", PATIENCE)

    for env in ({FILE: secret}, {"ETCD_CLUSTER_SECRET": secret}):
        member = ctx.member("slip", *ctx.urls(), env=env).start()
        ctx.expect_refusal(member, FILE, PATIENCE)
        expect(secret[:8] not in member.output(), f"the error shows the secret: {member.output()}")
    open_file = pathlib.Path(secret_file(ctx))
    open_file.chmod(0o666)
    for value, warning in (("", "is empty"), (str(open_file), "all users can")):
        ctx.expect_refusal(ctx.member("slip", *ctx.urls(), "-strict-config", env={FILE: value}).start(), warning, PATIENCE, one_line=False)

    fleet = Fleet(ctx, size=1)
    fleet.join(env={FILE: secret_file(ctx, secret)})
    fleet.write(KEY)
    for number, text in enumerate((secret, f"\ufeff{secret}\r\n\r\n")):
        (ctx.dir / f"edited{number}").write_bytes(text.encode())
        fleet.expect_keys([KEY], [fleet.join(env={FILE: str(ctx.dir / f"edited{number}")})])


@check("secret-with-any-clock-and-address", timeout=200)
def any_clock_and_address(ctx):
    """Only `closed` keeps a machine with the secret out."""
    library = glob.glob("/usr/lib/*/faketime/libfaketime.so.1")
    expect(library, "libfaketime is not installed")
    fleet = Fleet(ctx, size=1, flags=("-cluster-secret-file", secret_file(ctx)), vote_delay=NEVER)
    fleet.join()
    fleet.write(KEY)
    for offset in ("-50y", "+50y"):
        wrong = fleet.join(env={"LD_PRELOAD": library[0], "FAKETIME": offset, "FAKETIME_DONT_FAKE_MONOTONIC": "1"})
        fleet.expect_keys([KEY], [wrong])

    [member_id] = fleet.ids(wrong)
    wrong.kill()
    moved = ctx.member(wrong.name, "-name", wrong.name, *ctx.urls(), *fleet.flags, host="127.0.0.2")
    shutil.move(wrong.data, moved.data)
    fleet.write("/later")
    fleet.expect_keys([KEY, "/later"], [moved.start()])
    expect_equal(fleet.ids(moved), [member_id], "the ID at the new address")

    healing(fleet, "--newcomers", "closed")
    late = fleet.create().start()
    wait_for_log([late], "closed to newcomers")
    expect_equal(fleet.ids(late), [], "the IDs of a newcomer of a closed cluster")


@check("secret-and-list", timeout=400)
def with_a_list(ctx):
    env = {FILE: secret_file(ctx)}
    fleet = ListFleet(ctx, 3, env)
    first, second, third = founders = list(fleet.machines)
    expect_no_cluster([third.start(), first.start()], AWAITS_LIST)
    second.start()
    ctx.wait_healthy(founders, PATIENCE)
    wait_for(lambda: [fleet.settings().get(name) for name in ("enabled", "activeSize")] == [True, 3], "the cluster heals, with 3 voters")
    fleet.write(KEY)

    # Each volume is lost in turn.
    for machine in founders:
        ctx.wait_healthy([wipe(machine).start()], PATIENCE)
    fleet.wait_for_voters()
    fleet.expect_keys([KEY])

    # A majority of the list is empty, but the silent machine has the data.
    for machine in founders:
        machine.kill()
    expect_no_cluster([wipe(first).start(), wipe(second).start()], AWAITS_LIST)
    third.argv.append("-force-new-cluster")
    wait_with_restarts(founders)
    fleet.wait_for_voters()
    fleet.expect_keys([KEY])

    further = fleet.join(env=env)
    first.kill()
    fleet.wait_for_voters(among=[second, third, further])
    fleet.expect_keys([KEY])


@check("secret-and-list-as-documented", timeout=200, needs=[BRIDGE])
def documented_list(ctx):
    """Like the StatefulSet, the machines also have `-peers` that lead to the founders."""
    settings, _ = blocks("Use a list instead of a token")
    hosts, file, machines = Hosts(ctx, 3), secret_file(ctx), []
    for number in (1, 2, 3):
        own = settings.replace("ADDR=10.0.0.1", f"ADDR=10.0.0.{number}").replace("10.0.0.", "10.77.0.").replace("/etc/quorate/secret", file)
        env = dict(line.split("=", 1) for line in own.splitlines()) | {"ETCD_NAME": f"n{number}", "ETCD_PEERS": "localhost:7001"}
        machines.append(ctx.member(f"n{number}", env=env, prefix=hosts.prefix(number)).start())
    for machine in machines:
        wait_for(lambda m=machine: ctx.run(*m.prefix, ctx.programs["quorate"], "status").returncode == 0, f"{machine.name} is healthy")
    wait_for(lambda: "survives the failure of 1 more voter" in try_on(ctx, machines[0], "quorate", "status").stdout, "all three vote")


@check("secret-and-list-of-empty-machines", timeout=200)
def list_of_empty_machines(ctx):
    """Only a further machine has the data, and `-peers` leads to it."""
    env = {FILE: secret_file(ctx)}
    fleet = ListFleet(ctx, 1, env)
    [founder] = fleet.machines
    ctx.wait_healthy([founder.start()], PATIENCE)
    fleet.write(KEY)
    further = fleet.join(env=env)
    wait_for_reserve(fleet, 0, 1)
    founder.stop(PATIENCE)
    fleet.wait_for_voters(among=[further])
    wipe(founder).argv += ["-peers", f"127.0.0.1:{further.peer_port}"]
    ctx.wait_healthy([founder.start()], PATIENCE)
    fleet.expect_keys([KEY])


@check("secret-and-list-of-an-existing-cluster", timeout=200)
def existing_cluster(ctx):
    fleet = ListFleet(ctx, 2, env={}, vote_delay=None)
    ctx.wait_healthy([machine.start() for machine in fleet.machines], PATIENCE)
    fleet.write(KEY)
    env = {FILE: secret_file(ctx)}
    for machine in fleet.machines:
        machine.kill()
        machine.env = env
    ctx.wait_healthy([machine.start() for machine in fleet.machines], PATIENCE)
    further = fleet.create(env=env).start()
    expect_no_cluster([further], "quorate healing on")
    healing(fleet, "on")
    wait_with_restarts([further])
    fleet.expect_keys([KEY])


def expect_kept_out(fleet, env, reason):
    """A machine with the token says why it cannot join. It gets no key, and is not listed."""
    stranger = fleet.create(env=env).start()
    expect_no_cluster([stranger], reason)
    stranger.kill()
    expect(KEY[1:].encode() not in stored(stranger), f"{stranger.name} has the key")
    expect_equal(fleet.ids(stranger), [], f"the IDs of {stranger.name}")


def answer_without_certificate(member, protocol):
    """What the peer port sends after a request with TLS."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.set_alpn_protocols([protocol])
    # With TLS 1.3, the handshake of a client ends before the server has looked at its certificate.
    with socket.create_connection((member.host, member.peer_port), PATIENCE) as plain, context.wrap_socket(plain) as connection:
        expect_equal((connection.version(), connection.selected_alpn_protocol()), ("TLSv1.3", protocol), "the protocols")
        with contextlib.suppress(ssl.SSLError, ConnectionError):
            connection.sendall(f"GET /v2/keys{KEY} HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n".encode())
            return connection.recv(4096)
    return b""


@check("secret-keeps-strangers-out", timeout=200)
def strangers(ctx):
    fleet = Fleet(ctx, size=1)
    member = fleet.join(env={FILE: secret_file(ctx)})
    fleet.write(KEY)
    expect_kept_out(fleet, {}, NEEDS_SECRET)
    wait_for_log([member], "the caller has no cluster secret")
    expect_kept_out(fleet, {FILE: secret_file(ctx)}, ANOTHER_SECRET)
    for path in ("/members", "/version", f"/v2/keys{KEY}"):
        answer = request("GET", f"http://{member.host}:{member.peer_port}{path}")
        expect(answer.status == 400 and NEEDS_SECRET in answer.text, f"{path} on the peer port: {answer.status} {answer.text}")
    for protocol in ("http/1.1", "h2", TUNNEL):
        expect_equal(answer_without_certificate(member, protocol), b"", f"the answer with {protocol}")

    # A machine with a secret does not join a cluster without one either.
    plain = Fleet(ctx, size=1, discovery=("-discovery", ctx.new_token(fleet.service, 1)))
    plain.join()
    plain.write(KEY)
    expect_kept_out(plain, {FILE: secret_file(ctx)}, "the other side has no cluster secret")


@check("secret-differs-among-founders", timeout=200)
def different_founders(ctx):
    """Any two of the three at the token would be a quorum."""
    fleet = Fleet(ctx)
    founders = [fleet.create(env=env).start() for env in ({FILE: secret_file(ctx)}, {FILE: secret_file(ctx)}, {})]
    expect_no_cluster(founders, "cluster secret")
    for machine in founders:
        machine.kill()

    listed = ListFleet(ctx, 2, env={}).machines
    for machine in listed:
        machine.env = {FILE: secret_file(ctx)}
    expect_no_cluster([machine.start() for machine in listed], ANOTHER_SECRET)


class ChangingLinks(SlowLinks):
    """Proxies that invert the last bit of all that they read, while `is_changing` is set."""

    def __init__(self):
        super().__init__(0)
        self.is_changing, self.changes = False, 0

    async def carry(self, reader, writer):
        with contextlib.suppress(OSError):
            while data := await reader.read(1 << 16):
                self.changes += self.is_changing
                writer.write(data[:-1] + bytes([data[-1] ^ self.is_changing]))
        writer.close()


@check("secret-behind-a-proxy-that-changes-bytes", timeout=200)
def changed_bytes(ctx):
    fleet, links = Fleet(ctx, size=1, flags=("-cluster-secret-file", secret_file(ctx)), vote_delay=NEVER), ChangingLinks()

    def start_behind_proxy():
        ports = free_port(), free_port()
        return fleet.create("-initial-advertise-peer-urls", f"http://127.0.0.1:{links.add(ports[1])}", ports=ports).start()

    leader = start_behind_proxy()
    ctx.wait_healthy([leader], PATIENCE)
    fleet.write(KEY)
    links.is_changing = True
    # This machine has the right secret.
    expect_kept_out(fleet, {}, "waiting for an answer of the running cluster")

    # On open connections, no changed message counts either.
    links.is_changing = False
    standby = start_behind_proxy()
    fleet.expect_keys([KEY], [standby])
    links.is_changing, before = True, links.changes
    gateway.put(leader, "/later", VALUE)
    wait_for(lambda: links.changes > before + 10, "the members connect again")
    expect_equal(gateway.pairs(standby, "/later", serializable=True), {}, "the new keys behind the proxy")
    links.is_changing = False
    fleet.expect_keys(["/later"], [standby])
    expect_equal(gateway.pairs(standby, "/later"), {"/later": VALUE}, "the new keys afterwards")


class Writer:
    """Writes new keys through all machines in turn, except the one that restarts. It repeats no write."""

    def __init__(self, fleet):
        self.fleet, self.machines, self.written, self.lock = fleet, list(fleet.running), [], threading.Lock()
        self.numbers = itertools.count()
        self.loop = Loop(fleet.ctx, "writer", 0.05, self.write)

    def write(self):
        with self.lock:
            number = next(self.numbers)
            machine, key = self.machines[number % len(self.machines)], f"/written/{number}"
            try:
                answer = request("PUT", machine.key(key), {"value": "v"}, timeout=PATIENCE)
            except OSError as error:
                raise OSError(f"a write through {machine.name}: {error}") from error
            expect_equal(answer.status, 201, f"the status of a write through {machine.name} ({answer.text})")
            self.written.append(key)

    def restart_in_turn(self, file):
        for machine in list(self.machines):
            with self.lock:
                self.machines.remove(machine)
            machine.stop(PATIENCE)
            machine.env[FILE] = file
            self.fleet.ctx.wait_healthy([machine.start()], PATIENCE)
            with self.lock:
                self.machines.append(machine)
            goal = len(self.written) + len(self.machines)
            wait_for(lambda goal=goal: expect_alive([self.loop]) or len(self.written) >= goal, "each machine accepts a write")

    def finish(self):
        self.loop.kill()
        self.loop.join()
        expect_alive([self.loop])
        self.fleet.expect_keys(self.written)


def expect_no_fallback(machine):
    """A host without TLS answers at the address of a member. The others still begin each connection with TLS."""
    machine.kill()
    with socket.create_server((machine.host, machine.peer_port)) as server:
        server.settimeout(PATIENCE)
        for _ in range(8):
            with server.accept()[0] as connection:
                connection.settimeout(PATIENCE)
                expect(connection.recv(4096)[:1] in (HANDSHAKE, b""), "a machine connects without TLS")
                connection.sendall(b"HTTP/1.1 400 Bad Request\r\nContent-Length: 0\r\n\r\n")


def move_under_writes(ctx, old, new):
    """Three voters, a standby and a forwarder go through the rounds of the manual. Returns their fleet."""
    fleet = Fleet(ctx, flags=FOUR_PLACES, vote_delay=NEVER)
    env = {} if old == "none" else {FILE: secret_file(ctx, old)}
    fleet.start(4, env=env)
    wait_for_log([fleet.join(env=env)], FORWARDS)
    fleet.write(KEY)
    writer = Writer(fleet)
    for lines in ((old, new), (new, old), (new,)):
        writer.restart_in_turn(secret_file(ctx, *lines))
    writer.finish()
    ctx.note(f"{len(writer.written)} writes")
    return fleet


@check("secret-is-introduced", timeout=400)
def introduced(ctx):
    fleet = move_under_writes(ctx, "none", new_secret(ctx))
    expect_kept_out(fleet, {}, NEEDS_SECRET)
    expect_no_fallback(fleet.voters()[0])


@check("secret-changes", timeout=400, slow=True)
def changes(ctx):
    old = new_secret(ctx)
    fleet = move_under_writes(ctx, old, new_secret(ctx))
    expect_kept_out(fleet, {FILE: secret_file(ctx, old)}, ANOTHER_SECRET)


@check("secret-is-lost")
def lost(ctx):
    fleet = Fleet(ctx, size=2, vote_delay=NEVER)
    machines, file = fleet.start(2, env={FILE: secret_file(ctx)}), secret_file(ctx)
    fleet.write(KEY)
    for machine in machines:
        machine.kill()
        machine.env[FILE] = file
    ctx.wait_healthy([machine.start() for machine in machines], PATIENCE)
    fleet.expect_keys([KEY])
