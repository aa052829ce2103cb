//! Recovery after a permanent loss of quorum (`quorate recover` or `-force-new-cluster`): a surviving member
//! becomes the only member of its cluster.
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
use crate::member::notes;
use crate::replica::{LogPosition, Recovered, State, Survivor, Survivors};
use crate::server::StartError;
use crate::server::config::Config;
use crate::storage::{DataDir, Identity, StorageError, UnlockedNote};
use crate::store::HistoryLimits;
use crate::transfer::backup::{Salvaged, salvage};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

/// Name of the note which says that the last start had the flag. Without it, a flag that was left in a
/// unit would split the cluster at the next restart, and accept the loss of writes after later damage.
const NOTE: &str = "forced";

/// How the operator has ordered a recovery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Order<'a> {
    /// The member has asked nobody, so the others do not follow.
    Flag,
    /// The member has just found that no other one has a leader or a newer log.
    Command(&'a Survivors),
}

impl Order<'_> {
    fn name(self) -> &'static str {
        match self {
            Self::Flag => "-force-new-cluster",
            Self::Command(_) => "recovery",
        }
    }
}

/// Whether the last start with this data had the flag, also in the directory of which this one is a copy.
pub(crate) fn had_flag(data_dir: &Path) -> bool {
    UnlockedNote::new(data_dir, NOTE).exists()
}

/// The content of the note. It differs in a copy of the directory, which may lack writes again. But it
/// is the same if the files were overwritten with a copy, or if their volume was rolled back.
fn mark_of(dir: &DataDir) -> Option<Vec<u8>> {
    let file = dir.identity_path().metadata().ok()?;
    let created = file.created().ok().and_then(|time| time.duration_since(std::time::UNIX_EPOCH).ok());
    Some(format!("{} {}", file.ino(), created.unwrap_or_default().as_nanos()).into_bytes())
}

/// Whether the last start had the flag, and used this very directory.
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

/// Removes all other members from the cluster, unless the flag was left over.
pub(crate) fn force_new_cluster(
    config: &Config,
    dir: &DataDir,
    member: RecoveredMember,
    order: Order,
) -> Result<RecoveredMember, StartError> {
    let own = member.identity.member_id;
    let mut state = member.recovered.state.clone();
    state.replay(&member.recovered.entries).map_err(StartError::Damaged)?;
    // The removal of the other voter may not be committed yet.
    let is_alone = state.members.keys().eq([&own]) && member.recovered.state.membership.voters == [own];
    if order == Order::Flag && !is_alone && had_flag(&config.data_dir()) {
        tracing::warn!(
            "-force-new-cluster: the last start had this flag too, so it removes no member. Remove the flag. If the \
             quorum is lost again, run `quorate recover`"
        );
        return Ok(member);
    }
    if order == Order::Flag && is_alone {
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
    let alone = continue_alone(config, dir, order, state, &member.identity, highest)?;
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
    let recovered = continue_alone(config, dir, Order::Flag, state, &identity, highest)?;
    let storage =
        dir.replace_storage(recovered.base, recovered.state.clone().into_records(), &recovered.hard_state)?;
    Ok(RecoveredMember { identity, storage, recovered, new_log_bytes: 0 })
}

/// Returns the state of the member without the others, and saves the note of this recovery.
fn continue_alone(
    config: &Config,
    dir: &DataDir,
    order: Order,
    mut state: State,
    identity: &Identity,
    highest: LogPosition,
) -> Result<Recovered, StorageError> {
    renumber_alone(&mut state, config, order.name());
    let survivor = Survivor {
        id: identity.member_id,
        peer_urls: identity.peer_urls.clone(),
        highest,
        recovery: rand::random_range(1..=u64::MAX),
        invites: order != Order::Flag,
        answering_urls: match order {
            Order::Flag => Vec::new(),
            Order::Command(survivors) => survivors.answering_urls.clone(),
        },
    };
    let (alone, recovery) = survivor.continue_alone(state);
    tracing::warn!(
        index = alone.base.index,
        removed = recovery.abandoned.iter().map(|id| format!("{id:x}")).collect::<Vec<_>>().join(","),
        "{}: this member is now the only one of its cluster. {}",
        order.name(),
        match order {
            Order::Flag =>
                "Remove the flag. Before you start another member, move its data directory away, and add it \
                with `quorate ctl member add`",
            Order::Command(_) => "The other members give way when they reach it",
        }
    );
    if !recovery.abandoned.is_empty() {
        let mut recoveries = notes::recoveries(dir)?;
        recoveries.own.push(recovery);
        notes::save_recoveries(dir, &recoveries)?;
    }
    Ok(alone)
}
