//! Asks a peer about itself, on behalf of a client that cannot reach that peer.
//!
//! Each question needs a new connection, and the thread of the consensus serves the other end. So the questions have a
//! minimum distance. All callers that wait for the status share one question. Other requests are passed on one by one.

use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::http::{Request, Response, StatusCode};
use bytes::Bytes;
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep_until, timeout};
use tonic::Status;
use tower::ServiceExt as _;

use super::handshake::status_text;
use super::logging::error_text;
use super::verify::Verifier;
use crate::net::target_member;

/// The route of the status on the peer port.
pub(crate) const STATUS_PATH: &str = "/member/status";

/// On the peer port, this precedes the path of a request that is passed on.
pub(crate) const REQUEST_PREFIX: &str = "/member/request";

/// The shortest time between two questions for the status of one peer.
const INTERVAL: Duration = Duration::from_millis(200);

/// The same for other requests. A command makes a few of them in a row.
const REQUEST_INTERVAL: Duration = Duration::from_millis(100);

/// The largest response, in bytes. It has space for the recent events of a migration.
const BYTES_MAX: usize = 16 << 20;

/// The status of a peer, or the reason why there is none.
pub type StatusAnswer = Result<Bytes, String>;

/// The questions to one peer.
#[derive(Default)]
pub(super) struct Questions {
    status: Mutex<Last>,
    /// When the last request was passed on. Callers wait for this lock in the order of their arrival.
    passed_at: Mutex<Option<Instant>>,
}

#[derive(Default)]
struct Last {
    asked_at: Option<Instant>,
    answer: Option<(Instant, StatusAnswer)>,
}

impl Questions {
    /// Returns an answer that has arrived after this call began. `limit` is for the whole question.
    pub(super) async fn status(&self, peer: &Verifier, limit: Duration) -> StatusAnswer {
        let began = Instant::now();
        let mut last = self.status.lock().await;
        if let Some((_, answer)) = last.answer.as_ref().filter(|(arrived, _)| *arrived > began) {
            return answer.clone();
        }
        if let Some(asked_at) = last.asked_at {
            sleep_until(asked_at + INTERVAL).await;
        }
        // This comes first, so that a caller that gives up cannot shorten the distance.
        last.asked_at = Some(Instant::now());
        let answer = timeout(limit, fetch_status(peer)).await;
        let answer = answer.unwrap_or_else(|_| Err("its peer port does not answer".to_owned()));
        last.answer = Some((Instant::now(), answer.clone()));
        answer
    }

    /// Passes the request of a client on. The peer may take long, but must answer the pings of the connection.
    pub(super) async fn pass(
        &self,
        peer: &Verifier,
        request: Request<Bytes>,
    ) -> Result<Response<Bytes>, String> {
        {
            let mut passed_at = self.passed_at.lock().await;
            if let Some(passed_at) = *passed_at {
                sleep_until(passed_at + REQUEST_INTERVAL).await;
            }
            *passed_at = Some(Instant::now());
        }
        let (mut head, body) = request.into_parts();
        let target = head.uri.path_and_query().map_or("/", |target| target.as_str());
        head.uri = format!("{REQUEST_PREFIX}{target}").parse().map_err(|_| "the path is too long")?;
        let response = send(peer, Request::from_parts(head, body)).await?;
        match target_member::named_in(response.headers()) {
            Some(_) => Ok(response),
            None => Err(refusal(&response)),
        }
    }
}

async fn fetch_status(peer: &Verifier) -> StatusAnswer {
    let response =
        send(peer, Request::get(STATUS_PATH).body(Bytes::new()).expect("the path is valid")).await?;
    match response.status() {
        StatusCode::OK if Status::from_header_map(response.headers()).is_none() => Ok(response.into_body()),
        _ => Err(refusal(&response)),
    }
}

/// Sends a request on a new connection, with the proof that this is a member.
async fn send(peer: &Verifier, request: Request<Bytes>) -> Result<Response<Bytes>, String> {
    let connection = peer.ask(&peer.urls(), false).await?;
    let mut request = request.map(|body| tonic::body::Body::new(Body::from(body)));
    request.headers_mut().extend(connection.request(()).metadata().clone().into_headers());
    let response = connection.channel.clone().oneshot(request).await.map_err(|error| error_text(&error))?;
    let (head, body) = response.into_parts();
    let body = to_bytes(Body::new(body), BYTES_MAX).await.map_err(|error| error_text(&error))?;
    Ok(Response::from_parts(head, body))
}

/// Says why the peer port has not let a request through.
fn refusal(response: &Response<Bytes>) -> String {
    let status = Status::from_header_map(response.headers());
    status.map_or_else(
        || format!("its peer port responds with {}", response.status()),
        |status| status_text(&status),
    )
}
