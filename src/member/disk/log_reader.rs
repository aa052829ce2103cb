//! The thread that reads old log entries for followers that are far behind.

use crate::member::driver::input::DriverInput;
use crate::replica::{Input, LogPosition, LogRead};
use crate::storage::Log;
use crossbeam_channel::Receiver;
use raft::eraftpb::Entry;
use std::sync::Arc;
use tokio::sync::mpsc;

/// Converts entries that an older release may have written. Returns false if they must not be sent.
pub(crate) type Convert = fn(LogPosition, &mut [Entry]) -> bool;

pub(crate) struct LogReader {
    pub log: Arc<Log>,
    pub convert: Option<Convert>,
    /// The core asks at most once at a time for each follower.
    pub reads: Receiver<LogRead>,
    pub driver: mpsc::Sender<DriverInput>,
}

impl LogReader {
    /// Runs until the driver is dropped.
    pub(crate) fn run(self) {
        for request in &self.reads {
            let input = Input::LogRead { peer: request.peer, read: self.read(request) };
            // Fails only if the driver has stopped.
            let _ = self.driver.blocking_send(DriverInput::Replica(input));
        }
    }

    fn read(&self, LogRead { peer, after, last }: LogRead) -> Option<(LogPosition, Vec<Entry>)> {
        match self.log.entries_after(after, last) {
            Ok((after, mut entries)) => {
                self.convert.is_none_or(|convert| convert(after, &mut entries)).then_some((after, entries))
            }
            // The log was compacted after the request.
            Err(_) if after < self.log.summary().base.index => None,
            Err(error) => {
                let member = format_args!("{peer:x}");
                tracing::error!(%error, member, "could not read the log for a member; it gets the whole state");
                None
            }
        }
    }
}
