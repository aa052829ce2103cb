//! Tells whether a cluster continues the history of an archive.
//!
//! The ID of a cluster follows from its flags, so it survives a wipe, or a second restore of one backup.
//! But each member then has a new data directory, which never happens within one history, and the
//! bootstrap has a new random value. Members that
//! were started from old copies keep their directories, but their revision falls or skips that of the archive,
//! or their log has another entry at its position.
//!
//! If a cluster loses writes during a gap of the archive, this may go unnoticed.

use super::run::{Run, base_path, read_head};
use crate::history::{HistoryId, Relation};
use crate::member::bootstrap_of;
use crate::proto::archive::{Base, Lineage};
use crate::proto::state::Membership;

impl Lineage {
    /// Without the members if the base is damaged.
    pub(super) fn of_base(run: &Run, base: &Base) -> Self {
        let membership = read_head(&base_path(&run.dir, base.wall_ms)).and_then(|head| head.membership);
        let Membership { members, foundings, .. } = membership.unwrap_or_default();
        let incarnations = members.iter().map(|member| (member.id, member.incarnation)).collect();
        Self { incarnations, revision: base.revision, bootstrap: bootstrap_of(&foundings), ..Self::default() }
    }

    pub(super) fn has_other_bootstrap(&self, later: &Self) -> bool {
        let [own, later] = [self.bootstrap, later.bootstrap].map(HistoryId::at_bootstrap);
        Relation::between(own, later) == Relation::Other
    }

    /// Says why `later` belongs to another history.
    pub(super) fn break_before(&self, later: &Self) -> Option<String> {
        let is_new = |(id, old): (&u64, &u64)| {
            later.incarnations.get(id).is_some_and(|new| *old != 0 && *new != 0 && new != old)
        };
        if self.incarnations.iter().any(is_new) {
            return Some("its members were wiped or restored".to_owned());
        }
        // All members may have been replaced before the wipe.
        if self.has_other_bootstrap(later) {
            return Some("it was bootstrapped again".to_owned());
        }
        if later.skipped_after < self.revision && self.revision < later.skipped_until {
            return Some(format!(
                "it has lost the revisions {} to {}",
                later.skipped_after + 1,
                self.revision
            ));
        }
        (later.revision < self.revision)
            .then(|| format!("its revision has fallen from {} to {}", self.revision, later.revision))
    }
}

/// Finds the last run that begins another history, as release 0.2.0 could write it. Returns its position
/// in `runs`, and the problem.
pub(super) fn last_break(runs: &[Run]) -> Option<(usize, String)> {
    runs.iter().enumerate().rev().find_map(|(at, run)| {
        let earlier = runs[..at].iter().rev().find_map(|run| Some(Lineage::of_base(run, run.end.bases.last()?)))?;
        let why = earlier.break_before(&Lineage::of_base(run, run.end.bases.first()?))?;
        let dir = run.dir.display();
        Some((at, format!("{dir} is of another cluster with the same ID: {why}. Move it and later runs to another directory")))
    })
}
