//! Parameters of `/v2/keys` that etcd does not have. Clients that do not use them get the same
//! responses as from etcd.
//!
//! `../README.md` describes them.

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
