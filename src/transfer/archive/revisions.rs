//! Goes through the revisions of an archive. This needs the memory of one state, however long the log is.

use super::replay::{check_confirmation, entries_after, load};
use super::run::Run;
use crate::store::v3::Revision;
use crate::transfer::backup::BackupError;
use crate::transfer::point::{Point, show_time};
use crate::transfer::progress::Progress;
use crate::transfer::tokens;
use prost::Message as _;
use std::path::Path;

/// Passes each revision after `since` to `visit`. Prints its progress, and where a run begins.
pub(crate) fn visit_revisions<E: From<BackupError>>(
    archive: &Path,
    since: Option<Point>,
    mut visit: impl FnMut(&Revision) -> Result<(), E>,
) -> Result<(), E> {
    let is_wanted =
        |revision: i64, wall_ms: u64| since.is_none_or(|since| !since.includes(revision, wall_ms));
    let base_before =
        |run: &Run| run.end.bases.iter().rfind(|base| !is_wanted(base.revision, base.wall_ms)).copied();
    let runs = Run::all(archive)?;
    let mut progress = Progress::new("reading the changes");
    for run in &runs[runs.iter().rposition(|run| base_before(run).is_some()).unwrap_or(0)..] {
        let Some(base) = base_before(run).or(run.end.bases.first().copied()) else { continue };
        if base_before(run).is_none() {
            let time = show_time(base.wall_ms);
            eprintln!("{} begins after revision {}, at {time}.", run.dir.display(), base.revision);
        }
        let damaged = |reason: String| BackupError::damaged(&run.dir, reason);
        let mut state = load(run, &base)?;
        let first = run.segment_after(&base).ok_or_else(|| damaged("its log is missing".to_owned()))?;
        for chunk in run.chunks(first) {
            let chunk = chunk.inspect_err(|_| {
                eprintln!("--since can begin after this damage, if there is a later base.");
            })?;
            progress.add(chunk.encoded_len());
            for entry in entries_after(&chunk, state.applied.index).map_err(damaged)? {
                let entry = tokens::with_names_of(&state.store, entry);
                for revision in state.replay_revisions(&entry).map_err(damaged)? {
                    if is_wanted(revision.number, revision.origin.wall_ms) {
                        visit(&revision)?;
                    }
                }
            }
            check_confirmation(&state, &chunk).map_err(damaged)?;
        }
    }
    Ok(())
}
