//! The JSON of `/v2/keys`, with the same order of fields, omissions and escapes as in etcd.
//!
//! The store keeps the deadline of a node in cluster time. `ttl` and `expiration` are derived from
//! it when a response is rendered, and are never stored. `ttl` is the time from the event, or from
//! now for a read, to the deadline. `expiration` is the wall clock time of the deadline.

use super::document::Document;
use crate::frontend::http::compat::{json, time};
use crate::member::ClockReading;
use crate::member::long_work::LARGE_BYTES;
use crate::store::{ClusterTime, ErrorCode, Event, Node, StoreError};
use bytes::{BufMut, Bytes, BytesMut};
use hyper::StatusCode;
use std::time::{Duration, SystemTime};

/// The HTTP status of an error.
pub(crate) fn status(code: ErrorCode) -> StatusCode {
    match code {
        ErrorCode::KeyNotFound => StatusCode::NOT_FOUND,
        ErrorCode::TestFailed | ErrorCode::NodeExist => StatusCode::PRECONDITION_FAILED,
        ErrorCode::NotFile | ErrorCode::DirNotEmpty => StatusCode::FORBIDDEN,
        ErrorCode::Unauthorized => StatusCode::UNAUTHORIZED,
        ErrorCode::RaftInternal | ErrorCode::LeaderElect => StatusCode::INTERNAL_SERVER_ERROR,
        ErrorCode::NotDir
        | ErrorCode::RootReadOnly
        | ErrorCode::PrevValueRequired
        | ErrorCode::TtlNaN
        | ErrorCode::IndexNaN
        | ErrorCode::InvalidField
        | ErrorCode::InvalidForm
        | ErrorCode::RefreshValue
        | ErrorCode::RefreshTtlRequired
        | ErrorCode::WatcherCleared
        | ErrorCode::EventIndexCleared => StatusCode::BAD_REQUEST,
    }
}

/// An error, with a newline.
pub(crate) fn error(error: &StoreError) -> Document {
    let mut out = Document::with_capacity(96 + error.cause.len().min(LARGE_BYTES));
    out.text.put_slice(b"{\"errorCode\":");
    json::unsigned(&mut out.text, u64::from(error.code.number()));
    out.text.put_slice(b",\"message\":");
    json::string(&mut out.text, error.code.message().as_bytes());
    if !error.cause.is_empty() {
        out.text.put_slice(b",\"cause\":");
        out.string(&error.cause);
    }
    out.text.put_slice(b",\"index\":");
    json::unsigned(&mut out.text, error.index);
    out.text.put_slice(b"}\n");
    out
}

/// The result of a watch that timed out, with a newline. No matching event happened up to `index`.
pub(crate) fn timeout(index: u64) -> Bytes {
    format!("{{\"action\":\"timeout\",\"index\":{index}}}\n").into()
}

/// An event, with a newline. `without_nodes` omits its nodes, for `noValueOnSuccess`.
pub(crate) fn event(event: &Event, clock: &ClockReading, without_nodes: bool) -> Document {
    let mut out = Document::with_capacity(if without_nodes { 32 } else { event_size(event) });
    out.text.put_slice(b"{\"action\":\"");
    out.text.put_slice(event.action.name().as_bytes());
    out.text.put_u8(b'"');
    if !without_nodes {
        let renderer = NodeRenderer { now: event.time, clock: *clock };
        out.text.put_slice(b",\"node\":");
        renderer.node(&mut out, &event.node, false);
        if let Some(prev_node) = &event.prev_node {
            out.text.put_slice(b",\"prevNode\":");
            renderer.node(&mut out, prev_node, false);
        }
    }
    out.text.put_slice(b"}\n");
    out
}

/// The response to a read of a node without children, with a newline.
pub(crate) fn read(renderer: NodeRenderer, node: &Node, keys_only: bool) -> Document {
    let mut out = Document::with_capacity(READ_PREFIX.len() + node_size(node));
    out.text.put_slice(READ_PREFIX);
    renderer.node(&mut out, node, keys_only);
    out.text.put_slice(b"}\n");
    out
}

/// The beginning of the response to a read.
pub(crate) const READ_PREFIX: &[u8] = b"{\"action\":\"get\",\"node\":";

/// Estimated size of an event, so that the buffer seldom has to grow.
fn event_size(event: &Event) -> usize {
    node_size(&event.node) + event.prev_node.as_ref().map_or(0, node_size)
}

/// Estimated size of a node.
fn node_size(node: &Node) -> usize {
    const FIELD_NAMES: usize = 160;
    FIELD_NAMES + node.key().len() + node.value_len().min(LARGE_BYTES)
}

/// Renders nodes, with `ttl` relative to one point in time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct NodeRenderer {
    /// The cluster time at which `ttl` starts.
    now: ClusterTime,
    /// Converts a deadline to the wall clock time in `expiration`.
    clock: ClockReading,
}

impl NodeRenderer {
    /// Creates a renderer for the time of this clock reading.
    pub(crate) fn at(clock: ClockReading) -> Self {
        Self { now: clock.cluster, clock }
    }

    /// Writes a node without children.
    pub(crate) fn node(&self, out: &mut Document, node: &Node, keys_only: bool) {
        self.open(out, node, keys_only);
        close(&mut out.text, node.modified(), node.created());
    }

    /// Writes the fields before `nodes`, in the order of etcd. The caller then writes the children,
    /// and calls [`close`].
    pub(crate) fn open(&self, document: &mut Document, node: &Node, keys_only: bool) {
        let out = &mut document.text;
        out.put_u8(b'{');
        if !node.path().is_root() {
            field(out, b"\"key\":");
            json::string(out, node.key());
        }
        if let Some(value) = node.value().filter(|_| !keys_only) {
            field(out, b"\"value\":");
            match node.long_value() {
                Some(value) => document.string(value),
                None => json::string(out, value),
            }
        }
        let out = &mut document.text;
        if node.is_dir() {
            field(out, b"\"dir\":true");
        }
        if let Some(deadline) = node.deadline() {
            field(out, b"\"expiration\":\"");
            time::rfc3339(out, self.expiration(deadline));
            out.put_u8(b'"');
            let ttl = self.ttl(deadline);
            if ttl != 0 {
                field(out, b"\"ttl\":");
                json::signed(out, ttl);
            }
        }
    }

    /// Returns the seconds until the deadline, rounded up. Negative if the deadline has passed.
    fn ttl(&self, deadline: ClusterTime) -> i64 {
        match deadline.0.checked_sub(self.now.0) {
            Some(left) => left.div_ceil(1000).cast_signed(),
            None => -((self.now.0 - deadline.0) / 1000).cast_signed(),
        }
    }

    /// Returns the wall clock time of a deadline.
    fn expiration(&self, deadline: ClusterTime) -> SystemTime {
        let ClockReading { cluster, wall } = self.clock;
        let ahead = Duration::from_millis(deadline.0.saturating_sub(cluster.0));
        let behind = Duration::from_millis(cluster.0.saturating_sub(deadline.0));
        // `SystemTime` has 64 bits for the seconds, so this cannot overflow.
        wall.checked_add(ahead).and_then(|time| time.checked_sub(behind)).unwrap_or(wall)
    }
}

/// Writes the fields after `nodes`, and the closing brace. The root has no indexes.
pub(crate) fn close(out: &mut BytesMut, modified: u64, created: u64) {
    for (name, index) in [(&b"\"modifiedIndex\":"[..], modified), (b"\"createdIndex\":", created)] {
        if index != 0 {
            field(out, name);
            json::unsigned(out, index);
        }
    }
    out.put_u8(b'}');
}

/// Writes the name of a field, after a comma unless it is the first of its object.
fn field(out: &mut BytesMut, name: &[u8]) {
    if out.last() != Some(&b'{') {
        out.put_u8(b',');
    }
    out.put_slice(name);
}

#[cfg(test)]
#[path = "render_tests.rs"]
mod tests;
