//! Starts a member in the data directory of a stopped etcd, or in one that etcd's `etcdutl` has restored.
//!
//! 1. The member locks etcd's database, and converts it with the whole log, in memory ([`data`]). It stops
//!    here if an etcd runs, if a file is damaged, if the data does not fit, or if the operator has to choose.
//! 2. A majority chooses the log of one member, the *founder* ([`election`], [`peers`]). Before its first
//!    step in that, a member writes the fence that keeps etcd from starting (`storage::fence`).
//! 3. Each member with the founder's data writes that state. The others write an empty one.
//! 4. The usual start continues. Raft elects a member with the state, which sends a snapshot to the empty
//!    ones. So the keys only pass through the transport, which verifies the members.
//!
//! A member whose directory is emptied starts as the founder of an empty cluster with the same IDs. The log of
//! the real founder begins in a later term, so the others can tell the two apart, and do not vote for it.
//!
//! Each swap of one etcd has the same IDs. So to a member that `swap back` has left out, the members of the next
//! swap look as if they had lost their data, and its objection would suspend them. They recognize it because it
//! knows them by the incarnations that `swap back` has retired, and ignore it in the election and in the transport.
//!
//! The identity is written last. After an earlier crash, the member converts again, and continues the election
//! with its saved answer.

mod commands;
mod data;
mod election;
mod peers;
#[cfg(test)]
mod simulation;

pub(crate) use commands::{Rehearsal, go_back, rehearse};
pub(crate) use peers::{retired_incarnations, routes};

use super::bootstrap::{history_limits, initial_hard_state, initialize, new_identity};
use super::member::RecoveredMember;
use super::numbers::renumber_alone;
use super::peer_client::PeerClient;
use super::restore::with_data;
use crate::replica::{LogPosition, MemberInfo, State};
use crate::server::StartError;
use crate::server::config::Config;
use crate::server::tls::TlsPorts;
use crate::storage::{self, DataDir, StorageError};
use crate::tls::Listener;
use crate::transfer::{ImportError, StoppedEtcd};
use data::Data;
use election::{Answer, Log, Seat, Wait};
use peers::Peers;
use raft::eraftpb::{ConfState, HardState};
use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// How often a waiting member repeats its reason in the log.
const REPEAT_INTERVAL: Duration = Duration::from_secs(30);

/// Creates a member from the files of an etcd, if the data directory calls for that. `phase` gets a
/// description of what it waits for.
///
/// Also returns the lock of etcd's database. An etcd that was started before the fence stood may be waiting for it.
pub(crate) async fn run(
    config: &Config,
    listeners: &[Listener],
    tls: &TlsPorts,
    phase: &watch::Sender<String>,
    wal_dir: PathBuf,
) -> Result<(DataDir, RecoveredMember, File), StartError> {
    phase.send_replace("reading the data of etcd".to_owned());
    // Members without data must hear of this one at once.
    let own = watch::Sender::new(Answer::default());
    let _serving = peers::serve(own.subscribe(), listeners, tls)?;
    let (data, dir) = blocking(config, move |config| prepare(config, &wal_dir)).await?;
    let log = data.log();
    tracing::info!(
        member = format!("{:x}", log.member),
        log.term,
        log.index,
        "found the data of a stopped etcd"
    );
    let saved = dir.as_ref().map(peers::load).transpose()?.flatten();
    let saved = saved.filter(|saved| {
        saved.format == Answer::FORMAT && saved.log.end() == log.end() && !config.force_new_cluster
    });
    own.send_replace(Answer {
        format: Answer::FORMAT,
        cluster: data.etcd.cluster_id,
        log,
        retired: storage::retired_incarnations(&config.data_dir()),
        ..saved.unwrap_or_default()
    });
    phase.send_replace("waiting for the other members, to take over from etcd".to_owned());
    let (dir, founder) = elect(config, &data, dir, &own, &PeerClient::new(tls)).await?;
    tracing::warn!(
        founder = format!("{:x}", founder.member),
        founder.term,
        founder.index,
        "taking over from etcd, with the data of the member that has the newest log. Jobs that copy member/snap/db \
         must use `etcdctl snapshot save` from now on. The way back is `quorate swap back`"
    );
    phase.send_replace("writing the data directory".to_owned());
    blocking(config, move |config| {
        let log = data.log();
        let has_data = (log.end(), log.state_hash) == (founder.end(), founder.state_hash);
        let Data { etcd, state, .. } = data;
        let (state, hard_state) = first_state(config, &etcd, has_data.then_some(state), &founder);
        let identity = new_identity(config, etcd.cluster_id, etcd.member_id, config.own_peer_urls());
        let member = initialize(&dir, identity, state, hard_state, |_| ())?;
        Ok((dir, member, etcd.lock))
    })
    .await
}

async fn blocking<T: Send + 'static>(
    config: &Config,
    work: impl FnOnce(&Config) -> Result<T, StartError> + Send + 'static,
) -> Result<T, StartError> {
    let config = config.clone();
    tokio::task::spawn_blocking(move || work(&config))
        .await
        .map_err(|error| StartError::Thread(error.into()))?
}

/// Also returns the directory if an earlier start has shut etcd out.
fn prepare(config: &Config, wal_dir: &Path) -> Result<(Data, Option<DataDir>), StartError> {
    let mut warnings = Vec::new();
    let checked = Data::read(config, wal_dir, None, &mut warnings)
        .and_then(|data| Ok((data.obstacles(config, &mut warnings)?, data)));
    for warning in warnings {
        tracing::warn!("{warning}");
    }
    let (obstacles, mut data) = checked?;
    let dir = storage::is_fenced(&config.data_dir()).then(|| shut_etcd_out(config)).transpose()?;
    // What an interrupted start has written would count against it.
    if dir.is_none() && !obstacles.is_empty() {
        return Err(data::refusal(
            config,
            obstacles.join(". Also, ") + ". Nothing was changed, so etcd can start",
        )
        .into());
    }
    if config.force_new_cluster {
        drop_other_members(config, &mut data);
    }
    // Among others, this member can still take their data.
    if data.etcd.is_doubtful && data.log().voters().len() == 1 {
        return Err(data::refusal(config, ImportError::Doubtful).into());
    }
    Ok((data, dir))
}

fn shut_etcd_out(config: &Config) -> Result<DataDir, StorageError> {
    storage::fence_etcd(&config.data_dir())?;
    let dir = DataDir::open_with_wal(&config.data_dir(), config.wal_dir.as_deref())?;
    match dir.identity()? {
        Some(_) => Err(data::refusal(config, "another process was faster; start again")),
        None => Ok(dir),
    }
}

/// Takes part in the election until this member has its vote.
async fn elect(
    config: &Config,
    data: &Data,
    mut fenced: Option<DataDir>,
    own: &watch::Sender<Answer>,
    client: &PeerClient,
) -> Result<(DataDir, Log), StartError> {
    let mut peers = Peers::new(client, &own.borrow());
    let mut compared = BTreeMap::new();
    let mut logged = (Wait::Others, Instant::now());
    loop {
        if let Some(founder) = &own.borrow().vote
            && let Some(dir) = fenced
        {
            return Ok((dir, founder.clone()));
        }
        let others = peers.answers();
        for (id, other) in others.iter().filter(|(_, other)| other.format == Answer::FORMAT) {
            if compared.insert(*id, other.log.clone()).as_ref() != Some(&other.log) {
                compare(data, &other.log, own);
            }
        }
        let next = election::step(&own.borrow(), &others);
        match next {
            Ok(next) => {
                let dir = fenced.map_or_else(|| shut_etcd_out(config), Ok)?;
                peers::save(&dir, &next)?;
                own.send_replace(next);
                fenced = Some(dir);
            }
            Err(wait) => {
                let is_new = wait != logged.0 && wait != Wait::Others && peers.has_heard_all();
                if is_new || logged.1.elapsed() >= REPEAT_INTERVAL {
                    tracing::warn!("waiting to take over from etcd: {}", peers.explain(&wait));
                    logged = (wait, Instant::now());
                }
                peers.hear().await;
            }
        }
    }
}

fn compare(data: &Data, other: &Log, own: &watch::Sender<Answer>) {
    if data.differs_from(other) {
        tracing::warn!(
            "the member {:x} has other keys at its revision {} than this one",
            other.member,
            other.revision
        );
        own.send_if_modified(|own| own.differs.insert(other.member));
    } else {
        own.send_if_modified(|own| own.differs.remove(&other.member));
    }
}

/// Applies `-force-new-cluster`. The other members may have had later writes.
fn drop_other_members(config: &Config, Data { etcd, state, .. }: &mut Data) {
    let members = &mut etcd.membership.members;
    let own_urls = members.remove(&etcd.member_id).map_or_else(|| config.own_peer_urls(), |(urls, _)| urls);
    let others = std::mem::replace(members, BTreeMap::from([(etcd.member_id, (own_urls, false))]));
    if !others.is_empty() {
        tracing::warn!(
            "-force-new-cluster: dropping the other members of etcd. Writes that only they have are lost"
        );
        renumber_alone(state, config, "-force-new-cluster");
    }
    etcd.membership.changing = None;
    etcd.membership.removed.extend(others.into_keys());
    etcd.membership.removed.remove(&etcd.member_id);
}

/// `saved` is the data of the founder, if this member has it.
fn first_state(
    config: &Config,
    etcd: &StoppedEtcd,
    saved: Option<State>,
    founder: &Log,
) -> (State, HardState) {
    // As in etcd, a learner waits until a client promotes it.
    let info = |seat: &Seat| MemberInfo {
        peer_urls: seat.peer_urls.clone(),
        standby: seat.is_learner,
        ..MemberInfo::default()
    };
    let members = founder.members.iter().map(|(id, seat)| (*id, info(seat))).collect();
    let Some(saved) = saved else {
        return (State::joining(etcd.cluster_id, members, history_limits(config)), HardState::default());
    };
    let (voters, learners): (Vec<u64>, Vec<u64>) =
        founder.members.keys().partition(|id| founder.has_voter(**id));
    // Patroni distrusts a member whose term is lower than one that it has seen in this cluster.
    let term = founder.term.max(LogPosition::FOUNDING.term + 1);
    let mut founding = State::founding(etcd.cluster_id, members, history_limits(config));
    founding.applied = LogPosition { term, ..LogPosition::FOUNDING };
    founding.membership = ConfState::from((voters, learners));
    founding.removed = etcd.membership.removed.clone().into();
    (with_data(founding, saved), HardState { term, ..initial_hard_state() })
}
