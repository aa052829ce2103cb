//! Messages in the form in which a client gets them.

use super::error::Result;
use super::json;
use crate::member::shares::Share;
use bytes::{Buf as _, BufMut as _, Bytes};
use futures_util::stream::BoxStream;
use prost::Message;
use prost_reflect::MessageDescriptor;
use std::any::Any;
use tonic::Status;

/// gRPC puts a compression flag and a length before each message.
pub(super) const PREFIX_BYTES: usize = 5;

/// The requests or the responses of a call. An error ends the call.
pub(crate) type Messages<T> = BoxStream<'static, Result<T>>;

/// How the responses of a call are sent.
#[derive(Clone, Debug)]
pub(crate) enum Format {
    Grpc,
    Json(MessageDescriptor),
    /// One line for each message, in the form `{"result":...}`.
    JsonLines(MessageDescriptor),
    /// The only response is not encoded, because it stays in this process.
    Typed,
}

/// Responses in the format of their call. A service returns this instead of a message if it has to
/// choose the thread that encodes it, or has many small messages at once.
#[derive(Default)]
pub(crate) struct Encoded {
    pub(super) bytes: Vec<u8>,
    /// The number of messages.
    pub(super) count: u64,
    /// The client's share of the memory, if the messages are large.
    pub(super) memory: Option<Box<Share>>,
    /// The response in [`Format::Typed`].
    pub(super) typed: Option<Box<dyn Any + Send + Sync>>,
}

impl AsRef<[u8]> for Encoded {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Encoded {
    /// The bytes keep the share of the memory until they are sent.
    pub(super) fn into_bytes(self) -> Bytes {
        if self.memory.is_some() { Bytes::from_owner(self) } else { self.bytes.into() }
    }

    pub(super) fn into_typed<T: 'static>(self) -> Result<T> {
        let response = self.typed.and_then(|response| response.downcast().ok());
        response.map(|response| *response).ok_or_else(|| Status::internal("the response has another type"))
    }

    /// Adds a message. After an error, the bytes must not be sent.
    pub(super) fn push(&mut self, message: &impl Message, format: &Format) -> Result<()> {
        self.count += 1;
        let encoded = match format {
            Format::Grpc => self.push_frame(message),
            Format::Json(descriptor) => self.push_json(message, descriptor, "", ""),
            Format::JsonLines(descriptor) => self.push_json(message, descriptor, "{\"result\":", "}\n"),
            Format::Typed => None,
        };
        encoded.ok_or_else(|| Status::internal("the response cannot be encoded"))
    }

    fn push_frame(&mut self, message: &impl Message) -> Option<()> {
        let length = message.encoded_len();
        self.bytes.reserve(PREFIX_BYTES + length);
        self.bytes.put_u8(0); // not compressed
        self.bytes.put_u32(length.try_into().ok()?);
        message.encode(&mut self.bytes).ok()
    }

    fn push_json(
        &mut self,
        message: &impl Message,
        descriptor: &MessageDescriptor,
        before: &str,
        after: &str,
    ) -> Option<()> {
        let protobuf = message.encode_to_vec();
        let mut text = String::with_capacity(2 * protobuf.len() + 128);
        text.push_str(before);
        json::write_message(&mut text, descriptor, &protobuf)?;
        text.push_str(after);
        if self.bytes.is_empty() {
            self.bytes = text.into(); // it may be large
        } else {
            self.bytes.extend_from_slice(text.as_bytes());
        }
        Some(())
    }
}

/// The messages in responses of [`Format::Grpc`], without their prefixes.
pub(super) fn split(mut frames: Bytes) -> impl Iterator<Item = Bytes> {
    std::iter::from_fn(move || {
        let length = frames.get(1..PREFIX_BYTES)?.get_u32() as usize;
        frames.advance(PREFIX_BYTES);
        Some(frames.split_to(length))
    })
}

/// What a service can respond with.
pub(super) trait Reply: Send + 'static {
    fn into_encoded(self, format: &Format) -> Result<Encoded>;
}

impl Reply for Encoded {
    fn into_encoded(self, _: &Format) -> Result<Encoded> {
        Ok(self)
    }
}

impl<T: Message + 'static> Reply for T {
    fn into_encoded(self, format: &Format) -> Result<Encoded> {
        let mut encoded = Encoded::default();
        match format {
            Format::Typed => encoded.typed = Some(Box::new(self)),
            _ => encoded.push(&self, format)?,
        }
        Ok(encoded)
    }
}

pub(super) fn decode<T: Message + Default>(message: Bytes) -> Result<T> {
    T::decode(message).map_err(|error| malformed(&error))
}

fn malformed(error: &prost::DecodeError) -> Status {
    // The text begins with the path of the field, which is as long as the message is deep.
    let text = error.to_string();
    Status::internal(format!("grpc: error unmarshalling request: {text:.200}"))
}
