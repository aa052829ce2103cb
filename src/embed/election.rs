//! Election of one leader among several processes.

use super::client::Client;
use super::error::Error;
use super::keeper::{Keeper, Stop};
use super::leadership::Leadership;
use super::lease::{Lease, Lost};
use super::local::next_restart;
use super::operations::{Depth, renewable};
use super::retries::Retries;
use super::rival::SecondLock;
use crate::system::boot_time::BootTime;
use futures_util::future::BoxFuture;
use std::time::Duration;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Time between two attempts if no event tells when the key is free.
const POLL: Duration = Duration::from_secs(1);

impl Client {
    /// Waits until this process is elected: until nobody else has the key. Drop the future to give up.
    ///
    /// The key contains `name` while this process is the leader, so others can find the leader with
    /// [`Client::get`]. If the process crashes, another one is elected after `ttl`, which is at
    /// least 300 ms. The candidates have no order; those of the v3 client have one. An empty directory at
    /// `key`, such as a lock leaves behind, is removed.
    ///
    /// # Candidates that use v3
    ///
    /// In Quorate, this election excludes `campaign` and `lock` of the v3 client with the same name. If that is
    /// no clean path, such as `leader` or `/leader/`, the leader also takes the v3 lock, which outlasts a crash by
    /// 1.5 times `ttl`. That needs the feature `v3`, and the permission for the keys of that lock.
    ///
    /// Without these, in an etcd, or beside the package `concurrency` of etcd's client for Go, **each API can
    /// have its own leader**. The tokens of the two APIs cannot be compared.
    ///
    /// # Errors
    /// The call waits through outages, and for space at the quota. Limit it with `tokio::time::timeout`. It fails
    /// if waiting cannot help, as with [`Error::PermissionDenied`] or [`Error::Stopped`].
    ///
    /// # Examples
    ///
    /// ```
    /// use std::time::Duration;
    ///
    /// /// Does what only one process may do.
    /// async fn lead(token: u64) {
    ///     // Send the token with each request, so that the storage can reject an old leader.
    /// }
    ///
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let dir = tempfile::tempdir()?;
    /// # let config = quorate::Config::new("n1", dir.path());
    /// # let config = config.client_url(("127.0.0.1", 0)).peer_url(("127.0.0.1", 0));
    /// # let server = quorate::Server::start(config).await?;
    /// # let client = server.client();
    /// let leadership = client.campaign("/leader", "worker-1", Duration::from_secs(10)).await?;
    /// tokio::select! {
    ///     () = lead(leadership.token()) => leadership.resign().await?,
    ///     () = leadership.lost() => println!("another process may be the leader now"),
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Cancel safety
    /// If the future is dropped, a task resigns if this process was just elected.
    pub async fn campaign(
        &self,
        key: impl Into<String>,
        name: impl Into<String>,
        ttl: Duration,
    ) -> Result<Leadership, Error> {
        self.start_campaign(key.into(), name.into(), ttl).await
    }

    fn start_campaign(
        &self,
        key: String,
        name: String,
        ttl: Duration,
    ) -> BoxFuture<'_, Result<Leadership, Error>> {
        Box::pin(async move {
            let mut retries = Retries::new("campaign");
            let mut retry = move |error| retries.pause(error);
            let client = self.clone();
            let keeper = Keeper::start(self.local(), |elected, stop| async move {
                let (lease, second, restart) = loop {
                    let restart = next_restart(client.local().as_ref());
                    let elect = client.elect(&key, &name, renewable(ttl), &mut retry, &stop.requested);
                    let Some(mut lease) = elect.await? else { return Ok(()) };
                    let second = Box::pin(SecondLock::take(&client, &mut lease, &key, &name));
                    match stop.requested.run_until_cancelled(second).await {
                        Some(Ok(second)) if !restart.is_cancelled() => break (lease, second, restart),
                        // The key may be from before the restart, and the new member may lack it.
                        Some(Ok(_)) => _ = lease.give_up().await,
                        Some(Err(error)) => {
                            _ = lease.give_up().await;
                            stop.requested.run_until_cancelled(tokio::time::sleep(retry(error)?)).await;
                        }
                        None => return lease.give_up().await,
                    }
                };
                let (sender, valid_until) = watch::channel(second.valid_until(&lease));
                _ = elected.send((lease.created_index(), valid_until, restart.clone()));
                client.hold(&key, lease, second, sender, &restart, &stop).await
            });
            let (keeper, (token, valid_until, restart)) = keeper.await?;
            Ok(Leadership { token, valid_until, restart, keeper })
        })
    }

    /// Waits until this process owns the key. After an error, `retry` returns the time until the next
    /// attempt, or ends the campaign.
    ///
    /// After `give_up`, this returns `None`, unless a running write creates the key.
    pub(crate) async fn elect(
        &self,
        key: &str,
        name: &str,
        ttl: Duration,
        mut retry: impl FnMut(Error) -> Result<Duration, Error>,
        give_up: &CancellationToken,
    ) -> Result<Option<Lease>, Error> {
        while !give_up.is_cancelled() {
            let sent = BootTime::now();
            let outcome = match self.create(key, name).ttl(ttl).await {
                Ok(node) => {
                    let mut lease = Lease::new(self.clone(), node, ttl, sent);
                    // After `give_up`, the caller releases the key.
                    let turn =
                        give_up.run_until_cancelled(Box::pin(self.wait_for_flat_holder(&mut lease))).await;
                    if !matches!(turn, Some(Err(_))) {
                        return Ok(Some(lease));
                    }
                    // If this fails, the key expires.
                    let _ = lease.release().await;
                    Ok(())
                }
                Err(Error::AlreadyExists(_)) => {
                    give_up.run_until_cancelled(self.wait_for_removal(key, ttl)).await.unwrap_or(Ok(()))
                }
                // If this process has created the key without knowing, it expires after `ttl`.
                Err(error) => Err(error),
            };
            if let Err(error) = outcome {
                let pause = retry(error)?;
                give_up.run_until_cancelled(tokio::time::sleep(pause)).await;
            }
        }
        Ok(None)
    }

    /// Renews the leadership until it is lost. Deletes the key when the program drops it.
    async fn hold(
        &self,
        key: &str,
        mut lease: Lease,
        second: SecondLock,
        valid_until: watch::Sender<Option<BootTime>>,
        restart: &CancellationToken,
        stop: &Stop,
    ) -> Result<(), Error> {
        let renew = async {
            while lease.renew_when_due().await.is_ok() {
                valid_until.send_replace(second.valid_until(&lease));
            }
        };
        tokio::select! {
            () = stop.requested.cancelled() => {}
            () = restart.cancelled() => {}
            () = renew => {}
            () = Box::pin(second.lost(self, key)) => {}
        }
        valid_until.send_replace(None);
        stop.dropped.cancelled().await;
        second.release().await.and(lease.give_up().await)
    }

    /// Keeps the new key until no v3 client is ahead of it.
    async fn wait_for_flat_holder(&self, lease: &mut Lease) -> Result<(), Lost> {
        let (key, patience) = (lease.key().to_owned(), lease.ttl() / 3);
        let turn = async {
            let mut holder = None;
            while self.find_flat_holder(&key, &key, patience, &mut holder).await {
                tokio::time::sleep(POLL).await;
            }
        };
        tokio::select! {
            () = turn => {}
            lost = lease.keep() => return Err(lost),
        }
        lease.confirm().await
    }

    /// Waits until the key is removed, and reads it again after each `ttl`. May return earlier.
    async fn wait_for_removal(&self, key: &str, ttl: Duration) -> Result<(), Error> {
        loop {
            match self.read(key, false, Depth::Node).await {
                Ok(read) => {
                    // A lock may have left the directory. After an error, the next round tries again.
                    if read.node.dir && Box::pin(self.remove_empty_tree(key)).await.unwrap_or(false) {
                        return Ok(());
                    }
                    // The directory of a v3 lock disappears without an event.
                    let patience = if read.node.dir { POLL } else { ttl };
                    self.next_change(key, read.index, BootTime::now() + patience).await;
                }
                Err(Error::NotFound(_)) => return Ok(()),
                Err(Error::PermissionDenied(_)) => {
                    tokio::time::sleep(POLL).await;
                    return Ok(());
                }
                Err(error) => return Err(error),
            }
        }
    }
}
