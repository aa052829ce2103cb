//! Enforces the quotas of prefixes, and the number of leases of users.
//!
//! This happens when a write is applied, so it is exact and the same on all members. A write that may add
//! to a prefix with a quota runs on the store, and is taken back if the prefix has grown too large. That
//! judges a transaction by its real effect.

use super::State;
use super::alarms::RaisedAlarm;
use super::limits::TenantLimits;
use crate::proto::command::LimitChange;
use crate::store::v3::{self, Applied, Changes, Error, Write};
use crate::store::{ClusterTime, Command, ErrorCode, Outcome, OverQuota, Store, StoreError, Usage};
use bytes::Bytes;
use prost::Message as _;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Runs `write`, and takes it back if it exceeds one of the quotas.
fn within<T>(
    store: &mut Store,
    quotas: &BTreeMap<&Bytes, &Usage>,
    write: impl FnOnce(&mut Store) -> T,
) -> Result<T, OverQuota> {
    if quotas.is_empty() {
        return Ok(write(store));
    }
    let before = store.clone();
    let result = write(store);
    for (prefix, limit) in quotas {
        if let Err(error) = limit.allows(prefix, before.usage(prefix), store.usage(prefix)) {
            *store = before;
            return Err(error);
        }
    }
    Ok(result)
}

impl State {
    /// Returns `false` if there would be too many limits.
    pub(super) fn change_limit(&mut self, change: LimitChange) -> bool {
        self.store.add_to_digest(&change.encode_to_vec());
        Arc::make_mut(&mut self.limits).change(change)
    }
}

impl TenantLimits {
    /// Applies a v2 command, unless it exceeds a quota.
    pub fn apply(
        &self,
        store: &mut Store,
        time: ClusterTime,
        command: &Command,
    ) -> Result<Outcome, StoreError> {
        if self.quotas.is_empty() || command.value().is_none() || RaisedAlarm::owns(command.key()) {
            return store.apply(time, command);
        }
        let key = match command {
            Command::CreateInOrder { key, .. } => store.next_in_order(key),
            _ => command.key().clone(),
        };
        within(store, &self.quotas_of(key.as_bytes()).collect(), |store| store.apply(time, command))
            .map_err(|error| StoreError::new(ErrorCode::RaftInternal, error.to_string(), store.index()))?
    }

    /// Applies a v3 command, unless it exceeds a quota.
    pub fn apply_v3(
        &self,
        store: &mut Store,
        time: ClusterTime,
        write: &Write,
        changes: &mut Changes,
    ) -> Result<Applied, Error> {
        // A limit of 0 leases means no limit.
        if let v3::Command::Grant { .. } = write.command
            && let Ok(user) = str::from_utf8(&write.user)
            && let Some(limit) = self.users.get(user)
            && (1..=store.leases_of(user)).contains(&limit.leases)
        {
            return Err(Error::OverQuota(Box::new(OverQuota::leases(write.user.clone(), limit.leases))));
        }
        if self.quotas.is_empty() {
            return store.apply_v3(time, write, changes);
        }

        // Only the quotas of the keys that the command may put can be exceeded.
        let quotas = RefCell::new(BTreeMap::new());
        write.puts(|key| {
            quotas.borrow_mut().extend(self.quotas_of(key));
            false
        });

        // A command that exceeds a quota is undone, so watchers get its changes only afterwards.
        let mut own = Changes::default();
        let applied = within(store, &quotas.into_inner(), |store| store.apply_v3(time, write, &mut own))
            .map_err(|error| Error::OverQuota(Box::new(error)))?;
        changes.events.extend(own.events);
        changes.revisions.extend(own.revisions);
        changes.cleared |= own.cleared;
        applied
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::command::limit_change::Limit;
    use crate::proto::command::{Quota, Rate};
    use crate::replica::{LIMITS_MAX, MemberInfo, TenantLimits};
    use crate::store::v3::{self, KeyRange, Op, Put, Txn};
    use crate::store::{HistoryLimits, Key};
    use rand::{RngExt as _, SeedableRng as _};

    const HISTORY: HistoryLimits = HistoryLimits { events: 10, bytes: 1000, v3_bytes: 1000 };

    fn quota(prefix: &str, bytes: u64, keys: u64) -> LimitChange {
        let prefix = Bytes::copy_from_slice(prefix.as_bytes());
        LimitChange { limit: Some(Limit::Quota(Quota { prefix, bytes, keys })) }
    }

    fn state(limits: impl IntoIterator<Item = LimitChange>) -> State {
        let mut state = State::founding(7, [(1, MemberInfo::default())].into(), HISTORY);
        state.store.start_v3();
        assert!(limits.into_iter().all(|limit| state.change_limit(limit)));
        state
    }

    fn put(key: &'static str, value: &'static str) -> Op {
        Op::Put(Put { key: key.into(), value: value.into(), ..Put::default() })
    }

    /// Returns the text of the error. Checks that a refused command leaves no trace.
    fn txn(state: &mut State, success: Vec<Op>) -> Option<String> {
        let (before, mut changes) = (state.store.clone(), Changes::default());
        let write = Write::new(v3::Command::Txn(Txn { success, ..Txn::default() }));
        let error = state.limits.apply_v3(&mut state.store, state.time, &write, &mut changes).err()?;
        assert!(changes.events.is_empty() && changes.revisions.is_empty());
        assert_eq!((state.store.digest(), state.store.revision()), (before.digest(), before.revision()));
        Some(error.to_string())
    }

    #[test]
    fn only_growth_beyond_a_quota_is_refused() {
        let mut state = state([quota("t/", 0, 2), quota("t/a", 10, 0)]);
        let delete = |key: &'static str| Op::Delete(KeyRange::single(key.into()));
        for (ops, refusal) in [
            (vec![put("t/a", "1234567")], None),
            (vec![put("t/a", "12345678")], Some(r#"prefix "t/a" is 10 bytes"#)),
            (vec![put("t/b", "any length"), put("t/c", "")], Some(r#"prefix "t/" is 2 keys"#)),
            (vec![put("t/b", "any length")], None),
            (vec![put("other", ""), put("t/c", "")], Some("2 keys")),
            (vec![put("t/c", ""), delete("t/b")], None),
            (vec![put("t", ""), put("t0", "")], None),
        ] {
            let error = txn(&mut state, ops);
            assert_eq!(error.is_some(), refusal.is_some(), "{error:?}");
            assert!(error.unwrap_or_default().ends_with(refusal.unwrap_or_default()), "{refusal:?}");
        }
        state.change_limit(quota("t/", 1, 1));
        assert_eq!(txn(&mut state, vec![put("t/a", "7654321")]), None, "a renewal above a lowered quota");
        assert_eq!(txn(&mut state, vec![delete("t/a")]), None);
    }

    #[test]
    fn v2_writes_count_with_their_directories() {
        let mut state = state([quota("/t/0", 0, 1), quota("/d/", 0, 2)]);
        let (key, value) = (|path: &str| Key::parse(path.as_bytes()), Bytes::new);
        let in_order = Command::CreateInOrder { key: key("/t"), value: value(), dir: false, ttl: None };
        let set = |path, dir| Command::Set { key: key(path), value: value(), dir, ttl: None, refresh: false };
        for (command, fits) in [
            (in_order.clone(), true),
            (in_order, false),
            (set("/d/a/b/c", false), false),
            (set("/d/a/_b", false), true),
            (set("/d/e", true), false),
            (Command::Delete { key: key("/d/a"), dir: true, recursive: true }, true),
        ] {
            assert_eq!(
                state.limits.apply(&mut state.store, state.time, &command).is_ok(),
                fits,
                "{command:?}"
            );
        }
    }

    #[test]
    fn the_quotas_of_a_key_are_those_of_its_prefixes() {
        let mut random = rand_chacha::ChaCha8Rng::seed_from_u64(1);
        let mut word = || -> String {
            (0..random.random_range(0..5)).map(|_| char::from(random.random_range(b'a'..=b'c'))).collect()
        };
        for _ in 0..300 {
            let limits = TenantLimits::from_records(&[(); 12].map(|()| quota(&word(), 1, 1)));
            let key = word();
            let expected =
                limits.quotas.iter().rev().filter(|(prefix, _)| key.as_bytes().starts_with(prefix));
            assert!(limits.quotas_of(key.as_bytes()).eq(expected), "{key} in {limits:?}");
        }
    }

    #[test]
    fn limits_are_bounded_removed_and_saved() {
        let rate = LimitChange {
            limit: Some(Limit::Rate(Rate {
                user: "u".into(),
                per_second: 5,
                bytes_per_second: 6,
                leases: 7,
            })),
        };
        let mut state = state((0..LIMITS_MAX).map(|at| quota(&at.to_string(), 1, 0)).chain([rate]));
        let changes = [quota("new", 1, 0), quota("0", 2, 0), quota("1", 0, 0), quota("new", 1, 0)];
        assert_eq!(changes.map(|change| state.change_limit(change)), [false, true, true, true]);
        let records: Vec<_> = state.clone().into_records().collect();
        assert_eq!(State::from_records(&records, HISTORY).unwrap().limits, state.limits);
    }
}
