//! The shortest TTL whose renewal needs a commit. It decides how much of a slow commit counts as cluster time.
//!
//! The store knows deadlines, but not the TTLs of keys. So the leader notes those that it proposes.

use crate::proto::command::request::Body;
use crate::proto::command::{Entry, write_v3};
use crate::replica::state::State;
use crate::replica::ttl::promises;
use crate::store::{ClusterTime, Store};
use std::collections::BTreeMap;
use std::time::Duration;

/// The TTLs that a leader has seen in its term.
#[derive(Debug, Default)]
pub(crate) struct ShortestTtl {
    /// When the term began, if anything had a deadline then.
    inherited_at: Option<ClusterTime>,
    /// The shortest TTL in milliseconds and the last deadline, for each power of two of the TTL.
    classes: BTreeMap<u32, (u64, ClusterTime)>,
}

impl ShortestTtl {
    pub(crate) fn new(store: &Store, now: ClusterTime) -> Self {
        Self { inherited_at: store.next_deadline().map(|_| now), classes: BTreeMap::new() }
    }

    pub(crate) fn on_proposed(&mut self, entry: &Entry, state: &State) {
        let requests = entry.batches.iter().flat_map(|batch| &batch.requests);
        for ttl in requests.filter_map(|request| ttl_ms(request.body.as_ref()?, state)) {
            self.note(ClusterTime(entry.time_ms), ttl);
        }
    }

    fn note(&mut self, now: ClusterTime, ttl: u64) {
        let (shortest, deadline) = self.classes.entry(ttl.max(1).ilog2()).or_insert((ttl, now));
        *shortest = ttl.min(*shortest);
        *deadline = now.plus(ttl).max(*deadline);
    }

    /// Forgets the TTLs of everything with a deadline before this time.
    pub(crate) fn forget_before(&mut self, time: ClusterTime) {
        self.classes.retain(|_, (_, deadline)| *deadline >= time);
    }

    /// A lower bound of the TTLs that have not run out at this time.
    pub(crate) fn shortest(&self, time: ClusterTime) -> Duration {
        // An inherited key that lives without a renewal has a TTL of at least the age of this term.
        let inherited = self.inherited_at.map(|since| time.0.saturating_sub(since.0));
        let seen = self.classes.values().next().map(|(ttl, _)| *ttl);
        inherited.into_iter().chain(seen).min().map_or(Duration::MAX, Duration::from_millis)
    }
}

/// The TTL of a request whose client waits for its commit.
fn ttl_ms(body: &Body, state: &State) -> Option<u64> {
    let seconds = match body {
        Body::Write(write) => return write.ttl_plus_one.checked_sub(1),
        Body::WriteV3(write) => match write.command.as_ref()? {
            write_v3::Command::Grant(grant) => grant.ttl,
            write_v3::Command::KeepAlive(id) if !promises::are_known_to_all(state) => {
                state.store.lease(*id)?.ttl
            }
            _ => return None,
        },
        _ => return None,
    };
    Some(seconds.unsigned_abs().saturating_mul(1_000))
}

#[cfg(test)]
#[test]
fn a_ttl_counts_until_its_last_deadline() {
    let mut ttls = ShortestTtl { inherited_at: Some(ClusterTime(0)), ..ShortestTtl::default() };
    ttls.note(ClusterTime(0), 60_000);
    ttls.note(ClusterTime(900), 3_000);
    for (time, shortest) in [(1_000, 1_000), (3_900, 3_000), (3_901, 3_901), (70_000, 70_000)] {
        ttls.forget_before(ClusterTime(time));
        assert_eq!(ttls.shortest(ClusterTime(time)), Duration::from_millis(shortest));
    }
}
