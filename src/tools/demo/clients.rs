//! The clients of the cluster: services that register themselves, readers, a writer and watchers.
//!
//! Each client is a task that records its results in the [`SharedState`] and runs until it is
//! aborted. The addresses of the services are not real.

use super::api::Api;
use super::state::{Refresh, RequestStats, SharedState, State};
use super::watch_log::WatchLog;
use crate::embed::{Client, Event, Node};
use crate::store::Action;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::Notify;
use tokio::task::JoinHandle;

/// The directory that contains all keys of the demonstration.
pub(super) const ROOT: &str = "/announce";
/// The directory of the services.
pub(super) const SERVICES: &str = "/announce/services";
/// The key that [`write`] writes.
const COUNTER: &str = "/announce/counter";

/// The TTL of a registration, in seconds.
pub(super) const TTL: u64 = 3;
/// Short enough that a busy machine may delay a refresh by a second, and the service stays registered.
pub(super) const REFRESH_INTERVAL: Duration = Duration::from_secs(1);

/// Delay between two reads, writes or connections of a watcher.
const REQUEST_INTERVAL: Duration = Duration::from_millis(20);
const STATUS_INTERVAL: Duration = Duration::from_millis(50);

pub(super) fn service_key(name: &str) -> String {
    format!("{SERVICES}/{name}")
}

/// Running tasks and their names. Dropping it aborts them.
#[derive(Debug, Default)]
pub(super) struct Tasks(Vec<(String, JoinHandle<()>)>);

impl Tasks {
    pub(super) fn start(&mut self, name: impl Into<String>, task: impl Future<Output = ()> + Send + 'static) {
        self.0.push((name.into(), tokio::spawn(task)));
    }

    /// The name of a task that has ended. Tasks should run until they are aborted.
    pub(super) fn find_ended(&self) -> Option<&str> {
        self.0.iter().find(|(_, task)| task.is_finished()).map(|(name, _)| name.as_str())
    }

    pub(super) fn stop(&mut self, name: &str) {
        self.0.retain(|(task_name, task)| {
            if task_name == name {
                task.abort();
            }
            task_name != name
        });
    }
}

impl Drop for Tasks {
    fn drop(&mut self) {
        for (_, task) in &self.0 {
            task.abort();
        }
    }
}

/// Registers a service and renews the registration until `stop` is notified.
///
/// It uses the member `home` until that member fails.
pub(super) async fn register(
    api: Api,
    shared: Arc<SharedState>,
    name: &'static str,
    home: usize,
    stop: Arc<Notify>,
) {
    let Some(address) = shared.lock().services.get(name).map(|service| service.address) else { return };
    let request = |client: &Client| client.set(service_key(name), address).ttl(Duration::from_secs(TTL));
    let mut member = home;
    loop {
        match api.send(member, request).await {
            Ok(answered) => {
                let mut state = shared.lock();
                state.acknowledged.push(answered.response.modified_index);
                if let Some(service) = state.services.get_mut(name) {
                    let index = answered.response.modified_index;
                    service.refreshes.push(Refresh { index, sent: answered.sent });
                    service.member = answered.member;
                    service.retried += u64::from(answered.retries > 0);
                }
                member = answered.member;
            }
            Err(error) => return shared.fail(format!("{name} could not be registered: {error}")),
        }
        // Stops only between two refreshes, so that the last one is recorded.
        tokio::select! {
            () = tokio::time::sleep(REFRESH_INTERVAL) => {}
            () = stop.notified() => {
                if let Some(service) = shared.lock().services.get_mut(name) {
                    service.stopped = true;
                }
                // `Tasks::find_ended` reports tasks that end.
                return std::future::pending().await;
            }
        }
    }
}

/// Reads the services repeatedly, from one member after the other.
pub(super) async fn read(api: Api, shared: Arc<SharedState>, linearizable: bool) {
    let request = |client: &Client| {
        if linearizable { client.list(SERVICES) } else { client.list(SERVICES).allow_stale() }
    };
    let update = move |state: &mut State, change: &dyn Fn(&mut RequestStats)| {
        change(if linearizable { &mut state.reads } else { &mut state.local_reads });
    };
    let mut member = 0;
    loop {
        let refreshed = last_refreshes(&shared);
        match api.send(member, request).await {
            Ok(answered) => {
                let mut state = shared.lock();
                update(&mut state, &|stats| stats.record_success(Instant::now()));
                if linearizable {
                    compare_services(&mut state, &refreshed, &answered.response.nodes);
                }
            }
            Err(_) => update(&mut shared.lock(), &|stats| stats.failed += 1),
        }
        member = (member + 1) % api.members();
        tokio::time::sleep(REQUEST_INTERVAL).await;
    }
}

/// When the last acknowledged refresh of each service was sent.
fn last_refreshes(shared: &SharedState) -> Vec<(&'static str, Instant)> {
    let state = shared.lock();
    state.services.iter().filter_map(|(name, service)| Some((*name, service.last_refresh()?))).collect()
}

/// A linearizable read must return each service whose TTL lasts until the response has arrived.
fn compare_services(state: &mut State, refreshed: &[(&'static str, Instant)], found: &[Node]) {
    let find = |name: &str| {
        let is_service =
            |key: &str| key.strip_prefix(SERVICES).and_then(|key| key.strip_prefix('/')) == Some(name);
        found.iter().find(|node| is_service(&node.key))
    };
    let live = refreshed.iter().filter(|(_, sent)| sent.elapsed() < Duration::from_secs(TTL));
    state.missing_services += live.filter(|(name, _)| find(name).is_none()).count() as u64;
    for (name, service) in &mut state.services {
        service.ttl = find(name).and_then(|node| node.ttl);
    }
}

/// Writes a small key repeatedly. The longest time between two writes shows how long the cluster
/// did not accept writes.
pub(super) async fn write(api: Api, shared: Arc<SharedState>) {
    let mut member = 0;
    for count in 0..u64::MAX {
        let request = |client: &Client| client.set(COUNTER, count.to_string());
        match api.send(member, request).await {
            Ok(answered) => {
                let mut state = shared.lock();
                state.writes.record_success(Instant::now());
                state.acknowledged.push(answered.response.modified_index);
            }
            Err(_) => shared.lock().writes.failed += 1,
        }
        member = (member + 1) % api.members();
        tokio::time::sleep(REQUEST_INTERVAL).await;
    }
}

/// Polls the status of a member.
pub(super) async fn poll_status(api: Api, shared: Arc<SharedState>, member: usize) {
    loop {
        let status = api.status(member).await;
        if let Some(state) = shared.lock().members.get_mut(member) {
            state.status = status;
        }
        tokio::time::sleep(STATUS_INTERVAL).await;
    }
}

/// Watches everything below [`ROOT`]. If the connection breaks, it continues at the next member
/// with the next event.
pub(super) async fn watch(api: Api, shared: Arc<SharedState>, watcher: usize, mut member: usize) {
    loop {
        let last = shared.lock().watchers.get(watcher).map_or(0, WatchLog::last);
        if let Ok(mut events) = api.clients[member].watch(ROOT).after(last).await {
            while let Some(Ok(event)) = events.next().await {
                record_event(&shared, watcher, &event);
            }
        }
        member = (member + 1) % api.members();
        if let Some(log) = shared.lock().watchers.get_mut(watcher) {
            log.member = member;
            log.reconnects += 1;
        }
        tokio::time::sleep(REQUEST_INTERVAL).await;
    }
}

fn record_event(shared: &SharedState, watcher: usize, event: &Event) {
    let mut state = shared.lock();
    let Some(log) = state.watchers.get_mut(watcher) else { return };
    let is_new_key = log.record(event, Instant::now());
    if event.node.key == COUNTER {
        return;
    }
    log.remember(event);
    let member = format!("m{}", log.member + 1);
    drop(state);
    // Both watchers receive the same events, and there are too many refreshes to print.
    if watcher == 0 && (is_new_key || event.action != Action::Set) {
        let value = if event.is_removal() { String::new() } else { format!(" = {}", event.node.value) };
        let (action, key, index) = (event.action.name(), &event.node.key, event.node.modified_index);
        shared.log(format!("watch at {member}: {action} {key}{value} [{index}]"));
    }
}
