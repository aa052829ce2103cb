//! The programs `quorate` and `etcdctl`, as their users start them.
//!
//! Tests that compare them with an etcd are ignored by default: `cargo test --test programs -- --include-ignored`.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
#![allow(unreachable_pub, reason = "modules of one program")]

mod backup;
mod client;
mod conformance;
mod demo;
mod discovery;
mod embedding;
mod etcdctl_compare;
mod health;
mod import;
mod locks;
mod memory;
mod migration;
mod proxies;
mod released_api;
mod renewal;
mod snapshots;
mod status;
#[path = "../support/mod.rs"]
mod support;
mod tls;
mod upgrade;
mod v3;
