#!/usr/bin/env python3
"""Writes the figures of the README from the reports in benches/results, and draws them as bars.

With --check, it writes nothing, and fails if the picture or the table of the README differs from the reports.
"""

import argparse
import dataclasses
import html
import pathlib
import sys

import tables

ROOT = pathlib.Path(__file__).resolve().parents[1]
RESULTS = ROOT / "benches/results"
PICTURE = RESULTS / "figures.svg"
README = ROOT / "README.md"
# The tables of `measure.py` from which the README's table takes its figures.
REPORTS = {
    "usual-fleet": "heartbeats.md",
    "leases": "heartbeats.md",
    "failures": "failures.md",
    "v3": "v3-api.md",
    "region": "network.md",
}

# In pixels. Each pair of bars has its own scale, on which the longer bar has the length BAR_MAX.
WIDTH, MARGIN, BAR_LEFT, BAR_MAX, BAR_HEIGHT, ROW_HEIGHT, HEADING_HEIGHT = 860, 16, 350, 340, 16, 48, 36
STYLE = """<style>
  svg { --paper: #fff; --ink: #1f2328; --faint: #59636e; --etcd: #9aa4b0; --quorate: #0b62c4; }
  @media (prefers-color-scheme: dark) {
    svg { --paper: #161923; --ink: #e2e6ee; --faint: #a3adbd; --etcd: #6b7588; --quorate: #6cb2ff; }
  }
  text { font: 14px sans-serif; fill: var(--ink); }
  .heading { font-weight: bold; font-size: 15px; }
  .note { font-size: 13px; fill: var(--faint); }
  .paper { fill: var(--paper); }
  .etcd { fill: var(--etcd); }
  .quorate { fill: var(--quorate); }
</style>"""


@dataclasses.dataclass(frozen=True)
class Figure:
    """A measured value, with its text in the README."""

    text: str
    value: float


@dataclasses.dataclass(frozen=True)
class Row:
    """`table` is a key of `REPORTS`."""

    table: str
    title: str
    note: str
    etcd: Figure
    quorate: Figure


def block(report: str, name: str) -> str:
    """The part of a report that `measure.py NAME` writes."""
    return tables.split_at_block((RESULTS / report).read_text(encoding="utf-8"), name)[1]


def find_rows(name: str, *first_cells: str) -> list[list[str]]:
    """The remaining cells of the rows that begin with these cells."""
    count = len(first_cells)
    rows = [row[count:] for row in tables.rows_of(block(REPORTS[name], name)) if tuple(row[:count]) == first_cells]
    if not rows:
        sys.exit(f"the table {name} has no row that begins with {first_cells}")
    return rows


def number(cell: str) -> float:
    return float(cell.split()[0].replace(",", ""))


def figure(cell: str) -> Figure:
    """Reads a rate such as `3,528 (2,837 to 3,602)`, or a time such as `78.6 ms`. The range of the rounds is left out."""
    text, value = cell.partition(" (")[0], number(cell)
    if text.endswith(" ms"):
        value /= 1000
        text = f"{value:.2f} s"
    return Figure(text, value)


def compared(name: str, *first_cells: str) -> tuple[Figure, Figure]:
    """The figures of etcd and Quorate in the first row that begins with these cells."""
    etcd, quorate, *_ = find_rows(name, *first_cells)[0]
    return figure(etcd), figure(quorate)


def memory_per_service() -> Row:
    """Compares the memory in the largest fleet in which neither server has lost a service."""
    etcd, quorate = (
        {services: figure(memory) for services, lost, *_, memory in find_rows("leases", server) if lost == "0"}
        for server in ("etcd", "Quorate")
    )
    if not (common := etcd.keys() & quorate.keys()):
        sys.exit("the table leases has no fleet that both servers have kept")
    services = max(common, key=number)
    return Row("leases", "memory per service", f"{services} services with leases", etcd[services], quorate[services])


def latencies(work: str) -> tuple[Figure, Figure]:
    """The 99th percentiles of etcd and Quorate, from a cell such as `12.4 ms / 4.42 ms`."""
    _, _, cell, _ = find_rows("v3", work)[0]
    etcd, quorate = (Figure(text, number(text)) for text in cell.split(" / "))
    return etcd, quorate


def read_reports() -> dict[str, list[Row]]:
    """The rows below each heading, in the order of the README."""
    heartbeat, puts = "CPU time per heartbeat", "Put, 64 clients"
    outage = compared("failures", "kill -9 of the leader: time without a write")
    keep_alives = compared("region", "keep-alives per second at the leader")
    return {
        "Shorter is better": [
            Row("failures", "write outage", "the leader is killed", *outage),
            Row("v3", "write latency, 99th percentile", "v3, 64 clients", *latencies(puts)),
            Row("usual-fleet", heartbeat, "1,000 services with v2 keys", *compared("usual-fleet", heartbeat)),
            memory_per_service(),
        ],
        "Longer is better": [
            Row("v3", "writes per second", "v3, 64 clients", *compared("v3", puts)),
            Row("region", "keep-alives per second", "2 ms apart, fsync of 5 ms, 64 callers", *keep_alives),
        ],
    }


def measured_with(name: str) -> tuple[str, str]:
    """Quorate's version and the machine, from the caption of a table."""
    match = tables.found(r"^Measured with Quorate ([\d.]+)\b.*, on (.+)\.$", block(REPORTS[name], name))
    return match[1], match[2]


def common_machine() -> str:
    """The table of the README must not mix versions or machines."""
    (_, machine), *others = {measured_with(name) for name in REPORTS}
    if others:
        sys.exit(f"the figures of the README have several versions or machines: run benches/measure.py {' '.join(REPORTS)}")
    return machine


def readme(groups: dict[str, list[Row]]) -> str:
    """The README with the figures of the reports."""
    rows = (
        (f"[{row.title}](benches/results/{REPORTS[row.table]}): {row.note}", row.etcd.text, row.quorate.text)
        for group in groups.values()
        for row in group
    )
    page = README.read_text(encoding="utf-8")
    return tables.with_block(page, "figures", tables.table((f"on {common_machine()}", "etcd", "Quorate"), rows))


def text(x: float, y: int, content: str, style: str = "label") -> str:
    return f'<text class="{style}" x="{x:.0f}" y="{y}">{html.escape(content)}</text>'


def draw_row(row: Row, top: int) -> list[str]:
    scale = BAR_MAX / max(row.etcd.value, row.quorate.value)
    shapes = [text(MARGIN, top + 13, row.title), text(MARGIN, top + 31, row.note, "note")]
    for name, style, shown, y in (("etcd", "etcd", row.etcd, top), ("Quorate", "quorate", row.quorate, top + BAR_HEIGHT + 2)):
        bar = f'x="{BAR_LEFT}" y="{y}" height="{BAR_HEIGHT}"'
        shapes.append(text(BAR_LEFT - 62, y + 13, name, "note"))
        shapes.append(f'<rect class="{style}" {bar} width="{shown.value * scale:.1f}"/>')
        shapes.append(text(BAR_LEFT + shown.value * scale + 8, y + 13, shown.text))
    return shapes


def draw(groups: dict[str, list[Row]]) -> str:
    shapes, top = [], 0
    for heading, rows in groups.items():
        shapes.append(text(MARGIN, top + 24, heading, "heading"))
        top += HEADING_HEIGHT
        for row in rows:
            shapes += draw_row(row, top)
            top += ROW_HEIGHT
    size = f'width="{WIDTH}" height="{top}"'
    head = [
        f'<svg xmlns="http://www.w3.org/2000/svg" {size} viewBox="0 0 {WIDTH} {top}">',
        "<!-- Generated by benches/figures.py. -->",
        "<title>etcd and Quorate in the measurements of the README</title>",
        STYLE,
        f'<rect class="paper" {size} rx="8"/>',
    ]
    return "\n".join([*head, *shapes, "</svg>\n"])


def contents() -> dict[pathlib.Path, str]:
    groups = read_reports()
    return {PICTURE: draw(groups), README: readme(groups)}


def write() -> None:
    for path, content in contents().items():
        path.write_text(content, encoding="utf-8")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--check", action="store_true", help="only compare")
    if not parser.parse_args().check:
        write()
    elif outdated := [str(path) for path, content in contents().items() if path.read_text(encoding="utf-8") != content]:
        sys.exit(f"{' and '.join(outdated)} must be written again: run benches/figures.py")


if __name__ == "__main__":
    main()
