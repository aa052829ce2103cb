"""Where self-healing is on, how an operator sees and changes its settings, and the procedures of deploy/healing.md."""

import json
import re
import time

from support.checking import check, expect, expect_equal
from support.cluster import request
from support.edition import launchers
from support.fleet import VOTE_DELAY, Fleet, names, new_token, plain_service, secret_file, wait_for, wait_for_reserve, wipe
from support.manual import MANUAL, blocks, is_shown, steps
from support.operating import PATIENCE, endpoints, quorate, shell_settings


def expect_as_documented(ctx, member, block):
    """The command in the first line prints the other lines, except for `...`."""
    command, *shown = block.removeprefix("$ ").splitlines()
    shown = [line for line in shown if line != "..."]

    def prints_them():
        done = ctx.run("sh", "-c", command, env=shell_settings(ctx) | {"ETCDCTL_ENDPOINTS": member.url})
        return done.returncode == 0 and done.stdout.splitlines()[-len(shown) :] == shown

    wait_for(prints_them, f"`{command}` prints {shown}")


@check("documented-five-voters", timeout=300)
def five_voters(ctx):
    fleet = Fleet(ctx)
    machines = fleet.start(3) + fleet.start(2)
    for command, shown in steps(*blocks("Grow to five voters")):
        done = ctx.run("sh", "-c", command, env=shell_settings(ctx) | {"ETCDCTL_ENDPOINTS": machines[0].url}, timeout=PATIENCE)
        expect(done.returncode == 0 and is_shown(done.stdout, shown), f"{command} prints {done.stdout!r} {done.stderr!r}")
    expect_equal(names(fleet.voters()), names(machines), "the voters")


@check("documented-end-of-the-discovery-service", timeout=300)
def without_the_service(ctx):
    """The machines change from the token to a list. Then a new machine joins, and gets the vote of a dead one."""
    fleet = Fleet(ctx, flags=("-cluster-secret-file", secret_file(ctx)))
    machines = fleet.start(3)
    fleet.write("/key")
    fleet.service.kill()
    members = ",".join(f"{entry['name']}={entry['peerURLs'][0]}" for entry in fleet.listed())
    flags = re.search(r"replace `-discovery` with `(.*?)`", MANUAL)[1].replace("LIST", members).split()

    def use_the_list(machine):
        at = machine.argv.index("-discovery")
        machine.argv[at : at + 2] = flags
        ctx.wait_healthy([machine.start()], PATIENCE)

    for machine in machines:
        machine.stop(PATIENCE)
        use_the_list(machine)
    use_the_list(fleet.create())
    machines[0].kill()
    fleet.wait_for_voters()
    fleet.expect_keys(["/key"])


@check("healing-settings", timeout=300)
def settings(ctx):
    """The commands of the manual, the routes of etcd 0.4, and wrong values."""
    fleet = Fleet(ctx, vote_delay=None)
    machines = fleet.start(4)
    [standby] = fleet.standbys()
    for block in blocks("See how safe the cluster is") + blocks("Change the settings"):
        expect_as_documented(ctx, standby, block)

    def admin_config(method, body=None):
        return request(method, f"{standby.url}/v2/admin/config", body=body and json.dumps(body).encode(), timeout=PATIENCE)

    expect_equal(admin_config("GET").json, {"activeSize": 3, "removeDelay": 600, "syncInterval": 5}, "/v2/admin/config")
    changed = admin_config("PUT", {"activeSize": 4, "syncInterval": 7.5})
    expect_equal(changed.json, {"activeSize": 4, "removeDelay": 600, "syncInterval": 7.5}, "/v2/admin/config after a change")
    fleet.wait_for_voters(4)
    expect_equal(admin_config("PUT", {"activeSize": "many"}).status, 400, "the status for a size that is no number")
    for query in ("", "activeSize=0", "maxMembers=65", "voteDelay=-1", "removeDelay=NaN", "newcomers=all", "size=3"):
        expect_equal(ctx.http("PUT", f"{standby.url}/v2/healing?{query}").status, 400, f"the status for {query!r}")
    for arguments in (["maybe"], ["--size", "0"], ["--vote-delay", "soon"]):
        quorate(ctx, "healing", *arguments, *endpoints(machines), code=2)

    changes = ["off", "--size=3", "--max-members=9", "--vote-delay=2s", "--sync-interval=1min", "--newcomers=closed"]
    quorate(ctx, "healing", *changes, *endpoints(machines), says="has no effect")
    expected = {"enabled": False, "activeSize": 3, "maxMembers": 9, "voteDelay": 2, "removeDelay": 600, "syncInterval": 60}
    expected["newcomers"] = "closed"
    # The settings are stored, and the flags of a later start do not count.
    for machine in machines:
        machine.kill()
        machine.argv += ["-self-healing", "-cluster-active-size=1"]
    for machine in machines:
        machine.start()
    ctx.wait_healthy(machines, PATIENCE)
    time.sleep(VOTE_DELAY)
    expect_equal(json.loads(quorate(ctx, "healing", "--json", *endpoints(machines))), expected, "the settings after a restart")
    expect_equal(names(fleet.voters()), names(machines), "the voters while self-healing is off")

    for machine in machines[:2]:
        machine.kill()

    def names_the_voters():
        lines = ctx.run(ctx.programs["quorate"], "status", *endpoints(machines[2:])).stdout.splitlines()
        return any("no quorum without" in line and "n1 (" in line and "n2 (" in line for line in lines)

    wait_for(names_the_voters, "`quorate status` names the missing voters")


@check("healing-settings-during-the-bootstrap", timeout=300)
def early_settings(ctx):
    """A script changes one setting as soon as it can. The other settings must keep the initial members' values."""
    for _ in range(3):
        fleet = Fleet(ctx, size=1)
        machine = fleet.create().start()
        deadline = time.monotonic() + PATIENCE
        while not accepts_limit(machine):
            expect(time.monotonic() < deadline, "the member accepts no settings")
        expect_equal([fleet.settings()[name] for name in ("enabled", "maxMembers")], [True, 7], "the settings")
        machine.kill()


def accepts_limit(machine):
    try:
        return request("PUT", f"{machine.url}/v2/healing?maxMembers=7").status == 200
    except OSError:
        return False


@check("healing-turned-on", timeout=300)
def turned_on(ctx):
    """Self-healing is off in the edition and in a static cluster. The latter gets it, and a token, as the manual says."""
    _, url = plain_service(ctx)
    for flags, program in (((), launchers(ctx) / "etcd"), (("-self-healing=false",), None)):
        alone = Fleet(ctx, 1, flags, discovery=("-discovery", new_token(ctx, url, 1))).join(program=program)
        quorate(ctx, "healing", *endpoints([alone]), says="self-healing:  off")
        alone.kill()

    members = ctx.static_cluster()
    quorate(ctx, "healing", *endpoints(members), says=["self-healing:  off", "size:          3"])
    quorate(ctx, "healing", "on", "--vote-delay", f"{VOTE_DELAY}s", *endpoints(members), says="self-healing:  on")
    token = new_token(ctx, url, 3)
    fleet = Fleet(ctx, discovery=("-discovery", token))
    fleet.token, fleet.machines = token, list(members)
    fleet.write("/key")
    for member in members:
        member.stop(PATIENCE)
        at = member.argv.index("--initial-cluster")
        member.argv[at : at + 2] = ["--discovery", token]
        ctx.wait_healthy([member.start()], PATIENCE)
    fleet.wait_for_token(members)
    newcomer = fleet.join()
    wait_for_reserve(fleet, 1, 1)
    members[0].kill()
    expect(newcomer in fleet.wait_for_voters(), "the newcomer has no vote")
    fleet.expect_keys(["/key"])


@check("healing-after-a-lost-quorum", timeout=300)
def after_a_lost_quorum(ctx):
    """An operator recovers the last member. The other machines then join with empty disks, and get their votes."""
    fleet = Fleet(ctx)
    survivor, *lost = machines = fleet.start(3)
    fleet.write("/key")
    fleet.expect_keys(["/key"])
    fleet.wait_for_token(machines)
    for machine in lost:
        wipe(machine)
    survivor.stop(PATIENCE)
    survivor.argv.append("-force-new-cluster")
    ctx.wait_healthy([survivor.start()], PATIENCE)
    survivor.stop(PATIENCE)
    survivor.argv.pop()
    ctx.wait_healthy([machine.start() for machine in machines], PATIENCE)
    fleet.wait_for_voters()
    fleet.expect_keys(["/key"])
