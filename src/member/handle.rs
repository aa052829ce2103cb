//! The [`Handle`] that the HTTP server and embedding programs use to access the member.

use super::alarms::Alarms;
use super::core::clock::ClusterClock;
use super::core::context::KnownStatus;
use super::core::input::DriverInput;
use super::core::published::Published;
use super::core::request_queue::{Request, RequestQueue};
use super::core::slow_requests::SlowReads;
use super::disk::monitor::FreeSpace;
use super::ids;
use super::peers::connections::Peers;
use super::stats::{ServerStats, write_alarms, write_disk_state, write_v3_metrics};
use super::watch::{ServerWatch, WatchDispatcher};
use crate::auth::{Auth, TokenChange};
use crate::member::{
    Alarm, Backend, BackendError, ClockReading, Consistency, Member, MembersError, Metrics, Status, Summary,
    Traffic, V3Error, View, WatchRequest, WatchStream, Written,
};
use crate::replica::{Input, MemberChange, MigrationStep, V3_VERSION};
use crate::store::{Command, Event, Key, Node, StoreError, v3};
use arc_swap::ArcSwap;
use bytes::Bytes;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime};
use tokio::sync::mpsc::{self, error::TrySendError};
use tokio::sync::{oneshot, watch};

/// How long a request waits for the v3 API if that is about to start, and how often it checks.
const V3_START_WAIT: Duration = Duration::from_secs(2);
const V3_START_POLL: Duration = Duration::from_millis(20);

/// Sends requests to a running member. Clones are cheap and refer to the same member.
#[derive(Clone)]
pub struct Handle(Arc<Shared>);

pub(crate) struct Shared {
    pub driver: mpsc::Sender<DriverInput>,
    pub requests: Arc<RequestQueue>,
    pub published: Arc<Published>,
    pub status: Arc<ArcSwap<KnownStatus>>,
    pub client_urls_known: watch::Receiver<bool>,
    pub watches: Arc<WatchDispatcher>,
    pub clock: Arc<ClusterClock>,
    pub stats: Arc<ServerStats>,
    pub space: Arc<FreeSpace>,
    pub alarms: Arc<Alarms>,
    pub peers: Peers,
    pub slow_reads: SlowReads,
}

impl Handle {
    pub(crate) fn new(shared: Shared) -> Self {
        Self(Arc::new(shared))
    }

    fn send(&self, input: DriverInput) -> Result<(), BackendError> {
        self.0.driver.try_send(input).map_err(|error| match error {
            TrySendError::Full(_) => BackendError::Overloaded,
            TrySendError::Closed(_) => BackendError::Stopped,
        })
    }

    async fn submit_write(
        &self,
        command: Command,
        auth_revision: Option<u64>,
    ) -> Result<Written, BackendError> {
        command.check_size()?;
        let (reply, answer) = oneshot::channel();
        self.0.requests.submit(Request::Write {
            command,
            auth_revision,
            submitted: Instant::now(),
            reply,
        })?;
        answer.await.unwrap_or(Err(BackendError::Stopped))
    }

    /// Also returns when the core thread took the read from the queue.
    async fn submit_read(&self, consistency: Consistency) -> Result<(Arc<View>, Instant), BackendError> {
        let (reply, answer) = oneshot::channel();
        self.0.requests.submit(Request::Read { reply, fail_fast: consistency == Consistency::FailFast })?;
        answer.await.unwrap_or(Err(BackendError::Stopped))
    }

    /// Waits for the entry that starts v3. It follows the end of an upgrade or a migration, or the start of
    /// a majority of a new cluster.
    async fn await_v3(&self, consistency: Consistency) -> Result<Arc<View>, V3Error> {
        let deadline = Instant::now() + V3_START_WAIT;
        loop {
            let view = self.read(consistency).await?;
            let summary = &view.summary;
            if summary.revision > 0 {
                return Ok(view);
            }
            let is_founding = summary.members.values().any(|member| member.client_urls.is_empty());
            let is_migrating = summary.migration.as_ref().is_some_and(|migration| !migration.is_finished());
            let may_start = (is_founding || summary.enabled_version >= V3_VERSION) && !is_migrating;
            if !may_start || Instant::now() >= deadline {
                return Err(v3::Error::NotStarted.into());
            }
            tokio::time::sleep(V3_START_POLL).await;
        }
    }

    /// Sets a key, optionally with a time to live. Returns when a quorum has the write on disk.
    ///
    /// # Errors
    /// The store rejected the write, or no quorum answered in time.
    pub async fn set(
        &self,
        key: &str,
        value: impl Into<Bytes>,
        ttl: Option<Duration>,
    ) -> Result<Arc<Event>, BackendError> {
        let ttl = ttl.map(|ttl| u64::try_from(ttl.as_millis()).unwrap_or(u64::MAX));
        let key = Key::parse(key.as_bytes());
        let command = Command::Set { key, value: value.into(), dir: false, ttl, refresh: false };
        Ok(self.write(command).await?.event)
    }

    /// Reads a key. The read is linearizable: it sees every write that was acknowledged before.
    ///
    /// # Errors
    /// The key does not exist, or no quorum answered in time.
    pub async fn get(&self, key: &str) -> Result<Node, BackendError> {
        let view = self.read(Consistency::Linearizable).await?;
        Ok(Node::clone(&*view.store.get(&Key::parse(key.as_bytes()))?))
    }

    /// Announces the name and client URLs of this member to the cluster. Retries until the log
    /// entry is applied, and then sets `done`. Ends early if the member stops.
    pub(crate) async fn announce(
        self,
        name: String,
        client_urls: Vec<String>,
        mut stopped: watch::Receiver<bool>,
        done: watch::Sender<bool>,
    ) {
        let announced = async {
            while !self.try_announce(name.clone(), client_urls.clone()).await {
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        };
        tokio::select! {
            () = announced => drop(done.send_replace(true)),
            _ = stopped.wait_for(|stop| *stop) => {}
        }
    }

    async fn try_announce(&self, name: String, client_urls: Vec<String>) -> bool {
        let (reply, answer) = oneshot::channel();
        self.send(DriverInput::Announce { name, client_urls, reply }).is_ok() && answer.await.unwrap_or(false)
    }
}

/// Runs the reads of a writing transaction on a blocking thread. Dropping the future cancels them. The
/// front end limits the number of such transactions.
async fn long_read<T: Send + 'static>(
    read: impl FnOnce(&v3::Cancellation) -> Result<T, v3::Error> + Send + 'static,
) -> Result<T, V3Error> {
    let (read, _cancels) = v3::Cancellation::guard(read);
    Ok(tokio::task::spawn_blocking(read).await.map_err(|_| BackendError::Stopped)??)
}

impl Backend for Handle {
    type Watch = ServerWatch;

    async fn write(&self, command: Command) -> Result<Written, BackendError> {
        self.submit_write(command, None).await
    }

    async fn write_for_client(&self, command: Command, auth_revision: u64) -> Result<Written, BackendError> {
        self.submit_write(command, Some(auth_revision)).await
    }

    async fn change_auth(&self, auth: Auth) -> Result<bool, BackendError> {
        let (reply, answer) = oneshot::channel();
        self.send(DriverInput::ChangeAuth { auth: Box::new(auth), reply })?;
        answer.await.unwrap_or(Err(BackendError::Stopped))
    }

    async fn change_tokens(&self, change: TokenChange) -> Result<bool, BackendError> {
        let (reply, answer) = oneshot::channel();
        self.send(DriverInput::ChangeTokens { change, reply })?;
        answer.await.unwrap_or(Err(BackendError::Stopped))
    }

    fn move_leader(&self, to: u64) -> Result<(), BackendError> {
        self.send(DriverInput::Replica(Input::MoveLeader { to }))
    }

    fn auth_if_changed(&self, revision: u64) -> Option<Arc<Auth>> {
        self.0.published.auth_if_changed(revision)
    }

    async fn change_members(&self, change: MemberChange) -> Result<Member, MembersError> {
        if let Some(refusal @ BackendError::Removed) = self.refusal() {
            return Err(refusal.into());
        }
        let removed_self = match change {
            MemberChange::Remove { id } if id == self.status().id => self.summary().members.get(&id).cloned(),
            _ => None,
        };
        let (reply, answer) = oneshot::channel();
        self.send(DriverInput::ChangeMembers { change, reply })?;
        match (answer.await.unwrap_or(Err(BackendError::Stopped.into())), removed_self) {
            // This member may not receive the log entry that removes it. It then notices the
            // removal when the others reject its connections, and the request fails with this
            // error.
            (Err(MembersError::Backend(BackendError::Removed)), Some(member)) => Ok(member),
            (answer, _) => answer,
        }
    }

    async fn migrate(&self, step: MigrationStep) -> Result<(), BackendError> {
        let (reply, answer) = oneshot::channel();
        self.send(DriverInput::Migrate { step, reply })?;
        answer.await.unwrap_or(Err(BackendError::Stopped))
    }

    async fn finish_upgrade(&self) -> Result<(), BackendError> {
        let (reply, answer) = oneshot::channel();
        self.send(DriverInput::FinishUpgrade { reply })?;
        if answer.await.unwrap_or(false) { Ok(()) } else { Err(BackendError::Timeout) }
    }

    fn new_member_id(&self, peer_urls: &[String]) -> u64 {
        ids::added_member_id(peer_urls, SystemTime::now())
    }

    async fn read(&self, consistency: Consistency) -> Result<Arc<View>, BackendError> {
        if let Some(refusal) = self.refusal() {
            return Err(refusal);
        }
        if consistency == Consistency::Local {
            return self.0.published.view().await;
        }
        self.submit_read(consistency).await.map(|(view, _)| view)
    }

    async fn read_for_client(&self, consistency: Consistency, key: &Key) -> Result<Arc<View>, BackendError> {
        if consistency == Consistency::Local || self.refusal().is_some() {
            return self.read(consistency).await;
        }
        let submitted = Instant::now();
        let answer = self.submit_read(consistency).await;
        self.0.slow_reads.end(key, submitted, answer.as_ref().ok().map(|(_, taken)| *taken));
        answer.map(|(view, _)| view)
    }

    async fn read_v3(&self, consistency: Consistency) -> Result<Arc<View>, V3Error> {
        let view = self.read(consistency).await?;
        if view.summary.revision > 0 { Ok(view) } else { Box::pin(self.await_v3(consistency)).await }
    }

    async fn write_v3(&self, mut write: v3::Write) -> Result<v3::Applied, V3Error> {
        write.check_size()?;
        let mut history = None;
        if write.reads_history() || self.summary().revision == 0 {
            let view = self.read_v3(Consistency::Linearizable).await?;
            write.readable = (view.store.oldest_revision(), view.store.revision());
            if let v3::Command::Txn(txn) = write.command.clone() {
                let view = Arc::clone(&view);
                long_read(move |stop| view.store.check_old_ranges(&txn, stop)).await?;
            }
            history = Some(view);
        }
        let (reply, answer) = oneshot::channel();
        self.0.requests.submit(Request::WriteV3 { write, submitted: Instant::now(), reply })?;
        let mut applied = answer.await.map_err(|_| BackendError::Stopped)??;
        if applied.is_complete() {
            return Ok(applied);
        }
        long_read(move |stop| {
            applied.complete_until(history.as_ref().map(|view| &view.store), stop).map(|()| applied)
        })
        .await
    }

    fn watch_v3(&self) -> WatchStream {
        self.0.watches.ranges.open()
    }

    fn summary(&self) -> Arc<Summary> {
        self.0.published.summary()
    }

    fn watch(&self, request: WatchRequest) -> Result<ServerWatch, StoreError> {
        ServerWatch::begin(&self.0.watches, request, self.clock())
    }

    fn clock(&self) -> ClockReading {
        self.0.clock.read()
    }

    fn status(&self) -> Status {
        let known = self.0.status.load();
        let mut status = Status {
            leader_uptime: known.leader_since.elapsed(),
            healthy: known.status.healthy && *self.0.client_urls_known.borrow(),
            free_disk_bytes: Some(self.0.space.free_bytes()),
            leader_contact: self.0.clock.since_leader_contact(),
            core_delay: self.0.clock.driver_delay(),
            ..known.status.clone()
        };
        status.alarms.extend(self.0.alarms.all().filter_map(|(alarm, active)| active.then_some(alarm)));
        status
    }

    async fn announced(&self) {
        // An error means that the member has stopped. Every request will say so.
        let _ = self.0.client_urls_known.clone().wait_for(|known| *known).await;
    }

    fn refusal(&self) -> Option<BackendError> {
        let active = |alarm: &AtomicBool| alarm.load(Ordering::Relaxed);
        let alarms = &self.0.alarms;
        match () {
            () if active(&alarms.diverged) => Some(BackendError::Corrupt),
            () if active(&alarms.removed) => Some(BackendError::Removed),
            () if active(&alarms.suspended) => Some(BackendError::Suspended),
            () => None,
        }
    }

    fn traffic(&self) -> Traffic {
        self.0.peers.traffic()
    }

    fn metrics(&self, metrics: &mut Metrics) {
        let (peers, space) = (self.0.peers.connected() as f64, &self.0.space);
        self.0.stats.write_metrics(metrics);
        write_v3_metrics(metrics, &self.summary(), &self.0.watches.ranges);
        for (name, help, value) in [
            ("quorate_peers_connected", "Number of members that this one has a connection to.", peers),
            (
                "quorate_disk_free_bytes",
                "Free space of the data directory's file system.",
                space.free_bytes() as f64,
            ),
            (
                "quorate_disk_reserve_bytes",
                "Writes are refused if less space than this is free.",
                space.reserve_bytes() as f64,
            ),
        ] {
            metrics.gauge(name, help, value);
        }
        write_disk_state(metrics, self.0.status.load().status.disk);
        let refused = self.0.status.load().status.alarms.contains(&Alarm::WritesRefused);
        write_alarms(metrics, self.0.alarms.all().chain([(Alarm::WritesRefused, refused)]));
    }
}
