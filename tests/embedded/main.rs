//! Members and servers inside the test's process.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]
#![allow(unreachable_pub, reason = "modules of one program")]

mod attacks;
mod diverged;
mod http_server;
mod own_state;
mod quiet_view;
mod real_disk;
#[path = "../support/mod.rs"]
mod support;

/// For tests in which the cluster loses its quorum or restarts, which takes election timeouts.
fn default_election_timeout(config: &mut quorate::Config) {
    config.election_timeout = std::time::Duration::from_secs(1);
}
