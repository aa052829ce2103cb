"""Runs steps in a clone, and keeps their record."""

import fcntl
import re
import subprocess
import sys
import time

import record

PAGE = "benches/results/release.md"


class Suite:
    """`steps` has the command of each step. Several suites may run different steps in one clone."""

    def __init__(self, root, steps, logs):
        self.root, self.steps, self.logs = root, steps, logs

    def git(self, *arguments):
        return subprocess.run(["git", *arguments], cwd=self.root, capture_output=True, text=True, check=False)

    def version(self, commit):
        found = re.search(r'^version = "(.*)"$', self.git("show", f"{commit}:Cargo.toml").stdout, re.MULTILINE)
        return found and found[1]

    def rows(self, page):
        """Rows of other versions and branches do not count."""

        def counts(commit):
            return self.git("merge-base", "--is-ancestor", commit, "HEAD").returncode == 0 and self.version(commit) == self.version("HEAD")

        return {step: row for step, row in record.parse(page).items() if counts(row.commit)}

    def present_rows(self):
        return self.rows((self.root / PAGE).read_text())

    def remaining(self):
        rows = self.present_rows()
        return [step for step in self.steps if step not in rows or rows[step].result != record.PASSED]

    def problems(self):
        return record.problems(self.steps, self.present_rows())

    def save(self, step, row):
        """With the row `None`, the step is open again."""
        with (self.root / PAGE).open("r+") as file:
            fcntl.flock(file, fcntl.LOCK_EX)
            page = file.read()
            page = record.render(page, self.steps, self.rows(page) | {step: row})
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
        """Returns whether the step has not failed."""
        commit, log, began = self.commit(), self.logs / f"{step}.log", time.monotonic()
        self.logs.mkdir(parents=True, exist_ok=True)
        print(f"{step}: {self.steps[step]} > {log}", flush=True)
        # An interrupted repetition must not leave the earlier success.
        self.save(step, None)
        with log.open("w") as output:
            streams = {"stdin": subprocess.DEVNULL, "stdout": output, "stderr": output}
            code = subprocess.run(self.steps[step], shell=True, cwd=self.root, check=False, **streams).returncode
        if self.commit() != commit:
            sys.exit(f"the commit has changed during the step {step}; run the suite in a clone of its own")
        row = record.Row(commit, f"{(time.monotonic() - began) / 60:.1f}", record.result(code, log.read_text(errors="replace")))
        self.save(step, row)
        print(f"{step}: {row.result} ({row.minutes} min)", flush=True)
        return row.result != record.FAILED
