//! The service Watch: many watches on one stream.
//!
//! The backend orders events and progress. This module takes the next item only when the client
//! reads, so it has no queue in which progress could overtake an event.

use super::render::{self, SMALL_RESPONSE_BYTES};
use crate::api::{Backend, BackendError, Consistency, WatchStream};
use crate::auth::Access;
use crate::frontend::shared::access::Permit;
use crate::frontend::shared::client_memory::Reserved;
use crate::frontend::shared::counters::WatcherCount;
use crate::frontend::v3::blocking;
use crate::frontend::v3::call::Call;
use crate::frontend::v3::error::Result;
use crate::frontend::v3::messages::{Encoded, Messages};
use crate::proto::v3::etcdserverpb::{self as pb, WatchResponse};
use crate::proto::v3::mvccpb;
use crate::store::v3::{Batch, Error, KeyRange, WatchItem};
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use pb::watch_create_request::FilterType;
use pb::watch_request::RequestUnion;
use std::collections::HashMap;
use std::time::Duration;
use tokio::time::{Interval, MissedTickBehavior};
use tonic::{Code, Status};

/// The id in responses that belong to no single watch.
const NO_ID: i64 = -1;

/// The minimum of etcd.
const PROGRESS_INTERVAL_MIN: Duration = Duration::from_millis(100);
/// Keeps the timer from overflowing.
const PROGRESS_INTERVAL_MAX: Duration = Duration::from_secs(365 * 24 * 3600);

/// Estimated memory of a watch without its keys, here and in the backend, in bytes.
const WATCH_BYTES: usize = 1024;

pub(crate) fn watch<B: Backend>(call: Call<B>, requests: Messages<pb::WatchRequest>) -> Messages<Encoded> {
    let interval =
        call.app.config.watch_progress_interval.clamp(PROGRESS_INTERVAL_MIN, PROGRESS_INTERVAL_MAX);
    let mut progress_timer = tokio::time::interval(interval);
    progress_timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
    progress_timer.reset();
    let session = Box::new(Session {
        items: call.app.backend.watch_v3(),
        call,
        // The watches continue after the last request.
        requests: requests.chain(stream::pending()).boxed(),
        watches: HashMap::new(),
        next_id: 0,
        progress_timer,
        unsent: None,
    });
    stream::unfold(session, |mut session| async { Some((session.next().await, session)) }).boxed()
}

struct Session<B> {
    call: Call<B>,
    requests: Messages<pb::WatchRequest>,
    items: WatchStream,
    watches: HashMap<i64, Watch>,
    next_id: i64,
    progress_timer: Interval,
    /// The rest of a batch that is sent in fragments.
    unsent: Option<Delivery>,
}

struct Watch {
    key: Bytes,
    range_end: Bytes,
    options: Options,
    /// Whether it got no event since the last tick of the progress timer.
    is_idle: bool,
    permit: Permit,
    _counted: (WatcherCount, Reserved),
}

#[derive(Clone, Copy)]
struct Options {
    puts: bool,
    deletes: bool,
    prev_kv: bool,
    /// The compacted revision when the watch began. As in etcd, its events have no `prev_kv`.
    compacted: i64,
    fragment: bool,
    progress_notify: bool,
}

impl Options {
    fn of(request: &pb::WatchCreateRequest, compacted: i64) -> Self {
        Self {
            puts: !request.filters.contains(&FilterType::Noput.into()),
            deletes: !request.filters.contains(&FilterType::Nodelete.into()),
            prev_kv: request.prev_kv,
            compacted,
            fragment: request.fragment,
            progress_notify: request.progress_notify,
        }
    }
}

impl<B: Backend> Session<B> {
    async fn next(&mut self) -> Result<Encoded> {
        loop {
            if let Some(response) = self.step().await? {
                return Ok(response);
            }
            tokio::task::coop::consume_budget().await;
        }
    }

    async fn step(&mut self) -> Result<Option<Encoded>> {
        if let Some(delivery) = self.unsent.take() {
            return self.deliver(delivery).await;
        }
        let response = tokio::select! {
            Some(request) = self.requests.next() => Box::pin(self.on_request(request?)).await?,
            item = self.items.next() => {
                let stopped = || self.call.app.backend.refusal().unwrap_or(BackendError::Stopped);
                let item = item.ok_or_else(stopped)?;
                self.on_item(item)
            }
            _ = self.progress_timer.tick() => {
                self.notify_idle_watches();
                None
            }
        };
        response.map(|response| self.call.encode(response)).transpose()
    }

    async fn on_request(&mut self, request: pb::WatchRequest) -> Result<Option<WatchResponse>> {
        Ok(match request.request_union {
            Some(RequestUnion::CreateRequest(request)) => Some(match self.create(&request).await {
                Ok(response) => response,
                // The client continues on another member.
                Err(status) if matches!(status.code(), Code::Unavailable | Code::DataLoss) => {
                    return Err(status);
                }
                Err(status) => self.refusal(&reason(&status)),
            }),
            Some(RequestUnion::CancelRequest(request)) => self.cancel(request.watch_id, String::new()),
            Some(RequestUnion::ProgressRequest(_)) => {
                self.items.request_progress(None, self.call.app.backend.summary().revision);
                None
            }
            None => None,
        })
    }

    async fn create(&mut self, request: &pb::WatchCreateRequest) -> Result<WatchResponse> {
        if request.start_revision < 0 {
            return Ok(self.refusal(&Error::Compacted.to_string()));
        }
        // Copies, because slices would keep the whole buffer of the request.
        let key = Bytes::copy_from_slice(if request.key.is_empty() { b"\0" } else { &request.key });
        let range_end = Bytes::copy_from_slice(&request.range_end);
        self.call.observed.key(&key);
        let is_allowed = |permit: &Permit| permit.allows_range(Access::Read, &key, &range_end);
        let (view, permit) = self.call.read(Consistency::Local, &is_allowed).await?;
        let keys = KeyRange::new(key.clone(), range_end.clone());
        if keys.is_empty() {
            return Ok(self.refusal("mvcc: watcher range is empty"));
        }
        let memory = self.call.reserve(WATCH_BYTES + 2 * key.len() + range_end.len())?;
        let id = if request.watch_id == 0 { self.free_id() } else { request.watch_id };
        if id == NO_ID || !self.items.add(&view.store, id, keys, request.start_revision) {
            return Ok(self.refusal("mvcc: duplicate watch ID provided on the WatchStream"));
        }
        let counted = (WatcherCount::new(&self.call.app.counters), memory);
        let options = Options::of(request, view.store.revisions().counters().compacted);
        self.watches.insert(id, Watch { key, range_end, options, is_idle: true, permit, _counted: counted });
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

    fn notify_idle_watches(&mut self) {
        let revision = self.call.app.backend.summary().revision;
        for (id, watch) in &mut self.watches {
            if std::mem::replace(&mut watch.is_idle, true) && watch.options.progress_notify {
                self.items.request_progress(Some(*id), revision);
            }
        }
    }

    fn on_item(&mut self, item: WatchItem) -> Option<WatchResponse> {
        match item {
            WatchItem::Progress { id, revision } => Some(response(&self.call, id.unwrap_or(NO_ID), revision)),
            WatchItem::Compacted { id, oldest } => self.cancel_as_compacted(id, oldest),
            WatchItem::Events { id, batch } => {
                let Watch { key, range_end, options, permit, .. } = self.watches.get_mut(&id)?;
                let is_allowed = |permit: &Permit| permit.allows_range(Access::Read, key, range_end);
                if !permit.still(&self.call.app.backend, is_allowed) {
                    return self.cancel(id, reason(&Error::PermissionDenied.into()));
                }
                self.unsent = Some(Delivery { id, options: *options, batch, sent: 0 });
                None
            }
        }
    }

    async fn deliver(&mut self, delivery: Delivery) -> Result<Option<Encoded>> {
        let (id, revision) = (delivery.id, delivery.batch.revision);
        let rendered = if delivery.is_small() {
            delivery.render(&self.call)?
        } else {
            let call = self.call.clone();
            Box::pin(blocking::unless(call.caller.address(), false, move || delivery.render(&call))).await?
        };
        match rendered {
            Rendered::Nothing => Ok(None),
            Rendered::Events(response, rest) => {
                self.unsent = rest;
                self.watches.entry(id).and_modify(|watch| watch.is_idle = false);
                Ok(Some(response))
            }
            Rendered::TooLarge => self
                .cancel_as_compacted(id, revision + 1)
                .map(|response| self.call.encode(response))
                .transpose(),
        }
    }
}

fn response<B: Backend>(call: &Call<B>, watch_id: i64, revision: i64) -> WatchResponse {
    WatchResponse { header: call.header(revision), watch_id, ..WatchResponse::default() }
}

/// An error as Go prints it. Clients look for this text to decide whether they log in again.
fn reason(status: &Status) -> String {
    format!("rpc error: code = {:?} desc = {}", status.code(), status.message())
}

/// A batch of events on its way to a watch.
struct Delivery {
    id: i64,
    options: Options,
    batch: Batch,
    /// Number of events in earlier fragments.
    sent: usize,
}

enum Rendered {
    /// The filters have dropped all events.
    Nothing,
    /// A response, and the rest if it is a fragment.
    Events(Encoded, Option<Delivery>),
    TooLarge,
}

impl Delivery {
    fn is_small(&self) -> bool {
        let mut bytes = 0;
        self.batch.events().flat_map(|event| event.before.into_iter().chain(event.after)).all(|node| {
            bytes += render::node_bytes(node, false);
            bytes <= SMALL_RESPONSE_BYTES
        })
    }

    fn render<B: Backend>(mut self, call: &Call<B>) -> Result<Rendered> {
        let bytes_max =
            if self.options.fragment { call.app.config.max_body_bytes } else { call.response_bytes_max() };
        let (events, fragment) = self.next_events(bytes_max);
        if events.is_empty() {
            return Ok(Rendered::Nothing);
        }
        if fragment && !self.options.fragment {
            return Ok(Rendered::TooLarge);
        }
        self.sent += events.len();
        let response = WatchResponse { fragment, events, ..response(call, self.id, self.batch.revision) };
        Ok(Rendered::Events(call.encode(response)?, fragment.then_some(self)))
    }

    /// Returns the events that fit into `bytes_max`, at least one, and whether more follow.
    fn next_events(&self, bytes_max: usize) -> (Vec<mvccpb::Event>, bool) {
        let Options { puts, deletes, prev_kv, compacted, .. } = self.options;
        let wanted = self.batch.events().filter(|event| if event.after.is_some() { puts } else { deletes });
        let (mut events, mut bytes) = (Vec::new(), 0);
        for event in wanted.skip(self.sent) {
            let prev_kv = prev_kv && event.revision > compacted;
            bytes += render::node_bytes(event.node(), event.after.is_none());
            bytes += event.before.filter(|_| prev_kv).map_or(0, |node| render::node_bytes(node, false));
            if bytes > bytes_max && !events.is_empty() {
                return (events, true);
            }
            events.push(render::event(&event, prev_kv));
        }
        (events, false)
    }
}
