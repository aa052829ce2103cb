//! Errors of the client.

use crate::net::http::TOO_MANY_CONNECTIONS;
use crate::net::target_member::{Addressee, NOT_ASKED};
use reqwest::header::HeaderMap;
use reqwest::{StatusCode, Url};
use serde::Deserialize;
use std::fmt;

/// An error of the v2 API, with the code that clients match on.
///
/// Its message has the form `100: Key not found (/a) [7]`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, thiserror::Error)]
#[error("{code}: {message} ({cause}) [{index}]")]
pub struct ApiError {
    /// The error code, such as 100 (key not found), 101 (compare failed), 105 (key exists), 401
    /// (history cleared).
    #[serde(rename = "errorCode")]
    pub code: u16,
    /// The message for the error code.
    #[serde(default)]
    pub message: String,
    /// Details of the error, usually a key.
    #[serde(default)]
    pub cause: String,
    /// The store's index when the request failed; 0 if the request did not reach the store.
    #[serde(default)]
    pub index: u64,
}

/// The reason why an endpoint returned no usable response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureKind {
    /// The connection failed or was refused, so the request was not executed.
    Connect,
    /// The client or the endpoint did not accept the certificate of the other side, so the request was not
    /// executed.
    Tls {
        /// Whether the certificate is only not yet valid.
        is_early: bool,
    },
    /// The endpoint belongs to another cluster than the one that has announced it, and has not executed the request.
    OtherCluster,
    /// The endpoint belongs to no cluster yet, and has not executed the request.
    NoCluster,
    /// The connection broke before the response was complete. The request may have been executed.
    Broken,
    /// The endpoint did not respond within the timeout for one request. The request may have been
    /// executed.
    Timeout,
    /// Status 500 or 503: the member has no leader, or could not reach a quorum in time.
    NoLeader,
    /// Another 5xx status, a redirect that was not followed, or a response that no member would send.
    Status(u16),
}

/// The failure of one endpoint, as listed in [`Error::Cluster`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EndpointError {
    /// The endpoint, as a URL.
    pub endpoint: String,
    /// The kind of failure.
    pub kind: FailureKind,
    /// The error message.
    pub text: String,
    /// The reason that the member gave, if its response is an error of the v2 API.
    pub cause: Option<String>,
}

impl EndpointError {
    /// The failure for a 5xx status; `None` for any other status.
    pub(super) fn from_status(endpoint: &str, status: StatusCode, body: &[u8]) -> Option<Self> {
        let (kind, text) = match status.as_u16() {
            500 | 503 => (FailureKind::NoLeader, format!("client: etcd member {endpoint} has no leader")),
            code @ 501..=599 => {
                let reason = status.canonical_reason().unwrap_or("");
                let text = format!("client: etcd member {endpoint} returns server error [{reason}]");
                (FailureKind::Status(code), text)
            }
            _ => return None,
        };
        let cause = serde_json::from_slice::<ApiError>(body).ok().map(|error| error.cause);
        Some(Self { endpoint: endpoint.to_owned(), kind, text, cause })
    }

    /// The failure if a member has no room for the connection; `None` for any other response.
    pub(super) fn from_full_member(endpoint: &str, status: StatusCode, body: &[u8]) -> Option<Self> {
        let message = || serde_json::from_slice::<serde_json::Value>(body).unwrap_or_default();
        let is_refusal =
            status == StatusCode::SERVICE_UNAVAILABLE && message()["message"] == TOO_MANY_CONNECTIONS;
        is_refusal.then(|| Self {
            endpoint: endpoint.to_owned(),
            kind: FailureKind::Connect,
            text: format!("{endpoint}: {TOO_MANY_CONNECTIONS}"),
            cause: None,
        })
    }

    /// The failure if a server that requires TLS refuses a plain request; `None` for any other response.
    /// Quorate and etcd respond with this text.
    pub(super) fn from_tls_server(endpoint: &str, status: StatusCode, body: &[u8]) -> Option<Self> {
        const TEXT: &[u8] = b"Client sent an HTTP request to an HTTPS server";
        let is_refusal =
            status == StatusCode::BAD_REQUEST && body.windows(TEXT.len()).any(|text| text == TEXT);
        is_refusal.then(|| Self {
            endpoint: endpoint.to_owned(),
            kind: FailureKind::Tls { is_early: false },
            text: format!("{endpoint} requires TLS: use a URL that begins with https://"),
            cause: None,
        })
    }

    /// The failure if a response is not that of the `addressee`; `None` if it is.
    pub(super) fn from_other_member(
        endpoint: &str,
        addressee: Addressee,
        status: StatusCode,
        headers: &HeaderMap,
        body: &[u8],
    ) -> Option<Self> {
        let text = if !addressee.has_answered(headers) {
            NOT_ASKED.to_owned()
        } else if status == StatusCode::BAD_GATEWAY {
            let body: serde_json::Value = serde_json::from_slice(body).ok()?;
            crate::text::printable(body["message"].as_str()?).into_owned()
        } else {
            return None;
        };
        let kind = FailureKind::Status(StatusCode::BAD_GATEWAY.as_u16());
        Some(Self { endpoint: endpoint.to_owned(), kind, text, cause: None })
    }

    /// The failure for a response that no member would send.
    pub(super) fn foreign(endpoint: &str, status: StatusCode) -> Self {
        Self {
            endpoint: endpoint.to_owned(),
            kind: FailureKind::Status(status.as_u16()),
            text: format!("client: endpoint {endpoint} responds with status {status}, but not as a member"),
            cause: None,
        }
    }

    pub(super) fn timeout(endpoint: &str) -> Self {
        Self {
            endpoint: endpoint.to_owned(),
            kind: FailureKind::Timeout,
            text: format!("client: endpoint {endpoint} exceeded header timeout"),
            cause: None,
        }
    }

    /// The failure of a connection. The message is that of Go's network errors, as in etcd's tools.
    pub(super) fn connection(endpoint: &str, url: &Url, error: &reqwest::Error) -> Self {
        let mut root: &(dyn std::error::Error + 'static) = error;
        let mut io = None;
        while let Some(source) = root.source() {
            root = source;
            io = root.downcast_ref::<std::io::Error>().or(io);
        }
        if let Some(text) = crate::tls::explain(error) {
            let kind = FailureKind::Tls { is_early: crate::tls::is_early(error) };
            return Self { endpoint: endpoint.to_owned(), kind, text, cause: None };
        }
        let host = url.host_str().unwrap_or("");
        let port = url.port_or_known_default().unwrap_or(0);
        let text = match io {
            _ if error.is_dns() && error.is_timeout() => format!("dial tcp: lookup {host}: i/o timeout"),
            _ if error.is_dns() => format!("dial tcp: lookup {host}: no such host"),
            _ if error.is_connect() && error.is_timeout() => format!("dial tcp {host}:{port}: i/o timeout"),
            Some(io) if error.is_connect() => format!("dial tcp {host}:{port}: connect: {}", go_text(io)),
            _ if error.is_connect() => format!("dial tcp {host}:{port}: {root}"),
            Some(io) => format!("read tcp {host}:{port}: {}", go_text(io)),
            None if url.scheme() == "http" && is_not_http(root) => {
                format!(
                    "{host}:{port}: the response is not HTTP; if the endpoint uses TLS, its URL begins with https://"
                )
            }
            None => format!("{host}:{port}: {root}"),
        };
        let kind = if error.is_connect() { FailureKind::Connect } else { FailureKind::Broken };
        Self { endpoint: endpoint.to_owned(), kind, text, cause: None }
    }

    pub(crate) fn was_not_executed(&self) -> bool {
        /// A member returns these errors only for a write that it has not passed on.
        const REFUSALS: [&str; 2] = ["etcdserver: no leader", "etcdserver: too many requests"];
        matches!(
            self.kind,
            FailureKind::Connect
                | FailureKind::Tls { .. }
                | FailureKind::OtherCluster
                | FailureKind::NoCluster
        ) || self.cause.as_deref().is_some_and(|cause| REFUSALS.contains(&cause))
    }

    /// Whether the connection failed or broke. `false` for timeouts and error statuses.
    #[must_use]
    pub fn is_connection(&self) -> bool {
        matches!(
            self.kind,
            FailureKind::Connect | FailureKind::Broken | FailureKind::OtherCluster | FailureKind::NoCluster
        )
    }
}

impl fmt::Display for EndpointError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl std::error::Error for EndpointError {}

/// An error of a [`Client`](super::Client) call.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The cluster returned an error.
    #[error(transparent)]
    Api(#[from] ApiError),
    /// The cluster rejected a request about its members.
    #[error("{message}")]
    Refused {
        /// The HTTP status, such as 404 or 409.
        status: u16,
        /// The server's explanation.
        message: String,
    },
    /// No endpoint returned a usable response. Contains the failure of each endpoint, in the order
    /// of the attempts.
    #[error("client: etcd cluster is unavailable or misconfigured{}", list_failures(.0))]
    Cluster(Vec<EndpointError>),
    /// A change has failed, and it is unknown whether it was executed.
    #[error(transparent)]
    Uncertain(EndpointError),
    /// No endpoint was given, or no member has announced a client URL.
    #[error("client: no endpoints available")]
    NoEndpoints,
    /// An endpoint is not a valid http or https URL.
    #[error("invalid endpoint {endpoint:?}: {reason}")]
    InvalidEndpoint {
        /// The endpoint as it was given.
        endpoint: String,
        /// The problem with the URL.
        reason: String,
    },
    /// The client's certificates cannot be used.
    #[error("{0}")]
    InvalidConfig(String),
    /// The response is not one of the v2 API.
    #[error("client: response is invalid json. The endpoint is probably not valid etcd cluster endpoint")]
    InvalidResponse {
        /// The endpoint that sent the response.
        endpoint: String,
        /// The problem with the response.
        reason: String,
    },
    /// The call exceeded its total timeout. It is unknown whether a write was executed.
    #[error("context deadline exceeded")]
    Timeout,
}

impl Error {
    /// The number of endpoints that have failed in this way.
    #[cfg(feature = "server")]
    pub(crate) fn count_failures(&self, kind: FailureKind) -> usize {
        let Self::Cluster(failures) = self else { return 0 };
        failures.iter().filter(|failure| failure.kind == kind).count()
    }

    /// The code of an [`ApiError`].
    #[must_use]
    pub fn api_code(&self) -> Option<u16> {
        match self {
            Self::Api(error) => Some(error.code),
            _ => None,
        }
    }

    /// Whether no endpoint could be reached: all connections failed or broke, or the total timeout
    /// has expired.
    #[must_use]
    pub fn is_connection(&self) -> bool {
        match self {
            Self::Cluster(failures) => failures.iter().all(EndpointError::is_connection),
            Self::Uncertain(failure) => failure.is_connection(),
            Self::Timeout => true,
            _ => false,
        }
    }
}

/// Formats the failures as `; error #0: A\n; error #1: B\n`. etcd's tools use this format, and
/// scripts match on it.
fn list_failures(failures: &[impl fmt::Display]) -> String {
    failures
        .iter()
        .enumerate()
        .fold(String::new(), |line, (i, failure)| line + &format!("; error #{i}: {failure}\n"))
}

fn is_not_http(error: &(dyn std::error::Error + 'static)) -> bool {
    error.downcast_ref().is_some_and(hyper::Error::is_parse)
}

/// Formats an error like Go: `connection refused` instead of `Connection refused (os error 111)`.
pub(crate) fn go_text(error: &std::io::Error) -> String {
    let text = error.to_string();
    let text = text.split(" (os error").next().unwrap_or_default();
    let mut letters = text.chars();
    letters.next().map_or_default(|first| first.to_lowercase().chain(letters).collect())
}
