//! Requests for keys during a migration from an etcd. See [`crate::transfer::migration`] for the reasons.
//!
//! Both clusters check the rights of the client, each with its own users, unless it logs in by
//! certificate (`delegate`). Watches read the copy without asking the etcd. See `Etcd::check`, which
//! prevents that they show more than the etcd.

use super::check::check_request;
use super::params::{self, KeysMethod, KeysRequest};
use super::serve::{read_form, release_head, serve};
use super::watch::{self, WatchHeaders};
use super::{delegate, reply};
use crate::auth::Access;
use crate::frontend::http::headers::{ETCD_INDEX, RAFT_INDEX, RAFT_TERM};
use crate::frontend::http::incoming::Incoming;
use crate::frontend::http::response::{Content, Response};
#[cfg(test)]
use crate::frontend::http::route::{Route, route};
use crate::frontend::shared::access::{Caller, Permit, Refusal};
use crate::frontend::shared::app::App;
use crate::frontend::shared::state::ConnectionState;
use crate::member::long_work::Work;
use crate::member::{BackendError, Consistency, WatchRequest};
use crate::replica::{Migration, MigrationPhase};
use crate::store::{ErrorCode, Key, StoreError};
use crate::text::go::IN_KEY;
use crate::transfer::migration::{
    EtcdError, EtcdRequest, SOURCE_LOST, has_lost_source, index_of, keep_hidden, read_body,
};
use hyper::header::{AUTHORIZATION, CONTENT_LENGTH, CONTENT_TYPE};
use hyper::{Request, Uri};
use percent_encoding::percent_encode;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// How long a request waits for the end of a cut-over.
const HOLD_TIMEOUT: Duration = Duration::from_secs(30);

/// How often a waiting request looks for the end of a cut-over.
const HOLD_INTERVAL: Duration = Duration::from_millis(10);

/// Maximum size of a response from which something may have to be removed, in bytes.
const FILTERED_BYTES_MAX: usize = 32 << 20;

/// Responds with the answer of the etcd, or serves the request here if the migration has ended.
pub(super) async fn handle(
    app: &App,
    key: Key,
    request: &mut Request<Incoming>,
    connection: &ConnectionState,
) -> Response {
    connection.affinity().prepare(Work::Long).await;
    let caller = Caller::of(request, connection);
    let path_and_query = path_and_query(&key, request.uri());
    let form = match read_form(app, request, connection).await {
        Ok(form) => form,
        Err(error) => return *error,
    };
    let query = request.uri().query().unwrap_or("");
    let parsed = match params::parse(KeysMethod::of(request.method()), key, query, &form) {
        Ok(KeysRequest::Watch { watch, timeout }) => {
            connection.begin_watch();
            let headers = WatchHeaders::of(request.headers());
            release_head(request);
            return watch_copy(app, &caller, watch, timeout, headers).await;
        }
        Ok(parsed) => parsed,
        Err(error) => return reply::error(&error),
    };
    let authorization = request.headers().get(AUTHORIZATION).filter(|header| !header.is_empty()).cloned();
    // Without a password, the etcd may grant more permissions than the client has (`delegate`).
    let passwordless = match check_request(app, &caller, &parsed).await {
        Ok(permit) => permit.filter(|_| authorization.is_none()),
        Err(refusal) => return refusal.respond_for_key(),
    };
    let method = request.method().clone();
    let outgoing = if passwordless.is_some() {
        delegate::request(method, path_and_query.split('?').next().unwrap_or_default(), &parsed)
    } else {
        let content_type = request.headers().get(CONTENT_TYPE).cloned();
        EtcdRequest { method, path_and_query, content_type, authorization, body: form }
    };
    let is_delegated = passwordless.as_ref().is_some_and(|permit| permit.user().is_some());
    match forward(app, parsed.key(), outgoing, is_delegated).await {
        Ok(Some(Ok(answer))) => match passwordless.filter(|permit| !shows_all(permit, &parsed)) {
            Some(permit) => respond_filtered(app, connection, answer, &parsed, &permit).await,
            None => respond(answer),
        },
        Ok(Some(Err(error))) => unavailable(&error),
        Ok(None) => serve(app, parsed, request, &caller, connection).await,
        Err(error) => reply::backend_error(&error),
    }
}

/// The URL of a key without the address. It contains the key in its standard form: the client's path
/// could mean another route to the etcd, for example because of a backslash.
fn path_and_query(key: &Key, uri: &Uri) -> String {
    let mut url = "/v2/keys".to_owned();
    url.extend(percent_encode(key.as_bytes(), IN_KEY));
    if uri.path().ends_with('/') && !key.is_root() {
        url.push('/');
    }
    if let Some(query) = uri.query() {
        url.push('?');
        url.push_str(query);
    }
    url
}

/// Returns the answer of the etcd, or `None` if it does not count because the cluster has taken
/// over. If `is_delegated`, sends the request as the user of `--from`.
async fn forward(
    app: &App,
    key: &Key,
    mut request: EtcdRequest,
    is_delegated: bool,
) -> Result<Option<Result<reqwest::Response, EtcdError>>, BackendError> {
    let mut migration = app.member.summary().migration.clone();
    if migration.as_ref().is_some_and(|migration| migration.phase() == MigrationPhase::CuttingOver) {
        migration = after_cut_over(app).await?;
    }
    let Some(migration) = migration.filter(|migration| !migration.is_finished()) else { return Ok(None) };
    let answer = async {
        // Reads would miss the keys, and the cut-over would drop the writes.
        if has_lost_source(&migration) {
            return Err(EtcdError::Unsuitable(SOURCE_LOST));
        }
        let etcd = app.forwarder.etcd(&migration.from, &migration.authorization)?;
        if is_delegated {
            request.authorization = etcd.authorization();
        }
        let answer = etcd.send(&request).await?;
        Box::pin(keep_hidden(&app.member, &etcd, key, answer.status().is_success())).await;
        Ok(answer)
    };
    let answer = answer.await;
    let is_write = request.is_write();
    let written = match &answer {
        Ok(answer) if is_write && answer.status().is_success() => index_of(answer).ok(),
        _ => None,
    };
    // The etcd may have applied such a write, so it must not be repeated here.
    let is_uncertain = is_write
        && match &answer {
            Ok(answer) => answer.status().is_server_error(),
            Err(error) => matches!(error, EtcdError::Uncertain(_)),
        };
    if let Some(index) = written {
        app.forwarder.add_write(index);
    }
    let now = after_cut_over(app).await?;
    if let Some(finished) = now.filter(|migration| migration.is_finished())
        && !is_uncertain
        && written.is_none_or(|index| index > finished.last_index)
    {
        return Ok(None);
    }
    Ok(Some(answer))
}

/// Waits while a cut-over is in progress, and returns the migration. The read is linearizable, so
/// it sees a cut-over that ended before the call.
async fn after_cut_over(app: &App) -> Result<Option<Arc<Migration>>, BackendError> {
    let deadline = Instant::now() + HOLD_TIMEOUT;
    loop {
        let migration = app.member.read(Consistency::Linearizable).await?.summary.migration.clone();
        if migration.as_ref().is_none_or(|migration| migration.phase() != MigrationPhase::CuttingOver) {
            return Ok(migration);
        }
        if Instant::now() >= deadline {
            return Err(BackendError::Timeout);
        }
        tokio::time::sleep(HOLD_INTERVAL).await;
    }
}

/// Whether the client may read everything that the response can contain.
fn shows_all(permit: &Permit, request: &KeysRequest) -> bool {
    permit.allows(Access::Read, request.key().as_bytes(), false)
        && (matches!(request, KeysRequest::Write { .. }) || permit.shows_all_below(request.key()))
}

fn respond(answer: reqwest::Response) -> Response {
    head_of(&answer).map(|()| Content::Stream(answer.into()))
}

async fn respond_filtered(
    app: &App,
    connection: &ConnectionState,
    answer: reqwest::Response,
    request: &KeysRequest,
    permit: &Permit,
) -> Response {
    let mut head = head_of(&answer);
    head.headers_mut().remove(CONTENT_LENGTH);
    let body = match read_body(answer, FILTERED_BYTES_MAX).await {
        Ok(body) if body.is_empty() || head.status().is_server_error() => Some(body),
        Ok(body) => {
            let (request, permit) = (request.clone(), permit.clone());
            let filter = move |_: &_| {
                let is_visible = |path: &_| permit.allows(Access::Read, path, false);
                Ok::<_, BackendError>(delegate::visible_part(&request, &body, is_visible))
            };
            app.compute(connection, Work::Long, filter).await.ok().flatten()
        }
        Err(error) => return unavailable(&error),
    };
    body.map_or_else(|| Refusal::Denied.respond_for_key(), |body| head.map(|()| Content::Full(body.into())))
}

fn head_of(answer: &reqwest::Response) -> hyper::Response<()> {
    let mut response = hyper::Response::new(());
    *response.status_mut() = answer.status();
    for name in [CONTENT_TYPE, CONTENT_LENGTH, ETCD_INDEX, RAFT_INDEX, RAFT_TERM] {
        if let Some(value) = answer.headers().get(&name) {
            response.headers_mut().insert(name, value.clone());
        }
    }
    response
}

fn unavailable(error: &EtcdError) -> Response {
    reply::error(&StoreError::new(ErrorCode::RaftInternal, error.to_string(), 0))
}

/// Watches the copy. It may be a moment behind what the client has read from the etcd, so the
/// indexes of the response are those of the etcd.
async fn watch_copy(
    app: &App,
    caller: &Caller,
    mut request: WatchRequest,
    timeout: Option<Duration>,
    headers: WatchHeaders,
) -> Response {
    let migration = app.member.summary().migration.clone().filter(|migration| !migration.is_finished());
    let index = async {
        let migration = migration?;
        let etcd = app.forwarder.etcd(&migration.from, &migration.authorization).ok()?;
        let index = etcd.index(false).await.ok()?;
        Box::pin(keep_hidden(&app.member, &etcd, &request.key, false)).await;
        Some(index)
    };
    let index = index.await;
    // The copy also serves watches while the etcd does not answer.
    let index = index.unwrap_or(0);
    if request.since == 0 && index > 0 {
        request.since = index + 1;
    }
    let mut response = watch::handle(app, caller, request, timeout, headers).await;
    if response.status().is_success() && index > app.member.summary().index {
        response.headers_mut().insert(ETCD_INDEX, index.into());
    }
    response
}

#[cfg(test)]
#[test]
fn the_path_contains_only_the_key() {
    for (path, expected) in [
        ("/v2/keys/a%20b/?wait=false", "/v2/keys/a%20b/?wait=false"),
        ("/%762/keys/a", "/v2/keys/a"),
        ("/v2/keys/..\\..\\members", "/v2/keys/..%5C..%5Cmembers"),
        ("/v2/keys", "/v2/keys/"),
        ("/v2/keys/", "/v2/keys/"),
    ] {
        let uri: Uri = path.parse().unwrap();
        let Ok(Route::Keys(key)) = route(&hyper::Method::GET, uri.path(), uri.query()) else {
            panic!("{path}")
        };
        assert_eq!(path_and_query(&key, &uri), expected);
    }
}
