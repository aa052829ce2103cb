//! `quorate check DIR`: verifies every file of an archive, and finds the points that it has.

use super::lineage::last_break;
use super::run::{Run, base_path};
use crate::proto::archive::{Base, Confirmation};
use crate::transfer::backup::{BackupError, BackupReader, summarize};
use crate::transfer::point::show_time;
use crate::transfer::progress::Progress;
use prost::Message as _;
use std::path::Path;

/// The beginning of the problem that two runs cause.
pub(crate) const GAP: &str = "there is a gap";

/// What an archive has.
#[derive(Debug, Default)]
pub struct Report {
    /// One line for each run.
    pub lines: Vec<String>,
    /// Damage and gaps.
    pub problems: Vec<String>,
}

/// Verifies an archive. It may be written meanwhile.
///
/// # Errors
/// The directory cannot be read.
pub fn check(archive: &Path) -> Result<Report, BackupError> {
    let beginning = |runs: &[Run]| {
        runs.first().map(|run| (run.dir.clone(), run.end.bases.first().copied(), run.end.first_frame))
    };
    let mut runs = Run::all(archive)?;
    loop {
        let (report, later) = (check_runs(&runs), Run::all(archive)?);
        // A file that has expired meanwhile looks like a missing one.
        if report.problems.is_empty() || beginning(&later) == beginning(&runs) {
            return Ok(report);
        }
        runs = later;
    }
}

fn check_runs(runs: &[Run]) -> Report {
    let (mut report, mut previous_end) = (Report::default(), None);
    for run in runs {
        let (name, known) = (run.dir.display(), report.problems.len());
        report.problems.extend(run.lost_end.as_ref().map(ToString::to_string));
        report.problems.extend(
            run.end
                .bases
                .iter()
                .filter_map(|base| check_base(run, base).err())
                .map(|error| error.to_string()),
        );
        let confirmed = check_log(run, &mut report.problems);
        let (Some(first), Some(newest)) = (run.end.bases.first(), run.end.bases.last()) else {
            report.problems.push(format!("{name} has no base, so nothing can be restored from it"));
            continue;
        };
        let state = if report.problems.len() > known { ", with damage" } else { "" };
        let point = |(ms, revision)| format!("{} (revision {revision})", show_time(ms));
        let from = point((first.wall_ms, first.revision));
        // The revision shows which is later, because a clock may have been wrong.
        let last = confirmed.filter(|confirmed| confirmed.revision >= newest.revision);
        let to = point(last.map_or((newest.wall_ms, newest.revision), |last| (last.wall_ms, last.revision)));
        report.lines.push(format!("{name}: cluster {:x} from {from} to {to}{state}", run.end.cluster_id));
        if let Some(before) = previous_end.replace(to) {
            report.problems.push(format!("{GAP}: the points between {before} and {from} are missing"));
        }
    }
    report.problems.extend(last_break(runs).map(|(_, problem)| problem));
    report
}

pub(super) fn check_base(run: &Run, base: &Base) -> Result<(), BackupError> {
    let path = base_path(&run.dir, base.wall_ms);
    let head = summarize(&path, BackupReader::open(&path)?)?.head;
    if Base::of(&head) != *base || head.cluster_id != run.end.cluster_id {
        return Err(BackupError::damaged(&path, "it is another backup than the archive has saved"));
    }
    if run.segment_after(base).is_none() {
        return Err(BackupError::damaged(&run.dir, format!("the log after entry {} is missing", base.index)));
    }
    Ok(())
}

/// Returns the last confirmation. The numbers of the frames show that none is missing between the others.
fn check_log(run: &Run, problems: &mut Vec<String>) -> Option<Confirmation> {
    let (mut confirmed, mut progress) = (None, Progress::new("verifying the log"));
    if let Some(first) = run.segments.first().filter(|first| first.first_frame > run.end.first_frame) {
        problems.push(format!("the file before {} is missing", first.path(&run.dir).display()));
    }
    for chunk in run.chunks(0) {
        match chunk {
            Ok(chunk) => {
                progress.add(chunk.encoded_len());
                confirmed = chunk.confirmation.or(confirmed);
            }
            Err(damage) => problems.push(damage.to_string()),
        }
    }
    confirmed
}
