//! The replicated state: the keyspace, the members, the sessions and the cluster time.
//!
//! The result of [`State::apply`] depends only on the state and the entry. Cloning a state is
//! cheap, so checkpoints and snapshots are written from a clone in the background.

pub(crate) mod alarms;
pub(crate) mod archived;
pub(crate) mod auth;
pub(crate) mod changes;
pub(crate) mod codec;
pub(crate) mod codec_v3;
pub(crate) mod conf_change;
pub(crate) mod healed;
pub(crate) mod healing;
pub(crate) mod limits;
pub(crate) mod lineage;
pub(crate) mod members;
pub(crate) mod migration;
mod node_record;
mod quotas;
pub(crate) mod records;
pub(crate) mod records_v3;
mod renumbering;
mod roles;
pub(crate) mod sessions;
pub(crate) mod v3;
pub(crate) mod version;

use crate::auth::{Auth, Tokens};
use crate::proto::command::request::Body;
use crate::proto::command::{Acknowledged, Announce, EnableVersion, Entry, Request, Write, write_v3};
use crate::proto::state::{Founding, Migration, Renumbering};
use crate::replica::fatal::FatalError;
use crate::replica::log::position::LogPosition;
use crate::replica::state::healing::Healing;
use crate::replica::state::limits::TenantLimits;
use crate::replica::state::members::{Changed, MemberInfo, Roster};
use crate::replica::state::sessions::Sessions;
use crate::store::v3::{Applied as AppliedV3, Changes, Error as ErrorV3, Lease};
use crate::store::{ClusterTime, ErrorCode, Event, HistoryLimits, Store, StoreError};
use prost::Message as _;
use raft::eraftpb;
use raft::eraftpb::ConfState;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// How long a new cluster waits for the versions of all its members, in milliseconds of cluster time.
const FOUNDING_MS: u64 = 10 * 60 * 1000;

/// The result of applying the log up to one position.
#[derive(Clone, Debug)]
pub struct State {
    /// The id of the cluster.
    pub cluster_id: u64,
    /// The position of the last applied entry.
    pub applied: LogPosition,
    /// Cluster time of the last entry.
    pub time: ClusterTime,
    /// The keyspace.
    pub store: Store,
    /// The current members by id.
    pub members: Arc<BTreeMap<u64, MemberInfo>>,
    /// Ids of removed members. They are never used again.
    pub removed: Arc<BTreeSet<u64>>,
    /// The founding of this cluster, and its recoveries; see `lineage`.
    pub foundings: Arc<Vec<Founding>>,
    /// The settings of self-healing; `None` if nobody has set them.
    pub healing: Option<Healing>,
    /// Raft's configuration: voters and learners.
    pub membership: ConfState,
    /// A program needs this command version to use this state.
    pub command_version: u32,
    /// The highest command version that may be used, see `version`. 0 while a new cluster waits for the
    /// versions of its members.
    pub enabled_version: u32,
    /// The last log index that each member was known to have on disk, see
    /// `participation::rollback`.
    pub acknowledged: BTreeMap<u64, u64>,
    /// Users and roles.
    pub auth: Arc<Auth>,
    /// The tokens of the users who have logged in.
    pub tokens: Arc<Tokens>,
    /// Quotas and rates.
    pub limits: Arc<TenantLimits>,
    /// The migration from an etcd, also after it has finished.
    pub migration: Option<Arc<Migration>>,
    /// What the next entry must do, after a restore.
    pub renumbering: Renumbering,
    /// The revision before and after the last renumbering.
    pub skipped: (i64, i64),
    pub(crate) sessions: Sessions,
}

/// The result of one write.
#[derive(Clone, Debug)]
pub(crate) struct Applied {
    pub session: u64,
    pub number: u64,
    pub result: Result<Arc<Event>, StoreError>,
}

/// The results of one entry.
#[derive(Debug, Default)]
pub(crate) struct EntryOutcome {
    /// Changes for watchers.
    pub changes: Changes,
    /// Results of writes.
    pub writes: Vec<Applied>,
    /// The session of the clients of this member, if it has any.
    own_session: Option<u64>,
    /// Results of their v3 commands, with session and number.
    pub writes_v3: Vec<(u64, u64, Result<AppliedV3, ErrorV3>)>,
    /// The leases that were granted.
    pub granted: Vec<Lease>,
    /// Announcements, steps of a migration, and requests to enable a version that were applied: session
    /// and number.
    pub announced: Vec<(u64, u64)>,
    /// Changes of users, roles and limits: session, number, and whether the change was applied.
    pub auth_changes: Vec<(u64, u64, bool)>,
    /// Membership changes that were applied or refused.
    pub changed: Vec<Changed>,
    /// The last index that the leader had applied when it proposed this entry; 0 for an empty
    /// entry.
    pub leader_applied: u64,
}

impl State {
    /// The state from which all founding members of a cluster start.
    #[must_use]
    pub fn founding(cluster_id: u64, members: BTreeMap<u64, MemberInfo>, limits: HistoryLimits) -> Self {
        let membership = ConfState::from((members.keys().copied().collect::<Vec<_>>(), vec![]));
        Self {
            cluster_id,
            applied: LogPosition::FOUNDING,
            time: ClusterTime::default(),
            store: Store::new(limits),
            members: Arc::new(members),
            removed: Arc::default(),
            foundings: Arc::default(),
            healing: None,
            membership,
            command_version: 1,
            enabled_version: 0,
            acknowledged: BTreeMap::new(),
            auth: Arc::default(),
            tokens: Arc::default(),
            limits: Arc::default(),
            migration: None,
            renumbering: Renumbering::Nothing,
            skipped: (0, 0),
            sessions: Sessions::default(),
        }
    }

    /// Applies a normal entry.
    ///
    /// # Errors
    /// No version of this program writes such an entry. The member must stop.
    pub(crate) fn apply(&mut self, entry: &eraftpb::Entry) -> Result<EntryOutcome, FatalError> {
        self.apply_for(None, entry, &AtomicU64::new(0))
    }

    /// Like [`Self::apply`], but also returns the results of the v3 commands of one session. Counts each
    /// request in `progress`.
    pub(crate) fn apply_for(
        &mut self,
        own_session: Option<u64>,
        entry: &eraftpb::Entry,
        progress: &AtomicU64,
    ) -> Result<EntryOutcome, FatalError> {
        assert_eq!(entry.index, self.applied.index.strict_add(1), "entries must be applied in order");
        let mut outcome = EntryOutcome { own_session, ..EntryOutcome::default() };
        if !entry.data.is_empty() {
            let decoded = Entry::decode(entry.data.clone())
                .map_err(|error| FatalError::UndecodableEntry { index: entry.index, error })?;
            self.apply_decoded(entry.index, decoded, &mut outcome, progress);
        }
        self.applied = LogPosition::of(entry);
        Ok(outcome)
    }

    fn apply_decoded(&mut self, index: u64, entry: Entry, results: &mut EntryOutcome, progress: &AtomicU64) {
        self.apply_header(&entry, results);

        // All readings are rounded down to a full millisecond, and deadlines are computed from
        // them. So a deadline has certainly passed only when the reading is greater than it.
        if !self.is_migrating()
            && let Some(passed) = self.time.0.checked_sub(1)
        {
            self.store.expire_into(ClusterTime(passed), entry.expire_limit as usize, &mut results.changes);
        }

        // The log may contain copies of a request. Its session admits only the first one.
        for batch in entry.batches {
            self.sessions.open(batch.session, batch.floor, index);
            for request in batch.requests {
                if self.sessions.admit(batch.session, request.number) {
                    self.apply_request(batch.session, request, results);
                    progress.fetch_add(1, Ordering::Relaxed);
                }
            }
        }

        if self.enabled_version == 0 {
            self.enable_first_version();
        }
    }

    /// Applies the fields of an entry that all its requests depend on.
    fn apply_header(&mut self, entry: &Entry, results: &mut EntryOutcome) {
        results.leader_applied = entry.applied;
        self.command_version = self.command_version.max(entry.version);
        for Acknowledged { member, index } in &entry.acknowledged {
            if self.members.contains_key(member) {
                self.acknowledged.insert(*member, *index);
            }
        }
        self.time = self.time.max(ClusterTime(entry.time_ms));
        if self.renumbering != Renumbering::Nothing {
            self.renumber(self.renumbering, entry.wall_ms);
            results.changes.cleared = true;
        }
        if entry.start_v3 && self.awaits_v3() {
            self.store.start_v3();
        }
        if entry.founding != 0 && self.foundings.is_empty() {
            self.apply_founding(entry.founding);
        }
        if entry.restart_ttls {
            self.store.restart_ttls(self.time);
        }
        self.store.begin_entry(entry.wall_ms);
    }

    fn apply_request(&mut self, session: u64, request: Request, results: &mut EntryOutcome) {
        let number = request.number;
        match request.body {
            // Keys and leases.
            Some(Body::Write(write)) => {
                let result = self.write_v2(&write, &mut results.changes);
                results.writes.push(Applied { session, number, result });
            }
            Some(Body::WriteV3(write)) => {
                let grant = if let Some(write_v3::Command::Grant(grant)) = &write.command {
                    Some(grant.id)
                } else {
                    None
                };
                let is_own = results.own_session == Some(session);
                let result = self.write_v3(write, is_own, &mut results.changes);
                if let (Some(id), Ok(_)) = (grant, &result) {
                    results.granted.extend(self.store.lease(id));
                }
                if is_own {
                    results.writes_v3.push((session, number, result));
                }
            }

            // Users, their tokens and their limits. The client learns whether the change was applied.
            Some(Body::Auth(auth)) => results.auth_changes.push((session, number, self.replace_auth(auth))),
            Some(Body::AuthChange(change)) => {
                results.auth_changes.push((session, number, self.change_auth(change)));
            }
            Some(Body::Tokens(change)) => {
                results.auth_changes.push((session, number, self.change_tokens(&change)));
            }
            Some(Body::Limit(change)) => {
                results.auth_changes.push((session, number, self.change_limit(change)));
            }

            // These have no result. Their clients look at the state afterwards.
            Some(Body::Announce(announce)) => {
                self.announce(announce);
                results.announced.push((session, number));
            }
            Some(Body::Migration(step)) => {
                self.migrate(step, results);
                results.announced.push((session, number));
            }
            Some(Body::EnableVersion(EnableVersion { version })) => {
                self.enable_version(version.min(self.supported_version()));
                results.announced.push((session, number));
            }
            None => results.announced.push((session, number)),

            // Changes of members that leave raft's configuration as it is.
            Some(body @ (Body::Change(_) | Body::Refusal(_))) => {
                if let Some(result) = self.change_in_entry(&body) {
                    results.changed.push(Changed { session, number, result });
                }
            }
        }
    }

    fn write_v2(&mut self, write: &Write, changes: &mut Changes) -> Result<Arc<Event>, StoreError> {
        self.store.begin_request(&write.user);
        self.store.remember_ttls(self.enabled_version >= version::RESTARTS_VERSION);
        let outcome = match codec::decode(write) {
            _ if self.lacks_current_rights(write) => Err(self.rights_changed()),
            Some(_) if self.is_migrating() => Err(self.in_migration()),
            Some(command) => self.limits.apply(&mut self.store, self.time, &command),
            None => Err(self.unknown_operation()),
        }?;
        let event = Arc::clone(&outcome.event);
        changes.push(outcome);
        Ok(event)
    }

    /// A new cluster uses the newest version that all its members support. Stored logs of version 1 can
    /// lack the announcement of an initial member.
    fn enable_first_version(&mut self) {
        if self.members.values().all(|info| info.command_version > 0) {
            self.enable_version(self.supported_version());
        } else if self.time.0 > FOUNDING_MS {
            self.enable_version(1);
        }
    }

    /// Allows commands up to this version. From now on, no older program can use this state.
    fn enable_version(&mut self, version: u32) {
        self.enabled_version = self.enabled_version.max(version);
        self.command_version = self.command_version.max(version);
    }

    fn unknown_operation(&self) -> StoreError {
        StoreError::new(ErrorCode::InvalidField, "operation", self.store.index())
    }

    fn announce(&mut self, announce: Announce) {
        if let Some(info) = Arc::make_mut(&mut self.members).get_mut(&announce.member) {
            info.name = announce.name;
            info.client_urls = announce.client_urls;
            info.incarnation = announce.incarnation;
            info.command_version = announce.command_version;
        }
    }

    /// The data directory that a member has announced, or 0.
    pub(crate) fn incarnation_of(&self, member: u64) -> u64 {
        self.members.get(&member).map_or(0, |info| info.incarnation)
    }

    /// Returns the current and removed members.
    #[must_use]
    pub fn roster(&self) -> Roster {
        Roster {
            members: Arc::clone(&self.members),
            removed: Arc::clone(&self.removed),
            command_version: self.command_version,
            introduced: Arc::default(),
            disputed: Vec::new(),
        }
    }

    /// The initial state of a member that joins a running cluster. It only lists the members, and
    /// is replaced with the leader's snapshot.
    #[must_use]
    pub fn joining(cluster_id: u64, members: BTreeMap<u64, MemberInfo>, limits: HistoryLimits) -> Self {
        Self {
            applied: LogPosition::default(),
            membership: ConfState::default(),
            ..Self::founding(cluster_id, members, limits)
        }
    }
}

impl State {
    /// Returns the newest command version that all members support. It is 1 if a member has not
    /// announced a version.
    pub fn supported_version(&self) -> u32 {
        self.members.values().map(|info| info.command_version).min().unwrap_or(0).max(1)
    }

    /// Whether this cluster has a single member, and has left none behind in a recovery. Such members may still look for it.
    pub fn is_alone_by_choice(&self) -> bool {
        let has_left_behind = !self.removed.is_empty() && self.foundings.iter().any(|it| it.is_recovery);
        self.members.len() == 1 && !has_left_behind
    }

    /// Whether no client has ever stored a key, a lease, a user or a limit.
    pub fn is_unused(&self) -> bool {
        let has_keys = self.store.index() > 0 || self.store.revision() > 1 || self.store.flat_count() > 0;
        let has_settings =
            self.auth.revision > 0 || !self.limits.to_records().is_empty() || self.migration.is_some();
        !has_keys
            && !has_settings
            && self.store.lease_count() == 0
            && self.renumbering == Renumbering::Nothing
    }

    /// Returns the newest command version that a request may need. Below the baseline, requests wait at the
    /// leader until it has raised the version.
    pub fn usable_version(&self) -> u32 {
        self.enabled_version.max(version::BASELINE_VERSION)
    }
}
