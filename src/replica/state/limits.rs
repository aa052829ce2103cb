//! The limits of tenants: quotas for prefixes, and rates for users. `quotas` enforces the first, and the
//! front end the second.

use crate::proto::command::limit_change::Limit;
use crate::proto::command::{LimitChange, Quota, Rate};
use crate::store::Usage;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::ops::Bound;

/// The command version that limits need. It also brings v3 keys below `/_etcd`, and wall clocks in the log.
pub const LIMITS_VERSION: u32 = 3;

/// Maximum number of quotas, and of rates. All members must use the same value.
pub const LIMITS_MAX: usize = 1_000;

/// All limits.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TenantLimits {
    /// By prefix. A key counts towards each quota whose prefix it has.
    pub quotas: BTreeMap<Bytes, Usage>,
    /// Requests per second, by user.
    pub rates: BTreeMap<String, u32>,
}

impl TenantLimits {
    pub(crate) fn from_records(records: &[LimitChange]) -> Self {
        let mut limits = Self::default();
        for record in records {
            limits.change(record.clone());
        }
        limits
    }

    pub(crate) fn to_records(&self) -> Vec<LimitChange> {
        let quotas = self.quotas.iter().map(|(prefix, Usage { bytes, keys })| {
            Limit::Quota(Quota { prefix: prefix.clone(), bytes: *bytes, keys: *keys })
        });
        let rates =
            self.rates.iter().map(|(user, rate)| Limit::Rate(Rate { user: user.clone(), per_second: *rate }));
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
            Some(Limit::Rate(Rate { user, per_second })) => set(&mut self.rates, user, per_second),
            None => false,
        }
    }

    /// The quotas that cover a key, from the longest prefix to the shortest.
    pub(super) fn quotas_of<'a>(&'a self, key: &[u8]) -> impl Iterator<Item = (&'a Bytes, &'a Usage)> {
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
