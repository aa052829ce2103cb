//! The parts of a running member that the clients and the probes of a program use.

use super::config::HttpUrl;
use super::start_kind::StartKind;
use crate::frontend;
use crate::member::{Handle, ServerError};
use std::time::Duration;
use tokio::sync::watch;

/// How often [`Access::ready`] looks at the health checks.
const HEALTH_INTERVAL: Duration = Duration::from_millis(10);

/// Reaches one member, and cannot stop it.
pub(crate) struct Access {
    pub(crate) handle: Handle,
    pub(crate) front: frontend::Front,
    #[cfg(feature = "v3")]
    pub(crate) v3: frontend::InProcess,
    /// Names the member in the log.
    pub(crate) span: tracing::Span,
    /// Whether the cluster has applied the announcement of this process.
    pub(super) announced: watch::Receiver<bool>,
    pub(super) client_urls: Vec<HttpUrl>,
    pub(super) start_kind: StartKind,
}

impl Access {
    /// Waits until the member accepts writes: it has had a leader, and the cluster knows its client URLs.
    pub(super) async fn announced(&self) -> Result<(), ServerError> {
        let mut announced = self.announced.clone();
        tokio::select! {
            biased;
            end = self.handle.ended() => Err(end),
            Ok(_) = announced.wait_for(|announced| *announced) => Ok(()),
        }
    }

    /// See [`Server::ready`](super::Server::ready).
    pub(super) async fn ready(&self) -> Result<(), ServerError> {
        loop {
            self.announced().await?;
            // All members reach their quota together, and they still serve reads and deletes.
            if self.front.checks().iter().all(|(name, problem)| problem.is_none() || *name == "writes") {
                return Ok(());
            }
            tokio::time::sleep(HEALTH_INTERVAL).await;
        }
    }
}
