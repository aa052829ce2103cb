//! The clients of the cluster: services that register themselves, readers, a writer and watchers.
//!
//! Each client is a task that records its results in the [`SharedState`] and runs until it is
//! aborted. The addresses of the services are not real.

use super::api::{Api, MAX_RESPONSE, Request};
use super::state::{RequestStats, ServiceState, SharedState, State};
use crate::v2_client::{GetOptions, Node, Response, SetOptions};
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
/// A request fails if no member responds within this time.
const TIMEOUT: Duration = Duration::from_secs(10);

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
    let options = SetOptions { ttl: Some(TTL), ..SetOptions::default() };
    let request = Request::Set(format!("{SERVICES}/{name}"), address.to_owned(), options);
    let mut member = home;
    loop {
        match api.send(member, &request, TIMEOUT).await {
            Ok(answered) => {
                let mut state = shared.lock();
                state.acknowledged.push(answered.response.node.modified_index);
                if let Some(service) = state.services.get_mut(name) {
                    service.last_refresh = Some(answered.sent);
                    service.refreshes += 1;
                    service.member = answered.member;
                    service.retried += u64::from(answered.retries > 0);
                }
                member = answered.member;
            }
            Err(error) => return shared.fail(format!("{name} could not be registered: {error}")),
        }
        // Stops only between two refreshes, so that `last_refresh` is the last one.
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
    let options = GetOptions { recursive: true, sorted: false, quorum: (!linearizable).then_some(false) };
    let request = Request::Get(SERVICES, options);
    let update = move |state: &mut State, change: &dyn Fn(&mut RequestStats)| {
        change(if linearizable { &mut state.reads } else { &mut state.local_reads });
    };
    let mut member = 0;
    loop {
        let expected = registered_services(&shared);
        match api.send(member, &request, TIMEOUT).await {
            Ok(answered) => {
                let mut state = shared.lock();
                update(&mut state, &|stats| stats.record_success(Instant::now()));
                if linearizable {
                    compare_services(&mut state, &expected, &answered.response.node.nodes);
                }
            }
            Err(_) => update(&mut shared.lock(), &|stats| stats.failed += 1),
        }
        member = (member + 1) % api.members();
        tokio::time::sleep(REQUEST_INTERVAL).await;
    }
}

/// The services that every later linearizable read must return.
fn registered_services(shared: &SharedState) -> Vec<&'static str> {
    let state = shared.lock();
    let registered = |service: &ServiceState| service.last_refresh.is_some() && !service.stopped;
    state.services.iter().filter(|(_, service)| registered(service)).map(|(name, _)| *name).collect()
}

fn compare_services(state: &mut State, expected: &[&'static str], found: &[Node]) {
    let find = |name: &str| {
        let is_service =
            |key: &str| key.strip_prefix(SERVICES).and_then(|key| key.strip_prefix('/')) == Some(name);
        found.iter().find(|node| is_service(&node.key))
    };
    // A service that stopped during the read may be missing.
    let running = expected.iter().filter(|name| state.services.get(*name).is_some_and(|s| !s.stopped));
    state.missing_services += running.filter(|name| find(name).is_none()).count() as u64;
    for (name, service) in &mut state.services {
        service.ttl = find(name).and_then(|node| node.ttl);
    }
}

/// Writes a small key repeatedly. The longest time between two writes shows how long the cluster
/// did not accept writes.
pub(super) async fn write(api: Api, shared: Arc<SharedState>) {
    let mut member = 0;
    for count in 0_u64.. {
        let request = Request::Set(COUNTER.to_owned(), count.to_string(), SetOptions::default());
        match api.send(member, &request, TIMEOUT).await {
            Ok(answered) => {
                let mut state = shared.lock();
                state.writes.record_success(Instant::now());
                state.acknowledged.push(answered.response.node.modified_index);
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
        let next = shared.lock().watchers.get(watcher).map_or(1, |log| log.last() + 1);
        if let Ok(response) = api.watch(member, ROOT, next).await
            && let Err(error) = record_events(response, &shared, watcher).await
            && let Some(log) = shared.lock().watchers.get_mut(watcher)
        {
            log.errors.push(error);
        }
        member = (member + 1) % api.members();
        if let Some(log) = shared.lock().watchers.get_mut(watcher) {
            log.member = member;
            log.reconnects += 1;
        }
        tokio::time::sleep(REQUEST_INTERVAL).await;
    }
}

/// Records events until the connection breaks. Fails if the stream contains an invalid event.
async fn record_events(
    mut response: reqwest::Response,
    shared: &SharedState,
    watcher: usize,
) -> Result<(), String> {
    let mut buffer = Vec::new();
    while let Ok(Some(chunk)) = response.chunk().await {
        buffer.extend_from_slice(&chunk);
        while let Some(end) = buffer.iter().position(|byte| *byte == b'\n') {
            let line: Vec<u8> = buffer.drain(..=end).collect();
            match serde_json::from_slice::<Response>(&line) {
                Ok(event) if !event.action.is_empty() => record_event(shared, watcher, &event),
                _ => return Err(format!("not an event: {}", String::from_utf8_lossy(&line))),
            }
        }
        if buffer.len() > MAX_RESPONSE {
            return Err("an event is larger than 1 MiB".to_owned());
        }
    }
    Ok(())
}

fn record_event(shared: &SharedState, watcher: usize, event: &Response) {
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
    if watcher == 0 && (is_new_key || event.action != "set") {
        let value = event.node.value.as_deref().map(|value| format!(" = {value}")).unwrap_or_default();
        let (action, key, index) = (&event.action, &event.node.key, event.node.modified_index);
        shared.log(format!("watch at {member}: {action} {key}{value} [{index}]"));
    }
}
