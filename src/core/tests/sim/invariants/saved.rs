//! A state that is saved and loaded again equals the original.
//!
//! The comparison reads the two states themselves. Their records would hide a field that the codec omits.

use crate::coverage::Coverage;
use quorate_core::replica::State;
use quorate_core::store::v3::{Counters, Revision};
use quorate_core::store::{Node, Store};
use std::fmt::Debug;

pub fn check(saved: &State, loaded: &State) {
    // `Debug` shows all other fields, also private and future ones. It omits only the passwords.
    let without_store = |state: &State| {
        let mut state = state.clone();
        state.store = Store::new(saved.store.history().limits());
        format!("{state:?}")
    };
    assert_eq!(without_store(saved), without_store(loaded), "the loaded state differs");
    assert!(saved.auth == loaded.auth, "the loaded passwords differ");
    check_keys(&saved.store, &loaded.store);
    check_revisions(&saved.store, &loaded.store);
}

/// Counts the parts of a saved state that are not empty. An empty part would survive any codec.
pub fn count_parts(state: &State, coverage: &mut Coverage) {
    let (auth, store) = (&state.auth, &state.store);
    let is_restarted = |node: &Node| node.parts().ttl.restarts() > 0;
    for (name, is_present) in [
        ("saved: users, authentication off", !auth.enabled && !auth.users.is_empty()),
        ("saved: users, authentication on", auth.enabled),
        ("saved: roles with ranges", auth.roles.iter().any(|(_, role)| !role.ranges.is_empty())),
        ("saved: tokens", state.tokens.by_user().next().is_some()),
        ("saved: quotas", !state.limits.quotas.is_empty()),
        ("saved: rate limits", !state.limits.users.is_empty()),
        ("saved: removed members", !state.removed.is_empty()),
        ("saved: standbys", state.members.values().any(|info| info.standby)),
        ("saved: self-healing", state.healing.is_some()),
        ("saved: recoveries", state.foundings.iter().any(|founding| founding.is_recovery)),
        ("saved: flat keys", store.flat_count() > 0),
        ("saved: leases with an owner", store.leases().any(|lease| store.lease_owner(lease.id).is_some())),
        ("saved: restarted leases", store.leases().any(|lease| lease.restarts > 0)),
        ("saved: restarted TTLs", store.expiring().any(is_restarted)),
    ] {
        coverage.note_if(is_present, name);
    }
}

fn check_keys(saved: &Store, loaded: &Store) {
    let figures = |store: &Store| {
        let history = (store.history().first_index(), store.history().last_index());
        (store.index(), store.digest(), store.memory_bytes(), store.pair_count(), history)
    };
    assert_eq!(figures(saved), figures(loaded), "the loaded store differs");
    assert_same("nodes", saved.nodes(), loaded.nodes());
    assert_same("flat keys", saved.flat_after(b""), loaded.flat_after(b""));
    assert_same("deadlines", saved.expiring(), loaded.expiring());
    assert_same("events", saved.history().iter_from(0), loaded.history().iter_from(0));
    assert_same("leases", saved.leases(), loaded.leases());
    for id in saved.leases().map(|lease| lease.id) {
        assert_eq!(saved.lease_owner(id), loaded.lease_owner(id), "the loaded owner of a lease differs");
        assert_same("keys of a lease", saved.lease_keys(id), loaded.lease_keys(id));
    }
}

/// The member that loads a state may keep fewer revisions.
fn check_revisions(saved: &Store, loaded: &Store) {
    let (before, after) = (saved.revisions(), loaded.revisions());
    let oldest = after.counters().oldest;
    assert_eq!(Counters { oldest, ..before.counters() }, after.counters(), "the loaded counters differ");

    // A loaded removal of many keys needs more memory than the original one, but less than twice as much.
    let limits = loaded.history().limits();
    let room = if after.counters().used { limits.v3_bytes } else { limits.v3_bytes.min(limits.bytes) };
    let must_fit = 2 * before.memory_bytes() < room as u64;
    assert!(oldest == saved.oldest_revision() || (oldest > saved.oldest_revision() && !must_fit));

    let numbers = |revision: &Revision| (revision.number, revision.time, revision.origin.clone());
    let count = |store: &Store| store.revisions().iter_from(oldest).count();
    assert_eq!(count(saved), count(loaded), "the number of loaded revisions differs");
    for (one, other) in before.iter_from(oldest).zip(after.iter_from(oldest)) {
        assert_eq!(numbers(one), numbers(other), "a loaded revision differs");
        assert_same("changes", changes_of(one), changes_of(other));
    }
}

/// The node after a change is not stored, because it is the next version of its key. A v2 refresh makes no
/// revision, so that version may have a later deadline and index. v3 clients see neither.
fn changes_of(revision: &Revision) -> impl Iterator<Item = impl PartialEq + Debug> {
    let events = revision.all_events();
    events.map(|event| (event.before, event.after.map(|node| (node.key(), node.value(), node.fields()))))
}

fn assert_same<T: PartialEq + Debug>(
    what: &str,
    saved: impl Iterator<Item = T>,
    mut loaded: impl Iterator<Item = T>,
) {
    for item in saved.map(Some).chain([None]) {
        assert_eq!(item, loaded.next(), "the loaded {what} differ");
    }
}
