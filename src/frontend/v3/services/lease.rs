//! The service Lease. The store checks the right to change the keys of a lease, because they are
//! only known when the command is applied.

use crate::frontend::shared::access::Permit;
use crate::frontend::v3::call::Call;
use crate::frontend::v3::error::{self, Result};
use crate::frontend::v3::messages::Encoded;
use crate::frontend::v3::responder::respond;
use crate::member::Consistency;
use crate::proto::v3::etcdserverpb as pb;
use crate::store::v3::{Command, Error, Lease};
use std::time::Duration;
use tokio::time::timeout;
use tonic::Code;

/// The limit of etcd, in seconds.
const TTL_MAX: i64 = 9_000_000_000;

pub(crate) async fn grant(call: Call, request: pb::LeaseGrantRequest) -> Result<pb::LeaseGrantResponse> {
    if request.ttl > TTL_MAX {
        return Err(error::etcd(Code::OutOfRange, "too large lease TTL"));
    }
    let room = timeout(call.app.config.timeouts.request_timeout, call.app.member.room_for_leases());
    let _permit = room.await.map_err(|_| error::too_many_requests())?;
    let ttl = request.ttl.max(ttl_min(call.app.config.timeouts.election_timeout));
    let id = if request.id == 0 { rand::random_range(1..=i64::MAX) } else { request.id };
    let applied = call.write(Command::Grant { id, ttl }, &may_use_leases).await?;
    Ok(pb::LeaseGrantResponse { header: call.header(applied.revision), id, ttl, error: String::new() })
}

/// One and a half election timeouts, rounded up to seconds, as in etcd.
fn ttl_min(election_timeout: Duration) -> i64 {
    (election_timeout.as_secs_f64() * 1.5).ceil() as i64
}

pub(crate) async fn revoke(call: Call, request: pb::LeaseRevokeRequest) -> Result<pb::LeaseRevokeResponse> {
    let applied = call.write(Command::Revoke(request.id), &may_use_leases).await?;
    Ok(pb::LeaseRevokeResponse { header: call.header(applied.revision) })
}

pub(super) async fn renew(call: &Call, id: i64) -> Result<pb::LeaseKeepAliveResponse> {
    let (header, ttl) = match call.write(Command::KeepAlive(id), &may_use_leases).await {
        Ok(applied) => (call.header(applied.revision), applied.ttl),
        Err(status) if status.code() == Code::NotFound => (call.current_header(), 0),
        Err(status) => return Err(status),
    };
    Ok(pb::LeaseKeepAliveResponse { header, id, ttl })
}

/// Rounds down.
fn seconds_left(call: &Call, lease: &Lease) -> i64 {
    let millis = lease.deadline.0.saturating_sub(call.app.member.clock().cluster.0);
    (millis / 1000).cast_signed().min(lease.ttl)
}

pub(crate) async fn time_to_live(call: Call, request: pb::LeaseTimeToLiveRequest) -> Result<Encoded> {
    let (view, permit) = call.read(Consistency::Linearizable, &may_use_leases).await?;
    respond(&call, !request.keys, move |call| {
        let (store, id) = (&view.store, request.id);
        let header = call.header(store.revision());
        let mut response = pb::LeaseTimeToLiveResponse { header, id, ttl: -1, ..Default::default() };
        if let Some(lease) = store.lease(id) {
            response.ttl = seconds_left(call, &lease);
            response.granted_ttl = lease.ttl;
        }
        if request.keys {
            if !permit.may_read_lease(store, id) {
                return Err(error::of_store(Error::PermissionDenied));
            }
            let visible = store.lease_keys(id).filter(|node| !node.is_hidden());
            response.keys = visible.map(|node| node.to_key_and_value().0).collect();
        }
        Ok(response)
    })
    .await
}

/// Lists the leases whose keys the client may read.
pub(crate) async fn leases(call: Call, _: pb::LeaseLeasesRequest) -> Result<Encoded> {
    let (view, permit) = call.read(Consistency::Linearizable, &may_use_leases).await?;
    respond(&call, false, move |call| {
        let visible = view.store.leases().filter(|lease| permit.may_read_lease(&view.store, lease.id));
        let leases: Vec<_> = visible.map(|lease| pb::LeaseStatus { id: lease.id }).collect();
        // A client of etcd 3.7 can rely on a complete list.
        if call.app.config.apis.is_etcd3 && leases.len() < view.store.lease_count() {
            return Err(error::of_store(Error::PermissionDenied));
        }
        Ok(pb::LeaseLeasesResponse { header: call.header(view.store.revision()), leases })
    })
    .await
}

/// A guest needs leases only if it may write some key.
fn may_use_leases(permit: &Permit) -> bool {
    permit.is_user() || permit.write_ranges().is_none_or(|ranges| !ranges.is_empty())
}
