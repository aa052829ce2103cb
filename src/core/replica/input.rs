//! The inputs of the core. Plain data.

use crate::auth::{Auth, TokenChange};
use crate::proto::command::Batch;
use crate::proto::command::migration_step::Step as MigrationStep;
use crate::proto::peer::SpaceLevel;
use crate::proto::peer::{LeaderStatus, Report, Signal};
use crate::replica::effects::Token;
use crate::replica::log::position::LogPosition;
use crate::replica::state::State;
use crate::replica::state::members::{MemberChange, MemberInfo};
use crate::store::{Command, v3};
use raft::eraftpb::{Entry, Message};
use std::collections::{BTreeMap, BTreeSet};

/// An event that the core must process.
#[derive(Debug)]
pub enum Input {
    /// A heartbeat interval has passed.
    Tick,
    /// A program that embeds this member writes. It needs no rights.
    Write {
        /// Identifies the request in [`Reply::Write`](super::Reply::Write).
        token: Token,
        /// What to apply.
        command: Command,
    },
    /// A local client writes, and has the right to it.
    ClientWrite {
        /// Identifies the request in [`Reply::Write`](super::Reply::Write).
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
        /// Identifies the request in [`Reply::WriteV3`](super::Reply::WriteV3).
        token: Token,
        /// What to apply. It must pass [`v3::Write::check_size`].
        write: v3::Write,
    },
    /// Replaces the users and roles.
    ChangeAuth {
        /// Identifies the request in [`Reply::AuthChanged`](super::Reply::AuthChanged).
        token: Token,
        /// The next state. Its revision must be the next one when it is applied.
        auth: Box<Auth>,
    },
    /// Adds or renews tokens of the v3 API.
    ChangeTokens {
        /// Identifies the request in [`Reply::AuthChanged`](super::Reply::AuthChanged).
        token: Token,
        /// The tokens.
        change: TokenChange,
    },
    /// Sets or removes the limit of a tenant.
    ChangeLimit {
        /// Identifies the request in [`Reply::AuthChanged`](super::Reply::AuthChanged).
        token: Token,
        /// The limit.
        change: crate::proto::command::LimitChange,
    },
    /// A local client reads. The read must see every write that was acknowledged before it.
    Read {
        /// Identifies the request in [`Reply::Read`](super::Reply::Read).
        token: Token,
    },
    /// Like [`Self::Read`], for several clients that share one reply.
    SharedRead {
        /// Identifies the request in [`Reply::Read`](super::Reply::Read).
        token: Token,
        /// The number of clients. A round waits for more reads only if there are many.
        readers: usize,
    },
    /// Enables all commands that all members support, because the operator has finished an upgrade.
    FinishUpgrade {
        /// Identifies the request in [`Reply::Announced`](super::Reply::Announced).
        token: Token,
    },
    /// Announces this member's name and client URLs to the cluster.
    Announce {
        /// Identifies the request in [`Reply::Announced`](super::Reply::Announced).
        token: Token,
        /// The member's name.
        name: String,
        /// Where clients reach it.
        client_urls: Vec<String>,
    },
    /// A migration from an etcd continues.
    Migrate {
        /// Identifies the request in [`Reply::Announced`](super::Reply::Announced).
        token: Token,
        /// What to apply.
        step: MigrationStep,
    },
    /// A local client changes the membership.
    Change {
        /// Identifies the request in [`Reply::Changed`](super::Reply::Changed).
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
    /// A member that has proved its key or the token does not list this one, and does not take it back.
    Refused,
    /// Answers of other members to [`Effect::AskMembers`](super::Effect::AskMembers).
    Reports {
        /// By member id, or with [`UNLISTED`](super::UNLISTED). Members that did not answer are missing.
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
        /// [`LogWrite::number`](super::LogWrite::number).
        number: u64,
    },
    /// The result of [`Effect::ReadLog`](super::Effect::ReadLog).
    LogRead {
        /// [`LogRead::peer`](super::LogRead::peer).
        peer: u64,
        /// The position of [`LogRead::after`](super::LogRead::after), and at least one entry after it. `None` if they could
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
    /// The free space on the disk of this member was measured.
    DiskSpace {
        /// Its level.
        level: SpaceLevel,
    },
    /// Transfers leadership to the best follower if this member leads, because it is about to stop.
    TransferLeadership,
    /// The same, but only to one member.
    MoveLeader {
        /// The id of the next leader.
        to: u64,
    },
}
