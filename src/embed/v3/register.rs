//! The key of a service, with a lease of its own.

use super::client::Client;
use super::types::Lease;
use crate::embed::error::Error;
use crate::embed::keep_alive::{KeepAlive, REPLACED};
use crate::embed::keeper::Keeper;
use crate::embed::operations::renewable;
use crate::embed::retries::Retries;
use crate::net::backoff::RenewalSchedule;
use crate::v3_client::Registration;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use std::time::Duration;
use tokio::time::{sleep, sleep_until};

impl Client {
    /// Writes a key and keeps it alive until the returned [`KeepAlive`] is dropped. If the program
    /// crashes, the key expires after `ttl`. Others find it with [`follow`](Self::follow).
    ///
    /// A task renews the key after a third of `ttl`. It writes the key again if it has expired during an
    /// outage, or if somebody has deleted it or changed its value.
    ///
    /// # Errors
    /// The call waits through outages, and for space at the quota. Limit it with `tokio::time::timeout`. It fails
    /// if waiting cannot help, as with [`Error::PermissionDenied`] or [`Error::Stopped`].
    ///
    /// # Cancel safety
    /// If the future is dropped, a task deletes the key if it was written.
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
            let (client, ttl) = (self.clone(), renewable(ttl));
            let mut registration = Registration::new(key.clone(), value, ttl);
            let keeper = Keeper::start(self.local(), |registered, stop| async move {
                let keep = async {
                    let (mut schedule, mut retries) = (RenewalSchedule::new(ttl), Retries::new("register"));
                    let mut next = loop {
                        match registration.keep(&client).await {
                            Ok(due) => break schedule.after_success(due),
                            Err(error) => sleep(retries.pause(error)?).await,
                        }
                    };
                    let mut restart = client.next_restart();
                    _ = registered.send(());
                    loop {
                        // After a restart, the member may lack the key.
                        restart.run_until_cancelled(sleep_until(next)).await;
                        restart = client.next_restart();
                        next = match registration.keep(&client).await {
                            Ok(due) => schedule.after_success(due),
                            Err(error) => {
                                tracing::warn!(?key, %error, "could not renew the key, trying again");
                                schedule.after_failure()
                            }
                        };
                        if registration.replaced.is_some() {
                            tracing::warn!(?key, "{REPLACED}");
                        }
                    }
                };
                // A write that is still on its way fails without the lease.
                let kept: Result<(), Error> =
                    stop.requested.run_until_cancelled(keep).await.unwrap_or(Ok(()));
                kept.and(client.give_up(registration.lease.map(Lease::of)).await)
            });
            Ok(KeepAlive(keeper.await?.0))
        })
    }
}
