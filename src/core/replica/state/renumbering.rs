//! Chooses the index and the revision with which a recovered cluster continues.
//!
//! Clients may have seen higher numbers than the recovered state has: at the lost cluster, or at one that
//! an earlier attempt has restored. No data knows about those. So the numbers come from the wall clock, at
//! a rate that no cluster sustains. Watchers get an error instead of a gap, and read their keys again.
//!
//! All members need the same numbers. So restored members only note a [`Renumbering`], and take the clock
//! from their first entry. They serve no client before that entry.
//!
//! The clock gives numbers of 13 digits, which break clients that keep them in 32 bits. For these clients
//! there is a small step, which needs no clock but cannot rule out that numbers repeat, and a way to lower
//! numbers that have jumped.

use super::State;
use super::version::ORIGINS_VERSION;
use crate::proto::state::record::Body;
use crate::proto::state::{Record, Renumbering, V3};
use crate::store::{HistoryLimits, Key};

/// 2026-01-01, in milliseconds since 1970. All members must use the same values for these constants.
const EPOCH_MS: u64 = 1_767_225_600_000;

/// With this rate, the numbers have at most 14 digits until 2038. Lua prints no more.
const NUMBERS_PER_MS: u64 = 250;

/// Half of what JavaScript counts exactly. A clock that leads beyond it is wrong.
const BY_CLOCK_MAX: u64 = 1 << 52;

/// The step if the clock gives no higher number. It exceeds any realistic number of lost writes.
const MARGIN: u64 = 1_000_000_000;

/// The highest number that a signed integer of 32 bits can hold.
const SMALL_MAX: u64 = i32::MAX as u64;

/// The small step: a day of 100 writes per second. About 200 such steps fit below [`SMALL_MAX`].
const SMALL_STEP: u64 = 10_000_000;

/// Numbers up to this one are never lowered. It leaves half of the small numbers for later writes.
const KEPT_MAX: u64 = SMALL_MAX / 2;

/// Takes at most half of the room below [`SMALL_MAX`], so that the recovery itself does not cross it.
fn small_step(number: u64) -> u64 {
    SMALL_MAX.checked_sub(number).map_or(SMALL_STEP, |room| (room / 2).clamp(1, SMALL_STEP))
}

/// The margin must not be a minimum: the result could be ahead of the clock of the next recovery.
fn step(number: u64, wall_ms: u64) -> u64 {
    let by_clock = wall_ms.saturating_sub(EPOCH_MS).saturating_mul(NUMBERS_PER_MS);
    if number < by_clock && by_clock <= BY_CLOCK_MAX { by_clock - number } else { MARGIN }
}

impl State {
    /// Raises the numbers. `wall_ms` is the time since 1970.
    pub fn renumber(&mut self, which: Renumbering, wall_ms: u64) {
        self.raise_numbers(which, |number| step(number, wall_ms));
    }

    /// Raises the numbers so little that they still fit in 31 bits, if they did before.
    pub fn renumber_by_small_step(&mut self, which: Renumbering) {
        self.raise_numbers(which, small_step);
    }

    fn raise_numbers(&mut self, which: Renumbering, step: impl Fn(u64) -> u64) {
        self.renumbering = Renumbering::Nothing;
        // During a migration, the etcd assigns the indexes, and still has all writes.
        if which == Renumbering::Nothing || self.is_migrating() {
            return;
        }
        let index = self.store.index();
        self.store.restart_history(index.saturating_add(step(index) + 1));
        if which == Renumbering::IndexAndRevision {
            let revision = self.store.revision();
            self.store.skip_revisions(step(revision.unsigned_abs()));
            if self.enabled_version >= ORIGINS_VERSION {
                self.skipped = (revision, self.store.revision());
            }
        }
    }

    /// Replaces all large indexes and revisions by small ones in the same order, and drops the histories.
    ///
    /// # Errors
    /// The result is not a valid state.
    pub fn with_lowered_numbers(self, limits: HistoryLimits) -> Result<Self, String> {
        let (store, root) = (&self.store, Key::root());
        let of_keys = store.nodes_after(&root).chain(store.flat_after(b"")).flat_map(|node| {
            let [created, modified] = [node.create_revision(), node.mod_revision()].map(i64::unsigned_abs);
            [node.created(), node.modified(), created, modified]
        });
        let lowering = Lowering::of(of_keys.chain([store.index(), store.revision().unsigned_abs()]));
        let records = self.into_records().filter_map(|record| lowering.record(record));
        Self::from_stream(records.map(Ok), limits, None)
    }
}

/// Gives the large numbers of a state the values that follow its highest small number.
///
/// Indexes and revisions share one mapping, because a key from before v3 was on has no revisions of its own:
/// they are its indexes plus one.
struct Lowering {
    highest_kept: u64,
    /// Sorted, without duplicates.
    large: Vec<u64>,
}

impl Lowering {
    fn of(numbers: impl Iterator<Item = u64>) -> Self {
        let (mut highest_kept, mut large) = (0, Vec::new());
        for number in numbers {
            if number > KEPT_MAX {
                large.push(number);
            } else {
                highest_kept = highest_kept.max(number);
            }
        }
        large.sort_unstable();
        large.dedup();
        Self { highest_kept, large }
    }

    fn index(&self, number: u64) -> u64 {
        self.large.binary_search(&number).map_or(number, |rank| self.highest_kept + 1 + rank as u64)
    }

    fn revision(&self, number: i64) -> i64 {
        self.index(number.unsigned_abs()).cast_signed()
    }

    /// `None` for a record of the histories.
    fn record(&self, mut record: Record) -> Option<Record> {
        match record.body.as_mut()? {
            Body::Head(head) => {
                head.store_index = self.index(head.store_index);
                (head.first_event, head.skipped_after, head.skipped_until) = (0, 0, 0);
                if let Some(v3) = &mut head.v3 {
                    let revision = self.revision(v3.revision);
                    *v3 = V3 { revision, compacted: revision, oldest: revision, ..*v3 };
                }
            }
            Body::Page(page) | Body::Flat(page) => {
                for node in &mut page.nodes {
                    node.created_index = self.index(node.created_index);
                    node.modified_index = self.index(node.modified_index);
                    node.create_revision = self.revision(node.create_revision);
                    node.mod_revision = self.revision(node.mod_revision);
                }
            }
            Body::Leases(_) | Body::Tail(_) => {}
            Body::History(_) | Body::Changes(_) => return None,
        }
        Some(record)
    }
}

#[cfg(test)]
#[test]
fn a_small_step_rises_but_does_not_cross_31_bits() {
    for number in [0, 700, SMALL_MAX - SMALL_STEP, SMALL_MAX - 2, SMALL_MAX - 1] {
        assert!((number + 1..=SMALL_MAX).contains(&(number + small_step(number))), "{number}");
    }
    assert_eq!([700, 1 << 43].map(small_step), [SMALL_STEP; 2]);
}

#[cfg(test)]
#[test]
fn keys_from_before_v3_keep_the_order_of_their_revisions_when_lowered() {
    use crate::store::{ClusterTime, Command};
    let limits = HistoryLimits { events: 50, bytes: 1 << 20, v3_bytes: 1 << 20 };
    let mut state = State::founding(7, [(1, crate::replica::MemberInfo::default())].into(), limits);
    let keys = ["/small", "/edge", "/large", "/v3"].map(|name| Key::parse(name.as_bytes()));
    for (key, index) in keys.iter().zip([5, KEPT_MAX, 1 << 43, 1 << 44]) {
        if index == 1 << 44 {
            state.store.start_v3();
        }
        state.store.advance_to(index - 1);
        let set = Command::Set { key: key.clone(), value: "v".into(), dir: false, ttl: None, refresh: false };
        state.store.apply(ClusterTime(5), &set).unwrap();
    }
    let store = state.with_lowered_numbers(limits).unwrap().store;
    let nodes = keys.map(|key| store.node(&key).unwrap());
    assert_eq!((nodes[0].modified(), nodes[1].modified()), (5, KEPT_MAX));
    assert!(nodes.is_sorted_by(|a, b| a.modified() < b.modified() && a.mod_revision() < b.mod_revision()));
    assert!(store.index().max(store.revision().unsigned_abs()) < KEPT_MAX + 10);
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
