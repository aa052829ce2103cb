"""Proxies and DNS find back ends while back ends and members fail. `long/lookups.py` describes the scenario."""

import contextlib
import functools
import http.client
import json
import os
import signal
import sys
import threading
import time
from dataclasses import dataclass

from support.checking import expect, expect_equal
from support.cluster import free_port
from support.fleet import Fleet, secret_file, wait_for
from support.manual import blocks, expect_printed
from support.operating import PATIENCE
from support.programs import find, start, write

NUMBERS = (1, 2, 3)
# For how many seconds a back end may get traffic after each fault.
LIMITS = {"crash": 5, "hang": 5, "dead machine": 12}
# In seconds: a little more than the TTL of the manual.
TTL = 11
# Seconds between two requests to each proxy.
REQUEST_INTERVAL = 0.1


def replaced(text, *pairs):
    """Adapts a block of the manual, which must still have each of these parts."""
    for old, new in pairs:
        expect(old in text, f"{old!r} is missing in {text!r}")
        text = text.replace(old, str(new))
    return text


def fetch(port, path="/", host="127.0.0.1"):
    """Returns the body of a successful response, or else the problem."""
    with contextlib.closing(http.client.HTTPConnection(host, port, timeout=30)) as connection:
        try:
            connection.request("GET", path)
            response = connection.getresponse()
            return response.read().decode() if response.status == 200 else f"status {response.status}"
        except (OSError, http.client.HTTPException) as error:
            return repr(error)


class Machines(Fleet):
    @functools.cached_property
    def secret_file(self):
        return secret_file(self.ctx)

    def create(self):
        name, [settings, _] = self.next_name(), blocks("Run a daemon on each machine")
        settings = replaced(settings, ("http://10.0.0.9:4001/TOKEN", self.token))
        settings = replaced(settings, ("/etc/quorate/secret", self.secret_file))
        env = dict(line.split("=", 1) for line in settings.splitlines())
        self.machines.append(self.ctx.member(name, env=env | {"ETCD_NAME": name, "ETCD_ADDR": "{client}", "ETCD_PEER_BIND_ADDR": "{peer}"}))
        return self.machines[-1]


class BackEnd:
    """A web server that responds with its number, and its announcer."""

    def __init__(self, ctx, number, port, env):
        self.number, self.host = number, f"127.0.2.{number}"
        root = ctx.dir / f"web{number}"
        root.mkdir()
        (root / "index.html").write_text(str(number))
        (root / "metrics").write_text(f"back_end {number}\n")
        self.server = start(ctx, root.name, sys.executable, "-m", "http.server", "--bind", self.host, "--directory", root, port)
        wait_for(lambda: fetch(port, host=self.host) == str(number), f"{root.name} responds")
        [command] = blocks("Announce the backends")
        command = replaced(command, ("web/1", f"web/{number}"), ("10.0.0.1:8080", f"{self.host}:{port}"))
        self.announcer = start(ctx, f"announce{number}", "sh", "-c", f"exec {command}", env=env)

    def fail(self, fault):
        if fault == "crash":
            self.server.kill()
        else:
            self.server.pause()
        # A dead machine neither responds nor refuses connections.
        if fault == "dead machine":
            self.announcer.pause()

    def repair(self):
        if self.server.alive:
            self.server.resume()
        else:
            self.server.start()
        self.announcer.resume()


class Consumers:
    """nginx with `quorate follow`, and HAProxy and Prometheus with `quorate dns`. The proxies neither repeat a request nor
    avoid a back end by themselves, so that only Quorate takes one out."""

    def __init__(self, ctx, env):
        self.ctx, self.ports, self.prometheus_port = ctx, {"nginx": free_port(), "haproxy": free_port()}, free_port()
        # Prometheus can only use port 53. The address belongs to this check as its ports do.
        self.name_server = "127.53.{}.{}".format(*divmod(self.prometheus_port, 256))
        self.dns = start(ctx, "dns", ctx.programs["quorate"], "dns", "--listen", f"{self.name_server}:53", env=env)
        self.start_nginx(env)
        self.dig, haproxy, prometheus = blocks("Look up with DNS")

        haproxy = replaced(haproxy, ("127.0.0.1:8053", f"{self.name_server}:53"), (":8001", f"127.0.0.1:{self.ports['haproxy']}"))
        start(ctx, "haproxy", find("haproxy"), "-db", "-f", write(ctx, "haproxy.cfg", f"global\n maxconn 500\ndefaults\n retries 0\n{haproxy}"))

        write(ctx, "prometheus.yml", f"global: {{scrape_interval: 1s}}\n{prometheus}")
        write(ctx, "resolv.conf", f"nameserver {self.name_server}\n")
        script = f"mount --bind resolv.conf /etc/resolv.conf; exec prometheus --web.listen-address 127.0.0.1:{self.prometheus_port}"
        start(ctx, "prometheus", "unshare", "--mount", "sh", "-ec", f"{script} --config.file prometheus.yml --storage.tsdb.path tsdb")

    def start_nginx(self, env):
        ctx = self.ctx
        (ctx.dir / "conf.d").mkdir()
        paths = " ".join(f"{kind}_temp_path {kind};" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
        config = f"daemon off; user root; pid nginx.pid; events {{}} http {{ access_log off; proxy_next_upstream off; {paths} include conf.d/*.conf; }}"
        nginx = f"{find('nginx')} -e stderr -p {ctx.dir} -c {write(ctx, 'nginx.conf', config)}"
        master = start(ctx, "nginx", *nginx.split())

        def kill_workers():
            with contextlib.suppress(ProcessLookupError):
                os.killpg(master.process.pid, signal.SIGKILL)

        ctx.cleanups.append(kill_workers)
        wait_for((ctx.dir / "nginx.pid").exists, "nginx runs")

        script, command = blocks("Let nginx follow")
        script = replaced(script, ("nginx -s", f"echo >> reloads; {nginx} -s"), ("/etc/nginx", ctx.dir), ('";"', '" max_fails=0;"'))
        write(ctx, "update-web", replaced(script, ("8000", f"127.0.0.1:{self.ports['nginx']}"))).chmod(0o755)
        self.follow = start(ctx, "follow", "sh", "-c", "exec " + replaced(command, ("/usr/local/bin", ctx.dir)), env=env)

    def look_up(self):
        return self.ctx.run(*replaced(self.dig, ("127.0.0.1", self.name_server), ("8053", 53)).split()).stdout

    def scraped(self):
        """The health of each target of Prometheus."""
        with contextlib.suppress(ValueError):
            targets = json.loads(fetch(self.prometheus_port, "/api/v1/targets"))["data"]["activeTargets"]
            return {int(target["labels"]["instance"].split(".")[0]): target["health"] for target in targets}
        return None

    def wait_for_names(self, numbers):
        targets = [f"{number}.web.quorate.internal." for number in numbers]
        wait_for(lambda: self.look_up().split()[3::4] == targets, f"dig finds {numbers}")
        wait_for(lambda: self.scraped() == dict.fromkeys(numbers, "up"), f"Prometheus scrapes {numbers}")

    def reloads(self):
        return len((self.ctx.dir / "reloads").read_text())


@dataclass
class Request:
    proxy: str
    started: float
    # The number of the back end, or a problem. None while the request waits.
    result: str = None


class Traffic:
    """Sends requests to the proxies at a steady rate, also while earlier ones hang."""

    def __init__(self, ctx, ports):
        self.ports, self.requests, self.stopped = ports, [], threading.Event()
        ctx.cleanups.append(self.stopped.set)
        threading.Thread(target=self.run, daemon=True).start()

    def run(self):
        while not self.stopped.wait(REQUEST_INTERVAL):
            for proxy in self.ports:
                self.requests.append(Request(proxy, time.monotonic()))
                threading.Thread(target=self.send, args=[self.requests[-1]], daemon=True).start()

    def send(self, request):
        request.result = fetch(self.ports[request.proxy])

    def since(self, moment):
        return [request for request in self.requests if request.started >= moment]

    def wait_for_back_ends(self, numbers):
        """Waits until ten new requests in a row reach exactly these back ends, through each proxy."""
        moment, expected = time.monotonic(), set(map(str, numbers))

        def is_spread(proxy):
            # The newest requests may still be on their way.
            results = [request.result for request in self.since(moment) if request.proxy == proxy][-13:-3]
            return len(results) == 10 and set(results) == expected

        wait_for(lambda: all(map(is_spread, self.ports)), f"the proxies use the back ends {numbers}")

    def astray(self, moment, numbers):
        """The requests since a moment that none of these back ends has answered."""
        requests = self.since(moment)
        wait_for(lambda: all(request.result is not None for request in requests), "all requests have ended")
        return [request for request in requests if request.result not in map(str, numbers)]


def break_back_ends(ctx, faults, traffic, env):
    """`faults` has the fault of each of some back ends. Returns for how many seconds any of them got traffic."""
    healthy = [number for number in NUMBERS if all(back_end.number != number for back_end in faults)]
    began = time.monotonic()
    for back_end, fault in faults.items():
        back_end.fail(fault)
    traffic.wait_for_back_ends(healthy)

    [command] = blocks("See the state of each instance")
    expected = {str(number): "up" for number in healthy}
    expected |= {str(back_end.number): "expired" if fault == "dead machine" else "down" for back_end, fault in faults.items()}

    def shows_them():
        rows = [line.split() for line in ctx.run("sh", "-c", command, env=env).stdout.splitlines()[1:-1]]
        return {row[1]: row[2] for row in rows} == expected

    wait_for(shows_them, f"quorate services shows {expected}")

    repaired = time.monotonic()
    for back_end in faults:
        back_end.repair()
    traffic.wait_for_back_ends(NUMBERS)
    return max((request.started for request in traffic.astray(began, healthy) if request.started < repaired), default=began) - began


def break_cluster(ctx, fleet, old, consumers, outage):
    """Yields the name of each phase after it has ended."""
    for voter in old[:2]:
        fleet.pause(voter)
    wait_for(lambda: "no quorum confirms" in consumers.dns.output(), "quorate dns notices the outage")
    time.sleep(outage)
    consumers.wait_for_names(NUMBERS)
    for voter in old[:2]:
        fleet.resume(voter)
    fleet.write("/after-the-outage")
    # A key whose refreshes do not continue expires meanwhile.
    time.sleep(TTL)
    yield "the outage"

    for voter in old:
        fleet.wait_for_voters()
        voter.stop(PATIENCE)
    fleet.wait_for_voters()
    yield "the replacement"

    new = fleet.running
    for machine in new:
        machine.kill()
    for machine in new:
        machine.start()
    ctx.wait_healthy(new, PATIENCE)
    yield "the restart"


def run(ctx, outage, is_strict):
    """Returns a summary. Only a strict run limits times, and forbids that a healthy back end is taken out: on a busy machine, its
    check can be late."""
    fleet = Machines(ctx)
    old = fleet.found(3)

    # Each command knows only one daemon, and must learn of the others.
    def settings(machine):
        path = f"{os.path.dirname(ctx.programs['quorate'])}:{os.environ['PATH']}"
        return ctx.client_settings | {"PATH": path, "ETCDCTL_ENDPOINTS": machine.url, "no_proxy": "*"}

    port = free_port()
    first, second, third = (BackEnd(ctx, number, port, settings(machine)) for number, machine in zip(NUMBERS, old, strict=True))
    consumers = Consumers(ctx, settings(old[0]))
    traffic = Traffic(ctx, consumers.ports)
    traffic.wait_for_back_ends(NUMBERS)
    wait_for(lambda: len(consumers.look_up().splitlines()) == 3, "dig finds all instances")
    expect_printed("Look up with DNS", consumers.look_up())
    fleet.start(3)

    summary = []
    separately = [{first: "crash"}, {second: "hang"}] if is_strict else [{first: "crash", second: "hang"}]
    for faults in [*separately, {third: "dead machine"}]:
        seconds, name = break_back_ends(ctx, faults, traffic, settings(old[0])), " and ".join(faults.values())
        expect(not is_strict or seconds <= LIMITS[name], f"a back end got traffic {seconds:.1f} s after a {name}")
        summary.append(f"{seconds:.1f} s after a {name}")

    began, reloads = time.monotonic(), consumers.reloads()
    for phase in break_cluster(ctx, fleet, old, consumers, outage):
        traffic.wait_for_back_ends(NUMBERS)
        expect_equal(traffic.astray(began, NUMBERS), [], f"the failed requests until the end of {phase}")
        expect(not is_strict or consumers.reloads() == reloads, f"the instances have changed until the end of {phase}")

    # All commands have found the new members: a back end is drained without a failed request.
    first.announcer.stop(PATIENCE)
    traffic.wait_for_back_ends([2, 3])
    consumers.wait_for_names([2, 3])
    expect_equal(traffic.astray(began, NUMBERS), [], "the failed requests until the end")
    expect(all(program.alive for program in (consumers.dns, consumers.follow, second.announcer, third.announcer)), "a command has ended")
    return f"traffic ended {', '.join(summary)}; none of {len(traffic.since(began))} later requests failed"
