"""Self-healing in a fleet whose machines come and go: health during an update, places, forwarders, and the one cluster."""

import concurrent.futures
import contextlib
import shutil
import socket
import threading
import time

from support import gateway, rollouts
from support.checking import BRIDGE, check, expect, expect_equal
from support.cluster import can_write, free_port
from support.edition import TOKEN, service_with_token
from support.fleet import NEVER, VOTE_DELAY, Fleet, HostFleet, answering_name, healing, probe, wait_for, wait_for_log, wipe
from support.operating import PATIENCE, endpoints, metric, quorate
from support.programs import v3_directory

FORWARDS = "forwarding clients to its members"


def replace_founders(fleet):
    founders, heirs = fleet.start(fleet.size), fleet.start(fleet.size)
    fleet.write("/key")
    for founder in founders:
        founder.stop(PATIENCE)
    fleet.wait_for_voters()
    fleet.wait_for_token(heirs)
    return heirs


@check("rollout-of-a-full-cluster", timeout=500, needs=[BRIDGE])
def rollout(ctx):
    """A short run of long/rollouts.py. The TTL is longer, because other checks run at the same time."""
    fleet = HostFleet(ctx, zones=3, flags=("-cluster-max-members", 4), vote_delay=4)
    ctx.note(rollouts.run(fleet, count=6, machines=5, kills=[True, False], ttl=20))


def wait_for_ready_standbys(machines, count):
    wait_for(lambda: all(metric(machine.url, "quorate_ready_standbys") == count for machine in machines), f"{count} standbys are ready")


@check("rollout-waits-for-the-vote", timeout=300)
def waits_for_the_vote(ctx):
    """A new machine is not ready while a dead one has a vote. All probes and systemd agree, and the others stay healthy."""
    fleet = Fleet(ctx, vote_delay=NEVER)
    *living, dead = fleet.start(3)
    fleet.pause(dead)
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind(str(ctx.dir / "notify"))
        systemd.settimeout(PATIENCE)
        new = fleet.create(env={"NOTIFY_SOCKET": str(ctx.dir / "notify")}).start()
        reason = f'until "{dead.name}" answers again, or a standby has its vote'
        while reason not in (message := systemd.recv(4096).decode()):
            expect("READY=1" not in message, f"systemd gets {message!r}")
        wait_for(lambda: reason in probe(new, "/readyz")[1], "/readyz says what the machine waits for")
        expect_equal([probe(new, path)[0] for path in ("/health", "/readyz", "/livez")], [503, 503, 200], "the probes")
        ctx.wait_healthy(living, PATIENCE)
        wait_for(lambda: can_write(new, "/key"), "the new machine serves its clients meanwhile")

        # While the leader misses the new machine, it reports that nobody can help. That must not end the probation.
        wait_for_ready_standbys(living, 1)
        fleet.pause(new)
        wait_for_ready_standbys(living, 0)
        fleet.resume(new)
        wait_for_ready_standbys([*living, new], 1)
        expect_equal(probe(new, "/health")[0], 503, "the health after a pause")

        quorate(ctx, "healing", "--vote-delay", f"{VOTE_DELAY}s", *endpoints(living))
        while "READY=1" not in systemd.recv(4096).decode():
            pass
    expect(new in fleet.voters() and dead not in fleet.voters(), "the machine is ready before it has the vote")
    wait_for(lambda: [probe(new, path)[0] for path in ("/health", "/readyz")] == [200, 200], "the probes pass")

    # The dead machine is now a standby, which no client and no tool needs.
    wait_for(lambda: dead.url not in probe(new, "/v2/machines")[1] + probe(new, "/v2/members")[1], "the lists lack the dead machine")
    expect(dead.url not in str(gateway.call(new, "cluster/member/list", {})), "the list of v3 has the dead machine")
    for command in (["status", "--timeout=2s"], ["v2", "cluster-health"], ["ctl", "endpoint", "health", "--cluster"]):
        arguments = [ctx.programs["quorate"], *command]
        wait_for(lambda a=arguments: ctx.run(*a, env={"ETCDCTL_ENDPOINTS": new.url}).returncode == 0, f"{command} succeeds")
    fleet.resume(dead)
    wait_for(lambda: probe(dead, "/readyz")[0] == 200 and dead.url in probe(new, "/v2/machines")[1], "a standby is ready and listed")


@check("rollout-with-a-voter-that-nobody-replaces", timeout=300)
def nobody_replaces(ctx):
    """A newcomer that cannot help becomes healthy. One with the address of the dead voter gets its vote without the delay."""
    fleet = Fleet(ctx, vote_delay=NEVER)
    *_, dead = fleet.start(3)
    [old_id] = fleet.ids(dead)
    wipe(dead)
    fleet.join("-may-vote=false")
    ctx.wait_healthy([dead.start()], PATIENCE)
    voters = [entry["id"] for entry in fleet.listed() if not entry.get("isLearner")]
    expect(len(voters) == 3 and old_id not in voters, f"the machine is healthy, but the voters are {voters}")


@check("rollout-places", timeout=300)
def places(ctx):
    """A full cluster has a further place for a missing zone. A forwarder gets one at once if no standby can take a vote."""
    fleet = Fleet(ctx, flags=("-cluster-max-members", 4), vote_delay=NEVER)
    ctx.wait_healthy([fleet.create("-zone", zone).start() for zone in "aab"], PATIENCE)
    fleet.join("-zone", "a")
    in_c = fleet.join("-zone", "c")
    wait_for(lambda: len(voters := fleet.voters()) == 3 and in_c in voters, "the zone c has a vote")
    expect_equal(len(fleet.listed()), 5, "the number of members")
    forwarder = fleet.join("-zone", "a")
    wait_for_log([forwarder], FORWARDS)

    # It needs no discovery service to take the place.
    fleet.service.kill()
    for standby in fleet.standbys():
        standby.stop(PATIENCE)
    wait_for(lambda: answering_name(forwarder) == forwarder.name, "the machine that forwards has got a place")


@check("rollout-forwarder-leaves-its-member", timeout=300)
def forwarder_leaves(ctx):
    """The member of a forwarder freezes, and then another cluster gets the address of the next one."""
    fleet = Fleet(ctx, flags=("-cluster-max-members", 4), vote_delay=NEVER)
    members = fleet.start(4)
    # With the port of a member, as when somebody tries a fleet on one machine.
    forwarder = fleet.join(host="127.0.0.2", ports=(members[0].client_port, free_port()))
    wait_for_log([forwarder], FORWARDS)
    quorate(ctx, "healing", "--newcomers", "closed", *endpoints(members))

    def its_member():
        name = wait_for(lambda: answering_name(forwarder), "a member answers")
        return next(member for member in members if member.name == name)

    with socket.create_connection((forwarder.host, forwarder.client_port), timeout=PATIENCE) as watch:
        watch.sendall(b"GET /v2/keys/never?wait=true HTTP/1.1\r\nHost: 127.0.0.2\r\n\r\n")
        expect(watch.recv(4096).startswith(b"HTTP/1.1 200"), "the watch has begun")
        frozen = its_member()
        fleet.pause(frozen)
        with contextlib.suppress(ConnectionResetError):
            expect_equal(watch.recv(4096), b"", "the end of the connection to a frozen member")
    wait_for(lambda: can_write(forwarder, "/key"), "a write through another member")
    fleet.resume(frozen)

    # The forwarder cannot notice the end of its member before the stranger listens.
    dead = its_member()
    forwarder.pause()
    dead.kill()
    stranger = ctx.member("stranger", "-name", "stranger", *ctx.urls(), ports=(dead.client_port, dead.peer_port)).start()
    ctx.wait_healthy([stranger], PATIENCE)
    clients = [socket.create_connection((forwarder.host, forwarder.client_port), timeout=PATIENCE) for _ in range(8)]
    for client in clients:
        client.sendall(b"PUT /v2/keys/own?value=v HTTP/1.1\r\nHost: 127.0.0.2\r\nContent-Length: 0\r\n\r\n")
    forwarder.resume()
    for client in clients:
        with client, contextlib.suppress(ConnectionResetError):
            client.recv(4096)
    wait_for(lambda: can_write(forwarder, "/own"), "a write after the change")
    expect_equal(ctx.get(stranger, "/own").status, 404, "the status of the key in the other cluster")


@check("rollout-forwarder-gets-a-place", timeout=300)
def forwarder_gets_a_place(ctx):
    """Each connection gets its response, also one that is opened just when the daemon becomes a member."""
    fleet = Fleet(ctx, flags=("-cluster-max-members", 4), vote_delay=NEVER)
    fleet.start(4)
    forwarder = fleet.join()
    wait_for_log([forwarder], FORWARDS)
    is_member = threading.Event()

    def connect_repeatedly():
        while not is_member.is_set():
            with socket.create_connection((forwarder.host, forwarder.client_port), 6) as client:
                client.sendall(b"GET /livez HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n")
                expect_equal(client.recv(4096)[:12], b"HTTP/1.1 200", "the response")
            time.sleep(0.005)

    with concurrent.futures.ThreadPoolExecutor(8) as pool:
        clients = [pool.submit(connect_repeatedly) for _ in range(8)]
        try:
            healing(fleet, "--max-members", "5")
            wait_for(lambda: answering_name(forwarder) == forwarder.name, "the machine serves its clients itself")
        finally:
            is_member.set()
        expect_equal([error for client in clients if (error := client.exception())], [], "the errors of the clients")


@check("rollout-token-is-lost", timeout=300)
def token_is_lost(ctx):
    """The service forgets the token, and somebody creates it again. Machines still join the one cluster."""
    fleet = Fleet(ctx)
    members = fleet.start(3)
    fleet.write("/key")

    def forget():
        ctx.wait_healthy([wipe(fleet.service).start()], PATIENCE)

    def create_again(size):
        ctx.put(fleet.service, f"/_etcd/registry/{fleet.token.rpartition('/')[2]}/_config/size", str(size))

    forget()
    wait_for_log(members, "had lost the token")
    fleet.wait_for_token(members)
    fleet.expect_keys(["/key"], [fleet.join()])

    # A founder waits at the new token before the leader looks at it.
    for member in fleet.running:
        fleet.pause(member)
    forget()
    create_again(3)
    early = fleet.create().start()
    wait_for_log([early], "waiting for 2 more members")
    for member in list(fleet.paused):
        fleet.resume(member)
    ctx.wait_healthy([early], PATIENCE)
    fleet.expect_keys(["/key"], [early])

    # Without self-healing, no leader claims the token. A machine asks `-peers` before it founds.
    quorate(ctx, "healing", "off", *endpoints(members))
    time.sleep(2)
    forget()
    create_again(1)
    fleet.expect_keys(["/key"], [fleet.join("-peers", f"127.0.0.1:{members[0].peer_port}")])

    # A machine that knows no member cannot help it.
    fleet.join()
    quorate(ctx, "healing", "on", *endpoints(members))
    wait_for(lambda: metric(fleet.leader().url, "quorate_token_lost") == 1, "the leader reports the token")
    quorate(ctx, "status", *endpoints(members), code=1, says="the discovery token belongs to another cluster")


@check("rollout-token-of-v3-is-lost", timeout=300)
def token_of_v3_is_lost(ctx):
    service = service_with_token(ctx, v3_directory() / "etcd", 1)
    fleet = Fleet(ctx, size=1, discovery=("-discovery-token", TOKEN, "-discovery-endpoints", service.url))
    founder = fleet.join()
    fleet.write("/key")
    ctx.wait_healthy([wipe(service).start()], PATIENCE)
    wait_for_log([founder], "had lost the token")
    fleet.expect_keys(["/key"], [fleet.join()])


@check("rollout-new-addresses-without-founders", timeout=300)
def new_addresses(ctx):
    fleet = Fleet(ctx)
    moved = []
    for heir in replace_founders(fleet):
        moved.append(ctx.member(heir.name, "-name", heir.name, *ctx.urls(), *fleet.flags))
        heir.kill()
        shutil.move(heir.data, moved[-1].data)
    ctx.wait_healthy([machine.start() for machine in moved], PATIENCE)
    fleet.expect_keys(["/key"], moved)


@check("rollout-clones-of-a-dropped-standby", timeout=300)
def clones(ctx):
    fleet = Fleet(ctx, size=1, flags=("-cluster-remove-delay", 3))
    founder, original = fleet.join(), fleet.join()
    original.kill()
    fleet.wait_for_members([founder])
    copies = [fleet.create(), fleet.create()]
    for copy in copies:
        shutil.copytree(original.data, copy.data)
        copy.start()
    ended = wait_for(lambda: next((copy for copy in copies if not copy.alive), None), "a clone stops")
    expect("already runs at" in ended.output(), f"the clone says {ended.output()[-300:]!r}")
    ctx.wait_healthy([copy for copy in copies if copy is not ended], PATIENCE)


@check("rollout-outdated-majority", timeout=300)
def outdated_majority(ctx):
    """Two voters return after the third was recovered alone. A new machine joins neither cluster, until the operator stops one."""
    fleet = Fleet(ctx, vote_delay=NEVER)
    survivor, *outdated = fleet.start(3)
    for machine in (*outdated, survivor):
        machine.kill()
    survivor.argv.append("-force-new-cluster")
    ctx.wait_healthy([survivor.start()], PATIENCE)
    fleet.write("/newer")
    for machine in outdated:
        machine.start()
    wait_for(lambda: all("SPLIT" in probe(machine, "/health")[1] or not machine.alive for machine in outdated), "they have an alarm")
    wait_for(lambda: "SPLIT" in probe(survivor, "/health")[1], "the recovered member has the alarm")
    newcomer = fleet.create().start()
    wait_for_log([newcomer], "it has the alarm SPLIT")
    for machine in outdated:
        machine.kill()
    fleet.expect_keys(["/newer"], [newcomer])
