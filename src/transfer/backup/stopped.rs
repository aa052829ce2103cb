//! Saves the keys in the data directory of a member that does not run.

use super::error::BackupError;
use super::file::BackupFile;
use super::read::Contents;
use super::stream::BackupStream;
use crate::replica::State;
use crate::storage::read_stopped;
use crate::store::HistoryLimits;
use crate::transfer::progress::Progress;
use std::path::Path;

/// No events, because a backup does not contain them.
const HISTORY: HistoryLimits = HistoryLimits { events: 0, bytes: 0, v3_bytes: 0 };

/// Saves the state that the member would have if it was the leader: its whole log is applied.
pub(crate) fn save_stopped(data_dir: &Path, out: &Path) -> Result<Contents, BackupError> {
    let stopped = read_stopped(data_dir, |records| {
        let mut progress = Progress::new("loading the keys");
        State::from_stream(records.inspect(|record| progress.add_record(record)).map(Ok), HISTORY, None)
    })?;
    let problem = |reason: String| BackupError::State { path: data_dir.to_owned(), reason };
    let state = stopped.content.ok_or_else(|| problem("it contains no state yet".into()))?;
    let mut state = state.map_err(problem)?;
    // Checks the version of the state, also if the log is empty.
    state.replay(&[]).map_err(problem)?;
    for entry in stopped.log.entries() {
        state.replay(&[entry?]).map_err(problem)?;
    }
    if state.is_migrating() {
        return Err(problem("this cluster copies the keys of an etcd; back it up after the cut-over".into()));
    }
    let mut file = BackupFile::create(out)?;
    let mut backup = BackupStream::of_state(state);
    let mut progress = Progress::new("saving the backup");
    while let Some(chunk) = backup.next_chunk() {
        progress.add(chunk.len());
        file.write(&chunk)?;
    }
    file.finish()
}
