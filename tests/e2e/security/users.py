"""Users and roles, with the commands of deploy/security.md and with real clients."""

import base64
import json
import socket
import subprocess
import time

from support.checking import CheckFailed, check, eventually, expect, expect_equal
from support.cluster import ROOT, credentials, request

# This user may read and write /services/web/* only.
WEB = "web:battery_staple"


def cluster_with_users(ctx, program, size=3):
    """Starts a cluster, creates the users, and enables authentication."""
    members = ctx.static_cluster(size)
    endpoints = ",".join(member.url for member in members)

    def ctl(*arguments, user=None, code=0, stdin=""):
        env = {"ETCDCTL_API": "2", "ETCDCTL_ENDPOINTS": endpoints} | ({"ETCDCTL_USERNAME": user} if user else {})
        done = ctx.run(program, *arguments, env=env, stdin=stdin)
        expect_equal(done.returncode, code, f"etcdctl {' '.join(arguments)}: exit code ({done.stdout!r} {done.stderr!r})")
        return done.stdout

    ctx.put(members[0], "/services/db", "secret")
    ctl("user", "add", "root", stdin="correct_horse\n")
    ctl("role", "add", "web")
    ctl("role", "grant", "web", "--path", "/services/web/*", "--readwrite")
    ctl("user", "add", WEB)
    ctl("user", "grant", "web", "--roles", "web")
    ctl("auth", "enable")
    return members, ctl


def use_as_web(ctx, members, ctl):
    """A user with rights to one directory uses it on all members, and nothing else."""
    for number, member in enumerate(members):
        key = f"/services/web/{number}"
        expect_equal(ctl("--endpoints", member.url, "set", key, "10.0.0.7:80", "--ttl", "60", user=WEB), "10.0.0.7:80\n", "set")
        expect_equal(ctl("--endpoints", member.url, "get", key, user=WEB), "10.0.0.7:80\n", "get")
        for arguments in (["get", "/services/db"], ["set", "/services/db", "x"], ["ls", "/"], ["rm", "-r", "/services"]):
            ctl("--endpoints", member.url, *arguments, user=WEB, code=4)
            ctl("--endpoints", member.url, *arguments, code=4)
        ctl("user", "list", user=WEB, code=1)
    listed = ctl("ls", "--sort", "/services/web/", user=WEB)
    expect_equal(listed, "".join(f"/services/web/{number}\n" for number in range(len(members))), "ls")
    ctl("rm", "-r", "/services/web/", user=WEB)


@check("users-etcdctl-real")
def real_etcdctl(ctx):
    members, ctl = cluster_with_users(ctx, ctx.programs["real-etcdctl"])
    use_as_web(ctx, members, ctl)
    # A user who may not read a key can still delete it. The tool needs the previous node in the response.
    ctl("role", "add", "writer", user=ROOT)
    ctl("role", "grant", "writer", "--path", "/secrets/*", "--write", user=ROOT)
    ctl("user", "add", "eve:battery_staple", user=ROOT)
    ctl("user", "grant", "eve", "--roles", "writer", user=ROOT)
    ctl("set", "/secrets/a", "hidden", user=ROOT)
    expect("hidden" not in ctl("rm", "/secrets/a", user="eve:battery_staple"), "the user sees the value")


@check("users-etcdctl-ours")
def our_etcdctl(ctx):
    members, ctl = cluster_with_users(ctx, ctx.programs["etcdctl"])
    use_as_web(ctx, members, ctl)

    # A backup contains the users, and only root gets one.
    saved = ctx.dir / "backup.gz"
    backup = [ctx.programs["quorate"], "backup", "--endpoints", members[0].url, "--out", saved]
    expect_equal(ctx.run(*backup).returncode, 1, "a backup without credentials")
    done = ctx.run(*backup, "--username", ROOT)
    expect_equal(done.returncode, 0, f"a backup of root ({done.stderr})")
    restored = ctx.old_style("restored")
    flags = restored.argv[1:]
    done = ctx.run(ctx.programs["quorate"], "restore", saved, *flags)
    expect_equal(done.returncode, 0, f"restore ({done.stderr})")
    restored.start()
    ctx.wait_healthy([restored])
    expect_equal(ctl("--endpoints", restored.url, "get", "/services/db", user=ROOT), "secret\n", "root in the restored cluster")
    ctl("--endpoints", restored.url, "get", "/services/db", code=4)


@check("users-python-and-node")
def python_and_node(ctx):
    """python-etcd and node-etcd with a user that has rights to one directory."""
    try:
        import etcd
    except ImportError as error:
        raise CheckFailed(f"{error}: pip install python-etcd, and run this with that Python") from error
    members, _ = cluster_with_users(ctx, ctx.programs["etcdctl"])
    hosts = tuple((member.host, member.client_port) for member in members)
    name, password = WEB.split(":")
    client = etcd.Client(host=hosts, allow_reconnect=True, username=name, password=password)
    index = client.write("/services/web/py", "one", ttl=60).modifiedIndex
    expect_equal(client.read("/services/web/py", quorum=True).value, "one", "read")
    expect_equal(client.watch("/services/web/py", index=index, timeout=10).value, "one", "watch")
    for use in (lambda: client.read("/services/db"), lambda: client.write("/services/db", "x"), lambda: client.read("/")):
        try:
            use()
            raise CheckFailed("the user has a right to another key")
        except etcd.EtcdInsufficientPermissions:
            pass

    script = """
const Etcd = require('node-etcd');
const [hosts, user, pass] = process.argv.slice(1);
const client = new Etcd(hosts.split(','), { auth: { user, pass } });
client.set('/services/web/node', 'two', (error, body) => {
  if (error) throw error;
  client.get('/services/db', (refused) => {
    console.log(JSON.stringify([body.node.value, refused && refused.errorCode]));
  });
});
"""
    urls = ",".join(member.url for member in members)
    env = {"NODE_PATH": f"{ctx.programs['node-modules']}/node_modules:{ctx.programs['node-modules']}"}
    done = ctx.run("node", "-e", script, urls, name, password, env=env)
    expect_equal(json.loads(done.stdout or "null"), ["two", 110], f"node-etcd ({done.stderr})")


@check("users-slow-body")
def slow_body(ctx):
    """A client cannot keep the rights of root by sending the rest of a request after the password was changed."""
    members, ctl = cluster_with_users(ctx, ctx.programs["etcdctl"], size=1)
    body = json.dumps({"user": "evil", "password": "battery_staple", "roles": ["root"]})
    old = base64.b64encode(ROOT.encode()).decode()
    with socket.create_connection((members[0].host, members[0].client_port), timeout=20) as connection:
        head = f"PUT /v2/auth/users/evil HTTP/1.1\r\nHost: m\r\nAuthorization: Basic {old}\r\nContent-Length: {len(body)}\r\n\r\n"
        connection.sendall(f"{head}{body[:5]}".encode())
        time.sleep(0.5)
        ctl("user", "passwd", "root", user=ROOT, stdin="another_password\n")
        connection.sendall(body[5:].encode())
        expect(connection.recv(100).startswith(b"HTTP/1.1 401 "), "the old password created a user")
    expect("evil" not in ctl("user", "list", user="root:another_password"), "the user exists")


@check("users-lose-rights")
def lose_rights(ctx):
    """A right that was revoked on one member ends on all of them at once, also for a watch."""
    members, ctl = cluster_with_users(ctx, ctx.programs["etcdctl"])
    url = members[1].key("/services/web/", wait="true", recursive="true", stream="true")
    stream = subprocess.Popen(["curl", "-sN", "-u", WEB, url], stdout=subprocess.PIPE, text=True)
    ctx.cleanups.append(stream.kill)
    eventually(lambda: watchers(members[1]) > 0, 10, "the watch begins")
    ctl("set", "/services/web/a", "seen", user=ROOT)
    expect("seen" in stream.stdout.readline(), "the first event")
    ctl("role", "revoke", "web", "--path", "/services/web/*", "--readwrite", user=ROOT)
    for member in members:
        for method in ("GET", "PUT"):
            status = ctx.run("curl", "-s", "-o", "/dev/null", "-w", "%{http_code}", "-u", WEB, "-X", method, member.key("/services/web/a")).stdout
            expect_equal(status, "401", f"{method} on {member.name}")
    ctl("set", "/services/web/a", "hidden", user=ROOT)
    started = time.monotonic()
    rest = stream.stdout.read()
    expect("hidden" not in rest and '"errorCode":110' in rest, f"the watch ends with {rest!r}")
    expect(time.monotonic() - started < 10, "the watch ends late")


@check("users-passwords-are-secret")
def passwords_are_secret(ctx):
    """No file, log or response contains a password."""
    (member,) = ctx.static_cluster(1, extra=("--snapshot-count", "100", "--log-level", "debug"))
    secrets = {"root": "correct_horse", "ann": "battery_staple", "new": "another_staple", "wrong": "not_a_password"}

    def auth(path, body=None, user=None):
        answer = request("PUT", f"{member.url}/v2/auth/{path}", body=json.dumps(body).encode(), headers=user and credentials(user))
        expect(answer.status in (200, 201), f"PUT /v2/auth/{path}: {answer.status} {answer.text}")
        return answer.text

    shown = [auth(f"users/{name}", {"user": name, "password": secrets[name]}) for name in ("root", "ann")]
    auth("enable")
    root = f"root:{secrets['root']}"
    for password, status in ((secrets["ann"], 401), (secrets["wrong"], 401)):
        answer = request("PUT", member.key("/k"), {"value": "x"}, headers=credentials(f"ann:{password}"))
        expect_equal(answer.status, status, "a write of ann")
        shown.append(answer.text)
    shown.append(auth("users/ann", {"user": "ann", "password": secrets["new"]}, root))
    for number in range(300):  # so that there is a checkpoint
        request("PUT", member.key(f"/canary{number}"), {"value": "yellow_canary"}, headers=credentials(root))
    for path in ("/debug/vars", "/metrics", "/v2/auth/users", "/v2/auth/users/ann", "/v2/status", "/v2/keys/?recursive=true"):
        answer = request("GET", f"{member.url}{path}", headers=credentials(root))
        expect_equal(answer.status, 200, path)
        shown.append(answer.text)
    member.stop()

    files = {str(path): path.read_bytes() for path in member.data.rglob("*") if path.is_file()}
    expect(any(b"yellow_canary" in content for content in files.values()), "no file contains a value that was written")
    expect(any(b"$argon2id$" in content for content in files.values()), "no file contains a hash")
    files |= {"the log": member.log.read_bytes(), "the responses": "".join(shown).encode()}
    expect(b"$argon2id$" not in files["the log"] + files["the responses"], "a hash is shown")
    for name, password in secrets.items():
        encoded = credentials(f"{'root' if name == 'root' else 'ann'}:{password}")["Authorization"].split()[1]
        for where, content in files.items():
            expect(password.encode() not in content and encoded.encode() not in content, f"{where} contains the password {name}")


def watchers(member):
    return request("GET", f"{member.url}/v2/stats/store", headers=credentials(ROOT)).json["watchers"]
