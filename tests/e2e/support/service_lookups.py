"""Runs `quorate dns` and `quorate follow`, which look services up."""

import re

from support.checking import eventually, expect
from support.cluster import free_port
from support.operating import PATIENCE, metric
from support.programs import start


class Server:
    def __init__(self, ctx, member):
        self.ctx, self.port, self.metrics = ctx, free_port(), f"127.0.0.1:{free_port()}"
        self.argv = [ctx.programs["quorate"], "dns", "--endpoints", member.url, "--listen", f"127.0.0.1:{self.port}"]
        self.process = start(ctx, "dns", *self.argv, "--listen-metrics", self.metrics)
        eventually(lambda: "answering for" in self.process.output(), PATIENCE, "the server listens")

    def dig(self, question):
        question = question.replace("DOMAIN", "quorate.internal")
        return self.ctx.run("dig", "@127.0.0.1", "-p", self.port, "+time=9", *question.split()).stdout

    def head(self, question):
        """The code, the flags, and the numbers of answers, authorities and additional records."""
        text = self.dig(question)
        found = re.search(r"status: (\w+).*?flags: ([\w ]*);.*?ANSWER: (\d+), AUTHORITY: (\d+), ADDITIONAL: (\d+)", text, re.DOTALL)
        expect(found and "malformed" not in text and "extra bytes" not in text, f"dig {question}: {text}")
        return found[1], found[2], *map(int, found.groups()[2:])

    def wait_for(self, question, *lines):
        eventually(lambda: sorted(self.dig(f"+short {question}").splitlines()) == sorted(lines), PATIENCE, f"{question} is {lines}")

    def metric(self, name):
        return metric(f"http://{self.metrics}", f"quorate_dns_{name}")


class Follower:
    """Its command saves each list, and then runs `script`."""

    def __init__(self, ctx, member, name, *flags, script=":", prefix="/services/web"):
        self.lists = ctx.dir / f"{name}.lists"
        self.lists.touch()
        command = f'list=$(cat); printf "%s\\0" "$list" >> {self.lists}; {script}'
        argv = [ctx.programs["quorate"], "follow", "--endpoints", member.url, prefix, *flags, "--", "sh", "-c", command]
        self.process = start(ctx, name, *argv, env=ctx.client_settings)

    def runs(self):
        return self.lists.read_text().split("\0")[:-1]

    def wait_for(self, *lines):
        eventually(lambda: self.runs()[-1:] == ["\n".join(lines)], PATIENCE, f"{self.process.name} gets {lines}")

    def wait_for_log(self, text):
        eventually(lambda: text in self.process.output(), PATIENCE, f"{self.process.name} logs {text!r}")
