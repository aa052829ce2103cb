//! Messages in the form in which a client gets them.

use super::error::Result;
use super::json;
use bytes::Bytes;
use futures_util::stream::BoxStream;
use prost::Message;
use prost_reflect::MessageDescriptor;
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
}

/// A response in the format of its call. A service returns this instead of a message if it has to
/// choose the thread that encodes it.
pub(crate) struct Encoded(pub(super) Bytes);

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
        let mut frame = Vec::with_capacity(PREFIX_BYTES + self.encoded_len());
        frame.resize(PREFIX_BYTES, 0);
        let encoded = self.encode(&mut frame).ok().and_then(|()| format.finish(frame));
        encoded.ok_or_else(|| Status::internal("the response cannot be encoded"))
    }
}

impl Format {
    /// Converts a message that follows an empty prefix.
    fn finish(&self, mut frame: Vec<u8>) -> Option<Encoded> {
        let (descriptor, before, after) = match self {
            Self::Grpc => {
                let length = u32::try_from(frame.len() - PREFIX_BYTES).ok()?;
                frame[1..PREFIX_BYTES].copy_from_slice(&length.to_be_bytes());
                return Some(Encoded(frame.into()));
            }
            Self::Json(descriptor) => (descriptor, "", ""),
            Self::JsonLines(descriptor) => (descriptor, "{\"result\":", "}\n"),
        };
        let mut text = String::with_capacity(2 * frame.len() + 128);
        text.push_str(before);
        json::write_message(&mut text, descriptor, &frame[PREFIX_BYTES..])?;
        text.push_str(after);
        Some(Encoded(text.into()))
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
