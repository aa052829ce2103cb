//! Creates the data directory of a member of a new cluster from a backup.
//!
//! All members of the new cluster must be restored from the same backup, with the same
//! `-initial-cluster`. Then they start from the same state. Their ids also depend on the backup, so
//! members of the old cluster, and members that were restored from another backup, cannot join.
//!
//! With a discovery token, one member is restored alone. It stores a new key, derives its IDs from that, and takes the
//! token in the name of that key. So the others can only join it, also if they are restored with the same flags.

use super::bootstrap::{
    FoundingMember, NewMember, Search, history_limits, initial_hard_state, initialize, join_if_running,
    name_and_urls, with_ids, with_key,
};
use super::join;
use super::member::RecoveredMember;
use super::numbers::renumbering_warning;
use crate::discovery::FoundMember;
use crate::fleet::start::FirstKey;
use crate::proto::state::record::Body;
use crate::proto::state::{Record, Renumbering};
use crate::replica::{BASELINE_VERSION, Healing, LogPosition, State};
use crate::server::StartError;
use crate::server::config::{Bootstrap, ClusterState, Config, ConfigError};
use crate::storage::DataDir;
use crate::text::setting::Audience;
use crate::transfer::backup::{BackupError, Records};
use crate::transfer::open_saved;
use crate::transfer::progress::Progress;
use std::path::{Path, PathBuf};

/// No cluster counts this far, and one that continued from there could overflow.
pub(super) const COUNTER_MAX: u64 = 1 << 62;

/// [`RestoreError::NoNewCluster`] for a program.
const NO_NEW_CLUSTER: &str = "`Config::restore` creates a new cluster, so it needs a `Config::initial_cluster` that \
    names this member, or `Config::discovery`, or neither for a single member. It excludes `Config::join`";

/// Why a backup was not restored. The data directory has no member.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The backup cannot be read.
    #[error(transparent)]
    Backup(#[from] BackupError),
    /// The settings are invalid.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// The settings do not describe a new cluster.
    #[error(
        "a backup can only be restored to a new cluster: use -initial-cluster with all its members, -discovery, or no cluster flag for a single member. Machines that are not in the list need no restore"
    )]
    NoNewCluster,
    /// The data directory already belongs to a member.
    #[error("{0} contains the data of a member; use an empty directory")]
    NotEmpty(String),
    /// Another cluster has formed from the discovery token, or was restored with it.
    #[error(
        "the discovery token belongs to a cluster already. If you have restored the backup on another machine, just start this one: it joins. \
         Otherwise, stop all machines, move their data directories away, and restore with a new token"
    )]
    TokenTaken,
    /// The data directory cannot be written, or the discovery service does not answer.
    #[error("{}", .0.for_operator())]
    Start(StartError),
}

impl From<StartError> for RestoreError {
    fn from(error: StartError) -> Self {
        Self::Start(error)
    }
}

/// Where `quorate restore` and `etcdutl` differ.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RestoreOptions {
    /// Whether a snapshot must end with its hash.
    pub checks_hash: bool,
    pub numbers: Numbers,
}

/// Where the numbers of a restored cluster continue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Numbers {
    /// Above those of the backup, and above this one.
    Above(u64),
    /// The revision rises by this much, as with `etcdutl`.
    #[cfg_attr(not(feature = "server"), expect(dead_code))]
    Bumped(u64),
    /// The large numbers of an earlier recovery become small. Needs [`Config::small_revisions`].
    Lowered,
}

impl Default for RestoreOptions {
    fn default() -> Self {
        Self { checks_hash: true, numbers: Numbers::Above(0) }
    }
}

/// The members of the new cluster.
pub(super) fn founders(config: &Config) -> Result<Vec<FoundMember>, RestoreError> {
    match config.bootstrap()? {
        Bootstrap::Single { member, .. } => Ok(vec![name_and_urls(&member)]),
        Bootstrap::Discovery { .. } => Ok(vec![(config.name.clone(), config.own_peer_urls())]),
        // With a secret, `existing` is a part of the usual settings.
        Bootstrap::Static { members, state, .. }
            if (state == ClusterState::New || config.has_list_for_token())
                && members.iter().any(|it| it.name == config.name) =>
        {
            Ok(members.iter().map(name_and_urls).collect())
        }
        Bootstrap::Static { .. } | Bootstrap::Dns { .. } => Err(RestoreError::NoNewCluster),
    }
}

/// A backup from which a start may create a cluster.
pub(in crate::server) struct Backup {
    cause: Cause,
    members: Vec<FoundMember>,
    checksum: u64,
    options: RestoreOptions,
    content: Content,
}

/// The command or setting that requests a restore.
enum Cause {
    /// `quorate restore`.
    Command,
    /// `Config::restore`. It may be left over from an earlier restore, so the member first looks for its cluster.
    Setting(PathBuf),
    /// `-force-new-cluster`. As in etcd, it ignores the other members in the settings.
    Flag(PathBuf),
}

enum Content {
    /// A member that joins needs no file, and the file may have been deleted since the restore.
    Unread(Result<Records, BackupError>),
    /// The state, and its number of nodes.
    Loaded(Box<State>, usize),
    Dropped,
}

impl Backup {
    /// `loaded` has the state, its number of nodes, and a checksum that identifies it.
    pub(super) fn of_command(
        members: Vec<FoundMember>,
        loaded: (State, usize, u64),
        options: RestoreOptions,
    ) -> Self {
        let (saved, nodes, checksum) = loaded;
        Self {
            cause: Cause::Command,
            members,
            checksum,
            options,
            content: Content::Loaded(Box::new(saved), nodes),
        }
    }

    /// Verifies the file that the settings of a start name.
    pub(in crate::server) fn of_start(config: &Config, file: PathBuf) -> Result<Self, StartError> {
        let members = if config.force_new_cluster {
            Ok(vec![(config.name.clone(), config.own_peer_urls())])
        } else if config.joins_listed_members() {
            // `existing` says that the member founds nothing.
            Err(RestoreError::NoNewCluster)
        } else {
            founders(config)
        };
        let members = members.map_err(|error| match (&error, config.audience) {
            (RestoreError::NoNewCluster, Audience::Program) => StartError::Backup(NO_NEW_CLUSTER.to_owned()),
            _ => StartError::Backup(error.to_string()),
        })?;
        let opened = open_saved(&file, true);
        let checksum = opened.as_ref().map_or(0, |(_, checksum)| *checksum);
        let content = Content::Unread(opened.map(|(records, _)| records));
        let cause = if config.force_new_cluster { Cause::Flag(file) } else { Cause::Setting(file) };
        Ok(Self { cause, members, checksum, options: RestoreOptions::default(), content })
    }

    /// Whether the restore gives way to a running cluster, and takes the token of the settings.
    pub(super) fn needs_place(&self) -> bool {
        !matches!(self.cause, Cause::Flag(_))
    }

    /// With a token, the IDs are those of this data directory alone.
    pub(super) fn founder(&self, config: &Config, key: Option<&FirstKey>) -> FoundingMember {
        let key = key.filter(|_| self.needs_place() && config.discovery_service().is_some());
        let checksum = self.checksum ^ key.map_or(0, |key| key.fingerprint);
        let token = restored_token(config, checksum, self.options.numbers);
        let members = with_ids(self.members.clone(), &token);
        let mut founder = FoundingMember::new(config, config.own_peer_urls(), members, &token);
        if let Some(key) = key {
            founder.identity = with_key(founder.identity, key);
        }
        founder
    }

    /// Returns a place in a running cluster. If there is none, it loads the keys.
    ///
    /// # Errors
    /// [`StartError::OtherCluster`] if the command has lost its token.
    pub(super) async fn seek(
        &mut self,
        config: &Config,
        search: Option<Search<'_>>,
        key: Option<&FirstKey>,
        is_token_taken: bool,
    ) -> Result<Option<NewMember>, StartError> {
        if is_token_taken {
            self.content = Content::Dropped;
        }
        if let (Cause::Setting(file), Some(Search { tls, agent, phase })) = (&self.cause, search) {
            let own = self.founder(config, key).identity;
            if let Some(agent) = agent.zip(key) {
                if let Some(place) = join_if_running(config, agent, phase, own.member_id).await? {
                    tracing::info!("the cluster runs, so this member does not restore {}", file.display());
                    return Ok(Some(place));
                }
            } else if let Some(url) =
                join::find_member(config, &join::other_listed_urls(config), tls, |id| id != own.cluster_id)
                    .await
            {
                return Err(StartError::Backup(format!(
                    "a member of another cluster runs at {url}. To join it, start without `Config::restore`, and with \
                     {}. To replace it with the backup, stop all its members first",
                    config.audience.join()
                )));
            }
        }
        self.load(config).map(|()| None)
    }

    pub(super) fn load(&mut self, config: &Config) -> Result<(), StartError> {
        let (saved, nodes) = self.take_keys(config)?;
        self.content = Content::Loaded(saved, nodes);
        Ok(())
    }

    fn take_keys(&mut self, config: &Config) -> Result<(Box<State>, usize), StartError> {
        let taken = RestoreError::TokenTaken.to_string();
        match (std::mem::replace(&mut self.content, Content::Dropped), &self.cause) {
            (Content::Loaded(saved, nodes), _) => Ok((saved, nodes)),
            (_, Cause::Command) => Err(StartError::OtherCluster(taken)),
            (Content::Dropped, _) => Err(StartError::Backup(taken)),
            (Content::Unread(records), Cause::Setting(file) | Cause::Flag(file)) => records
                .and_then(|records| load(file, records, config))
                .map(|(saved, nodes)| (Box::new(saved), nodes))
                .map_err(|error| StartError::Backup(error.to_string())),
        }
    }

    /// Writes the data directory of an initial member, with the keys and users of the backup.
    pub(super) fn create(
        mut self,
        config: &Config,
        dir: &DataDir,
        key: Option<&FirstKey>,
    ) -> Result<RecoveredMember, StartError> {
        let (saved, nodes) = self.take_keys(config)?;
        if let Cause::Setting(file) | Cause::Flag(file) = &self.cause {
            tracing::warn!("{}", renumbering_warning(config));
            tracing::info!("restoring {nodes} keys and directories from {}", file.display());
        }
        let member = found_cluster(config, dir, self.founder(config, key), *saved, self.options)?;
        if let Cause::Flag(file) = &self.cause {
            tracing::warn!(
                "-force-new-cluster: restored {nodes} keys and directories from {}. This member is the only one of a \
                 new cluster. Remove the flag, and add other members with `quorate ctl member add`",
                file.display()
            );
        }
        Ok(member)
    }
}

/// Whether a member has only the keys of the backup in `Config::restore`, and no entry yet. The IDs show which backup it has restored.
pub(in crate::server) fn has_only_backup(config: &Config, member: &RecoveredMember) -> bool {
    let (state, entries) = (&member.recovered.state, &member.recovered.entries);
    let is_new = state.applied == LogPosition::FOUNDING && entries.is_empty();
    // A pipe cannot be read again.
    let Some(file) = config.restore.clone().filter(|file| is_new && file.is_file()) else { return false };
    Backup::of_start(config, file)
        .is_ok_and(|backup| backup.founder(config, None).identity.cluster_id == state.cluster_id)
}

/// The token from which the members of a restored cluster derive their IDs.
fn restored_token(config: &Config, checksum: u64, numbers: Numbers) -> String {
    // Members with different numbers must not form one cluster.
    let checksum = checksum.wrapping_add(match numbers {
        Numbers::Above(number) => number,
        Numbers::Bumped(bump) => !bump,
        Numbers::Lowered => COUNTER_MAX,
    });
    let step = if config.small_revisions { " with small revisions" } else { "" };
    // A program with another baseline builds another state from an old backup.
    format!(
        "{} restored from {checksum:016x}{step} at version {BASELINE_VERSION}",
        config.initial_cluster_token
    )
}

fn found_cluster(
    config: &Config,
    dir: &DataDir,
    FoundingMember { identity, members }: FoundingMember,
    saved: State,
    options: RestoreOptions,
) -> Result<RecoveredMember, StartError> {
    let founding = State::founding(identity.cluster_id, members, history_limits(config));
    let mut progress = Progress::new("writing the data directory");
    let mut state = with_data(founding, saved);
    let renumbering = match options.numbers {
        Numbers::Above(number) => {
            state.store.restart_history(number + 1);
            state.store.skip_revisions(number.saturating_sub(state.store.revision().unsigned_abs()));
            Renumbering::IndexAndRevision
        }
        Numbers::Bumped(bump) => {
            state.store.skip_revisions(bump);
            Renumbering::Index
        }
        Numbers::Lowered => Renumbering::IndexAndRevision,
    };
    if config.small_revisions {
        state.renumber_by_small_step(renumbering);
    } else {
        state.renumbering = renumbering;
    }
    initialize(dir, identity, state, initial_hard_state(), |record| progress.add_record(record))
}

/// Adds the keys, users and settings of a backup to the state of a new cluster.
pub(super) fn with_data(mut state: State, saved: State) -> State {
    (state.store, state.time, state.auth, state.limits) = (saved.store, saved.time, saved.auth, saved.limits);
    // The new list or token has the number of voters.
    state.healing = saved.healing.map(|healing| Healing { size: state.members.len(), ..healing });
    state.command_version = saved.command_version.max(BASELINE_VERSION);
    state.enabled_version = state.command_version;
    state
}

/// Builds the state. Also returns the number of nodes.
pub(super) fn load(
    file: &Path,
    records: impl Iterator<Item = Result<Record, BackupError>>,
    config: &Config,
) -> Result<(State, usize), BackupError> {
    let (mut nodes, mut unreadable, mut progress) = (0, None, Progress::new("loading the keys"));
    let records = records.map(|record| {
        let record = record.map_err(|error| unreadable.insert(error).to_string())?;
        progress.add_record(&record);
        match &record.body {
            Some(Body::Head(head)) => {
                let revision = head.v3.map_or(0, |v3| v3.revision.unsigned_abs());
                if head.store_index.max(revision).max(head.time_ms) > COUNTER_MAX {
                    return Err("its index, revision or time is too high".to_owned());
                }
            }
            Some(Body::Page(page) | Body::Flat(page)) => nodes += page.nodes.len(),
            _ => {}
        }
        Ok(record)
    });
    let saved = State::from_stream(records, history_limits(config), None);
    let damaged = |reason| BackupError::Damaged { path: file.to_owned(), reason };
    let saved = saved.map_err(|reason| unreadable.unwrap_or_else(|| damaged(reason)))?;
    Ok((saved, nodes))
}

#[cfg(test)]
#[test]
fn an_index_that_would_overflow_is_damage() {
    use crate::proto::state::Head;
    let head = Record { body: Some(Body::Head(Head { store_index: u64::MAX - 1, ..Head::default() })) };
    let loaded = load(Path::new("file"), Box::new(std::iter::once(Ok(head))), &Config::default());
    std::assert_matches!(loaded, Err(BackupError::Damaged { .. }));
}
