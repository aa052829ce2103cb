//! Passes each request to its handler.

use super::other_bootstrap::Checked;
use super::other_member::Wanted;
use super::rights;
use crate::frontend::admin::web::handler as web_page;
use crate::frontend::admin::{archive, healing, limits, requests, undo, v3_lists};
use crate::frontend::admin::{backup, health, log_level, member_status, metrics, migration, status, upgrade};
use crate::frontend::http::compat::head;
use crate::frontend::http::compat::url::percent_decode;
use crate::frontend::http::cross_site;
use crate::frontend::http::incoming::Incoming;
use crate::frontend::http::request_body;
use crate::frontend::http::response::{self, Response};
use crate::frontend::http::route::{Rejection, Route, begins_with_token, route};
use crate::frontend::shared::access::Caller;
use crate::frontend::shared::app::App;
use crate::frontend::shared::grpc_status;
use crate::frontend::shared::registry;
use crate::frontend::shared::state::ConnectionState;
use crate::frontend::v2::keys;
use crate::frontend::v2::keys::reply;
use crate::frontend::v2::{auth, discovery, legacy, members, stats};
#[cfg(feature = "v3")]
use crate::frontend::v3;
use crate::limits::browser::is_browser;
use crate::member::BackendError;
use crate::member::long_work::Work;
use crate::net::bootstrap::REFUSAL;
use crate::store::Key;
use hyper::body::Body as _;
use hyper::header::{CONNECTION, UPGRADE};
use hyper::http::request::Parts;
use hyper::{Method, Request, StatusCode};
use std::sync::Arc;
use std::time::Instant;
use tokio::io::{AsyncRead, AsyncWrite};
use tonic::Status;

/// Responds to one request, and logs it if the level of the target `access` is `debug`.
pub(crate) async fn respond(
    app: &Arc<App>,
    request: &mut Request<Incoming>,
    connection: &ConnectionState,
) -> Response {
    if !tracing::enabled!(target: "access", tracing::Level::DEBUG) {
        return respond_to(app, request, connection).await;
    }
    let (method, path, started) =
        (request.method().clone(), logged_path(request.uri().path()), Instant::now());
    let caller = Caller::of(request, connection);
    let response = Box::pin(respond_to(app, request, connection)).await;
    tracing::debug!(
        target: "access",
        client = %connection.client_address(),
        user = caller.known_user(app).as_deref(),
        %method,
        path,
        status = response.status().as_u16(),
        took_ms = started.elapsed().as_millis() as u64,
        "request"
    );
    response
}

/// The path of a request. Hides discovery tokens, which are secret, even if the path or the method is invalid.
fn logged_path(path: &str) -> String {
    let Ok(decoded) = percent_decode(path.as_bytes(), false) else { return "an invalid path".to_owned() };
    let clean = Key::parse(&decoded);
    let names_token = match clean.as_bytes().strip_prefix(b"/v2/keys") {
        Some(key) => registry::contains(&Key::parse(key)),
        None => begins_with_token(clean.as_bytes()),
    };
    if names_token { "a discovery token".to_owned() } else { path.to_owned() }
}

/// Every request allocates this future, which is as large as the largest future that it awaits.
/// Therefore, the futures of rare and long-running handlers are boxed.
async fn respond_to(
    app: &Arc<App>,
    request: &mut Request<Incoming>,
    connection: &ConnectionState,
) -> Response {
    if let Err((status, text)) = head::check(request.version(), request.method(), request.headers()) {
        return response::closing(response::bad_head(status, text));
    }
    let cors = cross_site::allow(app, request.headers());
    let uri = request.uri();
    let route = route(request.method(), uri.path(), uri.query()).and_then(|route| {
        if is_open(app, &route, connection) { Ok(route) } else { Err(Rejection::NotFound) }
    });
    let only_reads = matches!(*request.method(), Method::GET | Method::HEAD | Method::OPTIONS);
    // Every web page may open a WebSocket, and read from it.
    let is_upgrade = matches!(route, Ok(Route::Gateway)) && request.headers().contains_key(UPGRADE);
    let changes = !only_reads || is_upgrade || matches!(route, Ok(Route::NewToken));
    if let Some(refusal) = cross_site::refuse(app, request, changes) {
        return refusal;
    }
    if matches!(route, Ok(Route::Keys(_))) {
        connection.affinity().prefer_core().await;
    } else {
        connection.affinity().prepare(Work::Long).await; // some of these handlers make slow system calls
    }
    if let Ok(route) = &route
        && !app.is_announced()
        && !is_for_monitoring(route)
        && let Err(error) = Box::pin(app.wait_until_announced()).await
    {
        return response::closing(unavailable(route, &error)); // the body was not read
    }
    // `quorate status` must be able to ask a member why it has not got its bootstrap yet.
    let is_exempt = matches!(route, Ok(Route::MemberStatus)) && app.member.history_id().is_none();
    let checked = Checked::of(app, request.headers()).filter(|_| !is_exempt);
    if let Some(refused) = checked.filter(|checked| checked.is_refused) {
        return Box::pin(misdirected(app, request, refused)).await;
    }
    let route = match route {
        Ok(route) if !matches!(route, Route::Keys(_)) => {
            Box::pin(rights::check(app, route, request, connection)).await
        }
        route => route,
    };
    let name = route.as_ref().map_or("other", Route::name);
    let is_for_keys = matches!(route, Ok(Route::Keys(_)));
    if !is_for_keys {
        connection.describe_request(name, b"", Instant::now());
    }
    let is_for_monitors = matches!(
        route,
        Ok(Route::Health | Route::Live(_) | Route::Ready(_) | Route::OkToStop | Route::Metrics)
    );
    let wanted = Wanted::of_request(app, &route, request, connection);
    let mut response = match route {
        Ok(Route::Keys(key)) => keys::handle(app, key, request, connection).await,
        Ok(_) if wanted.is_some_and(|wanted| wanted.is_other) => {
            Box::pin(wanted.expect("the guard has checked it").respond(app, request, connection)).await
        }
        Ok(Route::Members(route)) => Box::pin(members::handle(app, route, request, connection)).await,
        Ok(Route::Machines) => members::machines(app, request.headers(), connection),
        Ok(Route::Leader) => legacy::leader(app),
        Ok(Route::Admin(route)) => Box::pin(legacy::handle(app, route, request)).await,
        Ok(Route::StatsStore) => stats::store(app),
        Ok(Route::StatsSelf) => stats::member(app),
        Ok(Route::StatsLeader) => stats::leader(app),
        Ok(Route::Version) => status::version(app, request.headers()),
        Ok(Route::Health) => health::health(app, request.uri().query()),
        Ok(Route::Live(check)) => health::live(app, check.as_deref(), request.uri().query()),
        Ok(Route::Ready(check)) => health::ready(app, check.as_deref(), request.uri().query()),
        Ok(Route::OkToStop) => health::ok_to_stop(app),
        Ok(Route::MemberStatus) => {
            Box::pin(member_status::handle(app, request.uri().query(), Caller::of(request, connection))).await
        }
        Ok(Route::Metrics) => Box::pin(metrics::handle(app)).await,
        Ok(Route::LogLevel) => Box::pin(log_level::handle(app, request)).await,
        Ok(Route::DebugVars) => status::debug_vars(app),
        Ok(Route::DebugRequests) => requests::handle(app),
        Ok(Route::DebugV3(list)) => {
            Box::pin(v3_lists::handle(
                app,
                list,
                request.uri().query(),
                Caller::of(request, connection),
                connection.id(),
            ))
            .await
        }
        Ok(Route::Backup) if request.method() == Method::PUT => {
            backup::expect_next(app, request.uri().query())
        }
        Ok(Route::Backup) => Box::pin(backup::handle(app, request.uri().query())).await,
        Ok(Route::Archive) => {
            Box::pin(archive::handle(app, request.uri().query(), Caller::of(request, connection))).await
        }
        Ok(Route::Undo) => Box::pin(undo::handle(app, request, connection)).await,
        Ok(Route::Limits) => Box::pin(limits::handle(app, request.method(), request.uri().query())).await,
        Ok(Route::Auth(route)) => Box::pin(auth::handle(app, route, request, connection)).await,
        Ok(Route::Healing) => Box::pin(healing::handle(app, request.method(), request.uri().query())).await,
        Ok(Route::Upgrade) => Box::pin(upgrade::handle(app, request.method())).await,
        Ok(Route::Migration) => Box::pin(migration::handle(app, request, connection)).await,
        Ok(Route::NewToken) => Box::pin(discovery::new_token(app, request, connection)).await,
        Ok(Route::WebPage(path)) => web_page::handle(app, &path, request.method(), request.headers()),
        #[cfg(feature = "v3")]
        Ok(Route::Gateway) => Box::pin(v3::gateway::respond(app, request, connection)).await,
        #[cfg(not(feature = "v3"))]
        Ok(Route::Gateway) => response::not_routed(Rejection::NotFound, request.method()),
        Err(rejection) => response::not_routed(rejection, request.method()),
    };
    if !is_for_keys {
        app.counters.count_route(name, response.status());
    }
    if let Some(wanted) = wanted {
        wanted.confirm(&mut response);
    }
    if let Some(checked) = checked {
        checked.show(app, response.headers_mut());
    }
    if !request.body().is_end_stream() && !response.headers().contains_key(CONNECTION) {
        // The handler did not need the body, but the next request comes after it.
        if Box::pin(request_body::read(app, request, app.config.limits.max_body_bytes)).await.is_err() {
            response = response::closing(response);
        }
    }
    if is_for_monitors && app.config.diversion.as_ref().is_some_and(|it| it.is_detour()) {
        // The next request of this client may need another member.
        response = response::closing(response);
    }
    if let Some(cors) = cors {
        cors.add_to(response.headers_mut());
    }
    response
}

/// The response to a request for another cluster. It closes the connection, so that the client looks its name up again.
async fn misdirected(app: &App, request: &mut Request<Incoming>, refused: Checked) -> Response {
    // Closing with an unread body would reset the connection, and the client would not know the fate of its write.
    _ = request_body::read(app, request, app.config.limits.max_body_bytes).await;
    let mut response = response::closing(response::message(StatusCode::MISDIRECTED_REQUEST, REFUSAL));
    refused.show(app, response.headers_mut());
    response
}

/// Responds to a call of gRPC.
pub(super) async fn respond_to_call(
    app: &Arc<App>,
    request: Request<tonic::body::Body>,
    connection: &ConnectionState,
) -> hyper::Response<tonic::body::Body> {
    // As in etcd, `-host-whitelist` does not apply to other clients, which send any authority.
    if is_browser(request.headers()) && cross_site::refuse(app, &request, true).is_some() {
        return grpc_status::response(&Status::permission_denied(
            "this web page may not use the API; see -cors",
        ));
    }
    let wanted = Wanted::of_call(app, &request, connection);
    let checked = Checked::of(app, request.headers());
    let mut response = match wanted.filter(|wanted| wanted.is_other) {
        _ if checked.is_some_and(|checked| checked.is_refused) => {
            grpc_status::response(&Status::unavailable(REFUSAL))
        }
        Some(other) => {
            let answer = Box::pin(other.call(app, request, connection)).await;
            answer.unwrap_or_else(|status| grpc_status::response(&status))
        }
        #[cfg(feature = "v3")]
        None => v3::grpc::respond(app, request, connection).await,
        #[cfg(not(feature = "v3"))]
        None => grpc_status::response(&Status::unimplemented("this program has no v3 API")),
    };
    if let Some(wanted) = wanted {
        wanted.confirm(&mut response);
    }
    if let Some(checked) = checked {
        checked.show(app, response.headers_mut());
    }
    response
}

/// Serves a connection that has become a WebSocket.
#[cfg_attr(not(feature = "v3"), allow(unused_variables, clippy::unused_async, reason = "only v3 has them"))]
pub(super) async fn serve_upgraded(
    app: &Arc<App>,
    request: &Parts,
    stream: impl AsyncRead + AsyncWrite,
    connection: &ConnectionState,
) {
    #[cfg(feature = "v3")]
    v3::gateway::websocket::serve(app, request, stream, connection).await;
}

/// Whether the configuration offers this route on the port of this connection.
fn is_open(app: &App, route: &Route, connection: &ConnectionState) -> bool {
    match route {
        Route::Metrics | Route::Health | Route::Live(_) | Route::Ready(_) | Route::OkToStop => true,
        _ if connection.is_monitor() => false,
        Route::Keys(_) | Route::NewToken => app.config.apis.enable_v2,
        Route::Gateway => app.config.apis.enable_gateway,
        _ => true,
    }
}

/// Whether a request gets no response. Most clients of HTTP/1 only try another member after that.
pub(super) fn is_dropped(app: &App, request: &Request<Incoming>) -> bool {
    let needs_keys = |route: Route| matches!(route, Route::Gateway) || !is_for_monitoring(&route);
    app.waits_for_swap()
        && route(request.method(), request.uri().path(), request.uri().query()).is_ok_and(needs_keys)
}

/// Whether a request gets a response even before this member is announced.
fn is_for_monitoring(route: &Route) -> bool {
    match route {
        Route::StatsStore
        | Route::StatsSelf
        | Route::StatsLeader
        | Route::Version
        | Route::Health
        | Route::Live(_)
        | Route::Ready(_)
        | Route::OkToStop
        | Route::MemberStatus
        | Route::Metrics
        | Route::LogLevel
        | Route::DebugVars
        | Route::DebugRequests
        | Route::Gateway // waits itself, and has its own form of errors
        | Route::WebPage(_) => true,
        Route::Keys(_)
        | Route::Members(_)
        | Route::Machines
        | Route::Leader
        | Route::Admin(_)
        | Route::DebugV3(_)
        | Route::Backup
        | Route::Archive
        | Route::Undo
        | Route::Limits
        | Route::Healing
        | Route::Auth(_)
        | Route::Migration
        | Route::Upgrade
        | Route::NewToken => false,
    }
}

/// The response to a request for which this member was not announced in time.
fn unavailable(route: &Route, error: &BackendError) -> Response {
    match route {
        Route::Keys(_) => reply::backend_error(error),
        _ => response::message(StatusCode::SERVICE_UNAVAILABLE, &error.to_string()),
    }
}

#[cfg(test)]
#[test]
fn discovery_tokens_are_not_logged() {
    const TOKEN: &str = "0123456789abcdef0123456789abcdef";
    for (path, is_hidden) in [
        ("/TOKEN", true),
        ("//TOKEN/m1", true),
        ("/a/../TOKEN/m1/too/long", true),
        ("/%30TOKEN", true),
        ("/v2/keys/_etcd/registry/TOKEN", true),
        ("/v2/keys//%5fetcd/registry/TOKEN", true),
        ("/v2/keys/TOKEN", false),
        ("/v2/other", false),
    ] {
        let path = path.replace("%30TOKEN", &TOKEN.replacen('0', "%30", 1)).replace("TOKEN", TOKEN);
        assert_eq!(logged_path(&path) != path, is_hidden, "{path}");
        assert_eq!(logged_path(&path).contains(TOKEN), !is_hidden && path.contains(TOKEN), "{path}");
    }
    assert_eq!(logged_path(&format!("/{TOKEN}%zz")), "an invalid path");
}
