"""A real Prometheus with the alert rules of deploy/monitoring."""

import json
import os
import pathlib
import re
import urllib.parse

from support.checking import eventually, expect, expect_equal
from support.cluster import Member, free_port, request

DEPLOY = pathlib.Path(__file__).parents[3] / "deploy"
RULES = DEPLOY / "monitoring/alerts.yml"


def scaled_rules(minute):
    """The rules, with `minute` seconds for each minute or hour. Ranges of 15 minutes or more stay, so they cover a whole check.

    No delay is shorter than four such minutes, because a restart does not become faster."""
    text = re.sub(r"(?<=for: )(\d+)[mh]", lambda found: f"{max(int(found[1]), 4) * minute}s", RULES.read_text())
    return re.sub(r"\[(\d)m\]", lambda found: f"[{int(found[1]) * minute}s]", text)


class Prometheus:
    """Scrapes and evaluates once a second."""

    def __init__(self, ctx, rules, members=()):
        self.targets = {job: ctx.dir / f"{job}.json" for job in ("quorate", "quorate-archive", "quorate-dns")}
        for job in self.targets:
            self.set_targets(members if job == "quorate" else [], job)
        (ctx.dir / "rules.yml").write_text(rules)
        (ctx.dir / "prometheus.yml").write_text(
            f"""global: {{scrape_interval: 1s, evaluation_interval: 1s}}
rule_files: [rules.yml]
scrape_configs:
  - job_name: quorate
    file_sd_configs: [{{files: [{self.targets["quorate"]}], refresh_interval: 1s}}]
    tls_config: {{insecure_skip_verify: true}}
  - job_name: quorate-archive
    file_sd_configs: [{{files: [{self.targets["quorate-archive"]}], refresh_interval: 1s}}]
  - job_name: quorate-dns
    file_sd_configs: [{{files: [{self.targets["quorate-dns"]}], refresh_interval: 1s}}]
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

    def query(self, expression):
        return self.ask("/query?query=" + urllib.parse.quote(expression))["result"]

    def watch(self, members):
        """Changes the targets, as service discovery does, and waits until exactly these are scraped."""
        self.set_targets(members)

        def scraped():
            return {sample["metric"]["instance"] for sample in self.query('up{job="quorate"}')}

        eventually(lambda: scraped() == {member.address for member in members}, 60, "Prometheus has the targets", interval=0.5)

    def expect_never_fired(self, what):
        fired = self.query('max_over_time(ALERTS{alertstate="firing"}[1h])')
        names = {(sample["metric"]["alertname"], sample["metric"].get("instance")) for sample in fired}
        # On an overloaded machine, these two alerts are right.
        if os.getloadavg()[1] > 2 * os.cpu_count():
            names = {(name, instance) for name, instance in names if name not in ("QuorateSlowNetwork", "QuorateSlowDisk")}
        expect_equal(names, set(), f"the alerts of {what}")

    def firing(self):
        """The names of the active alerts, with the address of the member if the alert has one."""
        alerts = [alert["labels"] for alert in self.ask("/alerts")["alerts"] if alert["state"] == "firing"]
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
