//! The shortest TTLs in use. They decide how much of a slow commit counts as cluster time.
//!
//! The store knows deadlines, but not the TTLs of keys. So the leader notes those that it proposes.

use crate::proto::command::request::Body;
use crate::proto::command::{Entry, WriteV3, write_v3};
use crate::replica::state::State;
use crate::replica::ttl::leader_clock::AwaitedTtls;
use crate::store::{ClusterTime, Store};
use std::collections::BTreeMap;
use std::time::Duration;

/// The TTLs that a leader has seen in its term.
#[derive(Debug, Default)]
pub(crate) struct ShortestTtl {
    /// When the term began, if anything had a deadline then.
    inherited_at: Option<ClusterTime>,
    /// Of the writes that must be committed again and again.
    renewals: Classes,
    /// Of new leases. Their keep-alives need no commit.
    grants: Classes,
}

/// One class for each power of two of the TTL.
#[derive(Debug, Default)]
struct Classes(BTreeMap<u32, Class>);

#[derive(Debug)]
struct Class {
    shortest_ms: u64,
    last_deadline: ClusterTime,
    last_index: u64,
}

impl Classes {
    fn note(&mut self, index: u64, now: ClusterTime, ttl: u64) {
        let new = Class { shortest_ms: ttl, last_deadline: now, last_index: index };
        let class = self.0.entry(ttl.max(1).ilog2()).or_insert(new);
        class.shortest_ms = ttl.min(class.shortest_ms);
        class.last_deadline = now.plus(ttl).max(class.last_deadline);
        class.last_index = index;
    }

    /// A lower bound of the TTLs in the entries after this index, in milliseconds.
    fn shortest_after(&self, index: u64) -> Option<u64> {
        self.0.values().find(|class| class.last_index > index).map(|class| class.shortest_ms)
    }
}

impl ShortestTtl {
    pub(crate) fn new(store: &Store, now: ClusterTime) -> Self {
        Self { inherited_at: store.next_deadline().map(|_| now), ..Self::default() }
    }

    pub(crate) fn on_proposed(&mut self, index: u64, entry: &Entry) {
        let time = ClusterTime(entry.time_ms);
        for request in entry.batches.iter().flat_map(|batch| &batch.requests) {
            match &request.body {
                Some(Body::Write(write)) if write.ttl_plus_one > 0 => {
                    self.renewals.note(index, time, write.ttl_plus_one - 1);
                }
                Some(Body::WriteV3(WriteV3 { command: Some(write_v3::Command::Grant(grant)), .. })) => {
                    self.grants.note(index, time, grant.ttl.unsigned_abs().saturating_mul(1_000));
                }
                _ => {}
            }
        }
    }

    /// Forgets the TTLs of everything with a deadline before this time.
    pub(crate) fn forget_before(&mut self, time: ClusterTime) {
        for classes in [&mut self.renewals, &mut self.grants] {
            classes.0.retain(|_, class| class.last_deadline >= time);
        }
    }

    /// Lower bounds of the TTLs that have not run out in this state.
    pub(crate) fn awaited(&self, state: &State) -> AwaitedTtls {
        self.awaited_at(state.applied.index, state.time, state.store.ttl_count() > 0)
    }

    /// `needs_commits` says whether the renewal of anything inherited may need a commit.
    fn awaited_at(&self, applied: u64, time: ClusterTime, needs_commits: bool) -> AwaitedTtls {
        // An inherited key that lives without a renewal has a TTL of at least the age of this term.
        let inherited = self.inherited_at.map(|since| time.0.saturating_sub(since.0));
        let renewed = self.renewals.shortest_after(0);
        let shortest = |ttls: [Option<u64>; 3]| ttls.into_iter().flatten().min().map(Duration::from_millis);
        AwaitedTtls {
            with_commits: shortest([
                inherited.filter(|_| needs_commits),
                renewed,
                self.grants.shortest_after(applied),
            ]),
            with_stalls: shortest([inherited, renewed, self.grants.shortest_after(0)])
                .unwrap_or(Duration::MAX),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ttl_counts_until_its_last_deadline() {
        let mut ttls = ShortestTtl { inherited_at: Some(ClusterTime(0)), ..ShortestTtl::default() };
        ttls.renewals.note(1, ClusterTime(0), 60_000);
        ttls.renewals.note(2, ClusterTime(900), 3_000);
        for (time, shortest) in [(1_000, 1_000), (3_900, 3_000), (3_901, 3_901), (70_000, 70_000)] {
            ttls.forget_before(ClusterTime(time));
            let (awaited, shortest) =
                (ttls.awaited_at(2, ClusterTime(time), true), Duration::from_millis(shortest));
            assert_eq!((awaited.with_commits, awaited.with_stalls), (Some(shortest), shortest));
        }
    }

    #[test]
    fn a_lease_waits_only_for_the_commit_of_its_grant() {
        let (mut ttls, ttl) = (ShortestTtl::default(), Duration::from_secs(10));
        ttls.grants.note(7, ClusterTime(0), 10_000);
        for (applied, with_commits) in [(6, Some(ttl)), (7, None)] {
            let awaited = ttls.awaited_at(applied, ClusterTime(0), false);
            assert_eq!((awaited.with_commits, awaited.with_stalls), (with_commits, ttl));
        }
    }
}
