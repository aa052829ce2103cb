//! Snapshots of the keyspace that clients read, all at once or page by page.
//!
//! A snapshot needs memory only for data that has been overwritten since then (see `store`). If this
//! exceeds the limit of [`Snapshots`], the oldest snapshots are dropped, and the listings and backups that
//! read them are aborted. Otherwise, slow clients could keep many old versions of the keyspace in memory.
//!
//! All pages of a directory show the snapshot of the first page. Snapshots are identified by their
//! index, because all members have the same state at an index. Clients that read the same index
//! share a snapshot. [`Snapshots`] keeps at most [`SNAPSHOTS_MAX`] of them, each for [`KEEP_UNUSED`]
//! after its last use.

use crate::limits::LogLimit;
use crate::member::{ClockReading, Handle, View};
use crate::store::Key;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};

/// Maximum number of snapshots.
const SNAPSHOTS_MAX: usize = 16;
/// How long a snapshot is kept after its last use.
const KEEP_UNUSED: Duration = Duration::from_secs(60);
/// How often expired snapshots are removed.
const CLEANUP_INTERVAL: Duration = Duration::from_secs(1);
/// Number of events to search before the task yields.
const SCAN_EVENTS: u64 = 2_000;

/// The snapshots that clients are reading.
#[derive(Debug)]
pub(crate) struct Snapshots {
    /// Maximum memory for data that only snapshots contain, in bytes.
    bytes_max: u64,
    log_limit: LogLimit,
    entries: Mutex<Entries>,
}

#[derive(Debug, Default)]
struct Entries {
    /// Snapshots that clients read page by page.
    by_id: BTreeMap<SnapshotId, Entry>,
    /// Responses that read a whole snapshot.
    readers: Vec<Reader>,
}

/// A response that reads a snapshot while it is sent.
#[derive(Debug)]
struct Reader {
    /// The [`replaced_bytes`](crate::store::Store::replaced_bytes) of the snapshot.
    replaced: u64,
    /// When the response is aborted.
    deadline: Option<Instant>,
    response: Weak<dyn Abort>,
}

/// A response that [`Snapshots`] may abort.
pub(crate) trait Abort: fmt::Debug + Send + Sync {
    /// Aborts the response, and drops its snapshot.
    fn abort(&self);
}

/// A view that [`Snapshots`] may drop while a client reads it.
#[derive(Clone, Debug)]
pub(crate) struct ReadView(Arc<SharedView>);

/// `None` when the view has been dropped.
type SharedView = Mutex<Option<Arc<View>>>;

impl Abort for SharedView {
    fn abort(&self) {
        self.lock().unwrap_or_else(PoisonError::into_inner).take();
    }
}

impl ReadView {
    pub(crate) fn new(view: Arc<View>) -> Self {
        Self(Arc::new(Mutex::new(Some(view))))
    }

    /// Returns the view, or `None` if it has been dropped.
    pub(crate) fn get(&self) -> Option<Arc<View>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

/// The index of a snapshot, and the directory if the snapshot is valid for one directory only.
type SnapshotId = (u64, Option<Key>);

#[derive(Debug)]
struct Entry {
    snapshot: Snapshot,
    last_used: Instant,
}

/// The state of the keyspace, or of one directory, at an index.
#[derive(Clone, Debug)]
pub(crate) struct Snapshot {
    /// The X-Etcd-Index of all pages.
    pub(crate) index: u64,
    /// If set, `view` is newer than `index`, but this directory has not changed in between.
    pub(crate) only_dir: Option<Key>,
    pub(crate) view: Arc<View>,
    /// The time at which `ttl` starts on all pages.
    pub(crate) clock: ClockReading,
}

impl Snapshots {
    pub(crate) fn new(bytes_max: u64) -> Self {
        Self { bytes_max, log_limit: LogLimit::new(1), entries: Mutex::default() }
    }

    fn entries(&self) -> MutexGuard<'_, Entries> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn find(&self, index: u64, dir: &Key) -> Option<Snapshot> {
        let by_id = &mut self.entries().by_id;
        let whole = (index, None);
        let id = if by_id.contains_key(&whole) { whole } else { (index, Some(dir.clone())) };
        let entry = by_id.get_mut(&id)?;
        entry.last_used = Instant::now();
        Some(entry.snapshot.clone())
    }

    /// Adds a snapshot. Returns whether there was none. The caller must then start the cleanup.
    fn insert(&self, snapshot: Snapshot) -> bool {
        let mut entries = self.entries();
        let is_first = entries.is_empty();
        let by_id = &mut entries.by_id;
        let id = (snapshot.index, snapshot.only_dir.clone());
        let now = Instant::now();
        by_id
            .entry(id)
            .and_modify(|entry| entry.last_used = now)
            .or_insert(Entry { snapshot, last_used: now });
        if by_id.len() > SNAPSHOTS_MAX {
            let oldest = by_id.iter().min_by_key(|(_, entry)| entry.last_used).map(|(id, _)| id.clone());
            oldest.and_then(|id| by_id.remove(&id));
        }
        is_first
    }

    /// Removes expired snapshots, and those that need too much memory. `replaced_bytes` is that of
    /// the current state. Returns whether any are left.
    fn remove_expired(&self, replaced_bytes: u64, now: Instant) -> bool {
        let fits = |replaced: u64| replaced_bytes.saturating_sub(replaced) <= self.bytes_max;
        let mut entries = self.entries();
        entries.by_id.retain(|_, entry| {
            fits(entry.snapshot.view.store.replaced_bytes())
                && now.duration_since(entry.last_used) < KEEP_UNUSED
        });
        let mut aborted = 0;
        entries.readers.retain(|reader| {
            let Some(response) = reader.response.upgrade() else { return false };
            let is_kept = fits(reader.replaced) && reader.deadline.is_none_or(|deadline| now < deadline);
            if !is_kept {
                aborted += 1;
                response.abort();
            }
            is_kept
        });
        if aborted > 0 && self.log_limit.allows() {
            tracing::warn!(
                aborted,
                bytes_max = self.bytes_max,
                "aborted listings or backups, because their clients read so slowly that old versions of the keys \
                 needed too much memory, or that others had to wait"
            );
        }
        !entries.is_empty()
    }

    /// Keeps a snapshot for the client's next page.
    pub(crate) fn keep(self: &Arc<Self>, snapshot: Snapshot, member: &Handle) {
        if self.insert(snapshot) {
            self.start_cleanup(member);
        }
    }

    /// Limits the memory for a listing.
    pub(crate) fn add_listing(self: &Arc<Self>, view: &ReadView, member: &Handle) {
        let Some(replaced) = view.get().map(|view| view.store.replaced_bytes()) else { return };
        let response: Weak<SharedView> = Arc::downgrade(&view.0);
        self.add_reader(Reader { replaced, deadline: None, response }, member);
    }

    /// Limits the memory for a response with keys from a store that had these `replaced` bytes.
    #[cfg(feature = "v3")]
    pub(crate) fn add_keys(self: &Arc<Self>, replaced: u64, response: Weak<dyn Abort>, member: &Handle) {
        self.add_reader(Reader { replaced, deadline: None, response }, member);
    }

    /// Limits the memory and the duration of a backup of this view.
    pub(crate) fn add_backup(
        self: &Arc<Self>,
        view: &View,
        deadline: Instant,
        response: Weak<dyn Abort>,
        member: &Handle,
    ) {
        let replaced = view.store.replaced_bytes();
        self.add_reader(Reader { replaced, deadline: Some(deadline), response }, member);
    }

    fn add_reader(self: &Arc<Self>, reader: Reader, member: &Handle) {
        let mut entries = self.entries();
        let is_first = entries.is_empty();
        entries.readers.push(reader);
        drop(entries);
        if is_first {
            self.start_cleanup(member);
        }
    }

    fn start_cleanup(self: &Arc<Self>, member: &Handle) {
        let (snapshots, member) = (Arc::downgrade(self), member.clone());
        let supervisor = member.supervisor().clone();
        tokio::spawn(supervisor.task("expire-views", async move {
            loop {
                tokio::time::sleep(CLEANUP_INTERVAL).await;
                let replaced = member.summary().replaced_bytes;
                if !snapshots.upgrade().is_some_and(|kept| kept.remove_expired(replaced, Instant::now())) {
                    return;
                }
            }
        }));
    }
}

impl Entries {
    fn is_empty(&self) -> bool {
        self.by_id.is_empty() && self.readers.is_empty()
    }
}

/// Returns whether the history proves that a directory has not changed since an index.
pub(crate) async fn is_unchanged(view: &View, dir: &Key, since: u64) -> bool {
    let (first, last) = (view.store.history().first_index(), view.store.index());
    if since > last || since.saturating_add(1) < first {
        return false;
    }
    let mut from = since + 1;
    while from <= last {
        let until = last.min(from + SCAN_EVENTS);
        let mut events = view.store.history().iter_from(from).take_while(|event| event.index <= until);
        if events.any(|event| dir.contains(&event.node.path()) || event.node.path().contains(dir)) {
            return false;
        }
        from = until + 1;
        tokio::task::yield_now().await;
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::member::Summary;
    use crate::store::{ClusterTime, Command, HistoryLimits, Store};
    use std::time::SystemTime;

    fn set(store: &mut Store, key: &str) {
        let key = Key::parse(key.as_bytes());
        let command = Command::Set { key, value: "v".into(), dir: false, ttl: None, refresh: false };
        store.apply(ClusterTime(0), &command).unwrap();
    }

    fn view(store: &Store) -> Arc<View> {
        Arc::new(View::of(store, Summary::of(store, 0, 0, Arc::default())))
    }

    #[test]
    fn the_number_of_snapshots_is_bounded() {
        let mut store = Store::new(HistoryLimits { events: 1000, bytes: 1 << 20, v3_bytes: 1 << 20 });
        let clock = ClockReading { cluster: ClusterTime(0), wall: SystemTime::UNIX_EPOCH };
        let (snapshots, dir) = (Snapshots::new(7000), Key::parse(b"/d"));
        for index in 1..=2 * SNAPSHOTS_MAX as u64 {
            set(&mut store, "/d/a");
            let snapshot = Snapshot { view: view(&store), clock, index, only_dir: None };
            assert_eq!(snapshots.insert(snapshot), index == 1);
            assert!(snapshots.find(1, &dir).is_some(), "a recently used snapshot is kept");
        }
        assert_eq!(snapshots.entries().by_id.len(), SNAPSHOTS_MAX);
        let last = 2 * SNAPSHOTS_MAX as u64;
        assert!(snapshots.find(last, &dir).is_some() && snapshots.find(2, &dir).is_none());
        let now = Instant::now();
        let replaced = store.replaced_bytes();

        assert!(snapshots.remove_expired(replaced, now));
        assert_eq!(snapshots.entries().by_id.len(), SNAPSHOTS_MAX);
        let [.., previous, current] = snapshots
            .entries()
            .by_id
            .values()
            .map(|entry| entry.snapshot.view.store.replaced_bytes())
            .collect::<Vec<_>>()[..]
        else {
            unreachable!()
        };
        assert!(previous < current);
        assert!(snapshots.remove_expired(previous + 7000, now));
        assert_eq!(
            snapshots.entries().by_id.keys().map(|(index, _)| *index).collect::<Vec<_>>(),
            [last - 1, last],
            "snapshots that need too much memory are removed"
        );
        assert!(!snapshots.remove_expired(replaced, now + KEEP_UNUSED));
    }

    #[test]
    fn a_view_is_dropped_when_it_needs_too_much_memory() {
        let mut store = Store::new(HistoryLimits { events: 10, bytes: 1 << 20, v3_bytes: 1 << 20 });
        let snapshots = Snapshots::new(5000);
        set(&mut store, "/a");
        let (old, finished) = (ReadView::new(view(&store)), ReadView::new(view(&store)));
        for read in [&old, &finished] {
            let (replaced, response): (_, Weak<SharedView>) =
                (store.replaced_bytes(), Arc::downgrade(&read.0));
            snapshots.entries().readers.push(Reader { replaced, deadline: None, response });
        }
        drop(finished);
        while store.replaced_bytes() <= 5000 {
            assert!(snapshots.remove_expired(store.replaced_bytes(), Instant::now()));
            assert!(old.get().is_some());
            set(&mut store, "/a");
        }
        assert!(!snapshots.remove_expired(store.replaced_bytes(), Instant::now()));
        assert!(old.get().is_none());

        let (slow, now) = (ReadView::new(view(&store)), Instant::now());
        let deadline = now + KEEP_UNUSED;
        let (replaced, response): (_, Weak<SharedView>) = (store.replaced_bytes(), Arc::downgrade(&slow.0));
        snapshots.entries().readers.push(Reader { replaced, deadline: Some(deadline), response });
        assert!(snapshots.remove_expired(replaced, now) && slow.get().is_some());
        assert!(!snapshots.remove_expired(replaced, deadline) && slow.get().is_none());
    }

    #[tokio::test]
    async fn only_an_unchanged_directory_can_be_read_from_the_current_state() {
        let mut store = Store::new(HistoryLimits { events: 6, bytes: 1 << 20, v3_bytes: 1 << 20 });
        set(&mut store, "/d/a");
        for _ in 0..3 {
            set(&mut store, "/e/a");
        }
        let dir = Key::parse(b"/d");
        for (since, expected) in [(4, true), (1, true), (0, false), (5, false)] {
            assert_eq!(is_unchanged(&view(&store), &dir, since).await, expected, "{since}");
        }
        assert!(!is_unchanged(&view(&store), &Key::root(), 3).await);
        for _ in 0..9 {
            set(&mut store, "/e/a");
        }
        assert!(!is_unchanged(&view(&store), &dir, 4).await, "index 4 is not in the history");
    }
}
