//! Watches: streams of the changes of keys.

use super::client::{Client, Connection};
use super::error::Error;
use super::types::Event;
use super::{local, remote};
use crate::net::backoff::Backoff;
use crate::net::watch_position::{gone_back, implied_by_start};
use crate::system::boot_time::BootTime;
use futures_util::future::BoxFuture;
use futures_util::stream::{self, BoxStream, Stream, StreamExt as _, TryStreamExt as _};
use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::time::sleep;

/// The pause after an error, so that a retry loop does not spin.
const PAUSE: Duration = Duration::from_millis(500);

impl Client {
    /// Watches a key and everything below it. Returns a [`Watch`] when it is awaited. The watch receives
    /// all changes that happen after that, or after an index.
    pub fn watch(&self, key: impl Into<String>) -> WatchRequest {
        WatchRequest { client: self.clone(), key: key.into(), recursive: true, after: None }
    }

    /// Returns the first change of a key after an index; `None` after an error, or at the deadline.
    /// There is always a deadline, because a frozen member sends no events.
    pub(crate) async fn next_change(&self, key: &str, after: u64, deadline: BootTime) -> Option<Event> {
        let change = async {
            if let Ok(mut events) = self.watch(key).exact().after(after).await
                && let Some(Ok(event)) = events.next().await
            {
                return Some(event);
            }
            sleep(PAUSE).await;
            None
        };
        deadline.limit(change).await.flatten()
    }
}

/// A request to watch a key. Created by [`Client::watch`].
///
/// # Cancel safety
/// Dropping the future ends the watch.
#[derive(Clone, Debug)]
#[must_use = "the watch starts when it is awaited"]
pub struct WatchRequest {
    client: Client,
    key: String,
    recursive: bool,
    after: Option<u64>,
}

impl WatchRequest {
    /// Watches only the key itself, and not the keys below it. A user who may only read this key can do
    /// that.
    pub fn exact(mut self) -> Self {
        self.recursive = false;
        self
    }

    /// Begins with the first event after this index, such as [`Listing::index`](crate::Listing::index).
    /// Fails with [`Error::EventsLost`] if the cluster no longer has these events. It also does so if the
    /// index is more than 100,000 ahead of the cluster, which has then gone back.
    pub fn after(mut self, index: u64) -> Self {
        self.after = Some(index);
        self
    }

    async fn send(self) -> Result<Watch, Error> {
        let after = match self.after {
            Some(index) => index,
            // The member may be behind, and a long poll would miss the events until it arrives.
            None => self.client.current_index(&self.key).await?,
        };
        let events = match self.client.connection() {
            Connection::Member(member) => {
                let member = member.serving()?.into_owned();
                let events = local::watch(&member, &self.key, self.recursive, after)?;
                if member.handle.summary().index < implied_by_start(after) {
                    let checked = async move { self.check_start(after).await.map(|()| events) };
                    stream::once(checked).try_flatten().boxed()
                } else {
                    events
                }
            }
            Connection::Http(client) => remote::watch(client, &self.key, self.recursive, after),
        };
        Ok(Watch { events })
    }

    /// Waits for a quorum, and fails if the whole cluster is far behind the start of the watch.
    async fn check_start(&self, after: u64) -> Result<(), Error> {
        let mut backoff = Backoff::OUTAGE;
        loop {
            match self.client.current_index(&self.key).await {
                Ok(index) if index < implied_by_start(after) => {
                    return Err(Error::EventsLost(gone_back("index", after, index)));
                }
                Err(error) if error.is_transient() && !self.client.is_stopped() => {
                    sleep(backoff.pause()).await;
                }
                read => return read.map(drop),
            }
        }
    }
}

impl IntoFuture for WatchRequest {
    type Output = Result<Watch, Error>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(self.send())
    }
}

/// A stream of all changes of a key and the keys below it, in order. Dropping it ends the watch.
///
/// It continues when a member fails. It ends after an error, for example [`Error::EventsLost`] if the
/// cluster's index has gone back. The program then reads the keys again and starts a new watch.
///
/// Changes that only renew the time to live, such as those of [`Client::keep_alive`], are not events.
pub struct Watch {
    events: BoxStream<'static, Result<Event, Error>>,
}

impl Watch {
    /// Waits for the next event. Returns `None` after an error. No event is lost if the future is
    /// dropped before it is ready.
    pub async fn next(&mut self) -> Option<Result<Event, Error>> {
        self.events.next().await
    }
}

impl Stream for Watch {
    type Item = Result<Event, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.events.as_mut().poll_next(context)
    }
}

impl fmt::Debug for Watch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Watch")
    }
}
