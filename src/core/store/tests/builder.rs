//! Tests of [`StoreBuilder`], which builds a store from the content of a checkpoint.

use super::*;
use crate::store::Parts as NodeParts;

struct Parts {
    index: u64,
    digest: u64,
    nodes: Vec<Node>,
    history: Vec<Arc<Event>>,
}

fn parts(store: &Store) -> Parts {
    let history = store.history().iter_from(0).cloned().collect();
    Parts { index: store.index(), digest: store.digest(), nodes: store.nodes().collect(), history }
}

fn rebuilt(parts: &Parts, limits: HistoryLimits) -> Result<Store, String> {
    from_parts(limits, parts.index, parts.digest, parts.nodes.clone(), parts.history.clone())
}

fn change(node: &mut Node, change: impl FnOnce(&mut NodeParts<'_>)) {
    let mut parts = node.parts();
    change(&mut parts);
    *node = Node::new(parts);
}

fn sample() -> Parts {
    let mut store = store();
    ok(&mut store, &set("/a/b/c", "v"));
    ok(&mut store, &set_ttl("/a/d", 5));
    ok(&mut store, &set("/e", ""));
    parts(&store)
}

#[test]
fn parts_that_break_an_invariant_are_rejected() {
    type Break = fn(&mut Parts);
    let cases: [(&str, Break); 16] = [
        ("out of order", |parts| parts.nodes.swap(2, 3)),
        ("out of order", |parts| parts.nodes.insert(1, parts.nodes[0].clone())),
        ("out of order", |parts| change(&mut parts.nodes[0], |node| node.key = b"/")),
        ("the parent of node", |parts| drop(parts.nodes.remove(1))),
        ("the parent of node", |parts| {
            parts.nodes.push(Node::new(NodeParts { key: b"/e/x", ..parts.nodes[4].parts() }));
        }),
        ("the parent of node", |parts| change(&mut parts.nodes[4], |node| node.key = b"/a/dd/x")),
        ("the parent of node", |parts| change(&mut parts.nodes[3], |node| node.key = b"/a/b/c/x")),
        ("must be a file", |parts| change(&mut parts.nodes[4], |node| node.value = None)),
        ("must be a file", |parts| change(&mut parts.nodes[0], |node| node.value = Some(&[]))),
        ("created at 3", |parts| change(&mut parts.nodes[4], |node| node.modified = 2)),
        ("modified at 4", |parts| change(&mut parts.nodes[4], |node| node.modified = 4)),
        ("created at 0", |parts| change(&mut parts.nodes[4], |node| node.created = 0)),
        ("event 1 is not between event 1 and", |parts| parts.history.insert(0, parts.history[0].clone())),
        ("event 0 is not between event 0 and", |parts| {
            let event = Event { index: 0, ..Event::clone(&parts.history[0]) };
            parts.history.insert(0, Arc::new(event));
        }),
        ("event 3 is not between event 2 and the store's index 2", |parts| {
            parts.nodes.truncate(3);
            parts.index = 2;
        }),
        ("event 3 contains a node that was modified at 9", |parts| {
            let mut event = Event::clone(&parts.history[2]);
            change(&mut event.node, |node| node.modified = 9);
            parts.history[2] = Arc::new(event);
        }),
    ];
    for (expected, break_parts) in cases {
        let mut parts = sample();
        break_parts(&mut parts);
        let error = rebuilt(&parts, LIMITS).expect_err(expected);
        assert!(error.contains(expected), "{error:?} does not contain {expected:?}");
    }
}

#[test]
fn equal_nodes_and_events_of_the_older_store_are_reused() {
    let mut known = store();
    ok(&mut known, &set("/a/b", "same"));
    ok(&mut known, &set("/c", "old"));
    let mut newer = known.clone();
    ok(&mut newer, &set("/c", "new"));
    ok(&mut newer, &set("/d", "more"));
    let wanted = parts(&newer);
    let mut builder =
        StoreBuilder::new(LIMITS, wanted.index, wanted.digest, 1).reuse_from(Some(known.clone()));
    for node in &wanted.nodes {
        builder.add_node(Node::new(node.parts())).unwrap();
    }
    for event in &wanted.history {
        let event = builder.share_event(Event::clone(event));
        builder.add_event(event).unwrap();
    }
    let built = builder.build().unwrap();
    assert_eq!(built.nodes().collect::<Vec<_>>(), wanted.nodes);
    assert_eq!(built.history().iter_from(0).cloned().collect::<Vec<_>>(), wanted.history);
    let shared = |path: &str| {
        let (a, b) = (known.nodes.get(path.as_bytes()), built.nodes.get(path.as_bytes()));
        a.zip(b).is_some_and(|(a, b)| a.is(b))
    };
    assert_eq!(["/a", "/a/b", "/c", "/d"].map(shared), [true, true, false, false]);
    let same = (1..=4).map(|index| {
        let (a, b) = (known.history().get(index), built.history().get(index));
        a.zip(b).is_some_and(|(a, b)| Arc::ptr_eq(a, b))
    });
    assert_eq!(same.collect::<Vec<_>>(), [true, true, false, false]);
    // A different node at the same key is not reused.
    let mut other = store();
    ok(&mut other, &set("/a/b", "other"));
    let mut builder = StoreBuilder::new(LIMITS, wanted.index, wanted.digest, 1).reuse_from(Some(other));
    wanted.nodes.iter().try_for_each(|node| builder.add_node(node.clone())).unwrap();
    assert_eq!(builder.node(b"/a/b"), wanted.nodes.iter().find(|node| node.to_key() == key("/a/b")));
}

#[test]
fn directories_share_the_bytes_of_a_long_path() {
    let (mut original, top) = (store(), format!("/{}", "a".repeat(200)));
    for path in ["/b/c/d", "/b/c/e", "/x/y"] {
        ok(&mut original, &set(&format!("{top}{path}"), "v"));
    }
    let built = rebuilt(&parts(&original), LIMITS).unwrap();
    for store in [original, built] {
        let bytes = |path: &str| store.nodes.get(format!("{top}{path}").as_bytes()).unwrap().key().as_ptr();
        assert_eq!(["", "/b"].map(bytes), [bytes("/b/c"); 2]);
        assert!(["/b/c/d", "/x"].map(bytes).iter().all(|other| *other != bytes("")));
        check_invariants(&store);
    }
}

/// Members of different versions compare digests, so this number must never change.
#[test]
fn the_digest_formula_has_not_changed() {
    let mut store = store();
    ok(&mut store, &set_ttl("/a/b", 5));
    ok(
        &mut store,
        &Command::Create { key: key("/c"), value: Bytes::new(), dir: true, ttl: None, refresh: false },
    );
    ok(&mut store, &Command::Update { key: key("/a"), value: Bytes::new(), ttl: Some(9), refresh: true });
    let compare = Compare { prev_value: Bytes::from("v"), prev_index: 1 };
    let value = Bytes::from("w");
    let swap = Command::CompareAndSwap { key: key("/a/b"), compare, value, ttl: None, refresh: false };
    ok(&mut store, &swap);
    let compare = Compare { prev_value: Bytes::from("w"), prev_index: 0 };
    ok(&mut store, &Command::CompareAndDelete { key: key("/a/b"), compare });
    ok(&mut store, &remove("/c"));
    assert_eq!(store.expire(ClusterTime(10), 9).len(), 1);
    assert_eq!(store.digest(), 4_442_353_778_900_136_130);
}

#[test]
fn events_beyond_the_limits_are_dropped() {
    let store = rebuilt(&sample(), HistoryLimits { events: 2, ..LIMITS }).unwrap();
    assert_eq!((store.history().first_index(), store.history().last_index()), (2, 3));
    let store = rebuilt(&Parts { history: vec![], ..sample() }, LIMITS).unwrap();
    assert_eq!((store.history().first_index(), store.history().last_index()), (4, 3));
    check_invariants(&store);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn a_rebuilt_store_behaves_like_the_original(
        before in prop::collection::vec(any_command(), 0..60),
        after in prop::collection::vec(any_command(), 0..30),
    ) {
        let mut store = Store::new(HistoryLimits { events: 30, ..LIMITS });
        for command in &before {
            let _ = store.apply(ClusterTime(1), command);
        }
        let mut copy = rebuilt(&parts(&store), store.history().limits()).unwrap();
        check_invariants(&copy);
        for command in &after {
            let (first, second) = (store.apply(ClusterTime(9), command), copy.apply(ClusterTime(9), command));
            prop_assert_eq!(first.map(|outcome| outcome.event), second.map(|outcome| outcome.event));
        }
        let expired = |store: &mut Store| {
            store.expire(ClusterTime(30), 5).into_iter().map(|outcome| outcome.event).collect::<Vec<_>>()
        };
        prop_assert_eq!(expired(&mut store), expired(&mut copy));
        prop_assert_eq!(store.digest(), copy.digest());
        prop_assert_eq!(store.nodes().collect::<Vec<_>>(), copy.nodes().collect::<Vec<_>>());
        prop_assert_eq!(store.history().bytes(), copy.history().bytes());
        prop_assert_eq!(store.byte_count(), copy.byte_count());
    }
}
