"""The mode "fleet": each cluster has a secret, serves clients on 127.0.0.1, and has a firewall that opens only port 7001."""

import contextlib
import ctypes
import os
import socket
import threading

from support.checking import expect, expect_equal
from support.cluster import Context, free_port
from support.fleet import SecretFleet
from support.hosts import Hosts
from support.operating import PATIENCE, shell_settings

CLONE_NEWNET = 0x40000000
_libc = ctypes.CDLL(None, use_errno=True)


class ListedFleet(SecretFleet):
    """Its machines have the names of `Context.static_cluster`."""

    def next_name(self, host="127.0.0.1"):
        return f"m{len(self.machines) + 1}"


class FleetContext(Context):
    """The check gets a network of its own, so that several can use the addresses of `Hosts` at the same time."""

    def __init__(self, *arguments):
        super().__init__(*arguments)
        expect_equal(_libc.unshare(CLONE_NEWNET), 0, "the result of unshare, which needs root")
        expect_equal(self.run("ip", "link", "set", "lo", "up").returncode, 0, "the exit code of ip")
        self.fleet = None

    def listed_members(self, size, token, extra, **options):
        expect(self.fleet is None, "this mode has one cluster for each check")
        listed = ",".join(f"m{number}=http://{Hosts.address(number)}:{SecretFleet.PEER_PORT}" for number in range(1, size + 1))
        discovery = ("-initial-cluster", listed, "-initial-cluster-token", token)
        self.fleet = ListedFleet(self, size=size, discovery=discovery, flags=extra, vote_delay=None)
        return [self.fleet.create(**options) for _ in range(size)]

    def shell(self, prefix, commands, env=None):
        """Runs commands on the host that `prefix` enters. Returns the exit code and the output."""
        script = f"exec 2>&1; cd {self.dir}; {commands}"
        done = self.run(*prefix, "bash", "-e", "-c", script, env=shell_settings(self) | (env or {}), timeout=PATIENCE)
        return done.returncode, done.stdout

    def succeed(self, prefix, commands, env=None):
        """Like `shell`, for commands that must not fail. Returns the output."""
        code, output = self.shell(prefix, commands, env)
        expect_equal(code, 0, f"the exit code of {commands!r} ({output})")
        return output


def open_tunnel(ctx, machine, port=None):
    """Like `ssh -L`, passes the connections to a port of the check to 127.0.0.1:4001 on a machine. Returns that port."""
    server = socket.create_server(("127.0.0.1", port or free_port()))
    ctx.cleanups.append(server.close)

    def carry(source, sink):
        with contextlib.suppress(OSError):
            while data := source.recv(1 << 16):
                sink.sendall(data)
        with contextlib.suppress(OSError):
            sink.shutdown(socket.SHUT_WR)

    def serve():
        # Only this thread enters the network of the machine.
        _libc.setns(os.open(f"/run/netns/{machine.prefix[-1]}", os.O_RDONLY), CLONE_NEWNET)
        with contextlib.suppress(OSError):
            while True:
                ends = server.accept()[0], socket.create_connection(("127.0.0.1", machine.client_port))
                for pair in (ends, ends[::-1]):
                    threading.Thread(target=carry, args=pair, daemon=True).start()

    threading.Thread(target=serve, daemon=True).start()
    return server.getsockname()[1]
