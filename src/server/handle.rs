//! The handle of a member that a task looks after.

use super::caretaker::{Caretaker, Farewell, Reports, Request};
use super::config::{Config, HttpUrl};
use super::error::LeaveError;
use super::recover::{RecoverError, RecoveryPlan};
use super::running::Server;
use super::slot::Slot;
use super::start_kind::StartKind;
use crate::member::ServerError;
use futures_util::future::BoxFuture;
use std::fmt;
use std::sync::Arc;
use tokio::sync::{mpsc, oneshot};

/// An embedded member that starts again when the daemon would. Created by [`Server::spawn`].
///
/// The handle exists from the first moment, so probes and clients can use it while the start still waits. Clones
/// are cheap. Dropping the last one shuts the member down in the background; its clients do not count.
///
/// # Restarts
///
/// A task replaces the member by a new one
///
/// - after a recovery from this member, through [`recover`](Self::recover) or the command `quorate recover`,
/// - after a recovery from another member, which this one then joins,
/// - when its [automatic address](Config::auto_peer_url) changes, and
/// - when a mount covers its directory, or its disk fails in a cluster with a token or a secret. It then waits for the disk.
///
/// | what the program has | during a restart | afterwards |
/// | --- | --- | --- |
/// | clients | Requests fail with [`Error::Unavailable`](crate::Error::Unavailable). | They work again. |
/// | registrations | Their keys may expire. | They write their keys again. |
/// | views | They are stale. | They read all keys again. |
/// | locks and leaderships | They are lost. | Drop them, and campaign again. |
/// | calls that wait for a lock | They wait. | They are at the end of the queue. |
/// | watches | They end with an error. | Read the keys, and watch again. |
///
/// [`recoveries`](Self::recoveries) tells whether a restart may have lost writes.
///
/// # Examples
///
/// ```
/// use quorate::{Config, Server, StartKind};
/// use std::time::Duration;
///
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let dir = tempfile::tempdir()?;
/// let member = Server::spawn(Config::new("n1", dir.path()).peer_url(("127.0.0.1", 0)).without_client_port());
///
/// // This call waits for the start.
/// let registration = member.client().keep_alive("/instances/n1", "10.0.0.7:80", Duration::from_secs(10)).await?;
/// assert_eq!(member.start_kind(), Some(StartKind::Bootstrapped));
///
/// drop(registration);
/// member.shutdown().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
#[must_use = "the member stops when its last handle is dropped"]
pub struct ServerHandle {
    pub(crate) slot: Arc<Slot>,
    reports: Arc<Reports>,
    requests: mpsc::UnboundedSender<Request>,
}

impl Server {
    /// Starts a member in a task of the current runtime, and returns its handle at once.
    ///
    /// If the start fails, [`ServerHandle::ready`] and [`ServerHandle::ended`] return the reason. If the cluster
    /// is full, the start waits for a place, unless [`Config::standby`] is `false`.
    ///
    /// # Panics
    /// Outside of a tokio runtime.
    pub fn spawn(config: Config) -> ServerHandle {
        let slot = Arc::new(Slot::new(super::hosted::span_of(&config)));
        let (reports, (sender, requests)) = (Arc::<Reports>::default(), mpsc::unbounded_channel());
        let caretaker = Caretaker { slot: Arc::clone(&slot), reports: Arc::clone(&reports), requests };
        let supervisor = &slot.supervisor;
        slot.span.in_scope(|| tokio::spawn(supervisor.task("caretaker", caretaker.run(config))));
        ServerHandle { slot, reports, requests: sender }
    }
}

impl ServerHandle {
    /// Describes what the start does or waits for. `None` while the member runs, and after its end.
    #[must_use]
    pub fn waits_for(&self) -> Option<String> {
        (self.slot.member().is_none() && !self.slot.end.initialized()).then(|| self.slot.phase())
    }

    /// Whether the present member has bootstrapped, joined, resumed or restored. `None` while it starts.
    #[must_use]
    pub fn start_kind(&self) -> Option<StartKind> {
        self.slot.member().map(|member| member.start_kind)
    }

    /// The URLs that clients in other processes use to reach the member. Empty while it starts.
    #[must_use]
    pub fn client_urls(&self) -> Vec<HttpUrl> {
        self.slot.member().map_or_default(|member| member.client_urls.clone())
    }

    /// Counts the restarts after which acknowledged writes may be missing.
    ///
    /// These follow a recovery from a lost quorum, or a mount over the data directory. The number rises before
    /// a client can see the new keys.
    #[must_use]
    pub fn recoveries(&self) -> u64 {
        *self.reports.recoveries.borrow()
    }

    /// Waits until [`recoveries`](Self::recoveries) is greater than `known`, and returns it.
    ///
    /// # Cancel safety
    /// Dropping the future only ends the wait.
    pub async fn recovered(&self, known: u64) -> u64 {
        let mut recoveries = self.reports.recoveries.subscribe();
        *recoveries.wait_for(|count| *count > known).await.expect("this handle has the sender")
    }

    /// Waits through starts until the member [is ready](Server::ready).
    ///
    /// # Errors
    /// The reason why the member has stopped for good, or could not start.
    ///
    /// # Cancel safety
    /// Dropping the future only ends the wait.
    pub async fn ready(&self) -> Result<(), ServerError> {
        self.await_health().await
    }

    fn await_health(&self) -> BoxFuture<'_, Result<(), ServerError>> {
        Box::pin(async move {
            loop {
                let generation = self.slot.generation();
                tokio::select! {
                    biased;
                    end = self.slot.end.wait() => return Err(end.clone()),
                    () = generation.replaced.cancelled() => {}
                    Ok(()) = async { generation.member.wait().await.ready().await } => return Ok(()),
                }
            }
        })
    }

    /// Waits until the member has stopped for good, or was removed from its cluster. A restart does not count.
    ///
    /// # Errors
    /// The error that forced the member to stop, or [kept it from starting](crate::StopCause::NotStarted).
    ///
    /// # Cancel safety
    /// Dropping the future only ends the wait.
    pub async fn ended(&self) -> Result<(), ServerError> {
        self.slot.end.wait().await.clone().into_failure()
    }

    /// Returns the text of [`Server::metrics`]. It is empty while the member starts.
    ///
    /// # Cancel safety
    /// Dropping the future only ends the wait.
    pub async fn metrics(&self) -> String {
        self.render_metrics().await
    }

    fn render_metrics(&self) -> BoxFuture<'_, String> {
        Box::pin(async move {
            let Some(member) = self.slot.member() else { return String::new() };
            member.front.metrics().await
        })
    }

    /// Stops the member for all clones, as [`Server::shutdown`] does. It also ends a start that waits.
    ///
    /// Further calls wait for the same stop. Afterwards, the ports and the directory are free.
    ///
    /// # Errors
    /// As for [`Server::shutdown`], or the reason why the member could not start.
    ///
    /// # Cancel safety
    /// If the future is dropped, the stop continues.
    pub async fn shutdown(&self) -> Result<(), ServerError> {
        match self.stop(Farewell::Shutdown).await {
            Err(LeaveError::Stopped(error)) => Err(error),
            _ => Ok(()),
        }
    }

    /// Like [`shutdown`](Self::shutdown), for a member that may not return; see [`Server::leave`].
    ///
    /// # Errors
    /// As for [`Server::leave`]. A member that still starts, or was shut down, may be [`LeaveError::StillMember`] too.
    ///
    /// # Cancel safety
    /// If the future is dropped, the stop continues.
    pub async fn leave(&self) -> Result<(), LeaveError> {
        self.stop(Farewell::Leave).await
    }

    fn stop(&self, farewell: Farewell) -> BoxFuture<'_, Result<(), LeaveError>> {
        // If this fails, the task has ended, and has set the result.
        _ = self.requests.send(Request::Stop(farewell));
        Box::pin(async move { self.reports.closed.wait().await.clone() })
    }

    /// Asks the other members whether this one may continue without them; see [`Server::plan_recovery`].
    ///
    /// # Cancel safety
    /// Dropping the future has no effect on the cluster.
    pub async fn plan_recovery(&self) -> Result<RecoveryPlan, RecoverError> {
        let (sender, response) = oneshot::channel();
        _ = self.requests.send(Request::Plan(sender));
        response.await.map_err(|_| no_member())?
    }

    /// Makes this member the only one of its cluster, and returns when it is ready.
    ///
    /// **Writes that only the missing members have stored are lost.** So show the plan to a person first, and never
    /// call this from a timer. The command `quorate recover` does the same, without code in the program.
    ///
    /// # Errors
    /// As for [`Server::recover`], but with [`RecoverError::Stopped`] if the member cannot start again.
    ///
    /// # Cancel safety
    /// If the future is dropped, the recovery continues.
    pub async fn recover(&self, plan: &RecoveryPlan) -> Result<(), RecoverError> {
        let (sender, response) = oneshot::channel();
        _ = self.requests.send(Request::Recover(Box::new(plan.clone()), sender));
        response.await.map_err(|_| no_member())??;
        self.ready().await.map_err(RecoverError::Stopped)
    }
}

fn no_member() -> RecoverError {
    RecoverError::Refused("the member is starting, or has stopped".to_owned())
}

impl fmt::Debug for ServerHandle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ServerHandle")
            .field("waits_for", &self.waits_for())
            .field("end", &self.slot.end.get())
            .finish_non_exhaustive()
    }
}
