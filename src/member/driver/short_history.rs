//! Warns if this member drops revisions that a client or the operator wants to keep.

use crate::limits::LogLimit;
use crate::store::{ClusterTime, Store};
use std::time::Duration;

/// A history that is too short usually stays so. The warning is repeated after this time.
const REMINDER_INTERVAL: Duration = Duration::from_secs(3600);

/// How much history `-auto-compaction-retention` asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(not(feature = "server"), allow(dead_code, reason = "only flags set it"))]
pub(crate) enum Retention {
    Time(Duration),
    Revisions(u32),
}

/// A client that compacts, such as Kubernetes, expects to find all later revisions.
pub(crate) struct ShortHistory {
    compacted: i64,
    limit: LogLimit,
    retention: Option<Retention>,
    oldest: i64,
    reminded: Option<ClusterTime>,
}

impl ShortHistory {
    pub(crate) fn new(store: &Store, retention: Option<Retention>) -> Self {
        let (compacted, oldest) = (store.compacted(), store.oldest_revision());
        Self { compacted, limit: LogLimit::new(1), retention, oldest, reminded: None }
    }

    /// Called with each tick.
    pub(crate) fn check(&mut self, store: &Store, now: ClusterTime) {
        self.check_compaction(store);
        self.check_retention(store, now);
    }

    fn check_retention(&mut self, store: &Store, now: ClusterTime) {
        let Some(retention) = self.retention else { return };
        let oldest = store.oldest_revision();
        let before = std::mem::replace(&mut self.oldest, oldest);
        let has_dropped = before > 0 && oldest > before.max(store.compacted());
        let since = |time: ClusterTime| Duration::from_millis(now.0.saturating_sub(time.0));
        if !has_dropped
            || !store.revisions().counters().used
            || self.reminded.is_some_and(|time| since(time) < REMINDER_INTERVAL)
        {
            return;
        }
        let time = store.oldest_revision_time().map_or(Duration::ZERO, since);
        let revisions = store.revision() - oldest;
        let is_short = match retention {
            Retention::Time(wanted) => time < wanted,
            Retention::Revisions(wanted) => revisions < wanted.into(),
        };
        if is_short {
            self.reminded = Some(now);
            tracing::warn!(
                seconds = time.as_secs(),
                revisions,
                "the history is shorter than -auto-compaction-retention asks: increase -v3-history-bytes"
            );
        }
    }

    fn check_compaction(&mut self, store: &Store) {
        let (compacted, oldest) = (store.compacted(), store.oldest_revision());
        let is_new = std::mem::replace(&mut self.compacted, compacted) != compacted;
        if is_new
            && (1..oldest).contains(&compacted)
            && store.revisions().counters().used
            && self.limit.allows()
        {
            tracing::warn!(
                compacted,
                oldest,
                "this member has dropped revisions after the compacted one, so reads and watches of them fail: increase -v3-history-bytes"
            );
        }
    }
}
