"""A Kubernetes control plane on three members with TLS, while the leader is killed and replaced."""

import re
import shutil

from checking import check, eventually, expect, expect_equal
from control_plane import CONFIG_MAPS, ControlPlane
from programs import etcdctl, etcdctl_command

DEPLOYMENTS = "/apis/apps/v1/namespaces/default/deployments"


def deploy(plane):
    room = {"cpu": "4", "memory": "4Gi", "pods": "100"}
    plane.create("/api/v1/nodes", {"metadata": {"name": "node"}, "status": {"allocatable": room}})
    plane.until((200,), "PATCH", "/api/v1/nodes/node", {"spec": {"taints": None}})
    labels = {"app": "web"}
    pod = {"metadata": {"labels": labels}, "spec": {"containers": [{"name": "web", "image": "web"}]}}
    spec = {"selector": {"matchLabels": labels}, "template": pod}
    plane.create(DEPLOYMENTS, {"metadata": {"name": "web"}, "spec": spec})


def scale(plane, replicas):
    def scheduled():
        return sum("nodeName" in pod["spec"] for pod in plane.get("/api/v1/pods")["items"])

    plane.until((200,), "PATCH", f"{DEPLOYMENTS}/web", {"spec": {"replicas": replicas}})
    eventually(lambda: scheduled() == replicas, 120, f"{replicas} pods are scheduled", interval=0.5)


def replace(ctx, members, dead):
    """Replaces a member with the calls of kubeadm: remove, add a learner, promote it."""
    others = [member for member in members if member is not dead]

    def retry(*arguments):
        command = [*etcdctl_command(ctx, others), "member", *arguments]
        eventually(lambda: ctx.run(*command).returncode == 0, 60, f"member {arguments}", interval=0.5)

    def listed_id():
        return re.search(rf"(\w+), .*:{dead.peer_port},", etcdctl(ctx, others, "member", "list"))[1]

    retry("remove", listed_id())
    retry("add", dead.name, "--learner", "--peer-urls", f"https://127.0.0.1:{dead.peer_port}")
    shutil.rmtree(dead.data)
    dead.argv[dead.argv.index("new")] = "existing"
    dead.start()
    retry("promote", listed_id())
    ctx.wait_healthy(members)


def expect_lists_from_the_cache(plane):
    metrics = plane.until((200,), "GET", "/metrics")
    reads = re.findall(r"^apiserver_watch_cache_consistent_read_total\{.*\"configmaps\".*", metrics, re.MULTILINE)
    expect(reads and all('fallback="false"' in line for line in reads), f"consistent lists: {reads}")


def run_control_plane(ctx, cache):
    members = ctx.static_cluster(extra=["--watch-progress-notify-interval=5s"])
    plane = ControlPlane(ctx, members, f"--watch-cache={cache}", "--etcd-compaction-interval=10s")
    plane.start_controllers()
    deploy(plane)
    scale(plane, 2)
    events, names = plane.watch(CONFIG_MAPS), []

    def write_and_list():
        for _ in range(20):
            names.append(f"test-{len(names)}")
            plane.create(CONFIG_MAPS, {"metadata": {"name": names[-1]}, "data": {"a": "x" * 2000}})
        listed = [name for name in plane.names(CONFIG_MAPS, 7) if name.startswith("test-")]
        expect_equal(listed, sorted(names), "the list in pages")

    write_and_list()
    if cache:
        expect_lists_from_the_cache(plane)
    leader = ctx.leader(members)
    leader.kill()
    write_and_list()
    replace(ctx, members, leader)
    write_and_list()
    old_read = [*etcdctl_command(ctx, members), "get", "--rev=2", "a"]
    eventually(lambda: "compacted" in ctx.run(*old_read).stderr, 60, "a compaction", interval=1)
    write_and_list()
    scale(plane, 5)
    eventually(lambda: ("ADDED", names[-1]) in events, 30, "the last event")
    seen = [event for event in events if event[1].startswith("test-")]
    expect_equal(seen, [("ADDED", name) for name in names], "the events")


@check("kubernetes-with-cache", modes=("tls",), timeout=400)
def with_cache(ctx):
    run_control_plane(ctx, cache=True)


@check("kubernetes-without-cache", modes=("tls",), timeout=400)
def without_cache(ctx):
    """The watch cache would hide a wrong order, wrong counts and wrong reads of old revisions."""
    run_control_plane(ctx, cache=False)
