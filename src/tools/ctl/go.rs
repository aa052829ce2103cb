//! The text formats of Go that scripts know from etcd's tool.

use crate::text::go::ESCAPES;
pub(super) use crate::text::go::{duration, quote, size};
use std::num::IntErrorKind;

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
        assert_eq!([255, -255].map(lease_id), ["00000000000000ff", "-0000000000000ff"]);
    }
}
