"""Live services in a fleet with several teams, proxies and certificates that change."""

import time

from support.checking import FLEET, check, expect, expect_equal
from support.cluster import credentials, request
from support.disks import fill, free_disk, give_own_disk
from support.fleet import wait_for, wait_for_log
from support.gateway import b64
from support.operating import PATIENCE, Client, endpoints, quorate, shell
from support.programs import start, write
from support.proxies import haproxy, nginx

PASSWORD = "battery_staple"


def read_as(member, user):
    return request("GET", member.key("/b/key"), headers=credentials(user)).status


@check("shared-old-logins-lock-nobody-out", modes=FLEET)
def old_logins(ctx):
    """Twenty programs of deleted users come first after a restart. One more guesses a password."""
    members = ctx.static_cluster()
    member, root = members[0], Client(members[0]).enable_users()
    root.add_user(f"a:{PASSWORD}", {"/a/": "READWRITE"})
    root.add_user(f"b:{PASSWORD}", {"/b/": "READWRITE"})
    root.set("/b/key", "value")
    member.stop(PATIENCE)
    ctx.wait_healthy([member.start()], PATIENCE)

    expect_equal({read_as(member, f"gone{number}:{PASSWORD}") for number in range(20)}, {401}, "the statuses of deleted users")
    expect(429 in (read_as(member, f"a:guess{number}") for number in range(20)), "a password can be guessed without a limit")
    expect_equal(read_as(member, f"b:{PASSWORD}"), 200, "the status of the other team")
    output = quorate(ctx, "status", *endpoints([member]), code=1, says="log in with --user")
    expect("problem" not in output.lower(), f"a missing login looks like an outage: {output}")


@check("shared-a-lease-without-keys-has-an-owner")
def lease_owner(ctx):
    members = ctx.static_cluster()
    root = Client(members[0]).enable_users()
    for name in "ab":
        root.add_user(f"{name}:{PASSWORD}", {f"/{name}/": "READWRITE", "/both/": "READWRITE"})
    a, b = Client(members[0], f"a:{PASSWORD}"), Client(members[1], f"b:{PASSWORD}")
    lease = a.grant(600)
    for path, body in (("lease/revoke", {"ID": lease}), ("kv/put", {"key": b64("/b/key"), "lease": lease})):
        expect_equal(b.try_v3(path, **body).status, 403, f"the status of another user's {path}")
    a.put("/both/key", "value", lease=lease)
    b.v3("lease/revoke", ID=lease)
    root.v3("lease/revoke", ID=a.grant(600))


@check("shared-a-machine-whose-disk-stays-full", modes=FLEET, timeout=240)
def disk_stays_full(ctx):
    """Its clients know only their own daemon. The disk is full twice."""
    members = ctx.static_cluster(start=False)
    for member in members:
        give_own_disk(ctx, member, 400)
        member.start()
    ctx.wait_healthy(members, PATIENCE)
    healthy = ctx.leader(members)
    full = next(member for member in members if member is not healthy)
    local = [*full.prefix, ctx.programs["quorate"]]
    running = [start(ctx, tool, *local, tool, "announce", f"/services/web/{tool}", "10.0.0.7:80", "--ttl", "10") for tool in ("v2", "ctl")]
    running.append(start(ctx, "dns", *local, "dns"))

    def services():
        return {key: pair["create_revision"] for key, pair in Client(healthy).pairs("/services/web/").items()}

    wait_for(lambda: len(services()) == 2, "the services")
    before = services()
    for turn in (1, 2):
        fill(full, 0)
        for number in range(100):
            Client(healthy).put("/large", f"{number} {'v' * 900_000}")
        Client(healthy).put("/services/new", f"10.0.0.{turn}:80")
        lookup = [*full.prefix, "dig", "@127.0.0.1", "-p", "8053", "+short", "new.quorate.internal"]
        wait_for(lambda: ctx.run(*lookup).stdout == f"10.0.0.{turn}\n", "a current lookup")  # noqa: B023
        time.sleep(12)
        ctx.succeed(full.prefix, "etcdctl set /local 1 --ttl 60")
        expect_equal(services(), before, "the services of the machine")
        expect_equal(full.output().count("forwarding the clients"), turn, "the number of detours")
        ctx.succeed(full.prefix, f"(quorate status || true) | grep '{full.name}.*its disk is full'")
        free_disk(full)
        wait_for(lambda: full.output().count("has caught up, and serves") == turn, "the end of the detour")  # noqa: B023
    expect_equal([program.name for program in running if not program.alive], [], "the commands that have ended")


def behind_proxies(ctx, start_proxy):
    """One member after the other dies for longer than the TTL."""
    members = ctx.static_cluster()
    ctl = [ctx.programs["quorate"], "ctl", "--endpoints", ",".join(f"http://127.0.0.1:{start_proxy(member)}" for member in members)]
    wait_for(lambda: ctx.run(*ctl, "put", "/watched", "first").returncode == 0, "a write through a proxy")
    running = [
        start(ctx, "watch", *ctl, "watch", "--rev=1", "/watched"),
        # This command uses the client of the crate.
        start(ctx, "follow", ctl[0], "follow", *ctl[2:], "/followed/", "--", "cat"),
        start(ctx, "lock", *ctl, "lock", "--ttl", "10", "/lock", "sleep", "600"),
        start(ctx, "announce", *ctl, "announce", "/services/web/1", "10.0.0.7:80", "--ttl", "10"),
    ]

    def owned(member):
        pairs = Client(member).pairs("/")
        return {key: pair["create_revision"] for key, pair in pairs.items() if "lease" in pair}

    wait_for(lambda: len(owned(members[0])) == 2, "the lock and the service")
    before = owned(members[0])
    for dead in members:
        dead.kill()
        time.sleep(12)
        for _ in range(5):
            done = ctx.run(*ctl, "put", "/watched", f"without {dead.name}")
            expect_equal(done.returncode, 0, f"exit code of a write without {dead.name} ({done.stderr})")
        wait_for_log(running[:1], f"without {dead.name}")
        ctx.run(*ctl, "put", f"/followed/{dead.name}", f"10.0.1.{dead.name[1:]}:80")
        wait_for_log(running[1:2], "10.0.1." + dead.name[1:])
        ctx.wait_healthy([dead.start()], PATIENCE)
        expect_equal(owned(dead), before, f"the lock and the service after the death of {dead.name}")
    expect_equal([program.name for program in running if not program.alive], [], "the commands that have ended")


@check("shared-members-die-behind-haproxy", timeout=200)
def behind_haproxy(ctx):
    behind_proxies(ctx, lambda member: haproxy(ctx, member, "h2")[1])


@check("shared-members-die-behind-nginx", timeout=200)
def behind_nginx(ctx):
    behind_proxies(ctx, lambda member: nginx(ctx, member)[1])


def issue(ctx, usages):
    """Writes a peer certificate that names the serial number of its authority, as those of easy-rsa do."""
    write(ctx, "extensions", f"subjectAltName=IP:127.0.0.1\nextendedKeyUsage={usages}\nauthorityKeyIdentifier=keyid,issuer:always\n")
    shell(ctx, "openssl req -new -key peer.key -subj /CN=peer | openssl x509 -req -CA ca.crt -CAkey ca.key -extfile extensions -out new.crt")
    (ctx.dir / "new.crt").replace(ctx.dir / "peer.crt")


@check("shared-peer-certificates-change", timeout=200)
def peer_certificates(ctx):
    create_authority = "openssl req -x509 -new -key ca.key -subj /CN=ca -days 3650 -out new.crt; mv new.crt ca.crt"
    shell(ctx, f"for key in ca peer; do openssl ecparam -genkey -name prime256v1 -noout -out $key.key; done; {create_authority}")
    issue(ctx, "serverAuth,clientAuth")
    files = ["--peer-cert-file", ctx.dir / "peer.crt", "--peer-key-file", ctx.dir / "peer.key", "--peer-trusted-ca-file", ctx.dir / "ca.crt"]
    members = ctx.static_cluster(start=False, extra=files)
    for member in members:
        member.argv = [str(argument) for argument in member.argv]
        for other in members:
            url = f"://127.0.0.1:{other.peer_port}"
            member.argv = [argument.replace(f"http{url}", f"https{url}") for argument in member.argv]
        member.start()
    ctx.wait_healthy(members, PATIENCE)

    def expect_new_connections():
        members[0].stop(PATIENCE)
        ctx.wait_healthy([members[0].start()], PATIENCE)
        ctx.put(members[0], "/key", "value")

    shell(ctx, create_authority)
    wait_for_log(members, "using the new TLS files")
    expect_new_connections()

    issue(ctx, "serverAuth")
    wait_for_log(members, "other members would refuse it")
    quorate(ctx, "status", *endpoints(members), code=1, says=["peer.crt", "incompatible key usage"])
    # Members replace their connections within ten seconds after a change.
    time.sleep(12)
    ctx.put(members[1], "/key", "value")
    issue(ctx, "serverAuth,clientAuth")
    wait_for(lambda: ctx.run(ctx.programs["quorate"], "status", *endpoints(members)).returncode == 0, "a healthy status")
    expect_new_connections()
