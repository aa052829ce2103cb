"""Certificates and revocation lists in the forms that `openssl` and `cfssl` create."""

import base64
import glob
import os
import subprocess
from dataclasses import dataclass

from support.checking import expect

P256 = "EC -pkeyopt ec_paramgen_curve:P-256"
P521 = "EC -pkeyopt ec_paramgen_curve:P-521"
RSA = "RSA -pkeyopt rsa_keygen_bits:"
SERIALS = {"good": 16, "expired": 17, "revoked": 18, "foreign": 19, "misnamed": 20}
NO_KEY_IDS = "subjectKeyIdentifier=none\nauthorityKeyIdentifier=none\n"


@dataclass(frozen=True)
class Form:
    """A way to create certificates."""

    name: str
    key: str = P256
    ca_key: str = P256
    ca_name: str = "ca"
    # "x509", "version 1", "req" or "self-signed"
    command: str = "x509"
    options: str = ""
    extensions: str = ""
    # "direct", "intermediate", "rotated" or "system"
    trust: str = "direct"
    cfssl: bool = False


FORMS = (
    Form("usual"),
    Form("self-signed", command="self-signed"),
    Form("req-with-ca", command="req"),
    Form("version-1", command="version 1"),
    Form("p521", key=P521, ca_key=P521),
    Form("sha512", key="EC -pkeyopt ec_paramgen_curve:P-384", options="-sha512"),
    Form("ed25519", key="ED25519", ca_key="ED25519"),
    Form("rsa2048-cfssl-list", key=RSA + "2048", ca_key=RSA + "2048", cfssl=True),
    Form("rsa-pss", ca_key=RSA + "2048", options="-sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen:digest"),
    Form("rsa2560", key=RSA + "2560"),
    # With two primes, the search for this key can take a minute.
    Form("rsa8192", key=RSA + "8192 -pkeyopt rsa_keygen_primes:5"),
    Form("subject-of-its-authority", ca_name="node", extensions=NO_KEY_IDS),
    Form("two-authorities-of-one-name", trust="rotated", extensions=NO_KEY_IDS),
    Form("intermediate", trust="intermediate"),
    Form("system-store", trust="system"),
)


class Pki:
    """A directory with `trusted.crt`, `list.crl`, and a certificate and key for `server` and each of SERIALS."""

    def __init__(self, parent, form):
        self.form = form
        self.dir = parent / form.name
        self.dir.mkdir()
        for name, algorithm in (("ca", form.ca_key), ("other", P256), ("good", form.key), ("foreign", P256)):
            self.run(f"openssl genpkey -out {name}.key -algorithm {algorithm}")
        trusted = self.create_authorities()
        for name, serial in SERIALS.items():
            self.issue(name, serial, form.command, "other" if name == "foreign" else "ca")
        # A certificate of version 1 cannot name hosts, so only callers can use it.
        self.issue("server", 21, "x509" if form.command == "version 1" else form.command, "ca")
        if form.command == "self-signed":
            trusted = ["good", "expired", "revoked", "misnamed", "server"]
        self.join("trusted", trusted)
        self.revoke("good" if form.command == "self-signed" else "ca")

    def run(self, command, env=None):
        done = subprocess.run(command.split(), cwd=self.dir, env=env, capture_output=True, text=True, check=False)
        expect(done.returncode == 0, f"{command}: {done.stderr}")
        return done.stdout

    def join(self, name, parts):
        (self.dir / f"{name}.crt").write_text("".join((self.dir / f"{part}.crt").read_text() for part in parts))

    def create_authorities(self):
        """Returns the names of the trusted ones. `other` imitates the name of `ca`."""
        subject = f"-subj /CN={self.form.ca_name}"
        for name in ("ca", "other"):
            self.run(f"openssl req -x509 -key {name}.key -out {name}.crt {subject}")
        if self.form.trust == "rotated":
            self.run(f"openssl req -x509 -nodes -newkey {P256} -keyout old.key -out old.crt {subject}")
            return ["old", "ca"]
        if self.form.trust == "intermediate":
            self.run(f"openssl req -x509 -nodes -newkey {P256} -keyout root.key -out root.crt -subj /CN=root")
            self.run(f"openssl req -x509 -key ca.key -out ca.crt {subject} -CA root.crt -CAkey root.key")
            return ["root"]
        return ["ca"]

    def issue(self, name, serial, command, issuer, options="", extensions="", subject="node"):
        if not (self.dir / f"{name}.key").exists():
            os.link(self.dir / "good.key", self.dir / f"{name}.key")
        subject, host = ("stranger", "DNS:stranger.example") if name == "misnamed" else (subject, "IP:127.0.0.1")
        request = f"openssl req -new -key {name}.key -subj /CN={subject}"
        result = f"-out {name}.crt -set_serial {serial} {self.form.options if issuer != 'other' else ''} {options}"
        if command != "self-signed":
            result += f" -CA {issuer}.crt -CAkey {issuer}.key"
        env = a_year_ago() if name == "expired" else None
        if command in ("req", "self-signed"):
            self.run(f"{request} -x509 -addext subjectAltName={host} {result}", env)
            return
        self.run(f"{request} -out request")
        if command == "x509":
            (self.dir / "extensions").write_text(f"subjectAltName={host}\n{self.form.extensions}{extensions}")
            result += " -extfile extensions"
        self.run(f"openssl x509 -req -in request {result}", env)
        if command == "version 1":
            expect("Version: 1 " in self.run(f"openssl x509 -text -in {name}.crt"), "this openssl creates no version 1")
        if self.form.trust == "intermediate":
            self.join(name, [name, issuer])

    def revoke(self, issuer):
        serial = SERIALS["revoked"]
        if self.form.cfssl:
            (self.dir / "serials").write_text(f"{serial}\n")
            printed = self.run(f"cfssl gencrl serials {issuer}.crt {issuer}.key")
            (self.dir / "list.crl").write_bytes(base64.b64decode(printed))
            return
        # Without `crlnumber`, the list has version 1.
        (self.dir / "ca.conf").write_text("[ca]\ndefault_ca=own\n[own]\ndatabase=index\ndefault_md=default\n")
        (self.dir / "index").write_text(f"R\t491231000000Z\t200101000000Z\t{serial:02X}\tunknown\t/CN=node\n")
        self.run(f"openssl ca -gencrl -config ca.conf -crldays 30 -cert {issuer}.crt -keyfile {issuer}.key -out list.crl")


def a_year_ago():
    library = glob.glob("/usr/lib/*/faketime/libfaketime.so.1")
    expect(library, "libfaketime is not installed")
    return os.environ | {"LD_PRELOAD": library[0], "FAKETIME": "-1y"}
