//! The part of a leader that advances cluster time, and decides when keys and leases expire.

use crate::proto::command::{Batch, Entry};
use crate::replica::node::RaftNode;
use crate::replica::peers::Peers;
use crate::replica::ttl::leader_clock::LeaderClock;
use crate::replica::ttl::promises::Promises;
use crate::replica::ttl::shortest_ttl::ShortestTtl;
use crate::store::ClusterTime;
use crate::store::v3::Lease;
use std::time::Duration;

/// A new leader expires no keys for this many ticks, so that the other members can send it the renewals
/// that they hold.
const EXPIRY_GRACE_TICKS: u32 = 2;

/// The TTLs and leases in one term of this leader.
#[derive(Debug)]
pub(crate) struct Lessor {
    clock: LeaderClock,
    shortest_ttl: ShortestTtl,
    promises: Promises,
    /// The index of the last entry without requests. Only such an entry expires keys.
    expiry_index: u64,
    /// See [`EXPIRY_GRACE_TICKS`].
    grace_end: Duration,
}

impl Lessor {
    pub(super) fn new(node: &RaftNode, clock: LeaderClock, must_restart_leases: bool, now: Duration) -> Self {
        let grace = node.config().tick * EXPIRY_GRACE_TICKS;
        Self {
            shortest_ttl: ShortestTtl::new(&node.state().store, clock.read(now)),
            clock,
            promises: Promises::new(must_restart_leases),
            expiry_index: 0,
            grace_end: if node.is_single_voter() { Duration::ZERO } else { now + grace },
        }
    }

    pub(super) fn clock(&self) -> &LeaderClock {
        &self.clock
    }

    pub(super) fn into_clock(self) -> LeaderClock {
        self.clock
    }

    /// Returns the cluster time for an entry or a status. It never decreases.
    pub(crate) fn stamp(&mut self, now: Duration) -> ClusterTime {
        self.clock.stamp(now)
    }

    /// Lets the clock run on, as far as the applied entries allow.
    pub(crate) fn advance_clock(&mut self, node: &RaftNode, now: Duration) {
        let shortest_ttl = self.shortest_ttl.shortest(node.state().time);
        self.clock.advance_limit(node.applied(), node.config().tick, shortest_ttl, now);
        for (renewed_at, ttl) in self.promises.unanswered() {
            self.clock.wait_for_answer(renewed_at, node.config().tick, ttl, now);
        }
    }

    /// This leader has appended an entry to its log.
    pub(crate) fn on_proposed(&mut self, node: &RaftNode, entry: &Entry) {
        assert!(entry.time_ms >= node.state().time.0, "cluster time never decreases along the log");
        self.shortest_ttl.on_proposed(entry, node.state());
        self.clock.on_proposed(node.last_index());
        self.promises.on_proposed(node.last_index(), entry);
        if entry.batches.is_empty() {
            self.expiry_index = node.last_index();
        }
    }

    /// The last entry of this leader renews the leases of these late keep-alives.
    pub(crate) fn on_renewals_proposed(
        &mut self,
        node: &RaftNode,
        now: Duration,
        from: u64,
        late: Batch,
        leases: &[Lease],
    ) {
        self.promises.on_renewals_proposed(node, self.clock.reading(now), from, late, leases);
    }

    /// Whether an entry without requests is not applied yet. The next one waits for it, because the
    /// state does not show yet what that entry removes.
    pub(crate) fn is_expiring(&self, node: &RaftNode) -> bool {
        self.expiry_index > node.applied()
    }

    /// When this leader must propose the next expiry, by the monotonic clock.
    pub(crate) fn next_expiry(&self, node: &RaftNode) -> Option<Duration> {
        if self.is_expiring(node) {
            return None;
        }
        let deadline = node.state().next_deadline()?;
        Some(self.clock.when(deadline.plus(1))?.max(self.grace_end))
    }

    /// Returns whether this leader has open promises.
    pub(crate) fn tick(&mut self, node: &RaftNode, peers: &Peers, now: Duration) -> bool {
        let state = node.state();
        self.shortest_ttl
            .forget_before(state.next_deadline().map_or(state.time, |next| next.min(state.time)));
        self.promises.tick(node, peers, now)
    }

    pub(crate) fn promises(&mut self) -> &mut Promises {
        &mut self.promises
    }

    /// See [`Promises::leases_to_restart`].
    pub(crate) fn leases_to_restart(&self, node: &RaftNode, now: Duration) -> Option<Vec<i64>> {
        self.promises.leases_to_restart(node.state(), self.clock.read(now))
    }
}
