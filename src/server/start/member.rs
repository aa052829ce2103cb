//! A member's data, recovered from its data directory or created at the first start.

use crate::replica::Recovered;
use crate::storage::{Identity, Storage};

/// A member that is ready to run.
pub(crate) struct RecoveredMember {
    pub identity: Identity,
    pub storage: Storage,
    pub recovered: Recovered,
    /// The size of the entries after the newest checkpoint, in bytes.
    pub new_log_bytes: u64,
}
