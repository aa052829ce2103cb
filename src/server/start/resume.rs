//! Recovers a member from its newest checkpoint and its log.
//!
//! Both are applied while they are read, so a start needs no more memory than the running member.

use super::keyless;
use super::member::RecoveredMember;
use crate::member::notes;
use crate::member::progress::Progress;
use crate::proto::state::record::Body;
use crate::replica::{COMMAND_VERSION, CommandVersions, Recovered, Replay, State};
use crate::server::StartError;
use crate::server::config::Config;
use crate::server::memory::LOG_HELD_BYTES;
use crate::storage::{DataDir, Identity, Records, Storage};
use crate::store::{ClusterTime, HistoryLimits};

/// Recovers the member to which the directory belongs.
pub(super) fn resume(
    dir: &DataDir,
    mut identity: Identity,
    limits: HistoryLimits,
) -> Result<RecoveredMember, StartError> {
    let progress = Progress::start("loading the checkpoint", "keys");
    let (log, checkpoints, found) = dir.open_for_replay(|records| {
        build_state(&mut records.inspect(|record| progress.count(record)), limits)
    })?;
    drop(progress);
    let found =
        found.ok_or_else(|| StartError::Damaged("it contains an identity but no checkpoint".into()))?;
    for path in &found.checkpoint.damaged {
        tracing::error!(path = %path.display(), "renamed a damaged checkpoint; using another one");
    }
    let mut state = found.checkpoint.content?;
    let was_keyless = identity.format != Identity::FORMAT;
    if was_keyless {
        keyless::convert_state(&mut state);
    }
    // Followers get earlier entries from the disk. Those of a keyless directory must be converted first.
    let base = if was_keyless { log.base() } else { found.checkpoint.at };
    let mut replay = Replay::new(identity.member_id, state, base, found.hard_state, LOG_HELD_BYTES);
    let mut new_log_bytes = 0;
    let progress = Progress::start("reading the log", "entries");
    let log = log.replay(base, |mut entry| {
        progress.add(1);
        if entry.index > found.checkpoint.at.index {
            new_log_bytes += entry.data.len() as u64;
        }
        CommandVersions::default().check(&entry).map_err(|error| {
            StartError::Newer(format!(
                "this program cannot read entry {} of the log: {}",
                error.index, error.reason
            ))
        })?;
        if was_keyless {
            keyless::convert_entry(&mut entry);
        }
        replay.push(entry).map_err(|error| StartError::Damaged(error.to_string()))
    })?;
    let mut recovered = Recovered {
        clock: dir.load_clock().map(|(term, ms)| (term, ClusterTime(ms))),
        lost_entries: notes::are_entries_missing(dir)?,
        ..replay.finish()
    };
    CommandVersions::default()
        .check_all(&recovered.state, &[])
        .map_err(|error| StartError::Newer(error.to_string()))?;
    if was_keyless {
        keyless::forget_first_entry(&mut recovered);
        keyless::convert_identity(dir, &mut identity)?;
    }
    Ok(RecoveredMember { identity, storage: Storage { log, checkpoints }, recovered, new_log_bytes })
}

fn build_state(records: Records, limits: HistoryLimits) -> Result<State, StartError> {
    let mut records = records.peekable();
    // A newer state may contain unknown records, which must not be reported as damage.
    if let Some(Body::Head(head)) = records.peek().and_then(|record| record.body.as_ref())
        && head.command_version > COMMAND_VERSION
    {
        return Err(StartError::Newer(format!(
            "the state needs command version {}, but this program supports only {COMMAND_VERSION}",
            head.command_version
        )));
    }
    State::from_stream(records.map(Ok), limits, None)
        .map_err(|error| StartError::Damaged(format!("its newest checkpoint is invalid: {error}")))
}

/// Fails if the state differs from the other members, unless the operator has accepted it.
/// Forgets the objections to a state that the operator has accepted, or that `is_recovered`.
pub(super) fn check_not_diverged(
    config: &Config,
    dir: &DataDir,
    is_recovered: bool,
) -> Result<(), StartError> {
    if let Some(index) = notes::objected_at(dir)?
        && (is_recovered || config.accept_state_at == Some(index))
    {
        tracing::warn!(index, "starting with a data directory to which other members have objected");
        notes::forget_objections(dir)?;
    }
    let Some(index) = notes::diverged_at(dir)? else { return Ok(()) };
    if config.accept_state_at.is_some_and(|accepted| accepted.to_string() == index) {
        tracing::warn!(
            index,
            "-accept-state-at: starting with a state that differs from the state of the other members"
        );
        return Ok(notes::forget_diverged(dir)?);
    }
    Err(StartError::Diverged { path: config.data_dir().display().to_string(), index })
}
