//! Live views of keys, for both APIs. `update` has the task that keeps one current.

pub(super) mod update;

use super::error::Error;
use super::types::Node;
use crate::net::backoff::Backoff;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use imbl::OrdMap;
use imbl::ordmap::DiffItem;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until, timeout};

/// The pauses between the questions for the position. The member may apply a write a moment after another one.
const ASK_PAUSES: Backoff = Backoff::new(Duration::from_millis(1), Duration::from_millis(500));

/// A copy of some keys that a task keeps current. Created by [`Client::follow`](crate::Client::follow),
/// and by `follow` of the v3 client.
///
/// The view continues through compactions, elections and outages, and keeps its last keys meanwhile.
/// After it has lost contact with its member, it reads all keys again, because the cluster may have been
/// replaced. Clones are cheap, and the task ends with the last one.
#[derive(Clone, Debug)]
pub struct View<T> {
    state: watch::Receiver<State<T>>,
    ask: update::Ask,
    /// The version and the staleness that [`Self::changed`] has reported.
    seen: (u64, bool),
}

#[derive(Debug)]
struct State<T> {
    snapshot: Snapshot<T>,
    /// Counts the changes of the keys.
    version: u64,
    fresh_until: Instant,
    /// Why the task has ended.
    end: Option<Error>,
}

impl<T> State<T> {
    fn is_stale(&self) -> bool {
        self.end.is_some() || Instant::now() >= self.fresh_until
    }
}

impl<T: Clone> View<T> {
    /// Returns the keys. This neither waits nor copies them, so call it for each lookup.
    #[must_use]
    pub fn current(&self) -> Snapshot<T> {
        self.state.borrow().snapshot.clone()
    }

    /// Whether changes may be missing that are older than a few seconds.
    ///
    /// Each second, the view asks a quorum for the newest state, and checks that it gets that far. It is
    /// stale after 3 s without such a confirmation, or up to 6 s on a slow network.
    #[must_use]
    pub fn is_stale(&self) -> bool {
        self.state.borrow().is_stale()
    }

    /// Waits until the keys or [`is_stale`](Self::is_stale) have changed since the last call. It also
    /// returns after the view has read all keys again. Dropping the future loses no change.
    ///
    /// # Errors
    /// The view has ended, and stays stale: with [`Error::Stopped`] after the end of the embedded member,
    /// and with [`Error::PermissionDenied`] if the user may no longer read the keys.
    pub async fn changed(&mut self) -> Result<(), Error> {
        loop {
            let (version, is_stale, fresh_until) = {
                let state = self.state.borrow_and_update();
                if let Some(end) = &state.end {
                    return Err(end.clone());
                }
                (state.version, state.is_stale(), state.fresh_until)
            };
            if self.seen != (version, is_stale) {
                self.seen = (version, is_stale);
                return Ok(());
            }
            tokio::select! {
                changed = self.state.changed() => {
                    changed.map_err(|_| task_has_ended())?;
                }
                () = sleep_until(fresh_until), if !is_stale => {}
            }
        }
    }

    /// Waits until the view has all changes up to an index or a revision.
    pub(super) async fn reach(&self, position: u64) -> Result<Snapshot<T>, Error> {
        let (mut state, mut pauses) = (self.state.clone(), ASK_PAUSES);
        let is_done = |state: &State<T>| state.snapshot.position >= position || state.end.is_some();
        loop {
            // A watch reports changes of other keys only when it is asked.
            if !is_done(&state.borrow()) {
                self.ask.for_caller();
            }
            if let Ok(done) = timeout(pauses.pause(), state.wait_for(is_done)).await {
                let done = done.map_err(|_| task_has_ended())?;
                return done.end.clone().map_or_else(|| Ok(done.snapshot.clone()), Err);
            }
        }
    }
}

impl View<Node> {
    /// Waits until the view has all changes up to this index, also if they concern other keys, and returns the keys.
    ///
    /// Pass the `modified_index` of a write to read that write. The call waits through outages. At an etcd, an
    /// index of other keys takes up to a second.
    ///
    /// # Errors
    /// As for [`changed`](Self::changed).
    ///
    /// # Cancel safety
    /// Dropping the future only ends the wait.
    pub async fn wait_for(&self, index: u64) -> Result<Snapshot<Node>, Error> {
        self.reach_index(index).await
    }

    fn reach_index(&self, index: u64) -> BoxFuture<'_, Result<Snapshot<Node>, Error>> {
        Box::pin(self.reach(index))
    }
}

fn task_has_ended() -> Error {
    Error::Unavailable("the task of the view has ended".to_owned())
}

/// The keys of a [`View`] at one point in time. Later changes do not show in it.
#[derive(Clone)]
pub struct Snapshot<T> {
    keys: OrdMap<Bytes, Arc<T>>,
    /// The index or revision.
    pub(super) position: u64,
}

impl<T> Snapshot<T> {
    pub(crate) fn empty() -> Self {
        Self { keys: OrdMap::new(), position: 0 }
    }

    /// Returns the keys that differ from an older snapshot, with `None` for those that are gone.
    ///
    /// Snapshots of one view share their unchanged parts, and this function skips them.
    pub(crate) fn changes_since<'a>(
        &'a self,
        old: &'a Self,
    ) -> impl Iterator<Item = (&'a [u8], Option<&'a T>)>
    where
        T: Eq,
    {
        old.keys.diff(&self.keys).map(|difference| match difference {
            DiffItem::Add(key, item) | DiffItem::Update { new: (key, item), .. } => (&key[..], Some(&**item)),
            DiffItem::Remove(key, _) => (&key[..], None),
        })
    }

    /// Returns a key by its whole name.
    pub fn get(&self, key: impl AsRef<[u8]>) -> Option<&T> {
        self.keys.get(key.as_ref()).map(Arc::as_ref)
    }

    /// Returns all keys, in the order of their bytes.
    pub fn iter(&self) -> impl Iterator<Item = &T> {
        self.keys.values().map(Arc::as_ref)
    }

    /// The number of keys.
    #[must_use]
    pub fn len(&self) -> usize {
        self.keys.len()
    }

    /// Whether there are no keys.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }
}

impl Snapshot<Node> {
    /// The index at which the cluster had these keys.
    #[must_use]
    pub fn index(&self) -> u64 {
        self.position
    }
}

impl<T> fmt::Debug for Snapshot<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Snapshot").field("keys", &self.len()).field("position", &self.position).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicUsize, Ordering};

    static COMPARISONS: AtomicUsize = AtomicUsize::new(0);

    #[derive(Debug, Eq)]
    struct Counted(u32);

    impl PartialEq for Counted {
        fn eq(&self, other: &Self) -> bool {
            COMPARISONS.fetch_add(1, Ordering::Relaxed);
            self.0 == other.0
        }
    }

    #[test]
    fn only_changed_keys_are_compared() {
        let put = |snapshot: &mut Snapshot<Counted>, key: u32, value| {
            snapshot.keys.insert(format!("{key:05}").into(), Arc::new(Counted(value)));
        };
        let mut old = Snapshot::empty();
        (0..10_000).for_each(|key| put(&mut old, key, 0));
        let mut new = Snapshot { keys: old.keys.clone(), position: 1 };
        put(&mut new, 7, 1);
        put(&mut new, 20_000, 2);
        new.keys.remove(&b"05000"[..]);

        let changes: Vec<_> = new.changes_since(&old).map(|(key, item)| (key, item.map(|it| it.0))).collect();
        assert_eq!(changes, [(&b"00007"[..], Some(1)), (b"05000", None), (b"20000", Some(2))]);
        assert_eq!(COMPARISONS.load(Ordering::Relaxed), 1);
    }
}
