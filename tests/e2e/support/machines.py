"""Machines with a systemd, a hostname and an address of their own, for the commands in the manual.

Each machine is a set of namespaces. Its files are those of this machine, and changes to them are kept in memory.
"""

import contextlib
import os
import pathlib
import subprocess

from support.checking import eventually, expect, expect_equal

BOOT = """
set -e
mount -t tmpfs tmpfs "$1"
mkdir "$1/changes" "$1/work" "$1/root"
mount -t overlay overlay -o "lowerdir=/,upperdir=$1/changes,workdir=$1/work" "$1/root"
cd "$1/root"
mount -t proc proc proc
mount -t sysfs sysfs sys
mount -t cgroup2 cgroup2 sys/fs/cgroup
mount -t tmpfs tmpfs run
mount -t tmpfs tmpfs tmp
mount --rbind /dev dev
echo "$2" > etc/hostname
tr -d - < /proc/sys/kernel/random/uuid > etc/machine-id
rm -rf etc/systemd/system/*.wants usr/sbin/policy-rc.d
printf '[Unit]\nDefaultDependencies=no\n' > etc/systemd/system/test.target
exec chroot . /usr/bin/env -i container=test /lib/systemd/systemd --system --unit=test.target --log-target=console --show-status=no
"""


class Machine:
    """A machine that runs systemd. `address` is reachable from the machines of the same `Network`."""

    def __init__(self, ctx, name):
        self.ctx, self.name = ctx, name
        directory = ctx.dir / f"machine-{name}"
        directory.mkdir()
        self.log = ctx.dir / f"machine-{name}.log"
        with open(self.log, "wb") as log:
            self.process = subprocess.Popen(
                ["unshare", "--mount", "--pid", "--fork", "--cgroup", "--uts", "--ipc", "--net", "--kill-child",
                 "bash", "-c", BOOT, "boot", directory, name],
                stdin=subprocess.DEVNULL, stdout=log, stderr=log,
            )  # fmt: skip
        ctx.cleanups.append(self.power_off)
        self.pid = eventually(self.find_systemd, 10, f"{name} has started: {self.log.read_text()}")
        eventually(lambda: self.try_run("systemctl is-active test.target").returncode == 0, 20, f"{name} has booted", interval=0.5)
        self.run("ip link set lo up")

    def find_systemd(self):
        """The process ID of the machine's systemd, as this machine sees it."""
        expect(self.process.poll() is None, f"{self.name} has stopped: {self.log.read_text()}")
        children = pathlib.Path(f"/proc/{self.process.pid}/task/{self.process.pid}/children").read_text().split()
        with contextlib.suppress(OSError):
            if children and pathlib.Path(f"/proc/{children[0]}/comm").read_text() == "systemd\n":
                return children[0]
        return None

    def try_run(self, commands, env=None, timeout=60):
        """Runs commands as root."""
        enter = ["nsenter", "--target", self.pid, "--all", "--root", "--wd", "env", "-i", "HOME=/root", "PATH=/usr/sbin:/usr/bin:/sbin:/bin"]
        enter += [f"{name}={value}" for name, value in (env or {}).items()]
        return self.ctx.run(*enter, "bash", "-euo", "pipefail", "-c", commands, timeout=timeout)

    def run(self, commands, **options):
        done = self.try_run(commands, **options)
        expect_equal(done.returncode, 0, f"exit code of {commands!r} on {self.name}: {done.stdout!r} {done.stderr!r}")
        return done.stdout

    def copy(self, source, target):
        """Copies a file of this machine to the other one."""
        self.write(target, pathlib.Path(source).read_bytes())

    def write(self, target, content):
        with open(f"/proc/{self.pid}/root{target}", "wb") as file:
            file.write(content)

    def power_off(self):
        """The machine stops at once, like in a power failure."""
        self.process.kill()
        self.process.wait()


class Network:
    """Connects machines with the addresses 10.0.0.1, 10.0.0.2 and so on to the workstation of their operator."""

    def __init__(self, ctx):
        self.ctx, self.name = ctx, f"e2e-{os.getpid()}"
        self.ip("netns", "add", self.name)
        ctx.cleanups.append(lambda: subprocess.run(["ip", "netns", "delete", self.name], check=False))
        self.ip("-n", self.name, "link", "add", "switch", "type", "bridge")
        self.ip("-n", self.name, "link", "set", "switch", "up")
        self.ip("-n", self.name, "address", "add", "10.0.0.100/24", "dev", "switch")
        self.env = {}
        self.env["PATH"] = f"{os.path.dirname(ctx.programs['quorate'])}:{os.environ['PATH']}"

    def ip(self, *arguments):
        done = self.ctx.run("ip", *arguments)
        expect_equal(done.returncode, 0, f"ip {' '.join(map(str, arguments))}: {done.stderr}")

    def connect(self, machine, number):
        port = f"port{number}"
        self.ip("-n", self.name, "link", "add", port, "type", "veth", "peer", "name", "eth0", "netns", machine.pid)
        self.ip("-n", self.name, "link", "set", port, "master", "switch", "up")
        machine.run(f"ip address add 10.0.0.{number}/24 dev eth0 && ip link set eth0 up")

    def try_run(self, commands, timeout=60):
        """Runs commands on the workstation."""
        script = f"set -euo pipefail\ncd {self.ctx.dir}\n{commands}"
        return self.ctx.run("ip", "netns", "exec", self.name, "bash", "-c", script, env=self.env, timeout=timeout)

    def run(self, commands, timeout=60):
        done = self.try_run(commands, timeout)
        expect_equal(done.returncode, 0, f"exit code of {commands!r}: {done.stdout!r} {done.stderr!r}")
        return done.stdout
