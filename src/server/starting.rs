//! The member as the HTTP server sees it.
//!
//! The HTTP server starts before the member does, because it can take minutes to find the other
//! members. Meanwhile `/health` already responds, and the requests of clients wait for
//! [`Backend::announced`].

use super::tls::TlsPorts;
use crate::auth::{Auth, TokenChange};
use crate::logging;
use crate::member::handle::Handle;
use crate::member::ids;
use crate::member::watch::ServerWatch;
use crate::member::{
    Backend, BackendError, ClockReading, Consistency, Member, MembersError, Metrics, Status, Summary,
    Traffic, V3Error, View, WatchRequest, WatchStream, Written,
};
use crate::replica::{MemberChange, MigrationStep};
use crate::store::{ClusterTime, Command, ErrorCode, Key, StoreError, v3};
use std::sync::Arc;
use std::time::SystemTime;
use tokio::sync::{SetOnce, watch};

/// A member that may not have started yet.
#[derive(Clone)]
pub(super) struct Frontend {
    started: Arc<SetOnce<Handle>>,
    /// What the member does or waits for until it has started.
    phase: watch::Receiver<String>,
    /// Whether this member creates the cluster, which has no users yet.
    is_founding: bool,
    tls: TlsPorts,
}

impl Frontend {
    pub(super) fn new(tls: TlsPorts, phase: watch::Receiver<String>, is_founding: bool) -> Self {
        Self { started: Arc::default(), phase, is_founding, tls }
    }

    /// The member has started.
    pub(super) fn set_started(&self, handle: Handle) {
        // It starts only once.
        let _ = self.started.set(handle);
    }

    fn started(&self) -> Result<&Handle, BackendError> {
        self.started.get().ok_or(BackendError::NoLeader)
    }
}

impl Backend for Frontend {
    type Watch = ServerWatch;

    async fn write(&self, command: Command) -> Result<Written, BackendError> {
        self.started()?.write(command).await
    }

    async fn write_for_client(&self, command: Command, auth_revision: u64) -> Result<Written, BackendError> {
        self.started()?.write_for_client(command, auth_revision).await
    }

    async fn change_auth(&self, auth: Auth) -> Result<bool, BackendError> {
        self.started()?.change_auth(auth).await
    }

    async fn change_tokens(&self, change: TokenChange) -> Result<bool, BackendError> {
        self.started()?.change_tokens(change).await
    }

    fn move_leader(&self, to: u64) -> Result<(), BackendError> {
        self.started()?.move_leader(to)
    }

    fn auth_if_changed(&self, revision: u64) -> Option<Arc<Auth>> {
        self.started().ok()?.auth_if_changed(revision)
    }

    fn knows_users(&self) -> bool {
        // The index is 0 until a joining member has received the state.
        self.started().map_or(self.is_founding, |handle| handle.summary().raft_index > 0)
    }

    async fn change_members(&self, change: MemberChange) -> Result<Member, MembersError> {
        self.started()?.change_members(change).await
    }

    async fn migrate(&self, step: MigrationStep) -> Result<(), BackendError> {
        self.started()?.migrate(step).await
    }

    async fn finish_upgrade(&self) -> Result<(), BackendError> {
        self.started()?.finish_upgrade().await
    }

    fn new_member_id(&self, peer_urls: &[String]) -> u64 {
        ids::added_member_id(peer_urls, SystemTime::now())
    }

    async fn read(&self, consistency: Consistency) -> Result<Arc<View>, BackendError> {
        self.started()?.read(consistency).await
    }

    async fn read_for_client(&self, consistency: Consistency, key: &Key) -> Result<Arc<View>, BackendError> {
        self.started()?.read_for_client(consistency, key).await
    }

    async fn read_v3(&self, consistency: Consistency) -> Result<Arc<View>, V3Error> {
        self.started()?.read_v3(consistency).await
    }

    async fn write_v3(&self, write: v3::Write) -> Result<v3::Applied, V3Error> {
        self.started()?.write_v3(write).await
    }

    fn watch_v3(&self) -> WatchStream {
        self.started().map(Handle::watch_v3).unwrap_or_default()
    }

    fn summary(&self) -> Arc<Summary> {
        self.started().map(Handle::summary).unwrap_or_default()
    }

    fn watch(&self, request: WatchRequest) -> Result<ServerWatch, StoreError> {
        let started = self.started();
        started
            .map_err(|error| StoreError::new(ErrorCode::RaftInternal, error.to_string(), 0))?
            .watch(request)
    }

    fn clock(&self) -> ClockReading {
        let unknown = |_| ClockReading { cluster: ClusterTime::default(), wall: SystemTime::now() };
        self.started().map_or_else(unknown, Handle::clock)
    }

    fn status(&self) -> Status {
        match self.started() {
            Ok(started) => started.status(),
            Err(_) => Status { start_phase: self.phase.borrow().clone(), ..Status::default() },
        }
    }

    async fn announced(&self) {
        self.started.wait().await.announced().await;
    }

    fn refusal(&self) -> Option<BackendError> {
        self.started().ok()?.refusal()
    }

    fn traffic(&self) -> Traffic {
        self.started().map(Handle::traffic).unwrap_or_default()
    }

    fn set_log_level(&self, level: &str) -> Result<(), String> {
        logging::set_level(level)
    }

    fn metrics(&self, metrics: &mut Metrics) {
        self.tls.write_metrics(metrics);
        if let Ok(started) = self.started() {
            started.metrics(metrics);
        }
    }
}
