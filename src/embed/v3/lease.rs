//! Leases: a time to live that any number of keys share.

use super::call::LEASE;
use super::client::Client;
use super::types::{Lease, LeaseId};
use crate::embed::error::Error;
use crate::embed::release::release;
use crate::proto::v3::etcdserverpb as pb;
use crate::system::boot_time::BootTime;
use crate::v3_client::{self, Caller as _, Kind, Lost};
use bytes::Bytes;
use std::time::Duration;
use tokio::time::sleep_until;

/// Time until a watch is opened again after an error.
pub(super) const RETRY: Duration = Duration::from_millis(100);

impl Client {
    /// Creates a lease that expires after `ttl`, unless it is renewed. The time is rounded up to whole
    /// seconds. [`Put::lease`](super::request::Put::lease) attaches keys to it.
    ///
    /// # Cancel safety
    /// If the future is dropped, an unused lease may remain until it expires.
    pub async fn grant(&self, ttl: Duration) -> Result<Lease, Error> {
        Ok(Lease::of(v3_client::Lease::grant(self, ttl).await?))
    }

    /// Restarts the time of a lease once, and returns that time.
    ///
    /// Fails with [`Error::NotFound`] if the lease has ended.
    ///
    /// # Cancel safety
    /// If the future is dropped, the lease may still be renewed.
    pub async fn renew(&self, lease: LeaseId) -> Result<Duration, Error> {
        let renewed = v3_client::Lease::new(lease.0, Duration::ZERO, BootTime::now()).renew(self).await?;
        renewed.map(|renewed| seconds(renewed.ttl)).ok_or_else(|| Error::NotFound(LEASE.to_owned()))
    }

    /// Renews a lease now and after each third of its time, until it is lost. Returns the reason.
    ///
    /// That is [`Error::NotFound`] if the lease has ended. If the cluster cannot be reached, this tries until
    /// the lease may have expired. At first, that time counts from this call, so call it right after
    /// [`grant`](Self::grant). Dropping the future stops the renewals, and does not revoke the lease.
    ///
    /// ```
    /// # async fn serve() {}
    /// # async fn example(v3: quorate::v3::Client) -> Result<(), quorate::Error> {
    /// let lease = v3.grant(std::time::Duration::from_secs(30)).await?;
    /// v3.put("/services/web", "10.0.0.7:80").lease(lease.id).await?;
    /// tokio::select! {
    ///     lost = v3.keep_alive(lease) => Err(lost),
    ///     () = serve() => v3.revoke(lease.id).await,
    /// }
    /// # }
    /// ```
    pub async fn keep_alive(&self, lease: Lease) -> Error {
        let mut lease = v3_client::Lease::new(lease.id.0, lease.ttl, BootTime::now());
        loop {
            match lease.renew_in_time(self, Duration::ZERO).await {
                Ok(_) => sleep_until(lease.next_renewal()).await,
                Err(Lost::Ended) => return Error::NotFound(LEASE.to_owned()),
                Err(Lost::Failed(error)) => return error,
                Err(Lost::Late) => return Error::NoQuorum("the lease was not renewed in time".into()),
            }
        }
    }

    /// Returns the time until a lease expires, rounded down to seconds.
    ///
    /// Fails with [`Error::NotFound`] if the lease has ended.
    ///
    /// # Cancel safety
    /// Dropping the future has no effect on the cluster.
    pub async fn time_to_live(&self, lease: LeaseId) -> Result<Duration, Error> {
        Ok(seconds(self.read_lease(lease, false).await?.ttl))
    }

    /// Returns the keys of a lease in the order of their bytes. The user needs permission to read them.
    ///
    /// Fails with [`Error::NotFound`] if the lease has ended.
    ///
    /// # Cancel safety
    /// Dropping the future has no effect on the cluster.
    pub async fn lease_keys(&self, lease: LeaseId) -> Result<Vec<Bytes>, Error> {
        let mut keys = self.read_lease(lease, true).await?.keys;
        keys.sort_unstable();
        Ok(keys)
    }

    /// Ends a lease, and deletes its keys in one revision.
    ///
    /// Fails with [`Error::NotFound`] if the lease has ended already.
    ///
    /// # Cancel safety
    /// If the future is dropped, the change may still be applied, as after [`Error::MaybeApplied`].
    pub async fn revoke(&self, lease: LeaseId) -> Result<(), Error> {
        let request = pb::LeaseRevokeRequest { id: lease.0 };
        let revoked =
            self.call::<pb::LeaseRevokeResponse>("/etcdserverpb.Lease/LeaseRevoke", Kind::Write, &request);
        revoked.await.map(drop)
    }

    /// Revokes a lease, if there is one. After an outage, a task does that; see [`release`].
    pub(super) async fn give_up(&self, lease: Option<Lease>) -> Result<(), Error> {
        let Some(lease) = lease else { return Ok(()) };
        let client = self.clone();
        let attempt = move || {
            let client = client.clone();
            async move {
                match client.revoke(lease.id).await {
                    Err(Error::NotFound(_)) => Ok(()),
                    revoked => revoked,
                }
            }
        };
        release(self.local(), lease.ttl, attempt).await
    }

    async fn read_lease(&self, lease: LeaseId, keys: bool) -> Result<pb::LeaseTimeToLiveResponse, Error> {
        let request = pb::LeaseTimeToLiveRequest { id: lease.0, keys };
        let found: pb::LeaseTimeToLiveResponse =
            self.call("/etcdserverpb.Lease/LeaseTimeToLive", Kind::Repeatable, &request).await?;
        if found.ttl < 0 { Err(Error::NotFound(LEASE.to_owned())) } else { Ok(found) }
    }
}

impl Lease {
    pub(super) fn of(lease: v3_client::Lease) -> Self {
        Self { id: LeaseId(lease.id), ttl: lease.ttl }
    }
}

fn seconds(seconds: i64) -> Duration {
    Duration::from_secs(seconds.try_into().unwrap_or(0))
}
