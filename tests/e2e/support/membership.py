"""Lists and removes members as an operator does."""

from checking import eventually, expect, expect_equal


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
