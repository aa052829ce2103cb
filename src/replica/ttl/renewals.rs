//! Which requests may overtake other writes.

use crate::proto::command::request::Body;
use crate::proto::command::{Request, write_v3};

/// A larger request would delay the other urgent messages, in bytes.
const URGENT_BYTES_MAX: usize = 4 << 10;

/// Whether a request may move the deadline of a key or lease.
pub(crate) fn moves_deadline(body: &Body) -> bool {
    match body {
        Body::Write(write) => write.refresh || write.ttl_plus_one > 0,
        _ => renewed_lease(body).is_some(),
    }
}

/// The lease of a keep-alive.
pub(crate) fn renewed_lease(body: &Body) -> Option<i64> {
    let Body::WriteV3(write) = body else { return None };
    if let Some(write_v3::Command::KeepAlive(id)) = write.command { Some(id) } else { None }
}

pub(crate) fn is_urgent(body: &Body) -> bool {
    moves_deadline(body) && body.encoded_len() <= URGENT_BYTES_MAX
}

pub(crate) fn is_urgent_request(request: &Request) -> bool {
    request.body.as_ref().is_some_and(is_urgent)
}
