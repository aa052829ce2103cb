//! Lets a daemon that has found its cluster full pass its clients on. The TLS of a client passes through.
//!
//! When the cluster has a place, the daemon forwards until its own member serves. The connections that are open then
//! stay with their member:
//!
//! ```text
//!  this daemon       waits for a place ---- copies the keys ---- serves
//!  new connections   forwarded ------------------------------->  served
//!  open connections  forwarded ------------------------------------------> until they or their member end
//! ```

use super::agent::{Agent, Host};
use super::client_ports::{ClientPorts, Scheme};
use super::shared_machine::SharedMachine;
use super::shared_route::SharedRoute;
use crate::fleet::{Action, Route};
use crate::frontend::Diverted;
use crate::member::handle::Handle;
use crate::net::tcp::tune;
use crate::server::StartError;
use crate::server::config::Config;
use crate::server::tls::TlsPorts;
use crate::system::supervisor;
use crate::tls::Socket;
use futures_util::future::BoxFuture;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};

/// The phase of the start while the daemon forwards.
const FORWARDING: &str = "the cluster is full: forwarding clients to its members until it has a place";

/// The pause before a connection tries a member again, and between two looks at the own member.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// What the connections share.
#[derive(Debug)]
pub(crate) struct Forwarder {
    machine: SharedMachine,
    shared: SharedRoute,
    /// How long a connection may wait while no other one reaches a member.
    patience: Duration,
    /// Counts the connections that have reached a member, without TLS and with it.
    reached: [AtomicU64; 2],
    /// Cancelled when new connections are no longer forwarded.
    retired: CancellationToken,
}

impl Forwarder {
    pub(crate) fn new(machine: &SharedMachine, config: &Config, tls: &TlsPorts) -> Arc<Self> {
        Arc::new(Self {
            machine: machine.clone(),
            shared: SharedRoute::new(ClientPorts::new(config, tls)),
            patience: config.request_timeout(),
            reached: Default::default(),
            retired: CancellationToken::new(),
        })
    }

    /// Keeps the route until the cluster lists this machine. The caller must run the returned future. It ends the
    /// forwarding when the member of `handle` serves, or when it is dropped.
    pub(crate) async fn await_place(
        self: Arc<Self>,
        agent: &Agent,
        handle: Handle,
        phase: &watch::Sender<String>,
    ) -> Result<impl Future<Output = ()> + use<>, StartError> {
        tracing::info!("{FORWARDING}");
        phase.send_replace(FORWARDING.to_owned());
        Box::pin(agent.run(Host::Forwarder(&self.shared), Action::Pause(Duration::ZERO))).await?;

        let retire = self.start(agent);
        Ok(async move {
            handle.announced().await;
            while !handle.status().healthy {
                sleep(RETRY_PAUSE).await;
            }
            tracing::info!("this member now serves the new connections of its clients");
            drop(retire);
        })
    }

    /// Keeps a route beside the member of this machine. New connections may use it until the guard is dropped.
    pub(super) fn start(self: Arc<Self>, agent: &Agent) -> DropGuard {
        let retire = self.retired.clone().drop_guard();
        tokio::spawn(supervisor::task("route", self.keep_route(agent.for_route())));
        retire
    }

    pub(super) fn has_tls_clients(&self) -> bool {
        self.shared.ports.has_tls()
    }

    pub(super) async fn await_healthy_member(&self) {
        _ = self.shared.route.subscribe().wait_for(|route| route.is_well).await;
    }

    /// Checks the member of the route for as long as a connection may use it.
    async fn keep_route(self: Arc<Self>, agent: Agent) {
        let unused = async {
            self.retired.cancelled().await;
            self.shared.route.closed().await;
        };
        tokio::select! {
            _ = Box::pin(agent.run(Host::Forwarder(&self.shared), Action::Pause(Duration::ZERO))) => {}
            () = unused => {}
        }
    }

    async fn forward(&self, route: watch::Receiver<Route>, client: &mut Diverted, uses_tls: bool) {
        // A health check must not wait for another member.
        if std::future::poll_fn(|context| client.poll_passes(context)).await.is_err() {
            return;
        }
        let connected = async {
            loop {
                let chosen = route.borrow().clone();
                tokio::select! {
                    member = self.connect(&chosen, uses_tls) => if let Some(member) = member {
                        return (member, chosen.number);
                    },
                    () = self.shared.left(chosen.number) => {}
                }
                sleep(RETRY_PAUSE).await;
            }
        };
        let Some((mut member, number)) = self.while_others_progress(uses_tls, connected).await else {
            return;
        };
        // A Unix socket has none of these options.
        _ = tune(client.socket());
        tokio::select! {
            _ = tokio::io::copy_bidirectional(client, &mut member) => {}
            () = self.shared.left(number) => {}
        }
    }

    /// Waits for a connection. After a burst, it may stand in line for longer than its patience.
    async fn while_others_progress<T>(
        &self,
        uses_tls: bool,
        connected: impl Future<Output = T>,
    ) -> Option<T> {
        let (reached, mut connected) = (&self.reached[usize::from(uses_tls)], Box::pin(connected));
        loop {
            let before = reached.load(Ordering::Relaxed);
            match timeout(self.patience, connected.as_mut()).await {
                Ok(connection) => {
                    reached.fetch_add(1, Ordering::Relaxed);
                    return Some(connection);
                }
                Err(_) if reached.load(Ordering::Relaxed) == before => return None,
                Err(_) => {}
            }
        }
    }

    /// Connects to the member of a route, and waits until that has proved itself again.
    async fn connect(&self, route: &Route, uses_tls: bool) -> Option<Socket> {
        let connected = self.shared.ports.connect(&route.path, Scheme::of(uses_tls)).await;
        let opened_at = self.machine.now();
        // After a failure too, because the check may find another member.
        self.shared.demand.notify_one();
        let member = connected.ok()?;
        self.shared.route.subscribe().wait_for(|newest| newest.covers(route.number, opened_at)).await.ok()?;
        Some(member)
    }
}

/// See [`Diversion`](crate::frontend::Diversion).
impl Forwarder {
    pub(super) fn divert(
        self: Arc<Self>,
        mut client: Diverted,
        uses_tls: bool,
    ) -> Result<BoxFuture<'static, Diverted>, Diverted> {
        // This comes first, so that `keep_route` cannot end in between.
        let route = self.shared.route.subscribe();
        if self.retired.is_cancelled() {
            return Err(client);
        }
        Ok(Box::pin(async move {
            self.forward(route, &mut client, uses_tls).await;
            client
        }))
    }

    pub(super) fn is_well(&self) -> Option<bool> {
        (!self.retired.is_cancelled()).then(|| self.shared.route.borrow().is_well)
    }
}
