//! Recovery after a permanent loss of quorum (`-force-new-cluster`): a surviving member becomes the
//! only member of its cluster.
//!
//! The member keeps its whole log, including entries that were never committed. Committed writes
//! that only other members stored are lost. All other members are marked as removed, and can only
//! return if they are added again with an empty data directory. If they are still running, there
//! are two clusters from now on, so only an operator may decide this.
//!
//! The new state is saved as a checkpoint beyond the end of the log. If the member is killed before
//! the log is reset, recovery uses this checkpoint as the new base of the log.

use super::member::RecoveredMember;
use crate::replica::{LogPosition, Recovered, State};
use crate::server::StartError;
use raft::eraftpb::{ConfState, HardState};
use std::collections::BTreeMap;
use std::sync::Arc;

/// How far the indexes of a new cluster continue after those of the survivor or of a backup.
///
/// Clients may have seen indexes of later writes. Indexes must not go back for them, so the margin
/// is larger than any realistic number of lost writes. A watcher that continues from an old index
/// gets error 401 and reads its keys again.
pub(super) const INDEX_MARGIN: u64 = 1_000_000_000;

/// Removes all other members from the cluster.
pub(crate) fn force_new_cluster(member: RecoveredMember) -> Result<RecoveredMember, StartError> {
    let RecoveredMember { identity, storage, recovered, new_log_bytes } = member;
    let own = identity.member_id;
    let Recovered { mut state, entries, hard_state, clock, base, lost_entries } = recovered;
    let others = |state: &State| state.members.keys().any(|id| *id != own);
    let info_before = state.members.get(&own).cloned().unwrap_or_default();
    state.replay(&entries).map_err(StartError::Damaged)?;
    if !others(&state) && state.membership.voters == [own] {
        tracing::warn!(
            "-force-new-cluster: this member is already the only member of its cluster; remove the flag"
        );
        let recovered = Recovered { state, base, entries, hard_state, clock, lost_entries };
        return Ok(RecoveredMember { identity, storage, recovered, new_log_bytes });
    }
    let removed: Vec<u64> = state.members.keys().copied().filter(|id| *id != own).collect();
    // The last log entries may have removed this member. It stays a member anyway.
    let info = state.members.get(&own).cloned().unwrap_or(info_before);
    state.members = Arc::new(BTreeMap::from([(own, info)]));
    state.removed.extend(&removed);
    state.removed.remove(&own);
    state.membership = ConfState::from((vec![own], vec![]));
    skip_indexes(&mut state);
    let term = hard_state.term.max(state.applied.term).saturating_add(1);
    state.applied = LogPosition { index: state.applied.index.saturating_add(1), term };
    let hard_state = HardState { term, commit: state.applied.index, ..HardState::default() };
    storage.checkpoints.save(state.applied, state.clone().into_records())?;
    crash_point!("force.checkpointed");
    storage.log.reset(state.applied, &hard_state)?;
    tracing::warn!(
        index = state.applied.index,
        removed = removed.iter().map(|id| format!("{id:x}")).collect::<Vec<_>>().join(","),
        "-force-new-cluster: this member is now the only one of its cluster. Remove the flag. Before you start \
         another member, empty its data directory and add it with `quorate ctl member add`"
    );
    let base = state.applied;
    let recovered = Recovered { base, state, entries: Vec::new(), hard_state, clock, lost_entries };
    Ok(RecoveredMember { identity, storage, recovered, new_log_bytes: 0 })
}

/// Continues after all indexes that clients may have seen at the lost members, so that fencing tokens
/// do not fall. Watchers get an error instead of a gap.
fn skip_indexes(state: &mut State) {
    // During a migration, the etcd assigns the indexes, and still has all writes.
    if !state.is_migrating() {
        state.store.restart_history(state.store.index().saturating_add(INDEX_MARGIN + 1));
        state.store.skip_revisions(INDEX_MARGIN);
    }
}
