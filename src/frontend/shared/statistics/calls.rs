//! Reports a call of the v3 API to the metrics, the access log and `etcdctl top`.

pub(crate) use super::call_counters::CallType;

use super::activity::Activity;
use super::activity::page::shown_key;
use super::call_counters::{CODES, MethodCounters};
use crate::frontend::shared::app::App;
use crate::frontend::shared::state::RunningRequest;
use std::net::IpAddr;
use std::sync::atomic::Ordering;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tonic::Code;

/// These calls wait for other clients, so they are not slow however long they take.
const WAITING_CALLS: [&str; 2] = ["/v3lockpb.Lock/Lock", "/v3electionpb.Election/Campaign"];

/// A call in progress. It ends when this is dropped.
#[derive(Debug)]
pub(crate) struct ObservedCall {
    path: &'static str,
    /// `None` if the call is [only logged](Self::only_logged).
    counters: Option<Arc<MethodCounters>>,
    activity: Arc<Activity>,
    /// Its number among the running requests. Streams are not listed there, like watches of v2.
    number: Option<u64>,
    client: IpAddr,
    started: Instant,
    /// The call is logged if it takes longer.
    slow: Option<Duration>,
    code: OnceLock<Code>,
    user: OnceLock<Arc<str>>,
    /// Has the key of a call that is only logged.
    unlisted: OnceLock<RunningRequest>,
}

impl ObservedCall {
    /// `path` is that of gRPC, also for a call through the gateway.
    pub(crate) fn begin(app: &App, path: &'static str, kind: CallType, client: IpAddr) -> Self {
        let (mut call, counters) =
            (Self::only_logged(app, path, kind, client), app.counters.calls.of(path, kind));
        counters.started.fetch_add(1, Ordering::Relaxed);
        let request = RunningRequest::new(counters.names().1, b"", call.started);
        call.number = (kind == CallType::Unary).then(|| app.activity.begin_call(request, client));
        call.counters = Some(counters);
        call
    }

    /// A call of the embedding program. The metrics and `etcdctl top` only show the clients of the port.
    pub(crate) fn only_logged(app: &App, path: &'static str, kind: CallType, client: IpAddr) -> Self {
        let slow =
            app.config.apis.slow_call.filter(|_| kind == CallType::Unary && !WAITING_CALLS.contains(&path));
        Self {
            path,
            counters: None,
            activity: Arc::clone(&app.activity),
            number: None,
            client,
            started: Instant::now(),
            slow,
            code: OnceLock::new(),
            user: OnceLock::new(),
            unlisted: OnceLock::new(),
        }
    }

    /// Counts a request for a key, or for a range that begins with it.
    pub(crate) fn key(&self, key: &[u8], user: impl FnOnce() -> Option<Arc<str>>) {
        if self.counters.is_none() {
            _ = self.unlisted.set(RunningRequest::new("", key, self.started));
            return;
        }
        self.activity.count(self.client, user, key, Instant::now());
        if let Some(number) = self.number {
            self.activity.name_call(number, key);
        }
    }

    /// For the access log.
    pub(crate) fn name_user(&self, user: Arc<str>) {
        _ = self.user.set(user);
    }

    /// Counts a message of the client.
    pub(crate) fn received(&self, bytes: usize) {
        let Some(counters) = &self.counters else { return };
        counters.received.fetch_add(1, Ordering::Relaxed);
        counters.received_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Counts messages to the client.
    pub(crate) fn sent(&self, messages: u64, bytes: usize) {
        let Some(counters) = &self.counters else { return };
        counters.sent.fetch_add(messages, Ordering::Relaxed);
        counters.sent_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Sets the result. Without one, the call counts as canceled by the client.
    pub(crate) fn finish(&self, code: Code) {
        _ = self.code.set(code);
    }
}

impl Drop for ObservedCall {
    fn drop(&mut self) {
        let (code, took) = (*self.code.get().unwrap_or(&Code::Cancelled) as usize, self.started.elapsed());
        if let Some(counters) = &self.counters {
            counters.handled[code].fetch_add(1, Ordering::Relaxed);
            let durations = if code == Code::Ok as usize { &counters.succeeded } else { &counters.failed };
            durations.record(took);
        }
        let request = self.number.and_then(|number| self.activity.end_call(number));
        let key = || request.as_ref().or(self.unlisted.get()).map(|request| shown_key(request.name()));
        if self.slow.is_some_and(|slow| took > slow) && self.activity.slow_log.allows() {
            // The message of etcd, by which operators search for slow requests.
            tracing::warn!(client = %self.client, method = self.path, key = key(), status = CODES[code], took_ms = took.as_millis() as u64, "request stats");
        }
        tracing::debug!(
            target: "access",
            client = %self.client,
            user = self.user.get().map(|user| &**user),
            method = self.path,
            key = key(),
            status = CODES[code],
            took_ms = took.as_millis() as u64,
            "call"
        );
    }
}
