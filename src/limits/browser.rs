//! Detects requests that a web browser sends.
//!
//! Any web page can make the browser of a user send requests to a server that only the user can
//! reach. Therefore, both ports of a member treat browsers more strictly than other clients.

use hyper::HeaderMap;
use hyper::header::{ACCEPT_LANGUAGE, HeaderName, ORIGIN, REFERER, USER_AGENT};

/// Tells how the page that causes a request is related to the server. Pages cannot change it.
pub(crate) const SEC_FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");

/// Returns whether a request comes from a browser. Pages can remove the header `Referer`, but not
/// the name of the browser.
pub(crate) fn is_browser(headers: &HeaderMap) -> bool {
    // PowerShell also calls itself Mozilla. Unlike a browser, it names no language.
    let is_shell = |name: &[u8]| {
        String::from_utf8_lossy(name).contains("PowerShell/") && !headers.contains_key(ACCEPT_LANGUAGE)
    };
    let is_browser_name = |name: &[u8]| name.starts_with(b"Mozilla/") && !is_shell(name);
    headers.get(USER_AGENT).is_some_and(|name| is_browser_name(name.as_bytes()))
        || [ORIGIN, REFERER, SEC_FETCH_SITE].iter().any(|name| headers.contains_key(name))
}

#[cfg(test)]
mod tests {
    use super::*;
    use hyper::header::HeaderValue;

    #[test]
    fn browsers_are_detected_by_one_header() {
        let firefox = "Mozilla/5.0 (X11; Linux x86_64; rv:140.0) Gecko/20100101 Firefox/140.0";
        for (name, value, expected) in [
            ("user-agent", firefox, true),
            ("user-agent", "curl/8.5.0", false),
            ("user-agent", "python-etcd", false),
            ("origin", "null", true),
            ("referer", "http://a/", true),
            ("sec-fetch-site", "none", true),
            ("accept", "*/*", false),
        ] {
            let headers =
                HeaderMap::from_iter([(HeaderName::from_static(name), HeaderValue::from_static(value))]);
            assert_eq!(is_browser(&headers), expected, "{name}: {value}");
        }
        assert!(!is_browser(&HeaderMap::new()));
    }

    #[test]
    fn powershell_is_no_browser_but_a_page_with_its_name_is() {
        for name in
            ["Mozilla/5.0 (Windows NT) WindowsPowerShell/5.1", "Mozilla/5.0 (Linux; en-US) PowerShell/7.4.6"]
        {
            let agent = (USER_AGENT, HeaderValue::from_static(name));
            assert!(!is_browser(&HeaderMap::from_iter([agent.clone()])), "{name}");
            for header in [ACCEPT_LANGUAGE, ORIGIN, REFERER, SEC_FETCH_SITE] {
                assert!(is_browser(&HeaderMap::from_iter([
                    agent.clone(),
                    (header, HeaderValue::from_static("x"))
                ])));
            }
        }
    }
}
