//! Whether the core thread has stalled. `core::watchdog` decides that.

use super::error::BackendError;
use std::path::PathBuf;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::Notify;

/// Shared by the core thread, its watchdog, and the requests that wait for the core.
#[derive(Debug, Default)]
pub(crate) struct Stall {
    is_active: AtomicBool,
    began: Notify,
    /// Where the kernel reports the state of the core thread.
    pub state_file: OnceLock<PathBuf>,
    /// Whether the core thread reads or writes a note.
    pub uses_disk: AtomicBool,
}

impl Stall {
    pub(crate) fn is_active(&self) -> bool {
        self.is_active.load(Ordering::SeqCst)
    }

    /// Returns whether a stall has just begun.
    pub(crate) fn set(&self, is_active: bool) -> bool {
        let begins = !self.is_active.swap(is_active, Ordering::SeqCst) && is_active;
        if begins {
            self.began.notify_waiters();
        }
        begins
    }

    /// Waits until the core has stalled.
    pub(crate) async fn wait(&self) {
        // It gets notifications from its creation on, so none is lost after the check.
        let began = self.began.notified();
        if !self.is_active() {
            began.await;
        }
    }

    /// Waits for an answer of the core. The core runs the request timeouts itself, so a stall counts as a timeout.
    pub(crate) async fn limit<T>(&self, answer: impl Future<Output = T>) -> Result<T, BackendError> {
        tokio::select! {
            biased;
            answer = answer => Ok(answer),
            () = self.wait() => Err(BackendError::Timeout),
        }
    }
}
