//! Chooses the index and the revision with which a recovered cluster continues.
//!
//! Clients may have seen higher numbers than the recovered state has: at the lost cluster, or at one that
//! an earlier attempt has restored. No data knows about those. So the numbers come from the wall clock, at
//! a rate that no cluster sustains. Watchers get an error instead of a gap, and read their keys again.
//!
//! All members need the same numbers. So restored members only note a [`Renumbering`], and take the clock
//! from their first entry. They serve no client before that entry.

use super::State;
use super::version::ORIGINS_VERSION;
use crate::proto::state::Renumbering;

/// 2026-01-01, in milliseconds since 1970. All members must use the same values for these constants.
const EPOCH_MS: u64 = 1_767_225_600_000;

/// With this rate, the numbers have at most 14 digits until 2038. Lua prints no more.
const NUMBERS_PER_MS: u64 = 250;

/// Half of what JavaScript counts exactly. A clock that leads beyond it is wrong.
const BY_CLOCK_MAX: u64 = 1 << 52;

/// The step if the clock gives no higher number. It exceeds any realistic number of lost writes.
const MARGIN: u64 = 1_000_000_000;

/// The margin must not be a minimum: the result could be ahead of the clock of the next recovery.
fn step(number: u64, wall_ms: u64) -> u64 {
    let by_clock = wall_ms.saturating_sub(EPOCH_MS).saturating_mul(NUMBERS_PER_MS);
    if number < by_clock && by_clock <= BY_CLOCK_MAX { by_clock - number } else { MARGIN }
}

impl State {
    /// Raises the numbers. `wall_ms` is the time since 1970, or 0 for a step that needs no clock.
    pub(crate) fn renumber(&mut self, which: Renumbering, wall_ms: u64) {
        self.renumbering = Renumbering::Nothing;
        // During a migration, the etcd assigns the indexes, and still has all writes.
        if which == Renumbering::Nothing || self.is_migrating() {
            return;
        }
        let index = self.store.index();
        self.store.restart_history(index.saturating_add(step(index, wall_ms) + 1));
        if which == Renumbering::IndexAndRevision {
            let revision = self.store.revision();
            self.store.skip_revisions(step(revision.unsigned_abs(), wall_ms));
            if self.enabled_version >= ORIGINS_VERSION {
                self.skipped = (revision, self.store.revision());
            }
        }
    }
}

#[cfg(test)]
#[test]
fn a_later_recovery_gets_higher_numbers_whatever_it_recovers() {
    let next = |number, ms| number + step(number, ms);
    let now = EPOCH_MS + 400 * 86_400_000;
    let first = next(700, now);
    let of_newer_backup = next(first + 10_000, now + 1_000);
    assert!(of_newer_backup > first + 200_000);
    assert!(next(200, now + 2_000) > of_newer_backup + 200_000);
    for wrong_clock in [0, EPOCH_MS, now - 1, u64::MAX] {
        assert_eq!(next(first, wrong_clock), first + MARGIN);
    }
}
