"""Recoveries for clients that keep revisions and indexes in 32 bits."""

import shlex
import shutil

from support.advice import run
from support.checking import check, expect, expect_equal
from support.edition import launchers
from support.manual import blocks, expect_printed, restore_command
from support.operating import PATIENCE, Client, quorate, shell_settings
from support.takeover import etcd_cluster, start_etcd

STEP = 10_000_000


def numbers(member):
    """The revision and the v2 index."""
    client = Client(member)
    return client.revision(), client.try_v2("GET", "/").index


def expect_small_step(ctx, member, before, way):
    ctx.wait_healthy([member], PATIENCE)
    after = numbers(member)
    expect(all(old + STEP <= new < 2**31 for old, new in zip(before, after, strict=True)), f"{way}: {after} after {before}")
    expect_equal(Client(member).values("/a"), {"/a": "kept"}, f"the keys after {way}")


def shell(ctx, commands, member):
    """Runs commands of the manual that address a cluster at 10.0.0.1."""
    commands = commands.replace("http://10.0.0.1:4001,http://10.0.0.2:4001", member.url)
    env = shell_settings(ctx) | {"ETCDCTL_ENDPOINTS": member.url}
    return run(ctx, "bash", "-ec", f"cd {ctx.dir}\n{commands}", env=env)


@check("small-revisions-in-the-edition", timeout=180)
def edition(ctx):
    """Each way to recover, beginning with the directory of an etcd."""
    programs = launchers(ctx)
    member, lost = start_etcd(ctx, etcd_cluster(ctx, 2))
    before = (Client(member).put("/a", "kept"), 0)
    lost.kill()
    member.kill()
    member.argv[0] = programs / "etcd"
    member.argv.append("--force-new-cluster")
    expect_small_step(ctx, member.start(), before, "the swap of one member")
    expect("clients may have seen higher numbers" in member.output(), "the member does not name the risk")

    before = numbers(member)
    run(ctx, ctx.programs["etcdctl"], "backup", "--data-dir", member.data, "--backup-dir", ctx.dir / "backup")
    run(ctx, programs / "etcdctl", "--endpoints", member.url, "snapshot", "save", ctx.dir / "db")
    member.kill()
    # The member cannot tell a forgotten flag from a directory that was put back, so it names the way out.
    ctx.wait_healthy([member.start()])
    note = member.data / "member/notes/forced"
    expect(f"revisions will repeat: stop this member, delete {note}" in member.output(), "the member does not warn")
    member.kill()
    note.unlink()
    expect_small_step(ctx, member.start(), before, "--force-new-cluster")
    member.kill()

    shutil.rmtree(member.data)
    shutil.copytree(ctx.dir / "backup", member.data)
    member.argv.remove("--force-new-cluster")
    ctx.expect_refusal(member.start(), "quorate restore .* -small-revisions`", one_line=False)
    member.argv.append("--force-new-cluster")
    expect_small_step(ctx, member.start(), before, "the directory of a v2 backup")
    member.kill()

    restored = ctx.member("restored", *ctx.urls(), program=programs / "etcd")
    done = run(ctx, programs / "etcdutl", "snapshot", "restore", ctx.dir / "db", "--data-dir", restored.data)
    expect("clients may have seen higher numbers" in done.stderr, f"etcdutl does not name the risk: {done.stderr}")
    expect_small_step(ctx, restored.start(), before, "etcdutl")


@check("small-revisions-after-a-jump", timeout=180)
def after_a_jump(ctx):
    """Three members are restored with the commands of the manual."""
    (member,) = ctx.static_cluster(1)
    client = Client(member)
    client.put("/a", "kept")
    client.put("/changed", "before")
    expect_printed("Back up", shell(ctx, blocks("Back up")[0], member).stdout.replace("(m1)", "(n1)"))
    done = shell(ctx, restore_command(), member)
    expect_printed("Restore", done.stdout)
    expect("32 bits will fail" in done.stderr, f"the restore does not name the cost of its jump: {done.stderr}")
    before = numbers(member)
    small = ctx.member("small", *ctx.urls())
    quorate(ctx, "restore", ctx.dir / "keys.gz", "-small-revisions", *small.argv[1:], says="clients may have seen higher numbers")
    expect_small_step(ctx, small.start(), before, "a restore with the flag")
    small.kill()

    member.stop()
    member.argv.append("--force-new-cluster")
    ctx.wait_healthy([member.start()])
    expect(min(numbers(member)) > 2**32 and "32 bits will fail" in member.output(), "the member does not name its jump")
    lease = client.grant(600)
    for key in ("lock/2", "/changed", "lock/1"):
        client.put(key, "after", lease=lease)
    client.set("/v2/key", "after", ttl=600)
    jumped = client.pairs("")

    save, restore = blocks("Go back to small revisions")[0].splitlines()
    shell(ctx, save, member)
    member.kill()
    members = etcd_cluster(ctx, 3)
    for new in members:
        new.argv[0] = ctx.programs["quorate"]
        done = shell(ctx, restore.replace("FLAGS", shlex.join(map(str, new.argv[1:]))), member)
        expect_printed("Go back to small revisions", done.stderr)
    ctx.wait_healthy([new.start() for new in members], PATIENCE)

    def ranked(pairs):
        """Replaces each revision by its place in the order of all."""
        names = ("create_revision", "mod_revision")
        order = sorted({int(pair[name]) for pair in pairs.values() for name in names})
        return {key: pair | {name: order.index(int(pair[name])) for name in names} for key, pair in pairs.items()}

    for new in members:
        expect_small_step(ctx, new, before, "the way back")
        lowered = Client(new).pairs("")
        expect_equal(ranked(lowered), ranked(jumped), "the keys and the order of their revisions")
        expect_equal(lowered["/a"], jumped["/a"], "a key from before the jump")
    client = Client(members[0])
    node = client.v2("GET", "/v2/key")
    expect(node["modifiedIndex"] < 2**31 and node["ttl"] > 0, f"the v2 key: {node}")
    client.set("/v2/key", "swapped", prevIndex=node["modifiedIndex"])
    client.v3("lease/revoke", ID=lease)
    expect_equal(client.values(""), {"/a": "kept", "/v2/key": "swapped"}, "the keys without the lease")
    quorate(ctx, "restore", ctx.dir / "jumped.gz", "--lower-revisions", "--above-revision=5", code=2, says="exclude each other")
