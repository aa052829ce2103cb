"""The Compose file on Podman. It shares the sandbox and the image with the node, but needs no Kubernetes."""

import os
import shutil
from pathlib import Path

from node import attempt, run, say, start, wait
from support.checking import expect, expect_equal

FILE = Path(__file__).resolve().parents[2] / "deploy/containers/compose.yaml"
SOCKET = Path("/run/podman.sock")
PORTS = {"n1": 4001, "n2": 4002, "n3": 4003}
# The sandbox has no systemd, and its processes may not raise their limits.
SETTINGS = """
[containers]
default_ulimits = ["nofile=1024:1024", "nproc=1024:1024"]
log_driver = "k8s-file"
[engine]
cgroup_manager = "cgroupfs"
events_logger = "file"
runtime = "runc"
[network]
network_backend = "netavark"
"""


def start_podman(images):
    settings = Path("/etc/containers")
    settings.mkdir()
    (settings / "containers.conf").write_text(SETTINGS)
    (settings / "policy.json").write_text('{"default": [{"type": "insecureAcceptAnything"}]}')
    # Debian reaches iptables through /etc, which the sandbox replaces.
    Path("/etc/alternatives").mkdir()
    for name in ("iptables", "ip6tables"):
        Path("/etc/alternatives", name).symlink_to(f"/usr/sbin/{name}-nft")
    [image] = (path for path in images.glob("quorate-*-image-*.tar") if "etcd3" not in path.name)
    run("podman", "load", "--input", image)
    start("podman", "podman", "system", "service", "--time=0", f"unix://{SOCKET}")
    wait(SOCKET.exists, "the socket of Podman")
    os.environ["DOCKER_HOST"] = f"unix://{SOCKET}"


def wait_until_healthy():
    """Without systemd, Podman runs no health check by itself."""
    for name in PORTS:
        wait(lambda name=name: attempt("podman", "healthcheck", "run", f"quorate-{name}-1").returncode == 0, f"{name} is healthy")


def expect_key(when):
    for name, port in PORTS.items():
        value = run("quorate", "ctl", "--endpoints", f"127.0.0.1:{port}", "get", "/hello", "--print-value-only")
        expect_equal(value, "world\n", f"the key at {name} {when}")


def compose(node):
    start_podman(node.images)
    directory = Path("/opt/compose")
    directory.mkdir()
    command = ["docker-compose", "--file", shutil.copy(FILE, directory)]
    (directory / "secret").write_text(run("quorate", "cert", "secret"))

    run(*command, "up", "--detach")
    wait_until_healthy()
    run("quorate", "ctl", "--endpoints", "127.0.0.1:4001", "put", "/hello", "world")
    expect_key("after the start")
    status = attempt(*command, "exec", "--no-tty", "n1", "quorate", "status").stdout
    expect(all(name in status for name in PORTS), f"the status:\n{status}")
    say("three containers form a cluster, and each serves its published port")

    run(*command, "down")
    run(*command, "up", "--detach")
    wait_until_healthy()
    expect_key("in new containers")
    say("new containers continue with the volumes")

    run(*command, "down", "--volumes", "n2")
    run(*command, "up", "--detach")
    wait_until_healthy()
    expect_key("after a lost volume")
    say("a member that has lost its volume joins again")
    run(*command, "down", "--volumes")
