"""The recipes of deploy/services.md on a bad day, and the confinement of the units. tests/hosts runs what needs a booted host."""

import contextlib
import json
import os
import pathlib
import signal
import time

from support.checking import check, eventually, expect, expect_equal
from support.cluster import free_port, request
from support.manual import blocks
from support.operating import PATIENCE, shell_settings
from support.programs import find, start, write

UNITS = pathlib.Path(__file__).resolve().parents[3] / "deploy/systemd"


def fetch(port):
    """The body of a successful response, or else the problem."""
    try:
        answer = request("GET", f"http://127.0.0.1:{port}/")
    except OSError as error:
        return repr(error)
    return answer.text if answer.status == 200 else f"status {answer.status}"


def start_nginx(ctx, name, servers):
    """Returns the process, and the command that controls it."""
    paths = " ".join(f"{kind}_temp_path {kind};" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    config = write(ctx, f"{name}.cfg", f"daemon off; user root; pid {name}.pid; events {{}} http {{ access_log off; {paths} {servers} }}")
    command = f"{find('nginx')} -e stderr -p {ctx.dir} -c {config}"
    master = start(ctx, name, *command.split())

    def kill_workers():
        with contextlib.suppress(ProcessLookupError):
            os.killpg(master.process.pid, signal.SIGKILL)

    ctx.cleanups.append(kill_workers)
    eventually((ctx.dir / f"{name}.pid").exists, PATIENCE, f"{name} runs")
    return master, command


def start_back_ends(ctx, member):
    """Starts and registers the web servers `a` and `b`, which respond with their names."""
    servers = {}
    for name in "ab":
        address = f"127.0.0.1:{free_port()}"
        servers[name], _ = start_nginx(ctx, name, f"server {{ listen {address}; return 200 {name}; }}")
        ctx.put(member, f"/services/web/{name}", address)
    return servers


def wait_for_answers(port, *answers):
    eventually(lambda: {fetch(port) for _ in range(6)} == set(answers), 20, f"the proxy responds with {answers}", interval=0.2)


@check("recipe-nginx")
def nginx(ctx):
    [member] = ctx.static_cluster(size=1)
    start_back_ends(ctx, member)
    port, config, reloads = free_port(), ctx.dir / "web.conf", write(ctx, "reloads", "")
    _, control = start_nginx(ctx, "proxy", "include *.conf;")
    [script, command] = blocks("Let nginx follow")
    script = script.replace("/etc/nginx/conf.d", str(ctx.dir)).replace("8000", f"127.0.0.1:{port}")
    write(ctx, "update-web", script.replace("nginx -s", f"echo >> {reloads}; {control} -s")).chmod(0o755)
    env = shell_settings(ctx) | {"ETCDCTL_ENDPOINTS": member.url}
    start(ctx, "follow", "sh", "-c", "exec " + command.replace("/usr/local/bin", str(ctx.dir)), env=env)
    wait_for_answers(port, "a", "b")

    # A name that does not resolve costs only its own instance.
    ctx.put(member, "/services/web/name", '{"host":"core-04.invalid","port":8080}')
    ctx.http("DELETE", member.key("/services/web/a"))
    wait_for_answers(port, "b")

    began, before = time.monotonic(), len(reloads.read_text())
    for number in range(1, 16):
        ctx.put(member, "/services/web/changing", f"[::1]:{number}")
        time.sleep(0.2)
    eventually(lambda: "server [::1]:15;" in config.read_text(), PATIENCE, "nginx has the last change")
    count, seconds = len(reloads.read_text()) - before, time.monotonic() - began
    expect(count <= seconds / 2 + 2, f"{count} reloads in {seconds:.1f} s")

    # nginx would refuse a list without servers, also at its next start.
    done = ctx.run(ctx.dir / "update-web", stdin="core-04.invalid:8080 /services/web/name\n")
    expect_equal((done.returncode, ctx.run(*control.split(), "-t").returncode), (0, 0), "the exit codes of the script and of nginx -t")


@check("recipe-haproxy")
def haproxy(ctx):
    [member] = ctx.static_cluster(size=1)
    servers = start_back_ends(ctx, member)
    port, name_server = free_port(), f"127.0.0.1:{free_port()}"
    start(ctx, "dns", ctx.programs["quorate"], "dns", "--endpoints", member.url, "--listen", name_server)
    [_, config, _] = blocks("Look up with DNS")
    config = config.replace("127.0.0.1:8053", name_server).replace(":8001", f"127.0.0.1:{port}")
    start(ctx, "haproxy", find("haproxy"), "-db", "-f", write(ctx, "haproxy.cfg", f"global\n maxconn 100\n{config}"))
    wait_for_answers(port, "a", "b")

    # The key stays, as it does for HAProxy until its next query.
    servers["a"].stop()
    expect_equal([fetch(port) for _ in range(6)], ["b"] * 6, "the responses while a stopped server is listed")

    # By default, HAProxy would use the last list for longer than this waits.
    ctx.http("DELETE", member.key("/services/web", recursive="true"))
    wait_for_answers(port, "status 503")


@check("recipe-alert")
def alert(ctx):
    """Three targets vanish or fail one after the other, with five minutes between them."""
    write(ctx, "rules.yml", *blocks("Alert on too few instances"))
    values = ("1x4 stale", "1x9 0x4 stale", "1x14 stale")
    series = [{"series": f'up{{job="web",instance="{number}"}}', "values": each} for number, each in enumerate(values)]
    expected = [
        {"eval_time": f"{minute}m", "alertname": "TooFewWebServers", "exp_alerts": [{}] * fires}
        for minute, fires in ((3, False), (8, False), (13, True), (18, True))
    ]
    tests = {"rule_files": ["rules.yml"], "tests": [{"interval": "1m", "input_series": series, "alert_rule_test": expected}]}
    done = ctx.run("promtool", "test", "rules", write(ctx, "tests.yml", json.dumps(tests)))
    expect_equal(done.returncode, 0, f"the exit code of promtool: {done.stdout} {done.stderr}")


@check("units-are-confined")
def confined(ctx):
    """systemd rates the exposure of a unit from 0 to 100. The command of `follow` needs root."""
    for unit in UNITS.glob("quorate*.service"):
        limit = 40 if "follow" in unit.name else 20
        done = ctx.run("systemd-analyze", "security", "--offline=true", f"--threshold={limit}", unit)
        expect_equal((done.returncode, done.stderr), (0, ""), f"the rating of {unit.name}: {done.stdout[-100:]}")
