//! Users and roles: no request shows or changes what its user has no right to.

use super::{Server, body, long_timeouts, read_until, status};
use crate::support::wait::eventually;
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use quorate::internals::frontend::serve;
use quorate::internals::member::Handle;
use tokio::io::AsyncWriteExt;

/// `root:correct_horse`.
const ROOT: &str = "cm9vdDpjb3JyZWN0X2hvcnNl";
/// `ann:battery_staple`.
const ANN: &str = "YW5uOmJhdHRlcnlfc3RhcGxl";
/// No value that contains this word may reach ann or a guest.
const HIDDEN: &str = "hidden";

/// A request with the credentials of a user; without any if they are empty.
fn request(user: &str, method: &str, path: &str, form: &str, more: &str) -> String {
    let user = if user.is_empty() { String::new() } else { format!("Authorization: Basic {user}\r\n") };
    format!(
        "{method} {path} HTTP/1.1\r\nHost: m\r\n{user}{more}Content-Type: application/x-www-form-urlencoded\r\n\
         Content-Length: {}\r\nConnection: close\r\n\r\n{form}",
        form.len()
    )
}

async fn send(server: &Server, user: &str, method: &str, path: &str, form: &str) -> String {
    server.exchange(request(user, method, path, form, "")).await
}

/// Starts a server with keys, and with the user ann, who may do little.
async fn start() -> Server {
    let server = Server::start(long_timeouts()).await;
    for (key, value) in [
        ("secret", HIDDEN),
        ("secrets/of/others", HIDDEN),
        ("file", HIDDEN),
        ("a/b", "seen"),
        ("mixed/open", "seen"),
        ("mixed/closed", HIDDEN),
        ("mixed/dir/closed", HIDDEN),
        ("mixed/_closed", HIDDEN),
        ("write/only", HIDDEN),
    ] {
        let response =
            send(&server, "", "PUT", &format!("/v2/keys/{key}"), &format!("value={value}&ttl=900")).await;
        assert_eq!(status(&response), "201", "{response}");
    }
    let rights =
        r#""read":["/a/*","/file/*","/mixed","/mixed/open","/new/*"],"write":["/a/*","/file/*","/write/*"]"#;
    for (path, json) in [
        ("users/root", r#"{"user":"root","password":"correct_horse"}"#.to_owned()),
        ("roles/ann", format!(r#"{{"role":"ann","permissions":{{"kv":{{{rights}}}}}}}"#)),
        ("users/ann", r#"{"user":"ann","password":"battery_staple","roles":["ann"]}"#.to_owned()),
        ("enable", String::new()),
    ] {
        let response = send(&server, "", "PUT", &format!("/v2/auth/{path}"), &json).await;
        assert!(matches!(status(&response), "200" | "201"), "{path}: {response}");
    }
    server
}

#[tokio::test]
async fn reads_show_only_what_the_user_may_read() {
    let server = start().await;
    for (path, expected) in [
        ("/v2/keys/a/b", "200"),
        ("/v2/keys/a/", "200"),
        ("/v2/keys/a/?recursive=true", "200"),
        ("/v2/keys/a", "401"),
        ("/v2/keys/secret", "401"),
        ("/v2/keys/secret?quorum=false", "401"),
        ("/v2/keys/secret?raw=true", "401"),
        ("/v2/keys/secret?limit=1", "401"),
        ("/v2/keys/secret?wait=true&waitIndex=1", "401"),
        ("/v2/keys/secret?wait=true&waitIndex=1&waitTimeout=0", "401"),
        // Other spellings of the path
        ("/v2/keys//secret", "301"),
        ("/v2/keys/a/../secret", "301"),
        ("/v2/keys/a%2F..%2Fsecret", "301"),
        ("/v2/keys/a/%2e%2e/secret", "301"),
        ("/%762/keys/secret", "401"),
        ("/v2%2Fkeys%2Fsecret", "401"),
        ("/v2/keys/%73ecret", "401"),
        ("/V2/keys/secret", "404"),
        ("http://m/v2/keys/secret", "401"),
        // Directories
        ("/v2/keys/", "401"),
        ("/v2/keys/?recursive=true", "401"),
        ("/v2/keys/?expiring=true", "401"),
        ("/v2/keys/?wait=true&recursive=true&waitIndex=1", "401"),
        ("/v2/keys/mixed", "200"),
        ("/v2/keys/mixed?recursive=true", "401"),
        ("/v2/keys/mixed?hidden=true", "200"),
        ("/v2/keys/mixed?expiring=true", "200"),
        ("/v2/keys/mixed?limit=1", "200"),
        ("/v2/keys/mixed?limit=1&start=closed", "200"),
        ("/v2/keys/a/?limit=9&start=/secret", "400"),
        ("/v2/keys/a/?limit=9&recursive=true&start=/secret", "400"),
        // The right to the directory /file/ is not a right to the file /file.
        ("/v2/keys/file/", "401"),
        ("/v2/keys/file/?recursive=true", "401"),
        ("/v2/keys/file/?raw=true", "401"),
        ("/v2/keys/file/?limit=1", "401"),
        ("/v2/keys/file/?wait=true&waitIndex=1&waitTimeout=600", "401"),
        // Other routes
        ("/v2/keys/_etcd/registry", "403"),
        ("/0123456789abcdef0123456789abcdef", "401"),
        ("/new", "401"),
        ("/v2/backup", "401"),
        ("/v2/backup?quorum=false", "401"),
        ("/v2/auth/users", "401"),
        ("/v2/auth/users/ann", "401"),
        ("/v2/auth/roles", "401"),
        ("/v2/migration", "401"),
        ("/v2/upgrade", "401"),
    ] {
        for method in ["GET", "HEAD"] {
            let response = send(&server, ANN, method, path, "").await;
            assert!(!response.contains(HIDDEN), "{method} {path}: {response}");
            // HEAD is not allowed for all routes, and not for watches.
            assert!(method == "HEAD" || status(&response) == expected, "{path}: {response}");
            let guest = send(&server, "", method, path, "").await;
            assert!(!matches!(status(&guest), "200" | "201"), "{method} {path} of a guest: {guest}");
        }
    }
    for path in ["/metrics", "/debug/vars", "/v2/stats/self", "/v2/stats/store", "/v2/status"] {
        assert_eq!(status(&send(&server, "", "GET", path, "").await), "401", "{path}");
        assert_eq!(status(&send(&server, ANN, "GET", path, "").await), "200", "{path}");
    }
}

#[tokio::test]
async fn writes_change_and_show_only_what_the_user_may() {
    let server = start().await;
    let all = "/v2/keys/?recursive=true";
    let before = send(&server, ROOT, "GET", all, "").await;
    assert!(before.contains(HIDDEN), "{before}");
    for (method, path, form, expected) in [
        ("PUT", "/v2/keys/secret", "value=x", "401"),
        ("PUT", "/v2/keys/mixed/open", "value=x", "401"),
        ("POST", "/v2/keys/secrets", "value=x", "401"),
        ("DELETE", "/v2/keys/secret", "", "401"),
        ("DELETE", "/v2/keys/secrets?recursive=true", "", "401"),
        ("DELETE", "/v2/keys/?recursive=true", "", "401"),
        // The file is not in the directory /file/.
        ("PUT", "/v2/keys/file/", "value=x", "401"),
        ("PUT", "/v2/keys/file/", "dir=true", "401"),
        ("PUT", "/v2/keys/file/", "ttl=1&prevExist=true", "401"),
        ("PUT", "/v2/keys/file/", "ttl=1&refresh=true", "401"),
        ("PUT", "/v2/keys/file/", "value=x&prevValue=y", "401"),
        ("DELETE", "/v2/keys/file/", "", "401"),
        ("DELETE", "/v2/keys/file/?recursive=true", "", "401"),
        ("DELETE", "/v2/keys/file/?prevIndex=1", "", "401"),
        // Errors do not show the value.
        ("PUT", "/v2/keys/write/only", "value=x&prevValue=guess", "412"),
        ("DELETE", "/v2/keys/write/only?prevValue=guess", "", "412"),
        // Other routes
        ("POST", "/v2/members", "{}", "401"),
        ("DELETE", "/v2/members/1", "", "401"),
        ("PUT", "/v2/admin/config", "{}", "401"),
        ("DELETE", "/v2/admin/machines/m1", "", "401"),
        ("PUT", "/v2/auth/users/ann", r#"{"user":"ann","grant":["root"]}"#, "401"),
        ("DELETE", "/v2/auth/enable", "", "401"),
        ("POST", "/v2/upgrade", "", "401"),
        ("PUT", "/v2/migration?from=http://127.0.0.1:1", "", "401"),
    ] {
        for user in [ANN, ""] {
            let response = send(&server, user, method, path, form).await;
            let expected = if user.is_empty() { "401" } else { expected };
            assert_eq!(status(&response), expected, "{method} {path} {form}: {response}");
            assert!(!response.contains(HIDDEN), "{method} {path} {form}: {response}");
        }
    }
    let strip = |response: &str| body(response).replace(char::is_numeric, "");
    let after = send(&server, ROOT, "GET", all, "").await;
    assert_eq!(strip(&after), strip(&before), "nothing has changed");

    for (method, path, form) in [
        ("PUT", "/v2/keys/write/only", "ttl=900&refresh=true&prevExist=true"),
        ("PUT", "/v2/keys/write/only", "ttl=900&refresh=true"),
        ("PUT", "/v2/keys/write/only", "value=mine"),
        ("PUT", "/v2/keys/a/", "dir=true&prevExist=true&ttl=900"),
        ("POST", "/v2/keys/a/", "value=job"),
        ("DELETE", "/v2/keys/a/?recursive=true", ""),
    ] {
        let response = send(&server, ANN, method, path, form).await;
        assert!(matches!(status(&response), "200" | "201"), "{method} {path} {form}: {response}");
        assert!(!response.contains(HIDDEN), "{method} {path} {form}: {response}");
    }
}

/// A user may watch the directory `/new/`. If a file is created there, the user may not see it.
#[tokio::test]
async fn a_watch_ends_before_an_event_without_right() {
    let server = start().await;
    for (accept, ends_with) in [("", "{\"errorCode\":110"), ("Accept: text/event-stream\r\n", "event: error")]
    {
        let path = "/v2/keys/new/?wait=true&recursive=true&stream=true";
        let mut stream = server.connect().await;
        stream.write_all(request(ANN, "GET", path, "", accept).as_bytes()).await.unwrap();
        read_until(&mut stream, "\r\n\r\n").await;
        send(&server, ROOT, "PUT", "/v2/keys/new/a", "value=seen").await;
        read_until(&mut stream, "seen").await;
        send(&server, ROOT, "DELETE", "/v2/keys/new?recursive=true", "").await;
        send(&server, ROOT, "PUT", "/v2/keys/new", "value=hidden").await;
        let rest = read_until(&mut stream, ends_with).await;
        assert!(!rest.contains(HIDDEN), "{rest}");
        send(&server, ROOT, "DELETE", "/v2/keys/new", "").await;
    }
}

/// An address that tries many passwords cannot log in with a new one for some seconds. Users who are
/// logged in, and other addresses, do not notice.
#[tokio::test]
async fn passwords_cannot_be_guessed_quickly() {
    let server = start().await;
    let read = |user: &str| request(user, "GET", "/v2/keys/a/b", "", "");
    assert_eq!(status(&server.exchange(read(ANN)).await), "200");
    let mut guess = 0;
    eventually("a refused login", async || {
        guess += 1;
        let response = server.exchange(read(&BASE64_STANDARD.encode(format!("ann:{guess}")))).await;
        assert!(matches!(status(&response), "401" | "429"), "{response}");
        status(&response) == "429"
    })
    .await;
    assert_eq!(status(&server.exchange(read(ANN)).await), "200");
    let mut other = server.connect_from(2).await;
    other.write_all(read(ROOT).as_bytes()).await.unwrap();
    assert_eq!(status(&read_until(&mut other, "\r\n\r\n").await), "200");
}

/// A member that joins a cluster has no state yet. The cluster may have users.
#[tokio::test]
async fn a_member_that_does_not_know_the_users_shows_only_its_health() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let joining = Handle::starting(tokio::sync::watch::channel("joining".to_owned()).1, false);
    tokio::spawn(serve(vec![listener.into()], joining, long_timeouts(), std::future::pending()));
    let get = async |path| {
        let mut stream = tokio::net::TcpStream::connect(address).await.unwrap();
        let request = format!("GET {path} HTTP/1.1\r\nHost: m\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        super::read_to_end(&mut stream).await
    };
    let refusal = get("/metrics").await;
    assert_eq!(status(&refusal), "503");
    for path in ["/v2/status", "/v2/stats/self", "/debug/vars", "/debug/requests"] {
        let response = get(path).await;
        assert_eq!((status(&response), body(&response)), ("503", body(&refusal)), "{path}");
    }
    for (path, expected) in [("/health", "503"), ("/readyz", "503"), ("/livez", "200"), ("/version", "200")] {
        let response = get(path).await;
        assert!(status(&response) == expected && body(&response) != body(&refusal), "{path}: {response}");
    }
}
