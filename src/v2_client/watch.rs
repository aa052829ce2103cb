//! Watches. A watch is a sequence of long polls, each of which starts at the index after the last
//! event.
//!
//! A long poll ends without an event if the server stops, a proxy times out or the connection
//! breaks. The watcher then polls again. Before the first event, it continues after the
//! `X-Etcd-Index` of the first response, so that it does not miss the events between two polls.
//!
//! A frozen member ends no poll. So while a poll waits, the watcher *probes* its member with short polls.
//! Quorate answers them with the index up to which nothing has happened. From there, a quiet watch can
//! continue at another member, although its last event has left the history.

use super::builder::Client;
use super::encode;
use super::error::{ApiError, Error};
use super::http::{HttpResponse, Request};
use super::transport::{PROBE_INTERVAL, parse_endpoint, read_body};
use super::types::{GetOptions, Response, WatchOptions};
use crate::history::Anchor;
use crate::net::watch_position::{bootstrapped_again, gone_back, implied_by_start};
use futures_util::Stream;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// If a poll ends without an event in less than this time, the next poll is delayed.
const SHORT_POLL: Duration = Duration::from_millis(200);
/// First delay between two polls. It doubles after each short poll.
const MIN_DELAY: Duration = Duration::from_millis(20);
const MAX_DELAY: Duration = Duration::from_secs(2);
/// How long a probe waits for an event.
const PROBE_WAIT: Duration = Duration::from_millis(100);
/// How long the poll of [`Watcher::quiet_until`] waits for an event.
const QUESTION_WAIT: Duration = Duration::from_millis(1);
/// The error codes "Key not found" and "Not a directory".
const MISSING: [u16; 2] = [100, 104];
/// The error code after which a client reads its keys again.
const HISTORY_CLEARED: u16 = 401;

impl Client {
    /// Waits for one event, without a timeout. Drop the future to cancel the watch.
    pub async fn watch(&self, key: &str, options: &WatchOptions) -> Result<Response, Error> {
        self.watcher(key, options).next().await
    }

    /// Returns a watcher, which receives all events in order.
    #[must_use]
    pub fn watcher(&self, key: &str, options: &WatchOptions) -> Watcher {
        let wait_index = match options.after_index {
            0 => 0,
            after => after.saturating_add(1),
        };
        self.watcher_from(key, options.recursive, wait_index)
    }

    /// Returns a watcher that begins with the event at `wait_index`; 0 means the next event.
    pub(crate) fn watcher_from(&self, key: &str, recursive: bool, wait_index: u64) -> Watcher {
        let (key, anchor) = (key.to_owned(), Anchor::new(self.transport.endpoints.history_id()));
        Watcher {
            client: self.clone(),
            key,
            recursive,
            wait_index,
            seen: None,
            anchor,
            delay: Duration::ZERO,
        }
    }

    /// Returns the events of a key, with `recursive` also those below it, as a stream, which ends after the
    /// first error. It begins with the event at `wait_index`; 0 means the next event.
    pub(crate) fn events_from(
        &self,
        key: &str,
        recursive: bool,
        wait_index: u64,
    ) -> impl Stream<Item = Result<Response, Error>> + Send + use<> {
        let seen = Some(implied_by_start(wait_index.saturating_sub(1)));
        let watcher = Watcher { seen, ..self.watcher_from(key, recursive, wait_index) };
        futures_util::stream::unfold(Some(watcher), |watcher| async {
            let mut watcher = watcher?;
            match watcher.next().await {
                Ok(event) => Some((Ok(event), Some(watcher))),
                Err(error) => Some((Err(error), None)),
            }
        })
    }
}

/// The result of [`Watcher::next_within`].
pub(crate) enum Polled {
    Event(Box<Response>),
    NothingUpTo(u64),
}

/// Receives the events of a key. Created by [`Client::watcher`].
#[derive(Clone, Debug)]
pub struct Watcher {
    client: Client,
    key: String,
    recursive: bool,
    /// The index from which the next poll waits; 0 for any new event.
    wait_index: u64,
    /// The highest index that a member has shown to have.
    seen: Option<u64>,
    anchor: Anchor,
    /// The time to wait before the next poll.
    delay: Duration,
}

impl Watcher {
    /// Waits for the next event, without a timeout. If the future is dropped, the next call
    /// continues without missing or repeating an event.
    ///
    /// # Errors
    /// [`Error::Api`] with code 401 if the next event is no longer in the server's history, or if the
    /// cluster's index has gone back;
    /// [`Error::Cluster`] if no endpoint can be reached. `next` may be called again after an error.
    pub async fn next(&mut self) -> Result<Response, Error> {
        loop {
            tokio::time::sleep(self.delay).await;
            let started = Instant::now();
            if let Some(event) = Box::pin(self.poll()).await? {
                self.delay = Duration::ZERO;
                return Ok(event);
            }
            self.delay = if started.elapsed() < SHORT_POLL {
                (self.delay * 2).clamp(MIN_DELAY, MAX_DELAY)
            } else {
                Duration::ZERO
            };
        }
    }

    /// The highest index that the cluster has had during this watch. `None` until a member has accepted it.
    #[cfg(feature = "server")]
    pub(crate) fn seen_index(&self) -> Option<u64> {
        self.seen
    }

    /// Reads the cluster's index with a quorum.
    pub(crate) async fn current_index(&self) -> Result<u64, Error> {
        match self.client.get(&self.key, &GetOptions { quorum: Some(true), ..GetOptions::default() }).await {
            Err(Error::Api(error)) if MISSING.contains(&error.code) => Ok(error.index),
            found => Ok(found?.etcd_index),
        }
    }

    /// Fails if the cluster is back at an index before the one that this watch has `reached`.
    fn check_index(&self, index: u64, reached: u64) -> Result<(), Error> {
        if index >= reached {
            return Ok(());
        }
        Err(lost_history(gone_back("index", self.wait_index - 1, index), index))
    }

    /// Fails if a response with this `index` is of another bootstrap than the position of this watch.
    fn check_bootstrap(&mut self, index: u64) -> Result<(), Error> {
        let current = self.client.transport.endpoints.history_id();
        if self.wait_index == 0 {
            self.anchor = Anchor::new(current);
        }
        if self.anchor.has_moved(current) {
            return Err(lost_history(bootstrapped_again("index", self.wait_index - 1), index));
        }
        Ok(())
    }

    /// Sends one long poll. Returns `None` if it has ended without an event, or if its member is silent.
    async fn poll(&mut self) -> Result<Option<Response>, Error> {
        let request = Request { body_timeout: Some(Duration::ZERO), ..self.request() };
        let sent = Instant::now();
        let mut response = self.client.transport.execute(&request).await?;
        // The index of a new cluster is 0.
        if let (true, Ok(index)) =
            (response.status.is_success(), response.header("x-etcd-index").parse::<u64>())
        {
            let reached = self.seen.unwrap_or(0).min(self.wait_index.saturating_sub(1));
            if index < reached {
                // Without a quorum, the next poll checks again.
                let Ok(current) = self.current_index().await else { return Ok(None) };
                self.check_index(current, reached)?;
            }
            self.check_bootstrap(index)?;
            self.seen = self.seen.max(Some(index));
            if self.wait_index == 0 {
                self.wait_index = index.saturating_add(1);
            }
        }

        if let Some(mut rest) = response.unfinished.take() {
            let transport = Arc::clone(&self.client.transport);
            tokio::select! {
                biased;
                body = read_body(&mut rest, None) => {
                    response.body = body.ok().flatten().unwrap_or_default();
                    if response.body.is_empty() {
                        transport.on_dropped(&response.endpoint, sent);
                    }
                }
                () = self.probe(&response.endpoint) => transport.leave(&response.endpoint),
            }
        }
        if response.status.is_success() && response.body.is_empty() {
            return Ok(None);
        }
        self.take_event(&response).map(Some)
    }

    /// Probes an endpoint until it is silent and there is another one, or until the client uses another bootstrap.
    async fn probe(&mut self, endpoint: &str) {
        let Ok(url) = parse_endpoint(endpoint) else { return std::future::pending().await };
        let transport = Arc::clone(&self.client.transport);
        loop {
            tokio::time::sleep(PROBE_INTERVAL).await;
            let request = self.request_within(PROBE_WAIT);
            match tokio::time::timeout(PROBE_INTERVAL, transport.send_to(&url, &request)).await {
                Ok(Ok(Ok(_))) if self.anchor.has_moved(transport.endpoints.history_id()) => return,
                // Events and errors are left to the long poll. The history of an etcd also has hidden keys.
                Ok(Ok(Ok(response))) => _ = self.take_timeout(&response),
                _ if transport.endpoints.urls().len() > 1 => return,
                _ => {}
            }
        }
    }

    /// Like [`Self::next`], but returns after about this time.
    pub(crate) async fn next_within(&mut self, time: Duration) -> Result<Polled, Error> {
        let response = self.client.transport.execute(&self.request_within(time)).await?;
        if response.status.is_success() {
            self.check_bootstrap(response.header_number("x-etcd-index"))?;
        }
        // An etcd ignores the parameter. It has sent its index, and then nothing. The next poll
        // begins where this one did, because an event may only have been late.
        if response.status.is_success() && response.unfinished.is_some() {
            return Ok(Polled::NothingUpTo(response.header_number("x-etcd-index")));
        }
        match self.take_timeout(&response) {
            Some(index) => Ok(Polled::NothingUpTo(index)),
            None => Ok(Polled::Event(Box::new(self.take_event(&response)?))),
        }
    }

    /// Asks for the index up to which the watch has no further event. Returns `None` if it has one, and for an etcd.
    pub(crate) async fn quiet_until(mut self) -> Option<u64> {
        let request = Request { body_timeout: Some(PROBE_WAIT), ..self.request_within(QUESTION_WAIT) };
        let response = self.client.transport.execute(&request).await.ok()?;
        self.check_bootstrap(0).ok()?;
        self.take_timeout(&response)
    }

    /// If the response says that there was no event up to an index, continues after this index and returns it.
    fn take_timeout(&mut self, response: &HttpResponse) -> Option<u64> {
        #[derive(serde::Deserialize)]
        struct Timeout {
            index: u64,
        }
        let Timeout { index } =
            serde_json::from_slice(&response.body).ok().filter(|_| response.status.is_success())?;
        if index >= self.wait_index {
            (self.wait_index, self.seen) = (index.saturating_add(1), self.seen.max(Some(index)));
        }
        Some(index)
    }

    fn take_event(&mut self, response: &HttpResponse) -> Result<Response, Error> {
        let event = response.decode_keys()?;
        self.wait_index = event.node.modified_index.saturating_add(1);
        self.seen = self.seen.max(Some(event.node.modified_index));
        Ok(event)
    }

    fn request_within(&self, time: Duration) -> Request {
        let request = self.request();
        let query = format!("{}&waitTimeout={}", request.query, time.as_secs_f64());
        Request { query, body_timeout: Some(time), ..request }
    }

    fn request(&self) -> Request {
        let query = encode::form([
            ("recursive", self.recursive.to_string()),
            ("wait", true.to_string()),
            ("waitIndex", self.wait_index.to_string()),
        ]);
        Request { query, long_poll: true, ..Request::get(encode::key_url_path(&self.key)) }
    }
}

/// The error that tells a client to read its keys again. `index` is the current index of the cluster.
fn lost_history(cause: String, index: u64) -> Error {
    Error::Api(ApiError {
        code: HISTORY_CLEARED,
        message: "The index has gone back".to_owned(),
        cause,
        index,
    })
}
