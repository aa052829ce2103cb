//! A follower that is beyond the log in memory, see `backlog`.

use crate::replica::log::position::LogPosition;

/// What this leader does for such a follower.
#[derive(Debug, Default)]
pub(crate) struct Lagging {
    pub(crate) is_reading: bool,
    pub(crate) is_unreadable: bool,
    /// The position after which the follower continues, and the tick of the last append.
    pub(crate) sent: Option<(LogPosition, u64)>,
}
