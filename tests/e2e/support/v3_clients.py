"""Runs the programs of tests/clients/v3."""

import pathlib
import re
import sys

from support.checking import eventually, expect
from support.programs import start, v3_directory

SOURCES = pathlib.Path(__file__).resolve().parents[2] / "clients/v3"
COUNTER = "/app/counter"


def java(name):
    """The command line that runs a class."""
    built = v3_directory()
    return ["java", "-XX:TieredStopAtLevel=1", "-cp", f"{built}/java:{built}/java/*", name]


def run_erlang_client(ctx, member, *login):
    """Returns the finished process."""
    rabbitmq = v3_directory().parent / "rabbitmq"
    # One scheduler that does not spin is enough, and leaves the processors to other checks.
    env = {"ERL_LIBS": str(rabbitmq / "lib/rabbitmq/plugins"), "ERL_FLAGS": "+S 1 +sbwt none +sbwtdcpu none +sbwtdio none"}
    env["ERL_CRASH_DUMP_SECONDS"] = "0"
    return ctx.run(rabbitmq / "bin/escript", SOURCES / "erlang/main.escript", member.address, *login, env=env, timeout=100)


def start_clients(ctx, members):
    built = v3_directory()
    commands = {
        "go": [built / "go-client"],
        "java": java("Main"),
        "node": ["node", SOURCES / "node/main.js"],
        "python": [sys.executable, SOURCES / "python/main.py"],
        "rust": [built / "rust/debug/v3-client"],
    }
    env = ctx.client_settings | {"NODE_PATH": str(built / "node/node_modules")}
    urls = [member.url for member in members]
    return [start(ctx, name, *command, *urls, env=env) for name, command in commands.items()]


def printed(client, what):
    """The numbers that a client has printed after a word, or on lines of their own without one."""
    expect(client.alive, f"the client {client.name} has ended")
    return [int(number) for number in re.findall(rf"^{what} ?(\d+)\n", client.output(), re.MULTILINE)]


def increment_with_v2(ctx, member):
    def swap():
        node = ctx.get(member, COUNTER).node
        value = int(node["value"]) + 1
        answer = ctx.http("PUT", member.key(COUNTER, prevIndex=node["modifiedIndex"]), {"value": value})
        return answer.status == 200 and value

    return eventually(swap, 30, "a compare-and-swap with v2")
