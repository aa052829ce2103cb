//! Leases that this process renews, and the keys of services.

use super::call::Kind;
use crate::net::backoff::Backoff;
use crate::proto::v3::etcdserverpb as pb;
use crate::system::boot_time::BootTime;
use bytes::Bytes;
use prost::Message;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// Upper bound of a TTL, because a greater one could overflow the clock. Members grant at most 285 years.
const TTL_MAX: Duration = Duration::from_secs(1 << 34);

/// A way to a member, with its own errors. An embedded member needs no connection.
pub(crate) trait Caller {
    type Error;

    /// Calls a method that has one response.
    async fn call<R: Message + Default>(
        &self,
        path: &'static str,
        kind: Kind,
        request: &impl Message,
    ) -> Result<R, Self::Error>;

    /// Whether the v2 API shows this key with a TTL. An error means no, because the cluster may have no v2 API.
    async fn has_v2_ttl(&self, key: &str) -> bool;

    /// Whether the user lacks the right to the request.
    fn is_denied(error: &Self::Error) -> bool;

    /// Whether a renewal is repeated after this error.
    fn may_retry(error: &Self::Error) -> bool;
}

#[derive(Clone, Copy)]
pub(crate) struct Lease {
    pub(crate) id: i64,
    pub(crate) ttl: Duration,
    /// When the latest successful request was sent. The lease lasts at least `ttl` from then.
    sent: BootTime,
}

/// Why a lease was not renewed.
pub(crate) enum Lost<E> {
    /// It has expired, or was revoked.
    Ended,
    /// With the last error.
    Failed(E),
    /// No member has responded in time.
    Late,
}

impl Lease {
    pub(crate) fn new(id: i64, ttl: Duration, sent: BootTime) -> Self {
        Self { id, ttl: ttl.min(TTL_MAX), sent }
    }

    /// Like [`Self::new`], with the seconds of a response.
    pub(crate) fn confirmed(id: i64, seconds: i64, sent: BootTime) -> Self {
        Self::new(id, Duration::from_secs(seconds.try_into().unwrap_or(0)), sent)
    }

    /// Rounds `ttl` up to whole seconds.
    pub(crate) async fn grant<C: Caller>(caller: &C, ttl: Duration) -> Result<Self, C::Error> {
        let ttl = ttl.as_nanos().div_ceil(1_000_000_000).try_into().unwrap_or(i64::MAX);
        let (request, sent) = (pb::LeaseGrantRequest { ttl, id: 0 }, BootTime::now());
        let granted: pb::LeaseGrantResponse =
            caller.call("/etcdserverpb.Lease/LeaseGrant", Kind::Write, &request).await?;
        Ok(Self::confirmed(granted.id, granted.ttl, sent))
    }

    /// Two renewals can fail before the lease ends.
    pub(crate) fn next_renewal(&self) -> Instant {
        (self.sent + self.ttl / 3).to_instant()
    }

    /// The lease lasts at least until this time, unless somebody revokes it.
    pub(crate) fn valid_until(&self) -> BootTime {
        self.sent + self.ttl
    }

    /// Returns `None` if the lease has ended.
    pub(crate) async fn renew<C: Caller>(
        &mut self,
        caller: &C,
    ) -> Result<Option<pb::LeaseKeepAliveResponse>, C::Error> {
        let (request, sent) = (pb::LeaseKeepAliveRequest { id: self.id }, BootTime::now());
        let renewed: pb::LeaseKeepAliveResponse =
            caller.call("/etcdserverpb.Lease/LeaseKeepAlive", Kind::Repeatable, &request).await?;
        if renewed.ttl <= 0 {
            return Ok(None);
        }
        *self = Self::confirmed(self.id, renewed.ttl, sent);
        Ok(Some(renewed))
    }

    /// Repeats a renewal until a member answers, also after the TTL: a lease outlasts an outage of its cluster. Returns
    /// `None` if the lease has ended.
    ///
    /// The attempts get denser towards `margin` before the lease may end. `on_failure` can give up after each of them.
    pub(crate) async fn renew_until_answered<C: Caller>(
        &mut self,
        caller: &C,
        margin: Duration,
        mut on_failure: impl FnMut(C::Error) -> Result<(), C::Error>,
    ) -> Result<Option<pb::LeaseKeepAliveResponse>, C::Error> {
        let (deadline, mut backoff) = (self.valid_until() - margin, Backoff::SHORT);
        loop {
            match Box::pin(self.renew(caller)).await {
                Err(error) if C::may_retry(&error) => on_failure(error)?,
                answer => return answer,
            }
            sleep_until(backoff.next_attempt(deadline.to_instant())).await;
        }
    }

    /// Repeats a renewal until `margin` before the lease may end.
    pub(crate) async fn renew_in_time<C: Caller>(
        &mut self,
        caller: &C,
        margin: Duration,
    ) -> Result<pb::LeaseKeepAliveResponse, Lost<C::Error>> {
        let (deadline, mut lost) = (self.valid_until() - margin, Lost::Late);
        if deadline.has_passed() {
            return Err(lost);
        }
        let renewal = self.renew_until_answered(caller, margin, |error| {
            lost = Lost::Failed(error);
            Ok(())
        });
        match deadline.limit(renewal).await {
            Some(answer) => answer.map_err(Lost::Failed)?.ok_or(Lost::Ended),
            None => Err(lost),
        }
    }
}

/// The key of a service, with a lease of its own. Revoking that lease deletes the key, unless another
/// instance has written it since.
pub(crate) struct Registration {
    pub(crate) key: Bytes,
    value: Bytes,
    ttl: Duration,
    pub(crate) lease: Option<Lease>,
    /// A revision at which the key existed.
    pub(crate) seen: i64,
    /// The value of another writer, if the latest [`Self::keep`] has overwritten one.
    pub(crate) replaced: Option<Bytes>,
}

impl Registration {
    /// Sends no request yet.
    pub(crate) fn new(key: Bytes, value: Bytes, ttl: Duration) -> Self {
        Self { key, value, ttl, lease: None, seen: 0, replaced: None }
    }

    /// Renews the key, or writes it if it is missing or has another value. Returns when to call this again.
    pub(crate) async fn keep<C: Caller>(&mut self, caller: &C) -> Result<Instant, C::Error> {
        self.replaced = None;
        let Some(lease) = self.renewed_lease(caller).await? else {
            let lease = *self.lease.insert(Lease::grant(caller, self.ttl).await?);
            return self.write(caller, lease).await;
        };

        let request = pb::RangeRequest { key: self.key.clone(), ..Default::default() };
        let mut found = match caller.call("/etcdserverpb.KV/Range", Kind::Repeatable, &request).await {
            // A user who may only write repeats the write.
            Err(error) if C::is_denied(&error) => pb::RangeResponse::default(),
            found => found?,
        };
        // The lease may be that of an instance that replaces this one.
        if found.kvs.iter().any(|pair| pair.value == self.value && pair.lease != 0) {
            self.seen = found.header.unwrap_or_default().revision;
            return Ok(lease.next_renewal());
        }

        let next = self.write(caller, lease).await?;
        self.replaced = found.kvs.pop().map(|pair| pair.value).filter(|value| *value != self.value);
        Ok(next)
    }

    /// Returns `None` if there is no lease, or if it has ended.
    async fn renewed_lease<C: Caller>(&mut self, caller: &C) -> Result<Option<Lease>, C::Error> {
        let Some(lease) = &mut self.lease else { return Ok(None) };
        Ok(lease.renew(caller).await?.map(|_| *lease))
    }

    async fn write<C: Caller>(&mut self, caller: &C, lease: Lease) -> Result<Instant, C::Error> {
        let (key, value) = (self.key.clone(), self.value.clone());
        let request = pb::PutRequest { key, value, lease: lease.id, ..Default::default() };
        let put: pb::PutResponse = caller.call("/etcdserverpb.KV/Put", Kind::Write, &request).await?;
        self.seen = put.header.unwrap_or_default().revision;
        Ok(lease.next_renewal())
    }
}
