//! Events: records of applied changes, which are sent to the writer and to watchers.

use super::key::Key;
use super::node::Node;
use super::time::ClusterTime;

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

    /// Whether the action removes the node.
    #[must_use]
    pub fn removes(self) -> bool {
        matches!(self, Self::Delete | Self::CompareAndDelete | Self::Expire)
    }
}

/// The action with this name.
#[must_use]
pub fn action_named(name: &str) -> Option<Action> {
    [
        Action::Set,
        Action::Create,
        Action::Update,
        Action::CompareAndSwap,
        Action::Delete,
        Action::CompareAndDelete,
        Action::Expire,
    ]
    .into_iter()
    .find(|action| action.name() == name)
}

/// One applied change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The store's index after the change. Each index belongs to exactly one event.
    pub index: u64,
    /// The kind of change.
    pub action: Action,
    /// The node after the change.
    pub node: Node,
    /// The node before the change; `None` if it did not exist.
    pub prev_node: Option<Node>,
    /// Whether only the TTL was refreshed. Watchers do not see such events.
    pub refresh: bool,
    /// Cluster time at which the change was applied. The `ttl` in a response is relative to it.
    pub time: ClusterTime,
}

impl Event {
    /// Size of the key and the values, in bytes.
    pub fn bytes(&self) -> usize {
        self.node.size() as usize + self.prev_node.as_ref().map_or(0, Node::value_len)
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
        let (path, removed_dir) = (self.node.path(), self.node.is_dir() && self.action.removes());
        self.node.key() == key.as_bytes()
            || (recursive && key.contains(&path) && !self.shows_token_to(key))
            || (removed_dir && path.contains(key))
    }

    fn shows_token_to(&self, watched: &Key) -> bool {
        let is_in_registry = |key: &[u8]| key.starts_with(REGISTRY.as_bytes());
        is_in_registry(self.node.key()) && !is_in_registry(watched.as_bytes())
    }
}
