"""What the checks of undo, archives and limits share: the commands, users, and a look at the keys."""

import base64
import contextlib
import datetime
import http
import json
import os
import pty
import re
import select
import subprocess
import time

from support import programs
from support.checking import eventually, expect, expect_equal
from support.cluster import ROOT, connect, credentials, free_port, request
from support.gateway import b64

# In seconds. Only a failed check waits this long.
PATIENCE = 90


def endpoints(members):
    return ["--endpoints", ",".join(member.url for member in members)]


def quorate(ctx, *arguments, code=0, says=()):
    """Runs a command that must exit with `code` and print all texts of `says`. Returns stdout and stderr."""
    done = ctx.run(ctx.programs["quorate"], *arguments, env={"TMPDIR": str(ctx.dir)}, timeout=PATIENCE)
    output = done.stdout + done.stderr
    expect_equal(done.returncode, code, f"exit code of {' '.join(map(str, arguments))} ({output[-2000:]!r})")
    for text in [says] if isinstance(says, str) else says:
        expect(text in output, f"{arguments[0]} does not print {text!r}: {output[-2000:]!r}")
    return output


def shell_settings(ctx):
    """The environment in which a shell finds `quorate`."""
    return {"PATH": f"{os.path.dirname(ctx.programs['quorate'])}:{os.environ['PATH']}", "TMPDIR": str(ctx.dir)}


def answer_on_terminal(ctx, argv, answer, before_answer=lambda: None, env=None):
    """Runs a command on a terminal, and answers its question. Returns the exit code and the output."""
    terminal, other_end = pty.openpty()
    ctx.cleanups.append(lambda: os.close(terminal))
    env = shell_settings(ctx) | (env or {})
    process = subprocess.Popen(list(map(str, argv)), stdin=other_end, stdout=other_end, stderr=other_end, env=env, cwd=ctx.dir)
    ctx.cleanups.append(process.kill)
    os.close(other_end)
    output, has_answered = b"", False
    # Linux reports the end of the output as an error.
    with contextlib.suppress(OSError):
        while select.select([terminal], [], [], PATIENCE)[0]:
            output += os.read(terminal, 4096)
            if b"yes or no" in output and not has_answered:
                before_answer()
                has_answered = os.write(terminal, answer.encode())
    expect(has_answered, f"the command asks no question: {output!r}")
    return process.wait(PATIENCE), output.decode()


def timestamp(seconds):
    return datetime.datetime.fromtimestamp(seconds, datetime.UTC).isoformat(timespec="milliseconds")


def metric(url, name, user=None):
    """The value of a sample, whose name includes its labels, or None."""
    with contextlib.suppress(OSError):
        text = request("GET", f"{url}/metrics", headers=user and credentials(user)).text
        if found := re.search(rf"^{re.escape(name)} (\S+)$", text, re.MULTILINE):
            return float(found[1])
    return None


def put_op(key, value, **fields):
    return {"request_put": {"key": b64(key), "value": b64(value)} | fields}


def prefix_range(prefix):
    first, end = (prefix, prefix[:-1] + chr(ord(prefix[-1]) + 1)) if prefix else ("\0", "\0")
    return {"key": b64(first), "range_end": b64(end)}


def decoded(text):
    return base64.b64decode(text).decode()


class Client:
    """Sends requests of both APIs to a member. `user` is NAME:PASSWORD."""

    def __init__(self, member, user=None):
        self.member, self.v2_headers, self.v3_headers = member, {}, {}
        if user:
            name, password = user.split(":")
            self.v2_headers = credentials(user)
            self.v3_headers = {"Authorization": self.v3("auth/authenticate", name=name, password=password)["token"]}

    def try_v2(self, method, key, **form):
        if method in ("GET", "DELETE"):
            return request(method, self.member.key(key, **form), headers=self.v2_headers, timeout=PATIENCE)
        return request(method, self.member.key(key), form, headers=self.v2_headers, timeout=PATIENCE)

    def try_v3(self, path, **body):
        return request("POST", f"{self.member.url}/v3/{path}", body=json.dumps(body).encode(), headers=self.v3_headers, timeout=PATIENCE)

    def v2(self, method, key, **form):
        answer = self.try_v2(method, key, **form)
        expect(answer.status in (200, 201), f"{method} {key} on {self.member.name}: {answer.status} {answer.text}")
        return answer.node

    def v3(self, path, **body):
        answer = self.try_v3(path, **body)
        expect(answer.status == 200 and "error" not in answer.json, f"{path} on {self.member.name}: {answer.status} {answer.text}")
        return answer.json

    def set(self, key, value, **form):
        return self.v2("PUT", key, value=value, **form)

    def put(self, key, value, **fields):
        """Returns the revision."""
        return int(self.v3("kv/put", key=b64(key), value=b64(value), **fields)["header"]["revision"])

    def delete(self, prefix):
        self.v3("kv/deleterange", **prefix_range(prefix))

    def grant(self, ttl):
        return self.v3("lease/grant", TTL=ttl)["ID"]

    def revision(self):
        return int(self.v3("kv/range", key=b64("/"))["header"]["revision"])

    def count(self, prefix):
        return int(self.v3("kv/range", count_only=True, **prefix_range(prefix)).get("count", 0))

    def pairs(self, prefix, **fields):
        return {decoded(pair["key"]): pair for pair in self.v3("kv/range", **prefix_range(prefix), **fields).get("kvs", [])}

    def values(self, prefix, **fields):
        return {key: decoded(pair.get("value", "")) for key, pair in self.pairs(prefix, **fields).items()}

    def add_user(self, user, rights):
        """`rights` has READ, WRITE or READWRITE for each prefix. The role has the name of the user."""
        name, password = user.split(":")
        self.v3("auth/user/add", name=name, password=password)
        self.v3("auth/role/add", name=name)
        for prefix, kind in rights.items():
            self.v3("auth/role/grant", name=name, perm={"permType": kind} | prefix_range(prefix))
        self.v3("auth/user/grant", user=name, role=name)

    def enable_users(self):
        """Returns a client that is root."""
        self.add_user(ROOT, {})
        self.v3("auth/enable")
        return Client(self.member, ROOT)


def start_restored(ctx, source, *options):
    """Starts a cluster of one member from a backup, a snapshot or an archive."""
    member = ctx.member("restored", "--name", "restored", *ctx.urls())
    quorate(ctx, "restore", source, *options, *member.argv[1:])
    ctx.wait_healthy([member.start()], PATIENCE)
    return member


class Archiver:
    """A running `quorate archive`."""

    def __init__(self, ctx, members, *options, name="archive", env=None):
        self.ctx, self.dir, self.address = ctx, ctx.dir / name, f"127.0.0.1:{free_port()}"
        self.url = f"http://{self.address}"
        command = [ctx.programs["quorate"], "archive", self.dir, *endpoints(members), "--listen-metrics", self.address, *options]
        self.process = programs.start(ctx, name, *command, env=env)

    def metric(self, name):
        return metric(self.url, f"quorate_archive_{name}")

    def runs(self):
        """The first and the last point of each run, each as a time and a revision."""
        listed = self.ctx.run(self.ctx.programs["quorate"], "check", self.dir, timeout=PATIENCE).stdout
        point = r"(\S+) \(revision (\d+)\)"
        return [
            [(datetime.datetime.fromisoformat(at).timestamp(), int(revision)) for at, revision in (found[:2], found[2:])]
            for found in re.findall(f"from {point} to {point}", listed)
        ]

    def catch_up(self):
        """Waits until the archive has the present moment."""
        now = time.time()

        def has_it():
            expect(self.process.alive, f"the archiver has ended: {self.process.output()}")
            return any(last > now for _, (last, _) in self.runs())

        eventually(has_it, PATIENCE, "the archive has the present moment", interval=0.3)
        return self

    def make_gap(self, members):
        """Stops the archiver until members with small logs have dropped a put. Returns the revision of that put."""
        client = Client(members[0])
        self.catch_up().process.pause()
        # The response to a request that is under way must not get the put.
        time.sleep(0.2)
        lost = client.put("/key", "lost")
        position = client.try_v2("GET", "/key").headers
        query = f"/v2/archive?index={position['X-Raft-Index']}&term={position['X-Raft-Term']}"

        def lacks_it(member):
            with contextlib.closing(connect(member, PATIENCE)) as connection:
                connection.request("GET", query)
                return connection.getresponse().status == http.HTTPStatus.GONE

        def is_forgotten():
            for _ in range(20):
                client.put("/filler", "x" * 10_000)
            return all(map(lacks_it, members))

        eventually(is_forgotten, PATIENCE, "all members drop the entries")
        self.process.resume()
        self.catch_up()
        return lost


def shell(ctx, commands, env=None):
    done = ctx.run("bash", "-ec", f"cd {ctx.dir}\n{commands}", env=shell_settings(ctx) | (env or {}), timeout=PATIENCE)
    expect_equal(done.returncode, 0, f"exit code of {commands!r}: {done.stderr[-1000:]}")
    return done.stderr
