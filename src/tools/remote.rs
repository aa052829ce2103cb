//! The requests of a command, to one member after the other.

use super::cli::failure::print_warning;
use super::cli::outage::{Fate, missing_leader};
use super::tool::Failure;
use crate::net::backoff::Backoff;
use crate::net::{body, bootstrap};
use crate::tools::connection::ConnectionArgs;
use crate::v2_client::Client;
use crate::v2_client::FailureKind;
use bytes::Bytes;
use reqwest::{Method, Response, StatusCode};
use std::time::{Duration, Instant};
use tokio::time::timeout;

/// How long a member may send nothing. A linearizable read fails earlier.
pub(super) const IDLE_TIMEOUT: Duration = Duration::from_secs(30);

/// Upper bound of a response that is kept in memory, in bytes.
const BODY_BYTES_MAX: usize = 256 << 20;

/// How long [`Remote::call`] repeats a request that no member serves.
const PATIENCE: Duration = Duration::from_secs(15);

/// After this time, [`Remote::call`] says that it waits for a leader. An election is over sooner.
const QUIET_WAIT: Duration = Duration::from_secs(3);

/// A member has not served a request.
#[derive(Debug, thiserror::Error)]
#[error("{endpoint}: {reason}")]
pub(crate) struct Unserved {
    endpoint: String,
    /// `None` if it did not respond.
    pub(super) status: Option<StatusCode>,
    reason: String,
    /// Whether a certificate or a TLS setting is wrong.
    pub(super) is_tls_mistake: bool,
    /// Whether no member would send the response, so that it comes from a proxy.
    is_foreign: bool,
    /// Whether a member may have received the request.
    was_sent: bool,
}

impl Unserved {
    /// Whether every member would respond the same, also later.
    pub(super) fn is_final(&self) -> bool {
        // During an upgrade, only some members have the route.
        let may_differ = [StatusCode::TOO_MANY_REQUESTS, StatusCode::NOT_FOUND];
        self.status.is_some_and(|status| status.is_client_error() && !may_differ.contains(&status))
    }
}

/// The members of a cluster, and the one that gets the next request.
#[derive(Clone)]
pub(crate) struct Remote {
    /// Has the list of the members.
    client: Client,
    endpoint: String,
    path: &'static str,
    /// What the route needs, for an error.
    rights: &'static str,
}

impl Remote {
    pub(crate) fn new(
        connection: &ConnectionArgs,
        path: &'static str,
        rights: &'static str,
    ) -> Result<Self, Failure> {
        let client = connection.client()?;
        Ok(Self { endpoint: client.endpoint_names().swap_remove(0), client, path, rights })
    }

    pub(super) fn endpoints(&self) -> Vec<String> {
        self.client.endpoint_names()
    }

    /// The same client for another member.
    pub(super) fn only(&self, endpoint: &str) -> Self {
        Self { endpoint: endpoint.to_owned(), ..self.clone() }
    }

    pub(super) fn members(&self) -> usize {
        self.endpoints().len()
    }

    /// Starts to look for new members, which then get their turns.
    pub(super) fn follow_members(&self) {
        self.client.follow_members(self.endpoints());
    }

    pub(super) fn next_member(&mut self) {
        let mut endpoints = self.endpoints();
        let next = endpoints.iter().position(|url| *url == self.endpoint).map_or(0, |at| at + 1);
        self.endpoint = endpoints.swap_remove(next % endpoints.len());
    }

    fn unserved(&self, status: Option<StatusCode>, reason: String) -> Unserved {
        Unserved {
            endpoint: self.endpoint.clone(),
            status,
            reason,
            is_tls_mistake: false,
            is_foreign: false,
            was_sent: true,
        }
    }

    /// Sends a request to the present member, and waits at most `wait` for the head of a success.
    pub(super) async fn send(
        &self,
        method: Method,
        query: &str,
        body: Bytes,
        wait: Duration,
    ) -> Result<Response, Unserved> {
        self.client.await_lookup().await;
        let sent = self.client.send_raw(method, &self.endpoint, (self.path, query), body);
        let response = timeout(wait, sent)
            .await
            .map_err(|_| self.unserved(None, "no answer".into()))?
            .map_err(|error| self.unserved(Some(StatusCode::BAD_REQUEST), error.to_string()))?
            .map_err(|failure| Unserved {
                is_tls_mistake: matches!(failure.kind, FailureKind::Tls { .. }),
                was_sent: !failure.was_not_executed(),
                ..self.unserved(None, failure.text)
            })?;
        let status = response.status();
        if status.is_success() {
            return Ok(response);
        }
        let is_foreign = !bootstrap::is_shown(response.headers());
        let body = self.body(response).await?;
        let json = serde_json::from_slice::<serde_json::Value>(&body).unwrap_or_default();
        let reason = match json["message"].as_str() {
            Some(message) if status == StatusCode::UNAUTHORIZED => {
                format!("{message}: this needs {}; see --username", self.rights)
            }
            Some(message) => message.to_owned(),
            None if status == StatusCode::NOT_FOUND => "it is an etcd, which lacks this feature".to_owned(),
            None => format!("{status}: {}", String::from_utf8_lossy(&body[..body.len().min(200)]).trim()),
        };
        Err(Unserved { is_foreign, ..self.unserved(Some(status), reason) })
    }

    /// The next piece of a response; `None` at its end.
    pub(super) async fn piece(&self, response: &mut Response) -> Result<Option<Bytes>, Unserved> {
        body::next_piece(response, IDLE_TIMEOUT).await.map_err(|error| self.unserved(None, error.to_string()))
    }

    pub(super) async fn body(&self, mut response: Response) -> Result<Bytes, Unserved> {
        let body = body::read(&mut response, BODY_BYTES_MAX, IDLE_TIMEOUT).await;
        body.map_err(|error| self.unserved(None, error.to_string()))
    }

    /// Repeats a request until a member serves or refuses it. It must not matter if several serve it.
    pub(crate) async fn call(&mut self, method: Method, query: &str, body: Bytes) -> Result<Bytes, Unserved> {
        let (mut first_failure, mut attempts, mut backoff) = (None, 0, Backoff::SHORT);
        let (mut may_have_arrived, mut has_warned) = (false, false);
        let began = Instant::now();
        loop {
            let served = match self.send(method.clone(), query, body.clone(), IDLE_TIMEOUT).await {
                Ok(response) => self.body(response).await,
                Err(error) => Err(error),
            };
            attempts += 1;
            // A member may fail after it has applied a change, when it reads the result.
            may_have_arrived |= served.as_ref().is_err_and(|error| error.was_sent && !error.is_final());
            let is_late = first_failure.get_or_insert_with(Instant::now).elapsed() >= PATIENCE;
            // The other members get one chance, because only this one may have a wrong certificate or a broken proxy.
            match served {
                Err(error) if error.is_tls_mistake && attempts >= self.members() => return Err(error),
                Err(error) if error.is_foreign && attempts < self.members() => {}
                Err(error) if !(error.is_final() || (is_late && attempts >= self.members())) => {}
                Err(error) if !error.is_final() => {
                    return Err(self.explain(error, &method, may_have_arrived).await);
                }
                served => return served,
            }
            if !has_warned
                && began.elapsed() >= QUIET_WAIT
                && let Some(cause) = missing_leader(&self.client).await
            {
                print_warning(&format!("{cause}. Still trying"));
                has_warned = true;
            }
            self.next_member();
            tokio::time::sleep(backoff.pause()).await;
        }
    }

    /// Adds to the last error of [`Self::call`] whether the leader is missing, and what has become of a change.
    async fn explain(&self, mut error: Unserved, method: &Method, may_have_arrived: bool) -> Unserved {
        if let Some(cause) = missing_leader(&self.client).await {
            print_warning(&cause);
        }
        if method == Method::PUT {
            let fate = if may_have_arrived { Fate::Unknown } else { Fate::NotApplied };
            error.reason = format!("{}; {}", error.reason, fate.text());
        }
        error
    }
}
