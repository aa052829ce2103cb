//! The rules that all calls share: deadlines, `hasleader`, the shutdown, and statistics.

use super::call::Call;
use super::error::Result;
use super::interruption::{Interruptions, WATCH};
use super::login_retry;
use super::messages::{Encoded, Format, Messages};
use super::methods::Method;
use crate::frontend::shared::access::Caller;
use crate::frontend::shared::app::App;
use crate::frontend::shared::gate;
use crate::frontend::shared::member_list::Origin;
use crate::frontend::shared::state::ConnectionState;
use crate::frontend::shared::statistics::calls::{CallType, ObservedCall};
use crate::member::BackendError;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, Stream, StreamExt as _, TryStreamExt as _};
use hyper::HeaderMap;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tonic::{Code, Status};

/// Starts a call, and returns its responses. Dropping them cancels it.
pub(super) async fn invoke(
    app: &Arc<App>,
    method: &Method,
    headers: &HeaderMap,
    connection: &ConnectionState,
    format: Format,
    requests: Messages<Bytes>,
) -> Result<Responses> {
    let call = begin(app, method, headers, connection, format).await?;
    let requests = if matches!(method.kind, CallType::BidiStream) {
        let cost = if method.path.ends_with("/LeaseKeepAlive") {
            gate::Cost::Heartbeat
        } else {
            gate::Cost::Request
        };
        at_rate(Arc::clone(app), call.caller.clone(), cost, requests)
    } else {
        requests
    };
    let timeout = headers.get("grpc-timeout").and_then(|value| parse_timeout(value.to_str().ok()?));
    let interruption = interruption(&call, method, timeout);
    let (observed, counter) = (Arc::clone(&call.observed), Arc::clone(&call.observed));
    let requests = requests.inspect_ok(move |request| counter.received(request.len())).boxed();
    let needs_leader = call.interruptions.needs_leader;
    let mut messages = (method.run)(call, requests);
    if login_retry::applies_to(method, headers) {
        let app = Arc::clone(app);
        messages = messages.map_err(move |status| login_retry::reword(&app, needs_leader, status)).boxed();
    }
    let is_unary = matches!(method.kind, CallType::Unary);
    Ok(Responses { messages: Some(messages), interruption, observed, is_unary })
}

/// Admits a call. The caller must run its service, and report the result to `observed`.
pub(super) async fn begin(
    app: &Arc<App>,
    method: &Method,
    headers: &HeaderMap,
    connection: &ConnectionState,
    format: Format,
) -> Result<Call> {
    let caller = Caller::of_v3(headers, connection);
    connection.assign(|| caller.known_user(app));
    let observed = Arc::new(match format {
        Format::Typed => ObservedCall::only_logged(app, method.path, method.kind, caller.address()),
        _ => ObservedCall::begin(app, method.path, method.kind, caller.address()),
    });
    if tracing::enabled!(target: "access", tracing::Level::DEBUG)
        && let Some(user) = caller.known_user(app)
    {
        observed.name_user(user);
    }
    let interruptions = Interruptions::of(method.path, headers);
    if let Err(mut status) = admit(app, method, interruptions.needs_leader).await {
        if login_retry::applies_to(method, headers) {
            status = login_retry::reword(app, interruptions.needs_leader, status);
        }
        observed.finish(status.code());
        return Err(status);
    }
    if !matches!(method.kind, CallType::BidiStream)
        && let Some(refusal) = gate::refuse_flood(app, &caller, gate::Cost::Request)
    {
        observed.finish(Code::ResourceExhausted);
        return Err(Status::resource_exhausted(refusal.await.to_string()));
    }
    let origin = method.lists_members().then(|| Origin::of(headers, connection)).flatten().map(Arc::new);
    Ok(Call {
        app: Arc::clone(app),
        caller,
        connection: connection.clone(),
        observed,
        format,
        interruptions,
        origin,
    })
}

/// Delays the messages of a stream that exceed the rate of its user.
fn at_rate(app: Arc<App>, caller: Caller, cost: gate::Cost, requests: Messages<Bytes>) -> Messages<Bytes> {
    let delayed = requests.and_then(move |request| {
        let delay = gate::delay_flood(&app, &caller, cost);
        async move {
            if let Some(delay) = delay {
                tokio::time::sleep(delay).await;
            }
            Ok(request)
        }
    });
    delayed.boxed()
}

async fn admit(app: &App, method: &Method, needs_leader: bool) -> Result<()> {
    if !app.is_announced() || (needs_leader && !app.member.has_found_leader()) {
        Box::pin(admit_during_start(app, method, needs_leader)).await?;
    }
    // A watch often arrives during an election, because its last member was the leader. etcd's Go client would
    // give it up after "no leader". So it gets the time that an open watch has.
    let awaits_election = method.path == WATCH;
    if needs_leader
        && (app.member.is_cut_off() || (app.member.status().condition.leader == 0 && !awaits_election))
    {
        return Err(BackendError::NoLeader.into());
    }
    Ok(())
}

/// etcd accepts no connection before it has a leader. So its clients never get "no leader" from a member that
/// starts, and its Go client gives a watch up after this error.
async fn admit_during_start(app: &App, method: &Method, needs_leader: bool) -> Result<()> {
    if method.path.starts_with("/grpc.health.") {
        return Ok(());
    }
    let is_stream = matches!(method.kind, CallType::BidiStream);
    let admitted = async {
        if !app.is_announced() {
            app.wait_until_announced().await?;
        }
        if !needs_leader || app.member.has_found_leader() {
            Ok(())
        } else if is_stream || app.member.refusal().is_some() {
            // A keep-alive must not wait here, because another member may be able to answer it.
            Err(BackendError::NoLeader)
        } else {
            app.hold_until(app.member.found_leader()).await
        }
    };
    admitted.await.map_err(|error| match error {
        BackendError::NoLeader if is_stream => {
            Status::unavailable("etcdserver: this member has not found a leader since its start, ask another")
        }
        error => error.into(),
    })
}

/// Returns a future that waits for a reason to end a long call.
fn interruption(
    call: &Call,
    method: &Method,
    timeout: Option<Duration>,
) -> Option<BoxFuture<'static, Status>> {
    // Watches end themselves, because they first tell the client where to resume.
    let ends_itself = method.path == WATCH;
    // Calls that do not wait end within the timeout for requests.
    if !method.waits || (ends_itself && timeout.is_none()) {
        return None;
    }
    let (app, connection, reasons) = (Arc::clone(&call.app), call.connection.clone(), call.interruptions);
    Some(Box::pin(async move {
        tokio::select! {
            reason = reasons.wait(&app, &connection), if !ends_itself => reason.into(),
            () = tokio::time::sleep(timeout.unwrap_or_default()), if timeout.is_some() => {
                Status::deadline_exceeded("context deadline exceeded")
            }
        }
    }))
}

/// Parses the header `grpc-timeout`: a number and a unit.
fn parse_timeout(text: &str) -> Option<Duration> {
    let (count, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let unit = match unit {
        "H" => Duration::from_secs(3600),
        "M" => Duration::from_secs(60),
        "S" => Duration::from_secs(1),
        "m" => Duration::from_millis(1),
        "u" => Duration::from_micros(1),
        "n" => Duration::from_nanos(1),
        _ => return None,
    };
    unit.checked_mul(count.parse().ok()?)
}

/// The encoded responses of a call, one or more in each item. Nothing follows an error.
pub(super) struct Responses {
    /// `None` after the end.
    messages: Option<Messages<Encoded>>,
    interruption: Option<BoxFuture<'static, Status>>,
    observed: Arc<ObservedCall>,
    is_unary: bool,
}

impl Responses {
    fn finish(&mut self, code: Code) {
        self.observed.finish(code);
        self.messages = None;
    }
}

impl Stream for Responses {
    type Item = Result<Bytes>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let this = self.get_mut();
        let Some(messages) = &mut this.messages else { return Poll::Ready(None) };
        let next = match this.interruption.as_mut().map(|reason| reason.poll_unpin(context)) {
            Some(Poll::Ready(status)) => Some(Err(status)),
            _ => ready!(messages.poll_next_unpin(context)),
        };
        match &next {
            Some(Ok(encoded)) => {
                this.observed.sent(encoded.count, encoded.bytes.len());
                if this.is_unary {
                    this.finish(Code::Ok);
                }
            }
            Some(Err(status)) => this.finish(status.code()),
            None => this.finish(Code::Ok),
        }
        Poll::Ready(next.map(|next| next.map(Encoded::into_bytes)))
    }
}

#[cfg(test)]
#[test]
fn timeouts_have_a_number_and_a_unit() {
    for (text, millis) in [("2S", 2000), ("1H", 3_600_000), ("1M", 60_000), ("7m", 7), ("5000u", 5)] {
        assert_eq!(parse_timeout(text), Some(Duration::from_millis(millis)), "{text}");
    }
    for text in ["", "S", "5", "-1S", "1é", "99999999999H"] {
        assert_eq!(parse_timeout(text), None, "{text}");
    }
}
