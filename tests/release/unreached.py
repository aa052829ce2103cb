#!/usr/bin/env python3
"""Reads the JSON of `llvm-cov export`, and prints what the simulation has reached in the core.

It fails if a function in a file that the replica's README links to has an unreached branch, unless the page PAGE lists that function.
"""

import collections
import json
import pathlib
import re
import sys

ROOT = pathlib.Path(__file__).resolve().parents[2]
CORE = ROOT / "src/core"
PAGE = "src/core/tests/sim/unreached.md"
PARTS = "replica", "fleet", "store"


def branches_of(file):
    """Whether each way of each condition was taken, by line, column and way. Generic code has several copies."""
    taken = collections.defaultdict(bool)
    for line, column, _, _, if_true, if_false, *_ in file["branches"]:
        taken[line, column, True] |= if_true > 0
        taken[line, column, False] |= if_false > 0
    return taken


def unreached_lines(file):
    """The lines with a way that was never taken, or with a region that never ran, such as a match arm."""
    regions = {line for line, _, count, has_count, is_entry, *_ in file["segments"] if has_count and is_entry and not count}
    return regions | {line for (line, _, _), is_taken in branches_of(file).items() if not is_taken}


def function_at(source, line):
    return re.findall(r"\bfn (\w+)", "\n".join(source[:line]))[-1]


def guarding_files():
    links = re.findall(r"\]\((\S+\.rs)\)", (CORE / "replica/README.md").read_text())
    paths = ((CORE / "replica" / link).resolve() for link in links)
    return {str(path.relative_to(CORE)) for path in paths if any(path.is_relative_to(CORE / part) for part in PARTS)}


def listed_functions(page):
    """The pairs of a file and a function in the first two columns."""
    rows = re.findall(r"^\| `(\S+\.rs)` \|([^|]*)\|", page, re.MULTILINE)
    return {(name, function) for name, cell in rows for function in re.findall(r"`(\w+)`", cell)}


def print_totals(files):
    print("| part | lines | branches |\n| --- | ---: | ---: |")
    for part in PARTS:
        own = [file for name, file in files.items() if name.startswith(f"{part}/")]
        covered, count = (sum(file["summary"]["lines"][key] for file in own) for key in ("covered", "count"))
        ways = [is_taken for file in own for is_taken in branches_of(file).values()]
        print(f"| `{part}` | {covered / count:.1%} of {count:,} | {sum(ways) / len(ways):.1%} of {len(ways):,} |".replace("%", " %"))


def main():
    paths = {pathlib.Path(file["filename"]).resolve(): file for file in json.load(sys.stdin)["data"][0]["files"]}
    files = {str(path.relative_to(CORE)): file for path, file in paths.items() if path.is_relative_to(CORE)}
    print_totals(files)

    unreached = collections.defaultdict(list)
    for name in sorted(guarding_files() & files.keys()):
        source = (CORE / name).read_text().splitlines()
        for line in sorted(unreached_lines(files[name])):
            unreached[name, function_at(source, line)].append(f"{name}:{line}: {source[line - 1].strip()}")
    listed = listed_functions((ROOT / PAGE).read_text())
    for name, function in sorted(listed - unreached.keys()):
        print(f"listed, but reached in this run: {function} in {name}")
    if missing := [f"{function}: {text}" for (name, function), texts in unreached.items() if (name, function) not in listed for text in texts]:
        sys.exit("\n  ".join([f"reach or delete these branches, or list them in {PAGE}:", *missing]))


if __name__ == "__main__":
    main()
