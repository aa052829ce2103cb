//! Decides where the DATA frames of a response end.
//!
//! gRPC allows several messages in a frame, but etcd begins a new frame for each. Some clients depend on
//! that: the Erlang client eetcd decodes one message for each frame, and would miss the others. The crate
//! `h2` sends what it gets in one call as one frame, or as several if the window is too small. It never
//! merges frames; `corked` lets them share a write.
//!
//! A frame costs about as much as encoding a small message, and the client pays for it too. So messages
//! share frames if the header `User-Agent` names a library that is known to accept that.

use super::frame::HEAD_BYTES;
use crate::frontend::shared::resuming::has_agent;
use hyper::HeaderMap;

/// Maximum size of a piece, in bytes. With the head of its frame, it fills one record of TLS.
pub(super) const PIECE_BYTES: usize = (16 << 10) - HEAD_BYTES;

/// gRPC puts a compression flag and a length before each message.
const PREFIX_BYTES: usize = 5;

/// The libraries of the gRPC project, tonic, and our own clients. They read the data of a call as a stream of bytes.
const STREAMING_AGENTS: [&str; 6] =
    ["grpc-go/", "grpc-java-", "grpc-c/", "grpc-node-js/", "tonic/", "quorate/"];

/// Cuts the data of one response into pieces. Each piece becomes a frame.
#[derive(Clone, Copy)]
pub(super) enum Framing {
    /// A piece can end anywhere.
    Bytes,
    /// Each part of the body consists of whole messages, and a piece has bytes of only one.
    Grpc {
        /// What remains of the message in the last piece, in bytes.
        rest: usize,
    },
}

impl Framing {
    /// The state at the beginning of the response to a gRPC call with these headers.
    pub(super) fn of_call(headers: &HeaderMap) -> Self {
        if has_agent(headers, &STREAMING_AGENTS) { Self::Bytes } else { Self::Grpc { rest: 0 } }
    }

    /// Returns the length of the next piece. `data` begins where the last piece has ended.
    pub(super) fn cut(&mut self, data: &[u8]) -> usize {
        let Self::Grpc { rest } = self else { return data.len().min(PIECE_BYTES) };
        if *rest == 0 {
            *rest = first_message_bytes(data);
        }
        let length = PIECE_BYTES.min(*rest);
        *rest -= length;
        length
    }

    /// The number of pieces of a part of the body.
    pub(super) fn count(mut self, mut data: &[u8]) -> usize {
        let mut count = 0;
        while !data.is_empty() {
            data = &data[self.cut(data)..];
            count += 1;
        }
        count
    }
}

/// The size of the first message with its prefix, but at most that of `data`.
fn first_message_bytes(data: &[u8]) -> usize {
    let Some([_flag, length @ ..]) = data.first_chunk::<PREFIX_BYTES>() else { return data.len() };
    data.len().min(PREFIX_BYTES.saturating_add(u32::from_be_bytes(*length) as usize))
}

#[cfg(test)]
#[test]
fn a_piece_has_bytes_of_only_one_message() {
    // The zeros of the large message look like empty messages.
    let message = |length: usize| [&[0], &(length as u32).to_be_bytes()[..], &vec![0; length]].concat();
    let data = [message(0), message(7), message(2 * PIECE_BYTES), message(1), vec![0; 3]].concat();
    for (mut framing, expected) in [
        (Framing::Grpc { rest: 0 }, &[5, 12, PIECE_BYTES, PIECE_BYTES, 5, 6, 3][..]),
        (Framing::Bytes, &[PIECE_BYTES, PIECE_BYTES, 31]),
    ] {
        assert_eq!(framing.count(&data), expected.len());
        let mut rest = &data[..];
        for length in expected {
            assert_eq!(framing.cut(rest), *length);
            rest = &rest[*length..];
        }
    }
}

#[cfg(test)]
#[test]
fn messages_share_frames_only_for_known_libraries() {
    for (agent, frames) in [
        (Some("kube-apiserver grpc-go/1.75.0"), 1),
        (Some("grpc-java-netty/1.70.0"), 1),
        (Some("grpc-python/1.70.0 grpc-c/45.0.0 (linux; chttp2)"), 1),
        (Some("grpc-erlang/0.1.0"), 2),
        (Some("curl/8.0.0"), 2),
        (None, 2),
    ] {
        let headers = agent.iter().map(|agent| (hyper::header::USER_AGENT, agent.parse().unwrap())).collect();
        assert_eq!(Framing::of_call(&headers).count(&[0; 2 * PREFIX_BYTES]), frames, "{agent:?}");
    }
}
