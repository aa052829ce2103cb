//! v3 watchers. After an interruption, they continue on the next member, after the last revision
//! that an event or a progress notification has shown.

use super::gateway::{self, TIMEOUT, b64, below, call, number, text};
use crate::cluster::api::{self, Api, Bug};
use serde_json::{Value, json};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::task::JoinHandle;

/// Written before the watchers start.
const EARLY_KEYS: &str = "/check/";

pub struct Watchers {
    /// The watchers end at this revision.
    last: Arc<AtomicU64>,
    tasks: Vec<JoinHandle<Watcher>>,
}

struct Watcher {
    api: Api,
    directory: &'static str,
    /// It has received everything up to this revision.
    position: u64,
    events: Vec<Value>,
}

fn revision_of(event: &Value) -> u64 {
    number(&event["kv"]["mod_revision"])
}

async fn read(api: &Api, key: &str) -> Value {
    for _ in 0..100 {
        if let Ok(response) = call(api, 0, "kv/range", json!({"key": b64(key)})).await {
            return response.body;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    panic!("a cluster without faults does not serve v3");
}

impl Watchers {
    pub async fn start(api: &Api) -> Self {
        let position = number(&read(api, "/").await["header"]["revision"]);
        let last = Arc::new(AtomicU64::new(u64::MAX));
        // The keys with a TTL change rarely, so their watchers depend on progress notifications.
        let tasks = ["", "", "/t", "/t"].into_iter().enumerate().map(|(member, directory)| {
            let watcher = Watcher { api: api.clone(), directory, position, events: Vec::new() };
            tokio::spawn(watcher.run(member, Arc::clone(&last)))
        });
        Self { tasks: tasks.collect(), last }
    }

    /// Checks that all watchers have the same events up to the key `/end`, and that v2 has them too.
    pub async fn check(self, api: &Api, timeout: Duration) {
        let last = number(&read(api, "/end").await["kvs"][0]["mod_revision"]);
        self.last.store(last, Ordering::Relaxed);
        let mut watchers = Vec::new();
        for task in self.tasks {
            let Ok(watcher) = tokio::time::timeout(timeout, task).await else {
                return api.history.violation(format!("a v3 watcher does not reach revision {last}"));
            };
            let mut watcher = watcher.expect("a watcher does not panic");
            watcher.events.retain(|event| revision_of(event) <= last);
            watchers.push(watcher);
        }
        let all = &watchers[0].events;
        for Watcher { directory, events, .. } in &watchers {
            let is_watched = |event: &&Value| text(&event["kv"]["key"]).starts_with(&format!("{directory}/"));
            compare(api, "two v3 watchers", all.iter().filter(is_watched), events.iter());
        }
        compare_with_v2(api, all);
        let leased = all.iter().filter(|event| event["kv"]["lease"].is_string()).count();
        api.history.log(&format!("{} v3 events, {leased} of them with a lease", all.len()));
    }
}

fn compare_with_v2(api: &Api, v3: &[Value]) {
    let v2 = api.history.watchers().into_values().max_by_key(Vec::len).unwrap_or_default();
    let v2 = v2.iter().map(|received| {
        let (node, previous) = (&received.event["node"], &received.event["prevNode"]);
        (node["key"].as_str().unwrap_or_default().to_owned(), api::value(node), api::value(previous))
    });
    let v3 = v3.iter().map(|event| {
        (text(&event["kv"]["key"]), gateway::value(&event["kv"]), gateway::value(&event["prev_kv"]))
    });
    let is_before_end = |(key, ..): &(String, _, _)| key != "/end";
    let is_compared = |(key, ..): &(String, _, _)| !key.starts_with(EARLY_KEYS);
    let (v2, v3) = (v2.take_while(is_before_end), v3.take_while(is_before_end));
    compare(api, "the events of v2 and v3", v2.filter(is_compared), v3.filter(is_compared));
}

fn compare<T: PartialEq + std::fmt::Debug>(
    api: &Api,
    what: &str,
    mut left: impl Iterator<Item = T>,
    mut right: impl Iterator<Item = T>,
) {
    loop {
        match (left.next(), right.next()) {
            (None, None) => return,
            (left, right) if left == right => {}
            (left, right) => return api.history.violation(format!("{what} differ: {left:?}, {right:?}")),
        }
    }
}

impl Watcher {
    async fn run(mut self, mut member: usize, last: Arc<AtomicU64>) -> Self {
        while self.position < last.load(Ordering::Relaxed) {
            member = (member + 1) % self.api.size;
            _ = tokio::time::timeout(TIMEOUT, self.receive(member, &last)).await;
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        self
    }

    async fn receive(&mut self, member: usize, last: &AtomicU64) -> Option<()> {
        let gap = u64::from(self.api.bug == Some(Bug::WatchGap) && self.events.is_empty());
        let mut request = below(self.directory);
        request["start_revision"] = (self.position + 1 + gap).into();
        (request["prev_kv"], request["progress_notify"]) = (true.into(), true.into());
        let mut response = self.api.post(member, "/v3/watch", &json!({"create_request": request})).await?;
        let mut received = Vec::new();
        while self.position < last.load(Ordering::Relaxed) {
            received.extend_from_slice(&response.chunk().await.ok()??);
            while let Some(end) = received.iter().position(|byte| *byte == b'\n') {
                let line: Value = serde_json::from_slice(received.drain(..=end).as_slice()).unwrap();
                self.record(line.get("result")?);
            }
        }
        None
    }

    fn record(&mut self, response: &Value) {
        let history = &self.api.history;
        if response["canceled"] == true {
            return history.violation(format!("a v3 watch was cancelled: {response}"));
        }
        let Some(events) = response["events"].as_array() else {
            if response["created"] != true {
                let ahead = if self.api.bug == Some(Bug::EarlyProgress) { 20 } else { 0 };
                self.position = self.position.max(number(&response["header"]["revision"]) + ahead);
            }
            return;
        };
        for events in events.chunk_by(|one, other| revision_of(one) == revision_of(other)) {
            let (revision, position) = (revision_of(&events[0]), self.position);
            if revision <= position {
                history
                    .violation(format!("revision {revision} came after events or progress up to {position}"));
            } else if self.directory.is_empty() && revision != position + 1 {
                history.violation(format!("a v3 watcher has skipped from revision {position} to {revision}"));
            }
            self.position = revision;
        }
        self.events.extend_from_slice(events);
    }
}
