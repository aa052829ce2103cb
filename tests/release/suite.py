"""Runs steps in a clone, and keeps their record."""

import fcntl
import os
import re
import subprocess
import sys
import time
from dataclasses import replace

import record

PAGE = "benches/results/release.md"
# The product source, as git pathspecs: what the binaries and the crates are compiled from, without documents and test files.
PRODUCT = [
    *("src", "proto", "Cargo.toml", "Cargo.lock", ".cargo"),
    *(":!*.md", ":!*/screenshot.png", ":!*/tests/*", ":!*/tests.rs", ":!*_tests.rs"),
]


class Suite:
    """`steps` has the command of each step. Those in `final` must pass on the final product source.

    Several suites may run different steps in one clone.
    """

    def __init__(self, root, steps, final, logs):
        self.root, self.steps, self.final, self.logs = root, steps, final, logs

    def git(self, *arguments):
        return subprocess.run(["git", *arguments], cwd=self.root, capture_output=True, text=True, check=False)

    def version(self, commit):
        found = re.search(r'^version = "(.*)"$', self.git("show", f"{commit}:Cargo.toml").stdout, re.MULTILINE)
        return found and found[1]

    def source(self, commit):
        return record.OUTDATED if self.git("diff", "--quiet", commit, "HEAD", "--", *PRODUCT).returncode else record.CURRENT

    def rows(self, page):
        """Rows of other versions and branches do not count. Git decides which rows are outdated, whatever the page says."""

        def counts(commit):
            return self.git("merge-base", "--is-ancestor", commit, "HEAD").returncode == 0 and self.version(commit) == self.version("HEAD")

        return {step: replace(row, source=self.source(row.commit)) for step, row in record.parse(page).items() if counts(row.commit)}

    def present_rows(self):
        return self.rows((self.root / PAGE).read_text())

    def remaining(self):
        rows = self.present_rows()
        passed = {step for step, row in rows.items() if row.outcome == record.PASSED and not record.problem(row, step in self.final)}
        return [step for step in self.steps if step not in passed]

    def problems(self):
        """What keeps the version from being released."""
        rows = self.present_rows()
        return [f"{step}: {text}" for step in self.steps if (text := record.problem(rows.get(step), step in self.final))]

    def save(self, step, commit, minutes, result):
        """Replaces the step's row, but keeps its failures. Also marks the other rows that are outdated."""
        with (self.root / PAGE).open("r+") as file:
            fcntl.flock(file, fcntl.LOCK_EX)
            page = file.read()
            rows = self.rows(page)
            rows[step] = record.Row(commit, minutes, result, self.source(commit), rows[step].failures() if step in rows else "")
            page = record.render(page, self.steps, rows)
            file.seek(0)
            file.write(page)
            file.truncate()

    def commit(self):
        """The commit that a step tests. The suite ends if the files differ from it."""
        status = self.git("status", "--porcelain", "--", ".", f":!{PAGE}")
        if status.stdout or status.returncode:
            sys.exit(f"commit these changes first, because the record names a commit:\n{status.stdout}{status.stderr}")
        return self.git("rev-parse", "--short=8", "HEAD").stdout.strip()

    def run(self, step):
        """Returns whether the step has not failed. A step with seeds repeats a failed range until that range passes."""
        commit, log, began = self.commit(), self.logs / f"{step}.log", time.monotonic()
        self.logs.mkdir(parents=True, exist_ok=True)
        print(f"{step}: {self.steps[step]} > {log}", flush=True)
        row = self.present_rows().get(step)
        first = row and row.seed_to_repeat()
        environment = {**os.environ, "SIM_FROM": first} if first else None
        # An interrupted repetition must not leave the earlier success.
        self.save(step, commit, "", record.OPEN)
        with log.open("w") as output:
            streams = {"stdin": subprocess.DEVNULL, "stdout": output, "stderr": output}
            code = subprocess.run(self.steps[step], shell=True, cwd=self.root, env=environment, check=False, **streams).returncode
        if self.commit() != commit:
            sys.exit(f"the commit has changed during the step {step}; run the suite in a clone of its own")
        minutes, result = f"{(time.monotonic() - began) / 60:.1f}", record.result(code, log.read_text(errors="replace"))
        self.save(step, commit, minutes, result)
        print(f"{step}: {result} ({minutes} min)", flush=True)
        return not result.startswith(record.FAILED)
