//! Turns the v3 API on, and applies its commands.
//!
//! v3 starts with an entry that says so, which the leader proposes as soon as the state allows it.

use super::{State, codec_v3};
use crate::proto::command::WriteV3;
use crate::store::v3::{Applied, Changes, Error, Write};

/// The command version that the v3 API needs.
pub const V3_VERSION: u32 = 2;

impl State {
    /// Whether the leader must turn v3 on. A migration changes keys without revisions, so v3 is off
    /// until it has ended.
    pub(crate) fn awaits_v3(&self) -> bool {
        self.store.can_start_v3() && self.enabled_version >= V3_VERSION && !self.is_migrating()
    }

    pub(super) fn write_v3(
        &mut self,
        write: WriteV3,
        needs_results: bool,
        changes: &mut Changes,
    ) -> Result<Applied, Error> {
        let write = Write { needs_results, ..self.with_current_rights(write)? };
        self.store.begin_request(&write.user);
        self.limits.apply_v3(&mut self.store, self.time, &write, changes)
    }

    /// Decodes a command. Fails if the users or roles have changed since its rights were checked.
    pub(crate) fn with_current_rights(&self, write: WriteV3) -> Result<Write, Error> {
        let write = codec_v3::decode(write).ok_or(Error::Undecodable)?;
        if self.auth.enabled && write.auth_revision.is_some_and(|revision| revision != self.auth.revision) {
            return Err(Error::RightsChanged);
        }
        Ok(write)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::command::migration_step::Step;
    use crate::proto::command::request::Body;
    use crate::proto::command::{Batch, Entry, MigrationSource, MigrationStep, Request};
    use crate::replica::MemberInfo;
    use crate::replica::admission::capacity::{Accepted, is_allowed};
    use crate::store::HistoryLimits;
    use crate::store::v3::{
        Command, Compare, KeyRange, Op, Put, Range, Relation, SortBy, Target, Txn, Write,
    };
    use prost::Message as _;
    use std::sync::Arc;

    const GRANT: Command = Command::Grant { id: 1, ttl: 5 };

    fn state(enabled_version: u32) -> State {
        let limits = HistoryLimits { events: 10, bytes: 1000, v3_bytes: 1000 };
        State { enabled_version, ..State::founding(7, [(1, MemberInfo::default())].into(), limits) }
    }

    fn body(command: Command) -> Body {
        Body::WriteV3(codec_v3::encode(Write::new(command)))
    }

    /// Applies an entry that also asks to start v3. Returns the error of a v3 command.
    fn apply(state: &mut State, body: Body) -> Option<Error> {
        apply_for(1, state, body)?.err()
    }

    /// The request has the session 1.
    fn apply_for(session: u64, state: &mut State, body: Body) -> Option<Result<Applied, Error>> {
        let index = state.applied.index + 1;
        let batch = Batch {
            session: 1,
            requests: vec![Request { number: index, body: Some(body) }],
            ..Batch::default()
        };
        let data = Entry { start_v3: true, batches: vec![batch], ..Entry::default() }.encode_to_vec().into();
        let mut outcome = state
            .apply_for(Some(session), &raft::eraftpb::Entry { index, data, ..Default::default() }, &0.into())
            .unwrap();
        Some(outcome.writes_v3.pop()?.2)
    }

    #[test]
    fn the_other_members_reach_the_same_state_without_results() {
        let put = |key: &'static str| Op::Put(Put { key: key.into(), ..Put::default() });
        let (read, delete) = (Op::Range(Range::default()), Op::Delete(KeyRange::single("/a".into())));
        let success = vec![put("/a"), read, Op::Txn(Txn::of(put("/b"))), delete];
        let txn = body(Command::Txn(Txn { success, ..Txn::default() }));
        let (mut own, mut other) = (state(2), state(2));
        assert_eq!(apply_for(1, &mut own, txn.clone()).unwrap().unwrap().txn.results.len(), 4);
        assert!(apply_for(2, &mut other, txn).is_none());
        assert_eq!((other.store.digest(), other.store.pair_count()), (own.store.digest(), 1));
    }

    #[test]
    fn v3_is_off_before_the_upgrade_and_during_a_migration() {
        assert_eq!(apply(&mut state(1), body(GRANT)), Some(Error::NotStarted));
        let (mut state, step) = (state(2), |step| Body::Migration(MigrationStep { step: Some(step) }));
        apply(&mut state, step(Step::Begin(MigrationSource::default())));
        assert_eq!(apply(&mut state, body(GRANT)), Some(Error::NotStarted));
        apply(&mut state, step(Step::Abort(true)));
        assert_eq!(apply(&mut state, body(GRANT)), None);
        apply(&mut state, step(Step::Begin(MigrationSource::default())));
        assert!(!state.is_migrating(), "a cluster with a lease is not empty");
    }

    #[test]
    fn a_write_fails_if_the_rights_have_changed() {
        let mut state = state(2);
        let auth = Arc::make_mut(&mut state.auth);
        (auth.enabled, auth.revision) = (true, 4);
        for (revision, error) in [(0, Some(Error::RightsChanged)), (3, Some(Error::RightsChanged)), (4, None)]
        {
            let write = Write { auth_revision: Some(revision), ..Write::new(GRANT) };
            assert_eq!(apply(&mut state, Body::WriteV3(codec_v3::encode(write))), error);
        }
    }

    #[test]
    fn the_deepest_allowed_transaction_survives_the_log() {
        let keys = KeyRange::prefix("a".into());
        let range = Range {
            keys,
            revision: 1,
            limit: 2,
            sort_by: SortBy::Mod,
            max_mod_revision: 3,
            ..Range::default()
        };
        let compare = Compare {
            keys: KeyRange::single("k".into()),
            relation: Relation::Less,
            target: Target::Lease(4),
        };
        let inner = Txn {
            compare: vec![compare],
            success: vec![Op::Range(range)],
            failure: vec![Op::Delete(KeyRange::all())],
        };
        let nested = std::iter::successors(Some(inner), |txn| Some(Txn::of(Op::Txn(txn.clone()))));
        let writes = nested.map(|txn| Write { writable: Some(Vec::new()), ..Write::new(Command::Txn(txn)) });
        let deepest = writes.take_while(|write| write.check_size().is_ok()).last().unwrap();
        let encoded = codec_v3::encode(deepest.clone());
        assert_eq!(codec_v3::decode(encoded.clone()), Some(deepest));
        assert_eq!(apply(&mut state(2), Body::WriteV3(encoded)), None);
    }

    #[test]
    fn with_low_space_a_transaction_counts_as_its_worst_branch() {
        let put = |key: &'static str| Op::Put(Put { key: key.into(), ..Put::default() });
        let delete_or = |failure| Command::Txn(Txn { failure, ..Txn::of(Op::Delete(KeyRange::all())) });
        let mut state = state(2);
        apply(&mut state, body(Command::Txn(Txn::of(put("old")))));
        for (command, expected) in [
            (delete_or(vec![]), [true, true, true]),
            (delete_or(vec![put("old")]), [true, false, false]),
            (delete_or(vec![Op::Txn(Txn::of(put("new")))]), [false, false, false]),
            (GRANT, [false, false, false]),
            (Command::KeepAlive(1), [true, true, false]),
            (Command::Revoke(1), [true, true, true]),
            (Command::Compact(1), [true, true, true]),
        ] {
            let body = body(command);
            assert_eq!(
                [Accepted::NoGrowth, Accepted::RenewalsAndDeletes, Accepted::Deletes]
                    .map(|accepted| is_allowed(&body, accepted, &state.store)),
                expected,
                "{body:?}"
            );
        }
    }
}
