//! Starts watches: `GET /v2/keys/...?wait=true`. `extensions` describes the options that etcd does
//! not have.

use super::event_stream;
use super::fields::number;
use super::render;
use super::reply::{self, Indexes};
use super::watch_body::{self, Extras, Format, Step, WatchBody};
use crate::frontend::http::response::{Content, Response};
use crate::frontend::shared::access::{Caller, Refusal, WatchGuard};
use crate::frontend::shared::app::App;
use crate::frontend::shared::statistics::counters::WatcherCount;
use crate::frontend::shared::{gate, resuming};
use crate::member::{Watch, WatchItem, WatchRequest};
use crate::store::{ErrorCode, StoreError};
use hyper::header::{HeaderValue, TE, TRAILER};
use hyper::{HeaderMap, StatusCode};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::Duration;
use tokio::time::Instant;

/// What a watch needs of the headers of its request.
pub(crate) struct WatchHeaders {
    accepts_event_stream: bool,
    /// The index up to which a browser has received all events.
    last_event_id: Result<Option<u64>, StoreError>,
    /// Whether the client sends `TE: trailers`.
    accepts_trailers: bool,
    resumes: bool,
}

impl WatchHeaders {
    pub(crate) fn of(headers: &HeaderMap) -> Self {
        let is_trailers = |value: &HeaderValue| {
            let text = value.to_str().unwrap_or_default();
            text.split(',').any(|item| item.trim().eq_ignore_ascii_case("trailers"))
        };
        let id = headers.get(event_stream::LAST_EVENT_ID).filter(|id| !id.is_empty());
        Self {
            accepts_event_stream: event_stream::is_accepted(headers),
            last_event_id: number(ErrorCode::IndexNaN, "Last-Event-ID", id.map(HeaderValue::as_bytes)),
            accepts_trailers: headers.get_all(TE).iter().any(is_trailers),
            resumes: resuming::resumes_streams(headers),
        }
    }
}

/// Responds to `wait=true`.
pub(crate) async fn handle(
    app: &App,
    caller: &Caller,
    mut request: WatchRequest,
    timeout: Option<Duration>,
    headers: WatchHeaders,
) -> Response {
    let is_event_stream = headers.accepts_event_stream;
    if is_event_stream {
        request.stream = true;
        match headers.last_event_id {
            Ok(Some(seen)) => request.since = seen.saturating_add(1),
            Ok(None) => {}
            Err(error) => return reply::error(&error),
        }
    }
    let format = match (is_event_stream, request.stream) {
        (true, _) => Format::EventStream,
        (false, true) => Format::Lines,
        (false, false) => Format::Single,
    };
    let guard = match gate::watch_path(app, caller, &request).await {
        Ok(guard) => guard,
        Err(refusal) => return refusal.respond_for_key(),
    };
    let deadline = timeout.map(|timeout| Instant::now() + timeout);
    let since = request.since;
    let watch = match app.member.watch(request) {
        Ok(watch) => watch,
        Err(error) if is_event_stream => {
            // A web page can read an error only if it is an event.
            let body = Content::Full(event_stream::error(&error));
            return reply::event_stream(Indexes::of(&app.member.summary(), error.index), body);
        }
        Err(error) => return reply::error(&error),
    };
    let count = WatcherCount::new(&app.counters);
    if let (Some(deadline), Format::Single) = (deadline, format) {
        return wait_for_event(app, watch, guard, deadline).await;
    }
    let trailer = format == Format::Single && headers.accepts_trailers;
    let options = StreamOptions { since, deadline, trailer, resumes: headers.resumes };
    stream_events(app, watch, (guard, count), format, options)
}

/// Waits for an event or the deadline before it responds, so that the headers contain the index at
/// the end of the watch.
async fn wait_for_event(app: &App, watch: Watch, mut guard: WatchGuard, deadline: Instant) -> Response {
    let mut next = watch_body::next_step(watch, Some(deadline));
    let step = std::future::poll_fn(|context| match next.as_mut().poll(context) {
        // The connection polls this future when the server shuts down.
        Poll::Pending if app.closing.load(Ordering::Relaxed) => Poll::Ready(Step::Item(None)),
        poll => poll.map(|(_, step)| step),
    });
    let step = step.await;
    let summary = app.member.summary();
    let event = match &step {
        Step::Item(Some(WatchItem::Event(event))) => Some(&*event.event),
        _ => None,
    };
    if !guard.allows(event) {
        return Refusal::Denied.respond_for_key();
    }
    let (index, body) = match step {
        Step::Item(Some(WatchItem::Event(event))) => (summary.index, watch_body::line(&event)),
        Step::Idle(seen) => (seen, render::timeout(seen)),
        Step::Item(Some(WatchItem::Lagged { delivered })) => {
            return reply::error(&watch_body::lagged_error(delivered));
        }
        Step::Item(None) => {
            let error = StoreError::new(ErrorCode::RaftInternal, "etcdserver: server stopped", 0);
            return reply::error(&error);
        }
    };
    reply::keys(StatusCode::OK, Indexes::of(&summary, index), Content::Full(body))
}

struct StreamOptions {
    /// The `waitIndex` of the client; 0 if it has none.
    since: u64,
    deadline: Option<Instant>,
    /// Whether the response ends with a trailer.
    trailer: bool,
    /// Whether the client continues at another member after an abort.
    resumes: bool,
}

/// Responds immediately. The body sends events when they happen.
fn stream_events(
    app: &App,
    watch: Watch,
    (guard, count): (WatchGuard, WatcherCount),
    format: Format,
    StreamOptions { since, deadline, trailer, resumes }: StreamOptions,
) -> Response {
    let registered = watch.registered_index();
    let indexes = Indexes::of(&app.member.summary(), registered);
    let is_event_stream = format == Format::EventStream;
    let extras = (is_event_stream || trailer || resumes || deadline.is_some()).then(|| {
        let seen = if since == 0 { registered } else { since - 1 };
        let member = app.member.clone();
        let current_index = move || member.summary().index;
        Box::new(Extras {
            first_message: is_event_stream.then(|| event_stream::first_message(seen)),
            first_index: seen,
            deadline,
            keep_alive: is_event_stream.then_some(app.config.timeouts.keep_alive),
            trailer: trailer.then(|| Box::new(current_index) as Box<_>),
            cut_off: resumes.then(|| Box::pin(sent_away(app, seen)) as _),
        })
    });
    let body = WatchBody::new(watch, guard, format, extras, Arc::clone(&app.closing), count);
    if is_event_stream {
        return reply::event_stream(indexes, Content::Watch(Box::new(body)));
    }
    let mut response = reply::keys(StatusCode::OK, indexes, Content::Watch(Box::new(body)));
    if trailer {
        response.headers_mut().insert(TRAILER, HeaderValue::from_static("X-Etcd-Index"));
    }
    response
}

/// Waits until the client should go to another member, where it will ask for the events after `seen`.
/// If the history no longer has those, the watch stays, because it has missed nothing here.
fn sent_away(app: &App, seen: u64) -> impl Future<Output = ()> + Send + use<> {
    let (cut_off, member) = (resuming::cut_off(app), app.member.clone());
    async move {
        cut_off.await;
        if seen.saturating_add(1) < member.summary().first_event_index {
            std::future::pending::<()>().await;
        }
    }
}
