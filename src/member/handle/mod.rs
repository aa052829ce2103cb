//! The [`Handle`] through which the front end, a migration and an embedding program use the member.
//!
//! The client port opens before the member runs, because it can take minutes to find the other
//! members. So a handle begins in the state "starting": it reports its status, and requests fail
//! with [`BackendError::NoLeader`]. The front end lets clients wait for [`Handle::announced`].

mod archive;
mod changes;
mod keys;
mod recovery;
mod reports;
mod trial;

pub(crate) use archive::{LogError, SharedLog};
pub(crate) use recovery::Leftovers;

use super::alarms::Alarms;
use super::disk::monitor::FreeSpace;
use super::driver::clock::ClusterClock;
use super::driver::context::KnownStatus;
use super::driver::input::DriverInput;
use super::driver::published::Published;
use super::driver::request_queue::RequestQueue;
use super::driver::slow_requests::SlowReads;
use super::end::{ServerError, StopCause};
use super::error::BackendError;
use super::long_work::LongWork;
use super::peers::connections::Peers;
use super::stats::ServerStats;
use super::watch::WatchDispatcher;
use crate::system::supervisor::Supervisor;
use arc_swap::{ArcSwap, ArcSwapOption};
use bytes::Bytes;
use hyper::{Request, Response};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::{SetOnce, mpsc, oneshot, watch};

/// Sends requests to a member. Clones are cheap and refer to the same member.
#[derive(Clone)]
pub struct Handle(Arc<Shared>);

struct Shared {
    /// Not set while the member starts.
    running: SetOnce<Running>,
    /// What the member does or waits for while it starts.
    phase: watch::Receiver<String>,
    /// Whether this member creates the cluster, which has no users yet.
    is_founding: bool,
    /// Whether the start has had to wait for the disk.
    waits_for_disk: AtomicBool,
    token_problem: ArcSwapOption<super::TokenProblem>,
    leftovers: ArcSwap<Leftovers>,
    first_healing: SetOnce<crate::replica::HealingSettings>,
    long_work: LongWork,
    supervisor: Supervisor,
}

/// The parts of a member whose threads are running.
pub(crate) struct Running {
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
    pub log: SharedLog,
}

impl Handle {
    /// Creates the handle of a member that starts. `phase` describes what it does or waits for.
    pub fn starting(phase: watch::Receiver<String>, is_founding: bool) -> Self {
        Self(Arc::new(Shared {
            running: SetOnce::new(),
            phase,
            is_founding,
            waits_for_disk: AtomicBool::new(false),
            token_problem: ArcSwapOption::empty(),
            leftovers: ArcSwap::default(),
            first_healing: SetOnce::new(),
            long_work: LongWork::new(),
            supervisor: Supervisor::current(),
        }))
    }

    pub(crate) fn set_running(&self, running: Running) {
        assert!(self.0.running.set(running).is_ok(), "a member starts only once");
    }

    pub(crate) fn is_running(&self) -> bool {
        self.0.running.initialized()
    }

    /// Raises [`Alarm::DiskFailed`](super::Alarm::DiskFailed) until the member runs.
    pub(crate) fn set_waits_for_disk(&self) {
        self.0.waits_for_disk.store(true, Ordering::Relaxed);
    }

    pub(crate) fn waits_for_disk(&self) -> bool {
        self.0.waits_for_disk.load(Ordering::Relaxed) && !self.is_running()
    }

    pub(crate) fn long_work(&self) -> &LongWork {
        &self.0.long_work
    }

    /// For long-lived tasks that a request starts.
    pub(crate) fn supervisor(&self) -> &Supervisor {
        &self.0.supervisor
    }

    fn running(&self) -> Result<&Running, BackendError> {
        self.0.running.get().ok_or(BackendError::NoLeader)
    }

    /// Like [`Self::running`], for a new request to the core.
    fn responsive(&self) -> Result<&Running, BackendError> {
        if self.is_stalled() { Err(BackendError::Timeout) } else { self.running() }
    }

    /// Waits for the driver's answer to a request.
    async fn answer<T>(&self, answer: oneshot::Receiver<T>) -> Result<T, BackendError> {
        self.running()?.alarms.stall.limit(answer).await?.map_err(|_| BackendError::Stopped)
    }

    /// Whether the core thread or the watch thread has stalled; see [`super::driver::watchdog`].
    pub(crate) fn is_stalled(&self) -> bool {
        self.running().is_ok_and(|running| running.alarms.stall.is_active())
    }

    /// Waits for [`Self::is_stalled`].
    pub(crate) async fn stalled(&self) {
        self.0.running.wait().await.alarms.stall.wait().await;
    }

    /// The error of a member that stops during a stall.
    pub(crate) fn stuck(&self) -> super::ServerError {
        let thread = self.running().ok().and_then(|running| running.alarms.stall.thread());
        super::ServerError::stuck(thread.unwrap_or(super::stall::Thread::Core))
    }

    /// Asks another member for its `/v2/status`, through the peer port.
    pub(crate) async fn status_of(&self, id: u64) -> crate::transport::StatusAnswer {
        self.running().map_err(|error| error.to_string())?.peers.status_of(id).await
    }

    /// Passes the request of a client to another member, through the peer port.
    pub(crate) async fn pass(&self, id: u64, request: Request<Bytes>) -> Result<Response<Bytes>, String> {
        self.running().map_err(|error| error.to_string())?.peers.pass(id, request).await
    }

    /// Returns why this member will never serve a request again, if that is so.
    pub(crate) fn end(&self) -> Option<ServerError> {
        let alarms = &self.running().ok()?.alarms;
        if alarms.removed.load(Ordering::SeqCst) {
            return Some(ServerError::new(StopCause::Removed, "the member was removed from its cluster"));
        }
        alarms.stopped.get().cloned()
    }

    /// Waits for [`Self::end`].
    pub(crate) async fn ended(&self) -> ServerError {
        self.0.running.wait().await.alarms.left.run_until_cancelled(self.driver_ended()).await;
        self.end().expect("the member was removed or has stopped")
    }

    /// Waits until the driver has ended or is stuck. It keeps running after a removal.
    pub(crate) async fn driver_ended(&self) -> ServerError {
        self.0.running.wait().await.alarms.stopped.wait().await.clone()
    }

    /// Waits until the cluster copies an etcd.
    pub(crate) async fn migrating(&self) {
        // This handle keeps the sender, so there is no error.
        _ = self.0.running.wait().await.alarms.migrating.subscribe().wait_for(|migrates| *migrates).await;
    }

    /// Waits until this member has been cut off from its cluster for some time after this call.
    pub(crate) async fn cut_off_for(&self, time: Duration) {
        let mut cut_off = self.0.running.wait().await.alarms.cut_off.subscribe();
        // This handle keeps the sender, so there are no errors.
        loop {
            _ = cut_off.wait_for(|is_cut_off| *is_cut_off).await;
            if tokio::time::timeout(time, cut_off.changed()).await.is_err() {
                return;
            }
        }
    }

    /// Waits until the keep-alives of the present leases have no long backlog. A grant must keep the result
    /// until its answer.
    #[cfg(feature = "v3")]
    pub(crate) async fn room_for_leases(&self) -> Option<tokio::sync::SemaphorePermit<'_>> {
        self.running().ok()?.alarms.grants.pass().await
    }

    /// Whether this member has known a leader since its start.
    pub(crate) fn has_found_leader(&self) -> bool {
        self.running().is_ok_and(|running| running.alarms.found_leader.initialized())
    }

    /// Waits for [`Self::has_found_leader`].
    pub(crate) async fn found_leader(&self) {
        self.0.running.wait().await.alarms.found_leader.wait().await;
    }

    /// Waits until the cluster knows the client URLs of this member. Clients are not served before.
    pub async fn announced(&self) {
        let mut known = self.0.running.wait().await.client_urls_known.clone();
        // An error means that the member has stopped. Every request will say so.
        let _ = known.wait_for(|known| *known).await;
    }
}
