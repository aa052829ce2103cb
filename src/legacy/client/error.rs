//! The errors of the HTTP client.

use crate::v2_client::{self as current, ApiError, list_failures};

/// The reason why an endpoint returned no usable response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureKind {
    /// The connection or its TLS handshake failed, so the request was not executed.
    Connect,
    /// The connection broke. The request may have been executed.
    Broken,
    /// The endpoint did not respond in time. The request may have been executed.
    Timeout,
    /// Status 500 or 503.
    NoLeader,
    /// Another 5xx status, or a redirect that was not followed.
    Status(u16),
}

/// The failure of one endpoint.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct EndpointError {
    /// The endpoint, as a URL.
    pub endpoint: String,
    /// The kind of failure.
    pub kind: FailureKind,
    /// The error message.
    pub text: String,
}

impl EndpointError {
    fn of(failure: current::EndpointError) -> Self {
        let kind = match failure.kind {
            current::FailureKind::Connect | current::FailureKind::Tls => FailureKind::Connect,
            current::FailureKind::Broken => FailureKind::Broken,
            current::FailureKind::Timeout => FailureKind::Timeout,
            current::FailureKind::NoLeader => FailureKind::NoLeader,
            current::FailureKind::Status(status) => FailureKind::Status(status),
        };
        Self { endpoint: failure.endpoint, kind, text: failure.text }
    }

    /// Whether the connection failed or broke.
    pub fn is_connection(&self) -> bool {
        matches!(self.kind, FailureKind::Connect | FailureKind::Broken)
    }
}

/// An error of a [`Client`](super::Client) call.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the names of the fields say what they are")]
pub enum Error {
    /// The cluster returned an error.
    #[error(transparent)]
    Api(#[from] ApiError),
    /// The cluster rejected a request about its members.
    #[error("{message}")]
    Refused { status: u16, message: String },
    /// No endpoint returned a usable response.
    #[error("client: etcd cluster is unavailable or misconfigured{}", list_failures(.0))]
    Cluster(Vec<EndpointError>),
    /// A write failed, and it is unknown whether it was executed.
    #[error(transparent)]
    Uncertain(EndpointError),
    /// No endpoint was given, or no member has announced a client URL.
    #[error("{}", current::Error::NoEndpoints)]
    NoEndpoints,
    /// An endpoint is not a valid http or https URL.
    #[error("invalid endpoint {endpoint:?}: {reason}")]
    InvalidEndpoint { endpoint: String, reason: String },
    /// The client's certificates cannot be used.
    #[error("{0}")]
    InvalidConfig(String),
    /// The response is not one of the v2 API.
    #[error("{}", current::Error::InvalidResponse { endpoint: endpoint.clone(), reason: reason.clone() })]
    InvalidAnswer { endpoint: String, reason: String },
    /// The call exceeded its total timeout. It is unknown whether a write was executed.
    #[error("{}", current::Error::Timeout)]
    Timeout,
}

impl Error {
    pub(super) fn of(error: current::Error) -> Self {
        match error {
            current::Error::Api(error) => Self::Api(error),
            current::Error::Refused { status, message } => Self::Refused { status, message },
            current::Error::Cluster(all) => Self::Cluster(all.into_iter().map(EndpointError::of).collect()),
            current::Error::Uncertain(failure) => Self::Uncertain(EndpointError::of(failure)),
            current::Error::NoEndpoints => Self::NoEndpoints,
            current::Error::InvalidEndpoint { endpoint, reason } => {
                Self::InvalidEndpoint { endpoint, reason }
            }
            current::Error::InvalidConfig(reason) => Self::InvalidConfig(reason),
            current::Error::InvalidResponse { endpoint, reason } => Self::InvalidAnswer { endpoint, reason },
            current::Error::Timeout => Self::Timeout,
        }
    }

    /// The code of an [`ApiError`].
    pub fn api_code(&self) -> Option<u16> {
        if let Self::Api(error) = self { Some(error.code) } else { None }
    }

    /// Whether all connections failed or broke, or the total timeout has expired.
    pub fn is_connection(&self) -> bool {
        match self {
            Self::Cluster(failures) => failures.iter().all(EndpointError::is_connection),
            Self::Uncertain(failure) => failure.is_connection(),
            other => matches!(other, Self::Timeout),
        }
    }
}
