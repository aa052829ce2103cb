"""Two clusters with the same settings, and clusters that lose their data: a client stays with the one that it was given."""

import contextlib
import json
import re
import shutil
import socket
import threading
from concurrent.futures import ThreadPoolExecutor

from support.checking import FLEET, check, eventually, expect, expect_equal
from support.cluster import free_port
from support.hosts import Hosts
from support.membership import wipe
from support.operating import quorate
from support.programs import start

PATIENCE = 60
OTHER_CLUSTER = "leads to another cluster"
IS_SOURCE = "would overwrite its own source"
KEPT_COPY = "the destination keeps its copy"

# A command line for each command that runs until it is stopped, and a text that it prints when it has begun.
LASTING = {
    "archive": ("archive {dir}/archive", "saved a base"),
    "dns": ("dns --listen 127.0.0.1:{port}", "are current"),
    "follow": ("follow /services/web -- cat", "10.0.0.2"),
    "ctl announce": ("ctl announce /announced/v3 up --ttl 6", ""),
    "ctl elect": ("ctl elect /election/v3 me", "/election/v3/"),
    "ctl lease keep-alive": ("ctl lease keep-alive {lease}", "keepalived"),
    "ctl lock": ("ctl lock --ttl 600 /lock/v3", "/lock/v3/"),
    "ctl make-mirror": ("ctl make-mirror --prefix /services/ {standby}", ""),
    "ctl watch": ("ctl watch --rev 1 --prefix /services/", "10.0.0.2"),
    "v2 announce": ("v2 announce /announced/v2 up --ttl 6", ""),
    "v2 cluster-health": ("v2 cluster-health --forever", "next check"),
    "v2 elect": ("v2 elect --ttl 600 /election/v2 chosen", "chosen"),
    "v2 exec-watch": ("v2 exec-watch --recursive /services -- printenv ETCD_WATCH_VALUE", "10.0.0.2"),
    "v2 lock": ("v2 lock --ttl 600 /lock/v2 -- sh -c echo${{IFS}}held;sleep${{IFS}}600", "held"),
    "v2 top": ("v2 top", "REQUESTS/S"),
    "v2 watch": ("v2 watch --forever --recursive /services", "10.0.0.2"),
}

# The commands that end by themselves. A group stands for all its commands.
BRIEF = {
    "": "backup cert changes check completion config demo healing health import launchers limit man recover reset-password restore "
    "services status swap undo utl version",
    "ctl": "alarm auth compaction completion defrag del endpoint get member move-leader put role snapshot txn upgrade user version",
    "ctl lease": "grant list revoke timetolive",
    "v2": "auth backup completion get help ls man member mk mkdir rm rmdir role set setdir tree update updatedir upgrade user",
}


def commands_of(ctx, group):
    """The names in the help of a group, which is made from its table of commands."""
    text = ctx.run(ctx.programs["quorate"], *group.split(), "--help").stdout
    if not group:
        return set(re.findall(r"^  quorate ([a-z][\w-]*)", text, re.MULTILINE))
    section = re.search(r"^commands:\n(.*?)\n\n", text, re.MULTILINE | re.DOTALL | re.IGNORECASE)[1]
    return set(re.findall(r"^ {2,3}([a-z][\w-]*)", section, re.MULTILINE))


def expect_all_commands_are_listed(ctx):
    found = {f"{group} {name}".strip() for group in BRIEF for name in commands_of(ctx, group)} - set(BRIEF)
    listed = {f"{group} {name}".strip() for group, names in BRIEF.items() for name in names.split()} | set(LASTING)
    expect_equal(sorted(found ^ listed), [], "the commands that must be added to LASTING or BRIEF, or removed there")


def twin_sites(ctx):
    """Starts two clusters with the same IDs. Both announce the address of the first, and one at which nothing listens."""
    ports = [(free_port(), free_port()) for _ in range(2)]
    # A client takes loopback URLs only from a member that announces the port at which it was asked.
    announced = f"http://127.0.0.1:{ports[0][0]},http://127.0.0.2:{ports[1][0]}"
    flags = ["--name", "site", "--advertise-client-urls", announced, "--initial-advertise-peer-urls", f"http://127.0.0.2:{ports[0][1]}"]
    flags += ["--listen-client-urls", "http://{client}", "--listen-peer-urls", "http://{peer}"]
    sites = [ctx.member("site", *flags, ports=pair).start() for pair in ports]
    ctx.wait_healthy(sites)
    ids = {ctx.http("GET", f"{site.url}/v2/members").headers["X-Etcd-Cluster-Id"] for site in sites}
    expect_equal(len(ids), 1, "the number of cluster IDs")
    return sites


def single(ctx, name):
    member = ctx.member(name, *ctx.urls()).start()
    ctx.wait_healthy([member])
    return member


def ctl(ctx, member, *arguments):
    done = ctx.run(ctx.programs["quorate"], "ctl", "--endpoints", member.url, "--command-timeout=30s", *arguments)
    expect(done.returncode == 0, f"ctl {arguments}: {done.stderr}")
    return done.stdout


def value(ctx, member, key):
    return ctl(ctx, member, "get", "--print-value-only", key).strip()


def revision(ctx, member):
    return json.loads(ctl(ctx, member, "get", "k", "-w", "json"))["header"]["revision"]


def launch(ctx, name, url, line):
    argv = [ctx.programs["quorate"], *line.split()]
    if name == "v2 top":
        # It keeps running only on a terminal. Its errors would not fit into the default width.
        argv = ["script", "--quiet", "--flush", "--command", f"stty cols 300 rows 50; exec {' '.join(argv)}", "/dev/null"]
    return start(ctx, name.replace(" ", "-"), *argv, env={"ETCDCTL_ENDPOINTS": url})


def wait_for_text(tool, text):
    eventually(lambda: text in tool.output(), PATIENCE, f"{tool.name} prints {text!r}")


def expect_failure(tool, text):
    expect_equal(tool.wait_for_exit(PATIENCE), 1, f"the exit code of {tool.name}")
    expect(text in tool.output(), f"{tool.name} says {tool.output()!r}")


def wait_for_value(ctx, member, key, expected):
    eventually(lambda: value(ctx, member, key) == expected, PATIENCE, f"{key} is {expected!r} at {member.url}", 0.2)


@check("sites-lasting-commands", timeout=300)
def lasting_commands(ctx):
    """The member of each command fails, and the address that it has announced leads to the other site."""
    expect_all_commands_are_listed(ctx)
    other, own = twin_sites(ctx)
    standby = single(ctx, "standby")
    places = {"dir": ctx.dir, "port": free_port(), "standby": standby.url, "lease": ctl(ctx, own, "lease", "grant", "30").split()[1]}
    tools = {name: launch(ctx, name, own.url, line.format(**places)) for name, (line, _) in LASTING.items()}

    def have_begun():
        ctx.put(own, "/services/web/a", "10.0.0.2:80")
        return all(text in tools[name].output() for name, (_, text) in LASTING.items())

    eventually(have_begun, PATIENCE, "all commands have begun", 0.5)
    for api in ("v2", "v3"):
        wait_for_value(ctx, own, f"/announced/{api}", "up")
    wait_for_value(ctx, standby, "/services/web/a", "10.0.0.2:80")

    own.kill()
    ctx.put(other, "/services/web/a", "10.9.9.9:80")
    before = revision(ctx, other)
    for tool in tools.values():
        wait_for_text(tool, OTHER_CLUSTER)
    expect_equal((revision(ctx, other), ctl(ctx, other, "lease", "list")), (before, "found 0 leases\n"), "the other site")

    ctx.wait_healthy([own.start()])
    ctx.put(own, "/services/web/a", "10.0.0.3:80")
    for name in ("follow", "ctl watch", "v2 watch", "v2 exec-watch"):
        wait_for_text(tools[name], "10.0.0.3")
    wait_for_value(ctx, standby, "/services/web/a", "10.0.0.3:80")
    for tool in tools.values():
        expect(tool.alive and "10.9.9.9" not in tool.output(), f"{tool.name} says {tool.output()!r}")
    for tool in tools.values():
        tool.stop()


@check("sites-given-address-after-a-wipe")
def after_a_wipe(ctx):
    """Announcers continue in the new cluster. Watchers end, although it has passed their position meanwhile."""
    other, own = twin_sites(ctx)
    done = ctx.run(ctx.programs["quorate"], "v2", "--endpoints", own.url, "set", "/brief", "own")
    expect_equal((done.returncode, value(ctx, own, "/brief")), (0, "own"), f"a brief command that says {done.stderr!r}")
    done = ctx.run(ctx.programs["quorate"], "v2", "--endpoints", own.url, "cluster-health")
    expect(done.returncode != 0 and "cluster is split" in done.stdout, f"cluster-health says {done.stdout!r}")
    watchers = {name: launch(ctx, name, own.url, LASTING[name][0]) for name in ("ctl watch", "v2 watch")}
    for name in ("ctl announce", "v2 announce"):
        launch(ctx, name, own.url, LASTING[name][0])
    eventually(
        lambda: ctx.put(own, "/services/web/a", "10.0.0.2:80") and all("10.0.0.2" in tool.output() for tool in watchers.values()),
        PATIENCE,
        "the watchers have begun",
        0.2,
    )
    for api in ("v2", "v3"):
        wait_for_value(ctx, own, f"/announced/{api}", "up")

    reached = ctx.put(own, "/last", "v").index
    for watcher in watchers.values():
        watcher.pause()
    wipe(ctx, own)
    for _ in range(reached + 10):
        ctx.put(own, "/services/web/a", "10.9.9.9:80")
    for watcher in watchers.values():
        watcher.resume()
    for api in ("v2", "v3"):
        wait_for_value(ctx, own, f"/announced/{api}", "up")
    for watcher in watchers.values():
        expect(watcher.wait_for_exit(PATIENCE) != 0, f"{watcher.name} has succeeded")
        expect("bootstrapped again" in watcher.output() and "10.9.9.9" not in watcher.output(), f"{watcher.name}: {watcher.output()!r}")
    expect_equal(ctl(ctx, other, "get", "--prefix", "/"), "", "the keys of the other site")


def twin_clusters(ctx):
    """Starts two clusters of two members with the same IDs, each on a host. Returns the first member of each.

    The second member of both clusters announces the address that it has in the first one.
    """
    hosts, listed = Hosts(ctx, 2), "m1=http://127.0.0.1:7001,m2=http://127.0.0.1:7002"

    def create(host, number):
        peer, announced = f"http://127.0.0.1:700{number}", f"http://{hosts.address(host if number == 1 else 1)}:400{number}"
        flags = ["--name", f"m{number}", "--initial-cluster", listed, "--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer]
        flags += ["--listen-client-urls", "http://{client}", "--advertise-client-urls", announced]
        return ctx.member(f"m{number}", *flags, host=hosts.address(host), prefix=hosts.prefix(host), ports=(4000 + number, 7000 + number))

    members = [create(host, number).start() for host in (1, 2) for number in (1, 2)]
    ctx.wait_healthy(members)
    ids = {ctx.http("GET", f"{member.url}/v2/members").headers["X-Etcd-Cluster-Id"] for member in members}
    expect_equal(len(ids), 1, "the number of cluster IDs")
    return members[::2]


@check("sites-commands-for-each-member", modes=FLEET)
def commands_for_each_member(ctx):
    """These commands ask each member at its announced address. One of these leads to the other site."""
    other, own = twin_clusters(ctx)
    foreign = f"http://{other.host}:4002"
    expect(OTHER_CLUSTER not in quorate(ctx, "status", "--endpoints", other.url), "the status distrusts its own cluster")
    quorate(ctx, "status", "--endpoints", own.url, says=["m2 was asked through another member", f"{foreign} {OTHER_CLUSTER}"])

    def answering(command):
        flags = ("--endpoints", own.url, "--cluster", "--command-timeout=3s")
        output = quorate(ctx, "ctl", *command.split(), *flags, code=1, says=f"{foreign} {OTHER_CLUSTER}")
        return re.findall(r"^(?:Finished defragmenting etcd member\[)?(http://[\d.:]+)(?:, |\]| is healthy)", output, re.MULTILINE)

    commands = ("endpoint status", "endpoint health", "endpoint hashkv", "defrag")
    with ThreadPoolExecutor() as threads:
        for command, urls in zip(commands, threads.map(answering, commands), strict=True):
            expect_equal(urls, [own.url], f"the members that answer {command}")


@check("sites-status-of-both-sites", modes=FLEET)
def status_of_both_sites(ctx):
    """The endpoints are members of two clusters with the same ID."""
    endpoints = ",".join(site.url for site in twin_clusters(ctx))
    quorate(ctx, "status", "--endpoints", endpoints, code=1, says="the endpoints belong to several clusters")


class Balancer:
    """Passes the connections at a second address of a member's port to `target`."""

    def __init__(self, ctx, target):
        self.target, self.sockets = target, []
        self.listener = socket.create_server(("127.0.0.3", target.client_port))
        self.url = f"http://127.0.0.3:{target.client_port}"
        ctx.cleanups.append(self.listener.close)
        threading.Thread(target=self.serve, daemon=True).start()

    def serve(self):
        with contextlib.suppress(OSError):
            while True:
                client = self.listener.accept()[0]
                try:
                    member = socket.create_connection((self.target.host, self.target.client_port))
                except OSError:
                    client.close()
                    continue
                self.sockets += [client, member]
                for pair in ((client, member), (member, client)):
                    threading.Thread(target=self.copy, args=pair, daemon=True).start()

    @staticmethod
    def copy(source, destination):
        with contextlib.suppress(OSError):
            while data := source.recv(65536):
                destination.sendall(data)
        with contextlib.suppress(OSError):
            destination.shutdown(socket.SHUT_RDWR)

    def drop_connections(self):
        sockets, self.sockets = self.sockets, []
        for connection in sockets:
            with contextlib.suppress(OSError):
                connection.shutdown(socket.SHUT_RDWR)


@check("sites-mirror")
def mirror_between_sites(ctx):
    """The destination announces the address of the source. In the end, its balancer also leads there."""
    source, destination = twin_sites(ctx)
    balancer = Balancer(ctx, destination)
    mirror = launch(ctx, "mirror", source.url, f"ctl make-mirror --prefix /app/ {balancer.url}")
    announcers = {api: launch(ctx, api, balancer.url, f"{api} announce /announced/{api} up --ttl 600") for api in ("ctl", "v2")}
    first = revision(ctx, source)

    def expect_copy(number):
        wait_for_value(ctx, destination, "/app/counter", str(number))
        expect_equal(revision(ctx, source), first + number, "the revision of the source")

    def count(number):
        ctl(ctx, source, "put", "/app/counter", str(number))

    count(1)
    expect_copy(1)
    for api in announcers:
        wait_for_value(ctx, destination, f"/announced/{api}", "up")
    balancer.drop_connections()
    count(2)
    expect_copy(2)
    for api, announcer in announcers.items():
        ctl(ctx, destination, "del", f"/announced/{api}")
        wait_for_value(ctx, destination, f"/announced/{api}", "up")
        announcer.stop()

    destination.kill()
    balancer.drop_connections()
    count(3)
    eventually(lambda: re.search("leads to (another cluster|the source)", mirror.output()), PATIENCE, "the mirror has found its source")
    ctx.wait_healthy([destination.start()])
    expect_copy(3)

    balancer.target = source
    balancer.drop_connections()
    count(4)
    expect_failure(mirror, IS_SOURCE)
    expect_equal((revision(ctx, source), ctl(ctx, source, "lease", "list")), (first + 4, "found 0 leases\n"), "the source")


@check("sites-mirror-of-an-etcd")
def mirror_of_an_etcd(ctx):
    """An etcd shows no bootstrap. It can be the destination, but not of its own keys."""
    source, etcd = single(ctx, "source"), ctx.etcd("etcd").start()
    ctx.wait_healthy([etcd])
    ctx.put(source, "/app/key", "v")
    launch(ctx, "mirror", source.url, f"ctl make-mirror {etcd.url}")
    wait_for_value(ctx, etcd, "/app/key", "v")
    before = revision(ctx, etcd)
    circle = launch(ctx, "circle", etcd.url, f"ctl make-mirror localhost:{etcd.client_port}")
    expect_failure(circle, IS_SOURCE)
    expect_equal(revision(ctx, etcd), before, "the revision")


@check("sites-mirror-after-a-wipe")
def mirror_after_a_wipe(ctx):
    """A new destination gets all keys again. A new source stops the mirror, also if it has passed the old revision."""
    source, destination = single(ctx, "source"), single(ctx, "destination")
    ctx.put(source, "/app/old", "kept")
    within = launch(ctx, "within", source.url, f"ctl make-mirror --prefix /app/ --dest-prefix /copy/ {source.url}")
    wait_for_value(ctx, source, "/copy/old", "kept")
    within.stop()

    mirror = launch(ctx, "mirror", source.url, f"ctl make-mirror --prefix /app/ {destination.url}")
    wait_for_value(ctx, destination, "/app/old", "kept")
    wipe(ctx, destination)
    ctx.put(source, "/app/new", "kept")
    for key in ("/app/old", "/app/new"):
        wait_for_value(ctx, destination, key, "kept")
    # The mirror may repeat the last write. A further key shows that it is done with that.
    ctx.put(source, "/app/last", "kept")
    wait_for_value(ctx, destination, "/app/last", "kept")

    mirror.pause()
    wipe(ctx, source)
    for _ in range(20):
        ctx.put(source, "/app/old", "lost")
    mirror.resume()
    expect_failure(mirror, KEPT_COPY)
    expect_equal(value(ctx, destination, "/app/old"), "kept", "the copy")


@check("sites-mirror-after-a-recovery")
def mirror_after_a_recovery(ctx):
    """A recovery of the source may have lost changes that the destination has."""
    source, destination = single(ctx, "source"), single(ctx, "destination")
    ctx.put(source, "/app/old", "kept")
    mirror = launch(ctx, "mirror", source.url, f"ctl make-mirror --prefix /app/ {destination.url}")
    wait_for_value(ctx, destination, "/app/old", "kept")
    source.kill()
    source.argv.append("--force-new-cluster")
    ctx.wait_healthy([source.start()])
    expect_failure(mirror, KEPT_COPY)


@check("sites-mirror-to-a-recovered-destination")
def mirror_to_a_recovered_destination(ctx):
    """The destination is recovered from an older copy of its directory, and so loses a write of the mirror."""
    source, destination = single(ctx, "source"), single(ctx, "destination")
    destination.stop()
    older = shutil.copytree(destination.data, ctx.dir / "older")
    ctx.wait_healthy([destination.start()])
    launch(ctx, "mirror", source.url, f"ctl make-mirror --prefix /app/ {destination.url}")
    # The mirror may repeat its last write, but not the one before.
    for key in ("/app/lost", "/app/last"):
        ctx.put(source, key, "kept")
        wait_for_value(ctx, destination, key, "kept")

    destination.stop()
    shutil.rmtree(destination.data)
    older.rename(destination.data)
    destination.argv.append("--force-new-cluster")
    ctx.wait_healthy([destination.start()])
    ctx.put(source, "/app/new", "kept")
    for key in ("/app/new", "/app/lost"):
        wait_for_value(ctx, destination, key, "kept")


def import_from_a_wiped_etcd(ctx, is_unobserved):
    etcd, new = ctx.etcd("etcd").start(), single(ctx, "new")
    ctx.wait_healthy([etcd])
    for number in range(30):
        ctx.put(etcd, f"/app/{number}", "kept")

    def run(*arguments):
        return ctx.run(ctx.programs["quorate"], "import", "--to", new.url, *arguments, timeout=PATIENCE)

    def expect_refusal(*arguments):
        done = run(*arguments)
        expect(done.returncode == 1 and "--cut-over --force" in done.stderr, f"import {arguments}: {done.stdout} {done.stderr}")

    expect_equal(run("--from", etcd.url).returncode, 0, "the exit code of the copy")
    if is_unobserved:
        new.kill()
    wipe(ctx, etcd)
    if not is_unobserved:
        expect_refusal("--from", etcd.url)
        new.kill()
    for number in range(60):
        ctx.put(etcd, "/heartbeat", str(number))
    ctx.wait_healthy([new.start()])

    for arguments in (("--cut-over", "--observe", "0"), ("--from", etcd.url), ("--abort",)):
        expect_refusal(*arguments)
    expect_equal(ctx.http("PUT", new.key("/dropped"), {"value": "v"}).status, 500, "a write that the cut-over would drop")
    done = run("--cut-over", "--force")
    expect(done.returncode == 0 and "lost its data" in done.stdout, f"the cut-over: {done.stdout} {done.stderr}")
    expect_equal([node["key"] for node in ctx.get(new, "/").node["nodes"]], ["/app"], "the directories")
    expect_equal([node["value"] for node in ctx.get(new, "/app").node["nodes"]], ["kept"] * 30, "the values")


@check("sites-import-notices-a-lower-index")
def import_with_a_lower_index(ctx):
    """The etcd starts with an empty directory. Later, its index grows higher than the index of the copy."""
    import_from_a_wiped_etcd(ctx, is_unobserved=False)


@check("sites-import-notices-another-history")
def import_with_another_history(ctx):
    """The same while the new cluster is down, so that it never sees the lower index."""
    import_from_a_wiped_etcd(ctx, is_unobserved=True)


@check("sites-import-notices-a-wipe-under-equal-heartbeats")
def import_with_equal_heartbeats(ctx):
    """A service always writes the same value, so both histories have the same event at the index of the copy."""
    etcd, new = ctx.etcd("etcd").start(), single(ctx, "new")
    ctx.wait_healthy([etcd])
    ctx.put(etcd, "/heartbeat", "up")
    quorate(ctx, "import", "--to", new.url, "--from", etcd.url)
    # Each hidden key has a listing of its own.
    for number in range(30):
        ctx.put(etcd, f"/app/_{number}", "kept")

    def wait_for_index(index):
        def has_index_or_has_stopped():
            status = ctx.http("GET", f"{new.url}/v2/migration").json
            return status["index"] >= index or status.get("sourceLost")

        eventually(has_index_or_has_stopped, PATIENCE, f"the copy has index {index}, or has stopped")

    wait_for_index(ctx.put(etcd, "/heartbeat", "up").index)
    new.kill()
    wipe(ctx, etcd)
    indexes = [ctx.put(etcd, "/heartbeat", "up").index for _ in range(60)]
    ctx.wait_healthy([new.start()])
    wait_for_index(indexes[-1])

    def cut_over():
        done = ctx.run(ctx.programs["quorate"], "import", "--to", new.url, "--cut-over", "--observe", 0, timeout=PATIENCE)
        return "written to the etcd directly" not in done.stderr and done

    done = eventually(cut_over, PATIENCE, "the heartbeats are old")
    expect(done.returncode == 1 and "--cut-over --force" in done.stderr, f"the cut-over: {done.stdout} {done.stderr}")
