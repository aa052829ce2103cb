//! What a leader remembers about the entries that it has proposed.

use crate::proto::command::{Acknowledged, Entry};
use crate::replica::admission::Admission;
use crate::replica::node::RaftNode;
use crate::replica::state::alarms::{AlarmKind, RaisedAlarm};
use std::time::Duration;

/// Minimum time between two entries that record what the members have on disk.
const RECORD_EVERY: Duration = Duration::from_secs(1);

/// The effects of this leader's entries that count before they are applied.
#[derive(Debug, Default)]
pub(crate) struct Proposed {
    /// The index of the last entry that changes the alarms, and the alarms after it.
    alarms: Option<(u64, Vec<RaisedAlarm>)>,
    /// The `Entry::applied` of the last entry.
    applied: u64,
    /// When an entry last recorded the log indexes on the disks of the members.
    recorded_at: Option<Duration>,
}

impl Proposed {
    /// This leader has appended an entry to its log.
    pub(crate) fn on_proposed(&mut self, node: &RaftNode, entry: &Entry) {
        self.applied = entry.applied;
        let requests = entry.batches.iter().flat_map(|batch| &batch.requests);
        for (changed, is_raised) in
            requests.filter_map(|request| RaisedAlarm::changed_by(request.body.as_ref()?))
        {
            let mut alarms =
                self.unapplied_alarms(node).map_or_else(|| RaisedAlarm::all(&node.state().store), Vec::from);
            alarms.retain(|alarm| *alarm != changed);
            alarms.extend(is_raised.then_some(changed));
            self.alarms = Some((node.last_index(), alarms));
        }
    }

    /// The index up to which this leader had applied the log when it proposed its last entry.
    pub(crate) fn applied(&self) -> u64 {
        self.applied
    }

    /// Returns the strictest of the operator's alarms that holds for the next entry.
    ///
    /// Only the leader enforces alarms. A follower with a faster disk can apply a change of the alarms
    /// first, and answer its client. So the leader obeys a change from the moment at which it proposes it.
    pub(crate) fn alarm(&self, node: &RaftNode, admission: &Admission) -> Option<AlarmKind> {
        match self.unapplied_alarms(node) {
            Some(alarms) => alarms.iter().map(|alarm| alarm.kind).max(),
            None => admission.applied_alarm(node),
        }
    }

    fn unapplied_alarms(&self, node: &RaftNode) -> Option<&[RaisedAlarm]> {
        let (index, alarms) = self.alarms.as_ref()?;
        (*index > node.applied()).then_some(alarms)
    }

    /// Returns the log indexes on the disks of the members that the next entry must record, see
    /// `participation::rollback`. Usually there are none.
    pub(crate) fn take_acknowledged(&mut self, node: &RaftNode, now: Duration) -> Vec<Acknowledged> {
        if self.recorded_at.is_some_and(|last| now < last + RECORD_EVERY) {
            return Vec::new();
        }
        self.recorded_at = Some(now);
        let known = |member: u64| node.state().acknowledged.get(&member).copied().unwrap_or(0);
        let on_disk = node.raft().prs().iter().map(|(id, progress)| (*id, progress.matched));
        let mut advanced: Vec<_> = on_disk
            .filter(|(member, index)| *index > known(*member))
            .map(|(member, index)| Acknowledged { member, index })
            .collect();
        advanced.sort_unstable_by_key(|acknowledged| acknowledged.member);
        advanced
    }
}
