#!/usr/bin/env python3
"""Builds the manual as a book with a search. Needs mdbook.

    deploy/package/book.py target/book

The table of contents is the list in deploy/README.md. The book can be read from its files, without a network.
"""

import argparse
import pathlib
import re
import shutil
import subprocess
import sys
import tempfile

HERE = pathlib.Path(__file__).resolve().parent
DEPLOY, ROOT = HERE.parent, HERE.parents[1]
CONTENTS = DEPLOY / "README.md"
# The pages of the manual outside of `deploy`, with their names in the package.
OTHER_PAGES = {
    # Some file systems cannot tell `SECURITY.md` from `security.md`.
    ROOT / "SECURITY.md": "threat-model.md",
    ROOT / "src/frontend/v2/README.md": "api-v2.md",
    ROOT / "src/frontend/v3/README.md": "api-v3.md",
    ROOT / "src/frontend/admin/README.md": "api-admin.md",
    ROOT / "benches/results/README.md": "results.md",
}
# A link to another file of the repository. An address with a colon leads to the web.
LINK = re.compile(r"\[(?P<text>[^\[\]]*)\]\((?P<path>[^)#:]+)(?P<anchor>#[^)]*)?\)")
# The definition of such a link. The guide for embedders has these, because the rustdoc must give them other targets.
DEFINITION = re.compile(r"^\[(\w+)\]: ([^:\s]+)\n", re.MULTILINE)

Names = dict[pathlib.Path, str]


def with_inline_links(page: pathlib.Path) -> str:
    """The text of a page, with `[text](path)` in place of `[text][name]`."""
    text = page.read_text(encoding="utf-8")
    for name, path in DEFINITION.findall(text):
        text = text.replace(f"][{name}]", f"]({path})")
    return DEFINITION.sub("", text)


def target(page: pathlib.Path, link: re.Match[str]) -> pathlib.Path:
    return (page.parent / link["path"]).resolve()


def table_of_contents() -> str:
    """The section "Contents" of the first page. It has the name of each part in bold, and a list of its pages."""
    return CONTENTS.read_text(encoding="utf-8").partition("\n## Contents\n")[2].partition("\n## ")[0]


def page_names() -> Names:
    """All pages of the manual, with their names in the package, which has them in one directory."""
    listed = (target(CONTENTS, link) for link in LINK.finditer(table_of_contents()))
    return {page: OTHER_PAGES.get(page, page.name) for page in (CONTENTS, *listed)}


def with_packaged_links(page: pathlib.Path, names: Names) -> str:
    """The text of a page, with `names` in its links. A link to anything else becomes a text with its path in the source."""

    def packaged(link: re.Match[str]) -> str:
        path = target(page, link)
        if path in names:
            return f"[{link['text']}]({names[path]}{link['anchor'] or ''})"
        return f"{link['text']} (`{path.relative_to(ROOT)}` in the source)"

    return LINK.sub(packaged, with_inline_links(page))


def linked_files(pages: Names) -> Names:
    """The units, manifests and other files to which the pages link, with their names in the book."""
    names = {}
    for page in pages:
        for link in LINK.finditer(with_inline_links(page)):
            path = target(page, link)
            if path.is_file() and path.suffix != ".md":
                # A browser shows a text file, but would download most others.
                suffix = "" if path.suffix in (".png", ".svg", ".txt") else ".txt"
                names[path] = f"files/{path.relative_to(ROOT)}{suffix}"
    return names


def summary(pages: Names) -> str:
    """The table of contents in the format of mdBook."""
    lines = [f"[Overview]({pages[CONTENTS]})"]
    for line in table_of_contents().splitlines():
        if line.startswith("**"):
            lines.append(f"\n# {line.strip('*')}\n")
        for link in LINK.finditer(line):
            lines.append(f"- [{link['text']}]({pages[target(CONTENTS, link)]})")
    return "\n".join(lines) + "\n"


def build(out: pathlib.Path) -> None:
    """Writes the book to the directory `out`, which must not exist yet."""
    if not shutil.which("mdbook"):
        sys.exit("the manual needs mdbook in the PATH: cargo install --locked mdbook")
    # mdBook writes README.md to index.html, but does not change the links to it.
    pages = page_names() | {CONTENTS: "index.md"}
    files = linked_files(pages)

    with tempfile.TemporaryDirectory() as directory:
        book = pathlib.Path(directory)
        shutil.copytree(HERE / "mdbook", book, dirs_exist_ok=True)
        source = book / "src"
        source.mkdir()
        (source / "SUMMARY.md").write_text(summary(pages), encoding="utf-8")
        for page, name in pages.items():
            (source / name).write_text(with_packaged_links(page, pages | files), encoding="utf-8")
        for path, name in files.items():
            (source / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copyfile(path, source / name)

        subprocess.run(["mdbook", "build", book], check=True)
        # Only GitHub's web server needs this file.
        shutil.copytree(book / "book", out, ignore=shutil.ignore_patterns(".nojekyll"), copy_function=shutil.copyfile)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("out", metavar="DIR", type=pathlib.Path, help="a new directory for the book")
    out = parser.parse_args().out
    if out.exists():
        parser.error(f"{out} exists: remove it, or name a new directory")
    build(out)
    print(out / "index.html")


if __name__ == "__main__":
    main()
