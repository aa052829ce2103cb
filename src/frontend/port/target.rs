//! Escapes the bytes of a request's target that etcd accepts and the crate `http` does not.
//!
//! curl sends a URL as it was typed, for example `?prevValue={"a":1}`.

use std::io::Write as _;

pub(super) fn is_refused(byte: u8) -> bool {
    matches!(byte, b'"' | b'<' | b'>' | b'`')
}

/// Whether any byte [is refused](is_refused). Each request with HTTP/1.1 is searched.
pub(super) fn has_refused(bytes: &[u8]) -> bool {
    memchr::memchr3(b'"', b'<', b'>', bytes).is_some() || memchr::memchr(b'`', bytes).is_some()
}

pub(super) fn escaped(bytes: &[u8]) -> Vec<u8> {
    let mut escaped = Vec::with_capacity(bytes.len());
    for &byte in bytes {
        if is_refused(byte) {
            _ = write!(escaped, "%{byte:02X}");
        } else {
            escaped.push(byte);
        }
    }
    escaped
}

/// Returns the bytes before the first line feed, or all.
pub(super) fn first_line(bytes: &[u8]) -> &[u8] {
    memchr::memchr(b'\n', bytes).map_or(bytes, |end| &bytes[..end])
}

#[cfg(test)]
#[test]
fn the_library_accepts_each_printable_character_after_escaping() {
    for byte in b'!'..=b'~' {
        assert_eq!(has_refused(&[byte]), is_refused(byte));
        for target in [[b'/', b'a', byte], [b'/', b'?', byte]] {
            assert!(hyper::Uri::try_from(escaped(&target)).is_ok(), "{}", target.escape_ascii());
        }
    }
}
