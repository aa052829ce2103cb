//! Waits in the queue of a lock, and finds out who is ahead.
//!
//! The TTL of a lease cannot change, so `--at-least` adds a marker key to the queue, with a lease that is
//! never renewed. Later arrivals wait behind it. Earlier ones look for it when their turn comes.
//!
//! Moving the holder's key to a longer lease would be unsafe. A put gives the key a new v2 index, so a
//! waiting `v2 lock` would take its own key for the oldest one.

use crate::proto::v3::etcdserverpb::compare::{CompareTarget, TargetUnion};
use crate::proto::v3::etcdserverpb::range_request::{SortOrder, SortTarget};
use crate::proto::v3::etcdserverpb::request_op::Request;
use crate::proto::v3::mvccpb::KeyValue;
use crate::proto::v3::{etcdserverpb as pb, v3electionpb};
use crate::tools::cli::job::options::AT_LEAST_MARKER;
use crate::tools::cli::job::{Waiting, holder_name};
use crate::tools::ctl::cluster::Cluster;
use crate::tools::ctl::commands::watch;
use crate::tools::ctl::error::{Error, FAILED, Result};
use crate::tools::ctl::methods::{CAMPAIGN, Method, RANGE, TXN};
use crate::v3_client::{Call, Kind, NamedKey, PAUSE};
use bytes::Bytes;
use std::convert::Infallible;
use std::time::Duration;

/// A watch ends after this time, because its member may be frozen.
const WATCH_TIME: Duration = Duration::from_secs(5);

/// The length of the name of a v2 in-order key.
const IN_ORDER_DIGITS: usize = 20;

pub(super) struct Queue<'a> {
    pub(super) cluster: &'a Cluster,
    pub(super) name: Bytes,
    /// The lease of this process.
    pub(super) lease: i64,
}

enum Blocker {
    Holder(KeyValue),
    /// A key below the lock's name that belongs to no lock.
    Data(Bytes),
}

impl Queue<'_> {
    /// Waits until this process holds the lock. Returns a read of its key from that time.
    pub(super) async fn acquire(&self, value: Bytes, waiting: &Waiting) -> Result<pb::RangeResponse> {
        tokio::select! {
            biased;
            found = Box::pin(self.wait_for_turn(value)) => found,
            Err(error) = Box::pin(self.report_blocker(waiting)) => Err(error),
        }
    }

    /// Keeps the lock busy until `lease` expires, if the holder still has its `own` key.
    pub(super) async fn add_marker(&self, own: &KeyValue, lease: i64) -> Result {
        let is_holder = pb::Compare {
            key: own.key.clone(),
            target: CompareTarget::Create.into(),
            target_union: Some(TargetUnion::CreateRevision(own.create_revision)),
            ..Default::default()
        };
        let put =
            pb::PutRequest { key: self.marker(), value: own.value.clone(), lease, ..Default::default() };
        let success = vec![pb::RequestOp { request: Some(Request::RequestPut(put)) }];
        let request = pb::TxnRequest { compare: vec![is_holder], success, failure: Vec::new() };
        let added =
            self.cluster.call(Method { kind: Kind::Repeatable, is_short: true, ..TXN }, &request).await?;
        if added.decode::<pb::TxnResponse>()?.succeeded { Ok(()) } else { Err(deleted()) }
    }

    fn marker(&self) -> Bytes {
        [&self.name[..], b"/", AT_LEAST_MARKER.as_bytes()].concat().into()
    }

    /// Waits through outages, for as long as the caller can renew the lease.
    async fn wait_for_turn(&self, value: Bytes) -> Result<pb::RangeResponse> {
        // A campaign has the same keys as the call `Lock`, and also stores a value.
        let request = v3electionpb::CampaignRequest { name: self.name.clone(), lease: self.lease, value };
        let reply = self.cluster.call_within(Call::new(CAMPAIGN.path, CAMPAIGN.kind, &request), None).await?;
        let own_key = reply.decode::<v3electionpb::CampaignResponse>()?.leader.unwrap_or_default().key;
        loop {
            let marker = get(self.cluster, self.marker()).await?;
            if marker.kvs.is_empty() {
                break;
            }
            let expiry =
                watch::deletion(self.cluster, self.marker(), marker.header.unwrap_or_default().revision);
            _ = tokio::time::timeout(WATCH_TIME, expiry).await;
        }
        let own = get(self.cluster, own_key).await?;
        if own.kvs.is_empty() { Err(deleted()) } else { Ok(own) }
    }

    /// Fails at the end of `--wait`. The lock counts as busy only if a read shows another holder, so
    /// that a slow or unreachable cluster never makes a machine skip its job silently.
    async fn report_blocker(&self, waiting: &Waiting) -> Result<Infallible> {
        let give_up = waiting.deadline + self.cluster.limit(RANGE).unwrap_or_default().saturating_mul(2);
        loop {
            waiting.next_check().reached().await;
            match self.blocker().await {
                Ok(Some(Blocker::Holder(pair))) => waiting.blocked_by(&holder_name(pair.key, pair.value))?,
                Ok(Some(Blocker::Data(key))) => {
                    let blocker = format!("{}, which has no lease", holder_name(key, ""));
                    waiting.blocked_by(&blocker).map_err(|_| {
                        Error::new(FAILED, format_args!("the lock is blocked by {blocker}; use another name"))
                    })?;
                }
                Err(error) if waiting.deadline.has_passed() => return Err(error),
                _ if give_up.has_passed() => return Err(Error::new(FAILED, "context deadline exceeded")),
                _ => tokio::time::sleep(PAUSE).await,
            }
        }
    }

    async fn blocker(&self) -> Result<Option<Blocker>> {
        let oldest = pb::RangeRequest {
            key: [&self.name[..], b"/"].concat().into(),
            range_end: [&self.name[..], b"0"].concat().into(),
            sort_target: SortTarget::Create.into(),
            sort_order: SortOrder::Ascend.into(),
            limit: 1,
            ..Default::default()
        };
        let marker = pb::RangeRequest { key: self.marker(), ..Default::default() };
        let (mut marker, mut oldest) = tokio::try_join!(self.read(marker), self.read(oldest))?;
        Ok(match marker.kvs.pop().or(oldest.kvs.pop()) {
            None => self.v2_leader().await.map(Blocker::Holder),
            Some(pair) if pair.lease == self.lease => None,
            Some(pair) if pair.lease != 0 || is_in_order(&pair.key) => Some(Blocker::Holder(pair)),
            Some(pair) => Some(Blocker::Data(pair.key)),
        })
    }

    async fn v2_leader(&self) -> Option<KeyValue> {
        let calls = self.cluster.limited(self.cluster.limit(RANGE).unwrap_or(Duration::MAX));
        match NamedKey::read(&calls, &self.name, None).await.ok()? {
            NamedKey::Leader(pair, _) => Some(pair),
            NamedKey::Unknown | NamedKey::NoLeader(_) => None,
        }
    }

    async fn read(&self, request: pb::RangeRequest) -> Result<pb::RangeResponse> {
        self.cluster.call(RANGE, &request).await?.decode()
    }
}

/// Reads a key without a timeout.
pub(super) async fn get(cluster: &Cluster, key: Bytes) -> Result<pb::RangeResponse> {
    let request = pb::RangeRequest { key, ..Default::default() };
    cluster.call_within(Call::new(RANGE.path, RANGE.kind, &request), None).await?.decode()
}

fn deleted() -> Error {
    Error::new(FAILED, "the key was deleted")
}

/// Whether this can be the key of `v2 lock`.
fn is_in_order(key: &[u8]) -> bool {
    let name = key.rsplit(|byte| *byte == b'/').next().unwrap_or_default();
    name.len() == IN_ORDER_DIGITS && name.iter().all(u8::is_ascii_digit)
}
