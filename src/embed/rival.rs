//! Deals with v3 clients that use the name of a v2 lock or election.
//!
//! The two kinds exclude each other where their keys meet, or where the v2 side takes a [`SecondLock`]. They do
//! not in these cases:
//!
//! - The v2 side cannot use v3 for a name that needs the second lock.
//! - etcd's client for Go writes `NAME/LEASE` without looking for the key `NAME` of a v2 leader.
//! - An etcd has separate keys for each API.

use super::client::Client;
use super::error::Error;
use super::lease::Lease;
use crate::system::boot_time::BootTime;
use bytes::Bytes;
use std::convert::Infallible;
use std::time::Duration;

/// The key with which `ctl lock --at-least` keeps a lock busy. It is ahead of all other keys in the queue.
pub(crate) const AT_LEAST_MARKER: &str = "held-at-least";

/// The v3 lock that the leader of a v2 election also holds, if its name needs one.
pub(super) struct SecondLock {
    #[cfg(feature = "v3")]
    lock: Option<super::v3::Lock>,
}

#[cfg_attr(
    not(feature = "v3"),
    allow(unused_variables, clippy::unused_async, clippy::unused_self, clippy::unnecessary_wraps)
)]
impl SecondLock {
    /// Keeps `lease` while it waits.
    pub(super) async fn take(
        client: &Client,
        lease: &mut Lease,
        name: &str,
        value: &str,
    ) -> Result<Self, Error> {
        #[cfg(feature = "v3")]
        {
            let (name, ttl) = (super::v3_name::V3Name { client, name, value }, lease.ttl());
            let lost = |lost| Error::Unavailable(format!("the key of the election was lost: {lost}"));
            let turn = async { if name.look().await.is_some() { name.lock(ttl).await } else { Ok(None) } };
            let lock = tokio::select! {
                biased;
                lock = Box::pin(turn) => lock?,
                cause = Box::pin(lease.keep()) => return Err(lost(cause)),
            };
            lease.confirm().await.map_err(lost)?;
            Ok(Self { lock })
        }
        #[cfg(not(feature = "v3"))]
        Ok(Self {})
    }

    /// The time until which the process certainly has both locks.
    pub(super) fn valid_until(&self, lease: &Lease) -> Option<BootTime> {
        #[cfg(feature = "v3")]
        if let Some(lock) = &self.lock {
            return lock.valid_until().map(|end| end.min(lease.valid_until()));
        }
        Some(lease.valid_until())
    }

    /// Waits until the lock is lost. Without a lock, warns of a v3 client that takes the name.
    pub(super) async fn lost(&self, client: &Client, name: &str) {
        #[cfg(feature = "v3")]
        if let Some(lock) = &self.lock {
            return lock.lost().await;
        }
        match client.warn_of_v3_rival(name, |warning| tracing::warn!("{warning}")).await {}
    }

    pub(super) async fn release(self) -> Result<(), Error> {
        #[cfg(feature = "v3")]
        if let Some(lock) = self.lock {
            return lock.release().await;
        }
        Ok(())
    }
}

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
