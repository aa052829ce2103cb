//! Chooses the next step of self-healing. `deploy/healing.md` has the rules for operators.
//!
//! The order of the two steps of a swap depends on the old voter. A silent one loses its vote first: with
//! four voters, one of them dead, the quorum would depend on the new one. A living one keeps its vote until
//! its successor has one, so that the cluster can lose a member at any time.

use crate::proto::command::{ChangeKind, HealingReason, Presence};
use crate::replica::state::healing::Healing;
use crate::replica::state::members::MemberInfo;
use std::cmp::Reverse;
use std::time::Duration;

/// A member, as the leader sees it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Seat<'a> {
    pub(super) id: u64,
    pub(super) info: &'a MemberInfo,
    pub(super) is_voter: bool,
    /// The time since its last answer.
    pub(super) silence: Duration,
    /// It has not answered for an election timeout.
    pub(super) is_quiet: bool,
    /// It is a standby that could do the work of a voter at once.
    pub(super) is_ready: bool,
    /// It has answered without a gap for some time.
    pub(super) is_stable: bool,
}

impl Seat<'_> {
    /// Why the member has said that it goes away, if it has.
    fn departure(&self) -> Option<HealingReason> {
        match self.info.description.presence() {
            Presence::Stopping => Some(HealingReason::Stops),
            Presence::Leaving => Some(HealingReason::Leaves),
            Presence::Running | Presence::Unknown => None,
        }
    }

    fn zone(&self) -> &str {
        &self.info.description.zone
    }

    /// Whether both seats seem to belong to the same machine.
    fn resembles(&self, other: &Self) -> bool {
        let (own, other) = (self.info, other.info);
        (!own.name.is_empty() && own.name == other.name)
            || own.peer_urls.iter().any(|url| other.peer_urls.contains(url))
    }
}

/// One change of raft's configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Step {
    /// `Vote`, `Demote` or `Drop`.
    pub(crate) kind: ChangeKind,
    pub(crate) member: u64,
    pub(crate) reason: HealingReason,
    /// The standby that gets a vote in this step or in the next one. It must answer before the step.
    pub(crate) successor: Option<u64>,
}

impl Step {
    fn promote(seat: &Seat, reason: HealingReason) -> Self {
        Self { kind: ChangeKind::Vote, member: seat.id, reason, successor: Some(seat.id) }
    }

    fn demote(seat: &Seat, reason: HealingReason) -> Self {
        Self { kind: ChangeKind::Demote, member: seat.id, reason, successor: None }
    }
}

/// Everything that decides the next step.
pub(super) struct Cluster<'a> {
    pub(super) healing: Healing,
    pub(super) leader: u64,
    pub(super) seats: Vec<Seat<'a>>,
}

impl<'a> Cluster<'a> {
    /// Returns the most urgent step.
    pub(super) fn next_step(&self) -> Option<Step> {
        self.demote_surplus()
            .or_else(|| self.fill_vacancy())
            .or_else(|| self.replace_silent())
            .or_else(|| self.replace_departing())
            .or_else(|| self.drop_standby())
            .or_else(|| self.improve_voters())
    }

    fn voters(&self) -> impl Iterator<Item = &Seat<'a>> {
        self.seats.iter().filter(|seat| seat.is_voter)
    }

    /// Learners that an operator has added as voters hold their places.
    fn intended_voters(&self) -> usize {
        self.seats.iter().filter(|seat| !seat.info.standby).count()
    }

    /// Why a voter counts as gone, if it does.
    fn absence(&self, voter: &Seat) -> Option<HealingReason> {
        let has_stopped = voter.departure().filter(|_| voter.is_quiet);
        has_stopped.or((voter.silence >= self.healing.vote_delay).then_some(HealingReason::Silent))
    }

    /// The number of voters in the zone of a member that want to keep their vote; 0 if it names no zone.
    fn votes_in_zone(&self, seat: &Seat) -> usize {
        let staying = self
            .voters()
            .filter(|voter| voter.departure().is_none() && !voter.info.description.declines_vote);
        staying.filter(|voter| !seat.zone().is_empty() && voter.zone() == seat.zone()).count()
    }

    /// The standby that should get the next vote.
    fn successor(&self) -> Option<&Seat<'a>> {
        let ready = self.seats.iter().filter(|seat| seat.is_ready);
        ready.min_by_key(|seat| (!seat.is_stable, self.votes_in_zone(seat), seat.zone().is_empty()))
    }

    fn stable_successor(&self) -> Option<&Seat<'a>> {
        self.successor().filter(|seat| seat.is_stable)
    }

    /// Ends a swap that began with a promotion, or follows a lower size.
    fn demote_surplus(&self) -> Option<Step> {
        if self.intended_voters() <= self.healing.size || self.voters().count() < 2 {
            return None;
        }
        let worst = self.voters().max_by_key(|voter| {
            let problems = (self.absence(voter).is_some(), voter.departure().is_some(), voter.is_quiet);
            (
                problems,
                voter.info.description.declines_vote,
                self.votes_in_zone(voter),
                voter.id != self.leader,
            )
        })?;
        if let Some(reason) = self.absence(worst).or(worst.departure()) {
            return Some(Step::demote(worst, reason));
        }

        // A working voter does not make room for a learner that may never start.
        let declines = worst.info.description.declines_vote;
        let reason = if declines { HealingReason::Declines } else { HealingReason::TooManyVoters };
        (self.voters().count() > self.healing.size).then(|| Step::demote(worst, reason))
    }

    /// Ends a swap that began with a demotion, or follows a higher size.
    fn fill_vacancy(&self) -> Option<Step> {
        if self.intended_voters() >= self.healing.size {
            return None;
        }
        // One more voter raises the quorum only if their number is odd. Otherwise, even an unsteady one helps.
        let raises_quorum = self.voters().count() % 2 == 1;
        let successor = if raises_quorum { self.stable_successor() } else { self.successor() };
        Some(Step::promote(successor?, HealingReason::TooFewVoters))
    }

    fn replace_silent(&self) -> Option<Step> {
        let (voter, reason) = self.voters().find_map(|voter| Some((voter, self.absence(voter)?)))?;
        Some(Step { successor: Some(self.stable_successor()?.id), ..Step::demote(voter, reason) })
    }

    /// A voter that stops cannot wait until a standby has proved stable.
    fn replace_departing(&self) -> Option<Step> {
        let reason = self.voters().filter(|voter| !voter.is_quiet).find_map(Seat::departure);
        if let Some((reason, successor)) = reason.zip(self.successor()) {
            return Some(Step::promote(successor, reason));
        }

        // Without a successor, only a member that never returns gives up its vote. The size stays.
        let leaving = self.voters().filter(|voter| voter.departure() == Some(HealingReason::Leaves));
        let voter = leaving.max_by_key(|voter| voter.id != self.leader)?;
        (self.voters().count() > 1).then(|| Step::demote(voter, HealingReason::Leaves))
    }

    fn drop_standby(&self) -> Option<Step> {
        let dead = self.seats.iter().filter(|seat| seat.info.is_spare() && seat.is_quiet);
        let droppable = dead.filter_map(|seat| Some((seat, self.reason_to_drop(seat)?)));
        let (seat, reason) = droppable.min_by_key(|(seat, _)| Reverse(seat.silence))?;
        Some(Step { kind: ChangeKind::Drop, member: seat.id, reason, successor: None })
    }

    fn reason_to_drop(&self, standby: &Seat) -> Option<HealingReason> {
        if standby.departure() == Some(HealingReason::Leaves) {
            Some(HealingReason::Leaves)
        } else if standby.silence >= self.healing.remove_delay {
            Some(HealingReason::Expired)
        } else if standby.silence < self.healing.vote_delay {
            None
        } else if self.seats.iter().any(|other| !other.is_quiet && other.resembles(standby)) {
            Some(HealingReason::Superseded)
        } else {
            (self.seats.len() >= self.healing.members_max).then_some(HealingReason::Full)
        }
    }

    /// Begins a swap that can wait until all voters are well.
    fn improve_voters(&self) -> Option<Step> {
        let is_calm = self.voters().all(|voter| !voter.is_quiet && voter.departure().is_none());
        if !is_calm || self.voters().count() != self.intended_voters() {
            return None;
        }
        let successor = self.stable_successor()?;
        if self.voters().any(|voter| voter.info.description.declines_vote) {
            return Some(Step::promote(successor, HealingReason::Declines));
        }

        // With a difference of one, a swap would only exchange the two numbers.
        let most = self.voters().map(|voter| self.votes_in_zone(voter)).max()?;
        let spreads = !successor.zone().is_empty() && self.votes_in_zone(successor) + 2 <= most;
        spreads.then(|| Step::promote(successor, HealingReason::Zones))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::state::StandbyKind;

    /// Each word is a member, and the first one leads. Its first letter is the role: `v` for a voter, `s` for a
    /// spare standby, `m` for one that an operator has added, and `l` for a learner that waits for its vote.
    /// Properties follow after colons.
    fn plan(size: usize, members: &str) -> String {
        let has = |word: &str, property: &str| word.split(':').skip(1).any(|part| part == property);
        let value = |word: &str, name: &str| {
            word.split(':').find_map(|part| part.strip_prefix(name)).unwrap_or("").to_owned()
        };
        let info = |word: &str| {
            let mut info = MemberInfo { name: value(word, "name="), ..MemberInfo::default() };
            info.standby = word.starts_with(['s', 'm']);
            info.standby_kind = if word.starts_with('s') { StandbyKind::Spare } else { StandbyKind::Manual };
            info.description.zone = value(word, "zone=");
            info.description.declines_vote = has(word, "declines");
            info.description.set_presence(match () {
                () if has(word, "stops") => Presence::Stopping,
                () if has(word, "leaves") => Presence::Leaving,
                () => Presence::Running,
            });
            info
        };
        let infos: Vec<_> = members.split(' ').map(info).collect();
        let seats = members.split(' ').zip(&infos).zip(1..).map(|((word, info), id)| {
            let silence = Duration::from_secs(value(word, "silent=").parse().unwrap_or(0));
            let runs = silence.is_zero() && info.description.presence() == Presence::Running;
            let (is_voter, is_ready) = (word.starts_with('v'), runs && info.may_get_vote());
            Seat {
                id,
                info,
                is_voter,
                silence,
                is_quiet: !silence.is_zero(),
                is_ready,
                is_stable: !has(word, "new"),
            }
        });
        let healing = Healing { is_on: true, members_max: 6, ..Healing::off(size) };
        let step = Cluster { healing, leader: 1, seats: seats.collect() }.next_step();
        step.map_or_else(String::new, |step| format!("{:?} {} {:?}", step.kind, step.member, step.reason))
    }

    #[test]
    fn the_next_step_follows_the_rules() {
        for (size, members, expected) in [
            (3, "v v v s", ""),
            // A silent voter.
            (3, "v v v:silent=29 s", ""),
            (3, "v v v:silent=30 s", "Demote 3 Silent"),
            (3, "v v s:silent=30 s", "Vote 4 TooFewVoters"),
            (3, "v v v:silent=9999", ""),
            (3, "v v v:silent=30 s:new m s:declines", ""),
            // A voter that stops or leaves.
            (3, "v v v:stops s:new", "Vote 4 Stops"),
            (3, "v v v:stops v", "Demote 3 Stops"),
            (3, "v:stops v v:stops v", "Demote 3 Stops"),
            (3, "v v v:stops s:stops", ""),
            (3, "v v v:stops:silent=2 s", "Demote 3 Stops"),
            (3, "v:leaves v v:leaves", "Demote 3 Leaves"),
            (3, "v:leaves s:leaves", ""),
            (1, "v:stops s", "Vote 2 Stops"),
            // Another size.
            (5, "v v v s:new", ""),
            (5, "v v v v s:new", "Vote 5 TooFewVoters"),
            (4, "v v v l s", ""),
            (3, "v v v l", ""),
            (3, "v v:silent=2 v v", "Demote 2 TooManyVoters"),
            // Zones, and voters that decline.
            (3, "v:zone=a v:zone=b s:zone=a s:zone=c", "Vote 4 TooFewVoters"),
            (3, "v:zone=a v:zone=b v:zone=c:stops s:zone=a s:zone=c", "Vote 5 Stops"),
            (3, "v:zone=a v:zone=a v:zone=b s:zone=c", "Vote 4 Zones"),
            (3, "v:zone=a v:zone=a v:zone=b v:zone=c", "Demote 2 TooManyVoters"),
            (3, "v:zone=a v:zone=a v:zone=b s:zone=b s", ""),
            (3, "v:zone=a v:zone=a v:zone=b:silent=2 s:zone=c", ""),
            (3, "v:declines v v s", "Vote 4 Declines"),
            (3, "v:declines v v v", "Demote 1 Declines"),
            // Dead standbys.
            (3, "v v v s:silent=1799 m:silent=9999", ""),
            (3, "v v v s:silent=1800", "Drop 4 Expired"),
            (3, "v v v s:leaves:silent=2", "Drop 4 Leaves"),
            (3, "v v v s:name=x:silent=30 s:name=x", "Drop 4 Superseded"),
            (3, "v v v s:silent=30 s:silent=40 s", "Drop 5 Full"),
        ] {
            assert_eq!(plan(size, members), expected, "size {size}: {members}");
        }
    }
}
