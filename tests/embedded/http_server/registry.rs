//! The discovery service: what clients can do with its keys.

use super::{Server, body, long_timeouts, status};
use crate::support::wait::HANG;
use serde_json::Value;

const REGISTRY: &str = "/v2/keys/_etcd/registry";
const DAY_SECONDS: u64 = 86_400;

async fn new_token(server: &Server) -> String {
    body(&server.get("/new?size=2").await).rsplit('/').next().unwrap().to_owned()
}

async fn node(server: &Server, path: &str) -> Value {
    let found = server.get(path).await;
    assert_eq!(status(&found), "200", "{path}: {found}");
    serde_json::from_str::<Value>(body(&found)).unwrap()["node"].take()
}

#[tokio::test]
async fn tokens_cannot_be_listed() {
    let server = Server::start(long_timeouts()).await;
    let token = new_token(&server).await;
    for path in [
        "/v2/keys/_etcd/registry",
        "/v2/keys/_etcd/registry/?quorum=false",
        "/v2/keys/_etcd/registry?limit=10",
        "/v2/keys/_etcd?recursive=true",
        "/v2/keys/_etcd/registry?wait=true&recursive=true&waitIndex=1",
        "/v2/keys/_etcd?wait=true&recursive=true&waitIndex=1",
    ] {
        let response = server.get(path).await;
        assert!(status(&response) == "403" && !response.contains(&token), "{path}: {response}");
    }
    server.send("PUT", "/v2/keys/visible", "value=1").await;
    for path in [
        "/v2/keys/?recursive=true",
        "/v2/keys/_etcd",
        "/v2/keys/_etcd?limit=10&start=registry/0",
        "/v2/keys/?recursive=true&limit=10&start=/_etcd/registry/0",
        "/v2/keys/?wait=true&recursive=true&waitIndex=1",
    ] {
        let response = server.get(path).await;
        assert!(status(&response) == "200" && !response.contains(&token), "{path}: {response}");
    }
}

#[tokio::test]
async fn tokens_and_registrations_cannot_be_changed() {
    let server = Server::start(long_timeouts()).await;
    let token = new_token(&server).await;
    let registered =
        server.send("PUT", &format!("/{token}/a1?prevExist=false"), "value=m1%3Dhttp://a:1").await;
    assert_eq!(status(&registered), "201", "{registered}");
    let paths = [format!("/{token}?sorted=true"), format!("/{token}/_config/size")];
    let before = [node(&server, &paths[0]).await, node(&server, &paths[1]).await];
    let key = format!("{REGISTRY}/{token}");
    for (method, path, form) in [
        ("DELETE", "/v2/keys/_etcd?recursive=true".to_owned(), ""),
        ("DELETE", format!("{REGISTRY}?recursive=true"), ""),
        ("DELETE", format!("{key}?recursive=true"), ""),
        ("DELETE", format!("{key}/a1"), ""),
        ("DELETE", format!("{key}/a1?prevIndex=3"), ""),
        ("DELETE", format!("/{token}/a1"), ""),
        ("PUT", "/v2/keys/_etcd".to_owned(), "dir=true&ttl=1&prevExist=true"),
        ("PUT", REGISTRY.to_owned(), "dir=true&ttl=1&prevExist=true"),
        ("PUT", key.clone(), "dir=true&ttl=1&prevExist=true"),
        ("PUT", format!("{key}/_config"), "dir=true&ttl=1&prevExist=true"),
        ("PUT", format!("{key}/_config/size"), "value=1"),
        ("PUT", format!("{key}/_config/size"), "value=1&prevExist=true"),
        ("PUT", format!("{key}/_config/size"), "ttl=1&refresh=true&prevExist=true"),
        ("PUT", format!("{key}/a1"), "value=m1%3Dhttp://evil:1"),
        ("PUT", format!("{key}/a1"), "value=m2%3Dhttp://evil:1&prevExist=true"),
        ("PUT", format!("{key}/a1"), "value=m1%3Dhttp://a:1,m2%3Dhttp://evil:1&prevExist=true"),
        ("PUT", format!("{key}/a1"), "value=m1%3D&prevExist=true"),
        ("PUT", format!("{key}/a1"), "ttl=1&refresh=true&prevExist=true"),
        ("POST", key.clone(), "value=x"),
        ("PUT", format!("{key}/a1/b"), "value=x"),
    ] {
        let response = server.send(method, &path, form).await;
        assert!(matches!(status(&response), "403" | "412"), "{method} {path} {form}: {response}");
    }
    // The value is the same, so this is a renewal. It must not make the registration expire.
    let renewed = server.send("PUT", &format!("{key}/a1"), "value=m1%3Dhttp://a:1&ttl=1").await;
    assert_eq!(status(&renewed), "200", "{renewed}");
    assert!(node(&server, &format!("{key}/a1")).await["ttl"].is_null());
    let after = [node(&server, &paths[0]).await, node(&server, &paths[1]).await];
    let value = |node: &Value| node["nodes"][0]["value"].clone();
    assert_eq!((value(&after[0]), &after[1]), (value(&before[0]), &before[1]));
    for form in ["value=m1%3Dhttp://b:1&prevExist=true", "value=m1%3Dhttp://b:1&prevExist=true&ttl=1"] {
        let moved = server.send("PUT", &format!("{key}/a1"), form).await;
        assert_eq!(status(&moved), "200", "a machine can move: {moved}");
        assert!(node(&server, &format!("{key}/a1")).await["ttl"].is_null(), "{form}");
    }
    let unknown = server.send("PUT", &format!("{key}/a2"), "value=m2%3Dhttp://b:1&prevExist=true").await;
    assert_eq!(status(&unknown), "404", "{unknown}");
}

#[tokio::test]
async fn a_token_can_be_created_as_in_etcd() {
    let server = Server::start(long_timeouts()).await;
    let key = format!("{REGISTRY}/my-token");
    for size in ["-1", "65", "4000000000", "three", ""] {
        let response = server.send("PUT", &format!("{key}/_config/size"), &format!("value={size}")).await;
        assert_eq!(status(&response), "400", "{size:?}: {response}");
    }
    let created = server.send("PUT", &format!("{key}/_config/size"), "value=3").await;
    assert_eq!(status(&created), "201", "{created}");
    assert_eq!(node(&server, &format!("{key}/_config/size")).await["value"], "3");
    assert_eq!(status(&server.send("PUT", &format!("{key}/_config/size"), "value=4").await), "412");
    let registered = server.send("PUT", &format!("{key}/a1?prevExist=false"), "value=m1%3Dhttp://a:1").await;
    assert_eq!(status(&registered), "201", "{registered}");
    assert_eq!(node(&server, &key).await["nodes"][0]["value"], "m1=http://a:1");
}

#[tokio::test]
async fn a_token_expires_unless_a_machine_registers() {
    let server = Server::start(long_timeouts()).await;
    let token = new_token(&server).await;
    let path = format!("/{token}");
    let ttl = node(&server, &path).await["ttl"].as_u64();
    assert!(ttl.is_some_and(|ttl| (DAY_SECONDS - HANG.as_secs()..=DAY_SECONDS).contains(&ttl)), "{ttl:?}");
    server.send("PUT", &format!("/{token}/a1?prevExist=false"), "value=m1%3Dhttp://a:1").await;
    assert!(node(&server, &path).await["ttl"].is_null(), "a token in use is permanent");
    // etcd takes every event below the token for a registration.
    let event = server.get(&format!("/{token}?wait=true&recursive=true&waitIndex=3")).await;
    assert!(event.contains(&format!("\"key\":\"/_etcd/registry/{token}/a1\"")), "{event}");
}

/// These are the requests of `/health` of the program discovery.etcd.io.
#[tokio::test]
async fn only_a_token_for_no_machines_can_be_deleted() {
    let server = Server::start(long_timeouts()).await;
    for (size, deleted, found) in [(0, "200", "404"), (3, "403", "200")] {
        let key = format!("{REGISTRY}/token{size}");
        let created = server
            .send("PUT", &format!("{key}/_config/size?prevExist=false"), &format!("value={size}"))
            .await;
        assert_eq!(status(&created), "201", "{created}");
        assert_eq!(
            status(&server.send("DELETE", &format!("{key}?dir=false&recursive=true"), "").await),
            deleted
        );
        assert_eq!(status(&server.get(&key).await), found);
    }
}

/// etcd 0.4 repeats its registration with a TTL of a week.
#[tokio::test]
async fn registrations_can_be_renewed() {
    let server = Server::start(long_timeouts()).await;
    let token = new_token(&server).await;
    let path = format!("/{token}/m1");
    for (form, expected) in [
        ("value=http://a:7001&ttl=604800", "201"),
        ("value=http://a:7001&ttl=604800", "200"),
        ("value=http://b:7001&ttl=604800", "412"),
        ("value=http://a:7001&ttl=1", "200"),
        ("value=http://a:7001&ttl=1&prevExist=true", "200"),
    ] {
        let response = server.send("PUT", &path, form).await;
        assert_eq!(status(&response), expected, "{form}: {response}");
        assert!(node(&server, &path).await["ttl"].as_u64() > Some(DAY_SECONDS - HANG.as_secs()), "{form}");
    }
    for expected in ["201", "412"] {
        let state = server.send("PUT", &format!("/{token}/_state?prevExist=false"), "value=started").await;
        assert_eq!(status(&state), expected, "{state}");
    }
}
