"""Revisions across a restore and a forced new cluster, and the limit of their history."""

from support.checking import check, eventually, expect, expect_equal
from support.gateway import b64
from support.revisions import call, pairs, succeed

MARGIN = 1_000_000_000


def expect_continued(member, revision, found):
    """The keys and their lease are unchanged, and no revision is used again."""
    expect_equal(pairs(member)[1], found, "the keys")
    expect(revision + MARGIN < pairs(member)[0] < 2**53, f"the revision after {revision} is {pairs(member)[0]}")
    refused = call(member, "kv/range", key="AA==", revision=revision + 1)
    expect("compacted" in refused.text, f"a revision that may be lost: {refused.text}")
    succeed(member, "lease/revoke", ID=7)
    expect_equal(list(pairs(member)[1]), ["/v2"], "the keys without the lease")


@check("revisions-after-disasters")
def disasters(ctx):
    """A restore and -force-new-cluster keep flat keys and leases, and skip revisions."""
    members = ctx.static_cluster()
    first = members[0]
    succeed(first, "lease/grant", ID=7, TTL=1000)
    ctx.put(first, "/v2", "v")
    for key in ("/a/b", "/a", "flat", "flat"):
        succeed(first, "kv/put", key=b64(key), value=b64(key), lease=7)
    revision, found = pairs(first)
    backup = ctx.dir / "backup"
    saved = ctx.run("curl", "-sSf", "-o", backup, f"{first.url}/v2/backup")
    expect_equal(saved.returncode, 0, f"backup: {saved.stderr}")
    for member in members:
        member.kill()

    first.argv.append("--force-new-cluster")
    ctx.wait_healthy([first.start()])
    expect_continued(first, revision, found)

    restored = ctx.member("restored", "--name", "restored", *ctx.urls())
    done = ctx.run(restored.argv[0], "restore", backup, *restored.argv[1:])
    expect_equal(done.returncode, 0, f"restore: {done.stderr}")
    ctx.wait_healthy([restored.start()])
    expect_continued(restored, revision, found)


@check("revisions-beyond-the-limit")
def short_history(ctx):
    """A member drops old revisions, fails a whole transaction that needs one, and warns after a compaction."""
    (member,) = ctx.static_cluster(1, extra=["--v3-history-bytes", "2000"])
    for _ in range(20):
        succeed(member, "kv/put", key=b64("k"))

    def put_and_read(revision):
        read = {"request_range": {"key": b64("k"), "revision": revision}}
        return call(member, "kv/txn", success=[{"request_put": {"key": b64("k")}}, read])

    expect("compacted" in put_and_read(5).text, "revision 5 is dropped")
    answer = put_and_read(20).json
    expect_equal(answer["header"]["revision"], "22", "only the second transaction has written")
    expect_equal(answer["responses"][1]["response_range"]["kvs"][0]["version"], "19", "the old version")
    succeed(member, "kv/compaction", revision=5)
    eventually(lambda: "increase -v3-history-bytes" in member.output(), 20, "a warning")
