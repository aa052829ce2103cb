//! The interface between the transport and the member that uses it.

use bytes::Bytes;
use tokio::sync::oneshot;

use super::keys::MemberKey;
use crate::proto::command::Batch;
use crate::proto::peer::{Frame, LeaderStatus, Report, Signal};
use crate::proto::state::Record;

/// The identity of this member.
#[derive(Clone, Debug)]
pub struct PeerIdentity {
    /// The cluster id, the same on all members.
    pub cluster_id: u64,
    /// The id of this member.
    pub member_id: u64,
    /// The newest command version that it supports.
    pub command_version: u32,
    /// The URLs at which other members can reach this one.
    pub peer_urls: Vec<String>,
    /// The key of its data directory.
    pub key: MemberKey,
    /// A key that only this process has. Its fingerprint is the ID of the process.
    pub process_key: MemberKey,
}

/// The identity that a caller claims to have. It is not verified.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClaimedIdentity {
    /// The caller's member id.
    pub member: u64,
    /// The random id of the caller's data directory.
    pub incarnation: u64,
    /// The newest command version that the caller supports.
    pub command_version: u32,
}

/// Messages for one peer.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Outgoing {
    /// Encoded raft messages.
    pub raft: Vec<Bytes>,
    /// Client requests for the leader.
    pub forwarded: Vec<Batch>,
    /// Replaces a queued leader status.
    pub leader_status: Option<LeaderStatus>,
    /// They do not overtake forwarded requests.
    pub signals: Vec<Signal>,
}

/// The records of a snapshot, without the tail that contains their checksum.
pub type SnapshotRecords = Box<dyn Iterator<Item = Record> + Send>;

/// Returns the records of a snapshot. It is called once for each connection, and must return the
/// same records every time.
pub type SnapshotSource = Box<dyn Fn() -> SnapshotRecords + Send + Sync>;

/// Stores an incoming snapshot. The methods may block. If the snapshot is abandoned, the sink is
/// dropped.
pub trait SnapshotSink: Send {
    /// Stores the next encoded records.
    ///
    /// # Errors
    /// The reason why they cannot be stored. The snapshot is abandoned.
    fn add(&mut self, records: &[Bytes]) -> Result<(), String>;
    /// Installs the snapshot after all records have arrived and their checksum was verified. `raft`
    /// is the encoded MsgSnapshot.
    ///
    /// # Errors
    /// The reason why the snapshot cannot be used.
    fn complete(self: Box<Self>, from: u64, raft: Bytes) -> Result<(), String>;
}

/// Receives messages and events from the transport. The methods run on the runtime's threads and
/// must not block, except for [`snapshot_sink`](Self::snapshot_sink).
pub trait Inbox: Send + Sync + 'static {
    /// A frame arrived from a verified member.
    fn frame(&self, from: u64, frame: Frame);
    /// Opens a sink for an incoming snapshot.
    ///
    /// # Errors
    /// The reason why no snapshot can be stored.
    fn snapshot_sink(&self) -> Result<Box<dyn SnapshotSink>, String>;
    /// The connection to this peer has ended, so messages may have been lost. Called at most once for
    /// each outage.
    fn unreachable(&self, peer: u64);
    /// An address of this peer has refused a connection. Called for each attempt.
    fn port_closed(&self, peer: u64);
    /// Messages to this peer were dropped, because it reads too slowly or is not connected. Called
    /// once for each overflow of the queue.
    fn messages_lost(&self, peer: u64);
    /// The peer accepted a new connection. Messages that were sent earlier may be lost.
    fn connected(&self, peer: u64);
    /// The last snapshot from [`Transport::send_snapshot`](super::Transport::send_snapshot) was
    /// installed (`ok`) or failed.
    fn snapshot_sent(&self, peer: u64, ok: bool);
    /// Checks whether a caller may be a member of the cluster. Called for each new stream, and for
    /// all streams after [`Transport::set_peers`](super::Transport::set_peers).
    ///
    /// # Errors
    /// The reason why the caller is rejected, for the logs of both sides.
    fn admits(&self, caller: ClaimedIdentity) -> Result<(), String>;
    /// Returns the incarnation that the cluster knows for a peer, or 0 if it is unknown.
    fn known_incarnation(&self, peer: u64) -> u64;
    /// A member does not answer at the URLs that the cluster lists, but at these. Called every few seconds
    /// until the list is updated.
    fn moved(&self, peer: u64, urls: Vec<String>);
    /// An unverified caller or peer contradicted this member's data, for example because this
    /// member was removed.
    fn unverified_claim(&self);
    /// A peer has refused this member, because its cluster has removed it.
    fn refused_as_removed(&self) {
        self.unverified_claim();
    }
    /// A caller looks for this member with another data directory, or has no recorded key. `incarnation` is
    /// the one that it expects, or 0. `verified` means that it has a certificate from the authority of the
    /// members; nothing else about it is verified.
    fn called(&self, from: u64, incarnation: u64, verified: bool);
    /// A peer answers with another data directory than the recorded one. `in_cluster` means that it reports
    /// a cluster which has recorded the new one.
    fn replaced(&self, peer: u64, in_cluster: bool);
    /// Returns the ids of the recoveries that this member disputes. Each call names them.
    fn disputed_recoveries(&self) -> Vec<u64> {
        Vec::new()
    }
    /// An unverified caller disputes these recoveries.
    fn disputes(&self, _from: u64, _recoveries: Vec<u64>) {}
    /// Requests this member's view of the cluster. The sender may be dropped without an answer.
    fn report(&self) -> oneshot::Receiver<Report>;
}
