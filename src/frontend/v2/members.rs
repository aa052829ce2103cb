//! `/v2/members` and `/v2/machines`.
//!
//! Differences from etcd 3.4:
//! - A new member joins as a learner, and gets its vote when it has caught up. With
//!   `"standby": true` in the body of the `POST`, it stays a learner until
//!   `POST /v2/members/<id>/promote`. Learners are listed with `"isLearner": true`.
//! - If etcd responds to a refused change with 500 and no reason, Quorate responds with a more
//!   specific status and the reason.

use crate::frontend::http::compat::json;
use crate::frontend::http::headers::CLUSTER_ID;
use crate::frontend::http::incoming::Incoming;
use crate::frontend::http::request_body;
use crate::frontend::http::response::{self, Response};
use crate::frontend::http::route::MembersRoute;
use crate::frontend::shared::access;
use crate::frontend::shared::app::App;
use crate::frontend::shared::member_list::{self, DeadVoters, Origin};
use crate::frontend::shared::peer_urls;
use crate::frontend::shared::state::ConnectionState;
use crate::member::{BackendError, Handle, Member, MembersError};
use crate::replica::{ChangeError, MemberChange};
use bytes::{BufMut, BytesMut};
use hyper::header::CONTENT_TYPE;
use hyper::{HeaderMap, Method, Request, StatusCode};
use serde::Deserialize;

/// Maximum size of a request body, in bytes.
const BODY_BYTES_MAX: usize = 64 << 10;

/// The body of a request to add or update a member.
#[derive(Debug, Default, Deserialize)]
struct MemberBody {
    #[serde(rename = "peerURLs", default)]
    peer_urls: Option<Vec<String>>,
    #[serde(default)]
    standby: bool,
}

/// Why a request is invalid: the status and message of the response.
struct Invalid(StatusCode, String);

/// Responds to `/v2/members`.
pub(crate) async fn handle(
    app: &App,
    route: MembersRoute,
    request: &mut Request<Incoming>,
    connection: &ConnectionState,
) -> Response {
    let mut response = match route {
        MembersRoute::List => list(app, Origin::of(request.headers(), connection).as_ref()),
        MembersRoute::Leader => leader(app),
        MembersRoute::Unknown => response::message(StatusCode::NOT_FOUND, "Not found"),
        MembersRoute::MissingId => response::method_not_allowed(),
        MembersRoute::Change => change(app, request, connection).await,
    };
    if let Some(id) = app.cluster_id() {
        response.headers_mut().insert(CLUSTER_ID, id);
    }
    response
}

/// Responds to `/v2/machines` with all client URLs. Clients of etcd 0.4 use it to find all members.
pub(crate) fn machines(app: &App, headers: &HeaderMap, connection: &ConnectionState) -> Response {
    let members =
        member_list::for_client(app, Origin::of(headers, connection).as_ref(), DeadVoters::WithoutUrl);
    let mut urls: Vec<&str> =
        members.iter().flat_map(|member| &member.client_urls).map(String::as_str).collect();
    urls.sort_unstable();
    urls.dedup();
    response::text(StatusCode::OK, urls.join(", "))
}

fn list(app: &App, origin: Option<&Origin>) -> Response {
    let mut out = BytesMut::new();
    out.put_slice(b"{\"members\":[");
    for (at, member) in member_list::for_client(app, origin, DeadVoters::WithoutUrl).iter().enumerate() {
        if at > 0 {
            out.put_u8(b',');
        }
        write_member(&mut out, member);
    }
    out.put_slice(b"]}\n");
    response::json(StatusCode::OK, out.freeze())
}

fn leader(app: &App) -> Response {
    match app.member.summary().members.get(&app.member.status().condition.leader) {
        Some(member) => single_member(StatusCode::OK, member),
        None => response::message(StatusCode::SERVICE_UNAVAILABLE, "During election"),
    }
}

fn single_member(status: StatusCode, member: &Member) -> Response {
    let mut out = BytesMut::new();
    write_member(&mut out, member);
    out.put_u8(b'\n');
    response::json(status, out.freeze())
}

fn write_member(out: &mut BytesMut, member: &Member) {
    out.put_slice(b"{\"id\":");
    json::string(out, format!("{:x}", member.id).as_bytes());
    out.put_slice(b",\"name\":");
    json::string(out, member.name.as_bytes());
    out.put_slice(b",\"peerURLs\":");
    json::strings(out, &member.peer_urls);
    out.put_slice(b",\"clientURLs\":");
    json::strings(out, &member.client_urls);
    if member.learner {
        out.put_slice(b",\"isLearner\":true");
    }
    out.put_u8(b'}');
}

async fn change(app: &App, request: &mut Request<Incoming>, connection: &ConnectionState) -> Response {
    let method = request.method().clone();
    let path = request.uri().path();
    let id = path.strip_prefix("/v2/members").unwrap_or_default().trim_matches('/').to_owned();
    let content_type = request.headers().get(CONTENT_TYPE).map(|v| String::from_utf8_lossy(v.as_bytes()));
    let content_type = content_type.unwrap_or_default().into_owned();
    let body = match request_body::read(app, request, BODY_BYTES_MAX).await {
        Ok(body) => body,
        Err(error) => return error.finish(response::message(error.status(), &error.to_string())),
    };
    if let Err(refusal) = access::check_root_again(app, request, connection).await {
        let (status, text) = refusal.describe();
        return response::message(status, &text);
    }
    let change = match parse_change(&method, &id, &content_type, &body) {
        Ok(change) => change,
        Err(Invalid(status, text)) => return response::message(status, &text),
    };
    let adds = matches!(change, MemberChange::Add { .. });
    match app.member.change_members(change).await {
        Ok(member) if adds => single_member(StatusCode::CREATED, &member),
        Ok(_) => response::empty(StatusCode::NO_CONTENT),
        Err(error) => {
            let (status, text) = describe_error(&error, &method, &id);
            response::message(status, &text)
        }
    }
}

/// Parses a change, and checks the id, the content type and the body in the order of etcd. As in
/// etcd, a `POST` to any path below `/v2/members` adds a member, except for
/// `/v2/members/<id>/promote`.
fn parse_change(method: &Method, id: &str, content_type: &str, body: &[u8]) -> Result<MemberChange, Invalid> {
    if *method == Method::POST {
        if let Some(id) = id.strip_suffix("/promote") {
            return Ok(MemberChange::Promote { id: parse_id(id)? });
        }
        let MemberBody { peer_urls, standby } = parse_body(content_type, body)?;
        let peer_urls = check_urls(peer_urls)?;
        return Ok(MemberChange::Add { id: Handle::new_member_id(&peer_urls), peer_urls, standby });
    }
    let id = parse_id(id)?;
    if *method == Method::PUT {
        let peer_urls = check_urls(parse_body(content_type, body)?.peer_urls)?;
        return Ok(MemberChange::Update { id, peer_urls });
    }
    Ok(MemberChange::Remove { id })
}

fn parse_id(text: &str) -> Result<u64, Invalid> {
    // `from_str_radix` accepts a sign.
    let id = u64::from_str_radix(text, 16).ok().filter(|_| !text.starts_with('+'));
    id.ok_or_else(|| Invalid(StatusCode::NOT_FOUND, format!("No such member: {text}")))
}

fn parse_body(content_type: &str, body: &[u8]) -> Result<MemberBody, Invalid> {
    if content_type.split(';').next().unwrap_or_default().trim() != "application/json" {
        let text = format!("Bad Content-Type {content_type}, accept application/json");
        return Err(Invalid(StatusCode::UNSUPPORTED_MEDIA_TYPE, text));
    }
    serde_json::from_slice(body).map_err(|error| Invalid(StatusCode::BAD_REQUEST, error.to_string()))
}

fn check_urls(urls: Option<Vec<String>>) -> Result<Vec<String>, Invalid> {
    peer_urls::check(urls.unwrap_or_default()).map_err(|text| Invalid(StatusCode::BAD_REQUEST, text))
}

/// Returns the status and message for a failed change. `id` is the path after `/v2/members/`.
pub(super) fn describe_error(error: &MembersError, method: &Method, id: &str) -> (StatusCode, String) {
    let id = id.trim_end_matches("/promote");
    match error {
        MembersError::Refused(reason) => match reason {
            ChangeError::NotFound => (StatusCode::NOT_FOUND, format!("No such member: {id}")),
            ChangeError::Removed if *method == Method::DELETE => {
                (StatusCode::GONE, format!("Member permanently removed: {id}"))
            }
            ChangeError::Removed => (StatusCode::GONE, reason.to_string()),
            ChangeError::IdExists
            | ChangeError::UrlExists
            | ChangeError::TooMany
            | ChangeError::Closed
            | ChangeError::NotCertified
            | ChangeError::NoQuorum { .. }
            | ChangeError::LastVoter => (StatusCode::CONFLICT, reason.to_string()),
        },
        MembersError::Backend(BackendError::Overloaded | BackendError::Removed) => {
            (StatusCode::SERVICE_UNAVAILABLE, error.to_string())
        }
        MembersError::Backend(_) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
    }
}
