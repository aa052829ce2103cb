"""A Kubernetes control plane on three members that are set up as by kubeadm, and the storage tests of Kubernetes."""

import json
import re
import shutil
from concurrent.futures import ThreadPoolExecutor

from support import kubeadm
from support.checking import PROCESSOR, QUIET, check, eventually, expect, expect_equal, expect_unless_busy, retry
from support.control_plane import CONFIG_MAPS, ControlPlane
from support.operating import Client, endpoints, quorate
from support.programs import etcdctl, etcdctl_command, v3_directory

DEPLOYMENTS = "/apis/apps/v1/namespaces/default/deployments"
COMPACTIONS = "--etcd-compaction-interval=10s"
# These storage tests measure the machine too: 20 ms for each of 100 writes, and 150 ms for an event.
TIMED_TESTS = ("TestOptionalWatchBookmarksWithCorrectResourceVersion", "TestWatchSemantics")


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
    others = [member for member in members if member is not dead]
    kubeadm.change_members(ctx, others, "remove", kubeadm.member_id(ctx, others, dead))
    shutil.rmtree(dead.data)
    kubeadm.join(ctx, others, dead)


def stored_objects(plane):
    """Objects of the test and of the controllers, with their resource versions. Events have leases."""
    return {path: plane.get(path)["items"] for path in (DEPLOYMENTS, CONFIG_MAPS, "/api/v1/pods", "/api/v1/nodes", "/api/v1/events")}


def move_from_etcd(ctx, members):
    """Returns a control plane that has scheduled pods with an etcd, and continues on the members."""
    etcd = kubeadm.Node(ctx, "etcd", v3_directory() / "etcd").start()
    ctx.wait_healthy([etcd])
    plane = ControlPlane(ctx, [etcd], COMPACTIONS)
    # Without a lease of these controllers, the next ones do not have to wait for its end.
    controllers = plane.start_controllers("--leader-elect=false")
    deploy(plane)
    scale(plane, 1)
    for program in controllers:
        program.kill()
    plane.create(CONFIG_MAPS, {"metadata": {"name": "old"}, "binaryData": {"a": "AP8A"}})
    before, version = stored_objects(plane), plane.version(CONFIG_MAPS)
    plane.server.kill()
    etcdctl(ctx, [etcd], "snapshot", "save", ctx.dir / "snapshot")
    etcd.kill()

    for member in members:
        member.set_flag("initial-cluster", kubeadm.initial_cluster(members))
        done = ctx.run(member.argv[0], "restore", ctx.dir / "snapshot", *member.argv[1:])
        expect_equal(done.returncode, 0, f"restore: {done.stderr}")
        member.start()
    ctx.wait_healthy(members)
    plane = ControlPlane(ctx, members, COMPACTIONS)
    expect(all(before.values()), f"the etcd lacks a kind of objects: {before}")
    expect_equal(stored_objects(plane), before, "the objects after the move")
    expect(int(plane.version(CONFIG_MAPS)) > int(version), "the resource version has not increased")

    # The history is not moved. This error makes a client list again; silence would leave it with old objects.
    ended = json.loads(plane.until((200,), "GET", f"{CONFIG_MAPS}?watch=1&timeoutSeconds=30&resourceVersion={version}") or "null")
    expect(ended and ended["object"].get("code") == 410, f"a watch from before the move: {ended}")
    [old] = [item for item in before[CONFIG_MAPS] if item["metadata"]["name"] == "old"]
    plane.until((200,), "PUT", f"{CONFIG_MAPS}/old", old | {"data": {"b": "first"}})
    plane.until((409,), "PUT", f"{CONFIG_MAPS}/old", old | {"data": {"b": "second"}})
    return plane


def expect_lists_from_the_cache(plane):
    metrics = plane.until((200,), "GET", "/metrics")
    reads = re.findall(r"^apiserver_watch_cache_consistent_read_total\{.*\"configmaps\".*", metrics, re.MULTILINE)
    expect(reads and all('fallback="false"' in line for line in reads), f"consistent lists: {reads}")


def delete_and_undo(ctx, members, plane, events):
    """A ConfigMap is deleted in the store. `events` are those of a watch of the API server."""
    client, files = Client(members[0]), ctx.certificates
    options = [*endpoints(members), "--ca-file", files.ca, "--cert-file", files.cert, "--key-file", files.key]

    def attempt(number):
        name = f"undone-{number}"
        path, key = f"{CONFIG_MAPS}/{name}", f"/registry/configmaps/default/{name}"
        plane.create(CONFIG_MAPS, {"metadata": {"name": name}, "binaryData": {"a": "AP8A"}})
        before, revision, plan = plane.get(path), client.revision(), ctx.dir / f"{name}.plan"
        client.delete(key)
        done = ctx.run(ctx.programs["quorate"], "undo", "/registry/configmaps/", "--to", revision, "--plan", plan, *options)
        # This API server compacts every ten seconds.
        expect_unless_busy("history reaches back" not in done.stderr, done.stderr)
        expect(done.returncode == 0 and f"restore {key}" in done.stdout, f"the preview: {done.stdout}{done.stderr}")
        plane.until((404,), "GET", path)
        quorate(ctx, "undo", "--apply", plan, *options)
        after = plane.get(path)
        expect_equal((after["metadata"]["uid"], after["binaryData"]), (before["metadata"]["uid"], before["binaryData"]), "the ConfigMap")
        expected = [(kind, name) for kind in ("ADDED", "DELETED", "ADDED")]
        eventually(lambda: [event for event in events if event[1] == name] == expected, 30, "the events of the undo")
        plane.until((200,), "PUT", path, after | {"data": {"b": "later"}})

    retry(attempt)


def run_control_plane(ctx, members, plane, cache):
    plane.start_controllers()
    scale(plane, 2)
    events, names, first = plane.watch(CONFIG_MAPS), [], plane.version(CONFIG_MAPS)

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
    old_read = [*etcdctl_command(ctx, members), "get", f"--rev={first}", "a"]
    eventually(lambda: "compacted" in ctx.run(*old_read).stderr, 60, "a compaction", interval=1)
    write_and_list()
    scale(plane, 5)
    eventually(lambda: ("ADDED", names[-1]) in events, 30, "the last event")
    seen = [event for event in events if event[1].startswith("test-")]
    expect_equal(seen, [("ADDED", name) for name in names], "the events")
    delete_and_undo(ctx, members, plane, events)


@check("kubernetes-with-cache", modes=("tls",), timeout=400, needs=[PROCESSOR])
def with_cache(ctx):
    members = kubeadm.create_nodes(ctx, ctx.programs["quorate"])
    run_control_plane(ctx, members, move_from_etcd(ctx, members), cache=True)


@check("kubernetes-without-cache", modes=("tls",), timeout=400, needs=[PROCESSOR], slow=True)
def without_cache(ctx):
    """The watch cache would hide a wrong order, wrong counts and wrong reads of old revisions."""
    members = kubeadm.create_nodes(ctx, ctx.programs["quorate"])
    kubeadm.form(ctx, members)
    plane = ControlPlane(ctx, members, "--watch-cache=false", COMPACTIONS)
    deploy(plane)
    run_control_plane(ctx, members, plane, cache=False)


def run_storage_test(ctx, name, server):
    """Returns the results of the test and its subtests."""

    def attempt(number):
        if number:
            ctx.note(f"repeated {server.name}, because it was late")
        ctx.wait_healthy([server.start()])
        done = ctx.run(v3_directory() / "kubernetes-storage", "-test.v", f"-test.run=^{name}$", env={"STORE_URL": server.url}, timeout=150)
        server.kill()
        shutil.rmtree(server.data)
        # The server is named last too, because a report may show only the end.
        failure = f"{server.name}: {done.stdout[-5000:]}{done.stderr[-2000:]}(end of {server.name})"
        if server.name.startswith("etcd-"):
            expect_unless_busy(not only_late_events(done.stdout), failure)
            # The tests of bookmarks write until a deadline, and fail if a write is still under way then.
            expect_unless_busy(not re.search("failed to create pod .*: context deadline exceeded", done.stdout), failure)
        expect(done.returncode == 0 and f"--- PASS: {name} " in done.stdout, failure)
        return re.findall(r"--- (\w+): (\S+)", done.stdout)

    results = retry(attempt)
    ctx.members.remove(server)
    return results


def only_late_events(output):
    """Whether subtests failed, and each of them at Kubernetes' limit of 150 ms for an event."""
    late = output.count("cannot receive enough events within specific time")
    return 0 < late == len(re.findall(r"--- FAIL: \S+/", output))


def compare_storage_tests(ctx, names):
    results = {}
    for kind, program in (("quorate", ctx.programs["quorate"]), ("etcd", v3_directory() / "etcd")):
        flags = [*ctx.urls(), "--name=m", "--initial-cluster=m=http://{peer}", "--watch-progress-notify-interval=1s"]
        servers = [ctx.member(f"{kind}-{name}", *flags, program=program) for name in names]
        # The tests mostly wait.
        with ThreadPoolExecutor(4) as pool:
            results[kind] = set().union(*pool.map(lambda name, server: run_storage_test(ctx, name, server), names, servers))
    expect_equal(results["quorate"] ^ results["etcd"], set(), "the results that only one server has")
    skipped = sum(result == "SKIP" for result, _ in results["quorate"])
    ctx.note(f"{len(names)} tests, {len(results['quorate']) - len(names)} subtests, {skipped} skipped")


@check("kubernetes-storage", timeout=400, needs=[PROCESSOR], slow=True)
def storage(ctx):
    names = ctx.run(v3_directory() / "kubernetes-storage", "-test.list=.").stdout.split()
    expect(set(names) > set(TIMED_TESTS), f"the program lacks tests: {names}")
    compare_storage_tests(ctx, [name for name in names if name not in TIMED_TESTS])


@check("kubernetes-storage-timed", needs=[QUIET])
def timed_storage(ctx):
    compare_storage_tests(ctx, TIMED_TESTS)
