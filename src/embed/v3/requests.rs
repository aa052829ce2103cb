//! Requests for keys. Each is a builder that sends the request when it is awaited.

use super::client::Client;
use super::keys::Keys;
use super::types::{DeleteResult, KeyValue, LeaseId, PutResult, RangeResult};
use crate::embed::awaited::send_when_awaited;
use crate::embed::error::Error;
use crate::proto::v3::etcdserverpb as pb;
use crate::v3_client::{Caller as _, Kind};
use bytes::Bytes;

impl Client {
    /// Reads one key. The result contains every write that was confirmed before.
    ///
    /// # Cancel safety
    /// Dropping the future has no effect on the cluster.
    pub async fn get(&self, key: impl AsRef<[u8]>) -> Result<Option<KeyValue>, Error> {
        Ok(self.range(key).await?.kvs.pop())
    }

    /// Reads keys. The result contains every write that was confirmed before.
    pub fn range(&self, keys: impl Into<Keys>) -> Range {
        let Keys { key, range_end } = keys.into();
        Range { client: self.clone(), request: pb::RangeRequest { key, range_end, ..Default::default() } }
    }

    /// Writes a key. Without [`Put::lease`], this takes the key off its lease.
    pub fn put(&self, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Put {
        // One buffer for both halves the allocations.
        let mut value = Bytes::from([key.as_ref(), value.as_ref()].concat());
        let key = value.split_to(key.as_ref().len());
        Put { client: self.clone(), request: pb::PutRequest { key, value, ..Default::default() } }
    }

    /// Deletes keys. It is no error if there are none.
    pub fn delete(&self, keys: impl Into<Keys>) -> Delete {
        let Keys { key, range_end } = keys.into();
        Delete { client: self.clone(), request: pb::DeleteRangeRequest { key, range_end, prev_kv: false } }
    }

    /// Drops the history before this revision. Quorate also drops old revisions by itself.
    ///
    /// Fails with [`Error::Compacted`] if this was done already.
    ///
    /// # Cancel safety
    /// If the future is dropped, the change may still be applied, as after [`Error::MaybeApplied`].
    pub async fn compact(&self, revision: i64) -> Result<(), Error> {
        let request = pb::CompactionRequest { revision, physical: false };
        self.call::<pb::CompactionResponse>("/etcdserverpb.KV/Compact", Kind::Write, &request).await.map(drop)
    }
}

/// The field of a [`KeyValue`] by which [`Range::sort`] orders the keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SortTarget {
    /// The bytes of the key.
    Key,
    /// The number of writes since the key was created.
    Version,
    /// The revision that created the key.
    CreateRevision,
    /// The revision of the key's last write.
    ModRevision,
    /// The bytes of the value.
    Value,
}

/// The direction of [`Range::sort`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SortOrder {
    /// The lowest or oldest comes first.
    Ascend,
    /// The highest or newest comes first.
    Descend,
}

/// A request that reads keys. Created by [`Client::range`].
///
/// # Cancel safety
/// Dropping the future has no effect on the cluster.
#[derive(Clone, Debug)]
#[must_use = "the request is sent when it is awaited"]
pub struct Range {
    client: Client,
    pub(super) request: pb::RangeRequest,
}

impl Range {
    /// Returns at most this many keys. 0 means no limit.
    pub fn limit(mut self, keys: usize) -> Self {
        self.request.limit = keys.try_into().unwrap_or(0);
        self
    }

    /// Sorts the keys before the [`limit`](Self::limit) applies. For that, the member visits the whole range.
    ///
    /// ```
    /// use quorate::v3::{Keys, SortOrder, SortTarget};
    ///
    /// # async fn example(v3: quorate::v3::Client) -> Result<(), quorate::Error> {
    /// let jobs = v3.range(Keys::prefix("/jobs/")).sort(SortTarget::CreateRevision, SortOrder::Ascend);
    /// let oldest = jobs.limit(1).await?.kvs.pop();
    /// # Ok(())
    /// # }
    /// ```
    #[doc(alias = "with_sort")]
    pub fn sort(mut self, target: SortTarget, order: SortOrder) -> Self {
        use pb::range_request::{SortOrder as Order, SortTarget as Target};
        self.request.set_sort_target(match target {
            SortTarget::Key => Target::Key,
            SortTarget::Version => Target::Version,
            SortTarget::CreateRevision => Target::Create,
            SortTarget::ModRevision => Target::Mod,
            SortTarget::Value => Target::Value,
        });
        self.request.set_sort_order(match (target, order) {
            // The keys are stored in this order.
            (SortTarget::Key, SortOrder::Ascend) => Order::None,
            (_, SortOrder::Ascend) => Order::Ascend,
            (_, SortOrder::Descend) => Order::Descend,
        });
        self
    }

    /// Reads the keys as they were at this revision. Fails with [`Error::Compacted`] if the cluster no
    /// longer has it.
    pub fn at_revision(mut self, revision: i64) -> Self {
        self.request.revision = revision;
        self
    }

    /// Leaves out the values.
    pub fn keys_only(mut self) -> Self {
        self.request.keys_only = true;
        self
    }

    /// Returns no keys, but only their [`count`](RangeResult::count).
    pub fn count_only(mut self) -> Self {
        self.request.count_only = true;
        self
    }

    /// Reads the state of one member, which may be old. This also works without a quorum.
    #[doc(alias = "serializable")]
    pub fn allow_stale(mut self) -> Self {
        self.request.serializable = true;
        self
    }

    /// Reads the range in pages of this many keys, instead of a [`limit`](Self::limit). All pages have the
    /// revision of the first, so writes in between do not show. Each page continues after the last key, so
    /// any [order](Self::sort) but ascending keys fails with [`Error::Invalid`].
    ///
    /// ```
    /// # async fn example(v3: quorate::v3::Client) -> Result<(), quorate::Error> {
    /// let mut pages = v3.range(quorate::v3::Keys::prefix("/pods/")).pages(500);
    /// while let Some(page) = pages.next().await? {
    ///     println!("{} keys at revision {}", page.kvs.len(), page.revision);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn pages(self, keys: usize) -> Pages {
        Pages { rest: Some(self.limit(keys)) }
    }

    async fn send(self) -> Result<RangeResult, Error> {
        let revision = self.request.revision;
        Ok(RangeResult::new(revision, self.client.call_range(self.request).await?))
    }
}

/// The pages of a range. Created by [`Range::pages`].
#[derive(Clone, Debug)]
#[must_use = "a page is read when `next` is called"]
pub struct Pages {
    rest: Option<Range>,
}

impl Pages {
    /// Changes the number of keys for the later pages.
    pub(super) fn resize(&mut self, keys: usize) {
        self.rest = self.rest.take().map(|rest| rest.limit(keys));
    }

    /// Reads the next page. Returns `None` after the last one. The `count` of a page includes the later
    /// pages. After an error, another call asks for the same page.
    ///
    /// # Cancel safety
    /// If the future is dropped, the next call asks for the same page.
    pub async fn next(&mut self) -> Result<Option<RangeResult>, Error> {
        let Some(rest) = &mut self.rest else { return Ok(None) };
        if rest.request.sort_order() != pb::range_request::SortOrder::None {
            return Err(Error::Invalid("a sorted range cannot be read in pages".to_owned()));
        }
        let page = rest.clone().await?;
        match page.kvs.last().filter(|_| page.more) {
            Some(last) => {
                rest.request.key = [&last.key[..], b"\0"].concat().into();
                rest.request.revision = page.revision;
            }
            None => self.rest = None,
        }
        Ok(Some(page))
    }
}

/// A request that writes a key. Created by [`Client::put`].
///
/// # Cancel safety
/// If the future is dropped, the change may still be applied, as after [`Error::MaybeApplied`].
#[derive(Clone, Debug)]
#[must_use = "the request is sent when it is awaited"]
pub struct Put {
    client: Client,
    pub(super) request: pb::PutRequest,
}

impl Put {
    /// Deletes the key when this lease ends. Fails with [`Error::NotFound`] if it has ended already.
    pub fn lease(mut self, lease: LeaseId) -> Self {
        self.request.lease = lease.0;
        self
    }

    /// Also returns the key as it was before. The user needs permission to read it.
    pub fn with_previous(mut self) -> Self {
        self.request.prev_kv = true;
        self
    }

    async fn send(self) -> Result<PutResult, Error> {
        self.client.call_kv(Kind::Write, self.request).await.map(PutResult::new)
    }
}

/// A request that deletes keys. Created by [`Client::delete`].
///
/// # Cancel safety
/// If the future is dropped, the change may still be applied, as after [`Error::MaybeApplied`].
#[derive(Clone, Debug)]
#[must_use = "the request is sent when it is awaited"]
pub struct Delete {
    client: Client,
    pub(super) request: pb::DeleteRangeRequest,
}

impl Delete {
    /// Also returns the deleted keys. The user needs permission to read them.
    pub fn with_previous(mut self) -> Self {
        self.request.prev_kv = true;
        self
    }

    async fn send(self) -> Result<DeleteResult, Error> {
        self.client.call_kv(Kind::Write, self.request).await.map(DeleteResult::new)
    }
}

send_when_awaited!(Range => RangeResult, Put => PutResult, Delete => DeleteResult);
