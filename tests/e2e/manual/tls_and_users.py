"""Runs the commands of the manual that secure a running cluster: first with TLS, then with users."""

import os
import re

from support.checking import check, eventually, expect, expect_equal
from support.cluster import free_port
from support.manual import blocks

PORTS = ("4001", "7001", "2379", "2380")

# The members are on this machine, so their files are in a directory for each of them.
SHELL = """
set -euo pipefail
on() { local host=${1#*@}; shift; echo "${*//\\/etc\\/quorate/$MACHINES\\/$host}"; }
ssh() { eval "$(on "$@")"; }
scp() { local target=${*: -1}; cp "${@:1:$#-1}" "$(on "${target%%:*}" "${target#*:}")"; }
chown() { :; }
curl() { command curl --fail --cacert "$ETCDCTL_CA_FILE" --cert "$ETCDCTL_CERT_FILE" --key "$ETCDCTL_KEY_FILE" "$@"; }
"""


class Cluster:
    """Three members with the addresses 127.0.1.1 to 127.0.1.3 instead of 10.0.0.1 to 10.0.0.3, and with other ports."""

    def __init__(self, ctx):
        self.ctx = ctx
        self.ports = {port: str(free_port()) for port in PORTS}
        self.variables = {
            "MACHINES": str(ctx.dir),
            "PATH": f"{os.path.dirname(ctx.programs['quorate'])}:{os.environ['PATH']}",
        }  # fmt: skip
        initial = ",".join(f"n{number}=http://10.0.0.{number}:7001" for number in (1, 2, 3))
        self.members = []
        for number in (1, 2, 3):
            env = {"ETCD_NAME": f"n{number}", "ETCD_INITIAL_CLUSTER": self.translate(initial)}
            self.members.append(ctx.member(f"n{number}", host=f"127.0.1.{number}", env=env))
        self.restart("""
            ETCD_LISTEN_CLIENT_URLS=http://0.0.0.0:4001
            ETCD_ADVERTISE_CLIENT_URLS=http://10.0.0.1:4001
            ETCD_LISTEN_PEER_URLS=http://0.0.0.0:7001
            ETCD_INITIAL_ADVERTISE_PEER_URLS=http://10.0.0.1:7001
        """, wait=False)  # fmt: skip
        self.run(f"export ETCDCTL_ENDPOINTS={self.url(1, '4001')}")
        eventually(lambda: self.try_run("quorate v2 cluster-health").returncode == 0, 30, "a healthy cluster")

    def translate(self, text):
        """Replaces the addresses."""
        return re.sub(rf":({'|'.join(PORTS)})\b", lambda found: f":{self.ports[found[1]]}", text.replace("10.0.0.", "127.0.1."))

    def url(self, number, port):
        return self.translate(f"{'http' if port == '4001' else 'https'}://10.0.0.{number}:{port}")

    def try_run(self, commands):
        """Runs commands in a shell. Exported variables are kept."""
        state = self.ctx.dir / "variables"
        script = f"{SHELL}cd {self.ctx.dir}\n{self.translate(commands)}\ncommand env -0 > {state}\n"
        done = self.ctx.run("bash", "-c", script, env=self.variables, timeout=60)
        if done.returncode == 0:
            self.variables = dict(line.split("=", 1) for line in state.read_text().split("\0") if "=" in line)
        return done

    def run(self, commands):
        done = self.try_run(commands)
        expect_equal(done.returncode, 0, f"exit code of {commands!r}: {done.stdout!r} {done.stderr!r}")
        return done.stdout

    def restart(self, settings, wait=True):
        """Restarts one member after the other. The settings are those of the first one."""
        settings = dict(line.strip().split("=", 1) for line in settings.strip().splitlines())
        for number, member in enumerate(self.members, 1):
            if member.alive:
                member.stop()
            machine = self.ctx.dir / member.host
            for name, value in settings.items():
                value = value.replace("0.0.0.0", member.host).replace("10.0.0.1", f"10.0.0.{number}")
                member.env[name] = self.translate(value)
            environment = machine / "tls/tls.env"
            if environment.exists():
                lines = environment.read_text().replace("/etc/quorate", str(machine)).splitlines()
                member.env |= dict(line.split("=", 1) for line in lines)
            member.start()
            if wait:
                port = "4001" if "4001" in settings["ETCD_LISTEN_CLIENT_URLS"] else "2379"
                health = f"curl --silent {self.url(number, port)}/health"
                eventually(lambda health=health: self.try_run(health).returncode == 0, 30, f"{member.name} is healthy")


def update_peer_urls(cluster, command):
    """Runs `quorate v2 member update ID URL` for each member instead of the first one."""
    listed = cluster.run("quorate v2 member list")
    for number in (1, 2, 3):
        member_id = re.search(rf"(\w+): name=n{number} ", listed)[1]
        cluster.run(re.sub(r"update \w+", f"update {member_id}", command).replace("10.0.0.1", f"10.0.0.{number}"))


@check("documented-tls-and-users", timeout=240)
def tls_and_users(ctx):
    cluster = Cluster(ctx)
    cluster.run("quorate v2 set /before 1")
    for block in blocks("Create certificates") + blocks("Certificates for the tools"):
        cluster.run(block)
    [copy, _] = blocks("Switch a machine to TLS")
    for number in (1, 2, 3):
        cluster.run(copy.replace("n1", f"n{number}").replace("10.0.0.1", f"10.0.0.{number}"))
    for block in blocks("Move a running cluster to TLS"):
        if block.startswith("ETCD_"):
            cluster.restart(block)
        elif "member update" in block:
            update_peer_urls(cluster, block.splitlines()[-1])
        elif not block.startswith("systemctl"):  # tests/hosts has the units
            cluster.run(block)
    expect_equal(cluster.run("quorate v2 get /before"), "1\n", "a key from the time before TLS")
    listed = cluster.run("quorate v2 member list")
    expect_equal((listed.count("https://"), listed.count("http://")), (6, 0), f"the URLs in {listed!r}")
    without = ctx.run("curl", "--silent", "--cacert", ctx.dir / "certs/admin/ca.crt", f"{cluster.url(1, '2379')}/v2/keys")
    expect(without.returncode != 0, "a client without a certificate is served")

    for block in blocks("Users and roles") + blocks("Enable authentication"):
        for command in block.replace("http://127.0.0.1:4001", "https://10.0.0.1:2379").splitlines():
            if "auth disable" in command:
                expect(cluster.try_run("quorate v2 get /before").returncode != 0, "a client without a password reads a key")
                expect(cluster.try_run("quorate v2 -u web:PASSWORD get /before").returncode != 0, "a user without a right reads a key")
                denied = cluster.try_run("quorate ctl --user web:PASSWORD get /before")
                expect("permission denied" in denied.stderr, f"a user of v3 without a right: {denied.stdout!r} {denied.stderr!r}")
                value = cluster.run("quorate v2 -u lookup:PASSWORD get /services/web/1")
                expect_equal(value, cluster.translate("10.0.0.7:80\n"), "a key for a user of v3, through v2")
                cluster.run("quorate cert client web")
                certificate = "ETCDCTL_CERT_FILE=certs/web/client.crt ETCDCTL_KEY_FILE=certs/web/client.key"
                value = cluster.run(f"{certificate} quorate v2 get /services/web/1")
                expect_equal(value, cluster.translate("10.0.0.7:80\n"), "the value for a user with a certificate")
            cluster.run(command)
    expect_equal(cluster.run("quorate v2 get /before"), "1\n", "a key after `auth disable`")
