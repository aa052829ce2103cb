//! Creates responses that may be large. They wait for memory before they are encoded.

use super::blocking;
use super::call::Call;
use super::error::Result;
use super::messages::{Encoded, Format};
use crate::api::Backend;
use crate::frontend::shared::client_memory::SMALL_MESSAGE_BYTES;
use crate::frontend::shared::shares::Share;
use crate::store::v3::Cancellation;
use prost::Message;
use std::sync::Arc;

/// A larger response is encoded on another thread, in bytes.
pub(super) const SMALL_RESPONSE_BYTES: usize = 256 * 1024;

/// JSON needs up to about this many times the memory of protobuf.
const JSON_FACTOR: usize = 3;

/// The attempts to create one response.
///
/// Its size is known only after the keys were read. If the memory is not free then, the caller reads
/// them again later. So a call that waits keeps neither a result nor old versions of the keys.
pub(super) struct Responder<'a, B> {
    call: &'a Call<B>,
    memory: Option<Share>,
}

/// A response, or the memory that it lacks, in bytes.
type Attempt = std::result::Result<Encoded, usize>;

impl<'a, B: Backend> Responder<'a, B> {
    pub(super) fn new(call: &'a Call<B>) -> Self {
        Self { call, memory: None }
    }

    /// Renders and encodes a response. What is not cheap or not small runs on another thread. Returns
    /// `None` after it has waited for memory; the caller must then try again.
    pub(super) async fn attempt<R: Message + 'static>(
        &mut self,
        is_cheap: bool,
        render: impl FnOnce(&Call<B>, &Cancellation) -> Result<R> + Send + 'static,
    ) -> Result<Option<Encoded>> {
        let (call, memory) = (self.call, self.memory.take());
        let client = call.connection.id();
        let attempt = if is_cheap {
            // Rendering shares the values, but encoding copies them.
            let response = render(call, &Cancellation::default())?;
            let bytes = response.encoded_len();
            if bytes <= SMALL_MESSAGE_BYTES {
                return call.encode(response).map(Some);
            }
            call.connection.affinity().pin_to_workers_later();
            let call = call.clone();
            let encode = move || encode(&call, response, memory);
            Box::pin(blocking::unless(client, bytes <= SMALL_RESPONSE_BYTES, encode)).await?
        } else {
            call.connection.affinity().pin_to_workers_later();
            let call = call.clone();
            let work = move |stop: &Cancellation| encode(&call, render(&call, stop)?, memory);
            Box::pin(blocking::cancellable(client, work)).await?
        };
        if let Err(bytes) = attempt {
            // The keys may grow in the meantime.
            self.memory =
                Some(Box::pin(call.app.client_memory.for_response(client, bytes + bytes / 8)).await);
        }
        Ok(attempt.ok())
    }
}

/// Creates the response to a request that cannot be repeated, such as a write.
pub(super) async fn respond<B: Backend, R: Message + 'static>(
    call: &Call<B>,
    is_cheap: bool,
    render: impl Fn(&Call<B>) -> Result<R> + Send + Sync + 'static,
) -> Result<Encoded> {
    let (render, mut responder) = (Arc::new(render), Responder::new(call));
    loop {
        let render = Arc::clone(&render);
        if let Some(response) = responder.attempt(is_cheap, move |call, _| render(call)).await? {
            return Ok(response);
        }
    }
}

/// The memory for a message of this size in the format of the call, in bytes.
pub(super) fn memory_bytes<B>(call: &Call<B>, protobuf_bytes: usize) -> usize {
    if matches!(call.format, Format::Grpc) { protobuf_bytes } else { protobuf_bytes * JSON_FACTOR }
}

fn encode<B: Backend>(
    call: &Call<B>,
    response: impl Message + 'static,
    memory: Option<Share>,
) -> Result<Attempt> {
    let bytes = memory_bytes(call, response.encoded_len());
    if bytes <= SMALL_MESSAGE_BYTES {
        return call.encode(response).map(Ok);
    }
    let memory = memory.filter(|memory| memory.amount() >= bytes);
    match memory.or_else(|| call.app.client_memory.try_for_response(call.connection.id(), bytes)) {
        Some(memory) => Ok(Ok(Encoded { memory: Some(Box::new(memory)), ..call.encode(response)? })),
        None => Ok(Err(bytes)),
    }
}
