//! Tests of the discovery client. Most of them use a service that returns prepared responses.

mod simulation;

use super::join::join_with;
use super::registry::{LocalMember, Progress, Registry, parse_size, registration_value};
use super::response::{Failure, HttpResponse, Reply};
use super::service::{Service, Timing};
use super::*;
use crate::text::setting::Audience;
use crate::tls::TlsFiles;
use crate::v2_client::Node;
use crate::wait::HANG;
use proptest::prelude::*;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

const URL: &str = "http://127.0.0.1:1/v2/keys/token";

fn node(id: &str, value: &str, created: u64) -> Node {
    Node {
        key: format!("/token/{id}"),
        value: Some(value.to_owned()),
        created_index: created,
        ..Node::default()
    }
}

fn registry(size: usize, nodes: Vec<Node>) -> Registry {
    Registry::new(URL, size, Node { key: "/token".to_owned(), dir: true, nodes, ..Node::default() })
}

/// The members by ID. In these tests, each name is also the ID.
fn cluster(members: &[(&str, &[&str])]) -> BTreeMap<u64, FoundMember> {
    let member = |(name, urls): &(&str, &[&str])| {
        let id = u64::from_str_radix(name, 16).unwrap();
        (id, ((*name).to_owned(), urls.iter().map(|url| (*url).to_owned()).collect()))
    };
    members.iter().map(member).collect()
}

fn complete(members: &[(&str, &[&str])]) -> Progress {
    Progress::Complete(cluster(members))
}

const ME: LocalMember<'_> = LocalMember { id: 0xb, name: "b", value: "b=http://b:1", is_stored: false };

#[test]
fn members_have_the_format_of_initial_cluster() {
    let read = |text| parse_members(text);
    let member =
        |name: &str, urls: &[&str]| (name.to_owned(), urls.iter().map(|&url| url.to_owned()).collect());
    assert_eq!(
        read("a=http://a:1, b=http://b:1,a=http://a:2,"),
        Ok(vec![member("a", &["http://a:1", "http://a:2"]), member("b", &["http://b:1"])])
    );
    assert_eq!(read(""), Ok(vec![]));
    assert_eq!(read("a=x=y"), Ok(vec![member("a", &["x=y"])]));
    assert_eq!(read("a"), Err("Empty URL given for \"a\"".to_owned()));
    assert_eq!(read("a=,b=http://b:1"), Err("Empty URL given for \"a\"".to_owned()));
    assert_eq!(read("=http://b:1"), Err("Empty name given for \"http://b:1\"".to_owned()));
}

#[test]
fn a_token_belongs_to_the_cluster_of_its_founders_or_to_one_that_claimed_it() {
    let owner = |registrations: &[(&str, &str)]| {
        let nodes = registrations.iter().zip(1..).map(|((id, value), created)| node(id, value, created));
        let owner = registry(2, nodes.collect()).owner(|ids| ids.iter().sum())?;
        Some((owner.id, owner.founders.len(), owner.peer_urls().join(" ")))
    };
    let (a, b, present) = (("1", "a=http://a:1"), ("2", "b=http://b:1"), "quorate-cluster=http://c:1");
    assert_eq!(owner(&[a]), None);
    assert_eq!(owner(&[a, b]), Some((3, 2, "http://a:1 http://b:1".to_owned())));
    assert_eq!(owner(&[a, b, ("3", present)]), Some((3, 2, "http://c:1".to_owned())));
    assert_eq!(owner(&[a, b, ("9", present)]), owner(&[a, b]), "the registration of another cluster");
    assert_eq!(owner(&[("9", present), a]), Some((9, 0, "http://c:1".to_owned())));

    let claimed = registry(2, vec![node("9", present, 1)]);
    std::assert_matches!(claimed.progress(ME), Err(DiscoveryError::Full { .. }));
}

#[test]
fn sizes_must_be_positive_numbers() {
    for (text, size) in [
        ("3", Some(3)),
        ("1", Some(1)),
        ("0", None),
        ("-1", None),
        ("three", None),
        ("", None),
        ("1.5", None),
    ] {
        assert_eq!(parse_size(text), size, "{text:?}");
    }
}

#[test]
fn the_first_registrations_in_order_of_creation_are_the_cluster() {
    let hidden = Node { key: "/token/_config".to_owned(), dir: true, ..Node::default() };
    let late = node("1", "not even valid", 50);
    let nodes = vec![
        late,
        node("c", "c=http://c:1", 9),
        hidden,
        node("B", "b=http://b:1", 10),
        node("a", "a=http://a:1", 8),
    ];
    assert_eq!(
        registry(3, nodes).progress(ME),
        Ok(complete(&[("a", &["http://a:1"]), ("c", &["http://c:1"]), ("b", &["http://b:1"])]))
    );
}

#[test]
fn progress_depends_on_the_registrations() {
    let a = || node("a", "a=http://a:1", 8);
    let b = || node("b", "b=http://b:1", 9);
    assert_eq!(registry(2, vec![]).progress(ME), Ok(Progress::NotRegistered));
    assert_eq!(registry(2, vec![a()]).progress(ME), Ok(Progress::NotRegistered));
    assert_eq!(registry(3, vec![a(), b()]).progress(ME), Ok(Progress::Waiting { registered: 2 }));
    assert_eq!(registry(1, vec![b()]).progress(ME), Ok(complete(&[("b", &["http://b:1"])])));
    let full =
        DiscoveryError::Full { url: URL.to_owned(), size: 1, holders: vec!["a=http://a:1".to_owned()] };
    assert_eq!(registry(1, vec![a()]).progress(ME), Err(full.clone()), "not registered");
    assert_eq!(registry(1, vec![a(), b()]).progress(ME), Err(full), "registered too late");
}

#[test]
fn a_member_recognizes_its_registration_by_id_and_value() {
    let two_urls = LocalMember { value: "b=http://b:1,b=http://b:2", ..ME };
    let other_order = node("b", "b=http://b:2,b=http://b:1", 1);
    assert_eq!(registry(2, vec![other_order]).progress(two_urls), Ok(Progress::Waiting { registered: 1 }));
    let error = registry(2, vec![node("b", "x=http://b:1", 1)]).progress(ME).unwrap_err();
    assert_eq!(
        error.to_string(),
        "discovery: found duplicate id b: it is registered as \"x=http://b:1\", but this member is \"b=http://b:1\"; \
         start this member with the registered name and peer URLs, or use a new discovery URL. If its data \
         directory is a copy, move it away"
    );
}

/// Otherwise the member would take a place of a cluster that cannot be completed.
#[test]
fn conflicting_registrations_are_found_before_registering() {
    let cases: &[(&[(&str, &str)], &str)] = &[
        (
            &[("a", "b=http://a:1")],
            "discovery: found duplicate name \"b\": \"b=http://a:1\" is registered as a, and this member is \
             \"b=http://b:1\" (b); give each member a unique -name. If that was this machine, start it with its \
             earlier address and data directory, or give all machines a new token",
        ),
        (
            &[("a", "a=http://a:1"), ("c", "a=http://c:1")],
            "discovery: registrations \"a=http://a:1\" and \"a=http://c:1\" at http://127.0.0.1:1/v2/keys/token have \
             name a in common; use a new discovery URL",
        ),
        (
            &[("a", "a=http://a:1"), ("c", "c=http://a:1")],
            "discovery: registrations \"a=http://a:1\" and \"c=http://a:1\" at http://127.0.0.1:1/v2/keys/token have \
             http://a:1 in common; use a new discovery URL",
        ),
        (
            &[("a", "a=http://a:1,a=http://b:1")],
            "discovery: http://b:1 belongs to \"a=http://a:1,a=http://b:1\", and this member is \"b=http://b:1\"; \
             correct its -initial-advertise-peer-urls. If that machine has left the address, give all machines a new token",
        ),
        // The key of a registration by etcd 0.4 is the member's name.
        (
            &[("node1", "http://a:7001")],
            "discovery: invalid registration node1 = \"http://a:7001\": Empty URL given for \"http://a:7001\"",
        ),
        (
            &[("node1", "a=http://a:1")],
            "discovery: invalid registration node1 = \"a=http://a:1\": the key is not the ID of a member",
        ),
        (&[("a", "a=a:1")], "discovery: invalid registration a = \"a=a:1\": invalid URL \"a:1\""),
        (
            &[("a", "a=http://a:1,c=http://c:1")],
            "discovery: invalid registration a = \"a=http://a:1,c=http://c:1\": it is not of the form <name>=<peer url>",
        ),
    ];
    for (nodes, expected) in cases {
        let nodes = nodes.iter().zip(1..).map(|((id, value), created)| node(id, value, created)).collect();
        let error = registry(4, nodes).progress(ME).expect_err(expected);
        assert_eq!(error.message(Audience::Operator), *expected);
    }
}

proptest! {
    /// All members find the same cluster, even if the service lists the registrations in another
    /// order.
    #[test]
    fn all_members_agree(size in 1usize..5, order in Just((1..7u64).collect::<Vec<_>>()).prop_shuffle()) {
        let nodes: Vec<Node> =
            order.iter().map(|i| node(&format!("{i:x}"), &format!("n{i}=http://n{i}:1"), 100 - i)).collect();
        let registry = registry(size, nodes);
        let all_progress: Vec<_> = (1..7u64)
            .filter_map(|i| {
                let (name, value) = (format!("n{i}"), format!("n{i}=http://n{i}:1"));
                registry.progress(LocalMember { id: i, name: &name, value: &value, is_stored: false }).ok()
            })
            .collect();
        prop_assert_eq!(all_progress.len(), size);
        prop_assert!(all_progress.iter().all(|progress| progress == &all_progress[0]));
    }

    #[test]
    fn decoding_never_panics(status in 100u16..600, body in prop::collection::vec(any::<u8>(), 0..80)) {
        let _ = HttpResponse { status, index: None, body }.decode();
    }
}

#[test]
fn responses_are_decoded() {
    let decode = |status, body: &str| HttpResponse { status, index: None, body: body.into() }.decode();
    let key =
        r#"{"action":"get","node":{"key":"/t/_config/size","value":"3","modifiedIndex":4,"createdIndex":4}}"#;
    let size = Node {
        key: "/t/_config/size".to_owned(),
        value: Some("3".to_owned()),
        created_index: 4,
        modified_index: 4,
        ..Node::default()
    };
    assert_eq!(decode(200, key), Ok(Reply::Node(size, None)));
    let error = |code| format!("{{\"errorCode\":{code},\"message\":\"m\",\"cause\":\"/c\",\"index\":3}}\n");
    assert_eq!(decode(404, &error(100)), Ok(Reply::NotFound));
    assert_eq!(decode(412, &error(105)), Ok(Reply::Exists));
    assert_eq!(decode(400, &error(401)), Err(Failure::Temporary("401: m (/c)".to_owned())));
    assert_eq!(decode(500, &error(300)), Err(Failure::Temporary("300: m (/c)".to_owned())));
    assert_eq!(decode(401, &error(110)), Err(Failure::Rejected("110: m (/c)".to_owned())));
    assert_eq!(decode(403, &error(102)), Err(Failure::Rejected("102: m (/c)".to_owned())));
    assert_eq!(decode(200, ""), Err(Failure::Temporary("an empty response".to_owned())));
    assert_eq!(decode(503, "<p>no</p>"), Err(Failure::Temporary("503 \"<p>no</p>\"".to_owned())));
    assert_eq!(
        decode(404, "404 page\n not found"),
        Err(Failure::NotKeysApi("404 \"404 page not found\"".to_owned()))
    );
    assert_eq!(decode(200, "{}"), Err(Failure::NotKeysApi("200 \"{}\"".to_owned())));
}

/// Short delays, and timeouts only for hangs.
fn fast() -> Timing {
    let ms = Duration::from_millis;
    Timing {
        first_contact: HANG,
        request: HANG,
        watch: HANG,
        backoff_min: ms(5),
        backoff_max: ms(40),
        poll_interval: ms(5),
    }
}

fn request(url: impl AsRef<str>) -> DiscoveryRequest {
    DiscoveryRequest {
        service: DiscoveryService::at_url(url.as_ref(), &TlsFiles::default()),
        name: "b".to_owned(),
        peer_urls: vec!["http://b:1".to_owned()],
        member_id: 0xb,
        phase: tokio::sync::watch::Sender::default(),
    }
}

/// Starts a service that returns one of these responses per connection, and then repeats the last
/// one. Returns the URL of a token.
async fn scripted(answers: Vec<(u16, String)>) -> (String, tokio::task::JoinHandle<()>) {
    let (url, server, _) = recording(answers).await;
    (url, server)
}

/// Like [`scripted`], and also returns the received requests: method, path below the token, body.
async fn recording(
    answers: Vec<(u16, String)>,
) -> (String, tokio::task::JoinHandle<()>, Arc<Mutex<Vec<String>>>) {
    let requests = Arc::new(Mutex::new(Vec::new()));
    let log = Arc::clone(&requests);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/v2/keys/token", listener.local_addr().unwrap());
    let serve = async move {
        for index in 0..usize::MAX {
            let (status, body) = &answers[index.min(answers.len() - 1)];
            let (mut socket, _) = listener.accept().await.unwrap();
            let mut bytes = [0; 4096];
            let mut request = String::new();
            // The body of a PUT is a form with one field.
            while !request.contains("\r\n\r\n") || request.starts_with("PUT") && !request.contains("value=") {
                let read = socket.read(&mut bytes).await.unwrap();
                request.push_str(&String::from_utf8_lossy(&bytes[..read]));
            }
            let (head, form) = request.split_once("\r\n\r\n").unwrap();
            let line =
                head.lines().next().unwrap().trim_end_matches(" HTTP/1.1").replace("/v2/keys/token", "");
            log.lock().unwrap().push(format!("{line} {form}").trim_end().to_owned());
            let length = body.len();
            let head = format!(
                "HTTP/1.1 {status} x\r\nX-Etcd-Index: 9\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n"
            );
            let _ = socket.write_all(format!("{head}{body}").as_bytes()).await;
        }
    };
    (url, tokio::spawn(serve), requests)
}

fn size_is(size: &str) -> (u16, String) {
    (
        200,
        format!(
            r#"{{"action":"get","node":{{"key":"/token/_config/size","value":"{size}","createdIndex":1}}}}"#
        ),
    )
}

fn listing(registered: &[(&str, &str)]) -> (u16, String) {
    let nodes: Vec<String> = registered
        .iter()
        .zip(2..)
        .map(|((id, value), at)| format!(r#"{{"key":"/token/{id}","value":"{value}","createdIndex":{at}}}"#))
        .collect();
    (200, format!(r#"{{"action":"get","node":{{"key":"/token","dir":true,"nodes":[{}]}}}}"#, nodes.join(",")))
}

fn empty(status: u16) -> (u16, String) {
    (status, String::new())
}

#[tokio::test]
async fn joining_fails_if_the_service_is_unreachable() {
    let timing = Timing { first_contact: Duration::from_millis(300), ..fast() };
    let closed = format!("127.0.0.1:{}", crate::process::free_port());
    let error =
        join_with(&request(format!("http://{closed}/v2/keys/t")), None, timing, || ()).await.unwrap_err();
    assert!(
        matches!(&error, DiscoveryError::Unreachable { reason, .. } if reason.contains("refused")),
        "{error}"
    );

    let unknown = "http://no-such-host.invalid/v2/keys/t".to_owned();
    let error = join_with(&request(unknown), None, timing, || ()).await.unwrap_err();
    std::assert_matches!(error, DiscoveryError::Unreachable { .. });
}

#[tokio::test]
async fn joining_fails_without_retries_if_the_server_has_no_keys_api() {
    for (status, body) in [(404, "404 page not found"), (200, "<html>hello</html>")] {
        let (url, server) = scripted(vec![(status, body.to_owned())]).await;
        let error = join_with(&request(url), None, fast(), || ()).await.unwrap_err();
        assert!(
            matches!(&error, DiscoveryError::BadEndpoint { answer, .. } if answer.contains(body)),
            "{error}"
        );
        server.abort();
    }
}

#[tokio::test]
async fn invalid_urls_are_rejected() {
    for (url, reason) in [
        ("discovery.example/t", "relative URL without a base"),
        ("ftp://d/t", "it must begin with http:// or https:// and a host"),
        ("http://d/", "it contains no token"),
        ("http://d/t?x=1", "it must not have a query or a fragment"),
    ] {
        let error = join_with(&request(url), None, fast(), || ()).await.unwrap_err();
        assert_eq!(error, DiscoveryError::BadUrl { url: url.to_owned(), reason: reason.to_owned() });
    }
}

#[tokio::test]
async fn the_display_url_hides_secrets() {
    let service = Service::new("http://u:secret@d/v2/keys/t/", &TlsFiles::default(), fast()).unwrap();
    assert_eq!(service.display_url, "http://u:xxxxx@d/v2/keys/t");
}

#[tokio::test]
async fn joining_fails_if_the_size_is_invalid_or_missing() {
    for size in ["0", "-1", "many"] {
        let (url, server) = scripted(vec![size_is(size)]).await;
        let error = join_with(&request(url), None, fast(), || ()).await.unwrap_err();
        std::assert_matches!(&error, DiscoveryError::SizeBad { size: shown, .. } if shown == size);
        server.abort();
    }
    let missing = r#"{"errorCode":100,"message":"Key not found","cause":"/token/_config","index":5}"#;
    let (url, server) = scripted(vec![(404, missing.to_owned())]).await;
    let error = join_with(&request(&url), None, fast(), || ()).await.unwrap_err();
    assert_eq!(error, DiscoveryError::SizeMissing { url });
    server.abort();
}

/// After the first usable response, a request is repeated after outages, empty responses and error
/// pages.
#[tokio::test]
async fn temporary_failures_are_retried() {
    let own = ("b", "b=http://b:1");
    let created = r#"{"action":"create","node":{"key":"/token/b","value":"b=http://b:1","createdIndex":3}}"#;
    let script = vec![
        empty(503),
        size_is("2"),
        empty(502),
        (404, "<html>the proxy has lost its backend</html>".to_owned()),
        listing(&[]),
        // The registration succeeds but its response is lost, and the second attempt finds the key.
        empty(504),
        (412, r#"{"errorCode":105,"message":"Key already exists","cause":"/token/b","index":3}"#.to_owned()),
        size_is("2"),
        listing(&[own]),
        // Watches that end with an empty response, with a cleared history and with an event.
        empty(200),
        size_is("2"),
        listing(&[own]),
        (400, r#"{"errorCode":401,"message":"cleared","cause":"","index":3000}"#.to_owned()),
        size_is("2"),
        listing(&[own]),
        (200, created.to_owned()),
        size_is("2"),
        listing(&[own, ("c", "c=http://c:1")]),
    ];
    let (url, server) = scripted(script).await;
    let found = join_with(&request(url), None, fast(), || ()).await.unwrap();
    assert_eq!(found.members, cluster(&[("b", &["http://b:1"]), ("c", &["http://c:1"])]));
    server.abort();
}

/// etcd 2.x sends the same requests, so caches and proxies that were configured for etcd also work.
#[tokio::test]
async fn the_client_sends_the_same_requests_as_etcd() {
    let own = ("b", "b=http://b:1");
    let created = r#"{"action":"create","node":{"key":"/token/b","value":"b=http://b:1","createdIndex":3}}"#;
    let event = || (200, created.to_owned());
    let full = || listing(&[own, ("c", "c=http://c:1")]);
    let script = vec![
        size_is("2"),
        listing(&[]),
        event(),
        event(),
        size_is("2"),
        listing(&[own]),
        event(),
        size_is("2"),
        full(),
    ];
    let (url, server, requests) = recording(script).await;
    join_with(&request(url), None, fast(), || ()).await.unwrap();
    server.abort();
    let size = "GET /_config/size?quorum=true&recursive=false&sorted=false";
    let list = "GET ?quorum=true&recursive=false&sorted=false";
    assert_eq!(
        *requests.lock().unwrap(),
        [
            size,
            list,
            "PUT /b?prevExist=false value=b%3Dhttp%3A%2F%2Fb%3A1",
            "GET /b?recursive=false&wait=true&waitIndex=3",
            size,
            list,
            "GET ?recursive=true&wait=true&waitIndex=10",
            size,
            list,
        ]
    );
}

#[test]
fn a_registration_contains_every_url() {
    let urls = ["http://b:1".to_owned(), "http://b:2".to_owned()];
    assert_eq!(registration_value("b", &urls), "b=http://b:1,b=http://b:2");
}
