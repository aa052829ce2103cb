//! Decides when a leader sends its commit index to the followers.
//!
//! Entries and heartbeats contain the commit index. A separate message for each commit would wake
//! every follower once more, although under constant load the next entry follows soon. So the
//! leader sends a separate message only if
//! - a client of a follower waits for the commit, because the follower forwarded a write or asked
//!   for a read index,
//! - the entry may be slow to apply, or
//! - no entry followed within [`BROADCAST_AFTER`]. This delays when watchers and local reads on a
//!   follower see a write.
//!
//! `raft` sends the commit of a membership change at once.

use std::time::Duration;

/// Maximum delay of a commit index that no client waits for.
const BROADCAST_AFTER: Duration = Duration::from_millis(1);

/// What the followers know about the commit index of this leader.
#[derive(Debug, Default)]
pub(crate) struct CommitBroadcast {
    /// The last commit index that was sent to the followers.
    sent_commit: u64,
    /// Clients of followers wait for commits up to this index.
    awaited: u64,
    /// When the commit index must be sent.
    due: Option<Duration>,
}

impl CommitBroadcast {
    pub(crate) fn wake_at(&self) -> Option<Duration> {
        self.due
    }

    /// A client of a follower waits for the commit of `index`.
    pub(crate) fn await_commit(&mut self, index: u64) {
        self.awaited = self.awaited.max(index);
    }

    /// Entries were sent to the followers together with this commit index.
    pub(crate) fn on_entries_sent(&mut self, committed: u64) {
        self.sent_commit = self.sent_commit.max(committed);
    }

    /// Whether the commit index must be sent now.
    pub(crate) fn is_due(&mut self, committed: u64, now: Duration) -> bool {
        if committed <= self.sent_commit {
            self.due = None;
            return false;
        }
        let due = *self.due.get_or_insert(now + BROADCAST_AFTER);
        if self.sent_commit >= self.awaited && now < due {
            return false;
        }
        (self.sent_commit, self.due) = (committed, None);
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn a_commit_without_waiting_clients_is_sent_with_the_next_entries_or_after_a_delay() {
        let mut commit_broadcast = CommitBroadcast::default();
        assert!(!commit_broadcast.is_due(0, MS));
        assert!(!commit_broadcast.is_due(5, MS));
        assert_eq!(commit_broadcast.wake_at(), Some(MS + BROADCAST_AFTER));
        commit_broadcast.on_entries_sent(5);
        assert!(!commit_broadcast.is_due(5, MS));
        assert_eq!(commit_broadcast.wake_at(), None, "the followers know everything");
        assert!(!commit_broadcast.is_due(6, MS * 2));
        // A later commit does not extend the delay.
        assert!(!commit_broadcast.is_due(7, MS * 2 + BROADCAST_AFTER / 2));
        assert!(commit_broadcast.is_due(7, MS * 2 + BROADCAST_AFTER));
        assert!(!commit_broadcast.is_due(7, MS * 9));
    }

    #[test]
    fn a_commit_with_a_waiting_client_is_sent_at_once() {
        let mut commit_broadcast = CommitBroadcast::default();
        commit_broadcast.await_commit(4);
        assert!(commit_broadcast.is_due(3, MS), "a client waits for an entry after it");
        assert!(commit_broadcast.is_due(4, MS));
        assert!(!commit_broadcast.is_due(5, MS));
    }
}
