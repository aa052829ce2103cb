//! Requests from public reports about clients of etcd.

use super::{Server, body, get_request, long_timeouts, read_to_end, read_until, status};
use tokio::io::AsyncWriteExt as _;

const FORM: &str = "Content-Type: application/x-www-form-urlencoded";

async fn server() -> Server {
    Server::start(long_timeouts()).await
}

/// etcd 3.4 writes an empty value instead, if there is no content type.
#[tokio::test]
async fn an_incomplete_body_changes_nothing() {
    let server = server().await;
    server.send("PUT", "/v2/keys/k", "value=precious").await;
    for headers in ["Content-Length: 123", "Transfer-Encoding: chunked"] {
        for content_type in [FORM, "Accept: */*"] {
            let mut client = server.connect().await;
            let head = format!("PUT /v2/keys/k HTTP/1.1\r\nHost: m\r\n{content_type}\r\n{headers}\r\n\r\n");
            client.write_all(head.as_bytes()).await.unwrap();
            client.shutdown().await.unwrap();
            assert_eq!(status(&read_to_end(&mut client).await), "400", "{head}");
        }
    }
    assert!(server.get("/v2/keys/k").await.contains("precious"));
}

/// libcurl does this with values of more than 1,024 bytes.
#[tokio::test]
async fn a_client_can_wait_for_permission_to_send_the_body() {
    let server = server().await;
    let mut client = server.connect().await;
    let value = "x".repeat(2000);
    let head = format!(
        "PUT /v2/keys/k HTTP/1.1\r\nHost: m\r\n{FORM}\r\nExpect: 100-continue\r\nContent-Length: 2006\r\n\r\n"
    );
    client.write_all(head.as_bytes()).await.unwrap();
    assert_eq!(read_until(&mut client, "\r\n\r\n").await, "HTTP/1.1 100 Continue\r\n\r\n");
    client.write_all(format!("value={value}").as_bytes()).await.unwrap();
    let response = read_until(&mut client, "}}\n").await;
    assert!(status(&response) == "201" && response.contains(&value));
}

#[tokio::test]
async fn content_types_can_name_a_charset() {
    let server = server().await;
    let send = async |method: &str, path: &str, content_type: &str, body: &str| {
        let length = body.len();
        let request = format!(
            "{method} {path} HTTP/1.1\r\nHost: m\r\nContent-Type: {content_type}; charset=UTF-8\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n{body}"
        );
        server.exchange(request).await
    };
    let written = send("PUT", "/v2/keys/k", "application/x-www-form-urlencoded", "value=%C3%BC").await;
    assert!(body(&written).contains("\"value\":\"ü\""), "{written}");
    let added = send("POST", "/v2/members", "application/json", "{\"peerURLs\":[\"bad\"]}").await;
    assert!(body(&added).contains("URL scheme must be"), "the JSON is parsed: {added}");
}

/// Java's `HttpClient` asks for HTTP/2 in each first request, unless it is told not to.
#[tokio::test]
async fn a_request_for_http_2_is_ignored() {
    const UPGRADE: &str =
        "\r\nConnection: Upgrade, HTTP2-Settings\r\nHTTP2-Settings: AAEAAEAAAAIAAAAB\r\nUpgrade: h2c\r\n\r\n";
    let server = server().await;
    let mut client = server.connect().await;
    for (request, end) in
        [("/v2/keys/k", "}\n"), ("/v2/keys/k?wait=true", "\r\n0\r\n\r\n"), ("/version", "}")]
    {
        let request = get_request(request).replace("\r\n\r\n", UPGRADE);
        client.write_all(request.as_bytes()).await.unwrap();
        if request.contains("wait") {
            server.member.wait_for_watchers(1).await;
            server.send("PUT", "/v2/keys/k", "value=1").await;
        }
        let response = read_until(&mut client, end).await;
        assert!(matches!(status(&response), "200" | "404"), "{response}");
    }
}
