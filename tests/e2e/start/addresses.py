"""Where members listen, clusters with IPv6 addresses, and members that find each other in the DNS."""

import pathlib
import re
import socket

from support.checking import BRIDGE, check, eventually, expect, expect_equal
from support.cluster import free_port
from support.fleet import secret_file
from support.hosts import Hosts
from support.name_server import A, NameServer, use_name_server


def answers(ctx, url, prefix=()):
    """Whether a member answers at this URL."""
    return ctx.run(*prefix, "curl", "--silent", "--max-time", "3", f"{url}/version").returncode == 0


@check("addresses-of-a-member", needs=[BRIDGE])
def addresses(ctx):
    """A member with -addr listens on this address and on 127.0.0.1 only, even if it lacks the address. -bind-addr names others."""
    machines = Hosts(ctx, 1)
    local = machines.prefix(1)
    first, second, late = machines.address(1), machines.address(101), machines.address(201)
    machines.ip("-n", machines.names[0], "addr", "add", f"{second}/24", "dev", "eth0")

    def start(name, host, port=4001, *flags):
        member = ctx.old_style(name, host=host, ports=(port, port + 3000), prefix=local)
        member.argv += flags
        member.start()
        eventually(lambda: answers(ctx, f"http://{'127.0.0.1' if host == late else host}:{port}", local), 20, f"{name} answers")
        return member

    one = start("m1", first)
    expect(answers(ctx, "http://127.0.0.1:4001", local), "the member does not listen on 127.0.0.1")
    expect(not answers(ctx, f"http://{second}:4001"), "the member listens on another address")
    expect(not answers(ctx, "http://127.0.0.1:7001", local), "the peer port is open on 127.0.0.1")

    # Two members share the machine. The second one cannot listen on 127.0.0.1.
    two = start("m2", second)
    warning = r"cannot listen for clients on 127\.0\.0\.1:4001: Address.* in use"
    eventually(lambda: re.search(warning, two.output()), 5, f"the warning {warning!r}")
    expect("WARN" not in one.output(), f"m1 warns: {one.output()}")

    # The address of a VPN comes late. That of a router with NAT never comes.
    waiting = start("m3", late, 5001)
    warning = f"this machine does not have the address {late}:5001, so the member waits for it. Behind NAT, it never comes: set -bind-addr"
    expect(warning in waiting.output(), f"no warning {warning!r}: {waiting.output()}")
    for port in (5001, 8001):
        expect(not answers(ctx, f"http://{first}:{port}"), f"port {port} is open on another address")
    machines.ip("-n", machines.names[0], "addr", "add", f"{late}/24", "dev", "eth0")
    for port in (5001, 8001):
        eventually(lambda port=port: answers(ctx, f"http://{late}:{port}"), 20, f"port {port} is open on the late address")
        expect(not answers(ctx, f"http://{first}:{port}"), f"port {port} is open on another address")

    start("m4", first, 6001, "-bind-addr", "0.0.0.0")
    expect(answers(ctx, f"http://{second}:6001"), "-bind-addr 0.0.0.0 does not listen on all addresses")


@check("addresses-for-local-clients-only", needs=[BRIDGE])
def local_clients_only(ctx):
    """Each member serves clients on 127.0.0.1 of its own machine. `quorate status` asks the others through its own member."""
    machines = Hosts(ctx, 2)
    peer_urls = {number: f"http://{machines.address(number)}:7001" for number in (1, 2)}
    cluster = ",".join(f"m{number}={url}" for number, url in peer_urls.items())
    for number, url in peer_urls.items():
        flags = ("--listen-peer-urls", url, "--initial-advertise-peer-urls", url, "--initial-cluster", cluster)
        ctx.member(f"m{number}", "--name", f"m{number}", *flags, prefix=machines.prefix(number)).start()
    status = (*machines.prefix(1), ctx.programs["quorate"], "status")
    eventually(lambda: ctx.run(*status).returncode == 0, 30, "quorate status finds no problem")


@check("addresses-ipv6")
def ipv6(ctx):
    """A cluster forms on [::1] with a discovery URL and the flags of etcd 0.4, and another one with the flags of 2.x."""
    host = {"host": "[::1]"}
    service = ctx.old_style("discovery", **host).start()
    ctx.wait_healthy([service])
    token = ctx.new_token(service)
    expect(token.startswith(f"http://[::1]:{service.client_port}/"), f"the discovery URL is {token}")
    members = [ctx.old_style(f"m{number}", token, **host).start() for number in (1, 2, 3)]
    ctx.expect_forms(members)

    def etcdctl(*arguments):
        done = ctx.run(ctx.programs["etcdctl"], "--endpoints", members[0].url, *arguments)
        expect_equal(done.returncode, 0, f"the status of etcdctl {' '.join(arguments)}: {done.stderr}")
        return done.stdout

    expect_equal(etcdctl("set", "/six", "yes"), "yes\n", "the output of etcdctl set")
    expect("cluster is healthy" in etcdctl("cluster-health"), "the cluster is unhealthy")
    listed = etcdctl("member", "list")
    for member in members:
        expect(f"peerURLs=http://[::1]:{member.peer_port} clientURLs={member.url} " in listed, f"{member.name} is missing: {listed}")

    # A browser sends the address as the host.
    page = ctx.run("curl", "--silent", "--globoff", "--header", "Sec-Fetch-Site: none", f"{members[1].url}/v2/keys/six")
    expect('"value":"yes"' in page.stdout, f"a request of a browser: {page.stdout}")

    added = ctx.old_style("m4", **host)
    output = etcdctl("member", "add", "m4", f"http://[::1]:{added.peer_port}")
    initial = re.search(r'ETCD_INITIAL_CLUSTER="(.+)"', output)[1]
    added.env |= {"ETCD_INITIAL_CLUSTER": initial, "ETCD_INITIAL_CLUSTER_STATE": "existing"}
    added.start()
    ctx.wait_healthy([added])
    expect_equal(ctx.http("GET", added.key("/six")).node["value"], "yes", "/six on the added member")
    members[0].stop()
    members[0].start()
    ctx.wait_healthy(members)


@check("addresses-of-a-host-name", needs=[BRIDGE])
def host_name(ctx):
    """A member listens on the present addresses of its name, and on no others. No name server decides what `localhost` is."""
    machines = Hosts(ctx, 1)
    local, first, second = machines.prefix(1), machines.address(1), machines.address(101)
    machines.ip("-n", machines.names[0], "addr", "add", f"{second}/24", "dev", "eth0")
    server = NameServer(machines.bridge_address, {"localhost.example": second}, {})
    ctx.cleanups.append(server.close)
    use_name_server(ctx, machines.names[0], machines.bridge_address)
    (pathlib.Path("/etc/netns") / machines.names[0] / "hosts").write_text("")

    def open_ports(*ports):
        return [(ip, port) for ip in (first, second) for port in ports if answers(ctx, f"http://{ip}:{port}")]

    member = ctx.old_style("m1", host="n1.example", ports=(4001, 7001), prefix=local).start()
    eventually(lambda: "waits for an address" in member.output(), 20, "the member waits for its name")
    expect_equal(open_ports(4001, 7001), [], "the open ports while the name has no address")
    for ip in (first, second):
        server.records["n1.example", A] = [socket.inet_aton(ip)]
        eventually(lambda ip=ip: answers(ctx, f"http://{ip}:4001") and answers(ctx, f"http://{ip}:7001"), 30, f"the member is at {ip}")
        expect_equal(open_ports(4001, 7001), [(ip, 4001), (ip, 7001)], "the open ports")
    expect(answers(ctx, "http://127.0.0.1:4001", local), "the member does not listen on 127.0.0.1")

    ctx.member("m2", *ctx.urls(), host="localhost", ports=(5001, 8001), prefix=local).start()
    eventually(lambda: answers(ctx, "http://127.0.0.1:5001", local), 20, "localhost is 127.0.0.1")
    expect_equal(open_ports(5001, 8001), [], "the ports of localhost that other machines reach")


@check("dns-certificate-names-the-domain", needs=[BRIDGE])
def dns_certificate(ctx):
    """The records of two domains lead to a member whose certificate contains only one of them."""
    machines, host = Hosts(ctx, 1), "n1.hosts.example"
    services = {f"_etcd-client-ssl._tcp.{name}.example": [(host, 4443)] for name in ("named", "other")}
    ctx.cleanups.append(NameServer(machines.bridge_address, {host: machines.address(1)}, services).close)
    use_name_server(ctx, machines.names[0], machines.bridge_address)
    ctx.run(ctx.programs["quorate"], "cert", "member", f"m1={host},named.example", "--dir", ctx.dir / "certs")
    files = ctx.dir / "certs" / "m1"
    member = ctx.member(
        "m1", "--listen-client-urls", f"http://{{client}},https://{machines.address(1)}:4443",
        "--advertise-client-urls", f"https://{host}:4443", "--cert-file", files / "server.crt", "--key-file", files / "server.key",
        host=machines.address(1), ports=(4001, 7001), prefix=machines.prefix(1),
    )  # fmt: skip
    ctx.wait_healthy([member.start()])
    for tool in ("etcdctl", "real-etcdctl"):
        command = [*machines.prefix(1), ctx.programs[tool], "--ca-file", files / "ca.crt", "--discovery-srv"]
        for options, works in [("named.example", True), ("other.example", False), ("other.example --insecure-discovery", True)]:
            done = ctx.run(*command, *options.split(), "set", "/k", "v", env={"ETCDCTL_API": "2"})
            expect_equal((done.returncode == 0, "x509" in done.stderr), (works, not works), f"{tool} {options}: {done.stderr}")


@check("bootstrap-dns", needs=[BRIDGE])
def dns(ctx):
    """Three members find each other with SRV records. The fourth one joins later."""
    machines = Hosts(ctx, 4)
    hosts = {f"n{number}.cluster.example": machines.address(number) for number in (1, 2, 3, 4)}
    servers = [(name, 7001) for name in hosts]
    server = NameServer(
        machines.bridge_address, hosts,
        {
            "_etcd-server._tcp.cluster.example": servers[:3], "_etcd-server-b._tcp.cluster.example": servers,
            "_etcd-client._tcp.cluster.example": [(name, 4001) for name in hosts],
            "_etcd-server-ssl._tcp.cluster.example": [(name.upper(), 7002) for name, _ in servers[:3]],
            "_etcd-client-b._tcp.cluster.example": [("n4.cluster.example", 4444)],
        },
    )  # fmt: skip
    ctx.cleanups.append(server.close)
    members = []
    for number, name in enumerate(machines.names, 1):
        use_name_server(ctx, name, machines.bridge_address)
        member = ctx.old_style(f"m{number}", host=machines.address(number), ports=(4001, 7001), prefix=machines.prefix(number))
        member.env |= {"ETCD_DISCOVERY_SRV": "cluster.example"}
        members.append(member)
    founders, fourth = members[:3], members[3]
    for member in founders:
        member.start()
    ctx.expect_forms(founders)

    # Both tools find the members with these records. They ignore those without TLS, unless told otherwise.
    for tool in ("etcdctl", "real-etcdctl"):
        command = [*machines.prefix(4), ctx.programs[tool], "--no-sync", "--discovery-srv", "cluster.example"]
        found = ctx.run(*command, "--insecure-discovery", "get", "/formed/0", env={"ETCDCTL_API": "2"})
        expect_equal((found.returncode, found.stdout), (0, "m1\n"), f"{tool} --discovery-srv: {found.stderr}")
        ignored = ctx.run(*command, "get", "/formed/0", env={"ETCDCTL_API": "2"})
        # The tool of etcd keeps the dot at the end of the name.
        warning = r'ignoring discovered insecure endpoint "http://n1\.cluster\.example\.?:4001"'
        expect(ignored.returncode != 0 and re.search(warning, ignored.stderr), f"{tool} without --insecure-discovery: {ignored.stderr}")
        # The variables select the other cluster of the domain, which does not run.
        env = {"ETCDCTL_API": "2", "ETCDCTL_DISCOVERY_SRV_NAME": "b", "ETCDCTL_INSECURE_DISCOVERY": "1"}
        other = ctx.run(*command[:-1], "cluster", "get", "/formed/0", env=env)
        expect(":4444: connect: connection refused" in other.stderr, f"{tool} with a short name and variables: {other.stderr}")

    # The records do not contain this member.
    fourth.start()
    ctx.expect_refusal(fourth, "none of the members in the DNS .* has the address of this one")
    added = ctx.run(
        ctx.programs["etcdctl"], "--endpoints", founders[0].url, "member", "add", "m4", "http://n4.cluster.example:7001"
    )
    expect_equal(added.returncode, 0, f"the status of etcdctl member add: {added.stderr}")
    fourth.env |= {"ETCD_DISCOVERY_SRV_NAME": "b", "ETCD_INITIAL_CLUSTER_STATE": "existing"}
    fourth.start()
    ctx.wait_healthy([fourth])
    ctx.put(fourth, "/from", "m4")
    # Members with data do not need the records.
    server.remove_services()
    founders[1].stop()
    founders[1].start()
    ctx.wait_healthy([founders[1]])


@check("configuration-is-shown")
def configuration(ctx):
    """`quorate config` reads the same settings as the server, and its output is a valid configuration file."""
    secret = "0123456789abcdef0123456789abcdef"
    file = ctx.dir / "etcd.yml"
    file.write_text("name: n7\nsnapshot-count: 4000\npeer-transport-security:\n  cert-file:\n")
    env = {"ETCD_CONFIG_FILE": str(file), "ETCD_DISCOVERY": f"http://d.example/{secret}", "ETCD_MAX_WALS": "3"}
    shown = ctx.run(ctx.programs["quorate"], "config", "-election-timeout", "2000", env=env)
    expect_equal(shown.returncode, 0, f"the status: {shown.stderr}")
    for line in (f"name: n7 +# {file}:1", f"snapshot-count: 4000 +# {file}:2", "election-timeout: 2000 +# -election-timeout"):
        expect(re.search(f"^{line}$", shown.stdout, re.MULTILINE), f"{line!r} is missing: {shown.stdout}")
    expect(secret not in shown.stdout + shown.stderr, "the token is shown")
    expect("ETCD_MAX_WALS has no effect" in shown.stderr, f"no warning: {shown.stderr}")

    wrong = ctx.run(ctx.programs["quorate"], "config", "-election-timeout", "1")
    expect_equal((wrong.returncode, wrong.stdout), (2, ""), "the status and output with an invalid flag")

    member = ctx.member("m1", "-addr", "{client}", "-peer-addr", "{peer}", "-name", "m1")
    copy = ctx.dir / "copy.yml"
    copy.write_text(ctx.run(*member.argv[:1], "config", *map(str, member.argv[1:])).stdout)
    member.argv = [ctx.programs["quorate"], "-config-file", copy]
    member.start()
    ctx.wait_healthy([member])


@check("cloud-config")
def cloud_config(ctx):
    """The section `coreos: etcd:` in deploy/systemd/cloud-config.yaml works, with the address of the machine."""
    document = pathlib.Path(__file__).resolve().parents[3] / "deploy/systemd/cloud-config.yaml"
    content = re.search(r"path: /etc/quorate/cloud-config.yaml\n.*?content: \|\n(.*?)\n\n", document.read_text(), re.DOTALL)[1]
    service, port, peer_port = ctx.discovery_service(), free_port(), free_port()
    replaced = {"http://HOST:4001/TOKEN": ctx.new_token(service, size=1), "/etc/quorate/secret": secret_file(ctx)}
    for old, new in replaced.items():
        expect(old in content, f"{old} is missing: {content}")
        content = content.replace(old, new)
    file = ctx.dir / "cloud-config.yaml"
    file.write_text(content)
    env = {"ETCD_CONFIG_FILE": str(file), "ETCD_PEER_BIND_ADDR": "{peer}", "ETCD_NAME": "m1", "ETCD_ADDR": "{client}"}
    member = ctx.member("m1", env=env, ports=(port, peer_port)).start()
    ctx.expect_forms([member])
    expect(f"has chosen http://127.0.0.1:{peer_port}, which other machines cannot reach" in member.output(), member.output())


@check("flags-of-etcd")
def flags(ctx):
    """The help lists every flag of the installed etcd."""
    ours = set(re.findall(r"(?<![\w-])-([A-Za-z][\w.-]*)", ctx.run(ctx.programs["quorate"], "--help-all").stdout))
    theirs = re.findall(r"^ +--([\w-]+)", ctx.run(ctx.programs["etcd"], "--help").stdout, re.MULTILINE)
    expect(len(theirs) > 60, f"etcd --help lists {len(theirs)} flags")
    expect_equal(sorted(set(theirs) - ours - {"version"}), [], "flags of etcd that quorate does not know")


@check("help-fits-the-screen")
def help_texts(ctx):
    for arguments in (
        ["--help"], ["--help-all"], ["config", "--help"], ["demo", "--help"], ["backup", "--help"], ["restore", "--help"],
        ["import", "--help"], ["check", "--help"], ["cert", "--help"], ["utl", "--help"], ["utl", "snapshot", "restore", "--help"],
    ):  # fmt: skip
        shown = ctx.run(ctx.programs["quorate"], *arguments)
        expect_equal(shown.returncode, 0, f"the status of quorate {' '.join(arguments)}: {shown.stderr}")
        wide = [line for line in shown.stdout.splitlines() if len(line) > 80]
        expect(shown.stdout and not wide, f"quorate {' '.join(arguments)}: {wide}")
