//! Handles a member whose disk was rolled back, because its machine or data directory was restored
//! from a copy.
//!
//! Such a member lacks entries that it acknowledged. A write may have been committed only because
//! of such an acknowledgement:
//!
//! ```text
//!  A (leader)  ... w          w is committed: A and B have it
//!  B           ... w  --> restored from a copy, w is lost
//!  C           ...            B and C could elect C, and w would be lost for good
//! ```
//!
//! So the member neither votes nor campaigns until its disk has all committed entries, and all
//! entries that the leader believes it to have, or until it leads itself (see below).
//!
//! # Detection
//!
//! - The leader's status contains the last log index that the leader believes to be on the disk of
//!   the follower (`LeaderStatus.matched`).
//! - At most once per second, a log entry records the last index on the disk of each member
//!   (`Entry.acknowledged`). All members know these indexes, also after a restart. A candidate
//!   sends the voter's index in its vote request.
//! - A heartbeat commits the follower's log up to an index that the follower has acknowledged. The
//!   copy may reach that index with entries that were overwritten later, so the heartbeat also has
//!   the term of that entry. If the leader no longer has that term in memory, its heartbeat commits
//!   only a log that ends in the leader's term.
//!
//! `raft` does not expect a follower to lose entries, and would continue after them. So a leader
//! that detects the loss restarts replication to this follower.
//!
//! # If all members were rolled back
//!
//! Then no member has the lost entries. When all other known members have reported their logs, the
//! member votes for a candidate whose log is at least as up to date as all the reported logs. It
//! may also be that candidate itself.
//!
//! The member has lost its votes too, so it votes only in terms above the reported ones. A candidate
//! stores its term before it asks for votes, and so do the voters of a term that this member has won.
//!
//! # Limits
//!
//! - A member that is rolled back to a time when it was the only voter does not know the others,
//!   and continues alone.
//! - The lost entries may also be missing on other members, which were partitioned before the copy
//!   was made, or removed after it. If only such members answer, they elect a leader without these
//!   entries. The same holds if overwritten entries make the copy look long enough, and the leader
//!   fails before its first heartbeat. So restore a machine only while the other members are running.
//!
//! In both cases there are two histories, which `split` detects when their members meet.

use crate::proto::peer::{LeaderStatus, Report};
use crate::replica::borrowed;
use crate::replica::effects::Effects;
use crate::replica::log::position::LogPosition;
use crate::replica::node::RaftNode;
use crate::replica::participation::Participant;
use crate::replica::peers::validate::highest_valid_term;
use raft::eraftpb::{Message, MessageType};
use std::collections::BTreeMap;

impl Participant {
    /// Whether this member lacks entries that it acknowledged. Such a member does not vote.
    pub(crate) fn has_lost_entries(&self) -> bool {
        self.has_lost_entries
    }

    pub(super) fn set_lost_entries(&mut self, effects: &mut Effects, has_lost: bool) {
        if self.has_lost_entries != has_lost {
            self.has_lost_entries = has_lost;
            effects.lost_entries = Some(has_lost);
        }
    }

    /// Detects lost entries: another member reports that this one had the log up to `upto` on disk,
    /// but the log is shorter now.
    fn check_acknowledged(&mut self, node: &RaftNode, effects: &mut Effects, upto: u64) {
        if upto > node.last_index() {
            self.set_lost_entries(effects, true);
        }
    }

    /// Whether this member accepts a leader whose log ends at `log_end`.
    fn accepts_log(&self, log_end: LogPosition) -> bool {
        let is_up_to_date =
            |longest: LogPosition| (log_end.term, log_end.index) >= (longest.term, longest.index);
        !self.has_lost_entries || self.longest_log.is_some_and(is_up_to_date)
    }

    /// Whether this member would accept itself as the leader. It does not while it is about to give way.
    pub(crate) fn may_lead(&self, node: &RaftNode) -> bool {
        self.accepts_log(node.log().last_position())
            && self.recovery.followed.is_none()
            && !self.awaits_survey(node)
    }

    /// Adds to a vote request the last log index that the voter was known to have on disk.
    pub(crate) fn add_acknowledged(node: &RaftNode, request: &mut Message) {
        let index = node.state().acknowledged.get(&request.to).copied().unwrap_or(0);
        borrowed::set_acknowledged(request, index);
    }

    /// Whether this member may vote for the sender of this request.
    pub(crate) fn may_vote_for(
        &mut self,
        node: &mut RaftNode,
        effects: &mut Effects,
        request: &Message,
    ) -> bool {
        if !self.may_vote(node) {
            return false;
        }
        self.check_acknowledged(node, effects, borrowed::acknowledged(request));
        self.skip_forgotten_votes(node);
        if !self.has_looked_for_recovery(node, request.from) {
            return false;
        }

        // A member without a state waits for the data of a cluster that exists already. A candidate that
        // has only the founding state has lost that data.
        let log_end = LogPosition { index: request.index, term: request.log_term };
        self.accepts_log(log_end) && !(node.applied() == 0 && log_end == LogPosition::FOUNDING)
    }

    /// Records the longest log and the highest term if all other members have answered. These include the
    /// members that joined after the copy was made: one of them may be the only one with the lost entries.
    pub(super) fn compare_with_all(&mut self, node: &mut RaftNode, reports: &BTreeMap<u64, &Report>) {
        let ends = reports.values().map(|report| (report.last_term, report.last_index));
        let longest = ends.max().map(|(term, index)| LogPosition { index, term });
        let mut members = node.state().members.keys().chain(self.introductions.members().keys());
        let is_complete = members.all(|id| *id == node.id() || reports.contains_key(id));
        self.longest_log = if is_complete { longest } else { None };

        // A later survey may show the term of a running election, which needs the vote of this member.
        if is_complete && self.first_highest_term.is_none() {
            let own_history = reports.iter().filter(|(from, _)| !self.has_conflict(**from));
            let terms = own_history.map(|(_, report)| report.term.max(report.last_term));
            self.first_highest_term = terms.filter(|term| *term <= highest_valid_term(node)).max();
        }
        // A campaign casts a vote too.
        if self.may_lead(node) {
            self.skip_forgotten_votes(node);
        }
    }

    /// `raft` then rejects a candidate of an earlier term, which learns of the present one. If this
    /// member only ignored such requests, the candidate would repeat them for ever.
    fn skip_forgotten_votes(&self, node: &mut RaftNode) {
        if let Some(term) = self.first_highest_term.filter(|_| self.has_lost_entries) {
            node.give_up_votes_until(term);
        }
    }

    /// Compares the leader's status with the log of this member. `on_disk` is the last index on its disk,
    /// if that is known.
    pub(crate) fn check_matched(
        &mut self,
        node: &mut RaftNode,
        effects: &mut Effects,
        status: &LeaderStatus,
        on_disk: Option<u64>,
    ) {
        self.check_acknowledged(node, effects, status.matched);
        if self.has_lost_entries
            && ends_in_term(node, status.term)
            && on_disk.is_some_and(|on_disk| status.commit.max(status.matched) <= on_disk)
        {
            self.set_lost_entries(effects, false);
            node.record_vote_for_leader();
        }
    }

    /// Lets this follower accept vote requests again.
    pub(crate) fn forget_leader(&self, node: &mut RaftNode) {
        if self.has_lost_entries {
            node.record_vote_for_leader();
        }
        node.become_leaderless();
    }

    /// This member leads, and a quorum has accepted its log by committing an entry of its term. So the
    /// cluster has no entries that this member lacks.
    pub(crate) fn on_log_accepted(&mut self, effects: &mut Effects) {
        self.set_lost_entries(effects, false);
    }

    /// Adds the term of the entry that a heartbeat commits, unless that entry has left the memory.
    pub(crate) fn add_commit_term(node: &RaftNode, heartbeat: &mut Message) {
        borrowed::set_commit_term(heartbeat, node.raft().raft_log.term(heartbeat.commit).unwrap_or_default());
    }

    /// Rejects a heartbeat that commits an entry which this member lacks, and then returns false. A
    /// leader sends at most the index that this member has acknowledged, so entries were lost.
    ///
    /// The leader may have joined after the copy was made from which this member was restored. Then
    /// this member does not list it yet, and must not stop voting because of its message. But the
    /// leader must learn that it has to send the entries again.
    pub(crate) fn check_heartbeat(
        &mut self,
        node: &RaftNode,
        effects: &mut Effects,
        heartbeat: &mut Message,
    ) -> bool {
        if heartbeat.term < node.raft().term || heartbeat.commit <= node.committed() {
            return true;
        }
        let log = &node.raft().raft_log;
        let kept = match borrowed::commit_term(heartbeat) {
            _ if heartbeat.commit > node.last_index() => node.last_index(),
            0 => {
                // The next append compares the logs, and has the commit index too.
                if !ends_in_term(node, heartbeat.term) {
                    heartbeat.commit = node.committed();
                }
                return true;
            }
            term if log.match_term(heartbeat.commit, term) => return true,
            _ => node.committed(),
        };

        if node.is_member(heartbeat.from) {
            self.set_lost_entries(effects, true);
        }
        effects.send_message(Message {
            msg_type: MessageType::MsgAppendResponse,
            from: node.id(),
            to: heartbeat.from,
            term: heartbeat.term,
            reject: true,
            index: heartbeat.commit,
            reject_hint: kept,
            log_term: log.term(kept).unwrap_or_default(),
            ..Message::default()
        });
        false
    }
}

/// Whether the leader of `term` wrote the last entry. This log is then a prefix of that leader's log.
fn ends_in_term(node: &RaftNode, term: u64) -> bool {
    node.raft().raft_log.last_term() == term
}
