//! Passes a request that names another member to that one. [`crate::net::target_member`] describes the header.
//!
//! This member finds out who the client is, and passes on only the name of its user. So a password or a token never
//! travels between members. The other member checks the rights of that user (`passed`).

use crate::frontend::http::incoming::Incoming;
use crate::frontend::http::response::{self, Content, Response};
use crate::frontend::http::route::{MembersRoute, Rejection, Route};
use crate::frontend::shared::access::Caller;
use crate::frontend::shared::app::App;
use crate::frontend::shared::state::ConnectionState;
use crate::frontend::shared::{gate, grpc_status};
use crate::net::target_member;
use bytes::Bytes;
use futures_util::stream;
use http_body_util::{BodyExt as _, Limited, StreamBody};
use hyper::body::Frame;
use hyper::header::{CONTENT_TYPE, HeaderName};
use hyper::{Method, Request, StatusCode, Uri};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use tokio::time::timeout;
use tonic::Status;
use tonic::body::Body;
use tonic::metadata::GRPC_CONTENT_TYPE;

/// The name of the client's user, in percent-encoding. It only counts on the peer port.
pub(super) const USER: HeaderName = HeaderName::from_static("x-quorate-user");

/// The calls whose answer depends on the member. `endpoint health` uses a range.
const CALLS: [&str; 6] = [
    "/etcdserverpb.KV/Range",
    "/etcdserverpb.Maintenance/Alarm",
    "/etcdserverpb.Maintenance/Defragment",
    "/etcdserverpb.Maintenance/HashKV",
    "/etcdserverpb.Maintenance/MoveLeader",
    "/etcdserverpb.Maintenance/Status",
];

/// The largest request of such a call, in bytes.
pub(super) const REQUEST_BYTES_MAX: usize = 4096;

/// The member that must answer a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Wanted {
    pub(super) id: u64,
    pub(super) is_other: bool,
}

impl Wanted {
    /// `None` if a request names no member, or if this member answers it in any case.
    pub(super) fn of_request(
        app: &App,
        route: &Result<Route, Rejection>,
        request: &Request<Incoming>,
        connection: &ConnectionState,
    ) -> Option<Self> {
        let depends_on_member = matches!(
            route,
            Ok(Route::Health
                | Route::Members(MembersRoute::List | MembersRoute::Leader)
                | Route::DebugRequests
                | Route::Migration)
                // All members would refuse it.
                | Err(Rejection::NotPermitted(..))
        );
        Self::of(
            app,
            request,
            depends_on_member && request.method() == Method::GET && !connection.is_monitor(),
        )
    }

    /// The same for a call of gRPC.
    pub(super) fn of_call(app: &App, request: &Request<Body>, connection: &ConnectionState) -> Option<Self> {
        let names_member = request.headers().contains_key(target_member::MEMBER);
        Self::of(
            app,
            request,
            names_member && CALLS.contains(&request.uri().path()) && !connection.is_monitor(),
        )
    }

    fn of<T>(app: &App, request: &Request<T>, may_pass: bool) -> Option<Self> {
        let id = may_pass.then(|| target_member::named_in(request.headers()))??;
        // A member that starts may not know its ID yet.
        let (_, own) = app.ids();
        (own != 0).then_some(Self { id, is_other: id != own })
    }

    /// Says in a response that it is about the wanted member.
    pub(super) fn confirm<T>(self, response: &mut hyper::Response<T>) {
        response.headers_mut().insert(target_member::MEMBER, target_member::header_value(self.id));
    }

    /// Returns the response of the other member, or status 502. The rights for the route must have been checked.
    pub(super) async fn respond(
        self,
        app: &App,
        request: &Request<Incoming>,
        connection: &ConnectionState,
    ) -> Response {
        let user = Caller::of(request, connection).known_user(app);
        match self.pass(app, Method::GET, request.uri(), user.as_deref(), Bytes::new()).await {
            Ok(answer) => {
                let (status, content_type) = (answer.status(), answer.headers().get(CONTENT_TYPE).cloned());
                let mut response = Response::new(Content::Full(answer.into_body()));
                *response.status_mut() = status;
                response.headers_mut().extend(content_type.map(|value| (CONTENT_TYPE, value)));
                response
            }
            Err(reason) => response::message(StatusCode::BAD_GATEWAY, &reason),
        }
    }

    /// Returns the response of the other member to a call of gRPC.
    pub(super) async fn call(
        self,
        app: &App,
        request: Request<Body>,
        connection: &ConnectionState,
    ) -> Result<hyper::Response<Body>, Status> {
        let (head, body) = request.into_parts();
        let user = gate::permit(app, &Caller::of_v3(&head.headers, connection), |_| true).await?.user;
        let body =
            timeout(app.config.timeouts.body_timeout, Limited::new(body, REQUEST_BYTES_MAX).collect()).await;
        let Ok(Ok(body)) = body else {
            return Err(Status::invalid_argument(
                "the request for another member is incomplete, or too large",
            ));
        };

        // After `Unavailable`, clients would repeat the call until their time has ended, and lose the reason.
        let answer = self.pass(app, Method::POST, &head.uri, user.as_deref(), body.to_bytes()).await;
        let answer = answer.map_err(Status::failed_precondition)?;
        // A call with one response has its error in the head.
        if let Some(error) = Status::from_header_map(answer.headers()) {
            return Err(Status::new(error.code(), error.message()));
        }
        let frames =
            [Frame::data(answer.into_body()), Frame::trailers(grpc_status::trailers(&Status::ok("")))];
        let mut response =
            hyper::Response::new(Body::new(StreamBody::new(stream::iter(frames.map(Ok::<_, Status>)))));
        response.headers_mut().insert(CONTENT_TYPE, GRPC_CONTENT_TYPE);
        Ok(response)
    }

    async fn pass(
        self,
        app: &App,
        method: Method,
        target: &Uri,
        user: Option<&str>,
        body: Bytes,
    ) -> Result<hyper::Response<Bytes>, String> {
        let mut request = Request::builder().method(method).uri(target.clone());
        if let Some(user) = user {
            request = request.header(USER, utf8_percent_encode(user, NON_ALPHANUMERIC).to_string());
        }
        let request = request.body(body).expect("all parts are valid");
        let answer = app.member.pass(self.id, request).await;
        answer.map_err(|reason| format!("cannot ask member {:x}: {reason}", self.id))
    }
}
