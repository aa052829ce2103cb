"""Five machines with a secret lose two of their three voters. Their operator follows repair.md."""

import re

from nspawn import typed, wait_for
from support.checking import expect, expect_equal
from support.manual import blocks, confirmed

OLD_DATA = "find /var/lib/quorate -maxdepth 1 -name 'before-recovery-*' -printf '%f\\n'"


def expect_refused(host, command, reason):
    done = host.try_run(command)
    expect(done.returncode == 1 and reason in done.stderr, f"{command} on {host.name}: {done.returncode} {done.stderr}")


def lose_quorum(site, voters):
    status, recover = map(typed, blocks("Recover after a lost quorum"))
    hosts = voters + site.add_machines((4, 5), running=voters)
    hosts[0].run("quorate ctl put /kept 1")
    lost, left = voters[1:], [voters[0], *hosts[3:]]
    for host in lost:
        host.power_cut()

    name = wait_for(lambda: re.search(rf"run `{recover}` on (\w+)", left[-1].try_run(status).stdout), "the status names a machine")[1]
    [survivor] = [host for host in left if host.name == name]
    settings = survivor.run("cat /etc/default/quorate")
    expect_refused(survivor, f"runuser --user nobody -- {recover} --yes", "Permission denied")
    print(survivor.run(confirmed(recover)))
    site.wait_healthy(left)

    for host in lost:
        host.power_on()
    site.wait_healthy(hosts)
    survivor.wait_until(f"{status} | grep 'survives the failure of 1 more voter'")
    for host in hosts:
        expect_equal(host.run("quorate ctl get /kept --print-value-only"), "1", f"the key on {host.name}")
        expect_equal(host.run(OLD_DATA), "" if host is survivor else "before-recovery-1", f"the old data on {host.name}")
        expect_equal(host.show("quorate", "NRestarts"), "0", f"the restarts on {host.name}")
    for host in lost:
        before, moved, _ = host.log("quorate").partition("moved the data")
        expect(moved and "became the leader" not in before, f"the log of {host.name} after its boot: {before}")

    expect_refused(survivor, f"runuser --user quorate -- {recover} --yes", "has a leader")
    expect_equal(survivor.run("cat /etc/default/quorate"), settings, "the settings of the survivor")
    survivor.shut_down()
    survivor.boot()
    site.wait_healthy(hosts)


def recovery_with_token(site):
    lose_quorum(site, site.fleet())


def recovery_with_list(site):
    site.create_secret()
    lose_quorum(site, site.add_machines((1, 2, 3)))


SCENARIOS = (recovery_with_token, recovery_with_list)
