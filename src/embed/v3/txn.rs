//! Transactions: comparisons, and the operations that depend on them.

use super::client::Client;
use super::keys::Keys;
use super::requests::{Delete, Put, Range};
use super::types::{self, LeaseId, TxnResult};
use crate::embed::awaited::send_when_awaited;
use crate::embed::error::Error;
use crate::proto::v3::etcdserverpb as pb;
use crate::v3_client::Kind;
use bytes::Bytes;
use pb::compare::{CompareResult, CompareTarget, TargetUnion};
use pb::request_op::Request;

impl Client {
    /// Begins a transaction. Its comparisons and operations are applied together, in one revision.
    ///
    /// A false comparison is no error; see [`TxnResult::succeeded`]. A branch may write each key once.
    ///
    /// ```
    /// use quorate::v3::{Compare, Is};
    ///
    /// # #[tokio::main]
    /// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
    /// # let dir = tempfile::tempdir()?;
    /// # let config = quorate::Config::new("n1", dir.path());
    /// # let config = config.client_url(("127.0.0.1", 0)).peer_url(("127.0.0.1", 0));
    /// # let server = quorate::Server::start(config).await?;
    /// # let v3 = server.client().v3();
    /// let seen = v3.put("/jobs/waiting/7", "resize").await?;
    /// let take = v3
    ///     .txn()
    ///     .when(Compare::mod_revision("/jobs/waiting/7", Is::Equal(seen.revision)))
    ///     .then(v3.delete("/jobs/waiting/7"))
    ///     .then(v3.put("/jobs/running/7", "resize"));
    ///
    /// assert!(take.clone().await?.succeeded);
    /// assert!(!take.await?.succeeded, "only one worker gets the job");
    /// # Ok(())
    /// # }
    /// ```
    #[doc(alias = "compare_and_swap")]
    pub fn txn(&self) -> Txn {
        Txn { client: self.clone(), request: pb::TxnRequest::default() }
    }
}

/// A transaction. Created by [`Client::txn`].
///
/// # Cancel safety
/// If the future is dropped, the transaction may still be applied, but never in part.
#[derive(Clone, Debug)]
#[must_use = "the request is sent when it is awaited"]
pub struct Txn {
    client: Client,
    request: pb::TxnRequest,
}

impl Txn {
    /// Adds a comparison.
    pub fn when(mut self, compare: Compare) -> Self {
        self.request.compare.push(compare.0);
        self
    }

    /// Adds an operation that is applied if all comparisons are true.
    pub fn then(mut self, op: impl Into<Op>) -> Self {
        self.request.success.push(pb::RequestOp { request: Some(op.into().0) });
        self
    }

    /// Adds an operation that is applied if a comparison is false.
    pub fn otherwise(mut self, op: impl Into<Op>) -> Self {
        self.request.failure.push(pb::RequestOp { request: Some(op.into().0) });
        self
    }

    async fn send(self) -> Result<TxnResult, Error> {
        let kind = if only_reads(&self.request) { Kind::Repeatable } else { Kind::Write };
        let response = self.client.call_kv(kind, self.request.clone()).await?;
        let revision = types::revision(response.header);
        Ok(TxnResult::new(&self.request, response, revision))
    }
}

send_when_awaited!(Txn => TxnResult);

fn only_reads(txn: &pb::TxnRequest) -> bool {
    txn.success.iter().chain(&txn.failure).all(|op| match &op.request {
        Some(Request::RequestRange(_)) => true,
        Some(Request::RequestTxn(nested)) => only_reads(nested),
        _ => false,
    })
}

/// An operation of a transaction: a [`Range`], [`Put`], [`Delete`] or [`Txn`] that was not awaited.
#[derive(Clone, Debug)]
pub struct Op(Request);

impl From<Range> for Op {
    fn from(range: Range) -> Self {
        Self(Request::RequestRange(range.request))
    }
}

impl From<Put> for Op {
    fn from(put: Put) -> Self {
        Self(Request::RequestPut(put.request))
    }
}

impl From<Delete> for Op {
    fn from(delete: Delete) -> Self {
        Self(Request::RequestDeleteRange(delete.request))
    }
}

impl From<Txn> for Op {
    fn from(txn: Txn) -> Self {
        Self(Request::RequestTxn(txn.request))
    }
}

/// How a field of a key must relate to a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Is<T> {
    /// The field has this value.
    Equal(T),
    /// The field has another value.
    NotEqual(T),
    /// The field is less than this value.
    Less(T),
    /// The field is greater than this value.
    Greater(T),
}

/// A condition of a transaction. For a range, it must be true for each key.
///
/// If there is no key, its numbers count as 0, and every comparison of its value is false.
#[derive(Clone, Debug)]
#[must_use]
pub struct Compare(pb::Compare);

impl Compare {
    /// None of these keys exists.
    pub fn absent(keys: impl Into<Keys>) -> Self {
        Self::version(keys, Is::Equal(0))
    }

    /// At least one of these keys exists.
    pub fn exists(keys: impl Into<Keys>) -> Self {
        Self::version(keys, Is::Greater(0))
    }

    /// Compares the value, in the order of bytes.
    pub fn value(keys: impl Into<Keys>, is: Is<impl AsRef<[u8]>>) -> Self {
        Self::new(keys.into(), CompareTarget::Value, is, |value| {
            TargetUnion::Value(Bytes::copy_from_slice(value.as_ref()))
        })
    }

    /// Compares the revision of the last change.
    pub fn mod_revision(keys: impl Into<Keys>, is: Is<i64>) -> Self {
        Self::new(keys.into(), CompareTarget::Mod, is, TargetUnion::ModRevision)
    }

    /// Compares the revision at which the key was created.
    pub fn create_revision(keys: impl Into<Keys>, is: Is<i64>) -> Self {
        Self::new(keys.into(), CompareTarget::Create, is, TargetUnion::CreateRevision)
    }

    /// Compares the number of writes.
    pub fn version(keys: impl Into<Keys>, is: Is<i64>) -> Self {
        Self::new(keys.into(), CompareTarget::Version, is, TargetUnion::Version)
    }

    /// Compares the lease. `None` stands for a key without one.
    pub fn lease(keys: impl Into<Keys>, is: Is<Option<LeaseId>>) -> Self {
        Self::new(keys.into(), CompareTarget::Lease, is, |lease| {
            TargetUnion::Lease(lease.map_or(0, |id| id.0))
        })
    }

    fn new<T>(keys: Keys, target: CompareTarget, is: Is<T>, field: impl FnOnce(T) -> TargetUnion) -> Self {
        let (result, value) = match is {
            Is::Equal(value) => (CompareResult::Equal, value),
            Is::NotEqual(value) => (CompareResult::NotEqual, value),
            Is::Less(value) => (CompareResult::Less, value),
            Is::Greater(value) => (CompareResult::Greater, value),
        };
        let (Keys { key, range_end }, target_union) = (keys, Some(field(value)));
        Self(pb::Compare { result: result.into(), target: target.into(), key, range_end, target_union })
    }
}
