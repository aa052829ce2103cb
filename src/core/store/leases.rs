//! The leases, by id and by deadline. The keyspace knows their keys.

use super::time::ClusterTime;
use imbl::{OrdMap, OrdSet};
use std::sync::Arc;

/// Estimated memory of a lease, in bytes.
const LEASE_BYTES: u64 = 100;

/// A time to live that several keys can share.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lease {
    /// Never 0.
    pub id: i64,
    /// The granted time to live, in seconds.
    pub ttl: i64,
    /// When the lease expires unless it is renewed.
    pub deadline: ClusterTime,
    /// How often the TTL has begun again after an outage, since the last renewal.
    pub restarts: u8,
}

/// All leases. A clone costs O(1).
#[derive(Clone, Debug, Default)]
pub(super) struct Leases {
    by_id: OrdMap<i64, Lease>,
    by_deadline: OrdSet<(ClusterTime, i64)>,
    /// The user of each lease that has one, and the number of leases of each such user.
    owners: OrdMap<i64, Arc<str>>,
    counts: OrdMap<Arc<str>, u64>,
}

impl Leases {
    pub(super) fn len(&self) -> usize {
        self.by_id.len()
    }

    pub(super) fn memory_bytes(&self) -> u64 {
        self.len() as u64 * LEASE_BYTES
    }

    pub(super) fn get(&self, id: i64) -> Option<Lease> {
        self.by_id.get(&id).copied()
    }

    /// Adds a lease, or replaces the one with its id.
    pub(super) fn insert(&mut self, lease: Lease) {
        if let Some(old) = self.by_id.insert(lease.id, lease) {
            self.by_deadline.remove(&(old.deadline, old.id));
        }
        self.by_deadline.insert((lease.deadline, lease.id));
    }

    pub(super) fn remove(&mut self, id: i64) {
        if let Some(old) = self.by_id.remove(&id) {
            self.by_deadline.remove(&(old.deadline, id));
        }
        if let Some(user) = self.owners.remove(&id)
            && let Some(count @ 2..) = self.counts.remove(&user)
        {
            self.counts.insert(user, count - 1);
        }
    }

    /// Gives a new lease to a user.
    pub(super) fn set_owner(&mut self, id: i64, user: &str) {
        let known = self.counts.get_key_value(user);
        let (user, count) =
            known.map_or_else(|| (user.into(), 0), |(user, count)| (Arc::clone(user), *count));
        self.owners.insert(id, Arc::clone(&user));
        self.counts.insert(user, count + 1);
    }

    pub(super) fn owner(&self, id: i64) -> Option<&str> {
        self.owners.get(&id).map(|user| &**user)
    }

    pub(super) fn count_of(&self, user: &str) -> u64 {
        self.counts.get(user).copied().unwrap_or(0)
    }

    /// The deadline and the id of the lease that expires next.
    pub(super) fn next_to_expire(&self) -> Option<(ClusterTime, i64)> {
        self.by_deadline.get_min().copied()
    }

    /// The leases from this id on, in the order of their ids.
    pub(super) fn starting_at(&self, id: i64) -> impl Iterator<Item = Lease> {
        self.by_id.range(id..).map(|(_, lease)| *lease)
    }

    /// All leases, in the order of expiry.
    pub(super) fn iter(&self) -> impl Iterator<Item = Lease> {
        self.by_deadline.iter().filter_map(|(_, id)| self.get(*id))
    }
}
