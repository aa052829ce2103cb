//! Chooses the endpoint to which a request is sent first.

use std::sync::atomic::{AtomicUsize, Ordering};

/// The position of the endpoint in use. Requests stay with it until it fails.
#[derive(Debug, Default)]
pub(crate) struct Failover(AtomicUsize);

impl Failover {
    /// The positions of `count` endpoints, in the order in which a request tries them.
    pub(crate) fn order(&self, count: usize) -> impl Iterator<Item = usize> + use<> {
        let first = self.0.load(Ordering::Relaxed);
        (0..count).map(move |offset| (first + offset) % count)
    }

    /// Leaves an endpoint. A late failure of an endpoint that is no longer in use changes nothing.
    pub(crate) fn failed(&self, at: usize, count: usize) {
        let used = self.0.load(Ordering::Relaxed);
        if used % count == at {
            _ = self.0.compare_exchange(used, at + 1, Ordering::Relaxed, Ordering::Relaxed);
        }
    }

    /// Leaves the endpoint in use.
    pub(crate) fn advance(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn pin(&self, at: usize) {
        self.0.store(at, Ordering::Relaxed);
    }
}
