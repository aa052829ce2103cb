//! The limits of tenants: quotas for prefixes, and leases and rates for users. The front end enforces the
//! rates, and `quotas` the others.

use crate::proto::command::limit_change::Limit;
use crate::proto::command::{LimitChange, Quota, Rate};
use crate::store::Usage;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::ops::Bound;

/// Maximum number of quotas, and of rates. All members must use the same value.
pub const LIMITS_MAX: usize = 1_000;

/// All limits.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TenantLimits {
    /// By prefix. A key counts towards each quota whose prefix it has.
    pub quotas: BTreeMap<Bytes, Usage>,
    /// By user.
    pub users: BTreeMap<String, UserLimit>,
}

/// The limits of one user. 0 means none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UserLimit {
    /// Requests per second, on each member.
    pub per_second: u32,
    /// Bytes of writes per second, on each member.
    pub bytes_per_second: u64,
    /// Leases at a time.
    pub leases: u64,
}

impl UserLimit {
    /// The change that gives this limit to a user.
    pub fn for_user(self, user: String) -> Limit {
        let Self { per_second, bytes_per_second, leases } = self;
        Limit::Rate(Rate { user, per_second, bytes_per_second, leases })
    }
}

impl TenantLimits {
    pub(crate) fn from_records(records: &[LimitChange]) -> Self {
        let mut limits = Self::default();
        for record in records {
            limits.change(record.clone());
        }
        limits
    }

    /// The changes that lead to these limits.
    pub fn to_records(&self) -> Vec<LimitChange> {
        let quotas = self.quotas.iter().map(|(prefix, Usage { bytes, keys })| {
            Limit::Quota(Quota { prefix: prefix.clone(), bytes: *bytes, keys: *keys })
        });
        let rates = self.users.iter().map(|(user, limit)| limit.for_user(user.clone()));
        quotas.chain(rates).map(|limit| LimitChange { limit: Some(limit) }).collect()
    }

    /// Returns `false` if there would be too many limits.
    pub(super) fn change(&mut self, change: LimitChange) -> bool {
        fn set<K: Ord, V: Default + PartialEq>(limits: &mut BTreeMap<K, V>, name: K, limit: V) -> bool {
            if limit == V::default() {
                limits.remove(&name);
            } else if limits.len() < LIMITS_MAX || limits.contains_key(&name) {
                limits.insert(name, limit);
            } else {
                return false;
            }
            true
        }
        match change.limit {
            // The copy does not keep the log entry in memory.
            Some(Limit::Quota(Quota { prefix, bytes, keys })) => {
                set(&mut self.quotas, Bytes::copy_from_slice(&prefix), Usage { bytes, keys })
            }
            Some(Limit::Rate(Rate { user, per_second, bytes_per_second, leases })) => {
                set(&mut self.users, user, UserLimit { per_second, bytes_per_second, leases })
            }
            None => false,
        }
    }

    /// The quotas that cover a key, from the longest prefix to the shortest.
    pub fn quotas_of<'a>(&'a self, key: &[u8]) -> impl Iterator<Item = (&'a Bytes, &'a Usage)> {
        let mut rest = Some(key);
        std::iter::from_fn(move || {
            loop {
                let upto = (Bound::Unbounded, Bound::Included(rest?));
                let (prefix, limit) = self.quotas.range::<[u8], _>(upto).next_back()?;
                let common = prefix.iter().zip(key).take_while(|(left, right)| left == right).count();
                if common == prefix.len() {
                    rest = common.checked_sub(1).map(|shorter| &key[..shorter]);
                    return Some((prefix, limit));
                }
                rest = Some(&key[..common]);
            }
        })
    }
}
