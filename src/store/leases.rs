//! The leases, by id and by deadline. The keyspace knows their keys.

use super::time::ClusterTime;
use imbl::{OrdMap, OrdSet};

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
}

/// All leases. A clone costs O(1).
#[derive(Clone, Debug, Default)]
pub(super) struct Leases {
    by_id: OrdMap<i64, Lease>,
    by_deadline: OrdSet<(ClusterTime, i64)>,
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
