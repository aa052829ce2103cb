//! Builds the state of a past moment: loads a base, and applies the entries after it.

use super::lineage::last_break;
use super::run::{Run, base_path};
use crate::proto::archive::{Base, Chunk, Confirmation};
use crate::replica::{COMMAND_VERSION, State, clocks_of};
use crate::store::{ClusterTime, HistoryLimits};
use crate::transfer::backup::{BackupError, BackupReader};
use crate::transfer::moment::{Moment, Reading};
use crate::transfer::point::{Point, show_time};
use crate::transfer::progress::Progress;
use crate::transfer::report::warn;
use crate::transfer::tokens;
use prost::Message as _;
use raft::eraftpb::Entry;
use std::cell::Cell;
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
    // Only a time names one history.
    if let Some((_, reason)) = last_break(&runs).filter(|_| !matches!(point, Point::Time(_))) {
        return Err(BackupError::State { path: archive.to_owned(), reason });
    }
    if let Some(last) = runs.last().filter(|last| point == Point::Latest && last.end.bases.is_empty()) {
        warn(&format!("{} has no base, so the latest point is before it", last.dir.display()));
    }
    let is_before = |base: &&Base| point.includes(base.revision, base.wall_ms);
    let bases = runs.iter().flat_map(|run| run.end.bases.iter().map(move |base| (run, base)));
    // A base from a wrong clock can be last, although it is not the nearest one.
    let nearness = |base: &Base| if matches!(point, Point::Time(_)) { base.wall_ms } else { 0 };
    let Some((run, nearest)) =
        bases.filter(|(_, base)| is_before(base)).max_by_key(|(_, base)| nearness(base))
    else {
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
    let earlier = run.end.bases.iter().rev().skip_while(|base| *base != nearest);
    let earlier = earlier.filter(is_before).filter(|base| !is_exact(base));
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

pub(super) fn load(run: &Run, base: &Base) -> Result<State, BackupError> {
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

/// What ends a replay.
#[derive(Clone, Copy)]
enum Goal {
    Revision(i64),
    Time(u64, Moment),
    End,
}

/// Searches the log after a base for the clocks around `ms`. `time` is the cluster time of that base.
fn find_moment(run: &Run, base: &Base, time: ClusterTime, ms: u64) -> Moment {
    // Confirmations have the clock of any member. Only the last one counts, because no entry may follow a wrong one.
    let last = Cell::new(None);
    let chunks = run.chunks(run.segment_after(base).unwrap_or(0)).filter_map(Result::ok);
    let entries = chunks.flat_map(|chunk| {
        last.set(chunk.confirmation.or(last.get()));
        chunk.entries
    });
    let confirmed = std::iter::once_with(|| last.get().as_ref().map(Reading::of)).flatten();
    let of_base = std::iter::once(Reading { wall_ms: base.wall_ms, cluster_ms: time.0 });
    Moment::find(ms, of_base.chain(entries.map(|entry| reading_of(&entry.at(0)))).chain(confirmed))
}

fn reading_of(entry: &Entry) -> Reading {
    let (wall_ms, cluster_ms) = clocks_of(entry);
    Reading { wall_ms, cluster_ms }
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
    let goal = match point {
        Point::Revision(revision) => Goal::Revision(revision),
        Point::Time(ms) => Goal::Time(ms, find_moment(run, base, state.time, ms)),
        Point::Latest => Goal::End,
    };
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
            None if point == Point::Latest
                && state.applied.index >= run.end.position.unwrap_or_default().index =>
            {
                eprintln!("the latest point is {reached}");
                break;
            }
            None => return Ok(Err(format!("it ends or has a gap after {reached}"))),
        };
        progress.add(chunk.encoded_len());
        let damaged = |reason: String| BackupError::damaged(&run.dir, reason);
        let before = state.clone();
        if apply(&mut state, &chunk, goal, &mut time).map_err(damaged)? {
            confirm(before, std::iter::once(chunk).chain(chunks.map_while(Result::ok))).map_err(damaged)?;
            break;
        }
        reached_ms = chunk.confirmation.map_or(reached_ms, |confirmation| confirmation.wall_ms);
    }
    // TTLs count from the point, not from the last entry before it.
    state.time = state.time.max(time.unwrap_or_default());
    Ok(Ok(state))
}

/// Continues to the next confirmation, which shows that the entries up to the point fit the base.
fn confirm(mut state: State, chunks: impl Iterator<Item = Chunk>) -> Result<(), String> {
    for chunk in chunks {
        apply(&mut state, &chunk, Goal::End, &mut None)?;
        if chunk.confirmation.is_some() {
            break;
        }
    }
    Ok(())
}

pub(super) fn entries_after(chunk: &Chunk, applied: u64) -> Result<impl Iterator<Item = Entry>, String> {
    let after = chunk.after.unwrap_or_default().index;
    if applied < after {
        return Err(format!("the entries {} to {after} are missing", applied + 1));
    }
    let entries = (after + 1..).zip(&chunk.entries).map(|(index, saved)| saved.at(index));
    Ok(entries.filter(move |entry| entry.index > applied))
}

/// Returns the confirmation of a chunk if it is for this position. Fails if it is of another state.
pub(super) fn check_confirmation(state: &State, chunk: &Chunk) -> Result<Option<Confirmation>, String> {
    let confirmation = chunk.confirmation.filter(|_| chunk.last().index == state.applied.index);
    let own = (state.store.revision(), state.store.index(), state.store.byte_count());
    if confirmation.is_some_and(|theirs| (theirs.revision, theirs.store_index, theirs.store_bytes) != own) {
        return Err(format!("entry {} does not lead to the state that the cluster had", state.applied.index));
    }
    Ok(confirmation)
}

/// Applies the entries of a chunk that come before `goal`. Returns whether it has found a later one, or
/// the revision. The first clocks after a point in time set `time`.
fn apply(
    state: &mut State,
    chunk: &Chunk,
    goal: Goal,
    time: &mut Option<ClusterTime>,
) -> Result<bool, String> {
    let mut note = |moment: Moment, next: Reading| {
        time.get_or_insert(ClusterTime(moment.cluster_ms(next).min(COUNTER_MAX)));
    };
    for entry in entries_after(chunk, state.applied.index)? {
        let entry = tokens::with_names_of(&state.store, entry);
        match goal {
            Goal::Revision(revision) => {
                state.replay_until(&entry, revision)?;
                if state.store.revision() == revision {
                    return Ok(true);
                }
            }
            Goal::Time(_, moment) if !moment.includes(reading_of(&entry)) => {
                note(moment, reading_of(&entry));
                return Ok(true);
            }
            Goal::Time(..) | Goal::End => state.replay(&[entry])?,
        }
    }
    if let Some(confirmed) = check_confirmation(state, chunk)?.as_ref().map(Reading::of)
        && let Goal::Time(ms, moment) = goal
        && (confirmed.wall_ms == ms || (confirmed.wall_ms > ms && !moment.includes(confirmed)))
    {
        note(moment, confirmed);
    }
    Ok(false)
}
