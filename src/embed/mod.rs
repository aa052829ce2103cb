//! The API for Rust programs: one [`Client`] for an embedded member and for a cluster elsewhere.
//!
//! [`local`] sends requests to a member in the same process, [`remote`] sends them over HTTP.
//! Everything else is written once, on top of these two: conditions, leases, elections. `v3` is the
//! client of the v3 API, with the same two ways.
//!
//! The body of an `async fn` is compiled in each crate that awaits it, after each edit there. So a public
//! call leaves large work to a plain function that returns a `BoxFuture`, and that is compiled once, here.

mod awaited;
mod backup;
mod client;
mod election;
mod empty_dirs;
mod error;
mod follow;
mod health;
mod keep_alive;
mod keeper;
mod leadership;
mod lease;
mod local;
mod members;
mod operations;
mod registration;
mod release;
mod remote;
mod requests;
mod retries;
mod rival;
mod tasks;
mod types;
#[cfg(feature = "v3")]
pub mod v3;
#[cfg(feature = "v3")]
pub(crate) mod v3_name;
mod view;
mod watch;

pub use backup::BackupSummary;
pub use client::{Client, ClientBuilder};
pub use error::Error;
pub use keep_alive::KeepAlive;
pub use leadership::Leadership;
pub(crate) use lease::{Lease, Lost};
pub(crate) use registration::Registration;
pub use requests::{Delete, Get, List, Set};
pub(crate) use rival::AT_LEAST_MARKER;
pub use types::{Event, Listing, Node};
#[cfg(all(feature = "server", feature = "v3"))]
pub(crate) use view::update::Freshness;
pub use view::{Snapshot, View};
pub use watch::{Watch, WatchRequest};
