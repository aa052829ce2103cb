//! Finds out which members are alive, before the leader changes the voters.
//!
//! Recent messages and open connections are not enough: a machine may have lost power a moment ago.
//! So the leader sends heartbeats with a new context, which `raft` repeats in its answers. It counts
//! only the members that have answered these.

use crate::replica::effects::Effects;
use crate::replica::node::RaftNode;
use bytes::Bytes;
use raft::eraftpb::{Message, MessageType};
use std::collections::BTreeSet;

/// Tells the context of a roll call from that of a read.
const CONTEXT_PREFIX: &str = "roll call ";

/// Lets a heartbeat get an ordinary answer. A member that would not vote must not count for the quorum after a change.
pub(crate) fn stay_absent(heartbeat: &mut Message) {
    if heartbeat.context.starts_with(CONTEXT_PREFIX.as_bytes()) {
        heartbeat.context.clear();
    }
}

/// The change for which the leader calls the roll.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Subject {
    /// The oldest queued change.
    Removal,
    /// The promotion of this learner.
    Vote(u64),
    /// The step of self-healing that takes the vote or the place of this member.
    Healing(u64),
}

/// The roll calls in one term of this leader.
#[derive(Debug, Default)]
pub(crate) struct RollCalls {
    current: Option<RollCall>,
    /// Makes each context unique within the term.
    count: u64,
}

#[derive(Debug)]
struct RollCall {
    subject: Subject,
    context: Bytes,
    /// The ticks of the first and of the last question.
    begun: u64,
    asked: Option<u64>,
    /// The leader, and the members that have answered.
    present: BTreeSet<u64>,
}

impl RollCalls {
    /// Begins the roll call for a change, or repeats its question once per tick.
    pub(crate) fn call(&mut self, node: &RaftNode, effects: &mut Effects, subject: Subject) {
        let raft = node.raft();
        self.current.take_if(|call| call.subject != subject);
        let call = self.current.get_or_insert_with(|| {
            self.count += 1;
            let context = format!("{CONTEXT_PREFIX}{} of term {}", self.count, raft.term).into();
            RollCall {
                subject,
                context,
                begun: node.ticks(),
                asked: None,
                present: BTreeSet::from([node.id()]),
            }
        });
        if call.asked.replace(node.ticks()) == Some(node.ticks()) {
            return;
        }

        for (id, progress) in raft.prs().iter().filter(|(id, _)| !call.present.contains(id)) {
            effects.send_message(Message {
                msg_type: MessageType::MsgHeartbeat,
                from: node.id(),
                to: *id,
                term: raft.term,
                commit: progress.matched.min(node.committed()),
                context: call.context.clone(),
                ..Message::default()
            });
        }
    }

    pub(crate) fn on_heartbeat_response(&mut self, answer: &Message) {
        if let Some(call) = self.current.as_mut().filter(|call| call.context == answer.context) {
            call.present.insert(answer.from);
        }
    }

    /// Whether a member has answered the present roll call.
    pub(crate) fn is_present(&self, id: u64) -> bool {
        self.current.as_ref().is_some_and(|call| call.present.contains(&id))
    }

    /// Whether the members had an election timeout to answer.
    pub(crate) fn is_over(&self, node: &RaftNode) -> bool {
        self.current.as_ref().is_some_and(|call| node.ticks() - call.begun > node.election_ticks())
    }

    /// Discards the answers. They do not count for a later change.
    pub(crate) fn end(&mut self) {
        self.current = None;
    }
}
