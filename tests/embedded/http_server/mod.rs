//! Tests of the HTTP server over real sockets, in front of a real member.

mod browsers;
mod closing;
mod detached;
mod endpoints;
mod extensions;
mod hostile;
mod member;
mod registry;
mod reports;
mod rights;
mod targets;
mod tls;

use crate::support::wait::{HANG, eventually, wait_for};
use futures_util::future::{join_all, select_all};
use member::Member;
use quorate::Config;
use quorate::internals::frontend::{Apis, Browsers, Limits, Timeouts};
use quorate::internals::frontend::{ServeConfig, serve};
use std::fmt::Write as _;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

/// Timeouts that are longer than every wait. A test fails if it depends on one of them.
fn long_timeouts() -> ServeConfig {
    let long = 2 * HANG;
    ServeConfig {
        timeouts: Timeouts {
            header_timeout: long,
            body_timeout: long,
            idle_timeout: long,
            write_stall_timeout: long,
            request_timeout: long,
            shutdown_grace: long,
            ..Timeouts::default()
        },
        ..ServeConfig::default()
    }
}

struct Server {
    address: SocketAddr,
    member: Member,
    shutdown: Option<oneshot::Sender<()>>,
    serving: JoinHandle<()>,
}

impl Server {
    async fn start(config: ServeConfig) -> Self {
        Self::first_of(1, config, |_| {}).await
    }

    /// Serves the first member of a cluster. The others have not started.
    async fn first_of(size: usize, config: ServeConfig, adjust: impl FnOnce(&mut Config)) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let member = Member::first_of(size, &format!("http://{address}"), adjust).await;
        let (shutdown, stopped) = oneshot::channel();
        let serving =
            tokio::spawn(serve(vec![listener.into()], member.clone(), config, async { _ = stopped.await }));
        Self { address, member, shutdown: Some(shutdown), serving }
    }

    async fn connect(&self) -> TcpStream {
        TcpStream::connect(self.address).await.unwrap()
    }

    /// Connects from the address 127.0.0.`host`.
    async fn connect_from(&self, host: u8) -> TcpStream {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, host], 0).into()).unwrap();
        socket.connect(self.address).await.unwrap()
    }

    /// Sends bytes and reads until the server closes the connection.
    async fn exchange(&self, request: impl AsRef<[u8]>) -> String {
        let mut stream = self.connect().await;
        _ = stream.write_all(request.as_ref()).await; // fails if the server responds and closes early
        read_to_end(&mut stream).await
    }

    /// Sends a request on a new connection.
    async fn send(&self, method: &str, path: &str, body: &str) -> String {
        let form = "Content-Type: application/x-www-form-urlencoded";
        let len = body.len();
        self.exchange(format!(
            "{method} {path} HTTP/1.1\r\nHost: m\r\n{form}\r\nContent-Length: {len}\r\nConnection: close\r\n\r\n{body}"
        ))
        .await
    }

    async fn get(&self, path: &str) -> String {
        self.exchange(format!("GET {path} HTTP/1.1\r\nHost: m\r\nConnection: close\r\n\r\n")).await
    }
}

/// Reads until the server closes the connection.
async fn read_to_end(stream: &mut TcpStream) -> String {
    let mut received = Vec::new();
    let mut chunk = [0; 4096];
    let read = async {
        while let Ok(len @ 1..) = stream.read(&mut chunk).await {
            received.extend_from_slice(&chunk[..len]);
        }
    };
    wait_for("the end of the connection", read).await;
    String::from_utf8_lossy(&received).into_owned()
}

/// Reads until the received data contains `text`.
async fn read_until(stream: &mut TcpStream, text: &str) -> String {
    let mut received = String::new();
    let mut chunk = [0; 4096];
    let read = async {
        while !received.contains(text) {
            let len = stream.read(&mut chunk).await.unwrap();
            assert!(len > 0, "closed after {received}");
            received.push_str(&String::from_utf8_lossy(&chunk[..len]));
        }
    };
    wait_for(&format!("the text {text:?}"), read).await;
    received
}

fn status(response: &str) -> &str {
    response.split(' ').nth(1).unwrap_or("none")
}

fn body(response: &str) -> &str {
    response.split_once("\r\n\r\n").map_or("", |(_, body)| body)
}

/// Returns the body, and decodes it if it is chunked.
fn unchunked(response: &str) -> String {
    let Some((head, mut rest)) = response.split_once("\r\n\r\n") else { return String::new() };
    if !head.contains("\r\nTransfer-Encoding: chunked") {
        return rest.to_owned();
    }
    let mut whole = String::new();
    while let Some((len, tail)) = rest.split_once("\r\n") {
        let len = usize::from_str_radix(len, 16).unwrap();
        whole.push_str(&tail[..len]);
        rest = tail.get(len + 2..).unwrap_or("");
    }
    whole
}

fn get_request(path: &str) -> String {
    format!("GET {path} HTTP/1.1\r\nHost: m\r\n\r\n")
}

#[tokio::test]
async fn pipelined_requests_get_responses_in_order() {
    let server = Server::start(long_timeouts()).await;
    let mut requests = String::new();
    for value in 0..20 {
        write!(requests, "PUT /v2/keys/k?value={value} HTTP/1.1\r\nHost: m\r\n\r\n").unwrap();
    }
    requests.push_str("GET /v2/keys/k HTTP/1.1\r\nHost: m\r\nConnection: close\r\n\r\n");
    let responses = server.exchange(requests).await;
    assert_eq!(responses.matches("HTTP/1.1 20").count(), 21);
    assert!(responses.ends_with(
        "{\"action\":\"get\",\"node\":{\"key\":\"/k\",\"value\":\"19\",\"modifiedIndex\":20,\"createdIndex\":20}}\n"
    ));
    let term = format!("\r\nX-Raft-Term: {}\r\n", server.member.status().condition.term);
    assert!(responses.contains("\r\nX-Etcd-Index: 20\r\n") && responses.contains(&term));
}

#[tokio::test]
async fn a_slow_client_is_disconnected() {
    let header_timeout = Duration::from_millis(200);
    let body_timeout = Duration::from_millis(200);
    let server = Server::start(ServeConfig {
        timeouts: Timeouts { header_timeout, body_timeout, ..long_timeouts().timeouts },
        ..long_timeouts()
    })
    .await;
    let mut slow_head = server.connect().await;
    let trickle = async {
        for byte in "GET /v2/keys/an-endless-head".bytes().cycle() {
            if slow_head.write_all(&[byte]).await.is_err() {
                break;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    wait_for("the end of the connection", trickle).await;
    let mut slow_body = server.connect().await;
    let head = "PUT /v2/keys/k HTTP/1.1\r\nHost: m\r\nContent-Type: application/x-www-form-urlencoded\r\nContent-Length: 9\r\n\r\nva";
    slow_body.write_all(head.as_bytes()).await.unwrap();
    let response = read_to_end(&mut slow_body).await;
    assert_eq!(status(&response), "408");
    assert!(response.contains("\"errorCode\":210"), "{response}");
    assert_eq!(status(&server.get("/v2/keys/k").await), "404");
}

#[tokio::test]
async fn sizes_are_limited() {
    let server = Server::start(ServeConfig {
        limits: Limits { max_body_bytes: 1000, ..Limits::default() },
        ..long_timeouts()
    })
    .await;
    let fits = format!("value={}", "x".repeat(994));
    assert_eq!(status(&server.send("PUT", "/v2/keys/k", &fits).await), "201");
    let response = server.send("PUT", "/v2/keys/k", &(fits + "x")).await;
    assert_eq!(status(&response), "413");
    let expected = "{\"errorCode\":210,\"message\":\"Invalid POST form\",\"cause\":\"the request body is larger than 1000 bytes\",\"index\":0}\n";
    assert_eq!(body(&response), expected);
    let chunk = format!("3e8\r\n{}\r\n", "x".repeat(1000));
    let chunked = server
        .exchange(format!(
            "POST /v2/keys/k HTTP/1.1\r\nHost: m\r\nTransfer-Encoding: chunked\r\n\r\n{chunk}{chunk}"
        ))
        .await;
    assert_eq!(status(&chunked), "413");
    for (length, expected) in [(65_000, "201"), (66_000, "414"), (1_000_000, "431")] {
        let target = format!("/v2/keys/long?value={}", "x".repeat(length));
        let response = server.send("PUT", &target, "").await;
        assert_eq!(status(&response), expected, "{length}");
        let explains =
            body(&response).ends_with("; send a large value in the body of the request\",\"index\":0}\n");
        assert_eq!(explains, expected != "201", "{response}");
    }
    let deep = format!("/v2/keys{}", "/d".repeat(513));
    assert_eq!(status(&server.send("PUT", &deep, "value=1").await), "400");
    assert_eq!(status(&server.get(&deep).await), "404");
}

#[tokio::test]
async fn the_number_of_connections_is_limited() {
    let server = Server::start(ServeConfig {
        limits: Limits { max_connections: 1, ..Limits::default() },
        ..long_timeouts()
    })
    .await;
    let mut first = server.connect().await;
    first.write_all(get_request("/version").as_bytes()).await.unwrap();
    read_until(&mut first, "2.3.8").await;
    assert_eq!(status(&read_to_end(&mut server.connect().await).await), "503");
    drop(first);
    eventually("a free slot", async || status(&server.get("/version").await) == "200").await;
}

#[tokio::test]
async fn a_long_poll_sends_its_head_first_and_ends_after_one_event() {
    let server = Server::start(long_timeouts()).await;
    let mut waiter = server.connect().await;
    waiter.write_all(get_request("/v2/keys/d?wait=true&recursive=true").as_bytes()).await.unwrap();
    let head = read_until(&mut waiter, "\r\n\r\n").await;
    assert!(
        head.contains("\r\nX-Etcd-Index: 0\r\n") && head.contains("\r\nTransfer-Encoding: chunked\r\n"),
        "{head}"
    );
    server.send("PUT", "/v2/keys/d/x", "value=1").await;
    let event = "{\"action\":\"set\",\"node\":{\"key\":\"/d/x\",\"value\":\"1\",\"modifiedIndex\":1,\"createdIndex\":1}}\n";
    let response = read_until(&mut waiter, "0\r\n\r\n").await;
    assert_eq!(response, format!("{:X}\r\n{event}\r\n0\r\n\r\n", event.len()));
    assert_eq!(server.member.watchers(), 0);
    waiter.write_all(get_request("/v2/keys/d/x").as_bytes()).await.unwrap();
    read_until(&mut waiter, "\"value\":\"1\"").await;
}

#[tokio::test]
async fn the_watcher_is_removed_when_its_client_disconnects() {
    let server = Server::start(long_timeouts()).await;
    let mut waiter = server.connect().await;
    waiter.write_all(get_request("/v2/keys/k?wait=true&stream=true").as_bytes()).await.unwrap();
    read_until(&mut waiter, "\r\n\r\n").await;
    assert_eq!(server.member.watchers(), 1);
    assert!(server.get("/v2/stats/store").await.ends_with("\"watchers\":1}"));
    drop(waiter);
    server.member.wait_for_watchers(0).await;
    assert!(server.get("/v2/stats/store").await.ends_with("\"watchers\":0}"));
}

#[tokio::test]
async fn lost_events_end_a_stream_with_an_error_and_abort_a_long_poll() {
    let server = Server::start(long_timeouts()).await;
    for _ in 0..7 {
        server.send("PUT", "/v2/keys/other", "value=1").await;
    }
    let mut stream = server.connect().await;
    let close = "GET /v2/keys/k?wait=true&stream=true HTTP/1.1\r\nHost: m\r\nConnection: close\r\n\r\n";
    stream.write_all(close.as_bytes()).await.unwrap();
    let mut long_poll = server.connect().await;
    long_poll.write_all(get_request("/v2/keys/k?wait=true").as_bytes()).await.unwrap();
    let head = read_until(&mut stream, "\r\n\r\n").await;
    read_until(&mut long_poll, "\r\n\r\n").await;
    server.member.lose_events();
    let expected = "{\"errorCode\":401,\"message\":\"The event in requested index is outdated and cleared\",\"cause\":\"the watcher did not keep up; the last event delivered has index 7\",\"index\":7}\n";
    assert_eq!(unchunked(&(head + &read_to_end(&mut stream).await)), expected);
    assert_eq!(read_to_end(&mut long_poll).await, "", "the body must be incomplete");
}

#[tokio::test]
async fn a_shutdown_ends_long_polls_and_idle_connections() {
    let mut server = Server::start(long_timeouts()).await;
    let mut idle = server.connect().await;
    idle.write_all(get_request("/version").as_bytes()).await.unwrap();
    read_until(&mut idle, "2.3.8").await;
    let mut stream = server.connect().await;
    stream.write_all(get_request("/v2/keys/k?wait=true&stream=true").as_bytes()).await.unwrap();
    read_until(&mut stream, "\r\n\r\n").await;
    let mut long_poll = server.connect().await;
    long_poll.write_all(get_request("/v2/keys/k?wait=true").as_bytes()).await.unwrap();
    read_until(&mut long_poll, "\r\n\r\n").await;
    server.shutdown.take().unwrap().send(()).unwrap();
    assert_eq!(read_to_end(&mut stream).await, "0\r\n\r\n");
    assert_eq!(read_to_end(&mut long_poll).await, "");
    assert_eq!(read_to_end(&mut idle).await, "");
    wait_for("a shutdown before the end of the grace period", &mut server.serving).await.unwrap();
    assert_eq!(server.member.watchers(), 0);
    assert!(TcpStream::connect(server.address).await.is_err());
}

#[tokio::test]
async fn a_large_listing_is_complete() {
    let server = Server::start(long_timeouts()).await;
    let mut expected = Vec::new();
    for dir in 0..20 {
        let keys: Vec<_> = (0..200).map(|file| format!("/l/d{dir:02}/f{file:03}")).collect();
        let written = join_all(keys.iter().map(|key| server.member.set(key, "v".repeat(20), None))).await;
        assert!(written.iter().all(Result::is_ok));
        expected.extend(keys);
        server.send("PUT", &format!("/v2/keys/l/d{dir:02}/_hidden/x"), "value=1").await;
        server.send("PUT", &format!("/v2/keys/l/e{dir:02}?dir=true"), "").await;
    }
    let response = server.get("/v2/keys/l?recursive=true").await;
    assert!(response.contains("Transfer-Encoding: chunked"));
    let listing: serde_json::Value = serde_json::from_str(&unchunked(&response)).unwrap();
    let dirs = listing["node"]["nodes"].as_array().unwrap();
    assert_eq!(dirs.len(), 40);
    let files = dirs.iter().filter_map(|dir| dir["nodes"].as_array()).flatten();
    let found: Vec<_> = files.map(|file| file["key"].as_str().unwrap().to_owned()).collect();
    assert_eq!(found, expected);
    let flat: serde_json::Value = serde_json::from_str(body(&server.get("/v2/keys/l").await)).unwrap();
    assert_eq!(flat["node"]["nodes"].as_array().unwrap().len(), 40);
    assert!(flat["node"]["nodes"][0].get("nodes").is_none());
}

/// A large value is converted to JSON while it is sent, so its length is unknown.
#[tokio::test]
async fn large_values_are_sent_in_chunks_and_others_with_their_length() {
    let server = Server::start(long_timeouts()).await;
    for (length, is_chunked) in [(60_000, false), (300_000, true)] {
        let value = "x".repeat(length);
        let put = server.send("PUT", "/v2/keys/k", &format!("value={value}")).await;
        let get = server.get("/v2/keys/k").await;
        for response in [&put, &get] {
            assert_eq!(response.contains("\r\nTransfer-Encoding: chunked\r\n"), is_chunked);
            assert_eq!(response.contains("\r\nContent-Length: "), !is_chunked);
            assert!(unchunked(response).contains(&value));
        }
        // HTTP/1.0 has no chunks: the end of the connection is the end of the value.
        let old = server.exchange("GET /v2/keys/k HTTP/1.0\r\nHost: m\r\n\r\n").await;
        assert!(!old.contains("\r\nTransfer-Encoding") && body(&old) == unchunked(&get));
        // The connection can be used after a response without a body.
        let close = "GET /version HTTP/1.1\r\nHost: m\r\nConnection: close\r\n\r\n";
        let heads = server.exchange(format!("HEAD /v2/keys/k HTTP/1.1\r\nHost: m\r\n\r\n{close}")).await;
        assert!(body(&heads).starts_with("HTTP/1.1 200 OK\r\n"), "{heads}");
    }
}

fn internal_error(cause: &str) -> String {
    format!("{{\"errorCode\":300,\"message\":\"Raft Internal Error\",\"cause\":\"{cause}\",\"index\":0}}\n")
}

#[tokio::test]
async fn a_member_without_space_refuses_only_writes() {
    let full_disk: fn(&mut Config) = |config| config.disk_reserve_bytes = Some(1 << 60);
    for (adjust, cause) in [
        (full_disk, "etcdserver: no space: the disks of the members are nearly full"),
        (|config| config.quota_backend_bytes = 2_000, "etcdserver: mvcc: database space exceeded"),
    ] {
        let server = Server::first_of(1, long_timeouts(), adjust).await;
        let value = format!("value={}", "x".repeat(5_000));
        server.send("PUT", "/v2/keys/large", &value).await;
        eventually("an alarm", async || !server.member.status().alarms.is_empty()).await;
        let response = server.send("PUT", "/v2/keys/k", &value).await;
        assert_eq!((status(&response), body(&response)), ("507", &*internal_error(cause)));
        let health = server.get("/health").await;
        assert_eq!(status(&health), "503");
        assert!(body(&health).starts_with("{\"health\":\"false\",\"reason\":\"ALARM "), "{health}");
        assert_eq!(status(&server.get("/health?exclude=NOSPACE").await), "200");
        assert_eq!(status(&server.get("/v2/keys/k?quorum=true").await), "404", "reads still work");
    }
}

#[tokio::test]
async fn responses_contain_the_errors_of_the_member() {
    let mut server = Server::first_of(2, long_timeouts(), |_| {}).await;
    server.member.start_others().await;
    eventually("health", async || body(&server.get("/health").await) == "{\"health\":\"true\"}").await;
    server.member.lose_quorum().await;
    for cause in ["etcdserver: no leader", "etcdserver: server stopped"] {
        let (write, read, health) = tokio::join!(
            server.send("PUT", "/v2/keys/k", "value=1"),
            server.get("/v2/keys/k?quorum=true"),
            server.get("/health"),
        );
        for response in [write, read] {
            assert_eq!((status(&response), body(&response)), ("500", &*internal_error(cause)));
        }
        assert_eq!((status(&health), body(&health)), ("503", "{\"health\":\"false\"}\n"));
        if let Some(member) = server.member.servers.pop() {
            assert_eq!(status(&server.get("/v2/keys/k?quorum=false").await), "404", "local reads still work");
            member.shutdown().await.unwrap();
        }
    }
}

#[tokio::test]
async fn without_a_leader_reads_return_old_data_unless_they_are_strict() {
    let check = async |strict_reads| {
        let config = ServeConfig { apis: Apis { strict_reads, ..Apis::default() }, ..long_timeouts() };
        let mut server = Server::first_of(2, config, |_| {}).await;
        server.member.start_others().await;
        assert_eq!(status(&server.send("PUT", "/v2/keys/k", "value=1").await), "201");
        let mut stale_reads = 0;
        eventually("a read with a leader", async || {
            let is_stale = server.get("/v2/keys/k").await.contains("X-Quorate-Stale");
            stale_reads += u32::from(is_stale);
            !is_stale
        })
        .await;
        server.member.lose_quorum().await;
        let server = &server;
        // Reads with `quorum=true` wait for a leader until their timeout, so they all run at once.
        let plain =
            join_all([("k", "200"), ("none", "404"), ("?limit=1", "200")].map(async |(path, fallback)| {
                let response = server.get(&format!("/v2/keys/{path}")).await;
                assert_eq!(status(&response), if strict_reads { "500" } else { fallback }, "{response}");
                assert_eq!(response.contains("\r\nX-Quorate-Stale: "), !strict_reads, "{response}");
                assert_eq!(response.contains("quorum=false"), strict_reads, "{response}");
            }));
        let strict = join_all(["k?quorum=true", "_etcd/registry/0123456789abcdef0123456789abcdef"].map(
            async |path| {
                let response = server.get(&format!("/v2/keys/{path}")).await;
                assert_eq!(status(&response), "500", "{response}");
            },
        ));
        tokio::join!(plain, strict);
        let expected = if strict_reads { 0 } else { stale_reads + 3 };
        assert!(server.get("/metrics").await.contains(&format!("\nquorate_stale_reads_total {expected}\n")));
    };
    join_all([false, true].map(|strict_reads| Box::pin(check(strict_reads)))).await;
}

#[tokio::test]
async fn clients_wait_for_the_urls_of_the_member_and_monitoring_does_not() {
    let server = Server::first_of(
        2,
        ServeConfig { limits: Limits { max_held_requests: 2, ..Limits::default() }, ..long_timeouts() },
        |_| {},
    )
    .await;
    let requests = ["/v2/keys/k", "/v2/members", "/v2/keys/k"].map(|path| Box::pin(server.get(path)));
    let (refused, _, _held) = select_all(requests).await;
    assert!(refused.contains("too many requests"), "{refused}");
    for path in ["/v2/keys/k", "/v2/machines", "/new"] {
        let response = server.get(path).await;
        assert_eq!(status(&response), "503", "{path} is one too many: {response}");
        assert!(response.contains("too many requests"), "{response}");
    }
    for path in ["/livez", "/metrics", "/version", "/v2/stats/self"] {
        eventually(path, async || status(&server.get(path).await) == "200").await;
    }
}

#[tokio::test]
async fn clients_wait_for_the_urls_of_the_member_only_until_the_request_timeout() {
    let config = ServeConfig {
        timeouts: Timeouts { request_timeout: Duration::from_millis(200), ..long_timeouts().timeouts },
        ..long_timeouts()
    };
    let server = Server::first_of(2, config, |_| {}).await;
    let held = join_all(["/v2/keys/k", "/v2/members"].map(|path| server.get(path))).await;
    assert_eq!([status(&held[0]), status(&held[1])], ["500", "503"]);
    assert!(held.iter().all(|response| response.contains("etcdserver: no leader")), "{held:?}");
}

#[tokio::test]
async fn a_client_that_waits_for_the_urls_of_the_member_is_served_afterwards() {
    let mut server = Server::first_of(2, long_timeouts(), |_| {}).await;
    let mut client = server.connect().await;
    client.write_all(b"PUT /v2/keys/k?value=1 HTTP/1.1\r\nHost: m\r\n\r\n").await.unwrap();
    server.member.start_others().await;
    assert_eq!(status(&read_until(&mut client, "}}\n").await), "201");
}

#[tokio::test]
async fn members_register_under_a_discovery_token() {
    let server = Server::start(long_timeouts()).await;
    let url = server.get("/new?size=5").await;
    let token = body(&url).strip_prefix("http://m/").expect("the URL contains the requested host").to_owned();
    assert!(token.len() == 32 && token.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f')));
    let size = server.get(&format!("/{token}/_config/size")).await;
    assert!(body(&size).starts_with(&format!(
        "{{\"action\":\"get\",\"node\":{{\"key\":\"/_etcd/registry/{token}/_config/size\",\"value\":\"5\""
    )));
    let path = format!("/{token}/a1?prevExist=false");
    let register = || server.send("PUT", &path, "value=m%3Dhttp");
    assert_eq!(status(&register().await), "201");
    assert_eq!(status(&register().await), "412");
    let all: serde_json::Value = serde_json::from_str(body(&server.get(&format!("/{token}")).await)).unwrap();
    let nodes = all["node"]["nodes"].as_array().unwrap();
    assert_eq!(nodes.len(), 1, "the configuration is hidden: {all}");
    assert_eq!(status(&server.get("/new?size=0").await), "400");
    assert_ne!(body(&server.get("/new").await), body(&url));
}

#[tokio::test]
async fn only_configured_origins_are_allowed() {
    let request = "GET /v2/keys HTTP/1.1\r\nHost: m\r\nOrigin: https://a\r\nConnection: close\r\n\r\n";
    let cors = |origins: &[&str]| ServeConfig {
        browsers: Browsers { cors: origins.iter().map(ToString::to_string).collect(), ..Browsers::default() },
        ..long_timeouts()
    };
    for (config, expected) in [
        (cors(&[]), None),
        (cors(&["https://b"]), None),
        (cors(&["https://a"]), Some("\r\nAccess-Control-Allow-Origin: https://a\r\n")),
        (cors(&["*"]), Some("\r\nAccess-Control-Allow-Origin: *\r\n")),
    ] {
        let response = Server::start(config).await.exchange(request).await;
        assert_eq!(response.contains("Access-Control"), expected.is_some(), "{response}");
        assert!(response.contains(expected.unwrap_or("")));
    }
}

#[tokio::test]
async fn one_address_may_use_all_connections_that_others_do_not_need() {
    let server = Server::start(ServeConfig {
        limits: Limits { max_connections: 8, ..Limits::default() },
        ..long_timeouts()
    })
    .await;
    let mut watchers = Vec::new();
    for host in [1, 1, 1, 1, 1, 1, 1, 1, 2] {
        let mut watcher = server.connect_from(host).await;
        watcher.write_all(get_request("/v2/keys/k?wait=true").as_bytes()).await.unwrap();
        assert_eq!(status(&read_until(&mut watcher, "\r\n\r\n").await), "200");
        watchers.push(watcher);
    }
}

#[tokio::test]
async fn malformed_requests_are_rejected() {
    let server = Server::start(ServeConfig {
        timeouts: Timeouts { header_timeout: Duration::from_millis(100), ..long_timeouts().timeouts },
        ..long_timeouts()
    })
    .await;
    let head = "GET /v2/keys/a HTTP/1.1\r\nHost: m\r\n";
    for bytes in [
        &b"\0\0\0\0"[..],
        b"\r\n\r\n\r\n",
        b"GET\r\n\r\n",
        b"GET / HTTP/9.9\r\n\r\n",
        b"GET /\xff\xfe HTTP/1.1\r\n\r\n",
        b"PUT /a\x7fb HTTP/1.1\r\nHost: m\r\nContent-Length: 3\r\n\r\nabc",
        b"PRI * HTTP/2.0\r\n\r\nXX\r\n\r\n",
        b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03",
        b"PUT /v2/keys/a HTTP/1.1\r\nContent-Length: x\r\n\r\n",
        b"PUT /v2/keys/a HTTP/1.1\r\nTransfer-Encoding: chunked\r\nConnection: close\r\n\r\nzz\r\n",
        format!("{head}{}", "A: b\r\n".repeat(500)).as_bytes(),
    ] {
        let response = server.exchange(bytes).await;
        assert!(
            matches!(status(&response), "none" | "400" | "431" | "505"),
            "{}: {response}",
            bytes.escape_ascii()
        );
    }
    assert_eq!(status(&server.get("/v2/keys/a").await), "404");
}
