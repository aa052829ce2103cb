//! Shows the progress of a long step.

use crate::proto::state::Record;
use prost::Message as _;
use std::time::{Duration, Instant};

const INTERVAL: Duration = Duration::from_secs(3);

/// Logs a line from time to time, or prints it in a program without a log. A short step shows nothing.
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
            let line = format!("{}: {} MiB", self.what, self.bytes >> 20);
            if tracing::dispatcher::get_default(tracing::Dispatch::is::<tracing::subscriber::NoSubscriber>) {
                eprintln!("{line}");
            } else {
                tracing::info!("{line}");
            }
            self.shown = Instant::now();
        }
    }
}
