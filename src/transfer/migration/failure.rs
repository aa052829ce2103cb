//! Decides how a copier reports a failure, so that no report ends a forced cut-over by accident.
//!
//! The step `Fail` stores a reason, and ends any cut-over, also one that was committed a moment before it:
//!
//! ```text
//! copier     sees no cut-over, and decides to report     ...     Fail     ...     CutOver, forced
//! operator                                          CutOver, forced
//! ```
//!
//! So a reason begins with [`INTERRUPTED`] unless a forced cut-over itself has failed. A copier that sees the flag
//! `force` writes no such reason. If the state has both, the report has overtaken a forced cut-over. That one
//! still counts, and the leader requests it again.

use crate::replica::{Migration, MigrationPhase};

const INTERRUPTED: &str = "the copy was interrupted: ";

/// Whether a forced cut-over was requested, and has neither finished nor failed.
pub(crate) fn is_forced(migration: &Migration) -> bool {
    migration.force
        && match migration.phase() {
            MigrationPhase::CuttingOver => true,
            MigrationPhase::Copying => migration.report.starts_with(INTERRUPTED),
            MigrationPhase::Finished => false,
        }
}

/// The reason with which a copier reports an error, if it should. `ends_forced` says that a forced cut-over has had
/// its chance. Otherwise, the next copier tries it.
pub(super) fn reason(migration: &Migration, error: &str, ends_forced: bool) -> Option<String> {
    if migration.force {
        return (ends_forced && is_forced(migration)).then(|| error.to_owned());
    }
    // A request for the cut-over clears the report.
    Some(format!("{INTERRUPTED}{error}")).filter(|reason| *reason != migration.report)
}
