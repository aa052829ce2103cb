//! The TCP ports of the commands that run for long.
//!
//! Their connections are limited, because clients could otherwise take the file descriptors that the command
//! needs to reach the members.

use axum::Router;
use axum::http::StatusCode;
use axum::routing::get;
use hyper::server::conn::http1;
use hyper_util::rt::TokioIo;
use hyper_util::service::TowerToHyperService;
use std::collections::VecDeque;
use std::convert::Infallible;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::sleep;

/// Upper bound of the connections for metrics. Each Prometheus needs one.
const SCRAPERS_MAX: usize = 16;

/// Pause after a failed `accept`. Most causes last a while.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Runs `converse` for each connection, but at most `limit` at a time.
pub(super) async fn accept<F: Future<Output = ()> + Send + 'static>(
    listener: TcpListener,
    limit: usize,
    converse: impl Fn(TcpStream, SocketAddr) -> F,
) -> Infallible {
    let (mut tasks, mut open) = (JoinSet::new(), VecDeque::<AbortHandle>::new());
    loop {
        let Ok((stream, peer)) = listener.accept().await else {
            sleep(ACCEPT_PAUSE).await;
            continue;
        };
        while tasks.try_join_next().is_some() {}
        open.retain(|task| !task.is_finished());
        // The oldest connection gives way, so that idle ones cannot lock new clients out.
        if open.len() >= limit
            && let Some(oldest) = open.pop_front()
        {
            oldest.abort();
            tasks.join_next().await;
        }
        open.push_back(tasks.spawn(converse(stream, peer)));
    }
}

/// Opens `address`, and serves the text of `encode` at `/metrics` until the command ends.
pub(super) async fn start_metrics(
    address: &str,
    encode: impl Fn() -> Result<String, String> + Clone + Send + Sync + 'static,
) -> Result<(), String> {
    let listener = TcpListener::bind(address).await;
    let listener = listener.map_err(|error| format!("cannot listen on {address}: {error}"))?;
    let respond =
        move || std::future::ready(encode().map_err(|error| (StatusCode::INTERNAL_SERVER_ERROR, error)));
    let service = TowerToHyperService::new(Router::<()>::new().route("/metrics", get(respond)));
    tokio::spawn(accept(listener, SCRAPERS_MAX, move |stream, _| {
        let connection = http1::Builder::new().serve_connection(TokioIo::new(stream), service.clone());
        async move { _ = connection.await }
    }));
    Ok(())
}
