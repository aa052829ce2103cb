//! The encoding of raft messages.

use bytes::Bytes;
use protobuf::Message as _;
use raft::eraftpb::Message;

/// Returns `None` for a message without a required field, which raft never creates.
pub(crate) fn encode(message: &Message) -> Option<Bytes> {
    message.write_to_bytes().ok().map(Bytes::from)
}

/// Returns `None` if the bytes are not a valid raft message.
pub(crate) fn decode(bytes: &Bytes) -> Option<Message> {
    Message::parse_from_carllerche_bytes(bytes).ok()
}
