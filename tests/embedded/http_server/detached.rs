//! Long polls that the server detaches from the HTTP library to save memory. Clients must get the
//! same responses as from other long polls.

use super::{Server, body, get_request, long_timeouts, read_to_end, read_until, status, unchunked};
use crate::support::wait::eventually;
use quorate::internals::frontend::ServeConfig;
use quorate::internals::frontend::Timeouts;
use std::time::{Duration, Instant};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

/// The end of a chunked body.
const END: &str = "\r\n0\r\n\r\n";

#[tokio::test]
async fn a_connection_can_alternate_long_polls_and_other_requests() {
    let server = Server::start(long_timeouts()).await;
    let mut client = server.connect().await;
    // The length of the chunk has a different number of digits each time.
    for (turn, length) in [10, 100, 4_000, 60_000, 300_000].into_iter().enumerate() {
        let (key, value) = (format!("/v2/keys/k{turn}"), "x".repeat(length));
        client.write_all(get_request(&format!("{key}?wait=true")).as_bytes()).await.unwrap();
        let head = read_until(&mut client, "\r\n\r\n").await;
        assert!(
            head.contains("\r\nTransfer-Encoding: chunked\r\n") && !head.contains("\r\nConnection:"),
            "{head}"
        );
        server.member.wait_for_watchers(1).await;
        let written = server.send("PUT", &key, &format!("value={value}")).await;
        let event = read_until(&mut client, END).await;
        let whole = format!("{head}{event}");
        assert_eq!(unchunked(&whole), unchunked(&written));
        assert_eq!(status(&whole), "200");
        client.write_all(get_request(&format!("{key}?quorum=false")).as_bytes()).await.unwrap();
        // Large values are sent in chunks.
        let end = if length > 65_536 { END } else { "}}\n" };
        let response = read_until(&mut client, end).await;
        assert!(response.starts_with("HTTP/1.1 200 OK\r\n") && unchunked(&response).contains(&value));
    }
}

#[tokio::test]
async fn pipelined_requests_after_a_long_poll_wait_for_its_end() {
    let server = Server::start(long_timeouts()).await;
    let mut client = server.connect().await;
    let value = "y".repeat(50_000);
    let put = format!(
        "PUT /v2/keys/b HTTP/1.1\r\nHost: m\r\nContent-Type: application/x-www-form-urlencoded\r\nContent-Length: {}\r\n\r\nvalue={value}",
        value.len() + 6
    );
    let all = [
        get_request("/v2/keys/a?wait=true"),
        put,
        get_request("/v2/keys/b?wait=true&waitIndex=1"), // a past event
        get_request("/v2/keys/c?wait=true"),
        get_request("/v2/keys/b").replace("\r\n\r\n", "\r\nConnection: close\r\n\r\n"),
    ]
    .concat();
    // Send the requests in one piece, and in pieces that arrive before and after the server
    // detaches the first long poll.
    for pieces in [1, 2, 7, 300] {
        let len = all.len().div_ceil(pieces);
        for piece in all.as_bytes().chunks(len) {
            client.write_all(piece).await.unwrap();
            if pieces > 1 {
                tokio::task::yield_now().await;
            }
        }
        server.member.wait_for_watchers(1).await;
        server.send("PUT", "/v2/keys/a", "value=1").await;
        server.member.wait_for_watchers(1).await;
        let early = read_until(&mut client, "HTTP/1.1 201").await;
        assert!(early.contains("\"key\":\"/a\""), "{early}");
        // The long poll of `/c` starts after the response to the long poll of `/b`.
        let more = read_until(&mut client, END).await;
        assert!(more.contains("\"key\":\"/b\""));
        server.member.wait_for_watchers(1).await;
        server.send("PUT", "/v2/keys/c", "value=1").await;
        let last = read_to_end(&mut client).await;
        let (of_c, of_b) = (last.find("\"key\":\"/c\"").unwrap(), last.rfind("\"key\":\"/b\"").unwrap());
        assert!(of_c < of_b && last.contains("\r\nConnection: close\r\n"), "{last}");
        server.send("DELETE", "/v2/keys/b", "").await;
        client = server.connect().await;
    }
}

#[tokio::test]
async fn unusual_long_polls_are_not_detached() {
    let server = Server::start(long_timeouts()).await;
    for (version, headers, body_sent) in [
        ("1.0", "", ""),
        ("1.0", "Connection: keep-alive\r\n", ""),
        ("1.1", "Connection: close\r\n", ""),
        ("1.1", "Connection: Keep-Alive\r\nContent-Length: 9\r\n", "recursive"),
        ("1.1", "Connection: close\r\nTE: trailers\r\n", ""),
        ("1.1", "Transfer-Encoding: chunked\r\n", "3\r\na=b\r\n0\r\n\r\n"),
    ] {
        let mut client = server.connect().await;
        let request =
            format!("GET /v2/keys/k?wait=true HTTP/{version}\r\nHost: m\r\n{headers}\r\n{body_sent}");
        client.write_all(request.as_bytes()).await.unwrap();
        server.member.wait_for_watchers(1).await;
        let written = server.send("PUT", "/v2/keys/k", "value=1").await;
        let event = body(&written);
        let received = read_until(&mut client, event.trim_end()).await;
        assert_eq!(received.contains("\r\nTransfer-Encoding: chunked\r\n"), version == "1.1", "{received}");
        if headers.contains("Content-Length") || headers.contains("Transfer") {
            // The server still finds the start of the next request.
            client.write_all(b"GET /version HTTP/1.1\r\nHost: m\r\nConnection: close\r\n\r\n").await.unwrap();
            let end = read_to_end(&mut client).await;
            assert!(end.contains("etcdserver") && end.matches("HTTP/1.1 ").count() == 1, "{end}");
        }
        drop(client);
        server.member.wait_for_watchers(0).await;
    }
}

#[tokio::test]
async fn a_request_can_follow_a_stream_whose_request_has_a_body() {
    let server = Server::start(long_timeouts()).await;
    server.send("PUT", "/v2/keys/k", "value=1").await;
    let mut client = server.connect().await;
    let watch = "GET /v2/keys/k?wait=true&stream=true&waitIndex=1&waitTimeout=0.3 HTTP/1.1\r\nHost: m\r\n";
    let request = format!("{watch}Transfer-Encoding: chunked\r\n\r\n3\r\na=b\r\n0\r\n\r\n");
    client.write_all(request.as_bytes()).await.unwrap();
    read_until(&mut client, "\"value\":\"1\"").await;
    client.write_all(b"GET /version HTTP/1.1\r\nHost: m\r\nConnection: close\r\n\r\n").await.unwrap();
    let end = read_to_end(&mut client).await;
    assert!(end.contains("etcdserver") && end.matches("HTTP/1.1 ").count() == 1, "{end}");
}

#[tokio::test]
async fn a_disconnect_is_detected_after_any_pipelined_bytes() {
    let server = Server::start(long_timeouts()).await;
    for pipelined in ["\r\n", "GET /v2/", &get_request("/v2/keys/k"), &"x".repeat(12_000)] {
        for pause in [false, true] {
            let mut client = server.connect().await;
            client.write_all(get_request("/v2/keys/k?wait=true").as_bytes()).await.unwrap();
            if pause {
                read_until(&mut client, "\r\n\r\n").await;
            }
            client.write_all(pipelined.as_bytes()).await.unwrap();
            server.member.wait_for_watchers(1).await;
            drop(client);
            server.member.wait_for_watchers(0).await;
        }
    }
}

#[tokio::test]
async fn timeouts_apply_again_after_a_long_poll() {
    let idle_timeout = Duration::from_millis(300);
    let header_timeout = Duration::from_millis(200);
    let server = Server::start(ServeConfig {
        timeouts: Timeouts { idle_timeout, header_timeout, ..long_timeouts().timeouts },
        ..long_timeouts()
    })
    .await;
    for sent in ["", "GET /v2/"] {
        let mut client = server.connect().await;
        client.write_all(get_request("/v2/keys/k?wait=true").as_bytes()).await.unwrap();
        server.member.wait_for_watchers(1).await;
        // The timeouts do not apply to the long poll.
        tokio::time::sleep(idle_timeout * 2).await;
        assert_eq!(server.member.watchers(), 1);
        let started = Instant::now();
        server.send("PUT", "/v2/keys/k", "value=1").await;
        read_until(&mut client, END).await;
        client.write_all(sent.as_bytes()).await.unwrap();
        assert_eq!(read_to_end(&mut client).await, "");
        assert!(started.elapsed() >= header_timeout);
    }
}

#[tokio::test]
async fn a_client_that_does_not_read_its_stream_is_disconnected() {
    let write_stall_timeout = Duration::from_millis(300);
    let server = Server::start(ServeConfig {
        timeouts: Timeouts { write_stall_timeout, ..long_timeouts().timeouts },
        ..long_timeouts()
    })
    .await;
    let mut client = server.connect().await;
    client.write_all(get_request("/v2/keys/k?wait=true&stream=true").as_bytes()).await.unwrap();
    let mut byte = [0];
    client.read_exact(&mut byte).await.unwrap();
    let value = format!("value={}", "z".repeat(500_000));
    eventually("the disconnect", async || {
        server.send("PUT", "/v2/keys/k", &value).await;
        server.member.watchers() == 0
    })
    .await;
}

#[tokio::test]
async fn a_finished_long_poll_is_no_longer_counted() {
    let server = Server::start(long_timeouts()).await;
    server.send("PUT", "/v2/keys/k", "value=1").await;
    let mut client = server.connect().await;
    // The first long poll gets a past event, the second a new one.
    for (target, first) in [("/v2/keys/k?wait=true&waitIndex=1", true), ("/v2/keys/k?wait=true", false)] {
        client.write_all(get_request(target).as_bytes()).await.unwrap();
        if !first {
            server.member.wait_for_watchers(1).await;
            server.send("PUT", "/v2/keys/k", "value=2").await;
        }
        read_until(&mut client, END).await;
        eventually("no watchers", async || server.get("/v2/stats/store").await.contains("\"watchers\":0}"))
            .await;
    }
}
