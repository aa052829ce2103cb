"""Mistakes of users and clients. Members must report them in one line, and must not damage any data."""

import contextlib
import http.client
import os
import pathlib
import re
import shutil
import socket
import tempfile

from support.checking import BOTH, check, eventually, expect, expect_equal
from support.cluster import free_port


@check("refuses-unknown-flag")
def unknown_flag(ctx):
    ctx.expect_refusal(ctx.member("m1", "--no-such-flag").start(), "no-such-flag", one_line=True)


@check("refuses-malformed-url")
def malformed_url(ctx):
    for number, url in enumerate(("http//127.0.0.1:1", "127.0.0.1", "http://127.0.0.1:99999", "ftp://127.0.0.1:1")):
        arguments = ["--listen-client-urls", url, "--advertise-client-urls", url]
        ctx.expect_refusal(ctx.member(f"m{number}", *arguments).start(), "url", one_line=True)


@check("refuses-bad-settings")
def bad_settings(ctx):
    for number, (arguments, message) in enumerate((
        (["--name"], "argument.*name"),
        (["serve"], "serve"),
        (["--heartbeat-interval", "soon"], "soon.*heartbeat-interval"),
        (["--heartbeat-interval", "1000", "--election-timeout", "1000"], "election-timeout.*heartbeat-interval"),
        (["--snapshot-count", "-1"], "snapshot-count"),
        (["--initial-cluster-state", "old"], "old.*initial-cluster-state"),
        (["--name", "me", "--initial-cluster", "you=http://127.0.0.1:7001"], "me.*initial.cluster"),
        (["--name", "me", "--initial-cluster", "me=http://"], "initial-cluster"),
        (["--cert-file", "/etc/ssl/cert.pem"], "cert-file|TLS"),
        (["-addr", "127.0.0.1"], "addr"),
        (["-addr", "127.0.0.1:port"], "addr"),
        (["-discovery", "http://"], "discovery"),
        (["-discovery", "http://fleet:Kx7/pQ2@127.0.0.1:4001/0123456789abcdef", "-peer-addr", "auto"], "bad discovery URL"),
    )):  # fmt: skip
        ctx.expect_refusal(ctx.member(f"m{number}", *arguments, data=False).start(), message)
    ctx.expect_refusal(ctx.member("env", env={"ETCD_HEARTBEAT_INTERVAL": "soon"}).start(), "soon")


@check("refuses-bad-data-dir")
def bad_data_dir(ctx):
    addresses = ("--name", "m1", "-addr", "{client}", "-peer-addr", "{peer}")
    blocked = ctx.member("file", *addresses)
    blocked.data.write_text("not a directory")
    ctx.expect_refusal(blocked.start(), "file.data.*directory")
    nowhere = ctx.member("nowhere", *addresses, "--data-dir", "/proc/nowhere", data=False)
    ctx.expect_refusal(nowhere.start(), "/proc/nowhere.*another")
    # Another user than root cannot read the data. The program must be in a directory that this user can read.
    place = pathlib.Path(tempfile.mkdtemp(prefix="e2e-"))
    ctx.cleanups.append(lambda: shutil.rmtree(place, ignore_errors=True))
    place.chmod(0o755)
    program = shutil.copy(ctx.programs["quorate"], place / "quorate")
    private = place / "private.data"
    private.mkdir(mode=0o700)
    unreadable = ctx.member(
        "unreadable", *addresses, "--data-dir", private, data=False, program=program,
        prefix=("setpriv", "--reuid=65534", "--regid=65534", "--clear-groups"),
    )  # fmt: skip
    ctx.expect_refusal(unreadable.start(), "private.data.*denied.*must own it")
    strange = ctx.member("strange", *addresses)
    strange.data.mkdir()
    (strange.data / "holiday.jpg").write_text("x")
    ctx.wait_healthy([strange.start()])
    expect_equal(sorted(os.listdir(strange.data)), ["holiday.jpg", "member"], "a directory with another file")

    real = ctx.etcd("real").start()
    ctx.wait_healthy([real])
    ctx.put(real, "/of", "etcd")
    ours = ctx.member("ours", *addresses, "--data-dir", real.data, data=False)
    ctx.expect_refusal(ours.start(), "in use by a running etcd")
    real.kill()
    real.start()
    ctx.wait_healthy([real])
    expect_equal(ctx.get(real, "/of", quorum="true").node["value"], "etcd", "a key of the real etcd")


@check("refuses-a-new-name-beside-the-old-data")
def new_name(ctx):
    """The default data directory follows from the name."""
    member = ctx.member("m1", "-addr", "{client}", "-peer-addr", "{peer}", data=False).start()
    ctx.wait_healthy([member])
    ctx.put(member, "/kept", "v")
    member.stop()
    member.argv += ["-name", "m1"]
    ctx.expect_refusal(member.start(), "To keep its keys, set -data-dir default.etcd")
    expect(not (ctx.dir / "m1.etcd").exists(), "the refused start has left a directory")
    member.argv += ["-data-dir", "default.etcd"]
    ctx.wait_healthy([member.start()])
    expect_equal(ctx.get(member, "/kept").node["value"], "v", "the key")


@check("refuses-damaged-data")
def damaged_data(ctx):
    """After damage to a file, the member reports the file, or recovers from other files. It never returns wrong values."""
    (member,) = ctx.static_cluster(size=1, extra=("--snapshot-count", "200"))
    for number in range(500):
        ctx.put(member, f"/damage/{number}", f"value-{number}")
    member.kill()
    files = sorted(path for path in member.data.rglob("*") if path.is_file() and path.stat().st_size > 64)
    intact = ctx.dir / "intact"
    shutil.copytree(member.data, intact)
    expect(len(files) >= 4, f"files in a data directory: {files}")
    refused = []
    for path in files:
        shutil.rmtree(member.data)
        shutil.copytree(intact, member.data)
        content = bytearray(path.read_bytes())
        middle = len(content.rstrip(b"\0")) // 2
        content[middle : middle + 16] = bytes(byte ^ 0xA5 for byte in content[middle : middle + 16])
        path.write_bytes(content)
        member.start()
        eventually(lambda: not member.alive or member.healthy(), 20, f"the member starts or ends, with a damaged {path}")
        if member.alive:
            for number in range(0, 500, 7):
                expect_equal(ctx.get(member, f"/damage/{number}").node["value"], f"value-{number}", f"with {path} damaged")
            member.kill()
        else:
            ctx.expect_refusal(member, f"{member.data.name}.*damaged|damaged.*{member.data.name}")
            refused.append(path.relative_to(member.data))
    ctx.note(f"{len(files)} files damaged one by one; no start after damage to {', '.join(map(str, refused))}")


@check("refuses-data-dir-in-use", targets=("quorate",))
def data_dir_in_use(ctx):
    first = ctx.old_style("m1").start()
    ctx.wait_healthy([first])
    second = ctx.member(
        "second", "-name", "m1", "-addr", "{client}", "-peer-addr", "{peer}", "-data-dir", first.data, data=False
    )
    ctx.expect_refusal(second.start(), "in use|lock")
    ctx.put(first, "/still", "there")


@check("data-dir-of-another-cluster")
def data_dir_of_another_cluster(ctx):
    """A member with the data of another cluster keeps it, and does not affect the members at the addresses in `-initial-cluster`."""
    (stranger,) = ctx.static_cluster(size=1, token="another")
    ctx.put(stranger, "/of", "another cluster")
    stranger.stop()
    members = ctx.static_cluster()
    members[0].stop()
    index = members[0].argv.index("--data-dir") + 1
    members[0].argv[index] = stranger.data
    ctx.expect_refusal(members[0].start(), "cluster")
    ctx.wait_healthy([stranger.start()])
    expect_equal(ctx.get(stranger, "/of").node["value"], "another cluster", "/of")
    for member in members[1:]:
        answer = ctx.get(member, "/of")
        expect_equal(answer.status, 404, f"/of on {member.name}")


@check("refuses-port-in-use", targets=("quorate",))
def port_in_use(ctx):
    first = ctx.old_style("m1").start()
    ctx.wait_healthy([first])
    for name, ports in (("client", (first.client_port, free_port())), ("peer", (free_port(), first.peer_port))):
        taken = first.client_port if name == "client" else first.peer_port
        ctx.expect_refusal(ctx.old_style(name, ports=ports).start(), str(taken))


@check("survives-noise", targets=("quorate",))
def noise(ctx):
    """Invalid requests and silent connections do not affect other clients."""
    members = ctx.static_cluster()
    garbage = (
        b"\0" * 4096,
        os.urandom(65536),
        b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + os.urandom(4096),
        b"GET /v2/keys/" + b"a" * (1 << 20) + b" HTTP/1.1\r\n\r\n",
        b"PUT /v2/keys/a HTTP/1.1\r\nHost: x\r\nContent-Length: 99999999999999999999\r\n\r\n",
        b"PUT /v2/keys/a HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\nffffffffffffffff\r\n",
        b"GET /v2/keys/%ff%00?wait=%zz HTTP/1.1\r\nHost: x\r\n" + b"X: y\r\n" * 20000 + b"\r\n",
    )
    silent = []
    for port in (members[0].client_port, members[0].peer_port):
        for _ in range(200):
            silent.append(socket.create_connection((members[0].host, port), timeout=5))
        for data in garbage:
            with contextlib.suppress(OSError), socket.create_connection((members[0].host, port), timeout=5) as connection:
                connection.settimeout(1)
                connection.sendall(data)
                connection.recv(4096)
    for number in range(10):
        ctx.put(members[0], f"/noise/{number}", "v")
    expect("panicked" not in members[0].log.read_text(errors="replace"), f"{members[0].name} panicked")
    for connection in silent:
        connection.close()


@check("refuses-large-body", targets=BOTH)
def large_body(ctx):
    (member,) = ctx.static_cluster(size=1)
    connection = http.client.HTTPConnection(member.host, member.client_port, timeout=30)
    body = b"value=" + b"x" * (11 << 20)
    try:
        connection.request("PUT", "/v2/keys/large", body, {"Content-Type": "application/x-www-form-urlencoded"})
        answer = connection.getresponse()
        text = answer.read().decode(errors="replace").strip()
        expect(answer.status in (400, 413), f"the response to a body of 11 MiB is {answer.status} {text!r}")
        expect(ctx.is_etcd or (re.search("large|limit|bytes", text) and "\n" not in text), f"the error message is {text!r}")
    except (ConnectionError, http.client.HTTPException) as error:
        # The server may also close the connection before it has read the whole body.
        ctx.history.append(f"PUT of 11 MiB -> {error}")
    expect_equal(ctx.get(member, "/large").status, 404, "a key that was too large")
    ctx.put(member, "/small", "v")
