"""Who gets a lock: the options for cron jobs, other keys with the lock's name, and holders of the previous release."""

import contextlib
import http.server
import itertools
import shlex
import signal
import threading
import time
import types

from support import gateway
from support.checking import check, eventually, expect, expect_equal
from support.cluster import request
from support.locking import COMMANDS, LOCKS, PATIENCE, Run, key_of, lock_line, locked
from support.manual import blocks
from support.pki import a_year_ago

SKIP = ("--wait=0", "--busy-exit-code=0")


def result(run):
    return run.exit_code(), run.words(), run.errors()


def try_once(ctx, member, command, name, *flags):
    return result(locked(ctx, member, command, name, *flags, script="echo ran"))


@check("lock-cron-line", modes=("plain", "tls", "users"))
def cron_line(ctx):
    """The manual's line runs its job once, whether the machines start together or in turn."""
    [member] = ctx.static_cluster(1)
    words = shlex.split(blocks("Run a cron job once")[0])
    flags = words[words.index("lock") + 2 : words.index("--")]
    for command in LOCKS:
        together = [locked(ctx, member, command, key_of(command), *flags, script="echo ran") for _ in range(4)]
        results = [*map(result, together), *(try_once(ctx, member, late, key_of(command), *flags) for late in LOCKS)]
        expect_equal(sorted(results), [(0, [], "")] * 5 + [(0, ["ran"], "")], command)

    member.kill()
    for line, code in (("v2 lock", 2), ("ctl --command-timeout=1s lock", 2 if ctx.user else 1)):
        argv = [ctx.programs["quorate"], *line.split(), "/a", *flags, "--", "echo", "ran"]
        run = Run(ctx, argv, env={"ETCDCTL_ENDPOINTS": member.url})
        expect((run.exit_code(), run.words()) == (code, []) and "Error" in run.errors(), f"without a cluster: {run}")


@check("lock-cron-line-with-a-stuck-job")
def stuck_job(ctx):
    """The machines are not silent if last year's run still has the lock."""
    [member] = ctx.static_cluster(1)
    flags = (*SKIP, "--at-least=10m")
    past = {name: a_year_ago()[name] for name in ("LD_PRELOAD", "FAKETIME")} | {"FAKETIME_DONT_FAKE_MONOTONIC": "1"}
    for first in LOCKS:
        stuck = locked(ctx, member, first, key_of(first), *flags, env=past)
        stuck.wait_for_words()
        for command in LOCKS:
            code, words, errors = try_once(ctx, member, command, key_of(first), *flags)
            expect((code, words) == (1, []) and f"still locked by {stuck.name}" in errors, f"{command}: {code} {errors}")


@check("lock-cron-line-with-two-spellings")
def two_spellings(ctx):
    """`--at-least` also binds the other API if the name is no path."""
    [member] = ctx.static_cluster(1)
    for number, commands in enumerate(itertools.permutations(LOCKS)):
        results = [try_once(ctx, member, command, f"job{number}", *SKIP, "--at-least=10m") for command in commands * 2]
        expect_equal(results, [(0, ["ran"], "")] + [(0, [], "")] * 3, commands)


@check("lock-busy", modes=("plain", "tls", "users"))
def busy(ctx):
    [member] = ctx.static_cluster(1)
    for first in COMMANDS:
        name = key_of(first)
        holder = locked(ctx, member, first, name, "--ttl=60")
        holder.wait_for_words()
        named, others = ("candidate", ["ctl lock"]) if first == "v2 elect" else (holder.name, LOCKS)
        for command in others:
            for flags, expected in ((["--wait=0"], 1), (["--wait=200ms", "--busy-exit-code=75"], 75)):
                code, words, errors = try_once(ctx, member, command, name, *flags)
                expect((code, words) == (expected, []) and f"{name} is locked by {named}" in errors, f"{command}: {code} {errors}")
        expect_equal(holder.finish(), 0, first)
    for command, flags in itertools.product(LOCKS, (["--busy-exit-code=0"], ["--wait=0", "--busy-exit-code=256"])):
        code, words, errors = try_once(ctx, member, command, "/free", *flags)
        expect(code and not words and "--busy-exit-code" in errors, f"{command} {flags}: {code} {errors}")


@check("lock-at-least")
def at_least(ctx):
    """The time also binds a waiter that was in the queue before the holder's turn."""
    [member] = ctx.static_cluster(1)
    seconds, rounds = 9, []
    for number, (first, second, end) in enumerate(itertools.product(LOCKS, LOCKS, ("exits", "dies", "outlasts"))):
        name, runs = f"/lock{number}", []
        for command, flags in ((first, []), (first, ["--ttl=6", f"--at-least={seconds}s"]), (second, [])):
            runs.append(locked(ctx, member, command, name, *flags, script="cut -d ' ' -f 1 /proc/uptime; read line"))
            eventually(lambda name=name, runs=runs: len(gateway.pairs(member, f"{name}/")) == len(runs), PATIENCE, runs[-1])
        earlier, holder, waiter = runs
        released = time.clock_gettime(time.CLOCK_BOOTTIME)
        earlier.finish()
        holder.wait_for_words()
        if end == "exits":
            expect_equal(holder.finish(), 0, holder)
        elif end == "dies":
            holder.signal_all(signal.SIGKILL)
        rounds.append((end, released, holder, waiter))

    time.sleep(seconds + 2)
    for end, released, holder, waiter in rounds:
        if end == "outlasts":
            expect_equal((waiter.words(), holder.finish()), ([], 0), f"the waiter's output and the exit code of {holder}")
        waited = float(*waiter.wait_for_words()) - released
        expect(waited > seconds - 0.1, f"{waiter} has started {waited:.1f} s after a holder that {end}: {holder}")


@check("lock-keeps-other-keys")
def other_keys(ctx):
    [member] = ctx.static_cluster(1)
    before = ctx.put(member, "/config/db", "41").node
    code, _, errors = try_once(ctx, member, "v2 lock", "/config/db")
    expect(code == 4 and "quorate ctl lock /config/db -- COMMAND" in errors, f"the refusal: {code} {errors}")
    expect_equal(try_once(ctx, member, "v2 lock", "/config"), (0, ["ran"], ""), "the lock on a directory with a value")
    code, _, errors = try_once(ctx, member, "ctl lock", "/config", *SKIP)
    expect(code == 1 and "/config/db" in errors, f"a value must not make all machines skip silently: {code} {errors}")
    holder = locked(ctx, member, "ctl lock", "/config/db", "--ttl=60")
    holder.wait_for_words()
    expect_equal(ctx.get(member, "/config/db").node, before, "the locked key")

    # The key of this holder has no place in the tree of v2.
    ctx.http("DELETE", member.key("/config/db"))
    code, _, errors = try_once(ctx, member, "v2 lock", "/config/db", "--wait=0")
    expect(code == 1 and holder.name in errors, f"a second holder: {code} {errors}")
    candidate = locked(ctx, member, "v2 elect", "/config/db")
    time.sleep(1)
    expect_equal((candidate.words(), holder.finish(), candidate.finish()), ([], 0, 0), "the election beside a holder")

    before = ctx.http("PUT", member.key("/made"), {"dir": "true"}).node
    for command in LOCKS:
        expect_equal(try_once(ctx, member, command, "/made")[0], 0, command)
        expect_equal(ctx.get(member, "/made").node, before, f"the user's directory after {command}")


@check("lock-cleanup-races-with-a-write")
def cleanup_race(ctx):
    """Another client replaces the empty directory with a value, just before a tool deletes that directory."""
    [member] = ctx.static_cluster(1)

    written = {}

    def replace(key):
        ctx.http("DELETE", member.key(key, dir="true"))
        written[key] = ctx.put(member, key, "41").node

    class Proxy(http.server.BaseHTTPRequestHandler):
        def forward(self):
            if self.command == "DELETE" and "dir=true" in self.path:
                replace(self.path.removeprefix("/v2/keys").partition("?")[0])
            body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            form = {"Content-Type": "application/x-www-form-urlencoded"}
            with contextlib.suppress(OSError):
                answer = request(self.command, member.url + self.path, headers=form, body=body)
                self.send_response_only(answer.status)
                self.end_headers()
                self.wfile.write(answer.text.encode())

        do_GET = do_PUT = do_POST = do_DELETE = forward

        def log_message(self, *_):
            pass

    proxy = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Proxy)
    threading.Thread(target=proxy.serve_forever, daemon=True).start()
    ctx.cleanups.append(proxy.shutdown)

    def through_proxy(command):
        line = lock_line(ctx, types.SimpleNamespace(url=f"http://127.0.0.1:{proxy.server_port}"), command, "/raced")
        line.insert(2, "--no-sync")
        return Run(ctx, [*line, "true"])

    expect_equal((result(through_proxy("v2 lock")), written), ((0, [], ""), {}), "the lock, and the values that it could have deleted")
    # A candidate needs the place of the directory, so it writes the value back.
    through_proxy("v2 elect")
    eventually(lambda: written and ctx.get(member, "/raced").json.get("node", {}).get("value") == "41", PATIENCE, "the value is back")


@check("lock-leftovers")
def leftovers(ctx):
    """Empty directories block nobody. Candidates that remove one together do not delete the winner's key."""
    [member] = ctx.static_cluster(1)
    for command in COMMANDS:
        expect_equal(try_once(ctx, member, "v2 lock", key_of(command, "/db/daily"))[0], 0, "the nested lock")
        script = f"mkdir {ctx.dir}/inside && sleep 0.1 && rmdir {ctx.dir}/inside"
        for run in [locked(ctx, member, command, key_of(command), script=script) for _ in range(4)]:
            expect_equal(run.exit_code(), 0, run)


@check("upgrade-with-lock-holders", slow=True, older=True)
def mixed_releases(ctx):
    [member] = ctx.static_cluster(1)
    pairs = [pair for pair in itertools.product(COMMANDS, COMMANDS) if pair != ("v2 elect", "v2 lock")]
    for number, ((first, second), (one, other)) in enumerate(itertools.product(pairs, itertools.permutations(("older", "quorate")))):
        holder = locked(ctx, member, first, f"/lock{number}", program=one)
        holder.wait_for_words()
        waiter = locked(ctx, member, second, f"/lock{number}", program=other)
        time.sleep(1)
        expect_equal((waiter.words(), holder.finish(), waiter.finish()), ([], 0, 0), f"{waiter} beside {holder}")
    for command in LOCKS:
        expect_equal(try_once(ctx, member, command, key_of(command), "--at-least=10m")[0], 0, command)
        waiters = [locked(ctx, member, old, key_of(command), program="older") for old in COMMANDS]
        time.sleep(1)
        expect_equal([(run.process.poll(), run.words()) for run in waiters], [(None, [])] * 3, f"the old commands after {command}")


@check("lock-in-the-background-of-a-script")
def in_the_background(ctx):
    """A script that starts a lock without a command with `&` can release it with SIGINT, although its shell ignores that signal."""
    [member] = ctx.static_cluster(1)
    for command in COMMANDS:
        holder = Run(ctx, ["env", "--ignore-signal=INT", *lock_line(ctx, member, command, key_of(command), "--ttl=600")[:-1]])
        holder.wait_for_words()
        holder.signal_main(signal.SIGINT)
        expect_equal(holder.exit_code(), 0, f"the exit code of {holder}")
        expect_equal(locked(ctx, member, command, key_of(command)).finish(), 0, "the exit code of the next holder")
