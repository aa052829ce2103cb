"""Hosts with addresses of their own. A check that uses them needs `BRIDGE`, or the mode "fleet"."""

import contextlib
import fcntl
import os
import queue
import random
import struct
import subprocess
import threading
import time

from support.checking import expect

# From linux/if_tun.h.
TUNSETIFF, IFF_TAP, IFF_NO_PI = 0x400454CA, 0x0002, 0x1000


def open_tap(name):
    """Creates an interface whose frames this process reads and writes."""
    tap = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(tap, TUNSETIFF, struct.pack("16sH22x", name.encode(), IFF_TAP | IFF_NO_PI))
    return tap


def delay_frames(source, sink, seconds, loss):
    """Passes each frame from one interface to another after this time, unless it is lost. Not every kernel has `netem`."""
    frames = queue.SimpleQueue()

    def receive():
        with contextlib.suppress(OSError):
            while frame := os.read(source, 1 << 16):
                if random.random() >= loss:
                    frames.put((time.monotonic() + seconds, frame))

    def send():
        with contextlib.suppress(OSError):
            while True:
                due, frame = frames.get()
                time.sleep(max(0, due - time.monotonic()))
                os.write(sink, frame)

    for task in (receive, send):
        threading.Thread(target=task, daemon=True).start()


class Hosts:
    """Network namespaces that are connected by a bridge."""

    bridge_address = "10.77.0.254"

    def __init__(self, ctx, count=0):
        self.tag = f"q{ctx.dir.name[-5:]}".lower().replace("_", "0")
        self.ctx, self.bridge, self.names, self.links = ctx, f"{self.tag}br", [], []
        self.distant_links = []
        ctx.cleanups.append(self.remove)
        self.ip("link", "add", self.bridge, "type", "bridge")
        # Without an address of its own, a bridge takes that of a link, and may change it when a host is added.
        self.ip("link", "set", self.bridge, "address", "02:00:0a:4d:00:fe")
        self.ip("addr", "add", f"{self.bridge_address}/24", "dev", self.bridge)
        self.ip("link", "set", self.bridge, "up")
        for _ in range(count):
            self.add()

    def add(self):
        """Returns the number of a further host."""
        number = len(self.names) + 1
        name, link = f"{self.tag}h{number}", f"{self.tag}v{number}"
        self.names.append(name)
        self.links.append(link)
        self.ip("netns", "add", name)
        self.ip("link", "add", link, "type", "veth", "peer", "name", "eth0", "netns", name)
        self.ip("link", "set", link, "master", self.bridge, "up")
        self.ip("-n", name, "addr", "add", f"{self.address(number)}/24", "dev", "eth0")
        self.ip("-n", name, "link", "set", "eth0", "up")
        self.ip("-n", name, "link", "set", "lo", "up")
        return number

    def prefix(self, number):
        """The beginning of a command that runs on a host."""
        return ("ip", "netns", "exec", self.names[number - 1])

    @staticmethod
    def address(number):
        return f"10.77.0.{number}"

    def ip(self, *arguments):
        done = self.ctx.run("ip", *arguments)
        expect(done.returncode == 0, f"ip {' '.join(arguments)}: {done.stderr.strip()} (needs root and iproute2)")

    def unplug(self, number):
        self.ip("link", "set", self.links[number - 1], "down")

    def move_away(self, number, round_trip, loss=0):
        """Delays all packets of a host, also those of TCP's handshake, and drops the share `loss` of them in each direction."""
        bridge, near, far = (f"{self.tag}{kind}{number}" for kind in "bnf")
        taps = open_tap(near), open_tap(far)
        self.distant_links += [bridge, near, far]
        self.ip("link", "add", bridge, "up", "type", "bridge")
        for link, master in ((near, self.bridge), (far, bridge), (self.links[number - 1], bridge)):
            self.ip("link", "set", link, "master", master, "up")
        for ends in (taps, taps[::-1]):
            delay_frames(*ends, round_trip / 2, loss)

    def drop(self, number, table, condition="", hooks=("input",)):
        """Lets a host drop the packets that meet a condition of nftables, until `accept` deletes this table."""
        chains = "; ".join(f"chain {hook} {{ type filter hook {hook} priority 0; {condition} drop; }}" for hook in hooks)
        self.ip("netns", "exec", self.names[number - 1], "nft", f"table inet {table} {{ {chains}; }}")

    def accept(self, number, table, family="inet"):
        # nftables refuses to delete a table that does not exist.
        self.ip("netns", "exec", self.names[number - 1], "nft", f"add table {family} {table}; delete table {family} {table}")

    def redirect_to_loopback(self, number, port, address=None):
        """Connections to this port of a host go to its 127.0.0.1, unless they come from another host."""
        own = address or self.address(number)
        rule = f"ip saddr {{ {own}, {self.bridge_address} }} ip daddr {own} tcp dport {port} dnat to 127.0.0.1"
        chains = "; ".join(f"chain {hook} {{ type nat hook {hook} priority -100; {rule}; }}" for hook in ("prerouting", "output"))
        self.ip("netns", "exec", self.names[number - 1], "nft", f"table ip loopback {{ {chains}; }}")
        self.ip("netns", "exec", self.names[number - 1], "sh", "-c", "echo 1 > /proc/sys/net/ipv4/conf/all/route_localnet")

    def plug_in(self, number):
        self.ip("link", "set", self.links[number - 1], "up")

    def remove(self):
        for name in self.names:
            subprocess.run(["ip", "netns", "del", name], capture_output=True, check=False)
        # The kernel deletes the links of a namespace later, so this deletes them now.
        for link in (*self.links, *self.distant_links, self.bridge):
            subprocess.run(["ip", "link", "del", link], capture_output=True, check=False)
