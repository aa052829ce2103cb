"""The set-ups that `start/etcd_setups.py` starts with etcd and with Quorate.

Each member runs in its own directory, with a copy of the certificates, and with the data directory `data`.
"""

import ssl
from collections.abc import Callable
from dataclasses import dataclass, field

from support.pki import FORMS, SERIALS

REFUSED = "does not start"


@dataclass
class Setup:
    name: str
    # They follow the usual flags. `{client}`, `{peer}` and `{spare}` are ports.
    flags: str = ""
    # The ports that use TLS.
    https: str = ""
    # If set, the usual settings are in a configuration file, followed by this text.
    file: str = None
    encoding: str = "utf-8"
    env: dict = field(default_factory=dict)
    # Shell commands that run before the start.
    prepare: str = ""
    form: str = "usual"
    members: int = 1
    unprivileged: bool = False
    # Whether the set-up needs etcd 3.7 instead of 3.4.
    recent: bool = False
    # Gets a healthy member, and returns the outcome.
    probe: Callable = lambda member: member.writes()
    outcome: object = True
    # Words of Quorate's warning or error.
    message: str = ""
    # If only etcd starts: words of the reason in src/server/README.md.
    refusal: str = ""


def accepted_callers(member, names=tuple(SERIALS)):
    """The certificates that each port accepts, with each version of TLS."""
    return [
        [name for name in (*names, None) if member.status(port, "/version", name, version) == 200]
        for port in ("client", "peer")
        for version in (ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3)
    ]


CLIENT = "--cert-file server.crt --key-file server.key"
PEER = "--peer-cert-file server.crt --peer-key-file server.key"
MUTUAL = f"{CLIENT} {PEER} --client-cert-auth --peer-client-cert-auth"
TRUSTED = "--trusted-ca-file trusted.crt --peer-trusted-ca-file trusted.crt"
BOTH = "client peer"
METRICS = "--listen-metrics-urls http://127.0.0.1:{spare}"
CBC = "TLS_ECDHE_ECDSA_WITH_AES_128_CBC_SHA"


def with_form(form):
    """Two members call each other. Only the peer port restricts the names of its callers."""
    flags = f"{MUTUAL} --client-crl-file list.crl --peer-crl-file list.crl --peer-cert-allowed-cn node"
    in_system = form.trust == "system"
    return Setup(
        f"certificates: {form.name}",
        flags if in_system else f"{flags} {TRUSTED}",
        BOTH,
        # The system's authorities must not add trust to the configured ones.
        env={"SSL_CERT_FILE": "trusted.crt" if in_system else "other.crt"},
        form=form.name,
        members=2,
        probe=lambda member: (member.etcdctl_writes(), accepted_callers(member)),
        outcome=(True, [["good", "misnamed"]] * 2 + [["good"]] * 2),
    )


# fmt: off
TLS = [
    *map(with_form, FORMS),
    Setup("unfit certificates", f"{MUTUAL} {TRUSTED}", BOTH, outcome=[["good"]] * 4,
          probe=lambda member: accepted_callers(member, ("good", "sha1", "server-only", "signed-by-leaf"))),
    Setup("a trusted certificate that is no authority", f"{MUTUAL} {TRUSTED}", BOTH, prepare="cp good.crt trusted.crt",
          probe=lambda member: accepted_callers(member, ("good", "signed-by-leaf", "namesake")), outcome=[["good"]] * 4),
    Setup("a trusted certificate that may sign, but is no authority", f"{MUTUAL} {TRUSTED}", BOTH,
          prepare="cat signer.crt >> trusted.crt",
          probe=lambda member: accepted_callers(member, ("good", "signer", "signed-by-signer")), outcome=[["good", "signer"]] * 4),
    Setup("a client that is an authority, but may not issue", f"{MUTUAL} {TRUSTED}", BOTH, prepare="cat limited.crt >> trusted.crt",
          probe=lambda member: accepted_callers(member, ("alice", "signed-by-alice", "bob", "signed-by-bob")), outcome=[["alice", "bob"]] * 4),
    Setup("an authority that was extended with its key", f"{MUTUAL} {TRUSTED}", BOTH,
          prepare="openssl req -x509 -key ca.key -subj /CN=ca -days 3650 -out trusted.crt",
          probe=lambda member: accepted_callers(member, ("good", "names-serial", "foreign")), outcome=[["good", "names-serial"]] * 4),
    Setup("members call with version 1", f"{PEER} {TRUSTED} --peer-client-cert-file good.crt --peer-client-key-file good.key",
          "peer", form="version-1", members=2, recent=True),
    Setup("members call with other hosts", f"{PEER} {TRUSTED} --peer-client-cert-file misnamed.crt --peer-client-key-file good.key "
          "--peer-skip-client-san-verification", "peer", members=2, recent=True),
    Setup("list of another authority", f"{MUTUAL} {TRUSTED} --client-crl-file list.crl --peer-crl-file list.crl", BOTH,
          prepare="cp ../p521/list.crl .", message="no trusted authority has signed",
          probe=lambda member: accepted_callers(member, ("good", "revoked")), outcome=[["good"]] * 4),
    Setup("byte order mark in PEM", f"{CLIENT} --trusted-ca-file bom.crt", "client",
          prepare=r"(printf '\357\273\277'; cat other.crt ca.crt) | sed 's/$/\r/' > bom.crt"),
    Setup("damaged PEM block", f"{CLIENT} --trusted-ca-file cut.crt", "client", message="cut.crt has a damaged PEM block",
          prepare="(head -n 4 other.crt; cat ca.crt) > cut.crt"),
    Setup("header in PEM", CLIENT, "client", prepare=r"sed -i '1a Comment: old\n' server.crt"),
    Setup("key with a wrong label", f"{CLIENT} --key-file label.key", "client", prepare="sed 's/PRIV/ECDSA PRIV/' server.key > label.key"),
    Setup("both schemes on one port", f"{MUTUAL} {TRUSTED} --listen-client-urls http://127.0.0.1:{{client}},https://127.0.0.1:{{client}}",
          BOTH, probe=lambda member: (member.writes(), accepted_callers(member, ("good", "foreign")), member.plain_status()),
          outcome=(True, [["good"]] * 4, 200), message="need no certificate"),
    Setup("https refuses http", CLIENT, "client", probe=lambda member: member.plain_status() == 200, outcome=False),
    Setup("key with mode 644", CLIENT, "client", prepare="chmod 644 server.key", message="chmod o="),
    Setup("foreign key with mode 444", CLIENT, "client", prepare="chmod 444 server.key", unprivileged=True, message="chmod o="),
    Setup("expired certificate", f"{CLIENT} --cert-file expired.crt", "client", message="expired.crt has expired"),
    Setup("weak key", CLIENT, "client", message="weak key",
          prepare="openssl req -x509 -nodes -newkey rsa:1024 -subj /CN=n -keyout server.key -out server.crt"),
    Setup("auto-tls", "--auto-tls", "client", probe=lambda member: member.etcdctl_writes("data/fixtures/client/cert.pem")),
    Setup("peer-auto-tls", "--peer-auto-tls", "peer", members=2, message="authenticates nobody"),
    Setup("peer-auto-tls with an authority", f"--peer-auto-tls --peer-client-cert-auth {TRUSTED}", "peer", members=2,
          refusal="`-peer-auto-tls`, which authenticates nobody", message="authenticates nobody"),
    Setup("auto-tls with a certificate", f"--auto-tls {CLIENT}", "client", message="-auto-tls has no effect"),
    Setup("members without an authority", PEER, "peer", env={"SSL_CERT_FILE": "ca.crt"}, members=2, message="without a certificate"),
    Setup("certificates without https", f"{MUTUAL} {TRUSTED}", refusal="without an `https://` URL", message="would serve everybody"),
    Setup("unused peer certificates", PEER, message="do not protect the peer port"),
    Setup("missing files without https", "--cert-file nope --key-file nope", message="do not protect the client port"),
    Setup("list without an authority", f"{CLIENT} --client-crl-file list.crl", "client", refusal="asks for no certificates",
          message="asks for no certificates"),
    Setup("missing key for tokens", "--auth-token jwt,priv-key=nope,sign-method=RS256", outcome=REFUSED, message="-auth-token jwt"),
    Setup("proxy before the peer port", "--initial-advertise-peer-urls https://127.0.0.1:{spare} "
          "--initial-cluster m0=https://127.0.0.1:{spare}"),
    Setup("some old cipher suites", f"{CLIENT} --cipher-suites {CBC},TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256", "client", message=CBC),
    Setup("missing files", "--cert-file nope --key-file nope", "client", outcome=REFUSED, message="cannot read nope"),
    Setup("wrong key", f"{CLIENT} --key-file ca.key", "client", outcome=REFUSED, message="ca.key: it is not the key of"),
    Setup("https without a certificate", "", "client", outcome=REFUSED, message="needs -cert-file"),
    Setup("only old cipher suites", f"--cipher-suites {CBC}", refusal="no supported suite", message=CBC),
    Setup("damaged list", f"{PEER} {TRUSTED} --peer-crl-file ca.crt", "peer", refusal="revocation list", message="no revocation list"),
    Setup("empty authority", f"{PEER} --peer-trusted-ca-file /dev/null", "peer", refusal="CA file", message="no certificate"),
]

FLAGS = [
    Setup("strict defaults", env={"ETCD_STRICT_CONFIG": "true"}),
    Setup("kubeadm", f"{MUTUAL} {TRUSTED} {METRICS} --snapshot-count=10000 --feature-gates=InitialCorruptCheck=true "
          "--watch-progress-notify-interval=5s", BOTH, recent=True, message="-feature-gates has no effect",
          probe=lambda member: [member.status("spare", path) for path in ("/livez", "/readyz")], outcome=[200, 200]),
    Setup("metrics URL", METRICS, outcome=[200, 200, 404],
          probe=lambda member: [member.status("spare", path) for path in ("/metrics", "/health", "/v2/keys/")]),
    Setup("metrics URL with TLS", f"{CLIENT} {METRICS.replace('http', 'https')}", "spare", outcome=200,
          probe=lambda member: member.status("spare", "/metrics")),
    Setup("HTTP URL", "--listen-client-http-urls http://127.0.0.1:{client} --listen-client-urls http://127.0.0.1:{spare}", recent=True),
    Setup("without v2", "--enable-v2=false", probe=lambda member: member.status("client", "/v2/keys/"), outcome=404),
    Setup("wal-dir", "--wal-dir wal", probe=lambda member: member.writes() and any((member.dir / "wal").iterdir())),
    Setup("log file", "--logger zap --log-outputs stdout,out.log", message="-logger has no effect",
          probe=lambda member: "m0" in (member.dir / "out.log").read_text()),
    Setup("log file in no directory", "--logger zap --log-outputs no/out.log", outcome=REFUSED, message="no/out.log"),
    Setup("tuning of v3", "--max-txn-ops 1024 --auth-token-ttl 60 --auto-compaction-retention 1 --grpc-keepalive-timeout 9s"),
    Setup("no pre-votes", "--pre-vote=false", message="-pre-vote"),
    Setup("zeros", "--snapshot-count 0 --max-request-bytes 0 --quota-backend-bytes 0x40000000"),
    Setup("large requests", "--max-request-bytes 104857600", message="lower -max-request-bytes"),
    Setup("URL twice", "--advertise-client-urls http://127.0.0.1:{client},http://127.0.0.1:{client}"),
    # etcd resolves every name except "localhost".
    Setup("other name of the own address", "--initial-cluster m0=http://LOCALHOST:{peer}"),
    Setup("Unix socket too", "--listen-client-urls http://127.0.0.1:{client},unix://socket:0",
          probe=lambda member: (member.dir / "socket:0").is_socket()),
    Setup("Unix socket for metrics", "--listen-metrics-urls unix://socket:0", message="no Unix sockets"),
    Setup("variable of another program", env={"ETCD_SNAPSHOT": "/backups/etcd.db"}, message="ETCD_SNAPSHOT has no effect"),
    Setup("origin with its default port", "--cors https://ui.example:443", message="can never match"),
    Setup("discovery proxy", "--discovery-proxy http://127.0.0.1:{spare}", message="-discovery-proxy has no effect"),
    Setup("variables of etcd 0.4", env={"ETCD_ADDR": "127.0.0.1:1", "ETCD_PEERS": "127.0.0.1:2"}, message="-peers is not supported"),
    Setup("unknown flag", "--no-such-flag", outcome=REFUSED, message="unknown flag"),
    Setup("invalid number", "--auth-token-ttl 5x", outcome=REFUSED, message="-auth-token-ttl"),
    Setup("empty path of the secret", env={"ETCD_CLUSTER_SECRET_FILE": ""}, refusal="empty `-cluster-secret-file`", message="is empty"),
    Setup("comment in a variable", env={"ETCD_WAL_DIR": "wal # new disk"}, refusal="contains a comment", message="# new disk"),
    Setup("not in the list", "--name stranger", outcome=REFUSED, message="couldn't find local name"),
    Setup("other port in the list", "--initial-cluster m0=http://localhost:{spare}", outcome=REFUSED, message="different advertised"),
    Setup("one port for both", "--listen-peer-urls http://127.0.0.1:{client}", outcome=REFUSED, message="cannot listen"),
    Setup("one port by two names", "--listen-metrics-urls http://localhost:{client}", outcome=REFUSED, message="cannot listen"),
    Setup("port 0", "--advertise-client-urls http://127.0.0.1:0", refusal="port 0", message="cannot be dialled"),
    Setup("Unix socket for members", "--listen-peer-urls http://127.0.0.1:{peer},unix://socket:0",
          probe=lambda member: (member.dir / "socket:0").is_socket()),
]

FILES = [
    Setup("empty settings", file="cors:\nwal-dir:\npeer-transport-security:\n  allowed-cn:\n  allowed-hostname:\n"),
    Setup("unknown settings", file="colour: red\npeer-transport-security:\n  peer-client-cert-auth: false\n", message="colour"),
    Setup("setting twice", file="name: m0\n", message="replaces the value"),
    Setup("aliases", file="x: &x\n  max-wals: &n 5\n<<: *x\nsnapshot-count: *n\n", message="max-wals"),
    Setup("spellings", file="quota-backend-bytes: 8.589934592e+09\nSnapshot-Count: 10_000\nstrict-reconfig-check: No\n"),
    Setup("nanoseconds", file="experimental-watch-progress-notify-interval: 5000000000\n"),
    *(Setup(encoding, file="# grün\r\n", encoding=encoding) for encoding in ("utf-8-sig", "utf-16")),
    Setup("no YAML", file="cors: [\n", outcome=REFUSED, message="etcd.yml:"),
    Setup("large file", file="# comment\n" * 120_000, refusal="1 MiB", message="larger than 1 MiB"),
    Setup("misplaced settings", file="coreos:\n  etcd:\n", refusal="Misplaced", message="name in line 1"),
]

DIRECTORIES = [
    Setup("access by group", prepare="mkdir -m 770 data; chgrp 65534 data", unprivileged=True),
    Setup("mode 777", prepare="mkdir -m 777 data", unprivileged=True),
    Setup("unrelated files", prepare="mkdir -m 700 data data/lost+found; touch data/notes.txt", message="notes.txt"),
    Setup("link to a directory", prepare="mkdir -m 700 volume; ln -s volume data"),
    Setup("not writable", prepare="mkdir -m 755 data", unprivileged=True, outcome=REFUSED, message="data"),
    Setup("not a directory", prepare="touch data", outcome=REFUSED, message="data"),
    Setup("link in the member", prepare="mkdir -p data/member other; ln -s ../../other data/member/log", refusal="link", message="link"),
]
# fmt: on

SETUPS = TLS + FLAGS + FILES + DIRECTORIES
