//! Tells the watches of a stream how far they have got, before the member ends it.
//!
//! A client resumes a watch after the last revision that it was told. For a quiet watch, that revision may
//! have left the history long ago, and the watch would end as compacted although it has missed nothing.
//! A progress notification prevents this. But programs see it as a response without events, which etcd
//! sends only on request. So if etcd would end the stream too, only watches that need one get it.

use super::delivery::{Delivery, response};
use crate::frontend::v3::call::Call;
use crate::proto::v3::etcdserverpb::WatchResponse;
use std::collections::BTreeMap;
use tonic::Status;

/// Which watches get a progress notification.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Notify {
    /// All that have got further than their client knows.
    All,
    /// Of these, only the watches that could not resume from this member's history.
    Endangered,
}

/// The last responses of a stream, and its status.
pub(super) struct Ending {
    pub(super) status: Status,
    /// For each watch that must still be told, the revision up to which it has got all events.
    progress: BTreeMap<i64, i64>,
}

impl Ending {
    /// `taken` has the revision up to which the stream has taken the events of each watch from the member.
    /// Some of those may be `unsent`. `told` returns the revision after which the client would resume a watch.
    pub(super) fn new(
        call: &Call,
        status: Status,
        notify: Notify,
        taken: BTreeMap<i64, i64>,
        unsent: Option<&Delivery>,
        told: impl Fn(i64) -> Option<i64>,
    ) -> Self {
        let mut progress = taken;
        if let Some(delivery) = unsent {
            let first = delivery.batch.events().next().map_or(0, |event| event.revision);
            for id in delivery.waiting_ids() {
                progress.entry(id).and_modify(|revision| *revision = first - 1);
            }
        }
        let oldest = call.app.member.summary().oldest_revision;
        let takes_all = notify == Notify::All || call.interruptions.is_own_client;
        progress.retain(|id, revision| {
            told(*id).is_some_and(|told| told < *revision && (takes_all || told + 1 < oldest))
        });
        Self { status, progress }
    }

    /// Each watch gets a notification of its own. The Node package fails after one for the whole stream.
    pub(super) fn next_response(&mut self, call: &Call) -> Option<WatchResponse> {
        self.progress.pop_first().map(|(id, revision)| response(call, id, revision))
    }
}
