//! Opens the data directory of a member. If it is empty, the member creates or joins a cluster.
//!
//! The first start can be interrupted at any point. The identity is written last, and a directory
//! without an identity counts as empty, so the next start repeats all steps. It gets the same id,
//! because that is derived from its URLs and the token, or from a key that was stored first. So it finds
//! its registration at the discovery service.

use super::force_new_cluster::{Order, force_damaged, force_new_cluster, had_flag, is_repeated};
use super::member::RecoveredMember;
use super::resume::{check_not_diverged, resume};
use super::{dns, ignored_backup, join, saved_data};
use crate::discovery::{FoundMember, Founders};
use crate::fleet::start::{FirstKey, Origin};
use crate::member::ids;
use crate::proto::state::Record;
use crate::replica::{LogPosition, MemberInfo, Recovered, State};
use crate::server::StartError;
use crate::server::config::{Bootstrap, ClusterState, Config, InitialMember};
use crate::server::fleet::agent::{Agent, Outcome};
use crate::server::tls::TlsPorts;
use crate::storage::{DataDir, Identity, PrivateKey, StorageError};
use crate::store::HistoryLimits;
use crate::text::printable;
use crate::transport::MemberKey;
use raft::eraftpb::HardState;
use std::collections::BTreeMap;
use std::path::Path;
use tokio::sync::watch;

/// Recovers the member from its data directory. With an `order`, it continues without the other members.
///
/// # Errors
/// The directory is damaged.
pub(crate) fn reopen(
    config: &Config,
    dir: &DataDir,
    order: Option<Order>,
) -> Result<RecoveredMember, StartError> {
    let limits = history_limits(config);
    let identity = identity_of(dir)?;
    let is_new_order = order.is_some_and(|order| order != Order::Flag || !had_flag(&config.data_dir()));
    check_not_diverged(config, dir, is_new_order)?;
    // The member announces its present name, as in etcd.
    let identity = Identity { name: config.name.clone(), ..identity };
    let member = match resume(dir, identity.clone(), limits) {
        Err(StartError::Storage(StorageError::Corrupt { .. }))
            if order == Some(Order::Flag) && identity.format == Identity::FORMAT && !is_repeated(dir)? =>
        {
            return force_damaged(config, dir, identity, limits);
        }
        member => member?,
    };
    let Some(order) = order else {
        ignored_backup::check_own_data(config, &member)?;
        return Ok(member);
    };
    if member.recovered.state.applied.index == 0 {
        saved_data::check_no_etcd_is_hidden(config)?;
    }
    if let Some(backup) = saved_data::backup_in_data_dir(config).filter(|_| order == Order::Flag) {
        check_backup_is_not_needed(config, &member, &backup)?;
    }
    force_new_cluster(config, dir, member, order)
}

pub(in crate::server) fn identity_of(dir: &DataDir) -> Result<Identity, StartError> {
    dir.identity()?.ok_or_else(|| StartError::Damaged("the file `identity` has disappeared".into()))
}

/// With `-force-new-cluster`, a member keeps its own data, unless there is none.
fn check_backup_is_not_needed(
    config: &Config,
    member: &RecoveredMember,
    backup: &Path,
) -> Result<(), StartError> {
    let mut state = member.recovered.state.clone();
    state.replay(&member.recovered.entries).map_err(StartError::Damaged)?;
    if state.store.index() == 0 && state.store.flat_count() == 0 {
        return Err(saved_data::hidden_by_empty_member(config, backup).into());
    }
    tracing::warn!(
        "-force-new-cluster continues with the data of this member, not with {}. To go back to that backup, use \
         `quorate restore` with an empty directory",
        backup.display()
    );
    Ok(())
}

pub(crate) fn history_limits(config: &Config) -> HistoryLimits {
    HistoryLimits {
        events: config.history_events,
        bytes: config.history_bytes,
        v3_bytes: crate::server::memory::v3_history_bytes(config),
    }
}

/// What a machine without data needs to find its cluster.
#[derive(Clone, Copy)]
pub(in crate::server) struct Search<'a> {
    pub tls: &'a TlsPorts,
    /// `None` if the machine cannot join by itself.
    pub agent: Option<&'a Agent>,
    /// Gets a description of what the machine waits for.
    pub phase: &'a watch::Sender<String>,
}

/// A member that has a place, but no data directory yet.
pub(in crate::server) struct NewMember {
    pub origin: Origin,
    identity: Identity,
    state: State,
    hard_state: HardState,
}

impl NewMember {
    fn founder(
        config: &Config,
        FoundingMember { identity, members }: FoundingMember,
        origin: Origin,
    ) -> Self {
        let state = State::founding(identity.cluster_id, members, history_limits(config));
        Self { origin, identity, state, hard_state: initial_hard_state() }
    }

    /// A member that was added to a running cluster. The leader sends the state later.
    fn joining(config: &Config, joined: join::Joined, key: Option<&FirstKey>) -> Self {
        let join::Joined { cluster_id, member_id, members } = joined;
        let identity =
            with_key_of_id(new_identity(config, cluster_id, member_id, config.own_peer_urls()), key);
        let state = State::joining(cluster_id, members, history_limits(config));
        Self { origin: Origin::Other, identity, state, hard_state: HardState::default() }
    }

    pub(super) fn create(self, dir: &DataDir) -> Result<RecoveredMember, StartError> {
        initialize(dir, self.identity, self.state, self.hard_state, |_| ())
    }
}

/// Finds a place in a new or in a running cluster. A machine that joins by itself has a `key`.
///
/// # Errors
/// There is no cluster to join, or it is [full](StartError::Full).
pub(super) async fn find_place(
    config: &Config,
    search @ Search { tls, agent, phase }: Search<'_>,
    key: Option<&FirstKey>,
) -> Result<NewMember, StartError> {
    let bootstrap = &config.bootstrap()?;
    let mut own_urls = config.own_peer_urls();
    let (members, token): (_, &str) = match bootstrap {
        Bootstrap::Discovery { .. } | Bootstrap::Static { state: ClusterState::New, .. }
            if let Some((agent, key)) = agent.zip(key) =>
        {
            return Box::pin(seek_cluster(config, search, agent, key)).await;
        }
        Bootstrap::Single { member, token } => (with_ids(vec![name_and_urls(member)], token), token),
        Bootstrap::Static { state: ClusterState::Existing, .. } => {
            let agent = agent.filter(|_| config.has_list_for_token()).zip(key);
            let joined = Box::pin(join_existing(config, tls, agent, phase)).await?;
            crash_point!("join.found");
            return Ok(NewMember::joining(config, joined, key));
        }
        Bootstrap::Static { members, token, .. } => {
            (with_ids(members.iter().map(name_and_urls).collect(), token), token)
        }
        Bootstrap::Dns { domain, suffix, state, token } => {
            let found = dns::find_members(domain, suffix, config).await?;
            own_urls = vec![found.own_url];
            if *state == ClusterState::Existing {
                let joined = join::find_added(config, &own_urls, &found.urls, tls).await?;
                return Ok(NewMember::joining(config, joined, None));
            }
            // The other members do not know this one's name yet, and all must start from the same state.
            let members = found.urls.into_iter().map(|url| (String::new(), vec![url])).collect();
            (with_ids(members, token), token)
        }
        Bootstrap::Discovery { .. } => unreachable!("a machine with a token joins by itself"),
    };
    if matches!(bootstrap, Bootstrap::Dns { .. }) {
        check_no_strangers(config, &own_urls, &members, tls).await?;
    }
    Ok(NewMember::founder(config, FoundingMember::new(config, own_urls, members, token), Origin::Other))
}

/// Bootstraps or joins the cluster of a token, or of a list and a secret.
async fn seek_cluster(
    config: &Config,
    Search { tls, phase, .. }: Search<'_>,
    agent: &Agent,
    key: &FirstKey,
) -> Result<NewMember, StartError> {
    let own_urls = config.own_peer_urls();
    let founder = match Box::pin(agent.seek(phase, key.fingerprint)).await? {
        Outcome::Founders(Founders { own_id: member_id, members, have_met }) => {
            if !have_met {
                check_no_strangers(config, &own_urls, &members, tls).await?;
            }
            // If the machine has moved since it registered, the identity has the URLs that the cluster lists.
            let peer_urls = members[&member_id].1.clone();
            let FoundingMember { identity, members } =
                FoundingMember::new(config, own_urls, members, agent.token());
            let identity = with_key_of_id(Identity { member_id, peer_urls, ..identity }, Some(key));
            FoundingMember { identity, members }
        }
        Outcome::MayFound => {
            let members = with_ids(config.initial_cluster.iter().map(name_and_urls).collect(), agent.token());
            FoundingMember::new(config, own_urls, members, agent.token())
        }
        Outcome::Joined(joined) => return Ok(NewMember::joining(config, joined, Some(key))),
        Outcome::Forward(members) => return Err(StartError::Full { members }),
        Outcome::Restart | Outcome::NotOffered(_) => unreachable!("this machine may found a cluster"),
    };
    Ok(NewMember::founder(config, founder, Origin::Fleet))
}

/// Joins the cluster of a token, or of a list and a secret. Returns `None` if this machine may bootstrap it
/// instead, as the member `founder_id`.
pub(super) async fn join_if_running(
    config: &Config,
    (agent, key): (&Agent, &FirstKey),
    phase: &watch::Sender<String>,
    founder_id: u64,
) -> Result<Option<NewMember>, StartError> {
    match Box::pin(agent.seek_before_restore(phase, key.fingerprint, founder_id)).await? {
        Outcome::MayFound => Ok(None),
        Outcome::Joined(joined) => Ok(Some(NewMember::joining(config, joined, Some(key)))),
        Outcome::Forward(members) => Err(StartError::Full { members }),
        Outcome::Founders(..) | Outcome::Restart | Outcome::NotOffered(_) => {
            unreachable!("this machine does not register, and may found a cluster")
        }
    }
}

/// Members that are at this step too do not answer, so the wait is short.
async fn check_no_strangers(
    config: &Config,
    own_urls: &[String],
    members: &BTreeMap<u64, FoundMember>,
    tls: &TlsPorts,
) -> Result<(), StartError> {
    let urls = members.values().flat_map(|(_, urls)| urls.clone()).filter(|url| !own_urls.contains(url));
    super::strangers::check_all(config, urls.collect(), tls, config.election_timeout / 2).await
}

/// Joins the cluster of the list: by itself if it has an `agent` and the cluster admits it, and otherwise as a member
/// that an operator has added.
async fn join_existing(
    config: &Config,
    tls: &TlsPorts,
    agent: Option<(&Agent, &FirstKey)>,
    phase: &watch::Sender<String>,
) -> Result<join::Joined, StartError> {
    let seek = async || match agent {
        Some((agent, key)) => match Box::pin(agent.seek(phase, key.fingerprint)).await? {
            Outcome::Joined(joined) => Ok(Some(joined)),
            Outcome::Forward(members) => Err(StartError::Full { members }),
            Outcome::NotOffered(answers) => {
                let answers = printable(&answers);
                tracing::info!(%answers, "the list and the secret do not admit this machine, so it must have been added");
                Ok(None)
            }
            _ => unreachable!("this machine only joins"),
        },
        None => Ok(None),
    };
    if let Some(joined) = seek().await? {
        return Ok(joined);
    }

    let others: Vec<String> =
        config.initial_cluster.iter().flat_map(|member| name_and_urls(member).1).collect();
    phase.send_replace("waiting for an answer of the running cluster".to_owned());
    match join::find_added(config, &config.own_peer_urls(), &others, tls).await {
        // The cluster may have been too young to heal itself.
        Err(error @ StartError::NotAdded { .. }) => seek().await?.ok_or(error),
        found => found,
    }
}

/// The identity of a founding member, and the members that it knows.
pub(super) struct FoundingMember {
    pub identity: Identity,
    pub members: BTreeMap<u64, MemberInfo>,
}

/// Adds the ids to the names and peer URLs of founding members. All of them compute the same ids.
pub(super) fn with_ids(members: Vec<FoundMember>, token: &str) -> BTreeMap<u64, FoundMember> {
    members.into_iter().map(|member| (ids::member_id(&member.1, token), member)).collect()
}

impl FoundingMember {
    /// `members` are all founding members by id. `token` is that of the cluster, or its discovery URL.
    pub(super) fn new(
        config: &Config,
        own_urls: Vec<String>,
        members: BTreeMap<u64, FoundMember>,
        token: &str,
    ) -> Self {
        let info = |(name, peer_urls)| MemberInfo { name, peer_urls, ..MemberInfo::default() };
        let members: BTreeMap<u64, MemberInfo> =
            members.into_iter().map(|(id, member)| (id, info(member))).collect();
        let cluster_id = ids::cluster_id(&members.keys().copied().collect::<Vec<_>>());
        let member_id = ids::member_id(&own_urls, token);
        let identity = new_identity(config, cluster_id, member_id, own_urls);
        Self { identity, members }
    }
}

/// Returns the identity of a new data directory, with a random key.
pub(super) fn new_identity(
    config: &Config,
    cluster_id: u64,
    member_id: u64,
    peer_urls: Vec<String>,
) -> Identity {
    let key = PrivateKey(rand::random());
    Identity {
        format: Identity::FORMAT,
        cluster_id,
        member_id,
        name: config.name.clone(),
        peer_urls,
        incarnation: MemberKey::new(&key.0).fingerprint(),
        key,
    }
}

pub(super) fn first_key(secret: [u8; 32]) -> FirstKey {
    FirstKey { secret, fingerprint: MemberKey::new(&secret).fingerprint(), owner: None }
}

/// Replaces the random key of an identity.
pub(super) fn with_key(identity: Identity, key: &FirstKey) -> Identity {
    Identity { incarnation: key.fingerprint, key: PrivateKey(key.secret), ..identity }
}

/// Replaces the random key of an identity, if its member ID is the fingerprint of the given one.
fn with_key_of_id(identity: Identity, key: Option<&FirstKey>) -> Identity {
    match key {
        Some(key) if key.fingerprint == identity.member_id => with_key(identity, key),
        _ => identity,
    }
}

pub(super) fn name_and_urls(member: &InitialMember) -> (String, Vec<String>) {
    (member.name.clone(), member.peer_urls.iter().map(ToString::to_string).collect())
}

pub(super) fn initial_hard_state() -> HardState {
    let at = LogPosition::FOUNDING;
    HardState { term: at.term, commit: at.index, ..HardState::default() }
}

/// Writes the first checkpoint, the empty log after it, and finally the identity. Replaces what an
/// interrupted first start has written, but nothing else. `observe` gets each record that is written.
pub(super) fn initialize(
    dir: &DataDir,
    identity: Identity,
    state: State,
    hard_state: HardState,
    observe: impl FnMut(&Record),
) -> Result<RecoveredMember, StartError> {
    let (mut storage, found) = dir.open_storage(|_| ())?;
    let log = storage.log.summary();
    if log.last != log.base || log.base.index > LogPosition::FOUNDING.index {
        return Err(StartError::Damaged("it contains the log of a member, but no file `identity`".into()));
    }
    if found.is_some() {
        drop(storage);
        dir.remove_storage()?;
        (storage, _) = dir.open_storage(|_| ())?;
    }
    storage.checkpoints.save(state.applied, state.clone().into_records().inspect(observe))?;
    crash_point!("begin.checkpointed");
    storage.log.reset(state.applied, &hard_state)?;
    crash_point!("begin.reset");
    dir.create_identity(&identity)?;
    crash_point!("begin.identified");
    let base = state.applied;
    let recovered =
        Recovered { base, state, entries: Vec::new(), hard_state, clock: None, lost_entries: false };
    Ok(RecoveredMember { identity, storage, recovered, new_log_bytes: 0 })
}
