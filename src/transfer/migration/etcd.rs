//! Sends requests to the members of the etcd.

use crate::net::body::{self, BodyError};
use crate::text::deep_json;
use crate::text::root_cause;
use crate::tls::{self, TlsError, TlsFiles};
use crate::v2_client::{self, ApiError, Failover, Node, Response};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD as BASE64;
use bytes::Bytes;
use futures_util::future::{join_all, select_ok};
use percent_encoding::percent_decode_str;
use reqwest::header::{AUTHORIZATION, CONTENT_TYPE, HeaderValue};
use reqwest::{Method, StatusCode, Url};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::time::timeout;

/// How long to wait for the head of a response. etcd itself answers after 7 s if it has no quorum.
pub(super) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(8);

/// How long to wait for what a member can answer without the others.
const LOCAL_TIMEOUT: Duration = Duration::from_secs(1);

/// How long [`Etcd::check`] may take. `quorate import` waits for 5 s.
const CHECK_TIMEOUT: Duration = Duration::from_secs(4);

/// How long [`Etcd::check_open_cut_over`] may take. The same request must also write to the log.
const RIGHTS_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) const USERS_MISSING: &str = "authentication is enabled in the etcd, but not in the new cluster, where \
    everybody could change all keys. Before the cut-over, create the users there and enable it, or disable it in the etcd";

/// How often [`Etcd::probe`] should run, and how long it waits before it asks the other members too.
/// Each probe adds an entry to the log of the etcd.
pub(super) const PROBE_INTERVAL: Duration = Duration::from_secs(2);

/// Maximum size of a listing, in bytes. etcd builds it in memory, so only a broken server sends more.
pub(super) const LISTING_BYTES_MAX: usize = u32::MAX as usize;

/// A key that does not exist. The response contains the index, and no data.
const NO_SUCH_KEY: &str = "/_etcd/no-such-key";

/// Error 104 of the v2 API: a part of the path is a key and not a directory.
const NOT_A_DIRECTORY: u16 = 104;

/// The members of an etcd cluster. All requests go to one member, until it fails or loses its quorum.
#[derive(Debug)]
pub(crate) struct Etcd {
    /// Client URLs, without a slash at the end.
    urls: Vec<String>,
    failover: Failover,
    /// The result of the last probe.
    has_quorum: AtomicBool,
    /// For requests of the members themselves. Requests of clients have their own rights.
    authorization: Option<HeaderValue>,
    client: reqwest::Client,
}

/// The header with the id of the cluster that responds.
const CLUSTER_ID: &str = "x-etcd-cluster-id";

/// A request for `/v2/keys`.
#[derive(Clone, Debug)]
pub(crate) struct EtcdRequest {
    pub(crate) method: Method,
    pub(crate) path_and_query: String,
    pub(crate) content_type: Option<HeaderValue>,
    pub(crate) authorization: Option<HeaderValue>,
    pub(crate) body: Bytes,
}

impl EtcdRequest {
    pub(crate) fn is_write(&self) -> bool {
        !matches!(self.method, Method::GET | Method::HEAD)
    }
}

/// Separates a client URL from the user and password in it. The second string is a header
/// `Authorization`, or empty. Returns `None` if the URL is invalid.
pub(crate) fn split_credentials(url: &str) -> Option<(String, String)> {
    let mut parsed = Url::parse(url).ok()?;
    if !matches!(parsed.scheme(), "http" | "https") || !parsed.has_host() {
        return None;
    }
    let [user, password] = [parsed.username(), parsed.password().unwrap_or_default()]
        .map(|text| percent_decode_str(text).collect::<Vec<u8>>());
    if user.is_empty() {
        return Some((url.to_owned(), String::new()));
    }
    parsed.set_username("").and_then(|()| parsed.set_password(None)).ok()?;
    let authorization = format!("Basic {}", BASE64.encode([user, password].join(&b':')));
    Some((parsed.as_str().trim_end_matches('/').to_owned(), authorization))
}

/// Why there is no response.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum EtcdError {
    /// No member responded. A write was not applied.
    #[error("no member of the etcd answers: {0}")]
    Unreachable(String),
    /// A write was sent, and may be applied.
    #[error("a member of the etcd did not answer in time, the write may be applied: {0}")]
    Uncertain(String),
    /// A member responded, but the etcd has no leader at present.
    #[error("the etcd has no quorum: {0}")]
    NoQuorum(String),
    /// The response is not one of the v2 API.
    #[error("the etcd sent an unexpected response: {0}")]
    Invalid(String),
    /// The keys cannot be copied.
    #[error("{0}")]
    Unsuitable(&'static str),
    /// The certificates of this member cannot be used.
    #[error(transparent)]
    Certificate(#[from] Arc<TlsError>),
}

/// A key or directory with everything below it.
#[derive(Debug)]
pub(crate) struct Listing {
    /// The index of the etcd at which it was read.
    pub(crate) index: u64,
    /// The key and its descendants, each without its children. Empty if the key does not exist.
    pub(crate) nodes: Vec<Node>,
}

impl Etcd {
    /// `authorization` is the header for requests of the members themselves, or empty. For https, `tls`
    /// contains the certificate of this member and the trusted authorities.
    ///
    /// # Errors
    /// A certificate cannot be read.
    pub(crate) fn new(urls: &[String], authorization: &str, tls: &TlsFiles) -> Result<Self, EtcdError> {
        let builder = v2_client::http_builder(v2_client::CONNECT_TIMEOUT);
        let client = tls::http_client(tls, builder).map_err(Arc::new)?;
        let authorization = HeaderValue::from_str(authorization).ok().filter(|value| !value.is_empty());
        Ok(Self {
            urls: urls.to_vec(),
            failover: Failover::default(),
            has_quorum: AtomicBool::new(true),
            authorization,
            client,
        })
    }

    /// Whether these URLs and this header were passed to [`Self::new`].
    pub(super) fn is_at(&self, urls: &[String], authorization: &str) -> bool {
        self.urls == urls
            && self.authorization.as_ref().map_or("".as_bytes(), HeaderValue::as_bytes)
                == authorization.as_bytes()
    }

    /// The header with the user of `--from`, if there is one.
    pub(crate) fn authorization(&self) -> Option<HeaderValue> {
        self.authorization.clone()
    }

    /// Sends a request to one member after the other, until one responds without a server error. A
    /// write is sent again only if it was certainly not applied.
    pub(crate) async fn send(&self, request: &EtcdRequest) -> Result<reqwest::Response, EtcdError> {
        let mut best = Err(EtcdError::Unreachable("there is no URL".to_owned()));
        for at in self.failover.order(self.urls.len()) {
            let answer = self.send_to(at, request).await;
            if answer.as_ref().is_ok_and(|response| !response.status().is_server_error()) {
                return answer;
            }
            self.failover.failed(at, self.urls.len());
            if request.is_write() && !matches!(answer, Err(EtcdError::Unreachable(_))) {
                return answer;
            }
            best = best.or(answer);
        }
        best
    }

    async fn send_to(&self, at: usize, request: &EtcdRequest) -> Result<reqwest::Response, EtcdError> {
        let url = format!("{}{}", self.urls[at].trim_end_matches('/'), request.path_and_query);
        let mut builder = self.client.request(request.method.clone(), url).body(request.body.clone());
        for (name, value) in [(CONTENT_TYPE, &request.content_type), (AUTHORIZATION, &request.authorization)]
        {
            if let Some(value) = value {
                builder = builder.header(name, value);
            }
        }
        let (reason, was_sent) = match timeout(RESPONSE_TIMEOUT, builder.send()).await {
            Ok(Ok(response)) => return Ok(response),
            Ok(Err(error)) => {
                (tls::explain(&error).unwrap_or_else(|| root_cause(&error)), !error.is_connect())
            }
            Err(_) => ("no answer in time".to_owned(), true),
        };
        let reason = format!("{}: {reason}", self.urls[at]);
        Err(if was_sent && request.is_write() {
            EtcdError::Uncertain(reason)
        } else {
            EtcdError::Unreachable(reason)
        })
    }

    /// Changes to another member if the present one has no quorum. Such a member still answers reads
    /// and watches, but from an old state.
    pub(super) async fn probe(&self) {
        let request = &self.read_request(format!("/v2/keys{NO_SUCH_KEY}?quorum=true"));
        let ask = |at| async move {
            let answer = self.send_to(at, request).await;
            answer.ok().filter(|response| !response.status().is_server_error()).map(|_| at).ok_or(())
        };
        let Some(present) = self.failover.order(self.urls.len()).next() else { return };
        let mut found = timeout(PROBE_INTERVAL, ask(present)).await.unwrap_or(Err(()));
        if found.is_err() {
            found = select_ok((0..self.urls.len()).map(|at| Box::pin(ask(at)))).await.map(|(at, _)| at);
        }
        if let Some(at) = found.ok().filter(|at| *at != present) {
            let (from, to) = (&self.urls[present], &self.urls[at]);
            tracing::warn!(from, to, "a member of the etcd does not confirm its quorum; using another one");
            self.failover.pin(at);
        }
        if self.has_quorum.swap(found.is_ok(), Ordering::Relaxed) && found.is_err() {
            tracing::warn!(
                "no member of the etcd in --from has a quorum; reads and the copy may be out of date"
            );
        }
    }

    /// Whether the last [`Self::probe`] found a member with a quorum.
    pub(crate) fn has_quorum(&self) -> bool {
        self.has_quorum.load(Ordering::Relaxed)
    }

    /// Starts to read a key. `query` contains the parameters.
    pub(crate) async fn get(&self, key: &str, query: &str) -> Result<reqwest::Response, EtcdError> {
        self.get_path(format!("{}?{query}", v2_client::key_url_path(key))).await
    }

    async fn get_path(&self, path_and_query: String) -> Result<reqwest::Response, EtcdError> {
        self.send(&self.read_request(path_and_query)).await
    }

    /// A `GET` with the rights of the members.
    pub(super) fn read_request(&self, path_and_query: String) -> EtcdRequest {
        let authorization = self.authorization();
        EtcdRequest {
            method: Method::GET,
            path_and_query,
            content_type: None,
            authorization,
            body: Bytes::new(),
        }
    }

    /// Checks that the URLs belong to one etcd whose keys can be copied. `has_users` tells whether
    /// authentication is enabled in the new cluster.
    ///
    /// Without a user, the copy contains only what everybody may read. Otherwise, the new cluster has
    /// to check the rights of its clients: it answers watches from the copy, and an etcd may
    /// grant the rights of the members' certificate to each forwarded request.
    pub(crate) async fn check(&self, has_users: bool) -> Result<(), EtcdError> {
        let no_answer = |_| EtcdError::Unreachable("no answer in time".to_owned());
        timeout(CHECK_TIMEOUT, self.check_requests(has_users)).await.map_err(no_answer)?
    }

    async fn check_requests(&self, has_users: bool) -> Result<(), EtcdError> {
        let request = self.read_request(format!("/v2/keys{NO_SUCH_KEY}"));
        let found =
            join_all((0..self.urls.len()).map(|at| timeout(LOCAL_TIMEOUT, self.send_to(at, &request)))).await;
        let clusters =
            found.iter().flatten().flatten().filter_map(|response| response.headers().get(CLUSTER_ID));
        if clusters.collect::<BTreeSet<_>>().len() > 1 {
            return Err(EtcdError::Unsuitable("the URLs belong to different clusters"));
        }
        if self.get_path("/v2/migration".to_owned()).await?.status() != StatusCode::NOT_FOUND {
            return Err(EtcdError::Unsuitable(
                "this is not an etcd but a Quorate cluster; use `quorate backup` and `quorate restore`",
            ));
        }
        let may_have_rights =
            self.authorization.is_some() || self.urls.iter().any(|url| url.starts_with("https"));
        if may_have_rights && !has_users && self.checks_rights().await? {
            return Err(EtcdError::Unsuitable(
                "authentication is enabled in the etcd. First create its users in the new cluster, and enable \
                 authentication there: otherwise, everybody could read the copy",
            ));
        }
        // The head of a watch shows whether the members may read everything.
        match self.get("/", "wait=true&recursive=true").await?.status() {
            StatusCode::OK => Ok(()),
            StatusCode::UNAUTHORIZED => Err(EtcdError::Unsuitable(
                "authentication is enabled in the etcd, and the members may not read all keys (/*). Name a user with this \
                 right: --from http://USER:PASSWORD@HOST:2379",
            )),
            StatusCode::NOT_FOUND => Err(EtcdError::Unsuitable(
                "the etcd does not serve the v2 API; start all of its members with --enable-v2=true",
            )),
            status => Err(EtcdError::Invalid(status.to_string())),
        }
    }

    /// Checks that a cluster without authentication may take over. With `force`, the etcd may be lost.
    pub(crate) async fn check_open_cut_over(&self, force: bool) -> Result<(), EtcdError> {
        let no_answer = |_| Err(EtcdError::Unreachable("no answer in time".to_owned()));
        match timeout(RIGHTS_TIMEOUT, self.checks_rights()).await.unwrap_or_else(no_answer) {
            Ok(true) => Err(EtcdError::Unsuitable(USERS_MISSING)),
            Err(error) if !force => Err(error),
            Ok(false) | Err(_) => Ok(()),
        }
    }

    /// Whether authentication is enabled in the etcd. Old versions have none.
    pub(super) async fn checks_rights(&self) -> Result<bool, EtcdError> {
        let response = self.get_path("/v2/auth/enable".to_owned()).await?;
        if response.status().is_server_error() {
            return Err(EtcdError::NoQuorum(format!("{} from {}", response.status(), response.url())));
        }
        let is_missing = response.status() == StatusCode::NOT_FOUND;
        let body = read_body(response, LISTING_BYTES_MAX).await?;
        Ok(!is_missing && !String::from_utf8_lossy(&body).replace(' ', "").contains(r#""enabled":false"#))
    }

    /// Returns the index of the last change. Without a quorum, the member that answers may lag
    /// behind, but it knows all changes that it has answered itself.
    pub(crate) async fn index(&self, quorum: bool) -> Result<u64, EtcdError> {
        let query = format!("quorum={quorum}");
        let request = self.get(NO_SUCH_KEY, &query);
        if quorum {
            return index_of(&request.await?);
        }
        let no_answer = |_| EtcdError::Unreachable("no answer in time".to_owned());
        index_of(&timeout(LOCAL_TIMEOUT, request).await.map_err(no_answer)??)
    }

    /// Reads a key with everything below it, except for hidden keys.
    pub(crate) async fn list(&self, key: &str) -> Result<Listing, EtcdError> {
        let response = self.get(key, "recursive=true&quorum=true").await?;
        let index = index_of(&response)?;
        let status = response.status();
        let body = read_body(response, LISTING_BYTES_MAX).await?;
        let is_below_file =
            || serde_json::from_slice(&body).is_ok_and(|error: ApiError| error.code == NOT_A_DIRECTORY);
        if status == StatusCode::NOT_FOUND || (status == StatusCode::BAD_REQUEST && is_below_file()) {
            return Ok(Listing { index, nodes: Vec::new() });
        }
        if !status.is_success() {
            return Err(EtcdError::Invalid(format!("{status} for the keys below {key}")));
        }
        // A listing may have many megabytes.
        let parse = move || deep_json::parse(&body, flatten);
        let parsed = tokio::task::spawn_blocking(parse).await.unwrap_or_else(|error| Err(error.to_string()));
        match parsed {
            Ok(nodes) => Ok(Listing { index, nodes }),
            Err(reason) => Err(EtcdError::Invalid(format!("the keys below {key}: {reason}"))),
        }
    }
}

/// The index in a response. A server that has no quorum sends none.
pub(crate) fn index_of(response: &reqwest::Response) -> Result<u64, EtcdError> {
    let index = response.headers().get("x-etcd-index").and_then(|value| value.to_str().ok()?.parse().ok());
    let (status, url) = (response.status(), response.url());
    match index {
        _ if status.is_server_error() => Err(EtcdError::NoQuorum(format!("{status} from {url}"))),
        Some(index) if index > 0 => Ok(index),
        _ => Err(EtcdError::Invalid(format!("{status} without an index from {url}"))),
    }
}

/// Reads a body of at most `limit` bytes. Fails if the member stops sending.
pub(crate) async fn read_body(mut response: reqwest::Response, limit: usize) -> Result<Vec<u8>, EtcdError> {
    Ok(body::read(&mut response, limit, RESPONSE_TIMEOUT).await?.into())
}

impl From<BodyError> for EtcdError {
    fn from(error: BodyError) -> Self {
        match error {
            BodyError::TooLarge(_) => Self::Invalid(error.to_string()),
            BodyError::Silent | BodyError::Broken(_) => Self::Unreachable(error.to_string()),
        }
    }
}

/// See [`Listing::nodes`].
pub(super) fn flatten(listing: Response) -> Vec<Node> {
    let (mut nodes, mut waiting) = (Vec::new(), vec![listing.node]);
    while let Some(mut node) = waiting.pop() {
        waiting.extend(std::mem::take(&mut node.nodes));
        nodes.push(node);
    }
    nodes
}
