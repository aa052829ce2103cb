//! After each change of the voters, those that ran at its roll call are a quorum.
//!
//! A member ran if it has answered the leader's last roll call before the leader proposed the change. So this
//! invariant fails as soon as a leader relies on a silent voter, even if that voter is only slow.

use super::durability::quorum;
use crate::coverage::Coverage;
use bytes::Bytes;
use quorate_core::replica::{Effect, State};
use raft::eraftpb::{EntryType, Message, MessageType};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Default)]
pub struct RollCalls {
    /// The context of each leader's last roll call, and the members that have answered it.
    calls: BTreeMap<u64, (Bytes, BTreeSet<u64>)>,
    /// The members that had answered when a change was proposed, by the index and the term of its entry.
    proposals: BTreeMap<(u64, u64), BTreeSet<u64>>,
    /// The highest index that any member has applied, and the voters at that index.
    applied: u64,
    voters: BTreeSet<u64>,
}

impl RollCalls {
    /// Call with the effects of each step of a member, before any of them is executed.
    pub fn observe(&mut self, member: u64, effects: &[Effect]) {
        for effect in effects {
            if let Effect::Send { outgoing, .. } = effect {
                let calls = outgoing.messages.iter().filter(|it| it.context.starts_with(b"roll call"));
                calls.for_each(|message| self.sent(member, message));
            }
        }

        // The leader is the first member that writes an entry.
        for effect in effects {
            let Effect::Write(write) = effect else { continue };
            for entry in write.entries.iter().filter(|it| it.get_entry_type() != EntryType::EntryNormal) {
                self.proposals.entry((entry.index, entry.term)).or_insert_with(|| {
                    let answered = self.calls.remove(&member).unwrap_or_default().1;
                    answered.into_iter().chain([member]).collect()
                });
            }
        }
    }

    /// Call when a member gets messages from another history.
    pub fn received_foreign(&mut self, from: u64, messages: &[Message]) {
        let answers = messages.iter().filter(|it| it.get_msg_type() == MessageType::MsgHeartbeatResponse);
        answers.for_each(|answer| self.sent(from, answer));
    }

    fn sent(&mut self, member: u64, message: &Message) {
        let is_question = message.get_msg_type() == MessageType::MsgHeartbeat;
        let leader = if is_question { member } else { message.to };
        if let Some((_, answered)) = self.calls.get_mut(&leader).filter(|call| call.0 == message.context) {
            answered.insert(member);
        } else if is_question {
            self.calls.insert(leader, (message.context.clone(), BTreeSet::new()));
        }
    }

    /// Call after each step of a member.
    pub fn check(&mut self, state: &State, coverage: &mut Coverage) {
        let (index, voters) = (state.applied.index, &state.membership.voters);
        if index <= self.applied {
            return;
        }
        let first = std::mem::replace(&mut self.applied, index) + 1;
        if voters.len() == self.voters.len() && voters.iter().all(|id| self.voters.contains(id)) {
            return;
        }
        if std::mem::replace(&mut self.voters, voters.iter().copied().collect()).is_empty() {
            return;
        }

        let mut answers = self.proposals.range((first, 0)..(index + 1, 0)).map(|(_, answered)| answered);
        let Some(answered) = answers.find(|answered| quorum(&state.membership, |id| answered.contains(id)))
        else {
            panic!("no quorum of the new voters {voters:?} ran at the roll call: {:?}", self.proposals);
        };
        if !self.voters.is_subset(answered) {
            coverage.note("changes with a voter that missed the roll call");
        }
    }
}
