//! Watches of keys.

use crate::member::view::ClockReading;
use crate::store::Event;
use bytes::Bytes;
use std::future::Future;
use std::sync::{Arc, OnceLock};

/// Upper bound of the events that wait until a slow client reads its stream, in bytes. One event may be larger.
pub const QUEUED_BYTES_MAX: usize = 128 * 1024;

/// An event for watchers.
#[derive(Debug)]
pub struct WatchEvent {
    /// The event.
    pub event: Arc<Event>,
    /// The clocks at the time when this member applied the event.
    pub clock: ClockReading,
    /// The rendered event. The front end renders it for the first watcher, and all watchers share
    /// it.
    pub rendered: OnceLock<Bytes>,
}

/// An item that a watch returns.
#[derive(Clone, Debug)]
pub enum WatchItem {
    /// An event.
    Event(Arc<WatchEvent>),
    /// The watch ended because the watcher was too slow. The watcher received all events up to
    /// `delivered`.
    Lagged {
        /// The index of the last event that the watch returned.
        delivered: u64,
    },
    /// The watch ended because the member installed a snapshot, and skipped events that the watcher
    /// may have missed.
    Cleared,
}

/// A registered watcher. Dropping it removes the watcher.
pub trait Watch: Send + 'static {
    /// Returns the index of the store at the time when the watcher was registered.
    fn registered_index(&self) -> u64;
    /// Returns an index up to which `next` has returned all matching events. It is at most the
    /// index of the store. Call this only after a call of `next` was pending.
    fn seen(&self) -> u64;
    /// Returns the next item. Returns `None` when the member shuts down, or after the first event
    /// if the watch is not a stream. No item is lost if the future is dropped before it is ready.
    fn next(&mut self) -> impl Future<Output = Option<WatchItem>> + Send;
}
