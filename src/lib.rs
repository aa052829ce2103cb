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
//! scaling, backups and tests, and ends with a complete service.
//!
//! | to | see |
//! | --- | --- |
//! | start one member, or three in one process | [`Server`] |
//! | read, write, compare and swap | [`v3::Client::get`], [`v3::Client::put`], [`v3::Client::txn`] |
//! | register a service and find others | [`v3::Client::register`], [`v3::Client::follow`] |
//! | elect a leader | [`v3::Client::campaign`] |
//! | start during an outage, with the last known keys | [`v3::Client::follow_allow_stale`] |
//! | use ranges, leases and watches | [`v3`] |
//! | use the v2 API | [`Client::get`], [`Client::set`], [`Set::if_index`](request::Set::if_index) |
//! | take a fair lock | [`v3::Client::lock`], [`v3::Client::try_lock`] |
//! | check health, serve metrics | [`Server::health`], [`Server::metrics`] |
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
//! A v2 and a v3 election exclude each other [only for some names](v3::Client::lock).
//!
//! # Inside your program
//!
//! - **Threads.** A member starts about nine. Its client port, registrations, locks and views are
//!   tasks on your runtime, and end with it.
//! - **Ports.** Clients may take all but 1,024 file descriptors. See [`Config::without_client_port`].
//! - **Failures.** A failed disk or a panic stops the member, and not your program, unless that has
//!   `panic = "abort"`. [`Server::ended`] tells you. No other setting of your profile matters for safety.
//! - **Logs** are events of `tracing`, inside a span `member` with the name. Where one names a flag, such
//!   as `-force-new-cluster`, use the field of [`Config`] with that name.
//! - **Systems.** Linux on x86-64 and aarch64. macOS is only for development: the Rust code passes
//!   `cargo check` for it, but has never run there. On Apple silicon, the crate `raft` needs a
//!   `protoc` 3.x in `PROTOC`.
//!
//! The dependencies can affect your build:
//!
//! | you have | effect | remedy |
//! | --- | --- | --- |
//! | `log` with a feature such as `release_max_level_info` | A compile error, because `raft-engine` sets `max_level_trace` and `release_max_level_debug`. | Drop your feature, and call `log::set_max_level`. |
//! | `rustls` with its default provider | Quorate adds `ring`. With two providers, your `ClientConfig::builder()` panics. | Call `install_default()` of your provider first. Quorate installs none. |
//! | `reqwest` 0.13 without a TLS feature | Quorate turns on `rustls-no-provider`, so your `reqwest::Client::new()` panics. | Turn on its feature `rustls`, or first call `rustls::crypto::ring::default_provider().install_default()`. |
//! | `openssl` | It is compiled and linked statically, and may not find the system's CA certificates. | Build with `OPENSSL_NO_VENDOR=1`, which is also faster, or set `SSL_CERT_FILE`. |
//! | `cargo audit` | It fails for RUSTSEC-2024-0437 (recursion in `protobuf` 2), and warns that `fxhash` and `instant` are unmaintained. | Pass `--ignore RUSTSEC-2024-0437`. That crate decodes only Raft's messages, from members. |
//! | `prometheus` 0.13 | Its default registry gets the metrics `raft_engine_*`. | Use a registry of your own. |
//!
//! # Features
//!
//! The default features are for the binaries `quorate` and `etcdctl`. Other programs compile faster without them:
//!
//! ```toml
//! quorate = { path = "../quorate", default-features = false, features = ["v3"] }
//! ```
//!
//! - `server` contains the command line, the log and other parts that only the two binaries need.
//! - `v3` serves the v3 API on the client port, and adds its client, [`v3`].
//! - `web` adds the web page at `/` of the client port.

// Without `internals`, the parts of the modules that only programs and tests use are not reachable.
#![cfg_attr(not(feature = "internals"), allow(dead_code, unreachable_pub, unused_imports))]
// The documentation links to `v3`.
#![cfg_attr(not(feature = "v3"), allow(rustdoc::broken_intra_doc_links))]

#[macro_use]
mod crash;

mod discovery;
mod embed;
mod frontend;
mod limits;
mod logging;
mod member;
mod net;
#[cfg(test)]
#[path = "../tests/support/process.rs"]
#[allow(dead_code, unreachable_pub, reason = "shared with the integration tests")]
mod process;
mod proto;
mod server;
mod storage;
mod system;
mod text;
mod tls;
#[cfg(feature = "server")]
mod tools;
mod transfer;
mod transport;
mod v2_client;
#[cfg(feature = "v3")]
mod v3_client;
#[cfg(test)]
#[path = "../tests/support/wait.rs"]
#[allow(dead_code, unreachable_pub, reason = "shared with the integration tests")]
mod wait;

use quorate_core::{auth, fleet, replica, store, strict};

/// The commit of the source, if this program was built from a git repository. It ends with `+` if the
/// source may contain later changes.
const COMMIT: &str = match option_env!("QUORATE_COMMIT") {
    Some(commit) => commit,
    None => "unknown",
};

#[cfg(feature = "v3")]
pub use embed::v3;
pub use embed::{
    Client, ClientBuilder, Error, Event, KeepAlive, Leadership, Listing, Node, Snapshot, View, Watch,
};
pub use member::Member;
pub use server::config::Config;
pub use server::{LeaveError, RecoverError, RecoveryPlan, Server, ServerError, StartError, StopCause};
pub use store::Action;

// Rustdoc has no other pages of the manual. Of two definitions of a link, the first one counts.
#[cfg(doc)]
/// How to build, deploy and test a service with a member inside.
///
/// [backup]: #other-pages
/// [discovery]: #other-pages
/// [example]: #a-complete-service
/// [healing]: #other-pages
/// [manifest]: #its-manifest
/// [repair]: #other-pages
/// [secret]: #other-pages
/// [sizing]: #other-pages
/// [tls]: #other-pages
/// [upgrade]: #other-pages
///
#[doc = include_str!("../deploy/embed.md")]
///
/// ## Other pages
///
/// This guide is a page of the manual in the directory `deploy` of the repository. Its links lead to
/// `backup.md`, `discovery.md`, `healing.md`, `repair.md`, `secret.md`, `sizing.md`, `tls.md` and
/// `upgrade.md` there.
///
/// # A complete service
///
/// It also needs the crates `axum` and `tracing-subscriber`.
///
/// ```no_run
#[doc = include_str!("embed/examples/service.rs")]
/// ```
///
/// ## Its manifest
///
/// ```yaml
#[doc = include_str!("embed/examples/service.yaml")]
/// ```
pub mod guide {}

/// The types of the fields of a [`Config`].
pub mod config {
    pub use crate::server::config::{ClusterState, HttpUrl, InitialMember};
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

/// The modules of the crate, for its own programs, tests and benchmarks. They may change in any release.
#[cfg(feature = "internals")]
#[doc(hidden)]
#[allow(missing_docs)]
pub mod internals {
    /// The commit of the source.
    pub const COMMIT: &str = crate::COMMIT;

    /// Whether the library was compiled with full optimization.
    pub const IS_OPTIMIZED: bool = option_env!("QUORATE_UNOPTIMIZED").is_none();

    pub mod member {
        pub use crate::member::*;
    }
    pub mod auth {
        pub use crate::auth::*;
    }
    pub mod v2_client {
        pub use crate::v2_client::*;
    }
    pub mod discovery {
        pub use crate::discovery::*;
    }
    pub mod frontend {
        pub use crate::frontend::*;
    }
    pub mod proto {
        pub use crate::proto::*;
    }
    pub mod replica {
        pub use crate::replica::*;
    }
    pub mod server {
        pub use crate::server::*;
    }
    pub mod storage {
        pub use crate::storage::*;
    }
    pub mod store {
        pub use crate::store::*;
    }
    pub mod tls {
        pub use crate::tls::*;
    }
    pub mod tools {
        pub use crate::tools::*;
    }
    pub mod transfer {
        pub use crate::transfer::*;
    }
    pub mod transport {
        pub use crate::transport::*;
    }
}
