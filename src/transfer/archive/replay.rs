//! Builds the state of a past moment: loads a base, and applies the entries after it.

use super::run::{Run, base_path};
use crate::proto::archive::{Base, Chunk, Confirmation};
use crate::replica::{COMMAND_VERSION, State, clocks_of};
use crate::store::{ClusterTime, HistoryLimits};
use crate::transfer::backup::{BackupError, BackupReader};
use crate::transfer::point::{Point, show_time};
use crate::transfer::progress::Progress;
use crate::transfer::report::warn;
use prost::Message as _;
use raft::eraftpb::{Entry, EntryType};
use std::path::Path;

/// No command depends on the histories.
const NO_HISTORY: HistoryLimits = HistoryLimits { events: 0, bytes: 0, v3_bytes: 0 };

/// No cluster counts this far, and one that continued from there could overflow.
const COUNTER_MAX: u64 = 1 << 62;

/// Returns the state that the cluster had at `point`. Prints warnings and its progress.
///
/// # Errors
/// The archive does not have this point, or a file that it needs is damaged.
pub fn state_at(archive: &Path, point: Point) -> Result<State, BackupError> {
    let runs = Run::all(archive)?;
    let is_before = |base: &&Base| match point {
        Point::Revision(revision) => base.revision <= revision,
        Point::Time(ms) => base.wall_ms <= ms,
    };
    let Some(run) = runs.iter().rfind(|run| run.end.bases.iter().any(|base| is_before(&base))) else {
        if let Some(damage) = runs.into_iter().find_map(|run| run.lost_end) {
            return Err(damage);
        }
        return Err(lacks_point(archive, "it begins later"));
    };
    if let Some(damage) = &run.lost_end {
        warn(&damage.to_string());
    }
    // A base of the revision itself may contain later changes of leases and users.
    let is_exact = |base: &&Base| point == Point::Revision(base.revision);
    let earlier = run.end.bases.iter().filter(is_before).filter(|base| !is_exact(base)).rev();
    let mut failure: Option<BackupError> = None;
    for base in earlier.chain(run.end.bases.iter().filter(is_exact)) {
        if let Some(damage) = &failure {
            warn(&format!("{damage}. Trying another base"));
        }
        match load(run, base) {
            Ok(state) if is_exact(&base) => return Ok(state),
            Ok(state) => return replay(run, base, state, point)?.map_err(|end| lacks_point(archive, &end)),
            Err(error) => failure = Some(error),
        }
    }
    Err(failure.expect("the run has a base before the point"))
}

fn lacks_point(archive: &Path, why: &str) -> BackupError {
    let reason = format!("the archive does not have this point: {why}. `quorate check` shows what it has");
    BackupError::State { path: archive.to_owned(), reason }
}

fn load(run: &Run, base: &Base) -> Result<State, BackupError> {
    let path = base_path(&run.dir, base.wall_ms);
    let (mut unreadable, mut progress) = (None, Progress::new("loading the base"));
    let records = BackupReader::open(&path)?.map(|record| {
        record
            .inspect(|record| progress.add_record(record))
            .map_err(|error| unreadable.insert(error).to_string())
    });
    let state = State::from_stream(records, NO_HISTORY, None);
    let state = state.map_err(|reason| unreadable.unwrap_or_else(|| BackupError::damaged(&path, reason)))?;
    let counters =
        [state.applied.index, state.store.index(), state.store.revision().unsigned_abs(), state.time.0];
    if state.command_version > COMMAND_VERSION {
        Err(BackupError::Newer(path))
    } else if (state.cluster_id, state.applied.index) != (run.end.cluster_id, base.index) {
        Err(BackupError::damaged(&path, "it is another backup than the archive has saved"))
    } else if counters.iter().any(|counter| *counter > COUNTER_MAX) {
        Err(BackupError::damaged(&path, "its index, revision or time is too high"))
    } else {
        Ok(state)
    }
}

/// The inner error says where the run ends.
///
/// A confirmation shows that the archive has a time, but it is by the clock of any member. So the replay
/// continues to the first entry that is later by the leader's clock.
fn replay(
    run: &Run,
    base: &Base,
    mut state: State,
    point: Point,
) -> Result<Result<State, String>, BackupError> {
    let (mut progress, mut reached_ms) = (Progress::new("applying the log"), base.wall_ms);
    // The cluster time at the point, once the archive is known to have it.
    let mut time = (point == Point::Time(base.wall_ms)).then_some(state.time);
    let mut chunks = run.chunks(run.segment_after(base).unwrap_or(0));
    loop {
        let reached = format!("{} (revision {})", show_time(reached_ms), state.store.revision());
        let chunk = match chunks.next() {
            Some(Ok(chunk)) => chunk,
            Some(Err(damage)) if time.is_some() => {
                warn(&format!("{damage}. That is after the point"));
                break;
            }
            Some(Err(damage)) => {
                warn(&format!("the points up to {reached} can be restored"));
                return Err(damage);
            }
            None if time.is_some() => break,
            None => return Ok(Err(format!("it ends or has a gap after {reached}"))),
        };
        progress.add(chunk.encoded_len());
        if apply(&mut state, &chunk, point, &mut time)
            .map_err(|reason| BackupError::damaged(&run.dir, reason))?
        {
            break;
        }
        reached_ms = reached_ms.max(chunk.confirmation.map_or(0, |confirmation| confirmation.wall_ms));
    }
    // TTLs count from the point, not from the last entry before it.
    state.time = state.time.max(time.unwrap_or_default());
    Ok(Ok(state))
}

/// Applies the entries of a chunk that come before `point`. Returns whether it has found a later one, or
/// the revision. The first clocks after a point in time set `time`.
fn apply(
    state: &mut State,
    chunk: &Chunk,
    point: Point,
    time: &mut Option<ClusterTime>,
) -> Result<bool, String> {
    let after = chunk.after.unwrap_or_default().index;
    let Some(known) = state.applied.index.checked_sub(after) else {
        return Err(format!("the entries {} to {after} are missing", state.applied.index + 1));
    };
    let mut note = |later_by_ms: u64, cluster_ms: u64| {
        time.get_or_insert(ClusterTime(cluster_ms.saturating_sub(later_by_ms).min(COUNTER_MAX)));
    };
    for saved in chunk.entries.iter().skip(usize::try_from(known).unwrap_or(usize::MAX)) {
        let entry_type =
            if saved.changes_members { EntryType::EntryConfChangeV2 } else { EntryType::EntryNormal };
        let (index, term, data) = (state.applied.index + 1, saved.term, saved.data.clone());
        let entry = Entry { entry_type, index, term, data, ..Entry::default() };
        match point {
            Point::Revision(revision) => state.replay_until(&entry, revision)?,
            Point::Time(ms) => match clocks_of(&entry) {
                (wall_ms, cluster_ms) if wall_ms > ms => {
                    note(wall_ms - ms, cluster_ms);
                    return Ok(true);
                }
                _ => state.replay(&[entry])?,
            },
        }
        if point == Point::Revision(state.store.revision()) {
            return Ok(true);
        }
    }
    let Some(confirmation) = chunk.confirmation.filter(|_| chunk.last().index == state.applied.index) else {
        return Ok(false);
    };
    let (Confirmation { wall_ms, cluster_ms, revision, store_index, store_bytes }, store) =
        (confirmation, &state.store);
    if (revision, store_index, store_bytes) != (store.revision(), store.index(), store.byte_count()) {
        return Err(format!("entry {} does not lead to the state that the cluster had", state.applied.index));
    }
    if let Point::Time(ms) = point
        && ms <= wall_ms
    {
        note(wall_ms - ms, cluster_ms);
    }
    Ok(false)
}
