//! Starts a member in the data directory of a stopped etcd, or in one that etcd's `etcdutl` has restored.
//!
//! 1. The member locks etcd's database, and converts it with the whole log, in memory. It stops here
//!    if an etcd runs, if a file is damaged, or if the operator has to choose.
//! 2. The members elect the *founder*, whose state they all use ([`election`], [`peers`]). Until a member
//!    votes, it writes nothing, and the operator can simply start its etcd again.
//! 3. The member writes the fence that keeps etcd from starting (`storage::fence`), then its own files.
//!    The founder writes the state, and the others write an empty one.
//! 4. The usual start continues. The others have empty logs, so Raft elects the founder, which sends them
//!    a snapshot. So the keys only pass through the transport, which verifies the members.
//!
//! A member whose directory is emptied starts as the founder of an empty cluster with the same IDs. The log of
//! the real founder begins in a later term, so the others can tell the two apart, and do not vote for it.
//!
//! The identity is written last, and a vote counts only from then on. After an earlier crash, the member
//! repeats all steps. The files of the etcd never change.

mod election;
mod peers;

pub(crate) use peers::routes;

use super::bootstrap::{history_limits, initial_hard_state, initialize, new_identity, own_peer_urls};
use super::restore::{load, with_data};
use super::saved_data;
use crate::replica::{LogPosition, MemberInfo, State};
use crate::server::StartError;
use crate::server::config::Config;
use crate::server::tls::TlsPorts;
use crate::storage::{self, DataDir, StorageError};
use crate::tls::Listener;
use crate::transfer::{ImportError, StoppedEtcd, read_stopped_etcd};
use election::{Answer, Log, Seat};
use raft::eraftpb::{ConfState, HardState};
use std::collections::BTreeMap;
use std::fs::File;
use std::path::Path;
use tokio::sync::watch;

/// Creates the files of a member from those of an etcd, if the data directory calls for that. `phase`
/// gets a description of what the member waits for.
///
/// Returns the lock of etcd's database. An etcd that was started before the fence stood may be waiting for it.
pub(crate) async fn run(
    config: &Config,
    listeners: &[Listener],
    tls: &TlsPorts,
    phase: &watch::Sender<String>,
) -> Result<Option<File>, StartError> {
    let Some(wal_dir) = saved_data::etcd_log_to_take_over(config) else { return Ok(None) };
    phase.send_replace("reading the data of etcd".to_owned());
    let same_config = config.clone();
    let reading = tokio::task::spawn_blocking(move || read(&same_config, &wal_dir));
    let (mut etcd, mut saved) = reading.await.map_err(|error| StartError::Thread(error.into()))??;
    if config.force_new_cluster {
        drop_other_members(config, &mut etcd, &mut saved);
    }
    let mut own =
        Answer { cluster: etcd.cluster_id, log: log_of(&etcd, &saved), vote: None, has_state: false };
    let (member, (term, index)) = (format!("{:x}", etcd.member_id), etcd.last);
    tracing::info!(member, term, index, "found the data of a stopped etcd");
    let founder = peers::elect(&own, listeners, tls, phase).await?;

    phase.send_replace("writing the data directory".to_owned());
    storage::fence_etcd(&config.data_dir())?;
    let dir = DataDir::open_with_wal(&config.data_dir(), config.wal_dir.as_deref())?;
    if dir.identity()?.is_some() {
        return Ok(Some(etcd.lock)); // another process was faster
    }
    let (state, hard_state) = first_state(config, &etcd, saved, &founder);
    let (founder_id, Log { term, index, .. }) = (format!("{:x}", founder.member), &founder);
    tracing::warn!(
        founder = founder_id,
        term,
        index,
        "taking over from etcd, with the data of the member that has the newest log. etcd's files stay unchanged, and \
         the file `proxy` keeps etcd from serving them"
    );
    own.vote = Some(founder);
    peers::save(&dir, &own)?;
    let identity = new_identity(config, etcd.cluster_id, etcd.member_id, own_peer_urls(config));
    initialize(&dir, identity, state, hard_state, |_| ())?;
    Ok(Some(etcd.lock))
}

fn read(config: &Config, wal_dir: &Path) -> Result<(StoppedEtcd, State), StartError> {
    let (data_dir, mut warnings) = (config.data_dir(), Vec::new());
    let found = read_stopped_etcd(&data_dir, wal_dir, &mut warnings);
    for warning in warnings {
        tracing::warn!("{warning}");
    }
    let unusable = |error: &dyn std::fmt::Display| {
        StorageError::unusable(&data_dir, format!("cannot take over from etcd: {error}"))
    };
    let (etcd, records) = found.map_err(|error| match error {
        ImportError::Conflict(choice) => saved_data::needs_choice(config, &choice),
        error => unusable(&error),
    })?;
    let (mut saved, _) = load(&data_dir, records, config).map_err(|error| unusable(&error))?;
    saved.store.skip_revisions(1);
    Ok((etcd, saved))
}

/// Applies `-force-new-cluster`. The other members may have had later writes.
fn drop_other_members(config: &Config, etcd: &mut StoppedEtcd, saved: &mut State) {
    let members = &mut etcd.membership.members;
    let own_urls = members.remove(&etcd.member_id).map_or_else(|| own_peer_urls(config), |(urls, _)| urls);
    let others = std::mem::replace(members, BTreeMap::from([(etcd.member_id, (own_urls, false))]));
    if !others.is_empty() {
        tracing::warn!(
            "-force-new-cluster: dropping the other members of etcd. Writes that only they have are lost"
        );
        saved.renumber(crate::proto::state::Renumbering::IndexAndRevision, crate::transfer::point::now_ms());
    }
    etcd.membership.removed.extend(others.into_keys());
    etcd.membership.removed.remove(&etcd.member_id);
}

fn log_of(etcd: &StoppedEtcd, saved: &State) -> Log {
    let members = etcd.membership.members.clone().into_iter();
    let members = members.map(|(id, (peer_urls, is_learner))| (id, Seat { peer_urls, is_learner })).collect();
    let (term, index) = etcd.last;
    Log { member: etcd.member_id, term, index, revision: saved.store.revision(), members }
}

fn first_state(config: &Config, etcd: &StoppedEtcd, saved: State, founder: &Log) -> (State, HardState) {
    // As in etcd, a learner waits until a client promotes it.
    let info = |seat: &Seat| MemberInfo {
        peer_urls: seat.peer_urls.clone(),
        standby: seat.is_learner,
        ..MemberInfo::default()
    };
    let members = founder.members.iter().map(|(id, seat)| (*id, info(seat))).collect();
    if founder.member != etcd.member_id {
        return (State::joining(etcd.cluster_id, members, history_limits(config)), HardState::default());
    }
    let (voters, learners): (Vec<u64>, Vec<u64>) =
        founder.members.keys().partition(|id| founder.has_voter(**id));
    // Patroni distrusts a member whose term is lower than one that it has seen in this cluster.
    let term = founder.term.max(LogPosition::FOUNDING.term + 1);
    let founding = State {
        applied: LogPosition { term, ..LogPosition::FOUNDING },
        membership: ConfState::from((voters, learners)),
        removed: etcd.membership.removed.clone(),
        ..State::founding(etcd.cluster_id, members, history_limits(config))
    };
    (with_data(founding, saved), HardState { term, ..initial_hard_state() })
}
