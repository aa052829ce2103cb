"""The record of the release suite: a Markdown table with a row for each step."""

from dataclasses import dataclass

HEAD = "| step | commit | minutes | result |\n| --- | --- | ---: | --- |\n"
PASSED, FAILED, NOT_RUN = "passed", "failed", "not run: "
# The exit code of a step that lacks a program or a privilege. It prints the reason after NOT_RUN.
CANNOT_RUN = 77


@dataclass(frozen=True)
class Row:
    commit: str
    minutes: str
    result: str


def parse(page):
    """Returns the row of each step that has one. The table ends the page."""
    lines = page.split(HEAD)[1].splitlines()
    cells = ([cell.strip() for cell in line.strip("|").split("|")] for line in lines)
    return {step: Row(*rest) for step, *rest in cells if rest[0]}


def render(page, steps, rows):
    """Replaces the table. A step without a row is open."""
    lines = []
    for step in steps:
        row = rows.get(step)
        lines.append(f"| {step} | {row.commit} | {row.minutes} | {row.result} |\n" if row else f"| {step} ||| open |\n")
    return page.split(HEAD)[0] + HEAD + "".join(lines)


def result(code, output):
    """A step cannot be left out without a reason."""
    reasons = [line for line in output.splitlines() if line.startswith(NOT_RUN) and line != NOT_RUN]
    if code == CANNOT_RUN and reasons:
        return reasons[-1].replace("|", "/")
    return PASSED if code == 0 else FAILED


def problems(steps, rows):
    """What keeps the version from being released."""
    results = {step: rows[step].result if step in rows else "open" for step in steps}
    return [f"{step}: {text}" for step, text in results.items() if text != PASSED and not text.startswith(NOT_RUN)]
