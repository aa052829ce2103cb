//! The shared state of the server.

use super::access::passwords::Passwords;
use super::access::tokens::Logins;
use super::client_memory::ClientMemory;
use super::config::ServeConfig;
use super::granted::Granted;
use super::new_tokens::NewTokens;
use super::queue_order::QueueOrders;
use super::rates::Rates;
use super::state::ConnectionState;
use super::statistics::activity::Activity;
use super::statistics::counters::Counters;
use super::views::Snapshots;
use super::write_turns::WriteTurns;
use crate::auth::Auth;
use crate::member::long_work::Work;
use crate::member::{BackendError, Handle};
use crate::store::v3::Cancellation;
use crate::transfer::migration::Forwarder;
use hyper::header::HeaderValue;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::SystemTime;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

/// Maximum number of backups at the same time. Each keeps the state of its beginning in memory.
const BACKUPS_MAX: usize = 2;

/// Returns the users and roles if this revision is not the current one.
pub(crate) type AuthSource = Arc<dyn Fn(u64) -> Option<Arc<Auth>> + Send + Sync>;

/// State that all requests share.
pub(crate) struct App {
    pub(crate) member: Handle,
    pub(crate) config: ServeConfig,
    pub(crate) counters: Arc<Counters>,
    pub(crate) activity: Arc<Activity>,
    pub(crate) started: SystemTime,
    /// Set when the server shuts down, which ends all watches.
    pub(crate) closing: Arc<AtomicBool>,
    /// The same for calls of the v3 API. They must be woken, because each has its own task.
    pub(crate) shutdown: CancellationToken,
    /// Snapshots that clients are reading page by page.
    pub(crate) snapshots: Arc<Snapshots>,
    /// Limits the memory for slow clients.
    pub(crate) client_memory: Arc<ClientMemory>,
    pub(crate) write_turns: WriteTurns,
    pub(crate) rates: Rates,
    /// Limits the number of backups at the same time.
    pub(crate) backups: Arc<Semaphore>,
    pub(crate) passwords: Passwords,
    pub(crate) logins: Logins,
    /// Held by the change of users that is being repeated after a conflict.
    pub(crate) repeated_user_change: tokio::sync::Mutex<()>,
    /// The users and roles, for watches.
    pub(crate) auth_source: AuthSource,
    pub(crate) new_tokens: NewTokens,
    pub(crate) granted: Granted,
    pub(crate) queue_orders: QueueOrders,
    /// Forwards requests during a migration from an etcd.
    pub(crate) forwarder: Forwarder,
    cluster_id: OnceLock<HeaderValue>,
    ids: OnceLock<(u64, u64)>,
    /// Whether clients are served, see [`Self::wait_until_announced`].
    is_announced: AtomicBool,
    /// Limits the requests in [`Self::hold_until`].
    held_requests: Semaphore,
}

impl App {
    pub(crate) fn new(member: Handle, config: ServeConfig) -> Self {
        let auth_backend = member.clone();
        Self {
            held_requests: Semaphore::new(config.limits.max_held_requests),
            is_announced: AtomicBool::new(false),
            member,
            counters: Arc::default(),
            activity: Arc::default(),
            started: SystemTime::now(),
            closing: Arc::default(),
            shutdown: CancellationToken::new(),
            snapshots: Arc::new(Snapshots::new(config.limits.client_memory_bytes as u64)),
            client_memory: ClientMemory::new(config.limits.client_memory_bytes),
            write_turns: WriteTurns::new(),
            rates: Rates::default(),
            backups: Arc::new(Semaphore::new(BACKUPS_MAX)),
            passwords: Passwords::new(),
            repeated_user_change: tokio::sync::Mutex::default(),
            logins: Logins::new(config.logins.auth_token_ttl, config.logins.jwt.clone()),
            auth_source: Arc::new(move |revision| auth_backend.auth_if_changed(revision)),
            new_tokens: NewTokens::default(),
            granted: Granted::default(),
            queue_orders: QueueOrders::default(),
            forwarder: Forwarder::new(config.client_tls.clone()),
            cluster_id: OnceLock::new(),
            ids: OnceLock::new(),
            config,
        }
    }

    /// Whether [`Self::wait_until_announced`] has succeeded.
    pub(crate) fn is_announced(&self) -> bool {
        self.is_announced.load(Ordering::Relaxed)
    }

    /// Whether clients must go elsewhere, as if this member was down. That can last for days.
    pub(crate) fn waits_for_swap(&self) -> bool {
        self.config.takes_over && !self.is_announced() && !self.member.knows_users()
    }

    /// Waits until the cluster knows the client URLs of this member, as etcd does. Clients such as
    /// etcdctl first ask for the URLs of all members, and fail if there are none.
    ///
    /// # Errors
    /// They are still unknown after the timeout, or too many requests wait already.
    pub(crate) async fn wait_until_announced(&self) -> Result<(), BackendError> {
        // A member that the others reject never announces anything. Its response says why.
        if self.member.refusal().is_some() {
            return Ok(());
        }
        if self.waits_for_swap() {
            return Err(BackendError::NoLeader);
        }
        self.hold_until(self.member.announced()).await?;
        self.is_announced.store(true, Ordering::Relaxed);
        Ok(())
    }

    /// Lets a request wait for a step of this member's start.
    ///
    /// # Errors
    /// The step takes longer than the timeout for requests, or too many requests wait already.
    pub(crate) async fn hold_until(&self, step: impl Future<Output = ()>) -> Result<(), BackendError> {
        let Ok(_permit) = self.held_requests.try_acquire() else { return Err(BackendError::Overloaded) };
        tokio::time::timeout(self.config.timeouts.request_timeout, step).await.map_err(|_| {
            if self.member.status().condition.leader == 0 {
                BackendError::NoLeader
            } else {
                BackendError::Timeout
            }
        })
    }

    /// Computes something for a client, on a thread that suits the work. Dropping the future cancels it.
    pub(crate) fn compute<T: Send + 'static, E: From<BackendError> + Send + 'static>(
        &self,
        connection: &ConnectionState,
        work: Work,
        compute: impl FnOnce(&Cancellation) -> Result<T, E> + Send + 'static,
    ) -> impl Future<Output = Result<T, E>> {
        connection.affinity().note(work);
        self.member.long_work().run(connection.id(), work, compute)
    }

    /// Returns the ids of the cluster and of this member.
    pub(crate) fn ids(&self) -> (u64, u64) {
        if let Some(ids) = self.ids.get() {
            return *ids;
        }
        let status = self.member.status();
        let ids = (status.cluster_id, status.id);
        if status.cluster_id == 0 { ids } else { *self.ids.get_or_init(|| ids) }
    }

    /// Returns the value of X-Etcd-Cluster-Id, or `None` if the cluster has no id yet.
    pub(crate) fn cluster_id(&self) -> Option<HeaderValue> {
        if let Some(id) = self.cluster_id.get() {
            return Some(id.clone());
        }
        let id = self.member.status().cluster_id;
        let value = HeaderValue::from_str(&format!("{id:x}")).ok().filter(|_| id != 0)?;
        Some(self.cluster_id.get_or_init(|| value).clone())
    }
}
