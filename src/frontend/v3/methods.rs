//! The table of methods. It replaces the servers that tonic can generate, because the gateway needs
//! the same functions.

use super::call::Call;
use super::error::{self, Result};
use super::messages::{Encoded, Messages, Reply, decode};
use super::services::{
    alarm, auth, cluster, election, health, keep_alive, kv, lease, lock, maintenance, snapshot, watch,
};
use super::validate;
use crate::frontend::shared::statistics::calls::CallType;
use crate::member::shares::Share;
use crate::proto::v3::etcdserverpb::TxnRequest;
use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use prost::Message;
use tonic::Status;

/// A larger request counts for the memory of clients while it is served, in bytes.
const SMALL_REQUEST_BYTES: usize = 4096;

pub(super) struct Method {
    /// `/package.Service/Method`
    pub(super) path: &'static str,
    pub(super) kind: CallType,
    /// Whether a call can last for any time.
    pub(super) waits: bool,
    pub(super) run: fn(Call, Messages<Bytes>) -> Messages<Encoded>,
}

impl Method {
    /// Whether its response has the client URLs of the members.
    pub(super) fn lists_members(&self) -> bool {
        self.path.starts_with("/etcdserverpb.Cluster/")
    }
}

macro_rules! methods {
    (@unary) => { (CallType::Unary, false) };
    (@counted_unary) => { (CallType::Unary, false) };
    (@waiting_unary) => { (CallType::Unary, true) };
    (@server_stream) => { (CallType::ServerStream, true) };
    (@bidi_stream) => { (CallType::BidiStream, true) };
    ($($path:literal => $kind:ident($service:path),)*) => {
        pub(super) fn find(path: &str) -> Option<Method> {
            match path {
                $($path => {
                    let (kind, waits) = methods!(@$kind);
                    Some(Method { path: $path, kind, waits, run: |call, input| $kind(call, input, $service) })
                })*
                _ => None,
            }
        }

        /// Whether a service of this name, with its package, has a method.
        pub(super) fn has_service(name: &str) -> bool {
            [$($path),*].iter().any(|path| path.split('/').nth(1) == Some(name))
        }
    };
}

methods! {
    "/etcdserverpb.KV/Range" => unary(kv::range),
    "/etcdserverpb.KV/RangeStream" => server_stream(kv::range_stream),
    "/etcdserverpb.KV/Put" => unary(kv::put),
    "/etcdserverpb.KV/DeleteRange" => unary(kv::delete_range),
    "/etcdserverpb.KV/Txn" => counted_unary(kv::txn),
    "/etcdserverpb.KV/Compact" => unary(kv::compact),
    "/etcdserverpb.Maintenance/Snapshot" => server_stream(snapshot::snapshot),
    "/etcdserverpb.Watch/Watch" => bidi_stream(watch::watch),
    "/etcdserverpb.Lease/LeaseGrant" => unary(lease::grant),
    "/etcdserverpb.Lease/LeaseRevoke" => unary(lease::revoke),
    "/etcdserverpb.Lease/LeaseKeepAlive" => bidi_stream(keep_alive::serve),
    "/etcdserverpb.Lease/LeaseTimeToLive" => unary(lease::time_to_live),
    "/etcdserverpb.Lease/LeaseLeases" => unary(lease::leases),
    "/etcdserverpb.Auth/AuthEnable" => unary(auth::enable),
    "/etcdserverpb.Auth/AuthDisable" => unary(auth::disable),
    "/etcdserverpb.Auth/AuthStatus" => unary(auth::status),
    "/etcdserverpb.Auth/Authenticate" => unary(auth::authenticate),
    "/etcdserverpb.Auth/UserAdd" => unary(auth::user_add),
    "/etcdserverpb.Auth/UserGet" => unary(auth::user_get),
    "/etcdserverpb.Auth/UserList" => unary(auth::user_list),
    "/etcdserverpb.Auth/UserDelete" => unary(auth::user_delete),
    "/etcdserverpb.Auth/UserChangePassword" => unary(auth::user_change_password),
    "/etcdserverpb.Auth/UserGrantRole" => unary(auth::user_grant_role),
    "/etcdserverpb.Auth/UserRevokeRole" => unary(auth::user_revoke_role),
    "/etcdserverpb.Auth/RoleAdd" => unary(auth::role_add),
    "/etcdserverpb.Auth/RoleGet" => unary(auth::role_get),
    "/etcdserverpb.Auth/RoleList" => unary(auth::role_list),
    "/etcdserverpb.Auth/RoleDelete" => unary(auth::role_delete),
    "/etcdserverpb.Auth/RoleGrantPermission" => unary(auth::role_grant_permission),
    "/etcdserverpb.Auth/RoleRevokePermission" => unary(auth::role_revoke_permission),
    "/etcdserverpb.Cluster/MemberList" => unary(cluster::member_list),
    "/etcdserverpb.Cluster/MemberAdd" => unary(cluster::member_add),
    "/etcdserverpb.Cluster/MemberRemove" => unary(cluster::member_remove),
    "/etcdserverpb.Cluster/MemberUpdate" => unary(cluster::member_update),
    "/etcdserverpb.Cluster/MemberPromote" => unary(cluster::member_promote),
    "/etcdserverpb.Maintenance/Alarm" => unary(alarm::alarm),
    "/etcdserverpb.Maintenance/Status" => unary(maintenance::status),
    "/etcdserverpb.Maintenance/Defragment" => unary(maintenance::defragment),
    "/etcdserverpb.Maintenance/Downgrade" => unary(maintenance::downgrade),
    "/etcdserverpb.Maintenance/Hash" => unary(maintenance::hash),
    "/etcdserverpb.Maintenance/HashKV" => unary(maintenance::hash_kv),
    "/etcdserverpb.Maintenance/MoveLeader" => unary(maintenance::move_leader),
    "/v3lockpb.Lock/Lock" => waiting_unary(lock::lock),
    "/v3lockpb.Lock/Unlock" => unary(lock::unlock),
    "/v3electionpb.Election/Campaign" => waiting_unary(election::campaign),
    "/v3electionpb.Election/Proclaim" => unary(election::proclaim),
    "/v3electionpb.Election/Leader" => unary(election::leader),
    "/v3electionpb.Election/Observe" => server_stream(election::observe),
    "/v3electionpb.Election/Resign" => unary(election::resign),
    "/grpc.health.v1.Health/Check" => unary(health::check),
    "/grpc.health.v1.Health/Watch" => server_stream(health::watch),
}

fn unary<Q, R, F>(call: Call, input: Messages<Bytes>, service: fn(Call, Q) -> F) -> Messages<Encoded>
where
    Q: Message + Default + 'static,
    R: Reply,
    F: Future<Output = Result<R>> + Send + 'static,
{
    Box::pin(stream::once(async move {
        let (request, _memory) = only_request(&call, input).await?;
        let format = call.format.clone();
        service(call, decode(request)?).await?.into_encoded(&format)
    }))
}

/// Like [`unary`], for a call that may last for ever. Other requests must not wait for its memory.
fn waiting_unary<Q, R, F>(call: Call, input: Messages<Bytes>, service: fn(Call, Q) -> F) -> Messages<Encoded>
where
    Q: Message + Default + 'static,
    R: Reply,
    F: Future<Output = Result<R>> + Send + 'static,
{
    Box::pin(stream::once(async move {
        let (request, _memory) = lasting_request(&call, input).await?;
        let format = call.format.clone();
        service(call, decode(request)?).await?.into_encoded(&format)
    }))
}

/// Like [`unary`], but refuses a transaction with too many operations before it is decoded.
fn counted_unary<F: Future<Output = Result<Encoded>> + Send + 'static>(
    call: Call,
    input: Messages<Bytes>,
    service: fn(Call, TxnRequest) -> F,
) -> Messages<Encoded> {
    let ops_max = call.app.config.limits.max_txn_ops;
    let check = move |request: Bytes| validate::encoded_txn(&request, ops_max).map(|()| request);
    unary(call, input.map(move |request| request.and_then(check)).boxed(), service)
}

fn server_stream<Q, R, F>(call: Call, input: Messages<Bytes>, service: fn(Call, Q) -> F) -> Messages<Encoded>
where
    Q: Message + Default + 'static,
    R: Reply,
    F: Future<Output = Result<Messages<R>>> + Send + 'static,
{
    let responses = async move {
        let (request, memory) = lasting_request(&call, input).await?;
        let format = call.format.clone();
        Result::Ok(service(call, decode(request)?).await?.map(move |response| {
            let _ = &memory; // it counts until the stream is dropped
            response?.into_encoded(&format)
        }))
    };
    Box::pin(stream::once(responses).try_flatten())
}

fn bidi_stream<Q: Message + Default + 'static, R: Reply>(
    call: Call,
    input: Messages<Bytes>,
    service: fn(Call, Messages<Q>) -> Messages<R>,
) -> Messages<Encoded> {
    let format = call.format.clone();
    let responses = service(call, input.map(|request| decode(request?)).boxed());
    responses.map(move |response| response?.into_encoded(&format)).boxed()
}

async fn only_request(call: &Call, mut input: Messages<Bytes>) -> Result<(Bytes, Option<Share>)> {
    let request = input.try_next().await?.ok_or_else(|| Status::internal("the request is missing"))?;
    if input.try_next().await?.is_some() {
        return Err(Status::internal("this method takes only one request"));
    }
    drop(input);
    if request.len() <= SMALL_REQUEST_BYTES {
        return Ok((request, None));
    }
    let memory = Box::pin(call.app.client_memory.for_request(call.connection.id(), request.len())).await;
    Ok((request, Some(memory.ok_or_else(error::too_many_requests)?)))
}

/// Like [`only_request`], but with the memory for streams.
async fn lasting_request(call: &Call, input: Messages<Bytes>) -> Result<(Bytes, Option<Share>)> {
    let (request, memory) = only_request(call, input).await?;
    let memory = memory.map(|_| call.reserve(request.len())).transpose()?;
    Ok((request, memory))
}
