//! After each acknowledged grant or keep-alive, a lease lives for its whole TTL, as `ttl` defines it.
//! No key outlives its lease. In the last phase of a run, all leases must expire.

use super::ttl::{Moment, TimesToLive};
use quorate_core::replica::State;
use std::collections::BTreeMap;

#[derive(Default)]
pub struct Leases {
    /// When the last acknowledged renewal of each lease was requested, and its TTL in milliseconds.
    promised: BTreeMap<i64, (Moment, u64)>,
    /// The highest log index that any member has applied.
    applied: u64,
}

impl Leases {
    pub fn renewed(&mut self, id: i64, requested: Moment, ttl: i64) {
        self.promised.insert(id, (requested, ttl.unsigned_abs() * 1000));
    }

    /// Call when a client asks to revoke a lease.
    pub fn given_up(&mut self, id: i64) {
        self.promised.remove(&id);
    }

    /// Call after each step of a member. Returns the number of leases that have expired.
    pub fn check(&mut self, state: &State, times: &TimesToLive) -> u64 {
        if state.applied.index <= self.applied {
            return 0;
        }
        self.applied = state.applied.index;
        let before = self.promised.len();
        self.promised.retain(|id, (requested, ttl)| {
            let exists = state.store.lease(*id).is_some();
            let elapsed = times.elapsed_max(*requested);
            assert!(exists || elapsed >= *ttl, "lease {id} expired after {elapsed} of its {ttl} ms");
            assert!(exists || state.store.lease_keys(*id).next().is_none(), "lease {id} has left keys");
            exists
        });
        (before - self.promised.len()) as u64
    }
}
