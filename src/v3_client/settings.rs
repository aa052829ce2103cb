//! What differs between the users of the client.

use super::call::Kind;
use super::link::{CONNECT_TIMEOUT, origin};
use super::session::Credentials;
use crate::tls::ClientTls;
use reqwest::Url;
use std::fmt;
use std::time::Duration;
use tonic::Status;

/// Time between two attempts.
pub(crate) const PAUSE: Duration = Duration::from_millis(100);

pub(crate) struct Settings {
    pub(crate) tls: ClientTls,
    pub(crate) credentials: Credentials,
    pub(crate) timeouts: Timeouts,
    pub(crate) retry_policy: RetryPolicy,
    /// Whether another member may serve a call after this error, and sending it there is safe.
    pub(crate) may_repeat: fn(&Status, Kind) -> bool,
    /// Whether the client also uses the client URLs that the members announce.
    pub(crate) follows_members: bool,
    /// Gets a line for each request, and for each failed attempt.
    pub(crate) trace: fn(fmt::Arguments<'_>),
}

/// How long a call looks for a member.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum RetryPolicy {
    /// It asks one endpoint after the other, and each of them once.
    OneRound,
    /// Like etcd's tool, it connects to all endpoints at once, and keeps trying until it is dropped.
    Endless,
}

/// By default, only `tcp` is limited.
pub(crate) struct Timeouts {
    /// The handshake of TCP.
    pub(crate) tcp: Duration,
    /// A new connection, until the member has responded to its health check.
    pub(crate) connection: Duration,
    /// The first response of one member.
    pub(crate) response: Duration,
    /// The attempts at all members.
    pub(crate) call: Duration,
}

impl Default for Timeouts {
    fn default() -> Self {
        Self { tcp: CONNECT_TIMEOUT, connection: Duration::MAX, response: Duration::MAX, call: Duration::MAX }
    }
}

#[derive(Clone)]
pub(crate) struct Endpoint {
    /// As the user has written it, but without a password.
    pub(crate) name: String,
    pub(crate) url: Url,
}

impl From<Url> for Endpoint {
    fn from(url: Url) -> Self {
        Self { name: origin(&url), url }
    }
}
