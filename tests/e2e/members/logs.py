"""The log of a member."""

import glob
import json
import os

from support.checking import check, eventually, expect, expect_equal
from support.cluster import request


@check("logs")
def logs(ctx):
    """What runs is in the first line, requests are logged on demand, and a crash does not look like lost data."""
    member = ctx.old_style("disc").start()
    ctx.wait_healthy([member])
    first = member.output().splitlines()[0]
    for part in ("version=", "commit=", "name=disc", f"data_dir={member.data}", str(member.client_port), str(member.peer_port)):
        expect(part in first, f"the first line does not contain {part}: {first}")
    level = f"{member.url}/config/local/log"
    for bad in ("verbose", "warning"):
        answer = ctx.run("curl", "--silent", "-X", "PUT", level, "-d", json.dumps({"Level": bad}))
        expect("it must be error, warn" in answer.stdout, f"the level {bad}: {answer.stdout}")
    ctx.run("curl", "--silent", "-X", "PUT", level, "-d", '{"Level":"info,access=debug"}')
    token = ctx.new_token(member, 1).rsplit("/", 1)[-1]
    ctx.put(member, "/seen", "a secret")
    ctx.http("GET", f"{member.url}/{token}")
    eventually(lambda: "path=/v2/keys/seen" in member.output(), 5, "the request is logged")
    lines = [line for line in member.output().splitlines() if "path=/v2/keys/seen" in line]
    expect("client=127.0.0.1" in lines[0] and "method=PUT" in lines[0] and "status=201" in lines[0], f"the line {lines[0]}")
    expect(token not in member.output() and "a secret" not in member.output(), "the log contains secrets")

    for _ in range(3):
        member.kill()
        member.start()
        ctx.wait_healthy([member])
        ctx.put(member, "/seen", "again")
        expect("orruption" not in member.output() and "WARN" not in member.output(), f"after a crash: {member.output()}")

    # As under systemd, which connects stderr to the journal.
    member.stop()
    status = os.stat(member.log)
    member.env = {"JOURNAL_STREAM": f"{status.st_dev}:{status.st_ino}"}
    member.start()
    ctx.wait_healthy([member])
    lines = member.output().splitlines()
    expect(all(line.startswith("<6>") for line in lines), f"lines for the journal: {lines}")
    member.stop()
    member.argv += ["-log-level", "nonsense"]
    ctx.expect_refusal(member.start(), "<3>quorate: invalid value")
    del member.argv[-2:]
    member.env = {}
    member.argv += ["-log-format", "json"]
    member.start()
    ctx.wait_healthy([member])
    documents = [json.loads(line) for line in member.output().splitlines()]
    expect_equal({document["level"] for document in documents}, {"info"}, "levels")
    expect("name" in documents[0] and "version" in documents[0], f"the first document: {documents[0]}")
    expect_equal(request("GET", level).status, 405, "the level can only be set")


@check("logs-wrong-clock")
def wrong_clock(ctx):
    """The members notice that the wall clock of one of them is a day ahead."""
    library = glob.glob("/usr/lib/*/faketime/libfaketime.so.1")
    expect(library, "libfaketime is not installed")
    members = ctx.static_cluster(start=False)
    members[0].env = {"LD_PRELOAD": library[0], "FAKETIME": "+1d", "FAKETIME_DONT_FAKE_MONOTONIC": "1"}
    for member in members:
        member.start()
    ctx.wait_healthy(members)

    def lines():
        logs = [line for member in members for line in member.output().splitlines()]
        return [line for line in logs if "the clock of this member differs" in line]

    eventually(lines, 10, "a warning about the clock")
    expect("seconds=864" in lines()[0] or "seconds=863" in lines()[0], f"the difference: {lines()[0]}")
    expect(len(lines()) <= 2, f"each member warns once: {lines()}")
