"""Clients of a cluster that uses TLS, with and without the right certificates."""

from support.checking import BOTH, check, expect, expect_equal
from support.cluster import ROOT
from support.operating import Archiver, Client, endpoints, quorate


@check("tls-certificates", targets=BOTH, modes=("tls",))
def certificates(ctx):
    """Only clients with a certificate are served."""
    member, *_ = ctx.static_cluster()
    certs = ctx.certificates

    def curl(*arguments, url=member.url):
        return ctx.run("curl", "--silent", "--show-error", *arguments, f"{url}/v2/keys/curl")

    identity = ("--cert", certs.cert, "--key", certs.key)
    done = curl("--cacert", certs.ca, *identity, "-XPUT", "-d", "value=1")
    expect(done.returncode == 0 and '"value":"1"' in done.stdout, f"curl: {done.stdout!r} {done.stderr!r}")
    expect(curl("--cacert", certs.ca).returncode != 0, "a client without a certificate was served")
    expect_equal(curl(*identity).returncode, 60, "curl's exit code if it does not trust the server")
    expect(curl("--fail", url=member.url.replace("https", "http")).returncode != 0, "a client without TLS was served")


@check("tls-errors", modes=("tls",))
def errors(ctx):
    """The message of `etcdctl` names the problem."""
    member, *_ = ctx.static_cluster(1)
    certs = ctx.certificates
    other_ca = {"ETCDCTL_CA_FILE": str(certs.directory / "m1/peer-ca.crt")}
    wrong_key = {"ETCDCTL_KEY_FILE": str(certs.directory / "m1/server.key")}
    none = {"ETCDCTL_CERT_FILE": "", "ETCDCTL_KEY_FILE": ""}
    for url, env, text in (
        (member.url, other_ca, "x509: certificate signed by unknown authority"),
        (member.url, none, "remote error: tls: certificate required"),
        (member.url, wrong_key, "server.key: it is not the key of "),
        (member.url.replace("https", "http"), {}, "requires TLS: use a URL that begins with https://"),
    ):
        done = ctx.run(ctx.programs["etcdctl"], "--endpoints", url, "get", "/k", env=env)
        expect(done.returncode != 0, f"success without {text!r}")
        expect(text in done.stderr, f"{done.stderr!r} does not contain {text!r}")


@check("tls-backup", modes=("tls",))
def backup(ctx):
    member, *_ = ctx.static_cluster()
    ctx.put(member, "/k", "1")
    done = ctx.run(ctx.programs["quorate"], "backup", "--endpoints", member.url, "--out", ctx.dir / "backup.gz")
    expect_equal(done.returncode, 0, f"quorate backup: {done.stderr}")
    done = ctx.run(ctx.programs["quorate"], "check", ctx.dir / "backup.gz", "--json")
    expect('"key":"/k"' in done.stdout, f"the backup contains {done.stdout!r}")
    done = ctx.run(ctx.programs["etcdctl"], "--endpoints", member.url, "backup", "--backup-dir", ctx.dir / "daily")
    expect_equal(done.returncode, 0, f"etcdctl backup: {done.stderr}")


@check("tls-operator-commands", modes=("tls",), timeout=180)
def operator_commands(ctx):
    """`archive`, `undo` and `limit` work with a certificate and root's password, and not without the password."""
    members = ctx.static_cluster()
    client, as_root = Client(members[0]).enable_users(), ("--username", ROOT)
    certs = ctx.certificates
    archiver = Archiver(ctx, members, *as_root, "--ca-file", certs.ca, "--cert-file", certs.cert, "--key-file", certs.key).catch_up()
    revision = client.put("/app/key", "old")
    archiver.catch_up()
    for source in ((), ("--from", archiver.dir)):
        client.delete("/app/")
        undo = ("undo", "/app/", "--to", revision, "--yes", *source, *endpoints(members))
        quorate(ctx, *undo, code=1)
        expect_equal(client.count("/app/"), 0, "keys after an undo without the password")
        quorate(ctx, *undo, *as_root)
        expect_equal(client.values("/app/"), {"/app/key": "old"}, "keys after the undo")

    limit = ("limit", "--prefix", "/app/", "--keys", 2, *endpoints(members))
    quorate(ctx, *limit, code=1)
    quorate(ctx, *limit, *as_root)
    client.put("/app/second", "")
    refused = client.try_v2("PUT", "/app/third", value="")
    expect("quota of the prefix" in refused.text, f"a write beyond the quota gets {refused.status} {refused.text}")
