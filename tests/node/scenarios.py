"""What an operator does with the store of a Kubernetes node. Each function gets a new sandbox."""

import json
import re
from pathlib import Path

from compose import compose
from embedded import embedded
from images import REPOSITORY, etcd_tag
from node import MANIFESTS, PKI, TIMEOUT, attempt, ctr, fetch, get, is_ready, processes, replace_in_manifest, run, say, start, wait
from sandbox import NAME
from stateful import statefulset
from support.checking import expect, expect_equal
from workload import config_maps, create_config_map, deploy, expect_objects, lasting_objects, serving, steady_writes

OUR_REPOSITORY = "localhost/quorate"
ETCDCTL = [
    "etcdctl", "--endpoints=https://127.0.0.1:2379", f"--cacert={PKI}/etcd/ca.crt", f"--cert={PKI}/etcd/server.crt",
    f"--key={PKI}/etcd/server.key", "--command-timeout=60s", "--dial-timeout=60s",
]  # fmt: skip


def name_for_kubeadm(edition):
    """Gives the image the name OUR_REPOSITORY/etcd:TAG, because kubeadm accepts no other one than `etcd`. Returns the tag."""
    tag = edition.split(":")[1]
    ctr("images", "tag", edition, f"{OUR_REPOSITORY}/etcd:{tag}")
    return tag


def store():
    """The name of the program that serves as etcd, or None while it is not ready."""
    if fetch("http://127.0.0.1:2381/readyz") and (metrics := fetch("http://127.0.0.1:2381/metrics")):
        return "Quorate" if "\nquorate_version" in metrics else "etcd"
    return None


def expect_store(name):
    expect_equal(wait(store, "the store is ready"), name, "the store")


def members():
    listed = json.loads(run(*ETCDCTL, "member", "list", "-wjson"))["members"]
    return [(member["ID"], member["name"], member["peerURLs"]) for member in listed]


def wait_for_control_plane():
    def is_up():
        pods = (get("pods", "--namespace=kube-system", "--selector=tier=control-plane") or {"items": []})["items"]
        return len(pods) == 4 and all(map(is_ready, pods))

    wait(is_up, "all static Pods are ready")


def consistent_reads():
    """How many consistent lists of Secrets the API server has answered from its cache, and how many it passed to the store."""
    metrics = run("kubectl", "get", "--raw=/metrics")
    lines = re.findall(r'^apiserver_watch_cache_consistent_read_total{(.*"secrets".*)} (\d+)', metrics, re.M)
    cached = sum(int(count) for labels, count in lines if 'fallback="false"' in labels and 'success="true"' in labels)
    return cached, sum(int(count) for _, count in lines) - cached


def check_progress_requests():
    """After a write to another resource, the cache of Secrets is only current if the store answers a progress request."""
    before = consistent_reads()
    for number in range(10):
        run("kubectl", "annotate", "--overwrite", "namespace", "kube-public", f"write={number}")
        run("kubectl", "get", "--raw=/api/v1/secrets")
    cached, others = (now - then for now, then in zip(consistent_reads(), before, strict=True))
    # A list waits 3 s for the cache, which a busy machine can exceed. Periodic notifications alone would be in time for every second list.
    expect(cached >= 8, f"the cache has answered {cached} consistent lists, and the store {others}")
    query = "watch=1&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true&timeoutSeconds=10"
    events = run("kubectl", "get", f"--raw=/api/v1/namespaces?{query}")
    expect("k8s.io/initial-events-end" in events, f"a streaming list does not end: {events}")
    say(f"the API server has answered {cached} of {cached + others} consistent lists from its cache, and a streaming list")


def external(node):
    """The preflight checks of kubeadm, with an external store."""
    node.start_containerd()
    url = "http://127.0.0.1:2379"
    config = node.write_config({"external": {"endpoints": [url]}})
    flags = ["--data-dir=/var/lib/etcd", f"--listen-client-urls={url}", f"--advertise-client-urls={url}"]
    for program, is_accepted in (("etcd", True), ("quorate --etcd-version=3", True), ("quorate", False)):
        member = start("member", *program.split(), *flags)
        wait(lambda: attempt("etcdctl", "endpoint", "health").returncode == 0, f"{program} is healthy")
        done = attempt("kubeadm", "init", "phase", "preflight", f"--config={config}")
        errors = re.findall(r"\[ERROR (\S+)\]", done.stderr)
        expected = (True, []) if is_accepted else (False, ["ExternalEtcdVersion"])
        expect_equal((done.returncode == 0, errors), expected, f"the result for {program} ({done.stderr})")
        say(f"kubeadm {'accepts' if is_accepted else 'refuses'} `{program}` as its external etcd")
        member.terminate()
        member.wait(TIMEOUT)


def restore(node):
    """A new node on the edition. The backup and the restore are those of Kubernetes' page "Operating etcd clusters for Kubernetes"."""
    edition = node.start_containerd()
    node.init(OUR_REPOSITORY, name_for_kubeadm(edition))
    expect_store("Quorate")
    say("kubeadm init has succeeded on Quorate")
    deploy("kept", 2)
    deploy("deleted", 1)
    wait_for_control_plane()
    run("kubectl", "exec", "--namespace=kube-system", f"etcd-{NAME}", "--", *ETCDCTL, "endpoint", "health")
    say("pods answer, and etcdctl works inside the static Pod")
    check_progress_requests()

    saved, snapshot = lasting_objects(), "/var/lib/snapshot.db"
    run("env", "ETCDCTL_API=3", *ETCDCTL, "snapshot", "save", snapshot)
    expect("TOTAL KEYS" in run("etcdutl", "--write-out=table", "snapshot", "status", snapshot), "the status has no table")
    run("kubectl", "delete", "deployment,configmap", "deleted")
    serving("deleted", 0)
    [later] = deploy("later", 1).values()
    expect(later in ctr("tasks", "list", "--quiet"), "containerd does not list the container")
    say("saved a snapshot, deleted a Deployment, and created another")

    # The page recommends a restart of all components.
    stopped = [MANIFESTS / f"kube-{name}.yaml" for name in ("apiserver", "controller-manager", "scheduler")]
    for manifest in stopped:
        manifest.rename(MANIFESTS.parent / manifest.name)
    wait(lambda: not any(processes(manifest.stem) for manifest in stopped), "the control plane stops")
    run("etcdutl", "--data-dir", "/var/lib/etcd-restored", "snapshot", "restore", snapshot)
    replace_in_manifest("path: /var/lib/etcd\n", "path: /var/lib/etcd-restored\n")
    key = "/registry/configmaps/default/deleted"
    wait(lambda: key in attempt(*ETCDCTL, "get", "--keys-only", key).stdout, "the store serves the snapshot")
    # Without an API server, a new kubelet stops no Pod that it does not know. So the old store must be gone by now.
    node.restart_kubelet()
    for manifest in stopped:
        (MANIFESTS.parent / manifest.name).rename(manifest)
    expect_objects(saved, "after the restore")
    expect_store("Quorate")
    expect("later" not in config_maps(), "a ConfigMap from after the backup exists")
    expect_equal([item["metadata"]["name"] for item in get("deployments")["items"]], ["deleted", "kept"], "the Deployments")
    serving("kept", 2)
    serving("deleted", 1)
    serving("later", 0)
    wait(lambda: later not in ctr("tasks", "list", "--quiet"), "the container from after the backup stops")
    deploy("new", 1)
    say(f"restored: {len(saved)} objects are as saved, the deleted pod runs again, the later one is gone, and a new one starts")


def swap(node):
    """A node on etcd gets Quorate's image, while its API server runs and a client writes."""
    edition, tag = node.start_containerd(), etcd_tag(node.tools)
    node.init(REPOSITORY, tag)
    expect_store("etcd")
    say(f"kubeadm init has succeeded on etcd {tag}")
    containers = deploy("old", 2)
    wait_for_control_plane()
    expect(create_config_map("read-before"), "cannot create a ConfigMap")
    objects, read_before, listed = lasting_objects(), get("configmap", "read-before"), members()
    pods, api_server = get("pods")["items"], processes("kube-apiserver")

    with steady_writes() as acknowledged:
        replace_in_manifest(f"image: {REPOSITORY}/etcd:{tag}\n", f"image: {edition}\n")
        wait(lambda: store() == "Quorate", "Quorate is ready")
        say("changed the image, and Quorate is ready")
    expect_equal(members(), listed, "the members")
    expect_objects(objects, "after the swap")
    # The cache of the API server could hide a loss.
    stored = json.loads(run(*ETCDCTL, "get", "-wjson", "--prefix", "--keys-only", "/registry/"))["kvs"]
    versions = {item["metadata"]["resourceVersion"] for item in objects.values()} | set(config_maps().values())
    expect_equal(versions - {str(key["mod_revision"]) for key in stored}, set(), "the resource versions that the store lacks")
    changed = json.dumps(read_before | {"data": {"index.html": "changed"}})
    run("kubectl", "replace", "--filename=-", stdin=changed)
    expect("Conflict" in attempt("kubectl", "replace", "--filename=-", stdin=changed).stderr, "an outdated update has no conflict")
    say(f"{len(objects)} objects have kept their resource versions, and none of {len(acknowledged)} writes is lost")
    deploy("new", 2)
    expect_equal(serving("old", 2), containers, "the containers from before the swap")
    expect_equal(get("pods", "--selector=app=old")["items"], pods, "the pods from before the swap")
    outcome = "has kept running" if processes("kube-apiserver") == api_server else "was restarted"
    say(f"the old pods are untouched, and new ones start; the API server {outcome}")
    check_progress_requests()
    upgrade(node, edition, tag)


def kubeadm_upgrade(*arguments, seconds=TIMEOUT):
    """Runs `kubeadm upgrade`, which waits so long for each new static Pod. The node has no CoreDNS that it could check."""
    config = Path("/etc/kubeadm-upgrade.yaml")
    timeouts = {"upgradeManifests": f"{seconds}s"}
    config.write_text(json.dumps({"apiVersion": "kubeadm.k8s.io/v1beta4", "kind": "UpgradeConfiguration", "timeouts": timeouts}))
    without_dns = "--ignore-preflight-errors=CoreDNSUnsupportedPlugins,CoreDNSMigration"

    def begin():
        # Before it changes anything, kubeadm gives a Job 15 s. That is too short while the controllers restart after an outage.
        done = attempt("kubeadm", "upgrade", *arguments, f"--config={config}", without_dns)
        return "[ERROR CreateJob]" not in done.stderr and done

    wait_for_control_plane()
    return wait(begin, "the Job of kubeadm's health check completes")


def upgrade(node, edition, old_tag):
    """`kubeadm upgrade` after the swap: first with a configuration that still names etcd, and then with the right one."""
    tag = name_for_kubeadm(edition)
    # kubeadm changes objects in other namespaces.
    objects = {uid: item for uid, item in lasting_objects().items() if item["metadata"].get("namespace") == "default"}
    series, patch = node.version.rsplit(".", 1)
    plan = kubeadm_upgrade("plan", f"{series}.{int(patch) + 1}")
    expect(re.search(rf"^etcd +{NAME} +{tag} +3\.", plan.stdout, re.M), f"the plan:\n{plan.stdout}{plan.stderr}")
    say(f"kubeadm upgrade plan takes the tag {tag} as the version of etcd")

    done = kubeadm_upgrade("apply", node.version, "--yes", seconds=60)
    expect(done.returncode != 0 and "Etcd was rolled back" in done.stdout, f"the upgrade to etcd:\n{done.stdout}{done.stderr}")
    expect_store("Quorate")
    expect_objects(objects, "after the failed upgrade")
    say("an upgrade that brings etcd back fails, and kubeadm returns to Quorate")

    config = wait(lambda: get("configmap", "--namespace=kube-system", "kubeadm-config"), "kubeadm's configuration")
    image = "    imageRepository: {}\n    imageTag: {}\n"
    old, new = image.format(REPOSITORY, old_tag), image.format(OUR_REPOSITORY, tag)
    config["data"]["ClusterConfiguration"] = config["data"]["ClusterConfiguration"].replace(old, new)
    run("kubectl", "replace", "--filename=-", stdin=json.dumps(config))
    done = kubeadm_upgrade("apply", node.version, "--yes")
    expect(done.returncode == 0 and '"etcd" upgraded successfully' in done.stdout, f"the upgrade:\n{done.stdout}{done.stderr}")
    expect_store("Quorate")
    expect_objects(objects, "after the upgrade")
    deploy("upgraded", 1)
    say("with Quorate's image in its configuration, kubeadm upgrade apply succeeds")


SCENARIOS = {function.__name__: function for function in (external, restore, swap, statefulset, embedded, compose)}
