"""`etcdctl lock` and `elect`, with processes that are killed, suspended and disconnected, and `etcdctl top` and `tree`."""

import contextlib
import http.server
import json
import os
import pty
import shlex
import signal
import subprocess
import sys
import threading
import time
import types

from support.checking import BOTH, check, eventually, expect, expect_equal
from support.cluster import is_running, request
from support.locking import Tool
from support.membership import join, remove

# In seconds.
TTL = 5


def lines(path):
    return path.read_text().splitlines() if path.exists() else []


def stop(process, code):
    process.send_signal(signal.SIGTERM)
    expect_equal(process.wait(timeout=10), code, "exit code after SIGTERM")


@check("lock-order", targets=BOTH)
def lock_order(ctx):
    members = ctx.static_cluster()
    tool, log = Tool(ctx, members), ctx.dir / "log"
    holder = tool.start("lock", "/locks/order")
    expect(holder.stdout.readline().startswith("/locks/order/"), "the key of the lock is printed")
    waiting = []
    for number in range(5):
        script = f"echo begin {number} >> {log}; sleep 0.2; echo end {number} >> {log}; exit {number}"
        waiting.append(tool.start("lock", "/locks/order", "--", "sh", "-c", script))
        queue = lambda: ctx.get(members[0], "/locks/order").node["nodes"]  # noqa: E731
        eventually(lambda: len(queue()) == number + 2, 10, "the process waits")  # noqa: B023
    expect_equal(lines(log), [], "the commands before the lock is free")
    stop(holder, 0)
    expect_equal([process.wait(timeout=20) for process in waiting], [0, 1, 2, 3, 4], "the exit codes of the commands")
    expected = [f"{word} {number}" for number in range(5) for word in ("begin", "end")]
    expect_equal(lines(log), expected, "the commands, which must run one after the other")
    expect_equal(ctx.get(members[0], "/locks/order").node.get("nodes"), None, "the keys in the directory of the lock")

    # A lock that is not free, a command that does not exist, and a key that is no directory.
    holder = tool.start("lock", "/locks/order")
    expect(holder.stdout.readline().startswith("/locks/order/"), "the key of the lock is printed")
    code, _, errors = tool.run("lock", "--wait", "300ms", "/locks/order", "--", "true")
    expect((code, errors) == (1, f"Error:  /locks/order is locked by {os.uname().nodename}:{holder.pid}\n"), f"--wait: {code} {errors}")
    stop(holder, 0)
    expect_equal(tool.run("lock", "--wait", "0", "/locks/order", "--", "/no/such/program")[0], 127, "exit code without a program")
    ctx.put(members[0], "/file", value="x")
    expect_equal(tool.run("lock", "/file", "--", "true")[0], 4, "exit code for a file")


@check("lock-lost", targets=BOTH)
def lock_lost(ctx):
    members = ctx.static_cluster()
    tool, log = Tool(ctx, members), ctx.dir / "log"
    # The shell has a child, which must end as well.
    script = f'sleep 1000 & echo "$ETCD_LOCK_REV $$ $!" >> {log}; wait'
    begin = lambda: tool.start("lock", "--ttl", TTL, "/locks/lost", "--", "sh", "-c", script)  # noqa: E731
    has_begun = lambda count: eventually(lambda: len(lines(log)) == count, TTL + 10, f"command {count} runs")  # noqa: E731

    def runs(number):
        """Whether the command or its child runs."""
        return any(is_running(pid) for pid in lines(log)[number].split()[1:])

    # The owner is killed: its command dies at once, and the next one runs after the TTL.
    first, second = begin(), None
    has_begun(1)
    second = begin()
    first.kill()
    first.wait()
    eventually(lambda: not runs(0), 1, "the command of a killed owner ends")
    has_begun(2)

    # The owner is suspended for longer than the TTL: its command is stopped, and the next one gets the lock, with a
    # higher token.
    third = begin()
    second.send_signal(signal.SIGSTOP)
    has_begun(3)
    second.send_signal(signal.SIGCONT)
    expect_equal(second.wait(timeout=5), 4, "exit code after the lock was lost")
    expect(not runs(1) and runs(2), "only the command of the new owner runs")

    # The owner cannot reach the cluster: its command ends before the key expires.
    for member in members:
        member.pause()
    paused = time.monotonic()
    eventually(lambda: not runs(2), TTL, "the command ends within the TTL")
    ctx.notes.append(f"without a cluster, the command ended after {time.monotonic() - paused:.1f} s of {TTL} s")
    for member in members:
        member.resume()
    expect_equal(third.wait(timeout=20), 4, "exit code without a cluster")

    # A signal is passed on, and the lock is free at once.
    fourth = begin()
    has_begun(4)
    fifth = begin()
    stop(fourth, 128 + signal.SIGTERM)
    eventually(lambda: len(lines(log)) == 5, TTL - 1, "the lock is free before its TTL ends")
    stop(fifth, 128 + signal.SIGTERM)
    tokens = [int(line.split()[0]) for line in lines(log)]
    expect(tokens == sorted(set(tokens)), f"the fencing tokens must increase: {tokens}")


@check("lock-until-all-processes-end", targets=BOTH)
def lock_until_all_end(ctx):
    members = ctx.static_cluster(1)
    tool = Tool(ctx, members)
    for own in (["lock", "/lock"], ["elect", "/leader", "n1"]):
        log, go = ctx.dir / f"{own[0]}.log", ctx.dir / f"{own[0]}.go"
        # SIGTERM ends the wrapper at once, but its worker needs longer.
        worker = f"trap '' TERM; echo begin >> {log}; until [ -e {go} ]; do sleep 0.1; done; echo end >> {log}"
        first = tool.start(*own, "--", "sh", "-c", f"sh -c {shlex.quote(worker)}; true")
        eventually(lambda log=log: lines(log), 10, "the worker runs")
        second = tool.start(*own, "--", "sh", "-c", f"echo next >> {log}")
        first.send_signal(signal.SIGTERM)
        time.sleep(1)
        go.touch()
        expect_equal((first.wait(timeout=20), second.wait(timeout=20)), (128 + signal.SIGTERM, 0), "the exit codes")
        expect_equal(lines(log), ["begin", "end", "next"], f"the order of the commands of {own[0]}")

        # The owner notices a deleted key long before its next refresh.
        owner = tool.start(*own, "--ttl", 600, "--", "sh", "-c", "echo $$; exec sleep 1000")
        pid = owner.stdout.readline().strip()
        ctx.http("DELETE", members[0].key(own[1], recursive="true"))
        expect_equal((owner.wait(timeout=20), is_running(pid)), (4, False), f"{own[0]} after its key was deleted")


@check("lock-with-a-lone-thread")
def lock_with_a_lone_thread(ctx):
    """A process whose first thread has ended looks like a zombie, but must end with the lock."""
    members = ctx.static_cluster(1)
    program = (
        "import ctypes, os, threading, time; print(os.getpid(), flush=True);"
        "threading.Thread(target=time.sleep, args=[60]).start(); ctypes.CDLL(None).pthread_exit(None)"
    )
    owner = Tool(ctx, members).start("lock", "/lock", "--", sys.executable, "-c", program)
    pid = owner.stdout.readline().strip()
    eventually(lambda: not is_running(pid), 20, "the first thread ends")
    ctx.http("DELETE", members[0].key("/lock", recursive="true"))
    expect_equal(owner.wait(timeout=20), 4, "the exit code")
    expect(not os.path.exists(f"/proc/{pid}/task") or os.listdir(f"/proc/{pid}/task") == [pid], "a thread still runs")


@check("elect-after-a-late-response")
def late_response(ctx):
    """The response to the creation of the key arrives when the key has expired."""
    (member,) = ctx.static_cluster(1)
    expired = []

    class Proxy(http.server.BaseHTTPRequestHandler):
        def forward(self):
            body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
            form = {"Content-Type": "application/x-www-form-urlencoded"}
            answer = request(self.command, member.url + self.path, headers=form, body=body)
            if self.command == "PUT" and not expired:
                expired.append(answer.node["createdIndex"])
                eventually(lambda: ctx.get(member, "/leader").status == 404, 20, "the key expires")
            with contextlib.suppress(OSError):
                self.send_response_only(answer.status)
                self.end_headers()
                self.wfile.write(answer.text.encode())

        do_GET = do_PUT = do_DELETE = forward

    proxy = http.server.ThreadingHTTPServer(("127.0.0.1", 0), Proxy)
    threading.Thread(target=proxy.serve_forever, daemon=True).start()
    ctx.cleanups.append(proxy.shutdown)
    tool = Tool(ctx, [types.SimpleNamespace(url=f"http://127.0.0.1:{proxy.server_port}")])
    patient = ["--no-sync", "--timeout", "30s", "--total-timeout", "30s"]
    code, token, errors = tool.run(*patient, "elect", "--ttl", 3, "/leader", "n1", "--", "printenv", "ETCD_LOCK_REV")
    expect(code == 0 and int(token) > expired[0], f"the command must run with a new key: {code} {token} {errors}")


@check("lock-on-a-terminal")
def lock_on_a_terminal(ctx):
    members = ctx.static_cluster(1)
    tool, log = Tool(ctx, members), ctx.dir / "log"
    # The input of the command is a pipe, so it asks for a password on the terminal.
    script = f'read password < /dev/tty; sleep 1000 & echo "$password $!" > {log}; wait'
    lock = shlex.join([*tool.argv, "lock", "/locks/terminal", "--", "sh", "-c", script])
    pid, terminal = pty.fork()
    if pid == 0:
        os.execve("/bin/sh", ["sh", "-c", f"echo dump | {lock}"], tool.env)
    ctx.cleanups.append(lambda: os.close(terminal))
    os.write(terminal, b"secret\n")
    password, child = eventually(lambda: lines(log), 10, "the command reads from the terminal")[0].split()
    expect_equal(password, "secret", "the password")
    ctx.http("DELETE", members[0].key("/locks/terminal", recursive="true"))
    eventually(lambda: not is_running(child), 10, "the child of the command ends when the lock is lost")
    expect_equal(os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]), 4, "exit code after the lock was lost")


@check("lock-while-all-members-are-replaced")
def members_replaced(ctx):
    members = ctx.static_cluster(1)
    tool = Tool(ctx, members)
    start = lambda *arguments: tool.start(arguments[0], "--ttl", TTL, *arguments[1:])  # noqa: E731
    lock, leader = start("lock", "/lock"), start("elect", "/leader", "n1")
    expect_equal((lock.stdout.readline()[:6], leader.stdout.readline()), ("/lock/", "n1\n"), "the output of the owners")
    candidate = start("elect", "/leader", "n2")
    members.append(join(ctx, members[0], "m2"))
    # The clients look for new members every 10 seconds.
    time.sleep(11)
    remove(ctx, members[1], members[0])
    members[0].stop()
    time.sleep(TTL + 1)
    expect_equal((lock.poll(), leader.poll()), (None, None), "exit codes of the owners, which must still run")
    stop(leader, 0)
    expect_equal(candidate.stdout.readline(), "n2\n", "the output of the next leader")
    stop(lock, 0)


@check("elect", targets=BOTH)
def elect(ctx):
    members = ctx.static_cluster()
    tool = Tool(ctx, members)
    campaign = lambda name: tool.start("-o", "extended", "elect", "--ttl", TTL, "/leader", name)  # noqa: E731
    value = lambda: tool.run("get", "/leader")[1].strip()  # noqa: E731

    def token(process):
        """Waits until this process is the leader."""
        fields = dict(process.stdout.readline().strip().split(": ") for _ in range(2))
        return int(fields["Created-Index"])

    first = campaign("n1")
    tokens = [token(first)]
    expect_equal(value(), "n1", "the leader")
    second, third = campaign("n2"), None
    time.sleep(TTL + 1)
    expect_equal(value(), "n1", "the leader after its first TTL")
    ended = time.monotonic()
    stop(first, 0)
    tokens.append(token(second))
    expect(time.monotonic() - ended < TTL / 2, "the next leader is elected at once")
    third = campaign("n3")
    time.sleep(0.5)
    second.kill()
    tokens.append(token(third))
    expect_equal(value(), "n3", "the leader after the second one was killed")
    expect(tokens == sorted(set(tokens)), f"the fencing tokens must increase: {tokens}")

    # Somebody deletes the key: the leader is told.
    tool.run("rm", "/leader")
    expect_equal(third.wait(timeout=2 * TTL), 4, "exit code after the leadership was lost")


@check("tree", targets=BOTH)
def tree(ctx):
    members = ctx.static_cluster(1)
    tool = Tool(ctx, members)
    for key, value in [("/a/b/c", "1"), ("/a/d", "line 1\nline 2\x1b[2J"), ("/z", "2")]:
        ctx.put(members[0], key, value=value)
    expected = "/\n├── a/\n│   ├── b/\n│   │   └── c = 1\n│   └── d = line 1\\nline 2\\u{1b}[2J\n└── z = 2\n\n2 directories, 3 keys\n"
    expect_equal(tool.run("tree", "--values"), (0, expected, ""), "the tree")


@check("top")
def top(ctx):
    members = ctx.static_cluster()
    tool = Tool(ctx, members)
    leader = ctx.leader(members)
    other = next(member for member in members if member is not leader)
    for number in range(300):
        ctx.get(other, f"/busy/{number % 3}" if number % 2 else "/busiest")
    # Without the others, a write waits.
    paused = [member for member in members if member is not other]
    for member in paused:
        member.pause()
    writer = subprocess.Popen(["curl", "-s", "-X", "PUT", "-d", "value=x", other.key("/waiting")], stdout=subprocess.DEVNULL)
    ctx.cleanups.append(writer.kill)
    request = lambda: ctx.http("GET", f"{other.url}/debug/requests").json  # noqa: E731
    running = eventually(lambda: request()["running"], 5, "the write is listed")
    expect_equal([(row["client"], row["request"]) for row in running], [("127.0.0.1", "PUT /waiting")], "the running requests")
    for member in paused:
        member.resume()
    writer.wait()
    code, output, errors = tool.run("top", "--once")
    expect_equal((code, errors), (0, ""), "top")
    clients, keys = output.split("CLIENT\n")[1].split("KEY\n")
    expect("127.0.0.1" in clients and keys.split()[1] == "/busiest", f"top: {output}")
    expect(json.dumps(request()).count("/busy/") == 3, "three keys are less busy")
