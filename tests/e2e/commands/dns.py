"""`quorate dns` answers dig, and survives bad clients and a lost cluster."""

import contextlib
import pathlib
import random
import re
import socket
import struct

from support import gateway
from support.checking import check, eventually, expect, expect_equal
from support.name_server import IN, A, encode
from support.operating import PATIENCE, put_op, quorate
from support.service_lookups import Server

MANUAL = pathlib.Path(__file__).resolve().parents[3] / "deploy/services.md"


@check("dns-answers")
def answers(ctx):
    [member] = ctx.static_cluster(size=1, start=False)
    server = Server(ctx, member)
    expect_equal(server.head("web.DOMAIN")[0], "SERVFAIL", "the code before the first keys")
    ctx.wait_healthy([member.start()])
    for name, value in (("1", "10.0.0.1:80"), ("2", "10.0.0.1:81"), ("bad", "x"), ("3", '{"host":"fd00::3","port":80}')):
        ctx.put(member, f"/services/web/{name}", value)
    # 20 SRV records fit into 1,232 bytes, but not with all their addresses.
    for service, count in (("some", 20), ("many", 120)):
        puts = [put_op(f"/services/{service}/{at}", f"10.1.0.{at}:80") for at in range(count)]
        gateway.call(member, "kv/txn", {"success": puts})
    gateway.put(member, "/services/mail", '{"Addr":"10.0.0.25:25"}')

    server.wait_for("mail.DOMAIN", "10.0.0.25")
    for protocol in ("+notcp", "+tcp"):
        server.wait_for(f"{protocol} wEb.DOMAIN", "10.0.0.1")
        server.wait_for(f"{protocol} web.DOMAIN AAAA", "fd00::3")
        targets = (f"1 1 {port} {name}.web.quorate.internal." for name, port in ((1, 80), (2, 81), (3, 80)))
        server.wait_for(f"{protocol} _web._tcp.DOMAIN SRV", *targets)
    server.wait_for("DOMAIN NS", "quorate.internal.")
    server.wait_for("DOMAIN A", "127.0.0.1")
    for option, flags in (("+dnssec", "flags: do;"), ("+nodnssec", "flags:;")):
        expect(f"EDNS: version: 0, {flags}" in server.dig(f"{option} web.DOMAIN"), f"the answer to {option} lacks {flags!r}")
    # The additional records include that of EDNS.
    for question, expected in (
        ("_web._tcp.DOMAIN SRV", ("NOERROR", "qr aa rd", 3, 0, 4)),
        ("+noedns web.DOMAIN MX", ("NOERROR", "qr aa rd", 0, 1, 0)),
        ("none.DOMAIN", ("NXDOMAIN", "qr aa rd", 0, 1, 1)),
        ("other.test", ("REFUSED", "qr rd", 0, 0, 1)),
        ("web.DOMAIN TXT CH", ("REFUSED", "qr rd", 0, 0, 1)),
        ("+opcode=update DOMAIN SOA", ("NOTIMP", "qr rd", 0, 0, 1)),
        ("+header-only", ("FORMERR", "qr rd", 0, 0, 1)),
        ("+edns=1 +noednsnegotiation web.DOMAIN", ("BADVERS", "qr rd", 0, 0, 1)),
        ("+noedns many.DOMAIN", ("NOERROR", "qr aa rd", 120, 0, 0)),
        ("+tcp _many._tcp.DOMAIN SRV", ("NOERROR", "qr aa rd", 120, 0, 121)),
    ):
        expect_equal(server.head(question), expected, question)
    for question, count in (("+bufsize=1232 _some._tcp.DOMAIN SRV", 20), ("+bufsize=8192 _many._tcp.DOMAIN SRV", 120)):
        expect_equal(server.head(f"+ignore {question}")[1:3], ("qr aa rd", count), f"{question}, whose addresses do not fit")
    for question in ("+noedns many.DOMAIN", "+bufsize=1232 _many._tcp.DOMAIN SRV"):
        expect("tc" in server.head(f"+ignore {question}")[1], f"{question} lacks the truncation flag")

    expect("/services/web/bad is left out" in server.process.output(), "the log does not name the bad value")
    found = [server.metric(name) for name in ("services", "instances", "invalid_instances", "truncated_responses_total")]
    expect_equal(found, [4, 144, 1, 3], "the metrics")
    names = set(re.findall(r"^quorate_dns_\w+", ctx.http("GET", f"http://{server.metrics}/metrics").text, re.MULTILINE))
    expect_equal(set(re.findall(r"quorate_dns_\w+", MANUAL.read_text())), names, "the metrics in the manual")

    # Without any member, the answers stay. Afterwards, they follow again.
    member.kill()
    eventually(lambda: server.metric("stale") == 1, PATIENCE, "the server notices the outage")
    server.wait_for("web.DOMAIN", "10.0.0.1")
    ctx.wait_healthy([member.start()])
    ctx.http("DELETE", member.key("/services/web", recursive="true"))
    eventually(lambda: server.head("web.DOMAIN")[0] == "NXDOMAIN", PATIENCE, "the name is gone")
    eventually(lambda: server.metric("stale") == 0, PATIENCE, "the server is current")

    for flags, code, text in (((), 1, "cannot listen on"), (("--domain", "a..b"), 2, "must be a name")):
        done = ctx.run(*server.argv, *flags)
        expect(done.returncode == code and text in done.stderr, f"dns {flags}: {done}")
    server.process.stop()
    expect_equal(server.process.process.returncode, 0, "the exit code after SIGTERM")


@check("dns-unusable-instances")
def unusable(ctx):
    [member] = ctx.static_cluster(size=1)
    server = Server(ctx, member)
    for name, value, message in (
        ("any", "0.0.0.0:80", "left out: 0.0.0.0 and :: are only for listening"),
        ("quoted", '{"host":"10.0.0.1","port":"80"}', "left out: the port must be a number without quotes"),
        ("named", "core-01:80", "left out of the A and AAAA records"),
        ("twin", "core-01:80", "left out of the A and AAAA records"),
    ):
        ctx.put(member, f"/services/web/{name}", value)
        line = f"/services/web/{name} is {message}"
        eventually(lambda line=line: line in server.process.output(), 20, f"the log says {line!r}")
    expect_equal(server.dig("+short web.DOMAIN"), "", "the addresses")
    expect_equal(server.dig("+short _web._tcp.DOMAIN SRV"), "1 1 80 core-01.\n", "the locations")

    ctx.put(member, "/services/user.rpc/1", "10.0.0.1:80")
    listed = quorate(ctx, "services", "--endpoints", member.url)
    for row in ("web +any +invalid", "web +named +up .*left out of the A and AAAA", "user.rpc +1 +up .*left out: the name of a service"):
        expect(re.search(f"^{row}", listed, re.MULTILINE), f"`quorate services` lacks the row {row!r}: {listed}")


@check("dns-order")
def order(ctx):
    """A client that asks for both kinds of addresses, as getaddrinfo does, gets each instance first at times."""
    [member] = ctx.static_cluster(size=1)
    for number in (1, 2):
        ctx.put(member, f"/services/web/{number}", f"10.0.0.{number}:80")
    server = Server(ctx, member)
    server.wait_for("web.DOMAIN", "10.0.0.1", "10.0.0.2")
    addresses = server.dig("+short " + "web.DOMAIN A web.DOMAIN AAAA " * 40).split()
    expect_equal(set(addresses[::2]), {"10.0.0.1", "10.0.0.2"}, "the first addresses")


@check("dns-bad-clients")
def bad_clients(ctx):
    [member] = ctx.static_cluster(size=1)
    ctx.put(member, "/services/web/1", "10.0.0.1:80")
    server = Server(ctx, member)
    server.wait_for("web.DOMAIN", "10.0.0.1")
    address = ("127.0.0.1", server.port)
    query = struct.pack(">6H", 7, 0, 1, 0, 0, 0) + encode("web.quorate.internal") + struct.pack(">HH", A, IN)

    # Each beginning of a query, and queries with three wrong bytes.
    messages, choices = [query[:length] for length in range(len(query))], random.Random(1)
    for _ in range(300):
        message = bytearray(query)
        for _ in range(3):
            message[choices.randrange(len(message))] = choices.choice([0, 1, 12, 0xC0, choices.randrange(256)])
        messages.append(bytes(message))
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as udp:
        for message in messages:
            udp.sendto(message, address)
            with socket.create_connection(address, PATIENCE) as tcp:
                tcp.sendall(struct.pack(">H", len(message)) + message)
                tcp.recv(1)

    with contextlib.ExitStack() as connections:
        for _ in range(400):
            connections.enter_context(socket.create_connection(address, PATIENCE)).sendall(b"\xff")
        for _ in range(100):
            connections.enter_context(socket.create_connection(("127.0.0.1", int(server.metrics.split(":")[1])), PATIENCE))
        expect_equal(server.metric("instances"), 1, "a metric beside idle connections")
        # Two queries in one segment get two responses.
        tcp = connections.enter_context(socket.create_connection(address, PATIENCE))
        tcp.sendall((struct.pack(">H", len(query)) + query) * 2)
        responses = connections.enter_context(tcp.makefile("rb"))
        for _ in range(2):
            response = responses.read(int.from_bytes(responses.read(2)))
            expect(response.endswith(socket.inet_aton("10.0.0.1")), f"the response beside idle connections: {response}")
        files = len(list(pathlib.Path(f"/proc/{server.process.process.pid}/fd").iterdir()))
        expect(files < 300, f"the server has {files} open files")
    server.wait_for("web.DOMAIN", "10.0.0.1")
    expect("panicked" not in server.process.output(), "the server has panicked")
