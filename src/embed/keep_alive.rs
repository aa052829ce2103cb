//! Keeps a key alive while a program runs.

use super::client::Client;
use super::error::Error;
use super::keeper::Keeper;
use super::local::{Local, next_restart};
use super::operations::renewable;
use super::registration::Registration;
use super::retries::Retries;
use crate::net::backoff::RenewalSchedule;
use futures_util::future::BoxFuture;
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// The warning of a registration that has found another value in its key.
pub(super) const REPLACED: &str =
    "overwrote the value of another writer: give each instance a key of its own";

impl Client {
    /// Writes a key and keeps it alive until the returned [`KeepAlive`] is dropped. If the program
    /// crashes, the key expires after `ttl`, which is at least 300 ms.
    ///
    /// A task renews the key after a third of `ttl`. It writes the key again if it has expired, or if
    /// somebody has deleted it or changed its value.
    ///
    /// # Errors
    /// The call waits through outages, and for space at the quota. Limit it with `tokio::time::timeout`. It fails
    /// if waiting cannot help, as with [`Error::PermissionDenied`] or [`Error::Stopped`].
    ///
    /// # Examples
    ///
    /// A service registry: each instance registers its address, and others follow the changes.
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let dir = tempfile::tempdir()?;
    /// # let config = quorate::Config::new("n1", dir.path());
    /// # let config = config.client_url(("127.0.0.1", 0)).peer_url(("127.0.0.1", 0));
    /// # let server = quorate::Server::start(config).await?;
    /// # let client = server.client();
    /// let mut web = client.follow("/services/web").await?;
    /// let own = client.keep_alive("/services/web/1", "10.0.0.1:80", Duration::from_secs(30)).await?;
    /// while web.current().is_empty() {
    ///     web.changed().await?;
    /// }
    /// assert!(web.current().iter().map(|node| &node.value).eq(["10.0.0.1:80"]));
    /// own.stop().await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Cancel safety
    /// If the future is dropped, a task deletes the key if it was written.
    pub async fn keep_alive(
        &self,
        key: impl Into<String>,
        value: impl Into<String>,
        ttl: Duration,
    ) -> Result<KeepAlive, Error> {
        self.start_renewals(key.into(), value.into(), ttl).await
    }

    fn start_renewals(
        &self,
        key: String,
        value: String,
        ttl: Duration,
    ) -> BoxFuture<'_, Result<KeepAlive, Error>> {
        Box::pin(async move {
            let mut registration = Registration::new(self.clone(), key, value, renewable(ttl));
            let member = self.local();
            let keeper = Keeper::start(self.local(), |registered, stop| async move {
                let mut retries = Retries::new("keep_alive");
                let next = loop {
                    let pause = match registration.register().await {
                        Ok(next) => break next,
                        Err(error) => retries.pause(error)?,
                    };
                    if stop.requested.run_until_cancelled(tokio::time::sleep(pause)).await.is_none() {
                        // If this fails, a key that was written after all expires.
                        _ = registration.give_up().await;
                        return Ok(());
                    }
                };
                _ = registered.send(());
                keep(registration, member, next, &stop.requested).await
            });
            Ok(KeepAlive(keeper.await?.0))
        })
    }
}

/// A key that is kept alive. Created by [`Client::keep_alive`], and by `register` of the v3 client.
///
/// When this is dropped, a task deletes the key, unless somebody else has written it since. Use
/// [`KeepAlive::stop`] to wait for that, for example at the end of the program.
/// [`Server::shutdown`](crate::Server::shutdown) deletes the keys of its embedded client, also if they
/// were not dropped.
#[derive(Debug)]
#[must_use = "the key is deleted when this is dropped"]
pub struct KeepAlive(pub(super) Keeper);

impl KeepAlive {
    /// Deletes the key, unless somebody else has written it since.
    ///
    /// # Errors
    /// The key could not be deleted now. During an outage, a task keeps trying while the program runs.
    /// Otherwise, the key expires after its time to live.
    ///
    /// # Cancel safety
    /// If the future is dropped, a task still deletes the key.
    pub async fn stop(self) -> Result<(), Error> {
        self.0.release().await
    }
}

/// Renews the key at `next` and later, until `stop`. Then deletes it.
async fn keep(
    mut registration: Registration,
    member: Option<Local>,
    next: Instant,
    stop: &CancellationToken,
) -> Result<(), Error> {
    let mut schedule = RenewalSchedule::new(registration.ttl());
    let (mut next, mut restart) = (schedule.after_success(next), next_restart(member.as_ref()));
    loop {
        tokio::select! {
            () = tokio::time::sleep_until(next) => {}
            // The next member may lack the key.
            () = restart.cancelled() => {}
            () = stop.cancelled() => return registration.give_up().await,
        }
        restart = next_restart(member.as_ref());
        next = match registration.register().await {
            Ok(due) => schedule.after_success(due),
            Err(error) => {
                tracing::warn!(key = registration.key(), %error, "could not renew the key, trying again");
                schedule.after_failure()
            }
        };
        if registration.replaced.is_some() {
            tracing::warn!(key = registration.key(), "{REPLACED}");
        }
    }
}
