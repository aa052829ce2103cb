//! Formats log messages that contain text from other hosts.

use std::error::Error;

use crate::text::{error_chain, is_unprintable};

/// The longest error text, in characters.
const TEXT_CHARS_MAX: usize = 300;

/// How many lines about other hosts are logged in one minute, for each kind of line.
pub(super) const LINES_PER_MINUTE: u32 = 30;

/// Formats an error and its causes as one line.
pub(super) fn error_text(error: &dyn Error) -> String {
    one_line(&error_chain(error))
}

/// Removes control characters, and truncates the text to [`TEXT_CHARS_MAX`].
pub(super) fn one_line(text: &str) -> String {
    text.chars().filter(|c| !is_unprintable(*c)).take(TEXT_CHARS_MAX).collect()
}
