"""Machines that have a wrong address, move or vanish before their cluster has ever reached them."""

import json
import shutil

from support import gateway
from support.addresses import WAITING, expect_one_cluster, right_address, set_flag
from support.checking import BRIDGE, check, expect, expect_equal
from support.cluster import free_port
from support.edition import TOKEN
from support.fleet import NEVER, Fleet, LoopbackFleet, SecretFleet, new_token, plain_service, wait_for, wait_for_log
from support.links import SlowLinks
from support.lost_quorum import named_survivor, recover, status, wait_for_status


def fleets(ctx):
    """Yields a fleet with a secret, and then one without. They have the same addresses, so only one exists at a time."""
    for kind in (SecretFleet, LoopbackFleet):
        fleet = kind(ctx)
        yield fleet
        for machine in [*fleet.running, fleet.service]:
            machine.kill()
        fleet.hosts.remove()


def second_address(fleet, machine):
    """Adds an address to a machine, to which no other machine has a route."""
    address = f"10.99.0.{100 + fleet.number(machine)}"
    fleet.hosts.ip(*machine.prefix[1:], "ip", "addr", "add", f"{address}/32", "dev", "eth0")
    return f"{address}:{fleet.PEER_PORT}"


def move_to_another_port(machine):
    machine.peer_port = free_port()
    for flag in ("--listen-peer-urls", "--initial-advertise-peer-urls"):
        set_flag(machine, flag, f"http://{right_address(machine)}")
    return machine


def correct(machines):
    for machine in machines:
        machine.stop()
    for machine in machines:
        set_flag(machine, "-peer-addr", right_address(machine)).start()


def start_with_wrong_addresses(fleet, wrong):
    machines = [fleet.create() for _ in range(3)]
    for machine in machines[:wrong]:
        set_flag(machine, "-peer-addr", second_address(fleet, machine))
    for machine in machines:
        machine.start()
    wait_for(lambda: all((machine.data / "member/identity").exists() for machine in machines), "all are members")
    return machines


@check("moves-one-wrong-address", timeout=300, needs=[BRIDGE])
def one_wrong_address(ctx):
    """An initial member, and then a later machine. The status names the address at which the later one is not reachable."""
    for fleet in fleets(ctx):
        machines = start_with_wrong_addresses(fleet, 1)
        ctx.wait_healthy(machines[1:], 60)
        correct(machines[:1])
        expect_one_cluster(fleet, machines)

        late = fleet.create()
        wrong = second_address(fleet, late)
        set_flag(late, "-peer-addr", wrong).start()
        wait_for_status(ctx, machines[1], f"was admitted, but is not reachable at http://{wrong}")
        correct([late])
        fleet.expect_keys(["/formed"], [late])
        wait_for_status(ctx, machines[1], "The cluster is healthy")


@check("moves-all-wrong-addresses", timeout=300, needs=[BRIDGE])
def all_wrong_addresses(ctx):
    for fleet in fleets(ctx):
        machines = start_with_wrong_addresses(fleet, 3)
        correct(machines)
        expect_one_cluster(fleet, machines)


@check("moves-with-v3-discovery", timeout=300, needs=[BRIDGE])
def v3_discovery(ctx):
    for fleet in fleets(ctx):
        gateway.put(fleet.service, f"/_etcd/registry/{TOKEN}/_config/size", "3")
        fleet.flags[:2] = ["-discovery-endpoints", fleet.service.url, "-discovery-token", TOKEN]
        machines = start_with_wrong_addresses(fleet, 3)
        correct(machines)
        expect_one_cluster(fleet, machines)


@check("moves-with-a-list", timeout=300, needs=[BRIDGE])
def with_a_list(ctx):
    """The list has a wrong address for each machine. They find their own addresses in it."""
    for fleet in fleets(ctx):
        fleet.flags[:2] = ["-initial-cluster", ""]
        machines = [set_flag(fleet.create(), "-peer-addr", "auto") for _ in range(3)]
        wrong = ",".join(f"{machine.name}=http://{second_address(fleet, machine)}" for machine in machines)
        for machine in machines:
            set_flag(machine, "-initial-cluster", wrong).start()
            wait_for_log([machine], f"the entry {machine.name} of -initial-cluster")
        # With a secret, they wait for each other before they store anything.
        if not isinstance(fleet, SecretFleet):
            wait_for(lambda all_three=machines: all((machine.data / "member/identity").exists() for machine in all_three), "all are members")
        right = ",".join(f"{machine.name}=http://{right_address(machine)}" for machine in machines)
        for machine in machines:
            machine.stop()
            set_flag(machine, "-initial-cluster", right).start()
        expect_one_cluster(fleet, machines)


def renumber(fleet, machine):
    """Switches a machine off, and gives it another address, as DHCP does."""
    machine.kill()
    old, machine.host = machine.host, fleet.hosts.address(int(machine.host.split(".")[-1]) + 50)
    for action, address in (("del", old), ("add", machine.host)):
        fleet.hosts.ip(*machine.prefix[1:], "ip", "addr", action, f"{address}/24", "dev", "eth0")
    fleet.hosts.accept(fleet.number(machine), "loopback", family="ip")
    fleet.hosts.redirect_to_loopback(fleet.number(machine), fleet.CLIENT_PORT, machine.host)
    return machine


@check("moves-with-equal-settings", timeout=300, needs=[BRIDGE])
def equal_settings(ctx):
    """With `-peer-addr auto`, two machines get new addresses while they wait, and later all three do."""
    for fleet in fleets(ctx):
        machines = [set_flag(fleet.create(), "-peer-addr", "auto") for _ in range(3)]
        for machine in machines[:2]:
            wait_for_log([machine.start()], WAITING)
        for machine in machines[:2]:
            renumber(fleet, machine).start()
        machines[2].start()
        expect_one_cluster(fleet, machines)
        expect(f"the route to {fleet.host}" in machines[0].output(), f"the choice is not logged: {machines[0].output()}")

        for machine in [renumber(fleet, machine) for machine in machines]:
            machine.start()
        expect_one_cluster(fleet, machines)


@check("moves-replaced-while-waiting", timeout=300, needs=[BRIDGE])
def replaced_while_waiting(ctx):
    """One machine is stopped, and one is killed. A successor has the name and the address of the killed one."""
    for fleet in fleets(ctx):
        stopped, killed = fleet.create().start(), fleet.create().start()
        wait_for_log([stopped, killed], "waiting for 1 more")
        fleet.switch_off(stopped, kills=False)
        killed.kill()
        shutil.rmtree(killed.data)
        machines = [killed.start(), fleet.create().start(), fleet.create().start()]
        expect_one_cluster(fleet, machines)
        fleet.wait_for_members(machines)


@check("moves-last-disk-to-a-new-machine", timeout=400, needs=[BRIDGE])
def last_disk(ctx):
    for fleet in fleets(ctx):
        lost = fleet.found(3)
        fleet.write("/old")
        fleet.expect_keys(["/old"])
        for machine in lost:
            fleet.switch_off(machine, kills=True)
        survivor = fleet.create()
        survivor.name = lost[0].name
        lost[0].data.rename(survivor.data)
        lost[0].name = "lost"
        set_flag(survivor, "-name", survivor.name).start()
        recover(ctx, named_survivor(ctx, [survivor]))
        machines = [survivor, fleet.create().start(), fleet.create().start()]
        expect_one_cluster(fleet, machines)
        fleet.expect_keys(["/old"], machines)


@check("moves-before-a-lost-majority", timeout=200)
def lost_majority(ctx):
    """The list is final, but no cluster has formed. Both tools name the way out."""
    fleet = Fleet(ctx)
    machines = [fleet.create() for _ in range(3)]
    for machine in machines[1:]:
        set_flag(machine, "--initial-advertise-peer-urls", f"http://127.0.0.1:{free_port()}")
    for machine in machines:
        machine.start()
    wait_for(lambda: all((machine.data / "member/identity").exists() for machine in machines), "all are members")
    for machine in machines[1:]:
        machine.kill()
    wait_for(lambda: "begin again with a new token" in status(ctx, machines[0]), "the status names the way out")
    done = ctx.run(ctx.programs["quorate"], "recover", machines[0].data, "--yes")
    expect_equal((done.returncode, "begin again with a new token" in done.stderr), (1, True), f"the refusal {done.stderr}")


@check("moves-while-the-others-form")
def late_founder(ctx):
    """A registered machine is off while its cluster forms. It gets its own place, although it may not be a standby."""
    service, _ = plain_service(ctx)
    gateway.put(service, f"/_etcd/registry/{TOKEN}/_config/size", "3")
    discovery = ("-discovery-endpoints", service.url, "-discovery-token", TOKEN)
    fleet = Fleet(ctx, discovery=discovery, flags=("-discovery-fallback", "exit", "-self-healing=true"), vote_delay=NEVER)
    late = fleet.create().start()
    wait_for_log([late], WAITING)
    late.kill()
    fleet.start(2)
    fleet.write("/before")
    move_to_another_port(late).start()
    expect_one_cluster(fleet, fleet.machines)
    expect_equal(len(fleet.listed()), 3, "the number of members")


@check("moves-to-a-cluster-that-needs-its-vote")
def needed_founder(ctx):
    """A registered machine is off while the two others form the cluster. One of those is lost before it returns."""
    service, _ = plain_service(ctx)
    gateway.put(service, f"/_etcd/registry/{TOKEN}/_config/size", "3")
    discovery = ("-discovery-endpoints", service.url, "-discovery-token", TOKEN)
    fleet = Fleet(ctx, discovery=discovery, flags=("-self-healing=true",))
    late = fleet.create().start()
    wait_for_log([late], WAITING)
    late.kill()
    kept, lost = fleet.start(2)
    fleet.write("/before")
    wait_for(lambda: "quorate-cluster=" in str(gateway.pairs(service, "/_etcd/registry/")), "the cluster has registered")
    lost.kill()
    wait_for(lambda: not kept.healthy(), "the quorum is lost")
    machines = [kept, move_to_another_port(late).start(), fleet.create().start()]
    expect_one_cluster(fleet, machines)
    fleet.expect_keys(["/before"], machines)


def interrupt_registration(ctx, fleet, machines):
    """Leaves the service as a power cut does after the first registration of a final list."""
    for machine in machines:
        wait_for_log([machine.start()], WAITING)
    room = json.loads(ctx.http("GET", f"{fleet.token}_waiting").node["value"])
    for machine in machines:
        machine.kill()
    lost = {"id": 7, "value": "lost=http://127.0.0.1:9", "is_confirmed": True}
    room |= {"machines": [lost, *room["machines"]], "is_final": True}
    index = ctx.http("GET", f"{fleet.token}_waiting").node["modifiedIndex"]
    expect_equal(ctx.http("PUT", f"{fleet.token}_waiting", {"value": json.dumps(room), "prevIndex": index}).status, 200, "the final list")
    expect_equal(ctx.http("PUT", f"{fleet.token}/7", {"value": lost["value"]}).status, 201, "the first registration")


@check("moves-during-the-registration")
def during_the_registration(ctx):
    """The successor of the only registered machine has its name, and starts first."""
    fleet = Fleet(ctx)
    machines = [fleet.create(), fleet.create()]
    interrupt_registration(ctx, fleet, machines)
    successor = set_flag(fleet.create(), "-name", "lost")
    successor.name = "lost"
    wait_for_log([successor.start()], "registered as")
    for machine in machines:
        move_to_another_port(machine).start()
    ctx.wait_healthy([*machines, successor], 60)
    wait_for(lambda: len(fleet.ids(successor)) == 1 and fleet.ids(successor) != ["7"], "the successor has replaced the lost machine")
    expect_one_cluster(fleet, [*machines, successor])


@check("moves-of-the-only-founder")
def only_founder(ctx):
    """The machine moves between its registration and its first start as a member."""
    fleet = Fleet(ctx, size=1)
    machine, token = fleet.create(), fleet.token
    set_flag(machine, "-discovery", new_token(ctx, token.rsplit("/", 1)[0], 2))
    wait_for_log([machine.start()], WAITING)
    machine.kill()
    [entry] = json.loads(ctx.http("GET", f"{machine.argv[machine.argv.index('-discovery') + 1]}_waiting").node["value"])["machines"]
    expect_equal(ctx.http("PUT", f"{token}/{entry['id']:x}", {"value": entry["value"]}).status, 201, "the registration")
    move_to_another_port(set_flag(machine, "-discovery", token)).start()
    expect_one_cluster(fleet, [machine])
    fleet.expect_keys(["/formed"], [fleet.join()])


@check("moves-with-a-slow-service", timeout=400, slow=True)
def slow_service(ctx):
    """Each request to the service takes 3 s."""
    service, url = plain_service(ctx)
    slow_port = SlowLinks(3).add(service.client_port)
    fleet = Fleet(ctx, size=2, discovery=("-discovery", new_token(ctx, url, 2).replace(f":{service.client_port}/", f":{slow_port}/")))
    fleet.start(2, patience=300)
    expect_one_cluster(fleet, fleet.machines)


@check("moves-over-bad-links", timeout=400, needs=[BRIDGE], slow=True)
def bad_links(ctx):
    """Each machine of the recommended fleet loses a tenth of the packets from the others. All correct their addresses."""
    fleet = SecretFleet(ctx)
    machines = start_with_wrong_addresses(fleet, 3)
    for machine in machines:
        fleet.drop_from_others(machine, "lossy", "numgen random mod 10 == 0")
    correct(machines)
    expect_one_cluster(fleet, machines)


@check("moves-over-far-links", timeout=300, slow=True)
def far_links(ctx):
    """A round trip between members takes 150 ms. All machines correct their addresses."""
    fleet, links = Fleet(ctx), SlowLinks(0.15)
    machines = [set_flag(fleet.create(), "--initial-advertise-peer-urls", f"http://127.0.0.1:{free_port()}").start() for _ in range(3)]
    wait_for(lambda: all((machine.data / "member/identity").exists() for machine in machines), "all are members")
    for machine in machines:
        machine.stop()
        machine.peer_port = links.add(machine.peer_port)
        set_flag(machine, "--initial-advertise-peer-urls", f"http://{right_address(machine)}").start()
    expect_one_cluster(fleet, machines)


@check("moves-of-the-only-voter")
def only_voter(ctx):
    """Its standby is gone, but still listed."""
    fleet = Fleet(ctx, size=1, vote_delay=NEVER)
    [voter] = fleet.found(1)
    fleet.write("/before")
    fleet.join().kill()
    voter.kill()
    move_to_another_port(voter).start()
    expect_one_cluster(fleet, [voter])
    fleet.expect_keys(["/before"], [fleet.join()])


@check("moves-and-the-waiting-room")
def waiting_room(ctx):
    """Only a token has one. Neither a wrong value nor a namesake spoils it."""
    fleet = Fleet(ctx)
    unknown = fleet.token[:-32] + "0" * 32
    for token, form, code in ((unknown, {"prevExist": "false"}, 403), (fleet.token, {}, 403), (fleet.token, {"prevExist": "false"}, 201)):
        expect_equal(ctx.http("PUT", f"{token}_waiting", form | {"value": "{"}).status, code, f"the status for {form}")
    first = fleet.create().start()
    wait_for_log([first], WAITING)
    ctx.expect_refusal(set_flag(fleet.create(), "-name", first.name).start(), "duplicate name", one_line=False)
    fleet.machines.pop()
    expect_one_cluster(fleet, [first, fleet.create().start(), fleet.create().start()])


@check("upgrade-while-bootstrapping", timeout=300, older=True)
def mixed_releases(ctx):
    """Either release is the service, and either one arrives first or last."""
    old, new = ctx.programs["older"], ctx.programs["quorate"]
    for service in (old, new):
        _, url = plain_service(ctx, program=service)
        for programs in ((old, new, new), (new, old, new), (new, new, old), (old, old, new), (new, new, new)):
            fleet = Fleet(ctx, discovery=("-discovery", new_token(ctx, url, 3)))
            for program in programs[:2]:
                wait_for_log([fleet.create(program=program).start()], WAITING)
            fleet.create(program=programs[2]).start()
            expect_one_cluster(fleet, fleet.machines)
            for machine in fleet.machines:
                machine.kill()


@check("upgrade-and-back-with-a-token", older=True)
def upgrade_and_back(ctx):
    """A machine is upgraded while it waits. Later, the older release continues with the IDs that the newer one has stored."""
    fleet = Fleet(ctx)
    first = fleet.create(program=ctx.programs["older"]).start()
    wait_for_log([first], WAITING)
    first.kill()
    first.argv[0] = ctx.programs["quorate"]
    # One machine of the older release keeps the cluster at its command version.
    expect_one_cluster(fleet, [first.start(), fleet.create().start(), fleet.create(program=ctx.programs["older"]).start()])
    for machine in fleet.machines:
        machine.stop()
        machine.argv[0] = ctx.programs["older"]
    expect_one_cluster(fleet, [machine.start() for machine in fleet.machines])
    fleet.expect_keys(["/formed"], [fleet.join()])
