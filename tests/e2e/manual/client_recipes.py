"""The recipes for containers, laptops, CI jobs and Prometheus, and many clients at a forwarder."""

import contextlib
import json
import os
import pathlib
import re
import shlex
import socket

from support.checking import FLEET, PROCESSOR, allow_open_files, check, expect, expect_equal
from support.cluster import request, use_users
from support.cluster_secret import FORWARDS
from support.fleet import Fleet, secret_file, wait_for, wait_for_log
from support.manual import blocks
from support.operating import PATIENCE, Client, quorate
from support.programs import start, v3_directory, write
from support.recommended import open_tunnel
from support.v3_clients import printed
from support.watching import Waiter

DEPLOY = pathlib.Path(__file__).resolve().parents[3] / "deploy"


def here(text):
    """Replaces the addresses of the manual with those of the test."""
    return text.replace("10.0.0.", "10.77.0.")


def settings_in(block):
    return dict(line.split("=", 1) for line in here(block).splitlines())


def put_with_go(ctx, prefix, url, synced_calls):
    """etcd's Go client takes its endpoints from the list of members again and again, and no write fails."""
    client = start(ctx, f"go{len(ctx.members)}", *prefix, v3_directory() / "go-client", "-put", "-sync", "100ms", url)
    goal = synced_calls() + 5
    wait_for(lambda: synced_calls() > goal and len(printed(client, "put")) > 50, "the client has synchronized and written")
    expect(all(printed(client, "put")), f"a write has failed: {client.output()}")
    client.kill()


def lists_served(machine):
    text = request("GET", f"{machine.url}/metrics").text
    return sum(map(float, re.findall(r'^grpc_server_handled_total\{.*"MemberList".*\} (\S+)$', text, re.MULTILINE)))


def add_container(ctx, machine, network=17):
    """Gives a machine a bridge of Docker. Returns the prefix for commands in a container behind it."""
    hosts, namespace = ctx.fleet.hosts, f"{machine.prefix[-1]}c{network}"
    bridge, link, gateway = f"docker{network}", f"veth{network}", f"172.{network}.0.1"
    hosts.ip("netns", "add", namespace)
    ctx.cleanups.append(lambda: ctx.run("ip", "netns", "delete", namespace))
    ctx.succeed(machine.prefix, f"""
        ip link add {bridge} type bridge; ip address add {gateway}/16 dev {bridge}; ip link set {bridge} up
        ip link add {link} type veth peer name eth0 netns {namespace}; ip link set {link} master {bridge} up
    """)  # fmt: skip
    prefix = ("ip", "netns", "exec", namespace)
    ctx.succeed(prefix, f"ip address add 172.{network}.0.2/16 dev eth0; ip link set eth0 up; ip link set lo up; ip route add default via {gateway}")
    return prefix


@check("fleet-serves-containers", timeout=200, modes=FLEET)
def containers(ctx):
    """The bridges appear after the daemons have started. The last machine only forwards, and also serves Compose."""
    setting, loop = blocks("Containers on the machines")
    members = ctx.static_cluster(extra=("-cluster-max-members", 4), env=settings_in(setting))
    fleet = ctx.fleet
    members.append(fleet.join())
    forwarder = fleet.join(env=settings_in(blocks("Containers of Compose")[0]))
    wait_for_log([forwarder], FORWARDS)
    stranger = fleet.hosts.prefix(fleet.hosts.add())
    env = {"PATH": f"{os.path.dirname(ctx.programs['real-etcdctl'])}:{os.environ['PATH']}", "ETCDCTL_API": "2"}

    for machine in (members[0], forwarder):
        container = add_container(ctx, machine)
        script = loop.replace("sleep 20", "sleep 0.2").replace("/web/1", f"/web/{machine.name}")
        script = write(ctx, f"loop-{machine.name}.sh", script)
        beats = start(ctx, f"loop-{machine.name}", *container, "bash", script, env=env)
        wait_for(lambda b=beats: len(b.output().splitlines()) >= 10, "ten heartbeats")
        beats.kill()
        expect_equal(len(set(beats.output().splitlines())), 1, f"the different lines in {beats.output()!r}")
        expect(0 < ctx.get(members[1], f"/services/web/{machine.name}").node["ttl"] <= 60, "the key has no TTL")
        put_with_go(ctx, container, "http://172.17.0.1:4001", lambda: sum(map(lists_served, members)))
        ctx.succeed(container, "quorate status --endpoints 172.17.0.1:4001")

        project = add_container(ctx, machine, 18)
        code, output = ctx.shell(project, "curl --silent --fail --noproxy '*' http://172.17.0.1:4001/version")
        expect_equal(code == 0, machine is forwarder, f"whether {machine.name} serves the second bridge ({output})")

        # Linux accepts packets for the address of a bridge on each interface.
        fleet.hosts.accept(fleet.number(machine), "firewall")
        ctx.succeed(stranger, f"ip route replace 172.17.0.0/16 via {machine.host}")
        for host in (machine.host, "172.17.0.1"):
            code, output = ctx.shell(stranger, f"curl --silent --noproxy '*' --max-time 5 http://{host}:4001/version")
            expect(code != 0 and not output, f"another host gets an answer from {host}: {output}")
        ctx.succeed(machine.prefix, "quorate status")


@check("fleet-through-a-tunnel", timeout=200, modes=FLEET)
def tunnel(ctx):
    """The laptop has a cluster of its own on port 4001."""
    members = ctx.static_cluster()
    local = ctx.member("laptop", "-name", "laptop", ports=(4001, 7001)).start()
    ctx.wait_healthy([local])
    ssh, _, commands = blocks("A laptop")[0].partition("\n")
    port = open_tunnel(ctx, members[0], int(re.search(r"-L (\d+):127\.0\.0\.1:4001 ", ssh)[1]))
    expect_equal(ctx.succeed((), commands).count("\nm"), 3, "the members in the status")

    url = f"http://127.0.0.1:{port}"
    ctx.put(local, "/precious", "local")
    for tool in ("etcdctl", "real-etcdctl"):
        ctx.put(members[1], "/precious", "fleet")
        ctx.succeed((), f"ETCDCTL_API=2 {ctx.programs[tool]} --endpoints {url} rm /precious")
        expect_equal([ctx.get(it, "/precious").status for it in (members[1], local)], [404, 200], f"the statuses after {tool}")
    put_with_go(ctx, (), url, lambda: lists_served(members[0]))
    expect_equal([ctx.get(it, "/app/steady").status for it in (members[1], local)], [200, 404], "the statuses after the Go client")


@check("members-on-one-machine-keep-their-urls")
def one_machine(ctx):
    """A client that knows one of them learns of the others, and survives its loss."""
    members = ctx.static_cluster()
    follower = next(member for member in members if member is not ctx.leader(members))
    client = start(ctx, "go", v3_directory() / "go-client", "-put", "-sync", "100ms", follower.url)
    wait_for(lambda: sum(map(lists_served, members)) > 3, "the client has synchronized")
    follower.kill()
    goal = sum(printed(client, "put")) + 20
    wait_for(lambda: sum(printed(client, "put")) > goal, "the client writes through the other members")


@check("fleet-serves-a-ci-job", timeout=200, modes=FLEET)
def ci_job(ctx):
    create, settings, job = blocks("A CI job, or another host")
    members = ctx.static_cluster()
    door, fleet = members[0], ctx.fleet
    ctx.succeed((), here(create))
    door.stop(PATIENCE)
    door.env = settings_in(settings.replace("/etc/quorate/tls", f"{ctx.dir}/certs/n1"))
    ctx.wait_healthy([door.start()], PATIENCE)
    flags = map(str, door.argv[len(door.prefix) + 1 :])
    ctx.succeed(door.prefix, shlex.join(["quorate", "config", *flags, "-strict-config"]), door.env)
    fleet.hosts.accept(fleet.number(door), "firewall")
    fleet.drop_from_others(door, "firewall", "tcp dport != { 7001, 4443 } tcp flags & (syn | ack) == syn")

    runner = fleet.hosts.prefix(fleet.hosts.add())
    ctx.succeed(runner, f"{here(job)}\nquorate v2 set /config/v2 1; quorate status; quorate v2 cluster-health")
    expect_equal(ctx.get(members[2], "/config/release").node["value"], "42", "the key of the job")
    without = re.sub(r"export ETCDCTL_(CERT|KEY)_FILE.*\n", "", here(job))
    expect(ctx.shell(runner, without)[0] != 0, "a job without a certificate writes a key")
    for machine in members:
        ctx.succeed(machine.prefix, "quorate status; etcdctl set /local 1")

    root = Client(members[2]).enable_users()
    root.add_user("ci:battery_staple", {"/config/": "READWRITE"})
    wait_for(lambda: ctx.shell(runner, here(job))[0] == 0, "a write of the user in the certificate")
    ctx.succeed((), "quorate cert revoke ci")
    wait_for(lambda: ctx.shell(runner, here(job))[0] != 0, "the refusal of a revoked certificate")


@check("fleet-and-prometheus", timeout=200, modes=FLEET)
def prometheus(ctx):
    """The cluster has users, and the third machine only forwards."""
    use_users()
    [setting, _], [config] = blocks("Health checks"), blocks("Prometheus")
    ctx.static_cluster(size=1, extra=("-cluster-max-members", 2), env=settings_in(setting))
    ctx.fleet.join(env=settings_in(setting))
    wait_for_log([ctx.fleet.join(env=settings_in(setting))], FORWARDS)
    config = here(config).replace("/etc/prometheus/quorate-alerts.yml", str(DEPLOY / "monitoring/alerts.yml"))
    write(ctx, "prometheus.yml", "global: {scrape_interval: 1s, evaluation_interval: 1s}\n" + config)
    start(ctx, "prometheus", "prometheus", "--config.file", "prometheus.yml", "--web.listen-address", "127.0.0.1:9090")

    def values(name):
        with contextlib.suppress(OSError, ValueError):
            found = json.loads(request("GET", f"http://127.0.0.1:9090/api/v1/query?query={name}").text)["data"]["result"]
            return [sample["value"][1] for sample in found]
        return []

    wait_for(lambda: values("up") == values("etcd_server_has_leader") == ["1"] * 3, "each machine is up, and has a leader")
    expect_equal(sorted(values("etcd_server_is_leader")), ["0", "0", "1"], "who leads")


@check("forwarder-survives-a-burst", timeout=300, needs=[PROCESSOR])
def burst(ctx):
    """The members advertise only TLS."""
    count = 3000
    allow_open_files(3 * count)
    quorate(ctx, "cert", "member", "n1=127.0.0.1", "--dir", ctx.dir / "certs")
    fleet = Fleet(ctx, size=1, flags=("-cluster-secret-file", secret_file(ctx), "-cluster-max-members", 2))
    for _ in range(2):
        member = fleet.create("-cert-file", ctx.dir / "certs/n1/server.crt", "-key-file", ctx.dir / "certs/n1/server.key")
        with_tls = f"https://127.0.0.2:{member.client_port}"
        member.argv[member.argv.index("--listen-client-urls") + 1] += f",{with_tls}"
        member.argv[member.argv.index("--advertise-client-urls") + 1] = with_tls
        ctx.wait_healthy([member.start()], PATIENCE)
    forwarder = fleet.join()
    wait_for_log([forwarder], FORWARDS)

    watch = Waiter(forwarder, "/watched", timeout=200)
    clients = [socket.create_connection((forwarder.host, forwarder.client_port), 200) for _ in range(count)]
    for client in clients:
        client.sendall(b"GET /v2/keys/ HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n")
    expect_equal(sum(client.recv(4096).startswith(b"HTTP/1.1 200") for client in clients), count, "the clients with an answer")
    ctx.put(member, "/watched", "v")
    expect_equal(watch.event()["node"]["value"], "v", "the event of the watch")
