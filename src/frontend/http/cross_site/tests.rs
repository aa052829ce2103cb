use super::*;
use hyper::header::{HeaderName, HeaderValue};

const FIREFOX: (&str, &str) = ("user-agent", "Mozilla/5.0 (X11; Linux x86_64; rv:140.0) Firefox/140.0");

fn strings(texts: &[&str]) -> Vec<String> {
    texts.iter().map(ToString::to_string).collect()
}

/// The status for a request to a cluster of `n1.example` and `10.0.0.2`.
fn status(cors: &str, host_whitelist: &str, headers: &[(&'static str, &str)], changes: bool) -> u16 {
    let method = if changes { Method::PUT } else { Method::GET };
    status_of(&method, cors, host_whitelist, headers, changes)
}

fn status_of(
    method: &Method,
    cors: &str,
    host_whitelist: &str,
    headers: &[(&'static str, &str)],
    changes: bool,
) -> u16 {
    let member = |id: u64, url: &str| {
        let member = Member {
            id,
            name: String::new(),
            peer_urls: Vec::new(),
            client_urls: strings(&[url]),
            learner: false,
        };
        (id, member)
    };
    let list = |text: &str| strings(&text.split_whitespace().collect::<Vec<_>>());
    let policy = Policy {
        cors: &list(cors),
        host_whitelist: &list(host_whitelist),
        client_urls: &strings(&["http://configured.example:4001"]),
        members: &BTreeMap::from([member(1, "http://N1.example:80"), member(2, "http://10.0.0.2:4001")]),
    };
    let headers = headers.iter();
    let headers =
        headers.map(|(name, value)| (HeaderName::from_static(name), HeaderValue::from_str(value).unwrap()));
    let checked = policy.check(method, &Uri::from_static("/v2/keys/k"), &headers.collect(), changes);
    checked.map_or_else(|(status, _)| status.as_u16(), |()| 200)
}

#[test]
fn only_own_pages_and_allowed_origins_may_change_something() {
    for (origin, cors, expected) in [
        ("http://evil.example", "", 403),
        ("http://evil.example", "https://evil.example http://other.example", 403),
        ("http://evil.example", "http://evil.example", 200),
        ("http://evil.example", "*", 200),
        ("null", "", 403),
        ("null", "*", 200),
        ("http://10.0.0.1:4001", "", 200),  // the same server
        ("https://10.0.0.1:4001", "", 200), // the same server behind a proxy with TLS
        ("http://10.0.0.1", "", 403),
        ("http://10.0.0.1:8080", "", 403),
        ("http://10.0.0.2:4001", "", 200), // another member
        ("http://n1.example", "", 200),
        ("https://n1.example", "", 403),
        ("http://configured.example:4001", "", 200),
        ("http://n1.example.evil.example", "", 403),
        ("file://10.0.0.1:4001", "", 403),
    ] {
        let headers = [("host", "10.0.0.1:4001"), ("origin", origin), ("sec-fetch-site", "cross-site")];
        assert_eq!(status(cors, "", &headers, true), expected, "{origin} with -cors {cors}");
        assert_eq!(status(cors, "", &headers, false), 200, "{origin} reads with -cors {cors}");
    }
}

#[test]
fn without_an_origin_the_browser_tells_the_site() {
    for (site, expected) in [("cross-site", 403), ("same-site", 200), ("same-origin", 200), ("none", 200)] {
        let headers = [("host", "localhost:4001"), FIREFOX, ("sec-fetch-site", site)];
        assert_eq!(status("", "", &headers, true), expected, "{site}");
        assert_eq!(status_of(&Method::GET, "", "", &headers, true), expected, "{site}");
    }
    // Without both headers, only the method tells whether there can be a page.
    for (method, changes, expected) in
        [(Method::GET, true, 403), (Method::GET, false, 200), (Method::PUT, true, 200)]
    {
        let headers = [("host", "10.0.0.1:4001"), FIREFOX];
        assert_eq!(status_of(&method, "", "", &headers, changes), expected, "{method} {changes}");
    }
}

#[test]
fn browsers_may_only_use_known_host_names() {
    for (host, expected) in [
        ("evil.example:4001", 421),
        ("", 421),
        ("127.0.0.1.evil.example", 421),
        ("127.0.0.1:4001", 200),
        ("192.168.1.1", 200),
        ("[::1]:4001", 200),
        ("LocalHost.:4001", 200),
        ("n1.example", 200),
        ("N1.example:8080", 200),
        ("configured.example", 200),
    ] {
        let same_origin = format!("http://{host}");
        for header in [FIREFOX, ("referer", "http://evil.example/"), ("origin", &same_origin)] {
            for changes in [false, true] {
                let headers = [("host", host), header];
                assert_eq!(status("", "", &headers, changes), expected, "{host} {header:?} {changes}");
            }
        }
        assert_eq!(status("", "", &[("host", host)], true), 200, "curl with {host}");
    }
    let allowed_page = [("host", "unknown.example"), ("origin", "https://ui.example")];
    assert_eq!(status("https://ui.example", "", &allowed_page, true), 200);
}

#[test]
fn the_whitelist_applies_to_all_clients() {
    for (host, whitelist, expected) in [
        ("etcd.internal:4001", "etcd.internal", 200),
        ("ETCD.internal", "other etcd.internal", 200),
        ("other.internal", "etcd.internal", 421),
        ("other.internal", "*", 200),
        ("10.0.0.1:4001", "etcd.internal", 200),
        ("n1.example", "etcd.internal", 200),
    ] {
        for headers in [&[("host", host)][..], &[("host", host), FIREFOX]] {
            assert_eq!(status("", whitelist, headers, true), expected, "{host} with {whitelist}");
        }
    }
}
