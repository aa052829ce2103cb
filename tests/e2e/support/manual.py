"""The commands and outputs that the manual shows."""

import pathlib
import re
import shlex
import textwrap

from support.checking import expect

ROOT = pathlib.Path(__file__).resolve().parents[3]
MANUAL = "\n".join(page.read_text() for page in [*sorted(ROOT.glob("deploy/*.md")), ROOT / "src/frontend/v3/README.md"])
# The manual adds n4 through v3. This is the same through v2.
ADD_THROUGH_V2 = "quorate v2 member add n4 http://10.0.0.4:7001"
ADDRESSES_FOR_V2 = "ETCD_ADDR=10.0.0.4:4001\nETCD_PEER_ADDR=10.0.0.4:7001\n"
# What differs from run to run: times, IDs and names of temporary files, versions, round trips, and sizes with a unit.
VARYING = r"\d{4}-\d\d-\d\dT[\d:.]+Z|\b[0-9a-f]{8,16}\b|(?<![\d.])\d+\.\d+\.\d+(?![\d.])|\b[\d.]+ (?:ms|[KMGT]iB)\b|(?<=quorate-undo-)\w{6}"


def blocks(heading):
    """The blocks of commands or settings in a section, without indentation."""
    section = re.search(rf"^#+ {heading}\n(.*?)(?:^#|\Z)", MANUAL, re.MULTILINE | re.DOTALL)
    expect(section, f"the manual has no section {heading!r}")
    found = re.findall(r"(?:^ {4,}.+\n)+", section[1], re.MULTILINE)
    expect(found, f"the section {heading!r} has no commands")
    return [textwrap.dedent(block) for block in found]


def listing(heading, language):
    """The program or the configuration file in a section."""
    found = re.search(rf"^#+ {heading}\n(?:(?!^#).)*?^```{language}\n(.*?)^```", MANUAL, re.MULTILINE | re.DOTALL)
    expect(found, f"the section {heading!r} has no listing in {language}")
    return found[1]


def restore_command():
    """The command of the section "Restore", for `keys.gz` and `n1` in the working directory instead of the package's paths."""
    command = re.search(r"quorate restore (?:.*\\\n)*.*", blocks("Restore")[0])[0]
    return command.replace("/var/lib/quorate.restore", "keys.gz").replace("/var/lib/quorate", "n1")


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


def steps(text):
    """The commands that follow a prompt, each with the output that the page shows."""
    return re.findall(r"^\$ (.+)\n((?:[^$\n].*\n)*)", text, re.MULTILINE)


def is_shown(printed, shown):
    """Compares two outputs, except for the width of columns and what varies. On the page, `...` stands for any text."""
    printed, shown = (" ".join(re.sub(VARYING, "*", text).split()) for text in (printed, shown))
    return re.fullmatch(".*".join(map(re.escape, shown.split("..."))), printed)
