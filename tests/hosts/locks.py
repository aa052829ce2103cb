"""The recipes of locks.md, under systemd."""

import re
import time

from recipes import announce, expect_no_deletion, revision
from support.checking import expect, expect_equal
from support.manual import blocks

PERIODS = 20
# In seconds. An election can restart the time of `--at-least`, so a period is more than twice as long.
PERIOD, AT_LEAST = 15, 6
SKEWS = (0, 0, 0.3, 1, 2)
COMMANDS = {"ctl": "ctl lock {}", "v2": "v2 lock {}", "elect": "v2 elect {} %H"}


def crash(host):
    host.run("systemctl kill --signal=KILL quorate")


def find_leader(hosts):
    name = re.search(r"name=(\w+) .*isLeader=true", hosts[0].run("quorate v2 member list"))[1]
    return next(host for host in hosts if host.name == name)


def replaced(text, pattern, new):
    text, count = re.subn(pattern, new, text)
    expect_equal(count, 1, f"the matches of {pattern!r} in the manual's unit")
    return text


def cron(site):
    """Five machines share the timer and its unit, with a shorter period. The leader crashes as a period begins."""
    site.start_discovery()
    hosts = site.add_machines(range(1, 6))
    [service, timer, enable] = blocks("Use a systemd timer")
    for number, host in enumerate(hosts):
        # The machines take turns at being early.
        seconds = ",".join(str(turn * PERIOD + SKEWS[(number + turn) % len(SKEWS)]) for turn in range(60 // PERIOD))
        schedule = replaced(timer, "OnCalendar=.*", f"OnCalendar=*:*:{seconds}")
        host.write("/etc/systemd/system/backup.timer", replaced(schedule, "AccuracySec=.*", "AccuracySec=1ms"))
        host.write("/etc/systemd/system/backup.service", replaced(service, r"--at-least \w+", f"--at-least {AT_LEAST}s"))
        host.write("/usr/local/bin/backup", "#!/bin/sh\ndate +%s >> /var/log/runs\n", 0o755)
        host.write("/var/log/runs", "")
        host.run(enable)

    def sleep_until(period):
        time.sleep(max(0, period * PERIOD - time.time()))

    first = int(time.time()) // PERIOD + 1
    sleep_until(first + PERIODS // 2 - 0.3)
    leader = find_leader(hosts)
    sleep_until(first + PERIODS // 2)
    crash(leader)
    sleep_until(first + PERIODS)

    runs = [(int(began) // PERIOD - first, host.name) for host in hosts for began in host.path("/var/log/runs").read_text().split()]
    runs = sorted(run for run in runs if 0 <= run[0] < PERIODS)
    print(f"the daemon of {leader.name} crashed; the job ran on", *(name for _, name in runs))
    expect_equal([period for period, _ in runs], list(range(PERIODS)), "the periods of the runs")
    expect_equal(leader.show("quorate", "NRestarts"), "1", "the restarts of the leader")
    for host in hosts:
        log = host.log("backup.service")
        expect(log.count("Starting") >= PERIODS, f"{host.name} has missed periods: {log}")
        expect(host is leader or not re.search("Error|Failed|locked", log), f"{host.name} has not skipped quietly: {log}")


def install_workers(host, script):
    """Installs the manual's unit once for each lock command. Returns the names of the units."""
    [unit] = blocks("Run a service on one machine")
    host.write("/usr/local/bin/worker", script, 0o755)
    for name, command in COMMANDS.items():
        line = f"quorate {command.format(f'/locks/{host.name}-{name}')} -- /usr/local/bin/worker {name}"
        host.write(f"/etc/systemd/system/{name}.service", replaced(unit, "quorate ctl lock .*", line))
    host.run("systemctl daemon-reload")
    return " ".join(COMMANDS)


def lock_stops(site):
    """`systemctl stop` spares the job's cleanup, and `systemctl reload` reaches only the command."""
    host = site.host(1).boot()
    host.run("systemctl start quorate; mkdir /run/job")
    # systemd also signals a process that starts during its sweep, so the cleanup first waits without one.
    script = """#!/bin/bash
        mkfifo /run/job/.$1
        trap 'read -t 0.15 <> /run/job/.$1; sleep 0.5 && touch /run/job/$1.clean' EXIT
        trap 'touch /run/job/$1.reloaded' HUP
        sleep 600 &
        touch /run/job/$1.ready
        while kill -0 $!; do wait; done
    """
    units = install_workers(host, script)
    for _ in range(10):
        host.run("find /run/job -mindepth 1 -delete")
        for verb, mark in (("start", "ready"), ("reload", "reloaded"), ("stop", "clean")):
            expect("clean" not in host.run("ls /run/job"), f"a job has ended before `systemctl {verb}`")
            host.run(f"systemctl {verb} {units}")
            host.wait_until(f"cd /run/job; ls *.{mark}", [f"{name}.{mark}" for name in COMMANDS])
        expect_equal(host.show(units).split(), ["inactive"] * len(COMMANDS), "the states after the stop")


def daemon_crash(site):
    """With the default TTLs, a crash of the local daemon costs no lock and no service."""
    hosts = site.fleet()
    for host in hosts:
        announce(host, is_patient=True)
        units = install_workers(host, "#!/bin/sh\necho $1 >> /run/starts; exec sleep 1000\n")
        host.run(f"systemctl start {units}")
        host.wait_until(f"quorate v2 get /services/web/{host.name} > /dev/null; cat /run/starts", COMMANDS)
    since = revision(hosts[0])
    for host in (find_leader(hosts), *hosts):
        crash(host)
        time.sleep(11)
        site.wait_healthy(hosts)
    for host in hosts:
        expect_equal(host.show(units, "NRestarts").split(), ["0"] * len(COMMANDS), f"the restarts of the jobs on {host.name}")
        expect_equal(host.show(units).split(), ["active"] * len(COMMANDS), f"the jobs on {host.name}")
    expect_no_deletion(hosts[0], since)


SCENARIOS = (cron, lock_stops, daemon_crash)
