//! Converts the data of an etcd in memory, and checks that it fits this member.

use super::election::{Log, Seat};
use crate::proto::state::Record;
use crate::proto::state::record::Body;
use crate::replica::State;
use crate::server::StartError;
use crate::server::config::Config;
use crate::server::memory;
use crate::server::start::restore::load;
use crate::server::start::saved_data;
use crate::storage::{StorageError, disk_space, read_ahead};
use crate::store::Node;
use crate::store::v3::KeyRange;
use crate::text::setting::Setting;
use crate::transfer::{ImportError, ReadOptions, StoppedEtcd, read_stopped_etcd};
use prost::Message as _;
use std::fmt::Display;
use std::path::Path;
use std::time::Duration;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// How long an inherited lease waits at least for its first renewal. Its client may still talk to the last etcd,
/// and gRPC tries the swapped members less often the longer they were down. A longer time would keep the locks
/// of clients that have given up.
const LEASE_GRACE_MS: u64 = 30_000;

/// Each inherited lease gets this many election timeouts on top of its TTL. etcd's leader renews leases in
/// its memory, and confirms keep-alives for up to two election timeouts after it has lost its quorum.
const LEASE_MARGIN_TIMEOUTS: u32 = 3;

/// The data of one member of an etcd.
pub(super) struct Data {
    pub etcd: StoppedEtcd,
    pub state: State,
    keys_hash: u64,
    state_hash: u64,
}

pub(super) fn refusal(config: &Config, why: impl Display) -> StorageError {
    StorageError::unusable(&config.data_dir(), format!("cannot take over from etcd: {why}"))
}

impl Data {
    /// Changes no file. A `snapshot` stands for the database of an etcd that runs.
    pub(super) fn read(
        config: &Config,
        wal_dir: &Path,
        snapshot: Option<&Path>,
        warnings: &mut Vec<String>,
    ) -> Result<Self, StartError> {
        let history_bytes = memory::v3_history_bytes(config);
        let options = ReadOptions {
            wal_dir: Some(wal_dir),
            history_bytes,
            memory_bytes: Some(memory::available(config)),
            snapshot,
            ..ReadOptions::default()
        };
        let found = read_stopped_etcd(&config.data_dir(), options, config.enable_v2, warnings);
        let (etcd, records) = found.map_err(|error| match error {
            ImportError::Conflict(choice) => saved_data::needs_choice(config, &choice),
            error => refusal(config, error),
        })?;
        // The hash covers the deadlines. So a member with another election timeout than the founder does not
        // use its own conversion, but gets the founder's state.
        let margin = config.election_timeout * LEASE_MARGIN_TIMEOUTS;
        let mut hash = 0;
        let records = records.map(|record| {
            let record = record.map(|record| prolong_leases(record, margin));
            hash = record.iter().fold(hash, hash_after);
            let bytes = record.as_ref().map_or(0, Record::encoded_len);
            (record, bytes)
        });
        let loaded = read_ahead(records, |records| load(&config.data_dir(), records, config))
            .map_err(StartError::Thread)?;
        let (state, _) = loaded.map_err(|error| refusal(config, error))?;
        if state.store.oldest_revision() > etcd.oldest_revision {
            warnings.push(format!(
                "etcd's history begins at revision {}, but only that from {} on fits into -v3-history-bytes ({} MiB). A watch \
                 without a later event ends as compacted: raise that limit, or restart such clients after the swap",
                etcd.oldest_revision,
                state.store.oldest_revision(),
                history_bytes >> 20
            ));
        }
        let keys_hash =
            state.store.all_pairs(&KeyRange::all()).fold(0, |all, node| all ^ hash_of(Some(node)));
        let removed = etcd.membership.removed.iter();
        let state_hash = removed.fold(hash, |hash, id| xxh3_64_with_seed(&id.to_le_bytes(), hash));
        Ok(Self { etcd, state, keys_hash, state_hash })
    }

    /// Says why this member could not accept writes with the data.
    pub(super) fn obstacles(
        &self,
        config: &Config,
        warnings: &mut Vec<String>,
    ) -> Result<Vec<String>, StorageError> {
        let store = &self.state.store;
        let used = store.memory_bytes();
        let memory = memory::available(config);
        let (quota, remedy) = match config.quota_backend_bytes {
            0 => (memory::default_quota(memory), "the default for this memory; add memory".to_owned()),
            bytes => (
                u64::try_from(bytes).unwrap_or(u64::MAX),
                format!("{}; raise or remove it", config.name_of(Setting::QuotaBackendBytes)),
            ),
        };
        let mut obstacles =
            Vec::from_iter(ImportError::check_memory(used, memory).err().map(|error| error.to_string()));
        let over_quota =
            format!("the keys count {used} bytes here, and writes stop at {quota}, which is {remedy}");
        if used >= quota {
            obstacles.push(over_quota);
        } else if used >= quota / 10 * 9 {
            warnings.push(over_quota);
        }
        let space = disk_space(&config.data_dir().join("member"))?;
        let reserve = crate::member::disk::monitor::reserve_of(space, config.disk_reserve_bytes);
        // A member keeps two checkpoints, and refuses writes near its reserve.
        let needed = (2 * (used + store.revisions().memory_bytes()))
            .saturating_add(reserve)
            .saturating_add(reserve / 4);
        if space.free < needed {
            obstacles.push(format!(
                "the disk has {} MiB free, but the data needs {} MiB",
                space.free >> 20,
                needed.div_ceil(1 << 20)
            ));
        }
        Ok(obstacles)
    }

    pub(super) fn log(&self) -> Log {
        let members = self.etcd.membership.members.clone().into_iter();
        Log {
            member: self.etcd.member_id,
            term: self.etcd.last.0,
            index: self.etcd.last.1,
            committed: self.etcd.committed,
            revision: self.etcd.revision,
            keys_hash: self.keys_hash,
            state_hash: self.state_hash,
            members: members
                .map(|(id, (peer_urls, is_learner))| (id, Seat { peer_urls, is_learner }))
                .collect(),
            is_doubtful: self.etcd.is_doubtful,
            changing: self.etcd.membership.changing,
        }
    }

    /// Whether the same entries have led another member to other keys, as far as the history shows.
    pub(super) fn differs_from(&self, other: &Log) -> bool {
        if self.etcd.is_doubtful || other.is_doubtful {
            return false;
        }
        let (term, index) = self.etcd.last;
        if other.end() == (term, index) {
            return (other.revision, other.keys_hash) != (self.etcd.revision, self.keys_hash);
        }
        // A leader that hands over when it stops may not know that its last entry is committed.
        let has_same_entry =
            self.etcd.terms.get(&other.term).is_some_and(|indexes| indexes.contains(&other.index));
        let is_prefix = other.index < index
            && (has_same_entry
                || other.term == term
                || (other.term < term && other.committed >= other.index));
        let history = self.state.store.revisions();
        if !is_prefix || other.revision < history.earliest_undoable() {
            return false;
        }
        let later =
            history.iter_from(other.revision.saturating_add(1)).flat_map(|revision| revision.all_events());
        let hash =
            later.fold(self.keys_hash, |all, event| all ^ hash_of(event.before) ^ hash_of(event.after));
        other.revision > self.etcd.revision || other.keys_hash != hash
    }
}

/// The time of the converted data begins at 0.
fn prolong_leases(mut record: Record, margin: Duration) -> Record {
    if let Some(Body::Leases(page)) = &mut record.body {
        for lease in &mut page.leases {
            lease.deadline_ms = (lease.deadline_ms + margin.as_millis() as u64).max(LEASE_GRACE_MS);
        }
    }
    record
}

/// 0 for what etcd's v3 API does not have.
fn hash_of(node: Option<&Node>) -> u64 {
    let Some(node) = node.filter(|node| node.is_by_v3()) else { return 0 };
    let key = xxh3_64_with_seed(node.key(), node.mod_revision().unsigned_abs());
    xxh3_64_with_seed(node.value().unwrap_or_default(), key)
}

/// Leaves the history out, because each member keeps as much as it likes.
fn hash_after(hash: u64, record: &Record) -> u64 {
    match &record.body {
        Some(Body::Changes(_)) => hash,
        Some(Body::Head(head)) => {
            let mut head = head.clone();
            head.v3.iter_mut().for_each(|v3| v3.oldest = 0);
            xxh3_64_with_seed(&head.encode_to_vec(), hash)
        }
        _ => xxh3_64_with_seed(&record.encode_to_vec(), hash),
    }
}
