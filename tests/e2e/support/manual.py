"""The commands and outputs that the manual shows."""

import pathlib
import re
import shlex
import textwrap

from checking import expect

ROOT = pathlib.Path(__file__).resolve().parents[2]
MANUAL = "\n".join(page.read_text() for page in [*sorted(ROOT.glob("deploy/*.md")), ROOT / "src/frontend/v3/README.md"])


def blocks(heading):
    """The blocks of commands or settings in a section, without indentation."""
    section = re.search(rf"^#+ {heading}\n(.*?)(?:^#|\Z)", MANUAL, re.MULTILINE | re.DOTALL)
    expect(section, f"the manual has no section {heading!r}")
    found = re.findall(r"(?:^ {4,}.+\n)+", section[1], re.MULTILINE)
    expect(found, f"the section {heading!r} has no commands")
    return [textwrap.dedent(block) for block in found]


def confirmed(command):
    """Returns a command for bash that runs this one on a terminal, and types yes."""
    return f"script --quiet --return --echo never --command {shlex.quote(command)} /dev/null <<< yes"


def expect_printed(heading, printed):
    """A command has printed the output that a section shows, apart from numbers, IDs and directories."""

    def masked(text):
        return re.sub(r"\b[0-9a-f]{12,}\b|\d+|/\S+/", "_", text)

    section = re.search(rf"^#+ {heading}\n(.*?)(?:^#|\Z)", MANUAL, re.MULTILINE | re.DOTALL)[1]
    shown = re.search(r"^```text\n(.*?)^```", section, re.MULTILINE | re.DOTALL)[1]
    expect(masked(shown) in masked(printed), f"the section {heading!r} shows {shown!r}, but the output is {printed!r}")
