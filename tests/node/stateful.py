"""Runs deploy/containers/statefulset.yaml unchanged."""

import json
import os
import re
import secrets
import shutil
import signal
from pathlib import Path

from images import PACKAGE, REPOSITORY, etcd_tag
from node import TIMEOUT, attempt, ctr, get, processes, run, say, start, wait
from sandbox import ADDRESS, NAME
from support.checking import expect, expect_equal

PODS = [f"quorate-{number}" for number in range(3)]
FIVE_PODS = [f"quorate-{number}" for number in range(5)]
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


def expect_keys(written, event, pods=PODS):
    """Waits for the health of the cluster, and writes one more key. Returns the IDs of the Pods."""
    wait(lambda: attempt("kubectl", "exec", pods[0], "--", "quorate", "status").returncode == 0, f"a healthy cluster: {event}")
    run("kubectl", "exec", pods[0], "--", "quorate", "ctl", "put", f"/{len(written)}", event)
    written.append(event)
    for pod in pods:
        found = run("kubectl", "exec", pod, "--", "quorate", "ctl", "get", "--prefix", "/", "--print-value-only")
        expect_equal(found.splitlines(), written, f"the keys of {pod}")
    say(event)
    return {get("pod", pod)["metadata"]["uid"] for pod in pods}


def wait_for_members(pods):
    """Waits until exactly these Pods are the members of a healthy cluster with three voters. Returns the voters."""

    def voters():
        done = attempt("kubectl", "exec", pods[0], "--", "quorate", "status", "--json")
        members = json.loads(done.stdout)["members"] if done.returncode == 0 else []
        voting = [member["name"] for member in members if member["hasVote"]]
        return [member["name"] for member in members if member["version"]] == pods and len(voting) == 3 and voting

    return wait(voters, f"the members are {pods}")


def lose_pods(pods):
    """Ends the Pods as a power cut does, so that they pass no vote on. They stay away until the node is uncordoned."""
    run("kubectl", "cordon", NAME)
    names = {f"ETCD_NAME={pod}" for pod in pods}
    daemons = [pid for pid in processes("quorate") if names & set(Path(f"/proc/{pid}/environ").read_text().split("\0"))]
    expect_equal(len(daemons), len(pods), "the number of daemons")
    for pid in daemons:
        os.kill(pid, signal.SIGSTOP)
    run("kubectl", "delete", "pod", "--grace-period=1", *pods)


def lose_quorum(written):
    """Five replicas lose two of their three voters, which return with their volumes after the recovery."""
    run("kubectl", "scale", "statefulset/quorate", f"--replicas={len(FIVE_PODS)}")
    lost = wait_for_members(FIVE_PODS)[1:]
    expect_keys(written, "two more Pods have joined", FIVE_PODS)
    lose_pods(lost)
    left = [pod for pod in FIVE_PODS if pod not in lost]

    def advice():
        return re.search(r"run `quorate recover.*` on ([\w-]+)", attempt("kubectl", "exec", left[-1], "--", "quorate", "status").stdout)

    survivor = wait(advice, "the status names a Pod")[1]
    run("kubectl", "exec", survivor, "--", "quorate", "recover", "--yes")
    wait_for_members(left)
    expect_keys(written, f"the cluster was recovered from {survivor}", left)
    run("kubectl", "uncordon", NAME)
    wait_for_members(FIVE_PODS)
    expect_keys(written, "the lost voters have returned", FIVE_PODS)
    followers = [pod for pod in FIVE_PODS if Path(f"/var/lib/volumes/{volume_of(pod)}/data/before-recovery-1").exists()]
    expect_equal(followers, [pod for pod in FIVE_PODS if pod != survivor], "the Pods with old data")


def statefulset(node):
    install(node, PACKAGE.parent / "containers/statefulset.yaml", secret="quorate", volumes=len(FIVE_PODS))
    written = []
    expect_keys(written, "the cluster has formed")
    run("kubectl", "delete", "pod", PODS[1])
    expect_keys(written, "a deleted Pod has returned")
    shutil.rmtree(f"/var/lib/volumes/{volume_of(PODS[2])}/data")
    run("kubectl", "delete", "pod", PODS[2])
    before = expect_keys(written, "a Pod has returned without its data")
    restart_in_turn("quorate")
    expect(before.isdisjoint(expect_keys(written, "all Pods were restarted in turn")), "a Pod was not restarted")
    lose_quorum(written)
