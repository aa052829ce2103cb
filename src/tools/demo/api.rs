//! Sends requests to the members. Failed requests are retried at the next member.

use super::error::Failure;
use crate::embed::{Client, Error};
use crate::v2_client;
use serde::Deserialize;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// A wait or request that takes this long fails the demonstration.
pub(super) const HANG: Duration = Duration::from_secs(180);
/// Timeout of the first attempt of a request. It doubles whenever it has passed, so that a slow
/// machine still answers.
const FIRST_TIMEOUT: Duration = Duration::from_millis(500);
/// Delay before the next member is tried.
const RETRY_DELAY: Duration = Duration::from_millis(20);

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

/// A response, and the member that sent it.
#[derive(Debug)]
pub(super) struct Answered<T> {
    pub(super) response: T,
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
    /// One client for each member, because the demonstration shows which member responds.
    pub(super) clients: Arc<[Client]>,
    /// The same for the pages with the state of a member.
    pages: Arc<[v2_client::Client]>,
}

impl Api {
    pub(super) fn new(urls: impl IntoIterator<Item = String>) -> Result<Self, Failure> {
        let pages: Arc<[_]> = urls.into_iter().map(|url| connect(&url)).collect::<Result<_, _>>()?;
        Ok(Self { clients: pages.iter().cloned().map(Client::over_http).collect(), pages })
    }

    /// The number of members.
    pub(super) fn members(&self) -> usize {
        self.clients.len()
    }

    /// Sends the request to one member after the other, beginning with `first`, until one responds
    /// with success or the cluster [hangs](HANG).
    pub(super) async fn send<T, R: IntoFuture<Output = Result<T, Error>>>(
        &self,
        first: usize,
        request: impl Fn(&Client) -> R,
    ) -> Result<Answered<T>, Error> {
        let deadline = Instant::now() + HANG;
        let (mut retries, mut timeout) = (0, FIRST_TIMEOUT);
        loop {
            let member = (first + retries as usize) % self.clients.len();
            let sent = Instant::now();
            let attempt = request(&self.clients[member]).into_future();
            let result = tokio::time::timeout(timeout, attempt).await.unwrap_or_else(|_| {
                timeout *= 2;
                Err(Error::Unavailable("no member responds".into()))
            });
            match result {
                Ok(response) => return Ok(Answered { response, member, retries, sent }),
                Err(error) if Instant::now() >= deadline => return Err(error),
                Err(_) => retries += 1,
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// The state of a member's consensus core.
    pub(super) async fn status(&self, member: usize) -> Option<RaftStatus> {
        let text = self.pages[member].page("/debug/vars", "").await.ok()?;
        Some(serde_json::from_str::<Vars>(&text).ok()?.raft)
    }

    /// How many more voters can fail, according to a member.
    pub(super) async fn failures_survived(&self, member: usize) -> Option<u64> {
        let text = self.pages[member].page("/v2/status", "").await.ok()?;
        serde_json::from_str::<serde_json::Value>(&text).ok()?["failuresSurvived"].as_u64()
    }
}

/// Returns a client for only this member.
pub(super) fn connect(url: &str) -> Result<v2_client::Client, Failure> {
    let client = v2_client::Client::builder().timeout(HANG).total_timeout(HANG).build([url]);
    client.map_err(|error| Failure(error.to_string()))
}
