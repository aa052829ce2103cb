//! Shows what the steps of an undo do.

use crate::proto::undo::{Outcome, Step, StepResult};
use crate::text::printable;
use std::collections::BTreeMap;
use std::io::{self, Write as _};

/// Number of keys of each outcome that are listed without `--verbose`.
const LISTED_MAX: usize = 20;

/// Each outcome with its word in a list, and its texts in the summary before and after the undo.
const TEXTS: [(Outcome, &str, &str, &str); 9] = [
    (Outcome::Restored, "restore", "to restore", "restored"),
    (Outcome::Reverted, "revert", "to set to their old value", "set to their old value"),
    (Outcome::Deleted, "delete", "to delete, because they are newer", "deleted"),
    (
        Outcome::Revived,
        "revive",
        "to write without their ended lease or TTL",
        "written without their ended lease or TTL",
    ),
    (Outcome::Equal, "equal", "already right", "already right"),
    (
        Outcome::Ended,
        "ended",
        "left out, because their lease or TTL has ended (see --revive)",
        "not written, because their lease or TTL has ended",
    ),
    (
        Outcome::Owned,
        "owned",
        "left alone, because they have a live lease or TTL (see --leases)",
        "left alone",
    ),
    (
        Outcome::Conflict,
        "changed",
        "left alone, because they have changed again",
        "not written, because they have changed since the preview",
    ),
    (Outcome::Failed, "failed", "cannot be written", "failed"),
];

/// Counts the results, and lists their keys.
pub(super) struct Report {
    is_preview: bool,
    is_verbose: bool,
    counts: BTreeMap<Outcome, usize>,
}

/// Unlike `println!`, this does not panic if stdout is closed.
pub(super) fn say(line: &str) -> io::Result<()> {
    writeln!(io::stdout(), "{}", printable(line))
}

/// Whether the key is written.
pub(super) fn writes(outcome: Outcome) -> bool {
    matches!(outcome, Outcome::Restored | Outcome::Reverted | Outcome::Deleted | Outcome::Revived)
}

/// Says why a key fails, or that it goes back to an owner who may have given it up.
fn remark<'a>(step: &Step, result: &'a StepResult) -> Option<&'a str> {
    if !result.reason.is_empty() {
        return Some(&result.reason);
    }
    match (result.outcome(), step.wanted.as_ref()?) {
        (Outcome::Restored | Outcome::Reverted, wanted) if wanted.lease != 0 => Some("with its lease"),
        (Outcome::Restored | Outcome::Reverted, wanted) if wanted.deadline_plus_one > 0 => {
            Some("with its TTL")
        }
        _ => None,
    }
}

impl Report {
    pub(super) fn new(is_preview: bool, is_verbose: bool) -> Self {
        Self { is_preview, is_verbose, counts: BTreeMap::new() }
    }

    pub(super) fn count(&self, outcomes: &[Outcome]) -> usize {
        outcomes.iter().filter_map(|outcome| self.counts.get(outcome)).sum()
    }

    /// After the confirmation, it lists only the keys for which the preview has not come true.
    pub(super) fn add(&mut self, step: &Step, result: &StepResult) -> io::Result<()> {
        let outcome = result.outcome();
        let count = self.counts.entry(outcome).or_default();
        *count += 1;
        if outcome == Outcome::Equal || (writes(outcome) && !self.is_preview) {
            return Ok(());
        }
        let word = TEXTS.iter().find(|texts| texts.0 == outcome).map_or("", |texts| texts.1);
        if self.is_verbose || *count <= LISTED_MAX {
            let reason = remark(step, result).map_or_default(|text| format!(": {text}"));
            say(&format!("  {word:<8}{}{reason}", String::from_utf8_lossy(&step.key)))
        } else if *count == LISTED_MAX + 1 {
            say(&format!("  {word:<8}... (--verbose lists all)"))
        } else {
            Ok(())
        }
    }

    pub(super) fn summarize(&self) -> io::Result<()> {
        for (outcome, _, before, after) in TEXTS {
            if let Some(count) = self.counts.get(&outcome) {
                say(&format!("{count} {}", if self.is_preview { before } else { after }))?;
            }
        }
        Ok(())
    }
}
