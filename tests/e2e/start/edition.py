"""The edition with the names and defaults of etcd 3: its launchers, its image, and its directory in the packages."""

import json
import os
import pathlib
import re
import shutil
import subprocess

from support import gateway
from support.checking import check, eventually, expect, expect_equal
from support.cluster import free_port
from support.edition import READY, call_as, enable_users, launchers, succeed, wait_for_line
from support.packages import build_packages, unpack_image
from support.programs import v3_directory

CONNECTED = "established TCP streaming connection with remote peer"
REMOVED = "the member has been permanently removed from the cluster"
SLOW = "--warning-unary-request-duration=1us"


@check("edition-defaults")
def defaults(ctx):
    """A launcher has the version and the rules of etcd 3, and a link named `etcd` has those of `quorate`."""
    programs = launchers(ctx)
    launchers(ctx)
    (ctx.dir / "etcd").symlink_to(ctx.programs["quorate"])
    expect_equal(ctx.run(ctx.programs["quorate"], "launchers", ctx.dir).returncode, 1, "exit code if another etcd is in the way")
    printed = succeed(ctx, programs / "etcd", "--version")
    expect(re.match(r"etcd Version: 3\.7\.\d+\nquorate \d", printed), f"the version: {printed!r}")
    versions = [succeed(ctx, programs / name, "version").removeprefix(name) for name in ("etcdctl", "etcdutl")]
    expect(versions[0] == versions[1] and printed.split()[2] in versions[0] and "Quorate" in versions[0], f"the versions: {versions}")
    expect("localhost:2379" in succeed(ctx, programs / "etcd", "--help"), "the help text lacks the default port")
    expect("127.0.0.1:4001" in succeed(ctx, ctx.dir / "etcd", "--help"), "a link has another default port")
    expect("grpc-proxy is not supported" in ctx.run(programs / "etcd", "grpc-proxy", "start").stderr, "the error for grpc-proxy")
    for tool in ("etcdctl", "etcdutl"):
        script = succeed(ctx, programs / tool, "completion", "bash") + f"\nCOMP_WORDS=({tool} snap) COMP_CWORD=1; _{tool} {tool} snap {tool}"
        (ctx.dir / "completion").write_text(script + "; echo $COMPREPLY")
        expect_equal(succeed(ctx, "bash", ctx.dir / "completion"), "snapshot\n", f"the completion of {tool}")

    for program, version, metrics, lists in ((programs, printed.split()[2], 200, 400), (ctx.dir, "2.3.8", 401, 200)):
        is_edition = program == programs
        member = ctx.member("m", *ctx.urls(), "--quota-backend-bytes", "1000000", SLOW, program=program / "etcd").start()
        wait_for_line(member, READY)
        gateway.put(member, "a", "1")
        expect_equal(member.output().startswith("{"), is_edition, "whether the log is JSON")
        wait_for_line(member, "a write was slow")
        expect_equal("header" in gateway.call(member, "maintenance/defragment", {}), not is_edition, "whether Defragment has a header")
        expect_equal("request stats" in member.output(), is_edition, "whether a slow call is logged with the words of etcd")
        answer = ctx.http("GET", f"{member.url}/version")
        expect_equal(answer.json["etcdserver"], version, "/version")
        expect_equal(answer.headers.get("Server", "").startswith("quorate/"), is_edition, "whether the header names Quorate")
        expect_equal(ctx.http("GET", f"{member.url}/health").json.get("reason"), "" if is_edition else None, "the reason in /health")
        status = gateway.call(member, "maintenance/status", {})
        expect_equal((status["version"][:4], status["storageVersion"], status["dbSizeQuota"]), ("3.7.", "3.7.0", "1000000"), "Status")
        strict = ctx.run(v3_directory() / "go-client", "-reject-old", member.url)
        expect(strict.stdout == "read 1\n", f"RejectOldCluster: {strict}")
        token = enable_users(member)
        tool = [programs / "etcdctl", "--endpoints", member.address, "--command-timeout=20s"]
        expect_equal(ctx.run(*tool, "upgrade", "finish").returncode, 1, "exit code of an advised command without a user")
        expect("No upgrade is open" in succeed(ctx, *tool, "--user=root:secret", "upgrade", "finish"), "the end of an upgrade")
        expect_equal(ctx.http("GET", f"{member.url}/metrics").status, metrics, "/metrics without a user")
        for path in ("cluster/member/list", "maintenance/alarm"):
            expect_equal(gateway.attempt(member, path, {}).status, lists, f"{path} without a user")
            expect_equal(call_as(member, token, path).status, 200, f"{path} with a user")
        call_as(member, token, "lease/grant", {"ID": 1, "TTL": 600})
        call_as(member, token, "kv/put", {"key": "YQ==", "lease": 1})
        call_as(member, token, "auth/user/add", {"name": "other", "password": "secret"})
        other = gateway.call(member, "auth/authenticate", {"name": "other", "password": "secret"})["token"]
        listed = call_as(member, other, "lease/leases")
        expect_equal((listed.status, listed.json.get("leases")), (403 if is_edition else 200, None), "the leases of another user")


@check("edition-log-lines")
def log_lines(ctx):
    """The lines for which scripts wait appear when they are true, and not before."""
    members = ctx.static_cluster(start=False, program=launchers(ctx) / "etcd")
    first, second, third = members
    wait_for_line(first.start(), "cannot connect to a peer")
    expect(READY not in first.output() and CONNECTED not in first.output(), "a member without peers logs that it has some")
    second.start()
    third.start()
    for member in members:
        wait_for_line(member, READY)
        wait_for_line(member, CONNECTED)
        gateway.put(member, "a", "1")
    removed = gateway.call(third, "maintenance/status", {})["header"]["member_id"]
    third.stop()
    ctx.wait_healthy([first, second])
    learner = gateway.attempt(first, "cluster/member/add", {"peerURLs": ["http://127.0.0.1:9"], "isLearner": True})
    expect_equal(learner.json.get("message"), "etcdserver: unhealthy cluster", "adding a learner while a voter is down")
    eventually(lambda: gateway.attempt(first, "cluster/member/remove", {"ID": removed}).status in (200, 404), 20, "the removal")
    for member in (first, second):
        eventually(lambda member=member: len(gateway.call(member, "cluster/member/list", {})["members"]) == 2, 10, "two members")
    for _ in range(2):
        wait_for_line(third.start(), REMOVED)
        third.wait_for_exit(20)
        expect(READY not in third.output() and CONNECTED not in third.output(), "a removed member logs that it works")
    expect(REMOVED not in first.output(), "another member logs that it was removed")


@check("edition-packages", timeout=400)
def packages(ctx):
    """Checks the packages in the directory `PACKAGES`, or else packs the programs of this run."""
    built = pathlib.Path(os.getenv("PACKAGES") or build_packages(ctx))
    run_image(ctx, *built.glob("*-image-etcd3-amd64.tar"))
    lose_and_restore(ctx, *built.glob("*.deb"))


def run_image(ctx, archive):
    """Runs the image without flags, in a network of its own."""
    root, config = unpack_image(ctx, archive)
    expect(not list(root.rglob("sh")), "the image has a shell")
    enter = ["unshare", f"--root={root}", f"--wd={config['WorkingDir']}"]
    member = ctx.member("image", data=False)
    member.argv = ["unshare", "--net", "sh", "-c", 'ip link set lo up && exec "$@"', "sh", *enter, *config["Cmd"]]
    wait_for_line(member.start(), READY)
    etcdctl = ["nsenter", f"--net=/proc/{member.process.pid}/ns/net", *enter, "/usr/local/bin/etcdctl"]
    expect_equal(succeed(ctx, *etcdctl, "put", "a", "1"), "OK\n", "the output of put")
    listed = succeed(ctx, *etcdctl, "member", "list")
    expect(listed.endswith(", started, default, http://localhost:2380, http://localhost:2379, false\n"), f"the members: {listed!r}")
    succeed(ctx, *etcdctl, "endpoint", "health")
    expect((root / "var/lib/etcd/default.etcd").is_dir(), "the data is not where etcd has it")
    member.stop()
    expect_equal(member.process.returncode, 0, "exit code after SIGTERM")
    expect(all(json.loads(line)["msg"] for line in member.output().splitlines()), "a line of the log has no message")


def lose_and_restore(ctx, package):
    """Uses only the files of the Debian package, and the libraries on which it depends."""
    root = ctx.dir / "debian"
    succeed(ctx, "dpkg-deb", "--extract", package, root)
    for library in re.findall(r"(/\S+) \(0x", ctx.run("ldd", root / "usr/bin/quorate").stdout):
        # Without ld.so.conf, the library of a compiler outside the system needs one of the default directories.
        place = root / (library[1:] if re.match(r"(/usr)?/lib", library) else f"lib/{library.rpartition('/')[2]}")
        place.parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(library, place)
    (root / "tmp").mkdir()
    enter, programs = ["unshare", f"--root={root}", "--wd=/"], "/usr/lib/quorate/etcd3"
    ports = {f"m{number}": (free_port(), free_port()) for number in (1, 2, 3)}
    cluster = ["--initial-cluster", ",".join(f"{name}=http://127.0.0.1:{peer}" for name, (_, peer) in ports.items())]
    members = [
        ctx.member(name, "--name", name, *ctx.urls(), *cluster, program=f"{programs}/etcd", prefix=enter, ports=pair, data=False)
        for name, pair in ports.items()
    ]

    def start():
        for member in members:
            member.start()
        ctx.wait_healthy(members)

    def etcdctl(member, *arguments):
        return [*enter, f"{programs}/etcdctl", "--endpoints", member.url, "--command-timeout=20s", *arguments]

    start()
    written = json.loads(succeed(ctx, *etcdctl(members[0], "put", "/app/a", "1", "--write-out=json")))
    events = ctx.dir / "events"
    with open(events, "wb") as output:
        watch = subprocess.Popen(etcdctl(members[1], "watch", "--prefix", "/app/", f"--rev={written['header']['revision']}"), stdout=output)
    ctx.cleanups.append(lambda: (watch.kill(), watch.wait()))
    eventually(events.read_text, 20, "the first event")
    succeed(ctx, *etcdctl(members[2], "put", "/app/b", "2"))
    eventually(lambda: events.read_text() == "PUT\n/app/a\n1\nPUT\n/app/b\n2\n", 20, "the watch prints both writes")
    watch.kill()
    succeed(ctx, *etcdctl(members[0], "snapshot", "save", "/saved.db"))
    before = json.loads(succeed(ctx, *etcdctl(members[0], "get", "--prefix", "/app/", "--write-out=json")))["kvs"]
    succeed(ctx, *etcdctl(members[0], "put", "/app/after", "3"))

    for member in members:
        member.kill()
        shutil.rmtree(root / f"{member.name}.etcd")
    etcdutl = [*enter, f"{programs}/etcdutl", "snapshot"]
    succeed(ctx, *etcdutl, "status", "/saved.db")
    for member in members:
        own = ["--name", member.name, "--initial-advertise-peer-urls", f"http://127.0.0.1:{member.peer_port}"]
        succeed(ctx, *etcdutl, "restore", "/saved.db", *own, *cluster)
    start()
    for member in members:
        after = json.loads(succeed(ctx, *etcdctl(member, "get", "--prefix", "/app/", "--write-out=json")))["kvs"]
        expect_equal(after, before, f"the keys on {member.name} after the restore")
    succeed(ctx, *etcdctl(members[1], "put", "/app/c", "4"))
