"""Finds and loads the files of checks, and enforces the rules of their folders."""

import ast
import importlib.util
import pathlib
import sys

E2E = pathlib.Path(__file__).resolve().parents[1]
WITHOUT_CHECKS = ("support", "long")


def has_checks(path):
    folder = pathlib.Path(path).resolve().parent
    return folder.parent == E2E and folder.name not in WITHOUT_CHECKS


def imported_modules(path):
    for node in ast.walk(ast.parse(path.read_text(), path)):
        if isinstance(node, ast.Import):
            yield from (alias.name for alias in node.names)
        elif isinstance(node, ast.ImportFrom):
            yield "." * node.level + (node.module or "")


def violations(paths):
    """Names each file that is in no folder or too deep, and each import from a folder other than `support`."""
    # A relative import begins with the empty name.
    forbidden = {"", *(path.parent.name for path in paths)} - {"support"}
    for path in paths:
        name = path.relative_to(E2E)
        if len(name.parts) != 2:
            yield f"{name} belongs directly in the folder of its feature"
        # `members` is also a module of the benchmarks.
        elif name.as_posix() != "support/benches.py":
            for module in imported_modules(path):
                if module.partition(".")[0] in forbidden:
                    yield f"{name} imports {module}: move the shared code to `support`"


def load_checks():
    """Runs each file of checks, which registers them in `CHECKS`."""
    paths = sorted(set(E2E.rglob("*.py")) - {E2E / "run.py"})
    if wrong := list(violations(paths)):
        sys.exit("\n".join(f"e2e: {line}" for line in wrong))
    for path in filter(has_checks, paths):
        # An import of `members.alarms` would hide the benchmarks' module `members`.
        spec = importlib.util.spec_from_file_location(f"checks_{path.parent.name}_{path.stem}", path)
        sys.modules[spec.name] = importlib.util.module_from_spec(spec)
        spec.loader.exec_module(sys.modules[spec.name])
