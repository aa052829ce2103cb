"""The recipes of services.md, tls.md and security.md, with the package's units."""

import json
import re

from nspawn import wait_for
from support.checking import expect
from support.manual import blocks

DIG = "dig @127.0.0.1 -p 8053 +short +time=1 +tries=1"
TLS = "set -a; . /etc/quorate/tls/tls.env"
# Runs nginx in place of the container of apache@.service.
DOCKER = r"""#!/bin/sh
[ "$1" = run ] || exit 0
echo "daemon off; pid /run/apache.pid; events {} http { server { listen ${6%:80}; return 200; } }" > /run/apache.conf
exec nginx -c /run/apache.conf
"""


def serve(host, name, server):
    host.write(f"/etc/nginx/conf.d/{name}.conf", f"server {{ {server} }}\n")
    host.run("systemctl reload nginx")


def announce(host, options="", is_patient=False):
    """Runs a web server that responds with the name of its host. A patient announcer ignores that a busy machine delays its check."""
    serve(host, "back-end", f"listen 8080; return 200 '{host.name} ';")
    [commands] = blocks("Announce with systemd")
    if is_patient:
        commands = commands.replace("\nEND", "\nOPTIONS=--ttl 10 --interval 5 --check-timeout 60\nEND")
    host.run(f"{host.own(commands).strip()} {options}")


def follow(host):
    [script, _] = blocks("Let nginx follow")
    host.write("/usr/local/bin/update-web", script, 0o755)
    host.run(*blocks("Follow with systemd"))


def wait_for_instances(consumer, hosts):
    """Waits until DNS and nginx have exactly these web servers."""
    consumer.wait_until(f"{DIG} web.quorate.internal", [host.address for host in hosts])
    consumer.wait_until("grep --only-matching '10[0-9.]*' /etc/nginx/conf.d/web.conf", [host.address for host in hosts])
    consumer.wait_until("curl --silent --fail 'http://127.0.0.1:8000/[1-6]' | xargs -n 1 | sort -u", [host.name for host in hosts])


def revision(host, settings=""):
    return json.loads(host.run(f"{settings}\nquorate ctl --write-out json put /mark 1"))["header"]["revision"]


def expect_no_deletion(host, since, settings=""):
    """Reads the history of the services, up to a new key at its end."""
    host.run(f"{settings}\nquorate ctl put /services/_end 1")
    watch = f"quorate ctl watch --prefix /services/ --rev {since}"
    events = host.run(f"{settings}\nexec 3< <(exec {watch}); sed /_end/q <&3; kill $!")
    expect("/services/_end" in events and "DELETE" not in events, f"a service was down: {events}")


def web_fleet(site, is_patient=False, has_secret=True):
    """Three web servers. The first machine also has DNS and the load balancer."""
    hosts = site.fleet(has_secret)
    for host in hosts:
        announce(host, is_patient=is_patient)
    follow(hosts[0])
    hosts[0].run("systemctl enable --now quorate-dns")
    wait_for_instances(hosts[0], hosts)
    return hosts


def expect_order_of_shutdown(host, first, *later):
    """In the previous boot, a unit had stopped before the others began to stop."""
    entries = map(json.loads, host.run("journalctl --boot=-1 --output=json _PID=1 JOB_TYPE=stop").splitlines())
    events = [(entry["UNIT"].removesuffix(".service"), entry.get("JOB_RESULT", "begun")) for entry in entries]
    for unit in later:
        expect(events.index((first, "done")) < events.index((unit, "begun")), f"{unit} has not waited for {first}: {events}")


def services(site):
    """The units follow a shutdown and a power cut, and return with their machine."""
    hosts = first, second, third = web_fleet(site)
    third.shut_down()
    expect(re.search(r"n3 +removed", first.run("quorate services")), "the key has outlived the shutdown")
    third.boot()
    expect_order_of_shutdown(third, "quorate-announce@web", "nginx", "quorate")
    site.wait_healthy(hosts)
    second.power_cut()
    wait_for_instances(first, [first, third])
    second.boot()
    first.shut_down()
    first.boot()
    expect_order_of_shutdown(first, "quorate-follow@web", "nginx")
    wait_for_instances(first, hosts)
    # The check and DNS have the user of the daemon, but not its keys.
    for unit in ("quorate-announce@web", "quorate-dns"):
        first.run(f"nsenter --mount --target {first.show(unit, 'MainPID')} test ! -e /var/lib/quorate/member -a ! -s /etc/quorate/secret")


def refused_login(site):
    """The units continue to try, and work when their user exists. The instance has the short name of its host."""
    host = site.host(1)
    host.write("/etc/hostname", "n1.example.com\n")
    host.boot().run("systemctl start quorate; quorate ctl user add root:PASSWORD; quorate ctl auth enable; systemctl start quorate-dns")
    announce(host)
    follow(host)
    host.run(*blocks("Give the clients their passwords"))
    # By default, systemd gives up after five starts.
    wait_for(lambda: int(host.show("quorate-follow@web", "NRestarts")) > 6, "systemd starts the unit again and again")
    [users] = blocks("Users and roles")
    users = re.sub(r".*add root.*\n", "", users)
    host.run("export ETCDCTL_USERNAME=root:PASSWORD\n" + users)
    wait_for_instances(host, [host])
    host.wait_until(f"{DIG} n1.web.quorate.internal", [host.address])


def roles(site):
    """The names of a database follow a failover. nginx responds in place of Patroni."""
    hosts = site.fleet()
    hosts[0].run("systemctl enable --now quorate-dns")
    for host in hosts:
        host.run(host.own(*blocks("Name the roles of a database")))
    for primary in hosts[:2]:
        for host in hosts:
            role = "primary" if host is primary else "replica"
            serve(host, "patroni", f"listen 8008; location /{role} {{ return 200; }} location / {{ return 503; }}")
        hosts[0].wait_until(f"{DIG} db-primary.quorate.internal", [primary.address])
        hosts[0].wait_until(f"{DIG} db-replica.quorate.internal", [host.address for host in hosts if host is not primary])


def apache(site):
    """Each machine announces its Apache under its own key, and deletes that before its daemon stops."""
    site.start_discovery()
    hosts = [site.cloud_host(number, "  - [systemctl, enable, --now, --no-block, apache@80.service]\n") for number in (1, 2, 3)]
    for host in hosts:
        for unit in ("apache@.service", "apache-discovery@.service"):
            host.write(f"/etc/systemd/system/{unit}", host.path(f"/usr/share/doc/quorate/examples/{unit}").read_text())
        host.write("/usr/bin/docker", DOCKER, 0o755)
        host.write("/etc/systemd/system/docker.service", "[Service]\nExecStart=sleep infinity\n")
        host.power_on()
    addresses = "quorate services | awk '$1 == \"apache\" && $3 == \"up\" { print $5 }'"
    hosts[0].wait_until(addresses, [f"{host.address}:80" for host in hosts])
    moved = hosts[2]
    moved.shut_down()
    expect(re.search(r"n3-80 +removed", hosts[0].run("quorate services")), "the key has outlived the shutdown")
    moved.number = 5
    moved.boot()
    expect_order_of_shutdown(moved, "apache-discovery@80", "apache@80", "quorate")
    hosts[0].wait_until(addresses, [f"{host.address}:80" for host in hosts])


def resolved(site):
    """The advice for systemd-resolved keeps the other names, wherever their server is set."""
    host, other = site.host(1).boot(), site.host(2).boot()
    for each, settings in ((host, ""), (other, "QUORATE_DNS_LISTEN=10.0.0.2:53\nQUORATE_DNS_DOMAIN=example.test\n")):
        each.write("/etc/quorate/dns.env", settings)
        each.run(f"systemctl enable --now quorate quorate-dns; quorate v2 set /services/web/1 {each.address}:80")
    [advice] = blocks("Forward the domain")
    look_up = "resolvectl query --cache=no --legend=no --type=A {} | awk '{{ print $4 }}'".format
    restart = "systemctl reset-failed systemd-resolved; systemctl restart systemd-resolved"

    for add, remove in (
        ("echo DNS=10.0.0.2 >> /etc/systemd/resolved.conf", "sed -i /^DNS=/d /etc/systemd/resolved.conf"),
        ("mv /etc/resolv.conf /root; echo nameserver 10.0.0.2 > /etc/resolv.conf", "mv /root/resolv.conf /etc"),
    ):
        host.run(f"{add}; {restart}")
        expect("First move" in host.run(advice), f"no warning after: {add}")
        host.wait_until(look_up("web.example.test"), [other.address])
        host.run(f"{remove}; {restart}")

    host.write("/etc/systemd/network/eth0.network.d/dns.conf", "[Network]\nDNS=10.0.0.2\n")
    host.run(f"networkctl reload\n{advice}")
    for name, each in (("web.quorate.internal", host), ("web.example.test", other)):
        host.wait_until(look_up(name), [each.address])


def expect_working_clients(hosts, settings=""):
    """The backup succeeds, and DNS and nginx notice a new instance."""
    host = hosts[0]
    host.run("systemctl reset-failed; systemctl start quorate-backup")
    port = revision(host, settings) % 60_000 + 1024
    host.run(f"{settings}\nquorate ctl put /services/web/probe 127.0.0.9:{port}")
    host.wait_until(f"grep :{port} /etc/nginx/conf.d/web.conf; {DIG} _web._tcp.quorate.internal SRV | grep -w {port}")


def restart_in_turn(site, hosts, settings, before_restart=lambda host: None):
    """Gives the daemons other URLs, and a port for health checks."""
    [health_port, wait] = blocks("Health checks")
    for host in hosts:
        token = f"ETCD_DISCOVERY={site.url}\n"
        host.write("/etc/default/quorate", token + health_port + host.own(settings))
        before_restart(host)
        host.run("systemctl daemon-reload; systemctl restart quorate")
        site.run(host.own(wait))


def secure(site):
    """TLS and users, in the order of the manual, take no service down."""
    hosts = web_fleet(site, is_patient=True, has_secret=False)
    first, since = hosts[0], revision(hosts[0])
    for block in blocks("Create certificates"):
        site.run(block)
    first.run("systemctl restart quorate-dns")
    expect_working_clients(hosts)

    [copy, drop_in] = blocks("Switch a machine to TLS")
    [both_ports, update, move, restart, new_ports] = blocks("Move a running cluster to TLS")
    [certificate] = blocks("Certificates for the tools")

    def switch(host):
        site.run(host.own(copy))
        host.write("/etc/systemd/system/quorate.service.d/override.conf", drop_in)

    restart_in_turn(site, hosts, both_ports, switch)
    listed = site.run("quorate v2 member list")
    for host in hosts:
        member = re.search(rf"(\w+): name={host.name} ", listed)[1]
        site.run(certificate + re.sub(r"update \w+", f"update {member}", host.own(update)))
    site.run(certificate + move)
    for host in hosts:
        host.run(restart)
    restart_in_turn(site, hosts, new_ports)
    expect_working_clients(hosts, TLS)

    operator = certificate + move.splitlines()[0] + "\n"
    site.run(operator + blocks("Users and roles")[0])
    for host in hosts:
        host.run(*blocks("Give the clients their passwords"))
    expect_working_clients(hosts, TLS)
    site.run(operator + blocks("Enable authentication")[0])
    settings = f"{TLS}; ETCDCTL_USERNAME=root:PASSWORD"
    expect_working_clients(hosts, settings)
    wait_for_refreshes(hosts, settings)
    expect_no_deletion(first, since, settings)


def renewal(site):
    """The units continue beyond the end of the certificates with which they have started."""
    host = site.host(1).boot()
    # The certificates are valid for one day, of which this many seconds are left.
    seconds = 60
    site.run(f"faketime -f -{86_400 - seconds} quorate cert member n1=10.0.0.1 --days 1; cp certs/n1/server.crt old.crt")
    [_, copy_certificates] = blocks("Create certificates")
    copy_certificates = copy_certificates.replace("1 2 3", "1")
    [copy_settings, drop_in] = blocks("Switch a machine to TLS")
    site.run(copy_certificates + copy_settings)
    host.write("/etc/systemd/system/quorate.service.d/override.conf", drop_in)
    host.run("systemctl daemon-reload; systemctl start quorate quorate-dns")
    announce(host, is_patient=True)
    follow(host)
    wait_for_instances(host, [host])
    since = revision(host, TLS)

    site.run(f"openssl x509 -checkend 0 -in old.crt; quorate cert renew\n{copy_certificates}")
    site.wait_until("! openssl x509 -checkend 0 -in old.crt")
    # No connection from the time before may remain.
    host.run("systemctl restart quorate")
    expect_working_clients([host], TLS)
    wait_for_refreshes([host], TLS)
    expect_no_deletion(host, since, TLS)


def wait_for_refreshes(hosts, settings):
    """Waits until each announcer has extended the life of its key."""
    for host in hosts:
        command = f"{settings}\nquorate v2 --output json get /services/web/{host.name}"
        old = json.loads(hosts[0].run(command))["node"]["expiration"]
        wait_for(lambda command=command, old=old: json.loads(hosts[0].run(command))["node"]["expiration"] != old, f"a refresh of {host.name}")


SCENARIOS = (services, refused_login, roles, apache, resolved, secure, renewal)
