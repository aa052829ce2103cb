//! Quorate: a Raft-replicated key-value store for coordination, with the v2 and v3 APIs of etcd.
//!
//! Services register themselves with keys that expire, find each other, and watch for changes. A
//! program can run a member inside itself with [`Server`], or use a cluster elsewhere. Both have the
//! same [`Client`]:
//!
//! ```
//! use quorate::{Client, Config, Server};
//! use std::time::Duration;
//!
//! /// Works with an embedded member and with a cluster elsewhere.
//! async fn register(client: &Client) -> Result<(), quorate::Error> {
//!     client.set("/services/web", "10.0.0.7:80").ttl(Duration::from_secs(60)).await?;
//!     Ok(())
//! }
//!
//! # #[tokio::main]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let dir = tempfile::tempdir()?;
//! # let dir = dir.path();
//! let config = Config::new("n1", dir).client_url(("127.0.0.1", 0)).peer_url(("127.0.0.1", 0));
//! let server = Server::start(config).await?;
//! register(&server.client()).await?;
//!
//! let elsewhere = Client::new(server.client_urls())?;
//! assert_eq!(elsewhere.get("/services/web").await?.value, "10.0.0.7:80");
//! # Ok(())
//! # }
//! ```
//!
//! | to | see |
//! | --- | --- |
//! | start one member, or three in one process | [`Server`] |
//! | read, write, compare and swap | [`Client::get`], [`Client::set`], [`Set::if_index`](request::Set::if_index) |
//! | register a service and find others | [`Client::keep_alive`] |
//! | elect a leader | [`Client::campaign`] |
//! | use the v3 API: bytes, ranges, transactions, leases | [`v3`] |
//! | add and remove members | [`Client::add_member`] |
//! | connect with TLS or a password | [`Client::builder`] |
//! | use the features of a new version | [`Client::finish_upgrade`] |
//! | build a program that calls `Node::start` | [`legacy`] |
//!
//! # Features
//!
//! The default features are for the programs `quorate` and `etcdctl`. Other programs compile faster without them:
//!
//! ```toml
//! quorate = { version = "0.3", default-features = false }
//! ```
//!
//! - `server` contains the command line, the log and other parts that only the two programs need.
//! - `v3` serves the v3 API on the client port, and adds its client, [`v3`].
//! - `web` adds the web page at `/` of the client port.

// Without `internals`, the parts of the modules that only programs and tests use are not reachable.
#![cfg_attr(not(feature = "internals"), allow(dead_code, unreachable_pub, unused_imports))]

#[macro_use]
mod crash;

mod auth;
mod discovery;
mod embed;
mod frontend;
#[deprecated(note = "use `quorate::Server` and `quorate::Client`")]
#[allow(deprecated)]
pub mod legacy;
mod limits;
mod logging;
mod member;
mod proto;
mod replica;
mod server;
mod storage;
mod store;
mod text;
mod tls;
#[cfg(feature = "server")]
mod tools;
mod transfer;
mod transport;
mod unix_socket;
mod url;
mod v2_client;
#[cfg(feature = "v3")]
mod v3_client;

/// The commit of the source, if this program was built from a git repository. It ends with `+` if the
/// source may contain later changes.
const COMMIT: &str = match option_env!("QUORATE_COMMIT") {
    Some(commit) => commit,
    None => "unknown",
};

#[cfg(feature = "v3")]
pub use embed::v3;
pub use embed::{Client, ClientBuilder, Error, Event, KeepAlive, Leadership, Listing, Node, Watch};
pub use member::Member;
pub use server::config::Config;
pub use server::{Server, ServerError, StartError};
pub use store::Action;

#[doc(hidden)]
#[allow(deprecated)]
pub use legacy::{
    Backend, BackendError, Command, Consistency, Handle, Key, NodeWatch, StoreError, WatchItem, WatchRequest,
    client,
};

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
