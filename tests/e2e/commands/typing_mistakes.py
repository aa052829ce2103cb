"""A mistyped command line, an empty variable or a misplaced comment never gives a wrong result."""

import contextlib
import http.server
import os
import pty
import shlex
import socket
import ssl
import subprocess
import threading

from support import gateway
from support.checking import check, eventually, expect, expect_equal
from support.cluster import ROOT, credentials, free_port, request
from support.edition import launchers
from support.operating import PATIENCE, Client, endpoints, quorate, shell_settings
from support.pki import a_year_ago
from support.tls import Certificates

TOKEN = "0123456789abcdef0123456789abcdef"


def shell(ctx, member, line):
    """Runs a line with our `quorate` and our `etcdctl`."""
    env = shell_settings(ctx) | {"ETCDCTL_ENDPOINTS": member.url}
    return ctx.run("bash", "-c", f"cd {ctx.dir}; {line}", env=env, timeout=PATIENCE)


def succeed(ctx, member, line):
    done = shell(ctx, member, line)
    expect_equal(done.returncode, 0, f"the exit code of {line} ({done.stderr})")
    return done.stdout


def expect_refusals(ctx, member, lines):
    """Each line must fail with its text."""
    outcomes = [(line, text, shell(ctx, member, line)) for line, text in lines]
    wrong = [f"{line}: {done.returncode} {done.stderr!r}" for line, text, done in outcomes if done.returncode == 0 or text not in done.stderr]
    expect(not wrong, "not refused as expected:\n" + "\n".join(wrong))


@check("slips-in-arguments")
def arguments(ctx):
    [member] = ctx.static_cluster(1)
    ctx.put(member, "/k", "old")
    before = Client(member).revision()
    expect_refusals(ctx, member, [
        ("etcdctl rm /k --with-valeu me", "unknown flag --with-valeu"),
        ("etcdctl set /k v --tll 60", "unknown flag --tll"),
        ("echo v | etcdctl set /k --tll=60", "unknown flag --tll"),
        ("etcdctl set /k hello world", 'too many arguments: "world"'),
        ("etcdctl rm /k /j", "too many arguments"),
        ('etcdctl rm /k --with-value "$UNSET"', "--with-value must not be empty"),
        ('etcdctl set /k v --swap-with-value "$UNSET"', "--swap-with-value must not be empty"),
        ("etcdctl -o yaml set /k v", "Unsupported output format"),
        ("timeout 9 etcdctl exec-watch /k /j -- true", "key and command"),
        ("etcdctl lock /l --wiat 0 -- true", "unknown flag --wiat"),
        ("timeout 9 etcdctl lock /l -- $UNSET", "no command after --"),
        ("timeout 9 quorate ctl lock /l -- $UNSET", "no program after --"),
        ("etcdctl put /k hello world", "wrong number of arguments"),
        ("quorate ctl get /a /b /c", "wrong number of arguments"),
        ("timeout 9 quorate ctl watch /a /b /c", "too many arguments"),
        ("quorate ctl lease list all", "wrong number of arguments"),
        ("quorate ctl del /a /z", "add --range"),
        (r"printf '\ndel /a /z\n\n\n' | quorate ctl txn", "add --range"),
        (r"printf '\nput /k hello world\n\n\n' | quorate ctl txn", "put /k hello world"),
        (r"""printf 'value("/k") = "old" and mod("/k") = "1"\n\ndel /k\n\n\n' | quorate ctl txn""", "malformed comparison"),
        (r"printf '\nput /k v\n\n\ndel /j\n\n' | quorate ctl txn", "after the third part"),
        ("etcdctl set /k v --ttl -5", "must not be negative"),
        ("ETCDCTL_API=v3 etcdctl rm /k", "unsupported API version"),
        ("quorate limit --prefix '/a/*' --keys 1", "no pattern"),
        ("quorate version now", "now"),
        ("quorate backup --out b.gz /only/this", "/only/this"),
        ("unset ETCDCTL_ENDPOINTS; ETCDCTL_DISCOVERY_SRV=cluster.invalid unshare --net quorate backup --out b.gz", "needs --endpoints"),
        # systemd passes on a comment at the end of a line.
        ("timeout 9 quorate v2 announce /s/1 '10.0.0.1:80  # web'", 'the comment "# web"'),
        ("timeout 9 quorate ctl announce '/s/1 # web' 10.0.0.1:80", 'the comment "# web"'),
        ("quorate services --prefix '/services # all'", 'the comment "# all"'),
        ('ETCDCTL_ENDPOINTS="$ETCDCTL_ENDPOINTS # local" quorate v2 rm /k', 'the comment "# local"'),
    ])  # fmt: skip
    expect_equal(Client(member).revision(), before, "the revision after the refusals")

    for line, output in [
        ("etcdctl set /k -5", "-5\n"),
        ("etcdctl set /k -- --tll", "--tll\n"),
        ("etcdctl lock /l echo -n a", "a"),
        (f"ETCDCTL_API=3 etcdctl get /k --rev={before}", "/k\nold\n"),
        ("ETCDCTL_API=3 etcdctl get /k", "/k\n--tll\n"),
        ("ETCDCTL_API=3 etcdctl set /k2 v", "v\n"),
        ("etcdctl get /k --prefix", "/k\n--tll\n/k2\nv\n"),
        ("quorate ctl del /k /z --range", "2\n"),
    ]:
        done = shell(ctx, member, line)
        expect_equal((done.returncode, done.stdout, done.stderr), (0, output, ""), line)


def logs_in(member, user):
    return request("GET", f"{member.url}/v2/stats/store", headers=credentials(user)).status == 200


@check("slips-in-passwords")
def passwords(ctx):
    [member] = ctx.static_cluster(1)
    add = "quorate ctl user add web --interactive=false"
    succeed(ctx, member, "quorate ctl user add machine --no-password")
    expect_refusals(ctx, member, [
        (f"{add} < /dev/null", "empty password"),
        ("quorate ctl user add web:$UNSET", "empty password"),
        ("quorate ctl user add web --new-user-password=$UNSET", "empty password"),
        (r"quorate v2 user add web:$'secret\r'", "carriage return"),
        (rf"printf 'first half\nsecond half\n' | {add}", "one line"),
        (r"printf 'first half\nsecond half\n' | quorate v2 user add web", "one line"),
        ("echo secret | quorate v2 user passwd web", "does not exist"),
        ("echo secret | quorate ctl user passwd machine --interactive=false", "has no password"),
        ("echo secret | quorate v2 user passwd machine", "has no password"),
        ("quorate ctl --user web:$UNSET put /k v", "no password"),
        ("quorate v2 -u web:$UNSET set /k v", "no password"),
    ])  # fmt: skip
    expect_equal(succeed(ctx, member, "quorate ctl user list"), "machine\n", "the users after the refusals")

    succeed(ctx, member, rf"printf '\xef\xbb\xbfmy cat has nine lives \r\n' | {add}")
    # This caller does not close its pipe.
    argv = [ctx.programs["quorate"], "ctl", *endpoints([member]), "user", "add", "piped", "--interactive=false"]
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, bufsize=0) as tool:
        tool.stdin.write(b"a/b,c\n")
        expect_equal(tool.wait(PATIENCE), 0, "the exit code with an open pipe")
    # These are etcd's ways to add a user who has a certificate.
    gateway.call(member, "auth/user/add", {"name": "client"})
    keyboard, terminal = pty.openpty()
    os.write(keyboard, b"\n")
    argv = [launchers(ctx) / "etcdctl", *endpoints([member]), "user", "add", "typed", "--interactive=false"]
    subprocess.run(argv, stdin=terminal, stdout=subprocess.DEVNULL, timeout=PATIENCE, check=True)

    Client(member).enable_users()
    expected = {"web:my cat has nine lives ": True, "piped:a/b,c": True, "web:my": False, "client:": False, "typed:": False}
    expect_equal({user: logs_in(member, user) for user in expected}, expected, "the logins")

    for line in ("ctl put /k v", "v2 set /k v", "services"):
        succeed(ctx, member, f"ETCDCTL_ENDPOINTS=http://{ROOT}@{member.address} quorate {line}")
    succeed(ctx, member, f"quorate ctl --endpoints http://piped:a%2Fb,c@{member.address} user get piped")


@check("slips-in-urls")
def urls(ctx):
    """An error names the cause, and shows neither the password nor the token."""
    nobody = f"127.0.0.1:{free_port()}"
    daemon = f"-addr 127.0.0.1:{free_port()} -peer-addr 127.0.0.1:{free_port()} -data-dir {ctx.dir}/data -discovery"
    for line, text in [
        (f"{daemon} http://fleet:first/second@{nobody}/{TOKEN}", "%2F"),
        (f"{daemon} {nobody}/{TOKEN}", "http://"),
        (f"ctl --endpoints http://web:first/second@{nobody} get /k", "%2F"),
        (f"ctl --command-timeout=200ms --endpoints http://web:first,second@{nobody} get /k", "Error"),
        (f"v2 --endpoints http://web:first,second@{nobody} get /k", nobody),
        (f"health --endpoints http://web:first,second@{nobody}", nobody),
    ]:
        done = ctx.run(ctx.programs["quorate"], *line.split())
        output = done.stdout + done.stderr
        expect(done.returncode != 0 and text in output, f"{line}: {done}")
        expect(not any(secret in output for secret in (":first", "second@", TOKEN)), f"{line} shows a secret: {output}")


@check("slips-redirect-out-of-tls")
def redirect(ctx):
    files, plain_requests = Certificates(ctx.programs["quorate"], ctx.dir / "certificates"), []

    class Service(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            if self.server is plain:
                plain_requests.append(self.path)
            self.send_response_only(404 if self.server is plain else 307)
            self.send_header("Location", f"http://127.0.0.1:{plain.server_port}{self.path}")
            self.end_headers()

        do_PUT = do_GET

    plain, secure = (http.server.ThreadingHTTPServer(("127.0.0.1", 0), Service) for _ in range(2))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(files.directory / "m1/server.crt", files.directory / "m1/server.key")
    secure.socket = context.wrap_socket(secure.socket, server_side=True)
    for server in (plain, secure):
        threading.Thread(target=server.serve_forever, daemon=True).start()
        ctx.cleanups.append(server.shutdown)
    member = ctx.old_style("m1", f"https://127.0.0.1:{secure.server_port}/{TOKEN}", env={"SSL_CERT_FILE": files.ca}).start()
    eventually(lambda: plain_requests or "from https to http" in member.output(), PATIENCE, "the member gets the redirect")
    expect_equal(plain_requests, [], "the requests without TLS")


@check("slips-in-outputs")
def outputs(ctx):
    [member] = ctx.static_cluster(1)
    ctx.put(member, "/k", os.urandom(100_000).hex())
    expect_refusals(ctx, member, [(f"quorate {line} - >&-", "closed") for line in ("backup --out", "ctl snapshot save")])
    modes = succeed(ctx, member, "for mask in 022 077; do umask $mask; quorate cert secret > $mask; stat -c %a $mask; done")
    expect_equal(modes.split(), ["640", "600"], "the modes of secrets")

    # The snapshot is larger than this pipe, which does not block.
    reader, writer = os.pipe()
    os.set_blocking(writer, False)
    argv = [ctx.programs["quorate"], "ctl", *endpoints([member]), "snapshot", "save", "-"]
    with subprocess.Popen(argv, stdout=writer, stderr=subprocess.DEVNULL) as tool, open(reader, "rb") as pipe:
        os.close(writer)
        with contextlib.suppress(subprocess.TimeoutExpired):
            tool.wait(1)
        (ctx.dir / "piped.db").write_bytes(pipe.read())
    expect_equal(tool.returncode, 0, "the exit code with a full pipe")
    quorate(ctx, "check", ctx.dir / "piped.db", says="1 keys")


@check("slips-etcd-on-the-same-machine")
def local_etcd(ctx):
    """Without endpoints, the tools use port 2379 only for a member of Quorate."""
    urls = "--listen-client-urls http://127.0.0.1:2379 --advertise-client-urls http://127.0.0.1:2379"
    script = f"""
        ip link set lo up; cd {ctx.dir}
        {shlex.quote(ctx.programs["etcd"])} --enable-v2 {urls} 2> etcd.log &
        until quorate v2 --endpoints :2379 ls; do sleep 0.1; done
        for line in 'quorate v2 set' 'etcdctl set' 'etcdctl --command-timeout=300ms put'; do
            if $line /k v; then exit 1; fi
        done
        kill $!; wait
        quorate v2 announce /early v 2> early.log &
        until test -s early.log; do sleep 0.1; done
        quorate -data-dir own {urls} 2> own.log &
        until etcdctl get /early; do sleep 0.1; done
        etcdctl put /k v
    """
    done = ctx.run("unshare", "--net", "--pid", "--kill-child", "bash", "-ec", script, env=shell_settings(ctx), timeout=PATIENCE)
    expect_equal((done.returncode, done.stdout), (0, "v\nOK\n"), f"the script ({done.stderr})")


@check("slips-in-the-clock")
def clock(ctx):
    """The caller's clock is two hours ahead."""
    [member] = ctx.static_cluster(1)
    ctx.put(member, "/services/web/1", "10.0.0.1:80")
    ctx.http("DELETE", member.key("/services/web/1"))
    ahead = {"LD_PRELOAD": a_year_ago()["LD_PRELOAD"], "FAKETIME": "+2h", "FAKETIME_DONT_FAKE_MONOTONIC": "1"}
    for line, text in (("services", "1 removed"), ("changes --since 1h", "/services/web/1")):
        done = ctx.run(ctx.programs["quorate"], *line.split(), *endpoints([member]), env=ahead)
        expect(text in done.stdout and ">1h" not in done.stdout, f"{line}: {done}")


@check("slips-twins")
def twins(ctx):
    """Two clusters have the same IDs. Each announces an address that leads to the first one."""
    ports = [(free_port(), free_port()) for _ in range(2)]
    flags = ["--advertise-client-urls", f"http://127.0.0.1:{ports[0][0]}", "--initial-advertise-peer-urls", f"http://127.0.0.2:{ports[0][1]}"]
    flags += ["--name", "twin", "--listen-client-urls", "http://{client}", "--listen-peer-urls", "http://{peer}"]
    members = [ctx.member("twin", *flags, ports=pair).start() for pair in ports]
    ctx.wait_healthy(members)
    quorate(ctx, "v2", *endpoints(members[:1]), "cluster-health", says="cluster is healthy")
    quorate(ctx, "v2", *endpoints(members), "cluster-health", code=5, says=("has the bootstrap", "cluster is split"))


@check("slips-busy-systemd")
def busy_systemd(ctx):
    """The queue of the service manager is full when the member becomes ready."""
    path = str(ctx.dir / "notify")
    manager, other = (socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK) for _ in range(2))
    ctx.cleanups += [manager.close, other.close]
    manager.bind(path)
    with contextlib.suppress(BlockingIOError):
        while True:
            other.sendto(b"STATUS=other", path)
    [member] = ctx.static_cluster(1, env={"NOTIFY_SOCKET": path})
    [unmanaged] = ctx.static_cluster(1, env={"NOTIFY_SOCKET": ""})
    failures = member.output().count("could not notify")
    eventually(lambda: member.output().count("could not notify") > failures + 1, PATIENCE, "the member tries again")

    def receives(text):
        with contextlib.suppress(BlockingIOError):
            return text in manager.recv(4096)
        return False

    eventually(lambda: receives(b"READY=1"), PATIENCE, "READY=1", interval=0.001)
    expect("notify" not in unmanaged.output(), f"with an empty variable: {unmanaged.output()}")
