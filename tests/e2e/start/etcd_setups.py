"""Starts etcd and Quorate with each set-up of `support/setups.py`, and compares the outcomes.

The variable SETUPS selects set-ups by a regular expression. ETCD_V3_DIR is the directory of etcd 3.7.
"""

import contextlib
import http.client
import os
import pathlib
import re
import shutil
import socket
import ssl
import subprocess
import tempfile
import threading
from concurrent.futures import ThreadPoolExecutor

from support.checking import CheckFailed, check, eventually, expect, expect_equal
from support.cluster import START_TIMEOUT, Member, free_port
from support.pki import FORMS, NO_KEY_IDS, Pki
from support.setups import CLIENT, REFUSED, SETUPS, Setup

REFUSALS = pathlib.Path(__file__).resolve().parents[3] / "src/server/README.md"
AS_NOBODY = ("setpriv", "--reuid=65534", "--regid=65534", "--clear-groups")
PORTS_LOCK = threading.Lock()


class Trial:
    """One member with a set-up, in its own directory."""

    def __init__(self, ctx, root, setup, number):
        self.ctx, self.setup, self.name = ctx, setup, f"m{number}"
        self.dir = pathlib.Path(tempfile.mkdtemp(dir=root))
        shutil.copytree(root / setup.form, self.dir, dirs_exist_ok=True)
        self.dir.chmod(0o1777)
        subprocess.run(["sh", "-ec", setup.prepare], cwd=self.dir, check=True, capture_output=True)
        with PORTS_LOCK:
            self.ports = {port: free_port() for port in ("client", "peer", "spare")}
        self.member = Member(self.name, [], self.dir / "output", setup.env)

    def url(self, port):
        return f"{'https' if port in self.setup.https else 'http'}://127.0.0.1:{self.ports[port]}"

    def arguments(self, cluster):
        settings = {
            "name": self.name,
            "data-dir": "data",
            "listen-client-urls": self.url("client"),
            "advertise-client-urls": self.url("client"),
            "listen-peer-urls": self.url("peer"),
            "initial-advertise-peer-urls": self.url("peer"),
            "initial-cluster": ",".join(f"{trial.name}={trial.url('peer')}" for trial in cluster),
            "heartbeat-interval": 10,
            "election-timeout": 50 if len(cluster) == 1 else 300,
        } | ({} if self.setup.recent else {"enable-v2": "true"})
        if self.setup.file is None:
            flags = self.setup.flags.format(**self.ports).split()
            return [f"--{name}={value}" for name, value in settings.items() if f"--{name}" not in flags] + flags
        text = "".join(f"{name}: {value}\n" for name, value in settings.items()) + self.setup.file
        (self.dir / "etcd.yml").write_text(text, self.setup.encoding)
        return ["--config-file", "etcd.yml"]

    def start(self, *argv):
        self.member.argv = [*(AS_NOBODY if self.setup.unprivileged else ()), *argv]
        return self.member.start()

    def close(self):
        if self.member.process:
            self.member.kill()
        shutil.rmtree(self.dir)

    def status(self, port, path, caller="good", version=ssl.TLSVersion.TLSv1_3, method="GET"):
        """The status of the response, or None if there is none."""
        connection = http.client.HTTPConnection("127.0.0.1", self.ports[port], timeout=20)
        if port in self.setup.https:
            context = tls_context(ssl.PROTOCOL_TLS_CLIENT, self.dir, caller)
            context.maximum_version = version
            connection = http.client.HTTPSConnection("127.0.0.1", self.ports[port], timeout=20, context=context)
        with contextlib.closing(connection), contextlib.suppress(OSError, http.client.HTTPException):
            connection.request(method, path)
            return connection.getresponse().status
        return None

    def plain_status(self):
        """Like `status`, for a request to the client port without TLS."""
        connection = http.client.HTTPConnection("127.0.0.1", self.ports["client"], timeout=20)
        with contextlib.closing(connection), contextlib.suppress(OSError, http.client.HTTPException):
            connection.request("GET", "/version")
            return connection.getresponse().status
        return None

    def is_healthy(self):
        return self.status("client", "/health") == 200

    def writes(self):
        if self.setup.recent:  # has no v2 API, but its health check needs a quorum too
            return eventually(self.is_healthy, START_TIMEOUT, "health")
        return eventually(lambda: self.status("client", "/v2/keys/k?value=v", method="PUT") in (200, 201), START_TIMEOUT, "a write")

    def etcdctl_writes(self, authority="trusted.crt"):
        def attempt():
            return etcdctl_set(self.ctx, self.dir, self.url("client"), authority).returncode == 0

        return eventually(attempt, START_TIMEOUT, "a write with etcdctl", interval=0.5)


def tls_context(side, directory, name):
    """Presents any certificate, and accepts any."""
    context = ssl.SSLContext(side)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.set_ciphers("DEFAULT:@SECLEVEL=0")
    if name:
        context.load_cert_chain(directory / f"{name}.crt", directory / f"{name}.key")
    return context


def etcdctl_set(ctx, directory, url, authority):
    """Without `authority`, etcdctl finds the right one in the store of the system. Otherwise, a foreign one is there."""
    files = {"ETCDCTL_CERT_FILE": "good.crt", "ETCDCTL_KEY_FILE": "good.key", "SSL_CERT_FILE": "trusted.crt"}
    if authority:
        files |= {"ETCDCTL_CA_FILE": authority, "SSL_CERT_FILE": "other.crt"}
    env = {variable: str(directory / name) for variable, name in files.items()}
    timeouts = ("--timeout", "20s", "--total-timeout", "20s")
    return ctx.run(ctx.programs["etcdctl"], "--no-sync", *timeouts, "--endpoints", url, "set", "/k", "v", env=env)


def check_dry_run(trial, program, arguments, expected):
    """`quorate config` predicts the start, and changes nothing."""
    before = set(trial.dir.rglob("*")) | {trial.member.log}
    code = trial.start(program, "config", *arguments).wait_for_exit(START_TIMEOUT)
    problems = [line for line in trial.member.output().splitlines() if line.startswith("quorate: ")]
    expect_equal(code, 2 if expected == REFUSED else 0, f"the status of quorate config after {problems}")
    expect(trial.setup.message in "".join(problems), f"quorate config reports {problems}")
    if problems and code == 0:
        strict = trial.start(program, *arguments, "-strict-config")
        expect_equal(strict.wait_for_exit(START_TIMEOUT), 1, "the status with -strict-config")
    expect_equal(set(trial.dir.rglob("*")) - before - {trial.dir / "out.log"}, set(), "files that the checks created")


def run(ctx, root, setup, server):
    """Returns a description of what went wrong, or None."""
    is_ours = server == "quorate"
    etcd = pathlib.Path(os.environ["ETCD_V3_DIR"], "etcd") if setup.recent else ctx.programs["etcd"]
    program = root / "quorate" if is_ours else etcd
    expected = REFUSED if is_ours and setup.refusal else setup.outcome
    cluster = [Trial(ctx, root, setup, number) for number in range(setup.members)]
    first = cluster[0]
    try:
        if is_ours:
            check_dry_run(first, program, first.arguments(cluster), expected)
        for trial in cluster:
            trial.start(program, *trial.arguments(cluster))
        eventually(lambda: not first.member.alive or first.is_healthy(), START_TIMEOUT, "a start or a refusal")
        expect_equal(setup.probe(first) if first.member.alive else REFUSED, expected, "the outcome")
        expect(not is_ours or setup.message in first.member.output(), f"the log lacks {setup.message!r}")
        return None
    except (CheckFailed, OSError) as error:
        return "\n      ".join([f"{setup.name}, with {server}: {error}", *first.member.output().splitlines()[-3:]])
    finally:
        for trial in cluster:
            trial.close()


def check_servers(ctx, pki):
    """Our client refuses servers whose certificates have an accepted form, but are not valid."""
    for name, reason in (("expired", "has expired"), ("foreign", "unknown authority"), ("misnamed", "not 127.0.0.1")):
        with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor(1) as pool:
            listener.settimeout(START_TIMEOUT)
            url = f"https://127.0.0.1:{listener.getsockname()[1]}"
            client = pool.submit(etcdctl_set, ctx, pki.dir, url, None if pki.form.trust == "system" else "trusted.crt")
            with contextlib.suppress(OSError):
                tls_context(ssl.PROTOCOL_TLS_SERVER, pki.dir, name).wrap_socket(listener.accept()[0], server_side=True).close()
            expect(reason in client.result().stderr, f"{pki.form.name}, {name} server: {client.result().stderr}")


def check_import(ctx, root, form):
    """A member copies the keys of an etcd. Both, and the command, have certificates of this form."""
    trust = "--client-cert-auth" if form.trust == "system" else "--trusted-ca-file trusted.crt"
    setup = Setup("import", f"{CLIENT} {trust}", "client", form=form.name, env={"SSL_CERT_FILE": "trusted.crt"})
    with contextlib.closing(Trial(ctx, root, setup, 0)) as old, contextlib.closing(Trial(ctx, root, setup, 0)) as new:
        old.start(ctx.programs["etcd"], *old.arguments([old]))
        new.start(root / "quorate", *new.arguments([new]), "--client-cert-file=good.crt", "--client-key-file=good.key")
        old.writes()
        eventually(new.is_healthy, START_TIMEOUT, "health")
        files = (f"--ca-file={new.dir}/trusted.crt", f"--cert-file={new.dir}/good.crt", f"--key-file={new.dir}/good.key")
        done = ctx.run(root / "quorate", "import", "--from", old.url("client"), "--to", new.url("client"), *files, timeout=60)
        expect(done.returncode == 0, f"import with {form.name}: {done.stderr}")
        expect_equal(new.status("client", "/v2/keys/k"), 200, f"the key after an import with {form.name}")


def add_unfit_certificates(pki):
    pki.issue("sha1", 30, "x509", "ca", options="-sha1")
    pki.issue("server-only", 31, "x509", "ca", extensions="extendedKeyUsage=serverAuth")
    pki.issue("signed-by-leaf", 32, "x509", "good", subject="root")
    pki.issue("namesake", 33, "x509", "good", extensions=NO_KEY_IDS)
    pki.issue("signer", 34, "x509", "ca", extensions="keyUsage=digitalSignature,keyCertSign", subject="signer")
    pki.issue("signed-by-signer", 35, "x509", "signer", subject="root")
    pki.join("signed-by-leaf", ["signed-by-leaf", "good"])

    names_serial = "authorityKeyIdentifier=keyid,issuer:always"
    pki.issue("names-serial", 36, "x509", "ca", extensions=names_serial)
    pki.run("openssl req -x509 -key other.key -out limited.crt -subj /CN=limited -addext basicConstraints=critical,CA:TRUE,pathlen:0")
    shutil.copy(pki.dir / "other.key", pki.dir / "limited.key")
    for name, issuer, options in (("alice", "limited", ""), ("bob", "ca", "-addext keyUsage=digitalSignature")):
        # The certificate for root names another serial number than that of the client.
        pki.issue(name, 37, "req", issuer, options=options, subject=name)
        pki.issue(f"signed-by-{name}", 38, "x509", name, extensions=names_serial, subject="root")
        pki.issue(name, 39, "req", issuer, options=options, subject=name)
        pki.join(f"signed-by-{name}", [f"signed-by-{name}", name])


@check("setups", timeout=900)
def setups(ctx):
    expect("ETCD_V3_DIR" in os.environ, "ETCD_V3_DIR must name the directory of etcd 3.7")
    chosen = [setup for setup in SETUPS if re.search(os.environ.get("SETUPS", ""), setup.name)]
    for setup in chosen:
        expect(setup.refusal in REFUSALS.read_text(), f"{REFUSALS} does not explain {setup.name!r}")
    # Another user than root must reach the program and the files.
    root = pathlib.Path(tempfile.mkdtemp(prefix="e2e-"))
    ctx.cleanups.append(lambda: shutil.rmtree(root, ignore_errors=True))
    root.chmod(0o755)
    shutil.copy(ctx.programs["quorate"], root / "quorate")
    needed = {"usual", "p521"} | {setup.form for setup in chosen}
    with ThreadPoolExecutor(3) as pool:
        pkis = list(pool.map(lambda form: Pki(root, form), [form for form in FORMS if form.name in needed]))
        add_unfit_certificates(pkis[0])
        runs = [(setup, server) for setup in chosen for server in ("etcd", "quorate")]
        failures = [failure for failure in pool.map(lambda pair: run(ctx, root, *pair), runs) if failure]
        expect(not failures, "\n    ".join([f"{len(failures)} of {len(runs)} runs", *failures]))
        list(pool.map(lambda pki: (check_servers(ctx, pki), check_import(ctx, root, pki.form)), pkis))
    ctx.note(f"{len(chosen)} set-ups, of which only etcd starts with {sum(bool(setup.refusal) for setup in chosen)}")


@check("joins-despite-cloud-config")
def joins_despite_cloud_config(ctx):
    """A new machine has the settings of `member add`, and a cloud-config whose discovery service is gone."""
    (founder,) = ctx.static_cluster(size=1)
    file = ctx.dir / "cloud-config.yaml"
    file.write_text(f"coreos:\n  etcd:\n    discovery: http://127.0.0.1:{free_port()}/token\n")
    new = ctx.member("m2", env={"ETCD_CONFIG_FILE": str(file), "ETCD_ADDR": "{client}", "ETCD_PEER_ADDR": "{peer}"})
    added = ctx.run(ctx.programs["etcdctl"], "--endpoints", founder.url, "member", "add", "m2", f"http://127.0.0.1:{new.peer_port}")
    new.env |= dict(re.findall(r'(ETCD_\w+)="(.*)"', added.stdout))
    ctx.expect_forms([founder, new.start()])
