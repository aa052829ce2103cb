//! Watches: streams of the changes of keys.
//!
//! Each watch has its own call. It passes on only whole revisions, so after a failure it can ask another
//! member for everything after the last one.

use super::call;
use super::client::Client;
use super::keys::Keys;
use super::types::{self, Event};
use crate::embed::awaited::send_when_awaited;
use crate::embed::error::Error;
use crate::embed::local::restarted;
use crate::frontend::InProcess;
use crate::history::Anchor;
use crate::net::backoff::Backoff;
use crate::net::watch_position::{bootstrapped_again, gone_back, implied_by_start};
use crate::proto::v3::etcdserverpb as pb;
use crate::v3_client::{Call, Kind, Messages, decode};
use futures_util::stream::{self, BoxStream, Stream, StreamExt as _};
use std::collections::VecDeque;
use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// The first and the longest pause before a watch starts again. It doubles after each failure.
const PAUSE_MIN: Duration = Duration::from_millis(25);
const PAUSE_MAX: Duration = Duration::from_secs(1);

impl Client {
    /// Watches keys. Returns a [`Watch`] when it is awaited. The watch receives all changes that happen
    /// after that, or after a revision.
    pub fn watch(&self, keys: impl Into<Keys>) -> WatchRequest {
        WatchRequest {
            client: self.clone(),
            keys: keys.into(),
            after: None,
            with_previous: false,
            progress: None,
            resumes: true,
        }
    }
}

/// A request to watch keys. Created by [`Client::watch`].
///
/// # Cancel safety
/// Dropping the future ends the watch.
#[derive(Clone, Debug)]
#[must_use = "the watch starts when it is awaited"]
pub struct WatchRequest {
    client: Client,
    keys: Keys,
    after: Option<i64>,
    with_previous: bool,
    /// See [`Call::progress`].
    pub(super) progress: Option<tokio::sync::watch::Receiver<()>>,
    /// Whether a new call continues the watch when its call has ended.
    pub(super) resumes: bool,
}

impl WatchRequest {
    /// Begins with the first event after this revision, such as
    /// [`RangeResult::revision`](super::RangeResult::revision). If that part of the history was compacted, the
    /// watch returns [`Error::EventsLost`]. It also does so if the revision is more than 100,000 ahead of the
    /// cluster, which has then gone back.
    pub fn after(mut self, revision: i64) -> Self {
        self.after = Some(revision.max(0));
        self
    }

    /// Also returns each key as it was before the change.
    pub fn with_previous(mut self) -> Self {
        self.with_previous = true;
        self
    }

    /// Reads with a quorum, because the member that serves the watch may be behind.
    async fn current_revision(&self) -> Result<i64, Error> {
        Ok(self.client.range(&self.keys.key).count_only().await?.revision)
    }

    async fn send(self) -> Result<Watch, Error> {
        let restart = self.client.next_restart();
        let revision = match self.after {
            Some(revision) => revision,
            None => self.current_revision().await?,
        };
        let seen = self.after.map_or(revision, |after| implied_by_start(after.cast_unsigned()).cast_signed());
        let anchor = Anchor::new(self.client.history_id());
        let responses = match self.start(revision).await {
            Ok(responses) => responses,
            // Members refuse watches during an election. The watch tries again when it is read.
            Err(Error::NoQuorum(_)) if !self.client.is_embedded() => stream::empty().boxed(),
            Err(error) => return Err(error),
        };
        let source = Source { request: self, responses, revision, seen, anchor, restart };
        let batches = stream::try_unfold(source, |mut source| async move {
            let events = source.next().await?;
            Ok(Some(((events, source.revision), source)))
        });
        Ok(Watch { batches: batches.boxed(), events: VecDeque::new(), revision })
    }

    async fn start(&self, after: i64) -> Result<Messages, Error> {
        let create = pb::WatchCreateRequest {
            key: self.keys.key.clone(),
            range_end: self.keys.range_end.clone(),
            start_revision: after.saturating_add(1),
            prev_kv: self.with_previous,
            fragment: true,
            ..Default::default()
        };
        let request_union = Some(pb::watch_request::RequestUnion::CreateRequest(create));
        let call = Call::new("/etcdserverpb.Watch/Watch", Kind::Watch, &pb::WatchRequest { request_union });
        let call = Call { progress: self.progress.clone(), ..call };
        let (first, rest) = self.client.start(&call).await?;
        Ok(stream::iter([Ok(first)]).chain(rest).boxed())
    }
}

send_when_awaited!(WatchRequest => Watch);

/// Reads responses from one call after the other.
struct Source {
    request: WatchRequest,
    responses: Messages,
    /// All events up to this revision were returned.
    revision: i64,
    /// The cluster has had this revision. It is below `revision` only if the watch begins in the future.
    seen: i64,
    anchor: Anchor,
    /// The next member of a `ServerHandle` may have another history.
    restart: CancellationToken,
}

impl Source {
    /// Returns the events of one or more whole revisions, or none if only the revision has advanced.
    async fn next(&mut self) -> Result<Vec<Event>, Error> {
        let mut events = Vec::new();
        loop {
            let response = self.responses.next().await;
            match response.map(|response| decode::<pb::WatchResponse>(response?)) {
                Some(Ok(response)) if response.compact_revision > 0 => {
                    return Err(Error::EventsLost(format!(
                        "the watch has reached revision {}, but the history before {} was compacted",
                        self.revision, response.compact_revision
                    )));
                }
                // The header of this response says nothing about the events that were sent.
                Some(Ok(response)) if response.created => {
                    if self.restart.is_cancelled() {
                        return Err(restarted());
                    }
                    self.check_member(types::revision(response.header)).await?;
                    if self.anchor.has_moved(self.request.client.history_id()) {
                        return Err(Error::EventsLost(bootstrapped_again("revision", self.revision)));
                    }
                }
                Some(Ok(response)) if !response.canceled => {
                    events.extend(response.events.into_iter().map(Event::new));
                    if !response.fragment {
                        let last = events.last().map(|event| event.kv.mod_revision);
                        let reached = last.unwrap_or(types::revision(response.header));
                        if reached > self.revision {
                            (self.revision, self.seen) = (reached, reached);
                        }
                        return Ok(events);
                    }
                }
                Some(Err(status))
                    if self.request.client.is_embedded() && !InProcess::is_resumable(&status) =>
                {
                    return Err(call::error(&status, false));
                }
                _ if !self.request.resumes => {
                    return Err(Error::Unavailable("the watch has ended".to_owned()));
                }
                // A change of the users also ends a watch. The new call shows whether the right is lost.
                _ => {
                    events.clear();
                    self.start_again().await?;
                }
            }
        }
    }

    /// Fails if the member of a new call is at this revision because the cluster has gone back.
    async fn check_member(&mut self, revision: i64) -> Result<(), Error> {
        self.seen = self.seen.max(revision.min(self.revision));
        if revision >= self.seen {
            return Ok(());
        }
        match self.request.current_revision().await {
            Ok(current) if current < self.seen => {
                Err(Error::EventsLost(gone_back("revision", self.revision, current)))
            }
            Ok(_) => Ok(()),
            Err(_) => {
                // This ends the call, and the next one checks again.
                self.responses = stream::empty().boxed();
                tokio::time::sleep(PAUSE_MAX).await;
                Ok(())
            }
        }
    }

    async fn start_again(&mut self) -> Result<(), Error> {
        let mut backoff = Backoff::new(PAUSE_MIN, PAUSE_MAX);
        self.responses = loop {
            tokio::time::sleep(backoff.pause()).await;
            match self.request.start(self.revision).await {
                Err(error) if call::may_fail_over(&error) && !self.request.client.is_embedded() => {}
                started => break started?,
            }
        };
        Ok(())
    }
}

/// A stream of all changes of some keys, in order, each once. Dropping it ends the watch.
///
/// If a member fails or loses its quorum, the watch continues at another one, and waits while there is none.
/// It ends after an error. After [`Error::EventsLost`], the program reads the keys again and starts a new
/// watch. The watch of an embedded member ends with [`Error::Unavailable`] when the member stops.
///
/// The watch also ends with [`Error::EventsLost`] if the cluster's revision has gone back, or if the cluster was restored
/// or bootstrapped again. With an etcd, it cannot tell if another cluster has reached the
/// same revision meanwhile. A [view](Client::follow) can.
pub struct Watch {
    /// Events, and the revision up to which they are complete.
    pub(super) batches: BoxStream<'static, Result<(Vec<Event>, i64), Error>>,
    /// The rest of the last batch.
    events: VecDeque<Event>,
    revision: i64,
}

impl Watch {
    /// Waits for the next event. Returns `None` after an error. No event is lost if the future is
    /// dropped before it is ready.
    pub async fn next(&mut self) -> Option<Result<Event, Error>> {
        futures_util::StreamExt::next(self).await
    }

    /// The revision up to which this watch has returned all events.
    ///
    /// A transaction can cause several events with the same `mod_revision`. The last of them was returned when
    /// this number has reached it. It also advances while the program waits, and only other keys change.
    #[must_use]
    pub fn revision(&self) -> i64 {
        self.events.front().map_or(self.revision, |event| event.kv.mod_revision.saturating_sub(1))
    }
}

impl Stream for Watch {
    type Item = Result<Event, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        while self.events.is_empty() {
            let Some((events, revision)) = ready!(self.batches.poll_next_unpin(context)?) else {
                return Poll::Ready(None);
            };
            (self.events, self.revision) = (events.into(), revision);
        }
        Poll::Ready(self.events.pop_front().map(Ok))
    }
}

impl fmt::Debug for Watch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watch").field("revision", &self.revision()).finish_non_exhaustive()
    }
}

#[cfg(test)]
#[path = "watch_tests.rs"]
mod tests;
