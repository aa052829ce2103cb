"""Turns the output of each benchmark into the Markdown tables of its report. `measure.py` runs the benchmarks."""

import json
import re
import statistics
from collections.abc import Iterable, Sequence
from typing import Any

# The heading of the first column, of etcd's and of Quorate's, for tables with one figure in a row.
COMPARED = ("", "etcd", "Quorate")


def split_at_block(page: str, name: str) -> tuple[str, str, str]:
    """The text before a generated part of a page, that part, and the text after it."""
    match = found(rf"(?s)^<!-- measured: {name} -->\n(.*?)^<!-- end -->$", page)
    return page[: match.start(1)], match[1], page[match.end(1) :]


def with_block(page: str, name: str, text: str) -> str:
    before, _, after = split_at_block(page, name)
    return f"{before}\n{text}\n{after}"


def table(head: Sequence[str], rows: Iterable[Sequence[object]], labels: int = 1) -> str:
    """The first `labels` columns are aligned to the left, and the figures to the right."""
    body = [[f"{cell:,}" if isinstance(cell, int) else str(cell) for cell in row] for row in rows]
    if not body:
        raise ValueError(f"the output has no row for the table {head}")
    lines = [head, ["---"] * labels + ["---:"] * (len(head) - labels), *body]
    return "".join(("| " + " | ".join(line) + " |\n").replace("|  |", "| |") for line in lines)


def rows_of(text: str) -> list[list[str]]:
    """The rows of all Markdown tables in a text, without emphasis."""
    return [[cell.strip(" *") for cell in line.split("|")[1:-1]] for line in text.splitlines() if line.startswith("|")]


def objects(text: str) -> list[Any]:
    """The lines that are JSON objects."""
    return [json.loads(line) for line in text.splitlines() if line.startswith("{")]


def found(pattern: str, text: str) -> re.Match[str]:
    if match := re.search(pattern, text, re.MULTILINE):
        return match
    raise ValueError(f"nothing matches {pattern}")


def readable(cell: str) -> str:
    """Turns `3528/s (2837/s to 3602/s)` into `3,528 (2,837 to 3,602)`."""
    return re.sub(r"(?<![\d.])\d{4,}", lambda digits: f"{int(digits[0]):,}", re.sub(r"(?<=\d)/s", "", cell))


def medians(cells: Sequence[str]) -> str:
    """Joins figures without their ranges."""
    return " / ".join(cell.partition(" (")[0] for cell in cells)


def compared(output: str) -> dict[str, list[str]]:
    """The figures of etcd and Quorate for each title of `cluster/figures.rs`."""
    rows = (row for row in rows_of(output) if len(row) == 4 and row[0] not in ("", "---"))
    return {readable(title): [readable(etcd), readable(quorate)] for title, etcd, quorate, _ in rows}


def fsync(output: str) -> str:
    return "An fsync takes {}.\n\n".format(found(r"fdatasync: p50 ([^,]+)", output)[1])


def build(output: str) -> str:
    times = re.findall(r"^timed: (.+): (\d+) (\d+) (\d+)$", output, re.MULTILINE)
    rows = [(f"`{command}`", f"{int(real) / 60:.1f} min", f"{int(user) + int(system):,} s") for command, real, user, system in times]
    rust = found(r"^rustc (\S+)", output)[1]
    return f"Rust is {rust}.\n\n" + table(("command in a fresh clone, in this order", "time", "CPU time"), rows)


def embedded(output: str) -> str:
    figures = {name: cells for name, *cells in rows_of(output)}
    tasks = (3, 63, 999)

    def v3_row(work: str, label: str, count: int) -> Sequence[object]:
        ours, theirs, ratio = figures[f"{work}, {count} tasks: calls per second"]
        own_time, their_time, _ = map(float, figures[f"{work}, {count} tasks: µs of CPU time"])
        return label, count, readable(theirs), readable(ours), f"{float(ratio):.1f}", f"{their_time:.1f} / {own_time:.1f}"

    def v2_row(work: str, label: str) -> Sequence[object]:
        return label, *(readable(figures[f"v2-{work}, {count} tasks: calls per second"][0]) for count in tasks)

    def start_row(name: str, label: str, unit: str) -> Sequence[object]:
        ours, theirs, _ = figures[f"{name}, {unit}"]
        return label, f"{float(theirs):.0f} {unit}", f"{float(ours):.0f} {unit}"

    works = {"put": "put", "get": "linearizable read", "local-get": "local read"}
    v3_head = ("v3", "tasks", "etcd, calls/s", "Quorate, calls/s", "ratio", "CPU µs per call, etcd / Quorate")
    starts = [start_row("start", "until a new cluster is ready", "ms"), start_row("idle memory", "memory of three idle members", "MiB")]
    return "\n".join([
        table(v3_head, (v3_row(*work, count) for work in works.items() for count in tasks)),
        table(("v2, Quorate's calls/s", *(f"{count} tasks" for count in tasks)), (v2_row(*work) for work in works.items())),
        table(COMPARED, starts),
    ])


def limit(output: str) -> str:
    runs = re.findall(r"^(put|get)(\d+) (\d+) per second", output, re.MULTILINE)
    rates: dict[str, list[int]] = {}
    for work, tasks, rate in runs:
        rates.setdefault(f"{'put' if work == 'put' else 'linearizable read'}, {tasks} tasks", []).append(int(rate))
    return table(("work", "the limit, calls/s"), ((work, statistics.median_low(rounds)) for work, rounds in rates.items()))


def v2(output: str) -> str:
    rates = [row for row in rows_of(output) if len(row) == 7 and row[1] in ("etcd", "Quorate")]
    pairs = zip(rates[::2], rates[1::2], strict=True)
    rows = [(etcd[0], readable(etcd[2]), readable(ours[2]), f"{etcd[5]} / {ours[5]}") for etcd, ours in pairs]
    others = ((title, *cells) for title, cells in compared(output).items() if not title.endswith("p99"))
    head = ("work", "etcd, requests/s", "Quorate, requests/s", "p99, etcd / Quorate")
    return fsync(output) + table(head, rows) + "\n" + table(COMPARED, others)


def v3(output: str) -> str:
    figures = compared(output)
    works = [title.removesuffix(": rate") for title in figures if title.endswith(": rate")]
    head = ("work", "etcd, requests/s", "Quorate, requests/s", "p99, etcd / Quorate", "CPU time per request, etcd / Quorate")
    rows = [
        (work, *figures[f"{work}: rate"], medians(figures[f"{work}: p99"]), medians(figures[f"{work}: CPU time per request"]))
        for work in works
    ]
    others = ((title, *cells) for title, cells in figures.items() if title.endswith((": time", "last delivery", "memory each")))
    return fsync(output) + table(head, rows) + "\n" + table(COMPARED, others)


def failures(output: str) -> str:
    return table(COMPARED, ((title, *(cell or "not within the run" for cell in cells)) for title, cells in compared(output).items()))


def scenario(output: str, name: str) -> list[Any]:
    """The results of etcd and of Quorate in a scenario of `network`."""
    results = {line["server"]: line["result"] for line in objects(output) if line["scenario"] == name}
    return [results["etcd"], results["quorate"]]


def region(output: str) -> str:
    calls = {"put": "puts", "get": "linearizable reads", "renew": "keep-alives"}
    rows = (
        (f"{label} per second at {place}", *(round(result[f"{role} {call} x64"]["per_s"]) for result in scenario(output, "cloud")))
        for role, place in (("leader", "the leader"), ("follower1", "a follower"))
        for call, label in calls.items()
    )
    return table(COMPARED, rows)


def distances(output: str) -> str:
    figures = [
        ("five150", "five members, 150 ms apart: a read at a follower", "follower1 get x1", "p50_ms"),
        ("five150", "a keep-alive there", "follower1 renew x1", "p50_ms"),
        ("leader-slow", "the leader is 100 ms away: a put at a follower, after 5 s", "follower1", "put_ms"),
        ("one-link", "a follower loses the leader: successful puts there, after 5 s", "follower1", "put_pct"),
        ("bulk-follower", "20 Mbit/s and 40 ms, saturated by puts of 100 KiB: a read at that follower", "follower1", "get_ms"),
        ("bulk-follower", "a small put at the leader", "leader", "put_ms"),
    ]
    rows = (
        (f"`{name}`", label, *(f"{result[part][key]:,.0f} {'%' if key.endswith('pct') else 'ms'}" for result in scenario(output, name)))
        for name, label, part, key in figures
    )
    return table(("scenario", "figure", "etcd", "Quorate"), rows, labels=2)


def heartbeats(output: str) -> str:
    head = ("server", "services", "lost", "renewals per second", "CPU time per renewal", "a member's share of a core", "memory per service")
    rows = (
        (
            {"etcd": "etcd", "quorate": "Quorate"}[line["server"]],
            step["registered"],
            step["lost"],
            round(step["renewals_per_s"]),
            f"{step['us_per_renewal']:.0f} µs",
            f"{step['members_cpu_pct'] / 3:.1f} %",
            f"{step['memory_bytes_per_service'] / 1000:.1f} kB",
        )
        for line in objects(output)
        for step in line["result"]["steps"]
    )
    return table(head, rows)


def median_ratio(etcd: Sequence[float], quorate: Sequence[float]) -> float:
    """The median of Quorate's ratios to etcd within each round."""
    return statistics.median(ours / theirs for theirs, ours in zip(etcd, quorate, strict=True))


def usual_fleet(output: str) -> str:
    servers = ("etcd", "Quorate", "packaged", "limit")

    def row(title: str, phase: str, name: str, form: str) -> Sequence[str]:
        etcd, *others = ([run[phase][name] for run in objects(output) if run["server"] == server and phase in run] for server in servers)
        cells = (f"{form.format(statistics.median(other))} ({median_ratio(etcd, other):.2f})" if other else "" for other in others)
        return title, form.format(statistics.median(etcd)), *cells

    return table((*COMPARED, "Quorate, packaged", "the limit"), [
        row("CPU time per heartbeat", "open", "cpu_us", "{:,.0f} µs"),
        row("written to disk per heartbeat", "open", "disk_bytes", "{:,.0f} bytes"),
        row("latency, median", "open", "median_ms", "{:.2f} ms"),
        row("latency, 99th percentile", "open", "p99_ms", "{:.2f} ms"),
        row("CPU time per heartbeat with a new connection", "connect", "cpu_us", "{:,.0f} µs"),
        row("CPU time per second without requests", "idle", "cpu_us", "{:,.0f} µs"),
        row("CPU time per heartbeat with a login", "login", "cpu_us", "{:,.0f} µs"),
        row("latency with a login, median", "login", "median_ms", "{:.2f} ms"),
    ])


def resume(output: str) -> str:
    runs = objects(output)
    sizes = sorted({run["watchers"] for run in runs})

    def row(api: str) -> Sequence[str]:
        few, many = ([run[api] for run in runs if run["watchers"] == size] for size in sizes)
        return api, *(f"{statistics.median(millis):,.0f} ms" for millis in (few, many)), f"{median_ratio(few, many):.1f}"

    return table(("CPU time", *(f"{size:,} watchers" for size in sizes), "ratio"), map(row, ("v3", "v2")))


def cost(etcd: Sequence[float], quorate: Sequence[float]) -> str:
    """Quorate's median in milliseconds, and its ratio to etcd if that has figures."""
    millis = statistics.median(quorate)
    text = f"{millis:,.0f}" if millis >= 10 else f"{millis:.2g}"
    return f"{text} ({median_ratio(etcd, quorate):.2f})" if etcd else text


def calls(output: str) -> str:
    """A table for each group of `stopwatch.py`."""
    runs: dict[str, dict[str, list[Any]]] = {}
    # etcd logs JSON too.
    measured = [run for run in objects(output) if "group" in run]
    for run in measured:
        runs.setdefault(run["group"], {}).setdefault(run["name"], []).append(run)
    sizes = sorted({run["keys"] for run in measured})
    columns = [(title, figure, keys) for title, figure in (("CPU time", "cpu_ms"), ("latency", "wall_ms")) for keys in sizes]

    def row(name: str, own: list[Any]) -> Sequence[str]:
        def cell(figure: str, keys: int) -> str:
            return cost(*([run[figure] for run in own if (run["server"], run["keys"]) == (server, keys)] for server in COMPARED[1:]))

        call, comma, remark = name.partition(", ")
        return f"`{call}`{comma}{remark}", *(cell(figure, keys) for _, figure, keys in columns)

    head = [f"{title}, {keys:,} keys" for title, _, keys in columns]
    return "\n".join(table((group, *head), (row(*named) for named in names.items())) for group, names in runs.items())


def embedded_calls(output: str) -> str:
    """The output has a table for each number of keys."""
    times: dict[str, list[str]] = {}
    for name, ours, _, ratio in (row for row in rows_of(output) if row[0].endswith("µs of CPU time")):
        times.setdefault(name.partition(",")[0], []).append(cost([], [float(ours) / 1000]) + (f" ({ratio})" if ratio else ""))
    head = (f"CPU time, {int(keys):,} keys" for keys in re.findall(r"^keys: (\d+)$", output, re.MULTILINE))
    return table(("work", *head), ((f"`{work}`", *cells) for work, cells in times.items()))


def million(output: str) -> str:
    keys = {"small": "1,000,000 of 40 bytes, with values of 100", "large": "200,000 with values of 4 KiB"}
    pattern = r": (\d+ MiB); restart in (\S+ s) .* then (\d+ MiB)"
    rows = ((label, *found(f"^{name}{pattern}", output).groups()) for name, label in keys.items())
    return table(("keys", "memory", "restart", "memory after it"), rows)


def removals(output: str) -> str:
    kinds = {"directory": "a directory", "leased-directory": "a directory whose keys have a lease", "range": "a range", "lease": "a lease"}
    rows = ((label, found(rf"^{name}: slowest write (\d+ ms)", output)[1]) for name, label in kinds.items())
    return table(("removal of", "slowest other write"), rows)


def memory(output: str) -> str:
    settings = re.findall(r"--limit-mib (\d+) --value-bytes (\d+)", output)
    columns = ("keys", "at rest", "running", "start", "restore", "new member", "lagging member", "leader")
    runs = zip(settings, objects(output), strict=True)
    rows = ((*map(int, setting), *(run[column] for column in columns)) for setting, run in runs)
    return table(("limit", "bytes of a value", *columns), rows, labels=0)


def etcd_snapshot(output: str) -> str:
    (run,) = objects(output)
    row = (f"{run['file MiB']:,} MiB", f"{run['CPU seconds']} s", f"{run['restore MiB']:,} MiB", f"{run['member MiB']:,} MiB")
    return table(("snapshot", "CPU time of the restore", "its memory", "memory of the member"), [row], labels=0)


def disk(output: str) -> str:
    patterns = {
        "keys and v3 history": r"keys and v3 history (\d+)\.\d( MiB)",
        "allowed by the sizing rule": r"; limit (\d+ MiB)",
        "peak disk use": r"disk of one member: at most (\d+ MiB)",
        "bytes written for each byte of a value": r"overwritten: (\S+) bytes",
        "failed writes": r"; (\d+) failed",
    }
    rows = ((label, readable("".join(found(pattern, output).groups()))) for label, pattern in patterns.items())
    return table(("", "one member"), rows)


def dns(output: str) -> str:
    rates = re.findall(r"^(.+): (\S+) queries per second (.+)$", output, re.MULTILINE)
    delay, peak = found(r"\(at most (\S+ ms)\)", output)[1], found(r"memory of quorate dns: (.+)", output)[1]
    rows = ((server, f"{median} {spread}") for server, median, spread in rates)
    change = f"Each new instance is in the answers of `quorate dns` within {delay} of the start of its write."
    return table(("server", "queries per second"), rows) + f"\n{change} The process needs at most {peak}.\n"


def idle_fleet(output: str) -> str:
    _, _, *runs = rows_of(output)
    head = ("members with data", "memory of a voter, a standby and a forwarder, in MiB", "bytes that the voters send for a small write")
    return table(head, ((members, memory, readable(sent)) for members, _, _, _, memory, _, sent in runs), labels=0)


def secret(output: str) -> str:
    """The benchmark gives the ratio of the build without a secret to the one with it."""
    _, _, *rows = rows_of(output)
    pairs = zip(rows[::2], rows[1::2], strict=True)
    costs = ((first[0], f"{1 / float(plain[3].split()[0]):.2f}", f"{1 / float(plain[6]):.2f}") for first, plain in pairs)
    return table(("with a secret, relative to none", "requests per second", "CPU time per request"), costs)
