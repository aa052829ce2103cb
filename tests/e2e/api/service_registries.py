"""The service registries of go-zero and of etcd's gRPC resolver."""

import json

from support import gateway
from support.checking import LIBRARIES, check, expect, expect_equal
from support.fleet import wait_for
from support.operating import Client, endpoints, metric
from support.programs import start, v3_directory

SERVICE = "/services/api"
SHORT_HISTORY = ("--v3-history-bytes=20000",)


def go_zero(ctx, name, member, *flags):
    return start(ctx, name, v3_directory() / "go-zero", "-service", SERVICE, *flags, member.address)


def last_list(subscriber):
    return [line.split()[1:] for line in subscriber.output().splitlines() if line.startswith("addresses")][-1:]


def replace_history(member):
    for _ in range(20):
        gateway.put(member, "/other", "x" * 5000)


@check("registry-go-zero", needs=[LIBRARIES])
def publisher_keeps_its_key(ctx):
    """The publisher watches its own key, and registers once more if that watch ends."""
    [member] = ctx.static_cluster(1, extra=SHORT_HISTORY)
    publisher = go_zero(ctx, "publisher", member, "-publish", "10.0.0.7:80")
    wait_for(lambda: expect(publisher.alive, publisher.output()) or "published" in publisher.output(), "the registration")
    wait_for(lambda: metric(member.url, "etcd_debugging_mvcc_watcher_total") == 1, "the watch of the publisher")
    [key] = Client(member).pairs(SERVICE)
    for _ in range(2):
        replace_history(member)
        member.stop()
        ctx.wait_healthy([member.start()])
        wait_for(lambda: metric(member.url, "etcd_debugging_mvcc_watcher_total") == 1, "the publisher watches again")

    # The publisher writes a deleted key again, so its first watch still works.
    Client(member).delete(key)
    wait_for(lambda: Client(member).pairs(SERVICE), "the key returns")
    expect_equal(list(Client(member).pairs(SERVICE)), [key], "the keys of the publisher")
    subscriber = go_zero(ctx, "subscriber", member)
    wait_for(lambda: last_list(subscriber) == [["10.0.0.7:80"]], "the subscriber finds the address")


@check("registry-with-a-failing-check", needs=[LIBRARIES])
def reason_is_no_instance(ctx):
    [member] = ctx.static_cluster(1)
    subscriber = go_zero(ctx, "subscriber", member)
    resolver = start(ctx, "resolver", v3_directory() / "go-client", "-resolve", SERVICE, member.url)
    is_up = ctx.dir / "up"
    values = [json.dumps({"Op": 0, "Addr": f"10.0.0.{number}:80"}, separators=(",", ":")) for number in (1, 2)]

    def announce(number, *flags):
        tool = [ctx.programs["quorate"], "ctl", *endpoints([member])]
        return start(ctx, f"announcer{number}", *tool, "announce", "--ttl=3", f"{SERVICE}/{number}", values[number - 1], *flags)

    announce(1, "--check", f"test -e {is_up} || {{ echo the database is away; false; }}")
    services = [ctx.programs["quorate"], "services", *endpoints([member])]
    wait_for(lambda: "the database is away" in ctx.run(*services).stdout, "the reason is stored")
    announce(2)
    wait_for(lambda: last_list(subscriber) == [values[1:]] and "10.0.0.2:80" in resolver.output(), "both find only the live instance")
    is_up.touch()
    wait_for(lambda: last_list(subscriber) == [values] and "10.0.0.1:80" in resolver.output(), "both find the repaired instance")

    listed = {value for line in subscriber.output().splitlines() for value in line.split()[1:]}
    expect_equal(listed, set(values), "everything that go-zero has listed")
    expect_equal(resolver.output().splitlines(), ["address 10.0.0.2:80", "address 10.0.0.1:80"], "the updates of the resolver")


def ends_as_compacted(ctx, member, key, first, fields):
    """A watch that continues gets the progress notification that it asks for."""
    request = {"create_request": {"key": gateway.b64(key), "start_revision": first, "progress_notify": True, **fields}}
    curl = ["curl", "--silent", "--no-buffer", "--noproxy", "*", f"{member.url}/v3/watch", "-d", json.dumps(request)]
    watch = start(ctx, f"watch{len(ctx.members)}", *curl)
    _, second, *_ = wait_for(lambda: len(lines := watch.output().split("\n")) > 2 and lines, "two responses")
    expect("events" not in second, f"the watch gets {second}")
    return "compact_revision" in second


@check("registry-watch-of-one-key")
def watch_of_one_key(ctx):
    """A watch skips dropped revisions only if its key proves that it has missed nothing."""
    [member] = ctx.static_cluster(1, extra=(*SHORT_HISTORY, "--watch-progress-notify-interval=100ms"))
    client = Client(member)
    for key in ("/quiet", "/changed", "/deleted", "/recreated"):
        gateway.put(member, key, "old")
    first = client.revision() + 1
    client.delete("/deleted")
    client.delete("/recreated")
    for key in ("/changed", "/recreated"):
        gateway.put(member, key, "new")
    replace_history(member)

    for key, fields, is_compacted in (
        ("/quiet", {}, False),
        ("/quiet", {"range_end": gateway.b64("/quiet0")}, True),
        ("/changed", {}, True),
        ("/changed", {"filters": ["NOPUT"]}, False),
        ("/deleted", {}, True),
        ("/recreated", {"filters": ["NOPUT"]}, True),
        ("/never", {}, True),
    ):
        expect_equal(ends_as_compacted(ctx, member, key, first, fields), is_compacted, f"whether {key} with {fields} is compacted")
    client.v3("kv/compaction", revision=first + 1)
    expect(ends_as_compacted(ctx, member, "/quiet", first, {}), "a watch continues past a client's compaction")
