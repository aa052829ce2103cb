use super::{AppliedBatch, BATCHES_MAX, Watch, WatchDispatcher};
use crate::member::driver::published::Published;
use crate::member::{ClockReading, Summary, View, WatchItem, WatchRequest};
use crate::store::{ClusterTime, Command, HistoryLimits, Key, Outcome, Store};
use std::future::Future as _;
use std::sync::Arc;
use std::time::SystemTime;

const CLOCK: ClockReading = ClockReading { cluster: ClusterTime(0), wall: SystemTime::UNIX_EPOCH };

fn set(store: &mut Store, key: &str) -> Outcome {
    let key = Key::parse(key.as_bytes());
    let command = Command::Set { key, value: "v".into(), dir: false, ttl: None, refresh: false };
    store.apply(ClusterTime(0), &command).unwrap()
}

/// The queue of a client that does not read contains one large event. The others are in the history.
#[tokio::test]
async fn large_events_wait_in_the_history() {
    let mut store = Store::new(HistoryLimits { events: 100, bytes: 1 << 20, v3_bytes: 1 << 20 });
    let view = published(&store);
    let watches = WatchDispatcher::new(Arc::clone(&view));
    let request = WatchRequest { key: Key::parse(b"/a"), recursive: false, stream: true, since: 0 };
    let mut watch = Watch::begin(&watches, request, CLOCK).unwrap();
    assert!(is_waiting(&mut watch));
    let mut events = Vec::new();
    for _ in 0..5 {
        let value = vec![b'v'; 10_000].into();
        let command = Command::Set { key: Key::parse(b"/a"), value, dir: false, ttl: None, refresh: false };
        let outcome = store.apply(ClusterTime(0), &command).unwrap();
        publish(&view, &store);
        watches.deliver(std::slice::from_ref(&outcome), CLOCK);
        events.push(outcome.event);
    }
    assert!(!watches.has_live_watchers(), "the second event did not fit");
    for event in events {
        let Some(WatchItem::Event(item)) = watch.next().await else { panic!("no event") };
        assert_eq!(item.event.index, event.index);
    }
}

#[test]
fn the_queue_of_the_watch_thread_is_limited_in_bytes() {
    let mut store = Store::new(HistoryLimits { events: 100, bytes: 1 << 20, v3_bytes: 1 << 20 });
    let watches = WatchDispatcher::new(published(&store));
    let value = vec![b'v'; 1 << 20].into();
    let command = Command::Set { key: Key::parse(b"/a"), value, dir: false, ttl: None, refresh: false };
    let (queue, _batches) = crossbeam_channel::bounded(BATCHES_MAX);
    for _ in 0..20 {
        let outcomes = vec![store.apply(ClusterTime(0), &command).unwrap()];
        watches
            .offer(&queue, AppliedBatch { outcomes, clock: CLOCK, gap: false, open: None, revisions: None });
    }
    assert_eq!(queue.len(), 9, "all events but the first have two values");
}

fn is_waiting(watch: &mut Watch) -> bool {
    let mut context = std::task::Context::from_waker(std::task::Waker::noop());
    std::pin::pin!(watch.next()).poll(&mut context).is_pending()
}

fn view_of(store: &Store) -> View {
    View::of(store, Summary::of(store, 1, 1, Arc::default()))
}

/// There is no driver, so the state is never withdrawn.
fn published(store: &Store) -> Arc<Published> {
    Published::new(view_of(store), tokio::sync::mpsc::channel(1).0)
}

fn publish(published: &Published, store: &Store) {
    published.publish(Arc::new(view_of(store)));
}

/// `seen` includes events that do not match, but no matching event that was not received yet.
#[tokio::test]
async fn seen_advances_up_to_the_next_undelivered_event() {
    let mut store = Store::new(HistoryLimits { events: 100, bytes: 1 << 20, v3_bytes: 1 << 20 });
    let view = published(&store);
    let watches = WatchDispatcher::new(Arc::clone(&view));
    let request = |since| WatchRequest { key: Key::parse(b"/a"), recursive: false, stream: true, since };
    let mut watch = Watch::begin(&watches, request(0), CLOCK).unwrap();
    let mut future = Watch::begin(&watches, request(50), CLOCK).unwrap();
    assert!(is_waiting(&mut watch) && is_waiting(&mut future));
    let mut set_key = |key, delivered| {
        let outcome = set(&mut store, key);
        publish(&view, &store);
        if delivered {
            watches.deliver(std::slice::from_ref(&outcome), CLOCK);
        }
    };
    set_key("/b", true);
    assert_eq!((watch.seen(), future.seen()), (1, 1));
    set_key("/b", false);
    assert_eq!(
        (watch.seen(), future.seen()),
        (1, 2),
        "the event may match the first watcher; the second watches later events only"
    );
    set_key("/a", true);
    assert_eq!(watch.seen(), 0, "there is an event in its queue");
    assert!(matches!(watch.next().await, Some(WatchItem::Event(_))));
    set_key("/b", true);
    assert_eq!(watch.seen(), 4);
    watches.unregister_all();
    set_key("/a", true);
    assert_eq!(watch.seen(), 3, "the watcher was unregistered");
    assert!(matches!(watch.next().await, Some(WatchItem::Event(_))));
}

/// Events that match no watcher do not wake the watch thread, unless it has not delivered an
/// earlier event yet.
#[tokio::test]
async fn events_without_a_watcher_count_as_delivered() {
    let mut store = Store::new(HistoryLimits { events: 100, bytes: 1 << 20, v3_bytes: 1 << 20 });
    let view = published(&store);
    let watches = WatchDispatcher::new(Arc::clone(&view));
    let mut set_key = |key| {
        let outcome = set(&mut store, key);
        publish(&view, &store);
        (watches.has_watcher_for(std::slice::from_ref(&outcome)), outcome)
    };
    assert!(!set_key("/c").0, "no watcher");
    let request = WatchRequest { key: Key::parse(b"/a"), recursive: true, stream: true, since: 0 };
    let mut watch = Watch::begin(&watches, request, CLOCK).unwrap();
    assert!(is_waiting(&mut watch));
    assert!(!set_key("/b").0 && !set_key("/b").0);
    assert_eq!(watch.seen(), 3);
    let (matches, event) = set_key("/a/b");
    let (follows, next) = set_key("/b");
    assert!(matches && follows);
    assert_eq!(watch.seen(), 3, "the event is not delivered yet");
    watches.deliver(&[event, next], CLOCK);
    assert!(matches!(watch.next().await, Some(WatchItem::Event(_))));
    assert!(!set_key("/b").0);
    assert_eq!(watch.seen(), 6);
    let busy = watches.live();
    assert!(set_key("/b").0, "the driver must not wait for the watch thread");
    drop(busy);
}

#[tokio::test]
async fn a_live_watcher_is_told_about_a_gap_after_a_snapshot() {
    let mut store = Store::new(HistoryLimits { events: 3, bytes: 1 << 20, v3_bytes: 1 << 20 });
    let view = published(&store);
    let watches = WatchDispatcher::new(Arc::clone(&view));
    let key = Key::parse(b"/");
    let request = WatchRequest { key, recursive: true, stream: true, since: 0 };
    let mut watch = Watch::begin(&watches, request.clone(), CLOCK).unwrap();
    let mut later = Watch::begin(&watches, request, CLOCK).unwrap();
    let first = set(&mut store, "/a");
    publish(&view, &store);
    // Both read the first event from the history, and then become live.
    for watch in [&mut watch, &mut later] {
        let Some(WatchItem::Event(item)) = watch.next().await else { panic!("no event") };
        assert_eq!(item.event.index, first.event.index);
        assert!(is_waiting(watch));
    }
    for _ in 0..9 {
        set(&mut store, "/a");
    }
    publish(&view, &store);
    watches.unregister_all();
    let Some(WatchItem::Lagged { delivered }) = watch.next().await else {
        panic!("the gap was not reported")
    };
    assert_eq!(delivered, first.event.index);
    assert!(watch.next().await.is_none());
    // Dropping an old watcher does not unregister a new one.
    let key = Key::parse(b"/");
    let request = WatchRequest { key, recursive: true, stream: true, since: 0 };
    let mut new = Watch::begin(&watches, request, CLOCK).unwrap();
    assert!(is_waiting(&mut new));
    drop(later);
    let last = set(&mut store, "/a");
    publish(&view, &store);
    watches.deliver(std::slice::from_ref(&last), CLOCK);
    let Some(WatchItem::Event(item)) = new.next().await else { panic!("no event") };
    assert_eq!(item.event.index, last.event.index);
}

#[tokio::test]
async fn watchers_take_turns_to_search_a_long_history() {
    let mut store = Store::new(HistoryLimits { events: 10_000, bytes: 16 << 20, v3_bytes: 16 << 20 });
    for _ in 0..9_000 {
        set(&mut store, "/b");
    }
    let last = set(&mut store, "/a");
    let watches = WatchDispatcher::new(published(&store));
    let request = WatchRequest { key: Key::parse(b"/a"), recursive: false, stream: false, since: 1 };
    let begin = |_| Watch::begin(&watches, request.clone(), CLOCK).unwrap();
    let mut waiting: Vec<_> = (0..10).map(begin).collect();
    let mut items = std::pin::pin!(futures_util::future::join_all(waiting.iter_mut().map(Watch::next)));
    let mut context = std::task::Context::from_waker(std::task::Waker::noop());
    assert!(items.as_mut().poll(&mut context).is_pending());
    assert_eq!(watches.searches.available_permits(), 0, "some of them search, the others wait");
    // A watcher that finds an event soon does not wait for its turn.
    let request = WatchRequest { key: Key::parse(b"/b"), ..request };
    let mut matching = Watch::begin(&watches, request, CLOCK).unwrap();
    assert!(matches!(matching.next().await, Some(WatchItem::Event(event)) if event.event.index == 1));
    for item in items.await {
        assert!(matches!(item, Some(WatchItem::Event(event)) if event.event.index == last.event.index));
    }
}
