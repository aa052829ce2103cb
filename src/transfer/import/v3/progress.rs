//! Shows the progress of a long step.

use std::time::{Duration, Instant};

const INTERVAL: Duration = Duration::from_secs(1);

/// Prints a line to stderr from time to time. A short step prints nothing.
pub(super) struct Progress {
    what: &'static str,
    bytes: usize,
    shown: Instant,
}

impl Progress {
    pub(super) fn new(what: &'static str) -> Self {
        Self { what, bytes: 0, shown: Instant::now() }
    }

    pub(super) fn add(&mut self, bytes: usize) {
        self.bytes += bytes;
        if self.shown.elapsed() >= INTERVAL {
            eprintln!("{}: {} MiB", self.what, self.bytes >> 20);
            self.shown = Instant::now();
        }
    }
}
