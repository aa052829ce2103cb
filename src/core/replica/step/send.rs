//! Sends raft's messages, with what the parts add to them.

use crate::replica::borrowed;
use crate::replica::effects::SnapshotToSend;
use crate::replica::participation::Participant;
use crate::replica::requests::read_index::RoundNumbers;
use crate::replica::step::Replica;
use raft::eraftpb::{Message, MessageType};

impl Replica {
    /// Sends the messages that do not depend on this member's disk: answers to heartbeats, rejections
    /// of entries, and ReadIndex messages. Returns the others, which must wait until the disk has written.
    ///
    /// These messages promise only that this member knows no later term. That is true even if its
    /// present term is not on disk yet.
    ///
    /// The answer to a leader of an earlier term acknowledges no entry, and is sent too. That leader then steps down,
    /// so a candidate whose disk hangs gets a leader that it can follow.
    pub(super) fn send_without_fsync(&mut self, messages: Vec<Message>) -> Vec<Message> {
        let term = self.node.raft().term;
        let (now, later): (Vec<_>, Vec<_>) = messages.into_iter().partition(|message| {
            let needs_no_disk = match message.get_msg_type() {
                MessageType::MsgHeartbeatResponse
                | MessageType::MsgReadIndex
                | MessageType::MsgReadIndexResp => true,
                MessageType::MsgAppendResponse => message.reject || message.index == 0,
                _ => false,
            };
            needs_no_disk && (message.term == 0 || message.term == term)
        });
        self.send(now);
        later
    }

    pub(super) fn send(&mut self, messages: Vec<Message>) {
        for mut message in messages {
            match (message.get_msg_type(), &mut self.leader) {
                (MessageType::MsgSnapshot, _) => {
                    self.send_snapshot(message);
                    continue;
                }
                (MessageType::MsgHeartbeat, _) => Participant::add_commit_term(&self.node, &mut message),
                (MessageType::MsgReadIndexResp, _) => RoundNumbers::remove_from(&mut message),
                (MessageType::MsgRequestVote | MessageType::MsgRequestPreVote, _) => {
                    Participant::add_acknowledged(&self.node, &mut message);
                }
                (MessageType::MsgRequestVoteResponse, _) => {
                    self.ttl.early_ack_note().add_to_vote(&mut message);
                }
                (MessageType::MsgTimeoutNow, Some(leader)) if leader.is_moving_to(message.to) => {
                    borrowed::set_by_operator(&mut message);
                }
                (MessageType::MsgAppend, Some(leader)) => {
                    leader.replication().shorten_repeated_probe(&self.node, &mut message);
                    Participant::add_founding(&self.node, &mut message);
                }
                _ => {}
            }
            self.effects.send_message(message);
        }
    }

    /// Sends the current state, and sets its position and membership in raft's message.
    fn send_snapshot(&mut self, mut message: Message) {
        let state = Box::new(self.state().clone());
        let metadata = message.mut_snapshot().mut_metadata();
        metadata.index = state.applied.index;
        metadata.term = state.applied.term;
        metadata.set_conf_state(state.membership.clone());
        self.participant.add_history(&mut message);
        self.effects.snapshots.push(SnapshotToSend { to: message.to, message: Box::new(message), state });
    }
}
