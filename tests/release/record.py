"""The record of the release suite: a Markdown table with a row for each step."""

import re
from dataclasses import astuple, dataclass

HEAD = "| step | commit | minutes | result | source | earlier failures |\n| --- | --- | ---: | --- | --- | --- |\n"
OPEN, PASSED, FAILED, NOT_RUN = "open", "passed", "failed", "not run: "
# Whether the product source is still what the step has tested.
CURRENT, OUTDATED = "current", "outdated"
# The exit code of a step that lacks a program or a privilege. It prints the reason after NOT_RUN.
CANNOT_RUN = 77


@dataclass(frozen=True)
class Row:
    commit: str
    minutes: str
    result: str
    source: str
    earlier_failures: str

    @property
    def outcome(self):
        """The result without the range of seeds."""
        return self.result.partition(" (seeds ")[0]

    def failures(self):
        """The commits and seeds of all failed runs, including this one."""
        own = self.commit + self.result.removeprefix(FAILED) if self.outcome == FAILED else ""
        return ", ".join(filter(None, [self.earlier_failures, own]))

    def seed_to_repeat(self):
        """The first seed of the range that has failed last, or `None` if the step has passed since."""
        firsts = re.findall(r"\(seeds (\d+)\.\.", self.failures())
        return firsts[-1] if firsts and self.outcome != PASSED else None


def parse(page):
    """Returns the row of each step that has one. The table ends the page."""
    lines = page.split(HEAD)[1].splitlines()
    cells = ([cell.strip() for cell in line.split("|")[1:-1]] for line in lines)
    return {step: Row(*rest) for step, *rest in cells if rest[0]}


def render(page, steps, rows):
    """Replaces the table. A step without a row is open."""
    lines = []
    for step in steps:
        row = rows.get(step)
        lines.append(f"| {step} | {' | '.join(astuple(row))} |\n" if row else f"| {step} ||| {OPEN} |||\n")
    return page.split(HEAD)[0] + HEAD + "".join(lines)


def result(code, output):
    """A step cannot be left out without a reason. The result includes the range of seeds that the step has announced."""
    reasons = [line for line in output.splitlines() if line.startswith(NOT_RUN) and line != NOT_RUN]
    if code == CANNOT_RUN and reasons:
        return reasons[-1].replace("|", "/")
    seeds = re.search(r"^seeds \d+\.\.\d+$", output, re.MULTILINE)
    if not seeds:
        return PASSED if code == 0 else FAILED
    has_passed = code == 0 and f"{seeds[0]} passed" in output.splitlines()
    return f"{PASSED if has_passed else FAILED} ({seeds[0]})"


def problem(row, is_final):
    """Why a step blocks the release, or `None`. A final step must have passed on the current product source."""
    if not row:
        return OPEN
    if row.outcome == PASSED:
        return f"the product has changed since {row.commit}" if is_final and row.source == OUTDATED else None
    return None if row.result.startswith(NOT_RUN) and not is_final else row.result
