//! Replaces an invalid `:authority` of a request before the library reads it.
//!
//! etcd accepts any, and its Go client 3.5.0 sends `#initially=[URL;URL]`. The crate `h2` resets a
//! stream whose authority is no host, and has no option against that.
//!
//! This needs no table of HPACK (RFC 7541). The field keeps its place in the dynamic table, and only
//! gets shorter. So the server drops no entry before the client does, and all indexes stay valid.
//! Only an empty value grows, by one byte. If that evicts an entry too early, the connection fails
//! with an unknown index, and the client opens another.

use super::hpack::{self, Fields, Text};
use hyper::http::uri::Authority;

/// The index of `:authority` in the static table, and the name as a string: plain and in Huffman code.
const NAME_INDEX: usize = 1;
const NAMES: [&[u8]; 2] = [b"\x0a:authority", b"\x88\xb8\x3b\x53\x39\xec\x32\x7d\x7f"];

/// What the library gets instead of an invalid authority, and the same as a string of HPACK.
pub(super) const UNKNOWN: &str = "_";
const REPLACEMENT: &[u8] = b"\x01_";

/// Whether the library accepts a string as an authority.
fn is_valid(value: &Text<'_>) -> bool {
    /// A name of DNS and a port are shorter, in bytes.
    const BYTES_MAX: usize = 300;
    value.bytes.len() <= BYTES_MAX && value.decode().is_some_and(|text| Authority::try_from(text).is_ok())
}

/// Returns a HEADERS frame with another authority, if it contains an invalid one.
pub(super) fn replaced(frame: &[u8], flags: u8) -> Option<Vec<u8>> {
    let is_name = |name: &Text<'_>| NAMES.contains(&&frame[name.range.clone()]);
    let field = Fields::of(frame, flags)?
        .find(|field| field.index == NAME_INDEX || field.name.as_ref().is_some_and(is_name))?;
    match field.value {
        // The static table has an empty authority.
        None => Some(hpack::replace(frame, &field.range, b"")),
        Some(value) => (!is_valid(&value)).then(|| hpack::replace(frame, &value.range, REPLACEMENT)),
    }
}
