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
use super::numbers::renumber_alone;
use crate::replica::{LogPosition, MemberInfo, Recovered, StandbyKind, State};
use crate::server::StartError;
use crate::server::config::Config;
use crate::storage::{DataDir, Identity, StorageError};
use crate::store::HistoryLimits;
use crate::transfer::backup::{Salvaged, salvage};
use raft::eraftpb::{ConfState, HardState};
use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt as _;
use std::sync::Arc;

/// Name of the note which says that the last start had the flag. Without it, a flag that was left in a
/// unit would end all watches at each restart, and accept the loss of writes after later damage.
const NOTE: &str = "forced";

/// The content of the note. It differs in a copy of the directory, which may lack writes again. But it
/// is the same if the files were overwritten with a copy, or if their volume was rolled back.
fn mark_of(dir: &DataDir) -> Option<Vec<u8>> {
    let file = dir.identity_path().metadata().ok()?;
    let created = file.created().ok().and_then(|time| time.duration_since(std::time::UNIX_EPOCH).ok());
    Some(format!("{} {}", file.ino(), created.unwrap_or_default().as_nanos()).into_bytes())
}

/// Whether the flag was probably left in a unit.
pub(super) fn is_repeated(dir: &DataDir) -> Result<bool, StorageError> {
    Ok(dir.note(NOTE)? == mark_of(dir))
}

/// Records whether the start that has just succeeded had the flag.
pub(crate) fn note_start(dir: &DataDir, is_forced: bool) -> Result<(), StorageError> {
    match mark_of(dir).filter(|_| is_forced) {
        same if same == dir.note(NOTE)? => Ok(()),
        Some(mark) => dir.save_note(NOTE, &mark),
        None => dir.remove_note(NOTE),
    }
}

/// Removes all other members from the cluster.
pub(crate) fn force_new_cluster(
    config: &Config,
    dir: &DataDir,
    member: RecoveredMember,
) -> Result<RecoveredMember, StartError> {
    let own = member.identity.member_id;
    let mut state = member.recovered.state.clone();
    state.replay(&member.recovered.entries).map_err(StartError::Damaged)?;
    if state.members.keys().eq([&own]) && state.membership.voters == [own] {
        tracing::warn!(
            "-force-new-cluster: this member is already the only member of its cluster; remove the flag"
        );
        if is_repeated(dir)? {
            tracing::warn!(
                "-force-new-cluster: the last start had this flag too, so the revision does not rise. If you have put \
                 back a copy of the data directory or of its volume, revisions will repeat: stop this member, delete \
                 {}, and start it again",
                config.data_dir().join("member/notes").join(NOTE).display()
            );
            return Ok(member);
        }
    }
    let highest = LogPosition { term: member.recovered.hard_state.term, ..state.applied };
    let alone = continue_alone(config, state, &member.identity, highest);
    member.storage.checkpoints.save(alone.base, alone.state.clone().into_records())?;
    crash_point!("force.checkpointed");
    member.storage.log.reset(alone.base, &alone.hard_state)?;
    let Recovered { clock, lost_entries, .. } = member.recovered;
    Ok(RecoveredMember { recovered: Recovered { clock, lost_entries, ..alone }, new_log_bytes: 0, ..member })
}

/// The same for files that do not fit together, as in a copy of a running member.
pub(super) fn force_damaged(
    config: &Config,
    dir: &DataDir,
    identity: Identity,
    limits: HistoryLimits,
) -> Result<RecoveredMember, StartError> {
    let Salvaged { state, highest, report } =
        salvage(dir, Some(limits)).map_err(|error| StartError::Backup(error.to_string()))?;
    if state.cluster_id != identity.cluster_id {
        return Err(StartError::Damaged("its checkpoint belongs to another cluster".into()));
    }
    tracing::warn!(
        "-force-new-cluster: the files are damaged, or were copied while the member ran: {report}. The old log stays in \
         {}/*.damaged",
        dir.log_path().display()
    );
    let recovered = continue_alone(config, state, &identity, highest);
    let storage =
        dir.replace_storage(recovered.base, recovered.state.clone().into_records(), &recovered.hard_state)?;
    Ok(RecoveredMember { identity, storage, recovered, new_log_bytes: 0 })
}

fn continue_alone(config: &Config, mut state: State, identity: &Identity, highest: LogPosition) -> Recovered {
    let own = identity.member_id;
    let removed: Vec<u64> = state.members.keys().copied().filter(|id| *id != own).collect();
    // The last log entries may have removed this member. It stays a member anyway.
    let unlisted = || MemberInfo { peer_urls: identity.peer_urls.clone(), ..MemberInfo::default() };
    let info = state.members.get(&own).cloned().unwrap_or_else(unlisted);
    let info = MemberInfo { standby: false, standby_kind: StandbyKind::Unknown, ..info };
    state.members = Arc::new(BTreeMap::from([(own, info)]));
    Arc::make_mut(&mut state.removed).extend(&removed);
    Arc::make_mut(&mut state.removed).remove(&own);
    state.membership = ConfState::from((vec![own], vec![]));
    renumber_alone(&mut state, config);
    let base = LogPosition {
        index: highest.index.max(state.applied.index).saturating_add(1),
        term: highest.term.max(state.applied.term).saturating_add(1),
    };
    state.applied = base;
    tracing::warn!(
        index = base.index,
        removed = removed.iter().map(|id| format!("{id:x}")).collect::<Vec<_>>().join(","),
        "-force-new-cluster: this member is now the only one of its cluster. Remove the flag. Before you start \
         another member, empty its data directory and add it with `quorate ctl member add`"
    );
    let hard_state = HardState { term: base.term, commit: base.index, ..HardState::default() };
    Recovered { base, state, entries: Vec::new(), hard_state, clock: None, lost_entries: false }
}
