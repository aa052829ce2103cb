//! The v3 API: keys and values of any bytes, transactions, leases, and watches by revision.
//!
//! [`Client::v3`](crate::Client::v3) returns the [`Client`] of this API. It works with an embedded
//! member, with Quorate elsewhere, and with an etcd. In Quorate, v2 and v3 have the same keys.
//!
//! ```
//! use quorate::v3::{Compare, Keys};
//! use std::time::Duration;
//!
//! # #[tokio::main]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let dir = tempfile::tempdir()?;
//! # let config = quorate::Config::new("n1", dir.path());
//! # let config = config.client_url(("127.0.0.1", 0)).peer_url(("127.0.0.1", 0));
//! # let server = quorate::Server::start(config).await?;
//! let v3 = server.client().v3(); // or `quorate::Client::new(urls)?.v3()`
//!
//! // Register a service, unless its name is taken.
//! let lease = v3.grant(Duration::from_secs(60)).await?;
//! let register = v3.put("/services/web", "10.0.0.7:80").lease(lease.id);
//! let registered = v3.txn().when(Compare::absent("/services/web")).then(register).await?;
//! assert!(registered.succeeded);
//!
//! // Find all services, and follow their changes from there on.
//! let found = v3.range(Keys::prefix("/services/")).await?;
//! assert_eq!(found.kvs[0].value, "10.0.0.7:80");
//! let mut changes = v3.watch(Keys::prefix("/services/")).after(found.revision).await?;
//!
//! v3.revoke(lease.id).await?;
//! let change = changes.next().await.expect("the watch has not failed")?;
//! assert!(change.is_removal() && change.kv.key == "/services/web");
//! # Ok(())
//! # }
//! ```
//!
//! | to | see |
//! | --- | --- |
//! | read | [`Client::get`], [`Client::range`], [`Range::pages`](request::Range::pages), [`Range::sort`](request::Range::sort) |
//! | write | [`Client::put`], [`Client::delete`], [`Client::txn`] |
//! | let keys end with their program | [`Client::grant`], [`Client::keep_alive`] |
//! | register a service, and find others | [`Client::register`], [`Client::follow`] |
//! | take turns, elect a leader | [`Client::lock`], [`Client::try_lock`], [`Client::campaign`] |
//! | follow changes | [`Client::watch`] |
//! | drop old revisions | [`Client::compact`] |
//!
//! Each request that changes keys increases the *revision* of the cluster by one. A revision is not an
//! index of the v2 API, so never compare the two.

// Requests are protobuf messages, whichever way they take. `call` translates their errors. `client`
// passes them to the services of an embedded member, or to `v3_client`, which chooses a connection.
mod call;
mod client;
mod follow;
mod keys;
mod lease;
mod lock;
pub(super) mod queue;
mod register;
mod requests;
mod txn;
mod types;
mod watch;

pub use bytes::Bytes;
pub use client::Client;
pub use keys::Keys;
pub use lock::Lock;
pub use requests::{SortOrder, SortTarget};
pub use txn::{Compare, Is, Op};
pub use types::{
    DeleteResult, Event, EventKind, KeyValue, Lease, LeaseId, OpResult, PutResult, RangeResult, TxnResult,
};
pub use watch::Watch;

/// The requests that the methods of a [`Client`] return. They are sent when they are awaited.
pub mod request {
    pub use crate::embed::v3::requests::{Delete, Pages, Put, Range};
    pub use crate::embed::v3::txn::Txn;
    pub use crate::embed::v3::watch::WatchRequest;
}
