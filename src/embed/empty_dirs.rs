//! Removes the empty directories that v2 locks have left in the place of an election's key.
//!
//! The v2 API has no conditional delete for a directory, and `dir=true` deletes a value too. So two
//! processes that remove the same directory could destroy a key:
//!
//! ```text
//!  A   sees the empty directory -- deletes it -- writes a value
//!  B   sees the empty directory ---------------------------------- deletes the value
//! ```
//!
//! They therefore take turns, with a hidden guard key beside the directory. Other clients ignore the
//! guard, and a user may lack the permission to write it. So if the response to the delete shows a
//! value after all, the value is written back.

use super::client::{Client, Connection};
use super::error::Error;
use super::operations::{Condition, Depth, Write};
use super::types::Node;
use super::{local, remote};
use crate::system::boot_time::BootTime;
use std::time::Duration;

/// How long the guard of a dead process delays a removal.
const GUARD_TTL: Duration = Duration::from_secs(10);

impl Client {
    /// Removes a directory that contains nothing but directories. Returns whether it was removed.
    pub(super) async fn remove_empty_tree(&self, dir: &str) -> Result<bool, Error> {
        let tree = self.read(dir, false, Depth::Descendants).await?;
        let mut deepest_first = tree.nodes;
        deepest_first.reverse();
        deepest_first.push(tree.node);
        if deepest_first.iter().any(|node| !node.dir || node.ttl.is_some()) {
            return Ok(false);
        }
        for dir in &deepest_first {
            if !Box::pin(self.remove_empty_dir(dir)).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    async fn read_empty_dir(&self, dir: &str) -> Result<Option<Node>, Error> {
        let read = self.read(dir, false, Depth::Children).await?;
        Ok((read.node.dir && read.nodes.is_empty()).then_some(read.node))
    }

    async fn remove_empty_dir(&self, dir: &Node) -> Result<bool, Error> {
        let Some((parent, name)) = dir.key.rsplit_once('/') else { return Ok(false) };
        let deadline = BootTime::now() + GUARD_TTL / 2;
        let guard = match self.create(format!("{parent}/_{name}.rmdir"), "").ttl(GUARD_TTL).await {
            Ok(guard) => Some(guard),
            Err(Error::AlreadyExists(_)) => return Ok(false),
            Err(Error::PermissionDenied(_)) => None,
            Err(error) => return Err(error),
        };
        let removed = match self.read_empty_dir(&dir.key).await {
            Ok(Some(found)) if found.created_index == dir.created_index && !deadline.has_passed() => {
                self.delete_dir(&dir.key).await
            }
            other => other.map(|_| false),
        };
        if let Some(guard) = guard {
            // If this fails, the guard expires.
            _ = self.delete(guard.key).if_index(guard.modified_index).await;
        }
        removed
    }

    async fn delete_dir(&self, dir: &str) -> Result<bool, Error> {
        let Node { key, value, dir: was_dir, ttl, .. } = match self.connection() {
            Connection::Member(member) => local::delete_dir(&member.serving()?.handle, dir).await?,
            Connection::Http(client) => remote::delete_dir(client, dir).await?,
        };
        if !was_dir {
            self.write(Write { key, value: Some(value), ttl, condition: Condition::Absent }).await?;
        }
        Ok(was_dir)
    }
}
