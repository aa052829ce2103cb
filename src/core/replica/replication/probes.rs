//! Keeps a leader from sending the same large entries again and again.
//!
//! While `raft` looks for the end of a follower's log, it repeats its append after each answer to a
//! heartbeat. On a thin link, the copies would pile up behind the first one. So they are sent without
//! their entries. The answer to such a copy shows whether the first one was lost.

use raft::eraftpb::Message;
use std::collections::BTreeMap;

/// For this many ticks after a snapshot, a rejection may be older than it. It would cause another one.
const STALE_TICKS: u64 = 2;

/// By follower.
#[derive(Debug, Default)]
pub(crate) struct Probes {
    /// The term and the index of the probe whose entries are under way.
    under_way: BTreeMap<u64, (u64, u64)>,
    /// The tick at which the last snapshot arrived.
    snapshots: BTreeMap<u64, u64>,
}

impl Probes {
    pub(crate) fn shorten_copy(&mut self, probe: &mut Message, small_bytes: usize) {
        let bytes: usize = probe.entries.iter().map(|entry| entry.data.len()).sum();
        let position = (probe.term, probe.index);
        if bytes > small_bytes && self.under_way.insert(probe.to, position) == Some(position) {
            probe.entries.clear();
            // A follower does not answer an empty append with a new commit index.
            probe.commit = 0;
        }
    }

    /// Lets the next probe have entries, because the follower has answered or has a new connection.
    /// Returns whether entries were under way.
    pub(crate) fn forget(&mut self, follower: u64) -> bool {
        self.under_way.remove(&follower).is_some()
    }

    pub(crate) fn on_snapshot_sent(&mut self, follower: u64, tick: u64) {
        self.snapshots.insert(follower, tick);
    }

    /// Whether to ignore the answer to an append. A follower repeats a true rejection.
    pub(crate) fn may_be_stale(&self, answer: &Message, tick: u64) -> bool {
        answer.reject && self.snapshots.get(&answer.from).is_some_and(|sent| tick < sent + STALE_TICKS)
    }
}
