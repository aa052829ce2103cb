//! Watches. A watch is a sequence of long polls, each of which starts at the index after the last
//! event.
//!
//! A long poll ends without an event if the server stops, a proxy times out or the connection
//! breaks. The watcher then polls again. Before the first event, it continues after the
//! `X-Etcd-Index` of the first response, so that it does not miss the events between two polls.

use super::builder::Client;
use super::encode;
use super::error::Error;
use super::http::Request;
use super::types::{Response, WatchOptions};
use futures_util::Stream;
use std::time::{Duration, Instant};

/// If a poll ends without an event in less than this time, the next poll is delayed.
const SHORT_POLL: Duration = Duration::from_millis(200);
/// First delay between two polls. It doubles after each short poll.
const MIN_DELAY: Duration = Duration::from_millis(20);
const MAX_DELAY: Duration = Duration::from_secs(2);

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
        let key = key.to_owned();
        Watcher { client: self.clone(), key, recursive, wait_index, delay: Duration::ZERO }
    }

    /// Returns the events of a key, with `recursive` also those below it, as a stream, which ends after the
    /// first error. It begins with the event at `wait_index`; 0 means the next event.
    pub(crate) fn events_from(
        &self,
        key: &str,
        recursive: bool,
        wait_index: u64,
    ) -> impl Stream<Item = Result<Response, Error>> + Send + use<> {
        let watcher = self.watcher_from(key, recursive, wait_index);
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
#[derive(Debug)]
pub struct Watcher {
    client: Client,
    key: String,
    recursive: bool,
    /// The index from which the next poll waits; 0 for any new event.
    wait_index: u64,
    /// The time to wait before the next poll.
    delay: Duration,
}

impl Watcher {
    /// Waits for the next event, without a timeout. If the future is dropped, the next call
    /// continues without missing or repeating an event.
    ///
    /// # Errors
    /// [`Error::Api`] with code 401 if the next event is no longer in the server's history;
    /// [`Error::Cluster`] if no endpoint can be reached. `next` may be called again after an error.
    pub async fn next(&mut self) -> Result<Response, Error> {
        loop {
            tokio::time::sleep(self.delay).await;
            let started = Instant::now();
            let response = self.client.transport.execute(&self.request()).await?;
            if !response.status.is_success() || !response.body.is_empty() {
                let event = response.decode_keys()?;
                self.wait_index = event.node.modified_index.saturating_add(1);
                self.delay = Duration::ZERO;
                return Ok(event);
            }
            if self.wait_index == 0 {
                self.wait_index = match response.header_number("x-etcd-index") {
                    0 => 0,
                    index => index.saturating_add(1),
                };
            }
            self.delay = if started.elapsed() < SHORT_POLL {
                (self.delay * 2).clamp(MIN_DELAY, MAX_DELAY)
            } else {
                Duration::ZERO
            };
        }
    }

    /// Like [`Self::next`], but returns after about this time.
    pub(crate) async fn next_within(&mut self, time: Duration) -> Result<Polled, Error> {
        #[derive(serde::Deserialize)]
        struct Timeout {
            index: u64,
        }
        let mut request = self.request();
        request.query = format!("{}&waitTimeout={}", request.query, time.as_secs_f64());
        request.body_timeout = Some(time);
        let response = self.client.transport.execute(&request).await?;
        if response.status.is_success() {
            // An etcd ignores the parameter. It has sent its index, and then nothing. The next poll
            // begins where this one did, because an event may only have been late.
            if response.is_unfinished {
                return Ok(Polled::NothingUpTo(response.header_number("x-etcd-index")));
            }
            if let Ok(Timeout { index }) = serde_json::from_slice(&response.body) {
                self.wait_index = self.wait_index.max(index.saturating_add(1));
                return Ok(Polled::NothingUpTo(index));
            }
        }
        let event = response.decode_keys()?;
        self.wait_index = event.node.modified_index.saturating_add(1);
        Ok(Polled::Event(Box::new(event)))
    }

    fn request(&self) -> Request {
        let query = encode::form([
            ("recursive", self.recursive.to_string()),
            ("wait", true.to_string()),
            ("waitIndex", self.wait_index.to_string()),
        ]);
        Request { query, long_poll: true, ..Request::get(self.client.transport.key_url_path(&self.key)) }
    }
}
