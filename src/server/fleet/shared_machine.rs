//! The [`Machine`] that the tasks of a process share.

use crate::fleet::{Machine, Settings};
use crate::member::handle::Handle;
use crate::server::config::Config;
use parking_lot::{Mutex, MutexGuard};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// The machine of this process. It outlasts the members that the process starts and stops.
#[derive(Clone, Debug)]
pub(crate) struct SharedMachine {
    machine: Arc<Mutex<Machine>>,
    started: Instant,
}

impl SharedMachine {
    pub(crate) fn new(config: &Config, is_daemon: bool) -> Self {
        let settings = Settings {
            election_timeout: config.election_timeout,
            has_peers: !config.peers.is_empty(),
            can_forward: is_daemon && config.standby,
        };
        let founders = config.initial_cluster.iter().filter(|_| config.has_list_for_token());
        let founders = founders.filter_map(|it| Some((it.peer_urls.first()?.to_string(), it.name.clone())));
        let list = founders.clone().map(|(url, _)| url).collect();
        let mut machine = Machine::new(settings).with_list(list).with_names(founders.collect());
        if config.has_list_for_token() && config.joins_listed_members() {
            machine = machine.only_joining();
        }
        Self { machine: Arc::new(Mutex::new(machine)), started: Instant::now() }
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Machine> {
        self.machine.lock()
    }

    /// Keeps the addresses that a member knows, for the time in which it cannot serve.
    pub(crate) fn remember_members(&self, handle: &Handle) {
        let urls = handle.summary().members.values().flat_map(|member| member.peer_urls.clone()).collect();
        self.lock().follow(handle.status().cluster_id, urls);
    }

    /// Reads the clock of the machine.
    pub(super) fn now(&self) -> Duration {
        self.started.elapsed()
    }

    /// Returns the second machine of [`Machine::keep_route`].
    pub(super) fn keep_route(&self) -> Self {
        Self { machine: Arc::new(Mutex::new(self.lock().keep_route())), started: self.started }
    }
}
