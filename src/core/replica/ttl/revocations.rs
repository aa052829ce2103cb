//! The entries of a leader after which a keep-alive fails.
//!
//! A follower with a faster disk can apply an entry before the leader does, and answer its client. A later
//! keep-alive must then fail, although the applied state of the leader still has the lease or the rights.

use crate::proto::command::request::Body;
use crate::proto::command::{Entry, write_v3};
use std::collections::{BTreeSet, VecDeque};

/// The leases that are revoked, or may be no longer accessible.
pub(super) enum Revoked {
    Leases(BTreeSet<i64>),
    All,
}

impl Revoked {
    pub(super) fn contains(&self, lease: i64) -> bool {
        match self {
            Self::Leases(leases) => leases.contains(&lease),
            Self::All => true,
        }
    }
}

/// The revocations and changes of rights that this leader has proposed.
#[derive(Debug, Default)]
pub(super) struct Revocations {
    /// The index of each, and its lease. A change of the rights concerns all leases.
    proposed: VecDeque<(u64, Option<i64>)>,
}

impl Revocations {
    pub(super) fn on_proposed(&mut self, index: u64, entry: &Entry) {
        for request in entry.batches.iter().flat_map(|batch| &batch.requests) {
            match &request.body {
                Some(Body::Auth(_) | Body::AuthChange(_)) => self.proposed.push_back((index, None)),
                Some(Body::WriteV3(write)) => {
                    if let Some(write_v3::Command::Revoke(id)) = write.command {
                        self.proposed.push_back((index, Some(id)));
                    }
                }
                _ => {}
            }
        }
    }

    /// Forgets what the applied state shows.
    pub(super) fn on_applied(&mut self, applied: u64) {
        self.proposed.drain(..self.proposed.partition_point(|(index, _)| *index <= applied));
    }

    /// What the entries after `applied` and up to `committed` revoke.
    pub(super) fn between(&self, applied: u64, committed: u64) -> Revoked {
        let unapplied = self.proposed.iter().filter(|(index, _)| (applied + 1..=committed).contains(index));
        let leases: Option<BTreeSet<i64>> = unapplied.map(|(_, lease)| *lease).collect();
        leases.map_or(Revoked::All, Revoked::Leases)
    }
}

#[cfg(test)]
#[test]
fn only_committed_entries_that_are_not_applied_count() {
    use crate::proto::command::{Auth, Batch, Request, WriteV3};
    let revoke =
        |id| Body::WriteV3(WriteV3 { command: Some(write_v3::Command::Revoke(id)), ..WriteV3::default() });
    let mut revocations = Revocations::default();
    for (index, body) in (5..).zip([revoke(1), revoke(2), Body::Auth(Auth::default())]) {
        let batch = Batch { requests: vec![Request { number: 0, body: Some(body) }], ..Batch::default() };
        revocations.on_proposed(index, &Entry { batches: vec![batch], ..Entry::default() });
    }
    revocations.on_applied(4);
    for (applied, committed, expected) in
        [(4, 4, [false; 3]), (4, 6, [true, true, false]), (5, 6, [false, true, false]), (6, 7, [true; 3])]
    {
        let revoked = revocations.between(applied, committed);
        assert_eq!([1, 2, 3].map(|lease| revoked.contains(lease)), expected, "{applied} to {committed}");
    }
}
