//! A member sends a vote, an acknowledgement or a vote request only after its entries, term and
//! vote are on disk. It votes for at most one candidate per term, also after crashes.
//!
//! After a member has confirmed a note of early acknowledgements, each of its votes contains that
//! note or a newer report, also after crashes.

use crate::member::Member;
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
    /// Call when a member sends a frame. Returns whether a restored member campaigns although it has voted.
    pub fn sent(&mut self, frame: &Outgoing, member: &Member) -> bool {
        let (incarnation, disk, mut has_forgotten_vote) = (member.incarnation, &member.disk, false);
        for message in &frame.messages {
            if !self.check_message(message, member) {
                let campaigns = message.get_msg_type() == MessageType::MsgRequestVote;
                assert!(campaigns && member.restored, "two votes in term {}", message.term);
                has_forgotten_vote = true;
            }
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
        has_forgotten_vote
    }

    fn check_note(&self, vote: &Message, incarnation: u64) {
        let Some(noted) = self.notes.get(&incarnation).filter(|(term, _)| *term < vote.term) else { return };
        // An open note without a date outweighs all reports.
        let (is_open, date) = (!vote.context.is_empty(), (vote.log_term, vote.index));
        let is_kept = date > *noted || (is_open && [*noted, (0, 0)].contains(&date));
        assert!(is_kept, "the vote of member {} lacks the note {noted:?}", vote.from);
    }

    /// Returns false for a second vote in a term.
    fn check_message(&mut self, message: &Message, member: &Member) -> bool {
        let (incarnation, disk) = (member.incarnation, &member.disk);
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
                return true;
            }
            MessageType::MsgRequestVoteResponse if !message.reject => {
                self.check_note(message, incarnation);
                message.to
            }
            MessageType::MsgRequestVote => message.from,
            _ => return true,
        };
        let durable = hard_state.term > message.term
            || (hard_state.term == message.term && hard_state.vote == voted_for);
        assert!(durable, "the vote in term {} is not on disk: {hard_state:?}", message.term);
        *self.votes.entry((incarnation, message.term)).or_insert(voted_for) == voted_for
    }
}
