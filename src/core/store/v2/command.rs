//! Commands: the changes that clients request.

use super::error::{ErrorCode, StoreError};
use crate::store::key::Key;
use bytes::Bytes;

/// Maximum size of a command, in bytes. Members cannot send messages of more than 64 MiB to each
/// other.
pub const COMMAND_BYTES_MAX: usize = 32 << 20;

/// A write with a TTL counts as a heartbeat up to this size, in bytes, even if its value is new.
pub const HEARTBEAT_BYTES_MAX: usize = 4 << 10;

/// Maximum size of the paths of all directories above the key of a command, in bytes. Every directory
/// is a node with its whole path, so a small command could create megabytes.
///
/// It must never change, because it decides whether a v3 put creates a flat key.
pub(in crate::store) const DIRECTORY_BYTES_MAX: usize = 256 * 1024;

/// The condition of a compare-and-swap or compare-and-delete.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Compare {
    /// The required value of the node; an empty value matches any.
    pub prev_value: Bytes,
    /// The required `modifiedIndex` of the node; 0 matches any.
    pub prev_index: u64,
}

/// One change to the keyspace.
///
/// A `ttl` is in milliseconds, from the cluster time at which the command is applied. `None` makes
/// the node permanent. With `refresh`, an existing file keeps its value and watchers are not
/// notified.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs)] // the parameters of the v2 API
pub enum Command {
    /// `PUT` without conditions.
    Set { key: Key, value: Bytes, dir: bool, ttl: Option<u64>, refresh: bool },
    /// `PUT` with `prevExist=false`.
    Create { key: Key, value: Bytes, dir: bool, ttl: Option<u64>, refresh: bool },
    /// `POST`: creates a child of `key` whose name is the event's index, zero-padded to 20 digits.
    CreateInOrder { key: Key, value: Bytes, dir: bool, ttl: Option<u64> },
    /// `PUT` with `prevExist=true` and no comparison.
    Update { key: Key, value: Bytes, ttl: Option<u64>, refresh: bool },
    /// `PUT` with `prevValue` or `prevIndex`.
    CompareAndSwap { key: Key, compare: Compare, value: Bytes, ttl: Option<u64>, refresh: bool },
    /// `DELETE` without conditions.
    Delete { key: Key, dir: bool, recursive: bool },
    /// `DELETE` with `prevValue` or `prevIndex`.
    CompareAndDelete { key: Key, compare: Compare },
}

impl Command {
    /// The key to write. For [`Self::CreateInOrder`], its directory.
    #[must_use]
    pub fn key(&self) -> &Key {
        match self {
            Self::Set { key, .. }
            | Self::Create { key, .. }
            | Self::CreateInOrder { key, .. }
            | Self::Update { key, .. }
            | Self::CompareAndSwap { key, .. }
            | Self::Delete { key, .. }
            | Self::CompareAndDelete { key, .. } => key,
        }
    }

    /// The value to write; `None` for a deletion.
    #[must_use]
    pub fn value(&self) -> Option<&Bytes> {
        match self {
            Self::Set { value, .. }
            | Self::Create { value, .. }
            | Self::CreateInOrder { value, .. }
            | Self::Update { value, .. }
            | Self::CompareAndSwap { value, .. } => Some(value),
            Self::Delete { .. } | Self::CompareAndDelete { .. } => None,
        }
    }

    /// Checks the size of the command. The store itself accepts any size, because it must apply each
    /// committed command.
    ///
    /// # Errors
    /// The command is too large for a cluster.
    pub fn check_size(&self) -> Result<(), StoreError> {
        let compared = match self {
            Self::CompareAndSwap { compare, .. } | Self::CompareAndDelete { compare, .. } => {
                compare.prev_value.len()
            }
            _ => 0,
        };
        let bytes = self.key().as_bytes().len() + self.value().map_or(0, Bytes::len) + compared;
        let directory_bytes = self.key().ancestor_bytes();
        let cause = if bytes > COMMAND_BYTES_MAX {
            format!("the key and its value have {bytes} bytes, more than {COMMAND_BYTES_MAX}")
        } else if directory_bytes > DIRECTORY_BYTES_MAX {
            format!(
                "the key has too many levels: the paths of its directories have {directory_bytes} bytes, more than \
                 {DIRECTORY_BYTES_MAX}"
            )
        } else {
            return Ok(());
        };
        Err(StoreError::new(ErrorCode::InvalidField, cause, 0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_that_are_too_large_for_a_cluster() {
        let set = |key: &str, value: usize| Command::Set {
            key: Key::parse(key.as_bytes()),
            value: vec![b'v'; value].into(),
            dir: false,
            ttl: None,
            refresh: false,
        };
        let allowed = [set("/a", COMMAND_BYTES_MAX - 2), set(&"/a".repeat(500), 1)];
        assert!(allowed.iter().all(|command| command.check_size().is_ok()));
        let refused = [set("/a", COMMAND_BYTES_MAX - 1), set(&"/a".repeat(520), 1)];
        assert!(refused.iter().all(|command| command.check_size().is_err()));
    }
}
