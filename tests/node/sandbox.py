"""Namespaces in which a kubelet cannot change the machine, and a record of the machine that proves it."""

import contextlib
import os
import shutil
import subprocess
from pathlib import Path

from support.checking import eventually, expect

CGROUPS = Path("/sys/fs/cgroup")
NAMESPACES = ("mnt", "net", "pid", "uts", "ipc", "cgroup")
# An address for documentation. The namespace has no other network than this one and that of the pods.
NAME, ADDRESS = "node", "192.0.2.1"
# A kubelet writes these values for the whole machine, unless it finds them.
KUBELET_SYSCTLS = {
    "kernel/panic": 10, "kernel/panic_on_oops": 1, "vm/overcommit_memory": 1, "vm/panic_on_oom": 0,
    "kernel/keys/root_maxkeys": 1_000_000, "kernel/keys/root_maxbytes": 25_000_000,
}  # fmt: skip
# These files in /proc/sys can be written, but are no settings.
COUNTERS = ("ns_last_pid", "stat_refresh")
NODE_PATHS = (
    "/etc/kubernetes", "/etc/cni", "/etc/containerd", "/opt/containerd", "/run/containerd", "/usr/libexec/kubernetes",
    "/var/lib/cni", "/var/lib/containerd", "/var/lib/etcd", "/var/lib/kubelet", "/var/log/containers", "/var/log/pods",
)  # fmt: skip


def output(*argv):
    return subprocess.run(list(map(str, argv)), check=True, stdout=subprocess.PIPE, text=True).stdout


def namespaces():
    return [os.readlink(f"/proc/self/ns/{kind}") for kind in NAMESPACES]


def own_cgroups():
    """The directory of this process in each hierarchy, by the controllers of the hierarchy. Version 2 has none."""
    found = {}
    for line in Path("/proc/self/cgroup").read_text().splitlines():
        _, controllers, path = line.split(":", 2)
        hierarchy = CGROUPS / (controllers.removeprefix("name=") or "unified")
        if hierarchy.is_dir():
            found[controllers] = hierarchy / path.lstrip("/")
    return found


def machine_state():
    """What a node would change without the sandbox, as a set of lines."""
    state = set()
    for path in Path("/proc/sys").rglob("*"):
        with contextlib.suppress(OSError):
            if path.is_file() and path.stat().st_mode & 0o200 and path.name not in COUNTERS:
                state.add(f"{path} = {path.read_text().strip()}")
    state |= {f"mount {line}" for line in Path("/proc/self/mounts").read_text().splitlines()}
    state |= {f"cgroup {path}" for parent in own_cgroups().values() for path in parent.iterdir() if path.is_dir()}
    state |= {f"module {path.name}" for path in Path("/sys/module").glob("*")}
    state |= {f"file {path} {path.stat().st_mtime_ns}" for path in map(Path, NODE_PATHS) if path.exists()}
    for command in ("uname --nodename", "ip -brief address", "ip route", "nft --stateless list ruleset", "iptables-save"):
        if shutil.which(command.split()[0]):
            state |= {f"{command}: {line}" for line in output(*command.split()).splitlines() if not line.startswith(("#", ":"))}
    return state


def remove_cgroup(directory):
    # A frozen process does not die, and runc freezes containers for a moment.
    for state in directory.rglob("freezer.state"):
        state.write_text("THAWED")
    with contextlib.suppress(OSError):
        for path, _, _ in os.walk(directory, topdown=False):
            os.rmdir(path)
    return not directory.exists()


@contextlib.contextmanager
def child_cgroups():
    """Creates a child of each current cgroup, so that the limits of the caller also apply to the node."""
    parents = own_cgroups()
    expect("memory" in parents, "needs cgroup v1: with v2, the test would have to enable controllers for the machine")
    with contextlib.ExitStack() as stack:
        children = [parent / f"quorate-node-{os.getpid()}" for parent in parents.values()]
        for child in children:
            child.mkdir()
            stack.callback(eventually, lambda child=child: remove_cgroup(child), 120, f"the removal of {child}", 0.5)
            for name in ("cpuset.cpus", "cpuset.mems"):
                if (child / name).exists():
                    (child / name).write_text((child.parent / name).read_text())
            # By default, the six programs of the node together would get the processor time of a single one.
            if (child / "cpu.shares").exists():
                (child / "cpu.shares").write_text(str(6 * 1024))
        yield children


def run(argv, path):
    """Runs a program in new namespaces, and returns its exit code. All processes that it has started end with it."""
    with child_cgroups() as cgroups:

        def join_cgroups():
            for cgroup in cgroups:
                (cgroup / "cgroup.procs").write_text("0")

        unshare = "unshare --mount --net --pid --uts --ipc --cgroup --propagation=private --mount-proc --kill-child".split()
        # As the first process, bash collects the orphans of containerd.
        init = ["bash", "-c", '"$@"; exit $?', "bash"]
        env = {"PATH": path, "HOME": "/run", "TMPDIR": "/run"}
        with subprocess.Popen([*unshare, *init, *map(str, argv)], env=env, preexec_fn=join_cgroups) as process:
            try:
                return process.wait()
            finally:
                process.kill()


def mount(*arguments):
    output("mount", "--no-mtab", *arguments)


def enter(directory, outside):
    """Prepares the namespaces of `run`. All files that the node writes are in `directory`, or in memory."""
    expect(len(outside) == len(NAMESPACES) and not set(outside) & set(namespaces()), "this process shares a namespace with the machine")
    mount_files(directory)
    mount_kernel()
    mount("--make-rshared", "/")
    output("hostname", NAME)
    for command in ("link set lo up", "link add node0 type bridge", f"address add {ADDRESS}/24 dev node0", "link set node0 up"):
        output("ip", *command.split())
    Path("/proc/sys/net/ipv4/ip_forward").write_text("1")


def mount_files(directory):
    mount("--bind", directory, directory)
    etc = directory / "etc"
    etc.mkdir()
    for name in ("group", "ld.so.cache", "os-release", "passwd"):
        shutil.copy(f"/etc/{name}", etc)
    (etc / "hosts").write_text(f"127.0.0.1 localhost\n{ADDRESS} {NAME}\n")
    (etc / "machine-id").write_text(os.urandom(16).hex() + "\n")
    (etc / "resolv.conf").touch()
    for path in ("etc", "opt", "var/lib", "var/log"):
        (directory / path).mkdir(parents=True, exist_ok=True)
        mount("--bind", directory / path, f"/{path}")
    for path in ("/run", "/dev/shm"):
        mount("--types=tmpfs", "tmpfs", path)
    mount("--options=remount,bind,ro", "/")


def mount_kernel():
    # Only the settings of the network belong to the namespace.
    mount("--bind", "/proc/sys/net", "/proc/sys/net")
    mount("--rbind", "/proc/sys", "/proc/sys")
    mount("--options=remount,bind,ro", "/proc/sys")
    for name, value in KUBELET_SYSCTLS.items():
        file = Path("/run", name.replace("/", "."))
        file.write_text(f"{value}\n")
        mount("--bind", file, f"/proc/sys/{name}")
    hierarchies = own_cgroups()
    output("umount", "--no-mtab", "--lazy", "/sys")
    mount("--types=sysfs", "--options=ro", "sysfs", "/sys")
    mount("--types=tmpfs", "tmpfs", CGROUPS)
    # In a cgroup namespace, a new mount shows only the cgroup of the namespace and its children.
    for controllers, path in hierarchies.items():
        path.mkdir()
        kind = ["--types=cgroup", f"--options={controllers}"] if controllers else ["--types=cgroup2"]
        mount(*kind, "cgroup", path)
