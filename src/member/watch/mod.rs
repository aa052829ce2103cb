//! Delivers events to watchers: every event from the requested index on, in order, exactly once.
//!
//! A watcher first reads the history in the published state, at its own pace. When it has caught
//! up, it becomes *live*: it registers, and the watch thread sends events to its short queue. If
//! the queue overflows, the watcher is unregistered, and reads the history again. A slow watcher
//! therefore needs little memory and misses no event, as long as the history contains the events
//! that it needs. If the history does not, the watch ends with the index of the last event that the
//! watcher received.
//!
//! The watch thread also delivers revisions to v3 watches; see
//! [`WatchHub`](crate::store::v3::WatchHub).
//!
//! # Why no event is missed between the history and the queue
//!
//! Events are published before they are delivered. The watch thread holds the lock of the
//! registered watchers while it delivers events. A watcher registers under the same lock, and only
//! if it has read all events in the published state. An event that it has not read is therefore
//! published later, and is delivered only after the watcher has registered.
//!
//! # Why the driver can skip the watch thread
//!
//! The driver does not wake the watch thread if there are no live watchers, or if none matches the
//! new events. No watcher misses an event, because the two sides use opposite orders:
//!
//! ```text
//! driver:   publishes the state, then reads the number of live watchers
//! watcher:  increments the number of live watchers, then reads the published state
//! ```
//!
//! Either the driver sees the watcher, or the watcher sees the event in the published state.

mod dispatcher;
mod item;
mod queue;
mod ranges;
#[cfg(test)]
mod tests;
mod watcher;

pub(crate) use dispatcher::{AppliedBatch, BATCHES_MAX, WatchDispatcher};
pub use item::{QUEUED_BYTES_MAX, WatchEvent, WatchItem};
pub use ranges::{RangeWatches, WatchStream};
pub use watcher::Watch;
