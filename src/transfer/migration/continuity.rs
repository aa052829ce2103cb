//! Notices that the etcd has lost its data, for example after a start with an empty directory or a restore.
//!
//! The copy may then be the only one. There are three signs of a loss:
//! - A read with a quorum returns a lower index than the copy has. A member that only lags fails this test.
//! - The etcd has passed that index again, but its history has another event than the last one that was copied.
//! - The etcd lacks more of the copy's keys than it has, and no event has deleted them. Keys with a TTL do not count.
//!
//! Only the last one remains if the etcd has passed the index by more than its history of 1,000 events while no copier
//! could ask it, or if a heartbeat has repeated the last event. It is no proof, because the events may be lost. But
//! a false alarm costs only a new import.
//!
//! An etcd can lose changes with an intact directory too. Its snapshots replace bytes that are not UTF-8. When it
//! replays its log after a restart, a request that names such bytes can fail, and all later indexes shift.

use super::etcd::{Etcd, EtcdError, Listing};
use super::watch::{Answer, CONFIRMED_SILENCE, watch};
use crate::replica::Migration;
use crate::store::{Event, Key, Node, Store};
use crate::v2_client::Response;

/// The ID with which the migration is claimed after a loss. Unlike the report, it outlasts the request for a cut-over.
pub(super) const STOPPED_COPIER: u64 = u64::MAX;

/// Why the migration has stopped, and how to continue.
pub(crate) const SOURCE_LOST: &str = "the etcd has lost changes that the copy has, so this cluster no longer follows it. \
    The copy keeps its keys. To use them, run `quorate import --cut-over --force`. To discard them, run `quorate import \
    --abort --force`";

/// Whether the migration has stopped, because the etcd has lost its data.
pub(crate) fn has_lost_source(migration: &Migration) -> bool {
    migration.copier == STOPPED_COPIER && !migration.is_finished()
}

/// The last event that was read from the etcd.
#[derive(Debug)]
pub(super) struct LastEvent {
    index: u64,
    key: Key,
    value: Option<Vec<u8>>,
}

impl LastEvent {
    pub(super) fn of_copy(event: &Event) -> Self {
        Self { index: event.index, key: event.node.to_key(), value: event.node.value().map(<[u8]>::to_vec) }
    }

    pub(super) fn of_etcd(Response { node, .. }: &Response) -> Self {
        let value = node.value.clone().map(String::into_bytes);
        Self { index: node.modified_index, key: Key::parse(node.key.as_bytes()), value }
    }

    /// Only one side may have a value for a deleted key.
    fn differs_from(&self, other: &Self) -> bool {
        (self.index, &self.key) != (other.index, &other.key)
            || self.value.as_ref().zip(other.value.as_ref()).is_some_and(|(own, other)| own != other)
    }
}

/// Counts the keys without a TTL in the listings of one comparison.
#[derive(Default)]
pub(super) struct Census {
    listed: usize,
    /// Those that only the copy has.
    missing: usize,
}

impl Census {
    pub(super) fn of(copy: &Store, listing: &Listing, removed: &[Key]) -> Self {
        let expires = |key: &Key| copy.node(key).is_some_and(Node::expires);
        let is_permanent = |key: &&Key| !expires(key) && !key.ancestors().any(|dir| expires(&dir));
        let listed = listing.nodes.iter().filter(|node| !node.dir && node.expiration.is_none()).count();
        let is_file = |key: &&Key| copy.node(key).is_some_and(|node| !node.is_dir());
        Self { listed, missing: removed.iter().filter(is_file).filter(is_permanent).count() }
    }

    pub(super) fn add(&mut self, other: &Self) {
        (self.listed, self.missing) = (self.listed + other.listed, self.missing + other.missing);
    }

    /// A single key is no sign of a loss.
    pub(super) fn shows_loss(&self) -> bool {
        self.missing > self.listed.max(1)
    }
}

/// Whether the etcd lacks changes up to the index `reached`, which it once had.
pub(super) async fn is_lost(etcd: &Etcd, reached: u64, last: Option<&LastEvent>) -> Result<bool, EtcdError> {
    if reached == 0 {
        return Ok(false);
    }
    if etcd.index(false).await.ok().is_none_or(|index| index < reached) {
        let index = etcd.index(true).await?;
        if index < reached {
            tracing::warn!(index, reached, "the index of the etcd has gone back");
            return Ok(true);
        }
    }

    let Some(last) = last else { return Ok(false) };
    let Answer::Event(registered, found) = watch(etcd, last.index, CONFIRMED_SILENCE).await? else {
        return Ok(false);
    };
    // A member that lags waits for a new event, and then skips those of hidden keys.
    let differs = registered >= last.index && last.differs_from(&LastEvent::of_etcd(&found));
    if differs {
        tracing::warn!(index = last.index, "the etcd has another event at this index than the copy");
    }
    Ok(differs)
}
