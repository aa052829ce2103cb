#!/usr/bin/env python3
"""Measures the disk space and the memory of members while clients overwrite the same keys for a long time.

    python3 benches/disk_use.py --quorate target/release/quorate --minutes 60

Writes a CSV, a plot and a report to --out. Fails if a member ever needs more disk space than
4 x the size of all keys and values and of the v3 history + 256 MiB.
"""

import argparse
import csv
import os
import pathlib
import signal
import socket
import statistics
import sys
import threading
import time

from members import cluster, optimized, send

MIB = 1 << 20
FACTOR, CONSTANT = 4, 256 * MIB
ROW_SECONDS = 10
# Number of clients. They are distributed over the members.
CONNECTIONS = 4
COLOURS = ("#1b6ca8", "#c8553d", "#588b4a")


def disk(member):
    """Returns the allocated bytes of the log and of the checkpoints."""
    found = {"log": 0, "state": 0}
    for part in found:
        for directory, _, names in os.walk(member.data / "member" / part):
            for name in names:
                try:
                    found[part] += os.stat(os.path.join(directory, name)).st_blocks * 512
                except FileNotFoundError:
                    pass  # deleted in the meantime
    return found["log"], found["state"]


class Load(threading.Thread):
    """A client that overwrites its share of the keys in turn, at a constant rate."""

    def __init__(self, number, port, options, stop):
        super().__init__(daemon=True)
        self.number, self.port, self.options, self.stop = number, port, options, stop
        self.done = self.failed = 0
        self.slowest = 0.0

    def run(self):
        period = CONNECTIONS / self.options.rate
        keys = range(self.number, self.options.keys, CONNECTIONS)
        value = os.urandom(self.options.value_size // 2 + 1).hex()  # the log cannot compress it
        connection, count, next_at = None, 0, time.monotonic()
        while not self.stop.is_set():
            next_at = max(next_at + period, time.monotonic() - 1)
            time.sleep(max(0, next_at - time.monotonic()))
            key, count = keys[count % len(keys)], count + 1
            body = ("value=" + f"{count:08d}" + value)[: self.options.value_size + 6].encode()
            head = f"PUT /v2/keys/overwritten/{key} HTTP/1.1\r\nHost: m\r\nContent-Type: application/x-www-form-urlencoded\r\nContent-Length: {len(body)}\r\n\r\n"
            started = time.monotonic()
            try:
                connection = connection or socket.create_connection(("127.0.0.1", self.port), timeout=15)
                connection.sendall(head.encode() + body)
                status = read_status(connection)
            except OSError:
                status, connection = 0, None
            self.slowest = max(self.slowest, time.monotonic() - started)
            if status in (200, 201):
                self.done += 1
            else:
                self.failed += 1


def read_status(connection):
    """Reads a response and returns its status."""
    data = b""
    while b"\r\n\r\n" not in data:
        data += received(connection)
    head, _, body = data.partition(b"\r\n\r\n")
    length = next(int(line.split(b":")[1]) for line in head.split(b"\r\n") if line.lower().startswith(b"content-length:"))
    missing = length - len(body)
    while missing > 0:
        missing -= len(received(connection))
    return int(head.split(b" ", 2)[1])


def received(connection):
    data = connection.recv(65536)
    if not data:
        raise ConnectionError("the member closed the connection")
    return data


def measure(options, members, loads):
    """Returns a row for each member and each ten seconds, with the highest values in this time."""
    rows, began = [], time.monotonic()
    end, worst = began + options.minutes * 60, {}
    next_row = began + ROW_SECONDS
    while time.monotonic() < end:
        time.sleep(1)
        for member in members:
            if not member.is_running():
                sys.exit(f"disk_use: {member.name} ended by itself")
            log, state = disk(member)
            before = worst.get(member.name, (0, 0, 0, 0))
            new = (log + state, log, state, member.memory())
            worst[member.name] = tuple(map(max, before, new))
        if time.monotonic() >= next_row:
            next_row += ROW_SECONDS
            live = int(members[0].metric("quorate_store_bytes") + members[0].metric("quorate_v3_history_bytes"))
            writes = sum(load.done for load in loads)
            for member in members:
                total, log, state, memory = worst[member.name]
                rows.append((round(time.monotonic() - began), member.name, total, log, state, memory, live, writes, member.written_bytes()))
            worst = {}
    return rows


def plot(rows, path, title):
    """Plots disk space and memory over time."""
    width, height, left, top, gap = 900, 250, 70, 40, 60
    span = max(row[0] for row in rows) or 1
    bound = [(row[0], FACTOR * row[6] + CONSTANT) for row in rows]
    panels = (("disk, MiB", 2, bound), ("resident memory, MiB", 5, []))
    out = [f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {left + width + 20} {top + 2 * (height + gap)}" font-family="sans-serif" font-size="12">']
    out.append('<rect width="100%" height="100%" fill="white"/>')
    out.append(f'<text x="{left}" y="20" font-size="14">{title}</text>')
    for number, (label, column, limit) in enumerate(panels):
        base = top + number * (height + gap) + height
        highest = 1.1 * max([row[column] for row in rows] + [value for _, value in limit])
        place = lambda seconds, value: f"{left + width * seconds / span:.1f},{base - height * value / highest:.1f}"
        out.append(f'<text x="{left}" y="{base - height - 6}">{label}</text>')
        for step in range(6):
            value = highest * step / 5
            y = base - height * step / 5
            out.append(f'<line x1="{left}" x2="{left + width}" y1="{y}" y2="{y}" stroke="#ddd"/>')
            out.append(f'<text x="{left - 6}" y="{y + 4}" text-anchor="end">{value / MIB:.0f}</text>')
            x = left + width * step / 5
            out.append(f'<text x="{x}" y="{base + 16}" text-anchor="middle">{span * step / 5 / 60:.0f} min</text>')
        for colour, name in zip(COLOURS, sorted({row[1] for row in rows})):
            points = " ".join(place(row[0], row[column]) for row in rows if row[1] == name)
            out.append(f'<polyline fill="none" stroke="{colour}" points="{points}"/>')
        if limit:
            points = " ".join(place(*point) for point in limit)
            out.append(f'<polyline fill="none" stroke="black" stroke-dasharray="6 4" points="{points}"/>')
            out.append(f'<text x="{left + width - 4}" y="{base - height * limit[-1][1] / highest - 5}" text-anchor="end">4 x (keys + history) + 256 MiB</text>')
    out.append("</svg>")
    path.write_text("\n".join(out) + "\n")


def report(options, rows, members, loads, seconds):
    """Returns the report, and whether the limit was never exceeded."""
    exceeded = [row for row in rows if row[2] > FACTOR * row[6] + CONSTANT]
    highest = max(row[2] for row in rows)
    late = [row for row in rows if row[0] > rows[-1][0] / 2]
    early = [row for row in rows if row[0] <= rows[-1][0] / 2]
    processor = sum(member.processor_seconds() for member in members) / len(members) / seconds
    # The first writes create the keys, so the state still grows.
    steady = [row for row in rows if row[1] == members[0].name and row[7] >= min(options.keys, rows[-1][7] // 2)]
    per_byte = (steady[-1][8] - steady[0][8]) / max(1, (steady[-1][7] - steady[0][7]) * options.value_size)
    lines = [
        f"# Disk use while overwriting keys: {options.minutes:g} minutes, {'one member' if options.members == 1 else '3 members'}",
        "",
        f"`benches/disk_use.py --members {options.members} --minutes {options.minutes:g} --rate {options.rate} --keys {options.keys} --value-size {options.value_size}`",
        "",
        f"- {sum(load.done for load in loads):,} writes of {options.value_size} bytes over {options.keys:,} keys,"
        f" {sum(load.done for load in loads) / seconds:.0f}/s; {sum(load.failed for load in loads)} failed, the slowest took {max(load.slowest for load in loads):.2f} s",
        f"- keys and v3 history {rows[-1][6] / MIB:.1f} MiB; limit {(FACTOR * rows[-1][6] + CONSTANT) / MIB:.0f} MiB",
        f"- disk of one member: at most {highest / MIB:.0f} MiB (log {max(row[3] for row in rows) / MIB:.0f}, checkpoints {max(row[4] for row in rows) / MIB:.0f}),"
        f" median {statistics.median(row[2] for row in rows) / MIB:.0f} MiB; at most {max(row[2] for row in early) / MIB:.0f} in the first half, {max(row[2] for row in late) / MIB:.0f} in the second",
        f"- written to the disk by one member while keys are overwritten: {per_byte:.1f} bytes for each byte of a value",
        f"- resident memory of one member: at most {max(row[5] for row in early) / MIB:.0f} MiB in the first half, {max(row[5] for row in late) / MIB:.0f} in the second",
        f"- CPU: {100 * processor:.0f} % of one core for each member",
        f"- the limit was {'never exceeded' if not exceeded else f'exceeded in {len(exceeded)} of {len(rows)} rows'}; measured once a second, each row of the CSV contains the highest values of {ROW_SECONDS} s",
    ]
    return "\n".join(lines) + "\n", not exceeded


def parse():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quorate", type=optimized, default="target/release/quorate")
    parser.add_argument("--minutes", type=float, default=60)
    parser.add_argument("--rate", type=int, default=400, help="writes per second")
    parser.add_argument("--keys", type=int, default=2000)
    parser.add_argument("--value-size", type=int, default=4096)
    parser.add_argument("--members", type=int, default=3, choices=(1, 3))
    parser.add_argument("--port", type=int, default=23000, help="the first of six ports")
    parser.add_argument("--data", help="directory for the members' data, on a real disk")
    parser.add_argument("--out", default="target")
    parser.add_argument("--argument", action="append", default=[], help="additional flag for the members, for example --argument=--snapshot-count=500")
    return parser.parse_args()


def main():
    options = parse()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    stop = threading.Event()
    with cluster(options.quorate, options.members, options.port, flags=options.argument, parent=options.data or ".") as members:
        # The v3 history has its full size only after a v3 client has written.
        send(members[0].port, "POST", "/v3/kv/put", '{"key": "djM="}')
        loads = [Load(number, members[number % len(members)].port, options, stop) for number in range(CONNECTIONS)]
        for load in loads:
            load.start()
        began = time.monotonic()
        rows = measure(options, members, loads)
        text, held = report(options, rows, members, loads, time.monotonic() - began)
        stop.set()
    out = pathlib.Path(options.out)
    out.mkdir(parents=True, exist_ok=True)
    name = "disk-use"
    with open(out / f"{name}.csv", "w", newline="") as file:
        table = csv.writer(file)
        table.writerow(("seconds", "member", "disk_bytes", "log_bytes", "checkpoint_bytes", "resident_bytes", "live_bytes", "writes", "written_bytes"))
        table.writerows(rows)
    plot(rows, out / f"{name}.svg", f"{options.rate} PUT/s of {options.value_size} bytes over {options.keys} keys, {options.members} members")
    (out / f"{name}.md").write_text(text)
    print(text, end="")
    return 0 if held else 1


if __name__ == "__main__":
    sys.exit(main())
