//! Requests that are compressed with gzip. Responses never are, which gRPC allows.
//!
//! tonic could decompress them, but it would do so on the thread of the connection, and keep a buffer
//! that no limit counts. So [`hide_flags`] lets it pass the messages on as they are.

use crate::frontend::shared::app::App;
use crate::frontend::shared::state::ConnectionState;
use crate::frontend::v3::error::{self, Result};
use crate::frontend::v3::messages::{Messages, PREFIX_BYTES};
use crate::frontend::v3::validate;
use crate::member::long_work::{SMALL_INPUT_BYTES, Work};
use bytes::{Bytes, BytesMut};
use flate2::read::MultiGzDecoder;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use http_body_util::BodyExt as _;
use std::io::Read as _;
use std::sync::Arc;
use tokio::sync::{Mutex, oneshot};
use tokio::task::JoinSet;
use tonic::Status;
use tonic::body::Body;

/// The first byte of gzip. No message of protobuf begins with it, because there is no wire type 7.
const MAGIC: u8 = 0x1f;

/// The position in a sequence of messages.
#[derive(Default)]
struct Position {
    /// Bytes of the current prefix that have passed.
    prefix: usize,
    /// The length in the prefix, and after the prefix what is left of it.
    length: usize,
}

impl Position {
    fn clear_flags(&mut self, mut data: &mut [u8]) {
        while let Some(byte) = data.first_mut() {
            let mut passed = 1;
            match self.prefix {
                0 if *byte == 1 => *byte = 0,
                0 => {}
                PREFIX_BYTES => {
                    passed = self.length.min(data.len());
                    self.length -= passed;
                }
                _ => self.length = (self.length << 8) | usize::from(*byte),
            }
            self.prefix = PREFIX_BYTES.min(self.prefix + 1);
            if self.prefix == PREFIX_BYTES && self.length == 0 {
                self.prefix = 0;
            }
            data = &mut data[passed..];
        }
    }
}

/// Marks all messages of a body as uncompressed.
pub(super) fn hide_flags(body: Body) -> Body {
    let mut position = Position::default();
    Body::new(body.map_frame(move |frame| {
        frame.map_data(|data| {
            let mut data = BytesMut::from(data);
            position.clear_flags(&mut data);
            data.freeze()
        })
    }))
}

/// Decompresses those messages that are compressed.
pub(super) fn decompress(
    messages: Messages<Bytes>,
    app: &Arc<App>,
    connection: &ConnectionState,
    is_stream: bool,
) -> Messages<Bytes> {
    let state = (messages, Arc::clone(app), connection.clone(), 0);
    let decompressed = stream::try_unfold(state, move |(mut messages, app, connection, held)| async move {
        // A method with one request keeps it until the client ends its side.
        let next = if held == 0 || is_stream {
            messages.try_next().await?
        } else {
            let mut waits = app.client_memory.wait(held);
            tokio::select! {
                biased;
                next = messages.try_next() => next?,
                () = waits.lost() => return Err(error::too_many_requests()),
            }
        };
        let Some(mut message) = next else { return Ok(None) };
        if message.first() == Some(&MAGIC) {
            let limit = validate::message_bytes_max(&app.config);
            let is_small = message.len() <= SMALL_INPUT_BYTES;
            message = match is_small.then(|| inflate(&message, limit.min(SMALL_INPUT_BYTES))) {
                Some(Ok(small)) => small,
                _ => inflate_in_task(Arc::clone(&app), connection.clone(), message, limit).await?,
            };
        }
        let held = message.len();
        Ok(Some((message, (messages, app, connection, held))))
    });
    decompressed.fuse().boxed()
}

/// A service can stop polling its requests while it waits for its client. So a task of its own has the
/// thread and the share of memory, and the result counts as that of a slow client until it is taken.
async fn inflate_in_task(
    app: Arc<App>,
    connection: ConnectionState,
    compressed: Bytes,
    limit: usize,
) -> Result<Bytes> {
    connection.affinity().note(Work::Long);
    let slot = Arc::new(Mutex::new(None));
    let (result, (done, is_done)) = (Arc::clone(&slot), oneshot::channel());
    let mut aborts_on_drop = JoinSet::new();
    aborts_on_drop.spawn(async move {
        let Some(memory) = app.client_memory.for_request(connection.id(), compressed.len()).await else {
            return;
        };
        let inflated = app.compute(&connection, Work::Long, move |_| inflate(&compressed, limit)).await;
        let mut waits = app.client_memory.wait(inflated.as_ref().map_or(0, Bytes::len));
        *slot.lock().await = Some(inflated);
        drop(memory);
        _ = done.send(());
        waits.lost().await;
        *slot.lock().await = None;
    });
    _ = is_done.await;
    let inflated = result.lock().await.take();
    inflated.unwrap_or_else(|| Err(error::too_many_requests()))
}

fn inflate(compressed: &[u8], limit: usize) -> Result<Bytes> {
    let mut message = Vec::new();
    let read = MultiGzDecoder::new(compressed).take(limit as u64 + 1).read_to_end(&mut message);
    read.map_err(|error| {
        Status::internal(format!("grpc: failed to decompress the received message: {error}"))
    })?;
    if message.len() > limit {
        let text = format!("grpc: received message after decompression larger than max {limit}");
        return Err(Status::resource_exhausted(text));
    }
    Ok(message.into_boxed_slice().into())
}

#[cfg(test)]
#[test]
fn only_flags_are_cleared_wherever_the_frames_end() {
    let long = [&[1, 0, 0, 1, 1][..], &[1; 257]].concat();
    let sent = [&[1, 0, 0, 0, 1, 1][..], &[1, 0, 0, 0, 0], &long, &[0, 0, 0, 0, 1, 1], &[2, 0]].concat();
    let mut expected = sent.clone();
    (expected[0], expected[6], expected[11]) = (0, 0, 0);
    for size in 1..=sent.len() {
        let (mut data, mut position) = (sent.clone(), Position::default());
        data.chunks_mut(size).for_each(|frame| position.clear_flags(frame));
        assert_eq!(data, expected, "frames of {size} bytes");
    }
}
