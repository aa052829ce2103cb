//! Tests which watchers are notified: with examples, and compared with a search through all
//! watchers.

use super::*;

/// The keys of the watchers that are notified, in order.
fn notified(watchers: &[(&str, bool)], outcome: &Outcome) -> Vec<String> {
    let mut hub = WatcherHub::new();
    let ids: Vec<WatcherId> =
        watchers.iter().map(|(path, recursive)| hub.insert(key(path), *recursive)).collect();
    let mut notified = Vec::new();
    hub.for_each_match(outcome, |id| {
        let index = ids.iter().position(|other| *other == id).expect("an existing watcher");
        notified.push(watchers[index].0.to_owned());
    });
    notified
}

#[test]
fn watchers_are_notified_from_the_root_down() {
    let mut store = store();
    let watchers = [
        ("/a/b/c", false),
        ("/a/b", false),
        ("/a/b", true),
        ("/a", true),
        ("/", true),
        ("/", false),
        ("/a/bc", true),
        ("/a/b/c/d", true),
        ("/a/b/c", true),
    ];
    let outcome = ok(&mut store, &set("/a/b/c", "v"));
    assert_eq!(notified(&watchers, &outcome), ["/", "/a", "/a/b", "/a/b/c", "/a/b/c"]);
    let outcome = ok(&mut store, &remove("/a/b/c"));
    assert_eq!(notified(&watchers, &outcome), ["/a/b/c", "/a/b/c", "/", "/a", "/a/b"]);
}

#[test]
fn the_removal_of_a_directory_notifies_watchers_of_keys_that_existed() {
    let mut store = store();
    ok(&mut store, &set("/a/b/c", "v"));
    ok(&mut store, &set("/a/_h/x", "v"));
    let watchers = [
        ("/a", false),
        ("/a/b", false),
        ("/a/b/c", false),
        ("/a/b/no", true),
        ("/a/_h/x", false),
        ("/ab", true),
        ("/", true),
    ];
    let expiring = Command::Update { key: key("/a"), value: Bytes::new(), ttl: Some(0), refresh: false };
    ok(&mut store, &expiring);
    let outcome = store.expire(ClusterTime(0), 1).remove(0);
    assert_eq!(notified(&watchers, &outcome), ["/a/b/c", "/a/b", "/a/_h/x", "/a", "/"]);
}

#[test]
fn watchers_above_a_hidden_segment_are_not_notified() {
    let mut store = store();
    let outcome = ok(&mut store, &set("/a/_h/x", "v"));
    let watchers = [("/", true), ("/a", true), ("/a/_h", true), ("/a/_h/x", false), ("/a/_h", false)];
    assert_eq!(notified(&watchers, &outcome), ["/a/_h", "/a/_h/x"]);
}

#[test]
fn a_refresh_notifies_no_watcher() {
    let mut store = store();
    ok(&mut store, &set("/k", "v"));
    let refresh =
        Command::Set { key: key("/k"), value: Bytes::new(), dir: false, ttl: Some(1), refresh: true };
    let outcome = ok(&mut store, &refresh);
    assert_eq!(notified(&[("/k", false), ("/", true)], &outcome), [""; 0]);
}

#[test]
fn removed_watchers_are_not_notified() {
    let mut store = store();
    let mut hub = WatcherHub::new();
    let outcome = ok(&mut store, &set("/k", "v"));
    let ids: Vec<_> = (0..5).map(|_| hub.insert(key("/k"), false)).collect();
    assert!(hub.remove(ids[1]) && hub.remove(ids[4]));
    assert!(!hub.remove(ids[1]), "already removed");
    let again = hub.insert(key("/k"), true);
    assert!(!ids.contains(&again), "ids are not reused");
    let mut notified = Vec::new();
    hub.for_each_match(&outcome, |id| notified.push(id));
    assert_eq!((notified, hub.len()), (vec![ids[0], ids[2], ids[3], again], 4));
    for id in [ids[0], ids[2], ids[3], again] {
        assert!(hub.remove(id));
    }
    assert!(hub.is_empty());
    hub.for_each_match(&outcome, |id| panic!("{id:?} was removed"));
}

/// Whether one watcher must be notified, by comparing path segments.
fn must_notify(outcome: &Outcome, before: &Store, watched: &Key, recursive: bool) -> bool {
    let segments = |key: &Key| {
        key.to_string().split('/').filter(|name| !name.is_empty()).map(str::to_owned).collect::<Vec<_>>()
    };
    let (path, watched_path) = (segments(&outcome.event.node.to_key()), segments(watched));
    if outcome.event.refresh {
        return false;
    }
    if path == watched_path {
        return true;
    }
    if path.starts_with(&watched_path) {
        return recursive && !path[watched_path.len()..].iter().any(|name| name.starts_with('_'));
    }
    let removed = outcome.event.action.removes() && watched_path.starts_with(&path);
    removed && before.contains(watched)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn the_hub_notifies_the_same_watchers_as_a_search(
        commands in prop::collection::vec(any_command(), 1..60),
        watchers in prop::collection::vec((any_key(), any::<bool>()), 0..20),
    ) {
        let mut store = store();
        let mut hub = WatcherHub::new();
        let ids: Vec<_> = watchers.iter().map(|(key, recursive)| hub.insert(key.clone(), *recursive)).collect();
        let check = |outcome: &Outcome, before: &Store| {
            let mut notified = Vec::new();
            hub.for_each_match(outcome, |id| notified.push(id));
            notified.sort_unstable();
            let matches = |index: &usize| {
                let (key, recursive) = &watchers[*index];
                must_notify(outcome, before, key, *recursive)
            };
            let expected: Vec<_> = (0..ids.len()).filter(matches).map(|index| ids[index]).collect();
            assert_eq!(notified, expected, "{:?}", outcome.event);
            let is_removal = outcome.event.action.removes() && !hub.is_empty();
            assert_eq!(hub.may_match(outcome), is_removal || !expected.is_empty(), "{:?}", outcome.event);
        };
        for command in &commands {
            let before = store.clone();
            if let Ok(outcome) = store.apply(ClusterTime(0), command) {
                check(&outcome, &before);
            }
        }
        loop {
            let before = store.clone();
            let Some(outcome) = store.expire(ClusterTime(100), 1).pop() else { break };
            check(&outcome, &before);
        }
    }
}
