//! The parameters of a page.

use crate::frontend::http::compat::form;
use crate::frontend::http::route::V3List;

/// Number of keys or leases on a page.
pub(super) const PAGE_LEN: usize = 50;

/// A list cuts longer keys, in bytes. So the position of each key fits into a URL.
pub(super) const KEY_BYTES: usize = 1024;

#[derive(Debug, Default)]
pub(super) struct Query {
    pub(super) prefix: Vec<u8>,
    /// Only flat keys.
    pub(super) flat: bool,
    /// Only this lease, or its keys.
    pub(super) lease: Option<i64>,
    /// The first key, cut to [`KEY_BYTES`].
    pub(super) from_key: Vec<u8>,
    /// Number of keys before the first one that are equal to `from_key` when they are cut.
    pub(super) skip: usize,
    pub(super) from_lease: Option<i64>,
    /// Only the first key, with more of its bytes.
    pub(super) detail: bool,
    /// The key whose history is listed.
    pub(super) key: Vec<u8>,
    /// Only the keys in directories with this name, even hidden ones. Each has its own change.
    pub(super) directory: Option<Vec<u8>>,
    /// Only changes before this revision.
    pub(super) before: Option<i64>,
    /// Only changes after this revision, and after this time in milliseconds since 1970.
    pub(super) after: Option<i64>,
    pub(super) after_ms: Option<u64>,
}

impl Query {
    pub(super) fn parse(list: V3List, text: &str) -> Result<Self, String> {
        let (mut query, mut invalid) = (Self::default(), None);
        form::pairs(text.as_bytes(), |name, value| {
            if query.set(list, &name, &value).is_none() {
                invalid = Some(format!("the parameter {} is unknown or invalid", name.escape_ascii()));
            }
        })
        .map_err(|error| error.to_string())?;
        invalid.map_or(Ok(query), Err)
    }

    fn set(&mut self, list: V3List, name: &[u8], value: &[u8]) -> Option<()> {
        let text = str::from_utf8(value).ok();
        match (list, name) {
            (V3List::Keys | V3List::Leases, b"lease") => {
                self.lease = Some(i64::from_str_radix(text?, 16).ok()?);
            }
            (V3List::Leases, b"from") => self.from_lease = Some(i64::from_str_radix(text?, 16).ok()?),
            (V3List::Keys, b"from") if value.len() <= KEY_BYTES => self.from_key = value.to_vec(),
            (V3List::Keys, b"skip") => self.skip = text?.parse().ok()?,
            (V3List::Keys | V3List::Prefixes | V3List::Changes, b"prefix") => self.prefix = value.to_vec(),
            (V3List::Keys, b"flat") => self.flat = text?.parse().ok()?,
            (V3List::Keys, b"detail") => self.detail = text?.parse().ok()?,
            (V3List::History, b"key") => self.key = value.to_vec(),
            (V3List::Keys | V3List::Changes, b"directory") => self.directory = Some(value.to_vec()),
            (V3List::Changes, b"after") => self.after = Some(text?.parse().ok()?),
            (V3List::Changes, b"afterMs") => self.after_ms = Some(text?.parse().ok()?),
            (V3List::History | V3List::Changes, b"before") => self.before = Some(text?.parse().ok()?),
            _ => return None,
        }
        Some(())
    }
}

/// The id of a lease as etcd's `etcdctl` prints it.
pub(super) fn lease_id(id: i64) -> String {
    if id < 0 { format!("-{:015x}", id.unsigned_abs()) } else { format!("{id:016x}") }
}
