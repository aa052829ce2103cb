"""`quorate ctl` behaves like the `etcdctl` of etcd 3.7, with members of Quorate and of etcd."""

import contextlib
import json
import os
import pathlib
import re
import shlex
import shutil
import signal
import subprocess

from support.checking import check, eventually, expect, expect_equal, expect_unless_busy, retry
from support.cluster import free_port, is_running
from support.locking import output_as_holder
from support.programs import start, v3_directory
from support.tls import Certificates

# Each line runs with both tools. `<<` is followed by stdin. `*` stands for each output format. A line that begins with `~` has
# its own wording of the error. `{lease}` and `{member}` are the latest ones that a command has created.
KEYS = r"""
put a 1
put b '<2> & "é"' -w *
put --prev-kv a 'two words' -w *
put c -- -1
put d << lines\nof stdin\n
put '' x
~put e
~put
put e 1 --lease zz
put e 1 --lease 1
put e --ignore-value
put a --ignore-value --ignore-lease
put \xff\x01 \xfe\x02
get a -w *
get '' --prefix -w *
--hex get '' --from-key -w *
get --prefix=false a c --keys-only
get a z --limit=2 --order descend --sort-by MODIFY -wjson
get '' --prefix --print-value-only --min-mod-rev 4 --max-create-rev 8 --consistency s
get '' --prefix --count-only --write-out fields
get '' --prefix --stream --limit 3 -w json
get a --rev 2
get a --rev 1000
get missing -w json
get a --count-only
get a --print-value-only -w json
get a --order up
get a -w yaml
get a --bogus
get a --max-recv-bytes 5
put a 1 --max-request-bytes 5
~get a b --prefix
~get a --limit x
~bogus
txn -w * << value("a") != "x"\nmod("a") > "1"\n\nput t "a \\"b\\"\\x21" --prev-kv\nget a c\ndel 't' --prev-kv\n\n\n
txn -i << version("a") < "1"\n\n\nget a\nput t 1\n\n
txn << \nput t 2\n
~txn << value(a) = "1"\n\n\n\n
txn << \nfrob a\n\n\n
del a --prev-kv -w fields
del b c --range --prev-kv
del c --prefix -w json
del missing -w protobuf
~watch a --rev 1 --prev-kv -w json -- false
~watch b --rev 3 -w fields -- false
~watch '' --prefix --rev 2 --prev-kv -- sh -c 'env | grep ^ETCD_WATCH | sort; test $ETCD_WATCH_EVENT_TYPE = \"PUT\"'
~watch
~watch a --
compact 3 --physical
compaction 3
compaction x
watch a --rev 1 -w json
lease list -w json
lease grant 500 -w fields
lease list -w fields
lease grant 500 -w json
lease grant 500
lease grant x
put leased 1 --lease {lease}
get leased -w fields --hex
lease timetolive {lease} --keys
lease timetolive {lease} --keys -w json
lease timetolive {lease} -w fields --hex
lease keep-alive --once {lease}
lease keep-alive --once {lease} -w json
lease revoke {lease}
lease revoke {lease}
lease timetolive {lease}
lease timetolive {lease} -w json
lease keep-alive --once {lease}
lease keep-alive {lease}
lease revoke xyz
lock l -- sh -c 'echo ${ETCD_LOCK_KEY%/*}; exit 3'
lock l --ttl 30 echo done
elect e
alarm list -w *
alarm disarm -w json
defrag
endpoint health
endpoint --cluster health -w json
endpoint health -w fields
move-leader xyz
"""

ADMINISTRATION = r"""
member list -w *
member list --hex -w json
member list --hex -w fields --consistency s
member add second --peer-urls=http://127.0.0.1:{port} --learner
member update {member} --peer-urls https://127.0.0.1:{port}
member remove {member}
member remove {member}
member remove xyz
member add second
auth status -w json
auth enable
role add r -w fields
role add r
role grant-permission r readwrite /a/ --prefix
role grant-permission r read b
role grant-permission r WRITE c d -w json
role grant-permission r read x --from-key
role grant-permission r all b
role get r -w *
role list -w *
role revoke-permission r c d
role revoke-permission r x --from-key
role revoke-permission r b
role revoke-permission r b
user add root:secret
user add :secret
user add u --interactive=false << first\n
user add a:b --new-user-password c -w fields
user add certified --no-password
user passwd u --interactive=false << second\n
user grant-role u r
user get u -w *
user get u --detail
user list -w *
auth enable
put /a/1 1
--user u:first put /a/1 1
--user u --password second put /a/1 1
--user u:second put /b 1
--user u:second endpoint health
--user u:second watch /b
--user root:secret role get root
--user root:secret user revoke-role u r
--user root:secret role delete r
--user root:secret user delete u
--user root:secret auth disable
--user root:secret auth status
"""

FORMATS = ("simple", "json", "fields", "table", "protobuf")
PATIENT = {"ETCDCTL_COMMAND_TIMEOUT": "30s", "ETCDCTL_DIAL_TIMEOUT": "30s"}


def ours(ctx):
    return [ctx.programs["quorate"], "ctl"]


def theirs():
    return [v3_directory() / "etcdctl"]


def variables(*members):
    return PATIENT | {"ETCDCTL_ENDPOINTS": ",".join(member.url for member in members)}


def run(ctx, tool, line, env):
    """Returns the exit code, stdout and the error."""
    line, _, stdin = line.lstrip("~").partition(" << ")
    words = shlex.split(line.replace("\\x", "\\\\x"))
    words = [word.encode().decode("unicode_escape").encode("latin-1") if "\\x" in word else word for word in words]
    env = {name: value for name, value in os.environ.items() if not name.startswith("ETCD")} | env
    stdin = stdin.encode().decode("unicode_escape").encode("latin-1")
    done = subprocess.run([*tool, *words], env=env, input=stdin, capture_output=True, timeout=60, cwd=ctx.dir)
    errors = [text for text in done.stderr.decode(errors="replace").splitlines() if text.startswith("Error:")]
    return done.returncode, done.stdout.decode(errors="backslashreplace"), "".join(errors)


def succeed(ctx, line, env, tool=None):
    code, output, error = run(ctx, tool or ours(ctx), line, env)
    expect_equal(code, 0, f"{line}: {error}")
    return output


def expand(script):
    for line in script.strip().splitlines():
        yield from [line.replace("-w *", f"-w {name}") for name in FORMATS] if "-w *" in line else [line]


def play(ctx, tool, member, script, port):
    """Runs a script on an empty member. Returns the results, without what differs between two runs."""
    shutil.rmtree(member.data, ignore_errors=True)
    ctx.wait_healthy([member.start()])
    env, latest, results = variables(member), {"port": str(port)}, []
    for line in expand(script):
        code, output, error = run(ctx, tool, re.sub(r"\{(\w+)}", lambda found: latest[found[1]], line), env)
        if created := re.match(r"(lease|Member) +(\w+) (granted|added)", output):
            latest[created[1].lower()] = created[2]
        if "lease" in line or "{member}" in line or "member add" in line:
            for name in {"lease", "member"} & set(latest):
                output = re.sub(f" *{latest[name]}", f" {name.upper()}", output)
            output = re.sub(r"\d{9,}", "NUMBER", output)
            output = re.sub(r"\b4\d\d\b", "500", output)
            # The members are sorted by their IDs.
            output = re.sub(r'(?<=CLUSTER=").*(?=")', lambda found: ",".join(sorted(found[0].split(","))), output)
        output = re.sub(r"[\d.]+(ms|µs|s)\b(?!\))", "TIME", output)
        results.append((line, code, output, "" if line.startswith("~") else error))
    member.kill()
    return results


def compare(ctx, member, script):
    port = free_port()
    expected, actual = (play(ctx, tool, member, script, port) for tool in (theirs(), ours(ctx)))
    expect(sum(code == 0 for _, code, _, _ in expected) > len(expected) / 2, f"most commands fail: {expected}")
    differences = [f"etcdctl: {one}\nours:    {other}" for one, other in zip(expected, actual, strict=True) if one != other]
    expect(not differences, "the tools differ:\n" + "\n".join(differences))


def real_etcd(ctx):
    flags = ["--name", "m1", *ctx.urls(), "--initial-cluster", "m1=http://{peer}", "--unsafe-no-fsync", "--bcrypt-cost=4"]
    return ctx.member("m1", *flags, program=v3_directory() / "etcd")


@check("ctl-keys", timeout=300)
def keys(ctx):
    compare(ctx, ctx.static_cluster(size=1, start=False)[0], KEYS)


@check("ctl-administration", timeout=300)
def administration(ctx):
    compare(ctx, ctx.static_cluster(size=1, start=False)[0], ADMINISTRATION)


@check("ctl-with-etcd", timeout=300)
def with_etcd(ctx):
    member = real_etcd(ctx)
    compare(ctx, member, KEYS)
    ctx.wait_healthy([member.start()])
    expect_same_reports(ctx, [member])
    succeed(ctx, "snapshot save s.db", variables(member))
    expect_equal(ctx.run(v3_directory() / "etcdutl", "snapshot", "status", ctx.dir / "s.db").returncode, 0, "etcdutl")


def expect_same_reports(ctx, members):
    def attempt(line):
        found = [run(ctx, tool, line, variables(*members)) for tool in (theirs(), ours(ctx))]
        expect_unless_busy(found[0] == found[1], f"{line}: {found}")

    for line in expand("endpoint status -w *\nendpoint hashkv --cluster -w *"):
        retry(lambda _, line=line: attempt(line), times=10)


@check("ctl-cluster")
def cluster(ctx):
    """Commands that run for long survive the member to which they are connected."""
    members = ctx.static_cluster()
    env = variables(*members)
    expect_same_reports(ctx, members)
    statuses = [entry["Status"] for entry in json.loads(succeed(ctx, "endpoint status -w json", env))]
    target = next(status["header"]["member_id"] for status in statuses if status["header"]["member_id"] != status["leader"])
    moved = succeed(ctx, f"move-leader {target:x}", env)
    expect_equal(moved, f"Leadership transferred from {statuses[0]['leader']:x} to {target:x}\n", "move-leader")

    first = members[0]
    for other in members[1:]:
        other.pause()
    watcher = start(ctx, "watcher", *ours(ctx), "watch", "k", "--rev=1", "--debug", env=env)
    eventually(lambda: f"{first.url}: /etcdserverpb.Watch" in watcher.output(), 20, "the watcher uses the first member")
    for other in members[1:]:
        other.resume()
    ctx.wait_healthy(members)
    lease = succeed(ctx, "lease grant 20", env).split()[1]
    keeper = start(ctx, "keeper", *ours(ctx), "lease", "keep-alive", lease, env=env)
    succeed(ctx, "put k 1", env)
    eventually(lambda: "k\n1\n" in watcher.output(), 20, "the first change")
    first.kill()
    ctx.leader(members[1:])
    succeed(ctx, "put k 2", env)
    eventually(lambda: "k\n2\n" in watcher.output(), 20, "the second change")
    expect_equal(watcher.output().count("PUT\n"), 2, "the number of changes")
    eventually(lambda: keeper.output().count("keepalived with TTL(20)") > 1, 20, "a second renewal")

    code, output, error = run(ctx, ours(ctx), "endpoint health --command-timeout 1s", variables(first))
    expect_equal((code, output, error), (1, "", "Error: unhealthy cluster"), "the health of a dead member")
    late = run(ctx, ours(ctx), "get k --command-timeout 200ms", variables(first))
    expect_equal(late, (1, "", "Error: context deadline exceeded"), "a read from a dead member")


@check("ctl-mirror", timeout=180)
def mirror(ctx):
    """The destination gets the keys and then their changes, also after the source has restarted."""
    source, destination = (ctx.member(name, *ctx.urls()).start() for name in ("source", "destination"))
    for member in (source, destination):
        ctx.wait_healthy([member])
    env = variables(source)

    def copied():
        return succeed(ctx, "get --prefix ''", variables(destination)).split()

    # More keys than one page has.
    for first in range(0, 1100, 100):
        succeed(ctx, "txn << \\n" + "".join(f"put old/{n} v\\n" for n in range(first, first + 100)) + "\\n\\n", env)
    succeed(ctx, "put other v", env)
    start(ctx, "mirror", *ours(ctx), "make-mirror", "--prefix=old/", "--dest-prefix=new/", destination.url, env=env)
    eventually(lambda: len(copied()) == 2 * 1100, 120, "the first copy")
    expect_equal(set(copied()), {"v", *(f"new/{n}" for n in range(1100))}, "the copied keys")
    source.stop()
    ctx.wait_healthy([source.start()])
    # More changes than one transaction may have.
    succeed(ctx, "del --prefix old/", env)
    succeed(ctx, "put old/a 1", env)
    eventually(lambda: copied() == ["new/a", "1"], 30, "the changes")
    succeed(ctx, "compaction 5", env)
    late = run(ctx, ours(ctx), f"make-mirror --rev 2 {destination.url}", env)
    expect_equal(late, (1, "", "Error: etcdserver: mvcc: required revision has been compacted"), "a mirror with a gap")


@check("ctl-locks")
def locks(ctx):
    """Both tools exclude each other, and a program does not outlive its lock."""
    [member] = ctx.static_cluster(size=1)
    env = variables(member)
    observer = start(ctx, "observer", *ours(ctx), "elect", "-l", "election", env=env)
    for name, arguments in (("lock", []), ("elect", ["value"])):
        queue = "election" if arguments else "lock"
        owner = None
        for number, tool in enumerate((ours(ctx), theirs(), ours(ctx))):
            waiter = start(ctx, f"{name}{number}", *tool, name, queue, *arguments, env=env)
            if owner:
                eventually(lambda q=queue: succeed(ctx, f"get {q}/ --prefix", env).count(f"{q}/") == 2, 20, "two keys")
                expect_equal(output_as_holder(waiter), "", "the output of a waiter")
                owner.stop()
                expect_equal(owner.wait_for_exit(20), 0, "the exit code after SIGTERM")
            eventually(lambda w=waiter, q=queue: output_as_holder(w).startswith(f"{q}/"), 20, f"{name} {number} is the owner")
            if arguments:
                eventually(lambda w=waiter: observer.output().endswith(output_as_holder(w)), 20, "the observer knows the leader")
            owner = waiter

    holder = start(ctx, "holder", *ours(ctx), "lock", "l", "--ttl=6", "--", "sh", "-c", "echo $$ $ETCD_LOCK_KEY; exec sleep 60", env=env)
    pid, key = eventually(lambda: holder.output().split(), 20, "the program runs")
    succeed(ctx, f"lease revoke {key.removeprefix('l/')}", env)
    expect_equal(holder.wait_for_exit(20), 1, "the exit code after the lock was lost")
    expect(not is_running(int(pid)), "the program runs without its lock")

    env = os.environ | env
    pipes = dict.fromkeys(("stdin", "stdout", "stderr"), subprocess.PIPE)
    with subprocess.Popen([*ours(ctx), "watch", "-i"], env=env, text=True, **pipes) as watcher:
        succeed(ctx, "put 'a b' 1", env)
        for line, answers in (('watch "a b" --rev 1', ["PUT\n", "a b\n", "1\n"]), ("progress", ["progress notify"])):
            print(line, file=watcher.stdin, flush=True)
            for answer in answers:
                expect(watcher.stdout.readline().startswith(answer), f"no {answer!r} after {line}")
    expect_equal(watcher.returncode, 3, "the exit code at the end of stdin")


@check("ctl-snapshot")
def snapshot(ctx):
    [member] = ctx.static_cluster(size=1)
    env, directory = variables(member), ctx.dir / "snapshots"
    directory.mkdir()
    path = directory / "s.db"
    succeed(ctx, "put a " + "x" * 100_000, env)
    done = ctx.run(*ours(ctx), "snapshot", "save", path, env=env)
    expect(done.returncode == 0 and done.stdout.startswith(f"Snapshot saved at {path}\n") and "lacks" not in done.stderr, done)
    succeed(ctx, "role add reader", env)
    expect("lacks 0 users and 1 roles" in ctx.run(*ours(ctx), "snapshot", "save", path, env=env).stderr, "no warning about the role")
    expect_equal(ctx.run(v3_directory() / "etcdutl", "snapshot", "status", path).returncode, 0, "etcdutl")
    expect_equal(path.stat().st_mode & 0o777, 0o600, "the mode of the file")
    saved = path.read_bytes()
    status = succeed(ctx, f"--cacert unused snapshot status {path} -w json --hex", env, [ctx.programs["etcdctl"]])
    expect_equal(status, ctx.run(ctx.programs["quorate"], "utl", "snapshot", "status", path, "-w", "json").stdout, "the status")
    succeed(ctx, f"snapshot restore --endpoints={member.url} {path} --data-dir restored", env)
    expect(any((ctx.dir / "restored").iterdir()), "the restored directory is empty")

    def expect_failure(code, what):
        expect_equal(code, 5, f"the exit code {what}")
        expect(list(directory.iterdir()) == [path] and path.read_bytes() == saved, f"the files have changed {what}")

    full = ["sh", "-c", 'trap "" XFSZ; ulimit -f 20; exec "$@"', "sh", *ours(ctx)]
    expect_failure(run(ctx, full, f"snapshot save {path}", env)[0], "without space")
    expect_failure(run(ctx, ours(ctx), f"snapshot save {directory}", env)[0], "for a directory")
    expect_failure(run(ctx, ours(ctx), f"snapshot save {path}", variables(member, member))[0], "for two endpoints")
    member.pause()
    expect_failure(run(ctx, ours(ctx), f"snapshot save {path} --command-timeout=300ms", env)[0], "after a timeout")
    waiting = start(ctx, "waiting", *ours(ctx), "snapshot", "save", path, env=env)
    descriptors = pathlib.Path(f"/proc/{waiting.process.pid}/fd")

    def has_temporary_file():
        with contextlib.suppress(OSError):
            return any(link.readlink().parent == directory for link in descriptors.iterdir())
        return False

    def handles_sigint():
        return int(re.search(r"SigCgt:\s(\w+)", descriptors.with_name("status").read_text())[1], 16) >> (signal.SIGINT - 1) & 1

    eventually(lambda: has_temporary_file() and handles_sigint(), 20, "the temporary file")
    waiting.process.send_signal(signal.SIGINT)
    expect_failure(waiting.wait_for_exit(20), "after a signal")


@check("ctl-tls")
def tls(ctx):
    files = Certificates(ctx.programs["quorate"], ctx.dir / "certificates")
    urls = [argument.replace("http:", "https:") for argument in ctx.urls()]
    member = ctx.member("m1", "--name", "m1", *urls, env=files.member_settings("m1")).start()
    env, identity = {"ETCDCTL_ENDPOINTS": member.address}, f"--cert {files.cert} --key {files.key}"
    patient = env | PATIENT
    eventually(lambda: run(ctx, ours(ctx), f"--cacert {files.ca} {identity} put a 1", patient)[0] == 0, 30, "a write")
    expect_equal(succeed(ctx, f"get a {identity} --insecure-skip-tls-verify", patient), "a\n1\n", "without the authority")
    for flags in (identity, f"--cacert {files.ca}", "", "--cacert missing", "--cert="):
        found = [run(ctx, tool, f"get a --command-timeout={wait} {flags}", env) for tool, wait in ((theirs(), "500ms"), (ours(ctx), "5s"))]
        expect(found[0][:2] == found[1][:2] and found[1][0] != 0, f"with {flags!r}: {found}")
        # Where etcd's tool only reports its deadline, ours names the cause.
        cause = {identity: "unknown authority", f"--cacert {files.ca}": "tls: "}.get(flags)
        expect(cause in found[1][2] if cause else found[0] == found[1], f"the error with {flags!r}: {found}")
    # The v2 tool passes on its own variables.
    env = PATIENT | files.client_settings | {"ETCDCTL_PEERS": f"https://{member.address}"}
    expect_equal(succeed(ctx, "get --prefix a", env, [ctx.programs["etcdctl"]]), "a\n1\n", "through the v2 tool")


@check("ctl-through-the-v2-tool")
def through_v2(ctx):
    [member] = ctx.static_cluster(size=1)
    for line, expected in (
        ("put /dir/a 1", "OK\n"),
        ("get /dir/a", "1\n"),
        ("get --prefix /dir/", "/dir/a\n1\n"),
        ("get /dir/ --prefix", "/dir/a\n1\n"),
        ("get /dir/a --prefix", "/dir/a\n1\n"),
        ("set /dir/a -- --prefix", "--prefix\n"),
        ("auth status", "Authentication Status: false\n"),
        ("endpoint health", f"{member.url} is healthy"),
        ("--dial-timeout=9s lock l echo locked", "locked\n"),
    ):
        output = succeed(ctx, line, variables(member), [ctx.programs["etcdctl"]])
        expect(output.startswith(expected), f"{line}: {output!r}")
