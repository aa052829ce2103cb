//! The leader's status, which it sends to its followers in addition to raft's messages.

use crate::proto::command::Batch;
use crate::proto::peer::{LeaderStatus, Outlook};
use crate::replica::admission::capacity::is_allowed;
use crate::replica::leader::Leader;
use crate::replica::leader::parts::Parts;
use crate::replica::membership::healing;
use std::time::Duration;

impl Leader {
    /// What the status says to all followers. `None` until this leader is ready.
    fn status(&mut self, parts: &Parts, now: Duration) -> Option<LeaderStatus> {
        let node = &*parts.node;
        let is_split = parts.participant.meets_second_cluster();
        let mut status = LeaderStatus {
            term: node.raft().term,
            time_ms: self.lessor.as_mut()?.stamp(now).0,
            digest_index: node.applied(),
            digest: node.state().store.digest(),
            commit: node.committed(),
            raised_alarm: self.proposed.alarm(node, parts.admission).map_or(0, |alarm| alarm as i32),
            reserve: Some(healing::reserve(node, parts.peers, parts.admission)),
            outlook: self
                .changes
                .outlook(node, parts.peers, parts.admission)
                .map(|it| Outlook { is_split, ..it }),
            ..LeaderStatus::default()
        };
        parts.admission.report(node, &mut status);
        Some(status)
    }

    pub(crate) fn send_status(&mut self, parts: &mut Parts, now: Duration) {
        let Some(status) = self.status(parts, now) else { return };
        let node = &*parts.node;
        for (id, progress) in node.raft().prs().iter().filter(|(id, _)| **id != node.id()) {
            let can_stop = parts.peers.has_quorum_without(node, *id);
            parts.effects.send_leader_status(
                *id,
                LeaderStatus { matched: progress.matched, can_stop, ..status.clone() },
            );
        }
    }

    /// Removes the writes of a forwarded batch for which there is no space or which an alarm
    /// refuses, and reports their numbers to `from`. If the report is lost, `from` sends them again.
    pub(super) fn drop_refused(&mut self, parts: &mut Parts, now: Duration, from: u64, batch: &mut Batch) {
        let (node, state) = (&*parts.node, parts.node.state());
        let accepted = parts.admission.low_space(node).map(|cause| parts.admission.accepted(node, cause));
        let alarm = self.proposed.alarm(node, parts.admission);
        if accepted.is_none() && alarm.is_none() {
            return;
        }

        // A copy of an applied write is not reported, because its client will get the result.
        let mut refused_requests = Vec::new();
        batch.requests.retain(|request| {
            let fits = request.body.as_ref().is_none_or(|body| {
                accepted.is_none_or(|accepted| is_allowed(body, accepted, &state.store))
                    && !alarm.is_some_and(|alarm| alarm.refuses(body, &state.store))
            });
            if !fits && !state.sessions.has_applied(batch.session, request.number) {
                refused_requests.push(request.number);
            }
            fits
        });

        if !refused_requests.is_empty()
            && let Some(status) = self.status(parts, now)
        {
            let can_stop = parts.peers.has_quorum_without(node, from);
            let status = LeaderStatus { can_stop, session: batch.session, refused_requests, ..status };
            parts.effects.send_leader_status(from, status);
        }
    }
}
