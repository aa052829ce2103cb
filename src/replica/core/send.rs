//! Collects the messages for other members.

use crate::replica::core::Replica;
use crate::replica::effects::{Outgoing, SnapshotToSend};
use crate::replica::handover::placement::BY_OPERATOR;
use crate::replica::ttl::promises::OPEN_PROMISES;
use raft::ProgressState;
use raft::eraftpb::{Message, MessageType};

impl Replica {
    /// Sends the messages that do not depend on this member's disk: answers to heartbeats, rejections
    /// of entries, and ReadIndex messages. Returns the others, which must wait until the disk has written.
    ///
    /// These messages promise only that this member knows no later term. That is true even if its
    /// present term is not on disk yet.
    pub(crate) fn send_without_fsync(&mut self, messages: Vec<Message>) -> Vec<Message> {
        let term = self.raw.raft.term;
        let (now, later): (Vec<_>, Vec<_>) = messages.into_iter().partition(|message| {
            let needs_no_disk = match message.get_msg_type() {
                MessageType::MsgHeartbeatResponse
                | MessageType::MsgReadIndex
                | MessageType::MsgReadIndexResp => true,
                MessageType::MsgAppendResponse => message.reject,
                _ => false,
            };
            needs_no_disk && (message.term == 0 || message.term == term)
        });
        self.send(now);
        later
    }

    pub(crate) fn send(&mut self, messages: Vec<Message>) {
        for mut message in messages {
            match message.get_msg_type() {
                MessageType::MsgSnapshot => {
                    self.send_snapshot(message);
                    continue;
                }
                MessageType::MsgRequestVote | MessageType::MsgRequestPreVote => {
                    self.add_acknowledged(&mut message);
                }
                MessageType::MsgRequestVoteResponse if self.witness.has_note => {
                    message.context = OPEN_PROMISES.into();
                }
                MessageType::MsgTimeoutNow if self.placement.wanted == Some(message.to) => {
                    message.context = BY_OPERATOR.into();
                }
                MessageType::MsgAppend if self.status.leads && self.is_probed(message.to) => {
                    self.probes.shorten_copy(&mut message);
                }
                _ => {}
            }
            self.outgoing(message.to).messages.push(message);
        }
    }

    fn is_probed(&self, follower: u64) -> bool {
        self.raw.raft.prs().get(follower).is_some_and(|progress| progress.state == ProgressState::Probe)
    }

    /// Sends the current state, and sets its position and membership in raft's message.
    pub(crate) fn send_snapshot(&mut self, mut message: Message) {
        let metadata = message.mut_snapshot().mut_metadata();
        metadata.index = self.state.applied.index;
        metadata.term = self.state.applied.term;
        metadata.set_conf_state(self.state.membership.clone());
        self.add_history(&mut message);
        let to = message.to;
        let state = Box::new(self.state.clone());
        self.effects.snapshots.push(SnapshotToSend { to, message: Box::new(message), state });
    }

    pub(crate) fn outgoing(&mut self, peer: u64) -> &mut Outgoing {
        let send = &mut self.effects.send;
        let at = send.iter().position(|(to, _)| *to == peer).unwrap_or_else(|| {
            send.push((peer, Outgoing::default()));
            send.len() - 1
        });
        &mut send[at].1
    }

    pub(crate) fn on_connected(&mut self, peer: u64) {
        // This member's state may not list the peer yet.
        self.connected.insert(peer);
        self.failover.on_connected(peer);
        self.probes.forget(peer);
        // Members compare their histories as soon as they meet.
        self.conflicts.on_connected(peer);
        self.survey.urgent = true;
        if peer == self.status.leader {
            self.pending.resend_all();
            self.reads.restart();
        }
    }

    pub(crate) fn on_unreachable(&mut self, peer: u64) {
        self.connected.remove(&peer);
        self.raw.report_unreachable(peer);
    }
}
