"""A node with containerd, a kubelet, and the control plane of kubeadm. It runs inside the sandbox."""

import contextlib
import json
import os
import resource
import subprocess
import time
import urllib.request
from pathlib import Path

from images import REPOSITORY
from sandbox import ADDRESS, NAME
from support.checking import eventually, expect

# The limit for each step, in seconds. It is meant for a busy machine.
TIMEOUT = 600
MANIFESTS, PKI = Path("/etc/kubernetes/manifests"), Path("/etc/kubernetes/pki")
SOCKET = "/run/containerd/containerd.sock"
PLUGINS = "/var/lib/kubelet/volume-plugins"
STARTED = time.monotonic()

# Without CAP_SYS_RESOURCE, a process cannot lower its OOM score or raise its limit of open files. So the node asks for neither.
CONTAINERD = """
version = 2
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{pause}"
restrict_oom_score_adj = true
disable_apparmor = true
cni.bin_dir = "{plugins}"
"""
KUBELET = {
    "apiVersion": "kubelet.config.k8s.io/v1beta1", "kind": "KubeletConfiguration",
    "oomScoreAdj": 0, "maxOpenFiles": resource.getrlimit(resource.RLIMIT_NOFILE)[1],
    "protectKernelDefaults": True, "makeIPTablesUtilChains": False, "cgroupDriver": "cgroupfs", "failSwapOn": False,
    "clusterDNS": [ADDRESS], "resolvConf": "", "volumePluginDir": PLUGINS, "imageGCHighThresholdPercent": 100,
    "evictionHard": {"nodefs.available": "0%", "nodefs.inodesFree": "0%", "imagefs.available": "0%"},
}  # fmt: skip
NETWORK = {
    "cniVersion": "1.0.0", "name": "pods",
    "plugins": [
        {"type": "bridge", "bridge": "pods0", "isDefaultGateway": True, "ipam": {"type": "host-local", "subnet": "198.51.100.0/24"}},
    ],
}  # fmt: skip


def say(text):
    print(f"{time.monotonic() - STARTED:5.0f} s  {text}")


def wait(probe, what):
    return eventually(probe, TIMEOUT, what, interval=2)


def attempt(*argv, stdin=""):
    """Runs a program, and adds its output to commands.log."""
    argv = list(map(str, argv))
    done = subprocess.run(argv, input=stdin, capture_output=True, text=True, timeout=3 * TIMEOUT)
    with open("/var/log/commands.log", "a") as log:
        log.write(f"$ {' '.join(argv)}\n{done.stdout[:10_000]}{done.stderr}\n")
    return done


def run(*argv, stdin=""):
    done = attempt(*argv, stdin=stdin)
    expect(done.returncode == 0, f"{' '.join(done.args)}:\n{done.stdout}{done.stderr}")
    return done.stdout


def start(name, *argv):
    with open(f"/var/log/{name}.log", "a") as log:
        return subprocess.Popen(list(map(str, argv)), stdin=subprocess.DEVNULL, stdout=log, stderr=log)


def ctr(*arguments):
    return run("ctr", "--namespace=k8s.io", *arguments)


def get(*arguments):
    """Returns the result of `kubectl get`, or None if it fails."""
    done = attempt("kubectl", "get", "--output=json", "--request-timeout=60s", *arguments)
    return json.loads(done.stdout) if done.returncode == 0 else None


def fetch(url):
    """Returns the body of a successful response, or else None. `url` may be a `Request`."""
    with contextlib.suppress(OSError), urllib.request.urlopen(url, timeout=30) as response:
        return response.read().decode()


def is_ready(item):
    return any(entry["type"] == "Ready" and entry["status"] == "True" for entry in item["status"].get("conditions", []))


def replace_in_manifest(old, new):
    manifest = MANIFESTS / "etcd.yaml"
    text = manifest.read_text()
    expect(text.count(old) == 1, f"the manifest does not have {old!r} once:\n{text}")
    # The kubelet ignores hidden files.
    (MANIFESTS / ".new").write_text(text.replace(old, new))
    (MANIFESTS / ".new").replace(manifest)


def processes(program):
    """The IDs of the processes whose first argument names this program."""
    found = []
    for path in Path("/proc").glob("[0-9]*/cmdline"):
        with contextlib.suppress(OSError):
            if os.path.basename(path.read_text().split("\0")[0]) == program:
                found.append(int(path.parent.name))
    return found


class Node:
    def __init__(self, tools, images):
        self.tools, self.images, self.kubelet = tools, images, None
        self.version = run("kubeadm", "version", "--output=short").strip()
        os.environ["KUBECONFIG"] = "/etc/kubernetes/admin.conf"

    def start_containerd(self):
        """Starts containerd, and loads the images. Returns the name of the edition's image."""
        Path("/etc/cni/net.d").mkdir(parents=True)
        Path("/etc/cni/net.d/pods.conflist").write_text(json.dumps(NETWORK))
        config = Path("/etc/containerd.toml")
        config.write_text(CONTAINERD.format(pause=(self.images / "pause").read_text(), plugins=self.tools / "debian/usr/lib/cni"))
        start("containerd", "containerd", f"--config={config}")
        wait(lambda: attempt("ctr", "version").returncode == 0, "containerd answers")
        for archive in [*self.images.glob("image-*.tar"), *self.images.glob("quorate-*-image-etcd3-*.tar")]:
            ctr("images", "import", archive)
        [edition] = [name for name in ctr("images", "list", "--quiet").split() if name.endswith("-etcd3")]
        return edition

    def write_config(self, etcd):
        """Writes kubeadm's configuration with this section `etcd`, and returns its path."""
        kubeadm = {"apiVersion": "kubeadm.k8s.io/v1beta4"}
        timeouts = dict.fromkeys(("controlPlaneComponentHealthCheck", "kubeletHealthCheck", "kubernetesAPICall"), f"{TIMEOUT}s")
        node = {
            "kind": "InitConfiguration", "localAPIEndpoint": {"advertiseAddress": ADDRESS}, "timeouts": timeouts,
            "nodeRegistration": {
                "name": NAME, "criSocket": f"unix://{SOCKET}", "taints": [], "kubeletExtraArgs": [{"name": "node-ip", "value": ADDRESS}],
            },
        }  # fmt: skip
        # kube-proxy would change the connection tracking of the whole machine, and CoreDNS needs kube-proxy.
        cluster = {
            "kind": "ClusterConfiguration", "kubernetesVersion": self.version, "imageRepository": REPOSITORY, "etcd": etcd,
            "proxy": {"disabled": True}, "dns": {"disabled": True},
            "controllerManager": {"extraArgs": [{"name": "flex-volume-plugin-dir", "value": PLUGINS}]},
        }  # fmt: skip
        path = Path("/etc/kubeadm.yaml")
        path.write_text("\n---\n".join(map(json.dumps, (kubeadm | node, kubeadm | cluster, KUBELET))))
        return path

    def init(self, repository, tag):
        """Runs all of `kubeadm init` with the image REPOSITORY/etcd:TAG. In place of systemd, this function starts the kubelet."""
        config = self.write_config({"local": {"imageRepository": repository, "imageTag": tag}})
        kubeadm, log = start("kubeadm", "kubeadm", "init", f"--config={config}"), Path("/var/log/kubeadm.log")
        wait(lambda: "[wait-control-plane]" in log.read_text() or kubeadm.poll() is not None, "kubeadm writes the manifests")
        if kubeadm.poll() is None:
            self.restart_kubelet()
        expect(kubeadm.wait() == 0, f"kubeadm init:\n{log.read_text()}")
        wait(lambda: (node := get("node", NAME)) and is_ready(node), "the node is ready")

    def restart_kubelet(self):
        if self.kubelet:
            self.kubelet.terminate()
            self.kubelet.wait(TIMEOUT)
        flags = Path("/var/lib/kubelet/kubeadm-flags.env").read_text().split('"')[1].split()
        flags += ["--kubeconfig=/etc/kubernetes/kubelet.conf", "--config=/var/lib/kubelet/config.yaml"]
        self.kubelet = start("kubelet", "kubelet", *flags)
