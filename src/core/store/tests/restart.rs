//! The restart of TTLs after an outage.

use super::*;
use crate::store::v3;

fn deadline(store: &Store, path: &str) -> u64 {
    store.get(&key(path)).unwrap().deadline().unwrap().0
}

#[test]
fn a_restart_moves_only_the_deadlines_of_short_ttls() {
    let mut store = store();
    store.apply(ClusterTime(0), &set_ttl("/unknown", 10_000)).unwrap();
    store.remember_ttls(true);
    let cases = [(900, 900), (1_000, 1_800), (2_500, 2_800), (60_000, 60_800), (61_000, 61_000)];
    for (ttl, _) in cases {
        store.apply(ClusterTime(0), &set_ttl(&format!("/{ttl}"), ttl)).unwrap();
    }
    store.apply(ClusterTime(0), &mkdir("/dir", Some(5_000))).unwrap();
    let before = store.clone();

    store.restart_ttls(ClusterTime(800));
    for (ttl, expected) in cases {
        assert_eq!(deadline(&store, &format!("/{ttl}")), expected, "{ttl}");
    }
    assert_eq!((deadline(&store, "/unknown"), deadline(&store, "/dir")), (10_000, 5_800));
    let indexes = |store: &Store| store.nodes().map(|node| node.modified()).collect::<Vec<_>>();
    assert_eq!((indexes(&store), store.index()), (indexes(&before), before.index()));
    assert_ne!(store.digest(), before.digest());
}

#[test]
fn only_a_renewal_allows_more_than_three_restarts() {
    let mut store = store();
    store.start_v3();
    store.remember_ttls(true);
    let write = |store: &mut Store, time, command| {
        store.apply(ClusterTime(time), &set_ttl("/key", 10_000)).unwrap();
        store.apply_v3(ClusterTime(time), &v3::Write::new(command), &mut v3::Changes::default()).unwrap();
    };
    let restart = |store: &mut Store, time| {
        store.restart_ttls(ClusterTime(time));
        assert_eq!(store.lease(7).unwrap().deadline.0, deadline(store, "/key"));
        deadline(store, "/key")
    };
    write(&mut store, 0, v3::Command::Grant { id: 7, ttl: 10 });
    assert_eq!([1, 2, 3, 4].map(|time| restart(&mut store, time)), [10_001, 10_002, 10_003, 10_003]);
    write(&mut store, 5, v3::Command::KeepAlive(7));
    assert_eq!(restart(&mut store, 6), 10_006);
}
