//! The body of a response to `wait=true`.
//!
//! Each event is one line of JSON, which is rendered once for all its watchers. Large events are
//! rendered in pieces while they are sent, because the JSON can be six times as long as the values.
//! In a `text/event-stream`, this line is the data of a message. The body ends:
//! - after the event, if the client requested a single event;
//! - after the timeout of the watch. The last line reports the timeout;
//! - when the server shuts down. A stream ends normally. A watch for a single event is aborted, so
//!   that the client does not interpret an empty response as an event;
//! - in the same way when the member is cut off, if the client is known to resume and the history allows it;
//! - if the watcher was too slow, or if the member skipped events because it installed a snapshot.
//!   The last line of a stream is then error 401 or 400, and its `index` is the index of the last
//!   event that was sent. A watch for a single event is aborted. The client continues with
//!   `index + 1`, or reads the keys again if that index is no longer in the history.
//! - if the client has lost the right to the watch. The last line of a stream is then error 110.
//!
//! When the client disconnects, the body is dropped, and with it the watcher.

use super::document::Document;
use super::{event_stream, render};
use crate::frontend::http::chunks::{Aborted, Events};
use crate::frontend::http::headers::ETCD_INDEX;
use crate::frontend::shared::access::WatchGuard;
use crate::frontend::shared::statistics::counters::WatcherCount;
use crate::member::long_work::LARGE_BYTES;
use crate::member::{QUEUED_BYTES_MAX, Watch, WatchEvent, WatchItem};
use crate::store::{ErrorCode, StoreError};
use bytes::{BufMut as _, Bytes};
use futures_util::future::BoxFuture;
use hyper::HeaderMap;
use hyper::body::Frame;
use std::fmt;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::time::Instant;

/// The format of a body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Format {
    /// One event as JSON.
    Single,
    /// One line of JSON per event.
    Lines,
    /// Server-sent events.
    EventStream,
}

/// The body of a response to `wait=true`.
pub(crate) struct WatchBody {
    /// The next step of the watch; `None` at the end of the body.
    next: Option<NextStep>,
    guard: WatchGuard,
    format: Format,
    /// The rest of a large event.
    large_event: Option<Box<Document>>,
    /// The index of the last event that was sent, or the index at which the watch was registered.
    delivered: u64,
    /// Set when the server shuts down. The connection then polls the body.
    closing: Arc<AtomicBool>,
    /// Boxed to save memory, because most watches have no extras.
    extras: Option<Box<Extras>>,
    _count: WatcherCount,
}

/// Optional parts of a body.
#[derive(Default)]
pub(crate) struct Extras {
    /// Sent before the first event.
    pub(crate) first_message: Option<Bytes>,
    /// The index in `first_message`. Later messages have no lower one, even if this member is behind
    /// the one that the client has read from before.
    pub(crate) first_index: u64,
    /// When the watch times out.
    pub(crate) deadline: Option<Instant>,
    /// Interval of keep-alive messages while there are no events.
    pub(crate) keep_alive: Option<Duration>,
    /// Returns the store's index for the trailer.
    pub(crate) trailer: Option<Box<dyn Fn() -> u64 + Send>>,
    /// Completes when the client should go to another member.
    pub(crate) cut_off: Option<BoxFuture<'static, ()>>,
}

impl Extras {
    /// Returns when the body must send a message even without an event.
    fn wake_at(&self) -> Option<Instant> {
        let keep_alive = self.keep_alive.map(|interval| Instant::now() + interval);
        [self.deadline, keep_alive].into_iter().flatten().min()
    }

    fn is_expired(&self) -> bool {
        self.deadline.is_some_and(|deadline| deadline <= Instant::now())
    }
}

/// The result of waiting for a watch.
pub(super) enum Step {
    /// The watch returned an item, or ended.
    Item(Option<WatchItem>),
    /// The watch returned no item until `wake_at`. No matching event happened up to this index.
    Idle(u64),
}

/// Waits for the next step, and returns it with the watch.
type NextStep = Pin<Box<dyn Future<Output = (Watch, Step)> + Send>>;

/// Waits for the next item of a watch, at most until `wake_at`.
pub(super) fn next_step(mut watch: Watch, wake_at: Option<Instant>) -> NextStep {
    // There may be tens of thousands of these futures, and they are smaller without a timer.
    let Some(wake_at) = wake_at else {
        return Box::pin(async move {
            let item = watch.next().await;
            (watch, Step::Item(item))
        });
    };
    Box::pin(async move {
        let step = match tokio::time::timeout_at(wake_at, watch.next()).await {
            Ok(item) => Step::Item(item),
            Err(_) => Step::Idle(watch.seen()),
        };
        (watch, step)
    })
}

impl WatchBody {
    /// Creates the body for a registered watch.
    pub(crate) fn new(
        watch: Watch,
        guard: WatchGuard,
        format: Format,
        extras: Option<Box<Extras>>,
        closing: Arc<AtomicBool>,
        count: WatcherCount,
    ) -> Self {
        let delivered = watch.registered_index();
        let wake_at = extras.as_ref().and_then(|extras| extras.wake_at());
        let next = Some(next_step(watch, wake_at));
        Self { next, guard, format, large_event: None, delivered, closing, extras, _count: count }
    }

    fn render(&mut self, step: Step) -> Option<Result<Bytes, Aborted>> {
        let is_event_stream = self.format == Format::EventStream;
        let is_allowed = match &step {
            Step::Item(Some(WatchItem::Event(event))) => self.guard.allows(Some(&event.event)),
            Step::Item(_) => true,
            Step::Idle(_) => self.guard.allows(None),
        };
        if !is_allowed {
            self.next = None;
            return self.render_end(Some(&StoreError::new(
                ErrorCode::Unauthorized,
                "the right to this watch was revoked",
                self.delivered,
            )));
        }
        match step {
            Step::Item(Some(WatchItem::Event(event))) => {
                self.delivered = event.event.index;
                if event.event.bytes() > LARGE_BYTES {
                    return Some(Ok(self.begin_large_event(&event)));
                }
                let line = line(&event);
                Some(Ok(if is_event_stream { event_stream::event(self.delivered, &line) } else { line }))
            }
            Step::Item(Some(WatchItem::Lagged { delivered })) => {
                self.render_end(Some(&lagged_error(delivered)))
            }
            Step::Item(None) => self.render_end(None),
            Step::Idle(seen) if is_event_stream => {
                let seen = seen.max(self.extras.as_ref().map_or(0, |extras| extras.first_index));
                let is_over = self.next.is_none();
                Some(Ok(if is_over { event_stream::timeout(seen) } else { event_stream::keep_alive(seen) }))
            }
            Step::Idle(seen) => Some(Ok(render::timeout(seen))),
        }
    }

    /// Returns the first piece of an event. [`Self::poll_frame`] returns the others.
    fn begin_large_event(&mut self, event: &WatchEvent) -> Bytes {
        let mut line = render::event(&event.event, &event.clock, false);
        let first = if self.format == Format::EventStream {
            line.text.put_u8(b'\n');
            event_stream::start_of_event(self.delivered)
        } else {
            line.take_chunk().unwrap_or_default()
        };
        self.large_event = Some(Box::new(line));
        first
    }

    /// Renders the end of a watch that the client did not cause.
    fn render_end(&mut self, error: Option<&StoreError>) -> Option<Result<Bytes, Aborted>> {
        self.extras = None; // no trailer
        match self.format {
            Format::Single => Some(Err(Aborted)),
            Format::Lines => Some(Ok(render::error(error?).into_bytes())),
            Format::EventStream => Some(Ok(event_stream::error(error?))),
        }
    }

    fn must_end(&mut self, context: &mut Context<'_>) -> bool {
        let cut_off = self.extras.as_mut().and_then(|extras| extras.cut_off.as_mut());
        self.closing.load(Ordering::Relaxed)
            || cut_off.is_some_and(|end| end.as_mut().poll(context).is_ready())
    }

    fn take_trailer(&mut self) -> Option<Frame<Bytes>> {
        let index = self.extras.as_mut()?.trailer.take()?();
        Some(Frame::trailers(HeaderMap::from_iter([(ETCD_INDEX, index.into())])))
    }
}

impl Events for WatchBody {
    fn has_trailer(&self) -> bool {
        self.extras.as_ref().is_some_and(|extras| extras.trailer.is_some())
    }

    fn held_bytes(&self) -> usize {
        let queued = if self.format == Format::Single { 0 } else { QUEUED_BYTES_MAX };
        queued + self.large_event.as_ref().map_or(0, |event| event.len())
    }

    fn poll_frame(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Aborted>>> {
        if let Some(message) = self.extras.as_mut().and_then(|extras| extras.first_message.take()) {
            return Poll::Ready(Some(Ok(Frame::data(message))));
        }
        if let Some(event) = &mut self.large_event {
            if let Some(chunk) = event.take_chunk() {
                return Poll::Ready(Some(Ok(Frame::data(chunk))));
            }
            self.large_event = None;
        }
        let Some(next) = &mut self.next else { return Poll::Ready(self.take_trailer().map(Ok)) };
        let polled = next.as_mut().poll(context);
        let step = match polled {
            Poll::Pending if self.must_end(context) => {
                self.next = None;
                Step::Item(None)
            }
            poll => {
                let (watch, step) = ready!(poll);
                let continues = match &step {
                    Step::Item(Some(WatchItem::Event(_))) => self.format != Format::Single,
                    Step::Item(_) => false,
                    Step::Idle(_) => !self.extras.as_ref().is_some_and(|extras| extras.is_expired()),
                };
                let wake_at = self.extras.as_ref().and_then(|extras| extras.wake_at());
                self.next = continues.then(|| next_step(watch, wake_at));
                step
            }
        };
        Poll::Ready(self.render(step).map(|data| data.map(Frame::data)))
    }
}

/// Returns the error for a watcher that missed the events after this index.
pub(super) fn lagged_error(delivered: u64) -> StoreError {
    let cause = format!("the watcher did not keep up; the last event delivered has index {delivered}");
    StoreError::new(ErrorCode::EventIndexCleared, cause, delivered)
}

/// Returns the JSON of an event, which all its watchers share.
pub(super) fn line(event: &WatchEvent) -> Bytes {
    event.rendered.get_or_init(|| render::event(&event.event, &event.clock, false).into_bytes()).clone()
}

impl fmt::Debug for WatchBody {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WatchBody")
            .field("format", &self.format)
            .field("delivered", &self.delivered)
            .finish_non_exhaustive()
    }
}
