//! [Escapes](target) the `:path` of a request before the library reads it. With TLS, curl uses HTTP/2.
//!
//! A path that the client adds to its dynamic table must not grow, or the server would drop entries that the
//! client still uses. So the library refuses such a request. curl adds no paths.

use super::hpack::{self, Fields};
use crate::frontend::port::target;

/// The entries of the static table with the name `:path`.
const NAME_INDEXES: [usize; 2] = [4, 5];

/// Returns a HEADERS frame with an escaped path, if it needs that.
pub(super) fn escaped(frame: &[u8], flags: u8) -> Option<Vec<u8>> {
    let field = Fields::of(frame, flags)?.find(|field| NAME_INDEXES.contains(&field.index))?;
    let value = field.value?;
    let mut has_refused = false;
    value.visit(|byte| has_refused |= target::is_refused(byte))?;
    if !has_refused || field.is_added {
        return None;
    }
    Some(hpack::replace(frame, &value.range, &hpack::encode(&target::escaped(&value.decode()?))))
}
