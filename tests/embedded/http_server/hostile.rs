//! Broken, slow and malicious clients. They must not affect other clients.

use super::{Server, long_timeouts, read_to_end, read_until, status, unchunked};
use crate::support::wait::{eventually, wait_for};
use quorate::internals::frontend::ServeConfig;
use quorate::internals::frontend::{Limits, Timeouts};
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};

/// Returns the minimum of 100 latencies, which depends little on the load of the machine.
async fn best_latency(server: &Server) -> Duration {
    let mut stream = server.connect().await;
    let mut best = Duration::MAX;
    for _ in 0..100 {
        let started = Instant::now();
        stream.write_all(b"GET /v2/keys/none HTTP/1.1\r\nHost: m\r\n\r\n").await.unwrap();
        read_until(&mut stream, "}\n").await;
        best = best.min(started.elapsed());
    }
    best
}

/// The [`best_latency`] of another client after each step of a scenario.
type Latencies = Vec<(&'static str, Duration)>;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs an idle machine: tests/run timed"]
async fn timed_hostile_clients_do_not_delay_others() {
    let (mut latencies, slowest) = send_deep_paths().await;
    assert!(slowest < Duration::from_secs(2), "a deep path took {slowest:?}");
    latencies.extend(send_slow_and_oversized_requests().await);
    latencies.extend(read_a_huge_listing().await);
    let limit = Duration::from_millis(if quorate::internals::IS_OPTIMIZED { 1 } else { 10 });
    for (after, latency) in latencies {
        assert!(latency < limit, "{latency:?} after {after}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_and_oversized_requests_are_refused() {
    send_slow_and_oversized_requests().await;
}

async fn send_slow_and_oversized_requests() -> Latencies {
    let config = ServeConfig {
        timeouts: Timeouts { body_timeout: Duration::from_millis(300), ..long_timeouts().timeouts },
        ..long_timeouts()
    };
    let server = Server::start(config).await;
    let mut trickle = server.connect().await;
    let head = "PUT /v2/keys/k HTTP/1.1\r\nHost: m\r\nContent-Type: application/x-www-form-urlencoded\r\nContent-Length: 100000\r\n\r\nvalue=";
    trickle.write_all(head.as_bytes()).await.unwrap();
    let mut response = Vec::new();
    let mut chunk = [0; 1000];
    let exchange = async {
        loop {
            _ = trickle.write_all(b"x").await;
            match tokio::time::timeout(Duration::from_millis(10), trickle.read(&mut chunk)).await {
                Ok(Ok(len @ 1..)) => response.extend_from_slice(&chunk[..len]),
                Ok(_) => break,
                Err(_) => {}
            }
        }
    };
    wait_for("the end of the connection", exchange).await;
    assert_eq!(status(&String::from_utf8_lossy(&response)), "408");
    let mut latencies = vec![("a slow body", best_latency(&server).await)];
    for (what, head) in [
        ("many headers", "GET /v2/keys/k HTTP/1.1\r\nHost: m\r\n".to_owned() + &"A: b\r\n".repeat(10_000)),
        (
            "a long header",
            format!("GET /v2/keys/k HTTP/1.1\r\nHost: m\r\nA: {}\r\n\r\n", "b".repeat(1 << 20)),
        ),
        ("a long target", format!("GET /v2/keys/{} HTTP/1.1\r\nHost: m\r\n\r\n", "k".repeat(1 << 20))),
        ("a million levels", format!("PUT /v2/keys{} HTTP/1.1\r\nHost: m\r\n\r\n", "/d".repeat(1_000_000))),
        ("an endless method", "G".repeat(1 << 20)),
    ] {
        let mut stream = server.connect().await;
        _ = stream.write_all(head.as_bytes()).await; // fails if the server closes the connection early
        let response = read_to_end(&mut stream).await;
        assert!(matches!(status(&response), "400" | "414" | "431" | "none"), "{what}: {response}");
        latencies.push((what, best_latency(&server).await));
    }
    for (len, expected) in
        [("1000000000000", "413"), ("18446744073709551615", "431"), ("99999999999999999999", "400")]
    {
        let head = format!("PUT /v2/keys/k HTTP/1.1\r\nHost: m\r\nContent-Length: {len}\r\n\r\n");
        assert_eq!(status(&server.exchange(head).await), expected, "{len}");
    }
    latencies.push(("huge values of Content-Length", best_latency(&server).await));
    latencies
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn deep_paths_get_a_response() {
    send_deep_paths().await;
}

/// Also returns the duration of the slowest request.
async fn send_deep_paths() -> (Latencies, Duration) {
    let server = Server::start(long_timeouts()).await;
    let deep = "/d".repeat(32_000);
    let mut slowest = Duration::ZERO;
    for (method, target, expected) in [
        ("GET", format!("/v2/keys{deep}"), "404"),
        ("PUT", format!("/v2/keys{deep}"), "400"),
        ("POST", format!("/v2/keys{deep}"), "400"),
        ("DELETE", format!("/v2/keys{deep}?recursive=true"), "400"),
        ("GET", format!("/v2/keys{deep}?wait=true&recursive=true&waitTimeout=0"), "200"),
        ("GET", format!("/v2/keys/?limit=1&recursive=true&start={deep}"), "200"),
        ("GET", format!("/v2/keys{}", "/..".repeat(20_000)), "301"),
        ("GET", format!("/v2/keys{}", "/".repeat(65_000)), "301"),
        ("GET", format!("/v2/keys{}", "%2f".repeat(20_000)), "301"),
        ("PUT", format!("/v2/keys/k?{}", "ttl=1&".repeat(10_000)), "201"),
    ] {
        let started = Instant::now();
        let response = server.send(method, &target, "").await;
        assert_eq!(status(&response), expected, "{method} {}: {response}", &target[..40]);
        slowest = slowest.max(started.elapsed());
    }
    (vec![("deep paths", best_latency(&server).await)], slowest)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn other_clients_are_served_during_a_huge_listing() {
    read_a_huge_listing().await;
}

/// A fast and a slow client read a listing of 100 MiB while other clients send requests.
async fn read_a_huge_listing() -> Latencies {
    const VALUE: usize = 1 << 20;
    let server = Server::start(long_timeouts()).await;
    let value = format!("value={}", "x".repeat(VALUE));
    for at in 0..100 {
        assert_eq!(status(&server.send("PUT", &format!("/v2/keys/big/{at:03}"), &value).await), "201");
    }
    let request = b"GET /v2/keys/big?recursive=true HTTP/1.1\r\nHost: m\r\nConnection: close\r\n\r\n";
    let mut slow = server.connect().await;
    slow.write_all(request).await.unwrap();
    let mut first = [0; 1000];
    slow.read_exact(&mut first).await.unwrap();
    let mut fast = server.connect().await;
    fast.write_all(request).await.unwrap();
    let download = tokio::spawn(async move {
        let mut buffer = vec![0; 1 << 16];
        let mut len = 0;
        while let Ok(read @ 1..) = wait_for("the listing", fast.read(&mut buffer)).await {
            len += read;
        }
        len
    });
    let mut latencies = Vec::new();
    while !download.is_finished() || latencies.len() < 3 {
        latencies.push(("a huge listing began", best_latency(&server).await));
        assert_eq!(status(&server.send("PUT", "/v2/keys/big/new", "value=1").await).len(), 3);
    }
    assert!(download.await.unwrap() > 100 * VALUE);
    drop(slow);
    latencies.push(("a huge listing", best_latency(&server).await));
    latencies
}

/// Lets the server read what other clients have sent. On a runtime with one thread, it does that
/// before it responds on a new connection.
async fn catch_up(server: &Server) {
    assert_eq!(status(&server.get("/version").await), "200");
}

/// The number of open connections, without the one that asks.
async fn connections(server: &Server) -> usize {
    let metrics = unchunked(&server.get("/metrics").await);
    let count = metrics.lines().find_map(|line| line.strip_prefix("quorate_client_connections "));
    count.unwrap().parse::<usize>().unwrap() - 1
}

/// The head of a PUT with a large form, and the beginning of its body.
const UNFINISHED: &str = "PUT /v2/keys/k HTTP/1.1\r\nHost: m\r\nContent-Type: application/x-www-form-urlencoded\r\nContent-Length: 300000\r\n\r\nvalue=x";

#[tokio::test]
async fn unfinished_bodies_use_a_limited_amount_of_memory() {
    let server = Server::start(ServeConfig {
        limits: Limits { client_memory_bytes: 1 << 20, ..Limits::default() },
        ..long_timeouts()
    })
    .await;
    let mut unfinished = Vec::new();
    // Each counts as 64 KiB until more has arrived.
    for _ in 0..17 {
        let mut stream = server.connect().await;
        stream.write_all(UNFINISHED.as_bytes()).await.unwrap();
        catch_up(&server).await;
        unfinished.push(stream);
    }
    let response = read_to_end(&mut unfinished[0]).await;
    assert_eq!(status(&response), "503", "the oldest request is refused: {response}");
    assert!(response.contains("\r\nRetry-After: 1\r\n"), "{response}");
    let value = format!("value={}", "x".repeat(500_000));
    assert_eq!(status(&server.send("PUT", "/v2/keys/large", &value).await), "201");
    let rest = "x".repeat(300_000 - "value=x".len());
    unfinished[16].write_all(rest.as_bytes()).await.unwrap();
    assert!(read_until(&mut unfinished[16], "}\n").await.starts_with("HTTP/1.1 201"));
}

#[tokio::test]
async fn unfinished_heads_use_a_limited_amount_of_memory() {
    let server = Server::start(ServeConfig {
        limits: Limits { client_memory_bytes: 200_000, ..Limits::default() },
        ..long_timeouts()
    })
    .await;
    let head = format!("GET /v2/keys/none HTTP/1.1\r\nHost: m\r\nA: {}", "a".repeat(60_000));
    let mut unfinished = Vec::new();
    for _ in 0..4 {
        let mut stream = server.connect().await;
        stream.write_all(head.as_bytes()).await.unwrap();
        catch_up(&server).await;
        unfinished.push(stream);
    }
    assert_eq!(read_to_end(&mut unfinished[0]).await, "", "the oldest one is closed");
    unfinished[3].write_all(b"\r\n\r\n").await.unwrap();
    assert!(read_until(&mut unfinished[3], "}\n").await.starts_with("HTTP/1.1 404"));
}

#[tokio::test]
async fn large_heads_count_while_the_server_waits_for_the_body() {
    let server = Server::start(ServeConfig {
        limits: Limits { client_memory_bytes: 200_000, ..Limits::default() },
        ..long_timeouts()
    })
    .await;
    let filler = "a".repeat(60_000);
    let head = format!("PUT /v2/keys/k HTTP/1.1\r\nHost: m\r\nA: {filler}\r\nContent-Length: 10\r\n\r\n");
    let mut waiting = Vec::new();
    for _ in 0..4 {
        let mut stream = server.connect().await;
        stream.write_all(head.as_bytes()).await.unwrap();
        catch_up(&server).await;
        waiting.push(stream);
    }
    assert_eq!(status(&read_to_end(&mut waiting[0]).await), "503");
}

/// A watch may wait for ever, with a long key and with requests that the client has already sent.
#[tokio::test]
async fn large_requests_for_watches_use_a_limited_amount_of_memory() {
    let server = Server::start(ServeConfig {
        limits: Limits { client_memory_bytes: 190_000, ..Limits::default() },
        ..long_timeouts()
    })
    .await;
    let (long, sent_ahead) = ("k".repeat(50_000), "x".repeat(10_000));
    for (request, closes) in [
        (format!("GET /v2/keys/{long}?wait=true HTTP/1.1\r\nHost: m\r\n\r\n"), true),
        (format!("GET /v2/keys/k?wait=true&waitTimeout=600 HTTP/1.1\r\nHost: m\r\nA: {long}\r\n\r\n"), true),
        (format!("GET /v2/keys/k?wait=true HTTP/1.1\r\nHost: m\r\nA: {long}\r\n\r\n{sent_ahead}"), true),
        ("GET /v2/keys/k?wait=true HTTP/1.1\r\nHost: m\r\n\r\n".to_owned(), false),
    ] {
        let mut watches = Vec::new();
        for at in 1..=4 {
            let mut stream = server.connect().await;
            stream.write_all(request.as_bytes()).await.unwrap();
            if at < 4 {
                server.member.wait_for_watchers(at).await;
            }
            watches.push(stream);
        }
        server.member.wait_for_watchers(if closes { 3 } else { 4 }).await;
        if closes {
            read_to_end(&mut watches[0]).await; // the oldest one is closed
        }
        drop(watches);
        server.member.wait_for_watchers(0).await;
    }
}

/// Reads the rest of a response slowly. Returns whether it is complete.
async fn is_complete(stream: &mut TcpStream) -> bool {
    read_to_end(stream).await.ends_with("\r\n0\r\n\r\n")
}

/// The value is six times as long in JSON, but it is converted while it is sent.
#[tokio::test]
async fn clients_that_do_not_read_use_a_limited_amount_of_memory() {
    let server = Server::start(ServeConfig {
        limits: Limits { client_memory_bytes: 2 << 20, ..Limits::default() },
        ..long_timeouts()
    })
    .await;
    let value = format!("value={}", "<".repeat(900_000));
    assert_eq!(status(&server.send("PUT", "/v2/keys/k", &value).await), "201");
    for target in ["k", "k?wait=true&waitIndex=1"] {
        let request = format!("GET /v2/keys/{target} HTTP/1.1\r\nHost: m\r\nConnection: close\r\n\r\n");
        eventually("the end of earlier connections", async || connections(&server).await == 0).await;
        let mut waiting = Vec::new();
        for _ in 0..6 {
            let socket = TcpSocket::new_v4().unwrap();
            socket.set_recv_buffer_size(4096).unwrap(); // the kernel must not receive the whole response
            let mut stream = socket.connect(server.address).await.unwrap();
            stream.write_all(request.as_bytes()).await.unwrap();
            stream.read_exact(&mut [0; 1000]).await.unwrap();
            // The responses must fill the buffers of the kernel in this order.
            catch_up(&server).await;
            tokio::time::sleep(Duration::from_millis(100)).await;
            waiting.push(stream);
        }
        eventually("a closed connection", async || connections(&server).await < waiting.len()).await;
        assert!(!is_complete(&mut waiting[0]).await, "the connection that waited longest is closed");
        assert!(is_complete(&mut waiting[5]).await);
        assert!(server.exchange(&request).await.ends_with("\r\n0\r\n\r\n"));
    }
}

#[tokio::test]
async fn a_slow_reader_of_an_old_state_is_cut_off() {
    let server = Server::start(ServeConfig {
        limits: Limits { client_memory_bytes: 20 << 20, ..Limits::default() },
        ..long_timeouts()
    })
    .await;
    let value = format!("value={}", "x".repeat(1 << 20));
    let write_all = async || {
        for at in 0..12 {
            server.send("PUT", &format!("/v2/keys/d/{at}"), &value).await;
        }
    };
    write_all().await;
    for path in ["/v2/keys/d", "/v2/backup"] {
        let request = format!("GET {path} HTTP/1.1\r\nHost: m\r\nConnection: close\r\n\r\n");
        let (mut slow, mut newer) = (server.connect().await, server.connect().await);
        slow.write_all(request.as_bytes()).await.unwrap();
        read_until(&mut slow, "\r\n\r\n").await;
        write_all().await;
        newer.write_all(request.as_bytes()).await.unwrap();
        read_until(&mut newer, "\r\n\r\n").await;
        write_all().await;
        // Old states are checked once per second. That timer is on this thread too, and fires first.
        tokio::time::sleep(Duration::from_millis(1500)).await;
        assert!(!is_complete(&mut slow).await, "24 MiB have been replaced since {path} began");
        assert!(is_complete(&mut newer).await, "12 MiB have been replaced since {path} began");
    }
}

#[tokio::test]
async fn a_websocket_may_idle_and_ping_but_not_leave_a_request_unfinished() {
    let body_timeout = Duration::from_millis(300);
    let server = Server::start(ServeConfig {
        timeouts: Timeouts { body_timeout, ..long_timeouts().timeouts },
        ..long_timeouts()
    })
    .await;
    let open = async |path: &str| {
        let mut socket = server.connect().await;
        let upgrade = "Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: a2V5";
        socket
            .write_all(format!("GET /v3/{path} HTTP/1.1\r\nHost: m\r\n{upgrade}\r\n\r\n").as_bytes())
            .await
            .unwrap();
        let received = read_until(&mut socket, "\r\n\r\n").await;
        assert_eq!(status(&received), "101");
        (socket, received)
    };
    let (mut range, received) = open("kv/range").await;
    assert!((received + &read_to_end(&mut range).await).contains("too slowly"));
    let (mut watch, _) = open("watch").await;
    for _ in 0..2 {
        watch.write_all(b"\x89\x84\0\0\0\0ping").await.unwrap();
        read_until(&mut watch, "ping").await;
        tokio::time::sleep(2 * body_timeout).await;
    }
    watch.write_all(b"\x81\x84\0\0\0\0{").await.unwrap();
    assert!(read_to_end(&mut watch).await.contains("too slowly"));
}
