//! Events: records of applied changes, which are sent to the writer and to watchers.

use super::key::Key;
use super::time::ClusterTime;
use bytes::Bytes;
use std::sync::Arc;

/// The directory in which the discovery service stores its tokens.
pub const REGISTRY: &str = "/_etcd/registry/";

/// The kind of change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[allow(missing_docs)] // the names of the v2 API
pub enum Action {
    // The digest contains the discriminants, so add new variants only at the end.
    Set,
    Create,
    Update,
    CompareAndSwap,
    Delete,
    CompareAndDelete,
    Expire,
}

impl Action {
    /// The name in the field `action` of a response.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Set => "set",
            Self::Create => "create",
            Self::Update => "update",
            Self::CompareAndSwap => "compareAndSwap",
            Self::Delete => "delete",
            Self::CompareAndDelete => "compareAndDelete",
            Self::Expire => "expire",
        }
    }

    /// The action with this name.
    pub(crate) fn from_name(name: &str) -> Option<Self> {
        [
            Self::Set,
            Self::Create,
            Self::Update,
            Self::CompareAndSwap,
            Self::Delete,
            Self::CompareAndDelete,
            Self::Expire,
        ]
        .into_iter()
        .find(|action| action.name() == name)
    }

    /// Whether the action removes the node.
    #[must_use]
    pub fn removes(self) -> bool {
        matches!(self, Self::Delete | Self::CompareAndDelete | Self::Expire)
    }
}

/// The state of a file or directory at one index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    /// The path.
    pub key: Key,
    /// `None` for a directory, and in an event that removed the node.
    pub value: Option<Bytes>,
    /// Whether the node is a directory.
    pub dir: bool,
    /// When the node expires; `None` if it is permanent.
    pub deadline: Option<ClusterTime>,
    /// The index at which the node was created.
    pub created: u64,
    /// The index of the last change; in an event that removed the node, the index of the removal.
    pub modified: u64,
    /// What only the v3 API needs.
    pub v3: Fields,
}

/// The v3 fields of a node. Read them with the methods of [`Node`]: revisions and version are 0 here
/// if the node was last written while v3 was off.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[allow(missing_docs)] // the names of the v3 API
pub struct Fields {
    pub create_revision: i64,
    pub mod_revision: i64,
    pub version: i64,
    pub lease: i64,
    /// A v3 put created the node. Such a key is never hidden, and such a directory is removed when a
    /// v3 command removes its last key.
    pub by_v3: bool,
}

/// Estimated memory that a node needs besides its key and its value, in bytes: the node itself, its
/// allocations and its places in the trees.
pub(super) const NODE_BYTES: u64 = 200;

/// Whether a key is `/_etcd` or below it. These keys do not exist for the v3 API.
#[must_use]
pub fn is_reserved(key: &[u8]) -> bool {
    key.strip_prefix(b"/_etcd").is_some_and(|rest| matches!(rest.first(), None | Some(b'/')))
}

impl Node {
    /// A permanent directory that was created at `index`.
    pub(super) fn directory(key: Key, index: u64) -> Self {
        Self {
            key,
            value: None,
            dir: true,
            deadline: None,
            created: index,
            modified: index,
            v3: Fields::default(),
        }
    }

    /// The v3 fields of a file. If it has none, they follow from its indexes.
    pub(super) fn fields(&self) -> Fields {
        if self.v3.version != 0 {
            return self.v3;
        }
        Fields {
            create_revision: self.created.cast_signed().saturating_add(1),
            mod_revision: self.modified.cast_signed().saturating_add(1),
            version: if self.created == self.modified { 1 } else { 2 },
            ..self.v3
        }
    }

    /// The revision at which the key was created.
    #[must_use]
    pub fn create_revision(&self) -> i64 {
        self.fields().create_revision
    }

    /// The revision of the last write.
    #[must_use]
    pub fn mod_revision(&self) -> i64 {
        self.fields().mod_revision
    }

    /// The number of writes, including the one that created the key.
    #[must_use]
    pub fn version(&self) -> i64 {
        self.fields().version
    }

    /// The id of the lease; 0 for none.
    #[must_use]
    pub fn lease(&self) -> i64 {
        self.v3.lease
    }

    /// Whether only the v3 API sees this key. It has no indexes then.
    #[must_use]
    pub fn is_flat(&self) -> bool {
        self.created == 0 && !self.dir
    }

    /// Whether this node is a key-value pair for the v3 API.
    #[must_use]
    pub fn is_pair(&self) -> bool {
        !self.dir && !is_reserved(self.key.as_bytes())
    }

    /// Whether a v3 client sees this key only if it knows the hidden part of its path.
    #[must_use]
    pub fn is_hidden(&self) -> bool {
        self.secret_len() > 0
    }

    /// The length of the path up to the end of its last hidden segment; 0 if the key is not hidden.
    pub(super) fn secret_len(&self) -> usize {
        let path = self.key.as_bytes();
        if self.v3.by_v3 || !path.contains(&b'_') {
            return 0;
        }
        let Some(slash) = path.windows(2).rposition(|pair| pair == b"/_") else { return 0 };
        slash + 1 + path[slash + 1..].iter().take_while(|byte| **byte != b'/').count()
    }

    /// Size of the key and the value, in bytes.
    pub(super) fn size(&self) -> u64 {
        (self.key.as_bytes().len() + self.value.as_ref().map_or(0, Bytes::len)) as u64
    }

    /// Copies key and value, because slices of a message keep the whole message in memory. If the
    /// key of a descendant is given, the new key shares its bytes.
    pub(super) fn compact(&self, descendant: Option<&Key>) -> Self {
        let value = self.value.as_ref().map(|value| Bytes::copy_from_slice(value));
        let key =
            descendant.map_or_else(|| self.key.compact(), |key| key.ancestor(self.key.as_bytes().len()));
        Self { key, value, ..*self }
    }
}

/// One applied change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The store's index after the change. Each index belongs to exactly one event.
    pub index: u64,
    /// The kind of change.
    pub action: Action,
    /// The node after the change.
    pub node: Arc<Node>,
    /// The node before the change; `None` if it did not exist.
    pub prev_node: Option<Arc<Node>>,
    /// Whether only the TTL was refreshed. Watchers do not see such events.
    pub refresh: bool,
    /// Cluster time at which the change was applied. The `ttl` in a response is relative to it.
    pub time: ClusterTime,
}

impl Event {
    /// Size of the key and the values, in bytes.
    pub(crate) fn bytes(&self) -> usize {
        let value_len = |node: &Node| node.value.as_ref().map_or(0, Bytes::len);
        self.node.key.as_bytes().len()
            + value_len(&self.node)
            + self.prev_node.as_deref().map_or(0, value_len)
    }

    /// Whether a watcher of `key` that scans the history gets this event.
    ///
    /// The watcher gets changes of `key` itself, changes below `key` if it is recursive, and the
    /// removal of a directory above `key`. It does not get changes of discovery tokens if it watches
    /// a directory above them, because tokens are secret. The rules for live events are slightly different; see
    /// [`WatcherHub`](super::WatcherHub).
    #[must_use]
    pub fn matches(&self, key: &Key, recursive: bool) -> bool {
        if self.refresh {
            return false;
        }
        let removed_dir = self.node.dir && self.action.removes();
        self.node.key == *key
            || (recursive && key.contains(&self.node.key) && !self.shows_token_to(key))
            || (removed_dir && self.node.key.contains(key))
    }

    fn shows_token_to(&self, watched: &Key) -> bool {
        let is_in_registry = |key: &Key| key.as_bytes().starts_with(REGISTRY.as_bytes());
        is_in_registry(&self.node.key) && !is_in_registry(watched)
    }
}
