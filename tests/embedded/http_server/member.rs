//! The real member behind the HTTP server of a test.

use crate::default_election_timeout;
use crate::support::cluster::configs;
use crate::support::wait::{eventually, wait_for, wait_until};
use futures_util::FutureExt as _;
use futures_util::future::try_join_all;
use quorate::internals::member::Handle;
use quorate::{Config, Server};
use std::ops::Deref;
use tempfile::TempDir;

/// The number of events in the history.
pub const HISTORY_EVENTS: usize = 100;

pub struct Member {
    handle: Handle,
    /// The first one is this member.
    pub servers: Vec<Server>,
    /// The members that have not started yet.
    waiting: Vec<Config>,
    _dir: TempDir,
}

impl Member {
    /// Starts the first member of a cluster of this size. It announces `client_url`.
    pub async fn first_of(size: usize, client_url: &str, adjust: impl FnOnce(&mut Config)) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut waiting = configs(dir.path(), size);
        if size > 1 {
            // The tests use several members to see what happens without a quorum.
            waiting.iter_mut().for_each(default_election_timeout);
        }
        let mut config = waiting.remove(0);
        config.advertise_client_urls = vec![client_url.parse().unwrap()];
        config.history_events = HISTORY_EVENTS;
        adjust(&mut config);
        let server = Server::start(config).await.unwrap();
        if size == 1 {
            wait_for("a ready member", server.ready()).await.unwrap();
        }
        Self { handle: server.handle(), servers: vec![server], waiting, _dir: dir }
    }

    pub async fn start_others(&mut self) {
        for config in self.waiting.drain(..) {
            self.servers.push(Server::start(config).await.unwrap());
        }
        for server in &self.servers {
            wait_for("a ready member", server.ready()).await.unwrap();
        }
    }

    pub async fn lose_quorum(&mut self) {
        for server in self.servers.drain(1..) {
            server.shutdown().await.unwrap();
        }
        eventually("the loss of the leader", async || self.status().condition.leader == 0).await;
    }

    pub async fn wait_for_watchers(&self, count: usize) {
        eventually(&format!("{count} watchers"), async || self.watchers() == count).await;
    }

    /// Makes all watchers miss more events than the history has. They cannot catch up meanwhile,
    /// because this function blocks the only thread of the test's runtime.
    pub fn lose_events(&self) {
        self.interrupt_watches();
        let writes = try_join_all((0..2 * HISTORY_EVENTS).map(|_| self.set("/lost", "", None)));
        let mut writes = std::pin::pin!(tokio::task::coop::unconstrained(writes));
        wait_until("the writes", || writes.as_mut().now_or_never()).unwrap();
    }
}

impl Deref for Member {
    type Target = Handle;

    fn deref(&self) -> &Handle {
        &self.handle
    }
}
