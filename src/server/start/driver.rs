//! Carries out the actions of [`step`], for the daemon, the crate and both kinds of restore.
//!
//! The methods of [`Start`] are the parts of a start, in their order. Each returns at the first action of the next part.

use super::bootstrap::{self, NewMember, Search, first_key};
use super::force_new_cluster::Order;
use super::member::RecoveredMember;
use super::record::StoredRecord;
use super::restore::Backup;
use super::{changes, join, lone};
use crate::discovery;
use crate::fleet::KeyOwner;
use crate::fleet::start::{
    Action, Answers, Entry, Facts, Found, Identity, Obstacle, Origin, Others, Settings, step,
};
use crate::member::handle::Handle;
use crate::member::ids;
use crate::replica::{HealingSettings, START_RECORD_VERSION};
use crate::server::StartError;
use crate::server::config::{Bootstrap, Config};
use crate::server::fleet::copies;
use crate::server::tls::TlsPorts;
use crate::storage::{self, DataDir, Owner, StorageError};
use crate::system::supervisor;
use std::sync::{Arc, Weak};
use std::time::Duration;

/// How often a member with the notes of the previous release looks whether the upgrade is finished.
const UPGRADE_INTERVAL: Duration = Duration::from_secs(1);

/// Whether an operator has ordered the member to run without the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::server) enum Force {
    No,
    /// The last start had `-force-new-cluster` too.
    LeftOver,
    Recovery,
}

/// The result of [`Start::check_settings`].
#[derive(Clone, Debug, Default)]
pub(in crate::server) struct Checked {
    /// The data directory is empty now.
    pub is_discarded: bool,
    /// No member answers at these peer URLs, but one may be down or cut off.
    pub unanswered: Option<Vec<String>>,
    /// The service of the token has answered. The token then counts, even if it conflicts with other settings.
    has_service: bool,
    answers: Answers,
}

/// What the actions need beside the settings, and what they pass on to each other.
#[derive(Default)]
pub(in crate::server) struct Work<'a> {
    /// `None` for `quorate restore`, which asks no member.
    pub tls: Option<&'a TlsPorts>,
    pub search: Option<Search<'a>>,
    pub order: Option<Order<'a>>,
    pub backup: Option<Backup>,
    /// A takeover from etcd begins with its data open.
    pub member: Option<RecoveredMember>,
    pub place: Option<NewMember>,
    pub unanswered: Option<Vec<String>>,
    /// Names the other cluster or the original that has answered.
    pub obstacle: Option<StartError>,
}

/// One start of a member.
pub(in crate::server) struct Start {
    config: Config,
    stored: StoredRecord,
    facts: Facts,
    /// A member that has stopped must not keep its lock.
    dir: Weak<DataDir>,
}

impl Start {
    fn new(config: &Config, force: Force, stored: StoredRecord, owner: Option<Owner>) -> Self {
        let facts = Facts {
            settings: settings_of(config, force),
            identity: owner.map(|it| identity_of(it.cluster_id, it.member_id, it.peer_urls)),
            spare_key: first_key(rand::random()),
            answers: Answers::default(),
        };
        Self { config: config.clone(), stored, facts, dir: Weak::new() }
    }

    /// Begins with a locked directory.
    pub(in crate::server) fn load(
        config: &Config,
        force: Force,
        dir: &Arc<DataDir>,
        checked: &Checked,
    ) -> Result<Self, StorageError> {
        let mut start = Self::new(config, force, StoredRecord::load(dir)?, Owner::of(&config.data_dir())?);
        (start.dir, start.facts.answers) = (Arc::downgrade(dir), checked.answers.clone());
        if checked.has_service {
            start.facts.settings.others = Others::AtToken;
        }
        Ok(start)
    }

    /// Checks new settings before the ports are open, because they may empty the directory.
    ///
    /// # Errors
    /// The settings lead to another cluster, or the discovery service does not answer.
    pub(in crate::server) async fn check_settings(
        config: &Config,
        force: Force,
        tls: &TlsPorts,
    ) -> Result<Checked, StartError> {
        // The next part reports files that cannot be read.
        let data_dir = config.data_dir();
        let (Ok(stored), Ok(owner @ Some(_))) = (StoredRecord::peek(&data_dir), Owner::of(&data_dir)) else {
            return Ok(Checked::default());
        };
        if Self::new(config, force, stored, owner).next()? == Action::Open {
            return Ok(Checked::default());
        }

        let dir = Arc::new(DataDir::open_with_wal(&data_dir, config.wal_dir.as_deref())?);
        let has_service = match config.discovery_service() {
            Some(service) if config.bootstrap().is_err() && !config.joins_listed_members() => {
                discovery::read_token(&service, ids::cluster_id, config.audience).await.is_ok()
            }
            _ => false,
        };
        let mut start = Self::load(config, force, &dir, &Checked { has_service, ..Checked::default() })?;
        let mut work = Work { tls: Some(tls), ..Work::default() };
        let is_end = |action: &Action| matches!(action, Action::Open | Action::Discard);
        if start.facts.identity.is_none() || start.run(&dir, &mut work, is_end).await? == Action::Open {
            let Answers { content, is_list_taken, .. } = start.facts.answers;
            let answers = Answers { content, is_list_taken, ..Answers::default() };
            return Ok(Checked { is_discarded: false, unanswered: work.unanswered, has_service, answers });
        }
        config.bootstrap()?;
        drop(dir);
        storage::discard_member(&data_dir)?;
        tracing::warn!(
            "this member has run alone, and has never stored a key: it now begins again with its new settings"
        );
        Ok(Checked { is_discarded: true, ..Checked::default() })
    }

    /// Opens or creates the data of a member that may serve.
    pub(in crate::server) async fn open(
        &mut self,
        dir: &DataDir,
        work: Work<'_>,
    ) -> Result<RecoveredMember, StartError> {
        self.open_until(dir, work, |action| *action == Action::Serve).await
    }

    /// Creates the data of a member that starts later.
    pub(super) async fn restore(
        &mut self,
        dir: &DataDir,
        backup: Backup,
    ) -> Result<RecoveredMember, StartError> {
        let work = Work { backup: Some(backup), ..Work::default() };
        self.open_until(dir, work, |action| matches!(action, Action::AskOriginal { .. })).await
    }

    async fn open_until(
        &mut self,
        dir: &DataDir,
        mut work: Work<'_>,
        is_end: fn(&Action) -> bool,
    ) -> Result<RecoveredMember, StartError> {
        self.facts.settings.restores = work.backup.as_ref().is_some_and(Backup::needs_place);
        self.facts.answers.is_open = work.member.is_some();
        self.run(dir, &mut work, is_end).await?;
        Ok(work.member.expect("the data is open"))
    }

    /// The settings that this member gives to a cluster that has none.
    pub(in crate::server) fn first_healing_settings(&self) -> Option<HealingSettings> {
        self.config.first_healing_settings(self.stored.record.past().origin != Origin::Other)
    }

    /// Whether [`Self::finish`] gives the cluster the size of its token, together with the first settings.
    pub(in crate::server) fn resizes(&self) -> bool {
        self.stored.record.past().size.is_some()
    }

    /// Must run after the member has applied its log, and before it admits a machine, which accepts only the listed address.
    pub(in crate::server) async fn update_address(&mut self, handle: &Handle) {
        let present = self.config.own_peer_urls();
        let summary = handle.summary();
        let own = summary.members.get(&handle.status().id);
        let peer_urls = own.map_or(&present, |own| &own.peer_urls).clone();
        let mut entry = Entry { peer_urls, has_one_voter: summary.has_one_voter() };
        loop {
            self.facts.answers.entry = Some(entry.clone());
            if !matches!(self.next(), Ok(Action::Move)) {
                return;
            }
            self.facts.answers.has_proposed_move = true;
            if changes::propose_move(handle, &entry.peer_urls, &present).await {
                entry.peer_urls.clone_from(&present);
            }
        }
    }

    /// Does what needs no haste. Returns when the upgrade is finished.
    pub(in crate::server) async fn finish(mut self, handle: &Handle) {
        while let Ok(Action::Resize(size)) = self.next() {
            changes::resize(handle, size, self.first_healing_settings()).await;
            self.facts.answers.has_size = true;
        }
        if !self.stored.has_old_notes {
            return;
        }

        while handle.summary().enabled_version < START_RECORD_VERSION {
            tokio::time::sleep(UPGRADE_INTERVAL).await;
        }
        // A disk that hangs must not block the runtime.
        let (stored, dir) = (StoredRecord { has_old_notes: false, ..self.stored }, self.dir);
        _ = supervisor::thread("notes", move || {
            if let Some(Err(error)) = dir.upgrade().map(|dir| stored.save(&dir)) {
                tracing::warn!(%error, "could not delete the notes of the previous release");
            }
        });
    }

    /// Saves the record as often as [`step`] says, and returns the first other action.
    fn next(&mut self) -> Result<Action, StorageError> {
        loop {
            match step(&self.stored.record, &self.facts) {
                Action::Save(record) => self.stored.record = record,
                action => return Ok(action),
            }
            if self.stored.record.key().is_some_and(|key| key.secret == self.facts.spare_key.secret) {
                self.facts.spare_key = first_key(rand::random());
            }
            match self.dir.upgrade().map(|dir| self.stored.save(&dir)) {
                Some(Err(error)) if !self.facts.answers.is_open => return Err(error),
                Some(Err(error)) => tracing::warn!(%error, "could not record the settings of this start"),
                _ => {}
            }
        }
    }

    /// Carries out the actions before the member runs, and returns the one that `is_end`.
    async fn run(
        &mut self,
        dir: &DataDir,
        work: &mut Work<'_>,
        is_end: fn(&Action) -> bool,
    ) -> Result<Action, StartError> {
        loop {
            let action = self.next()?;
            if is_end(&action) {
                return Ok(action);
            }
            Box::pin(self.act(action, dir, work)).await?;
        }
    }

    async fn act(&mut self, action: Action, dir: &DataDir, work: &mut Work<'_>) -> Result<(), StartError> {
        let (config, key, answers) = (&self.config, self.stored.record.key(), &mut self.facts.answers);
        let tls = || work.tls.expect("a restore ends before it asks a member");
        match action {
            Action::Inspect => answers.content = Some(lone::inspect(config, dir)?),
            Action::ReadToken | Action::Claim => {
                // A damaged backup must take no token.
                if action == Action::Claim
                    && let Some(backup) = &mut work.backup
                {
                    backup.load(config)?;
                }
                let own = match &work.backup {
                    Some(backup) => backup.founder(config, key).identity,
                    None => bootstrap::identity_of(dir)?,
                };
                let service = config.discovery_service().expect("the settings have a token");
                let claim = (action == Action::Claim).then(|| config.own_peer_urls());
                let claimant = (own.cluster_id, own.incarnation);
                answers.holder = Some(
                    discovery::holder_of_token(&service, ids::cluster_id, claimant, claim.as_deref()).await?,
                );
            }
            Action::AskList => {
                let urls = lone::listed_urls(config).await?;
                work.obstacle = lone::find_other(config, tls(), &urls).await;
                (answers.is_list_taken, work.unanswered) = (Some(work.obstacle.is_some()), Some(urls));
            }
            Action::Seek | Action::Join => {
                let found = if let Some(backup) = &mut work.backup {
                    backup.seek(config, work.search, key, action == Action::Join).await
                } else {
                    let search = work.search.expect("only a restore has no ports");
                    bootstrap::find_place(config, search, key).await.map(Some)
                };
                answers.found = Some(match found {
                    Err(StartError::Replaced { id }) if key.is_some_and(|key| key.fingerprint == id) => {
                        tracing::info!(
                            "a member has the key of this data directory, which must be a copy: creating a new key"
                        );
                        Found::KeyInUse(id)
                    }
                    Err(error) => return Err(error),
                    Ok(Some(place)) => Found::Place(work.place.insert(place).origin),
                    Ok(None) if self.facts.settings.restores => Found::NoCluster,
                    Ok(None) => Found::Place(Origin::Other),
                });
            }
            Action::Create => {
                let member = match (work.place.take(), work.backup.take()) {
                    (Some(place), _) => place.create(dir)?,
                    (None, backup) => {
                        backup.expect("there is a place or a backup").create(config, dir, key)?
                    }
                };
                let own = &work.member.insert(member).identity;
                self.facts.identity = Some(identity_of(own.cluster_id, own.member_id, own.peer_urls.clone()));
                answers.is_open = true;
            }
            Action::Open => {
                work.member = Some(bootstrap::reopen(config, dir, work.order)?);
                answers.is_open = true;
            }
            Action::AskOriginal { earlier, at_token } => {
                let member = work.member.as_ref().expect("the data is open");
                work.obstacle = copies::find_original(config, tls(), member, earlier, at_token).await;
                answers.has_original = Some(work.obstacle.is_some());
            }
            Action::Refuse(Obstacle::OtherCluster) if work.obstacle.is_none() => {
                return Err(lone::refusal(config, "its discovery token belongs to another cluster"));
            }
            Action::Refuse(_) => return Err(work.obstacle.take().expect("another process has answered")),
            Action::Discard => {
                let reason = "it has changed during the start: start again".to_owned();
                return Err(StorageError::unusable(&config.data_dir(), reason).into());
            }
            Action::Save(_) | Action::Serve | Action::Move | Action::Resize(_) | Action::Done => {
                unreachable!("another part of the start carries these out")
            }
        }
        Ok(())
    }
}

fn settings_of(config: &Config, force: Force) -> Settings {
    let service = config.discovery_service();
    // As in etcd, settings that could not bootstrap a cluster do not stop a member with data. Until their service answers,
    // they count as a silent list.
    let others = if matches!(config.bootstrap(), Ok(Bootstrap::Discovery { .. })) {
        Others::AtToken
    } else if service.is_some()
        || config.discovery_srv.is_some()
        || !join::other_listed_urls(config).is_empty()
    {
        Others::Listed
    } else {
        Others::Nowhere
    };
    let token = service.map_or_default(|service| service.token().to_owned());
    let domain = config.discovery_srv.as_deref().unwrap_or_default();
    let machine_id = std::fs::read_to_string("/etc/machine-id").unwrap_or_default();
    Settings {
        hash: xxhash_rust::xxh3::xxh3_64(
            [&token, domain, &config.initial_cluster_text()].join("\n").as_bytes(),
        ),
        others,
        joins_by_itself: config.can_join_by_itself(),
        machine: KeyOwner { name: config.name.clone(), peer_urls: config.own_peer_urls(), machine_id },
        has_automatic_address: config.peer_address_source.is_some(),
        restores: false,
        is_forced: force != Force::No,
        is_recovery: force == Force::Recovery,
    }
}

fn identity_of(cluster_id: u64, member_id: u64, peer_urls: Vec<String>) -> Identity {
    Identity { has_begun_alone: cluster_id == ids::cluster_id(&[member_id]), peer_urls }
}
