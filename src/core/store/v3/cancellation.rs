//! Stops reads whose client has gone.

use super::command::Error;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// Stops a read on another thread, which then fails with [`Error::Cancelled`].
#[derive(Debug, Default)]
pub struct Cancellation(AtomicBool);

impl Cancellation {
    /// Wraps `work`. Dropping the returned guard cancels it.
    pub fn guard<T>(work: impl FnOnce(&Self) -> T) -> (impl FnOnce() -> T, impl Sized) {
        struct Guard(Arc<Cancellation>);
        impl Drop for Guard {
            fn drop(&mut self) {
                self.0.0.store(true, Relaxed);
            }
        }
        let shared = Arc::<Self>::default();
        let guard = Guard(Arc::clone(&shared));
        (move || work(&shared), guard)
    }

    pub(super) fn check(&self) -> Result<(), Error> {
        if self.0.load(Relaxed) { Err(Error::Cancelled) } else { Ok(()) }
    }
}
