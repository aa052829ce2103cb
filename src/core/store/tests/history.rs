//! Tests of the history's limits. Scans are compared with a search through all events.

use super::*;

fn filled(events: usize, limits: HistoryLimits) -> Store {
    let mut store = Store::new(limits);
    for number in 0..events {
        ok(&mut store, &set("/k", &number.to_string()));
    }
    store
}

#[test]
fn a_scan_of_an_empty_history_succeeds() {
    let store = store();
    let history = store.history();
    assert_eq!((history.first_index(), history.last_index(), history.len()), (1, 0, 0));
    assert!(history.is_empty() && history.last().is_none() && history.get(1).is_none());
    for since in [0, 1, 99] {
        assert_eq!(history.scan(&key("/k"), true, since), Ok(None));
    }
}

#[test]
fn a_scan_fails_before_the_oldest_event() {
    let store = filled(10, HistoryLimits { events: 4, ..LIMITS });
    let history = store.history();
    assert_eq!((history.first_index(), history.last_index(), history.len()), (7, 10, 4));
    assert_eq!(history.scan(&key("/other"), false, 6), Err(7), "for every key");
    assert_eq!(history.scan(&key("/k"), false, 7).unwrap().unwrap().index, 7);
    assert_eq!(history.scan(&key("/k"), false, 11), Ok(None));
    assert_eq!((history.get(6), history.get(11)), (None, None));
    assert_eq!(history.get(8).unwrap().index, 8);
    let from = |index| history.iter_from(index).map(|event| event.index).collect::<Vec<_>>();
    assert_eq!((from(0), from(9), from(11)), (vec![7, 8, 9, 10], vec![9, 10], vec![]));
}

#[test]
fn the_history_is_limited_in_bytes() {
    // The size of an event is that of its key `/k`, its value of one digit, and its previous value.
    let store = filled(9, HistoryLimits { events: 100, bytes: 13, v3_bytes: 13 });
    assert_eq!((store.history().len(), store.history().bytes()), (3, 12));
    let store = filled(9, HistoryLimits { events: 100, bytes: 0, v3_bytes: 0 });
    assert_eq!((store.history().first_index(), store.history().bytes()), (10, 0));
    assert_eq!(store.history().last_index(), 9);
}

#[test]
fn the_index_can_be_advanced_without_events() {
    let mut store = Store::new(HistoryLimits { events: 3, ..LIMITS });
    store.advance_to(10);
    ok(&mut store, &set("/k", "a")); // 11
    store.advance_to(20);
    store.advance_to(5);
    ok(&mut store, &set("/k", "b")); // 21
    store.advance_to(30);
    check_invariants(&store);
    let history = store.history();
    assert_eq!((store.index(), history.first_index(), history.last_index()), (30, 1, 30));
    assert_eq!(history.iter_from(12).map(|event| event.index).collect::<Vec<_>>(), [21]);
    assert_eq!((history.get(11).unwrap().index, history.get(12)), (11, None));
    let scan = |store: &Store, since| {
        store.history().scan(&key("/k"), false, since).map(|event| event.map(|event| event.index))
    };
    assert_eq!(
        [3, 12, 22, 31].map(|since| scan(&store, since)),
        [Ok(Some(11)), Ok(Some(21)), Ok(None), Ok(None)]
    );
    ok(&mut store, &set("/k", "c")); // 31
    ok(&mut store, &set("/k", "d")); // 32, drops 11
    assert_eq!([11, 12].map(|since| scan(&store, since)), [Err(12), Ok(Some(21))]);
    let found = (0..40).filter_map(|index| Some((index, store.history().get(index)?.index)));
    assert_eq!(found.collect::<Vec<_>>(), [(21, 21), (31, 31), (32, 32)]);
}

#[test]
fn clones_do_not_change_when_old_events_are_dropped() {
    let mut store = Store::new(HistoryLimits { events: 300, ..LIMITS });
    let mut held = store.clone();
    for number in 1..=2000u64 {
        ok(&mut store, &set("/k", "v"));
        if number % 7 == 0 {
            held = store.clone();
        }
        let indexes = store.history().iter_from(0).map(|event| event.index);
        if number % 50 == 0 {
            assert!(indexes.eq(store.history().first_index()..=number));
        }
    }
    assert!(held.history().iter_from(0).map(|event| event.index).eq(1696..=1995));
}

#[test]
fn a_scan_returns_the_first_matching_event() {
    let mut store = store();
    ok(&mut store, &set("/d/_h/x", "v")); // 1
    ok(&mut store, &Command::Update { key: key("/d"), value: Bytes::new(), ttl: Some(1), refresh: true }); // 2
    ok(&mut store, &Command::Update { key: key("/d"), value: Bytes::new(), ttl: None, refresh: false }); // 3
    ok(&mut store, &remove("/d/_h/x")); // 4
    ok(&mut store, &remove("/d")); // 5
    for (path, recursive, since, expected) in [
        ("/", true, 1, Some(1)),
        ("/", false, 1, None),
        ("/d", true, 1, Some(1)), // a scan returns hidden events, too
        ("/d", false, 1, Some(3)),
        ("/d", true, 2, Some(3)), // the refresh is skipped
        ("/d/_h/x", false, 2, Some(4)),
        ("/d/_h/x", false, 5, Some(5)), // its directory was removed
        ("/d/never/was", false, 1, Some(5)),
        ("/d/_h/x/below", false, 1, Some(5)), // the removal of a file above is skipped
        ("/dx", true, 1, None),
        ("/d", true, 6, None),
    ] {
        let found = store.history().scan(&key(path), recursive, since).unwrap();
        assert_eq!(found.map(|event| event.index), expected, "{path} {recursive} {since}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    /// Most events are those of other keys, so that the searches use the indexes of the blocks.
    #[test]
    fn a_long_history_gives_a_watcher_the_same_events_as_a_filter(
        steps in prop::collection::vec((any_command(), 0..120usize, 0..3u64), 40..200),
        limit in 900..7_000usize,
        watchers in prop::collection::vec((any_key(), any::<bool>()), 8),
    ) {
        let mut store = Store::new(HistoryLimits { events: limit, ..LIMITS });
        for (number, (command, others, gap)) in steps.iter().enumerate() {
            _ = store.apply(ClusterTime(0), command);
            store.advance_to(store.index() + gap);
            for other in 0..*others {
                ok(&mut store, &set(["/a0", "/a-", "/c/a"][other % 3], ""));
            }
            // Later searches use the indexes that these have created.
            let (history, (watched, recursive)) = (store.history(), &watchers[number % watchers.len()]);
            let filtered = history.iter_from(0).filter(|event| event.matches(watched, *recursive));
            let scan = |since| history.scan(watched, *recursive, since).unwrap().map(|event| event.index);
            let scanned = std::iter::successors(scan(history.first_index()), |last| scan(last + 1));
            prop_assert!(scanned.eq(filtered.map(|event| event.index)), "{watched} {recursive}");
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn a_scan_finds_the_same_event_as_a_search(
        commands in prop::collection::vec(any_command(), 1..60),
        watched in any_key(),
        recursive: bool,
        since in 1..40u64,
    ) {
        let mut store = Store::new(HistoryLimits { events: 20, ..LIMITS });
        let mut all: Vec<Arc<Event>> = Vec::new();
        for command in &commands {
            all.extend(store.apply(ClusterTime(0), command).ok().map(|outcome| outcome.event));
        }
        let segments = |key: &Key| key.to_string().split('/').filter(|name| !name.is_empty())
            .map(str::to_owned).collect::<Vec<_>>();
        let watched_path = segments(&watched);
        let matches = |event: &&Arc<Event>| {
            let path = segments(&event.node.to_key());
            let dir_removed = event.node.is_dir() && event.action.removes() && watched_path.starts_with(&path);
            let below = recursive && path.starts_with(&watched_path);
            event.index >= since && !event.refresh && (path == watched_path || below || dir_removed)
        };
        let oldest = (all.len() as u64).saturating_sub(20) + 1;
        let expected = if since < oldest { Err(oldest) } else { Ok(all.iter().find(matches).cloned()) };
        prop_assert_eq!(store.history().scan(&watched, recursive, since), expected);
    }
}
