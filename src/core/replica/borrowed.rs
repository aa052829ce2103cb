//! Quorate's own data in raft's messages.
//!
//! Each value travels in a field that `raft` 0.7.0 neither sets nor reads in that type of message,
//! so a release that does not know the value ignores it. Only this module accesses these fields.
//! `proto/peer.proto` lists them.

use crate::replica::log::position::LogPosition;
use raft::eraftpb::{Entry, Message};

const OPEN_EARLY_ACKS: &[u8] = b"open promises";
const BY_OPERATOR: &[u8] = b"move-leader";

/// The leader's newest founding, or 0; see `participation::split`.
pub(crate) fn founding(append: &Message) -> u64 {
    append.reject_hint
}

pub(crate) fn set_founding(append: &mut Message, founding: u64) {
    append.reject_hint = founding;
}

/// The term of the entry at a heartbeat's commit index, or 0; see `participation::rollback`.
pub(crate) fn commit_term(heartbeat: &Message) -> u64 {
    heartbeat.commit_term
}

pub(crate) fn set_commit_term(heartbeat: &mut Message, term: u64) {
    heartbeat.commit_term = term;
}

/// The last index that the voter is known to have had on disk; see `participation::rollback`.
pub(crate) fn acknowledged(vote_request: &Message) -> u64 {
    vote_request.reject_hint
}

pub(crate) fn set_acknowledged(vote_request: &mut Message, index: u64) {
    vote_request.reject_hint = index;
}

/// Whether early acknowledgements are open, and the term and time of that report; see
/// `ttl::early_ack_note`.
pub(crate) fn note(vote: &Message) -> (bool, (u64, u64)) {
    (vote.context == OPEN_EARLY_ACKS, (vote.log_term, vote.index))
}

pub(crate) fn set_note(vote: &mut Message, is_open: bool, date: (u64, u64)) {
    (vote.log_term, vote.index) = date;
    if is_open {
        vote.context = OPEN_EARLY_ACKS.into();
    }
}

/// Committed positions in the sender's log; see `participation::history`.
pub(crate) fn history(snapshot: &Message) -> impl Iterator<Item = LogPosition> {
    snapshot.entries.iter().map(LogPosition::of)
}

pub(crate) fn set_history(snapshot: &mut Message, positions: impl Iterator<Item = LogPosition>) {
    let entry = |LogPosition { index, term }| Entry { index, term, ..Entry::default() };
    snapshot.entries = positions.map(entry).collect();
}

/// Whether an operator has asked for this leadership transfer.
pub(crate) fn is_by_operator(timeout_now: &Message) -> bool {
    timeout_now.context == BY_OPERATOR
}

pub(crate) fn set_by_operator(timeout_now: &mut Message) {
    timeout_now.context = BY_OPERATOR.into();
}
