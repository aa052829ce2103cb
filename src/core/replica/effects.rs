//! The inputs and effects of the core. Plain data.

use crate::auth::{Auth, TokenChange};
use crate::proto::command::Batch;
use crate::proto::command::migration_step::Step as MigrationStep;
use crate::proto::peer::signal::Kind;
use crate::proto::peer::{LeaderStatus, Report, Signal};
use crate::replica::admission::capacity::LowSpace;
use crate::replica::failure::Failure;
use crate::replica::handover::placement::HandoverReason;
use crate::replica::log::latency::DiskHealth;
use crate::replica::log::position::LogPosition;
use crate::replica::participation::verdict::ParticipationChange;
use crate::replica::state::State;
use crate::replica::state::healed::Healed;
use crate::replica::state::members::{ChangeError, MemberChange, MemberInfo};
use crate::replica::state::version::Unreadable;
use crate::replica::ttl::renewals::is_urgent_request;
use crate::store::{Command, Event, Outcome, StoreError, v3};
use raft::eraftpb::{Entry, HardState, Message, MessageType};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Identifies a request of a local client. The caller chooses it; unique within the process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Token(pub u64);

/// An event that the core must process.
#[derive(Debug)]
pub enum Input {
    /// A heartbeat interval has passed.
    Tick,
    /// A program that embeds this member writes. It needs no rights.
    Write {
        /// Identifies the request in [`Reply::Write`].
        token: Token,
        /// What to apply.
        command: Command,
    },
    /// A local client writes, and has the right to it.
    ClientWrite {
        /// Identifies the request in [`Reply::Write`].
        token: Token,
        /// What to apply.
        command: Command,
        /// The revision of [`State::auth`] by which the client has the right; 0 if authentication is
        /// disabled. The write fails with [`ErrorCode::Unauthorized`](crate::store::ErrorCode) if
        /// another revision is in force when it is applied.
        auth_revision: u64,
        /// The name of the user; empty if there is none.
        user: bytes::Bytes,
    },
    /// A local client sends a command of the v3 API.
    WriteV3 {
        /// Identifies the request in [`Reply::WriteV3`].
        token: Token,
        /// What to apply. It must pass [`v3::Write::check_size`].
        write: v3::Write,
    },
    /// Replaces the users and roles.
    ChangeAuth {
        /// Identifies the request in [`Reply::AuthChanged`].
        token: Token,
        /// The next state. Its revision must be the next one when it is applied.
        auth: Box<Auth>,
    },
    /// Adds or renews tokens of the v3 API.
    ChangeTokens {
        /// Identifies the request in [`Reply::AuthChanged`].
        token: Token,
        /// The tokens.
        change: TokenChange,
    },
    /// Sets or removes the limit of a tenant.
    ChangeLimit {
        /// Identifies the request in [`Reply::AuthChanged`].
        token: Token,
        /// The limit.
        change: crate::proto::command::LimitChange,
    },
    /// A local client reads. The read must see every write that was acknowledged before it.
    Read {
        /// Identifies the request in [`Reply::Read`].
        token: Token,
    },
    /// Like [`Self::Read`], for several clients that share one reply.
    SharedRead {
        /// Identifies the request in [`Reply::Read`].
        token: Token,
        /// The number of clients. A round waits for more reads only if there are many.
        readers: usize,
    },
    /// Enables all commands that all members support, because the operator has finished an upgrade.
    FinishUpgrade {
        /// Identifies the request in [`Reply::Announced`].
        token: Token,
    },
    /// Announces this member's name and client URLs to the cluster.
    Announce {
        /// Identifies the request in [`Reply::Announced`].
        token: Token,
        /// The member's name.
        name: String,
        /// Where clients reach it.
        client_urls: Vec<String>,
    },
    /// A migration from an etcd continues.
    Migrate {
        /// Identifies the request in [`Reply::Announced`].
        token: Token,
        /// What to apply.
        step: MigrationStep,
    },
    /// A local client changes the membership.
    Change {
        /// Identifies the request in [`Reply::Changed`].
        token: Token,
        /// What to change.
        change: MemberChange,
    },
    /// The client of a request has given up. The request is not sent again, and gets no reply. It may
    /// still be applied if it was sent.
    Abandoned {
        /// The requests.
        tokens: BTreeSet<Token>,
    },
    /// Someone claims that this member was removed, that its data directory was replaced, or that
    /// an unknown caller is a member. The other members are asked; see
    /// [`Participation`](super::Participation).
    UnverifiedClaim,
    /// Answers of other members to [`Effect::AskMembers`].
    Reports {
        /// By member id. Members that did not answer are missing.
        reports: Vec<(u64, Report)>,
        /// Whether the survey has ended. If not, more members may answer.
        complete: bool,
    },
    /// A member that has proved that it knows the discovery token lists these members. This one may know
    /// none of them, if all machines were replaced while it was away.
    Introduced {
        /// The members by id.
        members: BTreeMap<u64, MemberInfo>,
    },
    /// This process has forwarded its clients before it got its place, so its probation is over.
    HasServed,
    /// A host looks for this member, and claims to be a member of the same cluster.
    Called {
        /// The id that it claims to have.
        from: u64,
        /// The data directory that it knows for this member; 0 if none.
        incarnation: u64,
        /// Whether it has a certificate from the authority of the members.
        verified: bool,
    },
    /// A peer takes part in a cluster with another data directory than the one that this member knows.
    SecondCluster {
        /// The peer.
        peer: u64,
    },
    /// A member with the token or the list of this one belongs to another founding.
    OtherFounding {
        /// That member.
        peer: u64,
    },
    /// A caller says that the cluster from before these recoveries still runs.
    Disputed {
        /// The id that it claims to have.
        from: u64,
        /// The ids of the recoveries.
        recoveries: Vec<u64>,
    },
    /// A peer sent messages.
    Frame {
        /// The peer.
        from: u64,
        /// Raft messages.
        messages: Vec<Message>,
        /// Requests of the clients of that peer, for the leader to propose.
        forwarded: Vec<Batch>,
        /// Clock, digest and free space, as that peer reports them.
        leader_status: Option<LeaderStatus>,
    },
    /// A peer sent messages that are not part of Raft. They follow the rest of their frame.
    Signals {
        /// The peer.
        from: u64,
        /// The messages.
        signals: Vec<Signal>,
    },
    /// A leader sent its state.
    Snapshot {
        /// Raft's `MsgSnapshot`.
        message: Box<Message>,
        /// The state at the snapshot's position.
        state: Box<State>,
    },
    /// The log write of this number, and all writes before it, are on disk.
    Persisted {
        /// [`LogWrite::number`].
        number: u64,
    },
    /// The result of [`Effect::ReadLog`].
    LogRead {
        /// [`LogRead::peer`].
        peer: u64,
        /// The position of [`LogRead::after`], and at least one entry after it. `None` if they could
        /// not be read.
        read: Option<(LogPosition, Vec<Entry>)>,
    },
    /// This member is about to stop, and writes what it needs to serve the same state after a restart.
    Stopping,
    /// The disk is full, and the pending writes wait for space. The caller repeats this input until
    /// a write is persisted.
    DiskFull,
    /// A restart of this member no longer needs the log up to this position.
    Compactable {
        /// The position of the older of the two checkpoints that are kept.
        upto: LogPosition,
    },
    /// A connection to a peer was established. Earlier messages to it may be lost.
    Connected {
        /// The peer.
        peer: u64,
    },
    /// The connection to a peer has ended.
    Unreachable {
        /// The peer.
        peer: u64,
    },
    /// An address of a peer refuses connections, so its process is probably gone.
    PortClosed {
        /// The peer.
        peer: u64,
    },
    /// Messages to a peer were dropped, because too many were waiting. The connection continues.
    MessagesLost {
        /// The peer.
        peer: u64,
    },
    /// The transfer of a snapshot to a peer has ended.
    SnapshotSent {
        /// The peer.
        peer: u64,
        /// Whether the peer received all of it.
        ok: bool,
    },
    /// The free space on the disk of this member fell below its reserve, or is sufficient again.
    DiskSpace {
        /// Whether space is low.
        low: bool,
    },
    /// Transfers leadership to the best follower if this member leads, because it is about to stop.
    TransferLeadership,
    /// The same, but only to one member.
    MoveLeader {
        /// The id of the next leader.
        to: u64,
    },
}

/// Messages for one peer.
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
    /// Increases with each write. The caller returns it in [`Input::Persisted`].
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
    /// this member's state. [`Input::Reports`] takes their answers.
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
    /// Read entries from the log on disk, and pass them to [`Input::LogRead`], also after a failure.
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
