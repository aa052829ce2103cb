//! Tests of the store as a whole.

mod builder;
mod commands;
mod history;
mod model;
mod restart;
mod scale;
mod v3;
mod watch;

use super::*;
use bytes::Bytes;
use proptest::prelude::*;
use std::sync::Arc;

pub(super) const LIMITS: HistoryLimits = HistoryLimits { events: 1000, bytes: 1 << 20, v3_bytes: 1 << 20 };

pub(super) fn key(path: &str) -> Key {
    Key::parse(path.as_bytes())
}

pub(super) fn store() -> Store {
    Store::new(LIMITS)
}

pub(super) fn set(path: &str, value: &str) -> Command {
    let value = Bytes::copy_from_slice(value.as_bytes());
    Command::Set { key: key(path), value, dir: false, ttl: None, refresh: false }
}

pub(super) fn set_ttl(path: &str, ttl: u64) -> Command {
    Command::Set { key: key(path), value: Bytes::from("v"), dir: false, ttl: Some(ttl), refresh: false }
}

pub(super) fn mkdir(path: &str, ttl: Option<u64>) -> Command {
    Command::Set { key: key(path), value: Bytes::new(), dir: true, ttl, refresh: false }
}

pub(super) fn remove(path: &str) -> Command {
    Command::Delete { key: key(path), dir: true, recursive: true }
}

/// Applies a command that must succeed, at time 0.
pub(super) fn ok(store: &mut Store, command: &Command) -> Outcome {
    store.apply(ClusterTime(0), command).expect("the command succeeds")
}

/// Builds a store from its nodes and events.
pub(super) fn from_parts(
    limits: HistoryLimits,
    index: u64,
    digest: u64,
    nodes: impl IntoIterator<Item = Node>,
    history: impl IntoIterator<Item = Arc<Event>>,
) -> Result<Store, String> {
    let history: Vec<_> = history.into_iter().collect();
    let first_event = history.first().map_or(index + 1, |event| event.index.max(1));
    let mut builder = StoreBuilder::new(limits, index, digest, first_event);
    nodes.into_iter().try_for_each(|node| builder.add_node(node))?;
    history.into_iter().try_for_each(|event| builder.add_event(event))?;
    builder.build()
}

/// Keys that are often equal, hidden, inside each other, or next to each other in the sort order.
pub(super) fn any_key() -> impl Strategy<Value = Key> {
    let names = ["a", "b", "_h", "a.b", "a\0", "00000000000000000007"];
    prop::collection::vec(prop::sample::select(names.to_vec()), 0..4).prop_map(|names| key(&names.join("/")))
}

pub(super) fn any_command() -> impl Strategy<Value = Command> {
    let value = prop::sample::select(vec!["", "", "v", "w"]).prop_map(Bytes::from);
    let ttl = prop::option::of(0..40u64);
    let prev_index = prop_oneof![2 => Just(0), 3 => 0..30u64];
    let compare =
        (value.clone(), prev_index).prop_map(|(prev_value, prev_index)| Compare { prev_value, prev_index });
    let flag = prop::bool::weighted(0.3);
    (0..13u8, any_key(), value, ttl, compare, flag, flag).prop_map(
        |(operation, key, value, ttl, compare, dir, other)| match operation {
            0..=3 => Command::Set { key, value, dir, ttl, refresh: other },
            4 => Command::Create { key, value, dir, ttl, refresh: other },
            5 => Command::CreateInOrder { key, value, dir, ttl },
            6..=7 => Command::Update { key, value, ttl, refresh: other },
            8 => Command::CompareAndSwap { key, compare, value, ttl, refresh: other },
            9..=11 => Command::Delete { key, dir, recursive: other },
            _ => Command::CompareAndDelete { key, compare },
        },
    )
}

/// Asserts the invariants that the module's documentation lists.
pub(super) fn check_invariants(store: &Store) {
    store.nodes.check();
    let nodes: Vec<Node> = store.nodes().collect();
    assert!(nodes.windows(2).all(|pair| pair[0].to_key() < pair[1].to_key()));
    assert_eq!(nodes.len(), store.node_count());
    let mut bytes = 0;
    for node in &nodes {
        assert!(!node.to_key().is_root());
        assert_eq!(node.is_dir(), node.value().is_none(), "{node:?}");
        let parent = store.get(&node.to_key().parent().unwrap()).expect("every parent exists");
        assert!(parent.is_dir(), "{node:?} is in a file");
        let in_order =
            0 < node.created() && node.created() <= node.modified() && node.modified() <= store.index();
        assert!(in_order, "{node:?} of {}", store.index());
        bytes += node.key().len() as u64 + node.value_len() as u64;
    }
    bytes += store.flat_after(b"").map(Node::size).sum::<u64>();
    assert_eq!(bytes, store.byte_count());
    let mut deadlines: Vec<_> =
        nodes.iter().filter_map(|node| Some((node.deadline()?, node.modified(), node.to_key()))).collect();
    deadlines.sort();
    let deadlines: Vec<_> = deadlines.into_iter().map(|(deadline, _, key)| (deadline, key)).collect();
    let indexed: Vec<_> = store.nodes.deadlines().map(|(deadline, key)| (deadline, key.clone())).collect();
    assert_eq!(deadlines, indexed);
    let all =
        deadlines.iter().map(|(deadline, _)| *deadline).chain(store.leases().map(|lease| lease.deadline));
    assert_eq!(store.next_deadline(), all.min());
    assert_eq!(store.ttl_count(), deadlines.len());
    let history = store.history();
    let kept: Vec<u64> = history.iter_from(0).map(|event| event.index).collect();
    assert!(kept.is_sorted_by(|one, next| one < next));
    assert!(kept.iter().all(|index| (history.first_index()..=store.index()).contains(index)));
    assert_eq!(history.last_index(), store.index());
}
