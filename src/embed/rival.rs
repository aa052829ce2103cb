//! Finds v3 clients that use the name of a v2 lock or election.
//!
//! The two kinds exclude each other where their keys meet. They do not meet in these cases:
//!
//! - v2 cleans a name, and v3 does not. For `job`, v2 uses the path `/job`, and v3 the prefix `job/`.
//! - etcd's client for Go writes `NAME/LEASE` without looking for the key `NAME` of a v2 leader.
//! - An etcd has separate keys for each API.

use super::client::Client;
use bytes::Bytes;
use std::convert::Infallible;
use std::time::Duration;

impl Client {
    /// Returns whether a v3 client holds the lock `name` with a key that is older than `own_key`, and
    /// stores its key and value in `holder`. v2 does not see that key if `name` had a value when the
    /// client came.
    ///
    /// After an error or after `patience`, `holder` stays as it is: the cluster may have no v3 API.
    #[cfg_attr(not(feature = "v3"), allow(unused_variables, clippy::unused_async))]
    pub(crate) async fn find_flat_holder(
        &self,
        name: &str,
        own_key: &str,
        patience: Duration,
        holder: &mut Option<(Bytes, Bytes)>,
    ) -> bool {
        #[cfg(feature = "v3")]
        {
            let queue = super::v3::queue::Queue::new(&self.v3(), name.as_bytes());
            if let Ok(Ok(found)) =
                tokio::time::timeout(patience, queue.holder_before(own_key.as_bytes())).await
            {
                *holder = found.map(|pair| (pair.key, pair.value));
            }
        }
        holder.is_some()
    }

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
