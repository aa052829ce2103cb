"""Seeded sequences of accidents and remedies, with a watcher, a lock and an archiver. `SEQUENCE_SEED` chooses other ones."""

import os
import random
import shutil
import time

from support import programs
from support.checking import check, eventually, expect, expect_equal
from support.gateway import b64
from support.operating import PATIENCE, Archiver, Client, decoded, endpoints, quorate


class Day:
    def __init__(self, ctx, seed):
        self.ctx = ctx
        self.choose = random.Random(seed)
        self.founders = self.members = ctx.static_cluster()
        self.client = Client(self.members[0])
        self.model = {}
        # The arguments of `quorate restore`, and the keys that they must lead to.
        self.saved = []
        self.highest = (0, 0)
        self.names = (f"file{number}" for number in range(1000))
        self.archiver = Archiver(ctx, self.founders, name=next(self.names)).catch_up()
        self.watch()
        self.begin_history()

    def watch(self):
        command = [*programs.etcdctl_command(self.ctx, self.members[:1]), "watch", "--prefix", "/app/", "--rev", self.client.revision()]
        self.watcher = programs.start(self.ctx, next(self.names), *command)

    def begin_history(self):
        self.points = []
        self.pass_lock()
        self.write()

    def pass_lock(self):
        """The former owner releases it, and keeps its lease."""
        self.client.delete("/app/lock/")
        self.owner = decoded(self.client.v3("lock/lock", name=b64("/app/lock"), lease=self.client.grant(3600))["key"])

    def write(self):
        for _ in range(5):
            key = f"/app/keys/{self.choose.randrange(30)}"
            self.model[key] = value = str(self.choose.random())
            self.choose.choice([self.client.put, self.client.set])(key, value)
        revision = self.client.revision()
        self.points.append((revision, dict(self.model)))
        self.saved.append(([self.archiver.dir, "--until", revision], dict(self.model)))
        eventually(lambda: value in self.watcher.output(), PATIENCE, "the watcher gets the last write")

    def delete(self):
        prefix = f"/app/keys/{self.choose.choice(['', 1, 2])}"
        self.client.delete(prefix)
        self.model = {key: value for key, value in self.model.items() if not key.startswith(prefix)}

    def undo(self):
        self.pass_lock()
        revision, keys = self.choose.choice(self.points)
        source = self.choose.choice([[], ["--from", self.archiver.catch_up().dir]])
        quorate(self.ctx, "undo", "/app/", "--to", revision, "--yes", *source, *endpoints(self.members))
        self.model = dict(keys)

    def back_up(self):
        file = self.ctx.dir / next(self.names)
        quorate(self.ctx, "backup", "--out", file, *endpoints(self.members))
        self.saved.append(([file], dict(self.model)))

    def restart(self):
        for member in self.members:
            member.kill()
        self.ctx.wait_healthy([member.start() for member in self.members])

    def lose_all(self):
        self.archiver.catch_up()
        for member in self.members:
            member.kill()
            shutil.rmtree(member.data)

    def start_another_cluster(self, members):
        """The archiver must end, and keep the last state of the old one."""
        self.saved.append(([self.archiver.dir, "--until", "latest"], self.model))
        self.members = members
        self.ctx.wait_healthy([member.start() for member in self.members])
        expect_equal(self.archiver.process.wait_for_exit(PATIENCE), 1, "the exit code of the archiver")
        expect("another directory" in self.archiver.process.output(), "the archiver names no remedy")
        self.archiver = Archiver(self.ctx, members, name=next(self.names)).catch_up()

    def wipe(self):
        self.lose_all()
        self.watcher.kill()
        self.start_another_cluster(self.founders)
        latest = self.saved[-1]
        self.model = {}
        self.watch()
        self.begin_history()
        self.restore(latest)

    def restore(self, saved=None):
        source, keys = saved or self.choose.choice(self.saved)
        self.lose_all()
        for member in self.founders:
            quorate(self.ctx, "restore", *source, *member.argv[1:])
        self.start_another_cluster(self.founders)
        self.continue_with(keys)

    def restore_twice(self):
        saved = self.choose.choice(self.saved)
        self.restore(saved)
        self.verify()
        self.restore(saved)

    def recover_copy(self):
        member = self.members[0]
        # A member can answer before its own disk has the entry.
        time.sleep(1)
        copy = shutil.copytree(member.data, self.ctx.dir / next(self.names))
        keys = dict(self.model)
        self.write()
        shutil.copy(member.data / "member/log/synced", copy / "member/log")
        self.lose_all()
        copy.rename(member.data)
        self.ctx.expect_refusal(member.start(), "-force-new-cluster", one_line=False)
        member.argv.append("--force-new-cluster")
        # The archiver would wait for the members that are gone.
        self.archiver.process.kill()
        self.archiver = Archiver(self.ctx, [member], name=self.archiver.dir.name)
        self.start_another_cluster([member])
        member.argv.pop()
        self.continue_with(keys)

    def continue_with(self, keys):
        self.model = dict(keys)
        expect(all(new > old for new, old in zip(self.numbers(), self.highest, strict=True)), f"{self.numbers()} after {self.highest}")
        eventually(lambda: "compacted" in self.watcher.output(), PATIENCE, "the watcher learns that it must read again")
        self.watch()
        self.begin_history()

    def numbers(self):
        return self.client.revision(), int(self.client.try_v2("GET", "/").headers["X-Etcd-Index"])

    def verify(self):
        self.highest = self.numbers()
        expect(max(self.highest) < 2**53, "JavaScript cannot count so far")
        for client in map(Client, self.members):
            expect_equal(client.values("/app/keys/"), self.model, f"the keys of {client.member.name}")
            queue = client.pairs("/app/lock/")
            expect_equal(min(queue, key=lambda key, queue=queue: int(queue[key]["create_revision"])), self.owner, "the owner of the lock")


def run(ctx, offset):
    seed = int(os.environ.get("SEQUENCE_SEED", "0")) + offset
    day = Day(ctx, seed)
    steps = [day.write, day.delete, day.undo] * 3 + [day.back_up, day.restart, day.wipe, day.restore, day.restore_twice, day.recover_copy]
    for step in day.choose.sample(steps, len(steps)):
        ctx.history.append(f"seed {seed}: {step.__name__}")
        step()
        day.verify()


@check("sequence-of-accidents-1", timeout=400)
def first(ctx):
    run(ctx, 1)


@check("sequence-of-accidents-2", timeout=400)
def second(ctx):
    run(ctx, 2)
