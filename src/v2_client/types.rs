//! Options of requests, and types of responses.

use serde::Deserialize;

/// A key or a directory in a response.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Node {
    /// The full key; empty for the root.
    pub key: String,
    /// The value; `None` for a directory and for a deleted node.
    pub value: Option<String>,
    /// Whether the node is a directory.
    pub dir: bool,
    /// The children, in a listing.
    pub nodes: Vec<Node>,
    /// The index at which the node was created.
    pub created_index: u64,
    /// The index of the last change.
    pub modified_index: u64,
    /// Expiration time on the server's clock (RFC 3339); `None` for a permanent node.
    pub expiration: Option<String>,
    /// Seconds until the node expires, rounded up. 0 or negative if it has expired but is not
    /// deleted yet.
    pub ttl: Option<i64>,
}

/// A successful response to a keys request, or an event of a watch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Response {
    /// The operation: `get`, `set`, `create`, `update`, `compareAndSwap`, `delete`,
    /// `compareAndDelete`, `expire`.
    pub action: String,
    /// The node after the operation.
    pub node: Node,
    /// The node before the operation, if it existed.
    pub prev_node: Option<Node>,
    /// `X-Etcd-Index`: the store's index when the server created the response, or for an event,
    /// when the watch started.
    #[serde(skip)]
    pub etcd_index: u64,
    /// `X-Raft-Index`; 0 if the header is missing.
    #[serde(skip)]
    pub raft_index: u64,
    /// `X-Raft-Term`; 0 if the header is missing.
    #[serde(skip)]
    pub raft_term: u64,
    /// `X-Etcd-Cluster-Id` in hexadecimal; empty if the header is missing.
    #[serde(skip)]
    pub cluster_id: String,
}

/// How to read a key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GetOptions {
    /// List all descendants of a directory, not only its children.
    pub recursive: bool,
    /// Sort the listing by key.
    pub sorted: bool,
    /// `Some(true)` for a linearizable read, `Some(false)` for a read of the member's own state,
    /// which may be stale. `None` for the server's default: Quorate reads linearizably, etcd reads
    /// the member's own state.
    pub quorum: Option<bool>,
}

/// How to write a key. By default the write is unconditional and the key does not expire.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SetOptions {
    /// Time to live in seconds. `None` removes an existing TTL.
    pub ttl: Option<u64>,
    /// Write only if this is the current value. An empty string is ignored, because the v2 API
    /// cannot compare with an empty value.
    pub prev_value: Option<String>,
    /// Write only if this is the index of the last change. 0 is ignored.
    pub prev_index: Option<u64>,
    /// Write only if the key exists (`Some(true)`) or does not exist (`Some(false)`).
    pub prev_exist: Option<bool>,
    /// Write a directory instead of a value.
    pub dir: bool,
    /// Change only the TTL: keep the value, and do not notify watchers. Requires `ttl`.
    pub refresh: bool,
}

/// How to delete a key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DeleteOptions {
    /// Delete only if this is the current value. An empty string is ignored.
    pub prev_value: Option<String>,
    /// Delete only if this is the index of the last change. 0 is ignored.
    pub prev_index: Option<u64>,
    /// Also delete an empty directory.
    pub dir: bool,
    /// Also delete a directory and its contents.
    pub recursive: bool,
}

/// The condition of a compare-and-swap or compare-and-delete. At least one field must be set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Condition {
    /// The current value.
    pub value: Option<String>,
    /// The index of the last change.
    pub index: Option<u64>,
}

impl Condition {
    /// The current value must be `value`.
    pub fn value(value: impl Into<String>) -> Self {
        Self { value: Some(value.into()), index: None }
    }

    /// The index of the last change must be `index`.
    #[must_use]
    pub fn index(index: u64) -> Self {
        Self { value: None, index: Some(index) }
    }
}

/// How to watch a key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WatchOptions {
    /// Receive the events after this index. 0 means only new events.
    pub after_index: u64,
    /// Also receive the events of keys below the watched key.
    pub recursive: bool,
}

/// Versions of the commands in the log of a cluster. They differ while an upgrade is not finished.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct CommandVersions {
    /// The newest version that the cluster uses.
    pub enabled: u32,
    /// The newest version that all members support.
    pub supported: u32,
    /// The newest version that any member supports.
    pub newest: u32,
    /// The members that lack it.
    pub outdated: Vec<Member>,
}

/// A member of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
pub struct Member {
    /// The ID in hexadecimal, without leading zeros.
    pub id: String,
    /// The name; empty until the member has started.
    #[serde(default)]
    pub name: String,
    /// The URLs for other members.
    #[serde(default, rename = "peerURLs", deserialize_with = "null_is_empty")]
    pub peer_urls: Vec<String>,
    /// The URLs for clients; empty until the member has started.
    #[serde(default, rename = "clientURLs", deserialize_with = "null_is_empty")]
    pub client_urls: Vec<String>,
    /// Whether the member has no vote. Always `false` for members of an etcd cluster.
    #[serde(default, rename = "isLearner")]
    pub is_learner: bool,
}

/// The versions that a server reports.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
pub struct Version {
    /// The version of the server, such as `2.3.8`.
    #[serde(rename = "etcdserver")]
    pub server: String,
    /// The version of the cluster; empty if the server does not report it.
    #[serde(rename = "etcdcluster", default)]
    pub cluster: String,
}

/// Some servers return `null` instead of an empty list.
fn null_is_empty<'de, D: serde::Deserializer<'de>>(from: D) -> Result<Vec<String>, D::Error> {
    Ok(Option::deserialize(from)?.unwrap_or_default())
}
