//! Plays what the program does for `quorate recover` and `-force-new-cluster`, and when a member gives way.

use super::faults::PAUSE_MS;
use super::histories::Origin;
use super::{TICK_MS, World};
use crate::bugs::Bug;
use crate::excuses::Excuse;
use crate::member::Member;
use crate::network::STRAGGLER_MS;
use quorate_core::proto::peer::Report;
use quorate_core::replica::{
    CommandVersions, Input, LogPosition, Obstacle, Participation, Recovered, Recovery, Replica, Survivor,
    Survivors, UNLISTED,
};
use rand::RngExt as _;
use std::cmp::Reverse;
use std::time::Duration;

impl World {
    /// Runs `quorate recover` on these machines at the same moment. Returns those that continue alone.
    pub(super) fn recover(&mut self, machines: &[usize]) -> Vec<usize> {
        let running: Vec<usize> =
            machines.iter().copied().filter(|at| self.members[*at].runs(self.now)).collect();
        let plans: Vec<_> =
            running.into_iter().filter_map(|at| Some((at, self.plan_recovery(at)?))).collect();
        let accepted: Vec<usize> = plans.iter().map(|(at, _)| *at).collect();
        for (at, survivors) in plans {
            self.stop_in_order(at);
            self.members[at].must_recover = Some(survivors);
        }
        if accepted.len() > 1 {
            self.coverage.note("recoveries on two machines at once");
        }
        accepted
    }

    fn plan_recovery(&mut self, at: usize) -> Option<Survivors> {
        let member = &self.members[at];
        let replica = member.replica.as_ref().expect("the member runs");
        let report_of = |id: u64| {
            let other = &self.members[(id - 1) as usize];
            let is_cut = self.network.is_cut(member.id, id) || self.network.is_cut(id, member.id);
            let answers = other.runs(self.now) && !is_cut && member.recognizes(other);
            Some((id, self.signed_report((id - 1) as usize).filter(|_| answers)?))
        };
        let reports: Vec<(u64, Report)> = replica.surveyed().into_iter().filter_map(report_of).collect();
        let unlisted = self.unlisted_in_reach(at).into_iter().filter_map(report_of);
        let all: Vec<_> = unlisted.map(|(_, report)| (UNLISTED, report)).chain(reports.clone()).collect();
        let assessed = replica.assess_recovery(&all);
        self.trace.note_debug(self.now, at, &assessed);
        self.coverage.note(match &assessed {
            Ok(_) => "recoveries accepted",
            Err(Obstacle::NoData) => "recoveries refused: no data",
            Err(Obstacle::HasLeader | Obstacle::OtherHasLeader(_)) => "recoveries refused: a leader",
            Err(Obstacle::CanElect) => "recoveries refused: a quorum",
            Err(Obstacle::Recovered(_)) => "recoveries refused: done already",
            Err(Obstacle::Disowned(_) | Obstacle::Refused) => "recoveries refused: disowned",
            Err(Obstacle::NewerLog(_)) => "recoveries refused: a newer log",
        });

        let survivors = assessed.ok()?;
        let mut better =
            self.better_survivors(member.id, &reports.iter().map(|(id, _)| *id).collect::<Vec<_>>());
        for (id, _) in &reports {
            let other = self.members[(id - 1) as usize].replica.as_ref().expect("it has answered");
            let takes_part = other.participation() == Participation::Full;
            assert!(
                !(takes_part && other.status().healthy),
                "member {id} has a leader, but {} recovers",
                member.id
            );
            let has_more = takes_part && other.state().applied.index > survivors.last.index;
            better.extend((has_more && !self.may_have_forked).then_some(*id));
        }
        for id in better {
            assert!(self.is_removed(id), "member {id} is the better survivor than {}", self.members[at].id);
            self.excuse(Excuse::RemovedMemberHasMore);
        }
        Some(survivors)
    }

    /// The members that answer, and have a newer log than the survivor, or the same one and a lower id.
    fn better_survivors(&self, survivor: u64, answering: &[u64]) -> Vec<u64> {
        let replica = |id: u64| self.members[(id - 1) as usize].replica.as_ref().expect("the member runs");
        let rank = |id: u64| {
            let last = replica(id).log_entries().last().map_or(replica(id).state().applied, LogPosition::of);
            (last.term, last.index, Reverse(id))
        };
        let is_out = |id: u64| {
            replica(id).participation() != Participation::Full
                || answering.iter().chain([&survivor]).any(|at| replica(*at).state().removed.contains(&id))
        };
        answering.iter().copied().filter(|id| !is_out(*id) && rank(*id) > rank(survivor)).collect()
    }

    /// Restarts a member, which first finishes its writes.
    pub(super) fn stop_in_order(&mut self, at: usize) {
        self.members[at].disk.finish_writes();
        self.stop(at, self.now + 1, false);
    }

    /// Carries out the order of an operator at a start. Returns `None` if the process dies meanwhile.
    pub(super) fn obey_order(&mut self, at: usize, recovered: Recovered) -> Option<Recovered> {
        let repeats = self.has_bug(Bug::FlagActsAtEachStart);
        let member = &mut self.members[at];
        let plan = member.must_recover.take();
        let invites = plan.is_some();
        let is_forced = member.has_flag && (repeats || !member.disk.had_flag);
        if !invites && !is_forced {
            return Some(recovered);
        }

        let Recovered { mut state, entries, hard_state, clock, lost_entries, .. } = recovered;
        state
            .replay_with(&CommandVersions { newest: u32::MAX, ..CommandVersions::default() }, &entries)
            .expect("the log is valid");
        let survivor = Survivor {
            id: member.id,
            peer_urls: vec![super::machines::url_of(self.address_of(at as u64 + 1))],
            highest: LogPosition { term: hard_state.term, ..state.applied },
            recovery: self.rng.random_range(1..=u64::MAX),
            invites,
            answering_urls: plan.map_or_default(|survivors| survivors.answering_urls),
        };
        let (alone, recovery) = survivor.continue_alone(state);
        self.trace.note_debug(self.now, at, &recovery);
        self.begin_history();
        let member = &mut self.members[at];
        member.disk.objectors.clear();
        member.disk.recoveries.own.extend(Some(recovery).filter(|recovery| !recovery.abandoned.is_empty()));
        if !self.healing && self.options.crash_at_write > 0 && self.rng.random_range(0..8) == 0 {
            self.coverage.note("recoveries interrupted");
            member.down_until = self.now + TICK_MS;
            return None;
        }
        self.leave_history(at);
        let history = self.add_history(Origin::Recovery);
        let member = &mut self.members[at];
        member.disk.reset(&alone);
        member.disk.history = Some(history);
        // `-force-new-cluster` also works on a member that was removed.
        member.removed = false;
        self.errors.recoveries.extend(member.disk.recoveries.own.last().map(|it| (member.id, it.clone())));
        Some(Recovered { clock, lost_entries, ..alone })
    }

    pub(super) fn save_recoveries(&mut self, at: usize) {
        let member = &mut self.members[at];
        let saved = member.replica.as_ref().expect("the member runs").recoveries().clone();
        assert!(self.options.errors.is_some() || saved.disputed.is_empty(), "a needed recovery is disputed");
        for recovery in &saved.disputed {
            self.errors.disputed_at.entry((member.id, *recovery)).or_insert(self.now);
        }
        member.disk.recoveries = saved;
    }

    /// Call before a member gets an input. Records the disputes in reports that also prove their recovery.
    pub(super) fn note_disputes(&mut self, at: usize, input: &Input) {
        let (member, Input::Reports { reports, .. }) = (&mut self.members[at], input) else { return };
        if member.replica.as_ref().is_none_or(|it| matches!(it.participation(), Participation::Ended(_))) {
            return;
        }
        let is_only_unlisted = reports.iter().all(|(from, _)| *from == UNLISTED);
        let of_others = reports.iter().filter(|(_, report)| !report.lists(at as u64 + 1));
        for recoveries in of_others.filter_map(|(_, report)| report.recoveries.as_ref()) {
            for proof in &recoveries.proofs {
                if let Some(Recovery { id, .. }) = proof.recovery
                    && recoveries.disputed.contains(&id)
                    && member.incarnation_of(proof.member) == proof.incarnation
                    && member.shown_disputes.insert(id)
                {
                    let is_new = !member.disk.recoveries.disputed.contains(&id);
                    self.coverage
                        .note_if(is_new && is_only_unlisted, "disputes that only an unlisted member shows");
                }
            }
        }
    }

    /// The first recovery in the history of `survivor` that is newer than the state of `member`.
    ///
    /// Returns `None` unless `member` knows the survivor, and the survivor itself was recovered since that state.
    pub(super) fn later_recovery<'a>(member: &Member, survivor: &'a Member) -> Option<&'a Recovery> {
        let (removed, recoveries) = (&member.replica.as_ref()?.state().removed, &survivor.disk.recoveries);
        let is_later = |recovery: &&Recovery| !recovery.abandoned.iter().all(|id| removed.contains(id));
        let knows_survivor = member.incarnation_of(survivor.id) == survivor.incarnation;
        let own = recoveries.own.iter().find(is_later).filter(|_| knows_survivor)?;
        // The survivor may have joined a member that was started with `-force-new-cluster`, which nobody follows.
        let trusted =
            recoveries.proofs.iter().filter(|it| member.incarnation_of(it.member) == it.incarnation);
        let inherited = trusted.filter_map(|proof| proof.recovery.as_ref()).filter(is_later);
        [own].into_iter().chain(inherited).min_by_key(|recovery| recovery.last_term)
    }

    /// The member stops. If its cluster heals itself, the machine moves the data aside, and joins with a new id.
    pub(super) fn give_way(&mut self, at: usize) {
        let member = &self.members[at];
        let replica = member.replica.as_ref().expect("the member runs");
        let successor = replica.successor().expect("a superseded member has a successor");
        self.check_giving_way(member, replica, successor.member);
        let (id, state) = (member.id, replica.state());
        let heals = state
            .healing
            .map_or(state.applied <= LogPosition::FOUNDING && self.heals(), |healing| healing.is_on);
        self.coverage.note("members that give way");
        if successor.lost_entries > 0 {
            self.coverage.note("members that give way with newer entries");
        }

        self.stop_in_order(at);
        self.ledger.move_aside(&self.members[at].disk);
        self.lose(at);
        if heals {
            let new = self.add_machine_at(id);
            self.machines.follows.insert(new, successor.peer_urls);
            self.start_machine(new);
        }
    }

    fn check_giving_way(&self, member: &Member, replica: &Replica, survivor: u64) {
        let id = member.id;
        let timeout = Duration::from_millis(self.options.election_ticks * TICK_MS);
        let has_leader =
            replica.last_leader_contact().is_some_and(|at| member.clock.read(self.now) < at + timeout);
        assert!(!has_leader, "member {id} gives way, although it has a leader");

        let is_later = |it: &Recovery| !it.abandoned.iter().all(|id| replica.state().removed.contains(id));
        let made =
            self.errors.recoveries.iter().filter(|(by, it)| *by == survivor && it.invites && is_later(it));
        let mut made = made.peekable();
        assert!(
            made.peek().is_some(),
            "member {id} gives way without a recovery, or after -force-new-cluster"
        );
        assert!(
            !made.all(|(_, it)| self.is_disputed(member, survivor, it)),
            "member {id} gives way after a dispute"
        );
    }

    /// Whether a member must know of a dispute, because a report has shown it, or all that can prove the
    /// recovery know of it.
    fn is_disputed(&self, member: &Member, survivor: u64, recovery: &Recovery) -> bool {
        // The last report of a member may be older than its knowledge of the dispute.
        let is_old = |at: &u64| at + STRAGGLER_MS + 2 * PAUSE_MS.end < self.now;
        let knows =
            |member: &Member| self.errors.disputed_at.get(&(member.id, recovery.id)).is_some_and(is_old);
        let proves = |member: &&Member| {
            let mut proofs = member.disk.recoveries.proofs.iter();
            member.id == survivor || proofs.any(|proof| proof.recovery.as_ref() == Some(recovery))
        };
        member.disk.recoveries.disputed.contains(&recovery.id)
            || member.shown_disputes.contains(&recovery.id)
            || self.members.iter().filter(proves).all(knows)
    }
}
