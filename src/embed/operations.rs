//! The operations that `local` and `remote` implement.

use super::error::Error;
use super::types::Node;
use std::time::Duration;

/// The longest time to live. Much more overflows in an etcd, and the key would expire at once.
pub(super) const TTL_MAX: Duration = Duration::from_hours(200 * 365 * 24);

/// Limits a time to live that is renewed. A shorter one would need over ten writes per second.
pub(super) fn renewable(ttl: Duration) -> Duration {
    ttl.clamp(Duration::from_millis(300), TTL_MAX)
}

/// What a write requires of the key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Condition {
    None,
    Absent,
    Present,
    /// The index of the last change.
    Index(u64),
    Value(String),
}

impl Condition {
    /// Rejects conditions that the v2 API ignores. The write would be unconditional.
    pub(super) fn check(&self) -> Result<(), Error> {
        match self {
            Self::Index(0) => Err(Error::CompareFailed("no key has the index 0".into())),
            Self::Value(value) if value.is_empty() => {
                Err(Error::Invalid("if_value cannot compare with an empty value: use if_index".into()))
            }
            _ => Ok(()),
        }
    }
}

/// A write of a key.
#[derive(Clone, Debug)]
pub(super) struct Write {
    pub(super) key: String,
    /// `None` renews the TTL without an event for watchers.
    pub(super) value: Option<String>,
    pub(super) ttl: Option<Duration>,
    pub(super) condition: Condition,
}

/// Which nodes to read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Depth {
    Node,
    Children,
    Descendants,
}

/// What a member has for a key.
pub(super) enum Lookup {
    Found(Read),
    Missing { reason: Error, index: u64 },
}

/// A key or directory that exists.
pub(super) struct Read {
    pub(super) node: Node,
    /// The nodes in or below a directory.
    pub(super) nodes: Vec<Node>,
    /// The index of the state that was read.
    pub(super) index: u64,
}
