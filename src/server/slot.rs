//! What the clients of a [`ServerHandle`](super::ServerHandle) see of its members, which follow each other.

use super::access::Access;
use super::running::Releases;
use crate::member::ServerError;
use crate::system::supervisor::Supervisor;
use arc_swap::ArcSwap;
use std::sync::Arc;
use tokio::sync::{SetOnce, watch};
use tokio_util::sync::CancellationToken;

/// Holds the present member. It is empty while one starts.
pub(crate) struct Slot {
    generation: ArcSwap<Generation>,
    /// What the start does or waits for.
    pub(super) phase: watch::Sender<String>,
    /// Why no member will serve again.
    pub(crate) end: SetOnce<ServerError>,
    /// Shared by all members, because registrations outlast them.
    pub(crate) releases: Releases,
    /// For the tasks that outlast a member.
    pub(crate) supervisor: Supervisor,
    pub(crate) span: tracing::Span,
}

/// One member, from before its start until it is replaced.
#[derive(Default)]
pub(super) struct Generation {
    pub(super) member: SetOnce<Arc<Access>>,
    pub(super) replaced: CancellationToken,
}

impl Slot {
    pub(super) fn new(span: tracing::Span) -> Self {
        Self {
            generation: ArcSwap::default(),
            phase: watch::Sender::default(),
            end: SetOnce::new(),
            releases: Releases::default(),
            supervisor: Supervisor::default(),
            span,
        }
    }

    pub(crate) fn member(&self) -> Option<Arc<Access>> {
        self.generation.load().member.get().cloned()
    }

    /// Describes the start, for a slot without a member.
    pub(crate) fn phase(&self) -> String {
        let phase = self.phase.borrow();
        if phase.is_empty() { "checking the settings".to_owned() } else { phase.clone() }
    }

    /// Returns a token that is cancelled when the present member is replaced, or else the one that starts.
    pub(crate) fn next_restart(&self) -> CancellationToken {
        self.generation.load().replaced.clone()
    }

    pub(super) fn generation(&self) -> Arc<Generation> {
        self.generation.load_full()
    }

    pub(super) fn fill(&self, member: Access) {
        assert!(self.generation.load().member.set(Arc::new(member)).is_ok(), "the slot is empty");
    }

    /// Takes the member away from the clients, before it stops.
    pub(super) fn clear(&self) {
        self.phase.send_replace("stopping the previous member".to_owned());
        self.generation.swap(Arc::default()).replaced.cancel();
    }
}
