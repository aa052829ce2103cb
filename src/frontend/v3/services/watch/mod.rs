//! The service Watch: many watches on one stream.
//!
//! The member orders events and progress. This module takes items only when the client reads, and
//! answers them in their order, so progress cannot overtake an event.

mod delivery;
mod ending;

use crate::auth::Access;
use crate::frontend::shared::access::{Permit, WaitingPermit};
use crate::frontend::shared::client_memory::Reserved;
use crate::frontend::shared::resuming;
use crate::frontend::shared::statistics::counters::WatcherCount;
use crate::frontend::v3::call::Call;
use crate::frontend::v3::error::{self, Result};
use crate::frontend::v3::interruption::Interruption;
use crate::frontend::v3::messages::{Encoded, Messages};
use crate::frontend::v3::responder::memory_bytes;
use crate::member::long_work::Work;
use crate::member::{BackendError, Consistency, Handle, WatchStream};
use crate::proto::v3::etcdserverpb::{self as pb, WatchResponse};
use crate::store::v3::{Error, KeyRange, WatchItem};
use bytes::Bytes;
use delivery::{BUFFER_BYTES, Delivery, Options, Rendered, response};
use ending::{Ending, Resumption};
use futures_util::future::BoxFuture;
use futures_util::{StreamExt as _, stream};
use pb::watch_request::RequestUnion;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Interval, MissedTickBehavior};
use tonic::{Code, Status};

/// The id in responses that belong to no single watch.
const NO_ID: i64 = -1;

/// The minimum of etcd.
const PROGRESS_INTERVAL_MIN: Duration = Duration::from_millis(100);
/// Keeps the timer from overflowing.
const PROGRESS_INTERVAL_MAX: Duration = Duration::from_hours(365 * 24);

/// Estimated memory of a watch without its keys, here and in the member, in bytes.
const WATCH_BYTES: usize = 1024;

/// Completes when the member ends the stream.
type Interrupted = BoxFuture<'static, Interruption>;

fn interruption(call: &Call) -> Interrupted {
    let (app, connection, reasons) = (Arc::clone(&call.app), call.connection.clone(), call.interruptions);
    Box::pin(async move { reasons.wait(&app, &connection).await })
}

pub(crate) fn watch(call: Call, requests: Messages<pb::WatchRequest>) -> Messages<Encoded> {
    let interval =
        call.app.config.timeouts.watch_progress_interval.clamp(PROGRESS_INTERVAL_MIN, PROGRESS_INTERVAL_MAX);
    let mut progress_timer = tokio::time::interval(interval);
    progress_timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
    progress_timer.reset();
    let interrupted = interruption(&call);
    let session = Box::new(Session {
        items: call.app.member.watch_v3(),
        call,
        // The watches continue after the last request.
        requests: requests.chain(stream::pending()).boxed(),
        watches: HashMap::new(),
        next_id: 0,
        progress_timer,
        unsent: None,
        ending: None,
    });
    let responses = stream::unfold((session, interrupted), |(mut session, mut interrupted)| async {
        Some((session.next(&mut interrupted).await, (session, interrupted)))
    });
    responses.boxed()
}

struct Session {
    call: Call,
    requests: Messages<pb::WatchRequest>,
    items: WatchStream,
    watches: HashMap<i64, Watch>,
    next_id: i64,
    progress_timer: Interval,
    /// Comes before all further items and requests.
    unsent: Option<Delivery>,
    /// Replaces all further deliveries, items and requests.
    ending: Option<Box<Ending>>,
}

struct Watch {
    options: Options,
    /// Whether the request had no `range_end`.
    is_single: bool,
    /// Whether it got no event since the last tick of the progress timer.
    is_idle: bool,
    resumption: Resumption,
    permit: WaitingPermit,
    _counted: (WatcherCount, Reserved),
}

impl Watch {
    /// Whether its user still has the right to its keys.
    fn may_read(&mut self, member: &Handle, keys: &KeyRange) -> bool {
        let end = if self.is_single { b"" } else { keys.end().map_or(&b"\0"[..], |end| end) };
        self.permit.still(member, |permit| permit.allows_range(Access::Read, keys.start(), end))
    }
}

impl Session {
    /// Waits for a response. The further ones of a small delivery share its buffer.
    async fn next(&mut self, interrupted: &mut Interrupted) -> Result<Encoded> {
        let mut buffer = Encoded::default();
        while buffer.bytes.len() < BUFFER_BYTES {
            tokio::task::coop::consume_budget().await;
            let may_wait = buffer.count == 0;
            let response = if let Some(ending) = &mut self.ending {
                match ending.next_response(&self.call) {
                    None if may_wait => return Err(ending.status.clone()),
                    None => break,
                    response => response,
                }
            } else {
                match self.unsent.take_if(|next| next.is_small || may_wait) {
                    Some(delivery) => self.deliver(delivery, &mut buffer).await?,
                    None if may_wait => self.wait_unless(interrupted).await?,
                    None => break,
                }
            };
            if let Some(response) = response {
                buffer.push(&response, &self.call.format)?;
            }
        }
        Ok(buffer)
    }

    /// Runs only between deliveries. So no progress notification comes between the fragments of a
    /// revision, where a client would take it for the last one.
    async fn wait_unless(&mut self, interrupted: &mut Interrupted) -> Result<Option<WatchResponse>> {
        let reason = tokio::select! {
            biased;
            reason = &mut *interrupted => reason,
            response = self.wait() => return response,
        };
        if reason != Interruption::CutOff || self.can_move() {
            self.end(reason.into());
        } else if self.call.interruptions.needs_leader {
            // This client prefers an error to silence.
            self.end(Interruption::NoLeader.into());
        } else {
            // The stream stays open, as in etcd.
            *interrupted = interruption(&self.call);
        }
        Ok(None)
    }

    /// Whether all watches can continue at another member.
    fn can_move(&self) -> bool {
        let summary = self.call.app.member.summary();
        self.watches.values().all(|watch| watch.resumption.is_safe(summary.oldest_revision, summary.revision))
    }

    /// Ends the stream with an error after which the client resumes its watches.
    fn end(&mut self, status: Status) {
        let (taken, unsent) = (self.items.taken_revisions(), self.unsent.take());
        let resumption = |id| self.watches.get(&id).map(|watch| watch.resumption);
        self.ending = Some(Box::new(Ending::new(status, taken, unsent.as_ref(), resumption)));
    }

    /// Handles the next request, item or tick. If this is cancelled, it has changed no watch.
    async fn wait(&mut self) -> Result<Option<WatchResponse>> {
        Ok(tokio::select! {
            Some(request) = self.requests.next() => Box::pin(self.on_request(request?)).await?,
            item = self.items.next() => {
                let stopped = || self.call.app.member.refusal().unwrap_or(BackendError::Stopped);
                let item = item.ok_or_else(stopped)?;
                self.on_item(item)
            }
            _ = self.progress_timer.tick() => {
                self.notify_idle_watches();
                None
            }
        })
    }

    async fn on_request(&mut self, request: pb::WatchRequest) -> Result<Option<WatchResponse>> {
        Ok(match request.request_union {
            Some(RequestUnion::CreateRequest(request)) => match self.create(&request).await {
                Ok(response) => Some(response),
                Err(status) if status.code() == Code::DataLoss => return Err(status),
                // The client continues on another member.
                Err(status) if status.code() == Code::Unavailable => {
                    self.end(status);
                    None
                }
                Err(status)
                    if status.code() == Code::Unauthenticated
                        && !self.watches.is_empty()
                        && self.can_move() =>
                {
                    self.end(error::login_ended());
                    None
                }
                Err(status) => Some(self.refusal(&reason(&status))),
            },
            Some(RequestUnion::CancelRequest(request)) => self.cancel(request.watch_id, String::new()),
            Some(RequestUnion::ProgressRequest(_)) => {
                self.items.request_progress(None, self.call.app.member.summary().revision);
                None
            }
            None => None,
        })
    }

    async fn create(&mut self, request: &pb::WatchCreateRequest) -> Result<WatchResponse> {
        if request.start_revision < 0 {
            return Ok(self.refusal(&Error::Compacted.to_string()));
        }
        if self.call.interruptions.resumes && self.watches.is_empty() {
            resuming::await_revision(&self.call.app, request.start_revision - 1).await;
        }
        // Copies, because slices would keep the whole buffer of the request.
        let key = Bytes::copy_from_slice(if request.key.is_empty() { b"\0" } else { &request.key });
        let range_end = Bytes::copy_from_slice(&request.range_end);
        self.call.count_key(&key);
        let is_allowed = |permit: &Permit| permit.allows_range(Access::Read, &key, &range_end);
        let (view, permit) = self.call.read(Consistency::Local, &is_allowed).await?;
        let (is_single, key_bytes) = (range_end.is_empty(), 2 * key.len() + range_end.len());
        let keys = KeyRange::new(key, range_end);
        if keys.is_empty() {
            return Ok(self.refusal("mvcc: watcher range is empty"));
        }
        let memory = self.call.reserve(WATCH_BYTES + key_bytes)?;
        let id = if request.watch_id == 0 { self.free_id() } else { request.watch_id };
        let takes_progress = request.progress_notify || self.call.interruptions.is_own_client;
        let resumption = Resumption::new(&view.store, &keys, request.start_revision, takes_progress);
        if id == NO_ID || !self.items.add(&view.store, id, keys, request.start_revision) {
            return Ok(self.refusal("mvcc: duplicate watch ID provided on the WatchStream"));
        }
        let counted = (WatcherCount::new(&self.call.app.counters), memory);
        let options = Options::of(request, view.store.revisions().counters().compacted);
        let permit = permit.into();
        self.watches
            .insert(id, Watch { options, is_single, is_idle: true, resumption, permit, _counted: counted });
        Ok(WatchResponse { created: true, ..response(&self.call, id, view.store.revision()) })
    }

    fn free_id(&mut self) -> i64 {
        while self.watches.contains_key(&self.next_id) {
            self.next_id += 1;
        }
        self.next_id += 1;
        self.next_id - 1
    }

    fn refusal(&self, reason: &str) -> WatchResponse {
        WatchResponse { created: true, ..self.cancellation(NO_ID, reason.to_owned()) }
    }

    fn cancellation(&self, watch_id: i64, cancel_reason: String) -> WatchResponse {
        let header = self.call.current_header();
        WatchResponse { header, watch_id, canceled: true, cancel_reason, ..WatchResponse::default() }
    }

    fn cancel(&mut self, id: i64, reason: String) -> Option<WatchResponse> {
        self.watches.remove(&id)?;
        self.items.cancel(id);
        Some(self.cancellation(id, reason))
    }

    /// Ends a watch that has missed events. The client reads its keys again.
    fn cancel_as_compacted(&mut self, id: i64, compact_revision: i64) -> Option<WatchResponse> {
        let response = self.cancel(id, String::new())?;
        Some(WatchResponse { header: self.call.header(0), compact_revision, ..response })
    }

    /// Lets a watch of one key skip the revisions that this member has dropped, if it has missed nothing.
    fn continue_if_unchanged(&mut self, id: i64, keys: &KeyRange) -> bool {
        let Some(Watch { is_single: true, resumption, options, .. }) = self.watches.get(&id) else {
            return false;
        };
        let Some(view) = self.call.app.member.try_read() else { return false };
        resumption.has_missed_nothing(&view.store, keys.start(), options.puts)
            && self.items.add(&view.store, id, keys.clone(), 0)
    }

    fn notify_idle_watches(&mut self) {
        let revision = self.call.app.member.summary().revision;
        for (id, watch) in &mut self.watches {
            if std::mem::replace(&mut watch.is_idle, true) && watch.options.progress_notify {
                self.items.request_progress(Some(*id), revision);
            }
        }
    }

    fn on_item(&mut self, item: WatchItem) -> Option<WatchResponse> {
        match item {
            WatchItem::Progress { id: Some(id), revision } => {
                self.watches.get_mut(&id)?.resumption.told = revision;
                Some(response(&self.call, id, revision))
            }
            WatchItem::Progress { id: None, revision } => {
                self.watches.values_mut().for_each(|watch| watch.resumption.told = revision);
                Some(response(&self.call, NO_ID, revision))
            }
            WatchItem::Compacted { id, keys, .. } if self.continue_if_unchanged(id, &keys) => None,
            WatchItem::Compacted { id, oldest, .. } => self.cancel_as_compacted(id, oldest),
            WatchItem::Events { id, batch } => {
                let has_others = self.watches.len() > 1;
                let later_ids = if has_others { self.items.take_sharers(&batch) } else { Vec::new() };
                self.unsent = Some(Delivery::new(batch, id, later_ids));
                None
            }
        }
    }

    /// Adds the next response of a delivery to `buffer`, or returns the cancellation of its watch.
    async fn deliver(
        &mut self,
        mut delivery: Delivery,
        buffer: &mut Encoded,
    ) -> Result<Option<WatchResponse>> {
        let (id, revision) = (delivery.id, delivery.batch.revision);
        let watch = self.watches.get_mut(&id).and_then(|watch| {
            (delivery.has_begun() || watch.may_read(&self.call.app.member, delivery.batch.keys()))
                .then_some(watch)
        });
        let Some(watch) = watch else {
            if self.watches.get(&id).is_some_and(|watch| watch.permit.needs_login(&self.call.app.member)) {
                self.unsent = Some(delivery);
                self.end(error::login_ended());
                return Ok(None);
            }
            self.unsent = delivery.for_next_watch();
            return Ok(self.cancel(id, reason(&error::of_store(Error::PermissionDenied))));
        };
        let options = watch.options;
        let rendered;
        if delivery.is_small {
            rendered = delivery.render(&self.call, options, buffer)?;
        } else {
            let (call, mut moved) = (self.call.clone(), std::mem::take(buffer));
            let (client, bytes) = (call.connection.id(), memory_bytes(&call, delivery.bytes));
            let memory = Box::pin(call.app.client_memory.for_response(client, bytes)).await;
            let render = move |_: &_| Ok((delivery.render(&call, options, &mut moved)?, delivery, moved));
            (rendered, delivery, *buffer) = Box::pin(self.call.compute(Work::Long, render)).await?;
            buffer.memory = (buffer.count > 0).then(|| Box::new(memory));
        }
        watch.is_idle &= rendered == Rendered::Nothing;
        watch.resumption.told = delivery.last_revision.unwrap_or(watch.resumption.told);
        self.unsent = if rendered == Rendered::Fragment { Some(delivery) } else { delivery.for_next_watch() };
        Ok(if rendered == Rendered::TooLarge { self.cancel_as_compacted(id, revision + 1) } else { None })
    }
}

/// An error as Go prints it. Clients look for this text to decide whether they log in again.
fn reason(status: &Status) -> String {
    format!("rpc error: code = {:?} desc = {}", status.code(), status.message())
}
