//! Executes the effects of a core in the same order as the server. The member can crash between any
//! two effects.

use super::{FIRST, World, overload};
use crate::bugs::Bug;
use crate::clients::Outcome;
use crate::disk::Job;
use crate::excuses::Excuse;
use crate::invariants::durability::quorum;
use crate::invariants::leaders::Leaders;
use crate::invariants::membership::Membership;
use crate::member::Member;
use crate::network::{Packet, Wire};
use quorate_core::replica::{Effect, Effects, LogPosition, Reply, Token};
use quorate_core::store;
use std::collections::BTreeSet;

impl World {
    /// Whether a known bug makes the member answer a read at once, from its own state.
    pub(super) fn may_read_by_bug(&self, at: usize) -> bool {
        let Some(replica) = &self.members[at].replica else { return false };
        let (status, applied) = (replica.status(), replica.state().applied);
        let committed_in_term = applied.term == status.term;
        match self.options.bug {
            Some(Bug::LocalReads) => true,
            Some(Bug::ReadsBeforeFirstCommit) => status.leads && !committed_in_term,
            Some(Bug::LeaseReads) => status.leads && committed_in_term && applied.index >= status.commit,
            _ => false,
        }
    }

    /// Executes the effects of all inputs since the last flush.
    pub(super) fn flush(&mut self, at: usize) {
        while self.members[at].runs(self.now) {
            let held_until = self.hold_entries(at);
            let member = &mut self.members[at];
            member.dirty = false;
            let now = member.clock.read(self.now);
            let Some(replica) = &mut member.replica else { return };
            let effects = replica.flush(now).expect("no invariant of the core is broken");
            let status = replica.status();
            assert!(replica.has_keys() || !(status.leads || status.healthy), "without keys: {status:?}");
            member.wake_at = effects.wake_at.into_iter().chain(held_until).min();
            let in_future = member.wake_at.is_none_or(|wake| member.clock.when(wake) > self.now);
            assert!(in_future, "the server would spin");
            if let Some((_, reason)) = effects.handed_over {
                self.coverage.note("hand-overs");
                self.note_hand_over(at, reason);
            }
            for healed in &effects.healed {
                self.check_healed(at, healed);
            }
            if self.heals() {
                self.follow_votes(at, &effects.healed);
            }
            self.observe(at, effects.events());
            self.observe_v3(at, &effects.revisions);
            self.observe_services(at, effects.events());
            if self.execute_all(at, effects).is_none() || !self.members[at].dirty {
                return;
            }
        }
    }

    /// Checks the invariants that hold after every step of a core, even if the member crashes
    /// before it executes the effects.
    fn observe(&mut self, at: usize, events: &[store::Outcome]) {
        self.follow_history(at);
        if self.is_checked(at) {
            self.count_step(at);
            for outcome in events {
                self.applied(at as u64 + 1, &outcome.event);
            }
            let Some(replica) = &self.members[at].replica else { return };
            let (status, state) = (replica.status(), replica.state());
            let figures =
                [status.term, status.leader, status.commit, state.applied.index, state.store.digest()];
            self.trace.note(self.now, at, "= term, leader, commit, applied, digest", &figures);
        }
        if let Some(history) = self.history_of(at) {
            self.check_raft(at, history);
        }
    }

    /// Checks a member against the others of its history.
    fn check_raft(&mut self, at: usize, history: usize) {
        // The disks of these members may lack entries that they have acknowledged.
        let is_gone = |id: &u64| {
            self.has_forgotten(history, *id) || (history == FIRST && self.operator.lost.contains(id))
        };
        let gone: Vec<u64> = self.members.iter().map(|member| member.id).filter(is_gone).collect();
        let is_checked = self.is_checked(at);
        let (members, raft) = (&self.members, &mut self.invariants.raft[history]);
        let member = &members[at];
        let Some(replica) = &member.replica else { return };
        let (status, state) = (replica.status(), replica.state());

        let elected = raft.leaders.check(member.id, status);
        self.coverage.note_many("elections", u64::from(elected));
        raft.same_state.digest(state);
        if elected {
            Leaders::complete(replica, &raft.same_state);
            Membership::leads(member.id, state);
        }
        raft.confirmations.step(self.now, member.id, status, state);
        raft.monotonic.step(member.id, member.run, status, state);
        raft.roll_calls.check(state, &mut self.coverage);
        let last_on_disk = |id: u64| {
            if gone.contains(&id) {
                state.applied.index
            } else {
                members[(id - 1) as usize].disk.last_index()
            }
        };
        if raft.membership.check(state, last_on_disk) && is_checked {
            self.operator.check_removal(&member.membership, state);
        }

        // An entry needs a quorum of the membership at the time of its commit. That is the current
        // one, the one before this step, or the one of another member that was the leader.
        let others = members.iter().filter_map(|m| m.replica.as_ref()).map(|r| &r.state().membership);
        let memberships: Vec<_> = [&state.membership, &member.membership].into_iter().chain(others).collect();
        let on_quorum = |index: u64| {
            let stored = members.iter().filter_map(|m| m.disk.term_at(index));
            let terms: BTreeSet<u64> = stored.chain([status.term]).collect();
            terms.into_iter().any(|term| {
                let at = LogPosition { index, term };
                let holds = |id: &u64| {
                    let member = &members[(*id - 1) as usize];
                    gone.contains(id) || member.restored || member.disk.holds(at)
                };
                memberships.iter().any(|membership| quorum(membership, holds))
            })
        };
        let commits = raft.durability.check(member.id, status, state, on_quorum);
        self.members[at].membership = state.membership.clone();
        self.count_commits(history, commits);
        if elected && is_checked {
            self.read_at_deposed_leaders(at, status.term);
        }
    }

    fn applied(&mut self, member: u64, event: &std::sync::Arc<store::Event>) {
        if self.invariants.history.applied(member, event) {
            self.invariants.exactly_once.applied(event);
            let history = &self.invariants.history;
            let refreshed = event.refresh && event.node.expires();
            self.coverage.note_many("refreshes", u64::from(refreshed));
            let due = self.invariants.ttl.applied(event, |index| history.event(index).map(|event| &**event));
            if let Some(due) = due {
                self.check_delay(due, event.time.0);
            }
        }
    }

    /// Executes effects in the order of the server, or in a wrong order with a known bug. Returns
    /// `None` if the member crashed.
    fn execute_all(&mut self, at: usize, effects: Effects) -> Option<()> {
        let mut ordered: Vec<Effect> = Vec::new();
        effects.in_order(|effect| ordered.push(effect));
        if let Some(history) = self.history_of(at) {
            self.invariants.raft[history].roll_calls.observe(at as u64 + 1, &ordered);
        }
        let installs = |effect: &Effect| matches!(effect, Effect::Write(write) if write.install.is_some());
        match self.options.bug {
            Some(Bug::RepliesBeforePublish) => {
                ordered.sort_by_key(|effect| matches!(effect, Effect::Publish));
            }
            Some(Bug::WatchGapAtInstall) if ordered.iter().any(installs) => {
                ordered.retain(|effect| !matches!(effect, Effect::Notify { .. }));
            }
            _ => {}
        }
        for effect in ordered {
            // Crashes are more likely where data becomes durable or a client is answered.
            let matters = !matches!(effect, Effect::Send { .. } | Effect::Publish | Effect::Notify { .. });
            self.maybe_crash_between(at, matters)?;
            self.execute(at, effect);
            self.members[at].replica.as_ref()?;
        }
        self.maybe_checkpoint(at);
        Some(())
    }

    fn execute(&mut self, at: usize, effect: Effect) {
        self.members[at].work_micros += overload::work_of_effect(&effect) * self.options.work_micros;
        match effect {
            Effect::Send { to, mut outgoing } => {
                self.invariants.abandoned.sent(&outgoing.forwarded);
                if self.is_faulty(at) {
                    outgoing.leader_status = self.false_status(at, to).or(outgoing.leader_status);
                }
                self.check_protection_of_renewals(at, &outgoing);
                self.send(at, to, Wire::Frame(Box::new(outgoing), self.members[at].disk.history));
            }
            Effect::Write(write) => self.queue_write(at, write),
            Effect::Publish => {
                let member = &mut self.members[at];
                let replica = member.replica.as_ref().filter(|replica| replica.has_keys());
                member.view = replica.map(|replica| replica.state().store.clone());
            }
            Effect::Participation(change) => {
                self.members[at].disk.objectors = change.objectors;
                self.note_participation(at, change.now);
            }
            Effect::Recoveries => self.save_recoveries(at),
            Effect::Split => self.note_split(at),
            Effect::LostEntries(lost) => {
                let id = at as u64 + 1;
                let emptied =
                    self.operator.lost.contains(&id) || self.has_taken_id(id) || self.may_have_forked;
                let member = &mut self.members[at];
                assert!(!lost || member.restored || emptied, "member {} has lost no entries", member.id);
                (member.disk.lost_entries, member.restored) = (lost, lost);
                if !lost && self.is_checked(at) {
                    self.check_caught_up(at);
                }
            }
            Effect::Unreadable(_) => self.upgrade_outdated(at),
            Effect::AskMembers => self.ask_members(at),
            Effect::Notify { events, cleared } => self.notify_watchers(at, &events, cleared),
            Effect::Reply(reply) => {
                if self.is_own(at, &reply) {
                    return;
                }
                if matches!(reply, Reply::Read { .. }) && self.has_bug(Bug::ReadsJoinLate) {
                    for token in self.clients.reading_at(at) {
                        self.answer(at, Reply::Read { token });
                    }
                }
                self.answer(at, reply);
            }
            Effect::SendSnapshot(snapshot) => {
                self.coverage.note("snapshots sent");
                let history = self.members[at].disk.history;
                self.send(at, snapshot.to, Wire::Snapshot(snapshot.message, snapshot.state, history));
            }
            Effect::ReadLog(read) => self.queue_read(at, read),
            Effect::Compact(upto) => self.queue(at, self.now, Job::Compact(upto)),
        }
    }

    /// Checks that the disk of a member has all entries that the log records as acknowledged.
    fn check_caught_up(&self, at: usize) {
        let Member { id, disk, .. } = &self.members[at];
        let state = self.newest_state();
        let acknowledged = state.and_then(|state| state.acknowledged.get(id)).copied().unwrap_or(0);
        let last = disk.last_index();
        assert!(last >= acknowledged, "member {id} acknowledged {acknowledged}, but its log ends at {last}");
    }

    fn notify_watchers(&mut self, at: usize, events: &[store::Outcome], cleared: bool) {
        if !self.is_checked(at) {
            return;
        }
        let member = &mut self.members[at];
        let Some(view) = &member.view else { return };
        if cleared {
            self.coverage.note("histories cleared");
        } else {
            let first = events.first().map(|outcome| outcome.event.index);
            assert!(
                first.is_none_or(|first| first == member.notified + 1),
                "events do not follow on {}",
                member.notified
            );
        }
        for watcher in self.watchers.iter_mut().filter(|w| w.at == Some(at)) {
            if cleared {
                watcher.resume(view, &mut self.coverage);
            } else {
                for outcome in events {
                    watcher.receive(&outcome.event);
                }
            }
        }
        member.notified = view.index();
    }

    pub(super) fn answer(&mut self, at: usize, reply: Reply) {
        self.check_protection(at, &reply);
        self.answer_v3(at, &reply);
        self.answer_service(at, &reply);
        self.patients.answer(&reply);
        let Member { replica: Some(replica), view, .. } = &self.members[at] else { return };
        // A lease is a promise to a client, which no second history keeps.
        let is_promise = self.is_checked(at) || matches!(reply, Reply::Read { .. });
        if let Some(history) = self.history_of(at).filter(|_| is_promise) {
            self.invariants.raft[history].confirmations.answered(at as u64 + 1, &reply, replica.state());
        }
        self.ledger.answer(&reply, replica.state());
        let (token, outcome): (Token, _) = match reply {
            Reply::Write { token, result } => (token, Outcome::Written(result)),
            Reply::Read { token } => (token, Outcome::Read(view.clone().expect("a read needs the keys"))),
            Reply::Announced { .. } | Reply::WriteV3 { .. } | Reply::AuthChanged { .. } => return,
            Reply::Changed { token, result } => return self.answer_operator(token, &result),
            Reply::Failed { token, reason } => (token, Outcome::Failed(reason)),
        };
        if !self.is_checked(at) {
            return self.clients.forget(token);
        }
        let Self { now, network, invariants, coverage, .. } = self;
        if let Some(excuse) = self.clients.answer(token, outcome, *now, network, invariants, coverage) {
            self.excuse(excuse);
        }
    }

    pub(super) fn send(&mut self, at: usize, to: u64, wire: Wire) {
        if !self.knows(at, to) {
            return;
        }
        let member = &self.members[at];
        if let Wire::Frame(frame, _) = &wire
            && let Some(history) = self.history_of(at)
        {
            let has_forgotten = self.has_forgotten(history, member.id);
            let raft = &mut self.invariants.raft[history];
            if !has_forgotten && raft.promises.sent(frame, member) {
                self.excuses = self.excuses.with(Excuse::RestoredCandidate);
            }
            raft.confirmations.sent(self.now, member.id, frame);
        }
        let has_requests = matches!(&wire, Wire::Frame(frame, _) if !frame.forwarded.is_empty());
        let packet = Packet { from: member.id, to, wire };
        if !self.network.send(self.now, packet, &mut self.rng) && has_requests {
            self.note_lost_requests(at);
        }
    }
}
