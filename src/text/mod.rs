//! Text that a person reads. This module uses no other, so every module may use it.

pub(crate) mod comment;
pub(crate) mod deep_json;
pub(crate) mod go;
pub(crate) mod setting;
pub(crate) mod user_input;

use std::borrow::Cow;
use std::error::Error;
use std::iter::successors;
use std::path::Path;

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

/// Makes one word for a shell.
pub(crate) fn quoted(word: impl AsRef<Path>) -> String {
    let word = word.as_ref().to_string_lossy();
    shlex::Quoter::new().allow_nul(true).quote(&word).expect("only a zero byte can be refused").into_owned()
}

/// Decodes a file that a person has saved: UTF-8, or UTF-16 with a byte order mark. Other bytes become U+FFFD.
pub(crate) fn decode(bytes: &[u8]) -> Cow<'_, str> {
    encoding_rs::UTF_8.decode(bytes).0
}

/// What is shown instead of a password.
pub(crate) const HIDDEN: &str = "xxxxx";

/// Hides the password in an endpoint. It may be invalid, and may lack its scheme.
pub(crate) fn mask_password(endpoint: &str) -> String {
    let start = endpoint.find("://").map_or(0, |at| at + "://".len());
    let (scheme, rest) = endpoint.split_at(start);
    // In an invalid URL, the password may contain any character.
    match rest.rsplit_once('@').and_then(|(login, address)| Some((login.split_once(':')?.0, address))) {
        Some((user, address)) if !endpoint.starts_with("unix:") && !endpoint.starts_with("unixs:") => {
            format!("{scheme}{user}:{HIDDEN}@{address}")
        }
        _ => endpoint.to_owned(),
    }
}

/// Joins endpoints with commas, and hides their passwords.
#[cfg(feature = "server")]
pub(crate) fn mask_passwords(endpoints: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    // The caller may have split a password at its commas.
    let list = endpoints.into_iter().map(|part| part.as_ref().to_owned()).collect::<Vec<_>>().join(",");
    user_input::endpoint_names(&list).map(|endpoint| mask_password(&endpoint)).collect::<Vec<_>>().join(",")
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
}
