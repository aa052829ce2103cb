//! Hides the secrets in discovery URLs and flags, so that they can be logged.

use crate::text::user_input::endpoint_names;
use crate::text::{HIDDEN, mask_password};
use std::ffi::OsStr;

/// Number of characters of a token that are shown. They are enough to tell tokens apart, but not to
/// use them.
const SHOWN_CHARS: usize = 8;

/// Hides the secrets in the value of a flag. `flag` is its name without dashes.
#[must_use]
pub(crate) fn redact_setting(flag: &str, value: &str) -> String {
    match (flag, value.split_once(':')) {
        ("discovery-token", _) => shorten(value),
        ("discovery-password", _) => HIDDEN.to_owned(),
        ("discovery-user", Some((name, _))) => format!("{name}:{HIDDEN}"),
        ("discovery", _) => redact(value),
        _ if flag == "discovery-endpoints" || value.contains("://") => {
            endpoint_names(value).map(|url| redact_url(&url)).collect::<Vec<_>>().join(",")
        }
        _ => value.to_owned(),
    }
}

/// Hides the secrets in a command line.
pub(crate) fn redact_arguments(arguments: impl IntoIterator<Item = impl AsRef<OsStr>>) -> Vec<String> {
    let mut shown: Vec<String> = Vec::new();
    for argument in arguments {
        let argument = argument.as_ref().to_string_lossy();
        let before = shown.last().filter(|before| before.starts_with('-'));
        let as_value = redact_setting(before.map_or("", |flag| flag.trim_start_matches('-')), &argument);
        shown.push(match as_value.split_once('=') {
            Some((flag, value)) if flag.starts_with('-') => {
                format!("{flag}={}", redact_setting(flag.trim_start_matches('-'), value))
            }
            _ => as_value,
        });
    }
    shown
}

/// The beginning of a token.
pub(super) fn shorten(token: &str) -> String {
    match token.char_indices().nth(SHOWN_CHARS) {
        Some((end, _)) => format!("{}...", &token[..end]),
        None => token.to_owned(),
    }
}

/// Hides the password of a discovery URL, and shortens its token. The URL may be invalid, and may lack its
/// scheme or all but the token.
#[must_use]
pub fn redact(url: &str) -> String {
    if url.contains(['/', ':', '.']) { redact_url(url) } else { shorten(url) }
}

/// Replaces the password, and shortens the last segment of the path.
fn redact_url(text: &str) -> String {
    let masked = mask_password(text);
    let start = masked.find("://").map_or(0, |at| at + "://".len());
    let (front, address) = masked.split_at(masked.rfind('@').map_or(start, |at| start.max(at + 1)));
    // A query or a comment may contain slashes.
    let path = address.split(['?', '#']).next().unwrap_or_default();
    let shown = match path.trim_end().trim_end_matches('/').rsplit_once('/') {
        Some((before, token)) if token.chars().count() > SHOWN_CHARS => {
            format!("{before}/{}", shorten(token))
        }
        _ => address.to_owned(),
    };
    format!("{front}{shown}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_flags_of_v3_discovery_are_hidden() {
        let line = "etcd --discovery-token 0123456789 -discovery-password=a=b --discovery-password -c=d \
                    --discovery-user=u:p -discovery=http://d/0123456789 --name discovery-password n1";
        let shown = "etcd --discovery-token 01234567... -discovery-password=xxxxx --discovery-password xxxxx \
                     --discovery-user=u:xxxxx -discovery=http://d/01234567... --name discovery-password n1";
        assert_eq!(redact_arguments(line.split(' ')).join(" "), shown);
    }

    #[test]
    fn passwords_and_tokens_are_hidden() {
        let token = "0123456789abcdef0123456789abcdef";
        for (text, expected) in [
            (format!("https://discovery.etcd.io/{token}"), "https://discovery.etcd.io/01234567..."),
            (
                format!("-discovery=http://u:p@d:4001/{token}/"),
                "-discovery=http://u:xxxxx@d:4001/01234567...",
            ),
            (
                format!("http://u:p,/@:@d/v2/keys/_etcd/registry/{token}"),
                "http://u:xxxxx@d/v2/keys/_etcd/registry/01234567...",
            ),
            ("http://u@d/v2/keys/t".to_owned(), "http://u@d/v2/keys/t"),
            ("n1=http://n1.example:7001,n2=http://[::1]:7001".to_owned(), ""),
            ("-name".to_owned(), ""),
            ("/var/lib/quorate".to_owned(), ""),
        ] {
            let expected = if expected.is_empty() { &text } else { expected };
            assert_eq!(redact_setting("", &text), expected);
        }
        for (text, expected) in [
            (format!("u:p,q@d:4001/{token}"), "u:xxxxx@d:4001/01234567..."),
            (format!("http://d/{token} # see a/b"), "http://d/01234567..."),
            (token.to_owned(), "01234567..."),
        ] {
            assert_eq!(redact_setting("discovery", &text), expected);
        }
    }
}
