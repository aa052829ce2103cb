//! A live view of a range.
//!
//! A cluster that was wiped has the same IDs as before, and counts the same revisions again. So no
//! response proves that it continues the history that a view shows. Only a connection does, because
//! it ends with its member. A view uses one connection and one watch for each list of its keys.

use super::client::Client;
use super::keys::Keys;
use super::lease::RETRY;
use super::requests::Range;
use super::types::{Event, KeyValue};
use crate::embed::error::Error;
use crate::embed::retries::Retries;
use crate::embed::view::update::{Asked, Change, Freshness, Source, Step, Steps, follow};
use crate::embed::view::{Snapshot, View};
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{StreamExt as _, TryStreamExt as _};
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::time::{Instant, sleep};

/// The pages of a list grow towards this size, in bytes. Each must arrive within the client's timeout.
const PAGE_BYTES: usize = 1 << 20;
const FIRST_PAGE_KEYS: usize = 16;

impl Client {
    /// Returns a live view of some keys, which need not exist yet. It shows only whole revisions, so
    /// never a part of a transaction.
    ///
    /// A text such as `"/services/"` means one key, and not a directory as in v2. Use [`Keys::prefix`].
    ///
    /// ```
    /// # async fn example(v3: quorate::v3::Client) -> Result<(), quorate::Error> {
    /// let mut web = v3.follow(quorate::v3::Keys::prefix("/services/web/")).await?;
    /// loop {
    ///     println!("{} instances, stale: {}", web.current().len(), web.is_stale());
    ///     web.changed().await?;
    /// }
    /// # }
    /// ```
    ///
    /// # Errors
    /// The call waits for a quorum; see [`follow_allow_stale`](Self::follow_allow_stale). Limit it with
    /// `tokio::time::timeout`. It fails if waiting cannot help, as with [`Error::PermissionDenied`] or [`Error::Stopped`].
    ///
    /// # Cancel safety
    /// Dropping the future ends the read, and leaves no task behind.
    pub async fn follow(&self, keys: impl Into<Keys>) -> Result<View<KeyValue>, Error> {
        self.start_view(keys.into(), Freshness::Confirmed).await
    }

    /// Like [`follow`](Self::follow), but also starts without a quorum.
    ///
    /// The view begins with the keys of one member, which may be old. It [is stale](View::is_stale) until a
    /// quorum has confirmed it. So a service that restarts during an outage still knows the addresses that
    /// its embedded member has stored. Do not wait for [`Server::ready`](crate::Server::ready) first, because
    /// that needs a quorum.
    ///
    /// # Errors
    /// As for [`follow`](Self::follow). The call waits until a member that has the keys can be read.
    ///
    /// # Cancel safety
    /// Dropping the future ends the read, and leaves no task behind.
    pub async fn follow_allow_stale(&self, keys: impl Into<Keys>) -> Result<View<KeyValue>, Error> {
        self.start_view(keys.into(), Freshness::Stale).await
    }

    fn start_view(&self, keys: Keys, first_list: Freshness) -> BoxFuture<'_, Result<View<KeyValue>, Error>> {
        Box::pin(follow(self.local(), Followed::new(self, keys), first_list, Some(Retries::new("follow"))))
    }

    /// Fails if the first read does, so that a command can report each failure.
    #[cfg(feature = "server")]
    pub(crate) async fn try_follow(
        &self,
        keys: Keys,
        first_list: Freshness,
    ) -> Result<View<KeyValue>, Error> {
        Box::pin(follow(self.local(), Followed::new(self, keys), first_list, None)).await
    }
}

impl View<KeyValue> {
    /// Waits until the view has all changes up to this revision, also if they concern other keys, and returns the keys.
    ///
    /// Pass the revision of a write to read that write. The call waits through outages.
    ///
    /// ```
    /// # async fn example(v3: quorate::v3::Client) -> Result<(), quorate::Error> {
    /// let flags = v3.follow(quorate::v3::Keys::prefix("/flags/")).await?;
    /// let written = v3.put("/flags/dark", "on").await?;
    /// println!("{:?}", flags.wait_for(written.revision).await?.get("/flags/dark"));
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As for [`changed`](Self::changed).
    ///
    /// # Cancel safety
    /// Dropping the future only ends the wait.
    pub async fn wait_for(&self, revision: i64) -> Result<Snapshot<KeyValue>, Error> {
        self.reach_revision(revision).await
    }

    fn reach_revision(&self, revision: i64) -> BoxFuture<'_, Result<Snapshot<KeyValue>, Error>> {
        Box::pin(self.reach(revision.try_into().unwrap_or(0)))
    }
}

impl Snapshot<KeyValue> {
    /// The revision at which the cluster had these keys.
    #[must_use]
    pub fn revision(&self) -> i64 {
        self.position.cast_signed()
    }
}

/// Numbers of keys, which one attempt to list passes on to the next.
struct PageSizes {
    first: usize,
    max: usize,
}

struct Followed {
    client: Client,
    keys: Keys,
    /// [`Client::connections`] when the keys were listed.
    connection: AtomicU64,
}

impl Followed {
    fn new(client: &Client, keys: Keys) -> Self {
        Self { client: client.clone(), keys, connection: AtomicU64::new(0) }
    }

    fn range(&self, keys: impl Into<Keys>, freshness: Freshness) -> Range {
        match freshness {
            Freshness::Confirmed => self.client.range(keys),
            Freshness::Stale => self.client.range(keys).allow_stale(),
        }
    }

    async fn revision(&self, freshness: Freshness) -> Result<u64, Error> {
        Ok(self.range(&self.keys.key, freshness).count_only().await?.revision.cast_unsigned())
    }

    async fn read_pages(&self, sizes: &mut PageSizes, freshness: Freshness) -> Result<Step<KeyValue>, Error> {
        // The first call may open the connection.
        self.revision(freshness).await?;
        self.connection.store(self.client.connections(), Ordering::Relaxed);

        let mut keys = sizes.first.min(sizes.max);
        let mut pages = self.range(self.keys.clone(), freshness).pages(keys);
        let mut all = Step { changes: Vec::new(), position: 0 };
        loop {
            match pages.next().await {
                Ok(Some(page)) => {
                    let bytes: usize = page.kvs.iter().map(|kv| kv.key.len() + kv.value.len()).sum();
                    keys = (page.kvs.len() * PAGE_BYTES / bytes.max(PAGE_BYTES / 16)).clamp(1, sizes.max);
                    all.changes.extend(page.kvs.into_iter().map(put));
                    all.position = page.revision.cast_unsigned();
                }
                Ok(None) => break,
                // If large values follow small ones, the member or this client refuses the response.
                Err(Error::Invalid(_)) if keys > 1 => keys /= 2,
                // Such a page can also time out. That costs the connection, so the list begins again.
                Err(error) if error.is_transient() && keys > FIRST_PAGE_KEYS => {
                    sizes.max = FIRST_PAGE_KEYS.max(keys / 4);
                    return Err(Error::EventsLost(error.to_string()));
                }
                Err(error) => return Err(error),
            }
            pages.resize(keys);
        }
        self.check_connection()?;
        Ok(all)
    }

    /// Fails if a response may have come over another connection than the list.
    fn check_connection(&self) -> Result<(), Error> {
        if self.client.connections() == self.connection.load(Ordering::Relaxed) {
            Ok(())
        } else {
            Err(Error::EventsLost("the client has a new connection".to_owned()))
        }
    }
}

impl Source for Followed {
    type Item = KeyValue;

    async fn list(&self, freshness: Freshness) -> Result<Step<KeyValue>, Error> {
        let mut sizes = PageSizes { first: FIRST_PAGE_KEYS, max: usize::MAX };
        loop {
            match self.read_pages(&mut sizes, freshness).await {
                // A compaction has come between two pages. If that goes on, one page gets all keys.
                Err(Error::Compacted) => sizes.first = sizes.first.saturating_mul(4),
                Err(Error::EventsLost(_)) => sleep(RETRY).await,
                listed => return listed,
            }
        }
    }

    async fn position(&self) -> Result<u64, Error> {
        let revision = self.revision(Freshness::Confirmed).await?;
        self.check_connection()?;
        Ok(revision)
    }

    async fn steps(&self, after: u64, _: Instant, asked: Asked) -> Result<Steps<KeyValue>, Error> {
        let mut request = self.client.watch(self.keys.clone()).after(after.cast_signed());
        request.progress = Some(asked.any);
        request.resumes = self.client.is_embedded();
        let watch = request.await?;
        self.check_connection()?;
        let steps = watch.batches.map_ok(|(events, revision)| Step {
            changes: events.into_iter().map(change).collect(),
            position: revision.cast_unsigned(),
        });
        Ok(steps.boxed())
    }
}

fn change(event: Event) -> Change<KeyValue> {
    if event.is_removal() { Change::Remove(event.kv.key) } else { put(event.kv) }
}

/// Copies the bytes, which would otherwise keep their whole response in memory.
fn put(mut kv: KeyValue) -> Change<KeyValue> {
    kv.key = Bytes::copy_from_slice(&kv.key);
    kv.value = Bytes::copy_from_slice(&kv.value);
    Change::Put(kv.key.clone(), kv)
}
