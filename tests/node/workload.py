"""Objects and pods that a scenario creates, and then finds again."""

import contextlib
import json
import threading

from images import BUSYBOX
from node import attempt, fetch, get, is_ready, run, wait
from support.checking import expect, expect_equal


def create_config_map(name):
    return attempt("kubectl", "create", "configmap", name, f"--from-literal=index.html={name}", "--request-timeout=60s").returncode == 0


def config_maps():
    """The resource version of each ConfigMap."""
    return {item["metadata"]["name"]: item["metadata"]["resourceVersion"] for item in wait(lambda: get("configmaps"), "a list")["items"]}


def deploy(name, replicas):
    """Starts web servers that serve a ConfigMap of the same name."""
    wait(lambda: create_config_map(name) or get("configmap", name), f"the ConfigMap {name} is created")
    container = {
        "name": "web", "image": BUSYBOX, "command": ["busybox", "httpd", "-f", "-h", "/www"],
        "volumeMounts": [{"name": "www", "mountPath": "/www"}], "readinessProbe": {"httpGet": {"port": 80}, "timeoutSeconds": 10},
    }  # fmt: skip
    pod = {"containers": [container], "volumes": [{"name": "www", "configMap": {"name": name}}], "terminationGracePeriodSeconds": 1}
    labels = {"app": name}
    spec = {"replicas": replicas, "selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}}
    deployment = {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name}, "spec": spec}
    run("kubectl", "create", "--filename=-", stdin=json.dumps(deployment))
    return serving(name, replicas)


def serving(name, replicas):
    """Waits until the pods of a Deployment are ready and answer. Returns the ID of each pod's container."""

    def answers(pod):
        return is_ready(pod) and fetch(f"http://{pod['status']['podIP']}/") == name

    def find():
        pods = get("pods", f"--selector=app={name}")
        return pods and len(pods["items"]) == replicas and all(map(answers, pods["items"])) and pods

    pods = wait(find, f"{replicas} pods of {name} answer")["items"]
    return {pod["metadata"]["name"]: pod["status"]["containerStatuses"][0]["containerID"].split("//")[1] for pod in pods}


def lasting_objects():
    """All objects of the kinds that no controller changes by itself, with their resource versions."""
    kinds = "namespaces,configmaps,secrets,serviceaccounts,services,roles,rolebindings,clusterroles,clusterrolebindings,priorityclasses"
    items = wait(lambda: get(kinds, "--all-namespaces"), "a list of all objects")["items"]
    return {item["metadata"]["uid"]: item for item in items}


def expect_objects(expected, when):
    actual = lasting_objects()
    for uid, item in expected.items():
        expect_equal(actual.get(uid), item, f"{item['kind']} {item['metadata']['name']} {when}")


@contextlib.contextmanager
def steady_writes():
    """Creates ConfigMaps during the block and shortly after it. All that were acknowledged must exist, in the order of their versions."""
    acknowledged, stop = [], threading.Event()

    def write():
        number = 0
        while not stop.wait(0.5):
            number += 1
            if create_config_map(f"steady-{number}"):
                acknowledged.append(f"steady-{number}")

    def wait_for_writes():
        count = len(acknowledged)
        wait(lambda: len(acknowledged) > count + 2, "writes succeed")

    writer = threading.Thread(target=write)
    writer.start()
    try:
        wait_for_writes()
        yield acknowledged
        wait_for_writes()
    finally:
        stop.set()
        writer.join()
    stored = config_maps()
    expect_equal(set(acknowledged) - set(stored), set(), "the lost writes")
    versions = [int(stored[name]) for name in acknowledged]
    expect(versions == sorted(set(versions)), f"the resource versions do not rise: {versions}")
