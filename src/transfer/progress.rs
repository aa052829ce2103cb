//! Shows the progress of a long step.

use crate::proto::state::Record;
use prost::Message as _;
use std::time::{Duration, Instant};

const INTERVAL: Duration = Duration::from_secs(3);

/// Prints a line to stderr from time to time. A short step prints nothing.
pub(crate) struct Progress {
    what: &'static str,
    bytes: usize,
    shown: Instant,
}

impl Progress {
    pub(crate) fn new(what: &'static str) -> Self {
        Self { what, bytes: 0, shown: Instant::now() }
    }

    pub(crate) fn add_record(&mut self, record: &Record) {
        self.add(record.encoded_len());
    }

    pub(crate) fn add(&mut self, bytes: usize) {
        self.bytes += bytes;
        if self.shown.elapsed() >= INTERVAL {
            eprintln!("{}: {} MiB", self.what, self.bytes >> 20);
            self.shown = Instant::now();
        }
    }
}
