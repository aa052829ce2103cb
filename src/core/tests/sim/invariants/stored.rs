//! A member stores only commit indexes and snapshots that it can trust after a crash.

use super::same_state::SameState;
use crate::coverage::Coverage;
use crate::disk::Disk;
use quorate_core::replica::{LogPosition, State};
use raft::eraftpb::EntryType;

/// Call after a write is synced. `committed` is the highest index that a quorum has committed.
pub fn check_commit(disk: &Disk, committed: u64, states: &SameState, coverage: &mut Coverage) {
    let commit = disk.hard_state().commit;
    assert!(commit <= committed.min(disk.last_index()), "the stored commit index {commit} is too high");
    if let Some((index, term)) = states.committed_upto(commit) {
        assert!(disk.holds(LogPosition { index, term }), "the disk commits another entry at {index}");
    }

    // The quorums of memberships that are two changes apart need not overlap.
    let uncommitted = disk.entries().iter().rev().take_while(|entry| entry.index > commit);
    let changes = uncommitted.filter(|entry| entry.get_entry_type() != EntryType::EntryNormal).count();
    assert!(changes <= 1, "the stored commit index {commit} is {changes} membership changes old");
    coverage.note_if(changes == 1, "stored commit indexes before a membership change");
}

/// Call before a snapshot replaces the log. This also holds if there are several histories.
pub fn check_snapshot(disk: &Disk, snapshot: &State) {
    let commit = disk.hard_state().commit;
    assert!(snapshot.applied.index >= commit, "a snapshot drops the committed entry {commit}");
    for state in disk.checkpoints() {
        assert!(snapshot.foundings.starts_with(&state.foundings), "a snapshot replaces another founding");
    }
}
