//! Writes to the destination of a mirror, and never to its source.
//!
//! Any address can lead to the source: a load balancer can be changed, and two sites with the same settings announce
//! the same names. So the mirror examines each new connection, and sends its writes on no other one.

use crate::history::{HistoryId, Relation};
use crate::proto::v3::etcdserverpb as pb;
use crate::tools::cli::failure::print_warning;
use crate::tools::ctl::cluster::Cluster;
use crate::tools::ctl::commands::watch::current_revision;
use crate::tools::ctl::error::{Error, FAILED, Result};
use crate::tools::ctl::methods::{
    LEASE_GRANT, LEASE_REVOKE, LEASE_TIME_TO_LIVE, Method, RANGE, Reply, patient,
};
use crate::v3_client::{Call, Cause, Connection, Kind};
use bytes::Bytes;
use prost::Message;

/// The TTL of the lease that shows whether two connections lead to one cluster, in seconds.
const PROBE_TTL: i64 = 60;

const IS_SOURCE: &str = "the destination leads to the source cluster, so the mirror would overwrite its own source. \
    Name an address of another cluster";

pub(super) struct Destination<'a> {
    cluster: Cluster,
    source: &'a Cluster,
    /// A key that the user may read in the source.
    source_key: Bytes,
    /// Whether the user may mean a copy within one cluster, because the two prefixes do not overlap.
    may_be_source: bool,
    /// Whether the first connection has led to the source. `None` until then.
    is_within_source: Option<bool>,
    /// The examined connection, and the number of the source's connections at that time.
    examined: Option<(Connection, u64)>,
}

impl<'a> Destination<'a> {
    pub(super) fn new(cluster: Cluster, source: &'a Cluster, source_key: Bytes, may_be_source: bool) -> Self {
        Self { cluster, source, source_key, may_be_source, is_within_source: None, examined: None }
    }

    /// The history of the destination, if it has shown one.
    pub(super) async fn history(&self) -> Result<Option<HistoryId>> {
        Ok(self.cluster.connect().await?.history_id)
    }

    pub(super) async fn write(&mut self, method: Method, request: &impl Message) -> Result {
        loop {
            let connection = self.connect().await?;
            if self.call_on(&connection, method, request).await?.is_some() {
                return Ok(());
            }
            self.examined = None;
        }
    }

    /// Returns a connection that may take the writes.
    pub(super) async fn connect(&mut self) -> Result<Connection> {
        // The source can also change to another address.
        self.examined.take_if(|(_, connections)| *connections != self.source.connections());
        loop {
            if let Some((connection, _)) = &self.examined {
                return Ok(connection.clone());
            }
            let connection = self.cluster.connect().await?;
            let Some(is_source) = Box::pin(self.leads_to_source(&connection)).await? else { continue };
            let is_meant = *self.is_within_source.get_or_insert_with(|| {
                if is_source && self.may_be_source {
                    print_warning("the destination is the source cluster; copying to the other prefix there");
                }
                is_source && self.may_be_source
            });
            if !is_source || is_meant {
                self.examined = Some((connection, self.source.connections()));
            } else if self.cluster.avoid(&connection) {
                print_warning(
                    "an address that the destination announces leads to the source, and is not used",
                );
            } else {
                return Err(Error::new(FAILED, IS_SOURCE));
            }
        }
    }

    /// Returns `None` if the connection has ended before the answer was known.
    async fn leads_to_source(&self, connection: &Connection) -> Result<Option<bool>> {
        match Relation::between(connection.history_id, self.source.connect().await?.history_id) {
            Relation::Same => Ok(Some(true)),
            Relation::Other => Ok(Some(false)),
            Relation::Recovered | Relation::Unknown => self.shares_leases_with_source(connection).await,
        }
    }

    /// Grants an empty lease with a random ID, and looks for it in the source. This changes no key and no revision.
    async fn shares_leases_with_source(&self, connection: &Connection) -> Result<Option<bool>> {
        let repeatable = |method| Method { kind: Kind::Repeatable, ..patient(method) };
        let id = rand::random_range(1..=i64::MAX);
        let grant = pb::LeaseGrantRequest { ttl: PROBE_TTL, id };
        if self.call_on(connection, repeatable(LEASE_GRANT), &grant).await?.is_none() {
            return Ok(None);
        }

        // After a linearizable read, the member of the source has applied the grant if it has the same log.
        current_revision(self.source, patient(RANGE), &self.source_key).await?;
        let found =
            self.source.call(LEASE_TIME_TO_LIVE, &pb::LeaseTimeToLiveRequest { id, keys: false }).await?;
        let is_shared = found.decode::<pb::LeaseTimeToLiveResponse>()?.granted_ttl > 0;

        // The answer counts only if the lease has not expired before.
        match self.call_on(connection, repeatable(LEASE_REVOKE), &pb::LeaseRevokeRequest { id }).await {
            Err(error) if error.is("requested lease not found") => Ok(None),
            revoked => Ok(revoked?.map(|_| is_shared)),
        }
    }

    /// Returns `None` if the connection has ended, and the call was not executed or is repeatable.
    async fn call_on(
        &self,
        connection: &Connection,
        method: Method,
        request: &impl Message,
    ) -> Result<Option<Reply>> {
        let call =
            Call { connection: Some(connection.clone()), ..Call::new(method.path, method.kind, request) };
        match self.cluster.call_within(call, self.cluster.limit(method)).await {
            Err(error) if error.cause == Cause::ConnectionEnded => Ok(None),
            reply => reply.map(Some),
        }
    }
}
