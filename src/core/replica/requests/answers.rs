//! Answers the writes of local clients. A write gets one answer, because the answer removes it.

use crate::proto::command::request::Body;
use crate::proto::peer::{LeaderStatus, Renewed};
use crate::replica::effects::{Effects, Reply, Token};
use crate::replica::failure::Failure;
use crate::replica::requests::Requests;
use crate::replica::state::members::Changed;
use crate::replica::state::{EntryOutcome, State};
use crate::replica::ttl::renewals::renewed_lease;
use crate::store::v3::Applied;

impl Requests {
    /// Removes a write, if it is one of this member and its client still waits.
    fn take_own(&mut self, session: u64, number: u64) -> Option<Token> {
        if session != self.session() {
            return None;
        }
        let running = self.pending.keep_alives();
        let token = self.pending.remove(number);
        if self.pending.keep_alives() < running {
            self.load.on_answered();
        }
        token
    }

    /// Passes the changes of an applied entry to the watchers, and its results to the clients.
    pub(crate) fn answer_entry(&mut self, effects: &mut Effects, outcome: EntryOutcome) {
        effects.events.extend(outcome.changes.events);
        effects.revisions.extend(outcome.changes.revisions);
        effects.watchers_cleared |= outcome.changes.cleared;
        for lease in outcome.granted {
            self.backlog.on_granted(lease);
        }

        for applied in outcome.writes {
            if let Some(token) = self.take_own(applied.session, applied.number) {
                effects.replies.push(Reply::Write { token, result: applied.result });
            }
        }
        for (session, number, result) in outcome.writes_v3 {
            if let Some(token) = self.take_own(session, number) {
                effects.replies.push(Reply::WriteV3 { token, result });
            }
        }
        for (session, number) in outcome.announced {
            if let Some(token) = self.take_own(session, number) {
                effects.replies.push(Reply::Announced { token });
            }
        }
        for (session, number, applied) in outcome.auth_changes {
            if let Some(token) = self.take_own(session, number) {
                effects.replies.push(Reply::AuthChanged { token, applied });
            }
        }
        for changed in outcome.changed {
            self.answer_change(effects, changed);
        }
    }

    pub(crate) fn answer_change(&mut self, effects: &mut Effects, changed: Changed) {
        if let Some(token) = self.take_own(changed.session, changed.number) {
            effects.replies.push(Reply::Changed { token, result: changed.result });
        }
    }

    /// Answers the requests whose entries are only in a snapshot, which does not contain their
    /// results. For writes, the client has to find out itself.
    pub(crate) fn answer_from_snapshot(&mut self, effects: &mut Effects, snapshot: &State) {
        let session = self.session();
        for (token, body) in
            self.pending.take_applied(|number| snapshot.sessions.has_applied(session, number))
        {
            effects.replies.push(match body {
                Body::Announce(_) | Body::EnableVersion(_) | Body::Migration(_) => Reply::Announced { token },
                Body::Write(_)
                | Body::WriteV3(_)
                | Body::Change(_)
                | Body::Refusal(_)
                | Body::Auth(_)
                | Body::AuthChange(_)
                | Body::Limit(_)
                | Body::Tokens(_) => Reply::Failed { token, reason: Failure::Timeout },
            });
        }
    }

    /// The leader has answered late keep-alives.
    pub(crate) fn answer_keep_alives(&mut self, effects: &mut Effects, renewed: Renewed) {
        for (number, ttl) in renewed.numbers.into_iter().zip(renewed.ttls) {
            if self.pending.body(number).and_then(renewed_lease).is_some()
                && let Some(token) = self.take_own(renewed.session, number)
            {
                let result = Ok(Applied::renewal(renewed.revision, ttl));
                effects.replies.push(Reply::WriteV3 { token, result });
            }
        }
    }

    /// Fails the writes that the status of the leader lists as refused.
    pub(crate) fn on_refusals(&mut self, effects: &mut Effects, status: &LeaderStatus, reason: Failure) {
        for number in &status.refused_requests {
            self.on_refused(effects, status.session, *number, reason);
        }
    }

    /// The leader has dropped a write of this or of another member.
    pub(crate) fn on_refused(&mut self, effects: &mut Effects, session: u64, number: u64, reason: Failure) {
        if session == self.session()
            && let Some(token) = self.pending.refused_by_leader(number)
        {
            effects.fail(token, reason);
        }
    }
}
