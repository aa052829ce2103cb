//! Who has caused a revision, and when.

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
