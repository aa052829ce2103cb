//! One linearizable read in the core for any number of readers.
//!
//! The readers that arrive before the driver takes the request share its [`Barrier`]. The read begins
//! after all of them have arrived, so the published state is new enough for each when it has ended.

use crate::member::BackendError;
use std::sync::Arc;
use tokio::sync::SetOnce;

/// Gets the result of the read. It contains no state, so a reader that never continues keeps none.
pub(crate) type Barrier = Arc<SetOnce<Result<(), BackendError>>>;

/// The driver's end of a [`Barrier`]. Dropping it tells the readers that the member has stopped.
pub(crate) struct BarrierReply(pub(super) Barrier);

impl BarrierReply {
    /// The number of readers that still wait.
    pub(super) fn readers(&self) -> usize {
        Arc::strong_count(&self.0) - 1
    }

    pub(super) fn send(self, result: Result<(), BackendError>) {
        _ = self.0.set(result);
    }
}

impl Drop for BarrierReply {
    fn drop(&mut self) {
        _ = self.0.set(Err(BackendError::Stopped));
    }
}
