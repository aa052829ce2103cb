//! The changes that wait in memory until the copier applies them.

use crate::v2_client::{Node, Response};
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};

/// A change of the etcd, or what is known about changes.
#[derive(Debug)]
pub(super) enum Change {
    Event(Box<Response>),
    /// There are no more events up to this index.
    Seen(u64),
    /// The history begins with this index. Events before it are lost.
    Restart(u64),
    /// The etcd no longer has the changes up to this index. Nothing follows.
    Lost(u64),
}

impl Change {
    /// The index up to which all changes are known after this one.
    pub(super) fn index(&self) -> u64 {
        match self {
            Self::Event(event) => event.node.modified_index,
            Self::Seen(index) | Self::Lost(index) => *index,
            Self::Restart(first) => first - 1,
        }
    }
}

type Item = (Change, OwnedSemaphorePermit);

/// Creates a queue for changes of at most this size in all. A larger change is alone in it.
pub(super) fn queue(bytes_max: u32) -> (Sender, Receiver) {
    let (items, receiver) = mpsc::unbounded_channel();
    (Sender { items, room: Arc::new(Semaphore::new(bytes_max as usize)), bytes_max }, Receiver(receiver))
}

pub(super) struct Sender {
    items: mpsc::UnboundedSender<Item>,
    /// One permit for each free byte.
    room: Arc<Semaphore>,
    bytes_max: u32,
}

impl Sender {
    /// Waits for room, and adds a change. Returns `false` if the receiver was dropped.
    pub(super) async fn send(&self, change: Change) -> bool {
        let bytes = u32::try_from(memory_bytes(&change)).unwrap_or(u32::MAX).min(self.bytes_max);
        let room = Arc::clone(&self.room).acquire_many_owned(bytes).await;
        room.is_ok_and(|room| self.items.send((change, room)).is_ok())
    }

    pub(super) fn is_closed(&self) -> bool {
        self.items.is_closed()
    }
}

pub(super) struct Receiver(mpsc::UnboundedReceiver<Item>);

impl Receiver {
    pub(super) async fn recv(&mut self) -> Option<Change> {
        self.0.recv().await.map(|(change, _)| change)
    }

    pub(super) fn try_recv(&mut self) -> Option<Change> {
        self.0.try_recv().ok().map(|(change, _)| change)
    }
}

fn memory_bytes(change: &Change) -> usize {
    let Change::Event(event) = change else { return size_of::<Item>() };
    let texts = |node: &Node| node.key.len() + node.value.as_ref().map_or(0, String::len);
    size_of::<Item>() + size_of::<Response>() + texts(&event.node) + event.prev_node.as_ref().map_or(0, texts)
}

#[cfg(test)]
#[test]
fn the_queue_is_limited_in_bytes() {
    use futures_util::FutureExt as _;
    let event = |bytes: usize| {
        let node = Node { value: Some("x".repeat(bytes / 2)), ..Node::default() };
        Change::Event(Box::new(Response { prev_node: Some(node.clone()), node, ..Response::default() }))
    };
    let (sender, mut receiver) = queue(1 << 20);
    let fill = |bytes| (0..10_000).map_while(|_| sender.send(event(bytes)).now_or_never()).count();
    assert_eq!(fill(300_000), 3);
    assert!(receiver.try_recv().is_some());
    assert_eq!((fill(2 << 20), fill(300_000)), (0, 1));
    while receiver.try_recv().is_some() {}
    assert_eq!((fill(2 << 20), fill(0)), (1, 0));
    drop(receiver);
    assert_eq!(sender.send(event(0)).now_or_never(), Some(false));
}
