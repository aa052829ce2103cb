//! Characters that curl leaves in a URL, and that etcd accepts.

use super::{Server, body, get_request, long_timeouts, read_to_end, read_until, status};
use tokio::io::AsyncWriteExt as _;

const VALUE: &str = r#"{"a":"<é>`"}"#;

/// Swaps the value of `/k`. The head and the body have characters that must not be escaped.
fn swap(previous: &str, value: &str) -> String {
    format!(
        "PUT /v2/keys/k?prevValue={previous} HTTP/1.1\r\nHost: m\r\n\
         Content-Type: application/x-www-form-urlencoded; charset=\"utf-8\"\r\nContent-Length: {}\r\n\r\nvalue={value}",
        "value=".len() + value.len()
    )
}

#[tokio::test]
async fn a_query_and_a_key_may_contain_json() {
    let server = Server::start(long_timeouts()).await;
    for value in [VALUE.to_owned(), VALUE.repeat(1_500)] {
        assert!(status(&server.send("PUT", "/v2/keys/k", &format!("value={value}")).await).starts_with("20"));
        let path = format!("/v2/keys/k?prevValue={value}");
        assert_eq!(status(&server.send("PUT", &format!("{path}x"), "value=2").await), "412");
        assert_eq!(status(&server.send("PUT", &path, "value=2").await), "200");
    }
    assert_eq!(status(&server.send("PUT", "/v2/keys/<a>`\"", "value=found").await), "201");
    assert!(body(&server.get("/v2/keys/%3Ca%3E%60%22").await).contains("found"));
}

#[tokio::test]
async fn a_request_is_escaped_wherever_it_is_split() {
    let server = Server::start(long_timeouts()).await;
    server.send("PUT", "/v2/keys/k", &format!("value={VALUE}")).await;
    let mut client = server.connect().await;
    client.set_nodelay(true).unwrap();
    let request = swap(VALUE, VALUE);
    for at in 0..request.len() {
        let (first, second) = request.as_bytes().split_at(at);
        client.write_all(first).await.unwrap();
        server.get("/version").await; // the server reads the first part meanwhile
        client.write_all(second).await.unwrap();
        assert_eq!(status(&read_until(&mut client, "}}\n").await), "200", "split at {at}");
    }
}

/// After a pipelined request, new bytes can begin in the middle of a head.
#[tokio::test]
async fn only_a_request_line_is_escaped() {
    let server = Server::start(long_timeouts()).await;
    server.send("PUT", "/v2/keys/k", "value=1").await;
    let mut client = server.connect().await;
    let request = swap("1", "1");
    for at in 0..request.len() {
        let (first, second) = request.split_at(at);
        client.write_all(format!("{}{first}", get_request("/v2/keys/missing")).as_bytes()).await.unwrap();
        assert_eq!(status(&read_until(&mut client, "}\n").await), "404");
        client.write_all(second.as_bytes()).await.unwrap();
        assert_eq!(status(&read_until(&mut client, "}}\n").await), "200", "split at {at}");
    }
}

#[tokio::test]
async fn a_body_that_nobody_reads_is_never_taken_for_a_request() {
    let server = Server::start(long_timeouts()).await;
    let hidden = "PUT /v2/keys/hidden?value=\"x\" HTTP/1.1\r\nHost: m\r\n\r\n";
    // hyper looks for the end of such a body once more after the response, wherever its last read has ended.
    for padding in (0..24).map(|kib| kib * 1024) {
        let head = |length: usize| {
            format!("DELETE /v2/keys/k HTTP/1.1\r\nHost: m\r\nContent-Length: {length:05}\r\n\r\n")
        };
        let filler = "x".repeat(usize::saturating_sub(padding, head(0).len()));
        let mut client = server.connect().await;
        let request = format!("{}{filler}{hidden}", head(filler.len() + hidden.len()));
        client.write_all(request.as_bytes()).await.unwrap();
        client.shutdown().await.unwrap();
        assert_eq!(read_to_end(&mut client).await.matches("HTTP/1.1 ").count(), 1, "{padding}");
    }
    assert_eq!(status(&server.get("/v2/keys/hidden").await), "404");
}

#[tokio::test]
async fn a_query_may_contain_json_after_a_chunked_body() {
    let server = Server::start(long_timeouts()).await;
    let mut client = server.connect().await;
    let form = "Content-Type: application/x-www-form-urlencoded\r\nTransfer-Encoding: chunked";
    let body = format!("{:x}\r\nvalue={VALUE}\r\n0\r\n\r\n", "value=".len() + VALUE.len());
    let put = format!("PUT /v2/keys/k HTTP/1.1\r\nHost: m\r\n{form}\r\n\r\n{body}");
    for (request, expected) in [(put, "201"), (swap(VALUE, "2"), "200")] {
        client.write_all(request.as_bytes()).await.unwrap();
        assert_eq!(status(&read_until(&mut client, "}}\n").await), expected);
    }
}
