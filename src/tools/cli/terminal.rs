//! Escapes the text of users if it goes to a terminal. Pipes and files get the same bytes as from etcd's tool.

use crate::text::printable;
use std::borrow::Cow;
use std::io::{self, IsTerminal as _};
use std::sync::LazyLock;

/// Whether stdout is a terminal.
pub(crate) fn is_stdout() -> bool {
    static IS_TERMINAL: LazyLock<bool> = LazyLock::new(|| io::stdout().is_terminal());
    *IS_TERMINAL
}

/// Prepares a key or a name for stdout. On a terminal, it stays on one line.
pub(crate) fn key(text: &str) -> Cow<'_, str> {
    if is_stdout() { printable(text) } else { text.into() }
}

/// Prepares a value for stdout. It keeps its lines and tabs.
pub(crate) fn value(text: &str) -> Cow<'_, str> {
    if is_stdout() { printable_lines(text).into() } else { text.into() }
}

/// Prepares a message for stderr. It keeps its lines and tabs.
pub(crate) fn message(text: &str) -> Cow<'_, str> {
    if io::stderr().is_terminal() { printable_lines(text).into() } else { text.into() }
}

/// Prepares text with a key for stderr. On a terminal, it stays on one line.
pub(crate) fn message_line(text: &str) -> Cow<'_, str> {
    if io::stderr().is_terminal() { printable(text) } else { text.into() }
}

fn printable_lines(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for part in text.split_inclusive(['\n', '\t']) {
        let content = part.strip_suffix("\r\n").unwrap_or_else(|| part.trim_end_matches(['\n', '\t']));
        shown.push_str(&printable(content));
        shown.push_str(&part[content.len()..]);
    }
    shown
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_line_ends_and_tabs_stay() {
        assert_eq!(printable_lines("a\tb\r\n\nc\rd\x1b[2J\u{202e}"), "a\tb\r\n\nc\\rd\\u{1b}[2J\\u{202e}");
    }
}
