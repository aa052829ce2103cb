//! A cluster whose members run inside the test's process.

use super::process::{LONG_ELECTION_TIMEOUT, free_port};
use super::wait::{eventually, wait_for};
use quorate::internals::member::Handle;
use quorate::{Config, Server, StartError};
use std::path::Path;
use tempfile::TempDir;

pub struct Member {
    pub id: u64,
    pub config: Config,
    /// `None` while the member is stopped.
    pub server: Option<Server>,
}

pub struct Cluster {
    pub members: Vec<Member>,
    pub id: u64,
    _dir: TempDir,
}

/// The configurations of the members of a new cluster, with their data below `dir`.
pub fn configs(dir: &Path, size: usize) -> Vec<Config> {
    let ports: Vec<_> = (0..size).map(|_| (free_port(), free_port())).collect();
    let name = |at: usize| format!("m{at}");
    let config = |at: usize| {
        let (client, peer) = ports[at];
        let mut config = Config::new(name(at), dir.join(name(at)))
            .client_url(("127.0.0.1", client))
            .peer_url(("127.0.0.1", peer))
            .initial_cluster((0..size).map(|at| (name(at), ("127.0.0.1", ports[at].1))));
        config.election_timeout = LONG_ELECTION_TIMEOUT;
        config
    };
    (0..size).map(config).collect()
}

impl Cluster {
    /// Starts the members and waits until all of them accept writes.
    pub async fn start(size: usize) -> Self {
        Self::start_with(size, |_| {}).await
    }

    /// Like [`Self::start`]. First, `adjust` can change the configuration of each member.
    pub async fn start_with(size: usize, adjust: impl FnMut(&mut Config)) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut configs = configs(dir.path(), size);
        configs.iter_mut().for_each(adjust);
        let members = configs.into_iter().map(|config| Member { id: 0, config, server: None }).collect();
        let mut cluster = Self { members, id: 0, _dir: dir };
        cluster.start_all().await;
        cluster.check("start").await;
        for member in &mut cluster.members {
            let status = member.server.as_ref().unwrap().handle().status();
            (member.id, cluster.id) = (status.id, status.cluster_id);
        }
        cluster
    }

    async fn start_all(&mut self) {
        let started = self.members.iter_mut().map(Member::start);
        for result in futures_util::future::join_all(started).await {
            result.expect("the member starts");
        }
    }

    /// Stops all members, and starts them again with their data.
    pub async fn restart(&mut self) {
        futures_util::future::join_all(self.members.iter_mut().map(Member::stop)).await;
        self.start_all().await;
    }

    pub async fn stop(&mut self, at: usize) {
        self.members[at].stop().await;
    }

    pub async fn start_again(&mut self, at: usize) {
        self.members[at].start().await.expect("the member starts");
    }

    /// Waits until a member raises any alarm.
    pub async fn wait_for_alarm(&self, at: usize) {
        let has_alarm = async || !self.handle(at).status().alarms.is_empty();
        eventually(&format!("an alarm of member {at}"), has_alarm).await;
    }

    pub fn handle(&self, at: usize) -> Handle {
        self.members[at].server.as_ref().expect("the member is running").handle()
    }

    /// Waits until there is a leader, and returns its position in `members`.
    pub async fn leader(&self) -> usize {
        let is_leader = |at: &usize| {
            let status = self.members[*at].server.as_ref().map(|server| server.handle().status());
            status.is_some_and(|status| status.is_leader())
        };
        eventually("a leader", async || (0..self.members.len()).find(is_leader)).await
    }

    /// The highest commit index and the highest term of all members.
    pub fn position(&self) -> (u64, u64) {
        let statuses = (0..self.members.len()).map(|at| self.handle(at).status());
        statuses
            .fold((0, 0), |(index, term), s| (index.max(s.condition.committed), term.max(s.condition.term)))
    }

    /// Checks that each running member accepts a write, returns the write of another member, and
    /// has no alarm. `after` names the previous event, for error messages.
    pub async fn check(&self, after: &str) {
        let running: Vec<_> =
            (0..self.members.len()).filter(|at| self.members[*at].server.is_some()).collect();
        for at in running.iter().copied() {
            let (handle, key) = (self.handle(at), format!("/check/{at}"));
            let write = async || handle.set(&key, after.to_owned(), None).await;
            eventually(&format!("a write on member {at} after {after}"), write).await;
            let alarms = handle.status().alarms;
            assert!(alarms.is_empty(), "member {at} has alarms after {after}: {alarms:?}");
        }
        for (at, other) in running.iter().copied().zip(running.iter().cycle().skip(1)) {
            let key = format!("/check/{other}");
            let found = self.handle(at).get(&key).await.unwrap();
            assert_eq!(found.value(), Some(after.as_bytes()), "{key} on member {at}");
        }
    }

    /// The value of a key on each member, or `None` if the read fails, for example with "not
    /// found".
    pub async fn values(&self, key: &str) -> Vec<Option<String>> {
        let mut values = Vec::new();
        for at in 0..self.members.len() {
            let found = self.handle(at).get(key).await.ok();
            let value = found.as_ref().and_then(|node| node.value());
            values.push(value.map(|value| String::from_utf8_lossy(value).into_owned()));
        }
        values
    }
}

impl Member {
    pub fn peer_port(&self) -> u16 {
        self.config.listen_peer_urls[0].port()
    }

    pub fn peer_url(&self) -> String {
        format!("http://127.0.0.1:{}", self.peer_port())
    }

    pub async fn start(&mut self) -> Result<(), StartError> {
        self.server = Some(wait_for("the start of a member", Server::start(self.config.clone())).await?);
        Ok(())
    }

    pub async fn stop(&mut self) {
        let server = self.server.take().expect("the member is running");
        wait_for("a shutdown", server.shutdown()).await.expect("the member stops without an error");
    }
}
