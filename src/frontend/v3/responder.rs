//! Creates responses that may be large. They wait for memory before they are encoded.

use super::call::Call;
use super::error::{Result, after_write};
use super::messages::{Encoded, Format};
use crate::frontend::shared::client_memory::SMALL_MESSAGE_BYTES;
use crate::member::long_work::Work;
use crate::member::shares::Share;
use crate::store::v3::Cancellation;
use prost::Message;
use std::sync::Arc;
use tonic::Status;

/// JSON needs up to about this many times the memory of protobuf.
const JSON_FACTOR: usize = 3;

/// The attempts to create one response.
///
/// Its size is known only after the keys were read. If the memory is not free then, the caller reads
/// them again later. So a call that waits keeps neither a result nor old versions of the keys.
pub(super) struct Responder<'a> {
    call: &'a Call,
    memory: Option<Share>,
    /// The caller keeps its result while it waits.
    keeps_result: bool,
}

/// A response, or the memory that it lacks, in bytes.
type Attempt = std::result::Result<Encoded, usize>;

impl<'a> Responder<'a> {
    pub(super) fn new(call: &'a Call) -> Self {
        Self { call, memory: None, keeps_result: false }
    }

    /// For a request that cannot be repeated, such as a write.
    pub(super) fn for_result(call: &'a Call) -> Self {
        Self { keeps_result: true, ..Self::new(call) }
    }

    /// Takes the memory for a response before its write is proposed. Returns `false` if it had to wait.
    pub(super) async fn reserve(&mut self, bytes: usize) -> bool {
        let is_free = bytes <= SMALL_MESSAGE_BYTES || matches!(self.call.format, Format::Typed);
        if is_free || self.memory.as_ref().is_some_and(|memory| memory.amount() >= bytes) {
            return true;
        }
        let (memory, client) = (&self.call.app.client_memory, self.call.connection.id());
        drop(self.memory.take());
        self.memory = memory.try_for_response(client, with_margin(bytes));
        if self.memory.is_some() {
            return true;
        }
        self.memory = Some(memory.for_response(client, with_margin(bytes)).await);
        false
    }

    /// Repeats [`Self::attempt`] with the same result until there is a response.
    pub(super) async fn respond<R: Message + 'static>(
        mut self,
        is_cheap: bool,
        render: impl Fn(&Call) -> Result<R> + Send + Sync + 'static,
    ) -> Result<Encoded> {
        let render = Arc::new(render);
        loop {
            let render = Arc::clone(&render);
            if let Some(response) = self.attempt(is_cheap, move |call, _| render(call)).await? {
                return Ok(response);
            }
        }
    }

    /// Renders and encodes a response. What is not cheap or not small runs on another thread. Returns
    /// `None` after it has waited for memory; the caller must then try again.
    pub(super) async fn attempt<R: Message + 'static>(
        &mut self,
        is_cheap: bool,
        render: impl FnOnce(&Call, &Cancellation) -> Result<R> + Send + 'static,
    ) -> Result<Option<Encoded>> {
        let (call, memory) = (self.call, self.memory.take());
        let attempt = if is_cheap {
            // Rendering shares the values, but encoding copies them.
            let response = render(call, &Cancellation::default())?;
            let bytes = encoded_len(call, &response);
            if bytes <= SMALL_MESSAGE_BYTES {
                return call.encode(response).map(Some);
            }
            let call = call.clone();
            let encode = move |_: &_| encode(&call, response, memory);
            Box::pin(self.call.compute(Work::Encode(bytes), encode)).await?
        } else {
            let call = call.clone();
            let work = move |stop: &Cancellation| encode(&call, render(&call, stop)?, memory);
            Box::pin(self.call.compute(Work::Long, work)).await?
        };
        if let Err(bytes) = attempt {
            self.memory = Some(Box::pin(self.wait_for(bytes)).await?);
        }
        Ok(attempt.ok())
    }

    async fn wait_for(&self, bytes: usize) -> Result<Share> {
        let memory = &self.call.app.client_memory;
        let share = memory.for_response(self.call.connection.id(), with_margin(bytes));
        if !self.keeps_result {
            return Ok(share.await);
        }
        // A result can hold deleted values, which no other limit counts.
        let mut kept = memory.wait(bytes);
        tokio::select! {
            share = share => Ok(share),
            () = kept.lost() => Err(after_write(&Status::resource_exhausted("too many responses wait for memory"))),
        }
    }
}

/// Creates the response to a request that cannot be repeated, such as a write.
pub(super) async fn respond<R: Message + 'static>(
    call: &Call,
    is_cheap: bool,
    render: impl Fn(&Call) -> Result<R> + Send + Sync + 'static,
) -> Result<Encoded> {
    Responder::for_result(call).respond(is_cheap, render).await
}

/// The keys may grow before they are read again.
fn with_margin(bytes: usize) -> usize {
    bytes + bytes / 8
}

/// The memory for a message of this size in the format of the call, in bytes.
pub(super) fn memory_bytes(call: &Call, protobuf_bytes: usize) -> usize {
    if matches!(call.format, Format::Grpc) { protobuf_bytes } else { protobuf_bytes * JSON_FACTOR }
}

/// A response that is not encoded copies no value. It belongs to the program at once, so no limit counts it.
fn encoded_len(call: &Call, response: &impl Message) -> usize {
    if matches!(call.format, Format::Typed) { 0 } else { response.encoded_len() }
}

fn encode(call: &Call, response: impl Message + 'static, memory: Option<Share>) -> Result<Attempt> {
    let bytes = memory_bytes(call, encoded_len(call, &response));
    if bytes <= SMALL_MESSAGE_BYTES {
        return call.encode(response).map(Ok);
    }
    let memory = memory.filter(|memory| memory.amount() >= bytes);
    match memory.or_else(|| call.app.client_memory.try_for_response(call.connection.id(), bytes)) {
        Some(memory) => Ok(Ok(Encoded { memory: Some(Box::new(memory)), ..call.encode(response)? })),
        None => Ok(Err(bytes)),
    }
}
