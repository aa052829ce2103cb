//! Finds out whether a forwarded write is lost or only slow.
//!
//! A copy of a slow write would fill the link further. So a follower sends only its number. This inquiry
//! travels behind the write: if the leader does not know the number then, the write is lost.

use crate::proto::command::Batch;
use crate::proto::peer::RequestNumbers;
use crate::proto::peer::signal::Kind;
use crate::replica::effects::Effects;
use crate::replica::node::RaftNode;
use crate::replica::requests::pending::Pending;
use crate::replica::ttl::renewals::{is_urgent_request, renewed_lease};
use std::time::Duration;

/// Asks the leader about the writes that are unanswered after `patience`. Returns the keep-alives among them,
/// which the leader can answer itself (`ttl::early_acks`).
pub(super) fn ask_about_late_writes(
    pending: &mut Pending,
    node: &RaftNode,
    effects: &mut Effects,
    now: Duration,
    patience: Duration,
) -> Option<Batch> {
    let (status, session) = (node.status(), pending.session());
    if status.leader == 0 {
        return None;
    }

    // Urgent writes use another connection, and each inquiry must follow its writes.
    let mut late = pending.take_late(now, patience);
    if !status.leads {
        for urgent in [true, false] {
            let same_way = late.iter().filter(|request| is_urgent_request(request) == urgent);
            let numbers: Vec<u64> = same_way.map(|request| request.number).collect();
            if !numbers.is_empty() {
                effects
                    .send_signal(status.leader, Kind::Inquiry(RequestNumbers { session, numbers, urgent }));
            }
        }
    }

    late.retain(|request| request.body.as_ref().and_then(renewed_lease).is_some());
    (!late.is_empty()).then_some(Batch { session, requests: late, ..Batch::default() })
}
