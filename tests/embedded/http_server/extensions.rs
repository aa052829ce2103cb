//! Extensions of the etcd API.

use super::{Server, body, get_request, long_timeouts, read_to_end, read_until, status, unchunked};
use quorate::internals::frontend::ServeConfig;
use quorate::internals::frontend::{Browsers, Timeouts};
use serde_json::{Value, json};
use std::time::{Duration, Instant};
use tokio::io::AsyncWriteExt;

async fn server() -> Server {
    Server::start(long_timeouts()).await
}

fn header<'a>(response: &'a str, name: &str) -> Option<&'a str> {
    let head = response.split("\r\n\r\n").next()?;
    head.split("\r\n").find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
}

fn index(response: &str) -> u64 {
    header(response, "X-Etcd-Index").unwrap().parse().unwrap()
}

#[tokio::test]
async fn a_timeout_response_contains_the_current_index() {
    let server = server().await;
    for value in 0..5 {
        server.send("PUT", "/v2/keys/other", &format!("value={value}")).await;
    }
    let started = Instant::now();
    let response = server.get("/v2/keys/k?wait=true&waitTimeout=0.2").await;
    assert!(started.elapsed() >= Duration::from_millis(200));
    assert_eq!((status(&response), body(&response)), ("200", "{\"action\":\"timeout\",\"index\":5}\n"));
    assert_eq!(index(&response), 5);
    assert_eq!(header(&response, "Content-Type"), Some("application/json"));
    // A zero timeout, with a future and with a past index.
    assert!(server.get("/v2/keys/k?wait=true&waitTimeout=0&waitIndex=99").await.ends_with("\"index\":5}\n"));
    let past = server.get("/v2/keys/other?wait=true&waitTimeout=0&waitIndex=2").await;
    assert!(body(&past).contains("\"modifiedIndex\":2") && index(&past) == 5, "{past}");
    assert_eq!(status(&server.get("/v2/keys/k?wait=true&waitTimeout=x").await), "400");
    assert_eq!(server.member.watchers(), 0);
}

#[tokio::test]
async fn a_long_poll_with_a_timeout_returns_the_index_at_its_end() {
    let server = server().await;
    let mut waiter = server.connect().await;
    waiter.write_all(get_request("/v2/keys/k?wait=true&waitTimeout=600").as_bytes()).await.unwrap();
    server.member.wait_for_watchers(1).await;
    server.send("PUT", "/v2/keys/other", "value=1").await;
    server.send("PUT", "/v2/keys/k", "value=1").await;
    let response = read_until(&mut waiter, "}}\n").await;
    assert!(index(&response) == 2 && response.contains("\"modifiedIndex\":2"), "{response}");
    assert!(header(&response, "Content-Length").is_some(), "the response is sent as a whole");
    // A disconnect removes the watcher, even if the response head was not sent yet.
    waiter.write_all(get_request("/v2/keys/k?wait=true&waitTimeout=600").as_bytes()).await.unwrap();
    server.member.wait_for_watchers(1).await;
    drop(waiter);
    server.member.wait_for_watchers(0).await;
}

#[tokio::test]
async fn errors_end_a_long_poll_with_a_timeout() {
    let mut server = server().await;
    let mut waiter = server.connect().await;
    waiter.write_all(get_request("/v2/keys/k?wait=true&waitTimeout=600").as_bytes()).await.unwrap();
    server.member.wait_for_watchers(1).await;
    server.member.lose_events();
    let response = read_until(&mut waiter, "}\n").await;
    assert!(status(&response) == "400" && body(&response).starts_with("{\"errorCode\":401,"), "{response}");
    let mut waiter = server.connect().await;
    waiter.write_all(get_request("/v2/keys/k?wait=true&waitTimeout=600").as_bytes()).await.unwrap();
    server.member.wait_for_watchers(1).await;
    server.shutdown.take().unwrap().send(()).unwrap();
    let response = read_to_end(&mut waiter).await;
    assert!(status(&response) == "500" && response.contains("server stopped"), "{response}");
}

#[tokio::test]
async fn a_stream_can_have_a_timeout() {
    let server = server().await;
    let written = server.send("PUT", "/v2/keys/a", "value=1").await;
    server.send("PUT", "/v2/keys/other", "value=1").await;
    let response = server.get("/v2/keys/a?wait=true&stream=true&waitIndex=1&waitTimeout=0.2").await;
    assert_eq!(unchunked(&response), body(&written).to_owned() + "{\"action\":\"timeout\",\"index\":2}\n");
}

#[tokio::test]
#[ignore = "needs an idle machine: tests/run timed"]
async fn timed_watches_wait_for_new_events_until_their_timeout_and_no_longer() {
    let server = server().await;
    let started = Instant::now();
    assert_eq!(status(&server.get("/v2/keys/k?wait=true&waitTimeout=0.2").await), "200");
    assert!(started.elapsed() < Duration::from_secs(2));

    let mut stream = server.connect().await;
    let request = "GET /v2/keys/?wait=true&stream=true&recursive=true&waitTimeout=1 HTTP/1.1\r\nHost: m\r\nConnection: close\r\n\r\n";
    stream.write_all(request.as_bytes()).await.unwrap();
    let head = read_until(&mut stream, "\r\n\r\n").await;
    server.send("PUT", "/v2/keys/a", "value=1").await;
    server.send("PUT", "/v2/keys/_hidden", "value=1").await;
    let response = head + &read_to_end(&mut stream).await;
    let text = unchunked(&response);
    let lines: Vec<Value> = text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(lines.len(), 2, "{text}");
    assert_eq!(lines[1], json!({"action": "timeout", "index": 2}));
}

/// Only clients that accept trailers get the current index with the event.
#[tokio::test]
async fn the_index_at_the_end_of_a_long_poll_is_a_trailer() {
    let server = server().await;
    let request =
        |te: &str| format!("GET /v2/keys/k?wait=true HTTP/1.1\r\nHost: m\r\n{te}Connection: close\r\n\r\n");
    let mut plain = server.connect().await;
    plain.write_all(request("").as_bytes()).await.unwrap();
    let mut with_trailers = server.connect().await;
    with_trailers.write_all(request("TE: trailers\r\n").as_bytes()).await.unwrap();
    let heads = (read_until(&mut plain, "\r\n\r\n").await, read_until(&mut with_trailers, "\r\n\r\n").await);
    let names = |head: &str| {
        head.lines().filter_map(|line| Some(line.split_once(": ")?.0.to_owned())).collect::<Vec<_>>()
    };
    assert_eq!(names(&heads.1.replace("Trailer: X-Etcd-Index\r\n", "")), names(&heads.0));
    server.send("PUT", "/v2/keys/other", "value=1").await;
    server.send("PUT", "/v2/keys/k", "value=1").await;
    assert!(read_to_end(&mut plain).await.ends_with("}\n\r\n0\r\n\r\n"));
    assert!(read_to_end(&mut with_trailers).await.ends_with("}\n\r\n0\r\nX-Etcd-Index: 2\r\n\r\n"));
}

#[tokio::test]
async fn keys_only() {
    let server = server().await;
    server.send("PUT", "/v2/keys/d/a?ttl=10000", "value=secret").await;
    let file = server.get("/v2/keys/d/a?keysOnly=true").await;
    let listing = server.get("/v2/keys/?keysOnly=true&recursive=true").await;
    for response in [&file, &listing] {
        assert!(
            !response.contains("value")
                && response.contains("\"key\":\"/d/a\"")
                && response.contains("\"ttl\":")
        );
        serde_json::from_str::<Value>(body(response)).unwrap();
    }
    assert!(server.get("/v2/keys/d/a?keysOnly=false").await.contains("secret"));
}

/// Reads the page `target` and all pages after it. Returns the keys and the responses.
async fn read_pages(server: &Server, target: &str) -> (Vec<String>, Vec<String>) {
    fn collect(node: &Value, keys: &mut Vec<String>) {
        for child in node["nodes"].as_array().into_iter().flatten() {
            collect(child, keys);
        }
        if node["dir"] != true {
            keys.push(node["key"].as_str().unwrap().to_owned());
        }
    }
    let (mut keys, mut responses) = (Vec::new(), Vec::new());
    let mut next = Some(target.to_owned());
    while let Some(target) = next {
        let response = server.get(&target).await;
        assert_eq!(status(&response), "200", "{response}");
        let page: Value = serde_json::from_str(&unchunked(&response)).unwrap();
        collect(&page["node"], &mut keys);
        let link = header(&response, "Link").map(|link| {
            link.strip_prefix('<').and_then(|link| link.strip_suffix(">; rel=\"next\"")).unwrap().to_owned()
        });
        next = link;
        responses.push(response);
    }
    (keys, responses)
}

#[tokio::test]
async fn all_pages_show_the_same_state() {
    let server = server().await;
    for at in 0..9 {
        server.send("PUT", &format!("/v2/keys/d/{}/x%20{at}", at / 3), "value=old").await;
    }
    let first = server.get("/v2/keys/d?recursive=true&limit=4").await;
    let next = header(&first, "Link").unwrap();
    assert_eq!(next, "</v2/keys/d?start=/d/1&atIndex=9&recursive=true&limit=4>; rel=\"next\"");
    // The next pages do not contain these changes.
    server.send("DELETE", "/v2/keys/d/2?recursive=true", "").await;
    server.send("PUT", "/v2/keys/d/1/new", "value=new").await;
    let target = next.strip_prefix('<').unwrap().split('>').next().unwrap();
    let (keys, responses) = read_pages(&server, target).await;
    let expected: Vec<String> = (3..9).map(|at| format!("/d/{}/x {at}", at / 3)).collect();
    assert_eq!(keys, expected);
    assert!(responses.len() == 2 && responses.iter().all(|response| index(response) == 9));
    // A start key, a start key after all keys, a missing directory, a key that is not a directory.
    let (keys, _) = read_pages(&server, "/v2/keys/d?recursive=true&limit=1&start=1/x").await;
    assert_eq!(keys, ["/d/1/x 3", "/d/1/x 4", "/d/1/x 5"]);
    assert_eq!(read_pages(&server, "/v2/keys/d?start=zzz").await.0, Vec::<String>::new());
    assert_eq!(status(&server.get("/v2/keys/none?limit=5").await), "404");
    assert!(server.get("/v2/keys/d/1/new?limit=5").await.contains("\"value\":\"new\""));
    let flat = server.get("/v2/keys/d?limit=1&keysOnly=true").await;
    assert_eq!(
        header(&flat, "Link"),
        Some("</v2/keys/d?start=/d/1&atIndex=11&limit=1&keysOnly=true>; rel=\"next\"")
    );
}

/// If the server has no snapshot for `atIndex`, it uses the current state, unless the directory has
/// changed.
#[tokio::test]
async fn a_page_at_an_old_index() {
    let server = server().await;
    server.send("PUT", "/v2/keys/d/a", "value=1").await;
    server.send("PUT", "/v2/keys/e/a", "value=1").await;
    let same = server.get("/v2/keys/d?limit=5&atIndex=1").await;
    assert!(same.contains("/d/a") && index(&same) == 1);
    server.send("PUT", "/v2/keys/d/a", "value=1").await;
    let other = server.get("/v2/keys/d?limit=5&atIndex=1").await;
    let expected = "{\"errorCode\":401,\"message\":\"The event in requested index is outdated and cleared\",\"cause\":\"the state at index 1 is not kept any more, and the directory has changed\",\"index\":3}\n";
    assert_eq!((status(&other), body(&other)), ("400", expected));
    assert_eq!(status(&server.get("/v2/keys/d?limit=5&atIndex=99").await), "400");
}

/// The current state replaces a missing snapshot only for directories that have not changed.
#[tokio::test]
async fn a_replaced_snapshot_is_valid_for_one_directory() {
    let server = server().await;
    for key in ["d/a", "d/b", "e/a"] {
        server.send("PUT", &format!("/v2/keys/{key}"), "value=1").await;
    }
    server.send("PUT", "/v2/keys/e/a", "value=2").await;
    let replacement = server.get("/v2/keys/d?limit=1&atIndex=3").await;
    assert!(header(&replacement, "Link").is_some() && index(&replacement) == 3);
    assert_eq!(status(&server.get("/v2/keys/e?limit=1&atIndex=3").await), "400");
    // The server keeps the replacement for the next page.
    server.send("PUT", "/v2/keys/d/b", "value=2").await;
    let next = server.get("/v2/keys/d?limit=1&start=b&atIndex=3").await;
    assert!(next.contains("\"value\":\"1\"") && index(&next) == 3, "{next}");
}

/// A page ends after 1 MiB, even if it has fewer nodes than `limit`.
#[tokio::test]
async fn the_size_of_a_page_is_limited() {
    let server = server().await;
    for at in 0..5 {
        server.send("PUT", &format!("/v2/keys/d/{at}"), &format!("value={}", "x".repeat(700_000))).await;
    }
    let (keys, responses) = read_pages(&server, "/v2/keys/d?limit=100").await;
    assert_eq!((keys.len(), responses.len()), (5, 3));
    assert!(responses.iter().all(|response| response.len() < 2_000_000));
}

#[tokio::test]
async fn server_sent_events() {
    let config = ServeConfig {
        browsers: Browsers { cors: vec!["*".into()], ..Browsers::default() },
        ..long_timeouts()
    };
    let server = Server::start(config).await;
    server.send("PUT", "/v2/keys/d/a", "value=1").await;
    let open = |more: &str, query: &str| {
        format!(
            "GET /v2/keys/d?wait=true&recursive=true{query} HTTP/1.1\r\nHost: m\r\nOrigin: https://page\r\nAccept: text/event-stream\r\n{more}\r\n"
        )
    };
    let mut stream = server.connect().await;
    stream.write_all(open("", "").as_bytes()).await.unwrap();
    let head = read_until(&mut stream, "retry: 1000\nid: 1\n\n").await;
    for line in [
        "Content-Type: text/event-stream; charset=utf-8",
        "Cache-Control: no-store",
        "Access-Control-Allow-Origin: *",
        "Access-Control-Expose-Headers: Link, X-Etcd-Index",
        "X-Etcd-Index: 1",
    ] {
        assert!(head.contains(&format!("\r\n{line}\r\n")), "{line}: {head}");
    }
    server.send("PUT", "/v2/keys/d/b", "value=line%0Abreak").await;
    let event = read_until(&mut stream, "\n\n").await;
    let node = r#"{"key":"/d/b","value":"line\nbreak","modifiedIndex":2,"createdIndex":2}"#;
    assert!(event.contains(&format!("id: 2\ndata: {{\"action\":\"set\",\"node\":{node}}}\n\n")), "{event}");
    drop(stream);
    // After a reconnect, `Last-Event-ID` has priority over `waitIndex`.
    server.send("PUT", "/v2/keys/d/c", "value=1").await;
    let mut reconnected = server.connect().await;
    reconnected.write_all(open("Last-Event-ID: 1\r\n", "&waitIndex=1").as_bytes()).await.unwrap();
    let events = read_until(&mut reconnected, "id: 3\ndata: ").await;
    assert!(
        events.contains("\nid: 1\n\n") && events.contains("id: 2\ndata: ") && !events.contains("/d/a"),
        "{events}"
    );
    // Other long polls do not change.
    let plain = server.get("/v2/keys/d?wait=true&recursive=true&waitIndex=1").await;
    assert!(plain.contains("Content-Type: application/json"), "{plain}");
    assert!(!plain.contains("Expose"));
}

/// Large events are sent in pieces.
#[tokio::test]
async fn a_large_server_sent_event() {
    let server = server().await;
    let value = "<".repeat(100_000);
    server.send("PUT", "/v2/keys/k", &format!("value={value}")).await;
    let response = server.exchange("GET /v2/keys/k?wait=true&stream=true&waitIndex=1&waitTimeout=0.1 HTTP/1.1\r\nHost: m\r\nAccept: text/event-stream\r\nConnection: close\r\n\r\n").await;
    let value = value.replace('<', "\\u003c");
    let node = format!("{{\"key\":\"/k\",\"value\":\"{value}\",\"modifiedIndex\":1,\"createdIndex\":1}}");
    let event = format!("\n\nid: 1\ndata: {{\"action\":\"set\",\"node\":{node}}}\n\nevent: timeout\n");
    assert!(unchunked(&response).contains(&event));
}

#[tokio::test]
async fn errors_of_server_sent_events() {
    let server = Server::start(ServeConfig {
        browsers: Browsers { cors: vec!["*".into()], ..Browsers::default() },
        ..long_timeouts()
    })
    .await;
    for value in 0..150 {
        server.send("PUT", "/v2/keys/k", &format!("value={value}")).await;
    }
    let watch = |query: &str, more: &str| {
        server.exchange(format!("GET /v2/keys/k?wait=true{query} HTTP/1.1\r\nHost: m\r\nAccept: text/event-stream\r\nConnection: close\r\n{more}\r\n"))
    };
    // An outdated index: the error is an event, and the browser continues after its id.
    let old = watch("&waitIndex=2", "").await;
    assert_eq!(
        (status(&old), header(&old, "Content-Type")),
        ("200", Some("text/event-stream; charset=utf-8"))
    );
    assert!(
        body(&old).starts_with("event: error\nid: 150\ndata: {\"errorCode\":401,")
            && old.ends_with("\"index\":150}\n\n"),
        "{old}"
    );
    // An invalid request: the browser reconnects only if the status is 200.
    assert_eq!(status(&watch("&recursive=x", "").await), "400");
    let bad_id = watch("", "Last-Event-ID: x\r\n").await;
    assert!(status(&bad_id) == "400" && bad_id.contains("\"errorCode\":203"), "{bad_id}");
    // A timeout.
    let timeout = unchunked(&watch("&waitTimeout=0.1", "").await);
    assert!(
        timeout.ends_with("event: timeout\nid: 150\ndata: {\"action\":\"timeout\",\"index\":150}\n\n"),
        "{timeout}"
    );
    // A slow client that has missed events.
    let mut stream = server.connect().await;
    let request = "GET /v2/keys/k?wait=true HTTP/1.1\r\nHost: m\r\nAccept: text/event-stream\r\nConnection: close\r\n\r\n";
    stream.write_all(request.as_bytes()).await.unwrap();
    read_until(&mut stream, "id: 150\n\n").await;
    server.member.lose_events();
    let end = read_to_end(&mut stream).await;
    assert!(end.contains("event: error\nid: 150\ndata: {\"errorCode\":401,"), "{end}");
    let preflight = server.exchange("OPTIONS /v2/keys/k HTTP/1.1\r\nHost: m\r\nOrigin: https://p\r\nAccess-Control-Request-Headers: Last-Event-ID\r\nConnection: close\r\n\r\n").await;
    assert_eq!(
        header(&preflight, "Access-Control-Allow-Headers"),
        Some("accept, content-type, authorization, last-event-id")
    );
}

/// Keep-alive messages contain the current index, so that a reconnect does not need old events.
#[tokio::test]
async fn an_idle_event_stream_sends_keep_alive_messages() {
    let config = ServeConfig {
        timeouts: Timeouts { keep_alive: Duration::from_millis(50), ..long_timeouts().timeouts },
        ..long_timeouts()
    };
    let server = Server::start(config).await;
    let mut stream = server.connect().await;
    let request = "GET /v2/keys/k?wait=true HTTP/1.1\r\nHost: m\r\nAccept: text/event-stream\r\n\r\n";
    stream.write_all(request.as_bytes()).await.unwrap();
    read_until(&mut stream, ": nothing new\nid: 0\n\n").await;
    server.send("PUT", "/v2/keys/other", "value=1").await;
    read_until(&mut stream, ": nothing new\nid: 1\n\n").await;
    server.send("PUT", "/v2/keys/k", "value=1").await;
    read_until(&mut stream, "id: 2\ndata: ").await;
}

#[tokio::test]
async fn hidden_nodes_are_listed_on_request() {
    let server = server().await;
    for key in ["_config/a", "_etcd/registry/0123456789abcdef0123456789abcdef/_config/size", "b"] {
        server.send("PUT", &format!("/v2/keys/{key}"), "value=3").await;
    }
    let keys = |response: String| {
        let listing: Value = serde_json::from_str(body(&response)).unwrap();
        let nodes = listing["node"]["nodes"].as_array().unwrap().clone();
        nodes.iter().map(|node| node["key"].as_str().unwrap().to_owned()).collect::<Vec<_>>()
    };
    assert_eq!(keys(server.get("/v2/keys/").await), ["/b"]);
    assert_eq!(keys(server.get("/v2/keys/?hidden=true").await), ["/_config", "/_etcd", "/b"]);
    assert_eq!(keys(server.get("/v2/keys/?hidden=true&limit=1&start=/_d").await), ["/_etcd"]);
    // Discovery tokens stay secret.
    assert_eq!(status(&server.get("/v2/keys/?hidden=true&recursive=true").await), "400");
    assert_eq!(status(&server.get("/v2/keys/_etcd/registry?hidden=true").await), "403");
}

#[tokio::test]
async fn the_nodes_that_expire_next() {
    let server = server().await;
    for (key, ttl) in
        [("a/slow", "20000"), ("a/fast", "10000"), ("permanent", ""), ("b", "15000"), ("a/_h", "5000")]
    {
        server.send("PUT", &format!("/v2/keys/{key}"), &format!("value=1&ttl={ttl}")).await;
    }
    for (path, expected) in [
        ("?expiring=true", vec!["/a/fast", "/b", "/a/slow"]),
        ("?expiring=true&limit=1", vec!["/a/fast"]),
        ("a?expiring=true", vec!["/a/fast", "/a/slow"]),
        ("a?expiring=true&hidden=false", vec!["/a/fast", "/a/slow"]),
    ] {
        let response = server.get(&format!("/v2/keys/{path}")).await;
        let listing: Value = serde_json::from_str(body(&response)).unwrap();
        let nodes = listing["node"]["nodes"].as_array().unwrap();
        assert_eq!(nodes.iter().map(|node| &node["key"]).collect::<Vec<_>>(), expected, "{path}");
        assert!(nodes.iter().all(|node| node["ttl"].as_u64() > Some(9_000)), "{response}");
    }
    // The JSON of a value can be six times as long as the value.
    let value = "%01".repeat(20_000);
    for number in 0..20 {
        server.send("PUT", &format!("/v2/keys/large/{number}"), &format!("ttl=10000&value={value}")).await;
    }
    let large = server.get("/v2/keys/large?expiring=true").await;
    assert!((1 << 20..1_300_000).contains(&large.len()), "{} bytes", large.len());
}

#[tokio::test]
async fn a_raw_value() {
    let server = server().await;
    server.send("PUT", "/v2/keys/d/k", "value=%3Cb%3E%22").await;
    let response = server.get("/v2/keys/d/k?raw=true").await;
    assert_eq!(body(&response), "<b>\"");
    assert!(response.contains("Content-Type: application/octet-stream\r\n"), "{response}");
    assert!(response.contains("X-Content-Type-Options: nosniff\r\n"), "{response}");
    assert_eq!(body(&server.get("/v2/keys/d?raw=true").await), body(&server.get("/v2/keys/d").await));
}
