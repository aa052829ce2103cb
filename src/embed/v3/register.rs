//! The key of a service, with a lease of its own.

use super::client::Client;
use super::types::Lease;
use crate::embed::error::Error;
use crate::embed::keep_alive::KeepAlive;
use crate::embed::keeper::Keeper;
use crate::embed::operations::renewable;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// The longest time between two attempts after an error.
const RETRY: Duration = Duration::from_secs(1);

impl Client {
    /// Writes a key and keeps it alive until the returned [`KeepAlive`] is dropped. If the program
    /// crashes, the key expires after `ttl`. Others find it with [`follow`](Self::follow).
    ///
    /// A task renews the key after a third of `ttl`. It writes the key again if it has expired during an
    /// outage, or if somebody has deleted it or changed its value.
    ///
    /// # Errors
    /// The first write failed.
    pub async fn register(
        &self,
        key: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
        ttl: Duration,
    ) -> Result<KeepAlive, Error> {
        let (key, value) = (Bytes::copy_from_slice(key.as_ref()), Bytes::copy_from_slice(value.as_ref()));
        self.start_service(key, value, ttl).await
    }

    fn start_service(
        &self,
        key: Bytes,
        value: Bytes,
        ttl: Duration,
    ) -> BoxFuture<'_, Result<KeepAlive, Error>> {
        Box::pin(async move {
            let mut service = Service { client: self.clone(), key, value, ttl: renewable(ttl), lease: None };
            let keeper = Keeper::start(self.local(), |registered, stop| async move {
                let keep = async {
                    let mut sent = Instant::now();
                    let mut interval = service.register().await?;
                    _ = registered.send(());
                    loop {
                        sleep_until(sent + interval).await;
                        sent = Instant::now();
                        interval = service.renew().await.unwrap_or_else(|error| {
                        tracing::warn!(key = ?service.key, %error, "could not renew the key, trying again");
                        interval.min(RETRY)
                    });
                    }
                };
                // A write that is still on its way fails without the lease.
                let kept: Result<(), Error> =
                    stop.requested.run_until_cancelled(keep).await.unwrap_or(Ok(()));
                kept.and(service.client.give_up(service.lease).await)
            });
            Ok(KeepAlive(keeper.await?.0))
        })
    }
}

struct Service {
    client: Client,
    key: Bytes,
    value: Bytes,
    ttl: Duration,
    lease: Option<Lease>,
}

impl Service {
    /// Writes the key with a new lease. Returns the time between renewals.
    async fn register(&mut self) -> Result<Duration, Error> {
        let lease = self.lease.insert(self.client.grant(self.ttl).await?);
        self.client.put(&self.key, &self.value).lease(lease.id).await?;
        Ok(lease.ttl / 3)
    }

    async fn renew(&mut self) -> Result<Duration, Error> {
        let Some(lease) = self.lease else { return self.register().await };
        let ttl = match self.client.renew(lease.id).await {
            Err(Error::NotFound(_)) => return self.register().await,
            renewed => renewed?,
        };
        let is_intact = match self.client.get(&self.key).await {
            // A user who may only write repeats the write.
            Err(Error::PermissionDenied(_)) => false,
            // The lease may be that of an instance that replaces this one.
            found => found?.is_some_and(|kv| kv.value == self.value && kv.lease.is_some()),
        };
        if !is_intact {
            self.client.put(&self.key, &self.value).lease(lease.id).await?;
        }
        Ok(ttl / 3)
    }
}
