//! Enforces the alarms that an operator has raised (see `state::alarms`).
//!
//! Only the leader decides. A follower with a faster disk can apply a change of the alarms first, and
//! answer its client. So the leader obeys a change from the moment at which it proposes it.

use crate::proto::command::Batch;
use crate::replica::core::Replica;
use crate::replica::failure::Failure;
use crate::replica::log::position::LogPosition;
use crate::replica::state::alarms::{AlarmKind, RaisedAlarm};

impl Replica {
    /// Returns the strictest alarm that holds for the next entry.
    pub(crate) fn raised_alarm(&self) -> Option<AlarmKind> {
        if let Some(alarms) = self.proposed_alarms() {
            return alarms.iter().map(|alarm| alarm.kind).max();
        }
        let (index, cache) = (self.state.applied.index, &self.capacity.raised_alarm);
        if cache.get().0 != index {
            cache.set((index, RaisedAlarm::all(&self.state.store).iter().map(|alarm| alarm.kind).max()));
        }
        cache.get().1
    }

    /// The alarms after a change that this leader has proposed, but not applied yet.
    fn proposed_alarms(&self) -> Option<&[RaisedAlarm]> {
        let (at, alarms) = self.capacity.proposed_alarms.as_ref()?;
        (at.term == self.raw.raft.term && at.index > self.state.applied.index).then_some(alarms)
    }

    /// Records the changes of alarms in the entry that this leader has just proposed.
    pub(crate) fn note_proposed_alarms(&mut self, batches: &[Batch]) {
        let bodies =
            batches.iter().flat_map(|batch| &batch.requests).filter_map(|request| request.body.as_ref());
        for (changed, is_raised) in bodies.filter_map(RaisedAlarm::changed_by) {
            let mut alarms =
                self.proposed_alarms().map_or_else(|| RaisedAlarm::all(&self.state.store), Vec::from);
            alarms.retain(|alarm| *alarm != changed);
            alarms.extend(is_raised.then_some(changed));
            let at = LogPosition { index: self.raw.raft.raft_log.last_index(), term: self.raw.raft.term };
            self.capacity.proposed_alarms = Some((at, alarms));
        }
    }

    /// Removes the writes that an alarm refuses from batches that are about to be proposed.
    ///
    /// Writes of other members get here only if they were queued before this leader proposed the alarm.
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
                if is_refused {
                    self.queue.on_dropped();
                }
                !is_refused
            });
            !batch.requests.is_empty()
        });
    }
}
