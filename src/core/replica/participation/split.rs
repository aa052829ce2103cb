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
//! that exclude each other (`history`), different entries at one position, different foundings
//! (`state::lineage`), or different data directories for one member. They raise an alarm and exchange no more messages, so both keep their
//! data. A member is suspended if the voters without a conflict are no majority. So a faulty member
//! can only exclude itself.
//!
//! Signs without a proof, such as the call of an unknown host, only raise the alarm for some time.
//!
//! # Limits
//!
//! The manual gives operators rules against these accidents. `rollback` lists two more.
//!
//! - A majority is wiped, or the member that began the cluster alone, and no member with data
//!   answers within an election timeout. An empty cluster accepts writes until the members meet.
//! - The flags of wiped members name only each other. Both clusters then serve clients, with the
//!   alarm. Only a single empty member is suspended, and only if the caller has a certificate.
//! - An initial member is wiped before the others have recorded its data directory, which they do when
//!   it first gets healthy. They accept it, and it may vote twice. Until then, the false reports of one
//!   member can also suspend others in a cluster of any size.
//! - In the timeline above, the new leader compacts its log and restarts before L returns. It may
//!   then overwrite the last copy of w with a snapshot, and raises no alarm.
//! - A member is restored while the leader is dead. It does not vote until there is a leader or all
//!   others answer, so two of three members elect none.
//! - A member dies while another one is being removed. The leader checks who runs only when it gets
//!   the request, so this can cost the quorum.
//! - After a recovery, a majority of the old members starts again, and is a second cluster. That happens
//!   after `-force-new-cluster`, or if they get no proof of the recovery (`recovery_proofs`).

use crate::proto::peer::{LeaderStatus, Position, Report};
use crate::replica::borrowed;
use crate::replica::effects::Effects;
use crate::replica::log::position::LogPosition;
use crate::replica::node::RaftNode;
use crate::replica::participation::Participant;
use crate::replica::participation::history::POSITIONS_MAX;
use crate::replica::participation::verdict::{Split, SplitSign, digests_differ, incarnation_in};
use crate::replica::state::State;
use crate::replica::state::lineage::Lineage;
use raft::StateRole;
use raft::eraftpb::{Entry, Message};
use std::time::Duration;
use xxhash_rust::xxh3::xxh3_64;

/// How long the alarm lasts after the last sign without a proof, at least. Members call each other every second.
const SUSPICION_MIN: Duration = Duration::from_secs(10);

/// The same in election timeouts, by which a leader looks for other clusters.
const SUSPICION_TIMEOUTS: u32 = 10;

impl Participant {
    /// Whether a peer has another history. No messages are exchanged with it.
    pub(crate) fn has_conflict(&self, peer: u64) -> bool {
        self.conflicts.contains(peer)
    }

    /// Adds the founding of this leader to an append.
    pub(crate) fn add_founding(node: &RaftNode, append: &mut Message) {
        borrowed::set_founding(append, node.state().newest_founding());
    }

    /// Checks a valid append. Returns whether `raft` may process it.
    pub(crate) fn check_append(&mut self, node: &mut RaftNode, now: Duration, append: &Message) -> bool {
        let differs = |entry: &Entry| {
            node.log().get(entry.index).is_some_and(|own| own.term == entry.term && own.data != entry.data)
        };
        let before = LogPosition { index: append.index, term: append.log_term };
        let mut positions = std::iter::once(before).chain(append.entries.iter().map(LogPosition::of));
        let excluded = positions.find(|position| self.history.excludes(*position));
        // After a recovery, the leader must be able to find out that this member needs a snapshot.
        let (ours, theirs) = (node.state().newest_founding(), borrowed::founding(append));
        let is_foreign = ours != 0
            && ![0, ours].contains(&theirs)
            && (before.index <= node.committed()
                || node.raft().raft_log.match_term(before.index, before.term));
        if is_foreign
            || excluded.is_some_and(|at| at.index <= append.commit)
            || append.entries.iter().any(differs)
        {
            self.on_conflict(node, append.from);
            return false;
        }

        // Uncommitted entries prove nothing: their sender may have been deposed. `raft` tells it so
        // if its term is lower.
        if excluded.is_some() && append.term >= node.raft().term {
            self.suspect_split(node, now, append.from, SplitSign::Entries);
            self.on_unverified_claim();
            return false;
        }
        true
    }

    /// Checks the status of this member's leader. Returns whether it belongs to the same history.
    pub(crate) fn check_leader_status(
        &mut self,
        node: &mut RaftNode,
        from: u64,
        status: &LeaderStatus,
    ) -> bool {
        // A leader sends its commit index only after it has committed an entry of its term.
        let committed = LogPosition { index: status.commit, term: status.term };
        if committed.index > 0 && self.history.excludes(committed) {
            self.on_conflict(node, from);
            return false;
        }
        if status.digest_index == node.applied() && status.digest != node.state().store.digest() {
            self.on_unverified_claim();
        }
        true
    }

    /// Lets the receiver of a snapshot check that it loses no committed entries.
    pub(crate) fn add_history(&self, snapshot: &mut Message) {
        borrowed::set_history(snapshot, self.history.positions());
    }

    /// Returns whether a snapshot comes from the same history as the state that it would replace.
    pub(crate) fn check_snapshot(&mut self, node: &mut RaftNode, message: &Message, state: &State) -> bool {
        let is_foreign = borrowed::history(message).any(|position| self.history.excludes(position))
            || own_lineage(node).excludes(&state.lineage())
            || state.members.iter().any(|(id, info)| knows_other_data(node, *id, info.incarnation));
        if is_foreign {
            self.on_conflict(node, message.from);
        }
        !is_foreign
    }

    /// Updates the conflicts with the report of a peer.
    pub(super) fn compare_history(&mut self, node: &mut RaftNode, from: u64, report: &Report) {
        let committed = report.committed.iter().take(POSITIONS_MAX);
        let mut committed = committed.map(|&Position { index, term }| LogPosition { index, term });

        // Both histories have a leader with the same term.
        let raft = node.raft();
        let is_unknown_own_entry = |at: LogPosition| at.term == raft.term && at.index > node.last_index();
        if raft.state == StateRole::Leader && committed.clone().any(is_unknown_own_entry) {
            self.on_conflict(node, from);
        }

        // Members that have never met cannot have a corrupt copy of the same history, so different
        // digests show another one.
        let have_met = node.state().incarnation_of(from) != 0
            || report.membership.as_ref().is_some_and(|theirs| incarnation_in(theirs, node.id()) != 0);
        let mut members = report.membership.iter().flat_map(|membership| &membership.members);
        let own_hash = committed.clone().next_back().and_then(|position| entry_hash(node, position));
        let differs = own_hash.is_some_and(|hash| ![0, hash].contains(&report.entry_hash))
            || committed.any(|position| self.history.excludes(position))
            || own_lineage(node).excludes(&Lineage::of_report(report))
            || members.any(|member| knows_other_data(node, member.id, member.incarnation))
            || (!have_met && digests_differ(report, node.state(), &self.digests));
        self.conflicts.on_report(from, differs, report.conflicts.contains(&node.id()));
        self.forget_foreign_leader(node);
    }

    /// A message of this peer proves that it has another history.
    fn on_conflict(&mut self, node: &mut RaftNode, peer: u64) {
        self.conflicts.on_message(peer);
        self.forget_foreign_leader(node);
        self.on_unverified_claim();
    }

    fn forget_foreign_leader(&self, node: &mut RaftNode) {
        if self.conflicts.contains(node.raft().leader_id) {
            node.become_leaderless();
        }
    }

    /// Whether the voters that may share the history of this member are no majority.
    pub(super) fn is_outvoted(&self, node: &RaftNode) -> bool {
        !node.voters().is_empty() && !node.has_quorum_of(|id| !self.conflicts.contains(id))
    }

    /// Raises the alarm for some time.
    pub(crate) fn suspect_split(&mut self, node: &RaftNode, now: Duration, member: u64, sign: SplitSign) {
        let duration = SUSPICION_MIN.max(node.config().election_timeout().saturating_mul(SUSPICION_TIMEOUTS));
        self.conflicts.suspect(now.saturating_add(duration), Split { member, sign });
    }

    /// Ends the conflicts with unlisted members that have not answered a complete survey. Their introduction may
    /// last for ever, and an operator cannot remove them.
    pub(crate) fn forget_silent_strangers(&mut self, node: &RaftNode, has_answered: impl Fn(u64) -> bool) {
        self.conflicts.retain(|id| node.is_member(id) || has_answered(id));
    }

    /// Raises or ends the alarm.
    pub(crate) fn update_split(&mut self, node: &RaftNode, effects: &mut Effects, now: Duration) {
        let introduced = self.introductions.members();
        effects.split |=
            self.conflicts.update_alarm(now, |id| node.is_member(id) || introduced.contains_key(&id));
    }

    /// Whether the alarm is about a running cluster. A conflict also lasts after its member has stopped.
    pub(crate) fn meets_second_cluster(&self) -> bool {
        self.split().is_some_and(|split| matches!(split.sign, SplitSign::Founding | SplitSign::Recovery))
    }

    pub(crate) fn split(&self) -> Option<Split> {
        self.conflicts.alarm()
    }
}

fn own_lineage(node: &RaftNode) -> Lineage {
    node.state().lineage().ending_at(node.log().last_position())
}

/// The hash of the entry at a position, if the log contains it.
pub(super) fn entry_hash(node: &RaftNode, at: LogPosition) -> Option<u64> {
    let entry = node.log().get(at.index).filter(|entry| entry.term == at.term)?;
    Some(xxh3_64(&entry.data))
}

/// Whether this member knows another data directory for another member. 0 is an unknown one.
fn knows_other_data(node: &RaftNode, member: u64, incarnation: u64) -> bool {
    member != node.id()
        && incarnation != 0
        && ![0, incarnation].contains(&node.state().incarnation_of(member))
}
