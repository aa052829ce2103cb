//! Finds out whether a forwarded write is lost or only slow.
//!
//! A copy of a slow write would fill the link further. So a follower sends only its number. This inquiry
//! travels behind the write: if the leader does not know the number then, the write is lost.

use crate::proto::command::{Batch, Request};
use crate::proto::peer::RequestNumbers;
use crate::proto::peer::signal::Kind;
use crate::replica::core::Replica;
use crate::replica::ttl::renewals::{is_urgent_request, renewed_lease};
use std::time::Duration;

impl Replica {
    /// Reminds the leader of the writes that are late. Runs with each tick.
    pub(crate) fn ask_about_late_writes(&mut self, now: Duration) {
        let (leader, session) = (self.status.leader, self.pending.session());
        if leader == 0 {
            return;
        }
        if !self.status.leads && !self.links.knows_signals(leader) {
            for request in self.pending.take_late(now, self.config.election_timeout()) {
                self.pending.resend(request.number);
            }
            return;
        }
        let mut late = self.pending.take_late(now, self.config.election_timeout() / 2);
        if !self.status.leads {
            self.inquire(now, &late);
        }
        late.retain(|request| request.body.as_ref().and_then(renewed_lease).is_some());
        if !late.is_empty() {
            self.signal(
                now,
                leader,
                Kind::SlowRenewals(Batch { session, requests: late, ..Batch::default() }),
            );
        }
    }

    fn inquire(&mut self, now: Duration, late: &[Request]) {
        for urgent in [true, false] {
            let same_way = late.iter().filter(|request| is_urgent_request(request) == urgent);
            let numbers: Vec<u64> = same_way.map(|request| request.number).collect();
            if !numbers.is_empty() {
                let inquiry = RequestNumbers { session: self.pending.session(), numbers, urgent };
                self.signal(now, self.status.leader, Kind::Inquiry(inquiry));
            }
        }
    }

    pub(crate) fn on_inquiry(&mut self, now: Duration, from: u64, mut inquiry: RequestNumbers) {
        inquiry.numbers.retain(|number| !self.queue.has_taken(inquiry.session, *number));
        if self.status.leads && !inquiry.numbers.is_empty() {
            self.signal(now, from, Kind::Missing(inquiry));
        }
    }

    pub(crate) fn on_missing(&mut self, from: u64, missing: &RequestNumbers) {
        if from == self.status.leader && missing.session == self.pending.session() {
            for number in &missing.numbers {
                self.pending.resend(*number);
            }
        }
    }
}
