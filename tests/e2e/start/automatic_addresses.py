"""`-peer-addr auto` in the recommended fleet, while networks come late and addresses go away."""

import time

from support.addresses import expect_one_cluster, set_flag
from support.checking import BRIDGE, check, expect, expect_equal
from support.fleet import LoopbackFleet, SecretFleet, new_token, wait_for, wait_for_log
from support.name_server import use_name_server

CHANGES = "starting again with the address"


def automatic(fleet, count, *flags):
    return [set_flag(fleet.create(*flags), "-peer-addr", "auto") for _ in range(count)]


def wait_for_recorded_address(machine):
    record = machine.data / "member/notes/start"
    wait_for(lambda: record.exists() and b'"peer_urls":["http' in record.read_bytes(), "the address is recorded")


def on(fleet, machine, *commands):
    for command in commands:
        fleet.hosts.ip(*machine.prefix[1:], *command.split())


def add_uplink(fleet, machine, network="192.168.7"):
    """Gives a machine a default route on which nobody answers."""
    address = f"ip addr add {network}.{fleet.number(machine)}/24 dev wan"
    on(fleet, machine, "ip link add wan up type bridge", address, f"ip route add default via {network}.254")


def set_vpn(fleet, machine, action):
    on(fleet, machine, f"ip addr {action} {machine.host}/24 dev eth0")


def peer_urls(fleet):
    return sorted(url for entry in fleet.listed() for url in entry["peerURLs"])


@check("auto-with-a-late-network", timeout=300, needs=[BRIDGE])
def late_network(ctx):
    """The network comes after the daemons: at the first start, and after a power cut. Then a partition changes no address."""
    fleet = SecretFleet(ctx)
    machines = automatic(fleet, 3)
    for machine in machines:
        add_uplink(fleet, machine)
    for source in (f"the route to {fleet.host}", "the last start"):
        for machine in machines:
            set_vpn(fleet, machine, "del")
            wait_for_log([machine.start()], f"the address is from {source}")
        time.sleep(3)
        for machine in machines:
            set_vpn(fleet, machine, "add")
        expect_one_cluster(fleet, machines)
        if source != "the last start":
            for machine in machines:
                machine.kill()

    # The service stays reachable, and the route to the members falls back to the uplink.
    cut_off = machines[0]
    for other in machines[1:]:
        on(fleet, cut_off, f"ip route add {other.host} via 192.168.7.254")
    wait_for(lambda: not cut_off.healthy(), "the partition is noticed")
    time.sleep(8)
    for other in machines[1:]:
        on(fleet, cut_off, f"ip route del {other.host}")
    expect_one_cluster(fleet, machines)
    expect(not any(CHANGES in machine.output() for machine in machines), "an address has changed")


@check("auto-for-the-only-member", timeout=200, needs=[BRIDGE])
def only_member(ctx):
    """It has run with the address of its uplink, which no other machine reaches."""
    fleet = SecretFleet(ctx, size=1)
    machine = fleet.create()
    add_uplink(fleet, machine)
    ctx.wait_healthy([machine.start()], 60)
    machine.stop()
    set_flag(machine, "-peer-addr", "192.168.7.1:7001").start()
    wait_for_recorded_address(machine)
    machine.stop()
    wait_for_log([set_flag(machine, "-peer-addr", "auto").start()], "the address is from the last start")
    wait_for_log([machine], CHANGES)
    expect_one_cluster(fleet, [machine])
    fleet.expect_keys(["/formed"], [fleet.join()])


@check("auto-for-the-last-member", timeout=200, needs=[BRIDGE])
def last_member(ctx):
    """The same after it has removed another member."""
    fleet = SecretFleet(ctx, size=1)
    machine = fleet.create()
    add_uplink(fleet, machine)
    ctx.wait_healthy([machine.start()], 60)
    other = fleet.join()
    other.stop()
    [entry] = (entry for entry in fleet.listed() if entry["name"] == other.name)
    expect_equal(ctx.http("DELETE", f"{machine.url}/v2/members/{entry['id']}").status, 204, "the status of the removal")
    machine.stop()
    set_flag(machine, "-peer-addr", "192.168.7.1:7001").start()
    wait_for(lambda: machine.healthy() and peer_urls(fleet) == ["http://192.168.7.1:7001"], "the wrong address is listed")
    wait_for_recorded_address(machine)
    machine.stop()
    wait_for_log([set_flag(machine, "-peer-addr", "auto").start()], CHANGES)
    expect_one_cluster(fleet, [machine])
    fleet.expect_keys(["/formed"], [fleet.join()])


@check("auto-when-each-machine-has-the-address-of-the-service", timeout=200, needs=[BRIDGE])
def local_service_address(ctx):
    """As with kube-proxy's IPVS: the address is local, and connections to it are passed on."""
    fleet = SecretFleet(ctx)
    shared, port = "10.96.0.10", fleet.service.address.split(":")[1]
    fleet.flags[1] = fleet.token.replace(fleet.service.address, f"{shared}:{port}")
    machines = automatic(fleet, 3)
    rules = f"""table ip service {{
        chain output {{ type nat hook output priority -100; ip daddr {shared} tcp dport {port} dnat to {fleet.host}; }}
        chain postrouting {{ type nat hook postrouting priority 100; ip saddr {shared} ip daddr {fleet.host} masquerade; }}
    }}"""
    for machine in machines:
        on(fleet, machine, f"ip addr add {shared}/32 dev lo", f"ip route replace default via {fleet.host}")
        expect_equal(ctx.run(*machine.prefix, "nft", "--file", "-", stdin=rules).returncode, 0, "the exit code of nft")
    expect_one_cluster(fleet, [machine.start() for machine in machines])


@check("auto-beside-its-service", timeout=200, needs=[BRIDGE])
def own_service(ctx):
    """The service runs on the same machine, whose default route leads through another network."""
    fleet = SecretFleet(ctx, size=1)
    [machine] = automatic(fleet, 1)
    add_uplink(fleet, machine)
    service = ctx.old_style("own-service", host=machine.host, prefix=machine.prefix).start()
    ctx.wait_healthy([service])
    set_flag(machine, "-discovery", new_token(ctx, service.url, 1))
    expect_one_cluster(fleet, [machine.start()])
    expect(CHANGES not in machine.output(), "the first address was wrong")


@check("auto-with-a-floating-ipv6-address", timeout=200, needs=[BRIDGE])
def floating_address(ctx):
    """The machine's own address is from DHCPv6. The floating one has no sign that it may move."""
    fleet = SecretFleet(ctx)
    fleet.hosts.ip("addr", "add", "fd77::fe/64", "dev", fleet.hosts.bridge, "nodad")
    service = ctx.old_style("ipv6", host="[fd77::fe]").start()
    ctx.wait_healthy([service])
    fleet.flags[1] = new_token(ctx, service.url, 1)
    [machine] = automatic(fleet, 1)
    on(fleet, machine, "sysctl --write net.ipv6.conf.eth0.accept_dad=0", "ip addr add fd77::1/128 dev eth0", "ip route add fd77::/64 dev eth0")
    ctx.wait_healthy([machine.start()], 60)
    wait_for_recorded_address(machine)
    machine.stop()
    on(fleet, machine, "ip addr add fd77::f00/64 dev eth0")
    ctx.wait_healthy([machine.start()], 60)
    time.sleep(3)
    expect_equal(peer_urls(fleet), ["http://[fd77::1]:7001"], "the peer URLs")


def renumber_running(fleet, machine):
    set_vpn(fleet, machine, "del")
    machine.host = fleet.hosts.address(int(machine.host.split(".")[-1]) + 50)
    set_vpn(fleet, machine, "add")
    fleet.hosts.accept(fleet.number(machine), "loopback", family="ip")
    fleet.hosts.redirect_to_loopback(fleet.number(machine), fleet.CLIENT_PORT, machine.host)


@check("auto-with-vanishing-addresses", timeout=300, needs=[BRIDGE])
def vanishing_addresses(ctx):
    """All running machines get new addresses, and then one does while the service is gone. Each may bind any address."""
    fleet = SecretFleet(ctx)
    machines = automatic(fleet, 3)
    for machine in machines:
        on(fleet, machine, "sysctl --write net.ipv4.ip_nonlocal_bind=1")
        machine.start()
    expect_one_cluster(fleet, machines)
    for machine in machines:
        renumber_running(fleet, machine)
    expect_one_cluster(fleet, machines)
    fleet.service.kill()
    renumber_running(fleet, machines[0])
    expect_one_cluster(fleet, machines)


@check("auto-after-a-reboot-with-new-addresses", timeout=300, needs=[BRIDGE])
def new_addresses(ctx):
    """The members keep the connections over which they have stored their moves."""
    fleet = SecretFleet(ctx)
    machines = automatic(fleet, 3)
    expect_one_cluster(fleet, [machine.start() for machine in machines])
    for machine in machines:
        machine.kill()
    for machine in machines:
        renumber_running(fleet, machine)
    expect_one_cluster(fleet, [machine.start() for machine in machines])
    # A member looks at the listed address of a moved peer every two seconds.
    time.sleep(4)
    expect_equal([machine.name for machine in machines if "at its listed address again" in machine.output()], [], "machines that lost a peer")


@check("auto-with-temporary-ipv6-addresses", timeout=200, needs=[BRIDGE])
def temporary_addresses(ctx):
    fleet = SecretFleet(ctx)
    fleet.hosts.ip("addr", "add", "fd77::fe/64", "dev", fleet.hosts.bridge, "nodad")
    service = ctx.old_style("ipv6", host="[fd77::fe]").start()
    ctx.wait_healthy([service])
    fleet.flags[1] = new_token(ctx, service.url, 3)
    machines = automatic(fleet, 3)
    for number, machine in enumerate(machines, 1):
        settings = "sysctl --write net.ipv6.conf.eth0.use_tempaddr=2 net.ipv6.conf.eth0.accept_dad=0"
        on(fleet, machine, settings, f"ip addr add fd77::{number}/64 dev eth0 mngtmpaddr")

        def has_other_source(machine=machine, number=number):
            route = ctx.run(*machine.prefix, "ip", "route", "get", "fd77::fe").stdout
            return "src fd77:" in route and f"src fd77::{number} " not in route

        wait_for(has_other_source, "the kernel prefers a temporary address")
    ctx.wait_healthy([machine.start() for machine in machines], 60)
    expect_equal(peer_urls(fleet), [f"http://[fd77::{number}]:7001" for number in (1, 2, 3)], "the peer URLs")
    for machine in machines:
        on(fleet, machine, "ip -6 addr flush dev eth0 temporary")
    wait_for(lambda: all(machine.healthy() for machine in machines), "the quorum outlasts the temporary addresses")
    fleet.write("/after")


@check("auto-without-a-service", timeout=300, needs=[BRIDGE])
def without_a_service(ctx):
    """The address comes from `-peers`, from the last start while the name server is silent, and from a list."""
    fleet = SecretFleet(ctx, size=1)
    [first] = automatic(fleet, 1)
    expect_one_cluster(fleet, [first.start()])
    fleet.service.kill()
    [second] = automatic(fleet, 1, "-peers", f"{first.host}:7001")
    fleet.expect_keys(["/formed"], [second.start()])
    wait_for_recorded_address(second)

    use_name_server(ctx, second.prefix[-1], fleet.hosts.address(200))
    for discovery in (["-discovery", "http://discovery.example:4001/token"], []):
        second.stop()
        at = second.argv.index("-discovery")
        second.argv[at : at + 2] = discovery
        wait_for_log([second.start()], "the address is from the last start")
        fleet.expect_keys(["/formed"], [second])

    first.kill()
    second.kill()
    fleet.flags[:2] = ["-initial-cluster", f"n3=http://{fleet.hosts.address(3)}:7001"]
    listed, other = automatic(fleet, 2)
    ctx.wait_healthy([listed.start()], 60)
    ctx.wait_healthy([other.start()], 60)
    expect_equal(peer_urls(fleet), [f"http://{machine.host}:7001" for machine in (listed, other)], "the peer URLs")


@check("auto-on-a-public-address", needs=[BRIDGE])
def public_address(ctx):
    """Without a secret, the daemon does not take it."""
    fleet = LoopbackFleet(ctx)
    [machine] = automatic(fleet, 1)
    add_uplink(fleet, machine, "203.0.113")
    set_vpn(fleet, machine, "del")
    expect_equal(machine.start().wait_for_exit(30), 1, "the exit code")
    expect("the public address 203.0.113.1" in machine.output(), f"the refusal is {machine.output()!r}")
