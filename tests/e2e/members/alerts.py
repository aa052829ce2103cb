"""The alert rules and the dashboard in deploy/monitoring, with a real Prometheus."""

import itertools
import json
import pathlib
import re
import time
import urllib.parse

from support.checking import check, eventually, expect, expect_equal
from support.cluster import Member, can_write, connect, free_port, request
from support.disks import FaultyDisk
from support.fleet import Fleet, wipe
from support.keep_alives import Leases
from support.operating import Archiver, endpoints, quorate
from support.threads import frozen_core

DEPLOY = pathlib.Path(__file__).parents[3] / "deploy"
# Replaces the ranges of the rules, which are minutes or hours.
RANGE = "20s"


def rules():
    """The alert rules, without delays, and with short ranges and a short lag."""
    text = (DEPLOY / "monitoring/alerts.yml").read_text()
    text = re.sub(r"\n +for: \w+", "", text)
    text = re.sub(r"(quorate_archive_lag_seconds\S+ >) 60", r"\1 10", text)
    return re.sub(r"\[\d+[mh]\]", f"[{RANGE}]", text)


def dashboard_expressions():
    panels = json.loads((DEPLOY / "monitoring/dashboard.json").read_text())["panels"]
    return [target["expr"].replace("$__rate_interval", RANGE) for panel in panels for target in panel["targets"]]


class Prometheus:
    """Scrapes and evaluates once a second."""

    def __init__(self, ctx):
        self.targets = {job: ctx.dir / f"{job}.json" for job in ("quorate", "quorate-archive")}
        for job in self.targets:
            self.set_targets([], job)
        (ctx.dir / "rules.yml").write_text(rules())
        (ctx.dir / "prometheus.yml").write_text(
            f"""global: {{scrape_interval: 1s, evaluation_interval: 1s}}
rule_files: [rules.yml]
scrape_configs:
  - job_name: quorate
    file_sd_configs: [{{files: [{self.targets["quorate"]}], refresh_interval: 1s}}]
    tls_config: {{insecure_skip_verify: true}}
  - job_name: quorate-archive
    file_sd_configs: [{{files: [{self.targets["quorate-archive"]}], refresh_interval: 1s}}]
"""
        )
        port = free_port()
        argv = ["prometheus", "--config.file", "prometheus.yml", "--storage.tsdb.path", "tsdb", "--web.listen-address", f"127.0.0.1:{port}"]
        process = Member("prometheus", argv, ctx.dir / "prometheus.log", client_port=port)
        ctx.members.append(process)
        process.start()
        self.url = f"http://127.0.0.1:{port}/api/v1"
        eventually(lambda: self.ask("/query?query=1"), 30, "Prometheus runs")

    def set_targets(self, members, job="quorate"):
        groups = [{"targets": [member.address], "labels": {"__scheme__": member.url.split(":")[0]}} for member in members]
        new = self.targets[job].with_suffix(".new")
        new.write_text(json.dumps(groups))
        new.rename(self.targets[job])

    def ask(self, path):
        try:
            answer = request("GET", self.url + path)
        except OSError:
            return None
        return answer.json["data"] if answer.status == 200 else None

    def firing(self):
        """The names of the active alerts, with the address of the member if the alert has one."""
        alerts = [alert["labels"] for alert in self.ask("/alerts")["alerts"]]
        return {(labels["alertname"], labels.get("instance")) for labels in alerts}

    def expect_alert(self, name, member=None, timeout=45):
        def fires():
            return any(name == alert and (member is None or instance == member.address) for alert, instance in self.firing())

        eventually(fires, timeout, f"the alert {name} fires", interval=0.5)

    def unknown(self, expression):
        """The metrics in an expression that no member has."""
        known = set(self.ask("/label/__name__/values"))
        names = re.findall(r"\b(?:quorate|etcd|process)_\w+", expression)
        expect(names or "up{" in expression, f"no metric in {expression}")
        return [name for name in names if name not in known]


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


@check("alerts", timeout=400)
def alerts(ctx):
    """Each alert fires when its fault is created, and none before. All metrics of the rules and the dashboard exist."""
    prometheus = Prometheus(ctx)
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
    for number in range(50):
        ctx.put(members[number % 3], "/before", number, ttl=1)
    eventually(lambda: prometheus.ask("/query?query=" + urllib.parse.quote("count(up==1)==5"))["result"], 20, "all targets")
    time.sleep(5)
    # The election at the start is a new leader for each member, but not more than three. A delay of the machine leaves the
    # ranges of the rules soon; a wrong rule keeps firing.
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

    # A stopping leader transfers its leadership.
    deadline = time.monotonic() + 60
    while not any(name == "QuorateFrequentElections" for name, _ in prometheus.firing()):
        expect(time.monotonic() < deadline, "the alert QuorateFrequentElections does not fire")
        leader = ctx.leader(members)
        leader.stop()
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
