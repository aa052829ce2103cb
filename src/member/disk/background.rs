//! Background threads that access the disk.

use crate::system::supervisor;
use std::thread::JoinHandle;

/// A background thread, or none. Dropping it waits for the thread, so that nothing writes to the
/// data directory of a stopped member.
#[derive(Default)]
pub(crate) struct BackgroundThread(Option<JoinHandle<()>>);

impl BackgroundThread {
    pub(crate) fn spawn(name: &'static str, work: impl FnOnce() + Send + 'static) -> Self {
        let thread = supervisor::thread(name, work);
        Self(thread.inspect_err(|error| tracing::error!(%error, "could not start a background thread")).ok())
    }

    /// Whether the thread was started. Otherwise, nobody does its work.
    pub(crate) fn has_started(&self) -> bool {
        self.0.is_some()
    }
}

impl Drop for BackgroundThread {
    fn drop(&mut self) {
        if let Some(thread) = self.0.take() {
            let _ = thread.join();
        }
    }
}
