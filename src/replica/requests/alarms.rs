//! Enforces the alarms that an operator has raised (see `state::alarms`).
//!
//! Only the leader decides. It applies an entry before any client learns of it, so an alarm holds on all
//! members when the call that raises it returns, and ends on all when the call that disarms it returns.

use crate::proto::command::Batch;
use crate::replica::core::Replica;
use crate::replica::failure::Failure;
use crate::replica::state::alarms::{AlarmKind, RaisedAlarm};

impl Replica {
    /// Returns the strictest alarm in the applied state.
    pub(crate) fn raised_alarm(&self) -> Option<AlarmKind> {
        let (index, cache) = (self.state.applied.index, &self.capacity.raised_alarm);
        if cache.get().0 != index {
            cache.set((index, RaisedAlarm::all(&self.state.store).iter().map(|alarm| alarm.kind).max()));
        }
        cache.get().1
    }

    /// Removes the writes that an alarm refuses from batches that are about to be proposed.
    ///
    /// Writes of other members get here only if they were queued before this leader applied the alarm.
    /// Their clients get a timeout.
    pub(crate) fn drop_refused_by_alarm(&mut self, batches: &mut Vec<Batch>) {
        let Some(alarm) = self.raised_alarm() else { return };
        batches.retain_mut(|batch| {
            let is_own = batch.session == self.pending.session();
            batch.requests.retain(|request| {
                let is_refused = request.body.as_ref().is_some_and(|body| alarm.refuses(body));
                if is_refused
                    && is_own
                    && let Some(token) = self.pending.refused_by_leader(request.number)
                {
                    self.fail(token, Failure::Alarm(alarm));
                }
                !is_refused
            });
            !batch.requests.is_empty()
        });
    }
}
