"""The alert rules and the dashboard in deploy/monitoring, with a real Prometheus."""

import functools
import itertools
import json
import pathlib
import re
import time
import types
import urllib.parse

from support import gateway
from support.checking import check, eventually, expect, expect_equal
from support.cluster import can_write, connect
from support.disks import FaultyDisk
from support.fleet import Fleet, wait_for, wipe
from support.keep_alives import Leases
from support.operating import PATIENCE, Archiver, endpoints, metric, quorate, shell_settings
from support.prometheus import DEPLOY, RULES, Prometheus, scaled_rules
from support.service_lookups import Server
from support.steady_load import repeating
from support.threads import frozen_core

# Replaces the ranges of the rules, which are minutes or hours.
RANGE = "20s"
# In seconds: what a minute of the rules lasts where they keep their delays.
MINUTE = 4


def rules():
    """The alert rules, without delays, and with short ranges and a short lag."""
    text = RULES.read_text()
    text = re.sub(r"\n +for: \w+", "", text)
    text = re.sub(r"(quorate_archive_lag_seconds\S+ >) 60", r"\1 10", text)
    return re.sub(r"\[\d+[mh]\]", f"[{RANGE}]", text)


def dashboard_expressions():
    panels = json.loads((DEPLOY / "monitoring/dashboard.json").read_text())["panels"]
    return [target["expr"].replace("$__rate_interval", RANGE) for panel in panels for target in panel["targets"]]


def standalone(ctx, name, *arguments):
    """Creates a cluster with a single member."""
    return ctx.member(name, "-name", name, *ctx.urls(), *arguments)


def with_short_certificate(ctx):
    """A member whose certificate expires tomorrow."""
    key, cert = ctx.dir / "tls.key", ctx.dir / "tls.crt"
    made = ctx.run(
        "openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-days", "1",
        "-subj", "/CN=quorate", "-addext", "subjectAltName=IP:127.0.0.1", "-keyout", key, "-out", cert,
    )  # fmt: skip
    expect_equal(made.returncode, 0, f"openssl: {made.stderr}")
    key.chmod(0o600)
    member = ctx.member("tls", "-name", "tls", "-addr", "{client}", "-peer-addr", "{peer}", "-cert-file", cert, "-key-file", key)
    return member, cert


def with_lost_token(ctx):
    """A member that has lost its token to a second cluster."""
    fleet = Fleet(ctx, size=1)
    fleet.pause(first := fleet.join())
    ctx.wait_healthy([wipe(fleet.service).start()])
    ctx.put(fleet.service, f"/_etcd/registry/{fleet.token.rpartition('/')[2]}/_config/size", "1")
    fleet.join()
    fleet.resume(first)
    return first


def overload_until_alert(ctx, prometheus, others):
    """A member with a slow disk gets too many keep-alives."""
    member = standalone(ctx, "overloaded", "-election-timeout", 3000)
    disk = FaultyDisk(ctx, member)
    ctx.wait_healthy([member.start()])
    prometheus.set_targets([*others, member])
    deadline = time.monotonic() + 60
    for first in itertools.count(1, 500):
        leases = Leases(ctx, member, range(first, first + 500), ttl=15)
        leases.wait_for_a_third_of_the_ttl()
        disk.delay("sync", 1000)
        leases.renew(ctx, streams=40)
        leases.expect_renewed()
        disk.heal()
        if ("QuorateKeepAlivesWait", member.address) in prometheus.firing():
            break
        expect(time.monotonic() < deadline, "the alert QuorateKeepAlivesWait does not fire")
    member.kill()


class TlsMember:
    """The address of a member with TLS, for Prometheus."""

    def __init__(self, member):
        self.address, self.url = member.address, f"https://{member.address}"


def dns_target(ctx, member):
    """Starts `quorate dns`, and returns its address for Prometheus."""
    address = Server(ctx, member).metrics
    return types.SimpleNamespace(address=address, url=f"http://{address}")


@check("alerts", timeout=400)
def alerts(ctx):
    """Each alert fires when its fault is created, and none before. All metrics of the rules and the dashboard exist."""
    prometheus = Prometheus(ctx, rules())
    prometheus.expect_alert("QuorateNotMonitored")
    members = ctx.static_cluster(start=False, extra=["-strict-reads=false"])
    disk = FaultyDisk(ctx, members[2])
    for member in members:
        member.start()
    ctx.wait_healthy(members)
    prometheus.set_targets(members)
    for prefix, limit in (("/bytes/", ["--bytes", 1000]), ("/keys/", ["--keys", 2])):
        quorate(ctx, "limit", "--prefix", prefix, *limit, *endpoints(members))
        ctx.put(members[0], f"{prefix}first", "v")
    forgetful = standalone(ctx, "forgetful", "-snapshot-count", 20, "-log-bytes-min", 4096).start()
    archivers = [Archiver(ctx, members), Archiver(ctx, [forgetful], name="with-gap")]
    prometheus.set_targets([archiver.catch_up() for archiver in archivers], "quorate-archive")
    prometheus.set_targets([dns_target(ctx, members[0])], "quorate-dns")
    quorate(ctx, "backup", "--out", ctx.dir / "daily.gz", "--every", "1d", *endpoints(members))
    for number in range(50):
        ctx.put(members[number % 3], "/before", number, ttl=1)
    eventually(lambda: prometheus.ask("/query?query=" + urllib.parse.quote("count(up==1)==6"))["result"], 20, "all targets")
    time.sleep(5)
    # A delay of the machine leaves the ranges of the rules soon; a wrong rule keeps firing.
    deadline = time.monotonic() + 60
    while firing := prometheus.firing():
        expect(time.monotonic() < deadline, f"alerts of a healthy cluster: {firing}")
        time.sleep(1)

    for prefix, value in (("/bytes/", "v" * 930), ("/keys/", "v")):
        ctx.put(members[0], f"{prefix}second", value)
    archivers[1].make_gap([forgetful])
    prometheus.expect_alert("QuorateArchiveIncomplete", archivers[1])
    nearly_full = "/query?query=" + urllib.parse.quote('count(ALERTS{alertname="QuoratePrefixQuotaNearlyReached"}) == 2')
    eventually(lambda: prometheus.ask(nearly_full)["result"], 45, "both prefixes have an alert", interval=0.5)
    # The lag grows while the next faults are created.
    forgetful.kill()
    archivers[0].process.stop()

    full = standalone(ctx, "full", "-disk-reserve-bytes", 1 << 60).start()
    crowded = standalone(ctx, "crowded", "-quota-backend-bytes", 2000).start()
    tls, certificate = with_short_certificate(ctx)
    tls.start()
    ctx.wait_healthy([crowded])
    prometheus.set_targets([*members, full, crowded, TlsMember(tls)])
    ctx.put(crowded, "/large", "v" * 1500)
    prometheus.expect_alert("QuorateAlarm", full)
    prometheus.expect_alert("QuorateDiskNearlyFull", full)
    prometheus.expect_alert("QuorateQuotaNearlyReached", crowded)
    prometheus.expect_alert("QuorateCertificateExpires", tls)
    certificate.write_text("no certificate")
    prometheus.expect_alert("QuorateCertificateInvalid", tls)

    # The metrics exist in a complete cluster; some of them only on the leader or after a failure.
    expressions = [*dashboard_expressions(), *re.findall(r"expr: (?:>-\n)?((?:.+\n)(?: {10,}/.+\n)?)", rules())]
    expect(len(expressions) > 30, f"only {len(expressions)} expressions were found")
    ctx.http("GET", f"{crowded.url}/v2/members")
    writes = [ctx.http("PUT", crowded.key(f"/more/{number}"), {"value": "v" * 1500}) for number in range(2)]
    expect_equal(writes[-1].status, 507, "a write over the quota")
    eventually(lambda: not any(map(prometheus.unknown, expressions)), 10, "all metrics exist")
    for expression in dashboard_expressions():
        answer = prometheus.ask("/query?query=" + urllib.parse.quote(expression))
        expect(answer is not None and "result" in answer, f"Prometheus rejects {expression}")

    with frozen_core(crowded):
        prometheus.expect_alert("QuorateCoreStalled", crowded)

    overload_until_alert(ctx, prometheus, members)
    prometheus.set_targets(members)

    disk.delay("sync", 700)
    deadline = time.monotonic() + 45
    while ("QuorateSlowDisk", members[2].address) not in prometheus.firing():
        expect(time.monotonic() < deadline, "the alert QuorateSlowDisk does not fire")
        can_write(members[0], "/slow")
    disk.heal()

    follower = next(member for member in members if not member.leads())
    deadline = time.monotonic() + 45
    while not any(name == "QuorateSlowNetwork" for name, _ in prometheus.firing()):
        expect(time.monotonic() < deadline, "the alert QuorateSlowNetwork does not fire")
        follower.pause()
        # Members measure once a second, so shorter pauses could miss every measurement.
        time.sleep(1.5)
        follower.resume()
        time.sleep(0.1)

    leader = ctx.leader(members)
    follower = next(member for member in members if member is not leader)
    follower.pause()
    form = {"Content-Type": "application/x-www-form-urlencoded"}
    connection = connect(leader, 10)
    for number in range(1200):
        connection.request("PUT", "/v2/keys/lag", f"value={number}", form)
        connection.getresponse().read()
    connection.close()
    prometheus.expect_alert("QuorateMemberLags", leader)
    follower.resume()
    ctx.wait_healthy(members)

    outcast = with_lost_token(ctx)
    prometheus.set_targets([*members, outcast])
    prometheus.expect_alert("QuorateTokenLost", outcast)
    prometheus.set_targets(members)

    deadline = time.monotonic() + 60
    while not any(name == "QuorateFrequentElections" for name, _ in prometheus.firing()):
        expect(time.monotonic() < deadline, "the alert QuorateFrequentElections does not fire")
        leader = ctx.leader(members)
        leader.kill()
        leader.start()
        ctx.wait_healthy(members)

    members[0].kill()
    prometheus.set_targets(members)
    prometheus.expect_alert("QuorateMemberDown", members[0])
    prometheus.expect_alert("QuorateNoSpareMember")
    members[1].kill()
    last = members[2]
    prometheus.expect_alert("QuorateNoLeader", last)
    prometheus.expect_alert("QuorateUnhealthy", last)
    expect_equal(ctx.http("GET", last.key("/before2")).status, 404, "a read without a leader")
    expect_equal(ctx.http("PUT", last.key("/after"), {"value": "v"}, timeout=15).status, 500, "a write without a leader")
    prometheus.expect_alert("QuorateStaleReads", last)
    prometheus.expect_alert("QuorateRequestsFail", last)
    last.kill()
    prometheus.expect_alert("QuorateDown")
    for archiver in archivers:
        prometheus.expect_alert("QuorateArchiveBehind", archiver)
    tested = set(re.findall(r'"(Quorate\w+)"', pathlib.Path(__file__).read_text()))
    expect_equal(set(re.findall(r"alert: (\w+)", rules())) - tested, set(), "alerts without a test")


def run_backup_unit(ctx, member, directory, has_timer):
    """Runs the command of the unit, with a timer of some seconds. Returns the exit code."""
    link = ctx.dir / f"timer-{has_timer}"
    if has_timer and not link.is_symlink():
        link.symlink_to(DEPLOY / "systemd/quorate-backup.timer")
    [command] = re.findall(r"^ExecStart=/bin/sh -c '(.*)'$", (DEPLOY / "systemd/quorate-backup.service").read_text(), re.MULTILINE)
    command = re.sub(r"/etc/systemd/\S+\.timer", str(link), command).replace("$$", "$").replace("%%", "%")
    settings = {"STATE_DIRECTORY": str(directory), "KEEP": "3", "EVERY": "10s", "ETCDCTL_ENDPOINTS": member.url}
    return ctx.run("sh", "-c", command, env=shell_settings(ctx) | settings, timeout=PATIENCE).returncode


def without_service(ctx, *flags):
    """A member whose discovery service has gone."""
    fleet = Fleet(ctx, size=1)
    member = fleet.join()
    member.stop()
    fleet.service.kill()
    member.argv += [flag.format(peer=f"127.0.0.1:{member.peer_port}") for flag in flags]
    ctx.wait_healthy([member.start()])
    wait_for(lambda: "cannot register the present members" in member.output(), "the member misses the service")
    return member


@check("alerts-lasting-trouble", timeout=400, slow=True)
def lasting_trouble(ctx):
    """With their delays, the rules report failing v3 calls, stale DNS, missing backups and a lost discovery service.

    They ignore what only looks alike: mistakes of clients, a single backup, and a service that was retired."""
    fleet = Fleet(ctx, size=1)
    single, retired, members = fleet.join(), without_service(ctx, "-peers", "{peer}"), ctx.static_cluster()
    prometheus = Prometheus(ctx, scaled_rules(MINUTE), [single, retired, *members])
    (backups := ctx.dir / "backups").mkdir()
    expect_equal(run_backup_unit(ctx, single, backups, has_timer=False), 0, "the exit code of a backup without the timer")
    expect_equal(metric(single.url, "quorate_backup_due_timestamp_seconds"), None, "the time of the next backup")

    lock = {"name": gateway.b64("lock")}
    for lease in (1, 2):
        gateway.call(single, "lease/grant", {"ID": lease, "TTL": 600})
    gateway.call(single, "lock/lock", lock | {"lease": 1})
    unknown_lease = functools.partial(gateway.attempt, single, "lease/revoke", {"ID": 3})
    busy_lock = functools.partial(gateway.attempt, single, "lock/lock", lock | {"lease": 2}, timeout=0.3)
    with repeating(0.5, unknown_lease, busy_lock):
        deadline = time.monotonic() + 14 * MINUTE
        while time.monotonic() < deadline:
            expect_equal(run_backup_unit(ctx, single, backups, has_timer=True), 0, "the exit code of a scheduled backup")
            time.sleep(3)
    prometheus.expect_never_fired("working clusters")

    # Each pause of the leader is an election without a closed port.
    for _ in range(5):
        leader = ctx.leader(members)
        leader.pause()
        ctx.leader([member for member in members if member is not leader], PATIENCE)
        leader.resume()
        ctx.wait_healthy(members)
    prometheus.expect_alert("QuorateFrequentElections")

    prometheus.set_targets([dns := dns_target(ctx, members[0])], "quorate-dns")
    wait_for(lambda: prometheus.query("quorate_dns_stale == 0"), "the DNS server is current")
    for process in (*members[1:], fleet.service):
        process.kill()
    expect_equal(run_backup_unit(ctx, single, "/proc", has_timer=True), 1, "the exit code of a backup that cannot be written")
    single.stop()
    single.start()
    newcomer = fleet.create().start()
    with repeating(2, lambda: ctx.run(ctx.programs["quorate"], "ctl", *endpoints(members[:1]), "--command-timeout=1s", "put", "k", "v")):
        prometheus.expect_alert("QuorateRequestsFail", members[0], PATIENCE)
    prometheus.expect_alert("QuorateDnsStale", dns)
    prometheus.expect_alert("QuorateBackupOverdue")
    prometheus.expect_alert("QuorateDiscoveryFails")

    # Both remedies work: -peers for the new machine, and a new service for the alert.
    ctx.expect_refusal(newcomer, "no answer from .* set -peers to the peer address of a member", PATIENCE, one_line=False)
    newcomer.argv += ["-peers", f"127.0.0.1:{single.peer_port}"]
    ctx.wait_healthy([newcomer.start()], PATIENCE)
    wipe(fleet.service).start()

    def still_fires():
        expect_equal(run_backup_unit(ctx, single, backups, has_timer=True), 0, "the exit code of a scheduled backup")
        return {"QuorateDiscoveryFails", "QuorateBackupOverdue"} & {name for name, _ in prometheus.firing()}

    eventually(lambda: not still_fires(), PATIENCE, "the alerts end", interval=2)
