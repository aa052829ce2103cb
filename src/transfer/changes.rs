//! Describes a revision for an operator who looks for a mistake.

use crate::store::v3::{Event, KeyRange, Revision};
use serde::{Deserialize, Serialize};

/// A longer key is cut, in bytes.
const KEY_BYTES: usize = 256;

/// What one revision has done to the keys of a prefix.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Change {
    pub(crate) revision: i64,
    /// Milliseconds since 1970.
    pub(crate) time_ms: Option<u64>,
    pub(crate) user: Option<String>,
    /// `create`, `update`, `delete`, `expire`, or `mixed`.
    pub(crate) kind: String,
    pub(crate) keys: usize,
    pub(crate) first_key: String,
}

impl Change {
    /// `None` if the revision has changed no key of the range that the user may read.
    pub(crate) fn of(
        revision: &Revision,
        range: &KeyRange,
        may_read: impl Fn(&[u8]) -> bool,
    ) -> Option<Self> {
        Self::of_events(revision, revision.events(range).filter(|event| may_read(event.node().key())))
    }

    /// Describes some events of a revision. `None` if there are none.
    pub(crate) fn of_events<'a>(
        revision: &Revision,
        events: impl Iterator<Item = Event<'a>>,
    ) -> Option<Self> {
        let (origin, mut events) = (&revision.origin, events.peekable());
        let first_key = show_key(events.peek()?.node().key());
        let mut kinds = events.map(|event| match (event.before, event.after) {
            (None, _) => "create",
            (_, Some(_)) => "update",
            _ if origin.is_expiry => "expire",
            _ => "delete",
        });
        let first = kinds.next()?;
        let (kind, keys) =
            kinds.fold((first, 1), |(all, count), kind| (if kind == all { all } else { "mixed" }, count + 1));
        Some(Self {
            revision: revision.number,
            time_ms: Some(origin.wall_ms).filter(|ms| *ms > 0),
            user: origin.user.as_deref().map(str::to_owned),
            kind: kind.to_owned(),
            keys,
            first_key,
        })
    }
}

/// Escapes the bytes that are not UTF-8.
fn show_key(key: &[u8]) -> String {
    let mut text = String::new();
    for part in key[..key.len().min(KEY_BYTES)].utf8_chunks() {
        text.push_str(part.valid());
        text.extend(part.invalid().escape_ascii().map(char::from));
    }
    text + if key.len() > KEY_BYTES { "..." } else { "" }
}
