//! Logs the progress of work on a whole state.

use crate::proto::state::Record;
use crate::proto::state::record::Body;
use crate::system::supervisor;
use crossbeam_channel::{RecvTimeoutError, Sender};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

const INTERVAL: Duration = Duration::from_secs(5);

/// Logs a line at each [`INTERVAL`] until it is dropped, also while the work waits for a disk.
pub(crate) struct Progress {
    done: Arc<AtomicU64>,
    _running: Sender<()>,
}

impl Progress {
    /// `unit` names what [`Self::add`] counts.
    pub(crate) fn start(what: &'static str, unit: &'static str) -> Self {
        let (running, ended) = crossbeam_channel::bounded(0);
        let (done, started) = (Arc::new(AtomicU64::new(0)), Instant::now());
        let counted = Arc::clone(&done);
        // Without this thread, only the lines are missing.
        let _ = supervisor::thread("progress", move || {
            while ended.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
                let (done, seconds) = (counted.load(Ordering::Relaxed), started.elapsed().as_secs());
                tracing::info!("{what}: {done} {unit} after {seconds} s");
            }
        });
        Self { done, _running: running }
    }

    pub(crate) fn add(&self, count: u64) {
        self.done.fetch_add(count, Ordering::Relaxed);
    }

    /// Adds the keys of a record.
    pub(crate) fn count(&self, record: &Record) {
        self.add(key_count(record));
    }
}

/// The number of keys and directories in a record.
pub(crate) fn key_count(record: &Record) -> u64 {
    match &record.body {
        Some(Body::Page(page) | Body::Flat(page)) => page.nodes.len() as u64,
        _ => 0,
    }
}
