//! What `quorate swap` does: the rehearsal of a takeover, and the way back.

use super::data::{Data, refusal};
use super::peers::{self, Peers};
use crate::server::config::Config;
use crate::server::start::peer_client::PeerClient;
use crate::server::start::saved_data::etcd_log_to_take_over;
use crate::server::tls::TlsPorts;
use crate::server::{StartError, dry_run};
use crate::storage::{self, DataDir, StorageError};
use crate::system::file_lock::open_for_lock;
use crate::transfer::ImportError;
use crate::transfer::backup::stopped_state;
use std::collections::BTreeSet;
use std::fs::{File, TryLockError};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// The pause lasts about this many times as long as the conversion: the founder also writes the state, and
/// another member receives and writes it.
const PAUSE_FACTOR: u32 = 5;

/// What a takeover would find.
pub(crate) struct Rehearsal {
    pub(crate) facts: String,
    pub(crate) revision: i64,
    /// The IDs of etcd's voters.
    pub(crate) voters: BTreeSet<u64>,
    pub(crate) obstacles: Vec<String>,
    /// From the start of the member that completes the majority until the first write.
    pub(crate) pause: Duration,
}

/// Converts the data in memory, and changes nothing. A `snapshot` stands for the database of a running etcd.
pub(crate) fn rehearse(
    config: &Config,
    snapshot: Option<&Path>,
    warnings: &mut Vec<String>,
) -> Result<Rehearsal, StartError> {
    let wal_dir = etcd_log_to_take_over(config)
        .ok_or_else(|| refusal(config, "it has no database and log of an etcd that is still to be swapped; check --data-dir and --wal-dir"))?;
    let mut obstacles =
        Vec::from_iter(dry_run(config.clone(), warnings).err().map(|error| error.for_operator()));
    let started = Instant::now();
    let data = Data::read(config, &wal_dir, snapshot, warnings)?;
    let pause = started.elapsed() * PAUSE_FACTOR + config.election_timeout;
    obstacles.extend(data.obstacles(config, warnings)?);
    obstacles.extend(data.etcd.is_doubtful.then(|| ImportError::Doubtful.to_string()));
    let store = &data.state.store;
    let voters = data.log().voters();
    let facts = format!(
        "member {:x} of cluster {:x}: {} keys and {} leases, in {} MiB of memory\n\
         history: revisions {} to {}\n\
         Quorate takes over when {} of {} voters run it",
        data.etcd.member_id,
        data.etcd.cluster_id,
        store.pair_count(),
        store.lease_count(),
        store.memory_bytes().div_ceil(1 << 20),
        store.oldest_revision(),
        store.revision(),
        voters.len() / 2 + 1,
        voters.len(),
    );
    Ok(Rehearsal { facts, revision: data.etcd.revision, voters, obstacles, pause })
}

/// Gives the data directory back to etcd. Returns where the files of Quorate are now; `None` if it has none.
pub(crate) async fn go_back(config: &Config, discards_writes: bool) -> Result<Option<PathBuf>, StartError> {
    let data_dir = config.data_dir();
    let refuse = |why: String| Err(StorageError::unusable(&data_dir, why).into());
    if !storage::etcd_path(&data_dir.join("member"), "snap").is_dir() && !storage::is_fenced(&data_dir) {
        return refuse(
            "it has no files of an etcd; check --data-dir. If this member has joined after the swap, add it to etcd as \
             a new member, or go back with a snapshot".to_owned(),
        );
    }
    if etcd_log_to_take_over(config).is_some() && !data_dir.join("proxy").exists() {
        // A waiting member has a shared lock, and an etcd an exclusive one.
        let is_waiting =
            open_for_lock(&File::options(), &data_dir.join(storage::ETCD_DATABASE)).is_ok_and(|database| {
                matches!(database.try_lock(), Err(TryLockError::WouldBlock))
                    && database.try_lock_shared().is_ok()
            });
        return if is_waiting {
            refuse("Quorate still waits to take over here. Stop it".to_owned())
        } else {
            Ok(None)
        };
    }
    let has_state = storage::has_member(&data_dir) || etcd_log_to_take_over(config).is_none();
    // Each change of keys, leases or users changes the digest, which begins with 0.
    let has_writes = has_state
        && !discards_writes
        && !stopped_state(&data_dir).is_ok_and(|state| state.applied.index > 0 && state.store.digest() == 0);
    let dir = DataDir::open_beside_etcd(&data_dir)?;
    if let Some(own) = peers::load(&dir)? {
        let tls = TlsPorts::open(config)?;
        let others = own.log.members.iter().filter(|(id, _)| **id != own.log.member);
        if tls.members.is_none()
            && others.flat_map(|(_, seat)| &seat.peer_urls).any(|url| url.starts_with("https:"))
        {
            return refuse(
                "cannot ask whether the other members have stopped; give all flags of the etcd".to_owned(),
            );
        }
        let client = PeerClient::new(&tls);
        let mut peers = Peers::new(&client, &own);
        while !peers.has_heard_all() {
            peers.hear().await;
        }
        if let Some(id) = peers.answers().keys().next() {
            return refuse(format!("the member {id:x} still runs Quorate. Stop all members first"));
        }
    }
    if has_writes {
        return refuse(
            "etcd's files lack any writes since the swap. To keep those, restore a snapshot of Quorate with etcd's \
             etcdutl. To do without them, add --discard-writes".to_owned(),
        );
    }
    Ok(Some(storage::bring_etcd_back(&data_dir, config.wal_dir.as_deref(), &dir)?))
}
