//! Requests to a member in the same process.

use super::stored_node::Node;
use super::watch::{Event, NodeWatch, Watch, WatchRequest};
use crate::member::{self, ClockReading, Member, Status, Summary, Traffic, View};
use crate::replica::{ChangeError, MemberChange};
use crate::store::{Command, Key, StoreError};
use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;

/// A running member.
pub trait Backend: Clone + Send + Sync + 'static {
    /// The type of a watch.
    type Watch: Watch;
    /// Replicates a command. Returns when this member has applied it.
    fn write(&self, command: Command) -> impl Future<Output = Result<Written, BackendError>> + Send;
    /// Changes the members of the cluster. Returns when this member has applied the change.
    fn change_members(
        &self,
        change: MemberChange,
    ) -> impl Future<Output = Result<Member, MembersError>> + Send;
    /// Returns the id for a new member with these peer URLs.
    fn new_member_id(&self, peer_urls: &[String]) -> u64;
    /// Returns a snapshot of the keyspace.
    fn read(&self, consistency: Consistency) -> impl Future<Output = Result<Arc<View>, BackendError>> + Send;
    /// Returns statistics of the state that this member has applied.
    fn summary(&self) -> Arc<Summary>;
    /// Registers a watcher.
    fn watch(&self, request: WatchRequest) -> Result<Self::Watch, StoreError>;
    /// Reads the cluster time and the wall clock.
    fn clock(&self) -> ClockReading;
    /// Returns the member's view of the cluster.
    fn status(&self) -> Status;
    /// Returns statistics of the messages exchanged with the other members.
    fn traffic(&self) -> Traffic {
        Traffic::default()
    }
    /// Returns why this member refuses all requests for keys, if it does.
    fn refusal(&self) -> Option<BackendError> {
        None
    }
    /// Appends the member's own metrics in Prometheus' text format.
    fn metrics(&self, _out: &mut String) {}
}

/// The consistency of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Consistency {
    /// A state that contains every write that was acknowledged before the read began.
    Linearizable,
    /// The state of this member, which may be stale.
    Local,
}

/// The result of a write.
#[derive(Clone, Debug)]
pub struct Written {
    /// The event of the write.
    pub event: Arc<Event>,
    /// The member's applied log index after the write.
    pub raft_index: u64,
    /// The member's Raft term after the write.
    pub raft_term: u64,
}

/// Why a member did not serve a request.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BackendError {
    /// The store rejected the request.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// No quorum responded in time. A write may still be applied.
    #[error("{}", member::BackendError::Timeout)]
    Timeout,
    /// There was no leader. A write was not applied.
    #[error("{}", member::BackendError::NoLeader)]
    NoLeader,
    /// The member is shutting down.
    #[error("{}", member::BackendError::Stopped)]
    Stopped,
    /// The queue of the member is full. A write was not applied.
    #[error("{}", member::BackendError::Overloaded)]
    Overloaded,
    /// The disks of too many members are nearly full.
    #[error("{}", member::BackendError::NoSpace)]
    NoSpace,
    /// The keyspace has reached its quota.
    #[error("{}", member::BackendError::Quota)]
    Quota,
    /// The state of the member differs from that of the others.
    #[error("{}", member::BackendError::Corrupt)]
    Corrupt,
    /// The member was removed from its cluster. A write may still be applied.
    #[error("{}", member::BackendError::Removed)]
    Removed,
}

impl BackendError {
    fn of(error: member::BackendError) -> Self {
        match error {
            member::BackendError::Store(error) => Self::Store(error),
            member::BackendError::NoLeader => Self::NoLeader,
            member::BackendError::Stopped => Self::Stopped,
            member::BackendError::Overloaded | member::BackendError::LoadingSnapshot => Self::Overloaded,
            member::BackendError::NoSpace => Self::NoSpace,
            member::BackendError::Quota => Self::Quota,
            member::BackendError::Corrupt | member::BackendError::CorruptAlarm => Self::Corrupt,
            member::BackendError::Removed => Self::Removed,
            // A timeout promises nothing about a write, so it is safe for all newer errors.
            _ => Self::Timeout,
        }
    }
}

/// Why a membership change failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MembersError {
    /// The cluster refused the change.
    #[error(transparent)]
    Refused(#[from] ChangeError),
    /// The member did not serve the request.
    #[error(transparent)]
    Backend(#[from] BackendError),
}

/// Sends requests to a [`Node`](super::Node). Clones are cheap and refer to the same member.
#[derive(Clone)]
pub struct Handle(pub(super) member::Handle);

impl Handle {
    /// Sets a key, optionally with a time to live. Returns when a quorum has the write on disk.
    ///
    /// # Cancel safety
    /// If the future is dropped, the change may still be applied.
    pub async fn set(
        &self,
        key: &str,
        value: impl Into<Bytes>,
        ttl: Option<Duration>,
    ) -> Result<Arc<Event>, BackendError> {
        self.0.set(key, value, ttl).await.map(|event| Event::of(&event)).map_err(BackendError::of)
    }

    /// Reads a key. The read is linearizable.
    ///
    /// # Cancel safety
    /// Dropping the future has no effect on the cluster.
    pub async fn get(&self, key: &str) -> Result<Node, BackendError> {
        self.0.get(key).await.map(|node| Node::of(&node)).map_err(BackendError::of)
    }

    /// Deletes a key.
    ///
    /// # Cancel safety
    /// If the future is dropped, the change may still be applied.
    pub async fn delete(&self, key: &str) -> Result<Arc<Event>, BackendError> {
        let key = Key::parse(key.as_bytes());
        Ok(self.write(Command::Delete { key, dir: false, recursive: false }).await?.event)
    }

    /// Watches a key and everything below it, from the index `since` on. 0 means the next event.
    pub fn watch_all(&self, key: &str, since: u64) -> Result<NodeWatch, StoreError> {
        self.watch(WatchRequest { key: Key::parse(key.as_bytes()), recursive: true, stream: true, since })
    }
}

impl Backend for Handle {
    type Watch = NodeWatch;

    async fn write(&self, command: Command) -> Result<Written, BackendError> {
        let written = self.0.write(command).await.map_err(BackendError::of)?;
        Ok(Written {
            event: Event::of(&written.event),
            raft_index: written.raft_index,
            raft_term: written.raft_term,
        })
    }

    async fn change_members(&self, change: MemberChange) -> Result<Member, MembersError> {
        self.0.change_members(change).await.map_err(|error| match error {
            member::MembersError::Refused(error) => error.into(),
            member::MembersError::Backend(error) => BackendError::of(error).into(),
        })
    }

    fn new_member_id(&self, peer_urls: &[String]) -> u64 {
        member::Handle::new_member_id(peer_urls)
    }

    async fn read(&self, consistency: Consistency) -> Result<Arc<View>, BackendError> {
        let consistency = match consistency {
            Consistency::Linearizable => member::Consistency::Linearizable,
            Consistency::Local => member::Consistency::Local,
        };
        self.0.read(consistency).await.map_err(BackendError::of)
    }

    fn summary(&self) -> Arc<Summary> {
        self.0.summary()
    }

    fn watch(&self, request: WatchRequest) -> Result<NodeWatch, StoreError> {
        let WatchRequest { key, recursive, stream, since } = request;
        self.0.watch(member::WatchRequest { key, recursive, stream, since }).map(NodeWatch)
    }

    fn clock(&self) -> ClockReading {
        self.0.clock()
    }

    fn status(&self) -> Status {
        self.0.status()
    }

    fn traffic(&self) -> Traffic {
        self.0.traffic()
    }

    fn refusal(&self) -> Option<BackendError> {
        self.0.refusal().map(BackendError::of)
    }

    fn metrics(&self, out: &mut String) {
        let mut metrics = member::Metrics::default();
        self.0.metrics(&mut metrics);
        out.extend(metrics.encode());
    }
}
