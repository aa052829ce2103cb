"""Fleets that start with a list and a cluster secret."""

from support.checking import expect
from support.cluster import can_write, free_port
from support.fleet import Fleet, names, wait_for, wait_for_log

FILE = "ETCD_CLUSTER_SECRET_FILE"
KEY, VALUE = "/a-private-key", "a-private-value"
FORWARDS = "forwarding clients to its members"
AWAITS_LIST = "a new cluster needs all machines of the list"


class ListFleet(Fleet):
    """The first `size` machines are those of the list. They are created at once."""

    def __init__(self, ctx, size, env, **options):
        ports = [(free_port(), free_port()) for _ in range(size)]
        listed = ",".join(f"n{number}=http://127.0.0.1:{peer}" for number, (_, peer) in enumerate(ports, 1))
        super().__init__(ctx, size, discovery=("-initial-cluster", listed), **options)
        for pair in ports:
            self.create(ports=pair, env=env)


def expect_no_cluster(machines, text):
    """Each machine logs why it waits, and a write through it fails."""
    for machine in machines:
        wait_for_log([machine], text)
    for machine in machines:
        expect(not can_write(machine, "/second-cluster"), f"{machine.name} accepts a write")


def wait_with_restarts(machines):
    """Waits until machines are healthy. Like systemd, it starts those again that have given up."""

    def are_healthy():
        for machine in machines:
            if not machine.alive:
                machine.start()
        return all(machine.healthy() for machine in machines)

    wait_for(are_healthy, f"{names(machines)} are healthy")
