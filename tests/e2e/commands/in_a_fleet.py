"""The commands that concern several members, the page and the status, in the recommended fleet."""

import glob
import json
import pathlib
import re

from support.checking import FLEET, check, expect, expect_equal
from support.cluster import ROOT, can_write, use_users
from support.fleet import NEVER, secret_file, wait_for, wait_for_log, wait_for_reserve, wipe
from support.operating import PATIENCE, metric
from support.programs import v3_directory
from support.recommended import open_tunnel

AS_ROOT = {"ETCDCTL_USERNAME": ROOT, "ETCDCTL_USER": ROOT}
LOOK = pathlib.Path(__file__).resolve().parents[2] / "web/look.js"
COMPARE_SECRETS = "Compare the column SECRET"


def run(ctx, machine, command, code=0, env=AS_ROOT):
    """Runs a command on a machine, without an endpoint. Returns its output."""
    found, output = ctx.shell(machine.prefix, command, env)
    expect_equal(found, code, f"the exit code of {command!r} on {machine.name} ({output})")
    return output


def expect_names(output, pattern, machines):
    found = sorted(re.findall(pattern, output, re.MULTILINE))
    expect_equal(found, sorted(machine.name for machine in machines), f"the matches of {pattern!r} in {output!r}")


def look_at_page(ctx, machine, headline):
    """Opens the page through a tunnel, and edits a key that expires. Returns its rows by name, its problems, and its help."""
    expires = ctx.put(machine, "/page/key", "old", ttl=3600).node["ttl"]
    env = {"NODE_PATH": str(v3_directory().parent / "web-node/node_modules")}
    url = f"http://127.0.0.1:{open_tunnel(ctx, machine)}/"
    done = ctx.run("node", LOOK, url, headline, ROOT, "/page/key", env=env, timeout=2 * PATIENCE)
    expect_equal(done.returncode, 0, f"the exit code of the browser ({done.stderr})")
    shown = json.loads(done.stdout)
    expect_equal(shown["errors"], [], "the errors of the page")
    edited = ctx.get(machine, "/page/key").node
    expect(edited["value"] == "edited" and expires - 2 * PATIENCE < edited["ttl"] <= expires, f"the key is {edited}")
    return {row[0]: row[1:] for row in shown["rows"]}, shown["problems"], shown["help"]


def expect_own_answers(ctx, machine, answering, frozen=()):
    """Each command on a machine shows the answer of each member that runs, and fails for a frozen one."""
    ids = {entry["name"]: entry["id"] for entry in ctx.fleet.listed()}
    health = run(ctx, machine, "etcdctl cluster-health", code=5 if frozen else 0)
    expect_names(health, r"is healthy: got healthy result from (\w+) via", answering)
    expect_names(health, r"is unreachable: \[(\w+) via", frozen)

    code = 1 if frozen else 0
    health = run(ctx, machine, "quorate ctl endpoint health --cluster", code)
    expect_names(health, r"^(\w+) via \S+ is healthy", answering)
    expect_names(health, r"^(\w+) via \S+ is unhealthy", frozen)
    status = run(ctx, machine, "quorate ctl endpoint status --cluster", code)
    expected = {member.name: ids[member.name] for member in answering}
    expect_equal(dict(re.findall(r"^(\w+) via \S+, (\w+),", status, re.MULTILINE)), expected, f"the IDs in {status!r}")
    expect_names(run(ctx, machine, "quorate ctl endpoint hashkv --cluster", code), r"^(\w+) via \S+, \d+", answering)
    expect_names(run(ctx, machine, "quorate ctl defrag --cluster", code), r"^Finished defragmenting etcd member\[(\w+) via", answering)

    top = run(ctx, machine, "etcdctl top")
    expect_names(top, r"^ +[\d.]+ +\d+ +\d+ +\d+  (\w+)$", answering)
    expect_names(top, r"no answer  (\w+):", frozen)
    rows = json.loads(run(ctx, machine, "quorate status --json 2> /dev/null", code))["members"]
    expect_equal([row["name"] for row in rows if row["version"]], sorted(expected), "the members that answer the status")


@check("fleet-commands-and-page", timeout=400, modes=FLEET)
def commands_and_page(ctx):
    """Three voters, a standby and a forwarder, with users. Later, a voter freezes."""
    use_users()
    voters = ctx.static_cluster(extra=("-cluster-max-members", 4, "-cluster-vote-delay", NEVER, "-web-editing"))
    fleet = ctx.fleet
    members, forwarder = [*voters, fleet.join()], fleet.join()
    for machine in (voters[0], forwarder):
        expect_own_answers(ctx, machine, members)

    # A further member answers only those who may ask it.
    user = {"ETCDCTL_USERNAME": ctx.user, "ETCDCTL_USER": ctx.user}
    expect_names(run(ctx, voters[0], "etcdctl top", 1, user), r"no answer  (\w+):", members)
    expect_equal(run(ctx, voters[0], "quorate ctl defrag --cluster", 1, user).count("permission denied"), 4, "the refusals")

    for _ in range(200):
        ctx.put(voters[1], "/hammered", "v")
    top = run(ctx, voters[0], "etcdctl top")
    rates = {name: float(rate) for rate, name in re.findall(r"^ +([\d.]+) +\d+ +\d+ +\d+  (\w+)$", top, re.MULTILINE)}
    expect(all(rates["m2"] > 5 * rate for name, rate in rates.items() if name != "m2") and "/hammered" in top, f"top shows {top}")

    frozen = fleet.leader()
    successor, own = (voter for voter in voters if voter is not frozen)
    run(ctx, own, f"quorate ctl move-leader {fleet.ids(successor)[0]}")
    expect(fleet.leader() is successor, "move-leader has not moved the leader")
    fleet.pause(frozen)
    wait_for_reserve(fleet, 0, 1)
    answering = [member for member in members if member is not frozen]
    expect_own_answers(ctx, own, answering, [frozen])
    for command in ("etcdctl member list", "quorate ctl member list"):
        expect_equal(len(run(ctx, own, command).splitlines()), 4, f"the lines of {command}")
    for command in ("quorate ctl alarm list", "quorate ctl upgrade status", "quorate healing", "quorate services"):
        run(ctx, own, command)
    expect(ctx.shell(own.prefix, f"quorate ctl move-leader {fleet.ids(frozen)[0]}", AS_ROOT)[0] != 0, "a frozen voter takes the lead")
    theirs = run(ctx, own, f"ETCDCTL_API=2 {ctx.programs['real-etcdctl']} cluster-health", 5)
    expect(f"member {fleet.ids(frozen)[0]} is unreachable" in theirs, f"etcd's etcdctl prints {theirs}")
    theirs = run(ctx, own, f"{v3_directory()}/etcdctl --endpoints 127.0.0.1:4001 endpoint health --cluster", 1, {"ETCDCTL_USER": ROOT})
    expect_equal((theirs.count("is healthy"), theirs.count("127.0.0.1:1 is unhealthy")), (3, 1), f"the verdicts in {theirs}")
    # etcd's v2 client tries only one of the listed URLs for a delete.
    expect("127.0.0.1:1\"" not in ctx.http("GET", f"{own.url}/v2/members").text, "v2 lists a URL that refuses connections")

    rows, problems, help_text = look_at_page(ctx, own, "3 of 4 members healthy.")
    for member in answering:
        state, *_, running_for, version, address = rows[member.name]
        expect(state == "healthy" and "–" not in (running_for, version), f"the page shows {rows}")
        expect(member is own or address == member.host, f"the address of {member.name} is {address}")
    expect(rows[frozen.name][0].startswith("does not respond"), f"the page shows {rows}")
    expect(any(f"{frozen.name} has not responded" in problem for problem in problems), f"the page shows {problems}")
    expect("same settings" in help_text and "member remove" not in help_text, f"the help is {help_text}")


@check("fleet-imports-from-an-etcd", timeout=200, modes=FLEET)
def imports(ctx):
    """Before the cut-over, the command asks each member about its writes."""
    members = ctx.static_cluster()
    etcd = ctx.etcd("etcd", "--initial-cluster", "etcd=http://{peer}", host=ctx.fleet.hosts.bridge_address).start()
    ctx.wait_healthy([etcd])
    ctx.put(etcd, "/old", "1")
    run(ctx, members[0], f"quorate import --from {etcd.url} --to http://127.0.0.1:4001", env={})

    def cuts_over():
        ctx.put(members[1], "/new", "2")
        return ctx.shell(members[0].prefix, "quorate import --to http://127.0.0.1:4001 --cut-over --observe 5")[0] == 0

    wait_for(cuts_over, "the write to the etcd is old, and those through another member do not count")
    expect_equal([ctx.get(members[2], key).node["value"] for key in ("/old", "/new")], ["1", "2"], "the values")


def wait_for_status(ctx, machine, *texts):
    """Waits until `quorate status` on a machine has all texts. Returns its exit code and its output."""

    def shows_them():
        code, output = ctx.shell(machine.prefix, "quorate status")
        return all(text in output for text in texts) and (code, output)

    return wait_for(shows_them, f"the status on {machine.name} says {texts}")


@check("fleet-status-names-causes", timeout=300, modes=FLEET)
def causes(ctx):
    """A standby has a wrong clock, and then another secret. At the end, the leader is the only voter that runs."""
    voters = ctx.static_cluster(extra=("-cluster-vote-delay", NEVER))
    fleet, [library] = ctx.fleet, glob.glob("/usr/lib/*/faketime/libfaketime.so.1")
    standby = fleet.join(env={"LD_PRELOAD": library, "FAKETIME": "+2h", "FAKETIME_DONT_FAKE_MONOTONIC": "1"})
    expect_equal(wait_for_status(ctx, voters[0], "the clock of m4 is", "ahead of that of the leader")[0], 1, "the exit code")

    def restart_with(*lines):
        standby.kill()
        standby.argv[standby.argv.index("-cluster-secret-file") + 1], standby.env = secret_file(ctx, *lines), {}
        return standby.start()

    wait_for_status(ctx, restart_with(), "another cluster secret", COMPARE_SECRETS)
    expect("quorate recover" not in ctx.shell(standby.prefix, "quorate status")[1], "the status recommends a recovery")
    expect_equal(wait_for_status(ctx, voters[0], "runs, but is cut off", COMPARE_SECRETS)[0], 1, "the exit code")
    ctx.wait_healthy([restart_with(fleet.secret, "none")], PATIENCE)
    wait_for_status(ctx, voters[0], "The cluster is healthy", ",none")
    own, *others = (row["secret"] for row in json.loads(run(ctx, voters[0], "quorate status --json", env={}))["members"])
    expect_equal(others, [own, own, f"{own},none"], "the fingerprints")

    leader = fleet.leader()
    emptied, lost = (voter for voter in voters if voter is not leader)
    for voter in (emptied, lost):
        fleet.switch_off(voter, kills=True)
    for machine in (leader, standby):
        _, output = wait_for_status(ctx, machine, "there is no leader, so all writes fail", "quorate recover")
        expect(not re.search(r" leader +\d|replace it|lag falls", output), f"the status on {machine.name} is {output}")
        wait_for(lambda m=machine: metric(m.url, "etcd_server_has_leader") == 0, f"the metrics of {machine.name} show no leader")
    wait_for_log([fleet.switch_on(wipe(emptied))], "waiting")
    wait_for_status(ctx, leader, f"the machine of {emptied.name} runs without the data of that member, and waits to join")
    expect(not can_write(emptied, "/a"), "the emptied machine accepts a write")
