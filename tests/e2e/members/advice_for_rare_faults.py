"""Continues `advice.py` with the conditions that need a damaged process, a copy of a disk, or unusual settings."""

import contextlib
import pathlib
import shutil

from support.addresses import right_address, set_flag
from support.checking import FLEET, check, expect, expect_equal
from support.cluster import request
from support.fleet import wait_for
from support.lost_quorum import write
from support.operating import PATIENCE, quorate
from support.public_service import use_public_service
from support.readme_fleet import KEY, ReadmeFleet


def overwrite_in_memory(machine, old, new):
    """Damages each copy of some bytes in the daemon, as faulty memory would."""
    process = pathlib.Path(f"/proc/{machine.process.pid}")
    machine.pause()
    with open(process / "mem", "r+b", buffering=0) as memory:
        for region in (process / "smaps").read_text().split("VmFlags:"):
            lines = [line.split() for line in region.splitlines()]
            head = next((words for words in lines if len(words) > 4 and words[1] == "rw-p"), None)
            if not head or ["Rss:", "0", "kB"] in lines:
                continue
            start, end = (int(address, 16) for address in head[0].split("-"))
            for at in range(start, end, 1 << 24):
                memory.seek(at)
                if old in (data := memory.read(min(1 << 24, end - at))):
                    found = -1
                    while (found := data.find(old, found + 1)) >= 0:
                        memory.seek(at + found)
                        memory.write(new)
    machine.resume()


@check("advice-for-a-corrupt-member", timeout=300, modes=FLEET, slow=True)
def corrupt(ctx):
    fleet = ReadmeFleet(ctx)
    leader, machine, _ = fleet.form()
    fleet.type(leader, "quorate healing --vote-delay 5s")
    value = "a value that no other memory has"
    ctx.put(leader, "/swapped", value)
    expect_equal(ctx.get(machine, "/swapped").node["value"], value, "the value on the follower")
    overwrite_in_memory(machine, value.encode(), value.upper().encode())
    ctx.put(leader, "/swapped", "new", prevValue=value)
    fleet.advice(machine, f"{machine.name} has the alarm CORRUPT", "^Stop it, move its data directory away, and start it again")
    fleet.move_away(machine).start()
    fleet.expect_healthy()


@check("advice-for-a-suspended-member", timeout=300, modes=FLEET, slow=True)
def suspended(ctx):
    """A removed machine starts again while the others are off."""
    fleet = ReadmeFleet(ctx)
    leader, machine, other = fleet.form()
    [member] = fleet.ids(machine)
    wait_for(lambda: ctx.shell(leader.prefix, f"quorate ctl member remove {member}")[0] == 0, "the removal")
    expect_equal(machine.wait_for_exit(PATIENCE), 0, "the exit code of the removed member")
    fleet.cut_power(leader, other)
    fleet.advice(machine.start(), "has the alarm SUSPENDED", "^Start the other members, so that it can ask them")
    for voter in (leader, other):
        fleet.switch_on(voter)
    expect_equal(machine.wait_for_exit(PATIENCE), 0, "the exit code after the others have confirmed the removal")
    # This is the advice for the alarm REMOVED, with which the daemon exits.
    fleet.move_away(machine).start()
    fleet.expect_healthy()


@check("advice-for-a-dropped-token", timeout=300, modes=FLEET, slow=True)
def dropped_token(ctx):
    fleet = ReadmeFleet(ctx)
    public = use_public_service(fleet)
    machines = fleet.form()
    public.has_dropped = True
    fleet.advice(machines[0], "no new machine can join", "Give all machines -peers")
    fleet.flags += ["-peers", ",".join(map(right_address, machines))]
    for machine in machines:
        machine.stop(PATIENCE)
        machine.argv += fleet.flags[-2:]
        ctx.wait_healthy([machine.start()], PATIENCE)
    fleet.join()
    fleet.expect_healthy()


@check("advice-for-tls-files", timeout=300, modes=FLEET, slow=True)
def tls_files(ctx):
    fleet = ReadmeFleet(ctx)
    quorate(ctx, "cert", "--dir", ctx.dir / "certs", "member", "own=127.0.0.1", "other=127.0.0.1")
    key, other_key = (ctx.dir / "certs" / name / "server.key" for name in ("own", "other"))
    urls = "http://127.0.0.1:4001,https://127.0.0.1:4443"
    files = ("-cert-file", key.with_suffix(".crt"), "-key-file", key)
    machine = fleet.create("-listen-client-urls", urls, "-advertise-client-urls", urls, *files)
    fleet.form([machine, fleet.create(), fleet.create()])
    right = key.read_bytes()
    key.write_bytes(other_key.read_bytes())
    fleet.advice(machine, "the new TLS files are not in use", "^Correct them before this member restarts")
    key.write_bytes(right)
    fleet.expect_healthy()


@check("advice-for-a-machine-without-the-keys", timeout=300, modes=FLEET, slow=True)
def without_keys(ctx):
    fleet = ReadmeFleet(ctx)
    leader, *_ = fleet.form()
    late = fleet.create()
    fleet.block(late, fleet.PEER_PORT)
    fleet.advice(late.start(), "no member answers.*does not know the users", "or ask another machine")
    fleet.advice(leader, "was admitted, but is not reachable", "or open its peer port")
    fleet.unblock(late)
    fleet.expect_healthy()


@check("advice-for-a-member-that-lags", timeout=300, modes=FLEET, slow=True)
def lagging(ctx):
    """Its network drops large packets."""
    fleet = ReadmeFleet(ctx)
    leader, machine, _ = fleet.form()
    fleet.type(leader, "quorate healing --vote-delay 1h")
    fleet.drop_from_others(machine, "large", "meta length > 1200")
    with contextlib.suppress(OSError):
        request("PUT", leader.key("/large"), {"value": "v" * 100_000})
    fleet.advice(machine, f"^{machine.name}: this member has not caught up", "Otherwise check its network")
    fleet.hosts.accept(fleet.number(machine), "large")
    fleet.expect_healthy()


@check("advice-for-a-wrong-peer-address", timeout=300, modes=FLEET, slow=True)
def wrong_address(ctx):
    """A voter restarts with an address to which no other machine has a route."""
    fleet = ReadmeFleet(ctx)
    leader, machine, _ = fleet.form()
    fleet.type(leader, "quorate healing --vote-delay 1h")
    machine.stop(PATIENCE)
    fleet.type(machine, "ip addr add 10.99.0.1/32 dev eth0")
    machine.argv += ["-name", machine.name]
    set_flag(machine, "-peer-addr", "10.99.0.1:7001").start()
    fleet.advice(machine, "there is no leader", f"^Correct the peer address of {machine.name}")
    machine.stop(PATIENCE)
    set_flag(machine, "-peer-addr", "auto").start()
    fleet.expect_healthy()


@check("advice-for-two-copies-of-a-voter", timeout=400, modes=FLEET, slow=True)
def two_copies(ctx):
    """Two machines boot from the image of a voter that is off, which is outside the guarantees."""
    fleet = ReadmeFleet(ctx)
    leader, original, _ = fleet.form()
    fleet.type(leader, "quorate healing --vote-delay 1h")
    fleet.cut_power(original)
    copies = [fleet.create("-name", original.name) for _ in range(2)]
    for copy in copies:
        copy.data = copy.data.with_stem(original.name)
        shutil.copytree(original.data, copy.data)
        set_flag(copy, "-peer-addr", right_address(copy))
    for copy in copies:
        copy.start()

    def is_named():
        printed = "".join(fleet.status(machine) for machine in fleet.running)
        expect("Open the peer port" not in printed, f"the status blames a firewall:\n{printed}")
        return "check that no second machine runs with a copy" in printed

    wait_for(is_named, "the status names the copy")
    min(copies, key=lambda copy: copy.alive).stop(PATIENCE)
    write(leader, KEY)
    fleet.expect_healthy()
