#!/usr/bin/env python3
"""Draws the figures of the README as bars, from the reports in benches/results.

With --check, it writes nothing, and fails if the picture or the table of the README differs from the reports.
"""

import argparse
import dataclasses
import html
import pathlib
import sys

ROOT = pathlib.Path(__file__).resolve().parents[1]
RESULTS = ROOT / "benches/results"
PICTURE = RESULTS / "figures.svg"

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
    title: str
    note: str
    etcd: Figure
    quorate: Figure


def table_rows(page: pathlib.Path) -> list[list[str]]:
    """The rows of all tables of a page, without emphasis. An empty cell repeats the one above it."""
    rows: list[list[str]] = []
    for line in page.read_text(encoding="utf-8").splitlines():
        if line.startswith("|"):
            cells = [cell.strip(" *") for cell in line.split("|")[1:-1]]
            above = rows[-1] if rows and len(rows[-1]) == len(cells) else cells
            rows.append([cell or previous for cell, previous in zip(cells, above, strict=True)])
    return rows


def find_rows(report: str, *first_cells: str) -> list[list[str]]:
    """The remaining cells of the rows that begin with these cells."""
    count = len(first_cells)
    rows = [row[count:] for row in table_rows(RESULTS / report) if tuple(row[:count]) == first_cells]
    if not rows:
        sys.exit(f"{RESULTS / report} has no row that begins with {first_cells}")
    return rows


def number(cell: str) -> float:
    return float(cell.split()[0].replace(",", ""))


def figure(cell: str) -> Figure:
    """Reads a rate such as `3,528 (2,837–3,602)`, or a time such as `78.6 ms`. The range of the rounds is left out."""
    text, value = cell.partition(" (")[0], number(cell)
    if text.endswith(" ms"):
        value /= 1000
        text = f"{value:.2f} s"
    return Figure(text, value)


def compared(report: str, *first_cells: str) -> tuple[Figure, Figure]:
    """The figures of etcd and Quorate in the first row that begins with these cells."""
    etcd, quorate, *_ = find_rows(report, *first_cells)[0]
    return figure(etcd), figure(quorate)


def cpu_time_per_renewal(server: str) -> Figure:
    """That of the largest fleet that has lost no service in any run."""
    rows = find_rows("heartbeats.md", "`heartbeats`", server)
    first_loss = min(number(services) for services, lost, *_ in rows if number(lost))
    _, cpu_time = max((number(services), cpu_time) for services, _, _, cpu_time, *_ in rows if number(services) < first_loss)
    return figure(cpu_time)


def capacity_for_heartbeats(server: str) -> Figure:
    rates = [rate for _, _, rate, *_ in find_rows("heartbeats.md", "`heartbeats-v2`", server)]
    return figure(max(rates, key=number))


def read_reports() -> dict[str, list[Row]]:
    """The rows below each heading, in the order of the README."""
    heartbeats = capacity_for_heartbeats("etcd 3.4"), capacity_for_heartbeats("Quorate")
    renewals = cpu_time_per_renewal("etcd 3.7"), cpu_time_per_renewal("Quorate")
    keep_alives = compared("network.md", "`cloud`: 2 ms, fsync 5 ms, 64 callers", "keep-alives per second there")
    catch_up = "a member catches up with 1 GiB, beside 8 MiB/s of writes"
    return {
        "Longer is better": [
            Row("heartbeats per second", "v2 with etcd 3.4, 900 connections", *heartbeats),
            Row("lookups per second", "v2 with etcd 3.4, 64 connections", *compared("v2-api.md", "GET linearizable, 64 connections")),
            Row("writes per second", "embedded, 63 tasks", *compared("embedded.md", "put", "63")),
            Row("reads per second", "embedded, 63 tasks", *compared("embedded.md", "linearizable read", "63")),
            Row("writes per second", "v3 on one machine, 64 clients", *compared("v3-api.md", "Put, 64 clients")),
            Row("reads per second", "v3 on one machine, 64 clients", *compared("v3-api.md", "Range, 64 clients")),
            Row("keep-alives per second", "2 ms apart, fsync of 5 ms, 64 callers", *keep_alives),
        ],
        "Shorter is better": [
            Row("CPU time per renewal", "services with leases of 10 s", *renewals),
            Row("time without a write", "the leader is killed", *compared("failures.md", "`kill -9` of the leader: time without a write")),
            Row("time without a write", "the leader freezes", *compared("failures.md", "SIGSTOP of the leader: time without a write")),
            Row("time to catch up", "a member lacks 1 GiB", *compared("failures.md", catch_up)),
        ],
    }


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


def check(groups: dict[str, list[Row]]) -> None:
    if PICTURE.read_text(encoding="utf-8") != draw(groups):
        sys.exit(f"{PICTURE} is outdated: run benches/figures.py")
    recorded = [[row.etcd.text, row.quorate.text] for rows in groups.values() for row in rows]
    # The table of figures is the only one with three columns. Its first two rows are its head.
    shown = [cells[1:] for cells in table_rows(ROOT / "README.md") if len(cells) == 3][2:]
    if shown != recorded:
        sys.exit(f"README.md has the figures\n{shown}\nbut the reports have\n{recorded}")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--check", action="store_true", help="only compare")
    if parser.parse_args().check:
        check(read_reports())
    else:
        PICTURE.write_text(draw(read_reports()), encoding="utf-8")


if __name__ == "__main__":
    main()
