"""A name server with the SRV and A records of a cluster."""

import pathlib
import shutil
import socket
import struct
import threading

A, SRV, IN = 1, 33, 1


def encode(name):
    return b"".join(bytes([len(label)]) + label.encode() for label in name.split(".")) + b"\0"


class NameServer:
    """Answers queries over UDP until it is closed. `hosts` maps names to IPv4 addresses, separated by spaces, and `services` maps
    names to lists of (host, port)."""

    def __init__(self, address, hosts, services):
        self.records = {(name, A): [socket.inet_aton(ip) for ip in ips.split()] for name, ips in hosts.items()}
        for name, servers in services.items():
            self.records[(name, SRV)] = [struct.pack(">HHH", 10, 1, port) + encode(host) for host, port in servers]
        self.socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self.socket.bind((address, 53))
        self.socket.settimeout(0.1)
        self.thread = threading.Thread(target=self.run, daemon=True)
        self.thread.start()

    def remove_services(self):
        self.records = {(name, kind): found for (name, kind), found in self.records.items() if kind != SRV}

    def close(self):
        self.socket.close()
        # The port is in use until the thread's `recvfrom` has returned.
        self.thread.join()

    def run(self):
        while True:
            try:
                query, client = self.socket.recvfrom(512)
                self.socket.sendto(self.answer(query), client)
            except TimeoutError:
                continue
            except OSError:
                return

    def answer(self, query):
        labels, at = [], 12
        while query[at]:
            labels.append(query[at + 1 : at + 1 + query[at]].decode().lower())
            at += 1 + query[at]
        name, (kind,) = ".".join(labels), struct.unpack_from(">H", query, at + 1)
        found = self.records.get((name, kind), [])
        exists = any(known == name for known, _ in self.records)
        flags = 0x8580 if exists else 0x8583
        # The name of each record is a pointer to the name in the question.
        records = b"".join(struct.pack(">HHHIH", 0xC00C, kind, IN, 60, len(data)) + data for data in found)
        return query[:2] + struct.pack(">HHHHH", flags, 1, len(found), 0, 0) + query[12 : at + 5] + records


def use_name_server(ctx, namespace, address):
    # `ip netns exec` uses this file instead of /etc/resolv.conf.
    settings = pathlib.Path("/etc/netns") / namespace
    ctx.cleanups.append(lambda: shutil.rmtree(settings, ignore_errors=True))
    settings.mkdir(parents=True)
    (settings / "resolv.conf").write_text(f"nameserver {address}\nsearch example\n")
