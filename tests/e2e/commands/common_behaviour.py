"""All commands agree: on names, and on how they reach a cluster."""

import json
import re
import subprocess
import time

from support.checking import check, eventually, expect, expect_equal
from support.cluster import ROOT
from support.locking import output_as_holder
from support.programs import etcdctl_command, start


def succeed(ctx, *argv, env=None):
    done = ctx.run(*argv, env=env)
    expect_equal(done.returncode, 0, f"the exit code of {argv}: {done.stdout} {done.stderr}")
    return done


@check("commands-of-one-tool-mean-the-same")
def same_meaning(ctx):
    [member] = ctx.static_cluster(size=1)
    v2 = [ctx.programs["etcdctl"], "--endpoints", member.url]
    v3, other = [*v2, "--command-timeout", "9s"], [ctx.programs["quorate"], "ctl", "--endpoints", member.url]
    pairs = [(v2, v3, "a"), (v3, v2, "b"), (v3, v2, "/c/"), (v2, v3, "/d"), (v3, other, "e")]
    for at, (first, second, name) in enumerate(pairs):
        owner = start(ctx, f"owner{at}", *first, "lock", name)
        eventually(owner.output, 20, f"{first} has the lock")
        waiter = start(ctx, f"waiter{at}", *second, "lock", name, "--", "echo", "mine")
        time.sleep(1)
        expect_equal((waiter.alive, output_as_holder(waiter)), (True, ""), f"{second} beside {first}")
        owner.stop()
        eventually(lambda waiter=waiter: "mine" in waiter.output(), 20, f"{second} gets the lock")
    expect("another election" in ctx.run(*v3, "elect", "job", "me").stderr, "an election through v3 is refused")

    succeed(ctx, *v2, "put", "greeting", "hello")
    expect_equal(succeed(ctx, *v2, "get", "greeting").stdout, "hello\n", "the key of put")
    succeed(ctx, *v2, "set", "color", "blue")
    expect_equal(succeed(ctx, *v3, "get", "color").stdout, "/color\nblue\n", "the key of set")
    expect_equal(succeed(ctx, *other, "get", "color").stdout, "", "what the v3 tool finds")
    succeed(ctx, *v2, "set", "greeting", "hi")
    both = succeed(ctx, *v2, "get", "greeting")
    expect(both.stdout == "hi\n" and "exists too" in both.stderr, f"two keys: {both}")
    expect("existing key /greeting" in succeed(ctx, *v3, "get", "greeting").stderr, "v3 does not warn of two keys")
    for write, read, name in [("put", v2, "/z/"), ("put", v2, "/x//y"), ("set", v3, "w/")]:
        succeed(ctx, *v2, write, name, "found")
        expect(succeed(ctx, *read, "get", name).stdout.endswith("found\n"), f"the key of {write} {name}")
    missing = succeed(ctx, *v3, "get", "/w/")
    expect(not missing.stdout and "existing key /w" in missing.stderr, f"another absolute name: {missing}")
    expect("TTL: 600" in succeed(ctx, *v2, "-o", "extended", "set", "t", "v", "--ttl", "10min").stdout, "a TTL with a unit")
    expect("TTL(600s)" in succeed(ctx, *other, "lease", "grant", "10min").stdout, "a lease with a unit")
    expect_equal(ctx.run(*v2, "set", "t", "v", "--ttl", "500ms").returncode, 1, "the exit code for half a second")

    succeed(ctx, ctx.programs["quorate"], "launchers", ctx.dir / "edition")
    edition, env = [ctx.dir / "edition/etcdctl", "--endpoints", member.url], {"ETCDCTL_API": "2"}
    for tool in (edition, [ctx.programs["quorate"], "v2", "--endpoints", member.url]):
        for line in ("set /s 1 --ttl 60", "get /s", "lock /l -- echo 1"):
            expect_equal(succeed(ctx, *tool, *line.split(), env=env).stdout, "1\n", line)
        expect_equal(ctx.run(*tool, "get", "/missing", env=env).returncode, 4, "the exit code for a missing key")
    succeed(ctx, *edition, "endpoint", "health", env=env)
    expect_equal(succeed(ctx, *edition, "get", "/s").stdout, "/s\n1\n", "the output without the variable")


@check("commands-of-both-apis-share-a-lock")
def share_a_lock(ctx):
    [member] = ctx.static_cluster(size=1)
    v2, v3 = ([ctx.programs["quorate"], tool, "--endpoints", member.url] for tool in ("v2", "ctl"))
    lock, elect = ["lock", "{}"], ["elect", "{}", "me"]

    def own(tool, command, name):
        return start(ctx, f"owner{len(ctx.members)}", *tool, *(word.format(name) for word in command))

    # With a clean path, each kind waits for each other kind. Other names have their keys in different places.
    pairs = [(v2, old, v3, new) for old in (lock, elect) for new in (lock, elect)]
    names = [f"/clean/{at}" for at in range(len(pairs))]
    for command, name in [(lock, "a"), (lock, "/b/"), (lock, "//c"), (lock, "/d/./e"), (elect, "f")]:
        pairs.append((v2, command, v3, command))
        names.append(name)
    cases = [*zip(pairs, names, strict=True)]
    cases += [((*pair[2:], *pair[:2]), re.sub(r"\w+", r"\g<0>2", name)) for pair, name in cases]
    owners = [own(*pair[:2], name) for pair, name in cases]
    eventually(lambda: all(owner.output() for owner in owners), 60, "the first candidates are the owners")
    waiters = [own(*pair[2:], name) for pair, name in cases]
    time.sleep(2)
    for case, owner, waiter in zip(cases, owners, waiters, strict=True):
        expect_equal((waiter.alive, output_as_holder(waiter)), (True, ""), f"the second candidate of {case}")
        owner.stop()
        eventually(lambda waiter=waiter: output_as_holder(waiter), 20, f"the second candidate of {case} is the owner")
        waiter.stop()
        expect("Warning" not in owner.output() + waiter.output(), f"a needless warning: {case}")

    # etcd's tool does not look for the key of a v2 leader.
    leader = own(v2, elect, "/g")
    eventually(leader.output, 20, "the v2 candidate leads")
    own(etcdctl_command(ctx, [member]), elect, "/g")
    eventually(lambda: "Warning: /g has two owners" in leader.output(), 20, "the warning")


@check("commands-connect-alike", modes=("tls", "users"))
def connect_alike(ctx):
    [member] = ctx.static_cluster(size=1)
    revision = ctx.put(member, "/k", "v").node["modifiedIndex"] + 1
    commands = ["status", "ctl get /k", "ctl upgrade status", "v2 set /j v", "limit", f"backup --out {ctx.dir}/b", f"undo /k --to {revision}"]

    def run(command, settings, as_flags):
        name, *rest = command.split()
        flags = [f"--{'username' if (flag, name) == ('user', 'limit') else flag}={value}" for flag, value in settings.items()]
        env = {} if as_flags else {f"ETCDCTL_{flag.upper().replace('-', '_')}": str(value) for flag, value in settings.items()}
        argv = [ctx.programs["quorate"], name, *flags * as_flags, *rest]
        return subprocess.run(argv, env=env, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=12, check=False)

    new, old = {"endpoints": member.address.replace("127.0.0.1", "[127.0.0.1]")}, {"peers": member.url}
    if files := ctx.certificates:
        new |= {"cacert": files.ca, "cert": files.cert, "key": files.key}
        old |= {"ca-file": files.ca, "cert-file": files.cert, "key-file": files.key}
    if ctx.user:
        new |= dict(zip(("user", "password"), ROOT.split(":", 1), strict=True))
        old["username"] = ROOT
    for command in commands:
        for settings in (new, old):
            for as_flags in (True, False):
                done = run(command, settings, as_flags)
                expect_equal(done.returncode, 0, f"{command} with {settings}: {done.stdout} {done.stderr}")
    for command in [*commands, "ctl user list", "v2 lock l", "v2 announce k v", f"archive {ctx.dir}/a"] if files else ():
        done = run(command, {"endpoints": member.url}, as_flags=True)
        expect(done.returncode != 0 and "unknown authority" in done.stdout + done.stderr, f"{command} without the authority: {done}")
        done = run(command, {"endpoints": member.url, "cacert": files.ca}, as_flags=True)
        expect(done.returncode != 0 and "certificate" in done.stdout + done.stderr, f"{command} without a certificate: {done}")


@check("commands-need-only-tls-env")
def tls_env(ctx):
    script = """
        ip link set lo up; cd "$1"
        "$0" cert member n=127.0.0.1 --install-dir "$1/certs/n"
        set -a; . certs/n/tls.env
        "$0" -addr 127.0.0.1:2379 -peer-addr 127.0.0.1:2380 &
        until "$0" status; do sleep 0.2; done
        for line in 'ctl put /k v' 'ctl endpoint health' 'ctl snapshot save s' 'v2 get /k' 'backup --out b' limit; do "$0" $line; done
    """
    succeed(ctx, "unshare", "--net", "--pid", "--kill-child", "bash", "-ec", script, ctx.programs["quorate"], ctx.dir)


@check("commands-status")
def status(ctx):
    members = ctx.static_cluster(extra=("--quota-backend-bytes=1Mi",))

    def shows(*texts):
        done = ctx.run(ctx.programs["quorate"], "status", "--json", "--timeout=2s", "--endpoints", members[0].url)
        report = json.loads(done.stdout)
        expect_equal((done.returncode, report["healthy"]), (1, False) if report["problems"] else (0, True), "the verdict")
        return report["healthy"] != bool(texts) and all(text in done.stdout for text in texts) and report

    ctx.put(members[0], "/k", "v")
    rows = eventually(shows, 20, "a healthy cluster")["members"]
    found = sorted((row["role"], row["roundTrip"] is not None, row["quotaBytes"]) for row in rows)
    expect_equal(found, [("follower", True, 1 << 20)] * 2 + [("leader", False, 1 << 20)], "the members")
    ctx.put(members[0], "/large", "v" * (1 << 20))
    eventually(lambda: shows("QUOTA", "Delete keys"), 20, "the alarm")
    members[2].pause()
    eventually(lambda: shows(f"{members[2].url}: no answer"), 20, "a frozen member")
    members[1].kill()
    eventually(lambda: shows("no quorum without these voters", f"`quorate recover {members[0].data}` on {members[0].name}"), 60, "a lost quorum")
    members[0].kill()
    expect(shows("no member answers"), "a cluster that is gone")
