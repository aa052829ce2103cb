//! Requests to one member, and the meaning of their responses.

use crate::cluster::history::{Call, History, Operation};
use crate::cluster::hosts;
use reqwest::{Client, Method};
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;

/// A bug that this test can simulate, to show that it would be found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    /// Members answer all reads from their own state.
    LocalReads,
    /// A killed member restarts with an old disk, as if it had never synced its writes.
    UnsyncedDisk,
    /// A watcher that reconnects misses one index.
    WatchGap,
    /// The writes of a transaction are applied one by one.
    SplitTxn,
    /// The renewal of a lease is acknowledged, but has no effect.
    LostRenewal,
    /// Progress notifications overtake events.
    EarlyProgress,
}

#[derive(Clone)]
pub struct Api {
    http: Client,
    pub history: Arc<History>,
    /// Number of members.
    pub size: usize,
    pub bug: Option<Bug>,
}

/// Why there is no valid response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NoResponse {
    /// The connection failed, so the request has had no effect.
    NotSent,
    /// The request may have been executed, or may still be.
    Unknown,
}

pub struct Response {
    pub status: u16,
    /// `X-Etcd-Index`
    pub index: Option<u64>,
    pub body: Value,
}

impl Response {
    pub fn node(&self) -> &Value {
        &self.body["node"]
    }

    pub fn modified_index(&self) -> Option<u64> {
        self.node()["modifiedIndex"].as_u64()
    }

    pub fn error_code(&self) -> Option<u64> {
        self.body["errorCode"].as_u64()
    }

    pub fn is_written(&self) -> bool {
        matches!(self.status, 200 | 201)
    }

    /// Whether this is an internal error, after which the request may have been executed.
    fn is_unknown(&self) -> bool {
        self.status >= 500 || self.error_code().is_some_and(|code| code >= 300)
    }
}

/// The value of a key. All values in this test are numbers.
pub fn value(node: &Value) -> Option<u64> {
    node["value"].as_str()?.parse().ok()
}

impl Api {
    pub fn new(history: Arc<History>, size: usize, bug: Option<Bug>) -> Self {
        // reqwest requires a provider, even without TLS.
        let _ = quorate::internals::tls::provider().install_default();
        let http = Client::builder().no_proxy().connect_timeout(Duration::from_secs(1));
        Self { http: http.build().expect("a client"), history, size, bug }
    }

    /// Sends a request. `body` is a form or JSON, or empty.
    pub async fn request(
        &self,
        method: Method,
        member: usize,
        path: &str,
        body: &str,
        timeout: Duration,
    ) -> Result<Response, NoResponse> {
        let url = format!("{}{path}", hosts::client_url(member));
        let mut request = self.http.request(method, url).timeout(timeout);
        if !body.is_empty() {
            let is_json = body.starts_with('{');
            let kind = if is_json { "application/json" } else { "application/x-www-form-urlencoded" };
            request = request.header("Content-Type", kind).body(body.to_owned());
        }
        let no_response = |error: reqwest::Error| {
            if error.is_connect() { NoResponse::NotSent } else { NoResponse::Unknown }
        };
        let response = request.send().await.map_err(no_response)?;
        let status = response.status().as_u16();
        if status == 507 {
            self.history.note_refusal();
        }
        let index =
            response.headers().get("X-Etcd-Index").and_then(|index| index.to_str().ok()?.parse().ok());
        let text = response.text().await.map_err(no_response)?;
        let body = serde_json::from_str(&text).unwrap_or(Value::String(text));
        let response = Response { status, index, body };
        if response.is_unknown() { Err(NoResponse::Unknown) } else { Ok(response) }
    }

    /// Reads a key linearizably.
    pub async fn read(
        &self,
        member: usize,
        key: &str,
        query: &str,
        timeout: Duration,
    ) -> Result<Response, NoResponse> {
        let consistency = if self.bug == Some(Bug::LocalReads) { "quorum=false" } else { "quorum=true" };
        self.request(Method::GET, member, &format!("/v2/keys{key}?{query}&{consistency}"), "", timeout).await
    }

    /// Sends JSON. Returns after the head of the response.
    pub async fn post(&self, member: usize, path: &str, body: &Value) -> Option<reqwest::Response> {
        self.http
            .post(format!("{}{path}", hosts::client_url(member)))
            .body(body.to_string())
            .send()
            .await
            .ok()
    }

    /// Opens a watch of all keys. Returns after the head of the response.
    pub async fn watch(
        &self,
        member: usize,
        from: u64,
        query: &str,
        timeout: Duration,
    ) -> Option<reqwest::Response> {
        let from = if self.bug == Some(Bug::WatchGap) && from > 1 { from + 1 } else { from };
        let url = hosts::client_url(member);
        let url = format!("{url}/v2/keys/?recursive=true&wait=true&{query}&waitIndex={from}");
        let response = tokio::time::timeout(timeout, self.http.get(url).send()).await.ok()?.ok()?;
        (response.status() == 200).then_some(response)
    }
}

/// A call without a response yet. It is added to the history when its end is known.
pub struct PendingCall<'a> {
    api: &'a Api,
    client: &'a str,
    key: String,
    invoked: u64,
}

impl<'a> PendingCall<'a> {
    pub fn begin(api: &'a Api, client: &'a str, key: &str) -> Self {
        Self { api, client, key: key.to_owned(), invoked: api.history.now() }
    }

    fn record(
        self,
        returned: Option<u64>,
        operation: Operation,
        index: Option<u64>,
        wrote: Option<(u64, u64)>,
    ) {
        let Self { api, client, key, invoked } = self;
        let client = client.to_owned();
        api.history.add_call(Call { client, key, invoked, returned, operation, index, wrote });
    }

    pub fn fail(self, reason: NoResponse, operation: Operation) {
        if reason == NoResponse::Unknown {
            self.record(None, operation, None, None);
        }
    }

    /// `wrote` is the value that was written, if any.
    pub fn finish(self, response: &Response, operation: Operation, wrote: Option<u64>) {
        let returned = Some(self.api.history.now());
        let wrote = response.modified_index().zip(wrote);
        self.record(returned, operation, response.index, wrote);
    }
}
