//! Counts the responses of an HTTP/2 connection towards the memory for slow clients.
//!
//! A client can stop one stream and still read the socket, so the socket does not show what waits.
//! Therefore, each message counts until the library has written and dropped it.

use super::framing::PIECE_BYTES;
use crate::frontend::shared::client_memory::{Charge, ClientMemory};
use crate::member::shares::ClientId;
use arc_swap::ArcSwap;
use bytes::{Buf, Bytes};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::sync::Notify;

/// What a waiting message needs besides its bytes and frames.
const OVERHEAD_BYTES: usize = 256;

/// What the library needs for each frame that waits, in bytes.
const FRAME_BYTES: usize = 256;

/// A stream counts as stalled if one of its messages has waited for this long.
pub(super) const STALL: Duration = Duration::from_secs(1);

/// The unsent messages of one connection.
pub(super) struct Unsent {
    memory: Arc<ClientMemory>,
    pub(super) client: ClientId,
    lost: Arc<Notify>,
    added: Notify,
    /// Each message has a clone of the value of its time. So its count tells whether any is left.
    period: ArcSwap<()>,
}

/// A message on its way to the client, or a piece of one.
pub(super) struct Message {
    bytes: Bytes,
    has_end: bool,
    /// Keeps the memory of the whole message counted. Short pieces leave that to the last one, because
    /// reporting their progress would cost more than sending them.
    whole: Option<Arc<Whole>>,
}

struct Whole {
    charge: Mutex<Charge>,
    _period: Arc<()>,
}

impl Unsent {
    pub(super) fn new(memory: Arc<ClientMemory>, client: ClientId) -> Self {
        Self { memory, client, lost: Arc::default(), added: Notify::new(), period: ArcSwap::default() }
    }

    /// Counts memory that the connection needs until its client continues.
    pub(super) fn charge(&self, bytes: usize) -> Charge {
        self.memory.charge(self.client, bytes, &self.lost)
    }

    /// Counts a message that will be sent in this number of frames.
    pub(super) fn add(&self, bytes: Bytes, frames: usize) -> Message {
        let charge = Mutex::new(self.charge(bytes.len() + OVERHEAD_BYTES + frames * FRAME_BYTES));
        let whole = Some(Arc::new(Whole { charge, _period: self.period.load_full() }));
        self.added.notify_one();
        Message { bytes, has_end: true, whole }
    }

    /// Waits until the connection must be closed, because others need its memory.
    ///
    /// A stalled stream reads no more requests. While there is one, the `window_bytes` that the
    /// client may send in advance count too.
    pub(super) async fn lost(&self, window_bytes: usize) {
        let count_stalls = async {
            loop {
                self.added.notified().await;
                let period = self.period.swap(Arc::default());
                tokio::time::sleep(STALL).await;
                let is_stalled = || Arc::strong_count(&period) > 1;
                let Some(mut window) = is_stalled().then(|| self.charge(window_bytes)) else { continue };
                while is_stalled() {
                    // The messages decide whether the client reads.
                    window.postpone();
                    tokio::time::sleep(STALL / 4).await;
                }
            }
        };
        tokio::select! {
            () = self.lost.notified() => {}
            () = count_stalls => {}
        }
    }
}

impl Message {
    /// Removes the first `count` bytes, and returns them. Returns `None` if nothing would remain.
    pub(super) fn take_piece(&mut self, count: usize) -> Option<Self> {
        (count < self.bytes.len()).then(|| Self {
            bytes: self.bytes.split_to(count),
            has_end: false,
            whole: if count < PIECE_BYTES { None } else { self.whole.clone() },
        })
    }
}

impl Buf for Message {
    fn remaining(&self) -> usize {
        self.bytes.len()
    }

    fn chunk(&self) -> &[u8] {
        &self.bytes
    }

    fn advance(&mut self, count: usize) {
        self.bytes.advance(count);
        if let Some(whole) = &self.whole
            && !(self.has_end && self.bytes.is_empty())
        {
            whole.charge.lock().unwrap_or_else(PoisonError::into_inner).progress();
        }
    }
}
