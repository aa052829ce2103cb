"""Hosts with addresses of their own. A check that uses them needs `BRIDGE`."""

import subprocess

from checking import expect


class Hosts:
    """Network namespaces that are connected by a bridge."""

    bridge_address = "10.77.0.254"

    def __init__(self, ctx, count):
        tag = f"q{ctx.dir.name[-5:]}".lower().replace("_", "0")
        self.bridge, self.names = f"{tag}br", [f"{tag}h{number}" for number in range(1, count + 1)]
        self.links = [f"{tag}v{number}" for number in range(1, count + 1)]
        self.ctx = ctx
        ctx.cleanups.append(self.remove)
        self.ip("link", "add", self.bridge, "type", "bridge")
        self.ip("addr", "add", f"{self.bridge_address}/24", "dev", self.bridge)
        self.ip("link", "set", self.bridge, "up")
        for number, (name, link) in enumerate(zip(self.names, self.links, strict=True), 1):
            self.ip("netns", "add", name)
            self.ip("link", "add", link, "type", "veth", "peer", "name", "eth0", "netns", name)
            self.ip("link", "set", link, "master", self.bridge)
            self.ip("link", "set", link, "up")
            for command in (
                ("addr", "add", f"{self.address(number)}/24", "dev", "eth0"),
                ("link", "set", "eth0", "up"),
                ("link", "set", "lo", "up"),
            ):
                self.ip("-n", name, *command)

    @staticmethod
    def address(number):
        return f"10.77.0.{number}"

    def ip(self, *arguments):
        done = self.ctx.run("ip", *arguments)
        expect(done.returncode == 0, f"ip {' '.join(arguments)}: {done.stderr.strip()} (needs root and iproute2)")

    def unplug(self, number):
        self.ip("link", "set", self.links[number - 1], "down")

    def silence(self, number):
        """Like a machine without power behind a router, the host drops all packets, and sends no errors."""
        chains = "; ".join(f"chain {hook} {{ type filter hook {hook} priority 0; policy drop; }}" for hook in ("input", "output"))
        self.ip("netns", "exec", self.names[number - 1], "nft", f"table inet dead {{ {chains}; }}")

    def plug_in(self, number):
        self.ip("link", "set", self.links[number - 1], "up")

    def remove(self):
        for name in self.names:
            subprocess.run(["ip", "netns", "del", name], capture_output=True, check=False)
        # The kernel deletes the links of a namespace later, so this deletes them now.
        for link in (*self.links, self.bridge):
            subprocess.run(["ip", "link", "del", link], capture_output=True, check=False)
