//! Tests of the client, with a server that returns prepared responses.

use super::*;
use crate::wait::{HANG, wait_for};
use futures_util::StreamExt as _;
use std::sync::Arc;
use std::sync::Mutex;
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};

/// What the server does with one request.
#[derive(Clone, Copy)]
enum Reply {
    /// Responds with this status, these extra headers (each ends with CRLF) and this body.
    Answer(u16, &'static str, &'static str),
    /// Sends these headers and closes the connection.
    OnlyHeaders(&'static str),
    /// Closes the connection without a response.
    Close,
    /// Never responds.
    Hang,
}
use Reply::{Answer, Close, Hang, OnlyHeaders};

const FOUND: Reply = Answer(
    200,
    "X-Etcd-Index: 9\r\nX-Raft-Index: 99\r\nX-Raft-Term: 3\r\nX-Etcd-Cluster-Id: cdf8\r\n",
    r#"{"action":"get","node":{"key":"/a","value":"1","modifiedIndex":7,"createdIndex":5}}"#,
);
const NO_LEADER: Reply = Answer(503, "", r#"{"message":"During election"}"#);

struct Server {
    url: String,
    /// The request line and the body of each request.
    seen: Arc<Mutex<Vec<(String, String)>>>,
}

impl Server {
    /// Starts a server that uses one reply per request, and the last reply for all later requests.
    async fn start(replies: &'static [Reply]) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let seen = Arc::new(Mutex::new(Vec::new()));
        let log = Arc::clone(&seen);
        tokio::spawn(async move {
            loop {
                let (stream, _) = listener.accept().await.unwrap();
                tokio::spawn(handle(stream, Arc::clone(&log), replies));
            }
        });
        Self { url, seen }
    }

    fn lines(&self) -> Vec<String> {
        self.seen.lock().unwrap().iter().map(|(line, _)| line.clone()).collect()
    }
}

/// Handles one request and closes the connection.
async fn handle(mut stream: TcpStream, log: Arc<Mutex<Vec<(String, String)>>>, replies: &'static [Reply]) {
    let mut request = String::new();
    let (head, body) = loop {
        let mut buffer = [0; 4096];
        let n = stream.read(&mut buffer).await.unwrap_or(0);
        if n == 0 {
            return;
        }
        request.push_str(std::str::from_utf8(&buffer[..n]).unwrap());
        if let Some((head, body)) = request.split_once("\r\n\r\n") {
            let length = head
                .lines()
                .find_map(|line| line.to_lowercase().strip_prefix("content-length: ")?.parse().ok());
            if body.len() >= length.unwrap_or(0) {
                break (head, body);
            }
        }
    };
    let nth = {
        let mut log = log.lock().unwrap();
        let login = if head.contains("authorization: Basic") { " with a password" } else { "" };
        log.push((head.lines().next().unwrap().replace(" HTTP/1.1", login), body.to_owned()));
        log.len() - 1
    };
    let text = match replies[nth.min(replies.len() - 1)] {
        Answer(status, headers, body) => {
            format!(
                "HTTP/1.1 {status} X\r\n{headers}Content-Length: {}\r\nConnection: close\r\n\r\n{body}",
                body.len()
            )
        }
        OnlyHeaders(headers) => format!("HTTP/1.1 200 OK\r\n{headers}Transfer-Encoding: chunked\r\n\r\n"),
        Close => return,
        Hang => std::future::pending().await,
    };
    stream.write_all(text.as_bytes()).await.unwrap();
}

/// An endpoint that refuses connections.
async fn dead_endpoint() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    format!("http://{}", listener.local_addr().unwrap())
}

/// The only timeout of this client is the one for hangs.
fn builder() -> ClientBuilder {
    Client::builder().timeout(None).total_timeout(HANG)
}

fn get() -> GetOptions {
    GetOptions::default()
}

#[tokio::test]
async fn the_index_term_and_cluster_id_are_read_from_the_headers() {
    let server = Server::start(&[FOUND]).await;
    let response = builder().build([&server.url]).unwrap().get("a", &get()).await.unwrap();
    assert_eq!(
        (response.etcd_index, response.raft_index, response.raft_term, response.cluster_id.as_str()),
        (9, 99, 3, "cdf8")
    );
    assert_eq!((response.node.value.as_deref(), response.node.modified_index), (Some("1"), 7));
    assert_eq!(server.lines(), ["GET /v2/keys/a?recursive=false&sorted=false"]);
}

#[tokio::test]
async fn requests_have_the_expected_path_query_and_body() {
    let server = Server::start(&[FOUND]).await;
    let client = builder().build([format!("{}/base/", server.url)]).unwrap();
    let read = GetOptions { recursive: true, sorted: true, quorum: Some(false) };
    client.get("/", &read).await.unwrap();
    let condition = Condition { value: Some("a b&c".to_owned()), index: Some(7) };
    client.compare_and_swap("/k y", "x=1 ", &condition, Some(60)).await.unwrap();
    client.create("k", "v", None).await.unwrap();
    client.update("k", [0xff], Some(0)).await.unwrap();
    client.mkdir("d", None).await.unwrap();
    client.create_in_order("q", "v", Some(5)).await.unwrap();
    client.compare_and_delete("k", &Condition::index(3)).await.unwrap();
    client
        .delete("k", &DeleteOptions { dir: true, recursive: true, ..DeleteOptions::default() })
        .await
        .unwrap();
    let renew = SetOptions { ttl: Some(9), prev_exist: Some(true), refresh: true, ..SetOptions::default() };
    client.set("k", "", &renew).await.unwrap();
    // The index 0 and the value "" are ignored.
    let none = SetOptions { prev_index: Some(0), prev_value: Some(String::new()), ..SetOptions::default() };
    client.set("k", "v", &none).await.unwrap();
    let expected = [
        ("GET /base/v2/keys/?quorum=false&recursive=true&sorted=true", ""),
        ("PUT /base/v2/keys/k%20y?prevIndex=7&prevValue=a+b%26c", "ttl=60&value=x%3D1+"),
        ("PUT /base/v2/keys/k?prevExist=false", "value=v"),
        ("PUT /base/v2/keys/k?prevExist=true", "ttl=0&value=%FF"),
        ("PUT /base/v2/keys/d?dir=true&prevExist=false", ""),
        ("POST /base/v2/keys/q", "ttl=5&value=v"),
        ("DELETE /base/v2/keys/k?prevIndex=3", ""),
        ("DELETE /base/v2/keys/k?dir=true&recursive=true", ""),
        ("PUT /base/v2/keys/k?prevExist=true", "refresh=true&ttl=9"),
        ("PUT /base/v2/keys/k", "value=v"),
    ];
    let seen = server.seen.lock().unwrap().clone();
    let expected: Vec<_> = expected.iter().map(|&(line, body)| (line.to_owned(), body.to_owned())).collect();
    assert_eq!(seen, expected);
}

#[tokio::test]
async fn a_failed_endpoint_is_not_used_while_another_one_responds() {
    let server = Server::start(&[FOUND]).await;
    let leaderless = Server::start(&[NO_LEADER]).await;
    let client =
        builder().build([dead_endpoint().await, leaderless.url.clone(), server.url.clone()]).unwrap();
    client.get("a", &get()).await.unwrap();
    client.get("a", &get()).await.unwrap();
    assert_eq!((leaderless.lines().len(), server.lines().len()), (1, 2));
}

#[tokio::test]
async fn an_endpoint_that_answers_as_no_member_would_is_left() {
    const PAGES: [&[Reply]; 3] = [
        &[Answer(404, "", r#"{"message":"no route"}"#)],
        &[Answer(401, "", "")],
        &[Answer(200, "", "<html>")],
    ];
    for page in PAGES {
        let (proxy, member) = (Server::start(page).await, Server::start(&[FOUND]).await);
        let client = builder().build([&proxy.url, &member.url]).unwrap();
        client.get("a", &get()).await.unwrap();
        client.get("a", &get()).await.unwrap();
        assert_eq!((proxy.lines().len(), member.lines().len()), (1, 2));
    }

    // This proxy passes the check on, and may have passed the write on too.
    let (proxy, member) = (Server::start(&[FOUND, Answer(404, "", "")]).await, Server::start(&[FOUND]).await);
    let client = builder().build([&proxy.url, &member.url]).unwrap();
    let error = client.set("a", "1", &SetOptions::default()).await.unwrap_err();
    assert!(matches!(error, Error::InvalidResponse { .. }) && member.lines().is_empty(), "{error:?}");
    client.set("a", "1", &SetOptions::default()).await.unwrap();
    assert_eq!(proxy.lines().len(), 2);
}

#[tokio::test]
async fn the_error_lists_the_failure_of_each_endpoint() {
    let server = Server::start(&[NO_LEADER]).await;
    let broken = Server::start(&[Answer(502, "", "")]).await;
    let closing = Server::start(&[Close]).await;
    let dead = dead_endpoint().await;
    let all = [&server.url, &broken.url, &closing.url, &dead];
    let client = builder().build(all).unwrap();
    let error = client.get("a", &get()).await.unwrap_err();
    let Error::Cluster(failures) = &error else { panic!("{error:?}") };
    let kinds: Vec<_> = failures.iter().map(|failure| failure.kind).collect();
    assert_eq!(
        kinds,
        [FailureKind::NoLeader, FailureKind::Status(502), FailureKind::Broken, FailureKind::Connect]
    );
    assert!(!error.is_connection());
    let address = dead.trim_start_matches("http://");
    assert_eq!(failures[3].text, format!("dial tcp {address}: connect: connection refused"));
    assert_eq!(failures[0].text, format!("client: etcd member {} has no leader", server.url));
    assert_eq!(failures.iter().map(|f| &f.endpoint).collect::<Vec<_>>(), all);
}

#[tokio::test]
async fn the_request_timeout_applies_to_each_endpoint() {
    let (first, second) = (Server::start(&[Hang]).await, Server::start(&[Hang]).await);
    let client = builder().timeout(Duration::from_millis(100)).build([&first.url, &second.url]).unwrap();
    let error = client.get("a", &get()).await.unwrap_err();
    let Error::Cluster(failures) = &error else { panic!("{error:?}") };
    let seen: Vec<_> = failures.iter().map(|failure| (&failure.endpoint, failure.kind)).collect();
    assert_eq!(seen, [(&first.url, FailureKind::Timeout), (&second.url, FailureKind::Timeout)]);
}

#[tokio::test]
async fn the_total_timeout_applies_without_a_request_timeout() {
    let hanging = Server::start(&[Hang]).await;
    let client =
        builder().timeout(None).total_timeout(Duration::from_millis(100)).build([&hanging.url]).unwrap();
    assert_eq!(client.get("a", &get()).await, Err(Error::Timeout));
}

#[tokio::test]
async fn a_write_that_may_have_arrived_is_not_repeated() {
    let server = Server::start(&[FOUND]).await;
    // The first reply is for the check of the member.
    for replies in [&[FOUND, Close], &[FOUND, NO_LEADER]] {
        let client = async || builder().build([&Server::start(replies).await.url, &server.url]).unwrap();
        for outcome in [
            client().await.create("k", "v", None).await,
            client().await.create_in_order("k", "v", None).await,
            client().await.delete("k", &DeleteOptions::default()).await,
        ] {
            std::assert_matches!(outcome, Err(Error::Uncertain(_)));
        }
        for outcome in [
            client().await.set("k", "v", &SetOptions::default()).await,
            client().await.update("k", "v", None).await,
        ] {
            std::assert_matches!(&outcome, Err(Error::Cluster(failures)) if failures.len() == 1);
        }
        assert_eq!(server.lines(), [""; 0]);
    }
    // The client repeats a request that was certainly not sent.
    let client = builder().build([dead_endpoint().await, server.url.clone()]).unwrap();
    client.create("k", "v", None).await.unwrap();
}

#[tokio::test]
async fn a_member_that_fails_the_check_gets_no_write() {
    for reply in [&[Close], &[NO_LEADER]] {
        let (failing, server) = (Server::start(reply).await, Server::start(&[FOUND]).await);
        let client = builder().build([&failing.url, &server.url]).unwrap();
        client.set("k", "v", &SetOptions::default()).await.unwrap();
        assert_eq!(failing.lines(), ["GET /v2/keys/quorate-check?quorum=true"]);
        assert_eq!(server.lines(), ["PUT /v2/keys/k"]);
    }
}

#[tokio::test]
async fn an_endpoint_that_has_failed_is_not_asked_again_at_once() {
    let server = Server::start(&[FOUND]).await;
    let hanging = Server::start(&[Hang]).await;
    for replies in [&[FOUND, Close], &[FOUND, NO_LEADER]] {
        let failing = Server::start(replies).await;
        let client = builder().build([&failing.url, &server.url]).unwrap();
        std::assert_matches!(client.create("k", "v", None).await, Err(Error::Uncertain(_)));
        client.create("k", "v", None).await.unwrap();
        assert_eq!(failing.lines().len(), 2);
    }

    let (short, urls) = (Duration::from_millis(200), [&hanging.url, &server.url]);
    let per_request = builder().timeout(short).build(urls).unwrap();
    // A busy machine can also delay the second server beyond the timeout.
    let created = per_request.create("k", "v", None).await;
    std::assert_matches!(created, Ok(_) | Err(Error::Uncertain(_)));
    let per_call = builder().total_timeout(short).build(urls).unwrap();
    assert_eq!(per_call.get("a", &get()).await, Err(Error::Timeout));
    for client in [per_request, per_call] {
        // The short timeouts do not apply to a watch.
        wait_for("the event", client.watch("/a", &WatchOptions::default())).await.unwrap();
    }
    assert!(!hanging.lines().iter().any(|line| line.contains("wait=true")), "{:?}", hanging.lines());
    assert!(hanging.lines().iter().all(|line| line.starts_with("GET ")), "{:?}", hanging.lines());
}

/// Refreshes a TTL of 3 seconds while the first endpoint fails. Returns how long that takes.
async fn refresh_despite(failure: &'static [Reply]) -> Duration {
    let (failing, server) = (Server::start(failure).await, Server::start(&[FOUND]).await);
    let client = builder().build([&failing.url, &server.url]).unwrap();
    let options = SetOptions { refresh: true, prev_index: Some(7), ttl: Some(3), ..SetOptions::default() };
    let started = Instant::now();
    client.set("k", "", &options).await.unwrap();
    assert_eq!(server.lines().len(), 1);
    started.elapsed()
}

#[tokio::test]
async fn a_refresh_is_repeated_at_another_endpoint() {
    refresh_despite(&[Close]).await;
    refresh_despite(&[Hang]).await;
}

/// Clients refresh such a key after a second, and some give up after another one.
#[tokio::test]
#[ignore = "needs an idle machine: tests/run timed"]
async fn timed_a_refresh_is_repeated_within_a_third_of_its_ttl() {
    let taken = refresh_despite(&[Hang]).await;
    assert!(taken < Duration::from_secs(1), "took {taken:?}");
}

#[tokio::test]
async fn a_machine_that_does_not_respond_is_left_out() {
    // Linux ignores further connections while the queue is full, as if the machine was down.
    let socket = tokio::net::TcpSocket::new_v4().unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let listener = socket.listen(0).unwrap();
    let address = listener.local_addr().unwrap();
    let _queued = TcpStream::connect(address).await.unwrap();

    let server = Server::start(&[FOUND]).await;
    let client = builder().build([&format!("http://{address}"), &server.url]).unwrap();
    client.create("k", "v", None).await.unwrap();
    let alone = builder().build([&format!("http://{address}")]).unwrap().get("a", &get()).await.unwrap_err();
    assert!(alone.to_string().contains(&format!("dial tcp {address}: i/o timeout")), "{alone}");
}

#[tokio::test]
async fn the_errors_of_keys_and_members_requests_are_decoded() {
    const MISSING: Reply =
        Answer(404, "", r#"{"errorCode":100,"message":"Key not found","cause":"/a","index":7}"#);
    const REFUSED: Reply = Answer(409, "", r#"{"message":"membership: peerURL exists"}"#);
    let server = Server::start(&[MISSING, REFUSED, Answer(404, "", "404 page not found\n")]).await;
    let client = builder().build([&server.url]).unwrap();
    let error = client.get("a", &get()).await.unwrap_err();
    assert_eq!((error.api_code(), error.to_string().as_str()), (Some(100), "100: Key not found (/a) [7]"));
    let error = client.member_add(&["http://h:1".to_owned()]).await.unwrap_err();
    assert_eq!(error, Error::Refused { status: 409, message: "membership: peerURL exists".to_owned() });
    std::assert_matches!(client.get("a", &get()).await, Err(Error::InvalidResponse { .. }));
    assert_eq!(server.seen.lock().unwrap()[1].1, r#"{"peerURLs":["http://h:1"]}"#);
}

#[tokio::test]
async fn redirects_keep_method_and_body() {
    let server = Server::start(&[Answer(307, "Location: /v2/keys/elsewhere?x=y\r\n", ""), FOUND]).await;
    let client = builder().build([&server.url]).unwrap();
    client.set("k", "v", &SetOptions::default()).await.unwrap();
    let seen = server.seen.lock().unwrap().clone();
    assert_eq!(seen[1], ("PUT /v2/keys/elsewhere?x=y".to_owned(), "value=v".to_owned()));
    let looping = Server::start(&[Answer(307, "Location: /v2/keys/k\r\n", "")]).await;
    let outcome = builder().build([&looping.url]).unwrap().get("k", &get()).await;
    std::assert_matches!(outcome, Err(Error::Cluster(_)));
    assert_eq!(looping.lines().len(), 11);
}

#[tokio::test]
async fn a_redirect_takes_the_password_only_to_endpoints() {
    let target = Server::start(&[FOUND]).await;
    let location = format!("Location: {}/moved\r\n", target.url);
    let first = Server::start(vec![Answer(307, location.leak(), "")].leak()).await;
    for endpoints in [vec![&first.url], vec![&first.url, &target.url]] {
        let client = builder().credentials("u", "pw").build(endpoints).unwrap();
        client.get("k", &get()).await.unwrap();
    }
    assert!(first.lines().iter().all(|line| line.ends_with("with a password")));
    assert_eq!(target.lines(), ["GET /moved", "GET /moved with a password"]);
}

#[tokio::test]
async fn a_watch_continues_after_polls_without_an_event() {
    let server = Server::start(&[
        Answer(200, "X-Etcd-Index: 41\r\n", ""),
        OnlyHeaders("X-Etcd-Index: 50\r\n"),
        Answer(200, "", r#"{"action":"set","node":{"key":"/a","modifiedIndex":60}}"#),
        Answer(200, "", r#"{"action":"set","node":{"key":"/a","modifiedIndex":77}}"#),
        Answer(400, "", r#"{"errorCode":401,"message":"gone","cause":"[80/78]","index":99}"#),
    ])
    .await;
    let client = builder().build([&server.url]).unwrap();
    let events: Vec<_> = client.events_from("/a", true, 0).collect().await;
    let indexes: Vec<_> = events.iter().flatten().map(|event| event.node.modified_index).collect();
    assert_eq!(indexes, [60, 77]);
    assert_eq!(events.last().unwrap().as_ref().unwrap_err().api_code(), Some(401));
    let waits: Vec<_> =
        server.lines().iter().map(|line| line.rsplit_once('=').unwrap().1.to_owned()).collect();
    assert_eq!(waits, ["0", "42", "42", "61", "78"]);
}

#[tokio::test]
async fn a_watch_of_a_cluster_without_writes_continues_with_the_first_event() {
    let server = Server::start(&[OnlyHeaders("X-Etcd-Index: 0\r\n"), FOUND]).await;
    let client = builder().build([&server.url]).unwrap();
    client.watch("/a", &WatchOptions::default()).await.unwrap();
    assert_eq!(server.lines()[1], "GET /v2/keys/a?recursive=false&wait=true&waitIndex=1");
}

#[tokio::test]
async fn after_index_is_exclusive() {
    let server = Server::start(&[FOUND]).await;
    let client = builder().build([&server.url]).unwrap();
    client.watch("/a", &WatchOptions { after_index: 6, recursive: true }).await.unwrap();
    assert_eq!(server.lines(), ["GET /v2/keys/a?recursive=true&wait=true&waitIndex=7"]);
}

#[tokio::test]
async fn sync_replaces_the_endpoints_by_the_client_urls_of_the_members() {
    const MEMBERS: Reply = Answer(
        200,
        "",
        r#"{"members":[{"id":"a1","name":"m1","peerURLs":["http://p:1"],"clientURLs":["http://c:1","http://c:2"]},
            {"id":"b2","name":"","peerURLs":["http://p:2"],"clientURLs":null}]}"#,
    );
    let server = Server::start(&[MEMBERS, MEMBERS, Answer(200, "", r#"{"members":[]}"#)]).await;
    let client = builder().build([&server.url]).unwrap();
    let members = client.members().await.unwrap();
    assert_eq!((members[0].id.as_str(), members[1].client_urls.len()), ("a1", 0));
    client.sync().await.unwrap();
    assert_eq!(client.endpoints(), ["http://c:1", "http://c:2"]);
    let client = builder().build([&server.url]).unwrap();
    assert_eq!(client.sync().await, Err(Error::NoEndpoints));
    assert_eq!(client.endpoints(), [server.url]);
}

#[tokio::test]
async fn a_client_can_keep_endpoints_that_no_member_announces() {
    const MEMBERS: &str = r#"{"members":[{"id":"a1","clientURLs":["http://announced:1"]}]}"#;
    let server = Server::start(&[Answer(200, "", MEMBERS), FOUND]).await;
    let client = builder().build([&server.url]).unwrap();
    client.sync_and_keep(&["http://other:1".to_owned(), server.url.clone()]).await.unwrap();
    assert_eq!(client.endpoints(), ["http://other:1", &server.url, "http://announced:1"]);
    client.get("a", &get()).await.unwrap();
}

#[tokio::test]
async fn all_formats_of_version_and_health_are_decoded() {
    let server = Server::start(&[
        Answer(200, "", "etcd 0.4.6"),
        Answer(200, "", r#"{"etcdserver":"3.4.23","etcdcluster":"3.4.0"}"#),
        Answer(200, "", r#"{"health": "true"}"#),
        Answer(503, "", r#"{"health":"false"}"#),
        Answer(200, "", r#"{"health":true}"#),
        Answer(200, "", "fine"),
    ])
    .await;
    let client = builder().build([&server.url]).unwrap();
    assert_eq!(client.version().await.unwrap().server, "0.4.6");
    assert_eq!(client.version().await.unwrap().cluster, "3.4.0");
    for healthy in [true, false, true] {
        assert_eq!(client.health(&server.url).await, Ok(healthy));
    }
    std::assert_matches!(client.health(&server.url).await, Err(Error::InvalidResponse { .. }));
    assert!(
        matches!(client.health(&dead_endpoint().await).await, Err(Error::Cluster(failures)) if failures.len() == 1)
    );
}

#[test]
fn invalid_endpoints_are_rejected() {
    for bad in ["", "ftp://h:1", "http://", "http://[::1", "http://h:99999"] {
        std::assert_matches!(Client::new([bad]), Err(Error::InvalidEndpoint { .. }), "{bad}");
    }
    assert_eq!(Client::new([""; 0]).unwrap_err(), Error::NoEndpoints);
    let client = Client::new(["h", "https://h:2/base/"]).unwrap();
    assert_eq!(client.endpoints(), ["http://h", "https://h:2/base"]);
}

#[tokio::test]
async fn a_failed_https_connection_does_not_panic() {
    let address = dead_endpoint().await.replace("http://", "https://");
    let outcome = builder().build([address]).unwrap().get("a", &get()).await;
    std::assert_matches!(outcome, Err(Error::Cluster(_) | Error::InvalidConfig(_)));
}

#[tokio::test]
async fn the_file_of_a_certificate_may_lack_its_last_newline() {
    let temp = tempfile::tempdir().unwrap();
    crate::tls::tests::certificates::Authority::new(temp.path(), "ca").issue("client", 1, &[]);
    let read = |name: &str| std::fs::read_to_string(temp.path().join(name)).unwrap();
    let client = builder().ca_pem(read("ca.crt"));
    let client = client.identity_pem(read("client.crt").trim_end(), read("client.key"));
    let endpoint = dead_endpoint().await.replace("http://", "https://");
    let error = client.build([endpoint]).unwrap().get("a", &get()).await.unwrap_err();
    std::assert_matches!(error, Error::Cluster(_));
}

#[tokio::test]
async fn the_error_names_the_right_scheme() {
    const REFUSAL: &str = "Client sent an HTTP request to an HTTPS server.\n";
    let temp = tempfile::tempdir().unwrap();
    crate::tls::tests::certificates::Authority::new(temp.path(), "ca");
    let ca = std::fs::read(temp.path().join("ca.crt")).unwrap();
    let tls = Server::start(&[Answer(400, "", REFUSAL)]).await;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let plain = format!("https://{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").await.unwrap();
        stream.read_to_end(&mut Vec::new()).await
    });
    for (url, expected) in [(tls.url, "begins with https://"), (plain, "begins with http://")] {
        let client = builder().ca_pem(ca.clone()).build([url]).unwrap();
        let error = client.get("a", &get()).await.unwrap_err();
        let Error::Cluster(failures) = error else { panic!("{error:?}") };
        assert_eq!(failures[0].kind, FailureKind::Tls { is_early: false });
        assert!(failures[0].text.ends_with(expected), "{}", failures[0].text);
    }
}

#[tokio::test]
async fn a_long_timeout_also_extends_the_tls_handshake() {
    let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let authority = rcgen::generate_simple_self_signed(["ca".to_owned()]).unwrap().cert.pem();
    let builder = Client::builder().timeout(Duration::from_secs(8)).ca_pem(authority);
    let client = builder.build([format!("https://{}", silent.local_addr().unwrap())]).unwrap();
    let started = std::time::Instant::now();
    client.get("/a", &GetOptions::default()).await.unwrap_err();
    assert!(started.elapsed() >= Duration::from_secs(2));
}
