//! The HTTP client of the v2 API.
//!
//! It works with Quorate and with all versions of etcd that have the v2 API (0.4, 2.x, and 3.x with
//! `--enable-v2`). `etcdctl` uses it directly, and [`quorate::Client`](crate::Client) over HTTP.
//!
//! Guarantees:
//! - The client sends a request to the next endpoint if a connection fails or breaks, if a member
//!   does not respond in time, or if the status is 5xx. It continues to use the endpoint that
//!   responded.
//! - The client sends a write again only if no member can have executed it. A member that is frozen or cut off
//!   could otherwise apply its copy after later writes. Before a write, the client therefore checks that
//!   its member reaches a quorum, if it has other members to choose from.
//! - A watch continues after an interruption without missing events, and leaves a silent member. If the server no longer has
//!   these events, the watch fails with error 401.
//! - The client uses an address that it has learned only for the cluster that has announced it (`endpoints`).
//! - A redirect takes the password only to the client's endpoints, or to https on one of their hosts.
//! - The size of a response is limited. The duration of a call is also limited, except for watches.
//!
//! The client has no cache and does not resolve DNS SRV records. It discovers new members only in
//! [`Client::sync`] and [`Client::sync_and_keep`].

mod auth;
mod builder;
#[cfg(feature = "server")]
mod each_member;
mod encode;
mod endpoints;
mod error;
mod failover;
mod follow;
#[cfg(feature = "v3")]
mod for_v3;
mod http;
mod http_client;
mod keys;
mod members;
#[cfg(test)]
mod tests;
mod transport;
mod types;
mod watch;

pub use auth::{Role, User};
pub use builder::{Client, ClientBuilder};
pub(crate) use encode::{form, key_url_path};
#[cfg(feature = "v3")]
pub(crate) use endpoints::Endpoints;
pub(crate) use endpoints::FOLLOW_INTERVAL;
pub(crate) use error::go_text;
pub use error::{ApiError, EndpointError, Error, FailureKind};
pub(crate) use failover::Failover;
pub use http::TracedRequest;
pub(crate) use http_client::{CONNECT_TIMEOUT, http_builder};
pub use types::{
    CommandVersions, Condition, DeleteOptions, GetOptions, Member, Node, Response, SetOptions, Version,
    WatchOptions,
};
pub(crate) use watch::Polled;
pub use watch::Watcher;
