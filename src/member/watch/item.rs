//! What a v2 watch returns.

use crate::member::view::ClockReading;
use crate::store::Event;
use bytes::Bytes;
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
    /// The watch ended because the history no longer has the next event. The watcher received all events up to
    /// `delivered`.
    Lagged {
        /// The index of the last event that the watch returned.
        delivered: u64,
    },
}
