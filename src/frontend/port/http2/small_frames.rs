//! Joins the small DATA frames that a stream sends in a row.
//!
//! Clients send each message in its own frame, and renew all their leases at once. The crate `h2` closes a
//! connection on which about 2,000 small frames wait, and hyper has no option for that number. `h2` also
//! keeps the memory for its longest queue of frames until the connection ends.

use super::frame::{DATA, HEAD_BYTES, Head};

/// `h2` limits the number of frames with a smaller payload, in bytes.
const SMALL_BYTES: usize = 256;

/// A frame with this much payload is complete, in bytes. A stream keeps a buffer for its largest frame.
const JOINED_BYTES: usize = 4 << 10;

/// If `bytes` begins with several whole small frames of one stream, returns their size, and one frame
/// that replaces them.
pub(super) fn joined(bytes: &[u8]) -> Option<(usize, Vec<u8>)> {
    let stream = Head::of(bytes)?.stream;
    let payload_at = |at: usize| {
        let head = Head::of(&bytes[at..]).filter(|head| (1..SMALL_BYTES).contains(&head.length))?;
        let payload = bytes[at + HEAD_BYTES..].get(..head.length)?;
        ((head.kind, head.flags, head.stream) == (DATA, 0, stream)).then_some(payload)
    };
    let mut end = HEAD_BYTES + payload_at(0)?.len();
    payload_at(end)?;
    let mut frame = bytes[..end].to_vec();
    while frame.len() < HEAD_BYTES + JOINED_BYTES
        && let Some(payload) = payload_at(end)
    {
        frame.extend_from_slice(payload);
        end += HEAD_BYTES + payload.len();
    }
    let length = (frame.len() - HEAD_BYTES) as u32;
    frame[..3].copy_from_slice(&length.to_be_bytes()[1..]);
    Some((end, frame))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(kind: u8, flags: u8, stream: u8, payload: &[u8]) -> Vec<u8> {
        [&(payload.len() as u32).to_be_bytes()[1..], &[kind, flags, 0, 0, 0, stream], payload].concat()
    }

    #[test]
    fn only_whole_small_frames_of_one_stream_without_flags_are_joined() {
        let data = |payload: &[u8]| frame(DATA, 0, 1, payload);
        for (what, other) in [
            ("nothing", vec![]),
            ("a part of a head", data(b"c")[..8].to_vec()),
            ("a part of a payload", data(b"cd")[..10].to_vec()),
            ("another stream", frame(DATA, 0, 3, b"c")),
            ("the end of the stream", frame(DATA, 1, 1, b"c")),
            ("padding", frame(DATA, 8, 1, b"\0c")),
            ("another type", frame(8, 0, 1, &[0, 0, 0, 1])),
            ("an empty frame", data(b"")),
            ("a large frame", data(&[0; SMALL_BYTES])),
        ] {
            assert_eq!(joined(&other), None, "{what}");
            assert_eq!(joined(&[data(b"a"), other.clone()].concat()), None, "{what}");
            assert_eq!(
                joined(&[data(b"a"), data(b"bb"), other].concat()),
                Some((21, data(b"abb"))),
                "{what}"
            );
        }
        let many = data(&[7; 100]).repeat(100);
        assert_eq!(joined(&many), Some((41 * 109, data(&[7; 4100]))));
    }
}
