//! Handles a member whose disk was rolled back, because its machine or data directory was restored
//! from a copy.
//!
//! Such a member lacks entries that it acknowledged. A write may have been committed only because
//! of such an acknowledgement:
//!
//! ```text
//!  A (leader)  ... w          w is committed: A and B have it
//!  B           ... w  --> restored from a copy, w is lost
//!  C           ...            B and C could elect C, and w would be lost for good
//! ```
//!
//! So the member neither votes nor campaigns until its disk has all committed entries, and all
//! entries that the leader believes it to have, or until it leads itself (see below).
//!
//! # Detection
//!
//! - The leader's status contains the last log index that the leader believes to be on the disk of
//!   the follower (`LeaderStatus.matched`).
//! - At most once per second, a log entry records the last index on the disk of each member
//!   (`Entry.acknowledged`). All members know these indexes, also after a restart. A candidate
//!   sends the voter's index in its vote request, in the field `reject_hint`, which `raft` does not
//!   use there.
//!
//! `raft` does not expect a follower to lose entries, and would continue after them. So a leader
//! that detects the loss restarts replication to this follower.
//!
//! # If all members were rolled back
//!
//! Then no member has the lost entries. When all other known members have answered the survey, the
//! member votes for a candidate whose log is at least as up to date as all the reported logs. It
//! may also be that candidate itself.
//!
//! # Limits
//!
//! - A member that is rolled back to a time when it was the only voter does not know the others,
//!   and continues alone.
//! - The lost entries may also be missing on other members, which were partitioned before the copy
//!   was made, or removed after it. If only such members answer, they elect a leader without these
//!   entries. So restore a machine only while the other members are running.
//!
//! In both cases there are two histories, which `split` detects when their members meet.

use crate::replica::log::position::LogPosition;
use std::time::Duration;

/// A member's knowledge of its lost entries.
#[derive(Debug, Default)]
pub(crate) struct Rollback {
    /// This member lacks entries that it acknowledged. Such a member does not vote.
    pub(crate) lost_entries: bool,
    /// The end of the longest log, if all other members answered the last survey.
    pub(crate) longest_log: Option<LogPosition>,
    /// When an entry last recorded the log indexes on the disks of the members.
    pub(crate) recorded: Option<Duration>,
}

impl Rollback {
    pub(crate) fn new(lost_entries: bool) -> Self {
        Self { lost_entries, ..Self::default() }
    }

    /// Whether this member accepts a leader whose log ends at `log_end`, possibly itself.
    pub(crate) fn may_lead(&self, log_end: LogPosition) -> bool {
        let is_up_to_date =
            |longest: LogPosition| (log_end.term, log_end.index) >= (longest.term, longest.index);
        !self.lost_entries || self.longest_log.is_some_and(is_up_to_date)
    }
}
