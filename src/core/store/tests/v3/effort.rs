//! The shortcuts that keep reads and deletes fast, and the estimate of the time for a command.

use super::*;
use crate::store::Node;
use crate::store::revision_index::BLOCK_EVENTS;
use crate::store::tests::{LIMITS, check_invariants, ok, set};
use crate::store::v3::{Cancellation, Compare, Next, Relation, SortBy, Target, WatchHub, WatchItem};
use rand::{RngExt as _, SeedableRng as _};

const LONG: HistoryLimits = HistoryLimits { v3_bytes: 1 << 30, ..LIMITS };

fn with_limits(limits: HistoryLimits) -> Store {
    let mut store = Store::new(limits);
    store.start_v3();
    store
}

fn put_value(store: &mut Store, key: &str, length: usize) {
    let put = Put { key: bytes(key), value: vec![0; length].into(), ..Put::default() };
    apply(store, Command::Txn(Txn::of(Op::Put(put)))).unwrap();
}

#[test]
fn large_changes_replace_any_number_of_small_ones_in_the_history() {
    let mut store = with_limits(HistoryLimits { v3_bytes: 4 << 20, ..LIMITS });
    (0..16_000).for_each(|_| put_value(&mut store, "k", 0));
    for length in [3 << 20, 1 << 20, 1 << 20, 1 << 20, 0] {
        put_value(&mut store, "k", length);
        assert!(store.revisions().memory_bytes() <= 4 << 20);
    }
}

#[test]
fn old_reads_and_watches_find_their_changes_in_a_long_history() {
    let mut rng = rand_chacha::ChaCha8Rng::seed_from_u64(1);
    let (mut store, mut earlier) = (with_limits(LONG), Vec::new());
    for step in 0..4 * BLOCK_EVENTS {
        let name = format!("/{}/{}", rng.random_range(0..9), rng.random_range(0..20));
        let many = |at| Op::Put(Put { key: format!("/7/{at}").into(), ..Put::default() });
        let command = match rng.random_range(0..200) {
            0 => Command::Txn(Txn { success: (0..300).map(many).collect(), ..Txn::default() }),
            1..5 => delete(prefix(&name[..3])),
            5..40 => delete(KeyRange::single(bytes(&name))),
            _ => put(&name, 0),
        };
        apply(&mut store, command).unwrap();
        if step % 333 == 0 {
            earlier.push(store.clone());
        }
    }
    let singles = (0..20).map(|at| KeyRange::single(format!("/3/{at}").into()));
    let ranges: Vec<_> = ["/", "/3/", "/7/1", "/9/"].map(prefix).into_iter().chain(singles).collect();
    let read = |store: &Store, keys: &KeyRange, revision| {
        let found = store.range(&Range { keys: keys.clone(), revision, ..Range::default() }).unwrap();
        (found.count, found.pairs)
    };
    for store in [restarted(&store, LONG), store] {
        for keys in &ranges {
            for then in &earlier {
                assert_eq!(read(&store, keys, then.revision()), read(then, keys, 0), "{keys:?}");
            }
            let (mut hub, mut found) = (WatchHub::default(), Vec::new());
            let stream = hub.open();
            hub.add(stream, store.revisions(), 1, keys.clone(), 1500);
            loop {
                match hub.next(stream) {
                    Next::Item(WatchItem::Events { batch, .. }) => {
                        found.extend(batch.events().map(|it| it.revision));
                    }
                    Next::Searching => {}
                    _ => break,
                }
            }
            let expected = store.revisions().iter_from(1500).flat_map(|revision| revision.events(keys));
            assert_eq!(found, expected.map(|event| event.revision).collect::<Vec<_>>(), "{keys:?}");
        }
    }
}

#[test]
fn a_search_of_the_history_skips_the_changes_of_other_keys() {
    let mut store = with_limits(LONG);
    for step in 0..3 * BLOCK_EVENTS {
        let other = if step % 2 == 0 { "a" } else { "c" };
        put_value(&mut store, if step % 1000 == 0 { "b" } else { other }, 0);
    }
    let keys = prefix("b");
    let found: Vec<_> = store.revisions().changes_of(&keys, 3).map(|revision| revision.number).collect();
    assert_eq!(found, [1002, 2002, 3002]);
}

#[test]
fn transactions_fill_a_block_of_the_history_with_few_revisions() {
    let mut store = with_limits(LONG);
    for txn in 0..20 {
        let put = |at| Op::Put(Put { key: format!("{txn}-{at}").into(), ..Put::default() });
        apply(&mut store, Command::Txn(Txn { success: (0..128).map(put).collect(), ..Txn::default() }))
            .unwrap();
    }
    for store in [restarted(&store, LONG), store] {
        let ends = [2, 9, 10, 18].map(|from| store.revisions().search_block(&prefix("none"), from).1);
        assert_eq!(ends, [10, 10, 18, 22]);
    }
}

#[test]
fn a_cancelled_read_fails() {
    let mut store = started();
    put_value(&mut store, "a", 0);
    let txn = Txn::of(Op::Range(Range::default()));
    let (read, guard) = Cancellation::guard(|stop| store.read_txn_until(&txn, stop).err());
    assert_eq!(read(), None);
    drop(guard);
    let (read, guard) = Cancellation::guard(|stop| store.read_txn_until(&txn, stop).err());
    drop(guard);
    assert_eq!(read(), Some(Error::Cancelled));
}

/// Three ways remove directories: one by one, as a chain, and in a walk. All must leave the same ones.
#[test]
fn a_delete_removes_exactly_the_empty_directories_of_v3() {
    let mut rng = rand_chacha::ChaCha8Rng::seed_from_u64(2);
    for round in 0..100 {
        // Long chains of directories fill whole leaves of the tree.
        let (depth_max, branching) = if round % 4 == 0 { (70, 30) } else { (25, 6) };
        let mut store = started();
        apply(&mut store, Command::Grant { id: 1, ttl: 1 }).unwrap();
        let mut keys = Vec::new();
        for _ in 0..rng.random_range(1..30) {
            let depth = rng.random_range(1..depth_max);
            let mut segment =
                || if rng.random_ratio(1, branching) { ["/b", "/a-"][rng.random_range(0..2)] } else { "/a" };
            let key = (0..depth).map(|_| segment()).collect::<String>() + "/k";
            if rng.random_ratio(1, 8) {
                ok(&mut store, &set(&key, ""));
            } else {
                apply(&mut store, put(&key, rng.random_range(0..2))).unwrap();
            }
            keys.push(key);
        }
        let range = prefix(&keys[0][..rng.random_range(1..=keys[0].len())]);
        let (command, removed): (_, Vec<Node>) = match rng.random_range(0..2) {
            0 => (Command::Revoke(1), store.lease_keys(1).cloned().collect()),
            _ => (delete(range.clone()), store.pairs(&range).cloned().collect()),
        };
        let mut expected: Vec<_> = store.nodes().filter(|node| !removed.contains(node)).collect();
        for dir in removed.iter().flat_map(|node| node.to_key().ancestors().rev().collect::<Vec<_>>()) {
            let is_empty = expected.iter().filter(|node| dir.contains(&node.path())).count() == 1;
            expected.retain(|node| !(node.to_key() == dir && node.is_by_v3() && is_empty));
        }
        let index = store.index();
        apply(&mut store, command).unwrap();
        check_invariants(&store);
        assert_eq!(store.nodes().collect::<Vec<_>>(), expected);
        assert_eq!(store.index(), index + removed.len() as u64);
    }
}

#[test]
fn the_cost_of_a_command_counts_directories_and_compared_bytes() {
    let mut store = started();
    for number in 0..100 {
        put_value(&mut store, &format!("/s/{number}/addr"), 50_000);
        put_value(&mut store, &format!("/s-{number}"), 0);
    }
    let compare = |target| {
        let compare = Compare { keys: prefix("/s/"), relation: Relation::Equal, target };
        Command::Txn(Txn { compare: vec![compare; 128], ..Txn::default() })
    };
    assert!(compare(Target::Version(1)).visits_ranges() && !put("/s/1", 0).visits_ranges());
    assert_eq!(store.cost(&compare(Target::Version(1))), Ok(128 * 200));
    assert_eq!(store.cost(&compare(Target::Value(vec![0; 50_000].into()))), Err(Error::TooManyOps));
    assert!(store.cost(&delete(prefix("/s/"))).unwrap() > store.cost(&delete(prefix("/s-"))).unwrap());
}

#[test]
fn a_cut_of_deep_keys_keeps_what_a_walk_would_keep() {
    let deep = |top: &str| format!("/p/{top}{}/key", "/d".repeat(30));
    let remove_with_v2 = crate::store::Command::Delete {
        key: crate::store::Key::parse(deep("b").as_bytes()),
        dir: false,
        recursive: false,
    };
    // A command before the removal, and the number of nodes that stay.
    for (before, expected) in [(None, 0), (Some(remove_with_v2), 32), (Some(set("/p/b/_hidden", "v2")), 3)] {
        let mut store = started();
        let empty = store.node_count();
        for top in ["a", "a-", "b", "c"] {
            apply(&mut store, put(&deep(top), 0)).unwrap();
        }
        if let Some(command) = &before {
            store.apply(ClusterTime(0), command).unwrap();
        }
        apply(&mut store, delete(prefix("/p/"))).unwrap();
        assert_eq!(store.node_count() - empty, expected, "{before:?}");
        check_invariants(&store);
    }
}

#[test]
fn the_last_keys_of_a_large_range_include_the_hidden_ones_that_it_shows() {
    let mut store = started();
    for number in 0..800 {
        put_value(&mut store, &format!("/_p/a/{number}"), 0);
        put_value(&mut store, &format!("/_p/a-{number}"), 0);
    }
    for key in ["/_p/a/98x", "/_p/a/99x/_secret", "/_p/a/z/_secret"] {
        ok(&mut store, &set(key, "v2"));
    }
    for keys in ["/", "/_p/", "/_p/a/", "/_p/a-"].map(prefix) {
        let all: Vec<_> = store.pairs(&keys).cloned().collect();
        for limit in [1, 5, 900, 5000] {
            let range = Range { keys: keys.clone(), limit, descending: true, ..Range::default() };
            let (found, limit) = (store.range(&range).unwrap(), range.limit.unsigned_abs() as usize);
            assert!(found.pairs.iter().eq(all.iter().rev().take(limit)), "{range:?}");
            assert_eq!((usize::try_from(found.count), found.more), (Ok(all.len()), all.len() > limit));
        }
    }
}

/// Without a limit, a read sorts the whole range.
#[test]
fn the_oldest_and_newest_keys_of_a_queue_are_those_that_a_sort_finds() {
    let mut rng = rand_chacha::ChaCha8Rng::seed_from_u64(1);
    // Paths, their neighbours in both orders, hidden keys, and flat keys.
    let queues = ["/q/", "/q.", "/q/_", "q/"];
    let (mut store, mut old) = (started(), started());
    for step in 0..8000 {
        let name = format!("{}{:x}", queues[rng.random_range(0..4)], rng.random_range(0..2000));
        let put = |key: String| Op::Put(Put { key: key.into(), ..Put::default() });
        let command = match rng.random_range(0..1000) {
            0..3 => Some(delete(prefix(&name[..name.len().min(5)]))),
            3..10 => {
                let success = (0..40).map(|at| put(format!("{name}-/a/b/c/d/{at}"))).collect();
                Some(Command::Txn(Txn { success, ..Txn::default() }))
            }
            10..150 => Some(delete(KeyRange::single(bytes(&name)))),
            150..300 if name.starts_with('/') => None,
            _ => Some(Command::Txn(Txn::of(put(name.clone())))),
        };
        match command {
            Some(command) => drop(apply(&mut store, command).unwrap()),
            None => drop(ok(&mut store, &set(&name, "v2"))),
        }
        if step % 1000 == 0 {
            check_invariants(&store);
            old = store.clone();
        }
        if step < 3000 || step % 10 != 0 {
            continue;
        }

        let store = if step % 100 == 0 { &old } else { &store };
        let mut revision = || [0, 0, rng.random_range(-1..=store.revision())][rng.random_range(0..3)];
        let whole = Range {
            min_create_revision: revision(),
            max_create_revision: revision(),
            keys: prefix(["/q/", "/q.", "/q/_", "q/", "/q", ""][rng.random_range(0..6)]),
            sort_by: SortBy::Create,
            descending: rng.random(),
            ..Range::default()
        };
        let (all, limit) = (store.range(&whole).unwrap(), [1_u8, 1, 2, 16][rng.random_range(0..4)]);
        let found = store.range(&Range { limit: limit.into(), ..whole.clone() }).unwrap();
        assert!(found.pairs.iter().eq(all.pairs.iter().take(limit.into())), "step {step}: {whole:?}");
        assert_eq!((found.count, found.more), (all.count, all.pairs.len() > limit.into()), "step {step}");
    }
    check_invariants(&store);
}
