//! A member sends a vote, an acknowledgement or a vote request only after its entries, term and
//! vote are on disk. It votes for at most one candidate per term, also after crashes.
//!
//! After a member has confirmed a note of early acknowledgements, each of its votes contains that
//! note or a newer report, also after crashes.

use crate::disk::Disk;
use quorate_core::proto::peer::signal::Kind;
use quorate_core::replica::Outgoing;
use raft::eraftpb::{Message, MessageType};
use std::collections::HashMap;

#[derive(Default)]
pub struct Promises {
    /// The candidate that got the vote, by data directory and term. A wiped member has a new data
    /// directory.
    votes: HashMap<(u64, u64), u64>,
    /// The term and the time of the newest confirmed note, by data directory.
    notes: HashMap<u64, (u64, u64)>,
}

impl Promises {
    /// Call when a member sends a frame.
    pub fn sent(&mut self, frame: &Outgoing, incarnation: u64, disk: &Disk) {
        for message in &frame.messages {
            self.check_message(message, incarnation, disk);
        }
        for signal in &frame.signals {
            if let Some(Kind::Pong(pong)) = &signal.kind
                && pong.noted_term != 0
            {
                assert!(disk.hard_state().term >= pong.noted_term, "the term of a note is not on disk");
                let newest = self.notes.entry(incarnation).or_default();
                *newest = (pong.noted_term, pong.sent_micros).max(*newest);
            }
        }
    }

    fn check_note(&self, vote: &Message, incarnation: u64) {
        let Some(noted) = self.notes.get(&incarnation).filter(|(term, _)| *term < vote.term) else { return };
        // An open note without a date outweighs all reports.
        let (is_open, date) = (!vote.context.is_empty(), (vote.log_term, vote.index));
        let is_kept = date > *noted || (is_open && [*noted, (0, 0)].contains(&date));
        assert!(is_kept, "the vote of member {} lacks the note {noted:?}", vote.from);
    }

    fn check_message(&mut self, message: &Message, incarnation: u64, disk: &Disk) {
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
            MessageType::MsgRequestVoteResponse if !message.reject => {
                self.check_note(message, incarnation);
                message.to
            }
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
