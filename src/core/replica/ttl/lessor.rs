//! The part of a leader that advances cluster time, and decides when keys and leases expire.

use crate::proto::command::{Batch, Entry};
use crate::proto::peer::{Pong, Renewed};
use crate::replica::node::RaftNode;
use crate::replica::peers::Peers;
use crate::replica::ttl::early_ack_report::EarlyAckReport;
use crate::replica::ttl::early_acks::EarlyAcks;
use crate::replica::ttl::leader_clock::LeaderClock;
use crate::replica::ttl::outage::{AwaitedMachines, StallDetector};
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
    early_acks: EarlyAcks,
    report: EarlyAckReport,
    stalls: StallDetector,
    /// The clock is stopped until they have returned.
    machines: Option<AwaitedMachines>,
    /// The cluster refuses renewals for lack of space. The clock is stopped meanwhile.
    are_renewals_blocked: bool,
    /// The index of the last entry without requests. Only such an entry expires keys.
    expiry_index: u64,
    /// See [`EXPIRY_GRACE_TICKS`].
    grace_end: Duration,
}

impl Lessor {
    pub(super) fn new(
        node: &RaftNode,
        mut clock: LeaderClock,
        must_restart: bool,
        machines: Option<AwaitedMachines>,
        now: Duration,
    ) -> Self {
        if machines.is_some() {
            clock.stop(now);
        }
        let mut report = EarlyAckReport::default();
        if must_restart {
            report.require_restart();
        }
        let grace = node.config().tick * EXPIRY_GRACE_TICKS;
        Self {
            shortest_ttl: ShortestTtl::new(&node.state().store, clock.read(now)),
            clock,
            early_acks: EarlyAcks::default(),
            report,
            stalls: StallDetector::new(node, now),
            machines,
            are_renewals_blocked: false,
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

    /// Blocked renewals are an outage, even if other writes commit. The TTLs restart when it begins, and stay
    /// whole until it ends.
    pub(crate) fn set_renewals_blocked(&mut self, are_blocked: bool) {
        if are_blocked && !self.are_renewals_blocked {
            self.report.require_restart();
        }
        self.are_renewals_blocked = are_blocked;
    }

    /// Lets the clock run on, as far as the applied entries allow. Renewals wait for a bootstrap, so the
    /// clock does too.
    pub(crate) fn advance_clock(&mut self, node: &RaftNode, is_bootstrapping: bool, now: Duration) {
        let awaited = self.shortest_ttl.awaited(node.state());
        self.clock.advance_limit(node.applied(), node.config().tick, awaited, now);
        for (renewed_at, ttl) in self.early_acks.unanswered() {
            self.clock.wait_for_answer(renewed_at, node.config().tick, ttl, now);
        }
        if self.machines.is_some() || self.are_renewals_blocked || is_bootstrapping {
            self.clock.stop(now);
        }
    }

    /// This leader has appended an entry to its log.
    pub(crate) fn on_proposed(&mut self, node: &RaftNode, entry: &Entry) {
        assert!(entry.time_ms >= node.state().time.0, "cluster time never decreases along the log");
        self.shortest_ttl.on_proposed(node.last_index(), entry);
        self.clock.on_proposed(node.last_index());
        self.early_acks.on_proposed(node.last_index(), entry);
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
        self.early_acks.on_renewals_proposed(node, self.clock.reading(now), from, late, leases);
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

    /// Returns whether the next leader would have to restart the TTLs: because this one has open early
    /// acknowledgements, or because its own restart is not applied yet.
    pub(crate) fn tick(&mut self, node: &RaftNode, peers: &Peers, now: Duration) -> bool {
        let state = node.state();
        self.shortest_ttl
            .forget_before(state.next_deadline().map_or(state.time, |next| next.min(state.time)));
        self.machines.take_if(|machines| machines.is_over(node, peers, now));
        if self.stalls.tick(node, self.report.is_restarting(node.applied()), now) {
            self.report.require_restart();
        }
        self.early_acks.tick(node, &mut self.report, now);
        self.report.is_open(node.applied())
    }

    pub(crate) fn on_pong(&mut self, node: &RaftNode, from: u64, pong: &Pong) {
        self.report.on_pong(node.raft().term, from, pong);
    }

    /// Returns the answers to late keep-alives that are safe now, each with its member.
    pub(crate) fn take_answers(&mut self, node: &RaftNode) -> Vec<(u64, Renewed)> {
        self.early_acks.take_answers(node, &self.report)
    }

    pub(crate) fn early_acks(&mut self) -> &mut EarlyAcks {
        &mut self.early_acks
    }

    /// Whether this leader must let the short TTLs begin again. Nothing may expire before that.
    pub(crate) fn must_restart(&self) -> bool {
        self.report.must_restart()
    }

    /// The last entry of this leader contains that restart.
    pub(crate) fn on_restarted(&mut self, node: &RaftNode) {
        self.report.on_restart_proposed(node.last_index(), node.applied());
    }
}
