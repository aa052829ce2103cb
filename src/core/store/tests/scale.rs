//! Very deep and very wide trees.

use super::*;

/// Runs `test` on a small stack, which would overflow if a function recursed for each level or
/// node.
fn on_a_small_stack(test: impl FnOnce() + Send + 'static) {
    let thread = std::thread::Builder::new().stack_size(256 * 1024).spawn(test).unwrap();
    thread.join().unwrap();
}

#[test]
fn a_store_can_be_shared_between_threads() {
    fn shared<T: Send + Sync + 'static>() {}
    shared::<Store>();
    shared::<WatcherHub>();
    shared::<Outcome>();
}

#[test]
fn a_key_may_have_eight_thousand_levels() {
    on_a_small_stack(|| {
        let deep = "/a".repeat(8000);
        let mut store = store();
        let mut hub = WatcherHub::new();
        hub.insert(key(&deep), false);
        hub.insert(Key::root(), true);
        ok(&mut store, &set(&deep, "v"));
        ok(&mut store, &set_ttl(&format!("{deep}b"), 5));
        assert_eq!((store.node_count(), store.descendants(&Key::root()).count()), (8001, 8001));
        assert_eq!(store.children(&Key::root()).count(), 1);
        let missing = format!("{}/b", "/a".repeat(4000));
        let error = store.get(&key(&format!("{missing}{}", "/a".repeat(4000)))).unwrap_err();
        assert_eq!(error.cause, missing.as_bytes());
        let outcome = ok(&mut store, &remove("/a"));
        assert_eq!((store.node_count(), store.ttl_count(), store.byte_count()), (0, 0, 0));
        let mut notified = 0;
        hub.for_each_match(&outcome, |_| notified += 1);
        assert_eq!(notified, 2);
    });
}

/// The thread of the consensus looks for the watchers of each event.
#[test]
#[ignore = "needs an idle machine: tests/run timed"]
fn timed_watchers_that_do_not_match_cost_nothing() {
    let mut hub = WatcherHub::new();
    for _ in 0..20_000 {
        hub.insert(Key::root(), false);
        hub.insert(key("/a"), false);
    }
    let mut store = store();
    let outcome = ok(&mut store, &set("/a/b", "v"));
    let started = std::time::Instant::now();
    for _ in 0..20_000 {
        assert!(!hub.may_match(&outcome));
        hub.for_each_match(&outcome, |id| panic!("{id:?} does not match"));
    }
    assert!(started.elapsed().as_secs() < 5, "visiting all of them would take a minute");
}

#[test]
fn a_directory_may_contain_two_hundred_thousand_nodes() {
    on_a_small_stack(|| {
        let node = |path: String, value: Option<Bytes>, deadline| {
            let dir = Parts::directory(path.as_bytes(), 1);
            Node::new(Parts { dir: value.is_none(), value: value.as_deref(), deadline, ..dir })
        };
        let below = (0..100).flat_map(|part| {
            let file = move |number: u64| {
                let deadline = number.is_multiple_of(10).then_some(ClusterTime(number % 7));
                node(format!("/wide/{part:02}/{number:04}"), Some(Bytes::from_static(b"v")), deadline)
            };
            [node(format!("/wide/{part:02}"), None, None)].into_iter().chain((0..2000).map(file))
        });
        let nodes = [node("/wide".to_owned(), None, None)].into_iter().chain(below);
        let mut store = from_parts(LIMITS, 1, 0, nodes, []).expect("valid parts");
        ok(&mut store, &set("/wide!", "stays"));
        assert_eq!(store.children(&key("/wide")).count(), 100);
        // `Keyspace::remove_below` has different code for a small part and for most of the store.
        ok(&mut store, &remove("/wide/07"));
        assert_eq!((store.node_count(), store.ttl_count()), (198_101, 19_800));
        let outcome = ok(&mut store, &remove("/wide"));
        assert_eq!((store.node_count(), store.ttl_count(), store.byte_count()), (1, 0, 11));
        let before = outcome.before_removal.expect("the directory had children");
        assert_eq!((before.node_count(), before.ttl_count()), (198_101, 19_800));
        check_invariants(&store);
    });
}
