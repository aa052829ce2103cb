//! Decides whether the watches of a stream can continue elsewhere, and what they are told at its end.
//!
//! A client resumes a watch after the last revision that it was told. For a quiet watch, that revision may
//! have left the history long ago, and the watch would end as compacted although it has missed nothing.
//! A progress notification prevents this. But programs see it as a response without events, and many of
//! them fail on that. So only the watches that have asked for progress get one.

use super::delivery::{Delivery, response};
use crate::frontend::v3::call::Call;
use crate::proto::v3::etcdserverpb::WatchResponse;
use crate::store::v3::KeyRange;
use crate::store::{Node, Store};
use std::collections::BTreeMap;
use tonic::Status;

/// A larger revision is not searched for the keys of a new watch, in bytes. That would delay other clients.
const SEARCHED_BYTES_MAX: u64 = 64 << 10;

/// Where the client of a watch would resume it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Resumption {
    /// The client resumes after this revision.
    pub(super) told: i64,
    /// While `told` is lower, the client would get an event from before the start of its watch.
    told_min: i64,
    /// Whether the client expects responses without events.
    takes_progress: bool,
}

impl Resumption {
    /// `start` is the first revision of the request, or 0 for the one after that of `store`.
    pub(super) fn new(store: &Store, keys: &KeyRange, start: i64, takes_progress: bool) -> Self {
        if start != 0 {
            return Self { told: start - 1, told_min: 0, takes_progress };
        }
        // etcd's client for Go resumes at the revision of the first response, and not after it.
        let present = store.revision();
        let may_repeat = store.revisions().get(present).is_some_and(|revision| {
            revision.held_bytes() > SEARCHED_BYTES_MAX || revision.events(keys).next().is_some()
        });
        Self { told: present - 1, told_min: if may_repeat { present } else { 0 }, takes_progress }
    }

    /// Whether the present state of a key proves that its watch has had no event since the last one it was told.
    ///
    /// A client's compaction, a restore and a recovery all raise the compacted revision. Clients rely on the
    /// error in these cases, so only revisions that a member has dropped by itself can be skipped.
    pub(super) fn has_missed_nothing(self, store: &Store, key: &[u8], takes_puts: bool) -> bool {
        let next = self.told.max(self.told_min) + 1;
        let is_unchanged = |node: &Node| {
            if takes_puts { node.mod_revision() < next } else { node.create_revision() <= next }
        };
        store.compacted() <= next && store.pair(key).is_some_and(is_unchanged)
    }

    /// Whether the watch can continue at another member, if this one has the revisions `oldest` to `newest`.
    pub(super) fn is_safe(self, oldest: i64, newest: i64) -> bool {
        // If this member drops old revisions, the others have dropped further ones since it was cut off.
        let margin = if oldest > 1 { (newest - oldest) / 2 } else { 0 };
        self.takes_progress || (self.told >= self.told_min && self.told + 1 >= oldest + margin)
    }
}

/// The last responses of a stream, and its status.
pub(super) struct Ending {
    pub(super) status: Status,
    /// For each watch that must still be told, the revision up to which it has got all events.
    progress: BTreeMap<i64, i64>,
}

impl Ending {
    /// `taken` has the revision up to which the stream has taken the events of each watch from the member.
    /// Some of those may be `unsent`.
    pub(super) fn new(
        status: Status,
        taken: BTreeMap<i64, i64>,
        unsent: Option<&Delivery>,
        resumption: impl Fn(i64) -> Option<Resumption>,
    ) -> Self {
        let mut progress = taken;
        if let Some(delivery) = unsent {
            let first = delivery.batch.events().next().map_or(0, |event| event.revision);
            for id in delivery.waiting_ids() {
                progress.entry(id).and_modify(|revision| *revision = first - 1);
            }
        }
        progress.retain(|id, revision| {
            resumption(*id).is_some_and(|client| client.takes_progress && client.told < *revision)
        });
        Self { status, progress }
    }

    /// Each watch gets a notification of its own. The Node package fails after one for the whole stream.
    pub(super) fn next_response(&mut self, call: &Call) -> Option<WatchResponse> {
        self.progress.pop_first().map(|(id, revision)| response(call, id, revision))
    }
}

#[cfg(test)]
#[test]
fn a_watch_moves_only_if_it_neither_loses_nor_repeats_events() {
    for (told, told_min, takes_progress, oldest, is_safe) in [
        (0, 0, false, 1, true),
        (49, 50, false, 1, false),
        (50, 50, false, 1, true),
        (10, 0, false, 20, false),
        (58, 0, false, 20, false),
        (59, 0, false, 20, true),
        (10, 11, true, 20, true),
    ] {
        let resumption = Resumption { told, told_min, takes_progress };
        assert_eq!(resumption.is_safe(oldest, 100), is_safe, "{resumption:?} from {oldest}");
    }
}
