//! A running member, and how it stops.

use super::access::Access;
use super::config::{Config, HttpUrl};
use super::error::LeaveError;
use super::fleet::departure::depart;
use super::start_kind::StartKind;
use super::tls::TlsPorts;
use crate::frontend;
use crate::member::driver::input::DriverInput;
use crate::member::peers::connections::Peers;
use crate::member::{Handle, Member, ServerError, Status, StopCause};
use crate::replica::{Description, Input, MemberChange, Presence};
use crate::storage::DataDir;
use crate::system::supervisor;
use crate::transport::Transport;
use futures_util::future::BoxFuture;
use std::fmt;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// How long a stopping member waits for requests in flight.
pub(super) const DRAIN_TIMEOUT: Duration = Duration::from_secs(3);

/// How long a stopping member waits for its threads. One of them may still write a large checkpoint.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(60);

/// A running member of a cluster.
///
/// The member serves clients on the tokio runtime that calls [`Server::start`], and starts threads
/// for the consensus core and the disk. [`Server::shutdown`] stops it gracefully. Dropping it stops
/// it too, but does not wait until it has stopped.
///
/// **Prefer [`Server::spawn`] in a service.** Its handle can be shared, exists while the start still waits, and
/// starts the member again when the daemon would.
///
/// The member listens on two ports: for clients that use HTTP, and for other members. By default,
/// only programs on the same machine can reach them. Everybody who can reach the port for clients can
/// change all keys, unless the cluster has users.
///
/// # Examples
///
/// A single member, for example in a test:
///
/// ```
/// use quorate::{Config, Server};
///
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let dir = tempfile::tempdir()?;
/// let config = Config::new("test", dir.path())
///     .client_url(("127.0.0.1", 0)) // any free port
///     .peer_url(("127.0.0.1", 0));
/// let server = Server::start(config).await?;
/// let client = server.client();
///
/// client.set("/services/web", "10.0.0.7:80").await?;
/// assert_eq!(client.get("/services/web").await?.value, "10.0.0.7:80");
///
/// server.shutdown().await?;
/// # Ok(())
/// # }
/// ```
///
/// Three members in one process. The cluster continues when one of them stops:
///
/// ```
/// use quorate::{Config, Server};
///
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let dir = tempfile::tempdir()?;
/// # let dir = dir.path();
/// # // Below the ephemeral ports, which any other socket may take at any time.
/// # let is_free = |port: &u16| std::net::TcpListener::bind(("127.0.0.1", *port)).is_ok();
/// # let ports: Vec<u16> = (21_900..22_000).filter(is_free).take(3).collect();
/// let cluster = [
///     ("n1", ("127.0.0.1", ports[0])),
///     ("n2", ("127.0.0.1", ports[1])),
///     ("n3", ("127.0.0.1", ports[2])),
/// ];
/// let mut servers = Vec::new();
/// for (name, peer_url) in cluster {
///     let config = Config::new(name, dir.join(name))
///         .client_url(("127.0.0.1", 0))
///         .peer_url(peer_url)
///         .initial_cluster(cluster);
///     servers.push(Server::start(config).await?);
/// }
/// for server in &servers {
///     server.ready().await?;
/// }
///
/// servers[0].client().set("/config/limit", "100").await?;
/// let leaving = servers.remove(0);
/// leaving.shutdown().await?;
/// assert_eq!(servers[1].client().get("/config/limit").await?.value, "100");
/// # Ok(())
/// # }
/// ```
pub struct Server {
    /// With the ports that the system has chosen.
    pub(super) config: Box<Config>,
    pub(super) start_kind: StartKind,
    pub(super) handle: Handle,
    pub(super) client_urls: Vec<HttpUrl>,
    /// Whether the cluster has applied the announcement of this process.
    pub(super) announced: watch::Receiver<bool>,
    /// What this member says about itself while it runs.
    pub(super) description: Description,
    /// Cancelled before this member says that it stops.
    pub(super) departing: CancellationToken,
    /// Cancelled when the cluster has dropped this member and is full, so that the daemon should forward instead.
    #[cfg(feature = "server")]
    pub(super) crowded_out: CancellationToken,
    pub(super) driver: mpsc::Sender<DriverInput>,
    pub(super) peers: Peers,
    /// Keeps the connections to the peers running until the last messages are sent.
    pub(super) linger: Option<oneshot::Sender<()>>,
    pub(super) http: JoinSet<()>,
    pub(super) stop_http: watch::Sender<bool>,
    pub(crate) front: frontend::Front,
    pub(crate) releases: Releases,
    /// Names an embedded member in the log.
    pub(crate) span: tracing::Span,
    pub(super) threads: Vec<JoinHandle<()>>,
    /// Keeps the directory locked until every thread has ended.
    pub(super) data_dir: Option<Arc<DataDir>>,
    pub(super) tls: TlsPorts,
    pub(super) transfer_timeout: Duration,
    /// The v3 services for [`Server::client`].
    #[cfg(feature = "v3")]
    pub(crate) v3: frontend::InProcess,
}

/// Whether the shutdown has begun. Each registration, candidate and lock of the program has a receiver
/// until its key is deleted.
pub(crate) type Releases = watch::Sender<bool>;

impl Server {
    /// The URLs that clients in other processes use to reach this member.
    #[must_use]
    pub fn client_urls(&self) -> &[HttpUrl] {
        &self.client_urls
    }

    /// Whether the member has bootstrapped, joined, resumed or restored.
    #[must_use]
    pub fn start_kind(&self) -> StartKind {
        self.start_kind
    }

    /// Returns a handle for requests to this member.
    #[must_use]
    #[doc(hidden)] // `client` is for other programs
    pub fn handle(&self) -> Handle {
        self.handle.clone()
    }

    /// Reads the TLS files again at once. The member also does this every few seconds.
    #[cfg(feature = "certificates")]
    pub fn reload_certificates(&self) {
        self.tls.reload();
    }

    /// Waits until the member accepts writes, and its cluster can lose another member.
    ///
    /// So it suits a readiness probe: it returns when [`Server::health`] is `Ok`, or only reports a lack of space.
    ///
    /// # Errors
    /// The reason why the member has stopped.
    ///
    /// # Cancel safety
    /// Dropping the future only ends the wait.
    pub async fn ready(&self) -> Result<(), ServerError> {
        self.await_health().await
    }

    fn await_health(&self) -> BoxFuture<'_, Result<(), ServerError>> {
        Box::pin(async move { self.access().ready().await })
    }

    /// Waits until the member accepts writes.
    pub(crate) async fn announced(&self) -> Result<(), ServerError> {
        self.access().announced().await
    }

    pub(crate) fn access(&self) -> Access {
        Access {
            handle: self.handle.clone(),
            front: self.front.clone(),
            #[cfg(feature = "v3")]
            v3: self.v3.clone(),
            span: self.span.clone(),
            announced: self.announced.clone(),
            client_urls: self.client_urls.clone(),
            start_kind: self.start_kind,
        }
    }

    /// Whether this member knows that it was removed from its cluster. It then closes its ports for
    /// clients, and all its requests fail.
    #[must_use]
    pub fn is_removed(&self) -> bool {
        self.handle.end().is_some_and(|end| end.cause() == StopCause::Removed)
    }

    /// Waits until the member has stopped, or [was removed](Server::is_removed). It then
    /// closes its ports for clients. Call [`Server::shutdown`] afterwards.
    ///
    /// # Errors
    /// The error that forced the member to stop, for example a failure of its disk, or a thread that has
    /// panicked or is stuck.
    ///
    /// # Cancel safety
    /// Dropping the future only ends the wait.
    pub async fn ended(&self) -> Result<(), ServerError> {
        self.handle.ended().await.into_failure()
    }

    /// Returns the text of `/metrics`, in the format of Prometheus.
    ///
    /// It lacks the metrics of the process, such as `process_open_fds`, so you can append it to your own.
    ///
    /// # Cancel safety
    /// Dropping the future only ends the wait.
    pub async fn metrics(&self) -> String {
        self.render_metrics().await
    }

    fn render_metrics(&self) -> BoxFuture<'_, String> {
        Box::pin(self.front.metrics())
    }

    /// Stops the member: transfers leadership, finishes the requests in flight, ends the watches,
    /// and closes the files.
    ///
    /// First, it cleans up after [`Server::client`], and waits for that for three election timeouts,
    /// but at least 3 s:
    ///
    /// - It deletes the registrations.
    /// - Calls that wait for a lock or a leadership leave their queue, and fail.
    /// - Locks and leaderships that are held report that they are [lost](crate::Leadership::lost). Each is
    ///   released when the program drops it, because only the program knows when its work has stopped.
    ///   Otherwise, the next owner waits for the TTL. So stop the work, drop the lock, and then shut down.
    ///
    /// In a cluster that [heals itself](super::config::Config::self_healing), a voter then passes its vote to a
    /// standby, and waits for that for at most five election timeouts. It stays a member, and can start again.
    ///
    /// It returns within 75 s, plus nine election timeouts if these are longer than the default.
    ///
    /// # Errors
    /// The error that had already stopped the member. It also fails if a thread or the disk hangs. The data directory and
    /// the peer port may then stay in use until the process exits.
    ///
    /// # Cancel safety
    /// Dropping the future stops the member at once, like dropping the `Server`. Its ports and its
    /// directory become free a moment later. Its locks and registrations may stay until they expire.
    pub async fn shutdown(self) -> Result<(), ServerError> {
        self.stop_for_now().await
    }

    fn stop_for_now(mut self) -> BoxFuture<'static, Result<(), ServerError>> {
        Box::pin(async move {
            self.release_guards().await;
            if self.heals()
                && let Err(reason) = self.depart(Presence::Stopping).await
                && self.own_entry().is_some_and(|own| !own.learner)
            {
                tracing::warn!(parent: &self.span, reason, "this member stops with its vote: keep its data directory");
            }
            self.stop().await
        })
    }

    /// Like [`Server::shutdown`], for a member that may not return. After `Ok`, its data directory can be deleted.
    ///
    /// In a cluster that [heals itself](super::config::Config::self_healing), a voter gives up its vote even if
    /// no standby is ready. The next machine that joins gets it. The leader takes the member off the list
    /// as soon as it has stopped. Until a member has the vote again, the cluster survives fewer failures, so
    /// prefer `shutdown` for a restart with the same disk.
    ///
    /// A member with a discovery token, or with a list and a secret, can always start again. While self-healing
    /// is off, it keeps its place and its vote. A secret whose first line is `none` does not count. Any other member
    /// of a cluster without self-healing is removed for good, as by
    /// [`Client::remove_member`](crate::Client::remove_member).
    ///
    /// # Errors
    /// [`LeaveError::StillMember`] if the member may have kept its place: for example, it is the last voter, the
    /// cluster has no quorum, or self-healing is off. [`LeaveError::Stopped`] if an error had already stopped it.
    ///
    /// # Cancel safety
    /// As for [`Server::shutdown`]. The member may or may not have left, so keep its data directory.
    pub async fn leave(self) -> Result<(), LeaveError> {
        self.stop_for_good().await
    }

    fn stop_for_good(mut self) -> BoxFuture<'static, Result<(), LeaveError>> {
        Box::pin(async move {
            self.release_guards().await;
            let may_return = self.config.can_join_by_itself();
            if may_return && !self.heals() {
                // A new member knows whether its cluster heals only when it has caught up.
                _ = tokio::time::timeout(self.transfer_timeout * 3, self.announced()).await;
            }

            let id = self.handle.status().id;
            // Self-healing never drops a standby that an operator has added.
            let is_manual =
                self.handle.summary().member_infos.get(&id).is_some_and(|own| own.standby && !own.is_spare());
            let left = if self.is_removed() {
                Ok(())
            } else if self.heals() && !is_manual {
                self.depart(Presence::Leaving).await.map_err(str::to_owned)
            } else if may_return {
                Err("self-healing is off for this member, or it has not caught up yet".to_owned())
            } else {
                self.handle
                    .change_members(MemberChange::Remove { id })
                    .await
                    .map(drop)
                    .map_err(|error| error.to_string())
            };
            self.stop().await?;
            left.map_err(LeaveError::StillMember)
        })
    }

    /// Stops a member that has no cluster. Its requests cannot end, so they fail now.
    pub(super) async fn stop_at_once(&mut self) -> Result<(), ServerError> {
        let _ = self.driver.send_timeout(DriverInput::Stop, DRAIN_TIMEOUT).await;
        self.stop().await
    }

    /// Waits until the cluster has dropped this member and is full. Only a daemon acts on that.
    #[cfg_attr(not(feature = "server"), expect(clippy::unused_self))]
    pub(super) fn crowded_out(&self) -> impl Future<Output = ()> {
        #[cfg(feature = "server")]
        return self.crowded_out.cancelled();
        #[cfg(not(feature = "server"))]
        std::future::pending()
    }

    /// Whether a mount has covered the data directory.
    pub(super) fn is_covered(&self) -> bool {
        let checked = self.data_dir.as_ref().map(|dir| dir.anchor().check());
        matches!(checked, Some(Err(crate::storage::StorageError::Covered { .. })))
    }

    fn heals(&self) -> bool {
        self.handle.summary().healing_settings().is_on && self.handle.end().is_none()
    }

    fn own_entry(&self) -> Option<Member> {
        self.handle.summary().members.get(&self.handle.status().id).cloned()
    }

    async fn depart(&self, presence: Presence) -> Result<(), &'static str> {
        self.departing.cancel();
        let description = Description { presence: presence.into(), ..self.description.clone() };
        depart(&self.handle, description, self.transfer_timeout).await
    }

    async fn release_guards(&self) {
        self.releases.send_replace(true);
        if tokio::time::timeout(self.transfer_timeout * 3, self.releases.closed()).await.is_err() {
            tracing::warn!(parent: &self.span, "some locks are still held, or could not be released; they will expire");
        }
    }

    async fn stop(&mut self) -> Result<(), ServerError> {
        self.transfer_leadership().await;
        self.stop_http.send_replace(true);
        let drained = async { while self.http.join_next().await.is_some() {} };
        // The HTTP server applies `DRAIN_TIMEOUT` itself. This longer one is for a blocked runtime.
        let _ = tokio::time::timeout(DRAIN_TIMEOUT + Duration::from_secs(1), drained).await;

        let handle = self.handle.clone();
        let closed = tokio::select! {
            biased;
            closed = self.close() => closed,
            () = handle.stalled() => Err(handle.stuck()),
            () = tokio::time::sleep(CLOSE_TIMEOUT) => {
                Err(ServerError::new(StopCause::Disk, "the member could not close its files in time; check its disk"))
            }
        };
        // An earlier failure is the better explanation.
        handle.end().map_or(Ok(()), ServerError::into_failure).and(closed)
    }

    /// Ends the threads. If this future is dropped, the directory stays locked until they have ended.
    async fn close(&mut self) -> Result<(), ServerError> {
        let (threads, data_dir, linger) =
            (std::mem::take(&mut self.threads), self.data_dir.take(), self.linger.take());
        let (done, joined) = oneshot::channel::<()>();
        // With `spawn_blocking`, a thread that hangs would keep the host from dropping its runtime.
        let joining = supervisor::thread("close", move || {
            for thread in threads {
                let _ = thread.join();
            }
            drop((data_dir, done));
        });

        let _ = self.driver.send(DriverInput::Stop).await;
        let result = self.handle.driver_ended().await.into_failure();
        if let Some(transport) = self.peers.take_transport() {
            Transport::clone(&transport).shutdown().await;
        }
        drop(linger);
        joining.map_err(|error| {
            ServerError::new(StopCause::Internal, format!("cannot wait for the threads: {error}"))
        })?;
        let _ = joined.await;
        result
    }

    /// Transfers leadership to another member, if this one is the leader. Without the transfer, the
    /// cluster would accept no writes until the election timeout.
    async fn transfer_leadership(&self) {
        let is_leader = |status: &Status| status.condition.leader == status.id && self.handle.end().is_none();
        if !is_leader(&self.handle.status()) || self.handle.summary().members.len() < 2 {
            return;
        }
        let transferred = async {
            let _ = self.driver.send(DriverInput::Replica(Input::TransferLeadership)).await;
            crash_point!("stop.transferring-leadership");
            while is_leader(&self.handle.status()) {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        };
        if tokio::time::timeout(self.transfer_timeout, transferred).await.is_err() {
            tracing::warn!(parent: &self.span, "could not transfer leadership in time; stopping anyway");
        }
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.stop_http.send_replace(true);
        let _ = self.driver.try_send(DriverInput::Stop);
    }
}

impl fmt::Debug for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Server")
            .field("name", &self.handle.status().name)
            .field("client_urls", &self.client_urls)
            .finish_non_exhaustive()
    }
}
