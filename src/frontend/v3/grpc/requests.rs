//! Reads the messages of a call, with limits on size, time and memory.

use crate::frontend::shared::client_memory::{ClientMemory, Waits};
use crate::frontend::shared::config::ServeConfig;
use crate::frontend::v3::error::{self, Result};
use crate::frontend::v3::messages::PREFIX_BYTES;
use crate::frontend::v3::validate;
use bytes::{Buf as _, Bytes};
use futures_util::{FutureExt as _, Stream, StreamExt as _};
use http_body_util::BodyExt as _;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::time::Sleep;
use tonic::body::Body;
use tonic::codec::{BufferSettings, DecodeBuf, Decoder};
use tonic::{Code, Status, Streaming};

/// A buffer up to this size is not counted, in bytes. So an idle watch is never taken for a slow client.
const SMALL_BUFFER_BYTES: usize = 8 * 1024;

pub(super) struct Requests {
    messages: Streaming<Bytes>,
    /// Whether the client may pause between messages.
    is_stream: bool,
    message_bytes_max: usize,
    /// Bytes that have arrived, but were not returned yet.
    buffered: Arc<AtomicUsize>,
    /// Size of the largest message. tonic does not shrink its buffer.
    largest: usize,
    memory: Arc<ClientMemory>,
    counted: Option<(usize, Waits)>,
    timeout: Duration,
    deadline: Option<Pin<Box<Sleep>>>,
}

impl Requests {
    pub(super) fn new(body: Body, config: &ServeConfig, memory: &Arc<ClientMemory>, is_stream: bool) -> Self {
        let buffered = Arc::<AtomicUsize>::default();
        let counter = Arc::clone(&buffered);
        let body = body.map_frame(move |frame| {
            counter.fetch_add(frame.data_ref().map_or(0, Bytes::len), Ordering::Relaxed);
            frame
        });
        let message_bytes_max = validate::message_bytes_max(config);
        Self {
            messages: Streaming::new_request(Undecoded, body, None, Some(message_bytes_max)),
            is_stream,
            message_bytes_max,
            buffered,
            largest: 0,
            memory: Arc::clone(memory),
            counted: None,
            timeout: config.timeouts.body_timeout,
            deadline: None,
        }
    }

    /// Ready if the member does not wait for the client any longer.
    fn poll_give_up(&mut self, context: &mut Context<'_>) -> Poll<Status> {
        let buffered = self.buffered.load(Ordering::Relaxed);
        let bytes = buffered.max(self.largest);
        self.counted.take_if(|(counted, _)| *counted != bytes);
        if bytes > SMALL_BUFFER_BYTES {
            let (_, waits) = self.counted.get_or_insert_with(|| (bytes, self.memory.wait(bytes)));
            if waits.poll_lost(context).is_ready() {
                return Poll::Ready(error::too_many_requests());
            }
        }
        if self.is_stream && buffered == 0 {
            return Poll::Pending;
        }
        let timeout = self.timeout;
        let deadline = self.deadline.get_or_insert_with(|| Box::pin(tokio::time::sleep(timeout)));
        let too_slow =
            |()| Status::deadline_exceeded(format!("the request was not complete after {timeout:?}"));
        deadline.poll_unpin(context).map(too_slow)
    }

    /// Replaces tonic's error for a large message, whose first number is the size, with that of etcd.
    fn translate(&self, status: Status) -> Status {
        match status.message().split(' ').find_map(|word| word.parse().ok()) {
            Some(bytes) if status.code() == Code::OutOfRange => {
                error::message_too_large(bytes, self.message_bytes_max)
            }
            _ => status,
        }
    }
}

impl Stream for Requests {
    type Item = Result<Bytes>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let Poll::Ready(next) = self.messages.poll_next_unpin(context) else {
            return self.poll_give_up(context).map(|status| Some(Err(status)));
        };
        if let Some(Ok(message)) = &next {
            self.buffered.fetch_sub(PREFIX_BYTES + message.len(), Ordering::Relaxed);
            self.largest = self.largest.max(message.len());
            self.deadline = None;
        }
        Poll::Ready(next.map(|next| next.map_err(|status| self.translate(status))))
    }
}

/// Leaves the decoding to the method, which knows the type.
struct Undecoded;

impl Decoder for Undecoded {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, message: &mut DecodeBuf<'_>) -> Result<Option<Bytes>> {
        Ok(Some(message.copy_to_bytes(message.remaining())))
    }

    /// Starts without a buffer, because most requests are much smaller than the default.
    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(0, 0)
    }
}
