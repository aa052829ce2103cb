//! The parameters of reads and watches, and the state that they read.

use crate::auth::{Auth, Tokens};
use crate::replica::{Healing, Migration, RaisedAlarm, TenantLimits};
use crate::store::{ClusterTime, Event, Key, Store};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::SystemTime;

/// A member of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Member {
    /// The id. The API shows it as a hexadecimal number.
    pub id: u64,
    /// The name; empty until the member has announced it.
    pub name: String,
    /// The URLs at which the other members reach it.
    pub peer_urls: Vec<String>,
    /// The URLs at which clients reach it; empty until the member has announced them.
    pub client_urls: Vec<String>,
    /// Whether the member is a learner: it replicates the log, but has no vote.
    pub learner: bool,
}

/// The random value of a cluster's bootstrap; 0 if these foundings lack it.
pub(crate) fn bootstrap_of(foundings: &[crate::replica::Founding]) -> u64 {
    foundings.first().filter(|first| !first.is_recovery).map_or(0, |first| first.value)
}

/// An immutable snapshot of the applied state. Reading it takes no lock.
#[derive(Clone, Debug)]
pub struct View {
    /// The keyspace.
    pub store: Store,
    /// Statistics of the keyspace, and the members.
    pub summary: Arc<Summary>,
}

/// Statistics of an applied state, and the members.
#[derive(Clone, Debug, Default)]
pub struct Summary {
    /// The index of the last change (X-Etcd-Index).
    pub index: u64,
    /// The index of the first event in the history.
    pub first_event_index: u64,
    /// Number of events in the history.
    pub events: usize,
    /// Number of keys and directories.
    pub nodes: usize,
    /// Number of directories.
    pub directories: usize,
    /// Number of keys and directories with a TTL.
    pub ttl_nodes: usize,
    /// Size of all keys and values, in bytes.
    pub bytes: u64,
    /// See [`Store::replaced_bytes`].
    pub replaced_bytes: u64,
    /// See [`Store::memory_bytes`].
    pub memory_bytes: u64,
    /// The present revision; 0 while the v3 API is off.
    pub revision: i64,
    /// See [`Store::compacted`].
    pub compacted: i64,
    /// See [`Store::oldest_revision`].
    pub oldest_revision: i64,
    /// See [`Store::oldest_revision_time`].
    pub oldest_revision_time: Option<ClusterTime>,
    /// Number of keys that only v3 sees.
    pub flat_keys: usize,
    /// Number of leases.
    pub leases: usize,
    /// See [`Store::pair_count`].
    pub pairs: usize,
    /// The applied log index (X-Raft-Index).
    pub raft_index: u64,
    /// The member's current Raft term (X-Raft-Term).
    pub raft_term: u64,
    /// The members of the cluster, by id.
    pub members: Arc<BTreeMap<u64, Member>>,
    /// The users and roles.
    pub auth: Arc<Auth>,
    /// The tokens of the users who have logged in; `None` while authentication is disabled.
    pub tokens: Option<Arc<Tokens>>,
    /// Quotas and rates.
    pub limits: Arc<TenantLimits>,
    /// The migration from an etcd, if there ever was one.
    pub migration: Option<Arc<Migration>>,
    /// The alarms that an operator has raised.
    pub raised_alarms: Vec<RaisedAlarm>,
    /// The newest command version that the cluster may use.
    pub enabled_version: u32,
    /// The newest command version that all members support.
    pub supported_version: u32,
    /// The newest command version that any member supports.
    pub newest_version: u32,
    /// Whether the cluster is new, and has not chosen its command version yet.
    pub is_founding: bool,
    /// Whether the cluster has a single member, and has left none behind in a recovery.
    pub is_alone_by_choice: bool,
    /// The settings of self-healing; `None` if nobody has set them. See [`Self::healing_settings`].
    pub healing: Option<Healing>,
    /// The revision before and after the last recovery.
    pub skipped: (i64, i64),
    /// The members as the state has them, with their incarnations.
    pub member_infos: Arc<BTreeMap<u64, crate::replica::MemberInfo>>,
}

impl Summary {
    pub(crate) fn has_one_voter(&self) -> bool {
        self.member_infos.values().filter(|member| !member.standby).count() == 1
    }

    /// Creates the summary of a store, without users and roles.
    #[must_use]
    pub fn of(store: &Store, raft_index: u64, raft_term: u64, members: Arc<BTreeMap<u64, Member>>) -> Self {
        Self {
            index: store.index(),
            first_event_index: store.history().first_index(),
            events: store.history().len(),
            nodes: store.node_count(),
            directories: store.directory_count(),
            ttl_nodes: store.ttl_count(),
            bytes: store.byte_count(),
            replaced_bytes: store.replaced_bytes(),
            memory_bytes: store.memory_bytes(),
            revision: store.revision(),
            compacted: store.compacted(),
            oldest_revision: store.oldest_revision(),
            oldest_revision_time: store.oldest_revision_time(),
            flat_keys: store.flat_count(),
            leases: store.lease_count(),
            pairs: store.pair_count(),
            raft_index,
            raft_term,
            members,
            auth: Arc::default(),
            tokens: None,
            limits: Arc::default(),
            migration: None,
            raised_alarms: RaisedAlarm::all(store),
            enabled_version: 1,
            supported_version: 1,
            newest_version: 1,
            member_infos: Arc::default(),
            is_founding: false,
            is_alone_by_choice: false,
            healing: None,
            skipped: (0, 0),
        }
    }

    /// The settings of self-healing, or the defaults if nobody has set them.
    #[must_use]
    pub fn healing_settings(&self) -> Healing {
        Healing::or_defaults(self.healing, &self.member_infos)
    }
}

impl View {
    /// Creates a snapshot of a store. This is cheap, because clones of a store share their data.
    #[must_use]
    pub fn of(store: &Store, summary: Summary) -> Self {
        Self { store: store.clone(), summary: Arc::new(summary) }
    }
}

/// The cluster time and the wall clock, read at the same time. Responses use it to convert
/// deadlines to `expiration` and `ttl`.
#[derive(Clone, Copy, Debug)]
pub struct ClockReading {
    /// The cluster time. Members other than the leader estimate it.
    pub cluster: ClusterTime,
    /// The wall clock. Only for display.
    pub wall: SystemTime,
}

/// The consistency of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Consistency {
    /// A state that contains every write that was acknowledged before the read began.
    Linearizable,
    /// The same. But if this member has lost contact with the leader for two election timeouts, the read
    /// fails at once with [`NoLeader`](super::BackendError::NoLeader).
    FailFast,
    /// The state of this member, which may be stale.
    Local,
}

/// A request to watch a key.
#[derive(Clone, Debug)]
pub struct WatchRequest {
    /// The key or directory.
    pub key: Key,
    /// Also watch everything below the directory.
    pub recursive: bool,
    /// Return all events, not only the first.
    pub stream: bool,
    /// The index of the first event to return. Past events are read from the history. 0 means the
    /// next event.
    pub since: u64,
}

/// The result of a write.
#[derive(Clone, Debug)]
pub struct Written {
    /// The event of the write.
    pub event: Arc<Event>,
    /// The member's applied log index after the write (X-Raft-Index).
    pub raft_index: u64,
    /// The member's Raft term after the write (X-Raft-Term).
    pub raft_term: u64,
}
