"""Installs the packages on machines with systemd, and runs the commands of the manual there."""

import os
import pathlib
import re

from support.checking import MOUNTS, check, eventually, expect, expect_equal
from support.machines import Machine, Network
from support.manual import ADD_THROUGH_V2, ADDRESSES_FOR_V2, MANUAL, blocks, restore_command
from support.packages import build_packages, unpack_image

# Blocks of the manual that no check runs, by their beginning.
NOT_RUN = {
    "$ ": "The checks `tutorial` and `documented-*` run these commands, and compare what they print.",
    "docker load": "There is no container engine; `run_image` runs the image without one.",
    "ctr -n k8s.io": "tests/node/run loads the image like this.",
    "etcd:\n": "tests/node/run gives kubeadm this configuration.",
    "etcdctl --endpoints https://127.0.0.1:2379 --cacert /etc/kubernetes": "tests/node/run saves a snapshot like this.",
    "cargo install": ".ci/run runs this command.",
    "openssl pkcs12": "It asks for a password at the terminal.",
    "quorate ctl --endpoints http://HOST:2379 put /_etcd": "The checks `discovery-v3-*` form clusters like this.",
    "quorate v2 announce": "The check `announce` runs this command.",
    "quorate ctl lock": "The checks `lock-*` run this command.",
    "quorate v2 elect": "The checks `elect-*` run this command.",
    "quorate ctl member promote": "The check `healing-operator` runs this command.",
    "etcdctl --user root role add guest": "The check `v3-erlang-with-a-password` adds this role.",
    "quorate import": "The suites `migration` and `import` run these commands with real etcd servers.",
    "kube-apiserver": "The checks `kubernetes-*` start the API server with these flags.",
    "cp -a /var/lib/etcd": "The suite `import` converts copies of data directories.",
}


def install(machine, packages, network, number):
    """Installs the Debian package on the first machine, and the archive on the others. Sets the addresses."""
    network.connect(machine, number)
    [debian, archive, *_] = blocks("Install")
    # The test has no access to other packages, and all dependencies are installed.
    command = debian.replace("apt install", "dpkg --install") if number == 1 else archive
    [file] = [path for path in packages.iterdir() if path.name in command]
    machine.copy(file, f"/root/{file.name}")
    machine.run(f"cd /root; {command}", timeout=180)
    [settings, *_] = blocks("Form a cluster from a list")
    machine.write("/etc/default/quorate", re.sub(r"(ADDR=10.0.0.)1", rf"\g<1>{number}", settings).encode())


@check("packages", timeout=600, needs=[MOUNTS])
def packages(ctx):
    """Checks the packages in the directory `PACKAGES`, or else packs the programs of this run."""
    built = pathlib.Path(os.getenv("PACKAGES") or build_packages(ctx))
    run_image(ctx, built)
    run_cluster(ctx, built)


def run_image(ctx, packages):
    """Runs the container image without an engine."""
    root, config = unpack_image(ctx, *packages.glob("*-image-amd64.tar"))
    program = ["/usr/sbin/chroot", f"--userspec={config['User']}", root, *config["Entrypoint"]]
    member = ctx.member("image", "-name", "image", "-addr", "{client}", "-peer-addr", "{peer}", data=False)
    member.argv = [*program, *member.argv[1:]]
    member.env = dict(variable.split("=", 1) for variable in config["Env"])
    member.start()
    ctx.wait_healthy([member])
    ctx.put(member, "/a", "1")
    expect_equal(f"{(root / 'var/lib/quorate/member').stat().st_uid}", config["User"].split(":")[0], "the owner of the data")
    member.stop()
    for tool in (["check", "/var/lib/quorate"], ["backup", "--data-dir", "/var/lib/quorate", "--out", "/tmp/keys.gz"]):
        done = ctx.run(*program, *tool, env={"TMPDIR": "/tmp"})
        expect_equal(done.returncode, 0, f"{tool[0]} in the image: {done.stderr}")


def run_cluster(ctx, packages):
    network = Network(ctx)
    machines = {number: Machine(ctx, f"n{number}") for number in (1, 2, 3, 4)}
    for number, machine in machines.items():
        install(machine, packages, network, number)
    n1, n2, n3, n4 = machines.values()
    # Debian's etcdctl is installed here, and must stay.
    n1.run("test ! -L /usr/bin/etcdctl; quoratectl --version; man --where quorate quoratectl")
    pages = n1.run("cd /usr/share/doc/quorate; zcat README.md.gz api-v2.md.gz api-v3.md.gz api-admin.md.gz")
    expect("[v3 API](api-v3.md)" in pages, "the installed manual does not link to the installed reference")
    book = n1.run("cat /usr/share/doc/quorate/html/index.html")
    expect('href="api-v3.html"' in book, "the installed book does not link to its reference")
    expect(re.search(r"commit [0-9a-f]{12}", n1.run("quorate version")), "the version of the program names no commit")
    expect("API version: 3" in n1.run("quoratectl version"), "the client does not pass on a command of v3")

    [_, start, look] = blocks("Form a cluster from a list")
    n1.run("systemctl start --no-block quorate")
    status = "systemctl show --property StatusText quorate"
    eventually(lambda: "; no connection to n" in n1.run(status), 20, "the status names the missing members")
    for machine in (n2, n3, n1):
        machine.run(start)
    network.run("export ETCDCTL_ENDPOINTS=http://10.0.0.1:4001\n" + look)
    eventually(lambda: "leader" in n1.run(status) and "no connection" not in n1.run(status), 10, "the status names the leader")
    n1.run("systemctl reload quorate; systemctl is-active quorate")

    network.env["ETCDCTL_ENDPOINTS"] = ",".join(f"http://10.0.0.{number}:4001" for number in (1, 2, 3))
    network.run("quorate v2 set /before 1")
    [look] = blocks("Operating Quorate")
    n1.run(look)
    [both_apis] = blocks("The v3 API beside v2")
    printed = network.run(both_apis).split()
    expect_equal([printed.count(f"/greetings/{api}") for api in ("v2", "v3")], [2, 2], "how many tools list the keys")
    for block in blocks("Restart a member") + blocks("Rolling upgrade"):
        n1.run(block)
    n3.power_off()
    replace(network, n4)
    use(network, n1)
    # n1 has the Debian package, and n2 the archive.
    for machine in (n1, n2):
        keep_archive(network, machine)
    serve_names(network, n1)

    firewall(network, n1)
    for old in (n2, n4):
        old.run("systemctl stop quorate")
    restore_service(n1)
    n1.run("dpkg --remove quorate; ! systemctl is-active quorate; test -d /var/lib/quorate/member", timeout=180)
    expect(n1.try_run("systemctl is-active quorate-archive").returncode != 0, "the archiver runs without its package")


def replace(network, new):
    """Replaces n3, which has failed, with n4, through v2. The check `documented-recovery` does that through v3."""
    [*_, start] = blocks("Replace a dead machine")
    listed = network.run("quorate v2 member list")
    dead = re.search(r"(\w+): name=n3 ", listed)[1]
    network.run(f"quorate v2 member remove {dead}")
    printed = re.findall(r"^ETCD_.*\n", network.run(ADD_THROUGH_V2), re.MULTILINE)
    names = [line.partition("=")[0] for line in printed]
    expect_equal(names, ["ETCD_NAME", "ETCD_INITIAL_CLUSTER", "ETCD_INITIAL_CLUSTER_STATE"], "the settings that `member add` prints")
    new.write("/etc/default/quorate", "".join([*printed, ADDRESSES_FOR_V2]).encode())
    new.run(start)
    eventually(lambda: "n4" in network.run("quorate v2 member list"), 20, "the new member is listed")
    eventually(lambda: network.try_run("curl --fail --silent http://10.0.0.4:4001/health").returncode == 0, 60, "n4 is healthy")
    expect_equal(network.run("quorate v2 --endpoints http://10.0.0.4:4001 get /before"), "1\n", "an old key on the new member")


def restore_service(machine):
    """Creates a cluster with a single member from its own daily backup."""
    file = pathlib.Path(machine.run("ls /var/lib/quorate-backup/*.gz").splitlines()[-1])
    machine.run(f"cp {file} /var/lib/quorate.restore")
    machine.run(re.sub(r",n2=\S+", "", blocks("Restore")[0]), timeout=60)
    eventually(lambda: machine.try_run("curl --fail --silent http://10.0.0.1:4001/health").returncode == 0, 30, "the restored member is healthy")
    expect_equal(machine.run("quoratectl --endpoints http://10.0.0.1:4001 get /before"), "1\n", "a key from the backup")


def use(network, member):
    """Runs the commands that need a running cluster."""
    [_, wait] = blocks("Remove a member")
    member.run(wait)
    for block in [*blocks("Logs"), *blocks("Discovery URLs")]:
        member.run(block.replace("HOST", "10.0.0.1"))
    [file] = blocks("Configuration files")
    member.write("/tmp/n1.yml", file.encode())
    member.run("quorate config -config-file /tmp/n1.yml")
    [example] = blocks("Check a configuration")
    command, _, printed = example.partition("\n")
    expect_equal(member.run(command.removeprefix("$ ")), printed, f"the output of {command!r}")
    [backup, _, timer] = blocks("Back up")
    printed = network.run(backup)
    expect("/before" in printed.splitlines(), f"the backup does not contain the key: {printed!r}")
    network.run(restore_command())
    member.run(timer)
    member.run("systemctl start quorate-backup; quorate check /var/lib/quorate-backup/*.gz")


def keep_archive(network, machine):
    """Starts the unit of the archive, and restores a key from its directory."""
    [_, enable, _] = blocks("Keep an archive")
    machine.run(f"mkdir -p /etc/quorate; echo ETCDCTL_ENDPOINTS={network.env['ETCDCTL_ENDPOINTS']} > /etc/quorate/backup.env; {enable}")
    has_point = "quorate check /var/lib/quorate-archive"
    eventually(lambda: machine.try_run(has_point).returncode == 0 and "revision" in machine.run(has_point), 60, "the first base", 0.5)
    revision = re.search(r"revision (\d+)", machine.run(has_point))[1]
    machine.run(f"quorate restore /var/lib/quorate-archive --until {revision} -name n1 -data-dir /tmp/point")
    machine.run("cd /tmp; quorate backup --data-dir point --out point.gz; quorate check --json point.gz | grep /before")
    machine.run("curl --fail --silent http://127.0.0.1:4003/metrics | grep ^quorate_archive_lag_seconds")
    expect_equal(machine.run("stat --format '%U %a' /var/lib/quorate-archive"), "quorate 700\n", "the owner and the mode of the archive")


def serve_names(network, machine):
    """Starts the unit of `quorate dns`, on the port that needs a capability."""
    settings = f"ETCDCTL_ENDPOINTS={network.env['ETCDCTL_ENDPOINTS']} QUORATE_DNS_LISTEN=127.0.0.2:53"
    machine.run(f"printf '%s\\n' {settings} > /etc/quorate/dns.env; systemctl enable --now quorate-dns")
    network.run("quorate v2 set /services/mail/1 10.0.0.25:25")
    look_up = "dig @127.0.0.2 +short mail.quorate.internal"
    eventually(lambda: machine.try_run(look_up).stdout == "10.0.0.25\n", 60, "the name of a service", 0.5)
    machine.run("curl --fail --silent http://127.0.0.1:4004/metrics | grep '^quorate_dns_stale'")


@check("documented-completely")
def completely(ctx):
    """Each block of commands or settings is run by a check, or listed in `NOT_RUN`."""
    names = ("../hosts/lifecycle.py", "../hosts/locks.py", "../hosts/recipes.py", "backup/changes.py", "backup/copied_directories.py", "backup/undo.py")
    names += ("commands/lock_queues.py", "healing/settings.py", "manual/client_recipes.py", "manual/packages.py", "manual/runbooks.py")
    names += ("manual/service_recipes.py", "manual/tls_and_users.py", "manual/tutorial.py", "recovery/after_recovery.py")
    names += ("recovery/small_revisions.py", "security/cluster_secret.py", "security/shared_teams.py", "security/tenants.py")
    names += ("start/etcd_swap.py", "support/lookups.py")
    source = "".join((pathlib.Path(__file__).parents[1] / name).read_text() for name in names)
    # `cargo test` compiles and runs the blocks of Rust, and the check `documented-clients` runs those of Python.
    # `tests/run guest` runs the block that needs a feature of tokio, which rustdoc must ignore.
    manual = re.sub(r"^```(?:rust|rust,ignore|python)\n.*?^```", "", MANUAL, flags=re.MULTILINE | re.DOTALL)
    for section in re.split(r"^(?=#+ )", manual, flags=re.MULTILINE)[1:]:
        heading = section.splitlines()[0].lstrip("# ")
        if f'blocks("{heading}")' in source:
            continue
        for block in re.findall(r"(?:^ {4,}.+\n)+", section, re.MULTILINE):
            listed = any(block.strip().startswith(beginning) for beginning in NOT_RUN)
            expect(listed, f"no check runs these commands of the section {heading!r}:\n{block}")


def firewall(network, machine):
    """Applies the firewall rules to a machine. The workstation is a client, but not a member."""
    [rules, apply, *_] = blocks("Firewall")
    machine.write("/etc/nftables.conf", rules.encode())
    machine.run(apply)
    reach = "curl --silent --max-time 2 --output /dev/null http://10.0.0.1:{}/version"
    expect_equal(network.try_run(reach.format(4001)).returncode, 0, "exit code for the client port")
    expect_equal(network.try_run(reach.format(7001)).returncode, 28, "exit code for the peer port, which must time out")
    eventually(lambda: network.try_run("quorate v2 cluster-health").returncode == 0, 10, "a healthy cluster behind the firewall")
