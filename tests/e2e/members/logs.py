"""The log of a member."""

import glob
import json
import os
import re
import time

from support.checking import check, eventually, expect, expect_equal
from support.cluster import request
from support.edition import READY, launchers, wait_for_line
from support.fleet import Fleet, wait_for_log
from support.operating import PATIENCE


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


@check("logs-ready")
def ready(ctx):
    """A start says once that it is ready. Only the edition adds the other phrases of etcd."""
    phrases = ["serving client traffic", "established TCP streaming connection"]
    for program, expected in ((None, []), (launchers(ctx) / "etcd", phrases)):
        member = ctx.static_cluster(size=2, program=program)[0]
        for words in (READY, "connected to peer", *expected):
            wait_for_line(member, words)
        expect_equal([words for words in phrases if words in member.output()], expected, "the phrases of etcd")
        expect_equal(len([line for line in member.output().splitlines() if re.search(r"\bready\b", line)]), 1, "lines that say ready")


@check("logs-stopping-peer")
def stopping_peer(ctx):
    """The orderly stop of another member is no warning. Its crash is one, and so is a wrong process at its address."""
    # With the default timeouts, a busy machine causes warnings of its own.
    fleet = Fleet(ctx, flags=("-election-timeout", 4000, "-heartbeat-interval", 400), vote_delay=None)
    fleet.found(3)

    def warnings_about(machine):
        """Stops a machine, and returns what the others then warn of. A busy machine has a slow disk."""
        others = [(other, len(other.output())) for other in fleet.running if other is not machine]
        fleet.switch_off(machine, kills=False)
        # The others try to connect at least once a second.
        time.sleep(2)
        ctx.wait_healthy([machine.start()], PATIENCE)
        lines = [line for other, known in others for line in other.output()[known:].splitlines()]
        expect(any("a peer has shut down" in line for line in lines), f"no notice of the stop: {lines}")
        return [line for line in lines if "WARN" in line and "disk" not in line]

    expect_equal(warnings_about(fleet.leader()), [], "the warnings after a stop of the leader")
    leader = fleet.leader()
    follower = next(machine for machine in fleet.running if machine is not leader)
    expect_equal(warnings_about(follower), [], "the warnings after a stop of a follower")
    fleet.join()
    expect_equal(warnings_about(fleet.leader()), [], "the warnings after a stop of the leader, with a standby")

    leader = fleet.leader()
    follower = next(machine for machine in fleet.voters() if machine is not leader)
    follower.stop()
    ctx.member("stranger", *ctx.urls(), ports=(follower.client_port, follower.peer_port)).start()
    eventually(lambda: re.search("WARN.*this is the address of member", leader.output()), PATIENCE, "a warning about the stranger")
    leader.kill()
    for text in ("lost the connection to a peer", "there is no leader any more"):
        wait_for_log(fleet.running, text)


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
