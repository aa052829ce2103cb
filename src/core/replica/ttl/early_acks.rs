//! Lets a leader answer the keep-alives that their members cannot answer in time.
//!
//! Such a member is far behind, or the disks hang. The leader renews the leases with an entry of its own,
//! which no permission change can refuse. It answers when that entry is applied, or earlier if the entry
//! is late too.
//!
//! Clients give up a lease if they get no answer within its TTL. An answer before the commit is an
//! *early acknowledgement*. This leader honours it, because the renewal is in its log before any later
//! expiry. But the next leader may lack that entry, so it must learn that early acknowledgements are open:
//!
//! ```text
//!  leader     proposes the renewal -- ping "some are open" -- a quorum has answered: acknowledges
//!  voter                              notes it in memory ------------ votes, with that note
//!  next leader                                                        restarts the short TTLs
//! ```
//!
//! - A voter answers in the leader's term, so before it votes in a later one. At least one voter of
//!   the next leader has the note.
//! - A member that starts has forgotten its note, so it assumes that early acknowledgements are open. It
//!   keeps that assumption until it gets a ping that was sent after its start.
//! - A voter confirms a note only if the leader's term is on its disk. After a restart, it therefore knows
//!   that it has run before, and ignores the pings of earlier leaders.
//! - Only a leader withdraws the note, when it has applied all renewals that it owes.
//!
//! An early acknowledgement is safe only if no expiry before the renewal removes the lease. The applied
//! state shows that, unless commits take longer than the TTL. Then an earlier renewal of this leader, which
//! is in the log before that expiry, is the proof.
//!
//! A keep-alive also waits for the disks if the next leader would not restart its lease: the TTL is
//! above 60 s, or was restarted twice since its last renewal, or the unapplied entries use up its restarts.
//! And it waits if the leader's disk stopped just before it had stored the grant of the lease, or a change
//! of the users.
//!
//! The model checker in `tests/model` explores the rules of `early_ack_note` and `early_ack_report`.

use crate::proto::command::request::Body;
use crate::proto::command::{Batch, Entry, Request};
use crate::proto::peer::Renewed;
use crate::replica::node::RaftNode;
use crate::replica::state::State;
use crate::replica::ttl::early_ack_report::EarlyAckReport;
use crate::replica::ttl::leader_clock::Reading;
use crate::replica::ttl::revocations::Revocations;
use crate::store::v3::Lease;
use crate::store::{ClusterTime, RESTARTED_TTL_MAX};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Keep-alives of one member that wait for an answer of the leader.
#[derive(Debug)]
struct LateKeepAlives {
    from: u64,
    session: u64,
    requests: Vec<Request>,
    arrived: Duration,
    /// The cluster time of their renewal.
    renewed_at: ClusterTime,
    /// The shortest TTL of their leases, in seconds.
    shortest_ttl: i64,
    /// The commit index at their arrival. An answer must reflect the `revocations` up to it.
    committed: u64,
    /// The entry with which the leader renews their leases.
    index: u64,
    /// Pings from this time on cover that entry. `None` until it is late.
    announced: Option<Duration>,
    has_got_early_acks: bool,
}

impl LateKeepAlives {
    /// Removes the keep-alives whose lease passes `is_safe`, and returns the answer to them.
    fn answer(&mut self, state: &State, is_safe: impl Fn(&Lease) -> bool) -> Option<(u64, Renewed)> {
        let mut renewed =
            Renewed { session: self.session, revision: state.store.revision(), ..Renewed::default() };
        self.shortest_ttl = i64::MAX;
        self.requests.retain(|request| {
            let Some(lease) = renewable(state, request) else { return true };
            if !is_safe(&lease) {
                self.shortest_ttl = self.shortest_ttl.min(lease.ttl);
                return true;
            }
            renewed.numbers.push(request.number);
            renewed.ttls.push(lease.ttl);
            false
        });
        (!renewed.numbers.is_empty()).then_some((self.from, renewed))
    }
}

/// What a leader owes in its term.
#[derive(Debug, Default)]
pub(crate) struct EarlyAcks {
    waiting: Vec<LateKeepAlives>,
    /// The deadlines that the renewals of this leader give, also before they are applied. The key is the id
    /// and the TTL of a lease, because a client may grant a revoked id again with a shorter TTL.
    renewed_until: BTreeMap<(i64, i64), ClusterTime>,
    last_expiry: Expiry,
    revocations: Revocations,
}

/// The last entry that expires keys and leases. All earlier ones are applied.
#[derive(Debug, Default)]
struct Expiry {
    /// It removes what has a deadline before this time.
    time: ClusterTime,
    /// The leases that an earlier renewal of this leader protects from it.
    renewed: BTreeSet<(i64, i64)>,
}

impl Expiry {
    /// Whether a lease of the applied state survives this entry.
    fn spares(&self, lease: &Lease) -> bool {
        lease.deadline >= self.time || self.renewed.contains(&(lease.id, lease.ttl))
    }
}

impl EarlyAcks {
    /// Leaves only those of a member's late keep-alives that need a renewal, and returns their leases.
    pub(crate) fn select(&self, state: &State, late: &mut Batch) -> Vec<Lease> {
        // A member repeats its report, but one entry is enough.
        let waiting = self.waiting.iter().filter(|waiting| waiting.session == late.session);
        let known: BTreeSet<u64> =
            waiting.flat_map(|waiting| &waiting.requests).map(|request| request.number).collect();
        late.requests.retain(|request| !known.contains(&request.number));

        // Keep-alives that would fail get their error from the log.
        let mut leases = Vec::new();
        late.requests.retain(|request| {
            let Some(lease) = renewable(state, request) else { return false };
            leases.push(lease);
            true
        });
        leases
    }

    /// The last entry of this leader, which has this cluster time, renews the leases of these keep-alives.
    pub(super) fn on_renewals_proposed(
        &mut self,
        node: &RaftNode,
        at: Reading,
        from: u64,
        late: Batch,
        leases: &[Lease],
    ) {
        for lease in leases {
            self.renewed_until
                .insert((lease.id, lease.ttl), at.time.plus(lease.ttl.unsigned_abs().saturating_mul(1_000)));
        }
        self.waiting.push(LateKeepAlives {
            from,
            session: late.session,
            requests: late.requests,
            arrived: at.at,
            renewed_at: at.time,
            shortest_ttl: leases.iter().map(|lease| lease.ttl).min().unwrap_or(i64::MAX),
            committed: node.committed(),
            index: node.last_index(),
            announced: None,
            has_got_early_acks: false,
        });
    }

    /// Notes how a new entry of this leader can end leases.
    pub(super) fn on_proposed(&mut self, index: u64, entry: &Entry) {
        self.revocations.on_proposed(index, entry);
        if entry.expire_limit > 0 {
            let time = ClusterTime(entry.time_ms);
            self.renewed_until.retain(|_, deadline| *deadline >= time);
            self.last_expiry = Expiry { time, renewed: self.renewed_until.keys().copied().collect() };
        }
    }

    /// The time of the renewal and the TTL of the keep-alives that have no answer yet. Their clients send
    /// no further ones meanwhile.
    pub(super) fn unanswered(&self) -> impl Iterator<Item = (ClusterTime, Duration)> {
        self.waiting
            .iter()
            .map(|late| (late.renewed_at, Duration::from_secs(late.shortest_ttl.unsigned_abs())))
    }

    /// Opens early acknowledgements for the renewals that are not applied after half a tick.
    pub(super) fn tick(&mut self, node: &RaftNode, report: &mut EarlyAckReport, now: Duration) {
        let config = node.config();
        self.waiting.retain(|late| now < late.arrived + config.request_timeout);
        self.renewed_until.retain(|_, deadline| *deadline >= node.state().time);
        self.revocations.on_applied(node.applied());

        for late in &mut self.waiting {
            if late.announced.is_none() && now >= late.arrived + config.tick / 2 {
                late.announced = Some(now);
                report.announce(late.index);
            }
        }
    }

    /// Returns the answers that are safe now, each with its member.
    pub(super) fn take_answers(&mut self, node: &RaftNode, report: &EarlyAckReport) -> Vec<(u64, Renewed)> {
        let mut answers = Vec::new();
        for mut late in std::mem::take(&mut self.waiting) {
            if node.applied() >= late.index {
                answers.extend(late.answer(node.state(), |_| true));
                continue;
            }
            let is_noted_by_quorum =
                |since| node.has_quorum_of(|id| id == node.id() || report.is_noted_by(id, since));
            if !late.has_got_early_acks && late.announced.is_some_and(is_noted_by_quorum) {
                let revoked = self.revocations.between(node.applied(), late.committed);
                let is_safe = |lease: &Lease| {
                    lease.ttl <= RESTARTED_TTL_MAX.into()
                        && report.leaves_restart(lease.restarts, node.applied())
                        && self.last_expiry.spares(lease)
                        && !revoked.contains(lease.id)
                };
                answers.extend(late.answer(node.state(), is_safe));
                // The remaining ones wait for the entry.
                late.has_got_early_acks = true;
            }
            if !late.requests.is_empty() {
                self.waiting.push(late);
            }
        }
        answers
    }
}

/// The lease of a keep-alive that would succeed in this state.
fn renewable(state: &State, request: &Request) -> Option<Lease> {
    let Some(Body::WriteV3(write)) = &request.body else { return None };
    state.store.lease_renewed_by(&state.with_current_rights(write.clone()).ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEASE: Lease = Lease { id: 5, ttl: 10, deadline: ClusterTime(10_000), restarts: 0 };

    #[test]
    fn an_earlier_renewal_protects_a_lease_from_an_expiry_until_its_own_deadline() {
        for (renewed_ttl, time_ms, expire_limit, is_spared) in [
            (10, 15_000, 1, true),
            (10, 15_001, 1, false),
            (10, 15_001, 0, true),
            // The renewal was for an earlier lease with the same id.
            (11, 10_000, 1, true),
            (11, 10_001, 1, false),
        ] {
            let mut acks = EarlyAcks::default();
            acks.renewed_until.insert((LEASE.id, renewed_ttl), ClusterTime(15_000));
            acks.on_proposed(7, &Entry { time_ms, expire_limit, ..Entry::default() });
            assert_eq!(acks.last_expiry.spares(&LEASE), is_spared, "{renewed_ttl} {time_ms} {expire_limit}");
        }
    }
}
