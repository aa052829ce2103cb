//! Converts a batch of events to the responses for the watches of one stream.

use crate::frontend::v3::call::Call;
use crate::frontend::v3::error::Result;
use crate::frontend::v3::messages::Encoded;
use crate::frontend::v3::services::render::{self, SMALL_RESPONSE_BYTES};
use crate::proto::v3::etcdserverpb::{self as pb, WatchResponse};
use crate::proto::v3::mvccpb;
use crate::store::v3::Batch;
use pb::watch_create_request::FilterType;

/// Responses share a buffer up to this size, in bytes. Sending each alone costs more than encoding it.
pub(super) const BUFFER_BYTES: usize = 16 << 10;

/// The size of a larger batch is not measured, in bytes. That would delay other clients.
const MEASURED_BYTES_MAX: usize = 4 << 20;

pub(super) fn response(call: &Call, watch_id: i64, revision: i64) -> WatchResponse {
    WatchResponse { header: call.header(revision), watch_id, ..WatchResponse::default() }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Options {
    pub(super) puts: bool,
    deletes: bool,
    prev_kv: bool,
    /// The compacted revision when the watch began. As in etcd, its events have no `prev_kv`.
    compacted: i64,
    fragment: bool,
    pub(super) progress_notify: bool,
}

impl Options {
    pub(super) fn of(request: &pb::WatchCreateRequest, compacted: i64) -> Self {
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

/// A batch on its way to one watch after the other.
pub(super) struct Delivery {
    pub(super) batch: Batch,
    /// Whether it can be rendered without delaying other clients.
    pub(super) is_small: bool,
    /// Upper bound of its size, unless that exceeds [`MEASURED_BYTES_MAX`].
    pub(super) bytes: usize,
    /// The watch whose turn it is.
    pub(super) id: i64,
    later_ids: std::vec::IntoIter<i64>,
    /// The revision of the last event that was rendered for this watch.
    pub(super) last_revision: Option<i64>,
    /// Number of events in earlier fragments for this watch.
    sent: usize,
    /// A small response, for later watches with these options. Threads that render the same event
    /// slow each other down, because they count references to its key and value.
    reusable: Option<Box<(Options, WatchResponse)>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Rendered {
    /// The filters have dropped all events.
    Nothing,
    /// The same watch needs a further response.
    Fragment,
    Complete,
    TooLarge,
}

impl Delivery {
    pub(super) fn new(batch: Batch, id: i64, later_ids: Vec<i64>) -> Self {
        let mut bytes = 0;
        for node in batch.events().flat_map(|event| event.before.into_iter().chain(event.after)) {
            bytes += render::node_bytes(node, false);
            if bytes > MEASURED_BYTES_MAX {
                break;
            }
        }
        let is_small = bytes <= SMALL_RESPONSE_BYTES;
        Self {
            batch,
            is_small,
            bytes,
            id,
            later_ids: later_ids.into_iter(),
            last_revision: None,
            sent: 0,
            reusable: None,
        }
    }

    /// Whether the present watch has got a fragment.
    pub(super) fn has_begun(&self) -> bool {
        self.sent > 0
    }

    /// The present watch, and those after it.
    pub(super) fn waiting_ids(&self) -> impl Iterator<Item = i64> {
        std::iter::once(self.id).chain(self.later_ids.as_slice().iter().copied())
    }

    pub(super) fn for_next_watch(mut self) -> Option<Self> {
        Some(Self { id: self.later_ids.next()?, last_revision: None, sent: 0, ..self })
    }

    /// Adds the next response for the present watch to `buffer`.
    pub(super) fn render(&mut self, call: &Call, options: Options, buffer: &mut Encoded) -> Result<Rendered> {
        if let Some((_, response)) = self.reusable.as_deref_mut().filter(|(known, _)| *known == options) {
            response.watch_id = self.id;
            self.last_revision = last_revision(&response.events);
            return buffer.push(response, &call.format).map(|()| Rendered::Complete);
        }
        let bytes_max =
            if options.fragment { call.app.config.limits.max_body_bytes } else { call.response_bytes_max() };
        let (events, fragment) = self.next_events(options, bytes_max);
        if events.is_empty() {
            return Ok(Rendered::Nothing);
        }
        if fragment && !options.fragment {
            return Ok(Rendered::TooLarge);
        }
        let is_whole = !fragment && !self.has_begun();
        self.sent += events.len();
        self.last_revision = last_revision(&events);
        let response = WatchResponse { fragment, events, ..response(call, self.id, self.batch.revision) };
        buffer.push(&response, &call.format)?;
        if is_whole && self.later_ids.len() > 0 && buffer.bytes.len() < BUFFER_BYTES {
            self.reusable = Some(Box::new((options, response)));
        }
        Ok(if fragment { Rendered::Fragment } else { Rendered::Complete })
    }

    /// Returns the events that fit into `bytes_max`, at least one, and whether more follow.
    fn next_events(&self, options: Options, bytes_max: usize) -> (Vec<mvccpb::Event>, bool) {
        let Options { puts, deletes, prev_kv, compacted, .. } = options;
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

fn last_revision(events: &[mvccpb::Event]) -> Option<i64> {
    Some(events.last()?.kv.as_ref()?.mod_revision)
}
