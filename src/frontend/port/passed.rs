//! Answers a request that another member has passed on (`other_member`).

use super::dispatch;
use super::other_member::{REQUEST_BYTES_MAX, USER};
use crate::frontend::http::incoming::Incoming;
use crate::frontend::http::response::Content;
use crate::frontend::shared::app::App;
use crate::frontend::shared::state::{Client, ConnectionState};
use crate::net::target_member;
use axum::body::{Body, to_bytes};
use bytes::Bytes;
use hyper::header::HOST;
use hyper::{Method, Request, Response};
use percent_encoding::percent_decode;
use std::net::IpAddr;
use std::sync::Arc;

/// The largest response to a call, in bytes. Only a range can be larger.
const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// Serves the request like that of a client at `address`. The caller must have verified that a member has sent it.
/// `target` is its path and query on the client port.
///
/// Returns `None` if the request or the response is too large.
pub(crate) async fn answer(
    app: &Arc<App>,
    target: &str,
    request: Request<Body>,
    address: IpAddr,
) -> Option<Response<Bytes>> {
    let (head, body) = request.into_parts();
    let user = head.headers.get(USER).map(|name| percent_decode(name.as_bytes()).decode_utf8_lossy().into());
    let client = Client { certified_user: user, ..Client::plain(address) };
    let connection = ConnectionState::new(Arc::default(), Arc::clone(&app.client_memory), client);
    // `-host-whitelist` always allows this name.
    let request = Request::builder().method(&head.method).uri(target).header(HOST, "localhost");

    let mut response = if head.method == Method::GET {
        let mut request = request.body(Incoming::Empty).ok()?;
        let (head, content) = dispatch::respond(app, &mut request, &connection).await.into_parts();
        let Content::Full(body) = content else { return None };
        Response::from_parts(head, body)
    } else {
        let body = Body::from(to_bytes(body, REQUEST_BYTES_MAX).await.ok()?);
        let request = request.body(tonic::body::Body::new(body)).ok()?;
        let (head, body) = dispatch::respond_to_call(app, request, &connection).await.into_parts();
        Response::from_parts(head, to_bytes(Body::new(body), RESPONSE_BYTES_MAX).await.ok()?)
    };
    response.headers_mut().insert(target_member::MEMBER, target_member::header_value(app.ids().1));
    Some(response)
}
