//! Decides which messages a member accepts, as `transport` and `server` do. The receiver or members
//! that it lists must know the sender and its data directory, and the sender must have authenticated its
//! identity.

use super::lies::LIAR;
use super::{FIRST, World};
use crate::bugs::Bug;
use crate::excuses::Excuse;
use crate::network::{Packet, Wire};
use quorate_core::proto::peer::{RecoveryProof, Report};
use quorate_core::replica::{
    Input, Participation, Problem, Refused, Replica, Reply, SplitSign, Token, UNLISTED,
};
use raft::eraftpb::{EntryType, Message, MessageType};
use rand::RngExt as _;

/// This bit marks the tokens of announcements.
const ANNOUNCE: u64 = 1 << 62;

/// Average number of ticks between two attempts of a member to connect to all others. If one
/// refuses, the member learns that it may have been removed.
const CONNECT_EVERY_TICKS: u32 = 10;

/// Time until the reports for a survey are processed.
const SURVEY_MS: u64 = 250;

/// Further time until the call to a silent machine fails.
const SILENCE_MS: u64 = 750;

impl World {
    /// Whether a member accepts a message of another one.
    pub(super) fn accepts(&mut self, from: u64, to: u64) -> bool {
        let at = (to - 1) as usize;
        let (sender, receiver) = (&self.members[(from - 1) as usize], &self.members[at]);
        let Some(replica) = &receiver.replica else { return false };
        if !sender.recognizes(receiver) && !self.has_bug(Bug::WipedMemberContinues) {
            // The sender verifies who answers before it sends anything.
            self.network.deliver_at(Packet { from: to, to: from, wire: Wire::Refused }, self.now + 1);
            return false;
        }
        let admitted = replica.roster().admits(from, sender.incarnation, sender.versions().newest);
        let wire = if admitted == Err(Refused::Removed) { Wire::Removed } else { Wire::Refused };
        let admitted = match admitted {
            Ok(()) => true,
            Err(Refused::Replaced) => self.has_bug(Bug::WipedMemberContinues),
            Err(Refused::Removed) => self.has_bug(Bug::RemovedMembersCount),
            Err(Refused::Outdated) => {
                self.upgrade_outdated((from - 1) as usize);
                return false;
            }
            Err(Refused::Unknown) => false,
        };
        if !admitted {
            self.input(at, Input::UnverifiedClaim);
            self.network.deliver_at(Packet { from: to, to: from, wire }, self.now + 1);
            return false;
        }
        // The receiver looks for the sender at its address, once for each run of its process.
        let proof = (from, self.members[(from - 1) as usize].run);
        if !self.members[at].authenticated.contains(&proof) {
            if self.network.is_cut(to, from) {
                return false;
            }
            self.members[at].authenticated.insert(proof);
        }
        self.note_contact(at, (from - 1) as usize);
        true
    }

    /// Processes what needs no admission, and returns the rest.
    pub(super) fn shake_hands(&mut self, at: usize, from: u64, wire: Wire, arrives: bool) -> Option<Wire> {
        if arrives && matches!(wire, Wire::Hello | Wire::ReportRequest) {
            let incarnation = self.members[(from - 1) as usize].incarnation_of(at as u64 + 1);
            self.input(at, Input::Called { from, incarnation, verified: self.options.certificates });
        }
        if arrives && matches!(wire, Wire::Hello | Wire::ReportRequest | Wire::UnlistedRequest) {
            self.name_disputes(at, from);
        }
        match wire {
            Wire::Refused => self.input(at, Input::UnverifiedClaim),
            Wire::Removed => self.input(at, Input::Refused),
            Wire::ReportRequest if arrives => self.send_report(at, from, Wire::Report),
            Wire::UnlistedRequest if arrives => self.send_report(at, from, Wire::UnlistedReport),
            Wire::Report(report) if arrives => self.receive_report(at, from, *report),
            Wire::UnlistedReport(report) if arrives => {
                if let Some((_, reports)) = &mut self.members[at].survey {
                    reports.push((UNLISTED, *report));
                }
            }
            other => return Some(other),
        }
        None
    }

    /// Tells a member which recoveries a caller disputes.
    fn name_disputes(&mut self, at: usize, from: u64) {
        let recoveries =
            self.members[(from - 1) as usize].replica.as_ref().map(|caller| caller.roster().disputed);
        if let Some(recoveries) = recoveries.filter(|recoveries| !recoveries.is_empty()) {
            self.input(at, Input::Disputed { from, recoveries });
        }
    }

    /// Requests reports from the members that the core names.
    pub(super) fn ask_members(&mut self, at: usize) {
        let member = &mut self.members[at];
        let Some(replica) = member.replica.as_ref().filter(|_| member.survey.is_none()) else { return };
        member.survey = Some((self.now + SURVEY_MS, vec![]));
        let own = member.id;
        for to in replica.surveyed() {
            self.network.send(self.now, Packet { from: own, to, wire: Wire::ReportRequest }, &mut self.rng);
        }
        for to in self.unlisted_in_reach(at) {
            self.network.send(self.now, Packet { from: own, to, wire: Wire::UnlistedRequest }, &mut self.rng);
        }
    }

    /// The other members that run where a survey asks. Without a recovery, the transport drops their answers.
    pub(super) fn unlisted_in_reach(&self, at: usize) -> Vec<u64> {
        let replica = self.members[at].replica.as_ref();
        let Some(replica) = replica.filter(|_| self.may_have_forked) else { return vec![] };
        let surveyed = replica.surveyed();
        let is_asked = |id: &u64| {
            surveyed.iter().any(|listed| self.address_of(*listed) == self.address_of(*id))
                || (replica.looks_for_recovery() && (self.options.has_peers || self.is_in_list(*id)))
        };
        let running = self.members.iter().filter(|member| member.replica.is_some()).map(|member| member.id);
        running.filter(|id| *id != at as u64 + 1 && !surveyed.contains(id)).filter(is_asked).collect()
    }

    /// The report of a member, in which it has signed its recoveries.
    pub(super) fn signed_report(&self, at: usize) -> Option<Report> {
        let member = &self.members[at];
        let mut report = member.replica.as_ref()?.report();
        if let Some(recoveries) =
            report.recoveries.as_mut().filter(|_| !self.has_bug(Bug::OnlySurvivorProves))
        {
            recoveries.proofs.extend(recoveries.own.iter().map(|recovery| RecoveryProof {
                recovery: Some(recovery.clone()),
                member: member.id,
                incarnation: member.incarnation,
                peer_urls: vec![super::machines::url_of(self.address_of(member.id))],
                ..RecoveryProof::default()
            }));
        }
        Some(report)
    }

    fn send_report(&mut self, at: usize, asker: u64, wire: fn(Box<Report>) -> Wire) {
        let Some(report) = self.signed_report(at) else { return };
        let answer = Packet { from: self.members[at].id, to: asker, wire: wire(Box::new(report)) };
        self.network.send(self.now, answer, &mut self.rng);
    }

    /// Adds a report to the running survey, unless it comes from an unexpected data directory.
    fn receive_report(&mut self, at: usize, from: u64, report: Report) {
        let (member, sender) = (&self.members[at], &self.members[(from - 1) as usize]);
        if member.is_wiped() && self.has_bug(Bug::WipedMemberContinues) {
            return;
        }
        if !member.recognizes(sender) {
            if sender.is_recorded() {
                self.input(at, Input::SecondCluster { peer: from });
            }
            return;
        }
        if sender.is_wiped()
            && member.replica.as_ref().is_some_and(|replica| replica.roster().get(from).is_some())
        {
            self.note_contact(at, (from - 1) as usize);
        }
        if let Some((_, reports)) = &mut self.members[at].survey {
            reports.push((from, report));
        }
    }

    /// Passes the received reports to the core when the survey ends.
    pub(super) fn finish_survey(&mut self, at: usize) {
        let now = self.now;
        let ended: Vec<_> =
            self.members[at].late_surveys.extract_if(.., |(until, _)| *until <= now).collect();
        for (_, reports) in ended {
            self.input(at, Input::Reports { reports, complete: true });
        }
        let Some((_, mut reports)) = self.members[at].survey.take_if(|(until, _)| *until <= now) else {
            return;
        };
        self.members[at].deceived = false;
        let mut has_heard_truth = false;
        for (_, report) in reports.iter_mut().filter(|(from, _)| *from == LIAR) {
            has_heard_truth = !(self.is_faulty((LIAR - 1) as usize) && self.falsify(report, at));
        }
        let answered: Vec<u64> = reports.iter().map(|(from, _)| *from).collect();
        // A closed port fails at once, but a silent machine delays the end. `lies` cannot follow surveys that overlap.
        let asked = self.members[at].replica.as_ref().map_or_default(Replica::surveyed);
        let is_late = !self.options.faulty_follower
            && asked.iter().any(|id| !answered.contains(id))
            && self.rng.random_range(0..2) == 0;
        if is_late {
            self.members[at].late_surveys.push((now + SILENCE_MS, reports.clone()));
        }
        self.input(at, Input::Reports { reports, complete: !is_late });

        let member = &mut self.members[at];
        let Some(replica) = &mut member.replica else { return };
        // An objection on the disk would return with a crash.
        if has_heard_truth
            && replica.participation() == Participation::Full
            && member.disk.objectors.is_empty()
        {
            self.lies.take_back(member.id);
        }
        let voters = &replica.state().membership.voters;
        if self.options.bug == Some(Bug::SilentVoterObjects) && voters.contains(&member.id) {
            let silent = voters.iter().copied().filter(|id| *id != member.id && !answered.contains(id));
            replica.suspend_for(member.clock.read(now), silent.collect());
        }
    }

    /// Checks that an alarm about a second cluster has a reason.
    pub(super) fn note_split(&mut self, at: usize) {
        let Some(split) = self.members[at].replica.as_ref().and_then(Replica::split) else { return };
        self.trace.note_debug(self.now, at, &split);
        let is_wiped = self.members[at].is_wiped() || self.members[(split.member - 1) as usize].is_wiped();
        if is_wiped || self.may_have_forked {
            return self.coverage.note(match split.sign {
                SplitSign::Entries => "alarms: conflicting entries",
                SplitSign::State => "alarms: a leader with another state",
                SplitSign::DataDirectory => "alarms: a peer with a new history",
                SplitSign::Founding | SplitSign::Recovery => "alarms: another founding",
                SplitSign::Call => "alarms: a caller of an older cluster",
            });
        }
        let has_cause = self.lies.explain_alarm(self.members[at].id, split.member);
        assert!(has_cause || self.options.black_box, "member {} has a false alarm: {split:?}", at + 1);
        self.excuse(Excuse::AlarmByLie);
    }

    /// Checks and records that the participation of a member has changed.
    pub(super) fn note_participation(&mut self, at: usize, now: Participation) {
        self.trace.note_debug(self.now, at, &now);
        match now {
            Participation::Full => self.coverage.note("suspended members resumed"),
            Participation::Suspended(problem) => {
                self.check_suspension(at, problem);
                self.coverage.note("members suspended");
                self.end_watches(at);
            }
            Participation::Ended(Problem::Superseded) => self.give_way(at),
            Participation::Ended(_) if self.members[at].deceived => {
                if self.is_checked(at) && !self.members[at].is_wiped() && !self.is_removed(at as u64 + 1) {
                    self.excuse(Excuse::StoppedByLie);
                }
                // The operator starts it again.
                self.coverage.note("members stopped by a false report");
                self.stop(at, self.now + 1_000, false);
            }
            Participation::Ended(Problem::Removed) => {
                let known = self.is_removed(at as u64 + 1) || self.options.black_box || !self.is_checked(at);
                assert!(known, "member {} stopped as if it was removed", at + 1);
                self.note_removed(at);
            }
            Participation::Ended(Problem::Replaced) => {
                let lost = self.operator.lost.contains(&(at as u64 + 1));
                assert!(
                    lost || self.may_have_forked,
                    "member {} stopped as if its data directory was replaced",
                    at + 1
                );
                self.coverage.note("wiped members rejected");
                // A service manager may start it again.
                self.members[at].stopped = self.healing || self.rng.random_range(0..2) == 0;
                self.stop(at, self.now + 1_000, false);
            }
            Participation::Ended(Problem::Diverged | Problem::Conflict) => {
                assert!(self.may_have_forked, "member {} diverged", at + 1);
                self.coverage.note("alarms: corrupt");
            }
        }
    }

    pub(super) fn is_removed(&self, id: u64) -> bool {
        self.invariants.raft[FIRST].membership.is_removed(id) || self.has_committed_change((id - 1) as usize)
    }

    /// Whether this member's log contains a committed membership change that is not applied. The
    /// member may know of its own removal before any other member applies it.
    fn has_committed_change(&self, at: usize) -> bool {
        self.members[at].replica.as_ref().is_some_and(|replica| {
            let unapplied = replica.state().applied.index + 1..=replica.status().commit;
            replica.log_entries().iter().any(|entry| {
                unapplied.contains(&entry.index) && entry.get_entry_type() != EntryType::EntryNormal
            })
        })
    }

    /// Records that a member knows of its removal. Its process continues, and refuses client
    /// requests.
    pub(super) fn note_removed(&mut self, at: usize) {
        self.coverage.note("members that know of their removal");
        self.members[at].removed = true;
        self.end_watches(at);
    }

    fn end_watches(&mut self, at: usize) {
        for watcher in self.watchers.iter_mut().filter(|w| w.at == Some(at)) {
            watcher.at = None;
            watcher.back_at = self.now + 1;
        }
    }

    /// Whether a member may send to another one, because it lists that member or others reported
    /// it.
    pub(super) fn knows(&self, at: usize, to: u64) -> bool {
        self.members[at].replica.as_ref().is_some_and(|replica| replica.roster().get(to).is_some())
    }

    /// Announces the name of a member, once per run.
    pub(super) fn announce(&mut self, at: usize) {
        let is_short_lived = self.is_short_lived(at as u64 + 1);
        let member = &mut self.members[at];
        if member.announced || member.announcing || member.removed || is_short_lived {
            return;
        }
        member.announcing = true;
        let (name, token) = (format!("m{}", member.id), Token(ANNOUNCE | member.id));
        let client_urls = vec![super::machines::url_of(self.address_of(at as u64 + 1))];
        self.input(at, Input::Announce { token, name, client_urls });
    }

    /// Whether a reply belongs to an announcement of the member itself.
    pub(super) fn is_own(&mut self, at: usize, reply: &Reply) -> bool {
        let (Reply::Announced { token } | Reply::Failed { token, .. }) = reply else { return false };
        if token.0 & ANNOUNCE == 0 {
            return false;
        }
        let member = &mut self.members[at];
        member.announcing = false;
        member.announced |= matches!(reply, Reply::Announced { .. });
        true
    }

    pub(super) fn try_to_connect(&mut self, at: usize) {
        let member = &self.members[at];
        let Some(replica) = &member.replica else { return };
        let is_static = self.options.membership_every_ms == 0 && !self.has_accidents() && !self.heals();
        if is_static || self.rng.random_range(0..CONNECT_EVERY_TICKS) != 0 {
            return;
        }
        let optional = replica.fellow_standbys();
        let peers: Vec<u64> = replica
            .state()
            .members
            .keys()
            .copied()
            .filter(|id| *id != member.id && !optional.contains(id))
            .collect();
        for to in peers {
            self.send(at, to, Wire::Hello);
        }
    }

    /// Implements the bugs in which answers of members without a vote count as answers of a voter.
    pub(super) fn attribute_by_bug(
        &self,
        from: u64,
        at: usize,
        mut messages: Vec<Message>,
    ) -> (u64, Vec<Message>) {
        let member = &self.members[at];
        let Some(state) = member.replica.as_ref().map(Replica::state) else { return (from, messages) };
        let counts_as_voter = match self.options.bug {
            Some(Bug::LearnersCount) => state.membership.learners.contains(&from),
            Some(Bug::RemovedMembersCount) => state.removed.contains(&from),
            Some(Bug::VoteBeforeCaughtUp) if state.membership.learners.contains(&from) => {
                let last = member.replica.as_ref().map_or(0, |r| r.status().commit);
                for m in messages.iter_mut().filter(|m| m.get_msg_type() == MessageType::MsgAppendResponse) {
                    (m.reject, m.index) = (false, m.index.max(last));
                }
                false
            }
            _ => false,
        };
        let others = state.membership.voters.iter().copied().filter(|id| *id != member.id);
        let Some(voter) = others.max().filter(|_| counts_as_voter) else { return (from, messages) };
        let is_answer = |m: &Message| {
            let kind = m.get_msg_type();
            kind == MessageType::MsgAppendResponse || kind == MessageType::MsgRequestVoteResponse
        };
        messages.retain(is_answer);
        for message in &mut messages {
            message.from = voter;
        }
        (voter, messages)
    }
}
