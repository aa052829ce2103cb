//! Copies the keys while this member is the leader.
//!
//! A copier continues where the replicated state ends, so each of them can be killed at any time:
//! 1. It claims the migration, and follows the changes after the last one in the state.
//! 2. If the state does not contain all keys yet, or if changes were lost because etcd keeps only
//!    1,000 events, it reads all keys and imports the differences.
//! 3. When the operator requests the cut-over, it reads all keys again, because refreshed TTLs are
//!    in no event, and ends the migration.
//!
//! If it fails, it puts the reason into the state, which also ends a cut-over (`failure`). If the etcd has lost its
//! data (`continuity`), nothing is copied any more, and only a forced cut-over or an abort ends the migration.
//!
//! The changes that arrive during a listing wait in memory. To compare a listing of index 90 with
//! the copy, the copier first applies the changes up to 90, and no others.

use super::compare::{Found, compare, imported_event, is_copied};
use super::continuity::{Census, LastEvent, SOURCE_LOST, STOPPED_COPIER, has_lost_source};
use super::etcd::{Etcd, EtcdError, Listing, PROBE_INTERVAL};
use super::events::follow;
use super::failure::{self, is_forced};
use super::hidden::{Named, hidden_keys, hidden_parts, notes};
use super::queue::{Change, Receiver, queue};
use crate::member::{BackendError, Consistency, Handle, Summary};
use crate::replica::{
    Import, Migration, MigrationCutOver, MigrationFailure, MigrationFinish, MigrationPhase, MigrationStep,
};
use crate::store::Key;
use crate::system::supervisor;
use crate::tls::TlsFiles;
use futures_util::{StreamExt as _, stream};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout, timeout_at};

/// How often a member of a migrating cluster checks whether it must copy, and how long a copier waits for a change.
const INTERVAL: Duration = Duration::from_millis(100);

/// Pause after a failure.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// How long a copier waits for a change that the etcd must send. Longer than a request to a member
/// that does not answer.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(10);

/// Memory for the changes that wait, in bytes. If it is full, etcd may forget some before they are
/// read, and all keys are read again.
const CHANGES_BYTES_MAX: u32 = 64 << 20;

/// Size of the imported data in one log entry, in bytes. A single value may be larger.
const IMPORT_BYTES: usize = 256 << 10;

/// How long a cut-over may take. Meanwhile, the requests of clients wait. If the etcd does not answer
/// in this time, it is lost.
const CUT_OVER_TIMEOUT: Duration = Duration::from_secs(20);

/// The index of the etcd must not change for this time before the last comparison. Requests that
/// were already on their way arrive before.
const QUIET: Duration = Duration::from_millis(50);

/// Number of hidden directories that are read at the same time. The etcd needs a write to its disk for
/// each group of reads.
const LISTINGS_MAX: usize = 32;

/// Number of attempts to find the etcd quiet, and to read all of its keys at one index.
const ATTEMPTS: usize = 10;

/// If the etcd is lost, its clients may have seen indexes of changes that were not copied. The new
/// cluster continues this much later, so that indexes do not go back for them.
const LOST_INDEXES: u64 = 1_000_000;

/// If the etcd is lost, nobody knows which TTLs its clients have refreshed. No key expires before this
/// time, so that they can refresh it again.
const LOST_TTL_MIN: Duration = Duration::from_secs(60);

/// Why a copier ended.
#[derive(Debug, thiserror::Error)]
enum CopyError {
    #[error(transparent)]
    Etcd(#[from] EtcdError),
    #[error(transparent)]
    Backend(#[from] BackendError),
    /// Another member copies now, or the migration has ended.
    #[error("another member continues")]
    Replaced,
    #[error("{SOURCE_LOST}")]
    SourceLost,
    #[error("{0}")]
    Failed(String),
}

/// Copies whenever this member leads a cluster with an unfinished migration. Never returns. `tls`
/// contains the files of the client port.
pub(crate) async fn run(member: Handle, tls: TlsFiles) {
    loop {
        member.migrating().await;
        sleep(INTERVAL).await;
        let status = member.status();
        let leads = status.is_leader();
        let Some(migration) = unfinished(&member.summary()).filter(|_| leads) else { continue };
        let ended = if is_forced(&migration) && migration.phase() == MigrationPhase::Copying {
            resume_forced(&member).await
        } else if has_lost_source(&migration) {
            without_source(&member, &migration).await
        } else {
            copy(&member, &tls).await
        };
        match ended {
            Ok(()) | Err(CopyError::Replaced) => {}
            Err(error) => {
                tracing::warn!(%error, "copying the keys of the etcd was interrupted");
                sleep(RETRY_AFTER).await;
            }
        }
    }
}

fn unfinished(summary: &Summary) -> Option<Arc<Migration>> {
    summary.migration.clone().filter(|migration| !migration.is_finished())
}

/// Requests a forced cut-over again that a report has overtaken.
async fn resume_forced(member: &Handle) -> Result<(), CopyError> {
    // A new leader may not have applied yet that the cut-over has failed, or that the migration was aborted.
    let summary = Arc::clone(&member.read(Consistency::Linearizable).await?.summary);
    if unfinished(&summary).is_some_and(|migration| is_forced(&migration)) {
        member.migrate(MigrationStep::CutOver(MigrationCutOver { force: true })).await?;
    }
    Ok(())
}

/// Copies until another member does so, or until a cut-over has succeeded or failed.
async fn copy(member: &Handle, tls: &TlsFiles) -> Result<(), CopyError> {
    // A new leader may not have applied yet that its predecessor has stopped the migration.
    let summary = Arc::clone(&member.read(Consistency::Linearizable).await?.summary);
    let Some(before) = unfinished(&summary).filter(|migration| !has_lost_source(migration)) else {
        return Ok(());
    };
    let id = rand::random_range(..STOPPED_COPIER);
    member.migrate(MigrationStep::Claim(id)).await?;
    let Err(error) = copy_as(id, member, tls).await else { return Ok(()) };
    let migration = unfinished(&member.summary()).filter(|migration| migration.copier == id);
    let migration = migration.ok_or(CopyError::Replaced)?;
    if matches!(error, CopyError::SourceLost) {
        member.migrate(MigrationStep::Claim(STOPPED_COPIER)).await?;
        return Err(error);
    }
    // A copier that began before a forced cut-over may have waited for an etcd that this cut-over can do without.
    let ends_forced = is_forced(&before) || matches!(error, CopyError::Failed(_));
    if let Some(reason) = failure::reason(&migration, &error.to_string(), ends_forced) {
        member.migrate(MigrationStep::Fail(MigrationFailure { copier: id, reason })).await?;
    }
    Err(error)
}

/// Ends a cut-over after the etcd has lost its data. A forced one takes what was copied before.
async fn without_source(member: &Handle, migration: &Migration) -> Result<(), CopyError> {
    if migration.phase() != MigrationPhase::CuttingOver {
        return Ok(());
    }
    if migration.force {
        let finish =
            without_etcd("The etcd has lost its data", member.summary().index, migration.is_complete);
        return take_over(member, MigrationFinish { copier: STOPPED_COPIER, ..finish }).await;
    }
    if let Some(reason) = failure::reason(migration, SOURCE_LOST, false) {
        member.migrate(MigrationStep::Fail(MigrationFailure { copier: STOPPED_COPIER, reason })).await?;
    }
    Ok(())
}

async fn take_over(member: &Handle, finish: MigrationFinish) -> Result<(), CopyError> {
    let last_index = finish.last_index;
    member.migrate(MigrationStep::Finish(finish)).await?;
    if unfinished(&member.summary()).is_some() {
        return Err(CopyError::Replaced);
    }
    tracing::info!(last_index, "the cluster has taken over from the etcd");
    Ok(())
}

/// The step that takes over a copy of `last_index` without a last comparison.
fn without_etcd(reason: &str, last_index: u64, is_complete: bool) -> MigrationFinish {
    let missing = if is_complete { "" } else { ". The copy was not complete, so some keys are missing" };
    let report = format!(
        "{reason}. The keys are those of index {last_index}, and each TTL begins again with at least \
         {LOST_TTL_MIN:?}. Later changes are lost{missing}"
    );
    MigrationFinish {
        last_index,
        report,
        first_event: last_index + LOST_INDEXES,
        ttl_min_ms: LOST_TTL_MIN.as_millis() as u64,
        ..MigrationFinish::default()
    }
}

/// Copies after the migration was claimed with this id.
async fn copy_as(id: u64, member: &Handle, tls: &TlsFiles) -> Result<(), CopyError> {
    let summary = member.summary();
    let migration = unfinished(&summary).ok_or(CopyError::Replaced)?;
    let etcd = Arc::new(Etcd::new(&migration.from, &migration.authorization, tls)?);
    let (seen, is_complete) = (summary.index, migration.is_complete);
    tracing::info!(from = migration.from.join(","), index = seen, "copying the keys of an etcd");
    let (sender, changes) = queue(CHANGES_BYTES_MAX);
    let mut follower = JoinSet::new(); // ends the tasks when it is dropped
    let followed = Arc::clone(&etcd);
    let latest =
        member.read(Consistency::Local).await?.store.history().last().map(|event| LastEvent::of_copy(event));
    follower.spawn(supervisor::task("follow-etcd", async move {
        follow(&followed, seen + 1, latest, &sender).await;
    }));
    let probed = Arc::clone(&etcd);
    follower.spawn(supervisor::task("probe-etcd", async move {
        loop {
            probed.probe().await;
            sleep(PROBE_INTERVAL).await;
        }
    }));
    Copier { member, etcd, id, changes, held: None, seen, is_complete, named: Named::default() }.run().await
}

/// What happens if a listing lacks keys of the copy. None is removed before all listings are counted.
enum Removals<'a> {
    /// Counts the listing, and imports it only if it lacks nothing.
    Postpone(&'a mut Census),
    /// This is the last listing to count. Fails if all of them together show a loss.
    Check(Census),
    Apply,
}

struct Copier<'a> {
    member: &'a Handle,
    etcd: Arc<Etcd>,
    /// See [`MigrationStep::Claim`].
    id: u64,
    changes: Receiver,
    /// A change that must not be applied before a comparison.
    held: Option<Change>,
    /// All changes up to this index are applied.
    seen: u64,
    /// Whether the state contains all keys that can be seen.
    is_complete: bool,
    named: Named,
}

impl Copier<'_> {
    async fn run(&mut self) -> Result<(), CopyError> {
        loop {
            let migration = self.migration()?;
            if migration.phase() == MigrationPhase::CuttingOver {
                return self.cut_over(&migration).await;
            }
            // The report of an earlier copier has overtaken the cut-over, so `run` must request it again.
            if is_forced(&migration) {
                return Ok(());
            }
            if !self.is_complete {
                self.import_differences(&migration, false).await?;
                self.is_complete = true;
                self.import(Import::default()).await?;
            }
            if !self.copy_hidden_key().await? {
                self.apply_changes(u64::MAX).await?;
            }
        }
    }

    /// Copies one hidden path that a note or an event has named. Returns `false` if there is none.
    async fn copy_hidden_key(&mut self) -> Result<bool, CopyError> {
        let note = notes(&self.member.read(Consistency::Local).await?.store).next();
        let paths: Vec<Key> = match &note {
            Some((_, path)) => hidden_parts(path).collect(),
            None => self.named.unlisted.pop_first().into_iter().collect(),
        };
        for path in &paths {
            // Removals wait for a comparison of all keys, which would notice that the etcd has lost its data.
            let (listing, census) = (self.etcd.list(&path.to_string()).await?, &mut Census::default());
            self.import_listing(
                path.clone(),
                listing,
                false,
                Removals::Postpone(census),
                &mut Found::default(),
            )
            .await?;
        }
        self.remove(note.map(|(key, _)| key).as_slice()).await?;
        Ok(!paths.is_empty())
    }

    async fn remove(&self, keys: &[Key]) -> Result<(), CopyError> {
        for keys in keys.chunks(1000) {
            let removed = keys.iter().map(Key::to_bytes).collect();
            self.import(Import { removed, ..Import::default() }).await?;
        }
        Ok(())
    }

    /// The migration, unless another copier has claimed it.
    fn migration(&self) -> Result<Arc<Migration>, CopyError> {
        let migration = unfinished(&self.member.summary());
        migration.filter(|migration| migration.copier == self.id).ok_or(CopyError::Replaced)
    }

    async fn import(&self, import: Import) -> Result<(), CopyError> {
        let import = Import { copier: self.id, is_complete: self.is_complete, ..import };
        self.member.migrate(MigrationStep::Import(import)).await?;
        self.migration().map(drop)
    }

    /// Applies the changes up to `index`, which the etcd has reached. Fails if they do not arrive, for
    /// example because the etcd was lost.
    async fn catch_up(&mut self, index: u64) -> Result<(), CopyError> {
        let mut last_progress = Instant::now();
        loop {
            self.migration()?;
            let seen = self.seen;
            if seen >= index {
                return Ok(());
            }
            self.apply_changes(index).await?;
            if self.seen != seen {
                last_progress = Instant::now();
            } else if last_progress.elapsed() > PROGRESS_TIMEOUT {
                let reason = format!("the change after index {seen} does not arrive");
                return Err(EtcdError::Unreachable(reason).into());
            }
        }
    }

    /// Like [`Self::catch_up`], for an index that was read with a quorum after the last change was applied.
    async fn catch_up_with_quorum(&mut self, index: u64) -> Result<(), CopyError> {
        if index < self.seen {
            return Err(CopyError::SourceLost);
        }
        self.catch_up(index).await
    }

    /// Applies the changes that have arrived, up to the index `last`. Waits for the first one, but
    /// not for long.
    async fn apply_changes(&mut self, last: u64) -> Result<(), CopyError> {
        let mut import = Import::default();
        let mut bytes = 0;
        let mut next = match self.held.take() {
            Some(change) => Some(change),
            None => timeout(INTERVAL, self.changes.recv()).await.ok().flatten(),
        };
        while let Some(change) = next {
            let is_alone = matches!(change, Change::Restart(_) | Change::Lost(_));
            if is_alone && import.index > 0 {
                self.held = Some(change); // needs a step of its own
                break;
            }
            if !is_alone && change.index() > last {
                self.held = Some(change);
                import.index = last;
                break;
            }
            import.index = change.index();
            match change {
                Change::Event(event) if is_copied(&Key::parse(event.node.key.as_bytes())) => {
                    self.named.add_event(&Key::parse(event.node.key.as_bytes()), event.node.dir);
                    let event = imported_event(&event);
                    bytes += prost::Message::encoded_len(&event);
                    import.events.push(event);
                }
                Change::Event(_) | Change::Seen(_) => {}
                Change::Restart(first) => {
                    import.first_event = first;
                    self.is_complete = false;
                }
                Change::Lost(_) => return Err(CopyError::SourceLost),
            }
            next = if bytes < IMPORT_BYTES { self.changes.try_recv() } else { None };
        }
        if import.index > 0 {
            self.seen = import.index;
            self.import(import).await?;
        }
        Ok(())
    }

    /// Reads all keys, and imports what differs from the copy. With `ttls`, this includes the
    /// remaining TTLs.
    async fn import_differences(&mut self, migration: &Migration, ttls: bool) -> Result<Found, CopyError> {
        // The events show which hidden keys exist.
        let index = self.etcd.index(true).await?;
        self.catch_up_with_quorum(index).await?;
        let view = self.member.read(Consistency::Local).await?;
        let mut hidden: BTreeSet<Key> = hidden_keys(&view.store).collect();
        hidden.extend(migration.also.iter().map(|path| Key::parse(path.as_bytes())));
        let (notes, noted): (Vec<Key>, Vec<Key>) = notes(&view.store).unzip();
        hidden.extend(noted.iter().flat_map(hidden_parts));
        hidden.append(&mut self.named.unlisted);
        drop(view);
        let mut found = Found::default();
        let etcd = Arc::clone(&self.etcd);
        let list = |path: Key| async { (etcd.list(&path.to_string()).await, path) };
        let mut listings = stream::iter(hidden.into_iter().map(list)).buffered(LISTINGS_MAX);
        let (mut postponed, mut census) = (Vec::new(), Census::default());
        while let Some((listing, path)) = listings.next().await {
            let listing = listing?;
            if !listing.nodes.is_empty() && is_copied(&path) {
                found.hidden.push(path.to_string());
            }
            if !self
                .import_listing(path.clone(), listing, ttls, Removals::Postpone(&mut census), &mut found)
                .await?
            {
                postponed.push(path);
            }
        }
        // The root comes last, because it takes longest. So all are read at nearly the same time.
        let listing = etcd.list("/").await?;
        self.import_listing(Key::root(), listing, ttls, Removals::Check(census), &mut found).await?;
        // These remove keys, so they have waited until the root has shown that the etcd has not lost its data.
        for path in postponed {
            let listing = etcd.list(&path.to_string()).await?;
            self.import_listing(path, listing, ttls, Removals::Apply, &mut found).await?;
        }
        self.remove(&notes).await?;
        Ok(found)
    }

    /// Returns `false` and imports nothing if the listing is postponed.
    async fn import_listing(
        &mut self,
        path: Key,
        mut listing: Listing,
        ttls: bool,
        removals: Removals<'_>,
        found: &mut Found,
    ) -> Result<bool, CopyError> {
        self.catch_up(listing.index).await?;
        while self.seen != listing.index {
            // The copy contains later changes already.
            listing = self.etcd.list(&path.to_string()).await?;
            self.catch_up_with_quorum(listing.index).await?;
        }
        found.indexes.insert(listing.index);
        let view = self.member.read(Consistency::Local).await?;
        let compared = tokio::task::spawn_blocking(move || {
            let differences = compare(&view.store, &path, &listing, ttls);
            (Census::of(&view.store, &listing, &differences.removed), differences)
        });
        let (counted, differences) = compared.await.map_err(|error| CopyError::Failed(error.to_string()))?;
        match removals {
            Removals::Postpone(census) => {
                census.add(&counted);
                if !differences.removed.is_empty() {
                    return Ok(false);
                }
            }
            Removals::Check(mut census) => {
                census.add(&counted);
                if census.shows_loss() {
                    tracing::warn!("the etcd lacks most keys of the copy");
                    return Err(CopyError::SourceLost);
                }
            }
            Removals::Apply => {}
        }
        found.refreshed += differences.refreshed;
        found.corrected += differences.nodes.len() + differences.removed.len() - differences.refreshed;
        self.remove(&differences.removed).await?;
        let (mut nodes, mut bytes) = (Vec::new(), 0);
        for node in differences.nodes {
            bytes += prost::Message::encoded_len(&node);
            nodes.push(node);
            if bytes >= IMPORT_BYTES {
                self.import(Import { nodes: std::mem::take(&mut nodes), ..Import::default() }).await?;
                bytes = 0;
            }
        }
        if !nodes.is_empty() {
            self.import(Import { nodes, ..Import::default() }).await?;
        }
        Ok(true)
    }

    /// Ends the migration.
    async fn cut_over(&mut self, migration: &Migration) -> Result<(), CopyError> {
        let deadline = Instant::now() + CUT_OVER_TIMEOUT;
        let finish = match self.wait_for_quorum(migration.force, deadline).await {
            Ok(()) => {
                let compared = timeout_at(deadline, self.compare_quiet(migration)).await;
                let too_long = format!("the last comparison took longer than {CUT_OVER_TIMEOUT:?}");
                let found = compared.map_err(|_| CopyError::Failed(too_long))??;
                MigrationFinish {
                    last_index: self.seen,
                    report: found.report(),
                    ..MigrationFinish::default()
                }
            }
            Err(error @ (EtcdError::Unreachable(_) | EtcdError::NoQuorum(_))) if migration.force => {
                self.finish_without_etcd(&error).await?
            }
            Err(error) => return Err(error.into()),
        };
        take_over(self.member, MigrationFinish { copier: self.id, ..finish }).await
    }

    /// Checks that the etcd answers. With `force`, tries until the deadline, because the etcd may just
    /// elect a leader.
    async fn wait_for_quorum(&self, force: bool, deadline: Instant) -> Result<(), EtcdError> {
        loop {
            let Ok(answer) = timeout_at(deadline, self.etcd.index(true)).await else {
                self.etcd.index(false).await?;
                return Err(EtcdError::NoQuorum("a member answers, but only from its own state".to_owned()));
            };
            match answer {
                Err(EtcdError::Unreachable(_) | EtcdError::NoQuorum(_))
                    if force && Instant::now() + RETRY_AFTER < deadline =>
                {
                    sleep(RETRY_AFTER).await;
                }
                answer => return answer.map(drop),
            }
        }
    }

    /// Takes over what was copied from a lost etcd.
    async fn finish_without_etcd(&mut self, error: &EtcdError) -> Result<MigrationFinish, CopyError> {
        loop {
            let seen = self.seen;
            self.apply_changes(u64::MAX).await?;
            if self.seen == seen {
                break;
            }
        }
        Ok(without_etcd(&error.to_string(), self.seen, self.is_complete))
    }

    /// Compares all keys at one index, after the requests that were on their way have arrived.
    async fn compare_quiet(&mut self, migration: &Migration) -> Result<Found, CopyError> {
        for _ in 0..ATTEMPTS {
            let index = self.etcd.index(true).await?;
            sleep(QUIET).await;
            if !migration.force && self.etcd.index(true).await? != index {
                continue;
            }
            let found = self.import_differences(migration, true).await?;
            if found.indexes.len() == 1 || migration.force {
                return Ok(found);
            }
        }
        Err(CopyError::Failed("the keys of the etcd still change: clients write to it directly".to_owned()))
    }
}
