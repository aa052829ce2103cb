//! The text formats of Go that clients and scripts know from etcd.

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC};
use std::fmt::Write as _;
use std::time::Duration;
use unicode_general_category::get_general_category;

/// What is percent-encoded in a value of a query or a form.
pub(crate) const IN_VALUE: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');
/// The same for a key, whose slashes stay.
pub(crate) const IN_KEY: &AsciiSet = &IN_VALUE.remove(b'/');
/// What Go encodes in a path.
pub(crate) const IN_PATH: &AsciiSet = &IN_KEY
    .remove(b'$')
    .remove(b'&')
    .remove(b'+')
    .remove(b',')
    .remove(b':')
    .remove(b';')
    .remove(b'=')
    .remove(b'@');

/// Escapes, and the bytes that they stand for.
pub(crate) const ESCAPES: [(u8, u8); 9] = [
    (b'a', 7),
    (b'b', 8),
    (b'f', 12),
    (b'n', b'\n'),
    (b'r', b'\r'),
    (b't', b'\t'),
    (b'v', 11),
    (b'\\', b'\\'),
    (b'"', b'"'),
];

/// Returns a string literal, as `%q` does.
pub(crate) fn quote(bytes: &[u8]) -> String {
    let mut text = String::from('"');
    for chunk in bytes.utf8_chunks() {
        for c in chunk.valid().chars() {
            let number = u32::from(c);
            let _ = match ESCAPES.iter().find(|(_, byte)| u32::from(*byte) == number) {
                Some((letter, _)) => write!(text, "\\{}", char::from(*letter)),
                None if is_printable(c) => text.write_char(c),
                None if c.is_ascii() => write!(text, "\\x{number:02x}"),
                None if number <= 0xffff => write!(text, "\\u{number:04x}"),
                None => write!(text, "\\U{number:08x}"),
            };
        }
        for byte in chunk.invalid() {
            let _ = write!(text, "\\x{byte:02x}");
        }
    }
    text + "\""
}

/// Letters, marks, numbers, punctuation, symbols and the ASCII space.
fn is_printable(c: char) -> bool {
    c == ' ' || !get_general_category(c).abbreviation().starts_with(['C', 'Z'])
}

/// Formats a duration: `1.5ms`, `2m3s`.
pub(crate) fn duration(time: Duration) -> String {
    let minutes = time.as_secs() / 60;
    let seconds = Duration::new(time.as_secs() % 60, time.subsec_nanos()).as_nanos() as f64 / 1e9;
    match minutes {
        0 if time.is_zero() => "0s".to_owned(),
        0 => format!("{time:?}"),
        1..60 => format!("{minutes}m{seconds}s"),
        _ => format!("{}h{}m{seconds}s", minutes / 60, minutes % 60),
    }
}

/// Formats a size in powers of 1,000, with a decimal place below 10 of them: `20 kB`, `2.1 GB`.
#[cfg(feature = "server")]
pub(crate) fn size(bytes: u64) -> String {
    let power = bytes.max(1).ilog(1000);
    let unit = ["B", "kB", "MB", "GB", "TB", "PB", "EB"][power as usize];
    let value = (bytes as f64 / 1000_u64.pow(power) as f64 * 10.0).round() / 10.0;
    format!("{value:.0$} {unit}", usize::from(power > 0 && value < 10.0))
}

/// Returns an absolute path without empty, `.` and `..` segments. It keeps a slash at the end.
pub(crate) fn clean_path(path: &[u8]) -> Vec<u8> {
    let mut kept: Vec<&[u8]> = Vec::new();
    for segment in path.split(|&byte| byte == b'/') {
        match segment {
            b"" | b"." => {}
            b".." => _ = kept.pop(),
            name => kept.push(name),
        }
    }
    let end: &[u8] = if path.ends_with(b"/") && !kept.is_empty() { b"/" } else { b"" };
    [b"/", &kept.join(&b'/')[..], end].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations() {
        for (nanos, expected) in [
            (0, "0s"),
            (999, "999ns"),
            (1_500, "1.5µs"),
            (2_000_000, "2ms"),
            (2_530_025_906, "2.530025906s"),
            (60_000_000_000, "1m0s"),
            (398_732_765_568, "6m38.732765568s"),
            (3_600_000_000_000, "1h0m0s"),
            (90_061_000_000_000, "25h1m1s"),
        ] {
            assert_eq!(duration(Duration::from_nanos(nanos)), expected);
        }
    }

    #[test]
    fn sizes() {
        let sizes = [0, 999, 8192, 9990, 20_480, 999_999, 2_150_400_000, i64::MAX as u64].map(size);
        assert_eq!(sizes, ["0 B", "999 B", "8.2 kB", "10 kB", "20 kB", "1000 kB", "2.2 GB", "9.2 EB"]);
    }

    #[test]
    fn paths() {
        for (path, clean) in [
            ("", "/"),
            ("a", "/a"),
            ("/a//*", "/a/*"),
            ("/", "/"),
            ("//a/./b/", "/a/b/"),
            ("/a/../", "/"),
            ("/../a/b/..", "/a"),
        ] {
            assert_eq!(clean_path(path.as_bytes()), clean.as_bytes(), "{path}");
        }
    }
}
