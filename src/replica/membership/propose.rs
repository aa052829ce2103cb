//! How the leader checks and proposes membership changes.
//!
//! Only the leader knows which members are reachable. If a change would leave no reachable quorum,
//! the leader proposes a refusal instead.

use crate::proto::command::request::Body;
use crate::proto::command::{
    Batch, Change, ChangeKind, Entry as CommandEntry, Refusal, RefusalReason, Request,
};
use crate::replica::core::Replica;
use crate::replica::membership::changes::{Changes, Subject};
use crate::replica::state::codec;
use crate::replica::state::conf_change::configuration;
use prost::Message as _;
use raft::StateRole;
use raft::eraftpb::ConfChangeV2;
use std::time::Duration;

/// A learner has caught up if it lacks at most this many entries.
const CAUGHT_UP_ENTRIES: u64 = 128;

/// The leader's decision about a change.
enum Decision {
    /// Propose a change of raft's configuration.
    Configure(Box<ConfChangeV2>),
    /// Propose it in a normal entry.
    Entry,
    /// Propose a refusal.
    Refuse(Refusal),
    /// Wait for more answers to the roll call.
    Wait,
    /// Transfer leadership first, because the change removes this leader.
    TransferLeadership,
}

impl Replica {
    /// Proposes queued changes, and promotes learners that have caught up. Must run before
    /// `propose`, which sends the resulting entries.
    pub(crate) fn propose_changes(&mut self, now: Duration) {
        while self.may_propose_change() {
            let Some(change) = self.changes.front().cloned() else {
                self.promote_learner();
                return;
            };
            match self.decide(&change) {
                Decision::Wait => return,
                Decision::TransferLeadership => {
                    self.transfer_leadership();
                    return;
                }
                Decision::Configure(configuration) => {
                    let Some(batch) = self.changes.pop() else { return };
                    self.propose_conf_change(*configuration, batch);
                    return;
                }
                Decision::Refuse(refusal) => {
                    let Some(mut batch) = self.changes.pop() else { return };
                    batch.requests[0].body = Some(Body::Refusal(refusal));
                    self.queue.push(batch, now, false);
                }
                Decision::Entry => {
                    let Some(batch) = self.changes.pop() else { return };
                    self.queue.push(batch, now, false);
                }
            }
        }
    }

    /// Whether a change can be proposed. `raft` silently drops a second one while another is in
    /// progress.
    fn may_propose_change(&self) -> bool {
        self.clock.is_ready_leader() && self.may_propose() && !self.raw.raft.has_pending_conf()
    }

    fn propose_conf_change(&mut self, mut configuration: ConfChangeV2, batch: Batch) {
        let entry = CommandEntry { version: batch.version, batches: vec![batch], ..CommandEntry::default() };
        configuration.set_context(entry.encode_to_vec().into());
        // This fails if this leader is about to step down. The origin then sends the request again.
        let _ = self.raw.propose_conf_change(vec![], configuration);
    }

    fn decide(&mut self, change: &Change) -> Decision {
        let Some(configuration) = configuration(change) else { return Decision::Entry };
        if self.state.check(change).is_err() {
            // Propose it anyway: the state refuses it when the entry is applied, and the client
            // gets the reason.
            return Decision::Configure(Box::new(configuration));
        }
        if change.kind() != ChangeKind::Remove || !self.state.membership.voters.contains(&change.member) {
            return Decision::Configure(Box::new(configuration));
        }
        self.call_roll(Subject::Removal);
        let remaining = self.state.membership.voters.iter().copied().filter(|id| *id != change.member);
        if let Err(refusal) = self.check_quorum_of(remaining) {
            let may_change = !self.changes.is_roll_call_over(self.config.election_ticks as u64)
                && refusal.reason() == RefusalReason::NoQuorum;
            return if may_change { Decision::Wait } else { Decision::Refuse(refusal) };
        }
        if change.member == self.config.id {
            return Decision::TransferLeadership;
        }
        Decision::Configure(Box::new(configuration))
    }

    /// Checks that a quorum of these voters has answered the roll call and can vote.
    fn check_quorum_of(&self, voters: impl Iterator<Item = u64>) -> Result<(), Refusal> {
        let (mut count, mut reachable) = (0, 0);
        for id in voters {
            count += 1;
            reachable += u32::from(self.changes.is_present(id) && !self.lacks_acknowledged_entries(id));
        }
        if count == 0 {
            return Err(Refusal { reason: RefusalReason::LastVoter.into(), ..Refusal::default() });
        }
        if self.config.strict_reconfig && reachable <= count / 2 {
            return Err(Refusal {
                reason: RefusalReason::NoQuorum.into(),
                voters: count,
                in_reach: reachable,
            });
        }
        Ok(())
    }

    /// Whether another member lacks entries that it has acknowledged, because it was restored from a
    /// copy. It does not vote until it has them again, see `participation::rollback`.
    fn lacks_acknowledged_entries(&self, id: u64) -> bool {
        let acknowledged = self.state.acknowledged.get(&id).copied().unwrap_or(0);
        let on_disk = self.raw.raft.prs().get(id).map_or(0, |progress| progress.matched);
        id != self.config.id && on_disk < acknowledged
    }

    /// Whether this member received something from another one within the last election timeout.
    pub(crate) fn is_recently_active(&self, id: u64) -> bool {
        let Changes { ticks, last_heard, .. } = &self.changes;
        let recent = |at: &u64| ticks - at <= self.config.election_ticks as u64;
        id == self.config.id || last_heard.get(&id).is_some_and(recent)
    }

    /// Proposes to make one learner a voter. It must have caught up and must not be a standby.
    fn promote_learner(&mut self) {
        if self.raw.raft.state != StateRole::Leader {
            return;
        }
        let log_end = self.raw.raft.raft_log.last_index();
        let membership = &self.state.membership;
        let ready = membership.learners.iter().copied().find(|id| {
            let gets_vote = self.state.members.get(id).is_some_and(|info| !info.standby);
            // The state of `progress` does not matter. After a snapshot, it is `Probe` until the next
            // write.
            let progress = self.raw.raft.prs().get(*id);
            let caught_up = progress.is_some_and(|progress| progress.matched + CAUGHT_UP_ENTRIES >= log_end);
            gets_vote && caught_up && self.is_recently_active(*id)
        });
        let Some(member) = ready else { return };
        self.call_roll(Subject::Vote(member));
        let voters = self.state.membership.voters.iter().copied().chain([member]);
        if !self.changes.is_present(member) || self.check_quorum_of(voters).is_err() {
            return;
        }
        let change = Change { kind: ChangeKind::Vote.into(), member, ..Change::default() };
        let Some(configuration) = configuration(&change) else { return };
        // No client waits for an answer, and the state refuses a duplicate.
        let request = Request { number: 0, body: Some(Body::Change(change)) };
        self.propose_conf_change(
            configuration,
            Batch { session: codec::NO_SESSION, requests: vec![request], ..Batch::default() },
        );
    }
}
