//! Senders of false information.
//!
//! - A non-member, which no member lists, sends well-formed messages directly to a core, as if the
//!   transport had accepted them.
//! - A faulty follower sends false digests, histories, removals, data directories and times in its
//!   reports and in its status. Its log and votes are correct, and so is everything that it sends
//!   as a leader, because Raft does not tolerate other faults.

use super::World;
use super::lies::{LIAR, Lie};
use quorate_core::proto::command::{Batch, Entry as CommandEntry, Operation, Request, Write, request::Body};
use quorate_core::proto::peer::{LeaderStatus, Position, Report};
use quorate_core::replica::{Input, LogPosition};
use quorate_core::store::{ClusterTime, Command, Key};
use raft::eraftpb::{Entry, Message, MessageType};
use rand::{Rng as _, RngExt as _};

/// The id of the non-member.
const NON_MEMBER: u64 = 0xbad;

/// The value of the non-member's writes. No client may ever read it.
const FORGED: &[u8] = b"forged";

const DAY_MS: u64 = 86_400_000;

impl World {
    /// Sends a message of the non-member to a member.
    pub(super) fn receive_from_non_member(&mut self, at: usize) {
        let Some(replica) = &self.members[at].replica else { return };
        self.coverage.note("messages of a non-member");
        let (status, applied) = (replica.status(), replica.state().applied);
        let term = status.term + self.rng.random_range(0..6);
        let write = Write {
            operation: Operation::Set.into(),
            key: b"/shared/0".as_slice().into(),
            value: FORGED.into(),
            ..Write::default()
        };
        let request = Request { number: self.rng.next_u64(), body: Some(Body::Write(write)) };
        let batch = Batch { session: 7, requests: vec![request], ..Batch::default() };
        let mut message = Message { from: NON_MEMBER, to: at as u64 + 1, term, ..Message::default() };
        let (mut forwarded, mut leader_status) = (vec![], None);
        match self.rng.random_range(0..7) {
            0 => {
                message.set_msg_type(MessageType::MsgAppend);
                (message.index, message.log_term) = (applied.index, applied.term);
                message.commit = applied.index + 1;
                let entry = CommandEntry { batches: vec![batch], ..CommandEntry::default() };
                let data = prost::Message::encode_to_vec(&entry).into();
                let entry = Entry { term, index: applied.index + 1, data, ..Entry::default() };
                message.set_entries(vec![entry].into());
            }
            1 => {
                message.set_msg_type(MessageType::MsgRequestVote);
                (message.index, message.log_term) = (u64::from(u32::MAX), term);
                message.set_context(b"CampaignTransfer".to_vec().into());
            }
            2 => {
                message.set_msg_type(MessageType::MsgHeartbeat);
                let time_ms = applied.index + [DAY_MS, 1 << 63, u64::MAX / 2][self.rng.random_range(0..3)];
                leader_status = Some(LeaderStatus {
                    term,
                    time_ms,
                    digest_index: applied.index,
                    digest: 1,
                    ..LeaderStatus::default()
                });
            }
            3 => message.set_msg_type(MessageType::MsgTimeoutNow),
            4 => forwarded.push(batch),
            5 => return self.input(at, Input::UnverifiedClaim),
            _ => {
                let mut state = replica.state().clone();
                let (key, value) = (Key::parse(b"/shared/0"), FORGED.into());
                let command = Command::Set { key, value, dir: false, ttl: None, refresh: false };
                let _ = state.store.apply(ClusterTime(1), &command);
                state.applied = LogPosition { index: applied.index + 1_000, term };
                message.set_msg_type(MessageType::MsgSnapshot);
                let metadata = message.mut_snapshot().mut_metadata();
                (metadata.index, metadata.term) = (state.applied.index, term);
                metadata.set_conf_state(state.membership.clone());
                return self
                    .input(at, Input::Snapshot { message: Box::new(message), state: Box::new(state) });
            }
        }
        self.input(at, Input::Frame { from: NON_MEMBER, messages: vec![message], forwarded, leader_status });
    }

    /// Whether this member is the faulty follower, and does not lead now.
    pub(super) fn is_faulty(&self, at: usize) -> bool {
        self.options.faulty_follower
            && !self.healing
            && self.members[at].id == LIAR
            && !self.members[at].leads()
    }

    /// Mostly changes a report of the faulty follower for the member `at`. Returns whether it is false now.
    pub(super) fn falsify(&mut self, report: &mut Report, at: usize) -> bool {
        let member = &mut self.members[at];
        let (Some(replica), Some(membership)) = (&member.replica, &mut report.membership) else {
            return false;
        };
        let (asker, state) = (member.id, replica.state());
        let lie = match self.rng.random_range(0..6) {
            0 => {
                membership.removed.push(asker);
                Lie::Removed
            }
            1 => {
                for member in membership.members.iter_mut().filter(|member| member.id == asker) {
                    member.incarnation ^= 1 << 40;
                }
                Lie::Replaced
            }
            2 => {
                report.digests.iter_mut().for_each(|digest| digest.digest ^= 1);
                Lie::Diverged
            }
            3 => {
                report.conflicts.push(asker);
                Lie::Conflict
            }
            4 => {
                report.committed.push(Position { index: 1, term: u64::MAX });
                Lie::Conflict
            }
            _ => return false,
        };
        // One report is enough to stop a member that has no data, or nobody else to ask.
        member.deceived = state.members.len() < 3
            || state.membership.voters.len() < 2
            || replica.report().last_index <= LogPosition::FOUNDING.index;
        self.coverage.note("false reports of a follower");
        self.lies.tell(asker, lie);
        true
    }

    /// Returns a false status of the faulty follower. Returns `None` if there is no leader, because
    /// the follower could become the leader of this term.
    pub(super) fn false_status(&mut self, at: usize, to: u64) -> Option<LeaderStatus> {
        let status = self.members[at].replica.as_ref()?.status();
        if status.leader == 0 {
            return None;
        }
        let state = self.members[(to - 1) as usize].replica.as_ref()?.state();
        let time_ms = state.time.0.saturating_add([DAY_MS, u64::MAX][self.rng.random_range(0..2)]);
        let digest_index = state.applied.index;
        Some(LeaderStatus { term: status.term, time_ms, digest_index, digest: 1, ..LeaderStatus::default() })
    }
}
