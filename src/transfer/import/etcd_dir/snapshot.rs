//! Reads a snapshot of an etcd: its v2 store as JSON.

use super::wal::Position;
use crate::proto::etcd::{Snapshot, SnapshotFile};
use crate::store::{ClusterTime, HistoryLimits, Key, Node, Parts, Store, StoreBuilder};
use crate::text::deep_json;
use bytes::Bytes;
use prost::Message as _;
use prost_types::Timestamp;
use serde::de::{MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use std::collections::HashMap;
use std::fmt;

/// No events, because a backup does not contain them.
pub(super) const HISTORY: HistoryLimits = HistoryLimits { events: 0, bytes: 0, v3_bytes: 0 };

const NANOS_PER_SECOND: u64 = 1_000_000_000;

/// The fields of etcd's store that matter here.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct SavedStore {
    root: SavedNode,
    current_index: u64,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct SavedNode {
    path: String,
    created_index: u64,
    modified_index: u64,
    expire_time: String,
    value: String,
    /// `None` for a file.
    children: Option<Children>,
}

/// Names that differ only in bytes that are not UTF-8 are equal in JSON. The last one wins, as in etcd.
#[derive(Default)]
struct Children {
    by_name: HashMap<String, SavedNode>,
    /// The paths of the others.
    lost: Vec<String>,
}

impl<'de> Deserialize<'de> for Children {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self::default())
    }
}

impl<'de> Visitor<'de> for Children {
    type Value = Self;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("the children of a directory")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some((name, node)) = map.next_entry()? {
            self.lost.extend(self.by_name.insert(name, node).map(|node| node.path));
        }
        Ok(self)
    }
}

/// The content of a snapshot.
pub(super) struct Saved {
    pub store: Store,
    /// The last log entry that it contains.
    pub position: Position,
    /// The paths of nodes that another one with the same name has replaced.
    pub lost: Vec<String>,
}

impl Saved {
    pub(super) fn empty() -> Self {
        Self { store: Store::new(HISTORY), position: Position::default(), lost: Vec::new() }
    }
}

pub(super) fn decode(file: Bytes) -> Result<Saved, String> {
    let file = SnapshotFile::decode(file).map_err(|error| error.to_string())?;
    if file.data.is_empty() || crc32c::crc32c(&file.data) != file.crc {
        return Err("its checksum is wrong".into());
    }
    let snapshot = Snapshot::decode(file.data).map_err(|error| error.to_string())?;
    let (mut nodes, mut lost) = (Vec::new(), Vec::new());
    let index = deep_json::parse(&snapshot.data, |saved: SavedStore| {
        add_children(saved.root, &mut nodes, &mut lost).map(|()| saved.current_index)
    })??;
    nodes.sort_unstable_by(|one, other| one.path().cmp(&other.path()));
    let mut store = StoreBuilder::new(HISTORY, index, 0, index.saturating_add(1));
    for node in nodes {
        store.add_node(node)?;
    }
    let last = snapshot.metadata.unwrap_or_default();
    Ok(Saved { store: store.build()?, position: Position { term: last.term, index: last.index }, lost })
}

fn add_children(dir: SavedNode, nodes: &mut Vec<Node>, lost: &mut Vec<String>) -> Result<(), String> {
    let children = dir.children.unwrap_or_default();
    lost.extend(children.lost);
    for child in children.by_name.into_values() {
        let is_dir = child.children.is_some();
        nodes.push(Node::new(Parts {
            key: Key::parse(child.path.as_bytes()).as_bytes(),
            value: (!is_dir).then_some(child.value.as_bytes()),
            dir: is_dir,
            deadline: deadline(&child)?,
            // etcd's own directories exist since index 0, which `StoreBuilder` rejects.
            created: child.created_index.max(1),
            modified: child.modified_index.max(1),
            ..Parts::default()
        }));
        add_children(child, nodes, lost)?;
    }
    Ok(())
}

/// When a node expires. A time before 1970 means never; etcd uses the year 1.
fn deadline(node: &SavedNode) -> Result<Option<ClusterTime>, String> {
    let time: Timestamp = node
        .expire_time
        .parse()
        .map_err(|_| format!("{} expires at {:?}, which is no time", node.path, node.expire_time))?;
    Ok(u64::try_from(time.seconds).ok().map(|seconds| {
        ClusterTime(
            seconds.saturating_mul(NANOS_PER_SECOND).saturating_add(u64::from(time.nanos.unsigned_abs())),
        )
    }))
}
