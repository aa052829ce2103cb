//! Warns the owner of a v2 lock or leadership if a v3 client has the same name.
//!
//! The two kinds exclude each other where their keys meet. They do not meet in these cases:
//!
//! - v2 cleans a name, and v3 does not. For `job`, v2 uses the path `/job`, and v3 the prefix `job/`.
//! - etcd's client for Go writes `NAME/LEASE` without looking for the key `NAME` of a v2 leader.
//! - An etcd has separate keys for each API.

use super::client::Client;
use std::convert::Infallible;

impl Client {
    /// Calls `warn` once if a v3 client takes the lock `name`, which this process holds through v2.
    ///
    /// Errors are ignored: the cluster may have no v3 API, or the user may have no right to these keys.
    pub(crate) async fn warn_of_v3_rival(&self, name: &str, warn: impl FnOnce(String)) -> Infallible {
        #[cfg(feature = "v3")]
        if let Ok(key) = super::v3::queue::Queue::new(&self.v3(), name.as_bytes()).wait_for_any_key().await {
            warn(format!(
                "{name} has two owners: this process, and the v3 client with the key {}. Use one API for all candidates",
                String::from_utf8_lossy(&key)
            ));
        }
        #[cfg(not(feature = "v3"))]
        drop((self, name, warn));
        std::future::pending().await
    }
}
