"""Changes the address of a machine, and checks that its cluster lists the right one."""

from support.fleet import wait_for

WAITING = "discovery: waiting for"


def set_flag(machine, flag, value):
    machine.argv[machine.argv.index(flag) + 1] = value
    return machine


def right_address(machine):
    return f"{machine.host}:{machine.peer_port}"


def expect_one_cluster(fleet, machines):
    """All of them vote, and the cluster lists each one at the address that it has now."""
    fleet.ctx.wait_healthy(machines, 60)
    fleet.wait_for_voters(among=machines)
    urls = {machine.name: [f"http://{right_address(machine)}"] for machine in machines}

    def listed():
        return {entry["name"]: entry["peerURLs"] for entry in fleet.listed() if entry["name"] in urls}

    wait_for(lambda: listed() == urls, f"the peer URLs are {urls}")
    fleet.write("/formed")
    fleet.expect_keys(["/formed"], machines)
