//! Locks and elections: a key in a `queue`, and the lease that keeps it.

use super::call::LEASE;
use super::client::Client;
use super::queue::{IfTaken, Queue, QueueKey};
use super::txn::Compare;
use super::types::{KeyValue, Lease};
use crate::embed::error::Error;
use crate::embed::keeper::Keeper;
use crate::embed::leadership::Leadership;
use crate::embed::operations::renewable;
use crate::embed::retries::Retries;
use crate::net::backoff::Backoff;
use crate::system::boot_time::BootTime;
use crate::v3_client;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use std::convert::Infallible;
use std::time::Duration;
use tokio::sync::{oneshot, watch};
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

/// How long [`Client::try_lock`] waits for the cluster. An election takes much less.
const TRY_TIME: Duration = Duration::from_secs(15);

impl Client {
    /// Waits until this process has the lock with this name. Processes get it in the order of their calls.
    ///
    /// If the owner crashes, the next one follows after `ttl`. Drop the future to leave the queue; it
    /// gets its turn even if nobody polls it. The lock uses the keys below `NAME/`, as `etcdctl lock` and
    /// the package `concurrency` of etcd's client for Go do, so these exclude each other. Store nothing else
    /// there: a key such as `NAME/state` blocks the lock. A lock with a longer name, such as `NAME/7`, is
    /// independent of this one.
    ///
    /// ```
    /// # async fn example(v3: quorate::v3::Client) -> Result<(), quorate::Error> {
    /// let lock = v3.lock("/locks/report", std::time::Duration::from_secs(30)).await?;
    /// let written = v3.txn().when(lock.is_owner()).then(v3.put("/report", "done")).await?;
    /// if !written.succeeded {
    ///     println!("the lock was lost");
    /// }
    /// lock.release().await
    /// # }
    /// ```
    ///
    /// # Candidates that use v2
    ///
    /// In Quorate, this lock excludes [`campaign`](crate::Client::campaign) of the v2 client and the commands
    /// `quorate v2 lock` and `elect` with the same name. For that, it also waits while the key `NAME` has a TTL
    /// of v2, if the user may read that key. In an etcd, **each API can have its own owner**.
    /// The tokens of the two APIs cannot be compared.
    ///
    /// # Errors
    /// No member can be reached at first, or the keys are forbidden. Later, the call waits through
    /// outages. It fails with [`Error::Stopped`] when the embedded member ends, and with
    /// [`Error::NoSpace`] at the quota. So work that frees space must need no lock.
    ///
    /// # Cancel safety
    /// If the future is dropped, a task leaves the queue, or releases the lock if it was just acquired.
    pub async fn lock(&self, name: impl AsRef<[u8]>, ttl: Duration) -> Result<Lock, Error> {
        self.lock_with_value(name.as_ref(), b"", ttl).await
    }

    /// Like [`Self::campaign`], with the errors of [`Self::lock`].
    pub(in crate::embed) async fn lock_with_value(
        &self,
        name: &[u8],
        value: &[u8],
        ttl: Duration,
    ) -> Result<Lock, Error> {
        self.acquire(name, value, ttl, IfTaken::Wait, None).await
    }

    /// Takes the [`lock`](Self::lock) if it is free. Returns `None` if another process has it or waits for it.
    ///
    /// ```
    /// # async fn clean_up() {}
    /// # async fn example(v3: quorate::v3::Client) -> Result<(), quorate::Error> {
    /// // Each instance calls this, and one does the work.
    /// if let Some(lock) = v3.try_lock("/locks/cleanup", std::time::Duration::from_secs(30)).await? {
    ///     tokio::select! {
    ///         () = clean_up() => lock.release().await?,
    ///         () = lock.lost() => println!("another instance may do the work now"),
    ///     }
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As for [`lock`](Self::lock), but an outage ends the call with [`Error::NoQuorum`] after 15 seconds.
    ///
    /// # Cancel safety
    /// If the future is dropped, a task leaves the queue, or releases the lock if it was just acquired.
    pub async fn try_lock(&self, name: impl AsRef<[u8]>, ttl: Duration) -> Result<Option<Lock>, Error> {
        match timeout(TRY_TIME, self.acquire(name.as_ref(), b"", ttl, IfTaken::Fail, None)).await {
            Ok(Err(Error::AlreadyExists(_))) => Ok(None),
            Ok(acquired) => acquired.map(Some),
            Err(_) => Err(Error::NoQuorum("request timed out".to_owned())),
        }
    }

    /// Waits until this process is elected. An election is a [`lock`](Self::lock) whose owner has a value,
    /// such as its address. Others read that with [`leader`](Self::leader).
    ///
    /// It [excludes a v2 election](Self::lock) with the same name.
    ///
    /// # Errors
    /// The call waits through outages, and for space at the quota. Limit it with `tokio::time::timeout`. It fails
    /// if waiting cannot help, as with [`Error::PermissionDenied`] or [`Error::Stopped`].
    ///
    /// # Cancel safety
    /// If the future is dropped, a task leaves the queue, or releases the lock if it was just acquired.
    pub async fn campaign(
        &self,
        name: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
        ttl: Duration,
    ) -> Result<Lock, Error> {
        self.acquire(name.as_ref(), value.as_ref(), ttl, IfTaken::Wait, Some("campaign")).await
    }

    /// If the name of a `lasting_call` is given, failed attempts are repeated.
    fn acquire<'a>(
        &'a self,
        name: &'a [u8],
        value: &'a [u8],
        ttl: Duration,
        if_taken: IfTaken,
        lasting_call: Option<&'static str>,
    ) -> BoxFuture<'a, Result<Lock, Error>> {
        Box::pin(async move {
            let (queue, value) = (Queue::new(self, name), Bytes::copy_from_slice(value));
            let keeper = Keeper::start(self.local(), |elected, stop| async move {
                let mut candidate =
                    Candidate { queue, value, ttl: renewable(ttl), if_taken, lease: None, is_elected: false };
                let run = Box::pin(candidate.run(elected, lasting_call.map(Retries::new)));
                let outcome = stop.requested.run_until_cancelled(run).await.unwrap_or(Ok(()));
                if candidate.is_elected {
                    stop.dropped.cancelled().await;
                }
                outcome.and(candidate.queue.client.give_up(candidate.lease).await)
            });
            let (keeper, (queued, valid_until, restart)) = keeper.await?;
            let token = queued.create_revision.cast_unsigned();
            Ok(Lock { queued, leadership: Leadership { token, valid_until, restart, keeper } })
        })
    }

    /// Returns the key and the value of the process that is elected under this name.
    ///
    /// In a [view](Self::follow) of the prefix `NAME/`, that is the key with the lowest `create_revision`
    /// among those without a further slash.
    /// The leader of a v2 election does not count: it has the key `NAME`.
    ///
    /// # Cancel safety
    /// Dropping the future has no effect on the cluster.
    pub async fn leader(&self, name: impl AsRef<[u8]>) -> Result<Option<KeyValue>, Error> {
        self.find_leader(name.as_ref()).await
    }

    fn find_leader<'a>(&'a self, name: &'a [u8]) -> BoxFuture<'a, Result<Option<KeyValue>, Error>> {
        Box::pin(async move {
            let queue = Queue::new(self, name);
            Ok(queue.owner().await?.filter(|oldest| queue.is_candidate(oldest)))
        })
    }

    /// Like [`Self::leader`], but also returns a key that only blocks the election.
    pub(crate) async fn oldest_in_queue(&self, name: &str) -> Result<Option<KeyValue>, Error> {
        Queue::new(self, name.as_bytes()).owner().await
    }
}

/// A lock or a leadership of this process. Created by [`Client::lock`], [`Client::try_lock`] and [`Client::campaign`].
///
/// A task renews it. When this is dropped, the task releases it.
#[derive(Debug)]
#[must_use = "the lock is released when this is dropped"]
pub struct Lock {
    queued: QueueKey,
    leadership: Leadership,
}

impl Lock {
    /// The fencing token for other systems; see [`Leadership::token`]. It is the `create_revision` of the key.
    #[must_use]
    pub fn token(&self) -> u64 {
        self.leadership.token()
    }

    /// The condition for a transaction that only the owner may apply. It relies on no clock.
    pub fn is_owner(&self) -> Compare {
        self.queued.exists()
    }

    /// Whether this process still has the lock, as far as it knows.
    #[must_use]
    pub fn is_held(&self) -> bool {
        self.leadership.is_held()
    }

    /// The key exists at least until this time, unless somebody deletes it. `None` if the lock is lost.
    pub(crate) fn valid_until(&self) -> Option<BootTime> {
        *self.leadership.valid_until.borrow()
    }

    /// Waits until this process must stop acting as the owner; see [`Leadership::lost`].
    ///
    /// To outlast a frozen member elsewhere, the TTL must exceed three times the
    /// [`timeout`](crate::ClientBuilder::timeout) of the client.
    ///
    /// # Cancel safety
    /// Dropping the future only ends the wait.
    pub async fn lost(&self) {
        self.leadership.lost().await;
    }

    /// Passes the lock to the next process.
    ///
    /// # Errors
    /// The key could not be deleted now. During an outage, a task keeps trying while the program runs.
    /// Otherwise, the key expires after its time to live.
    ///
    /// # Cancel safety
    /// If the future is dropped, a task still deletes the key.
    pub async fn release(self) -> Result<(), Error> {
        self.leadership.resign().await
    }
}

/// The key of the owner, the time until which it certainly exists, and the restart that ends the lock.
type Elected = (QueueKey, watch::Receiver<Option<BootTime>>, CancellationToken);

struct Candidate {
    queue: Queue,
    value: Bytes,
    ttl: Duration,
    if_taken: IfTaken,
    lease: Option<Lease>,
    is_elected: bool,
}

impl Candidate {
    /// Acquires the lock, and returns when it is lost.
    async fn run(
        &mut self,
        elected: oneshot::Sender<Elected>,
        mut retries: Option<Retries>,
    ) -> Result<(), Error> {
        let mut elected = Some(elected);
        loop {
            // The next member of a `ServerHandle` may have another history, in which this process is not the owner.
            let restart = self.queue.client.next_restart();
            let attempted = restart.run_until_cancelled(self.attempt(&mut elected, &restart)).await;
            let pause = match (attempted, &mut retries) {
                (None, _) if !self.is_elected => Duration::ZERO,
                (Some(Err(error)), Some(retries)) => retries.pause(error)?,
                (ended, _) => return ended.unwrap_or(Ok(())),
            };
            // After an outage, a task revokes the lease.
            _ = self.queue.client.give_up(self.lease).await;
            self.lease = None;
            sleep(pause).await;
        }
    }

    /// Takes `elected` when it has the lock. It fails only before that.
    async fn attempt(
        &mut self,
        elected: &mut Option<oneshot::Sender<Elected>>,
        restart: &CancellationToken,
    ) -> Result<(), Error> {
        loop {
            let (lease, sent) = self.grant().await?;
            let (sender, mut valid_until) = watch::channel(Some(sent + lease.ttl));
            let mut renewals = Box::pin(renew(&self.queue.client, lease, sent, &sender));
            // The owner needs a third of the TTL to stop its work.
            let deadline = |end: &Option<BootTime>| end.map_or(sent, |end| end - lease.ttl / 3);
            let turn = async {
                let queued = self.queue.wait_for_turn(lease, &self.value, self.if_taken).await?;
                _ = valid_until.wait_for(|end| BootTime::now() < deadline(end)).await;
                Ok(queued)
            };
            let turn = tokio::select! {
                turn = turn => turn,
                Err(error) = &mut renewals => Err(error),
            };
            let queued = match turn {
                Err(Error::NotFound(_)) => continue, // at the end of the queue
                turn => turn?,
            };
            if let Some(elected) = elected.take() {
                self.is_elected = true;
                _ = elected.send((queued.clone(), valid_until.clone(), restart.clone()));
            }
            let overdue = async {
                loop {
                    let due = deadline(&valid_until.borrow_and_update());
                    if due.limit(valid_until.changed()).await.is_none() {
                        return;
                    }
                }
            };
            tokio::select! {
                _ = renewals => {}
                _ = self.queue.observe(&queued) => {}
                () = overdue => {}
            }
            return Ok(());
        }
    }

    /// Also returns when the request was sent.
    async fn grant(&mut self) -> Result<(Lease, BootTime), Error> {
        let mut backoff = Backoff::SHORT;
        loop {
            let sent = BootTime::now();
            match self.queue.client.grant(self.ttl).await {
                // The endpoints may be wrong.
                Err(error @ Error::Unavailable(_))
                    if self.lease.is_none() && !self.queue.client.is_embedded() =>
                {
                    return Err(error);
                }
                Err(error) if error.is_transient() => sleep(backoff.pause()).await,
                granted => return Ok((*self.lease.insert(granted?), sent)),
            }
        }
    }
}

/// Renews a lease until it has ended.
async fn renew(
    client: &Client,
    lease: Lease,
    granted: BootTime,
    valid_until: &watch::Sender<Option<BootTime>>,
) -> Result<Infallible, Error> {
    let mut renewed = v3_client::Lease::new(lease.id.0, lease.ttl, granted);
    loop {
        (renewed.valid_until() - renewed.ttl * 2 / 3).reached().await;
        // The owner stops its work a third of the TTL before the end, but a waiting candidate keeps its place.
        let answer = renewed.renew_until_answered(client, lease.ttl / 3, |_| Ok(())).await?;
        answer.ok_or_else(|| Error::NotFound(LEASE.to_owned()))?;
        valid_until.send_replace(Some(renewed.valid_until()));
    }
}
