//! Answers on the peer port of a machine that has a list, while it runs no member.
//!
//! The machines of a list found a cluster only when each of them has said that it has none.

use super::agent::SharedMachine;
use super::founder::Founder;
use super::proof::{NO_CLUSTER, PATH};
use crate::server::StartError;
use crate::server::config::Config;
use crate::tls::Listener;
use crate::transport::{TransportConfig, serve_routes};
use axum::Router;
use axum::http::StatusCode;
use axum::routing::get;

const NO_MEMBER: (StatusCode, &str) = (StatusCode::SERVICE_UNAVAILABLE, "this machine runs no member yet");

const ONLY_JOINS: (StatusCode, &str) = (
    StatusCode::SERVICE_UNAVAILABLE,
    "this machine runs no member yet, and founds no cluster because its initial cluster state is `existing`",
);

/// Answers until the result is dropped.
pub(crate) fn serve(
    machine: &SharedMachine,
    config: &Config,
    listeners: &[Listener],
) -> Result<impl Send + use<>, StartError> {
    let listeners =
        listeners.iter().map(Listener::duplicate).collect::<Result<_, _>>().map_err(StartError::Thread)?;
    let (machine, founder) = (machine.clone(), Founder::new(config).text());
    let refusal = if config.joins_listed_members() { ONLY_JOINS } else { NO_MEMBER };
    let answer = async move || {
        if machine.lock().has_no_cluster() { Ok((NO_CLUSTER, founder)) } else { Err(refusal) }
    };
    let routes = Router::new().route(PATH, get(answer)).fallback(async || NO_MEMBER);
    Ok(serve_routes(listeners, routes, TransportConfig::default()))
}
