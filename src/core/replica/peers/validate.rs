//! Checks messages of other members before `raft` processes them.
//!
//! `raft` 0.7 panics on some messages that no correct member sends, and trusts others. Invalid
//! messages are dropped as if they were lost. Late or repeated messages of a correct member always
//! pass. These checks do not protect against a leader that sends a false log; the transport accepts
//! only members.

use crate::replica::node::RaftNode;
use crate::replica::state::State;
use raft::eraftpb::{ConfState, Entry, Message, MessageType};
use std::cmp::Ordering;
use std::collections::BTreeSet;

/// A term that is further ahead than this is invalid: even with one election per millisecond, a
/// cluster would need 50 days to reach it. Terms never decrease, so a member that accepted the
/// highest possible term could not take part in any election.
const TERMS_AHEAD_MAX: u64 = 1 << 32;

/// Highest valid term. No cluster reaches it, and incrementing it does not overflow.
const TERM_MAX: u64 = 1 << 62;

/// Highest valid index. A log with a million new entries per second would reach it after more than
/// 100,000 years. `raft` increments indexes without checking for overflow.
const INDEX_MAX: u64 = 1 << 62;

/// Whether a correct member could have sent this message. Snapshots are checked separately.
pub(crate) fn is_valid_message(node: &RaftNode, message: &Message, durable_term: u64) -> bool {
    let (raft, kind) = (node.raft(), message.get_msg_type());
    let last = raft.raft_log.last_index();
    match kind {
        MessageType::MsgAppend => is_valid_term(node, message) && is_valid_append(message),
        MessageType::MsgHeartbeat => {
            is_valid_term(node, message) && (message.term < raft.term || message.commit <= last)
        }
        // A follower cannot have more entries of this term than the leader, and cannot reject
        // an append after its last entry. No member requests a snapshot.
        MessageType::MsgAppendResponse => {
            is_valid_term(node, message)
                && (message.term != raft.term || message.index <= last)
                && (!message.reject || message.reject_hint <= message.index)
                && message.request_snapshot == raft::INVALID_INDEX
        }
        MessageType::MsgHeartbeatResponse
        | MessageType::MsgRequestPreVoteResponse
        | MessageType::MsgTimeoutNow => is_valid_term(node, message),
        // No member uses priorities. A new member, which is in term 0, would reject a negative
        // priority, and `raft` panics when it sends a rejection in term 0.
        MessageType::MsgRequestVote | MessageType::MsgRequestPreVote => {
            is_valid_term(node, message) && message.priority >= 0
        }
        // A candidate asks for votes after its term and its whole log are on disk.
        MessageType::MsgRequestVoteResponse => {
            is_valid_term(node, message) && (message.term != raft.term || durable_term == raft.term)
        }
        // `MsgReadIndex` has no term.
        MessageType::MsgReadIndex => message.term == 0 && message.entries.len() == 1,
        MessageType::MsgReadIndexResp => is_valid_term(node, message) && message.entries.len() == 1,
        // Snapshots arrive in `Input::Snapshot`, and requests in `forwarded`. The others are
        // local messages of `raft`.
        MessageType::MsgSnapshot
        | MessageType::MsgPropose
        | MessageType::MsgTransferLeader
        | MessageType::MsgHup
        | MessageType::MsgBeat
        | MessageType::MsgUnreachable
        | MessageType::MsgSnapStatus
        | MessageType::MsgCheckQuorum => false,
    }
}

/// Whether a message for this member announces exactly this state, of the same cluster.
pub(crate) fn announces_state(node: &RaftNode, message: &Message, state: &State) -> bool {
    let metadata = message.get_snapshot().get_metadata();
    message.from != node.id()
        && message.to == node.id()
        && metadata.index == state.applied.index
        && metadata.term == state.applied.term
        && *metadata.get_conf_state() == state.membership
        && state.cluster_id == node.state().cluster_id
}

/// Whether a correct member could have sent this snapshot.
pub(crate) fn is_valid_snapshot(node: &RaftNode, message: &Message) -> bool {
    let (metadata, log) = (message.get_snapshot().get_metadata(), &node.raft().raft_log);
    let committed = log.term(log.committed).unwrap_or_default();
    let is_consistent = match metadata.index.cmp(&log.committed) {
        // Ignored by `raft`.
        Ordering::Less => true,
        Ordering::Equal => metadata.term == committed,
        Ordering::Greater => metadata.term >= committed,
    };
    is_consistent
        && message.get_msg_type() == MessageType::MsgSnapshot
        && is_valid_term(node, message)
        && (1..=INDEX_MAX).contains(&metadata.index)
        && (1..=message.term).contains(&metadata.term)
        && is_valid_membership(metadata.get_conf_state())
}

/// Whether the term of a message is valid. `raft` treats messages without a term as local ones,
/// and does not check them.
fn is_valid_term(node: &RaftNode, message: &Message) -> bool {
    (1..=highest_valid_term(node)).contains(&message.term)
}

pub(crate) fn highest_valid_term(node: &RaftNode) -> u64 {
    TERM_MAX.min(node.raft().term.saturating_add(TERMS_AHEAD_MAX))
}

/// Whether the entries are contiguous, also with the entry before the first one. Only the position
/// before the first entry of the log has term 0; `raft` also returns 0 for the term of an entry
/// that it does not have.
fn is_valid_append(message: &Message) -> bool {
    let check_next = |before: (u64, u64), entry: &Entry| {
        let is_next =
            before.0.checked_add(1) == Some(entry.index) && before.1 <= entry.term && entry.term > 0;
        is_next.then_some((entry.index, entry.term))
    };
    let last = message.entries.iter().try_fold((message.index, message.log_term), check_next);
    (message.index == 0) == (message.log_term == 0) && last.is_some_and(|(_, term)| term <= message.term)
}

/// Whether there are voters, and no member is both voter and learner. Joint configurations are
/// never used.
fn is_valid_membership(membership: &ConfState) -> bool {
    let all: BTreeSet<u64> = membership.voters.iter().chain(&membership.learners).copied().collect();
    let joint = !membership.voters_outgoing.is_empty()
        || !membership.learners_next.is_empty()
        || membership.auto_leave;
    !membership.voters.is_empty()
        && !joint
        && !all.contains(&0)
        && all.len() == membership.voters.len() + membership.learners.len()
}
