//! What the connections of a forwarder share with the agent that checks their member.

use super::client_ports::ClientPorts;
use crate::fleet::Route;
use std::time::Duration;
use tokio::sync::{Notify, watch};
use tokio::time::{sleep, timeout};

/// The shortest pause between two checks of the member. The connections that arrive meanwhile share one proof.
const PROOF_INTERVAL_MIN: Duration = Duration::from_millis(5);

#[derive(Debug)]
pub(super) struct SharedRoute {
    pub(super) ports: ClientPorts,
    /// Each connection has a receiver.
    pub(super) route: watch::Sender<Route>,
    /// The number of the route. Each proof changes `route`, and must not wake thousands of connections.
    number: watch::Sender<u64>,
    /// Says that a connection waits for a proof.
    pub(super) demand: Notify,
}

impl SharedRoute {
    pub(super) fn new(ports: ClientPorts) -> Self {
        Self {
            ports,
            route: watch::Sender::default(),
            number: watch::Sender::default(),
            demand: Notify::new(),
        }
    }

    pub(super) fn set(&self, newest: &Route) {
        self.number.send_if_modified(|known| std::mem::replace(known, newest.number) != newest.number);
        self.route.send_if_modified(|known| {
            let old = std::mem::replace(known, newest.clone());
            if old.path != newest.path {
                if newest.path.is_usable() {
                    tracing::info!(urls = ?newest.path.urls(), "a member serves the forwarded clients");
                } else {
                    tracing::warn!(urls = ?old.path.urls(), "a member no longer serves the forwarded clients");
                }
            }
            old != *newest
        });
    }

    /// Returns when the machine has left the route with this number.
    pub(super) async fn left(&self, number: u64) {
        _ = self.number.subscribe().wait_for(|newest| *newest != number).await;
    }

    /// Waits for the next check of the member, at most for this time.
    pub(super) async fn pause(&self, time: Duration) {
        sleep(PROOF_INTERVAL_MIN).await;
        _ = timeout(time, self.demand.notified()).await;
    }
}
