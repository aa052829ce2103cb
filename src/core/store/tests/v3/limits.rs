//! Limits of the history, of expiry, of rights and of slow watchers.

use super::*;
use crate::store::tests::{LIMITS, check_invariants, ok, remove, set, set_ttl};
use crate::store::v3::{Compare, Next, Relation, StreamId, Target, WatchHub, WatchItem};

fn drain(hub: &mut WatchHub, stream: StreamId) -> Vec<String> {
    let mut items = Vec::new();
    loop {
        match hub.next(stream) {
            Next::Item(WatchItem::Events { id, batch }) => {
                items.push(format!("{id}: {} up to {}", batch.events().count(), batch.revision));
            }
            Next::Item(WatchItem::Compacted { id, oldest, .. }) => {
                items.push(format!("{id}: compacted {oldest}"));
            }
            Next::Item(WatchItem::Progress { revision, .. }) => items.push(format!("progress {revision}")),
            Next::Searching => {}
            Next::Idle | Next::Closed => return items,
        }
    }
}

#[test]
fn the_limits_of_v2_apply_until_a_v3_client_writes() {
    let mut store = Store::new(HistoryLimits { events: 3, bytes: 1 << 20, v3_bytes: 10_000 });
    store.start_v3();
    (0..100).for_each(|_| drop(ok(&mut store, &set("/k", ""))));
    assert_eq!(store.oldest_revision(), 99);
    (0..100).for_each(|_| drop(apply(&mut store, put("/k", 0))));
    assert!((9_000..=10_000).contains(&store.revisions().memory_bytes()));
    assert_eq!(store.range(&Range { revision: 100, ..Range::default() }).unwrap_err(), Error::Compacted);
    assert!(apply(&mut store, Command::Compact(100)).is_ok(), "only the replicated number counts");
    store.skip_revisions(1000);
    assert_eq!((store.revision(), store.compacted(), store.oldest_revision()), (1201, 1201, 1201));
}

#[test]
fn a_lease_expires_whole_and_ends_the_expiry_of_its_entry() {
    let mut store = started();
    for command in [
        Command::Grant { id: 2, ttl: 1 },
        Command::Grant { id: 1, ttl: 1 },
        put("a", 1),
        put("b", 1),
        put("c", 2),
    ] {
        apply(&mut store, command).unwrap();
    }
    ok(&mut store, &set_ttl("/t", 1000));
    store.expire(ClusterTime(999), 9);
    assert_eq!(store.pair_count(), 4);
    store.expire(ClusterTime(1000), 2);
    assert_eq!(names(&store, KeyRange::all()), ["c"]);
}

#[test]
fn a_lease_needs_the_right_to_all_its_keys() {
    let mut store = started();
    for command in [Command::Grant { id: 1, ttl: 1 }, put("/a/1", 1), put("/b/1", 1), put("/c/1", 1)] {
        apply(&mut store, command).unwrap();
    }
    for command in [put("/a/2", 1), Command::KeepAlive(1), Command::Revoke(1)] {
        for (rights, error) in
            [(&["/a/", "/c/"][..], Some(Error::PermissionDenied)), (&["/c/", "/b/", "/a/"][..], None)]
        {
            let writable = Some(rights.iter().copied().map(prefix).collect());
            let write = Write { writable, ..Write::new(command.clone()) };
            assert_eq!(store.apply_v3(ClusterTime(0), &write, &mut Changes::default()).err(), error);
        }
    }
}

#[test]
fn large_removals_are_one_revision_and_do_not_end_other_watches() {
    let limits = HistoryLimits { v3_bytes: 10_000, ..LIMITS };
    let mut full = Store::new(limits);
    full.start_v3();
    apply(&mut full, Command::Grant { id: 1, ttl: 1 }).unwrap();
    for number in 0..1500 {
        apply(&mut full, put(&format!("/d/{}/{number}", number % 70), 1)).unwrap();
        ok(&mut full, &set_ttl(&format!("/{}/{number}", ["c", "d-"][number % 2]), 5));
    }
    for command in [None, Some(delete(prefix("/d/"))), Some(Command::Revoke(1))] {
        let (mut store, mut changes, mut hub) = (full.clone(), Changes::default(), WatchHub::default());
        let stream = hub.open();
        hub.add(stream, store.revisions(), 1, prefix("/d/"), 0);
        hub.add(stream, store.revisions(), 2, prefix("other"), 0);
        match command {
            Some(command) => {
                store.apply_v3_with(ClusterTime(0), &Write::new(command), &mut changes, 1000).unwrap();
                assert!(changes.cleared && store.history().is_empty());
                assert_eq!(store.index(), full.index() + 1500);
            }
            None => changes.push(ok(&mut store, &remove("/d"))),
        }
        check_invariants(&store);
        assert_eq!(store.node_count(), 1502);
        assert_eq!(restarted(&store, limits).revisions().get(3002).unwrap().all_events().count(), 1500);
        changes.push(ok(&mut store, &remove("/c")));
        check_invariants(&store);
        assert_eq!(store.oldest_revision(), 3003);
        hub.publish(store.revisions(), &changes.revisions);
        hub.request_progress(stream, None, 3003);
        assert_eq!(drain(&mut hub, stream), ["1: 1500 up to 3002", "progress 3003"]);
    }
}

#[test]
fn a_slow_watcher_returns_to_the_history_until_that_is_compacted() {
    let caught_up = ["1: 1 up to 2", "1: 1 up to 3", "1: 2 up to 5", "progress 5"];
    for (compacted, expected) in [(3, &caught_up[..]), (4, &["1: 1 up to 2", "1: compacted 4"][..])] {
        let (mut store, mut hub) = (started(), WatchHub::default());
        let stream = hub.open();
        hub.add(stream, store.revisions(), 1, KeyRange::all(), 0);
        for size in [300_000, 1, 1] {
            ok(&mut store, &set("/k", &"v".repeat(size)));
            hub.publish(store.revisions(), &[]);
        }
        apply(&mut store, Command::Compact(compacted)).unwrap();
        ok(&mut store, &set("/k", ""));
        hub.publish(store.revisions(), &[]);
        hub.request_progress(stream, None, 5);
        assert_eq!(drain(&mut hub, stream), expected);
    }
}

#[test]
fn a_batch_is_shared_only_for_the_same_keys_and_revision() {
    let (mut store, mut hub) = (started(), WatchHub::default());
    let stream = hub.open();
    for id in 0..200 {
        hub.add(stream, store.revisions(), id, if id == 3 { prefix("/") } else { KeyRange::all() }, 0);
    }
    for _ in 0..2 {
        ok(&mut store, &set("/k", ""));
        hub.publish(store.revisions(), &[]);
    }
    let mut groups = Vec::new();
    while let Next::Item(WatchItem::Events { id, batch }) = hub.next(stream) {
        groups.push((batch.revision, id, hub.take_sharers(stream, &batch).len()));
    }
    // The watch 3 comes last, and a group has at most 129 watches.
    assert_eq!(groups, [2, 3].map(|at| [(at, 0, 128), (at, 130, 69), (at, 3, 0)]).concat());
}

#[test]
fn progress_waits_for_its_revision_and_never_precedes_a_watch() {
    let (mut store, mut hub) = (started(), WatchHub::default());
    let stream = hub.open();
    hub.add(stream, store.revisions(), 1, prefix("other"), 0);
    hub.request_progress(stream, None, 2);
    assert!(drain(&mut hub, stream).is_empty());
    ok(&mut store, &set("/k", ""));
    assert_eq!(hub.publish(store.revisions(), &[]), [stream]);
    assert_eq!(drain(&mut hub, stream), ["progress 2"]);
    hub.add(stream, store.revisions(), 2, KeyRange::all(), 9);
    hub.request_progress(stream, None, 2);
    assert!(drain(&mut hub, stream).is_empty());
    hub.close(stream);
    assert_eq!((hub.stream_count(), hub.watch_count()), (0, 0));
}

#[test]
fn a_small_transaction_cannot_need_much_memory() {
    let repeated = |op: Op, count| Txn { success: vec![op; count], ..Txn::default() };
    let deep = Op::Put(Put { key: bytes(&"/a".repeat(500)), ..Put::default() });
    let sizes = [1, 128].map(|count| Write::new(Command::Txn(repeated(deep.clone(), count))).check_size());
    assert_eq!(sizes, [Ok(()), Err(Error::TooLarge)]);

    let mut store = started();
    for number in 0..1000 {
        apply(&mut store, put(&number.to_string(), 0)).unwrap();
    }
    let last = Range { descending: true, limit: 1, ..Range::default() };
    assert!(store.range(&last).unwrap().pairs.capacity() < 10);
    assert_eq!(store.read_txn(&repeated(Op::Range(last), 2001)).err(), Some(Error::TooManyOps));
    let old = Range { revision: store.revision(), ..Range::default() };
    apply(&mut store, delete(KeyRange::all())).unwrap();
    assert_eq!(store.read_txn(&repeated(Op::Range(old), 2001)).err(), Some(Error::TooManyOps));
}

#[test]
fn nodes_that_a_range_does_not_show_count_towards_the_limit_of_a_transaction() {
    let mut store = started();
    for number in 0..1000 {
        ok(&mut store, &set(&format!("/_a/_hidden/{number}"), ""));
    }
    let keys = prefix("/_a/");
    let compare = Compare { keys: keys.clone(), relation: Relation::Equal, target: Target::Version(0) };
    let count = Op::Range(Range { keys: keys.clone(), count_only: true, ..Range::default() });
    for (repeats, error) in [(10, None), (2001, Some(Error::TooManyOps))] {
        for txn in [
            Txn { compare: vec![compare.clone(); repeats], ..Txn::default() },
            Txn { success: vec![count.clone(); repeats], ..Txn::default() },
            Txn { success: vec![Op::Delete(keys.clone()); repeats], ..Txn::default() },
        ] {
            assert_eq!(apply(&mut store, Command::Txn(txn)).err(), error);
        }
    }
}

#[test]
fn a_transaction_with_one_invalid_key_changes_nothing() {
    for (key, error) in [("", Error::EmptyKey), ("/_etcd/k", Error::PermissionDenied)] {
        let mut store = started();
        let success = ["/valid", key].map(|key| Op::Put(Put { key: bytes(key), ..Put::default() })).into();
        assert_eq!(apply(&mut store, Command::Txn(Txn { success, ..Txn::default() })).err(), Some(error));
        assert_eq!((store.revision(), store.pair_count()), (1, 0));
    }
}
