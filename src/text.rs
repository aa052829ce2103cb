//! Text that a person reads or writes. This module uses no other, so every module may use it.

use std::borrow::Cow;
use std::error::Error;
use std::iter::successors;
use std::time::Duration;

/// Whether a character controls a terminal, breaks the line, or changes the direction of the text.
pub(crate) fn is_unprintable(c: char) -> bool {
    // Unicode's Bidi_Control characters, and its line and paragraph separators.
    c.is_control()
        || matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Replaces [unprintable](is_unprintable) characters by escapes such as `\n` and `\u{1b}`.
///
/// Backslashes stay as they are, so a second call changes nothing.
pub(crate) fn printable(text: &str) -> Cow<'_, str> {
    if !text.contains(is_unprintable) {
        return Cow::Borrowed(text);
    }
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        if is_unprintable(c) {
            escaped.extend(c.escape_default());
        } else {
            escaped.push(c);
        }
    }
    Cow::Owned(escaped)
}

/// Joins the messages of an error and its causes with colons.
pub(crate) fn error_chain(error: &dyn Error) -> String {
    let mut text = error.to_string();
    for cause in successors(error.source(), |&cause| cause.source()).map(ToString::to_string) {
        // Many errors repeat the message of their cause.
        if !text.contains(&cause) {
            text = format!("{text}: {cause}");
        }
    }
    text
}

/// Returns the message of the innermost cause of an error.
pub(crate) fn root_cause(error: &dyn Error) -> String {
    error.source().map_or_else(|| error.to_string(), root_cause)
}

/// Like [`parse_duration`], but also accepts a number of days: `7d`.
#[cfg(feature = "server")]
pub(crate) fn parse_long_duration(text: &str) -> Option<Duration> {
    match text.strip_suffix('d') {
        Some(days) => Some(Duration::from_secs(u64::from(days.parse::<u16>().ok()?) * 86_400)),
        None => parse_duration(text).filter(|_| !text.starts_with('-')),
    }
}

/// Parses a duration as Go does: `300ms`, `1.5h`, `2h45m`. Only `0` needs no unit.
pub(crate) fn parse_duration(text: &str) -> Option<Duration> {
    let (negative, mut rest) = match text.strip_prefix(['-', '+']) {
        Some(rest) => (text.starts_with('-'), rest),
        None => (false, text),
    };
    if rest == "0" {
        return Some(Duration::ZERO);
    }
    if rest.is_empty() {
        return None;
    }
    let mut nanos = 0.0;
    while !rest.is_empty() {
        let unit_at = rest.find(|c: char| !c.is_ascii_digit() && c != '.')?;
        let (number, after) = rest.split_at(unit_at);
        let end = after.find(|c: char| c.is_ascii_digit() || c == '.').unwrap_or(after.len());
        let (unit, next) = after.split_at(end);
        let scale = match unit {
            "ns" => 1.0,
            "us" | "µs" | "μs" => 1e3,
            "ms" => 1e6,
            "s" => 1e9,
            "m" => 60e9,
            "h" => 3600e9,
            _ => return None,
        };
        nanos += number.parse::<f64>().ok()? * scale;
        rest = next;
    }
    if negative { Some(Duration::ZERO) } else { Duration::try_from_secs_f64(nanos / 1e9).ok() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug)]
    struct Failure(&'static str, Option<Box<Failure>>);

    impl std::fmt::Display for Failure {
        fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            f.write_str(self.0)
        }
    }

    impl Error for Failure {
        fn source(&self) -> Option<&(dyn Error + 'static)> {
            Some(self.1.as_deref()?)
        }
    }

    #[test]
    fn only_control_and_direction_characters_are_escaped() {
        for (text, shown) in [
            ("/a b/ü/שלום/\\'\"", "/a b/ü/שלום/\\'\""),
            ("a\r\n\tb", r"a\r\n\tb"),
            ("\u{15}\u{1b}[2J\u{7f}\u{9b}", r"\u{15}\u{1b}[2J\u{7f}\u{9b}"),
            ("\u{202e}\u{2066}\u{200f}\u{61c}\u{2028}", r"\u{202e}\u{2066}\u{200f}\u{61c}\u{2028}"),
        ] {
            assert_eq!(printable(text), shown);
            assert_eq!(printable(shown), shown);
        }
    }

    #[test]
    fn each_cause_is_named_once() {
        let connect = Failure("connect: refused", Some(Box::new(Failure("refused", None))));
        let error = Failure("request failed", Some(Box::new(connect)));
        assert_eq!(error_chain(&error), "request failed: connect: refused");
        assert_eq!(root_cause(&error), "refused");
    }

    #[test]
    fn durations_are_parsed_as_in_go() {
        for (text, millis) in
            [("2s", 2000), ("1h2m3.5s", 3_723_500), ("300ms", 300), ("0", 0), ("-1s", 0), (".5s", 500)]
        {
            assert_eq!(parse_duration(text), Some(Duration::from_millis(millis)), "{text}");
        }
        for text in ["", "1", "s", "1x", "1s2", "1.2.3s", "-"] {
            assert_eq!(parse_duration(text), None, "{text}");
        }
    }
}
