//! Answers on the peer port of a machine that looks for its cluster, or forwards its clients.
//!
//! The members learn why they cannot connect. The machines of a list found a cluster only when each of them has said that
//! it has none, and no leader calls them.

use super::founder::Founder;
use super::proof::{CALLER_HEADER, NO_CLUSTER, PATH};
use super::shared_machine::SharedMachine;
use crate::server::StartError;
use crate::server::config::Config;
use crate::system::supervisor;
use crate::tls::Listener;
use crate::transport::{Certified, TransportConfig, serve_routes};
use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse as _, Response};
use axum::routing::get;
use axum::{Extension, Router};
use std::time::Duration;
use tokio::task::JoinSet;

/// `quorate status` looks for this text.
pub(crate) const NO_MEMBER_YET: &str = "this machine runs no member yet";

const NO_MEMBER: (StatusCode, &str) = (StatusCode::SERVICE_UNAVAILABLE, NO_MEMBER_YET);

const ONLY_JOINS: (StatusCode, &str) = (
    StatusCode::SERVICE_UNAVAILABLE,
    "this machine runs no member yet, and founds no cluster because its initial cluster state is `existing`",
);

/// With a token, the machine answers only after this time. Most join sooner, and their callers need not try again.
const USUAL_JOIN: Duration = Duration::from_secs(3);

/// Answers until the result is dropped.
pub(crate) fn serve(
    machine: &SharedMachine,
    config: &Config,
    listeners: &[Listener],
) -> Result<impl Send + use<>, StartError> {
    let listeners =
        listeners.iter().map(Listener::duplicate).collect::<Result<_, _>>().map_err(StartError::Thread)?;
    let (mut routes, mut delay) = (Router::new().fallback(refuse), USUAL_JOIN);
    if config.has_list_for_token() {
        let (machine, founder) = (machine.clone(), Founder::new(config));
        let refusal = if config.joins_listed_members() { ONLY_JOINS } else { NO_MEMBER };
        let answer = move |Extension(Certified(has_secret)), headers: HeaderMap| async move {
            let call = headers.get(CALLER_HEADER).filter(|_| has_secret).and_then(|call| call.to_str().ok());
            if let Some(peer_urls) = call.and_then(|call| founder.caller_urls(call)) {
                machine.lock().on_called(machine.now(), peer_urls);
            }
            if machine.lock().has_no_cluster() { Ok((NO_CLUSTER, founder.text())) } else { Err(refusal) }
        };
        (routes, delay) = (routes.route(PATH, get(answer)), Duration::ZERO);
    }

    let answering = async move {
        tokio::time::sleep(delay).await;
        let _port = serve_routes(listeners, routes, TransportConfig::default());
        std::future::pending::<()>().await;
    };
    let mut task = JoinSet::new();
    task.spawn(supervisor::task("newcomer", answering));
    Ok(task)
}

async fn refuse(headers: HeaderMap) -> Response {
    if headers.get(CONTENT_TYPE).is_some_and(|value| value.as_bytes().starts_with(b"application/grpc")) {
        return tonic::Status::unavailable(NO_MEMBER_YET).into_http();
    }
    NO_MEMBER.into_response()
}
