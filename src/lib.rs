//! Quorate: a Raft-replicated key-value store for coordination, with the v2 and v3 APIs of etcd.
//!
//! Services register themselves with keys that expire, find each other, and watch for changes. A
//! program can run a member inside itself with [`Server`], or use a cluster elsewhere. Both have the
//! same [`Client`]:
//!
//! ```
//! use quorate::{Client, Config, Server};
//!
//! /// Works with an embedded member and with a cluster elsewhere.
//! async fn set_limit(client: &Client) -> Result<(), quorate::Error> {
//!     client.v3().put("/settings/limit", "100").await?;
//!     Ok(())
//! }
//!
//! # #[tokio::main]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let dir = tempfile::tempdir()?;
//! # let dir = dir.path();
//! let config = Config::new("n1", dir).client_url(("127.0.0.1", 0)).peer_url(("127.0.0.1", 0));
//! let server = Server::start(config).await?;
//! set_limit(&server.client()).await?;
//!
//! let elsewhere = Client::new(server.client_urls())?.v3();
//! assert_eq!(elsewhere.get("/settings/limit").await?.unwrap().value, "100");
//! # Ok(())
//! # }
//! ```
//!
//! **[The guide](guide)** leads from this member to replicas that come and go. It covers probes, updates,
//! scaling, backups and tests, and [what a member does inside your program](guide#inside-your-program). It ends with
//! a complete service.
//!
//! | to | see |
//! | --- | --- |
//! | run a member in each replica of a service | [`Server::spawn`], [`ServerHandle`] |
//! | start one member, or three in one process | [`Server`] |
//! | read, write, compare and swap | [`v3::Client::get`], [`v3::Client::put`], [`v3::Client::txn`] |
//! | register a service and find others | [`v3::Client::register`], [`v3::Client::follow`] |
//! | elect a leader | [`v3::Client::campaign`] |
//! | start during an outage, with the last known keys | [`v3::Client::follow_allow_stale`] |
//! | use ranges, leases and watches | [`v3`] |
//! | use the v2 API | [`Client::get`], [`Client::set`], [`Set::if_index`](request::Set::if_index) |
//! | take a fair lock | [`v3::Client::lock`], [`v3::Client::try_lock`] |
//! | check health, serve metrics | [`ServerHandle::health`], [`ServerHandle::metrics`] |
//! | back up and restore | [`Client::backup`], [`Config::restore()`] |
//! | add and remove members | [`Client::add_member`] |
//! | connect with TLS or a password | [`Client::builder`] |
//! | use the features of a new version | [`Client::finish_upgrade`] |
//!
//! # Where v2 and v3 differ
//!
//! **[`Client`] at the root of this crate uses the v2 API.** [`Client::v3`] returns the client for v3.
//! Prefer v3 in a new program: it has transactions, fair locks, and views that never show half of a
//! transaction. Both use the same keys, but some calls with one name have different meanings:
//!
//! | call | v2 | v3 |
//! | --- | --- | --- |
//! | any key | It is cleaned: `a`, `/a/` and `//a` all mean `/a`. | These are different keys. |
//! | `get`, `delete` of a missing key | [`Error::NotFound`] | `Ok(None)`; `Ok` with no deleted key |
//! | `follow("/s/")`, `watch("/s/")` | All keys in the directory `/s`. | Only the key `/s/`. Pass [`v3::Keys::prefix`] for the keys below it. |
//! | `keep_alive` | [Writes a key](Client::keep_alive) and keeps it. | [Renews a lease](v3::Client::keep_alive). [`register`](v3::Client::register) keeps a key. |
//! | `leader` | [The member](Client::leader) that leads the cluster. | [The process](v3::Client::leader) that has won an election. |
//! | `campaign("/l", ..)` | The leader has the key `/l`, and ends with [`resign`](Leadership::resign). | Each candidate has a key below `/l/`, and ends with [`release`](v3::Lock::release). Any other key there, such as `/l/state`, blocks the election. |
//! | positions and fencing tokens | An index. | A revision. Never compare it with an index. |
//!
//! A v2 and a v3 election with the same name [exclude each other](v3::Client::lock).
//!
//! # Features
//!
//! The default features are for the binaries `quorate` and `etcdctl`. Other programs compile faster without them:
//!
//! ```toml
//! quorate = { path = "../quorate", default-features = false, features = ["v3"] }
//! ```
//!
//! - `certificates` adds TLS with certificate files, and all URLs with `https://`. It compiles OpenSSL, which needs
//!   Perl and `make`. A [cluster secret](Config::cluster_secret()) works without it.
//! - `server` contains the command line, the log and other parts that only the two binaries need.
//! - `v3` serves the v3 API on the client port, and adds its client, [`v3`].
//! - `web` adds the web page at `/` of the client port.

// Without `internals`, the parts of the modules that only programs and tests use are not reachable.
#![cfg_attr(not(feature = "internals"), allow(dead_code, unreachable_pub, unused_imports))]
// The documentation links to the items of these features.
#![cfg_attr(not(all(feature = "v3", feature = "certificates")), allow(rustdoc::broken_intra_doc_links))]

#[macro_use]
mod crash;

mod discovery;
mod embed;
mod frontend;
mod limits;
mod logging;
mod member;
mod net;
mod proto;
mod server;
mod storage;
mod system;
#[cfg(test)]
mod test_support;
mod text;
mod tls;
#[cfg(feature = "server")]
mod tools;
mod transfer;
mod transport;
mod v2_client;
#[cfg(feature = "v3")]
mod v3_client;

use quorate_core::{auth, fleet, history, replica, store};
#[cfg(test)]
use test_support::{process, wait};

/// The commit of the source, if this program was built from a git repository. It ends with `+` if the
/// source may contain later changes.
const COMMIT: &str = match option_env!("QUORATE_COMMIT") {
    Some(commit) => commit,
    None => "unknown",
};

#[cfg(feature = "v3")]
pub use embed::v3;
pub use embed::{
    BackupSummary, Client, ClientBuilder, Error, Event, KeepAlive, Leadership, Listing, Node, Snapshot, View,
    Watch,
};
pub use member::Member;
pub use server::config::Config;
pub use server::{
    LeaveError, RecoverError, RecoveryPlan, Server, ServerError, ServerHandle, StartError, StartKind,
    StopCause,
};
pub use store::Action;

#[cfg(doc)]
pub mod guide;
#[cfg(feature = "internals")]
#[doc(hidden)]
pub mod internals;

/// The types of the fields of a [`Config`].
pub mod config {
    pub use crate::server::config::{ClusterState, HttpUrl, InitialMember};
    #[cfg(feature = "certificates")]
    pub use crate::tls::{AllowedNames, TlsFiles, TlsProtocol, TlsVersion};
}

/// The requests that the methods of a [`Client`] return. They are sent when they are awaited.
pub mod request {
    pub use crate::embed::{Delete, Get, List, Set, WatchRequest};
}

/// The causes of a [`StartError`].
pub mod error {
    pub use crate::discovery::DiscoveryError;
    pub use crate::server::config::{ConfigError, UrlError};
    pub use crate::storage::StorageError;
    pub use crate::tls::TlsError;
}
