"""Runs deploy/containers/statefulset.yaml unchanged."""

import json
import os
import secrets
import shutil
from pathlib import Path

from checking import expect, expect_equal
from images import PACKAGE, REPOSITORY, etcd_tag
from node import TIMEOUT, attempt, ctr, get, run, say, start, wait
from sandbox import ADDRESS

PODS = [f"quorate-{number}" for number in range(3)]
DNS = f""".:53 {{
    bind {ADDRESS}
    kubernetes cluster.local {{
        kubeconfig /etc/kubernetes/admin.conf
        ttl 30
    }}
    cache 30
}}
"""


def create_volumes(count):
    for name in (f"volume-{number}" for number in range(count)):
        path = f"/var/lib/volumes/{name}"
        os.makedirs(path)
        spec = {
            "capacity": {"storage": "4Gi"}, "accessModes": ["ReadWriteOnce"], "local": {"path": path},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [{"matchExpressions": [{"key": "kubernetes.io/os", "operator": "Exists"}]}]}},
        }  # fmt: skip
        volume = {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name}, "spec": spec}
        run("kubectl", "create", "--filename=-", stdin=json.dumps(volume))


def install(node, manifest, secret, volumes):
    """Starts the node with DNS and a number of volumes, creates a cluster secret with the name `secret`, and applies the manifest."""
    node.start_containerd()
    ctr("images", "import", *node.images.glob("quorate-*-image-amd64.tar"))
    node.init(REPOSITORY, etcd_tag(node.tools))
    Path("/etc/Corefile").write_text(DNS)
    start("coredns", "coredns", "-conf", "/etc/Corefile")
    create_volumes(volumes)
    # The API server then refuses Pods that lack a setting of its strictest policy.
    run("kubectl", "label", "namespace", "default", "pod-security.kubernetes.io/enforce=restricted")
    run("kubectl", "create", "secret", "generic", secret, "--from-file=secret=/dev/stdin", stdin=secrets.token_urlsafe(32))
    run("kubectl", "apply", "--filename", manifest)


def restart_in_turn(name):
    run("kubectl", "rollout", "restart", f"statefulset/{name}")
    run("kubectl", "rollout", "status", f"statefulset/{name}", f"--timeout={TIMEOUT}s")


def volume_of(pod):
    return get("persistentvolumeclaim", f"data-{pod}")["spec"]["volumeName"]


def expect_keys(written, event):
    """Waits for the health of the cluster, and writes one more key. Returns the IDs of the Pods."""
    wait(lambda: attempt("kubectl", "exec", PODS[0], "--", "quorate", "status").returncode == 0, f"a healthy cluster: {event}")
    run("kubectl", "exec", PODS[0], "--", "quorate", "ctl", "put", f"/{len(written)}", event)
    written.append(event)
    for pod in PODS:
        found = run("kubectl", "exec", pod, "--", "quorate", "ctl", "get", "--prefix", "/", "--print-value-only")
        expect_equal(found.splitlines(), written, f"the keys of {pod}")
    say(event)
    return {get("pod", pod)["metadata"]["uid"] for pod in PODS}


def statefulset(node):
    install(node, PACKAGE.parent / "containers/statefulset.yaml", secret="quorate", volumes=len(PODS))
    written = []
    expect_keys(written, "the cluster has formed")
    run("kubectl", "delete", "pod", PODS[1])
    expect_keys(written, "a deleted Pod has returned")
    shutil.rmtree(f"/var/lib/volumes/{volume_of(PODS[2])}/data")
    run("kubectl", "delete", "pod", PODS[2])
    before = expect_keys(written, "a Pod has returned without its data")
    restart_in_turn("quorate")
    expect(before.isdisjoint(expect_keys(written, "all Pods were restarted in turn")), "a Pod was not restarted")
