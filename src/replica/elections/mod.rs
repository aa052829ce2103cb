//! Decides when this member campaigns, and handles changes of the leader.

pub(crate) mod failover;
pub(crate) mod turns;

use crate::replica::core::Replica;
use crate::replica::effects::RaftStatus;
use crate::replica::failure::Failure;
use crate::replica::handover::races::Races;
use crate::replica::log::latency::DiskHealth;
use crate::replica::replication::commit_broadcast::CommitBroadcast;
use crate::replica::replication::probes::Probes;
use crate::replica::ttl::promises::Promises;
use crate::replica::ttl::shortest_ttl::Lifetimes;
use raft::StateRole;
use rand::RngExt as _;
use std::time::Duration;

/// A new leader expires no keys for this many ticks, so that the other members can send it the renewals
/// that they hold.
const EXPIRY_GRACE_TICKS: u32 = 2;

impl Replica {
    /// Whether `raft` may campaign. It would panic
    /// - after this member received a snapshot and before the snapshot is on disk, because `hup`
    ///   reads the log from `applied`, and the snapshot has replaced that part;
    /// - if the only voter, which wins at once, does not have its whole log on disk.
    pub(crate) fn may_campaign(&self) -> bool {
        let (raft, log) = (&self.raw.raft, &self.raw.raft.raft_log);
        let wins_at_once = raft.state != StateRole::Leader && raft.prs().is_singleton();
        self.writes.may_campaign()
            && self.has_keys()
            && self.rollback.may_lead(self.raw.store().last_position())
            && raft.snap().is_none()
            && !(wins_at_once && log.persisted != log.last_index())
    }

    pub(crate) fn tick(&mut self, now: Duration) {
        // `raft` never lets a removed voter campaign. With raft's tick, it could also ignore all requests
        // for its vote.
        let may_campaign = self.may_campaign() && !self.removal_pending;
        // A member with a slow disk leaves the first election timeout to the others.
        let is_reluctant = self.raw.raft.leader_id != 0 && self.pace.health(now) != DiskHealth::Normal;
        if self.raw.raft.state == StateRole::Leader || (may_campaign && !is_reluctant) {
            self.draw_election_timeout();
            self.raw.tick();
            self.campaign_early();
        } else {
            self.tick_without_campaign();
        }
        // The tick may have ended this member's term as the leader.
        self.update_status(now);
        self.changes.tick(now, self.config.election_ticks as u64);
        self.links.tick(self.changes.ticks, self.pace.recent_write(), &self.changes.last_heard);
        self.tick_windows(now);
        self.tick_survey();
        self.tick_capacity();
        self.tick_disk(now);
        self.tick_follower_status(now);
        self.hand_over_if_outdone(now);
        self.compact();
        let mut failed = Vec::new();
        self.pending.tick(now, |token, sent| {
            failed.push((token, if sent { Failure::Timeout } else { Failure::NoLeader }));
        });
        let no_leader = self.status.leader == 0;
        self.reads.tick(now, |token| {
            failed.push((token, if no_leader { Failure::NoLeader } else { Failure::Timeout }));
        });
        for (token, reason) in failed {
            self.fail(token, reason);
        }
        self.ask_about_late_writes(now);
        self.tick_contact(now);
        if self.clock.is_ready_leader() {
            let time = self.state.time;
            self.lifetimes.forget_before(self.state.next_deadline().map_or(time, |next| next.min(time)));
            self.announce_promises(now);
            self.send_leader_status(now);
        }
        self.send_pings(now);
    }

    /// Replaces raft's tick while this member may not campaign.
    ///
    /// After an election timeout without contact, the member forgets its leader. Otherwise `raft`
    /// would ignore all vote requests, even those of the same leader after a restart.
    fn tick_without_campaign(&mut self) {
        self.raw.raft.election_elapsed += 1;
        let has_leader = self.raw.raft.leader_id != raft::INVALID_ID;
        if has_leader && self.raw.raft.election_elapsed >= self.config.election_ticks {
            self.forget_leader();
        }
    }

    /// Lets this follower accept vote requests again.
    pub(crate) fn forget_leader(&mut self) {
        if self.rollback.lost_entries {
            self.record_vote_for_leader();
        }
        self.raw.raft.become_follower(self.raw.raft.term, raft::INVALID_ID);
    }

    /// Replaces raft's random election timeout with one from the seed of this member. `raft` reads
    /// it only in `tick`.
    pub(crate) fn draw_election_timeout(&mut self) {
        let raft = &mut self.raw.raft;
        let current = (raft.term, raft.state, raft.leader_id);
        if self.election.drawn_for != current {
            self.election.drawn_for = current;
            let ticks = self.config.election_ticks;
            self.election.timeout = self.rng.random_range(ticks..2 * ticks);
        }
        raft.set_randomized_election_timeout(self.election.timeout);
    }

    pub(crate) fn campaign_early(&mut self) {
        let Some(ticks) = self.election.early else { return };
        if self.raw.raft.leader_id != 0 {
            self.election.early = None;
            return;
        }
        let voters = &self.state.membership.voters;
        let reachable =
            voters.iter().filter(|id| **id == self.config.id || self.connected.contains(id)).count();
        if reachable * 2 <= voters.len() || !voters.contains(&self.config.id) || !self.may_vote() {
            return;
        }
        if ticks > 1 {
            self.election.early = Some(ticks - 1);
            return;
        }
        self.election.early = None;
        // If this fails, this member campaigns after the normal timeout.
        let _ = self.raw.campaign();
    }

    /// Updates the status, and handles a change of leader or term.
    pub(crate) fn update_status(&mut self, now: Duration) {
        self.catch_up.on_applied(self.state.applied.index);
        let raft = &self.raw.raft;
        // The wait for space says nothing about the speed of the disk, and has its own alarm.
        let disk = if self.writes.disk_full { DiskHealth::Normal } else { self.pace.health(now) };
        let status = RaftStatus {
            term: raft.term,
            leader: raft.leader_id,
            leads: raft.state == StateRole::Leader,
            commit: raft.raft_log.committed,
            low_space: self.status.low_space,
            healthy: self.is_healthy() && disk != DiskHealth::Stalled && !self.contact.reads_starve,
            disk,
            // A leader that has just failed cannot correct what it has told this member.
            can_stop: self.contact.can_stop
                && (raft.leader_id == self.config.id || self.connected.contains(&raft.leader_id)),
        };
        let before = std::mem::replace(&mut self.status, status);
        if (before.term, before.leader) != (status.term, status.leader) {
            self.pending.resend_all();
            self.reads.restart();
            self.forget_leader_capacity();
            self.catch_up.on_leader_changed();
            self.contact.can_stop = false;
            self.contact.unheard_ticks = 0;
            if before.leads {
                // Other members send their queued requests again, and this member still has its own
                // in `pending`.
                self.clock.on_step_down(now);
                self.queue.clear();
                self.changes.clear();
                self.expiry_index = 0;
                self.races = Races::default();
                self.promises = Promises::default();
            }
            self.placement.on_leader_changed();
            self.backlogs.clear();
            self.probes = Probes::default();
            self.rollback.recorded = None;
            self.expiry_not_before = Duration::ZERO;
            // Clients of followers may wait for entries of the previous leader, or for the first entry
            // of this one.
            let awaited = self.raw.raft.raft_log.last_index();
            self.commit_broadcast = CommitBroadcast { awaited, ..CommitBroadcast::default() };
        }
        if status.leads && !self.clock.is_ready_leader() && self.state.applied.term == status.term {
            // This leader has applied the first entry of its term, and so all earlier entries. It
            // knows the latest time in the log.
            self.clock.on_elected(status.term, self.state.time, now);
            self.lifetimes = Lifetimes::new(&self.state.store, self.clock.read(now));
            self.expiry_time = self.state.time;
            self.promises.is_heir = self.witness.has_note;
            if !self.is_single_voter() {
                self.expiry_not_before = now + self.config.tick * EXPIRY_GRACE_TICKS;
            }
            // Not only with the next tick: reads would return old data until then.
            self.on_leader_contact(now, false);
            self.reads.restart();
        }
        // Last, because it depends on the new role.
        self.status.low_space = self.last_known_low_space();
    }
}
