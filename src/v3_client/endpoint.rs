//! The spellings of an endpoint that etcd's clients accept.

use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use reqwest::Url;

/// Reads a URL, `HOST:PORT` or a Unix socket. `prefers_tls` decides if the scheme does not.
pub(crate) fn parse_endpoint(name: &str, prefers_tls: bool) -> Result<Url, String> {
    const ESCAPED: &AsciiSet = &CONTROLS.add(b'%').add(b'?').add(b'#').add(b' ');
    let s = if prefers_tls || name.starts_with("unixs:") { "s" } else { "" };
    let text = match name.split_once(':') {
        Some(("unix" | "unixs", path)) => {
            format!("unix{s}:{}", utf8_percent_encode(path.strip_prefix("//").unwrap_or(path), ESCAPED))
        }
        Some(("http" | "https", rest)) if rest.starts_with("//") => name.replacen("://:", "://127.0.0.1:", 1),
        Some((scheme, rest)) if rest.starts_with("//") => return Err(format!("unknown scheme {scheme}")),
        Some(("", port)) => format!("http{s}://127.0.0.1:{port}"),
        _ => format!("http{s}://{name}"),
    };
    Url::parse(&text).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificates_decide_if_the_scheme_does_not() {
        for (name, plain, secure) in [
            ("h:1", "http://h:1/", "https://h:1/"),
            (":1", "http://127.0.0.1:1/", "https://127.0.0.1:1/"),
            ("[::1]:1", "http://[::1]:1/", "https://[::1]:1/"),
            ("http://h:1", "http://h:1/", "http://h:1/"),
            ("https://h:1", "https://h:1/", "https://h:1/"),
            ("unix://h:1", "unix:h:1", "unixs:h:1"),
            ("unixs:///a/b?", "unixs:/a/b%3F", "unixs:/a/b%3F"),
        ] {
            let parsed = [false, true].map(|tls| String::from(parse_endpoint(name, tls).unwrap()));
            assert_eq!(parsed, [plain, secure]);
        }
        assert!(parse_endpoint("ftp://h", false).is_err() && parse_endpoint("h:x", false).is_err());
    }
}
