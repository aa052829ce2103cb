//! `/v2/backup`: sends all keys in the format of [`crate::transfer::backup`], and notes when the next backup is due.

use super::parameters::{Failure, Parameters};
use crate::frontend::http::chunks::Aborted;
use crate::frontend::http::response::{self, Content, Response};
use crate::frontend::shared::app::App;
use crate::frontend::shared::download::{self, Sender, TooSlow};
use crate::member::{Consistency, Metrics, View};
use crate::transfer::backup::{BackupStream, OMITTED_HEADER};
use crate::transfer::tokens::{self, Tokens};
use bytes::Bytes;
use futures_util::{Stream, TryStreamExt as _};
use hyper::StatusCode;
use std::io;
use std::sync::atomic::Ordering;
use std::time::UNIX_EPOCH;

/// Whether a request is for a backup of the member's own state, which may be old.
pub(crate) fn reads_own_state(query: Option<&str>) -> bool {
    query == Some("quorum=false")
}

/// Sends a backup. It contains all writes that were acknowledged before the request, unless the
/// query is `quorum=false`.
pub(crate) async fn handle(app: &App, query: Option<&str>) -> Response {
    let consistency = match query.unwrap_or("") {
        "" | "quorum=true" => Consistency::Linearizable,
        "quorum=false" => Consistency::Local,
        _ => {
            return response::plain_error(
                StatusCode::BAD_REQUEST,
                "the only parameter is quorum=true|false\n",
            );
        }
    };
    let view = match app.member.refusal() {
        Some(refusal) => Err(refusal),
        None => app.member.read(consistency).await,
    };
    let view = match view {
        Ok(view) => view,
        Err(error) => return response::plain_error(StatusCode::SERVICE_UNAVAILABLE, format!("{error}\n")),
    };
    let needs_login = view.summary.auth.enabled;
    let mut response = match begin(app, &view, Tokens::of_download(needs_login))
        .and_then(|backup| send(app, &view, backup))
    {
        Ok(response) => response,
        Err(error) => return response::plain_error(StatusCode::SERVICE_UNAVAILABLE, format!("{error}\n")),
    };
    if !needs_login && let Some(text) = omitted(&view).and_then(|text| text.parse().ok()) {
        response.headers_mut().insert(OMITTED_HEADER, text);
    }
    response
}

/// A scheduled backup is on its disk, and the next one follows in `every` seconds. Only the client knows both.
pub(crate) fn expect_next(app: &App, query: Option<&str>) -> Response {
    match Parameters::parse(query, &["every"]).and_then(|given| given.get::<u64>("every")) {
        Ok(Some(seconds)) => {
            let now = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
            app.counters.backup_due.store(now.saturating_add(seconds), Ordering::Relaxed);
            response::message(StatusCode::OK, "the next backup is expected")
        }
        Ok(None) => Failure::invalid("the parameter every is missing").respond(),
        Err(failure) => failure.respond(),
    }
}

pub(super) fn write_metrics(metrics: &mut Metrics, app: &App) {
    let due = app.counters.backup_due.load(Ordering::Relaxed);
    metrics.gauges(
        "quorate_backup_due_timestamp_seconds",
        "When the next backup is due, in seconds since 1970. Missing until `quorate backup --every` has reported to this member.",
        (due > 0).then(|| (vec![], due as f64)),
    );
}

/// Describes what a backup without a login lacks.
fn omitted(view: &View) -> Option<String> {
    let (users, roles) = (view.summary.auth.users.len(), view.summary.auth.roles.len());
    let of_auth = (users + roles > 0).then(|| format!("{users} users and {roles} roles"));
    let of_service = tokens::exist(&view.store).then(|| "the discovery tokens".to_owned());
    of_auth.into_iter().chain(of_service).reduce(|first, second| format!("{first}, and {second}"))
}

pub(crate) fn begin(app: &App, view: &View, tokens: Tokens) -> io::Result<BackupStream> {
    if view.summary.migration.as_ref().is_some_and(|migration| !migration.is_finished()) {
        // The TTLs of the copy are not final.
        return Err(io::Error::other(
            "this cluster copies the keys of an etcd; back it up after the cut-over",
        ));
    }
    Ok(BackupStream::new(view, &app.member, tokens))
}

/// Starts to send a backup of `view`, or of a later state.
pub(super) fn send(app: &App, view: &View, backup: BackupStream) -> io::Result<Response> {
    let chunks = encode(app, view, backup)?;
    Ok(response::octets(Content::Stream(reqwest::Body::wrap_stream(chunks.map_err(|_| Aborted)))))
}

pub(crate) fn encode(
    app: &App,
    view: &View,
    mut backup: BackupStream,
) -> io::Result<impl Stream<Item = Result<Bytes, TooSlow>> + use<>> {
    let encode = move |send: Sender<'_, Bytes>| {
        std::iter::from_fn(|| backup.next_chunk()).map(Some).try_for_each(send)
    };
    download::start(app, view, Box::new(encode))
}
