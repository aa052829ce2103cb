"""`etcdctl announce` and `quorate ctl announce` keep a service registered."""

import contextlib
import datetime
import json
import os
import resource
import signal
import subprocess
import time

from support import gateway
from support.checking import BOTH, MOUNTS, check, eventually, expect, expect_equal
from support.cluster import ROOT, credentials, free_port, is_running, request
from support.programs import start as start_program

VALUE = "10.0.0.7:80"


def start_service(ctx, members, key, value, *flags):
    endpoints = ",".join(member.url for member in members)
    argv = [ctx.programs["etcdctl"], "--endpoints", endpoints, "announce", key, value, *flags]
    process = subprocess.Popen(argv, env=os.environ | ctx.client_settings, stderr=subprocess.PIPE, text=True)
    ctx.cleanups.append(process.kill)
    return process


def created_index(ctx, member, key):
    """Changes if the key expires. None without the key."""
    response = ctx.get(member, key)
    return response.node["createdIndex"] if response.status == 200 else None


@check("announce-while-a-member-hangs", targets=BOTH)
def hanging_member(ctx):
    """A service stays registered when the member that its client uses accepts requests, but does not respond.

    The client cannot reach the URLs that the members announce, and the value is too large for a URL.
    """
    members = ctx.static_cluster(extra=["--advertise-client-urls", "http://127.0.0.1:1"])
    service = start_service(ctx, members, "/services/web", "x" * 70_000, "--ttl", "9")
    expect_equal(service.stderr.readline(), "/services/web is registered\n", "the output of the client")
    created = created_index(ctx, members[1], "/services/web")
    members[0].pause()
    time.sleep(10)
    expect_equal(created_index(ctx, members[1], "/services/web"), created, "createdIndex while a member hangs")
    members[0].resume()


@check("announce", targets=BOTH)
def announce(ctx):
    members = ctx.static_cluster()
    start = lambda *arguments: start_service(ctx, members, *arguments)  # noqa: E731

    def stop(process):
        process.send_signal(signal.SIGTERM)
        expect_equal(process.wait(timeout=10), 0, "exit code after SIGTERM")

    def value(key, member=members[0]):
        response = ctx.get(member, key)
        return response.node["value"] if response.status == 200 else None

    # The key outlives its first TTL and the leader, and watchers see only its creation.
    down, hanging = ctx.dir / "down", ctx.dir / "hanging"
    script = f"if test -e {down}; then sleep 1000 & echo $! > {hanging}; wait; fi"
    service = start("/services/web", VALUE, "--ttl", "9", "--check", script)
    eventually(lambda: value("/services/web") == VALUE, 10, "the service is registered")
    created = created_index(ctx, members[0], "/services/web")
    leader = ctx.leader(members)
    leader.kill()
    other = next(member for member in members if member is not leader)
    eventually(lambda: value("/services/web", other) == VALUE, 10, "a new leader")
    deadline = time.monotonic() + 12
    while time.monotonic() < deadline:
        expect_equal(value("/services/web", other), VALUE, "the value after the failover")
        time.sleep(0.1)
    expect_equal(created_index(ctx, other, "/services/web"), created, "createdIndex after the failover")
    leader.start()

    # Without the service, there is no key.
    down.touch()
    eventually(lambda: value("/services/web", other) is None, 10, "the key is deleted when the check fails")
    down.unlink()
    eventually(lambda: value("/services/web", other) == VALUE, 10, "the key is back when the check succeeds")
    expect(not is_running(int(hanging.read_text())), "a check that takes too long is killed with its children")

    # For a while, the check cannot be started.
    soft, hard = resource.prlimit(service.pid, resource.RLIMIT_NOFILE, (3, resource.getrlimit(resource.RLIMIT_NOFILE)[1]))
    eventually(lambda: value("/services/web", other) is None, 15, "the key expires")
    resource.prlimit(service.pid, resource.RLIMIT_NOFILE, (soft, hard))
    eventually(lambda: value("/services/web", other) == VALUE, 10, "the key is back when the check can be started")
    stop(service)
    expect_equal(value("/services/web", other), None, "the value after SIGTERM")

    # A new instance registers itself before the old one ends.
    old = start("/services/db", "old", "--ttl", "60")
    eventually(lambda: value("/services/db", other) == "old", 5, "the old instance is registered")
    new = start("/services/db", "new", "--ttl", "60")
    eventually(lambda: value("/services/db", other) == "new", 5, "the new instance is registered")
    stop(old)
    expect_equal(value("/services/db", other), "new", "the value after the old instance has ended")
    stop(new)
    expect_equal(value("/services/db", other), None, "the value after both have ended")

    # The same with the same value, which the old instance refreshes.
    created = lambda: created_index(ctx, other, "/services/db")  # noqa: E731
    old = start("/services/db", VALUE, "--ttl", "3")
    first = eventually(created, 5, "the old instance is registered")
    new = start("/services/db", VALUE, "--ttl", "60")
    eventually(lambda: created() != first, 5, "the new instance is registered")
    second = created()
    time.sleep(1.5)
    stop(old)
    expect_equal(created(), second, "createdIndex after the old instance has ended")
    stop(new)


def announcer(ctx, tool, member, key, *flags, value=VALUE, env=None):
    argv = [ctx.programs["quorate"], tool, "--endpoints", member.url, "announce", key, value, *flags]
    return start_program(ctx, f"announcer{len(ctx.members)}", *argv, env=env)


def expect_report(service, text):
    eventually(lambda: text in service.output().rstrip().rpartition("\n")[2], 20, f"{service.name} says {text!r}")


@check("announce-says-why")
def says_why(ctx):
    (member,) = ctx.static_cluster(size=1)

    def stored(key):
        return ctx.get(member, key).json.get("node", {}).get("value")

    for tool in ("v2", "ctl"):
        key, down, sick = f"/services/{tool}/1", f"/services/{tool}/_down/1", ctx.dir / f"{tool}.sick"
        flags = ["--ttl", "600", "--interval", "1", "--failures", "2", "--check", f"! cat {sick} 2>/dev/null"]

        # The key of a killed announcer goes when the check of its successor fails.
        killed = announcer(ctx, tool, member, key, *flags)
        expect_report(killed, "is registered")
        killed.kill()
        sick.write_text("starting\nno \x1b[2J database\n")
        service = announcer(ctx, tool, member, key, *flags)
        why = json.loads(eventually(lambda down=down: stored(down), 20, "the reason is stored"))
        expect_equal((stored(key), why["reason"]), (None, r"exit status 1: no \u{1b}[2J database"), "the key and the reason")
        since = datetime.datetime.fromisoformat(why["since"].replace("Z", "+00:00"))
        expect(abs(time.time() - since.timestamp()) < 60, f"it is down since {since}")
        sick.unlink()
        eventually(lambda key=key, down=down: (stored(key), stored(down)) == (VALUE, None), 20, "the service is back")

        # A second announcer takes the key with it. The first one does not wait for its next refresh.
        newer = announcer(ctx, tool, member, key)
        expect_report(newer, "is registered")
        newer.stop()
        eventually(lambda key=key: stored(key) == VALUE, 20, "the first announcer writes the key again")
        service.stop()
        expect_equal((service.process.returncode, stored(key)), (0, None), "the exit code and the key after SIGTERM")

        # A check may take longer than the TTL.
        slow = announcer(ctx, tool, member, f"/slow/{tool}", "--ttl", "2", "--check-timeout", "60", "--check", "sleep 2.5")
        hasty = announcer(ctx, tool, member, f"/hasty/{tool}", "--ttl", "3", "--no-reason", "--check", "sleep 60")
        expect_report(hasty, "because the check fails: timeout after 1 s")
        expect_report(slow, "is registered")
        expect_equal(stored(f"/hasty/_down/{tool}"), None, "the reason with --no-reason")
        slow.stop()
        hasty.stop()


@check("announce-keeps-the-reason-current-and-unlisted", modes=("plain", "tls"))
def unlisted_reason(ctx):
    (both,) = ctx.static_cluster(size=1)
    (only_v3,) = ctx.static_cluster(size=1, token="v3", extra=["--enable-v2=false"])
    for name, tool, member in (("v2", "v2", both), ("ctl", "ctl", both), ("v3", "ctl", only_v3)):
        directory, sick = f"/services/{name}", ctx.dir / f"{name}.sick"

        def wait_for(state, reason, name=name, member=member):
            def find():
                done = ctx.run(ctx.programs["quorate"], "services", "--endpoints", member.url, "--json")
                expect_equal(done.returncode, 0, f"the exit code of services ({done.stderr})")
                rows = [row for it in json.loads(done.stdout)["services"] if it["name"] == name for row in it["instances"]]
                return next((row for row in rows if (row["state"], row["reason"]) == (state, reason)), None)

            return eventually(find, 30, f"{name} is {state}: {reason}", interval=0.2)

        sick.write_text("no connection\n")
        service = announcer(ctx, tool, member, f"{directory}/1", "--ttl", "3", "--check", f"! cat {sick} 2>/dev/null", env=ctx.client_settings)
        first = wait_for("down", "exit status 1: no connection")
        expect_equal(gateway.pairs(member, f"{directory}/"), {}, f"the instances of {name} while it is down")
        expect(not any("_down" in key for key in gateway.pairs(member, "/services/")), "a list of all services has a reason")
        sick.write_text("wrong password\n")
        expect_equal(wait_for("down", "exit status 1: wrong password")["since"], first["since"], "the time")
        expect_report(service, "wrong password")

        sick.unlink()
        wait_for("up", None)
        eventually(lambda member=member: not gateway.pairs(member, "/_down/"), 30, "the reason is deleted")
        sick.write_text("again\n")
        wait_for("down", "exit status 1: again")
        service.stop()
        expect_equal(wait_for("removed", None)["lastLoss"]["reason"], "exit status 1: again", "the last reason")
        if member is both:
            expect_equal(ctx.http("DELETE", member.key(directory, dir="true")).status, 200, "the status of rmdir")


@check("announce-with-the-right-to-one-key")
def one_right(ctx):
    (member,) = ctx.static_cluster(size=1)
    for path, body in (
        ("users/root", {"user": "root", "password": ROOT.split(":")[1]}),
        ("roles/web", {"role": "web", "permissions": {"kv": {"read": ["/web/v2", "/web/ctl"], "write": ["/web/v2", "/web/ctl"]}}}),
        ("users/web", {"user": "web", "password": "pw", "roles": ["web"]}),
        ("roles/own", {"role": "own", "permissions": {"kv": {"read": ["/own/*"], "write": ["/own/*"]}}}),
        ("users/own", {"user": "own", "password": "pw", "roles": ["own"]}),
        ("enable", None),
    ):
        answer = request("PUT", f"{member.url}/v2/auth/{path}", body=json.dumps(body).encode())
        expect(answer.status in (200, 201), f"PUT /v2/auth/{path}: {answer.text}")
    for tool in ("v2", "ctl"):
        # The permission for its own prefix lets a user store the reason.
        service = announcer(ctx, tool, member, f"/own/{tool}", "--check", "false", env={"ETCDCTL_USERNAME": "own:pw"})
        url = member.key(f"/own/_down/{tool}")
        eventually(lambda url=url: request("GET", url, headers=credentials(ROOT)).status == 200, 20, "the reason is stored")
        service.stop()
        expect_equal(request("GET", member.key("/own/_down"), headers=credentials(ROOT)).status, 404, "the status of _down")

        ready, key = ctx.dir / tool, f"/web/{tool}"
        service = announcer(ctx, tool, member, key, "--interval", "1", "--check", f"test -e {ready}", env={"ETCDCTL_USERNAME": "web:pw"})
        expect_report(service, "cannot store the reason")
        ready.touch()
        expect_report(service, "is registered")
        expect_equal(request("GET", member.key(key), headers=credentials(ROOT)).node["value"], VALUE, "the key")
    done = ctx.run(ctx.programs["quorate"], "ctl", "--endpoints", member.url, "--user", "web:wrong", "announce", "/web/ctl", VALUE)
    expect_equal(done.returncode, 2, f"the exit code with a wrong password ({done.stderr})")


@check("announce-for-traefik")
def traefik(ctx):
    """Traefik needs keys without a slash at their start, and rejects its whole configuration if it finds an unknown key."""
    (member,) = ctx.static_cluster(size=1)
    gateway.put(member, "traefik/http/routers/w/rule", "PathPrefix(`/`)")
    gateway.put(member, "traefik/http/routers/w/service", "w")
    servers = "traefik/http/services/w/loadBalancer/servers"
    healthy = announcer(ctx, "ctl", member, f"{servers}/0/url", value=member.url)
    sick = announcer(ctx, "ctl", member, f"{servers}/1/url", "--check", "false", value=f"http://127.0.0.1:{free_port()}")
    expect_report(healthy, "is registered")
    expect_report(sick, "is not registered")
    address = f"127.0.0.1:{free_port()}"
    quiet = ["--global.checkNewVersion=false", "--global.sendAnonymousUsage=false"]
    start_program(ctx, "traefik", "traefik", *quiet, f"--entryPoints.web.address={address}", f"--providers.etcd.endpoints={member.address}")

    def is_served():
        with contextlib.suppress(OSError):
            return request("GET", f"http://{address}/version").status == 200
        return False

    eventually(is_served, 60, "Traefik reaches the announced server", interval=0.2)


@check("announce-reports-a-rival")
def rival(ctx):
    (member,) = ctx.static_cluster(size=1)
    values = ("10.0.0.1:80", "10.0.0.2:80")
    for tool in ("v2", "ctl"):
        key = f"/services/{tool}/1"
        services = [announcer(ctx, tool, member, key, "--ttl", "3", value=value) for value in values]
        for service, other in zip(services, reversed(values), strict=True):
            warning = f"Warning: another writer has set {key} to {other}"
            eventually(lambda service=service, warning=warning: warning in service.output(), 20, f"{service.name} says {warning!r}")
        for service in services:
            service.stop()
            expect_equal(service.output().count("Warning"), 1, f"the number of warnings in {service.output()!r}")


@check("announce-and-follow-as-process-1", needs=[MOUNTS])
def process_1(ctx):
    """In a container, these commands inherit the processes that their scripts leave behind."""
    (member,) = ctx.static_cluster(size=1)
    for name in ("v2", "ctl", "follow"):
        counts = ctx.dir / f"{name}.zombies"
        script = f"grep -l '^State:.Z' /proc/[0-9]*/status | wc -l >> {counts}; (true &); sleep 0.2; exit 1"
        arguments = ["announce", f"/{name}", VALUE, "--interval", "1", "--check", script]
        if name == "follow":
            arguments = ["/services", "--", "sh", "-c", script]
        container = ["unshare", "--map-root-user", "--pid", "--kill-child", "--mount-proc"]
        command = start_program(ctx, name, *container, ctx.programs["quorate"], name, "--endpoints", member.url, *arguments)
        eventually(lambda counts=counts: counts.exists() and len(counts.read_text().split()) >= 3, 30, "three runs")
        command.kill()
        expect_equal(set(counts.read_text().split()), {"0"}, f"the numbers of zombies of {name}")
