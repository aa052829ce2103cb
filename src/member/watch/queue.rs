//! The queue of events between the watch thread and one live watcher.
//!
//! A watcher for a stream of events has a short queue. A watcher for a single event (`wait=true`)
//! has a oneshot channel, which needs much less memory, because there may be very many of these
//! watchers. The watch thread also unregisters them. Otherwise, thousands of watchers that receive
//! an event at the same time would compete for the lock that the watch thread holds.

use crate::member::{QUEUED_BYTES_MAX, WatchEvent};
use std::sync::Arc;
use tokio::sync::{mpsc, oneshot};

/// Capacity of the queue of a stream, in events. If it overflows, the watcher reads the history.
const QUEUE_EVENTS: usize = 32;

/// In bytes. A larger event is only queued if the queue is empty. Otherwise, the queues of clients that do
/// not read could keep gigabytes that the history has dropped.
const SMALL_EVENT_BYTES: usize = QUEUED_BYTES_MAX / QUEUE_EVENTS;

pub(crate) enum Sender {
    Once(oneshot::Sender<Arc<WatchEvent>>),
    Stream(mpsc::Sender<Arc<WatchEvent>>),
}

pub(crate) enum Queue {
    Once(oneshot::Receiver<Arc<WatchEvent>>),
    Stream(mpsc::Receiver<Arc<WatchEvent>>),
}

/// Creates a queue for one event, or for a stream of events.
pub(crate) fn channel(once: bool) -> (Sender, Queue) {
    if once {
        let (sender, queue) = oneshot::channel();
        (Sender::Once(sender), Queue::Once(queue))
    } else {
        let (sender, queue) = mpsc::channel(QUEUE_EVENTS);
        (Sender::Stream(sender), Queue::Stream(queue))
    }
}

impl Sender {
    /// Sends an event to a stream. Returns `false` if the watcher must be unregistered, because its
    /// queue is full or because it waits for a single event, which [`Self::send_last`] sends.
    pub(crate) fn send(&self, event: &Arc<WatchEvent>) -> bool {
        match self {
            Self::Once(_) => false,
            Self::Stream(queue) => {
                let is_empty = queue.capacity() == QUEUE_EVENTS;
                (is_empty || event.event.bytes() <= SMALL_EVENT_BYTES)
                    && queue.try_send(Arc::clone(event)).is_ok()
            }
        }
    }

    /// Sends the event to a watcher that waits for a single event. For a stream, only closes the
    /// queue.
    pub(crate) fn send_last(self, event: &Arc<WatchEvent>) {
        if let Self::Once(queue) = self {
            let _ = queue.send(Arc::clone(event));
        }
    }
}

impl Queue {
    /// Returns the next event, or `None` if the queue is closed.
    pub(crate) async fn recv(&mut self) -> Option<Arc<WatchEvent>> {
        match self {
            Self::Once(queue) => queue.await.ok(),
            Self::Stream(queue) => queue.recv().await,
        }
    }

    /// Whether the queue is empty. Only valid while the watcher is registered.
    pub(crate) fn is_empty(&self) -> bool {
        match self {
            Self::Once(_) => true,
            Self::Stream(queue) => queue.is_empty(),
        }
    }
}
