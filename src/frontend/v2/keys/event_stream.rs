//! Server-sent events, as defined in the HTML standard.
//!
//! `id` is always an index up to which the client has received all events. The browser stores the
//! `id`, even if the message has no `data`, and sends it when it reconnects.

use super::render;
use crate::frontend::http::compat::json;
use crate::store::StoreError;
use bytes::{BufMut, Bytes, BytesMut};
use hyper::HeaderMap;
use hyper::header::{ACCEPT, HeaderName, HeaderValue};

/// The last `id` that a browser has received. It sends this header when it reconnects.
pub(crate) const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");

/// How long a browser should wait before it reconnects, in milliseconds.
const RETRY_MILLIS: u32 = 1000;

/// Returns whether `Accept` explicitly contains `text/event-stream`.
pub(crate) fn is_accepted(headers: &HeaderMap) -> bool {
    let named = |value: &HeaderValue| {
        let text = value.to_str().unwrap_or_default();
        let media_types = text.split(',').map(|item| item.split(';').next().unwrap_or_default().trim());
        media_types.into_iter().any(|media_type| media_type.eq_ignore_ascii_case("text/event-stream"))
    };
    headers.get_all(ACCEPT).iter().any(named)
}

/// The first message of a stream. The client has received all events up to `seen`.
pub(crate) fn first_message(seen: u64) -> Bytes {
    format!("retry: {RETRY_MILLIS}\nid: {seen}\n\n").into()
}

/// An event of the store. `line` is its JSON.
pub(crate) fn event(index: u64, line: &[u8]) -> Bytes {
    message("", index, line)
}

/// The beginning of an event, before its line of JSON and an empty line.
pub(crate) fn start_of_event(index: u64) -> Bytes {
    format!("id: {index}\ndata: ").into()
}

/// A comment that keeps the connection open and advances the client's `id`.
pub(crate) fn keep_alive(seen: u64) -> Bytes {
    format!(": nothing new\nid: {seen}\n\n").into()
}

/// The last message of a stream that timed out.
pub(crate) fn timeout(seen: u64) -> Bytes {
    message("event: timeout\n", seen, &render::timeout(seen))
}

/// The last message of a stream that failed. The client continues after the index of the error.
pub(crate) fn error(error: &StoreError) -> Bytes {
    message("event: error\n", error.index, &render::error(error).into_bytes())
}

/// A message with `line` as data. JSON contains no line breaks except the one at its end, which is
/// removed.
fn message(kind: &str, index: u64, line: &[u8]) -> Bytes {
    let mut out = BytesMut::with_capacity(kind.len() + line.len() + 40);
    out.put_slice(kind.as_bytes());
    out.put_slice(b"id: ");
    json::unsigned(&mut out, index);
    out.put_slice(b"\ndata: ");
    out.put_slice(line.trim_ascii_end());
    out.put_slice(b"\n\n");
    out.freeze()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accept_must_contain_event_streams() {
        for (accept, expected) in [
            ("text/event-stream", true),
            ("application/json, Text/Event-Stream;q=0.9", true),
            ("*/*", false),
            ("text/event-streams", false),
            ("", false),
        ] {
            let headers = HeaderMap::from_iter([(ACCEPT, accept.parse().unwrap())]);
            assert_eq!(is_accepted(&headers), expected, "{accept}");
        }
        assert!(!is_accepted(&HeaderMap::new()));
    }
}
