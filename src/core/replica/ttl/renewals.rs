//! Recognizes the requests that move a deadline.
//!
//! A renewal is a write that usually does nothing else: a keep-alive, `refresh=true`, or a set with a TTL.
//! Renewals may wait for each other to share an entry. Other writes with a TTL do not wait, because the
//! key may be a lock. Both kinds are urgent if they are small: they may overtake other writes.

use crate::proto::command::request::Body;
use crate::proto::command::{Operation, Request, write_v3};
use crate::store::Command;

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

/// Whether all requests are renewals.
pub(crate) fn are_renewals(requests: &[Request]) -> bool {
    requests.iter().all(|request| request.body.as_ref().is_some_and(is_renewal_write))
}

/// Whether a request in the log is a renewal.
pub(crate) fn is_renewal_write(body: &Body) -> bool {
    match body {
        Body::Write(write) => {
            renews(write.operation() == Operation::Set, write.ttl_plus_one > 0, write.refresh)
        }
        Body::WriteV3(write) => matches!(write.command, Some(write_v3::Command::KeepAlive(_))),
        _ => false,
    }
}

/// Whether a command is a renewal: `refresh=true`, or a set with a TTL.
#[must_use]
pub fn is_renewal(command: &Command) -> bool {
    match command {
        Command::Set { ttl, refresh, .. } => renews(true, ttl.is_some(), *refresh),
        Command::Create { refresh, .. }
        | Command::Update { refresh, .. }
        | Command::CompareAndSwap { refresh, .. } => *refresh,
        Command::CreateInOrder { .. } | Command::Delete { .. } | Command::CompareAndDelete { .. } => false,
    }
}

fn renews(sets: bool, has_ttl: bool, refresh: bool) -> bool {
    refresh || (sets && has_ttl)
}

#[cfg(test)]
#[test]
fn renewals_are_recognised() {
    use crate::proto::command::Write;
    let renewal = |operation: Operation, ttl_plus_one, refresh| {
        let operation = operation.into();
        let write = Body::Write(Write { operation, ttl_plus_one, refresh, ..Write::default() });
        is_renewal_write(&write)
    };
    assert!(renewal(Operation::Set, 60_001, false));
    assert!(renewal(Operation::Update, 60_001, true));
    assert!(!renewal(Operation::Set, 0, false));
    assert!(!renewal(Operation::Create, 60_001, false), "the key may be a lock");
    assert!(!renewal(Operation::CompareAndSwap, 60_001, false));
}
