//! Requests to a discovery service with the v2 API, with retries.

use super::error::DiscoveryError;
use super::redact::redact;
use super::registry::{Registry, parse_size};
use super::response::{Failure, HttpResponse, Reply};
use super::waiting_room::{REQUEST_TIMEOUT, ROOM_HEADER, ROOM_SUFFIX, Room};
use crate::net::{body, http};
use crate::text::{error_chain, user_input};
use crate::tls::{TlsFiles, discovery_client, explain};
use crate::v2_client;
use reqwest::{Client, Method, RequestBuilder, StatusCode, Url};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Upper bound of a response, in bytes. This is enough for thousands of registrations.
const MAX_RESPONSE: usize = 1 << 20;

/// Timeouts and delays.
#[derive(Clone, Copy, Debug)]
pub(super) struct Timing {
    /// Maximum time until the first usable response, including retries. Later requests are retried
    /// without a limit.
    pub(super) first_contact: Duration,
    /// Timeout of one request.
    pub(super) request: Duration,
    /// Timeout of one watch. After the timeout, the registry is read again.
    pub(super) watch: Duration,
    /// Delay before the first retry. It doubles with each retry.
    pub(super) backoff_min: Duration,
    pub(super) backoff_max: Duration,
    /// Minimum time between two reads of the registry if watches fail.
    pub(super) poll_interval: Duration,
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            first_contact: Duration::from_secs(30),
            request: REQUEST_TIMEOUT,
            watch: Duration::from_secs(60),
            backoff_min: Duration::from_millis(500),
            backoff_max: Duration::from_secs(10),
            poll_interval: Duration::from_secs(1),
        }
    }
}

/// Minimum time between two log lines about a service that stopped responding.
pub(super) const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// A client for one discovery URL.
pub(super) struct Service {
    client: Client,
    /// The discovery URL without a trailing slash.
    url: String,
    /// The URL without its secrets, for messages.
    pub(super) display_url: String,
    timing: Timing,
    /// Whether the service has returned a usable response. If it has, the URL is right and later
    /// errors are temporary.
    contacted: bool,
    started: Instant,
    /// Whether the service has ever said that it has waiting rooms.
    has_rooms: AtomicBool,
    /// The index at which the token was created.
    token_index: u64,
}

/// Parses a discovery URL, and checks its form.
pub(crate) fn parse_url(url: &str) -> Result<Url, DiscoveryError> {
    let bad = |reason: String| DiscoveryError::BadUrl { url: redact(url), reason };
    user_input::check_login(url).map_err(|reason| bad(reason.to_owned()))?;
    let parsed = Url::parse(url).map_err(|error| bad(error.to_string()))?;
    if !matches!(parsed.scheme(), "http" | "https") || !parsed.has_host() {
        return Err(bad("it must begin with http:// or https:// and a host".to_owned()));
    }
    if parsed.query().is_some() || parsed.fragment().is_some() {
        return Err(bad("it must not have a query or a fragment".to_owned()));
    }
    if parsed.path() == "/" {
        return Err(bad("it contains no token".to_owned()));
    }
    Ok(parsed)
}

impl Service {
    pub(super) fn new(url: &str, tls: &TlsFiles, timing: Timing) -> Result<Self, DiscoveryError> {
        let bad = |reason: String| DiscoveryError::BadUrl { url: redact(url), reason };
        let parsed = parse_url(url)?;
        let tls = if parsed.scheme() == "https" { tls } else { &TlsFiles::default() };
        let builder = http::builder(Duration::from_secs(5)).tcp_keepalive(Duration::from_secs(30));
        let client = discovery_client(tls, builder).map_err(|error| bad(error_chain(&error)))?;
        Ok(Self {
            client,
            url: url.trim_end_matches('/').to_owned(),
            display_url: redact(url.trim_end_matches('/')),
            timing,
            contacted: false,
            started: Instant::now(),
            has_rooms: AtomicBool::new(false),
            token_index: 0,
        })
    }

    /// Reads the registrations. Also returns the store's index at that time.
    pub(super) async fn registry(&mut self) -> Result<(Registry, Option<u64>), DiscoveryError> {
        let missing = DiscoveryError::SizeMissing { url: self.display_url.clone() };
        let query = "quorum=true&recursive=false&sorted=false";
        let Reply::Node(size, _) = self.request(Method::GET, &format!("/_config/size?{query}"), None).await?
        else {
            return Err(missing);
        };
        self.token_index = size.created_index;
        let text = size.value.unwrap_or_default();
        let Some(size) = parse_size(&text) else {
            return Err(DiscoveryError::SizeBad { url: self.display_url.clone(), size: text });
        };
        let Reply::Node(directory, index) = self.request(Method::GET, &format!("?{query}"), None).await?
        else {
            return Err(missing);
        };
        Ok((Registry::new(&self.display_url, size, directory), index))
    }

    /// Creates the registration of the member `id`, unless the key exists.
    ///
    /// If the response is lost, the request is repeated and returns [`Reply::Exists`].
    pub(super) async fn register(&mut self, id: u64, value: &str) -> Result<Reply, DiscoveryError> {
        self.request(Method::PUT, &format!("/{id:x}?prevExist=false"), Some(value)).await
    }

    /// Valid after [`Self::registry`].
    pub(super) fn has_rooms(&self) -> bool {
        self.has_rooms.load(Ordering::Relaxed)
    }

    /// Reads the waiting room. Also returns the index of its last change, unless it does not exist.
    pub(super) async fn room(&mut self) -> Result<(Room, Option<u64>), DiscoveryError> {
        Ok(match self.request(Method::GET, &format!("{ROOM_SUFFIX}?quorum=true"), None).await? {
            Reply::Node(node, _) => {
                // An operator may have deleted the token through the v3 API, and created it again.
                let value = node.value.filter(|_| node.modified_index > self.token_index);
                let room = serde_json::from_str(&value.unwrap_or_default()).unwrap_or_default();
                (room, Some(node.modified_index))
            }
            _ => (Room::default(), None),
        })
    }

    /// Replaces the waiting room. Returns `false` if it has changed since [`Self::room`] returned `index`.
    pub(super) async fn replace_room(
        &mut self,
        room: &Room,
        index: Option<u64>,
    ) -> Result<bool, DiscoveryError> {
        let condition =
            index.map_or_else(|| "prevExist=false".to_owned(), |index| format!("prevIndex={index}"));
        let ttl = room.ttl_seconds().map_or_default(|seconds| format!("&ttl={seconds}"));
        let path = format!("{ROOM_SUFFIX}?{condition}{ttl}");
        let value = serde_json::to_string(room).expect("all keys are texts");
        Ok(matches!(self.request(Method::PUT, &path, Some(&value)).await?, Reply::Node(..)))
    }

    /// Creates the size of the token, unless the key exists. Does not retry.
    pub(super) async fn create_size(&self, size: usize) -> Result<(), DiscoveryError> {
        const KEY: &str = "/_config/size?prevExist=false";
        let (size, token) = (size.to_string(), self.url.rsplit('/').next().unwrap_or_default());
        let put = async |path: String| self.send(Method::PUT, &path, Some(&size), self.timing.request).await;
        let mut response = put(KEY.to_owned()).await;
        // The short URLs of `/new` only allow registrations. A Quorate also has the token among its keys.
        if response.as_ref().is_ok_and(|response| response.status == StatusCode::METHOD_NOT_ALLOWED) {
            response = put(format!("/../v2/keys/_etcd/registry/{token}{KEY}")).await;
        }
        let reason = match response.map(|response| response.decode()) {
            Ok(Ok(Reply::Node(..) | Reply::Exists)) => return Ok(()),
            Ok(Ok(_)) => "it does not know the key".to_owned(),
            Ok(Err(Failure::Rejected(reason) | Failure::Temporary(reason) | Failure::NotKeysApi(reason)))
            | Err(reason) => reason,
        };
        let reason = format!("it has lost the token, which cannot be created again: {reason}");
        Err(DiscoveryError::Refused { url: self.display_url.clone(), reason })
    }

    /// Replaces the registration of the member `id`.
    pub(super) async fn update(&mut self, id: u64, value: &str) -> Result<Reply, DiscoveryError> {
        self.request(Method::PUT, &format!("/{id:x}?prevExist=true"), Some(value)).await
    }

    /// Waits until the service returns the registration that was created at the index `created`,
    /// because some members of the service may have an older state. Does not retry.
    pub(super) async fn wait_for_registration(&self, id: u64, created: u64) {
        let path = format!("/{id:x}?recursive=false&wait=true&waitIndex={created}");
        if let Err(reason) = self.send(Method::GET, &path, None, self.timing.request).await {
            tracing::debug!(%reason, "discovery: waiting for the registration failed");
        }
    }

    /// Waits for a change of the registrations after `index`. Also returns if the watch fails, but
    /// not before the poll interval has passed.
    pub(super) async fn wait_for_change(&self, index: Option<u64>) {
        let started = Instant::now();
        if let Some(index) = index {
            let path = format!("?recursive=true&wait=true&waitIndex={}", index.saturating_add(1));
            match self
                .send(Method::GET, &path, None, self.timing.watch)
                .await
                .map(|response| response.decode())
            {
                Ok(Ok(Reply::Node(..))) => return,
                Ok(other) => tracing::debug!(?other, "discovery: a watch ended without an event"),
                Err(reason) => tracing::debug!(%reason, "discovery: a watch ended without an event"),
            }
        }
        sleep(self.timing.poll_interval.saturating_sub(started.elapsed())).await;
    }

    /// Sends a request, and repeats it until there is a usable response or a permanent error.
    async fn request(
        &mut self,
        method: Method,
        path: &str,
        form: Option<&str>,
    ) -> Result<Reply, DiscoveryError> {
        let requested = || format!("{}{}", self.display_url, path.split('?').next().unwrap_or_default());
        let mut delay = self.timing.backoff_min;
        let mut logged: Option<Instant> = None;
        loop {
            let response = self.send(method.clone(), path, form, self.timing.request).await;
            let reason = match response.map(|response| response.decode()) {
                Ok(Ok(reply)) => {
                    self.contacted = true;
                    return Ok(reply);
                }
                Ok(Err(Failure::Rejected(reason))) => {
                    return Err(DiscoveryError::Refused { url: requested(), reason });
                }
                // A proxy may pass the header of the service on, but know only the paths of etcd.
                Ok(Err(Failure::NotKeysApi(reason))) if path.starts_with(ROOM_SUFFIX) => {
                    return Err(DiscoveryError::Refused { url: requested(), reason });
                }
                Ok(Err(Failure::NotKeysApi(answer))) if !self.contacted => {
                    return Err(DiscoveryError::BadEndpoint { url: requested(), answer });
                }
                Ok(Err(Failure::Temporary(reason) | Failure::NotKeysApi(reason))) | Err(reason) => reason,
            };
            let waited = self.started.elapsed();
            if !self.contacted && waited + delay > self.timing.first_contact {
                return Err(DiscoveryError::Unreachable { url: self.display_url.clone(), waited, reason });
            }
            if !self.contacted || logged.is_none_or(|at| at.elapsed() >= LOG_INTERVAL) {
                tracing::warn!(url = %requested(), %reason, retry_in = ?delay, "discovery: no answer");
                logged = Some(Instant::now());
            }
            sleep(delay).await;
            delay = (delay * 2).min(self.timing.backoff_max);
        }
    }

    /// Sends one request and reads the response. The error is a description for messages.
    async fn send(
        &self,
        method: Method,
        path: &str,
        form: Option<&str>,
        timeout: Duration,
    ) -> Result<HttpResponse, String> {
        let mut request: RequestBuilder =
            self.client.request(method, format!("{}{path}", self.url)).timeout(timeout);
        if let Some(value) = form {
            let body = v2_client::form([("value", value)]);
            request = request.header("Content-Type", "application/x-www-form-urlencoded").body(body);
        }
        let mut response = request
            .send()
            .await
            .map_err(|error| explain(&error).unwrap_or_else(|| error_chain(&error.without_url())))?;
        let index =
            response.headers().get("X-Etcd-Index").and_then(|value| value.to_str().ok()?.parse().ok());
        self.has_rooms.fetch_or(response.headers().contains_key(ROOM_HEADER), Ordering::Relaxed);
        let status = response.status().as_u16();
        let body = body::read(&mut response, MAX_RESPONSE, timeout).await;
        let body = body.map_err(|error| error.to_string())?.into();
        Ok(HttpResponse { status, index, body })
    }
}
