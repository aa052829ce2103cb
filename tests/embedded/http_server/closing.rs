//! Connections that are unused for a long time, or that the client closes during a request.

use super::{Server, get_request, long_timeouts, read_to_end, read_until, status};
use crate::support::wait::eventually;
use quorate::internals::frontend::ServeConfig;
use quorate::internals::frontend::{Limits, Timeouts};
use std::time::{Duration, Instant};
use tokio::io::AsyncWriteExt as _;

/// All forms of a watch. The server serves some of them in different ways.
const WATCHES: [&str; 7] = [
    "GET /v2/keys/k?wait=true HTTP/1.1\r\nHost: m\r\n\r\n",
    "GET /v2/keys/k?wait=true&stream=true HTTP/1.1\r\nHost: m\r\n\r\n",
    "GET /v2/keys/k?wait=true HTTP/1.0\r\n\r\n",
    "GET /v2/keys/k?wait=true HTTP/1.1\r\nHost: m\r\nConnection: close\r\n\r\n",
    "GET /v2/keys/k?wait=true HTTP/1.1\r\nHost: m\r\nTE: trailers\r\n\r\n",
    "GET /v2/keys/k?wait=true&waitTimeout=600 HTTP/1.1\r\nHost: m\r\n\r\n",
    "GET /v2/keys/k?wait=true HTTP/1.1\r\nHost: m\r\nAccept: text/event-stream\r\n\r\n",
];

#[tokio::test]
async fn a_watch_ends_when_the_client_closes_the_connection_or_finishes_sending() {
    let server = Server::start(long_timeouts()).await;
    for request in WATCHES {
        for pipelined in ["", "GET /v2/keys/k HTTP/1.1\r\nHo"] {
            for finish_only in [false, true] {
                let mut client = server.connect().await;
                client.write_all(request.as_bytes()).await.unwrap();
                server.member.wait_for_watchers(1).await;
                client.write_all(pipelined.as_bytes()).await.unwrap();
                if finish_only {
                    client.shutdown().await.unwrap();
                    std::assert_matches!(
                        status(&read_to_end(&mut client).await),
                        "200" | "none",
                        "{request}"
                    );
                } else {
                    drop(client);
                }
                server.member.wait_for_watchers(0).await;
            }
        }
    }
}

#[tokio::test]
async fn a_client_that_finished_sending_gets_past_events() {
    let server = Server::start(long_timeouts()).await;
    server.send("PUT", "/v2/keys/k", "value=past").await;
    for request in WATCHES {
        let mut client = server.connect().await;
        let request = request.replace("/k?wait=true", "/k?wait=true&waitIndex=1");
        client.write_all(request.as_bytes()).await.unwrap();
        client.shutdown().await.unwrap();
        let response = read_to_end(&mut client).await;
        assert!(response.contains("\"value\":\"past\""), "{request}: {response}");
    }
}

#[tokio::test]
async fn a_connection_can_be_opened_long_before_its_first_request() {
    let header_timeout = Duration::from_millis(100);
    let idle_timeout = Duration::from_millis(200);
    let server = Server::start(ServeConfig {
        timeouts: Timeouts { header_timeout, idle_timeout, ..long_timeouts().timeouts },
        ..long_timeouts()
    })
    .await;
    let mut client = server.connect().await;
    tokio::time::sleep(3 * idle_timeout).await;
    client.write_all(get_request("/version").as_bytes()).await.unwrap();
    read_until(&mut client, "2.3.8").await;
    let mut slow = server.connect().await;
    tokio::time::sleep(2 * header_timeout).await;
    let started = Instant::now();
    slow.write_all(b"GET /vers").await.unwrap();
    assert_eq!(read_to_end(&mut slow).await, "");
    assert!(started.elapsed() >= header_timeout);
}

#[tokio::test]
async fn unused_connections_make_room_for_others() {
    let header_timeout = Duration::from_millis(300);
    let config = ServeConfig {
        limits: Limits { max_connections: 3, ..Limits::default() },
        timeouts: Timeouts { header_timeout, ..long_timeouts().timeouts },
        ..long_timeouts()
    };
    let server = Server::start(config).await;
    let mut used = server.connect().await;
    used.write_all(get_request("/v2/keys/k?wait=true").as_bytes()).await.unwrap();
    server.member.wait_for_watchers(1).await;
    let started = Instant::now();
    let (mut oldest, mut second) = (server.connect_from(2).await, server.connect_from(2).await);
    eventually("a slot", async || {
        let response = server.get("/version").await;
        std::assert_matches!(status(&response), "200" | "503", "{response}");
        status(&response) == "200"
    })
    .await;
    assert!(started.elapsed() >= header_timeout, "new connections keep their slots for a while");
    assert_eq!(read_to_end(&mut oldest).await, "");
    second.write_all(get_request("/version").as_bytes()).await.unwrap();
    read_until(&mut second, "2.3.8").await;
    assert_eq!(server.member.watchers(), 1);
}

/// Some clients send the head and the body separately, and a body even if the server ignores it.
#[tokio::test]
async fn a_connection_stays_open_after_a_late_body_that_is_ignored() {
    let server = Server::start(long_timeouts()).await;
    let mut client = server.connect().await;
    for request in [
        "GET /v2/keys/k",
        "DELETE /v2/keys/k",
        "PUT /v2/keys//k",
        "PUT /other",
        "GET /v2/keys/k?wait=true&waitTimeout=0",
    ] {
        for (length, body) in
            [("Content-Length: 14", "recursive=true"), ("Transfer-Encoding: chunked", "1\r\nx\r\n0\r\n\r\n")]
        {
            let head = format!("{request} HTTP/1.1\r\nHost: m\r\n{length}\r\n\r\n");
            client.write_all(head.as_bytes()).await.unwrap();
            tokio::time::sleep(Duration::from_millis(20)).await;
            client.write_all(body.as_bytes()).await.unwrap();
            read_until(&mut client, "HTTP/1.1 ").await;
            client.write_all(get_request("/version").as_bytes()).await.unwrap();
            read_until(&mut client, "2.3.8").await;
        }
    }
}

/// The server replaces the buffers of such a connection.
#[tokio::test]
async fn a_connection_stays_open_after_large_requests_and_responses() {
    const VERSION_END: &str = "\"etcdcluster\":\"2.3.0\"}";
    let server = Server::start(long_timeouts()).await;
    let mut client = server.connect().await;
    let value = "x".repeat(60_000);
    let form = "Content-Type: application/x-www-form-urlencoded\r\nContent-Length: 60006";
    let put = format!("PUT /v2/keys/k HTTP/1.1\r\nHost: m\r\n{form}\r\n\r\nvalue={value}");
    let get = get_request("/v2/keys/k");
    let large_head = get_request("/version").replace("\r\n\r\n", &format!("\r\nA: {value}\r\n\r\n"));
    for pause in [Duration::ZERO, Duration::from_millis(50)] {
        for request in [&put, &get, &large_head, &get] {
            client.write_all(request.as_bytes()).await.unwrap();
            let end = if *request == large_head { VERSION_END } else { "}}\n" };
            let response = read_until(&mut client, end).await;
            assert_eq!(response.contains(&value), *request != large_head, "{response}");
            tokio::time::sleep(pause).await;
        }
        // The next request may arrive together with the end of the last one.
        client.write_all(format!("{get}{get}{large_head}").as_bytes()).await.unwrap();
        assert_eq!(read_until(&mut client, VERSION_END).await.matches(&value).count(), 2);
    }
}

#[tokio::test]
async fn the_rest_of_a_refused_body_is_no_request_after_a_large_head() {
    let server = Server::start(long_timeouts()).await;
    let padding = "x".repeat(40_000);
    for line in ["PUT /v2/keys/k", "POST /v3/kv/put", "GET /version", "POST /other"] {
        let mut client = server.connect().await;
        let head = format!("{line} HTTP/1.1\r\nHost: m\r\nA: {padding}\r\nContent-Length: 100000000\r\n\r\n");
        client.write_all(head.as_bytes()).await.unwrap();
        read_to_end(&mut client).await;
        client.write_all(b"PUT /v2/keys/hidden?value=x HTTP/1.1\r\nHost: m\r\n\r\n").await.unwrap();
        // Nothing can come back on a connection that the server has shut down, so another write gives it time.
        assert!(status(&server.send("PUT", "/v2/keys/later", "value=x").await).starts_with("20"));
        assert_eq!(status(&server.get("/v2/keys/hidden").await), "404", "{line}");
    }
}
