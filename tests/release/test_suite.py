"""Runs the suite in a repository with small steps."""

import contextlib
import io
import pathlib
import tempfile
import unittest

import main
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
        self.suite = Suite(self.root, dict(STEPS), {"good"}, directory / "logs")
        self.suite.git("init")
        self.commit("Cargo.toml", 'version = "1.0.0"\n')

    def commit(self, name, text):
        (self.root / name).parent.mkdir(parents=True, exist_ok=True)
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

    def written_rows(self):
        return record.parse((self.root / PAGE).read_text())

    def test_a_product_change_reopens_the_final_steps_and_marks_the_others(self):
        self.complete()
        for name in "src/core/lib.rs", "src/page/view.js", "proto/peer.proto", "Cargo.lock":
            tested = self.suite.commit()
            self.commit(name, "changed")
            self.assertEqual(self.suite.problems(), [f"good: the product has changed since {tested}"])
            self.assertEqual(self.resume(), {"good": True, "lacking": True})
            self.assertEqual(self.suite.problems(), [])
            self.assertEqual([row.source for row in self.written_rows().values()], ["current", "outdated", "current"])

    def test_documents_and_tests_are_not_the_product(self):
        self.complete()
        for name in "CHANGELOG.md", "src/README.md", "tests/run", "src/core/tests/sim/main.rs", "src/tls/tests.rs", "src/a_tests.rs":
            self.commit(name, "changed")
            self.assertEqual(self.suite.problems(), [], name)

    def test_a_final_step_cannot_be_left_out(self):
        self.complete()
        self.suite.final.add("lacking")
        self.assertEqual(self.suite.problems(), ["lacking: not run: needs a / b"])

    def test_the_record_keeps_the_seeds_of_failed_runs(self):
        self.complete()
        for command, problems in (
            ("echo seeds 1..5; false", ["good: failed (seeds 1..5)"]),
            ("echo seeds 5..9", ["good: failed (seeds 5..9)"]),
            ("echo seeds 9..13; echo seeds 9..13 passed; echo durations", []),
        ):
            self.suite.steps["good"] = command
            self.assertEqual(self.suite.run("good"), not problems)
            self.assertEqual(self.suite.problems(), problems)
        row, commit = self.written_rows()["good"], self.suite.commit()
        self.assertEqual(row.result, "passed (seeds 9..13)")
        self.assertEqual(row.earlier_failures, f"{commit} (seeds 1..5), {commit} (seeds 5..9)")
        self.assertNotIn("good", self.suite.remaining())

    def test_a_failed_range_of_seeds_is_repeated_until_it_passes(self):
        def run(new, last_command):
            self.suite.steps["good"] = f'range=${{SIM_FROM:-{new}}}..99; echo seeds $range; echo seeds $range passed; {last_command}'
            self.suite.run("good")
            return self.written_rows()["good"].result

        self.assertEqual(run(1, "false"), "failed (seeds 1..99)")
        self.assertEqual(run(2, "false"), "failed (seeds 1..99)")
        self.assertRaises(SystemExit, run, 3, "touch change")
        self.commit("change", "")
        self.assertEqual(run(4, "true"), "passed (seeds 1..99)")
        self.assertEqual(run(5, "true"), "passed (seeds 5..99)")

    def test_the_real_record_lists_all_steps(self):
        page = (main.ROOT / PAGE).read_text()
        self.assertEqual(record.render(page, main.STEPS, record.parse(page)), page)
        self.assertLessEqual(main.FINAL, set(main.STEPS))

    def test_a_step_is_left_out_only_with_the_code_and_a_reason(self):
        for code, output in ((77, ""), (77, "not run: \n"), (1, "not run: needs root\n"), (-9, "")):
            self.assertEqual(record.result(code, output), "failed")


if __name__ == "__main__":
    unittest.main()
