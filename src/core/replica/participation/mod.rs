//! Decides whether this member takes part in its cluster. It may have been removed, its state may
//! differ from the others, or its disk may have been restored from an old copy.
//!
//! Anyone can claim that this member was removed, that its data directory was replaced, or that its
//! state differs. A claim alone has no effect. This member then asks all members that it lists, at
//! the addresses in its own state ([`Effect::AskMembers`](super::Effect::AskMembers)), and
//! their answers decide:
//!
//! | answers of the other listed members | this member |
//! | --- | --- |
//! | a majority confirms the problem (for a different state: a majority of all voters) | stops permanently |
//! | one confirms a removal that is committed in this member's own log | stops permanently |
//! | some confirm a problem, and none contradicts | is suspended: it keeps its data, does not vote or serve, and asks again |
//! | one objects, and no member that shares a history with both refutes it (`objections`) | is suspended, or stops if its log is empty |
//! | before a restart, a removal was confirmed, and one of those members has not taken it back | is suspended |
//! | half of the voters have another history (`split`) | is suspended |
//! | one proves a recovery, and no old member expects a leader (`recovery`) | stops permanently |
//! | anything else | takes part |
//!
//! For the other members, a suspended member behaves as if it was partitioned: its core neither
//! receives nor sends messages. It continues when another member contradicts the claim. So in a
//! cluster of three or more that have announced their data directories, a single faulty member can
//! at worst suspend another one, and only while no other member answers.
//!
//! If one of two voters is removed, only the other one can confirm that. A learner may know of the
//! commit before that voter has it on its disk.
//!
//! The answers also contain members that were added while this one was away. One of them may be the
//! leader, so this member accepts their messages before its own state lists them
//! ([`Roster`](super::Roster)).
//!
//! A member that has just started asks before it votes, so that a member whose data was deleted
//! does not vote twice in a term. It waits at most one election timeout for the answers.
//!
//! Members also ask periodically without a claim. This also detects a leader whose state differs.
//!
//! Two members that were removed while they were away may confirm each other's membership. They
//! have no leader, so they acknowledge no writes. Such a confirmation stops counting when two other
//! members of one cluster report that its sender was removed, or when the sender is suspended because
//! of such reports or of an objection.
//!
//! `rollback` describes a member whose disk was restored from an old copy.

mod conflicts;
mod history;
mod introductions;
pub(crate) mod objections;
pub(crate) mod recovery;
pub(crate) mod recovery_proofs;
pub(crate) mod recovery_watch;
mod rollback;
mod schedule;
mod split;
mod survey;
pub(crate) mod verdict;

use crate::proto::peer::StateDigest;
use crate::replica::config::Recovered;
use crate::replica::effects::Effects;
use crate::replica::failure::Failure;
use crate::replica::log::position::LogPosition;
use crate::replica::node::RaftNode;
use crate::replica::participation::conflicts::Conflicts;
use crate::replica::participation::history::History;
use crate::replica::participation::introductions::Introductions;
use crate::replica::participation::recovery_watch::RecoveryWatch;
use crate::replica::participation::schedule::Schedule;
use crate::replica::participation::verdict::{Participation, ParticipationChange, Problem};
use crate::replica::state::State;
use crate::replica::state::members::{MemberInfo, Roster};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

/// The digest of the state is kept at log indexes that are multiples of this, so that members can
/// compare theirs.
const DIGEST_EVERY: u64 = 64;

/// Whether this member takes part, and the evidence for that.
#[derive(Debug, Default)]
pub(crate) struct Participant {
    participation: Participation,
    /// See `objections`.
    objectors: BTreeSet<u64>,
    /// During this suspension, two members of one cluster have reported the removal of this one.
    is_reported_removed: bool,
    schedule: Schedule,
    /// Ticks since this member started, also while it was suspended.
    ticks: u64,
    /// Whether this member has received answers since it started, or has waited long enough.
    has_surveyed: bool,
    introductions: Introductions,
    /// Digests of this member's state at recent log indexes.
    digests: VecDeque<StateDigest>,
    history: History,
    conflicts: Conflicts,
    recovery: RecoveryWatch,
    /// This member lacks entries that it acknowledged, see `rollback`.
    has_lost_entries: bool,
    /// The end of the longest log, if all other members answered the last survey.
    longest_log: Option<LogPosition>,
    /// The highest term in the first survey that all other members have answered since the start.
    first_highest_term: Option<u64>,
}

impl Participant {
    pub(crate) fn new(id: u64, recovered: &Recovered, effects: &mut Effects) -> Self {
        let Recovered { state, base, entries, lost_entries, .. } = recovered;
        let applied = entries.iter().map(LogPosition::of).take_while(|at| at.index <= state.applied.index);
        let history = std::iter::once(*base).chain(applied).collect();
        let mut participant = Self { history, has_lost_entries: *lost_entries, ..Self::default() };
        // If there is only one voter, no other member relies on its acknowledgements.
        if state.membership.voters == [id] {
            participant.set_lost_entries(effects, false);
        }
        participant
    }

    pub(crate) fn participation(&self) -> Participation {
        self.participation
    }

    pub(crate) fn takes_part(&self) -> bool {
        self.participation == Participation::Full
    }

    pub(crate) fn recovery(&self) -> &RecoveryWatch {
        &self.recovery
    }

    pub(crate) fn recovery_mut(&mut self) -> &mut RecoveryWatch {
        &mut self.recovery
    }

    /// Records a verdict. Returns whether it differs from the last one.
    pub(crate) fn accept(&mut self, effects: &mut Effects, verdict: ParticipationChange) -> bool {
        if verdict.now == self.participation && verdict.objectors == self.objectors {
            return false;
        }
        self.participation = verdict.now;
        self.objectors.clone_from(&verdict.objectors);
        effects.participation = Some(verdict);
        true
    }

    /// The error for requests while this member does not take part.
    pub(crate) fn failure(&self) -> Failure {
        match self.participation {
            Participation::Ended(Problem::Removed) => Failure::Removed,
            Participation::Ended(Problem::Superseded) => Failure::Suspended,
            Participation::Ended(_) => Failure::Diverged,
            _ => Failure::Suspended,
        }
    }

    /// The members that may send messages to this one.
    pub(crate) fn roster(&self, node: &RaftNode) -> Roster {
        // A member of the recovered cluster only knows of a dispute. Its calls must raise no alarm.
        let mut disputed = self.recovery.saved().disputed.clone();
        disputed.retain(|id| !self.recovery.is_past(*id));
        Roster { introduced: Arc::clone(self.introductions.members()), disputed, ..node.state().roster() }
    }

    /// Processes [`Input::Introduced`](crate::replica::Input::Introduced).
    pub(crate) fn introduce(
        &mut self,
        node: &RaftNode,
        effects: &mut Effects,
        members: BTreeMap<u64, MemberInfo>,
    ) {
        effects.publish |= self.introductions.set_found_by_token(node, members);
    }

    /// Starts a survey soon, because someone made a claim that contradicts the state of this member.
    pub(crate) fn on_unverified_claim(&mut self) {
        self.schedule.hurry();
    }

    /// Members compare their histories as soon as they meet.
    pub(crate) fn on_connected(&mut self, peer: u64) {
        self.conflicts.on_connected(peer);
        self.schedule.hurry();
        // An election may follow at once, and needs the survey.
        if self.recovery.is_stranded() {
            self.schedule.start_now();
        }
    }

    /// Whether this member may vote. After a start, it must first receive answers of other members,
    /// or wait for an election timeout. It does not vote while it is about to give way to a recovered member.
    pub(crate) fn may_vote(&self, node: &RaftNode) -> bool {
        (self.has_surveyed && self.recovery.followed.is_none()) || node.state().members.len() < 2
    }

    /// Starts a survey if one is due.
    pub(crate) fn tick(
        &mut self,
        node: &RaftNode,
        effects: &mut Effects,
        is_own_removal_committed: bool,
        has_lost_leader: bool,
    ) {
        self.ticks += 1;
        self.has_surveyed |= self.ticks > node.election_ticks();

        // If this member knows no leader, the leader may be a new member that it does not list yet.
        // If the removal of this member is committed, another member must confirm it.
        let is_suspended = matches!(self.participation, Participation::Suspended(_));
        if is_suspended
            || is_own_removal_committed
            || node.status().leader == 0
            // A standby does not forget its leader.
            || has_lost_leader
            || self.conflicts.alarm().is_some()
        {
            self.schedule.hurry();
        }
        if self.schedule.tick() && (node.state().members.len() > 1 || self.conflicts.has_proof()) {
            effects.ask_members = true;
        }
    }

    /// Stores the applied position, and its digest if the index is a multiple of [`DIGEST_EVERY`].
    pub(crate) fn on_applied(&mut self, node: &RaftNode) {
        let state = node.state();
        self.history.push(state.applied);
        let index = state.applied.index;
        if index.is_multiple_of(DIGEST_EVERY) {
            self.digests.push_back(StateDigest { index, digest: state.store.digest() });
            if self.digests.len() > node.thresholds().digests {
                self.digests.pop_front();
            }
        }
    }

    pub(crate) fn on_snapshot_installed(&mut self, state: &State) {
        self.history.push(state.applied);
    }
}
