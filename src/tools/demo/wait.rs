//! Tells a slow machine from a cluster that hangs.

use super::api::HANG;
use super::error::Failure;
use super::state::SharedState;
use std::time::{Duration, Instant};

/// Interval of the notes about a long wait. On an idle machine, each wait is shorter.
const NOTE_INTERVAL: Duration = Duration::from_secs(10);

/// One wait of the demonstration.
pub(super) struct Wait<'a> {
    /// Completes the sentence "waiting until ...".
    goal: &'a str,
    started: Instant,
    last_note: Instant,
}

impl<'a> Wait<'a> {
    pub(super) fn until(goal: &'a str) -> Self {
        let now = Instant::now();
        Self { goal, started: now, last_note: now }
    }

    /// Records that the goal is not reached yet. Logs a long wait, and fails after [`HANG`].
    pub(super) fn not_yet(&mut self, state: &SharedState) -> Result<(), Failure> {
        if self.started.elapsed() >= HANG {
            return Err(Failure(format!("{}: not within {} s", self.goal, HANG.as_secs())));
        }
        if self.last_note.elapsed() >= NOTE_INTERVAL {
            self.last_note = Instant::now();
            state.log(format!("still waiting until {}; this machine may be slow or busy", self.goal));
        }
        Ok(())
    }
}
