//! Does the work that the inputs since the last flush have caused, and returns the effects.

use crate::proto::peer::signal::Kind;
use crate::replica::effects::{Effects, WakeThresholds};
use crate::replica::fatal::FatalError;
use crate::replica::leader::Leader;
use crate::replica::log::compaction;
use crate::replica::peers::disk_reports::OwnDisk;
use crate::replica::step::Replica;
use std::time::Duration;

impl Replica {
    /// Returns what the caller must do now.
    ///
    /// # Errors
    /// A committed entry or a snapshot cannot be applied, and the member must stop.
    pub fn flush(&mut self, now: Duration) -> Result<Effects, FatalError> {
        self.participant.update_split(&self.node, &mut self.effects, now);
        if !self.participant.takes_part() {
            return Ok(std::mem::take(&mut self.effects).without_raft());
        }
        compaction::trim_memory(&mut self.node);
        self.campaign_in_turn(now);

        // A proposal creates a new `Ready`, and processing a `Ready` can complete an election,
        // after which this member can propose.
        loop {
            self.log.presume_persisted(&mut self.node, now);
            // Entries may wait here for a membership change whose commit index was not on disk yet.
            self.apply_committed(now)?;
            self.update_status(now);
            self.submit_requests(now);
            if !self.log.has_work(&self.node) {
                break;
            }
            self.process_ready(now)?;
        }
        self.assert_invariants();
        self.report_progress(now);

        let mut effects = std::mem::take(&mut self.effects);
        effects.send.retain(|(to, _)| !self.participant.has_conflict(*to));
        effects.wake_at = self.wake_at(now);
        effects.wake_thresholds = self.wake_thresholds(now);
        Ok(effects)
    }

    fn campaign_in_turn(&mut self, now: Duration) {
        if self.elections.failover().take_turn(&self.node, now)
            && self.node.raft().promotable()
            && self.may_campaign()
            && self.participant.may_vote(&self.node)
        {
            // If this fails, this member campaigns after the normal timeout.
            let _ = self.node.campaign();
        }
    }

    /// Passes the requests that are due to the leader, or to `raft` if this member leads.
    fn submit_requests(&mut self, now: Duration) {
        let own_writes = self.requests.route(&self.node, &mut self.effects, now);
        let Some((leader, mut parts)) = self.leader_with_parts() else {
            return self.requests.begin_reads(&mut self.node, now);
        };

        leader.advance_clock(&parts, now);
        if parts.membership.is_own_removal_committed() && !parts.node.is_transferring() {
            leader.handover().transfer(parts.node, parts.peers);
        }
        if let Some(batch) = own_writes {
            leader.enqueue(&parts, now, batch);
        }
        leader.propose(&mut parts, now);
        parts.requests.begin_reads(parts.node, now);
        leader.replication().send(parts.node, parts.peers, parts.effects, now);
    }

    /// The conditions that hold whenever `raft` has no more work. No message of a peer can break them.
    fn assert_invariants(&self) {
        self.node.assert_indexes();
        let status = self.node.status();
        let leads_term = status.leads.then_some(status.term);
        assert_eq!(self.leader.as_ref().map(Leader::term), leads_term, "a leader's state lasts for its term");
        assert!(!status.leads || self.node.has_keys(), "a member without keys does not lead");
        assert!(!status.leads || !self.log.writes().is_presuming(), "a leader counts only what its disk has");
        assert!(!self.log.has_incoming_snapshot(), "an accepted snapshot is installed by the next flush");
    }

    /// Tells clients and other members how far the log has got.
    fn report_progress(&mut self, now: Duration) {
        if let Some(leader) = &mut self.leader {
            leader.handover().update_races(&self.node, now);
            for (member, renewed) in leader.take_answers(&self.node) {
                self.signal(now, member, Kind::Renewed(renewed));
            }
        }
        let disk = OwnDisk { latency: self.log.disk(), is_low: self.admission.is_disk_low(), now };
        self.peers.disk_reports_mut().report_received(&self.node, &mut self.effects, disk);
        self.requests.answer_reads(&self.node, &mut self.effects);
    }

    /// When the caller must flush again even if nothing happens.
    fn wake_at(&mut self, now: Duration) -> Option<Duration> {
        let leader = self.leader_with_parts().and_then(|(leader, mut parts)| leader.wake_at(&mut parts, now));
        [leader, self.requests.wake_at(&self.node), self.elections.failover().wake_at()]
            .into_iter()
            .flatten()
            .min()
    }

    /// How many more requests should wake the core. The first request of each kind always does,
    /// because it starts the timer of its batch.
    fn wake_thresholds(&self, now: Duration) -> WakeThresholds {
        // A write for which there is no space is refused without a delay.
        if self.node.status().leader == 0 || self.admission.low_space(&self.node).is_some() {
            return WakeThresholds::default();
        }
        let mut thresholds = self.requests.wake_thresholds();
        if let Some(leader) = &self.leader {
            (thresholds.renewals, thresholds.writes) =
                leader.queue().wake_thresholds(self.log.should_batch(&self.node, now));
        }
        thresholds
    }
}
