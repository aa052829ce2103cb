//! Sends requests to the members. Failed requests are retried at the next member.

use super::error::Failure;
use crate::v2_client::{Client, GetOptions, Response, SetOptions, plain_client};
use serde::Deserialize;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Timeout of a request to one member.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(500);
/// Delay before the next member is tried.
const RETRY_DELAY: Duration = Duration::from_millis(20);
/// Upper bound of an event, in bytes.
pub(super) const MAX_RESPONSE: usize = 1 << 20;

/// The state of a member's consensus core, from `/debug/vars`.
#[derive(Clone, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct RaftStatus {
    pub(super) id: String,
    pub(super) term: u64,
    pub(super) applied: u64,
    pub(super) lead: String,
}

#[derive(Deserialize)]
struct Vars {
    #[serde(rename = "raft.status")]
    raft: RaftStatus,
}

#[derive(Clone, Debug)]
pub(super) enum Request {
    /// Reads a key or lists a directory.
    Get(&'static str, GetOptions),
    /// Sets a key to a value.
    Set(String, String, SetOptions),
}

/// A response, and the member that sent it.
#[derive(Debug)]
pub(super) struct Answered {
    pub(super) response: Response,
    /// The member that responded.
    pub(super) member: usize,
    /// Number of failed attempts before.
    pub(super) retries: u64,
    /// When the successful attempt was sent.
    pub(super) sent: Instant,
}

/// A client of all members.
#[derive(Clone, Debug)]
pub(super) struct Api {
    /// For streams of events, which [`Client`] does not offer.
    http: reqwest::Client,
    /// One client for each member, because the demonstration shows which member responds.
    clients: Arc<[Client]>,
}

impl Api {
    pub(super) fn new(urls: impl IntoIterator<Item = String>) -> Result<Self, Failure> {
        let http = plain_client().map_err(|error| Failure(format!("no HTTP client: {error}")))?;
        let clients = urls.into_iter().map(|url| client(&url)).collect::<Result<_, _>>().map_err(Failure)?;
        Ok(Self { http, clients })
    }

    /// The number of members.
    pub(super) fn members(&self) -> usize {
        self.clients.len()
    }

    /// Sends the request to one member after the other, beginning with `first`, until one responds
    /// with success or `timeout` has passed.
    pub(super) async fn send(
        &self,
        first: usize,
        request: &Request,
        timeout: Duration,
    ) -> Result<Answered, String> {
        let deadline = Instant::now() + timeout;
        let mut retries = 0;
        loop {
            let member = (first + retries as usize) % self.clients.len();
            let sent = Instant::now();
            match self.send_to(member, request).await {
                Ok(response) => return Ok(Answered { response, member, retries, sent }),
                Err(error) if Instant::now() >= deadline => return Err(error),
                Err(_) => retries += 1,
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    async fn send_to(&self, member: usize, request: &Request) -> Result<Response, String> {
        let client = &self.clients[member];
        let response = match request {
            Request::Get(key, options) => client.get(key, options).await,
            Request::Set(key, value, options) => client.set(key, value, options).await,
        };
        response.map_err(|error| error.to_string())
    }

    /// The state of a member's consensus core.
    pub(super) async fn status(&self, member: usize) -> Option<RaftStatus> {
        let text = self.clients[member].page("/debug/vars", "").await.ok()?;
        Some(serde_json::from_str::<Vars>(&text).ok()?.raft)
    }

    /// How many more voters can fail, according to a member.
    pub(super) async fn failures_survived(&self, member: usize) -> Option<u64> {
        let text = self.clients[member].page("/v2/status", "").await.ok()?;
        serde_json::from_str::<serde_json::Value>(&text).ok()?["failuresSurvived"].as_u64()
    }

    /// Watches everything below `dir` from `index` on. The body of the response is an endless
    /// stream of events.
    pub(super) async fn watch(
        &self,
        member: usize,
        dir: &str,
        index: u64,
    ) -> Result<reqwest::Response, String> {
        let url = &self.clients[member].endpoints()[0];
        let url = format!("{url}/v2/keys{dir}?wait=true&stream=true&recursive=true&waitIndex={index}");
        let response = tokio::time::timeout(REQUEST_TIMEOUT, self.http.get(url).send())
            .await
            .map_err(|_| "timed out".to_owned())?
            .map_err(|error| error.to_string())?;
        if response.status().is_success() {
            Ok(response)
        } else {
            Err(format!("status {}", response.status()))
        }
    }
}

/// A new discovery URL for a cluster of `size` members, from the discovery service at `url`.
pub(super) async fn new_discovery_url(url: &str, size: usize) -> Result<String, String> {
    client(url)?.page("/new", &format!("size={size}")).await.map_err(|error| error.to_string())
}

fn client(url: &str) -> Result<Client, String> {
    Client::builder().total_timeout(REQUEST_TIMEOUT).build([url]).map_err(|error| error.to_string())
}
