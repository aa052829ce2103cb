//! Who has caused a revision, and when.

use super::state_machine::Store;
use std::sync::Arc;

/// What an operator needs to know about a change.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Origin {
    /// The wall clock of the leader, in milliseconds since 1970; 0 if it is not known.
    pub wall_ms: u64,
    /// `None` without a login, and before command version 4.
    pub user: Option<Arc<str>>,
    /// A TTL or a lease has run out.
    pub is_expiry: bool,
}

impl Store {
    /// The next changes are the expiries of an entry with this wall clock.
    pub fn begin_entry(&mut self, wall_ms: u64) {
        self.revisions.origin = Origin { wall_ms, user: None, is_expiry: true };
    }

    /// The next changes are those of a client. `user` is empty if it has none.
    pub fn begin_request(&mut self, user: &[u8]) {
        let origin = &mut self.revisions.origin;
        origin.is_expiry = false;
        if user.is_empty() {
            origin.user = None;
        } else if origin.user.as_deref().map(str::as_bytes) != Some(user) {
            origin.user = Some(String::from_utf8_lossy(user).into());
        }
    }

    /// The user who has got a lease.
    #[must_use]
    pub fn lease_owner(&self, id: i64) -> Option<&str> {
        self.leases.owner(id)
    }

    /// The number of leases that a user has got.
    #[must_use]
    pub fn leases_of(&self, user: &str) -> u64 {
        self.leases.count_of(user)
    }
}
