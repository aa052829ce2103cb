"""Data directories that are full, hang, turn read-only, are deleted, or are covered by a mount."""

import contextlib
import errno
import hashlib
import shutil
import subprocess
import time

from support.checking import FLEET, MOUNTS, check, expect, expect_equal
from support.cluster import ROOT, can_write, connect, credentials, request
from support.disks import HANGS, FaultyDisk, ballast, fill, give_own_disk
from support.fleet import Fleet, answering_name, probe, wait_for, wait_for_log
from support.operating import PATIENCE, Client, endpoints, metric, quorate, start_restored
from support.programs import start


def mount(ctx, *arguments):
    subprocess.run(["mount", *arguments], check=True)
    ctx.cleanups.append(lambda: subprocess.run(["umount", "--lazy", arguments[-1]], check=False, capture_output=True))


def alarm(member, name):
    return metric(member.url, f'quorate_alarm{{type="{name}"}}')


def wait_for_detour(machine):
    wait_for(lambda: answering_name(machine) not in (False, machine.name), f"{machine.name} forwards its clients")


def wait_for_own_member(machine):
    wait_for(lambda: machine.healthy() and answering_name(machine) == machine.name, f"{machine.name} serves its clients")


def expect_detour(machine, alarm_name):
    """Its clients work, and it still reports its own trouble, also on a connection that has been forwarded."""
    wait_for_detour(machine)
    wait_for(lambda: can_write(machine, "/through"), f"a write through {machine.name}")
    with contextlib.closing(connect(machine, PATIENCE)) as connection:
        statuses = []
        for path in ("/v2/keys/through", "/health", "/v2/keys/through", "/health"):
            connection.request("GET", path)
            response = connection.getresponse()
            statuses.append((response.status, response.read())[0])
    expect_equal(statuses, [200, 503, 200, 503], "reads and health checks on one connection")
    if alarm_name:
        expect(alarm_name in probe(machine, "/health")[1], f"the health is {probe(machine, '/health')}")
        expect_equal(alarm(machine, alarm_name), 1, "the metric of the alarm")


def start_fleet(ctx, prepare):
    """Returns a follower, the leader, and the result of `prepare` for that follower."""
    members = ctx.static_cluster(start=False)
    prepared = [prepare(ctx, member) for member in members]
    ctx.wait_healthy([member.start() for member in members], PATIENCE)
    leader = ctx.leader(members)
    number = next(number for number, member in enumerate(members) if member is not leader)
    return members[number], leader, prepared[number]


def use_up_disk(member, leader):
    fill(member, 0)

    def is_full():
        Client(leader).put("/large", "v" * 500_000)
        return "DISKFULL" in probe(member, "/health")[1]

    wait_for(is_full, "the log waits for space")


@check("storage-full-also-after-a-restart", modes=FLEET, timeout=240)
def full(ctx):
    sick, leader, _ = start_fleet(ctx, lambda ctx, member: give_own_disk(ctx, member, 400))
    use_up_disk(sick, leader)
    expect_detour(sick, "DISKFULL")
    # A start would delete the ballast where it is.
    kept = ballast(sick).rename(sick.data / "ballast")
    # It gets the first of these writes from the log, and would need a snapshot for the second ones.
    for megabytes, name in ((5, "DISKFULL"), (80, "NOSPACE")):
        sick.kill()
        for _ in range(megabytes):
            Client(leader).put("/missed", "v" * 1_000_000)
        expect_detour(sick.start(), name)

    Client(leader).enable_users()
    statuses = [request("PUT", sick.key("/secret"), {"value": "v"}, headers=headers).status for headers in (None, credentials(ROOT))]
    expect_equal(statuses, [401, 201], "forwarded writes without a login and with one")
    kept.unlink()
    wait_for(sick.healthy, "the end of the alarm")
    wait_for_log([sick], "has caught up, and serves")


@check("storage-hangs-also-after-a-restart", modes=FLEET, timeout=240)
def hanging(ctx):
    sick, leader, disk = start_fleet(ctx, FaultyDisk)
    disk.delay("sync", HANGS, sick.data.name)
    Client(leader).put("/first", "v")
    expect_detour(sick, None)
    sick.kill()
    expect_detour(sick.start(), "DISKFAILED")
    disk.heal()
    wait_for_own_member(sick)


@check("storage-read-only-also-after-a-restart", modes=FLEET, needs=[MOUNTS], timeout=240)
def read_only(ctx):
    """The service of the machine stays listed. The operator can unmount the disk for its repair."""

    def give_disk(ctx, member):
        image = ctx.dir / f"{member.name}.image"
        subprocess.run(["mkfs.ext4", "-q", image, "200M"], check=True, capture_output=True)
        member.data.mkdir()
        mount(ctx, "-o", "loop", image, member.data)
        return image

    sick, leader, image = start_fleet(ctx, give_disk)
    start(ctx, "announce", *sick.prefix, ctx.programs["quorate"], "ctl", "announce", "/services/web/1", "10.0.0.7:80", "--ttl", "15")
    listed = wait_for(lambda: Client(leader).pairs("/services/"), "the service")
    subprocess.run(["mount", "-o", "remount,abort", sick.data], check=True)
    failed_at = time.monotonic()
    Client(leader).put("/first", "v")
    expect_detour(sick, "DISKFAILED")
    # After a reboot, the mount itself may be read-only.
    for options in ("remount,bind,rw", "remount,bind,ro"):
        sick.stop(PATIENCE)
        subprocess.run(["mount", "-o", options, sick.data], check=True)
        expect_detour(sick.start(), "DISKFAILED")
        expect("Read-only file system" in sick.output(), f"the log names no cause: {sick.output()}")

    # The daemon has a copy of the mounts, and so may those of other checks. So the repaired disk is a new file.
    on_machine = ("nsenter", "--mount", "--target", sick.process.pid)
    wait_for(lambda: ctx.run(*on_machine, "umount", sick.data).returncode == 0, "the disk can be unmounted")
    wait_for_log([sick], "mount its volume again")
    expect_equal(ctx.run(*on_machine, "ls", "-A", sick.data).stdout, "", "the files below the mount")
    repaired = shutil.copy(image, ctx.dir / "repaired.image")
    expect_equal(ctx.run(*on_machine, "mount", "-o", "loop", repaired, sick.data).returncode, 0, "the exit code of mount")
    wait_for_own_member(sick)
    time.sleep(max(0, failed_at + 17 - time.monotonic()))
    expect_equal(Client(sick).pairs("/services/"), listed, "the service")


@check("storage-fails-behind-tls", modes=("tls",), timeout=240)
def behind_tls(ctx):
    """Its health checks stay true while it can serve from memory. Then its clients pass with their certificates."""
    fleet = Fleet(ctx, vote_delay=None)
    machines = [fleet.create() for _ in range(3)]
    disks = {machine.name: FaultyDisk(ctx, machine) for machine in machines}
    ctx.wait_healthy([machine.start() for machine in machines], PATIENCE)
    leader = fleet.leader()
    sick = next(machine for machine in machines if machine is not leader)
    disks[sick.name].fail("write", errno.ENOSPC)
    fleet.write("/first")
    wait_for_log([sick], "forwarding the clients")
    wait_for(lambda: can_write(sick, "/from-memory"), "a write on the member with the full disk")
    expect_equal((probe(sick, "/health")[0], alarm(sick, "DISKFULL")), (503, 1), "its health and its alarm")

    disks[sick.name].fail("write", errno.EROFS)
    wait_for(lambda: can_write(sick, "/through") and answering_name(sick) not in (False, sick.name), "a forwarded write")
    stranger = ctx.run("curl", "--silent", "--cacert", ctx.certificates.ca, sick.key("/through"))
    expect(stranger.returncode != 0, f"a client without a certificate gets {stranger.stdout}")
    disks[sick.name].heal()
    wait_for_own_member(sick)


@check("storage-deleted-on-one-machine-and-then-on-all", modes=FLEET, timeout=240)
def deleted(ctx):
    members = ctx.static_cluster()
    first = ctx.leader(members)
    others = [member for member in members if member is not first]
    ctx.put(first, "/kept", "v")
    shutil.rmtree(first.data)
    expect_detour(first, "DISKFAILED")
    expect(not first.data.exists(), "the member has written into its path")

    for member in others:
        shutil.rmtree(member.data)
    expect(not any(can_write(member, "/lost") for member in others), "a write is acknowledged without a disk")
    for member in members:
        wait_for(lambda m=member: alarm(m, "DISKFAILED") == 1 and probe(m, "/ok-to-stop")[0] == 503, f"the alarm of {member.name}")
        expect("quorate backup --local" in member.output(), f"{member.name} advises no backup")
    wait_for(lambda: answering_name(first) == first.name, "the first machine serves from memory")
    ctx.succeed(first.prefix, "(quorate status || true) | grep 'quorate backup --local'; quorate backup --local --out saved.gz")
    expect_equal(Client(start_restored(ctx, ctx.dir / "saved.gz")).values("/kept"), {"/kept": "v"}, "the restored keys")


@check("storage-deleted-under-the-only-member", timeout=120)
def deleted_alone(ctx):
    """A playbook creates the directory again. A link that leads to the same directory as before does no harm."""
    (member,) = ctx.static_cluster(1, start=False)
    real = ctx.dir / "real"
    real.mkdir(mode=0o700)
    member.data.symlink_to(real)
    ctx.wait_healthy([member.start()])
    (ctx.dir / "new").symlink_to("real")
    (ctx.dir / "new").replace(member.data)
    ctx.put(member, "/kept", "v")

    shutil.rmtree(real)
    real.mkdir(mode=0o700)
    expect(not can_write(member, "/lost"), "a write is acknowledged without a disk")
    expect_equal([probe(member, path)[0] for path in ("/health", "/livez")], [503, 200], "its health and its liveness")
    quorate(ctx, "status", *endpoints([member]), code=1, says="quorate backup --local")
    quorate(ctx, "backup", "--local", "--out", ctx.dir / "saved.gz", *endpoints([member]))
    expect_equal(list(real.iterdir()), [], "the files in the new directory")
    member.stop(PATIENCE)
    expect_equal(Client(start_restored(ctx, ctx.dir / "saved.gz")).values("/"), {"/kept": "v"}, "the restored keys")


def take_volume(ctx, member):
    """Stops a member, and moves its data to a directory that can be mounted later."""
    member.stop(PATIENCE)
    volume = member.data.rename(ctx.dir / f"{member.name}.volume")
    member.data.mkdir(mode=0o700)
    return volume


@check("storage-mounted-after-the-start", needs=[MOUNTS], timeout=180)
def mounted_late(ctx):
    """The member first serves an empty cluster, whose log begins a new file just after the mount."""
    (member,) = ctx.static_cluster(1)
    keys = {f"/volume/{number}": hashlib.sha256(bytes([number % 256])).hexdigest() * 1000 for number in range(300)}
    for key, value in keys.items():
        ctx.put(member, key, value)
    volume = take_volume(ctx, member)
    ctx.wait_healthy([member.start()])
    for _ in range(17):
        ctx.put(member, "/empty", "v" * 1_000_000)

    member.pause()
    mount(ctx, "--bind", volume, member.data)
    member.resume()
    for _ in range(20):
        with contextlib.suppress(OSError):
            request("PUT", member.key("/later"), {"value": "v" * 1_000_000})
    for _ in range(2):
        ctx.wait_healthy([member], PATIENCE)
        found = Client(member).values("/")
        expect_equal(sorted(found.keys() - {"/later"}), sorted(keys), "the keys")
        expect(all(found[key] == value for key, value in keys.items()), "a value has changed")
        member.stop(PATIENCE)
        member.start()


@check("storage-of-a-fleet-mounted-after-the-start", modes=FLEET, needs=[MOUNTS], timeout=180)
def fleet_mounted_late(ctx):
    """After a power cut, the machines wait for their cluster with empty directories."""
    fleet = Fleet(ctx)
    machines = fleet.start(3)
    fleet.write("/kept")
    fleet.wait_for_token(machines)
    for machine in machines:
        machine.kill()
    volumes = [take_volume(ctx, machine) for machine in machines]
    for machine in machines:
        wait_for_log([machine.start()], "looking for the other members")
    for machine, volume in zip(machines, volumes, strict=True):
        mount(ctx, "--bind", volume, machine.data)
    ctx.wait_healthy(machines, PATIENCE)
    fleet.expect_keys(["/kept"])
