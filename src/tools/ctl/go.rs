//! The text formats of Go that scripts know from etcd's tool.

use std::fmt::Write as _;
use std::num::IntErrorKind;
use std::time::Duration;

/// Escapes, and the bytes that they stand for.
const ESCAPES: [(u8, u8); 9] = [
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
pub(super) fn quote(bytes: &[u8]) -> String {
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

fn is_printable(c: char) -> bool {
    if c.is_ascii() {
        return !c.is_ascii_control();
    }
    // Rust escapes the same categories as Go, and also a combining mark at the start of a text.
    format!("a{c}").escape_debug().count() == 2
}

/// Reads the string literal at the start of `text`. Returns its value, and the text after it.
pub(super) fn unquote(text: &[u8]) -> Option<(Vec<u8>, &[u8])> {
    if let Some(raw) = text.strip_prefix(b"`") {
        let end = raw.iter().position(|byte| *byte == b'`')?;
        return Some((raw[..end].to_vec(), &raw[end + 1..]));
    }
    let number = |digits: Option<&[u8]>, radix| {
        digits?.iter().try_fold(0, |sum: u32, digit| Some(sum * radix + char::from(*digit).to_digit(radix)?))
    };
    let (mut value, mut rest) = (Vec::new(), text.strip_prefix(b"\"")?);
    loop {
        let (byte, length) = match rest {
            [] => return None,
            [b'"', after @ ..] => return Some((value, after)),
            [b'\\', letter @ (b'u' | b'U'), ..] => {
                let length = if *letter == b'u' { 6 } else { 10 };
                let c = char::from_u32(number(rest.get(2..length), 16)?)?;
                value.extend(c.encode_utf8(&mut [0; 4]).bytes());
                rest = &rest[length..];
                continue;
            }
            [b'\\', b'x', ..] => (u8::try_from(number(rest.get(2..4), 16)?).ok()?, 4),
            [b'\\', b'0'..=b'7', ..] => (u8::try_from(number(rest.get(1..4), 8)?).ok()?, 4),
            [b'\\', letter, ..] => (ESCAPES.iter().find(|(known, _)| known == letter)?.1, 2),
            [byte, ..] => (*byte, 1),
        };
        value.push(byte);
        rest = &rest[length..];
    }
}

/// Splits a line of `txn` or `watch -i` into words. A word in double quotes can have escapes, one in
/// single quotes cannot. Returns `None` if a quoted word is invalid.
pub(super) fn words(line: &[u8]) -> Option<Vec<Vec<u8>>> {
    let (mut words, mut rest) = (Vec::new(), line.trim_ascii_start());
    while let Some(first) = rest.first() {
        let (word, after) = match first {
            b'"' => unquote(rest)?,
            b'\'' => {
                let end = 1 + rest[1..].iter().position(|byte| *byte == b'\'')?;
                (rest[1..end].to_vec(), &rest[end + 1..])
            }
            _ => {
                let end = rest.iter().position(u8::is_ascii_whitespace).unwrap_or(rest.len());
                (rest[..end].to_vec(), &rest[end..])
            }
        };
        words.push(word);
        rest = after.trim_ascii_start();
    }
    Some(words)
}

/// Parses a signed number. The error is that of `strconv`.
pub(super) fn parse_int(text: &str, radix: u32) -> Result<i64, String> {
    i64::from_str_radix(text, radix).map_err(|error| number_error("ParseInt", text, *error.kind()))
}

/// Parses the hexadecimal ID of a member.
pub(super) fn parse_id(text: &str) -> Result<u64, String> {
    u64::from_str_radix(text, 16).map_err(|error| number_error("ParseUint", text, *error.kind()))
}

fn number_error(function: &str, text: &str, kind: IntErrorKind) -> String {
    let is_overflow = matches!(kind, IntErrorKind::PosOverflow | IntErrorKind::NegOverflow);
    let reason = if is_overflow { "value out of range" } else { "invalid syntax" };
    format!("strconv.{function}: parsing {}: {reason}", quote(text.as_bytes()))
}

/// Formats the ID of a lease, as `%016x` does.
pub(super) fn lease_id(id: i64) -> String {
    if id < 0 { format!("-{:015x}", id.unsigned_abs()) } else { format!("{id:016x}") }
}

/// Formats a duration: `1.5ms`, `2m3s`.
pub(super) fn duration(time: Duration) -> String {
    let minutes = time.as_secs() / 60;
    let seconds = Duration::new(time.as_secs() % 60, time.subsec_nanos()).as_nanos() as f64 / 1e9;
    match minutes {
        0 => format!("{time:?}"),
        1..60 => format!("{minutes}m{seconds}s"),
        _ => format!("{}h{}m{seconds}s", minutes / 60, minutes % 60),
    }
}

/// Formats a size in decimal units: `20 kB`, `2.1 GB`.
pub(super) fn size(bytes: i64) -> String {
    if bytes < 10 {
        return format!("{bytes} B");
    }
    let power = bytes.ilog(1000);
    let value = (bytes as f64 / 1000_i64.pow(power) as f64 * 10.0).round() / 10.0;
    let unit = ["B", "kB", "MB", "GB", "TB", "PB", "EB"][power as usize];
    format!("{value:.*} {unit}", usize::from(value < 10.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quoted_text_is_read_back() {
        let text = ["a\"\\\n\x07\x7f e\u{301}\u{a0}\u{e0001}'".as_bytes(), b"\xff"].concat();
        let quoted = quote(&text);
        assert_eq!(quoted, "\"a\\\"\\\\\\n\\a\\x7f e\u{301}\\u00a0\\U000e0001'\\xff\"");
        assert_eq!(unquote(format!("{quoted})").as_bytes()), Some((text, &b")"[..])));
        for invalid in ["a", "\"a", "\"\\", "\"\\x1\"", "\"\\777\"", "\"\\ud800\"", "\"\\q\"", "`a"] {
            assert_eq!(unquote(invalid.as_bytes()), None, "{invalid}");
        }
    }

    #[test]
    fn words_can_be_quoted() {
        let found = words(br#" put  "a \101" 'b \n' c"d "" "#).unwrap();
        assert_eq!(found, [&b"put"[..], b"a A", b"b \\n", b"c\"d", b""]);
        assert_eq!(words(b"put 'a"), None);
    }

    #[test]
    fn numbers_look_as_in_go() {
        let sizes = [0, 999, 16_384, 2_147_483_648, i64::MAX].map(size);
        assert_eq!(sizes, ["0 B", "999 B", "16 kB", "2.1 GB", "9.2 EB"]);
        let times = [1_500, 2_000_000, 61_500_000, 3_600_000_000].map(Duration::from_micros).map(duration);
        assert_eq!(times, ["1.5ms", "2s", "1m1.5s", "1h0m0s"]);
        assert_eq!([255, -255].map(lease_id), ["00000000000000ff", "-0000000000000ff"]);
    }
}
