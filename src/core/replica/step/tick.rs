//! The work of each heartbeat interval.

use crate::proto::peer::signal::Kind;
use crate::replica::elections;
use crate::replica::handover::placement::HandoverReason;
use crate::replica::handover::{self, Measurements};
use crate::replica::leader::Leader;
use crate::replica::log::latency::DiskHealth;
use crate::replica::membership::healing;
use crate::replica::peers::disk_reports::OwnDisk;
use crate::replica::replication;
use crate::replica::step::Replica;
use raft::StateRole;
use std::time::Duration;

impl Replica {
    pub(super) fn tick(&mut self, now: Duration) {
        // These two come first, because they may end this member's term as the leader.
        self.tick_raft(now);
        self.resign_if_stalled(now);
        self.update_status(now);
        if let Some(leader) = &mut self.leader {
            leader.changes().tick(&self.node, now);
        }
        self.node.count_tick();

        // The measurements, and the decisions that follow from them.
        self.peers.tick(&self.node, self.log.disk());
        self.tick_stalls(now);
        self.requests.tick_windows(&self.node, &self.peers, now);
        self.tick_survey();
        self.tick_disks(now);
        self.hand_over_if_outdone(now);
        self.log.compactions().compact(
            &mut self.node,
            &self.peers,
            &mut self.effects,
            self.admission.is_disk_low(),
        );

        // Requests that take too long.
        let useless = self.requests.fail_overdue(&self.node, &mut self.effects, now);
        if let Some(leader) = self.leader.as_mut().filter(|_| !useless.is_empty()) {
            leader.abandon(self.requests.session(), &useless);
        }
        if let Some(late) =
            self.requests.ask_about_late_writes(&self.node, &self.peers, &mut self.effects, now)
        {
            self.signal(now, self.node.status().leader, Kind::SlowRenewals(late));
        }
        self.health.tick(&self.node, &self.peers, now, self.requests.oldest_read(&self.node));

        // The pings come last, because they say whether the leader has open early acknowledgements.
        self.tick_ready_leader(now);
        self.send_pings(now);
    }

    fn tick_raft(&mut self, now: Duration) {
        // A member with a slow disk leaves the first election timeout to the others.
        let raft = self.node.raft();
        let is_reluctant = raft.leader_id != 0 && self.log.disk().health(now) != DiskHealth::Normal;
        if raft.state == StateRole::Leader || (self.may_campaign() && !is_reluctant) {
            self.elections.tick(&mut self.node, &self.peers, &self.participant, &mut self.rng, now);
        } else {
            elections::tick_without_campaign(&mut self.node, &self.participant);
        }
    }

    fn resign_if_stalled(&mut self, now: Duration) {
        if let Some(successor) = handover::resign_if_stalled(&mut self.node, &self.peers, &mut self.effects) {
            self.effects.handed_over = Some((successor, HandoverReason::Stall));
            self.elections.abstain(&self.node);
            self.placement.on_too_slow(now, self.node.config().election_timeout());
        }
    }

    /// Watches whether the entries of this leader, or the writes of this follower, get through.
    fn tick_stalls(&mut self, now: Duration) {
        let waiting = if self.leader.is_some() {
            replication::awaited_followers(&self.node, &self.peers, &self.admission)
        } else if self.log.disk().is_unreliable(now) {
            // The writes may wait for the disks instead.
            Vec::new()
        } else {
            Vec::from_iter(
                self.requests.write_progress().map(|progress| (self.node.status().leader, progress)),
            )
        };
        self.peers.tick_stalls(&self.node, waiting);
    }

    /// Watches the space and the speed of the disks, and reports those of this member.
    fn tick_disks(&mut self, now: Duration) {
        self.admission.tick(&self.node, &self.peers);
        if let Some(leader) = &mut self.leader {
            leader.handover().hand_over_if_full(&mut self.node, &self.peers, &self.admission);
        }
        self.log.tick(&self.node, now);
        let disk = OwnDisk { latency: self.log.disk(), is_low: self.admission.is_disk_low(), now };
        self.peers.disk_reports_mut().tick(&self.node, &mut self.effects, disk);
    }

    fn hand_over_if_outdone(&mut self, now: Duration) {
        let Some(leader) = &mut self.leader else { return };
        let measured = Measurements {
            peers: &self.peers,
            admission: &self.admission,
            disk: self.log.disk(),
            is_loaded: self.requests.room_in_window(&self.node) == 0
                || leader.queue().was_busy(now.saturating_sub(self.node.config().election_timeout())),
            now,
        };
        if let Some(handover) =
            leader.handover().hand_over_if_outdone(&mut self.node, &mut self.placement, measured)
        {
            self.effects.handed_over = Some(handover);
        }
    }

    fn tick_ready_leader(&mut self, now: Duration) {
        let Some(lessor) = self.leader.as_mut().and_then(Leader::lessor_mut) else { return };
        let has_open_early_acks = lessor.tick(&self.node, &self.peers, now);
        self.ttl.early_ack_note().on_own_early_acks(self.node.status().term, now, has_open_early_acks);
        self.participant.on_log_accepted(&mut self.effects);

        // The leader reports to itself too. After it has handed over, it is still up to date.
        self.health.on_leader_commit(&self.node, self.node.committed());
        if self.is_working() {
            self.participant.recovery_mut().on_leader_known();
            let can_stop = self.peers.has_quorum_without(&self.node, self.node.id());
            self.health.on_leader_contact(&self.node, now, can_stop);
            self.health.set_reserve(Some(healing::reserve(&self.node, &self.peers, &self.admission)));
            let changes = self.leader.as_mut().map(Leader::changes);
            let outlook =
                changes.and_then(|changes| changes.outlook(&self.node, &self.peers, &self.admission));
            self.on_outlook(outlook);
        }
        if let Some((leader, mut parts)) = self.leader_with_parts() {
            leader.send_status(&mut parts, now);
        }
    }
}
