"""Slow name servers, and networks with only IPv6."""

import pathlib
import re
import shutil
import socket

from support.checking import FLEET, check, expect, expect_equal
from support.edition import enable_users, launchers
from support.fleet import new_token, plain_service, secret_file, wait_for, wait_for_log
from support.hosts import Hosts
from support.name_server import NameServer

CONTAINERS = pathlib.Path(__file__).resolve().parents[3] / "deploy/containers"
SILENT = "10.77.0.253"
# The C library prefers the address that shares the longest prefix with its own. No host has this one, and it comes first.
DEAD = "10.77.0.4"


def give_file(ctx, hosts, name, text):
    """`ip netns exec` shows this file in /etc on all hosts."""
    for namespace in hosts.names:
        directory = pathlib.Path("/etc/netns") / namespace
        ctx.cleanups.append(lambda d=directory: shutil.rmtree(d, ignore_errors=True))
        directory.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(text)


def with_silent_name_server(ctx):
    hosts = Hosts(ctx, 3)
    hosts.ip("address", "add", f"{SILENT}/24", "dev", hosts.bridge)
    silent = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    ctx.cleanups.append(silent.close)
    silent.bind((SILENT, 53))
    return hosts


def start_list(ctx, hosts, host_of, *flags):
    listed = ",".join(f"n{number}=http://{host_of(number)}:7001" for number in (1, 2, 3))
    flags = ("-initial-cluster", listed, "-cluster-secret-file", secret_file(ctx), *flags)
    return [
        ctx.member(f"n{number}", "-name", f"n{number}", "-peer-addr", f"{host_of(number)}:7001", *flags, prefix=hosts.prefix(number)).start()
        for number in (1, 2, 3)
    ]


def wait_until_healthy(ctx, machines):
    for machine in machines:
        wait_for(lambda m=machine: ctx.shell(m.prefix, "quorate health")[0] == 0, f"{machine.name} is healthy")
    wait_for(lambda: ctx.shell(machines[0].prefix, "quorate status")[0] == 0, "the cluster is healthy")


@check("name-server-takes-five-seconds", timeout=300, modes=FLEET)
def slow_name_server(ctx):
    """The C library waits this long for the first server, before it asks the second one. Each name also has a dead address."""
    hosts = with_silent_name_server(ctx)
    records = {f"n{number}.example": f"{DEAD} 10.77.0.{100 + number}" for number in (1, 2, 3)}
    records["discovery.example"] = f"{DEAD} {hosts.bridge_address}"
    for number in (1, 2, 3):
        ctx.succeed(hosts.prefix(number), f"ip address add 10.77.0.{100 + number}/24 dev eth0; ip neighbour add {DEAD} lladdr 02:00:00:00:00:01 dev eth0")
    ctx.cleanups.append(NameServer(hosts.bridge_address, records, {}).close)
    give_file(ctx, hosts, "resolv.conf", f"nameserver {SILENT}\nnameserver {hosts.bridge_address}\n")
    _, url = plain_service(ctx, hosts.bridge_address)
    named = url.replace(hosts.bridge_address, "discovery.example")
    token = new_token(ctx, url, 1).replace(url, named)
    flags = ("-name", "single", "-addr", "127.0.0.1:4002", "-peer-addr", f"{hosts.address(1)}:7002", "-discovery", token)
    single = ctx.member("single", *flags, prefix=hosts.prefix(1)).start()
    machines = start_list(ctx, hosts, lambda number: f"n{number}.example", "-peer-bind-addr", "0.0.0.0:7001")

    # Each attempt is a new process, so it needs a first lookup.
    for tool in ("health", "v2 ls", "ctl get /a"):
        command = f"ETCDCTL_ENDPOINTS={named} quorate {tool}"
        wait_for(lambda c=command: ctx.shell(hosts.prefix(2), c)[0] == 0, f"{command} succeeds")
    wait_for(lambda: answers(ctx, single.prefix, "http://127.0.0.1:4002/health"), "the member with the token is healthy")
    wait_until_healthy(ctx, machines)
    for restarted in (machines[:1], machines):
        for machine in restarted:
            machine.kill()
        wait_until_healthy(ctx, [machine.start() for machine in restarted])


@check("name-that-gets-no-answer", timeout=200, modes=FLEET)
def unanswered_name(ctx):
    hosts = with_silent_name_server(ctx)
    give_file(ctx, hosts, "resolv.conf", f"nameserver {SILENT}\n")
    machines = start_list(ctx, hosts, hosts.address, "-peers", "others.example:7001")
    wait_until_healthy(ctx, machines)
    wait_for_log(machines, "others.example")


def with_only_ipv6(ctx, name_of):
    hosts = Hosts(ctx, 3)
    hosts.ip("address", "add", "fd77::ff/64", "dev", hosts.bridge, "nodad")
    for number in (1, 2, 3):
        ctx.succeed(hosts.prefix(number), f"ip -4 address flush dev eth0; ip address add fd77::{number}/64 dev eth0 nodad")
    give_file(ctx, hosts, "hosts", "".join(f"fd77::{number} {name_of(number)}\n" for number in (1, 2, 3)))
    return hosts


def answers(ctx, prefix, url):
    return ctx.shell(prefix, f"curl --silent --fail --noproxy '*' --max-time 5 '{url}'")[0] == 0


@check("ipv6-statefulset", timeout=200, modes=FLEET)
def statefulset(ctx):
    """Three hosts have the arguments of the Pods. The check asks them as the kubelet does."""
    hosts = with_only_ipv6(ctx, lambda number: f"quorate-{number - 1}.quorate quorate-{number - 1}.quorate.test.svc quorate")
    arguments = " ".join(re.findall(r"^ +- (-\S+)$", (CONTAINERS / "statefulset.yaml").read_text(), re.MULTILINE))
    arguments = arguments.replace("$(NAMESPACE)", "test").replace("/etc/quorate/secret", secret_file(ctx))
    pods = [
        ctx.member(name, "-name", name, *arguments.replace("$(ETCD_NAME)", name).split(), prefix=hosts.prefix(number)).start()
        for number, name in enumerate(("quorate-0", "quorate-1", "quorate-2"), 1)
    ]
    for number in (1, 2, 3):
        wait_for(lambda n=number: answers(ctx, (), f"http://[fd77::{n}]:4001/readyz"), f"Pod {number} is ready")
    wait_until_healthy(ctx, pods)


@check("ipv6-compose-with-users", timeout=200, modes=FLEET)
def compose(ctx):
    hosts, text = with_only_ipv6(ctx, lambda number: f"n{number}"), (CONTAINERS / "compose.yaml").read_text()
    env = dict(re.findall(r"^ +(ETCD_\w+): (\S+)$", text, re.MULTILINE)) | {"ETCD_CLUSTER_SECRET_FILE": secret_file(ctx)}
    services = [
        ctx.member(f"n{number}", *command.split(), env=env, prefix=hosts.prefix(number), host=f"[fd77::{number}]", ports=(4001, 7001))
        for number, command in enumerate(re.findall(r"command: (.*)", text), 1)
    ]
    ctx.wait_healthy([service.start() for service in services])
    enable_users(services[0])
    health_check = re.search(r"test: \[CMD, (.*)\]", text)[1].replace(",", "")
    ctx.succeed(services[0].prefix, health_check)
    for service in services[1:]:
        service.kill()
    wait_for(lambda: ctx.shell(services[0].prefix, health_check)[0] == 1, "the health check fails without a quorum")


@check("ipv6-and-a-listener-for-ipv4", modes=FLEET)
def unspecified_address(ctx):
    """The edition serves both families, as etcd does. `quorate` opens no further port, but warns."""
    hosts, edition = with_only_ipv6(ctx, lambda number: f"n{number}"), launchers(ctx) / "etcd"
    ctx.succeed(hosts.prefix(3), "echo 1 > /proc/sys/net/ipv6/bindv6only")
    both = ctx.member("n3", "--listen-client-urls", "http://[::]:4001", "--advertise-client-urls", "http://n3:4001", prefix=hosts.prefix(3)).start()
    wait_for(lambda: answers(ctx, both.prefix, "http://127.0.0.1:4001/health"), "[::] includes IPv4, whatever the system's default is")
    for number, program, serves_ipv6 in ((1, edition, True), (2, ctx.programs["quorate"], False)):
        flags = ("--listen-client-urls", "http://0.0.0.0:4001", "--advertise-client-urls", f"http://n{number}:4001")
        member = ctx.member(f"n{number}", *flags, program=program, prefix=hosts.prefix(number)).start()
        wait_for(lambda m=member: answers(ctx, m.prefix, "http://127.0.0.1:4001/health"), f"{member.name} is healthy")
        expect_equal(answers(ctx, (), f"http://[fd77::{number}]:4001/health"), serves_ipv6, f"whether {program} serves IPv6")
        if serves_ipv6:
            expect("does not listen" not in member.output(), f"the edition logs {member.output()}")
        else:
            wait_for_log([member], "but does not listen on fd77::2")
