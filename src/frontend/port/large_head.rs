//! Request heads that are large, or too large.

use crate::frontend::shared::state::Phase;
use crate::frontend::v2::keys::render;
use crate::store::{ErrorCode, StoreError};

/// Maximum size of a request's head, in bytes: the longest target, and 16 KiB of headers.
pub(super) const HEAD_BYTES_MAX: usize = 80 * 1024;

/// Maximum length of a request's target, in bytes. It is a limit of the crate `http`.
const TARGET_BYTES_MAX: usize = 65_534;

/// Maximum number of headers, the default of hyper.
const HEADERS_MAX: usize = 100;

/// hyper always has a buffer of this size.
const SMALL_HEAD_BYTES: usize = 8 * 1024;

/// A watch keeps its key, and everything that the client sends in advance. Most requests are smaller than this.
const SMALL_WATCH_BYTES: usize = 4 * 1024;

/// Returns how much a request counts towards the memory for slow clients. `received` is what the client has sent
/// since the last request, in bytes.
pub(super) fn counted_bytes(phase: Phase, received: usize) -> Option<usize> {
    match phase {
        Phase::Idle | Phase::Multiplexed => None,
        Phase::ReadingHead => (received > SMALL_HEAD_BYTES).then_some(HEAD_BYTES_MAX),
        // The handler no longer needs the body of the request.
        Phase::Responding => (received > SMALL_HEAD_BYTES).then_some(received.min(HEAD_BYTES_MAX)),
        Phase::Watching => (received > SMALL_WATCH_BYTES).then_some(received),
    }
}

/// Returns a response with an error that names the limit, if `response` is hyper's response to a
/// head that is too large. No handler uses these statuses.
///
/// hyper sends no body. The client would not learn that it can send a large value in the body of the request.
pub(super) fn explained(response: &[u8]) -> Option<Vec<u8>> {
    let limit = match response.get(8..13)? {
        b" 414 " => format!("the URL is longer than {TARGET_BYTES_MAX} bytes"),
        b" 431 " => format!(
            "the URL and the headers are larger than {HEAD_BYTES_MAX} bytes, or there are more than {HEADERS_MAX} headers"
        ),
        _ => return None,
    };
    let status_line = response.split(|&byte| byte == b'\r').next()?;
    let cause = format!("{limit}; send a large value in the body of the request");
    let body = render::error(&StoreError::new(ErrorCode::InvalidField, cause, 0)).into_bytes();
    let headers = format!(
        "\r\nContent-Type: application/json\r\nConnection: close\r\nContent-Length: {}\r\n\r\n",
        body.len()
    );
    Some([status_line, headers.as_bytes(), &body].concat())
}
