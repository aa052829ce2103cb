//! Requests that a web page sends through the browser of a user.

use super::{Server, body, long_timeouts, status};
use quorate::internals::frontend::Browsers;
use quorate::internals::frontend::ServeConfig;

/// Sends a form, or a request without a body, with these headers.
async fn send(server: &Server, method: &str, path: &str, headers: &str) -> String {
    let form = if matches!(method, "PUT" | "POST") { "value=forged" } else { "" };
    let len = form.len();
    let form_type = "Content-Type: application/x-www-form-urlencoded";
    server
        .exchange(format!(
            "{method} {path} HTTP/1.1\r\n{headers}\r\n{form_type}\r\nContent-Length: {len}\r\nConnection: close\r\n\r\n{form}"
        ))
        .await
}

#[tokio::test]
async fn a_page_of_another_site_cannot_change_anything() {
    let server = Server::start(long_timeouts()).await;
    server.send("PUT", "/v2/keys/k", "value=original").await;
    let before = body(&server.get("/v2/keys?recursive=true").await).to_owned();
    let host = format!("Host: {}\r\n", server.address);
    for page in ["Origin: http://evil.example", "Origin: null", "Sec-Fetch-Site: cross-site"] {
        let headers = format!("{host}{page}");
        for (method, path) in [
            ("POST", "/v2/keys/services/web"),
            ("PUT", "/v2/keys/k"),
            ("DELETE", "/v2/keys/k"),
            ("POST", "/v2/members/99c4081ed0ff5f2e/promote"),
            ("DELETE", "/v2/members/99c4081ed0ff5f2e"),
            ("DELETE", "/v2/admin/machines/m1"),
            ("GET", "/new"),
            ("HEAD", "/new"),
        ] {
            let response = send(&server, method, path, &headers).await;
            assert_eq!(status(&response), "403", "{method} {path} {page}: {response}");
        }
        let read = send(&server, "GET", "/v2/keys/k", &headers).await;
        assert!(status(&read) == "200" && !read.contains("Access-Control"), "{page}: {read}");
        assert_eq!(read.contains("\r\nVary: Origin\r\n"), page.starts_with("Origin"), "{page}: {read}");
    }
    assert_eq!(body(&server.get("/v2/keys?recursive=true").await), before);
    assert_eq!(status(&server.get("/v2/keys/_etcd").await), "404", "no token was created");
    let own_page = format!("{host}Origin: http://{}", server.address);
    assert_eq!(status(&send(&server, "PUT", "/v2/keys/k", &own_page).await), "200");
}

/// Browsers send no header about the page with `<img referrerpolicy="no-referrer" src="http://10.0.0.1:4001/new">`.
#[tokio::test]
async fn an_image_in_a_page_cannot_create_a_discovery_token() {
    let server = Server::start(long_timeouts()).await;
    let browser = format!("Host: {}\r\nUser-Agent: Mozilla/5.0", server.address);
    for method in ["GET", "HEAD"] {
        let response = send(&server, method, "/new", &browser).await;
        assert_eq!(status(&response), "403", "{method}: {response}");
    }
    assert_eq!(status(&server.get("/v2/keys/_etcd").await), "404", "no token was created");
    let address_bar = format!("{browser}\r\nSec-Fetch-Site: none");
    assert_eq!(status(&send(&server, "GET", "/new", &address_bar).await), "200");
}

#[tokio::test]
async fn a_page_cannot_use_its_own_host_name_for_a_member() {
    let server = Server::start(long_timeouts()).await;
    let rebound = "Host: evil.example:4001\r\nOrigin: http://evil.example:4001";
    let without_origin = "Host: evil.example:4001\r\nUser-Agent: Mozilla/5.0";
    for headers in [rebound, without_origin] {
        for (method, path) in [("PUT", "/v2/keys/k"), ("GET", "/v2/keys/"), ("GET", "/v2/members")] {
            let response = send(&server, method, path, headers).await;
            assert_eq!(status(&response), "421", "{method} {path}: {response}");
            assert!(body(&response).contains("-host-whitelist"), "{response}");
        }
    }
    let curl = send(&server, "PUT", "/v2/keys/k", "Host: etcd.internal:4001\r\nUser-Agent: curl/8.5.0").await;
    assert_eq!(status(&curl), "201", "{curl}");
}

/// A browser asks for HTML. Other clients get the same response as from etcd.
#[tokio::test]
async fn the_web_page() {
    let client_urls = vec!["http://n2.example:4001".to_owned(), "http://[fd00::1]:4001".to_owned()];
    let server = Server::start(ServeConfig {
        browsers: Browsers { client_urls, ..Browsers::default() },
        ..long_timeouts()
    })
    .await;
    let host = format!("Host: {}", server.address);
    let browser = format!("{host}\r\nUser-Agent: Mozilla/5.0\r\nAccept: text/html,*/*;q=0.8");
    let page = send(&server, "GET", "/", &browser).await;
    assert!(status(&page) == "200" && body(&page).contains("/web/main.js"), "{page}");
    let policy = page.lines().find_map(|line| line.strip_prefix("Content-Security-Policy: ")).unwrap();
    assert!(policy.contains("default-src 'none'; script-src 'self' 'sha256-"), "{policy}");
    assert!(policy.contains("connect-src 'self' http: http://127.0.0.1:"), "{policy}");
    assert!(policy.contains(" http://n2.example:4001;"), "{policy}");
    let curl = send(&server, "GET", "/", &format!("{host}\r\nAccept: */*")).await;
    assert!(status(&curl) == "404" && body(&curl) == "404 page not found\n", "{curl}");

    let script = send(&server, "GET", "/web/main.js", &host).await;
    assert!(script.contains("Content-Type: text/javascript"), "{script}");
    let etag = script.lines().find_map(|line| line.strip_prefix("Etag: ")).unwrap();
    let cached = send(&server, "GET", "/web/main.js", &format!("{host}\r\nIf-None-Match: {etag}")).await;
    assert!(status(&cached) == "304" && body(&cached).is_empty(), "{cached}");
    assert_eq!(status(&send(&server, "GET", "/web/none.js", &host).await), "404");
}

/// The web page of a member shows the whole cluster, so it may read from the other members.
#[tokio::test]
async fn the_page_of_another_member_may_read() {
    for cors in [vec![], vec!["https://ui.example".to_owned()]] {
        let client_urls = vec!["http://127.0.0.1:4002".to_owned()];
        let server = Server::start(ServeConfig {
            browsers: Browsers { client_urls, cors, ..Browsers::default() },
            ..long_timeouts()
        })
        .await;
        for (origin, allowed) in [
            ("http://127.0.0.1:4002", true),
            ("http://localhost:4002", true),
            ("http://127.0.0.1:4003", false),
            ("https://127.0.0.1:4002", false),
            ("http://evil.example:4002", false),
            ("null", false),
        ] {
            for method in ["GET", "OPTIONS"] {
                let headers = format!("Host: {}\r\nOrigin: {origin}", server.address);
                let response = send(&server, method, "/v2/status", &headers).await;
                let permission = format!("\r\nAccess-Control-Allow-Origin: {origin}\r\n");
                assert_eq!(response.contains(&permission), allowed, "{response}");
                assert_eq!(
                    response.contains("\r\nAccess-Control-Allow-Credentials: true"),
                    allowed,
                    "{response}"
                );
                assert_eq!(response.contains("Access-Control"), allowed, "{response}");
            }
        }
    }
}
