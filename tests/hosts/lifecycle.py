"""What happens to a machine and its package, from the first boot to the removal."""

import re

from nspawn import Host, output, typed, wait_for
from recipes import announce, expect_no_deletion, follow, revision
from support.checking import expect, expect_equal
from support.manual import blocks

RUNNING = "systemctl list-units --plain --no-legend --state=active,activating 'quorate*' | cut --delimiter=' ' --fields=1"
ENABLED = "find /etc/systemd/system -type l -name 'quorate*' -printf '%f\\n'"


def first_boot(site):
    """An image starts nothing by itself, and its units refuse to start without their settings."""
    host = site.host(1).boot()
    expect("Detected first boot" in host.run("journalctl --boot") + (host.directory / "console").read_text(), "this is no first boot")
    expect_equal((host.run(ENABLED), host.run(RUNNING)), ("", ""), "the enabled and the running units")
    expect_equal(host.run("ls /var/lib/quorate"), "", "the data")
    for unit in ("quorate-announce@web", "quorate-follow@web"):
        expect("Assertion failed" in host.try_run(f"systemctl start {unit}").stderr, f"{unit} starts without settings")
    for path in ("/etc/default/quorate", "/etc/quorate", "/var/lib/quorate"):
        host.run(f"test -e {path}; runuser --user nobody -- test ! -r {path}")


def reboots(site):
    """Machines from an image form one cluster with cloud-init. It survives reboots, power cuts and new addresses."""
    site.start_discovery()
    hosts = [site.cloud_host(number).power_on() for number in (1, 2, 3, 4, 5)]
    site.wait_healthy(hosts)
    for host in hosts:
        host.reboot(*blocks("Reboot a machine"))
        host.wait_until("quorate status")
    for number, stop in enumerate((Host.shut_down, Host.power_cut)):
        hosts[0].run(f"quorate ctl put /keys/{number} {number}")
        for host in hosts:
            stop(host)
        for host in hosts:
            host.power_on()
        site.wait_healthy(hosts)
    moved = hosts[2]
    moved.shut_down()
    moved.number = 6
    moved.boot()
    site.wait_healthy(hosts)
    # Each machine gets an address that is new, or that another one had.
    for host in hosts:
        host.shut_down()
    for host, number in zip(hosts, (2, 1, 7, 8, 3), strict=True):
        host.number = number
        host.power_on()
    site.wait_healthy(hosts)
    expect_equal(moved.run("quorate ctl get --prefix /keys --print-value-only").split(), ["0", "1"], "the keys")


def no_quorum(site):
    """The daemon's unit waits for a quorum, but the boot, cloud-init and DNS do not."""
    old, *others = site.fleet()
    old.run("quorate v2 set /services/mail/1 10.0.0.25:25; systemctl enable quorate-dns")
    for host in others:
        host.power_cut()

    new = site.cloud_host(4).boot()
    new.wait_until("cloud-init status", ["status:", "done"])
    new.shut_down()
    new.boot().run("systemctl enable quorate-dns quorate-archive quorate-backup.timer")
    announce(new, "--no-block")
    follow(new)
    new.shut_down()
    new.boot().wait_until("systemctl is-active cloud-final")
    expect_equal(new.show("quorate"), "activating", "the daemon of a new machine without a quorum")

    old.shut_down()
    old.power_on().wait_until("dig @127.0.0.1 -p 8053 +short +time=1 +tries=1 mail.quorate.internal", ["10.0.0.25"])
    old.wait_until("systemctl is-active quorate")
    dns, daemon = (int(old.show(unit, "ActiveEnterTimestampMonotonic")) for unit in ("quorate-dns", "quorate"))
    expect(dns < daemon, "DNS has waited for the daemon")

    for host in others:
        host.power_on()
    new.wait_until("systemctl is-active quorate; systemctl is-active quorate-announce@web")


def silent_discovery(site):
    """A new machine that has joined nothing must not let an update go on."""
    service = site.start_discovery()
    service.power_cut()
    host = site.host(1).boot()
    host.run(f"{site.configure(host)} --no-block")
    wait_for(lambda: host.show("quorate", "NRestarts") != "0", "systemd starts the daemon again")
    expect_equal(host.show("quorate", "ActiveEnterTimestampMonotonic"), "0", "the time at which the unit was active")


def early_start(site):
    """A daemon that was started before it had the token joins the fleet."""
    hosts = site.fleet()
    host = site.host(4).boot()
    host.run("systemctl start quorate")
    site.configure(host)
    host.run("systemctl restart quorate")
    site.wait_healthy([*hosts, host])


def late_network(site):
    """A daemon that starts before its address exists joins later, and does not stay open to other networks."""
    hosts = site.fleet()
    host = hosts[0]
    host.run("systemctl mask systemd-networkd-wait-online")

    def boot_unplugged(sign_of_start):
        host.shut_down()
        host.power_on(is_plugged=False).wait_until(sign_of_start)
        host.plug_in()
        site.wait_healthy(hosts)
        listeners = "ss --no-header --listening --tcp --numeric 'sport = 4001 or sport = 7001' | awk '{ print $4 }'"
        host.wait_until(listeners, ["127.0.0.1:4001", "10.0.0.1:7001"])

    boot_unplugged("journalctl --boot --unit=quorate | grep --count 'the address is from the last start'")
    host.run(f"sed --in-place 's/^ETCD_PEER_ADDR=auto/ETCD_PEER_ADDR={host.address}:7001/' /etc/default/quorate")
    boot_unplugged("curl --silent --fail http://127.0.0.1:4001/version")


def late_vpn(site):
    """The fleet loses its power. Each machine returns with a default route, and gets the network of the cluster later."""
    hosts = site.fleet()
    hosts[0].run("quorate ctl put /key kept")
    for host in hosts:
        host.run("systemctl mask systemd-networkd-wait-online")
        host.write("/etc/systemd/network/wan.netdev", "[NetDev]\nName=wan\nKind=bridge\n")
        uplink = f"Address=203.0.113.{host.number}/24\nGateway=203.0.113.254\nConfigureWithoutCarrier=yes\n"
        host.write("/etc/systemd/network/wan.network", f"[Match]\nName=wan\n[Network]\n{uplink}")
        # The daemon starts when the uplink has its route.
        route = "/bin/sh -c 'until grep --quiet ^wan.00000000 /proc/self/net/route; do sleep 0.1; done'"
        host.write("/etc/systemd/system/quorate.service.d/uplink.conf", f"[Service]\nExecStartPre={route}\n")
    for host in hosts:
        host.power_cut()
    for host in hosts:
        host.power_on(is_plugged=False)
    for host in hosts:
        host.wait_until("curl --silent --fail http://127.0.0.1:4001/version")
    for host in hosts:
        host.plug_in()
    site.wait_healthy(hosts)
    expect_equal(hosts[1].run("quorate ctl get /key --print-value-only"), "kept", "the key")
    expect_equal([host.show("quorate", "NRestarts") for host in hosts], ["0"] * 3, "the restarts")


def clone(site):
    """A copy of a member's disk stops for good, and joins as a new member when its data is gone."""
    hosts = site.fleet()
    original = hosts[2]
    original.shut_down()
    copy = Host(site, 4, original.layers, copy_of=original)
    copy.write("/etc/default/quorate", copy.path("/etc/default/quorate").read_text().replace(original.address, copy.address))
    original.boot()
    site.wait_healthy(hosts)

    copy.boot().wait_until("systemctl is-failed quorate")
    expect_equal(copy.show("quorate", "NRestarts"), "0", "the restarts of the copy")
    expect(re.search("already runs at.*empty", copy.log("quorate"), re.IGNORECASE), "the copy does not say what to do")
    copy.run("rm -r /var/lib/quorate/*; systemctl start quorate")
    site.wait_healthy([*hosts, copy])


def upgrade(site):
    """An upgrade restarts all units but the daemon, and takes no service down. The operator restarts the daemon."""
    site.start_discovery()
    host = site.debian(1).boot()
    site.install(host, "previous.deb")
    hosts = [host, site.host(2).boot(), site.host(3).boot()]
    for each in hosts:
        each.run(f"{site.configure(each, has_secret=False)} --no-block")
    site.wait_healthy(hosts)
    units = ["quorate-dns", "quorate-archive"]
    host.run(f"systemctl enable --now {' '.join(units)}")
    units += ["quorate-announce@web", "quorate-follow@web"]
    announce(host, is_patient=True)
    follow(host)
    host.wait_until("curl --silent --fail http://127.0.0.1:8000/")
    since = revision(host)

    def runs_old_program(unit):
        return host.run(f"readlink /proc/{host.show(unit, 'MainPID')}/exe").endswith("(deleted)")

    printed = site.install(host, options="--reinstall")
    expect_equal([unit for unit in ["quorate", *units] if runs_old_program(unit)], ["quorate"], "the units with the old program")
    host.run("runuser --user nobody -- test ! -r /etc/default/quorate")
    advice = re.search(r"see '(.*)' in (\S+)", printed)
    expect(advice, f"the upgrade does not say how to restart the daemon: {printed}")
    host.run(f"zgrep --line-regexp '## {advice[1]}' {advice[2]}")
    host.run(*blocks(advice[1]))
    expect(not runs_old_program("quorate"), "the daemon runs the old program after its restart")
    site.wait_healthy(hosts)
    expect_no_deletion(host, since)


def removal(site):
    """A removal stops the units, and a purge disables them. The data stays."""
    host = site.host(1).boot()
    host.run("systemctl enable --now quorate quorate-dns quorate-archive quorate-backup.timer; quorate ctl put /kept 1")
    announce(host)
    follow(host)
    host.wait_until("quorate v2 get /services/web/n1")
    enabled = host.run(ENABLED).split()
    host.run("apt remove --yes quorate")
    expect_equal(host.run(RUNNING), "", "the running units after the removal")

    site.install(host)
    host.run("systemctl start quorate; ! quorate v2 get /services/web/n1")
    host.shut_down()
    host.boot().wait_until(RUNNING, enabled)
    host.wait_until("quorate v2 get /kept", ["1"])
    [_, stop, _] = blocks("Update the fleet")
    host.run(typed(stop))
    expect_equal(host.show("quorate-announce@web"), "inactive", "the announcer of a machine that leaves")

    host.run("apt purge --yes quorate; test -d /var/lib/quorate/member; test ! -e /etc/default/quorate")
    expect_equal((host.run(ENABLED), host.run(RUNNING)), ("", ""), "the enabled and the running units after the purge")


def lintian(site):
    printed = output("lintian", "--allow-root", "--fail-on=none", site.scratch / "current.deb")
    found = set(re.findall(r"^[EW]: quorate: (\S+)", printed, re.MULTILINE))
    # The error needs a mail address, which the project lacks. The warnings want a year, and Debian's format for the changelog.
    known = {"malformed-contact", "copyright-without-copyright-notice", "syntax-error-in-debian-changelog"}
    expect_equal(found, known, f"the errors and warnings in {printed}")


SCENARIOS = (first_boot, reboots, no_quorum, silent_discovery, early_start, late_network, late_vpn, clone, upgrade, removal, lintian)
