//! Percent-encoding and clean paths, as in Go's `net/url` and `path`.

use crate::text::go;
use percent_encoding::percent_encode;
use std::borrow::Cow;

/// Decodes `%XX`. If `plus_is_space`, also decodes `+` as a space, as in forms but not in paths.
///
/// # Errors
/// Returns the text from the first `%` that is not followed by two hexadecimal digits.
pub(crate) fn percent_decode(text: &[u8], plus_is_space: bool) -> Result<Cow<'_, [u8]>, &[u8]> {
    let is_plus = |byte: u8| plus_is_space && byte == b'+';
    if memchr::memchr2(b'%', if plus_is_space { b'+' } else { b'%' }, text).is_none() {
        return Ok(Cow::Borrowed(text));
    }
    let mut decoded = Vec::with_capacity(text.len());
    let mut rest = text;
    while let [first, tail @ ..] = rest {
        if *first == b'%' {
            decoded.push(hex_byte(tail).ok_or(rest)?);
            rest = &tail[2..];
        } else {
            decoded.push(if is_plus(*first) { b' ' } else { *first });
            rest = tail;
        }
    }
    Ok(Cow::Owned(decoded))
}

/// The byte that two leading hexadecimal digits encode.
fn hex_byte(text: &[u8]) -> Option<u8> {
    let digit = |at: usize| text.get(at).and_then(|&byte| char::from(byte).to_digit(16));
    Some((digit(0)? << 4 | digit(1)?) as u8)
}

/// Removes empty, `.` and `..` segments from an absolute path, and keeps a trailing slash. Returns
/// `None` if the path is clean already.
pub(crate) fn clean_path(path: &[u8]) -> Option<Vec<u8>> {
    let inner = path.strip_suffix(b"/").unwrap_or(path);
    let mut segments = inner.split(|&byte| byte == b'/').skip(1);
    segments.any(|segment| matches!(segment, b"" | b"." | b"..")).then(|| go::clean_path(path))
}

/// Returns the value of a `Location` header. Escapes the same characters of the path as Go, and
/// does not change the query.
pub(crate) fn location(path: &[u8], query: Option<&str>) -> String {
    let mut location = percent_encode(path, go::IN_PATH).to_string();
    if let Some(query) = query.filter(|query| !query.is_empty()) {
        location.push('?');
        location.push_str(query);
    }
    location
}
