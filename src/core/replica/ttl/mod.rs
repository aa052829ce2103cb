//! TTLs and leases: the clock by which they run out, their renewals, and their expiry.
//!
//! The store keeps a deadline for each key with a TTL and for each lease. This folder decides when
//! time passes, and when the leader proposes an expiry. It guarantees that nothing expires earlier than
//! its TTL after the last successful renewal was sent.
//!
//! # Words
//!
//! - *Cluster time* is a clock in the replicated state. The leader writes it into each entry, and
//!   deadlines refer to it (`clock`, `leader_clock`).
//! - A *renewal* is a write that moves a deadline: the *keep-alive* of a lease, or a v2 write with a TTL
//!   (`renewals`).
//! - The *lessor* is the part of the leader that advances the clock and expires keys, as in etcd (`lessor`).
//! - An *early acknowledgement* is the answer to a keep-alive whose entry is not committed yet (`early_acks`).
//! - The leader's pings *report* whether it has made any (`early_ack_report`). Each voter keeps a *note* of
//!   the last report (`early_ack_note`).
//!
//! Every member has a [`Ttl`]. A leader also has a `Lessor`, from the moment at which it has applied an
//! entry of its own term.
//!
//! # A keep-alive
//!
//! Unlike in etcd, a keep-alive is an entry of the log. So a new leader knows all deadlines, and an
//! election does not prolong the lease of a dead client.
//!
//! 1. The member of the client keeps the keep-alive with its other writes (`requests::pending`). It may
//!    wait up to 10 ms to share an entry with other renewals (`requests::batcher`), and longer under
//!    overload (`requests::backlog`).
//! 2. A renewal is *urgent*: it overtakes the writes that wait for a full link, at the follower and at the
//!    leader.
//! 3. The leader proposes it in an entry with the present cluster time (`leader::propose`).
//! 4. Each member applies the entry, and sets the deadline to that time plus the TTL. The member of the
//!    client then answers.
//!
//! # An expiry
//!
//! 1. The leader wakes up when its clock has passed the first deadline (`Lessor::next_expiry`).
//! 2. It proposes the queued renewals first, so that a renewal that has reached the leader always wins.
//! 3. It proposes an entry without requests. Each member that applies this entry removes the keys and
//!    leases whose deadline is before the time of the entry.
//!
//! # After an outage
//!
//! Renewals fail while the cluster stores no writes, and their clients may not repeat them. So the leader
//! *restarts* the short TTLs with one entry, before anything else expires (`outage`, `store::restart`).
//!
//! # When the disks hang
//!
//! No entry is committed then, so no renewal succeeds. Two things keep the leases of live clients:
//!
//! - The leader's clock stops soon after the oldest entry that it has not applied. So nothing expires while
//!   its renewal waits for a disk. `shortest_ttl` decides how soon.
//! - A client gives its lease up if it gets no answer within the TTL, so the leader acknowledges early:
//!
//! ```text
//!  member       reports that a keep-alive is late
//!  leader       proposes its own renewal of the lease, and its pings announce early acknowledgements
//!  voters       note that in memory, and confirm it
//!  leader       answers the keep-alive when a quorum has confirmed
//!  next leader  finds the note in a vote, and restarts the TTLs, because it may lack the renewal
//! ```
//!
//! The same report helps a member that is far behind, although the disks work. The leader then answers
//! when it has applied the renewal itself, and needs no early acknowledgement.

mod clock;
pub(crate) mod early_ack_note;
mod early_ack_report;
mod early_acks;
mod leader_clock;
pub(crate) mod lessor;
mod outage;
pub(crate) mod renewal_queue;
pub(crate) mod renewals;
mod revocations;
mod shortest_ttl;

use crate::proto::peer::Recovery;
use crate::replica::config::Recovered;
use crate::replica::node::RaftNode;
use crate::replica::ttl::clock::Clock;
use crate::replica::ttl::early_ack_note::{EarlyAckNote, Stored};
use crate::replica::ttl::lessor::Lessor;
use crate::replica::ttl::outage::AwaitedMachines;
use crate::store::ClusterTime;
use std::time::Duration;

/// What every member knows about TTLs, so that it can continue as the next leader.
#[derive(Debug)]
pub(crate) struct Ttl {
    clock: Clock,
    early_ack_note: EarlyAckNote,
}

impl Ttl {
    pub(crate) fn new(recovered: &Recovered, now: Duration) -> Self {
        // Ignore a saved reading of an earlier term than the last applied entry. It may be higher than
        // the time of later entries, see `clock`.
        let state = &recovered.state;
        let (term, time) = match recovered.clock {
            Some((term, time)) if term >= state.applied.term => (term, time.max(state.time)),
            _ => (state.applied.term, state.time),
        };
        let early_ack_note = EarlyAckNote::at_start(Stored {
            term: recovered.hard_state.term,
            applied_term: state.applied.term,
            last_index: recovered.last_index(),
            has_ttls: state.next_deadline().is_some(),
        });
        Self { clock: Clock::new(term, time, now), early_ack_note }
    }

    /// Creates the lessor of this leader. The leader must have applied an entry of its term, and so all
    /// earlier entries: only then does it know the latest time in the log. It last heard from another
    /// leader at `last_contact`. `recovery` is the last one of its cluster.
    pub(crate) fn promote(
        &self,
        node: &RaftNode,
        last_contact: Option<Duration>,
        recovery: Option<&Recovery>,
        now: Duration,
    ) -> Lessor {
        let (term, state) = (node.status().term, node.state());
        assert_eq!(state.applied.term, term, "a leader starts its clock after its first entry");
        let must_restart =
            self.early_ack_note.has_open_early_acks() || outage::preceded_election(node, last_contact, now);
        let clock = self.clock.lead(term, state.time, now);
        let machines = recovery.and_then(|recovery| AwaitedMachines::after(recovery, clock.read(now), now));
        Lessor::new(node, clock, must_restart, machines, now)
    }

    /// Keeps the last reading of a leader that steps down.
    pub(crate) fn demote(&mut self, lessor: Lessor, now: Duration) {
        self.clock.on_step_down(lessor.into_clock(), now);
    }

    /// The state has the time of a new entry or snapshot.
    pub(crate) fn on_applied(&mut self, node: &RaftNode, now: Duration) {
        self.clock.observe(node.state().applied.term, node.state().time, now);
    }

    /// The leader of `term` has sent its reading with a heartbeat.
    pub(crate) fn on_leader_time(&mut self, term: u64, time: ClusterTime, now: Duration) {
        self.clock.observe_leader_status(term, time, now);
    }

    /// See [`Replica::clock_offset_micros`](crate::replica::Replica::clock_offset_micros).
    pub(crate) fn offset_micros(&self, lessor: Option<&Lessor>) -> i64 {
        lessor.map_or(self.clock.received(), |lessor| lessor.clock().origin()).offset_micros()
    }

    /// See [`Replica::known_time`](crate::replica::Replica::known_time).
    pub(crate) fn known_time(&self, lessor: Option<&Lessor>, now: Duration) -> (u64, ClusterTime) {
        let reading = lessor.map_or(self.clock.received(), |lessor| lessor.clock().reading(now));
        (reading.term, reading.time)
    }

    pub(crate) fn early_ack_note(&mut self) -> &mut EarlyAckNote {
        &mut self.early_ack_note
    }
}
