"""Members on loopback with the flags, certificates and probes that the real kubeadm creates for its etcd."""

import contextlib
import json
import re
import shutil
import ssl

import yaml

from support.checking import eventually, expect_equal
from support.cluster import START_TIMEOUT, Member, free_port, request, use_tls
from support.programs import etcdctl, etcdctl_command

# kubeadm refuses a loopback address for a node. It runs without a network, and its output gets HOST in place of NODE.
NODE, HOST = "192.0.2.1", "127.0.0.2"
PKI = "etc/kubernetes/pki"


def run_phases(ctx, root, name, *phases):
    """Runs phases of `kubeadm init` with the directory `root` as the file system of the node `name`."""
    node = {"localAPIEndpoint": {"advertiseAddress": NODE}, "nodeRegistration": {"name": name, "criSocket": "unix:///none"}}
    cluster = {"kubernetesVersion": "v1.34.0", "etcd": {"local": {"serverCertSANs": [HOST], "peerCertSANs": [HOST]}}}
    documents = {"InitConfiguration": node, "ClusterConfiguration": cluster}
    root.mkdir(exist_ok=True)
    (root / "config").write_text(
        yaml.safe_dump_all({"apiVersion": "kubeadm.k8s.io/v1beta4", "kind": kind} | rest for kind, rest in documents.items())
    )
    for phase in phases:
        done = ctx.run("unshare", "--net", "kubeadm", "--rootfs", root, "init", "phase", *phase.split(), "--config=/config")
        expect_equal(done.returncode, 0, f"kubeadm {phase}: {done.stderr}")


class Authority:
    """The authority of etcd, and the client certificate of the API server. Replaces `tls.Certificates`."""

    client_settings = {}

    def __init__(self, ctx):
        self.root = ctx.dir / "authority"
        run_phases(ctx, self.root, "authority", "certs etcd-ca", "certs apiserver-etcd-client")
        names = ("etcd/ca.crt", "apiserver-etcd-client.crt", "apiserver-etcd-client.key")
        self.ca, self.cert, self.key = (str(self.root / PKI / name) for name in names)
        self.context = ssl.create_default_context(cafile=self.ca)
        self.context.load_cert_chain(self.cert, self.key)


class Node(Member):
    """The static Pod of etcd as a process. Only the program, the addresses and the root of the paths differ."""

    def __init__(self, ctx, name, program):
        root = ctx.dir / name
        shutil.copytree(ctx.certificates.root, root)
        run_phases(ctx, root, name, "certs etcd-server", "certs etcd-peer", "etcd local")
        ports = {"2379": free_port(), "2380": free_port(), "2381": free_port()}
        manifest = (root / "etc/kubernetes/manifests/etcd.yaml").read_text()
        manifest = re.sub(r"\b(2379|2380|2381)\b", lambda port: str(ports[port[0]]), manifest)
        [container] = yaml.safe_load(manifest.replace(NODE, HOST).replace("=/", f"={root}/"))["spec"]["containers"]
        super().__init__(
            name, [program, *container["command"][1:]], ctx.dir / f"{name}.log",
            client_port=ports["2379"], peer_port=ports["2380"], data=root / "var/lib/etcd", host=HOST,
        )  # fmt: skip
        self.peer_url = f"https://{HOST}:{self.peer_port}"
        self.metrics_url = f"http://127.0.0.1:{ports['2381']}"
        self.probes = {container[f"{kind}Probe"]["httpGet"]["path"] for kind in ("startup", "readiness", "liveness")}
        ctx.members.append(self)

    def set_flag(self, name, value):
        self.argv = [*(word for word in self.argv if not str(word).startswith(f"--{name}=")), f"--{name}={value}"]

    def healthy(self):
        with contextlib.suppress(OSError):
            return all(request("GET", self.metrics_url + path, timeout=15).status == 200 for path in self.probes)
        return False

    def leads(self):
        with contextlib.suppress(OSError):
            return "\netcd_server_is_leader 1\n" in request("GET", f"{self.metrics_url}/metrics").text
        return False


def create_nodes(ctx, program):
    """Creates three members without starting them. Until the check ends, clients use the certificate of the API server."""
    previous = ctx.certificates
    use_tls(Authority(ctx))
    if previous:
        ctx.cleanups.append(lambda: use_tls(previous))
    return [Node(ctx, f"m{number}", program) for number in (1, 2, 3)]


def initial_cluster(nodes):
    return ",".join(f"{node.name}={node.peer_url}" for node in nodes)


def member_id(ctx, members, node):
    listed = json.loads(etcdctl(ctx, members, "member", "list", "--write-out=json"))["members"]
    [found] = [entry for entry in listed if entry["peerURLs"] == [node.peer_url]]
    return f"{found['ID']:x}"


def change_members(ctx, members, *arguments):
    """Retries like kubeadm, because a cluster refuses a change soon after the previous one."""
    command = [*etcdctl_command(ctx, members), "member", *arguments]
    eventually(lambda: ctx.run(*command).returncode == 0, 60, f"member {arguments}", interval=0.5)


def join(ctx, members, node):
    """Makes the calls of `kubeadm join`: adds a learner, starts it, promotes it, and asks all members for their status."""
    everybody = [*members, node]
    change_members(ctx, members, "add", node.name, "--learner", "--peer-urls", node.peer_url)
    node.set_flag("initial-cluster", initial_cluster(everybody))
    node.set_flag("initial-cluster-state", "existing")
    node.start()
    change_members(ctx, members, "promote", member_id(ctx, members, node))
    ctx.wait_healthy(everybody)

    def all_vote():
        statuses = json.loads(etcdctl(ctx, everybody, "endpoint", "status", "--write-out=json"))
        return not any(entry["Status"].get("isLearner") for entry in statuses)

    eventually(all_vote, START_TIMEOUT, "no member is a learner", interval=0.5)


def form(ctx, nodes):
    """Starts the first member alone, and lets the others join."""
    ctx.wait_healthy([nodes[0].start()])
    for number in range(1, len(nodes)):
        join(ctx, nodes[:number], nodes[number])
