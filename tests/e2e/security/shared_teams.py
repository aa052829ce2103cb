"""Two teams share the machines of a fleet. One of them misbehaves, and the passwords change."""

import contextlib
import socket
import threading
import time

from support.checking import FLEET, allow_open_files, check, expect, expect_equal
from support.cluster import ROOT, credentials, free_port, request
from support.fleet import wait_for, wait_for_log
from support.gateway import b64
from support.manual import blocks
from support.operating import PATIENCE, Client, endpoints, put_op, quorate, shell_settings
from support.programs import start, write
from support.service_lookups import Server

PASSWORD = "battery_staple"


def add_teams(member):
    """Each of the users `a` and `b` has a directory of services. Returns a client that is root."""
    root = Client(member).enable_users()
    for name in "ab":
        root.add_user(f"{name}:{PASSWORD}", {f"/services/{name}/": "READWRITE"})
    return root


def heartbeat(member, team):
    form = {"value": "10.0.0.7:80", "ttl": 60}
    return request("PUT", member.key(f"/services/{team}/1"), form, headers=credentials(f"{team}:{PASSWORD}")).status


def leak_watches(ctx, member, count):
    """Opens long polls of the user `a`, and keeps them."""
    [(name, value)] = credentials(f"a:{PASSWORD}").items()
    for _ in range(count):
        with contextlib.suppress(OSError):
            poll = socket.create_connection((member.host, member.client_port), timeout=PATIENCE)
            ctx.cleanups.append(poll.close)
            poll.sendall(f"GET /v2/keys/services/a/none?wait=true HTTP/1.1\r\nHost: {member.address}\r\n{name}: {value}\r\n\r\n".encode())
            poll.recv(1)


@check("shared-leaked-watches-lock-nobody-out")
def leaked_watches(ctx):
    allow_open_files(2000)
    [member] = ctx.static_cluster(1, start=False)
    member.argv = ["prlimit", "--nofile=512", *member.argv]
    ctx.wait_healthy([member.start()])
    add_teams(member)
    heartbeat(member, "a")
    leak_watches(ctx, member, 400)
    expect_equal([heartbeat(member, "b") for _ in range(3)], [201, 200, 200], "the statuses of the other team's heartbeats")
    quorate(ctx, "ctl", *endpoints([member]), "--user", f"b:{PASSWORD}", "put", "/services/b/2", "10.0.0.8:80")


@check("shared-a-batch-job-leaves-the-rate-for-heartbeats")
def batch_job(ctx):
    [member] = ctx.static_cluster(1)
    add_teams(member)
    as_root = [*endpoints([member]), "-u", ROOT]
    quorate(ctx, "limit", *as_root, "--user", "a", "--rate", 5, "--byte-rate", 1000)
    client = Client(member, f"a:{PASSWORD}")
    for _ in range(3):
        wait_for(lambda: 429 in (client.try_v2("PUT", "/services/a/job", value="v" * 300).status for _ in range(20)), "a refusal of the job")
        expect(heartbeat(member, "a") in (200, 201), "the job has used up the rate")
    expect(429 in (heartbeat(member, "a") for _ in range(500)), "heartbeats have no limit")
    quorate(ctx, "v2", *as_root, "top", says=["  USER\n", "  a\n"])


@check("shared-a-lost-root-password")
def lost_password(ctx):
    members = ctx.static_cluster()
    add_teams(members[0])
    [command] = blocks("Reset the root password")
    command = command.replace("/var/lib/quorate", str(members[1].data))
    for typed, code in (("", 1), ("another_staple", 0)):
        done = ctx.run("bash", "-c", command, env=shell_settings(ctx), stdin=f"{typed}\n")
        expect_equal(done.returncode, code, f"exit code with the password {typed!r} ({done.stderr})")
    at = endpoints(members[2:])
    quorate(ctx, "status", *at, "--user", ROOT, code=1, says="log in")
    quorate(ctx, "status", *at, "--user", "root:another_staple", says='logins of the user "root" from 127.0.0.1 fail')
    wait_for_log(members[2:], 'logins of the user "root"')


@check("shared-names-of-teams")
def names(ctx):
    [member] = ctx.static_cluster(1)
    client, server = Client(member), Server(ctx, member)
    client.put("/services/team/web/1", "10.0.0.1:80")
    client.put("/services/team/db/1", "10.0.0.2:5432")
    server.wait_for("team.DOMAIN", "10.0.0.1", "10.0.0.2")
    server.wait_for("web.team.DOMAIN", "10.0.0.1")
    server.wait_for("_db._tcp.team.DOMAIN SRV", "1 1 5432 1.db.team.quorate.internal.")
    server.wait_for("1.db.team.DOMAIN", "10.0.0.2")
    client.delete("/services/team/db/")
    wait_for(lambda: server.head("db.team.DOMAIN")[0] == "NXDOMAIN", "the end of a name")

    for first in (0, 100):
        client.v3("kv/txn", success=[put_op(f"/services/many/host{number}", f"10.0.1.{number}:80") for number in range(first, first + 100)])
    wait_for(lambda: server.metric("instances") == 201, "all instances")
    answered = {line.split()[3].split(".")[0] for line in server.dig("+short +ignore +bufsize=8192 _many._tcp.DOMAIN SRV").splitlines()}
    rows = [line.split() for line in quorate(ctx, "services", *endpoints([member])).splitlines() if line.startswith("many ")]
    unmarked = {row[1] for row in rows if "UDP:" not in row}
    expect(unmarked <= answered and len(answered - unmarked) <= 3, f"{len(answered)} are in the answer, and {len(unmarked)} should be")


@check("shared-dns-without-the-permission")
def dns_without_permission(ctx):
    [member] = ctx.static_cluster(1)
    Client(member).put("/services/a/1", "10.0.0.1:80")
    server = Server(ctx, member)
    server.wait_for("a.DOMAIN", "10.0.0.1")
    add_teams(member).put("/services/a/1", "10.0.0.2:80")
    wait_for(lambda: server.head("a.DOMAIN")[0] == "SERVFAIL", "the end of the outdated answer")
    expect_equal((server.head("b.DOMAIN")[0], server.metric("stale")), ("SERVFAIL", 1), "the answer for an unknown name, and the metric")
    quorate(ctx, "ctl", *endpoints([member]), "--user", ROOT, "auth", "disable")
    server.wait_for("a.DOMAIN", "10.0.0.2")


@check("shared-commands-say-what-they-leave-out")
def left_out(ctx):
    [member] = ctx.static_cluster(1)
    add_teams(member).put("/services/a/1", "10.0.0.1:80")

    def errors(user, *words):
        done = ctx.run(ctx.programs["quorate"], *words, *endpoints([member]), "--user", user)
        return done.returncode, done.stderr

    expect_equal([errors(user, "changes", "/services/a/") for user in (f"a:{PASSWORD}", ROOT)], [(0, "")] * 2, "the complete lists")
    expect("may not read all keys" in errors(f"b:{PASSWORD}", "changes", "/services/a/")[1], "`changes` hides that its list is partial")
    expect("needs the root role" in errors(f"b:{PASSWORD}", "backup", "--out", ctx.dir / "keys.gz")[1], "`backup` names no remedy")
    save = ["ctl", "snapshot", "save", ctx.dir / "keys.db"]
    expect_equal(errors(ROOT, *save), (0, ""), "the complete snapshot")
    errors(ROOT, "ctl", "auth", "disable")
    code, warning = errors("", *save)
    expect(code == 0 and "lacks 3 users" in warning, f"the snapshot without users ends with {code} and {warning!r}")


@check("shared-a-password-in-the-flags-wins")
def password_flags(ctx):
    [member] = ctx.static_cluster(1)
    add_teams(member)
    right, wrong = ctx.dir / "right", ctx.dir / "wrong"
    right.write_text(PASSWORD)
    wrong.write_text("wrong")
    for variable, flags in (
        ({"ETCDCTL_PASSWORD_FILE": str(wrong)}, ["-u", f"a:{PASSWORD}"]),
        ({"ETCDCTL_PASSWORD_FILE": str(wrong)}, ["-u", "a", "--password", PASSWORD]),
        ({"ETCDCTL_PASSWORD": "wrong"}, ["-u", "a", "--password-file", right]),
    ):
        login = [*endpoints([member]), *flags]
        for words in (["v2", *login, "set", "/services/a/1", "x"], ["ctl", *login, "get", "/services/a/1"], ["changes", *login, "/"]):
            done = ctx.run(ctx.programs["quorate"], *words, env=variable | {"ETCDCTL_USERNAME": "b"})
            expect_equal(done.returncode, 0, f"exit code of {words} with {variable} ({done.stderr})")


@check("shared-two-teams-as-in-the-manual", modes=FLEET)
def teams_of_the_manual(ctx):
    members = ctx.static_cluster()
    create, enable, shop, billing, denied = blocks("Set up two teams")

    def run(script, member):
        script = f"cd {ctx.dir}\n{script}".replace("root:PASSWORD", ROOT)
        return ctx.run("bash", "-ec", script, env=shell_settings(ctx) | {"ETCDCTL_ENDPOINTS": member.url})

    announcer = ctx.dir / "announcer"
    ctx.cleanups.append(lambda: ctx.run("pkill", "--pidfile", announcer))
    done = run(f"{create}{enable}{shop.removesuffix(' &\n')} &> announce.log &\necho $! > {announcer}", members[0])
    expect(done.returncode == 0 and "migrating" in done.stdout, f"the steps fail: {done.stderr}")

    def finds_the_service():
        listed = run(billing, members[1])
        return listed.returncode == 0 and "10.0.0.7:80" in listed.stdout

    wait_for(finds_the_service, "the other team's service")
    for command in denied.splitlines():
        refused = run(f"{billing.splitlines()[0]}\n{command}", members[2])
        expect(refused.returncode != 0 and "permission denied" in refused.stderr, f"{command} says {refused.stderr!r}")


@check("shared-running-clients-move-as-in-the-manual")
def running_clients(ctx):
    """The clients start before authentication is on, and keep working afterwards."""
    [member] = ctx.static_cluster(1)
    create, enable, shop, *_ = blocks("Set up two teams")
    move, keep_names = blocks("Move the running clients")
    [restart] = blocks("Restart the other clients")
    dns_port = free_port()
    settings = shell_settings(ctx) | {"ETCDCTL_ENDPOINTS": member.url, "QUORATE_DNS_LISTEN": f"127.0.0.1:{dns_port}"}

    def shell(script):
        script = script.replace("root:PASSWORD", ROOT).replace("web:PASSWORD", "shop:$(cat shop.password)")
        return ["bash", "-ec", f"cd {ctx.dir}\n{script}"]

    def run(script):
        done = ctx.run(*shell(script), env=settings)
        expect_equal(done.returncode, 0, f"exit code of {script} ({done.stderr})")
        return done.stdout

    def is_listed(name):
        return ctx.run("dig", "@127.0.0.1", "-p", dns_port, "+short", f"{name}.quorate.internal").stdout == "10.0.0.7\n"

    run(create + keep_names)
    start(ctx, "clients", "unshare", "--pid", "--kill-child", *shell(f"{move}{restart}wait"), env=settings)
    wait_for(lambda: is_listed("web") and is_listed("web.shop"), "both names")
    run(enable)
    root = Client(member, ROOT)
    enabled_at = root.try_v2("GET", "/services").index
    for key in ("/services/web/1", "/services/shop/web/1"):
        wait_for(lambda key=key: root.try_v2("GET", key).json["node"]["modifiedIndex"] > enabled_at, f"a heartbeat of {key}")
    run(f"{shop.splitlines()[0]}\nquorate v2 lock /locks/migrate -- quorate v2 set /services/shop/db/1 10.0.0.7:5432")
    wait_for(lambda: is_listed("db.shop"), "a new service in DNS")


@check("shared-one-team-loses-nothing", modes=FLEET, timeout=300)
def two_teams(ctx):
    """Team B's password changes as in the manual, while team A leaks watches and guesses passwords, and voters die."""
    allow_open_files(2000)
    members = ctx.static_cluster()
    root = add_teams(members[0])
    root.v3("auth/role/grant", name="b", perm={"permType": "READWRITE", "key": b64("/locks/"), "range_end": b64("/locks0")})
    variables, change = (block.replace("/etc/quorate", str(ctx.dir)).replace("=web", "=b").replace(" web ", " b ") for block in blocks("Change a password"))
    write(ctx, "web.password", PASSWORD)
    at = {"ETCDCTL_ENDPOINTS": ",".join(member.url for member in members)}
    env = dict(line.split("=") for line in variables.splitlines()) | at
    commands = {
        "v2-announce": "v2 announce /services/b/1 10.0.0.1:80 --ttl 10",
        "ctl-announce": "ctl announce /services/b/2 10.0.0.2:80 --ttl 10",
        "v2-lock": "v2 lock /locks/v2 --ttl 10 -- sleep 600",
        "ctl-lock": "ctl lock /locks/v3 --ttl 10 -- sleep 600",
        "follow": "follow /services/b/ -- cat",
        "dns": f"dns --prefix /services/b --listen 127.0.0.1:{(port := free_port())}",
    }
    running = [start(ctx, name, ctx.programs["quorate"], *command.split(), env=env) for name, command in commands.items()]

    def owned(member):
        return {key: pair["create_revision"] for key, pair in Client(member, ROOT).pairs("/").items() if "/services/a/" not in key}

    wait_for(lambda: len(owned(members[0])) == 4, "the services and the locks")
    before, done = owned(members[0]), threading.Event()
    ctx.cleanups.append(done.set)

    def guess():
        while not done.wait(0.02):
            for member in members:
                for user in (f"a:{time.time()}", f"gone{int(time.time() * 50) % 20}:{PASSWORD}"):
                    with contextlib.suppress(OSError):
                        request("GET", member.key("/services/a/1"), headers=credentials(user), timeout=2)

    threading.Thread(target=guess, daemon=True).start()
    leak_watches(ctx, members[0], 200)
    for number, dead in enumerate(members):
        steps = change.replace("NEW-PASSWORD", f"new_password_{number}").replace("root:PASSWORD", ROOT)
        changed = ctx.run("bash", "-ec", steps, env=shell_settings(ctx) | at)
        expect_equal(changed.returncode, 0, f"exit code of the change ({changed.stderr})")
        dead.kill()
        time.sleep(12)
        ctx.wait_healthy([dead.start()], PATIENCE)
        expect_equal(owned(dead), before, f"the keys of team B after the death of {dead.name}")

    Client(members[0], ROOT).put("/services/b/last", "10.0.0.9:80")
    wait_for_log(running[4:5], "10.0.0.9")
    wait_for(lambda: "10.0.0.9" in ctx.run("dig", "@127.0.0.1", "-p", port, "+short", "last.quorate.internal").stdout, "the new name")
    expect_equal([program.name for program in running if not program.alive], [], "the commands that have ended")
