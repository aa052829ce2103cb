"""Members with a memory limit."""

import contextlib

from support.benches import memory_limit

MEMORY = 512 << 20


def limited(ctx, name, memory=MEMORY):
    """Returns the prefix of a member that the kernel kills beyond `memory`. Without control groups, the member only sees such a limit."""
    group = contextlib.ExitStack()
    ctx.cleanups.append(group.close)
    if prefix := group.enter_context(memory_limit(f"{ctx.dir.name}-{name}", memory)):
        return prefix
    ctx.note("the memory limit was not enforced")
    script = f'mount -t tmpfs limit /sys/fs/cgroup && echo {memory} > /sys/fs/cgroup/memory.max && exec "$@"'
    return ["unshare", "--mount", "sh", "-c", script, "sh"]


def small_member(ctx):
    (member,) = ctx.static_cluster(1, prefix=limited(ctx, "single"))
    return member
