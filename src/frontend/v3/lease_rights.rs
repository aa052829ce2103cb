//! Chooses the rights that a write carries into the log.
//!
//! To use a lease, a user must have the right to write all its keys. Other clients can attach keys at
//! any time, so the store checks this with the rights in the entry. An entry carries a short list of
//! rights as it is. With a long list, the member checks the lease after a linearizable read instead.
//! Only a revocation then carries rights, those to the keys that it deletes.

use crate::auth;
use crate::frontend::shared::access::Permit;
use crate::store::Store;
use crate::store::v3::{Command, Error, KeyRange, Op, Txn};
use std::collections::BTreeSet;

/// Maximum size of a short list of rights, in bytes. That is about the rest of a small entry.
const SHORT_BYTES: usize = 512;

/// The size of a right in the log without its keys, in bytes.
const RIGHT_BYTES: usize = 8;

/// A list of more rights counts as long, so that nobody has to sort it.
pub(super) const SHORT_COUNT: usize = SHORT_BYTES / RIGHT_BYTES;

/// The leases that a command may use, in any branch.
pub(super) fn leases(command: &Command) -> BTreeSet<i64> {
    match command {
        Command::Txn(txn) => leases_of_puts(txn),
        Command::Revoke(id) | Command::KeepAlive(id) => BTreeSet::from([*id]),
        Command::Compact(_) | Command::Grant { .. } => BTreeSet::new(),
    }
}

fn leases_of_puts(txn: &Txn) -> BTreeSet<i64> {
    let mut found = BTreeSet::new();
    for op in txn.success.iter().chain(&txn.failure) {
        match op {
            Op::Put(put) if put.lease != 0 => _ = found.insert(put.lease),
            Op::Txn(nested) => found.extend(leases_of_puts(nested)),
            Op::Put(_) | Op::Range(_) | Op::Delete(_) => {}
        }
    }
    found
}

/// Whether a lease belongs to another user. Once it has keys, the rights to these decide instead.
pub(super) fn is_foreign(store: &Store, lease: i64, permit: &Permit) -> bool {
    store.lease_owner(lease).is_some_and(|owner| Some(owner) != permit.user())
        && store.lease_keys(lease).next().is_none()
}

pub(super) fn is_short(rights: &[auth::KeyRange]) -> bool {
    let bytes =
        |keys: &auth::KeyRange| RIGHT_BYTES + keys.start.len() + keys.end.as_ref().map_or(0, Vec::len);
    rights.iter().map(bytes).sum::<usize>() <= SHORT_BYTES
}

/// Returns the rights to write that contain a key of a lease. Fails if a key is in none.
pub(super) fn needed_for(store: &Store, lease: i64, permit: &Permit) -> Result<Vec<auth::KeyRange>, Error> {
    let Some((first, last)) = store.lease_keys(lease).next().zip(store.last_lease_key(lease)) else {
        return Ok(Vec::new());
    };
    let rights = permit.write_ranges_near(&auth::KeyRange::new(first.key(), &[last.key(), b"\0"].concat()));
    let (mut needed, mut unchecked) = (Vec::new(), Some(&[][..]));
    while let Some(node) = unchecked.and_then(|start| store.lease_keys_from(lease, start).next()) {
        let key = node.key();
        let right = rights[..rights.partition_point(|right| *right.start <= *key)].last();
        let right = right.filter(|right| right.contains(key)).ok_or(Error::PermissionDenied)?;
        unchecked = right.end.as_deref();
        needed.push(right.clone());
    }
    Ok(needed)
}

pub(super) fn for_log(rights: Vec<auth::KeyRange>) -> Vec<KeyRange> {
    let convert =
        |keys: auth::KeyRange| KeyRange::new(keys.start.into(), keys.end.unwrap_or_else(|| vec![0]).into());
    rights.into_iter().map(convert).collect()
}
