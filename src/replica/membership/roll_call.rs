//! Finds out which members run, before the leader changes the voters.
//!
//! Recent messages and open connections are not enough: a machine may have lost power a moment ago.
//! So the leader sends heartbeats with a new context, which `raft` repeats in its answers. It counts
//! only the members that have answered these.

use crate::replica::core::Replica;
use crate::replica::membership::changes::{RollCall, Subject};
use raft::eraftpb::{Message, MessageType};
use std::collections::BTreeSet;

impl Replica {
    /// Begins the roll call for a change, or repeats its question once per tick.
    pub(crate) fn call_roll(&mut self, subject: Subject) {
        let (own, raft, changes) = (self.config.id, &self.raw.raft, &mut self.changes);
        changes.roll_call.take_if(|call| call.subject != subject);
        let call = changes.roll_call.get_or_insert_with(|| {
            changes.roll_calls += 1;
            let context = format!("roll call {} of term {}", changes.roll_calls, raft.term).into();
            RollCall { subject, context, begun: changes.ticks, asked: None, present: BTreeSet::from([own]) }
        });
        if call.asked.replace(changes.ticks) == Some(changes.ticks) {
            return;
        }
        let missing = raft.prs().iter().filter(|(id, _)| !call.present.contains(id));
        let heartbeats = missing.map(|(id, progress)| Message {
            msg_type: MessageType::MsgHeartbeat,
            from: own,
            to: *id,
            term: raft.term,
            commit: progress.matched.min(raft.raft_log.committed),
            context: call.context.clone(),
            ..Message::default()
        });
        let heartbeats = heartbeats.collect();
        self.send(heartbeats);
    }
}
