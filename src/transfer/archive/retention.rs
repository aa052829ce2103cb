//! How long an archive keeps its points.
//!
//! The archive remembers the last retention that was given, so that a start without one deletes nothing early.
//!
//! A wall clock that is wrong for a moment would delete points for good. So a point must also be old by cluster
//! time, which never runs faster than real time, and continues across restarts of all machines. The time without a
//! leader therefore does not count.

use super::lineage::last_break;
use super::run::Run;
use crate::proto::archive::{Base, Confirmation};
use crate::proto::state::Head;
use crate::storage::{read_verified, write_atomically};
use crate::transfer::backup::BackupError;
use crate::transfer::moment::Reading;
use crate::transfer::report::warn;
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

/// Has the retention in milliseconds, as a decimal number.
const FILE: &str = "keep";

const DAY_MS: u64 = 24 * 3_600_000;
const DEFAULT_MS: u64 = 7 * DAY_MS;

impl Reading {
    pub(super) fn of(confirmation: &Confirmation) -> Self {
        Self { wall_ms: confirmation.wall_ms, cluster_ms: confirmation.cluster_ms }
    }
}

/// How long before the newest point each base was saved.
#[derive(Debug, Default)]
pub(super) struct Ages {
    pub(super) newest: Reading,
    /// The cluster time of each base that can be read, by the time in its name.
    cluster_ms: BTreeMap<u64, u64>,
}

impl Ages {
    /// Notes a base of an earlier writer. Call this in the order of the archive.
    pub(super) fn load_base(&mut self, base: &Base, head: Option<&Head>) {
        self.newest.wall_ms = base.wall_ms;
        if let Some(head) = head {
            self.newest.cluster_ms = head.time_ms;
            self.add_base(head);
        }
    }

    /// A head has the time of the last entry, which is long ago in an idle cluster.
    pub(super) fn add_base(&mut self, head: &Head) {
        self.cluster_ms.insert(head.wall_ms, head.time_ms.max(self.newest.cluster_ms));
    }

    pub(super) fn forget<'a>(&mut self, bases: impl Iterator<Item = &'a Base>) {
        for base in bases {
            self.cluster_ms.remove(&base.wall_ms);
        }
    }

    /// Whether both clocks show that a base has at least this age.
    pub(super) fn is_older(&self, base: &Base, age_ms: u64) -> bool {
        base.wall_ms <= self.newest.wall_ms && self.is_outdated(base, age_ms)
    }

    /// Like [`Self::is_older`], but a base from the future counts too, because it would never get a successor.
    pub(super) fn is_outdated(&self, base: &Base, age_ms: u64) -> bool {
        let by_cluster =
            self.cluster_ms.get(&base.wall_ms).map(|ms| self.newest.cluster_ms.saturating_sub(*ms));
        by_cluster.is_some_and(|ms| ms >= age_ms) && self.newest.wall_ms.abs_diff(base.wall_ms) >= age_ms
    }
}

/// Returns the retention in milliseconds, and whether the archive remembers it already. `newest_ms` is the time of
/// the newest point.
pub(super) fn choose(
    archive: &Path,
    runs: &[Run],
    given_ms: Option<u64>,
    newest_ms: u64,
) -> Result<(u64, bool), BackupError> {
    // A given retention also repairs a damaged file.
    let remembered = if given_ms.is_some() { load(archive).unwrap_or(None) } else { load(archive)? };
    let keep_ms = given_ms.or(remembered).unwrap_or_else(|| infer(runs, newest_ms));
    Ok((keep_ms, remembered == Some(keep_ms)))
}

pub(super) fn save(archive: &Path, keep_ms: u64) -> Result<(), BackupError> {
    Ok(write_atomically(&archive.join(FILE), keep_ms.to_string().as_bytes())?)
}

fn load(archive: &Path) -> Result<Option<u64>, BackupError> {
    const ADVICE: &str = "give the retention with --keep";
    let path = archive.join(FILE);
    let parse = |bytes: Vec<u8>| {
        let keep_ms = String::from_utf8(bytes).ok().and_then(|text| text.parse().ok());
        keep_ms.ok_or_else(|| BackupError::State {
            path: path.clone(),
            reason: format!("it is invalid; {ADVICE}"),
        })
    };
    read_verified(&path, ADVICE)?.map(parse).transpose()
}

/// Releases up to 0.8.0 have not noted the retention. It was longer than the default if the default would have
/// deleted the oldest base. Then it was at most the age of that base.
fn infer(runs: &[Run], newest_ms: u64) -> u64 {
    /// A writer stops before it has deleted what its last chunk has made too old.
    const MARGIN_MS: u64 = 3_600_000;
    let runs = &runs[last_break(runs).map_or(0, |(first, _)| first)..];
    let mut ages =
        runs.iter().flat_map(|run| &run.end.bases).map(|base| newest_ms.saturating_sub(base.wall_ms));
    match (ages.next(), ages.next()) {
        (Some(oldest), Some(second)) if second > DEFAULT_MS + MARGIN_MS => {
            let keep_ms = oldest.max(second).div_ceil(DAY_MS).saturating_mul(DAY_MS);
            warn(&format!(
                "the archive does not note its retention. It keeps {}, which it covers now; --keep changes that",
                show(keep_ms)
            ));
            keep_ms
        }
        _ => DEFAULT_MS,
    }
}

/// In the units of `--keep`.
pub(super) fn show(keep_ms: u64) -> String {
    if keep_ms.is_multiple_of(DAY_MS) {
        return format!("{}d", keep_ms / DAY_MS);
    }
    humantime::format_duration(Duration::from_millis(keep_ms)).to_string()
}
