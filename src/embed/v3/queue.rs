//! The queue behind a lock or an election.
//!
//! As with etcd's client for Go, each process has the key `NAME/LEASE`, and the oldest key is the
//! owner. The others watch only their predecessor. All requests here are safe to repeat.
//!
//! A key with a further slash, such as `NAME/7/LEASE`, belongs to another queue, and is skipped. No client
//! gives a candidate of `NAME` such a key, so the candidates still exclude each other.
//!
//! The leader of a v2 election has the key `NAME` itself, with a TTL. A process enters the queue only
//! while there is no such key. Its own key then makes `NAME` a directory, which keeps v2 candidates out.

use super::client::Client;
use super::keys::Keys;
use super::lease::RETRY;
use super::requests::{Range, SortOrder, SortTarget};
use super::txn::{Compare, Is};
use super::types::{KeyValue, Lease, LeaseId, OpResult, RangeResult, TxnResult};
use crate::embed::error::Error;
use crate::net::backoff::Backoff;
use crate::v3_client::NamedKey;
use bytes::Bytes;
use std::convert::Infallible;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// A watch ends after this time, because its member may be frozen or cut off.
const WATCH_TIME: Duration = Duration::from_secs(5);

/// If a read finds only keys of other queues, the next read multiplies its limit by this factor.
const LIMIT_FACTOR: i64 = 16;

pub(in crate::embed) struct Queue {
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
pub(super) struct QueueKey {
    pub(super) key: Bytes,
    pub(super) create_revision: i64,
}

impl QueueKey {
    pub(super) fn exists(&self) -> Compare {
        Compare::create_revision(&self.key, Is::Equal(self.create_revision))
    }
}

impl Queue {
    pub(in crate::embed) fn new(client: &Client, name: &[u8]) -> Self {
        Self { client: client.clone(), prefix: [name, b"/"].concat().into() }
    }

    /// Returns the oldest key, which blocks all candidates, even if it is [no candidate](Self::is_candidate).
    pub(in crate::embed) async fn owner(&self) -> Result<Option<KeyValue>, Error> {
        let mut oldest = self.first_by_age(SortOrder::Ascend);
        loop {
            let read = oldest.clone().await?;
            match self.first_own(&read) {
                Some(own) if !oldest.request.keys_only => return Ok(Some(own.clone())),
                Some(own) => {
                    let found = self.client.get(&own.key).await?;
                    if found.as_ref().is_some_and(|found| found.create_revision == own.create_revision) {
                        return Ok(found);
                    }
                }
                None if read.more => widen(&mut oldest),
                None => return Ok(None),
            }
        }
    }

    /// Whether a key of this queue has a lease, or is the in-order key of a v2 lock. Any other one is data, or
    /// the leader of the v2 election with the name of that key.
    pub(super) fn is_candidate(&self, kv: &KeyValue) -> bool {
        const IN_ORDER_DIGITS: usize = 20;
        let name = &kv.key[self.prefix.len()..];
        kv.lease.is_some() || (name.len() == IN_ORDER_DIGITS && name.iter().all(u8::is_ascii_digit))
    }

    fn first_own<'a>(&self, read: &'a RangeResult) -> Option<&'a KeyValue> {
        read.kvs.iter().find(|kv| !kv.key[self.prefix.len()..].contains(&b'/'))
    }

    /// Returns the v3 client that holds the lock, if it came before `key`. An etcd has separate keys for
    /// each API, so it has no such client for a key of v2.
    pub(in crate::embed) async fn holder_before(&self, key: &[u8]) -> Result<Option<KeyValue>, Error> {
        let Some(holder) = self.owner().await?.filter(|kv| kv.lease.is_some()) else { return Ok(None) };
        let own = self.client.range(key).await?.kvs.pop();
        Ok(own.is_some_and(|own| holder.create_revision < own.create_revision).then_some(holder))
    }

    fn first_by_age(&self, order: SortOrder) -> Range {
        self.client.range(Keys::prefix(&self.prefix)).sort(SortTarget::CreateRevision, order).limit(1)
    }

    /// Enters the queue, and waits until no older key is left.
    ///
    /// Fails with [`Error::NotFound`] if the lease or the key has ended.
    pub(super) async fn wait_for_turn(
        &self,
        lease: Lease,
        value: &[u8],
        if_taken: IfTaken,
    ) -> Result<QueueKey, Error> {
        let queued = self.enter(lease, value, if_taken).await?;
        let mut older = self.first_by_age(SortOrder::Descend).keys_only();
        older.request.max_create_revision = queued.create_revision - 1;
        let mut has_warned = false;
        loop {
            let seen = self.read_at(&queued, &older).await?;
            let Some(predecessor) = range_of(&seen).and_then(|read| self.first_own(read)) else {
                if range_of(&seen).is_some_and(|read| read.more) {
                    widen(&mut older);
                    continue;
                }
                return Ok(queued);
            };
            if !self.is_candidate(predecessor) && !std::mem::replace(&mut has_warned, true) {
                tracing::warn!(key = ?predecessor.key, "a key without a lease blocks a lock: delete it, or use another name");
            }
            if_taken.may_wait()?;
            self.wait_for_change(&predecessor.key, seen.revision).await;
        }
    }

    async fn enter(&self, lease: Lease, value: &[u8], if_taken: IfTaken) -> Result<QueueKey, Error> {
        let (v3, key) = (&self.client, self.key_of(lease.id));
        let put = v3.put(&key, value).lease(lease.id);
        loop {
            let mut enter = v3.txn().when(Compare::absent(&key)).then(put.clone()).otherwise(v3.range(&key));
            if let Some(no_new_leader) = self.wait_for_v2_leader(if_taken).await? {
                enter = enter.when(no_new_leader);
            }
            let entered = insist(|| enter.clone()).await?;
            if entered.succeeded {
                return Ok(QueueKey { key, create_revision: entered.revision });
            }
            // An earlier attempt was applied without a response.
            if let Some(own) = range_of(&entered).and_then(|read| read.kvs.first()) {
                return Ok(QueueKey { key, create_revision: own.create_revision });
            }
        }
    }

    fn key_of(&self, lease: LeaseId) -> Bytes {
        [&self.prefix, format!("{:x}", lease.0).as_bytes()].concat().into()
    }

    /// Waits until no v2 election with this name has a leader. Returns the condition that this is still
    /// true, or `None` if the name is no path of v2, or the user may not read it.
    async fn wait_for_v2_leader(&self, if_taken: IfTaken) -> Result<Option<Compare>, Error> {
        let name = &self.prefix[..self.prefix.len() - 1];
        let mut leader = None;
        loop {
            let (key, revision) = match insist(|| NamedKey::read(&self.client, name, leader)).await? {
                NamedKey::Unknown => return Ok(None),
                NamedKey::NoLeader(created) => {
                    return Ok(Some(Compare::create_revision(name, Is::Equal(created))));
                }
                NamedKey::Leader(key, revision) => (key, revision),
            };
            leader = Some(key.mod_revision);
            if_taken.may_wait()?;
            self.wait_for_change(name, revision).await;
        }
    }

    /// Waits until some process is in the queue, and returns its key.
    pub(in crate::embed) async fn wait_for_any_key(&self) -> Result<Bytes, Error> {
        let is_queued = |kv: &KeyValue| kv.lease.is_some_and(|lease| kv.key == self.key_of(lease));
        let newest = self.first_by_age(SortOrder::Descend).await?;
        if let Some(kv) = newest.kvs.into_iter().find(is_queued) {
            return Ok(kv.key);
        }
        let mut changes = self.client.watch(Keys::prefix(&self.prefix)).after(newest.revision).await?;
        while let Some(change) = changes.next().await.transpose()? {
            if is_queued(&change.kv) {
                return Ok(change.kv.key);
            }
        }
        Err(Error::Unavailable("the watch has ended".to_owned()))
    }

    /// Fails with [`Error::NotFound`] when the key is gone.
    pub(super) async fn observe(&self, queued: &QueueKey) -> Result<Infallible, Error> {
        let own = self.client.range(&queued.key).count_only();
        loop {
            let seen = self.read_at(queued, &own).await?;
            self.wait_for_change(&queued.key, seen.revision).await;
        }
    }

    /// Reads at a revision at which this process still has its key.
    async fn read_at(&self, queued: &QueueKey, range: &Range) -> Result<TxnResult, Error> {
        let seen = insist(|| self.client.txn().when(queued.exists()).then(range.clone())).await?;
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

fn range_of(txn: &TxnResult) -> Option<&RangeResult> {
    match txn.results.first()? {
        OpResult::Range(range) => Some(range),
        _ => None,
    }
}

/// Lets a read return more keys. It leaves out their values, because other keys may have large ones.
fn widen(range: &mut Range) {
    range.request.limit = range.request.limit.saturating_mul(LIMIT_FACTOR);
    range.request.keys_only = true;
}

/// Repeats a request through an outage.
async fn insist<T, R: IntoFuture<Output = Result<T, Error>>>(request: impl Fn() -> R) -> Result<T, Error> {
    let mut backoff = Backoff::SHORT;
    loop {
        match request().await {
            Err(error) if error.is_transient() => sleep(backoff.pause()).await,
            result => return result,
        }
    }
}
