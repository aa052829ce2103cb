"""Accidents that Raft does not tolerate: wiped majorities, wiped founders, and restores that nobody notices."""

import http.server
import json
import re
import shutil
import threading

from support.checking import check, eventually, expect, expect_equal
from support.cluster import can_write, free_port, scheme
from support.membership import etcdctl, expect_ends_as_removed, id_of, remove
from support.suspension import WAIT, alarms, expect_suspended, wait_for_alarm, wipe, write_to_all


def expect_split(ctx, member):
    done = etcdctl(ctx, member, "cluster-health")
    expect(done.returncode != 0 and "cluster is split" in done.stdout, f"cluster-health: {done.stdout}")


def restart_once_with(ctx, member, flag):
    member.kill()
    member.argv.append(flag)
    ctx.wait_healthy([member.start()])
    member.argv.pop()


def recover_from(ctx, survivor):
    restart_once_with(ctx, survivor, "--force-new-cluster")
    expect_equal(ctx.get(survivor, "/kept").node["value"], "yes", "/kept after the recovery")


def recover_as_advised(ctx, survivor):
    """Follows the log of a member that runs."""
    command = [ctx.programs["quorate"], "recover", survivor.data, "--yes"]
    eventually(lambda: ctx.run(*command, timeout=WAIT).returncode == 0, WAIT, f"{survivor.name} is recovered", 0.5)
    expect_equal(ctx.get(survivor, "/kept").node["value"], "yes", "/kept after the recovery")


def grow(ctx, running, name, ports=None):
    """Adds a member, also with TLS."""
    ports = ports or (free_port(), free_port())
    done = etcdctl(ctx, running, "member", "add", name, f"{scheme()}://127.0.0.1:{ports[1]}")
    settings = dict(re.findall(r'^(ETCD_\w+)="(.*)"$', done.stdout, re.MULTILINE))
    member = ctx.member(name, *ctx.urls(), ports=ports, env=settings).start()
    ctx.wait_healthy([member])
    return member


@check("accident-two-wiped")
def two_wiped(ctx):
    """Two wiped members refuse to start, and form no cluster while the survivor is stopped for the recovery."""
    survivor, *wiped = members = ctx.static_cluster()
    write_to_all(ctx, members)
    wipe(*wiped)
    for member in [member.start() for member in wiped]:
        ctx.expect_refusal(member, "another data directory", one_line=False)
    eventually(lambda: "`quorate recover`" in survivor.output(), WAIT, "the survivor names the recovery")
    survivor.kill()
    for member in wiped:
        wait_for_alarm("SUSPENDED", member.start())
    recover_from(ctx, survivor)
    expect(not any(member.healthy() for member in wiped), "a wiped member is healthy")


@check("accident-survivor-returns")
def survivor_returns(ctx):
    """The survivor suspends an empty cluster that has formed while it was away, and keeps its data."""
    survivor, *wiped = members = ctx.static_cluster()
    write_to_all(ctx, members)
    survivor.kill()
    wipe(*wiped)
    ctx.wait_healthy([member.start() for member in wiped])
    ctx.put(wiped[0], "/kept", "no")
    survivor.start()
    expect_suspended(ctx, *wiped)
    wait_for_alarm("SPLIT", survivor)
    expect_equal(alarms(survivor), ["SPLIT"], "the alarms of the survivor")
    expect("`quorate recover`" in survivor.output(), "the survivor does not name the recovery")
    recover_as_advised(ctx, survivor)
    expect_suspended(ctx, *wiped)


@check("accident-successor-survives")
def successor_survives(ctx):
    """The survivor is no founder, but has replaced one at the same address."""
    *wiped, old = ctx.static_cluster()
    done = etcdctl(ctx, wiped[0], "member", "remove", id_of(ctx, wiped[0], old))
    expect_equal(done.returncode, 0, done.stderr)
    old.kill()
    write_to_all(ctx, [*wiped, grow(ctx, wiped[0], "m3", (old.client_port, old.peer_port))])
    wipe(*wiped)
    for member in [member.start() for member in wiped]:
        ctx.expect_refusal(member, "another data directory", one_line=False)


@check("accident-wiped-founder", modes=("plain", "tls"))
def wiped_founder(ctx):
    """Both clusters raise an alarm. With certificates, the founder also stops serving until the operator decides."""
    [founder] = ctx.static_cluster(size=1)
    others = [grow(ctx, founder, name) for name in ("m2", "m3")]
    write_to_all(ctx, [founder, *others])
    wipe(founder)
    wait_for_alarm("SPLIT", founder.start())
    ctx.wait_healthy(others)
    expect_equal(ctx.get(others[0], "/kept").status, 200, "/kept in the old cluster")
    expect_split(ctx, others[0])
    if not ctx.certificates:
        wait_for_alarm("SPLIT", *others)
        expect_split(ctx, founder)
        expect(can_write(founder, "/new"), "a caller without a certificate has stopped the founder")
        return
    for member in (*others, founder):
        member.kill()
    wait_for_alarm("SUSPENDED", founder.start())
    expect(not founder.healthy(), "the founder is healthy")
    advice = eventually(lambda: re.search(r"-accept-state-at (\d+)", founder.output()), WAIT, "the advice in the log")
    restart_once_with(ctx, founder, f"--accept-state-at={advice[1]}")


@check("accident-split-before-the-bootstrap")
def split_before_the_bootstrap(ctx):
    """A wiped member can be suspended before it has a bootstrap. That moment is too short to aim at, so a mock takes its place."""
    members = ctx.static_cluster()
    members[2].kill()
    health = {"health": "false", "reason": "RAFT NO LEADER"}

    class Wiped(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response(503 if self.headers["X-Quorate-Bootstrap"] == "any" else 421)
            self.send_header("X-Quorate-Bootstrap", "none")
            self.end_headers()
            self.wfile.write(json.dumps(health).encode())

        def log_message(self, *_):
            pass

    server = http.server.HTTPServer((members[2].host, members[2].client_port), Wiped)
    ctx.cleanups += [server.server_close, server.shutdown]
    threading.Thread(target=server.serve_forever, daemon=True).start()
    ctx.wait_healthy(members[:2])
    printed = etcdctl(ctx, members[0], "cluster-health").stdout
    expect("cluster is degraded" in printed, f"cluster-health without an alarm: {printed}")
    health["reason"] = "ALARM SPLIT"
    expect_split(ctx, members[0])


@check("accident-endpoints-of-two-clusters")
def endpoints_of_two_clusters(ctx):
    """`cluster-health` compares its endpoints, also if no member has an alarm."""
    urls = [ctx.static_cluster(size=1)[0].url for _ in range(2)]
    done = ctx.run(ctx.programs["etcdctl"], "--endpoints", ",".join(urls), "cluster-health")
    expect(done.returncode != 0 and all(f"{url} has the leader" in done.stdout for url in urls), done.stdout)


@check("accident-removal-after-a-death")
def removal_after_a_death(ctx):
    """The dead member is frozen, so that its connections stay open, as after a power cut."""
    members = ctx.static_cluster()
    leader = ctx.leader(members)
    dead, live = (member for member in members if member is not leader)
    url = f"{leader.url}/v2/members/{id_of(ctx, leader, live)}"
    dead.pause()
    answer = ctx.http("DELETE", url)
    expect("not enough started members" in answer.text, f"the removal: {answer.status} {answer.text}")
    ctx.put(live, "/after", "v")


@check("accident-removed-member-returns")
def removed_member_returns(ctx):
    """A removed member starts again while nobody can tell it of its removal."""
    removed, *others = members = ctx.static_cluster()
    write_to_all(ctx, members)
    remove(ctx, others[0], removed)
    expect_ends_as_removed(removed)
    for member in others:
        member.kill()
    expect_suspended(ctx, removed.start())
    ctx.wait_healthy([member.start() for member in others])
    expect_ends_as_removed(removed)


@check("accident-unnoticed-restore")
def unnoticed_restore(ctx):
    """The only member with some acknowledged writes does not follow a leader without them, and can save them."""
    keeper, restored, lagging = ctx.static_cluster()
    lagging.stop()
    ctx.put(restored, "/before", "v")
    # Both histories then begin with an election, so they usually have the same terms.
    keeper.kill()
    restored.kill()
    copy = shutil.copytree(restored.data, ctx.dir / "copy")
    ctx.wait_healthy([keeper.start(), restored.start()])
    for _ in range(20):
        ctx.put(keeper, "/kept", "yes")
    keeper.kill()
    wipe(restored)
    shutil.move(copy, restored.data)
    ctx.wait_healthy([restored.start(), lagging.start()])
    ctx.put(lagging, "/kept", "no")
    wait_for_alarm("SPLIT", keeper.start(), restored, lagging)
    expect_split(ctx, lagging)
    expect_suspended(ctx, keeper)
    eventually(lambda: can_write(lagging, "/after"), WAIT, "the majority accepts a write")
    restored.kill()
    lagging.kill()
    keeper.kill()
    recover_as_advised(ctx, keeper.start())


@check("accident-lagging-survivor")
def lagging_survivor(ctx):
    """Indexes do not fall after -force-new-cluster, and a watch from a lost index gets an error."""
    survivor, *lost = members = ctx.static_cluster()
    write_to_all(ctx, members)
    survivor.stop()
    seen = max(ctx.put(lost[0], "/lock", number).index for number in range(20))
    wipe(*lost)
    recover_from(ctx, survivor)
    survivor.kill()
    ctx.wait_healthy([survivor.start()])
    expect(ctx.put(survivor, "/lock", "v").index > seen, "the index has fallen")
    watch = ctx.http("GET", survivor.key("/lock", wait="true", waitIndex=seen + 1))
    expect_equal(watch.json.get("errorCode"), 401, "the error of the watch")
