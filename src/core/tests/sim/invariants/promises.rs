//! A member sends a vote, an acknowledgement or a vote request only after its entries, term and
//! vote are on disk. It votes for at most one candidate per term, also after crashes.

use crate::disk::Disk;
use raft::eraftpb::{Message, MessageType};
use std::collections::HashMap;

#[derive(Default)]
pub struct Promises {
    /// The candidate that got the vote, by data directory and term. A wiped member has a new data
    /// directory.
    votes: HashMap<(u64, u64), u64>,
}

impl Promises {
    /// Call when a member sends a message.
    pub fn sent(&mut self, message: &Message, incarnation: u64, disk: &Disk) {
        let hard_state = disk.hard_state();
        let voted_for = match message.get_msg_type() {
            MessageType::MsgAppendResponse if !message.reject => {
                // If the message was delayed, a later leader may have replaced the entries.
                let last = if hard_state.term > message.term { u64::MAX } else { disk.last_index() };
                assert!(
                    message.index <= last,
                    "acknowledged entry {}, but the disk ends at {last}",
                    message.index
                );
                return;
            }
            MessageType::MsgRequestVoteResponse if !message.reject => message.to,
            MessageType::MsgRequestVote => message.from,
            _ => return,
        };
        let durable = hard_state.term > message.term
            || (hard_state.term == message.term && hard_state.vote == voted_for);
        assert!(durable, "the vote in term {} is not on disk: {hard_state:?}", message.term);
        let before = self.votes.insert((incarnation, message.term), voted_for);
        assert!(before.is_none_or(|before| before == voted_for), "two votes in term {}", message.term);
    }
}
