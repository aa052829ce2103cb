"""The certificates of `run.py --tls`, created with `quorate cert`."""

import pathlib
import ssl
import subprocess

MEMBERS = ("m1", "m2", "m3")


class Certificates:
    """Certificates of three members on 127.0.0.1, and of a client."""

    def __init__(self, quorate, directory):
        self.directory = pathlib.Path(directory)
        self.quorate = quorate
        for member in MEMBERS:
            self.add_member(member)
        self.run("client", "client")
        self.ca, self.cert, self.key = (str(self.directory / "client" / name) for name in ("ca.crt", "client.crt", "client.key"))
        self.context = ssl.create_default_context(cafile=self.ca)
        self.context.load_cert_chain(self.cert, self.key)

    def run(self, *arguments):
        """Runs `quorate cert`."""
        subprocess.run([self.quorate, "cert", *arguments, "--dir", self.directory], check=True, stdout=subprocess.DEVNULL)

    def add_member(self, name, host="127.0.0.1"):
        self.run("member", f"{name}={host}", "--install-dir", self.directory / name)

    def member_settings(self, name):
        """The environment variables of a member."""
        lines = (self.directory / name / "tls.env").read_text().splitlines()
        return dict(line.split("=", 1) for line in lines)

    @property
    def client_settings(self):
        """The environment variables of `etcdctl`, which the programs in tests/clients also use."""
        return {"ETCDCTL_CA_FILE": self.ca, "ETCDCTL_CERT_FILE": self.cert, "ETCDCTL_KEY_FILE": self.key}
