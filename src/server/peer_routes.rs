//! Plain HTTP routes of the peer port. Those for tools and for joining members are read-only,
//! because requests are not authenticated.

use crate::frontend::{self, Front};
use crate::member::handle::Handle;
use crate::server::start::join::CLUSTER_ID_HEADER;
use crate::transport::{REQUEST_PREFIX, STATUS_PATH};
use axum::Router;
use axum::body::Body;
use axum::extract::{ConnectInfo, Path, Request, State};
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::{any, get, post};
use bytes::Bytes;
use serde_json::json;
use std::net::SocketAddr;
use tokio::runtime;
use tokio::task::JoinSet;
use tracing::Instrument as _;

pub(crate) fn routes(handle: Handle) -> Router {
    Router::new()
        .route("/version", get(version))
        .route("/members", get(members))
        .route("/v2/admin/config", get(admin_config))
        .route("/v2/admin/machines", get(admin_machines))
        .route("/v2/admin/machines/{name}", get(admin_machine))
        .fallback(not_for_clients)
        .with_state(handle)
        .merge(etcd_leader_routes())
}

/// The routes by which other members ask this one on behalf of their clients. `clients` is the runtime of the client port.
pub(super) fn questions(front: Front, clients: runtime::Handle) -> Router {
    let own = front.clone();
    let answer = async move |ConnectInfo(address): ConnectInfo<SocketAddr>, request: Request| {
        let target =
            request.uri().path_and_query().and_then(|target| target.as_str().strip_prefix(REQUEST_PREFIX));
        let target = target.unwrap_or_default().to_owned();
        // The thread of the consensus must not do this work. A `JoinSet` aborts it if the caller gives up.
        let mut task = JoinSet::new();
        let work = async move { Box::pin(front.answer(&target, request, address.ip())).await };
        task.spawn_on(work.in_current_span(), &clients);
        let response = task.join_next().await.and_then(|ended| ended.ok()?);
        response.map(|response| response.map(Body::from)).ok_or(StatusCode::PAYLOAD_TOO_LARGE)
    };
    Router::new()
        .route(STATUS_PATH, get(async move || own.status()))
        .route(&format!("{REQUEST_PREFIX}/{{*path}}"), any(answer))
}

/// The routes to which an etcd forwards requests for its leader. During a swap, that address may already
/// belong to this member.
///
/// etcd takes status 404 for "no such lease" or "no such member", and tells its client so. After any
/// other error it tries again, until it has elected another leader.
pub(super) fn etcd_leader_routes() -> Router {
    let refuse = post(async || (StatusCode::SERVICE_UNAVAILABLE, "this member runs Quorate, not etcd\n"));
    Router::new()
        .route("/leases", refuse.clone())
        .route("/leases/internal", refuse.clone())
        .route("/members/promote/{id}", refuse)
}

/// Tells a client that it has the wrong port. The HTTP status is that of any unknown route, because newer members
/// recognize an older one by it.
async fn not_for_clients(headers: HeaderMap) -> Response {
    const MESSAGE: &str = "this is the peer port of a member: use its client port";
    if headers.get(CONTENT_TYPE).is_some_and(|value| value.as_bytes().starts_with(b"application/grpc")) {
        // After `Unimplemented`, a client would not try its other endpoints.
        return tonic::Status::unknown(MESSAGE).into_http();
    }
    // Clients of the keys of v2 show only an error that has a code.
    (StatusCode::NOT_FOUND, json_value(&json!({ "errorCode": 0, "message": MESSAGE }))).into_response()
}

fn json_bytes(body: Bytes) -> impl IntoResponse + use<> {
    ([(CONTENT_TYPE, "application/json")], body)
}

async fn admin_config(State(handle): State<Handle>) -> impl IntoResponse {
    json_bytes(frontend::config_json(&handle))
}

async fn admin_machines(State(handle): State<Handle>) -> impl IntoResponse {
    json_bytes(frontend::machines_json(&handle, None))
}

async fn admin_machine(State(handle): State<Handle>, Path(name): Path<String>) -> impl IntoResponse {
    json_bytes(frontend::machines_json(&handle, Some(name.as_bytes())))
}

fn json_value(body: &serde_json::Value) -> impl IntoResponse + use<> {
    ([(CONTENT_TYPE, "application/json")], body.to_string())
}

async fn version() -> impl IntoResponse {
    json_value(&json!({ "quorate": env!("CARGO_PKG_VERSION") }))
}

/// The format of etcd 2.x: an array, with decimal ids.
async fn members(State(handle): State<Handle>) -> impl IntoResponse {
    let cluster = format!("{:x}", handle.status().cluster_id);
    let summary = handle.summary();
    let members: Vec<_> = summary
        .members
        .values()
        .map(|m| json!({ "id": m.id, "peerURLs": m.peer_urls, "name": m.name, "clientURLs": m.client_urls }))
        .collect();
    ([(CLUSTER_ID_HEADER, cluster)], json_value(&json!(members)))
}
