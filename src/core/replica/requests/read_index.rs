//! Confirms ReadIndex rounds on the leader.
//!
//! Before this leader confirms a round, it must be certain that no other member led a later term
//! when the reads arrived. Such a leader could have acknowledged writes that are missing in this
//! log. Normally `raft` asks a quorum. In a cluster of at most three voters, the request of a
//! follower is already a proof:
//!
//! ```text
//!  follower F   a read arrives, F sends MsgReadIndex to L: F knows no later term
//!  leader L                                           receives it: L knows no later term
//! ```
//!
//! - A leader of a later term would have needed the votes of a majority. F and L are a majority of
//!   at most three voters, so F or L would have voted for it, and would know its term.
//! - F sent the request after its reads had arrived. F sent it to L, so it knew no later term.
//! - L knows no later term when it receives the request.
//!
//! The proof covers only the reads of F in this round. Reads of L itself, or of the third voter,
//! may have arrived after F sent the request. When `raft` confirms a round, it also confirms all
//! earlier ones, so `raft` must not process this request at all.
//!
//! # Repeated requests
//!
//! `raft` matches heartbeat responses to a round by the request's context. If the network repeated
//! a request, a late response to the first copy would confirm the second one, and all reads that
//! were queued between the two. So the leader makes each context unique ([`RoundNumbers`]).

use crate::replica::node::RaftNode;
use raft::StateRole;
use raft::eraftpb::{Message, MessageType};

/// Returns the answer to the request of a follower, if the cluster is so small that this leader need
/// not ask other members.
pub(crate) fn answer_at_once(node: &RaftNode, request: &Message) -> Option<Message> {
    let raft = node.raft();
    let two_are_a_quorum = node.voters().len() <= 3
        && node.state().membership.voters_outgoing.is_empty()
        && node.is_voter(request.from)
        && node.is_voter(node.id());
    if !two_are_a_quorum || raft.state != StateRole::Leader || !raft.commit_to_current_term() {
        return None;
    }
    Some(Message {
        msg_type: MessageType::MsgReadIndexResp,
        from: node.id(),
        to: request.from,
        term: raft.term,
        index: node.committed(),
        entries: request.entries.clone(),
        ..Message::default()
    })
}

/// Appends a number to the context of each peer's request while `raft` processes it.
#[derive(Debug, Default)]
pub(crate) struct RoundNumbers {
    last: u64,
}

impl RoundNumbers {
    pub(crate) fn add_to(&mut self, request: &mut Message) {
        self.last += 1;
        if let Some(context) = request.entries.first_mut() {
            context.data = [&context.data[..], &self.last.to_be_bytes()].concat().into();
        }
    }

    pub(crate) fn remove_from(answer: &mut Message) {
        if let Some(context) = answer.entries.first_mut() {
            context.data.truncate(context.data.len().saturating_sub(size_of::<u64>()));
        }
    }
}
