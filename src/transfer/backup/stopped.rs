//! Reads the keys in the data directory of a member that does not run.

use super::error::BackupError;
use crate::replica::{LogPosition, State, clocks_of};
use crate::storage::{DataDir, Records, read_stopped};
use crate::store::HistoryLimits;
use crate::transfer::point::now_ms;
use crate::transfer::progress::Progress;
use std::path::Path;

/// No events, because a backup does not contain them.
const HISTORY: HistoryLimits = HistoryLimits { events: 0, bytes: 0, v3_bytes: 0 };

fn build(records: Records, limits: HistoryLimits) -> Result<State, String> {
    let mut progress = Progress::new("loading the keys");
    State::from_stream(records.inspect(|record| progress.add_record(record)).map(Ok), limits, None)
}

/// The state that the member would have if it was the leader: its whole log is applied.
pub(crate) fn stopped_state(data_dir: &Path) -> Result<State, BackupError> {
    let stopped = read_stopped(data_dir, |records| build(records, HISTORY))?;
    let problem = |reason: String| BackupError::State { path: data_dir.to_owned(), reason };
    let state = stopped.content.ok_or_else(|| problem("it contains no state yet".into()))?;
    let mut state = state.map_err(problem)?;
    // Checks the version of the state, also if the log is empty.
    state.replay(&[]).map_err(problem)?;
    for entry in stopped.log.entries() {
        state.replay(&[entry?]).map_err(problem)?;
    }
    Ok(state)
}

/// The newest consistent state of a damaged data directory.
pub(crate) struct Salvaged {
    pub(crate) state: State,
    /// No file has a higher index or term.
    pub(crate) highest: LogPosition,
    /// Says how far the state reaches.
    pub(crate) report: String,
}

/// Changes no file. `limits` are those of a member that continues with the state.
pub(crate) fn salvage(dir: &DataDir, limits: Option<HistoryLimits>) -> Result<Salvaged, BackupError> {
    let problem = |reason: String| BackupError::State { path: dir.state_path(), reason };
    let (state, log) = dir.salvage(|records| build(records, limits.unwrap_or(HISTORY)))?;
    let mut state = state.map_err(problem)?;
    state.replay(&[]).map_err(problem)?;
    if state.applied.index == 0 {
        return Err(problem(
            "its only complete checkpoint is from before the member received the keys".into(),
        ));
    }
    let mut wall_ms = state.store.revisions().wall_ms(state.store.revision()).unwrap_or(0);
    for entry in log.entries() {
        wall_ms = wall_ms.max(clocks_of(&entry).0);
        state.replay(&[entry]).map_err(problem)?;
    }
    let age = (wall_ms > 0).then(|| format!(", written {} s ago", now_ms().saturating_sub(wall_ms) / 1000));
    let report = format!(
        "the data is consistent up to revision {} and index {}{}. {}",
        state.store.revision(),
        state.store.index(),
        age.unwrap_or_default(),
        log.describe_loss(state.applied.index)
    );
    Ok(Salvaged { state, highest: log.highest, report })
}
