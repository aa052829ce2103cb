//! Chooses the next step of self-healing. `deploy/healing.md` has the rules for operators.
//!
//! The order of the two steps of a vote transfer depends on the old voter. One that is silent or stores nothing
//! loses its vote first: with four voters, one of them dead, the quorum would depend on the new one. A working
//! one keeps its vote until its successor has one, so that the cluster can lose a member at any time.
//! For a few round trips during such a transfer, one zone can have two of four votes. If that zone fails just
//! then, writes stop until it returns.
//!
//! Three rules refine the delays:
//!
//! - A silent voter loses its vote at once if a ready standby answers at its address.
//! - A member that has fallen silent three times *flaps*. For ten vote delays, it votes only if no steady standby can.
//! - A silent standby is dropped after the vote delay if the cluster is full, or if a living member has its name or
//!   address.
//!
//! A voter with low disk space gives its vote to a standby whose space is two levels better. With a smaller
//! difference, the votes would circle while all disks are near their reserve.

use crate::proto::command::{ChangeKind, HealingReason, Presence};
use crate::proto::peer::{Outlook, Safety, SpaceLevel};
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
    /// The last entry that it has acknowledged.
    pub(super) matched: u64,
    /// It knows that the last change of the members is committed.
    pub(super) knows_members: bool,
    pub(super) contact: Contact,
    /// It has been absent several times recently.
    pub(super) flaps: bool,
    pub(super) disk: Disk,
    pub(super) space: SpaceLevel,
    pub(super) fitness: Fitness,
}

/// How a member answers the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Contact {
    /// It has not answered for this time, which is more than an election timeout.
    Quiet(Duration),
    /// It answers, but only since a short time.
    Recent,
    /// It has answered without a gap for some time.
    Stable,
}

/// Whether a member stores the entries that it gets. This says nothing about a quiet member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Disk {
    Stores,
    /// It has stored nothing for an election timeout.
    Stuck,
    /// It has been stuck for the vote delay, and for much longer than the others need for an entry.
    Failed,
}

/// Whether a member without a vote could do the work of a voter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fitness {
    /// Its disk is full or broken, or entries do not get through to it.
    Unfit,
    /// Its disk and its link are no obstacle.
    Fit,
    /// It is also a standby that could take a vote at once.
    Ready,
}

impl Seat<'_> {
    fn is_quiet(&self) -> bool {
        self.silence().is_some()
    }

    /// The time since the last answer of a quiet member.
    fn silence(&self) -> Option<Duration> {
        if let Contact::Quiet(silence) = self.contact { Some(silence) } else { None }
    }

    fn is_ready(&self) -> bool {
        self.fitness == Fitness::Ready
    }

    /// Why the member has said that it goes away, if it has.
    fn departure(&self) -> Option<HealingReason> {
        self.info.departure()
    }

    fn zone(&self) -> &str {
        &self.info.description.zone
    }

    /// Whether the member has not described itself yet, and so may be in any zone.
    fn has_unknown_zone(&self) -> bool {
        self.zone().is_empty() && self.info.description.presence() == Presence::Unknown
    }

    /// Whether both seats seem to belong to the same machine.
    fn resembles(&self, other: &Self) -> bool {
        (!self.info.name.is_empty() && self.info.name == other.info.name) || self.has_address_of(other)
    }

    fn has_address_of(&self, other: &Self) -> bool {
        self.info.peer_urls.iter().any(|url| other.info.peer_urls.contains(url))
    }

    /// The level of a disk that is below its reserve.
    fn shortage(&self) -> Option<SpaceLevel> {
        (self.space >= SpaceLevel::Low).then_some(self.space)
    }

    /// Whether the member answers, and stores entries.
    fn works(&self) -> bool {
        !self.is_quiet() && self.disk == Disk::Stores
    }

    /// Whether the member works, and has not said that it goes away.
    fn stays(&self) -> bool {
        self.works() && self.departure().is_none()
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
            .or_else(|| self.replace_low_on_space())
            .or_else(|| self.drop_standby())
            .or_else(|| self.improve_voters())
    }

    /// Tells machines that have just started whether an update may continue. The result has no attendance.
    pub(super) fn outlook(&self, term: u64) -> Outlook {
        if !self.healing.guards_updates() {
            return Outlook::default();
        }
        let dependable = self.voters().filter(|voter| voter.stays() && voter.knows_members);
        let mut matched: Vec<u64> = dependable.map(|voter| voter.matched).collect();
        matched.sort_unstable_by_key(|index| Reverse(*index));

        let awaited = self.voters().find(|voter| !voter.stays());
        let has_help = self.has_help();
        let safety = Safety {
            safe_index: matched.get(self.quorum()).copied().unwrap_or(0),
            is_repairing: has_help && (awaited.is_some() || self.voters().count() < self.healing.size),
            awaited_voter: awaited.map_or(0, |voter| voter.id),
            term,
        };
        let has_spare_voter = self.voters().filter(|voter| voter.works()).count() > self.quorum();
        // The report names the members that cannot help, because it says nothing about one that joins later.
        let helpless = if has_help || has_spare_voter { Vec::new() } else { self.members() };
        Outlook { safety: Some(safety), helpless, ..Outlook::default() }
    }

    fn members(&self) -> Vec<u64> {
        self.seats.iter().map(|seat| seat.id).collect()
    }

    /// Whether self-healing could make up for a missing voter.
    fn has_help(&self) -> bool {
        let has_vacancy = self.intended_voters() < self.healing.size || !self.voters().all(Seat::stays);
        let is_full = self.seats.len() >= self.healing.members_max;
        let may_help = |seat: &Seat| match seat {
            Seat { is_voter: true, .. } => false,
            // A machine that forwards may get the place of this standby.
            Seat { contact: Contact::Quiet(_), .. } => has_vacancy && is_full && seat.info.is_spare(),
            Seat { fitness: Fitness::Unfit, .. } => false,
            // A member that has restarted may still be listed as stopping, so that does not count.
            _ => !seat.info.standby || (has_vacancy && seat.info.may_get_vote()),
        };
        self.voters().count() > self.healing.size || self.seats.iter().any(may_help)
    }

    fn quorum(&self) -> usize {
        self.voters().count() / 2 + 1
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
        let Some(silence) = voter.silence() else {
            return (voter.disk == Disk::Failed).then_some(HealingReason::Silent);
        };
        if let Some(reason) = voter.departure() {
            Some(reason)
        } else if voter.flaps || silence >= self.healing.vote_delay {
            Some(HealingReason::Silent)
        } else {
            // Two processes cannot answer at one address, so the machine has got a new disk.
            let is_replaced = self.seats.iter().any(|other| other.is_ready() && other.has_address_of(voter));
            is_replaced.then_some(HealingReason::Superseded)
        }
    }

    /// The number of voters in the zone of a member that want to keep their vote; 0 if it names no zone.
    fn votes_in_zone(&self, seat: &Seat) -> usize {
        let staying = self.voters().filter(|voter| {
            voter.departure().is_none() && !voter.info.description.declines_vote && voter.shortage().is_none()
        });
        staying.filter(|voter| !seat.zone().is_empty() && voter.zone() == seat.zone()).count()
    }

    /// The standby that should get the next vote.
    fn successor(&self) -> Option<&Seat<'a>> {
        self.successor_with(SpaceLevel::Filling)
    }

    /// The same among the standbys whose disks are at most at this level.
    fn successor_with(&self, space: SpaceLevel) -> Option<&Seat<'a>> {
        let ready = self.seats.iter().filter(|seat| seat.is_ready() && seat.space <= space);
        ready.min_by_key(|seat| {
            let zone = (self.votes_in_zone(seat), seat.zone().is_empty());
            (seat.contact != Contact::Stable, seat.flaps, zone, seat.space)
        })
    }

    /// The successor for a vote transfer that can wait until all voters work.
    fn optional_successor(&self, space: SpaceLevel) -> Option<&Seat<'a>> {
        let are_voters_well =
            self.voters().all(Seat::stays) && self.voters().count() == self.intended_voters();
        self.successor_with(space)
            .filter(|seat| are_voters_well && seat.contact == Contact::Stable && !seat.flaps)
    }

    fn stable_successor(&self) -> Option<&Seat<'a>> {
        self.successor().filter(|seat| seat.contact == Contact::Stable)
    }

    /// Ends a vote transfer that began with a promotion, or follows a lower size.
    fn demote_surplus(&self) -> Option<Step> {
        if self.intended_voters() <= self.healing.size || self.voters().count() < 2 {
            return None;
        }
        let worst = self.voters().max_by_key(|voter| {
            let problems = (self.absence(voter).is_some(), voter.departure().is_some(), !voter.works());
            (
                problems,
                voter.info.description.declines_vote,
                voter.shortage(),
                voter.flaps,
                self.votes_in_zone(voter),
                voter.id != self.leader,
            )
        })?;
        if let Some(reason) = self.absence(worst).or(worst.departure()) {
            return Some(Step::demote(worst, reason));
        }

        // A working voter does not make room for a learner that may never start.
        let reason = match worst {
            voter if voter.info.description.declines_vote => HealingReason::Declines,
            voter if voter.shortage().is_some() => HealingReason::LowSpace,
            voter if voter.flaps => HealingReason::Silent,
            _ => HealingReason::TooManyVoters,
        };
        (self.voters().count() > self.healing.size).then(|| Step::demote(worst, reason))
    }

    /// Ends a vote transfer that began with a demotion, or follows a higher size.
    fn fill_vacancy(&self) -> Option<Step> {
        if self.intended_voters() >= self.healing.size {
            return None;
        }
        // One more voter raises the quorum only if their number is odd. Otherwise, even an unsteady one helps.
        let raises_quorum = self.voters().count() % 2 == 1;
        // A dead voter is replaced before the cluster grows. Three voters survive a failure, but not beside a dead fourth.
        let grows = self.intended_voters() + 1 < self.healing.size;
        if raises_quorum && grows && !self.voters().all(Seat::works) {
            return None;
        }
        let successor = if raises_quorum { self.stable_successor() } else { self.successor() };
        Some(Step::promote(successor?, HealingReason::TooFewVoters))
    }

    fn replace_silent(&self) -> Option<Step> {
        let (voter, reason) = self.voters().find_map(|voter| Some((voter, self.absence(voter)?)))?;
        Some(Step { successor: Some(self.stable_successor()?.id), ..Step::demote(voter, reason) })
    }

    /// A voter that stops cannot wait until a standby has proved stable.
    fn replace_departing(&self) -> Option<Step> {
        let reason = self.voters().filter(|voter| !voter.is_quiet()).find_map(Seat::departure);
        if let Some((reason, successor)) = reason.zip(self.successor()) {
            return Some(Step::promote(successor, reason));
        }

        // Without a successor, only a member that never returns gives up its vote. The size stays.
        let leaving = self.voters().filter(|voter| voter.departure() == Some(HealingReason::Leaves));
        let voter = leaving.max_by_key(|voter| voter.id != self.leader)?;
        (self.voters().count() > 1).then(|| Step::demote(voter, HealingReason::Leaves))
    }

    fn replace_low_on_space(&self) -> Option<Step> {
        let worst = self.voters().filter_map(Seat::shortage).max()?;
        let needed = if worst == SpaceLevel::Exhausted { SpaceLevel::Filling } else { SpaceLevel::Ample };
        Some(Step::promote(self.optional_successor(needed)?, HealingReason::LowSpace))
    }

    fn drop_standby(&self) -> Option<Step> {
        let spares = self.seats.iter().filter(|seat| seat.info.is_spare());
        let droppable = spares.filter_map(|seat| Some((seat, self.reason_to_drop(seat)?)));
        let (seat, reason) = droppable.min_by_key(|(seat, _)| Reverse(seat.silence()))?;
        Some(Step { kind: ChangeKind::Drop, member: seat.id, reason, successor: None })
    }

    fn reason_to_drop(&self, standby: &Seat) -> Option<HealingReason> {
        let silence = standby.silence()?;
        if standby.departure() == Some(HealingReason::Leaves) {
            Some(HealingReason::Leaves)
        } else if silence >= self.healing.remove_delay {
            Some(HealingReason::Expired)
        } else if silence < self.healing.vote_delay {
            None
        } else if self.seats.iter().any(|other| !other.is_quiet() && other.resembles(standby)) {
            Some(HealingReason::Superseded)
        } else {
            (self.seats.len() >= self.healing.members_max).then_some(HealingReason::Full)
        }
    }

    /// Begins a vote transfer that can wait until all voters are well.
    fn improve_voters(&self) -> Option<Step> {
        if self.voters().any(|voter| voter.info.description.declines_vote) {
            return Some(Step::promote(
                self.optional_successor(SpaceLevel::Filling)?,
                HealingReason::Declines,
            ));
        }

        // A member that has lost its vote for lack of space must not get it back while it is near its reserve.
        let successor = self.optional_successor(self.voters().map(|voter| voter.space).min()?)?;
        if self.voters().any(|voter| voter.flaps) {
            return Some(Step::promote(successor, HealingReason::Silent));
        }

        // With a difference of one, a vote transfer would only exchange the two numbers.
        let most = self.voters().map(|voter| self.votes_in_zone(voter)).max()?;
        let unknown = self.voters().filter(|voter| voter.has_unknown_zone()).count();
        let spreads = !successor.zone().is_empty() && self.votes_in_zone(successor) + unknown + 2 <= most;
        spreads.then(|| Step::promote(successor, HealingReason::Zones))
    }
}

#[cfg(test)]
#[path = "plan_tests.rs"]
mod tests;
