"""Lists, adds, wipes and removes members as an operator does."""

import shutil

from support.checking import eventually, expect, expect_equal
from support.cluster import free_port
from support.writers import SMALL_LOGS


def listed(ctx, member):
    """The members that `member` lists, by ID."""
    return {entry["id"]: entry for entry in ctx.http("GET", f"{member.url}/v2/members").json["members"]}


def id_of(ctx, running, member):
    ids = [found for found, entry in listed(ctx, running).items() if entry["name"] == member.name]
    expect_equal(len(ids), 1, f"number of members named {member.name} on {running.name}")
    return ids[0]


def etcdctl(ctx, member, *arguments, program="etcdctl"):
    env = {"ETCDCTL_API": "2"}
    return ctx.run(ctx.programs[program], "--endpoints", member.url, *arguments, env=env)


def remove(ctx, running, member, asked=None):
    removed = id_of(ctx, running, member)

    def try_to_remove():
        done = etcdctl(ctx, asked, "--no-sync", "member", "remove", removed) if asked else etcdctl(ctx, running, "member", "remove", removed)
        # A voter does not count as started if a busy machine delayed its messages for an election timeout.
        return None if "not enough started members" in done.stderr else done

    done = eventually(try_to_remove, 10, f"the cluster accepts the removal of {member.name}", interval=0.2)
    expect_equal(done.stdout.strip(), f"Removed member {removed} from cluster", f"etcdctl member remove: {done.stderr}")
    eventually(lambda: removed not in listed(ctx, running), 10 if asked else 0, f"{member.name} is not listed")


def expect_ends_as_removed(member):
    expect_equal(member.wait_for_exit(20), 0, f"the exit code of {member.name}")
    expect("was removed from its cluster" in member.output(), f"the log of {member.name} does not report the removal")


def followers(ctx, members):
    leader = ctx.leader(members)
    return [member for member in members if member is not leader]


def add(ctx, running, name, extra=SMALL_LOGS, program="etcdctl", relay=None):
    """Adds a member with etcdctl. Returns the member, which is not started, with the settings that etcdctl has printed.

    If there is a `relay`, the other members connect to the new one through it.
    """
    ports = (free_port(), free_port())
    address = f"127.0.0.1:{ports[1]}"
    if relay:
        relay.serve(address)
        address = relay.address
    done = etcdctl(ctx, running, "member", "add", name, f"http://{address}", program=program)
    expect_equal(done.returncode, 0, f"etcdctl member add {name}: {done.stdout}{done.stderr}")
    settings = dict(line.split("=", 1) for line in done.stdout.splitlines() if line.startswith("ETCD_"))
    settings = {key: value.strip('"') for key, value in settings.items()}
    expect_equal(settings["ETCD_INITIAL_CLUSTER_STATE"], "existing", "the setting that etcdctl prints")
    return ctx.member(
        name, "--listen-client-urls", "http://{client}", "--advertise-client-urls", "http://{client}",
        "--listen-peer-urls", "http://{peer}", "--initial-advertise-peer-urls", f"http://{address}", *extra,
        ports=ports, env=settings,
    )  # fmt: skip


def join(ctx, running, name, **options):
    """Adds and starts a member, and waits until it has a vote."""
    member = add(ctx, running, name, **options).start()
    # A new member is healthy when it has its vote.
    ctx.wait_healthy([member])
    return member


def wipe(ctx, member):
    member.kill()
    shutil.rmtree(member.data)
    ctx.wait_healthy([member.start()])
