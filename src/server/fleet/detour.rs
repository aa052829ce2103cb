//! Passes the clients of a machine to a healthy member while the storage of its own member fails.
//!
//! In the recommended fleet, these clients know no other member. While none is healthy, their own serves them from memory.
//!
//! The own member still answers the health checks and the metrics of plain connections. A connection with TLS passes whole,
//! because only then the other member sees the certificate of the client. Its health checks would describe that member.
//! So it passes only when the own member no longer follows the log.

use super::agent::Agent;
use super::forwarder::Forwarder;
use crate::frontend::{Diversion, Diverted};
use crate::member::handle::Handle;
use futures_util::future::BoxFuture;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::sleep;

/// The pause between two looks at the own member.
const INTERVAL: Duration = Duration::from_secs(1);

/// The same while it starts, and its clients wait.
const START_INTERVAL: Duration = Duration::from_millis(100);

/// Which connections go to another member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Passing {
    Plain,
    All,
}

#[derive(Debug)]
pub(crate) struct Detour {
    /// Serves the clients until the member starts, if the cluster was full.
    first: Option<Arc<Forwarder>>,
    /// The forwarder of the last detour.
    latest: watch::Sender<Option<(Arc<Forwarder>, Passing)>>,
}

impl Detour {
    pub(crate) fn new(first: Option<Arc<Forwarder>>) -> Arc<Self> {
        Arc::new(Self { first, latest: watch::Sender::default() })
    }

    /// Never returns.
    pub(crate) async fn run(
        self: Arc<Self>,
        agent: Agent,
        handle: Handle,
        new_forwarder: impl Fn() -> Arc<Forwarder>,
    ) {
        loop {
            until(&handle, || handle.status().has_failing_storage()).await;
            agent.remember_members(&handle);
            let forwarder = new_forwarder();
            let _retire = Arc::clone(&forwarder).start(&agent);
            let has_recovered =
                || Some(handle.status()).is_some_and(|it| it.healthy && !it.has_failing_storage());
            tokio::select! {
                () = self.pass(&forwarder, &handle) => {}
                () = until(&handle, has_recovered) => {}
            }
            if self.is_detour() {
                tracing::info!("this member has caught up, and serves the new connections of its clients");
            }
        }
    }

    /// Never returns. Each step closes the open connections, so a brief stall must not cause one.
    async fn pass(&self, forwarder: &Arc<Forwarder>, handle: &Handle) {
        let is_behind = || !handle.status().condition.is_current;
        forwarder.await_healthy_member().await;
        if handle.is_running() {
            sleep(INTERVAL * 2).await;
        }
        tracing::warn!("the storage of this member fails: forwarding the clients to another member");
        if !is_behind() {
            self.latest.send_replace(Some((Arc::clone(forwarder), Passing::Plain)));
            // In an election, all members seem to be behind, and none is healthy.
            until(handle, || forwarder.has_tls_clients() && is_behind() && forwarder.is_well() == Some(true))
                .await;
        }
        self.latest.send_replace(Some((Arc::clone(forwarder), Passing::All)));
        std::future::pending::<()>().await;
    }
}

async fn until(handle: &Handle, is_reached: impl Fn() -> bool) {
    while !is_reached() {
        sleep(if handle.is_running() { INTERVAL } else { START_INTERVAL }).await;
    }
}

impl Diversion for Detour {
    fn divert(
        self: Arc<Self>,
        client: Diverted,
        uses_tls: bool,
    ) -> Result<BoxFuture<'static, Diverted>, Diverted> {
        if let Some(first) = self.first.as_ref().filter(|first| first.is_well().is_some()) {
            return Arc::clone(first).divert(client, uses_tls);
        }
        let latest = self.latest.borrow().clone();
        match latest {
            // An unhealthy member has nothing better to offer, and might pass the client back.
            Some((forwarder, _)) if forwarder.is_well() != Some(true) => Err(client),
            Some((forwarder, Passing::All)) if uses_tls => forwarder.divert(client, true),
            Some((forwarder, _)) if !uses_tls => forwarder.divert(client.except_own_routes(), false),
            _ => Err(client),
        }
    }

    fn is_well(&self) -> Option<bool> {
        self.first.as_ref()?.is_well()
    }

    fn is_detour(&self) -> bool {
        self.latest.borrow().as_ref().is_some_and(|(forwarder, _)| forwarder.is_well().is_some())
    }

    fn next_beginning(&self) -> BoxFuture<'static, ()> {
        let mut latest = self.latest.subscribe();
        Box::pin(async move { _ = latest.changed().await })
    }
}
