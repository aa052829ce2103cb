//! Detects that there are two histories with the id of this cluster.
//!
//! Raft cannot prevent this if members forget what they have acknowledged:
//!
//! ```text
//!  L  ... w                      w is committed: L and X have it. Then L stops.
//!  X  ... w --> restored ... v   X and Y elect a leader, and commit v in the place of w.
//!  Y  ...                    v
//! ```
//!
//! `raft` would let L follow this leader, and apply later entries to a state that contains w.
//!
//! Two members are in *conflict* if one of them has a proof of another history: committed positions
//! that exclude each other (`history`), different entries at one position, or different data
//! directories for one member. They raise an alarm and exchange no more messages, so both keep their
//! data. A member is suspended if the voters without a conflict are no majority. So a faulty member
//! can only exclude itself.
//!
//! Signs without a proof, such as the call of an unknown host, only raise the alarm for some time.

use crate::proto::peer::{Position, Report};
use crate::replica::core::Replica;
use crate::replica::log::position::LogPosition;
use crate::replica::participation::history::POSITIONS_MAX;
use crate::replica::participation::verdict::{Split, SplitSign, digests_differ, incarnation_in};
use crate::replica::state::State;
use raft::StateRole;
use raft::eraftpb::{Entry, Message, MessageType};
use std::time::Duration;
use xxhash_rust::xxh3::xxh3_64;

/// How long the alarm lasts after the last sign without a proof. Members call each other every second.
const SUSPICION: Duration = Duration::from_secs(10);

impl Replica {
    /// Checks a valid message. Returns whether `raft` may process it.
    pub(crate) fn fits_history(&mut self, now: Duration, message: &Message) -> bool {
        if message.get_msg_type() != MessageType::MsgAppend {
            return true;
        }
        let (log, term) = (self.raw.store(), self.raw.raft.term);
        let differs = |entry: &Entry| {
            log.get(entry.index).is_some_and(|own| own.term == entry.term && own.data != entry.data)
        };
        let before = LogPosition { index: message.index, term: message.log_term };
        let mut positions = std::iter::once(before).chain(message.entries.iter().map(LogPosition::of));
        let excluded = positions.find(|position| self.history.excludes(*position));
        if excluded.is_some_and(|at| at.index <= message.commit) || message.entries.iter().any(differs) {
            self.on_conflict(message.from);
            return false;
        }
        // Uncommitted entries prove nothing: their sender may have been deposed. `raft` tells it so
        // if its term is lower.
        if excluded.is_some() && message.term >= term {
            self.suspect_split(now, message.from, SplitSign::Entries);
            self.on_unverified_claim();
            return false;
        }
        true
    }

    /// Lets the receiver of a snapshot check that it loses no committed entries. `raft` ignores the
    /// entries of this message.
    pub(crate) fn add_history(&self, snapshot: &mut Message) {
        let entry = |LogPosition { index, term }| Entry { index, term, ..Entry::default() };
        snapshot.entries = self.history.positions().map(entry).collect();
    }

    /// Whether a snapshot comes from another history than the state that it would replace.
    pub(crate) fn is_foreign_snapshot(&self, message: &Message, state: &State) -> bool {
        message.entries.iter().any(|entry| self.history.excludes(LogPosition::of(entry)))
            || state.members.iter().any(|(id, info)| self.knows_other_data(*id, info.incarnation))
    }

    /// Updates the conflicts with the report of a peer.
    pub(crate) fn compare_history(&mut self, from: u64, report: &Report) {
        let (own, raft) = (self.config.id, &self.raw.raft);
        let committed = report.committed.iter().take(POSITIONS_MAX);
        let mut committed = committed.map(|&Position { index, term }| LogPosition { index, term });
        // Both histories have a leader with the same term.
        let is_unknown_own_entry = |at: LogPosition| {
            raft.state == StateRole::Leader && at.term == raft.term && at.index > raft.raft_log.last_index()
        };
        if committed.clone().any(is_unknown_own_entry) {
            self.on_conflict(from);
        }
        let mut members = report.membership.iter().flat_map(|membership| &membership.members);
        // Members that have never met cannot have a corrupt copy of the same history.
        let have_met = self.incarnation_of(from) != 0
            || report.membership.as_ref().is_some_and(|theirs| incarnation_in(theirs, own) != 0);
        let own_hash = committed.clone().next_back().and_then(|position| self.entry_hash(position));
        let differs = own_hash.is_some_and(|hash| ![0, hash].contains(&report.entry_hash))
            || committed.any(|position| self.history.excludes(position))
            || members.any(|member| self.knows_other_data(member.id, member.incarnation))
            || (!have_met && digests_differ(report, &self.state, &self.survey.digests));
        self.conflicts.on_report(from, differs, report.conflicts.contains(&own));
        self.forget_foreign_leader();
    }

    /// The hash of the entry at a position, if the log contains it.
    pub(crate) fn entry_hash(&self, at: LogPosition) -> Option<u64> {
        let entry = self.raw.store().get(at.index).filter(|entry| entry.term == at.term)?;
        Some(xxh3_64(&entry.data))
    }

    /// Whether this member knows another data directory for another member. 0 is an unknown one.
    fn knows_other_data(&self, member: u64, incarnation: u64) -> bool {
        member != self.config.id
            && incarnation != 0
            && ![0, incarnation].contains(&self.incarnation_of(member))
    }

    /// The data directory that a member has announced, or 0.
    pub(crate) fn incarnation_of(&self, member: u64) -> u64 {
        self.state.members.get(&member).map_or(0, |info| info.incarnation)
    }

    /// A message of this peer proves that it has another history.
    pub(crate) fn on_conflict(&mut self, peer: u64) {
        self.conflicts.on_message(peer);
        self.forget_foreign_leader();
        self.on_unverified_claim();
    }

    fn forget_foreign_leader(&mut self) {
        let raft = &mut self.raw.raft;
        if self.conflicts.contains(raft.leader_id) {
            raft.become_follower(raft.term, raft::INVALID_ID);
        }
    }

    /// Whether the voters that may share the history of this member are no majority.
    pub(crate) fn is_outvoted(&self) -> bool {
        let voters = &self.state.membership.voters;
        let foreign = voters.iter().filter(|id| self.conflicts.contains(**id)).count();
        foreign > 0 && 2 * foreign >= voters.len()
    }

    /// Raises the alarm for some time. The first sign stays, so that callers cannot flood the log.
    pub(crate) fn suspect_split(&mut self, now: Duration, member: u64, sign: SplitSign) {
        let first = self.conflicts.suspicion.map_or(Split { member, sign }, |(split, _)| split);
        self.conflicts.suspicion = Some((first, now + SUSPICION));
    }

    /// Raises or ends the alarm.
    pub(crate) fn update_split(&mut self, now: Duration) {
        let (state, introduced) = (&self.state, &self.survey.introduced);
        let conflicts = &mut self.conflicts;
        conflicts.retain(|id| state.members.contains_key(&id) || introduced.contains_key(&id));
        conflicts.suspicion.take_if(|(_, until)| *until <= now);
        let proven = conflicts.first().map(|member| Split { member, sign: SplitSign::Entries });
        let split = proven.or(conflicts.suspicion.map(|(split, _)| split));
        self.effects.split |= std::mem::replace(&mut conflicts.alarm, split) != split;
    }

    /// Why there seem to be two clusters with the id of this one.
    pub fn split(&self) -> Option<Split> {
        self.conflicts.alarm
    }
}
