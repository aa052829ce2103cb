//! Reads and verifies the files of a data directory without changing them. No member may be using it.

use std::fs;
use std::path::Path;

use tempfile::TempDir;

use super::checkpoint::Checkpoints;
use super::data_dir::{DataDir, decode_clock};
use super::database::Records;
use super::error::{IoContext, StorageError};
use super::files;
use super::log::{Log, LogSummary};
use super::log_meta::SyncedBatch;
use super::recovery::{check_log, recover};
use super::unread_log::UnreadLog;

/// The result of [`check`].
#[derive(Debug, Clone, PartialEq, Default)]
pub struct CheckReport {
    /// Descriptions of the directory's content, such as the log and each checkpoint.
    pub lines: Vec<String>,
    /// Problems and their remedies. If there are none, a member can start from the directory.
    pub problems: Vec<String>,
}

impl CheckReport {
    /// Returns the value, or adds the error to the problems.
    fn ok<T>(&mut self, result: Result<T, StorageError>) -> Option<T> {
        result.map_err(|e| self.problems.push(e.to_string())).ok()
    }
}

/// Verifies the identity, the small files, the log and every checkpoint of the data directory
/// `path`.
///
/// Copies the log to the system's temporary directory and opens the copy, because opening a log may
/// change it.
///
/// # Errors
///
/// Fails if the directory is in use or cannot be read. Damaged files are problems in the report,
/// not errors.
pub fn check(path: &Path) -> Result<CheckReport, StorageError> {
    let data_dir = DataDir::open_existing(path)?;
    let mut report = CheckReport::default();
    match report.ok(data_dir.identity()) {
        Some(Some(id)) => {
            let line =
                format!("identity: member {:x} ({}) of cluster {:x}", id.member_id, id.name, id.cluster_id);
            report.lines.push(line);
        }
        Some(None) => report.lines.push("identity: none yet, the member has not joined a cluster".to_owned()),
        None => {}
    }
    check_small_files(&data_dir, &mut report)?;
    report.ok(data_dir.check_log_exists());
    let log = check_log_dir(&data_dir.log_path(), &mut report)?;
    check_state_dir(&data_dir.state_path(), log.as_ref(), &mut report)?;
    Ok(report)
}

/// The data of a member that does not run.
pub(crate) struct Stopped<T> {
    /// The value that was built from the newest checkpoint; `None` for a new member.
    pub content: Option<T>,
    /// A copy of the log.
    pub log: Log,
    _copy: TempDir,
}

/// Recovers the state of a member that does not run. If a checkpoint is damaged, renames it, as a start of the
/// member does.
///
/// # Errors
///
/// Fails if the directory is in use, damaged or empty.
pub(crate) fn read_stopped<T>(path: &Path, build: impl Fn(Records) -> T) -> Result<Stopped<T>, StorageError> {
    let data_dir = DataDir::open_existing(path)?;
    let cluster_id = data_dir.identity()?.map(|identity| identity.cluster_id);
    let log_path = data_dir.log_path();
    let copy = copy_log(&log_path)?;
    let checkpoints = Checkpoints::read_only(&data_dir.state_path());
    let failed = |error: StorageError| error.with_original_path(copy.path(), &log_path);
    let mut log = UnreadLog::open(copy.path()).map_err(failed)?;
    let recovered = recover(cluster_id, &checkpoints, &mut log, build).map_err(failed)?;
    let log = log.verify().map_err(failed)?;
    Ok(Stopped { content: recovered.map(|found| found.checkpoint.content), log, _copy: copy })
}

/// Verifies the notes and the hints. A damaged note prevents a start. A damaged hint is ignored and
/// rewritten.
fn check_small_files(data_dir: &DataDir, report: &mut CheckReport) -> Result<(), StorageError> {
    for name in data_dir.notes()? {
        report.ok(data_dir.note(&name));
    }
    let synced = data_dir.log_path().join(SyncedBatch::NAME);
    let mut check_hint = |path: &Path, is_intact: fn(&[u8]) -> bool| {
        let bytes = fs::read(path).unwrap_or_default();
        if !bytes.is_empty() && !is_intact(&bytes) {
            report.lines.push(format!(
                "{} is damaged; it is only a hint, and is rewritten when the member starts",
                path.display()
            ));
        }
    };
    check_hint(&data_dir.clock_path(), |bytes| decode_clock(bytes).is_some());
    check_hint(&synced, |bytes| SyncedBatch::decode(bytes).is_some());
    Ok(())
}

fn check_log_dir(dir: &Path, report: &mut CheckReport) -> Result<Option<LogSummary>, StorageError> {
    if !dir.exists() {
        report.lines.push("log: none yet".to_owned());
        return Ok(None);
    }
    let copy = copy_log(dir)?;
    let opened = Log::open(copy.path()).and_then(|log| check_log(&log));
    let found = report.ok(opened.map_err(|e| e.with_original_path(copy.path(), dir)));
    if let Some(found) = &found {
        report.lines.push(format!(
            "log: {} entries after {}, last {}, term {}, commit {}",
            found.last.index - found.base.index,
            found.base,
            found.last,
            found.hard_state.term,
            found.hard_state.commit
        ));
    }
    Ok(found)
}

/// Copies the log, because opening it may change it.
fn copy_log(dir: &Path) -> Result<TempDir, StorageError> {
    let copy = files::temporary_dir(&std::env::temp_dir())?;
    for name in files::names(dir)?.into_iter().filter(|name| name != files::LOST_FOUND) {
        let (from, to) = (dir.join(&name), copy.path().join(&name));
        fs::copy(&from, &to).context("copying", &from)?;
    }
    Ok(copy)
}

fn check_state_dir(
    dir: &Path,
    log: Option<&LogSummary>,
    report: &mut CheckReport,
) -> Result<(), StorageError> {
    let checkpoints = Checkpoints::read_only(dir);
    let paths = if dir.exists() { checkpoints.paths()? } else { Vec::new() };
    let mut newest = None;
    for (index, path) in paths {
        if let Some(loaded) = report.ok(checkpoints.load(&path, index, |records| records.count())) {
            report.lines.push(format!("checkpoint: {}, {} records", loaded.at, loaded.content));
            newest = Some(loaded.at);
        }
    }
    match (newest, log) {
        (None, Some(log)) if *log != LogSummary::default() => {
            report.problems.push(format!("{}: there is a log, but no complete checkpoint", dir.display()));
        }
        (None, _) => report.lines.push("checkpoint: none yet".to_owned()),
        (Some(at), Some(log)) if at.index < log.base.index => {
            report.problems.push(format!(
                "{}: entries between {at} and {} are missing",
                dir.display(),
                log.base
            ));
        }
        (Some(_), _) => {}
    }
    Ok(())
}
