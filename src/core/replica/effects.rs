//! The effects of the core. Plain data.

use crate::proto::command::Batch;
use crate::proto::peer::signal::Kind;
use crate::proto::peer::{LeaderStatus, Signal};
use crate::replica::admission::capacity::LowSpace;
use crate::replica::failure::Failure;
use crate::replica::handover::placement::HandoverReason;
use crate::replica::log::latency::DiskHealth;
use crate::replica::log::position::LogPosition;
use crate::replica::participation::verdict::ParticipationChange;
use crate::replica::state::State;
use crate::replica::state::healed::Healed;
use crate::replica::state::members::{ChangeError, MemberInfo};
use crate::replica::state::version::Unreadable;
use crate::replica::ttl::renewals::is_urgent_request;
use crate::store::{Event, Outcome, StoreError, v3};
use raft::eraftpb::{Entry, HardState, Message, MessageType};
use std::sync::Arc;
use std::time::Duration;

/// Identifies a request of a local client. The caller chooses it; unique within the process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Token(pub u64);

/// Messages for one peer.
///
/// The transport may lose, delay, reorder and duplicate them, also across restarts, unless a field
/// says otherwise.
#[derive(Clone, Debug, Default)]
pub struct Outgoing {
    /// Raft messages, in order.
    pub messages: Vec<Message>,
    /// Requests for the leader to propose. The transport may lose them, but must not duplicate
    /// them, because the sender counts copies.
    pub forwarded: Vec<Batch>,
    /// Clock, digest and free space of this member.
    pub leader_status: Option<LeaderStatus>,
    /// They must not overtake `forwarded`.
    pub signals: Vec<Signal>,
}

impl Outgoing {
    /// Whether there is nothing to send.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.messages.is_empty()
            && self.forwarded.is_empty()
            && self.leader_status.is_none()
            && self.signals.is_empty()
    }

    /// Removes and returns what must not wait behind log entries and ordinary writes.
    #[must_use]
    pub fn take_urgent(&mut self) -> Self {
        let mut forwarded = Vec::new();
        self.forwarded.retain_mut(|batch| {
            let requests: Vec<_> =
                batch.requests.extract_if(.., |request| is_urgent_request(request)).collect();
            if !requests.is_empty() {
                forwarded.push(Batch { requests, ..*batch });
            }
            !batch.requests.is_empty()
        });
        let follows_data =
            |signal: &Signal| matches!(&signal.kind, Some(Kind::Inquiry(about)) if !about.urgent);
        Self {
            messages: self
                .messages
                .extract_if(.., |message| message.msg_type != MessageType::MsgAppend)
                .collect(),
            forwarded,
            leader_status: self.leader_status.take(),
            signals: self.signals.extract_if(.., |signal| !follows_data(signal)).collect(),
        }
    }
}

/// An atomic write to the log. Writes must be executed in the order of their numbers.
#[derive(Debug)]
pub struct LogWrite {
    /// Increases with each write. The caller returns it in [`Input::Persisted`](super::Input::Persisted).
    pub number: u64,
    /// A snapshot that replaces the whole log. It must be on disk as a checkpoint before it becomes
    /// the log's base.
    pub install: Option<Box<State>>,
    /// Entries to append. The first one may overwrite the tail of the log.
    pub entries: Vec<Entry>,
    /// Term, vote and commit index.
    pub hard_state: Option<HardState>,
    /// Whether the write needs an fsync.
    pub sync: bool,
}

/// Entries that a follower needs, and that only the log on disk has.
#[derive(Clone, Copy, Debug)]
pub struct LogRead {
    /// The follower.
    pub peer: u64,
    /// The index before the first entry.
    pub after: u64,
    /// The highest index that may be read. The caller stops earlier after a few megabytes.
    pub last: u64,
}

/// A snapshot for a peer that lacks entries which the log no longer has.
#[derive(Debug)]
pub struct SnapshotToSend {
    /// The peer.
    pub to: u64,
    /// Raft's message that announces it.
    pub message: Box<Message>,
    /// The state.
    pub state: Box<State>,
}

/// The answer to a request of a local client.
#[derive(Debug)]
pub enum Reply {
    /// A write was applied on this member, or refused by the store.
    Write {
        /// The request.
        token: Token,
        /// The event, or the error of the store.
        result: Result<Arc<Event>, StoreError>,
    },
    /// A v3 command was applied on this member, or refused by the store.
    WriteV3 {
        /// The request.
        token: Token,
        /// The result.
        result: Result<v3::Applied, v3::Error>,
    },
    /// The member's name and URLs, the enabled version, or a step of a migration are in the replicated
    /// state.
    Announced {
        /// The request.
        token: Token,
    },
    /// The users and roles were replaced, or others have changed them before.
    AuthChanged {
        /// The request.
        token: Token,
        /// Whether the change was applied.
        applied: bool,
    },
    /// The membership was changed, or the change was refused.
    Changed {
        /// The request.
        token: Token,
        /// The member and its id, or why nothing was changed.
        result: Result<(u64, MemberInfo), ChangeError>,
    },
    /// The published state is new enough for this read.
    Read {
        /// The request.
        token: Token,
    },
    /// The request failed.
    Failed {
        /// The request.
        token: Token,
        /// Why.
        reason: Failure,
    },
}

/// The view that a member has of its cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RaftStatus {
    /// The current term.
    pub term: u64,
    /// The leader's id; 0 if unknown.
    pub leader: u64,
    /// Whether this member is the leader.
    pub leads: bool,
    /// The highest log index that is known to be committed.
    pub commit: u64,
    /// Why writes that need space are refused. A follower knows it from its leader, and keeps it during an
    /// election.
    pub low_space: Option<LowSpace>,
    /// Whether the cluster can rely on this member: it takes part, has its vote or is a standby, has
    /// contact with a working leader, its reads do not starve, and its disk has not stalled.
    pub healthy: bool,
    /// The state of this member's disk.
    pub disk: DiskHealth,
    /// Whether the cluster keeps its quorum if this member stops. The leader knows it, and tells its
    /// followers.
    pub can_stop: bool,
}

/// How many new requests of each kind should wake the core. Fewer can wait until
/// [`Effects::wake_at`] or until the next input.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WakeThresholds {
    /// Reads.
    pub reads: usize,
    /// Writes that renew the TTL of a key, see [`is_renewal`](super::is_renewal).
    pub renewals: usize,
    /// Other writes.
    pub writes: usize,
}

impl WakeThresholds {
    /// No requests.
    pub const ZERO: Self = Self { reads: 0, renewals: 0, writes: 0 };
}

impl Default for WakeThresholds {
    /// Every request wakes the core.
    fn default() -> Self {
        Self { reads: 1, renewals: 1, writes: 1 }
    }
}

/// What the caller must do now. [`Self::in_order`] passes on the single effects in the order in
/// which they must be executed.
#[derive(Debug, Default)]
pub struct Effects {
    pub(super) send: Vec<(u64, Outgoing)>,
    pub(super) writes: Vec<LogWrite>,
    pub(super) publish: bool,
    pub(super) participation: Option<ParticipationChange>,
    pub(super) lost_entries: Option<bool>,
    pub(super) recoveries: bool,
    pub(super) split: bool,
    pub(super) unreadable: Option<Unreadable>,
    pub(super) ask_members: bool,
    pub(super) events: Vec<Outcome>,
    pub(super) watchers_cleared: bool,
    pub(super) replies: Vec<Reply>,
    pub(super) snapshots: Vec<SnapshotToSend>,
    pub(super) reads: Vec<LogRead>,
    pub(super) compact: Option<LogPosition>,
    /// This leader has begun to hand over to that member.
    pub handed_over: Option<(u64, HandoverReason)>,
    /// The changes of self-healing that this member has applied.
    pub healed: Vec<Healed>,
    /// The new revisions, for v3 watchers. Deliver them after the other effects.
    pub revisions: Vec<Arc<v3::Revision>>,
    /// When the core must run again even if nothing happens, by the monotonic clock.
    pub wake_at: Option<Duration>,
    /// How many new requests should wake the core before that.
    pub wake_thresholds: WakeThresholds,
}

/// One effect. See [`Effects::in_order`].
#[derive(Debug)]
pub enum Effect {
    /// Send messages to a peer. They may be lost.
    Send {
        /// The peer.
        to: u64,
        /// The messages.
        outgoing: Outgoing,
    },
    /// Write to the log. Writes must be executed in order, and may overlap with everything else.
    Write(LogWrite),
    /// Publish the applied state, so that readers see it.
    Publish,
    /// Whether this member takes part in its cluster has changed.
    Participation(ParticipationChange),
    /// Whether this member lacks entries that it acknowledged has changed. Save it for a restart.
    LostEntries(bool),
    /// [`Replica::recoveries`](super::Replica::recoveries) has changed. Save it for a restart.
    Recoveries,
    /// [`Replica::split`](super::Replica::split) has changed.
    Split,
    /// This member rejected an entry of the leader because it cannot apply it.
    Unreadable(Unreadable),
    /// Ask the members of [`Replica::surveyed`](super::Replica::surveyed) for a report, at the addresses in
    /// this member's state. [`Input::Reports`](super::Input::Reports) takes their answers.
    AskMembers,
    /// Notify watchers of applied changes.
    Notify {
        /// The changes, in the order of their indexes.
        events: Vec<Outcome>,
        /// A snapshot was installed whose history begins after the last event that watchers have
        /// seen.
        cleared: bool,
    },
    /// Answer a local client.
    Reply(Reply),
    /// Send a snapshot.
    SendSnapshot(SnapshotToSend),
    /// Read entries from the log on disk, and pass them to [`Input::LogRead`](super::Input::LogRead), also after a failure.
    ReadLog(LogRead),
    /// The log on disk can be deleted up to this position.
    Compact(LogPosition),
}

impl Effects {
    /// The applied changes, in the order of their indexes.
    #[must_use]
    pub fn events(&self) -> &[Outcome] {
        &self.events
    }

    /// The messages that this flush sends to a peer.
    pub(super) fn outgoing(&mut self, peer: u64) -> &mut Outgoing {
        let at = self.send.iter().position(|(to, _)| *to == peer).unwrap_or_else(|| {
            self.send.push((peer, Outgoing::default()));
            self.send.len() - 1
        });
        &mut self.send[at].1
    }

    pub(super) fn send_message(&mut self, message: Message) {
        self.outgoing(message.to).messages.push(message);
    }

    pub(super) fn send_signal(&mut self, to: u64, kind: Kind) {
        self.outgoing(to).signals.push(Signal { kind: Some(kind) });
    }

    /// Replaces a status that is not sent yet, but keeps the refused requests that it lists.
    pub(super) fn send_leader_status(&mut self, to: u64, status: LeaderStatus) {
        let queued = &mut self.outgoing(to).leader_status;
        *queued = Some(status.merge_unsent(queued.take()));
    }

    pub(super) fn fail(&mut self, token: Token, reason: Failure) {
        self.replies.push(Reply::Failed { token, reason });
    }

    /// Drops the messages, log writes and timers, for a member that does not take part in its cluster.
    pub(super) fn without_raft(self) -> Self {
        let Self { publish, participation, lost_entries, recoveries, split, ask_members, replies, .. } = self;
        Self {
            publish,
            participation,
            lost_entries,
            recoveries,
            split,
            ask_members,
            replies,
            ..Self::default()
        }
    }

    /// Calls `execute` for each effect, in the order that every caller needs.
    ///
    /// - Messages and log writes first: they take the longest. Messages that promise the content of
    ///   a write are not among them, see `log::writes`.
    /// - The state is published before watchers and clients hear of a change. So a client that
    ///   received an answer finds its effect in every later read from this member.
    pub fn in_order(self, mut execute: impl FnMut(Effect)) {
        for (to, outgoing) in self.send {
            execute(Effect::Send { to, outgoing });
        }
        self.writes.into_iter().map(Effect::Write).for_each(&mut execute);
        if self.publish {
            execute(Effect::Publish);
        }
        if self.recoveries {
            execute(Effect::Recoveries);
        }
        if self.split {
            execute(Effect::Split);
        }
        self.participation.map(Effect::Participation).into_iter().for_each(&mut execute);
        self.lost_entries.map(Effect::LostEntries).into_iter().for_each(&mut execute);
        self.unreadable.map(Effect::Unreadable).into_iter().for_each(&mut execute);
        if self.ask_members {
            execute(Effect::AskMembers);
        }
        if !self.events.is_empty() || self.watchers_cleared {
            execute(Effect::Notify { events: self.events, cleared: self.watchers_cleared });
        }
        self.replies.into_iter().map(Effect::Reply).for_each(&mut execute);
        self.snapshots.into_iter().map(Effect::SendSnapshot).for_each(&mut execute);
        self.reads.into_iter().map(Effect::ReadLog).for_each(&mut execute);
        self.compact.map(Effect::Compact).into_iter().for_each(&mut execute);
    }
}
