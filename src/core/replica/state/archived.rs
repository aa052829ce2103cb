//! What an archive needs from the state and the log: see `transfer::archive`.

use super::conf_change::changes_members;
use super::version::CommandVersions;
use super::{State, records};
use crate::auth::UNKNOWN_HASH;
use crate::proto::command::migration_step::Step;
use crate::proto::command::request::Body;
use crate::proto::command::{Auth, AuthChange, Entry as CommandEntry, MigrationStep};
use crate::proto::state::Head;
use crate::store::v3::Revision;
use bytes::Bytes;
use prost::Message as _;
use raft::eraftpb::Entry;
use std::sync::Arc;

fn decode(entry: &Entry) -> Option<CommandEntry> {
    if changes_members(entry) { None } else { CommandEntry::decode(entry.data.clone()).ok() }
}

/// The wall clock and the cluster time of an entry, in milliseconds. Both are 0 if it has none.
pub fn clocks_of(entry: &Entry) -> (u64, u64) {
    decode(entry).map_or((0, 0), |entry| (entry.wall_ms, entry.time_ms))
}

/// The data of an entry without the hashes of passwords, the password of a migration, and the number
/// from which a member of the first release derives its key.
pub fn without_passwords(entry: &Entry) -> Bytes {
    let Some(mut decoded) = decode(entry) else { return entry.data.clone() };
    let mut has_changed = false;
    for request in decoded.batches.iter_mut().flat_map(|batch| &mut batch.requests) {
        match &mut request.body {
            Some(Body::Auth(auth) | Body::AuthChange(AuthChange { next: Some(auth), .. })) => {
                clear_passwords(auth);
            }
            Some(Body::Migration(MigrationStep { step: Some(Step::Begin(source)) })) => {
                source.authorization.clear();
            }
            Some(Body::Announce(announce)) if announce.command_version == 0 => announce.incarnation = 0,
            _ => continue,
        }
        has_changed = true;
    }
    if has_changed { decoded.encode_to_vec().into() } else { entry.data.clone() }
}

fn clear_passwords(auth: &mut Auth) {
    for user in auth.users.iter_mut().filter(|user| !user.password.is_empty()) {
        UNKNOWN_HASH.clone_into(&mut user.password);
    }
}

/// An entry with only its first `count` steps. A step is one expiry or one request.
fn first_steps(entry: &CommandEntry, count: usize) -> CommandEntry {
    let mut first = entry.clone();
    first.expire_limit = entry.expire_limit.min(u32::try_from(count).unwrap_or(u32::MAX));
    let mut requests = count - first.expire_limit as usize;
    for batch in &mut first.batches {
        batch.requests.truncate(requests);
        requests -= batch.requests.len();
    }
    first
}

impl State {
    /// The head of a backup to which the next entries of the log can be applied. It has no tokens, and
    /// the hashes of passwords only while authentication is enabled.
    pub fn base_head(&self, wall_ms: u64) -> Head {
        let mut head = Head { first_event: 0, tokens: Vec::new(), wall_ms, ..records::head(self) };
        if let Some(auth) = head.auth.as_mut().filter(|auth| !auth.enabled) {
            clear_passwords(auth);
        }
        head
    }

    /// Applies the next entry, and returns its revisions.
    pub fn replay_revisions(&mut self, entry: &Entry) -> Result<Vec<Arc<Revision>>, String> {
        let entries = std::slice::from_ref(entry);
        if changes_members(entry) {
            return self.replay(entries).map(|()| Vec::new());
        }
        CommandVersions::default().check_all(self, entries).map_err(|error| error.to_string())?;
        Ok(self.apply(entry).map_err(|error| error.to_string())?.changes.revisions)
    }

    /// Applies the next entry, but stops directly after the step that creates `revision`.
    ///
    /// # Errors
    /// The entry is invalid, or needs a newer program.
    pub fn replay_until(&mut self, entry: &Entry, revision: i64) -> Result<(), String> {
        let before = self.clone();
        self.replay(std::slice::from_ref(entry))?;
        let reaches = self.store.revision() >= revision;
        let Some(decoded) = reaches.then(|| decode(entry)).flatten() else { return Ok(()) };
        let requests: usize = decoded.batches.iter().map(|batch| batch.requests.len()).sum();
        // `self` is the state after `enough` steps.
        let (mut least, mut enough) = (0, decoded.expire_limit as usize + requests);
        while least < enough {
            let (count, mut state) = (least.midpoint(enough), before.clone());
            state
                .apply(&Entry { data: first_steps(&decoded, count).encode_to_vec().into(), ..entry.clone() })
                .map_err(|error| error.to_string())?;
            if state.store.revision() < revision {
                least = count + 1;
            } else {
                (enough, *self) = (count, state);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::command::{Announce, Batch, Request, User};
    use crate::replica::MemberInfo;
    use crate::replica::state::codec;
    use crate::store::{Command, HistoryLimits, Key};

    fn entry(index: u64, time_ms: u64, bodies: Vec<Body>) -> Entry {
        let requests = (0..).zip(bodies).map(|(number, body)| Request { number, body: Some(body) });
        let batches = vec![Batch { session: index, requests: requests.collect(), ..Batch::default() }];
        let data = CommandEntry { time_ms, expire_limit: 1000, batches, ..CommandEntry::default() };
        Entry { index, data: data.encode_to_vec().into(), ..Entry::default() }
    }

    fn set(key: &str, ttl: Option<u64>) -> Body {
        let key = Key::parse(key.as_bytes());
        Body::Write(codec::encode(Command::Set { key, value: Bytes::new(), dir: false, ttl, refresh: false }))
    }

    #[test]
    fn a_replay_stops_within_an_entry() {
        let limits = HistoryLimits { events: 0, bytes: 0, v3_bytes: 0 };
        let mut state = State::founding(7, [(1, MemberInfo::default())].into(), limits);
        state.store.start_v3();
        let next = state.applied.index + 1;
        state.apply(&entry(next, 0, vec![set("/a", Some(1)), set("/b", Some(2))])).unwrap();
        let last =
            entry(next + 1, 10, vec![set("/c", None), set("/_etcd/no-revision", None), set("/d", None)]);
        for (revision, expected) in [(4, "/b"), (5, ""), (6, "/c"), (7, "/_etcd/no-revision/c/d")] {
            let mut state = state.clone();
            state.replay_until(&last, revision).unwrap();
            let files = state.store.nodes().filter(|node| !node.is_dir());
            let keys: Vec<u8> = files.flat_map(|node| node.key().to_vec()).collect();
            assert_eq!((state.store.revision(), &keys[..]), (revision, expected.as_bytes()));
        }
    }

    #[test]
    fn only_passwords_are_removed_from_an_entry() {
        let with = |password: &str, incarnation| {
            let users = vec![User { name: "u".into(), password: password.into(), roles: None }];
            let keyless = Announce { incarnation, ..Announce::default() };
            let auth = Auth { users, ..Auth::default() };
            let change = Body::AuthChange(AuthChange { next: Some(auth.clone()), ..AuthChange::default() });
            entry(2, 5, vec![set("/a", None), Body::Auth(auth), change, Body::Announce(keyless)])
        };
        assert_eq!(without_passwords(&with("hash", 4)), with(UNKNOWN_HASH, 0).data);
        assert_eq!(without_passwords(&with("", 4)), with("", 0).data);
    }
}
