//! The only lease of the model, and the entries that change it.
//!
//! The model has no cluster time. It numbers the keep-alives in the order in which they are sent. An entry
//! gives the lease a whole TTL from its proposal on, so it *covers* the keep-alives that were sent before.

use crate::store::RESTARTS_MAX;

/// An entry of the log, with the number of the last keep-alive that was sent before its proposal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Entry {
    Renewal(u8),
    Restart(u8),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Lease {
    /// The lease lives for its whole TTL after this keep-alive was sent.
    pub(crate) covers: u8,
    /// The restarts since the last renewal.
    pub(crate) restarts: u8,
}

impl Lease {
    pub(crate) fn after(self, entries: &[Entry]) -> Self {
        entries.iter().fold(self, |lease, entry| match *entry {
            Entry::Renewal(covers) => Self { covers, restarts: 0 },
            Entry::Restart(covers) if lease.restarts < RESTARTS_MAX => {
                Self { covers, restarts: lease.restarts + 1 }
            }
            Entry::Restart(_) => lease,
        })
    }
}
