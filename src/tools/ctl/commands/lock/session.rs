//! The lease of a lock, and the keys that it keeps alive.

use super::queue;
use crate::embed::Lost;
use crate::proto::v3::etcdserverpb as pb;
use crate::proto::v3::mvccpb::KeyValue;
use crate::system::boot_time::BootTime;
use crate::tools::cli::job::{HeldLock, RENEWALS_PER_TTL};
use crate::tools::ctl::cluster::Cluster;
use crate::tools::ctl::commands::{lease, watch};
use crate::tools::ctl::error::Result;
use crate::tools::ctl::methods::{LEASE_GRANT, LEASE_KEEP_ALIVE, LEASE_REVOKE, Method};
use crate::v3_client::{self, Kind, Lease};
use futures_util::future::select_all;
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;
use std::time::Duration;

pub(super) struct Session<'a> {
    cluster: &'a Cluster,
    pub(super) lease: Lease,
    /// The time that a job needs to stop before the lease ends.
    margin: Duration,
    /// The keys of the acquired lock. The job sees the last one.
    keys: Vec<KeyValue>,
    token: i64,
}

impl<'a> Session<'a> {
    pub(super) async fn open(cluster: &'a Cluster, ttl: i64, has_job: bool) -> Result<Self> {
        let mut lease = grant(cluster, ttl).await?;
        if lease.valid_until().remaining() < lease.ttl * 2 / 3 {
            // Connecting took long. The first renewal shows how long the lease lasts.
            let (id, sent) = (lease.id, BootTime::now());
            let renewal = Method { is_short: true, ..LEASE_KEEP_ALIVE };
            let renewed = cluster.call(renewal, &pb::LeaseKeepAliveRequest { id }).await?;
            lease = Lease::confirmed(id, renewed.decode::<pb::LeaseKeepAliveResponse>()?.ttl, sent);
        }
        let margin = if has_job { lease.ttl / 3 } else { Duration::ZERO };
        Ok(Self { cluster, lease, margin, keys: Vec::new(), token: 0 })
    }

    /// Takes over the keys with which this process held the lock at `revision`.
    pub(super) async fn hold(&mut self, keys: Vec<KeyValue>, revision: i64) -> std::result::Result<(), Lost> {
        (self.keys, self.token) = (keys, revision);
        if self.next_renewal().has_passed() {
            self.lease = self.renew(Duration::ZERO).await?;
        }
        Ok(())
    }

    /// Revokes the lease, which deletes the keys.
    pub(super) async fn close(self) -> Result {
        self.cluster.call(LEASE_REVOKE, &pb::LeaseRevokeRequest { id: self.lease.id }).await.map(drop)
    }

    fn next_renewal(&self) -> BootTime {
        self.lease.valid_until() - self.lease.ttl + self.lease.ttl / RENEWALS_PER_TTL
    }

    async fn renew(&self, margin: Duration) -> std::result::Result<Lease, Lost> {
        let mut renewed = self.lease;
        match renewed.renew_in_time(&lease::renewal_calls(self.cluster, self.lease.ttl), margin).await {
            Ok(_) => Ok(renewed),
            Err(v3_client::Lost::Ended) => Err(Lost::Gone),
            Err(v3_client::Lost::Failed(error)) => Err(Lost::Unreachable(error.text)),
            Err(v3_client::Lost::Late) => Err(Lost::no_response()),
        }
    }

    /// Returns when the key is gone. After an error, it waits forever; each renewal starts it again.
    async fn deleted(&self, own: &KeyValue) {
        let Ok(found) = queue::get(self.cluster, own.key.clone()).await else {
            return std::future::pending().await;
        };
        if found.kvs.iter().any(|pair| pair.create_revision == own.create_revision) {
            watch::deletion(self.cluster, own.key.clone(), found.header.unwrap_or_default().revision).await;
        }
    }
}

impl HeldLock for Session<'_> {
    fn key(&self) -> OsString {
        self.keys.last().map_or_default(|pair| OsString::from_vec(pair.key.to_vec()))
    }

    fn fencing_token(&self) -> u64 {
        self.token.cast_unsigned()
    }

    fn ttl(&self) -> Duration {
        self.lease.ttl
    }

    fn valid_until(&self) -> BootTime {
        self.lease.valid_until()
    }

    async fn renew_when_due(&mut self) -> std::result::Result<(), Lost> {
        let renewal = async {
            self.next_renewal().reached().await;
            self.renew(self.margin).await
        };
        let renewed = tokio::select! {
            renewed = renewal => renewed?,
            _ = select_all(self.keys.iter().map(|pair| Box::pin(self.deleted(pair)))) => return Err(Lost::Gone),
        };
        self.lease = renewed;
        Ok(())
    }
}

/// Retries if the member fails, because an unused lease only expires.
pub(super) async fn grant(cluster: &Cluster, ttl: i64) -> Result<Lease> {
    let (method, sent) = (Method { kind: Kind::Repeatable, ..LEASE_GRANT }, BootTime::now());
    let granted: pb::LeaseGrantResponse =
        cluster.call(method, &pb::LeaseGrantRequest { ttl, id: 0 }).await?.decode()?;
    Ok(Lease::confirmed(granted.id, granted.ttl, sent))
}
