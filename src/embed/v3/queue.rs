//! The queue behind a lock or an election.
//!
//! As with etcd's client for Go, each process has the key `NAME/LEASE`, and the oldest key is the
//! owner. The others watch only their predecessor. All requests here are safe to repeat.

use super::client::Client;
use super::keys::Keys;
use super::lease::RETRY;
use super::requests::Range;
use super::txn::{Compare, Is};
use super::types::{KeyValue, Lease, OpResult, TxnResult};
use crate::embed::error::Error;
use crate::proto::v3::etcdserverpb::range_request::{SortOrder, SortTarget};
use bytes::Bytes;
use std::convert::Infallible;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// A watch ends after this time, because its member may be frozen or cut off.
const WATCH_TIME: Duration = Duration::from_secs(5);

pub(super) struct Queue {
    pub(super) client: Client,
    prefix: Bytes,
}

/// What a candidate does if another process is ahead of it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum IfTaken {
    Wait,
    /// Fails with [`Error::AlreadyExists`].
    Fail,
}

impl IfTaken {
    fn may_wait(self) -> Result<(), Error> {
        match self {
            Self::Wait => Ok(()),
            Self::Fail => Err(Error::AlreadyExists("the lock".to_owned())),
        }
    }
}

/// The key of this process.
#[derive(Clone, Debug)]
pub(super) struct Place {
    pub(super) key: Bytes,
    pub(super) create_revision: i64,
}

impl Place {
    pub(super) fn exists(&self) -> Compare {
        Compare::create_revision(&self.key, Is::Equal(self.create_revision))
    }
}

impl Queue {
    pub(super) fn new(client: &Client, name: &[u8]) -> Self {
        Self { client: client.clone(), prefix: [name, b"/"].concat().into() }
    }

    pub(super) async fn owner(&self) -> Result<Option<KeyValue>, Error> {
        Ok(self.first_by_age(SortOrder::Ascend).await?.kvs.pop())
    }

    fn first_by_age(&self, order: SortOrder) -> Range {
        let mut range = self.client.range(Keys::prefix(&self.prefix)).limit(1);
        range.request.sort_target = SortTarget::Create.into();
        range.request.sort_order = order.into();
        range
    }

    /// Enters the queue, and waits until no older key is left.
    ///
    /// Fails with [`Error::NotFound`] if the lease or the key has ended.
    pub(super) async fn wait_for_turn(
        &self,
        lease: Lease,
        value: &[u8],
        if_taken: IfTaken,
    ) -> Result<Place, Error> {
        let v3 = &self.client;
        let key = Bytes::from([&self.prefix, format!("{:x}", lease.id.0).as_bytes()].concat());
        let put = v3.put(&key, value).lease(lease.id);
        let enter = v3.txn().when(Compare::absent(&key)).then(put).otherwise(v3.range(&key));
        let entered = insist(|| enter.clone()).await?;
        let create_revision = found(&entered).map_or(entered.revision, |own| own.create_revision);
        let place = Place { key, create_revision };

        let mut older = self.first_by_age(SortOrder::Descend).keys_only();
        older.request.max_create_revision = create_revision - 1;
        loop {
            let seen = self.read_at(&place, &older).await?;
            let Some(predecessor) = found(&seen) else { return Ok(place) };
            if_taken.may_wait()?;
            self.wait_for_change(&predecessor.key, seen.revision).await;
        }
    }

    /// Fails with [`Error::NotFound`] when the key is gone.
    pub(super) async fn observe(&self, place: &Place) -> Result<Infallible, Error> {
        let own = self.client.range(&place.key).count_only();
        loop {
            let seen = self.read_at(place, &own).await?;
            self.wait_for_change(&place.key, seen.revision).await;
        }
    }

    /// Reads at a revision at which this process still has its place.
    async fn read_at(&self, place: &Place, range: &Range) -> Result<TxnResult, Error> {
        let seen = insist(|| self.client.txn().when(place.exists()).then(range.clone())).await?;
        if seen.succeeded { Ok(seen) } else { Err(Error::NotFound("the key of this process".to_owned())) }
    }

    /// May return earlier.
    async fn wait_for_change(&self, key: &[u8], after: i64) {
        let change = async { self.client.watch(key).after(after).await?.next().await.transpose() };
        if let Ok(Err(_)) = timeout(WATCH_TIME, change).await {
            sleep(RETRY).await;
        }
    }
}

fn found(txn: &TxnResult) -> Option<&KeyValue> {
    match txn.results.first()? {
        OpResult::Range(range) => range.kvs.first(),
        _ => None,
    }
}

/// Repeats a request through an outage.
async fn insist<T, R: IntoFuture<Output = Result<T, Error>>>(request: impl Fn() -> R) -> Result<T, Error> {
    loop {
        match request().await {
            Err(error) if error.may_pass() => sleep(RETRY).await,
            result => return result,
        }
    }
}
