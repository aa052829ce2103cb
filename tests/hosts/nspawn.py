"""Hosts that boot Debian in systemd-nspawn, and the workstation of their operator."""

import contextlib
import os
import re
import shutil
import subprocess
from pathlib import Path

from support.checking import CheckFailed, eventually, expect, expect_equal
from support.manual import blocks

DEPLOY = Path(__file__).resolve().parents[2] / "deploy"
# In seconds, for anything that must happen.
PATIENCE = 120
PATH = "/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
# The exit code of systemd-nspawn after a reboot.
REBOOTED = 133
# The last parts of the addresses that hosts can have. The workstation has 10.0.0.100.
NUMBERS = range(1, 10)
# cloud-init only reads its seed from the disk, and runs the modules that deploy/systemd/cloud-config.yaml needs.
CLOUD_INIT = """
datasource_list: [NoCloud]
network: {config: disabled}
cloud_init_modules: [write-files]
cloud_config_modules: [runcmd]
cloud_final_modules: [scripts-user]
"""
# These would ask questions, or take processor time.
MASKED = ("systemd-firstboot.service", "console-getty.service", "apt-daily.timer", "apt-daily-upgrade.timer", "dpkg-db-backup.timer")
# On the workstation, `ssh` and `scp` reach a host by its name or its address.
REMOTE = r"""
pid() { local name=PID_${1##*[n.]}; echo "${!name}"; }
ssh() { nsenter --target "$(pid "$1")" --all --root --wd env -i PATH="$PATH" bash -c "${*:2}"; }
scp() { local target=${*: -1}; cp "${@:1:$#-1}" "/proc/$(pid "${target%%:*}")/root${target#*:}"; }
"""


def output(*argv):
    return subprocess.run(list(map(str, argv)), check=True, stdout=subprocess.PIPE, text=True).stdout


def wait_for(probe, what):
    return eventually(probe, PATIENCE, what, interval=1)


def mac(number):
    return f"02:00:00:00:00:{number:02}"


def typed(block):
    """The commands of a block that also shows their output."""
    return "\n".join(re.findall(r"^\$ (.+)", block, re.MULTILINE))


class Shell:
    def try_run(self, commands):
        try:
            return subprocess.run(self.argv(commands), capture_output=True, text=True, timeout=PATIENCE)
        except subprocess.TimeoutExpired:
            raise CheckFailed(f"{commands!r} still runs on {self.name}") from None

    def run(self, commands):
        done = self.try_run(commands)
        expect_equal(done.returncode, 0, f"the exit code of {commands!r} on {self.name}: {done.stdout} {done.stderr}")
        return done.stdout.strip()

    def wait_until(self, commands, prints=None):
        """Repeats commands until they succeed, and print the given words in any order."""
        done = None

        def is_met():
            nonlocal done
            done = self.try_run(commands)
            return done.returncode == 0 and (prints is None or sorted(done.stdout.split()) == sorted(prints))

        try:
            wait_for(is_met, f"{commands!r} on {self.name}, with the output {prints}")
        except CheckFailed as error:
            raise CheckFailed(f"{error}. The last result: {done and (done.returncode, done.stdout, done.stderr)}") from None


class Host(Shell):
    """A host with the name nNUMBER and the address 10.0.0.NUMBER. Its disk has the changes to its layers, and survives a power cut."""

    def __init__(self, site, number, layers, copy_of=None):
        self.site, self.name, self.number, self.layers, self.pid = site, f"n{number}", number, layers, None
        self.directory = site.directory / self.name
        self.disk, self.root, work = (self.directory / name for name in ("disk", "root", "work"))
        for path in (self.disk, self.root, work):
            path.mkdir(parents=True)
        if copy_of:
            output("cp", "--archive", "--no-target-directory", copy_of.disk, self.disk)
        lower = ":".join(map(str, layers))
        output("mount", "--types=overlay", f"--options=lowerdir={lower},upperdir={self.disk},workdir={work}", "overlay", self.root)
        self.write("/etc/hostname", f"{self.name}\n")
        site.hosts.append(self)

    @property
    def address(self):
        return f"10.0.0.{self.number}"

    def own(self, text):
        """Changes commands or settings for the first machine of the manual to those for this one."""
        return re.sub(r"\b10\.0\.0\.1\b", self.address, text).replace("certs/n1/", f"certs/{self.name}/")

    def path(self, name):
        return self.root / name.lstrip("/")

    def write(self, name, text, mode=None):
        self.path(name).parent.mkdir(parents=True, exist_ok=True)
        self.path(name).write_text(text)
        if mode:
            self.path(name).chmod(mode)

    def argv(self, commands):
        enter = ["nsenter", f"--target={self.pid}", "--all", "--root", "--wd", "env", "-i", "HOME=/root", f"PATH={PATH}"]
        return [*enter, "bash", "-euo", "pipefail", "-c", commands]

    def show(self, unit, name="ActiveState"):
        return self.run(f"systemctl show --value --property={name} {unit}")

    def log(self, unit):
        return self.run(f"journalctl --boot --output=cat --unit={unit}")

    def power_on(self, is_plugged=True):
        # With permanent neighbours, packets to a dead host vanish, and cause no error.
        neighbours = "".join(f"[Neighbor]\nAddress=10.0.0.{number}\nLinkLayerAddress={mac(number)}\n" for number in NUMBERS)
        network = f"[Match]\nName=eth0\n[Network]\nAddress={self.address}/24\nGateway=10.0.0.100\nLinkLocalAddressing=no\n{neighbours}"
        self.write("/etc/systemd/network/eth0.network", network)
        output("ip", "netns", "add", self.name)
        output(*f"ip link add {self.name} master switch type veth peer name eth0 address {mac(self.number)} netns {self.name}".split())
        if is_plugged:
            self.plug_in()

        cgroup = Path("/sys/fs/cgroup", self.name)
        cgroup.mkdir(exist_ok=True)
        # With `--console=passive`, systemd blocks when nobody reads its messages.
        options = "--boot --keep-unit --register=no --console=read-only --capability=CAP_NET_ADMIN --link-journal=no --resolv-conf=off"
        argv = ["systemd-nspawn", *options.split(), f"--machine={self.name}", f"--network-namespace-path=/run/netns/{self.name}"]
        with open(self.directory / "console", "a") as console:
            self.process = subprocess.Popen(
                [*argv, "--timezone=off", f"--directory={self.root}"], stdout=console, stderr=console,
                env=os.environ | {"SYSTEMD_NSPAWN_UNIFIED_HIERARCHY": "1"}, preexec_fn=lambda: (cgroup / "cgroup.procs").write_text("0"),
            )  # fmt: skip
        self.pid = eventually(self.find_systemd, PATIENCE, f"systemd runs on {self.name}")
        return self

    def find_systemd(self):
        expect(self.process.poll() is None, f"{self.name} has stopped: {(self.directory / 'console').read_text()}")
        with contextlib.suppress(OSError):
            for child in Path(f"/proc/{self.process.pid}/task/{self.process.pid}/children").read_text().split():
                if Path(f"/proc/{child}/comm").read_text() == "systemd\n":
                    return child
        return None

    def plug_in(self):
        output("ip", "link", "set", self.name, "up")

    def wait_for_boot(self):
        self.wait_until("systemctl is-active multi-user.target")
        return self

    def boot(self):
        return self.power_on().wait_for_boot()

    def shut_down(self):
        self.try_run("systemctl poweroff")
        self.process.wait(PATIENCE)
        self.power_cut()

    def reboot(self, commands):
        """Runs commands that end with a reboot. With `--keep-unit`, systemd-nspawn then exits instead of starting the host again."""
        self.try_run(commands)
        expect(self.process.wait(PATIENCE) == REBOOTED, f"{self.name} has stopped without a reboot")
        self.power_cut()
        return self.boot()

    def power_cut(self):
        """Unplugs the host first, so that the others get no sign of its end."""
        output("ip", "link", "delete", self.name)
        if self.process.poll() is None:
            os.kill(int(self.pid), 9)
        self.process.wait(PATIENCE)
        output("ip", "netns", "delete", self.name)
        self.pid = None


class Site(Shell):
    """The network of one scenario. Its commands run on the workstation."""

    name = "the workstation"

    def __init__(self, root, scratch, directory):
        self.root, self.scratch, self.directory, self.hosts = root, scratch, directory, []
        self.image, self.url, self.secret = scratch / "image", None, None
        expect_equal(os.getpid(), 1, "the process ID, which shows that the scenario has its own namespaces")
        directory.mkdir()
        for kind, path in (("tmpfs", "/run"), ("tmpfs", directory), ("cgroup2", "/sys/fs/cgroup")):
            output("mount", "--no-mtab", f"--types={kind}", kind, path)
        for command in ("link set lo up", "link add switch up type bridge", "address add 10.0.0.100/24 dev switch"):
            output("ip", *command.split())

    def argv(self, commands):
        variables = [f"PID_{host.number}={host.pid}" for host in self.hosts if host.pid]
        variables += [f"PATH={PATH}:{self.image}/usr/bin", "ETCDCTL_ENDPOINTS=http://10.0.0.1:4001"]
        return ["env", "-i", f"--chdir={self.directory}", *variables, "bash", "-euo", "pipefail", "-c", REMOTE + commands]

    def debian(self, number):
        """A host without the package, switched off."""
        host = Host(self, number, [self.root])
        host.write("/etc/cloud/cloud.cfg.d/test.cfg", CLOUD_INIT)
        host.write("/etc/cloud/cloud-init.disabled", "")
        # One worker, and no default site on port 80.
        host.write("/etc/nginx/nginx.conf", "pid /run/nginx.pid; events {} http { access_log off; include conf.d/*.conf; }\n")
        output("systemctl", f"--root={host.root}", "--quiet", "mask", *MASKED)
        output("systemctl", f"--root={host.root}", "--quiet", "enable", "systemd-networkd", "systemd-networkd-wait-online")
        return host

    def install(self, host, package="current.deb", options=""):
        """Returns what the installation prints."""
        [command, *_] = blocks("Install")
        file = host.path(f"/root/{command.split()[-1]}")
        shutil.copy(self.scratch / package, file)
        printed = host.run(f"cd /root; {command.strip()} --yes {options} 2>&1")
        file.unlink()
        return printed

    def build_image(self):
        """Installs the package, and deletes the ID of the machine, as `cloud-init clean --machine-id` does."""
        host = self.debian(1).boot()
        self.install(host)
        host.shut_down()
        host.path("/etc/machine-id").unlink()
        output("find", host.path("/var/log/journal"), "-mindepth", "1", "-delete")
        output("cp", "--archive", host.disk, self.image)

    def host(self, number):
        """A new host from the image, switched off."""
        return Host(self, number, [self.image, self.root])

    def start_discovery(self):
        host = self.host(9).boot()
        [commands] = blocks("Start the discovery service")
        self.url = host.run(typed(commands))
        self.create_secret()
        return host

    def create_secret(self):
        self.run(blocks("Create the secret")[0])
        self.secret = self.run("cat secret")

    def cloud_host(self, number, more_commands=""):
        """A new host with the user data that the package has as an example, switched off."""
        host = self.host(number)
        user_data = host.path("/usr/share/doc/quorate/examples/cloud-config.yaml").read_text()
        user_data = user_data.replace("http://HOST:4001/TOKEN", self.url).replace("REPLACE-ME", self.secret)
        host.write("/var/lib/cloud/seed/nocloud/user-data", user_data + more_commands)
        host.write("/var/lib/cloud/seed/nocloud/meta-data", f"instance-id: {host.name}\n")
        host.path("/etc/cloud/cloud-init.disabled").unlink()
        return host

    def configure(self, host, has_secret=True):
        """Writes the settings of a running machine of the fleet. Returns the command that starts its daemon. Without the secret, the
        machine serves clients on other hosts too. Without a discovery service, it gets a list."""
        [settings, start] = blocks("Run a daemon on each machine")
        if has_secret:
            host.write("/root/secret", self.secret)
            host.run(f"cd /root; {blocks('Create the secret')[1]}")
        else:
            settings = re.sub("ETCD_CLUSTER_SECRET_FILE=.*", "ETCD_ADDR=10.0.0.1:4001", settings)
        if self.url:
            settings = host.own(settings).replace("http://10.0.0.9:4001/TOKEN", self.url)
        else:
            settings = blocks("Use a list instead of a token")[0].replace("ADDR=10.0.0.1:", f"ADDR={host.address}:")
        host.write("/etc/default/quorate", settings)
        return typed(start)

    def fleet(self, has_secret=True):
        """Starts the discovery service and three machines."""
        self.start_discovery()
        return self.add_machines((1, 2, 3), has_secret)

    def add_machines(self, numbers, has_secret=True, running=()):
        """Returns new machines, when they are one healthy cluster with those that are `running`."""
        hosts = [self.host(number).power_on() for number in numbers]
        for host in hosts:
            # Without this option, the first two would each wait for 30 seconds.
            host.wait_for_boot().run(f"{self.configure(host, has_secret)} --no-block")
        self.wait_healthy([*running, *hosts])
        return hosts

    def wait_healthy(self, hosts):
        """Waits until exactly these hosts are the members of one healthy cluster."""
        for host in hosts:
            host.wait_until("systemctl is-active quorate; curl --silent --fail http://127.0.0.1:4001/health")
        peers = [f"peerURLs=http://{host.address}:7001" for host in hosts]
        hosts[0].wait_until("quorate status > /dev/null; quorate v2 member list | grep --only-matching 'peerURLs=[^ ]*'", peers)

    def save_logs(self, directory):
        shutil.rmtree(directory, ignore_errors=True)
        directory.mkdir(parents=True)
        for host in self.hosts:
            with open(directory / f"{host.name}.log", "w") as file:
                subprocess.run(["journalctl", "--merge", f"--directory={host.path('/var/log/journal')}"], stdout=file, stderr=file)
        print(f"the journals of the hosts are in {directory}")
