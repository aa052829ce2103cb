//! Passes the clients of a machine to another member while its own has stopped following the log.
//!
//! A follower with a full or hanging disk serves its clients from memory, but only up to a limit. In the recommended
//! fleet, these clients know no other member.

use super::agent::Agent;
use super::forwarder::Forwarder;
use crate::frontend::Diversion;
use crate::member::handle::Handle;
use crate::replica::Condition;
use futures_util::future::BoxFuture;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio::time::sleep;

/// The pause between two looks at the own member.
const INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct Detour {
    /// Serves the clients until the member starts, if the cluster was full.
    first: Option<Arc<Forwarder>>,
    /// The forwarder of the last detour.
    latest: watch::Sender<Option<Arc<Forwarder>>>,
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
        let until = async |is_reached: fn(&Condition) -> bool| {
            while !is_reached(&handle.status().condition) {
                sleep(INTERVAL).await;
            }
        };
        loop {
            until(|condition| condition.waits_for_disk).await;
            let forwarder = new_forwarder();
            let _retire = Arc::clone(&forwarder).start(&agent);
            let begin = async {
                forwarder.await_healthy_member().await;
                tracing::warn!(
                    "too many entries wait for the disk: forwarding the clients to another member"
                );
                self.latest.send_replace(Some(Arc::clone(&forwarder)));
                std::future::pending::<()>().await;
            };
            tokio::select! {
                () = begin => {}
                () = until(|condition| condition.healthy && !condition.waits_for_disk) => {}
            }
            tracing::info!("this member has caught up, and serves the new connections of its clients");
        }
    }
}

impl Diversion for Detour {
    fn divert(
        self: Arc<Self>,
        client: TcpStream,
        uses_tls: bool,
    ) -> Result<BoxFuture<'static, ()>, TcpStream> {
        let first = self.first.as_ref().filter(|first| first.is_well().is_some());
        // An unhealthy member has nothing better to offer, and might pass the client back.
        let latest = || self.latest.borrow().clone().filter(|latest| latest.is_well() == Some(true));
        match first.cloned().or_else(latest) {
            Some(forwarder) => forwarder.divert(client, uses_tls),
            None => Err(client),
        }
    }

    fn is_well(&self) -> Option<bool> {
        self.first.as_ref()?.is_well()
    }

    fn next_beginning(&self) -> BoxFuture<'static, ()> {
        let mut latest = self.latest.subscribe();
        Box::pin(async move { _ = latest.changed().await })
    }
}
