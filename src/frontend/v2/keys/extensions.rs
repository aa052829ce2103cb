//! Parameters of `/v2/keys` that etcd does not have. Clients that do not use them get the same
//! responses as from etcd.
//!
//! # `waitTimeout=SECONDS` (with `wait=true`)
//!
//! Ends the watch after this time, for example `2` or `0.5`. The maximum is one day. `0` returns
//! immediately. The response to a timeout is `{"action":"timeout","index":N}` with status 200. It
//! means that no matching event happened up to index N, so the client continues with
//! `waitIndex=N+1`, or with its previous `waitIndex` if that is greater. In a stream, this is the
//! last line.
//!
//! Without `waitTimeout`, the response head is sent as soon as the watcher is registered, as in
//! etcd, and `X-Etcd-Index` is the index at that time. A client that sends `TE: trailers` also gets
//! the index at the end of the watch, as a trailer. With `waitTimeout`, the whole response to a
//! watch for one event is sent when the watch ends, and `X-Etcd-Index` is the index at that time.
//!
//! After an event, the client continues with the `modifiedIndex` of the event + 1, not with
//! `X-Etcd-Index` + 1, because there may be events between the two that it has not received.
//!
//! # `limit=N`, `start=KEY` (reads of a directory)
//!
//! Returns one page of a directory: at most N nodes (N is at most 10,000) and about 1 MiB, starting
//! at KEY. KEY is an absolute key, or a path relative to the directory. The nodes are sorted as
//! with `sorted=true`. With `recursive=true`, parents come before children, and a page repeats the
//! parents of its first node, which do not count towards the limit. If there are more nodes, the
//! header `Link: <...>; rel="next"` contains the URL of the next page.
//!
//! All pages that a client reads through `Link` show the snapshot of the first page, and have its
//! `X-Etcd-Index`. So a client that reads all pages and then watches from the next index misses no
//! event. The link contains the index as `atIndex`. A member keeps a snapshot for a minute after
//! its last use (see `snapshots`). If the member does not have the snapshot, because it expired or
//! another member created it, the member uses its current state if the directory has not changed
//! since then. Otherwise, it returns error 401, and the client must start again with the first
//! page. `start` without `atIndex` reads the current state.
//!
//! # `keysOnly=true` (reads)
//!
//! Omits `value`.
//!
//! # `raw=true` (reads of a key)
//!
//! Returns the bytes of the value without JSON, in which invalid UTF-8 is replaced. Ignored for a
//! directory.
//!
//! # `hidden=true` (reads of a directory)
//!
//! Includes the nodes whose name begins with `_`. It cannot be combined with `recursive=true`,
//! because that would show the tokens of the discovery service.
//!
//! # `expiring=true` (reads of a directory)
//!
//! Returns the nodes below the directory that have a TTL, in the order in which they expire, as one
//! flat list in `nodes`. It contains at most `limit` nodes (1,000 by default) and about 1 MiB, and no
//! hidden nodes. Only the first 20,000 nodes of the cluster that expire are considered.
//!
//! # `Accept: text/event-stream` (with `wait=true`)
//!
//! Returns server-sent events, for `EventSource` in browsers: `data` is the JSON of the event and
//! `id` its index. The response is always a stream. When a browser reconnects with
//! `Last-Event-ID: N`, the watch continues at N + 1, and `waitIndex` is ignored.
//!
//! A stream without events gets a comment every 15 seconds, with the current index as `id`.
//! Otherwise, the watcher of a key that rarely changes would reconnect with an index that is no
//! longer in the history.
//!
//! Errors are events of type `error`, with the JSON of the error as `data`. The browser reconnects
//! and continues after the `index` of the error. If the requested index is no longer in the history
//! (error 401), `index` is the current index. The page has then missed events, and must read the
//! keys again. Invalid requests get a plain error response, after which `EventSource` does not
//! retry.

use super::fields::{Fields, boolean, invalid, number};
use crate::store::{ErrorCode, Key, StoreError};
use std::time::Duration;

/// Upper bound of `waitTimeout`, in seconds.
const WAIT_SECONDS_MAX: f64 = 86_400.0;
/// Upper bound of `limit`, in nodes.
const LIMIT_MAX: usize = 10_000;

/// A page of a directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PageRequest {
    /// The page starts at this key, or at the first key after it.
    pub(crate) start: Key,
    /// Maximum number of nodes.
    pub(crate) limit: usize,
    /// The index of the snapshot to read; `None` for the current state.
    pub(crate) at: Option<u64>,
}

/// Parses `limit`, `start` and `atIndex`.
pub(super) fn page(dir: &Key, fields: &Fields<'_>) -> Result<Option<PageRequest>, StoreError> {
    let limit = number(ErrorCode::InvalidField, "limit", fields.limit.as_deref())?;
    let at = number(ErrorCode::IndexNaN, "atIndex", fields.at_index.as_deref())?;
    if limit.is_none() && fields.start.is_none() {
        return Ok(None);
    }
    if limit == Some(0) {
        return Err(invalid(ErrorCode::InvalidField, "invalid value for \"limit\""));
    }
    let limit = limit.map_or(LIMIT_MAX, |limit| usize::try_from(limit).unwrap_or(LIMIT_MAX).min(LIMIT_MAX));
    let start = match fields.start.as_deref() {
        None | Some(b"") => dir.clone(),
        Some(absolute @ [b'/', ..]) => Key::parse(absolute),
        Some(relative) => Key::parse(&[dir.as_bytes(), b"/", relative].concat()),
    };
    if !dir.contains(&start) {
        return Err(invalid(ErrorCode::InvalidField, "\"start\" is not in the directory"));
    }
    Ok(Some(PageRequest { start, limit, at }))
}

/// What a read returns.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Contents {
    /// The key, or the directory without hidden nodes.
    #[default]
    Normal,
    /// The directory with its hidden nodes.
    WithHidden,
    /// The nodes below the directory that expire.
    Expiring,
    /// The bytes of the value.
    Raw,
}

/// Parses `raw`, `hidden` and `expiring`. Only one of them can be set.
pub(super) fn contents(fields: &Fields<'_>, recursive: bool) -> Result<Contents, StoreError> {
    let mut contents = Contents::Normal;
    for (name, field, value) in [
        ("\"raw\"", &fields.raw, Contents::Raw),
        ("\"hidden\"", &fields.hidden, Contents::WithHidden),
        ("\"expiring\"", &fields.expiring, Contents::Expiring),
    ] {
        if boolean(name, field.as_deref())? == Some(true) {
            if contents != Contents::Normal || (recursive && value == Contents::WithHidden) {
                let cause = format!("{name} cannot be combined with the other parameters");
                return Err(invalid(ErrorCode::InvalidField, cause));
            }
            contents = value;
        }
    }
    Ok(contents)
}

/// Parses `waitTimeout`.
pub(super) fn wait_timeout(fields: &Fields<'_>) -> Result<Option<Duration>, StoreError> {
    let Some(text) = fields.wait_timeout.as_deref() else { return Ok(None) };
    let is_decimal = |text: &&str| text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    let seconds = std::str::from_utf8(text).ok().filter(is_decimal).and_then(|text| text.parse::<f64>().ok());
    match seconds {
        Some(seconds) => Ok(Some(Duration::from_secs_f64(seconds.min(WAIT_SECONDS_MAX)))),
        None => Err(invalid(ErrorCode::InvalidField, "invalid value for \"waitTimeout\"")),
    }
}
