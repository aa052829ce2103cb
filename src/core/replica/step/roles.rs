//! Begins and ends the terms in which this member leads, and keeps its status up to date.

use crate::proto::peer::Outlook;
use crate::replica::effects::RaftStatus;
use crate::replica::elections;
use crate::replica::leader::Leader;
use crate::replica::log::latency::DiskHealth;
use crate::replica::step::Replica;
use raft::StateRole;
use std::time::Duration;

impl Replica {
    /// Takes over the term and the leader from `raft`, and tells the parts if they have changed. Must run
    /// after `raft` has processed messages or a tick, before this member acts as a leader.
    pub(super) fn update_status(&mut self, now: Duration) {
        self.health.on_applied(self.node.applied());
        let (before, status) = (*self.node.status(), self.current_status(now));
        self.node.set_status(status);
        if status.healthy {
            self.health.skip_needless_probation(&self.node);
        }
        if (before.term, before.leader) != (status.term, status.leader) {
            self.on_leader_changed(now);
        }

        // The first entry of a term commits all earlier ones.
        if let Some(leader) = &mut self.leader
            && !leader.is_ready()
            && self.node.state().applied.term == status.term
        {
            let recovery = self.participant.recovery().past().max_by_key(|recovery| recovery.last_term);
            leader.become_ready(self.ttl.promote(&self.node, self.health.last_contact(), recovery, now));
            // Not only with the next tick: reads would return old data until then.
            self.health.on_leader_contact(&self.node, now, false);
            self.requests.resend_reads();
        }

        // Last, because it depends on the new role.
        let low_space = self.admission.last_known_low_space(&self.node, self.lessor().is_some());
        self.node.set_status(RaftStatus { low_space, ..status });
    }

    fn current_status(&self, now: Duration) -> RaftStatus {
        let (raft, disk) = (self.node.raft(), self.log.reported_health(now));
        RaftStatus {
            term: raft.term,
            leader: raft.leader_id,
            leads: raft.state == StateRole::Leader,
            commit: self.node.committed(),
            low_space: self.node.status().low_space,
            healthy: self.is_working() && disk != DiskHealth::Stalled && !self.health.reads_starve(),
            disk,
            can_stop: self.health.can_stop(&self.node, &self.peers),
        }
    }

    pub(super) fn is_working(&self) -> bool {
        self.health.is_working(&self.node, &self.peers, self.participant.has_lost_entries())
    }

    /// The leader, which may be this member, has reported on self-healing.
    pub(super) fn on_outlook(&mut self, outlook: Option<Outlook>) {
        let is_working = self.is_working();
        self.health.on_outlook(&self.node, outlook, is_working);
    }

    fn on_leader_changed(&mut self, now: Duration) {
        self.requests.resend_all();
        self.admission.on_leader_changed();
        self.health.on_leader_changed();
        if self.node.status().leader != 0 {
            self.participant.recovery_mut().on_leader_known();
        }
        if let Some(lessor) = self.leader.take().and_then(Leader::step_down) {
            self.ttl.demote(lessor, now);
        }
        if self.node.status().leads {
            self.leader = Some(Leader::new(&self.node, self.health.last_outlook()));
        }
    }

    /// Whether this member may campaign on its own initiative. `raft` never lets a removed voter campaign,
    /// but does not know of a removal that is not applied.
    pub(super) fn may_campaign(&self) -> bool {
        elections::may_campaign(&self.node, &self.log, &self.participant)
            && !self.membership.is_own_removal_committed()
            && !self.elections.abstains(&self.node)
    }

    /// Transfers leadership to the best follower if this member leads.
    pub(super) fn transfer_leadership(&mut self) {
        if let Some(leader) = &mut self.leader {
            leader.handover().transfer(&mut self.node, &self.peers);
        }
    }

    /// An operator wants a member to lead.
    pub(super) fn move_leader(&mut self, now: Duration, to: u64) {
        if to == self.node.id() {
            self.on_chosen(now, self.node.status().term);
        } else if let Some(leader) = &mut self.leader {
            leader.handover().move_leader(&mut self.node, &self.peers, to);
        }
    }

    /// An operator wants this member to lead in this term.
    pub(super) fn on_chosen(&mut self, now: Duration, term: u64) {
        let standing = self.peers.links().standing(self.node.id(), self.node.voters());
        self.placement.on_chosen(term, standing, self.log.disk().is_unreliable(now));
    }
}
