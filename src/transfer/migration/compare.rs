//! Compares the copy with a listing of the etcd.

use super::etcd::Listing;
use crate::replica::{ImportedEvent, ImportedNode};
use crate::store::{Key, Store};
use crate::v2_client;
use std::collections::{BTreeMap, BTreeSet};

/// The keys of etcd's own discovery service are not copied: they belong to one cluster.
pub(super) const NOT_COPIED: &str = "/_etcd";

/// Maximum number of hidden keys that a report lists.
const HIDDEN_SHOWN: usize = 20;

/// What a comparison of all keys found.
#[derive(Debug, Default)]
pub(super) struct Found {
    /// The indexes at which the keys were read.
    pub(super) indexes: BTreeSet<u64>,
    pub(super) refreshed: usize,
    /// Number of keys that differed by more than a refreshed TTL.
    pub(super) corrected: usize,
    /// The hidden keys that exist and were copied.
    pub(super) hidden: Vec<String>,
}

impl Found {
    pub(super) fn report(&self) -> String {
        let Self { refreshed, corrected, hidden, .. } = self;
        let shown = hidden.iter().take(HIDDEN_SHOWN).cloned().collect::<Vec<_>>().join(", ");
        let hidden = match hidden.len() {
            0 => String::new(),
            1..=HIDDEN_SHOWN => format!(". Copied hidden keys: {shown}"),
            count => format!(". Copied hidden keys: {shown} and {} more", count - HIDDEN_SHOWN),
        };
        format!("{refreshed} TTLs were updated, {corrected} keys were corrected{hidden}")
    }
}

/// What must change in the copy.
#[derive(Debug, Default)]
pub(super) struct Differences {
    /// Nodes that are missing in the copy or differ.
    pub(super) nodes: Vec<ImportedNode>,
    /// Keys that exist only in the copy.
    pub(super) removed: Vec<Key>,
    /// Number of `nodes` of which only the TTL was refreshed, which the etcd reports to nobody.
    pub(super) refreshed: usize,
}

/// Whether the migration copies a key.
pub(super) fn is_copied(key: &Key) -> bool {
    !Key::parse(NOT_COPIED.as_bytes()).contains(key)
}

/// Returns what must change so that the copy of `path` equals the listing. With `ttls`, this
/// includes the remaining TTL of every node.
pub(super) fn compare(store: &Store, path: &Key, listing: &Listing, ttls: bool) -> Differences {
    let listed = listing.nodes.iter().map(|node| (Key::parse(node.key.as_bytes()), node));
    let listed: BTreeMap<_, _> = listed.filter(|(key, _)| !key.is_root() && is_copied(key)).collect();
    let mut differences = Differences::default();
    let copied = store.node(path).into_iter().cloned().chain(store.descendants(path));
    for node in copied.filter(|node| !node.path().hidden_below(path)) {
        if !listed.contains_key(&node.to_key()) {
            differences.removed.push(node.to_key());
        }
    }
    for (key, node) in listed {
        let value = node.value.as_deref().map(str::as_bytes);
        let copy = store.node(&key);
        let same = copy.filter(|copy| {
            (copy.value(), copy.is_dir(), copy.created()) == (value, node.dir, node.created_index)
        });
        let is_equal = same.is_some_and(|copy| {
            copy.modified() == node.modified_index && copy.expires() == node.expiration.is_some()
        });
        if !is_equal || (ttls && node.expiration.is_some()) {
            differences.refreshed += usize::from(same.is_some());
            differences.nodes.push(imported_node(node));
        }
    }
    differences
}

/// Converts a node to the form in which the log contains it. The TTL is in whole seconds, rounded
/// up by the etcd.
fn imported_node(node: &v2_client::Node) -> ImportedNode {
    let ttl = node.ttl.unwrap_or(0).max(0).unsigned_abs().saturating_mul(1000);
    ImportedNode {
        key: node.key.clone().into(),
        value: node.value.clone().unwrap_or_default().into(),
        directory: node.dir,
        ttl_plus_one: if node.expiration.is_some() { ttl.saturating_add(1) } else { 0 },
        created_index: node.created_index,
        modified_index: node.modified_index,
    }
}

/// Converts an event to the form in which the log contains it.
pub(super) fn imported_event(event: &v2_client::Response) -> ImportedEvent {
    let mut node = imported_node(&event.node);
    let prev_node = event.prev_node.as_ref().map(imported_node);
    // etcd 2.x does not mark the node of an expired directory.
    node.directory |= event.action == "expire" && prev_node.as_ref().is_some_and(|prev| prev.directory);
    ImportedEvent { action: event.action.clone(), node: Some(node), prev_node }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::{ClusterTime, HistoryLimits, Node, Parts};

    fn listing(json: &str) -> Listing {
        let response: v2_client::Response = serde_json::from_str(json).unwrap();
        Listing { index: 9, nodes: super::super::etcd::flatten(response) }
    }

    #[test]
    fn a_listing_is_compared_with_the_copy() {
        let mut store = Store::new(HistoryLimits { events: 10, bytes: 1000, v3_bytes: 1000 });
        for (path, value, ttl, modified) in [
            ("/same", "v", None, 2),
            ("/refreshed", "v", Some(9), 3),
            ("/old", "v", None, 4),
            ("/gone", "v", None, 5),
            ("/_hidden", "v", None, 6),
        ] {
            let deadline = ttl.map(ClusterTime);
            let (key, value) = (path.as_bytes(), Some(value.as_bytes()));
            store.import_node(&Node::new(Parts {
                key,
                value,
                deadline,
                created: modified,
                modified,
                ..Parts::default()
            }));
        }
        let listing = listing(
            r#"{"action":"get","node":{"dir":true,"nodes":[
            {"key":"/same","value":"v","modifiedIndex":2,"createdIndex":2},
            {"key":"/refreshed","value":"v","expiration":"x","ttl":7,"modifiedIndex":8,"createdIndex":3},
            {"key":"/old","value":"new","modifiedIndex":7,"createdIndex":4},
            {"key":"/dir","dir":true,"modifiedIndex":9,"createdIndex":9,"nodes":[
                {"key":"/dir/new","value":"","modifiedIndex":9,"createdIndex":9}]}]}}"#,
        );
        let found = compare(&store, &Key::root(), &listing, false);
        let keys: Vec<_> = found.nodes.iter().map(|node| String::from_utf8_lossy(&node.key)).collect();
        assert_eq!(keys, ["/dir", "/dir/new", "/old", "/refreshed"]);
        assert_eq!((found.removed, found.refreshed), (vec![Key::parse(b"/gone")], 1));
        assert_eq!(found.nodes[3].ttl_plus_one, 7001);
        assert_eq!(super::super::hidden::hidden_keys(&store).collect::<Vec<_>>(), [Key::parse(b"/_hidden")]);
    }
}
