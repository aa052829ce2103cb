//! The messages that were sent. None is removed by its delivery, so each can arrive never, late or repeatedly.

use crate::product::EarlyAckNote;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct SentPing {
    pub(crate) from: u8,
    pub(crate) term: u8,
    pub(crate) time: u8,
    pub(crate) is_open: bool,
    /// For each voter, whether it has restarted since. The ping cannot name its present process then.
    pub(crate) precedes_start: [bool; 3],
}

/// A pong that confirms a note.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct SentPong {
    pub(crate) from: u8,
    pub(crate) to: u8,
    pub(crate) noted_term: u8,
    pub(crate) time: u8,
}

/// The answer to a candidate.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct SentVote {
    pub(crate) from: u8,
    pub(crate) to: u8,
    pub(crate) term: u8,
    pub(crate) is_granted: bool,
    pub(crate) note: EarlyAckNote,
}

/// The lists are sorted, so that the order of sending makes no further states.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Network {
    pub(crate) pings: Vec<SentPing>,
    pub(crate) pongs: Vec<SentPong>,
    /// The term and the candidate of each request for votes.
    pub(crate) campaigns: Vec<(u8, u8)>,
    pub(crate) votes: Vec<SentVote>,
}

impl Network {
    pub(crate) fn set_precedes_start(&mut self, receiver: u8, precedes: bool) {
        for ping in self.pings.iter_mut().filter(|ping| ping.from != receiver) {
            ping.precedes_start[usize::from(receiver)] = precedes;
        }
    }

    pub(crate) fn send_vote(&mut self, vote: SentVote) {
        self.votes.push(vote);
        self.votes.sort_by_key(|vote| (vote.term, vote.to, vote.from));
    }
}

/// Adds a message to a sorted list, unless the list has it.
pub(crate) fn send<T: Ord>(list: &mut Vec<T>, message: T) {
    if let Err(at) = list.binary_search(&message) {
        list.insert(at, message);
    }
}
