"""Runs src/embed/examples/service.yaml unchanged, and operates it as deploy/embed.md says, while a client writes."""

import contextlib
import secrets
import threading
from urllib.request import Request

from images import PACKAGE
from node import ctr, fetch, get, is_ready, run, say, wait
from stateful import install, restart_in_turn, volume_of
from support.checking import expect, expect_equal

MANIFEST = PACKAGE.parents[1] / "src/embed/examples/service.yaml"


def served_addresses():
    """The addresses to which the Service for clients leads. Without kube-proxy, its own address does not work."""
    slices = get("endpointslices", "--selector=kubernetes.io/service-name=app-http") or {"items": []}
    endpoints = [endpoint for item in slices["items"] for endpoint in item["endpoints"] or []]
    return [endpoint["addresses"][0] for endpoint in endpoints if endpoint["conditions"]["ready"]]


def setting_url(address, name):
    return f"http://{address}:8080/settings/{name}"


def write(address, acknowledged):
    """Writes a new setting whose value is its name. Returns whether the replica has acknowledged it."""
    name = secrets.token_hex(8)
    is_acknowledged = fetch(Request(setting_url(address, name), name.encode(), method="PUT")) is not None
    if is_acknowledged:
        acknowledged.append(name)
    return is_acknowledged


@contextlib.contextmanager
def steady_settings():
    """Writes through all replicas of the Service during the block. Yields the growing list of the acknowledged settings."""
    acknowledged, stop = [], threading.Event()

    def keep_writing():
        while not stop.wait(1):
            for address in served_addresses():
                write(address, acknowledged)

    writer = threading.Thread(target=keep_writing)
    writer.start()
    try:
        yield acknowledged
    finally:
        stop.set()
        writer.join()


def ready_pods(count):
    """Waits until exactly `count` Pods exist, and all are ready and in the Service."""

    def find():
        pods = get("pods", "--selector=app=app")
        if not pods or len(pods["items"]) != count or not all(map(is_ready, pods["items"])):
            return None
        return {pod["status"]["podIP"] for pod in pods["items"]} == set(served_addresses()) and pods

    return wait(find, f"{count} ready replicas")["items"]


def expect_settings(count, acknowledged, event):
    """Each replica must accept a write, and have the writes of all. A second cluster would lack some. Returns the IDs of the Pods."""
    pods = ready_pods(count)
    for pod in pods:
        wait(lambda pod=pod: write(pod["status"]["podIP"], acknowledged), f"a write through {pod['metadata']['name']}")
    expected = list(acknowledged)
    for pod in pods:
        name, status = pod["metadata"]["name"], pod["status"]
        missing = [setting for setting in expected if fetch(setting_url(status["podIP"], setting)) != setting]
        expect_equal(missing, [], f"{event}: the settings that {name} does not return")
        expect_equal(status["containerStatuses"][0]["restartCount"], 0, f"{event}: the restarts of {name}")
    say(f"{event}: each replica has all {len(expected)} settings")
    return {pod["metadata"]["uid"] for pod in pods}


def scale(count):
    run("kubectl", "scale", "statefulset", "app", "--replicas", count)


def lose_volume(pod):
    """Freezes the replica first, so that it cannot leave, as if its machine had failed."""
    container = get("pod", pod)["status"]["containerStatuses"][0]["containerID"].split("//")[1]
    ctr("tasks", "kill", "--signal=SIGSTOP", container)
    run("kubectl", "delete", "persistentvolumeclaim", f"data-{pod}", "--wait=false")
    run("kubectl", "delete", "pod", pod, "--grace-period=1")


def embedded(node):
    # One volume for each of five replicas, and one to replace the lost volume.
    install(node, MANIFEST, secret="app", volumes=6)
    with steady_settings() as acknowledged:
        expect_settings(3, acknowledged, "the cluster has formed")
        for count in (5, 1):
            scale(count)
            expect_settings(count, acknowledged, f"scaled to {count}")
        scale(0)
        ready_pods(0)
        scale(3)
        before = expect_settings(3, acknowledged, "scaled to 0 and to 3")

        restart_in_turn("app")
        expect(before.isdisjoint(expect_settings(3, acknowledged, "all Pods were restarted in turn")), "a Pod was not restarted")

        lost = volume_of("app-0")
        lose_volume("app-0")
        expect_settings(3, acknowledged, "the first founder has lost its volume")
        expect(volume_of("app-0") != lost, "the Pod has its old volume")
