//! A leader hands over when another member would serve the cluster clearly better.
//!
//! For the network, it compares its own standing with those that the others report (`peers::links`).
//!
//! For the disk, the evidence is an entry that is committed before this leader has it: the others
//! are then a quorum that is faster without it. The leader *loses* that race if it needs more than
//! four times as long as they did. It never loses if all disks are equally slow, if the network is
//! the slow part, or if the quorum needs its disk. A new leader would gain nothing in these cases.
//!
//! | the leader | for this many election timeouts |
//! | --- | --- |
//! | has lost each race | 2 |
//! | has lost a race, and still waits for that write | 0.5; after 2, the next leader may have an unreliable disk |
//! | reaches fewer voters than another member | 2 |
//! | has four times the round trip to a quorum | 3; or 30 if its own writes may have filled its links |
//!
//! A member that has handed over does not get the leadership back soon: it reports that its disk is
//! unreliable (`follower_status`), or that it was slow (`placement`). A leader that an operator has chosen
//! stays, unless it becomes clearly worse than it was then.
//!
//! A hand-over is Raft's transfer of the leadership, so a wrong estimate costs only an election.

pub(crate) mod placement;
pub(crate) mod races;
pub(crate) mod transfer;

use crate::replica::core::Replica;
use crate::replica::handover::placement::{Choice, HandoverReason, advantage};
use crate::replica::handover::races::Races;
use raft::ProgressState;
use std::time::Duration;

/// Why this leader should hand over, and to which members.
struct Verdict {
    reason: HandoverReason,
    candidates: Vec<u64>,
    /// Whether any follower is better than this leader.
    is_urgent: bool,
}

impl Replica {
    /// Must run after each proposal and each change of the committed or the persisted index.
    pub(crate) fn update_races(&mut self, now: Duration) {
        let log = &self.raw.raft.raft_log;
        if self.status.leads {
            self.races.update(now, log.last_index(), log.committed, log.persisted);
        }
    }

    /// An operator asks this leader to hand over.
    pub(crate) fn move_leader(&mut self, now: Duration, to: u64) {
        if to == self.config.id {
            self.on_chosen(now, self.status.term);
        } else if self.transfer_leadership_to(|id| id == to) {
            self.placement.wanted = Some(to);
        }
    }

    /// An operator wants this member to lead in this term.
    pub(crate) fn on_chosen(&mut self, now: Duration, term: u64) {
        let standing = self.links.standing(self.config.id, &self.state.membership.voters);
        self.placement.choice = Some(Choice { term, standing, has_slow_disk: self.pace.is_unreliable(now) });
    }

    /// Applies the table in the documentation of this module. Runs with each tick.
    pub(crate) fn hand_over_if_outdone(&mut self, now: Duration) {
        if !self.config.hands_over || !self.status.leads || self.raw.raft.lead_transferee.is_some() {
            return;
        }
        self.placement.choice.take_if(|choice| choice.term != self.status.term);
        let of_network = self.judge_network(now);
        let Some(Verdict { reason, mut candidates, is_urgent }) = self.judge_disk(now).or(of_network) else {
            return;
        };
        // The next leader would begin the snapshot again.
        let gets_snapshot =
            self.raw.raft.prs().iter().any(|(id, progress)| {
                progress.state == ProgressState::Snapshot && self.is_recently_active(*id)
            });
        if gets_snapshot && !is_urgent {
            return;
        }
        candidates.retain(|id| self.is_suitable(*id, is_urgent));
        if !self.transfer_leadership_to(|id| candidates.contains(&id)) {
            return;
        }
        if reason == HandoverReason::RoundTrip && self.placement.attempts == 0 {
            self.placement.on_too_slow(now, self.config.election_timeout());
        }
        // No writes are proposed during a transfer. If it fails, the next one needs new evidence.
        self.races = Races::default();
        self.placement.evidence = Duration::ZERO;
        self.placement.attempts += 1;
        self.effects.handed_over = self.raw.raft.lead_transferee.map(|to| (to, reason));
    }

    fn is_suitable(&self, id: u64, is_urgent: bool) -> bool {
        let raft = &self.raw.raft;
        raft.prs().get(id).is_some_and(|progress| progress.matched >= raft.raft_log.committed)
            && !self.links.lacks_quorum(id, &self.state.membership.voters)
            && !self.capacity.low_peers.contains_key(&id)
            && (is_urgent || !self.slow_peers.contains_key(&id))
    }

    fn judge_disk(&self, now: Duration) -> Option<Verdict> {
        let (timeout, waited) = (self.config.election_timeout(), self.pace.waited(now));
        let has_lost_for = |time| self.races.has_lost(now) && waited >= time;
        let is_urgent = has_lost_for(timeout * 2);
        let is_slow = has_lost_for(timeout / 2) || self.races.has_lost_all_for(timeout * 2, now);
        let is_accepted = self.placement.choice.is_some_and(|choice| choice.has_slow_disk);
        if !is_urgent && (!is_slow || is_accepted) {
            return None;
        }
        let mut candidates = self.state.membership.voters.clone();
        candidates.retain(|id| is_urgent || !self.would_hand_back(*id));
        Some(Verdict { reason: HandoverReason::Disk, candidates, is_urgent })
    }

    /// Whether a member would return the leadership because of its network.
    fn would_hand_back(&self, id: u64) -> bool {
        let standing = |id| self.links.standing(id, &self.state.membership.voters);
        let both = standing(id).zip(standing(self.config.id));
        both.is_some_and(|(theirs, own)| advantage(theirs, own, self.config.tick).is_some())
    }

    fn judge_network(&mut self, now: Duration) -> Option<Verdict> {
        let (timeout, verdict) = (self.config.election_timeout(), self.compare_standings());
        if self.room_in_window() == 0 {
            self.placement.last_full = Some(now);
        }
        let placement = &mut self.placement;
        placement.observe(now, verdict.is_some(), timeout / 2);
        let verdict = verdict?;
        let timeouts = match verdict.reason {
            HandoverReason::Reach => 2,
            _ if placement.last_full.is_some_and(|full| now < full + timeout * 3) => 30,
            _ => 3,
        };
        let needed = timeout * timeouts * (placement.attempts + 1);
        placement.evidence = placement.evidence.min(needed);
        (placement.evidence == needed).then_some(verdict)
    }

    /// Finds the members that are better placed at this moment.
    fn compare_standings(&self) -> Option<Verdict> {
        let (voters, tick) = (&self.state.membership.voters, self.config.tick);
        let others = || voters.iter().copied().filter(|id| *id != self.config.id);
        // An older program answers no pings, and would look unreachable.
        if others().any(|id| self.is_recently_active(id) && !self.links.knows_signals(id)) {
            return None;
        }
        let own = self.links.standing(self.config.id, voters)?;
        let accepted = self.placement.choice.and_then(|choice| choice.standing);
        if accepted.is_some_and(|accepted| advantage(own, accepted, tick).is_none()) {
            return None;
        }
        let advantage_of = |id: u64| {
            let reason = advantage(own, self.links.standing(id, voters)?, tick)?;
            (reason == HandoverReason::Reach || !self.links.report(id)?.was_slow).then_some(reason)
        };
        [HandoverReason::Reach, HandoverReason::RoundTrip].into_iter().find_map(|reason| {
            let candidates: Vec<u64> = others().filter(|id| advantage_of(*id) == Some(reason)).collect();
            (!candidates.is_empty()).then_some(Verdict { reason, candidates, is_urgent: false })
        })
    }
}
