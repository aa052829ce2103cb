"""Runs the suite in a repository with small steps."""

import contextlib
import io
import pathlib
import tempfile
import unittest

import record
from suite import PAGE, Suite

STEPS = {
    "good": "true",
    "repaired": "test -e repair",
    "lacking": "echo 'not run: needs a | b'; exit 77",
}


class SuiteTest(unittest.TestCase):
    def setUp(self):
        directory = pathlib.Path(self.enterContext(tempfile.TemporaryDirectory()))
        self.enterContext(contextlib.redirect_stdout(io.StringIO()))
        self.root = directory / "clone"
        (self.root / PAGE).parent.mkdir(parents=True)
        (self.root / PAGE).write_text(f"# Text\n\n{record.HEAD}")
        self.suite = Suite(self.root, dict(STEPS), directory / "logs")
        self.suite.git("init")
        self.commit("Cargo.toml", 'version = "1.0.0"\n')

    def commit(self, name, text):
        (self.root / name).write_text(text)
        self.suite.git("add", ".")
        self.suite.git("-c", "user.name=test", "-c", "user.email=", "commit", "--message", name).check_returncode()

    def resume(self):
        return {step: self.suite.run(step) for step in self.suite.remaining()}

    def complete(self):
        self.commit("repair", "")
        self.resume()
        self.assertEqual(self.suite.problems(), [])

    def test_a_later_run_repeats_only_what_has_not_passed(self):
        self.assertEqual(self.suite.problems(), ["good: open", "repaired: open", "lacking: open"])
        first = self.suite.commit()
        self.assertEqual(self.resume(), {"good": True, "repaired": False, "lacking": True})
        self.assertEqual(self.suite.problems(), ["repaired: failed"])
        self.commit("repair", "")
        self.assertEqual(self.resume(), {"repaired": True, "lacking": True})
        self.assertEqual(self.suite.problems(), [])
        rows, second = self.suite.present_rows().values(), self.suite.commit()
        expected = [(first, "passed"), (second, "passed"), (second, "not run: needs a / b")]
        self.assertEqual([(row.commit, row.result) for row in rows], expected)
        self.assertTrue((self.root / PAGE).read_text().startswith("# Text\n\n|"))

    def test_the_next_version_begins_again(self):
        self.complete()
        self.commit("Cargo.toml", 'version = "1.1.0"\n')
        self.assertEqual(len(self.suite.problems()), len(STEPS))

    def test_another_branch_does_not_count(self):
        self.complete()
        self.suite.git("reset", "--soft", "HEAD~").check_returncode()
        self.assertEqual(len(self.suite.problems()), len(STEPS))

    def test_changes_that_are_not_committed_are_refused(self):
        (self.root / "repair").touch()
        self.assertRaises(SystemExit, self.suite.run, "repaired")
        self.assertEqual(self.suite.present_rows(), {})

    def test_a_step_is_open_after_an_unfinished_repetition(self):
        self.complete()
        self.suite.steps["good"] = "touch change"
        self.assertRaises(SystemExit, self.suite.run, "good")
        self.assertEqual(self.suite.problems(), ["good: open"])

    def test_a_step_is_left_out_only_with_the_code_and_a_reason(self):
        for code, output in ((77, ""), (77, "not run: \n"), (1, "not run: needs root\n"), (-9, "")):
            self.assertEqual(record.result(code, output), "failed")


if __name__ == "__main__":
    unittest.main()
