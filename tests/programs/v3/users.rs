//! Users, roles and tokens, and what they hide.

use super::client::{Client, b64, list, number, prefix, revision, start, with};
use super::ended_watches::last_words;
use super::members::connect;
use crate::client::use_default_election_timeout;
use crate::support::cluster::Cluster;
use crate::support::http::Request;
use crate::support::single::{Product, Single};
use crate::support::wait::eventually;
use serde_json::{Value, json};

const DENIED: &str = "etcdserver: permission denied";
const INVALID_TOKEN: &str = "etcdserver: invalid auth token";

fn range(key: &str, end: &str) -> Value {
    json!({"key": b64(key), "range_end": b64(end)})
}

fn grant(role: &str, kind: &str, keys: Value) -> Value {
    json!({"name": role, "perm": with(keys, json!({"permType": kind}))})
}

async fn login(client: &Client, name: &str) -> Client {
    let response = client.ok("Authenticate", json!({"name": name, "password": "pw"})).await;
    let mut client = client.clone();
    client.metadata = vec![("token", response["token"].as_str().unwrap().to_owned())];
    client
}

/// Enables authentication, and returns the clients of root and of ann, who has the role `app`.
async fn set_up(guest: &Client) -> (Client, Client) {
    for (name, role) in [("root", "root"), ("ann", "app")] {
        guest.ok("UserAdd", json!({"name": name, "password": "pw"})).await;
        guest.ok("RoleAdd", json!({"name": role})).await;
        guest.ok("UserGrantRole", json!({"user": name, "role": role})).await;
    }
    for (kind, keys) in [("READWRITE", prefix("/a/")), ("READ", range("/a0", "/c")), ("WRITE", prefix("/w/"))]
    {
        guest.ok("RoleGrantPermission", grant("app", kind, keys)).await;
    }
    guest.ok("AuthEnable", json!({})).await;
    (login(guest, "root").await, login(guest, "ann").await)
}

#[tokio::test]
async fn no_call_reveals_or_changes_a_key_without_the_right() {
    let (_member, guest) = start(&[]).await;
    let (root, ann) = set_up(&guest).await;
    root.grant(7, 600).await;
    root.ok("Put", json!({"key": b64("/s/7"), "value": b64("secret"), "lease": 7})).await;
    let before = root.put("/w/k", "secret").await;
    let (secret, write_only) = (range("/s/7", ""), json!({"key": b64("/w/k"), "prev_kv": true}));
    let leader = json!({"leader": {"name": b64("/s"), "key": b64("/s/7"), "rev": 2, "lease": 7}});
    for (method, request) in [
        ("Range", secret.clone()),
        ("Range", range("/a/", "/c\0")),
        ("Range", range("/a/", "\0")),
        ("Range", with(prefix(""), json!({"count_only": true}))),
        ("Range", with(secret.clone(), json!({"serializable": true, "revision": 2}))),
        ("RangeStream", prefix("/")),
        ("Put", write_only.clone()),
        ("Put", json!({"key": b64("/b")})),
        ("Put", json!({"key": b64("/a/k"), "lease": 7})),
        ("DeleteRange", write_only.clone()),
        ("DeleteRange", range("/a/", "/b")),
        ("Txn", json!({"compare": [secret]})),
        ("Txn", json!({"compare": [range("/a/", "/z")]})),
        ("Txn", json!({"failure": [{"request_range": secret}]})),
        ("Txn", json!({"success": [{"request_put": write_only}]})),
        ("Txn", json!({"success": [{"request_txn": {"compare": [secret]}}]})),
        ("Txn", json!({"success": [{"request_txn": {"success": [{"request_range": secret}]}}]})),
        ("Compact", json!({"revision": 2})),
        ("LeaseTimeToLive", json!({"ID": 7, "keys": true})),
        ("LeaseRevoke", json!({"ID": 7})),
        ("Lock", json!({"name": b64("/s"), "lease": 7})),
        ("Unlock", json!({"key": b64("/s/7")})),
        ("Leader", json!({"name": b64("/s")})),
        ("Observe", json!({"name": b64("/s")})),
        ("Proclaim", leader.clone()),
        ("Resign", leader),
        ("Hash", json!({})),
        ("HashKV", json!({})),
        ("MoveLeader", json!({})),
        ("MemberAdd", json!({"peerURLs": ["http://127.0.0.1:1"]})),
        ("MemberRemove", json!({})),
        ("MemberPromote", json!({})),
        ("AuthDisable", json!({})),
        ("UserList", json!({})),
        ("UserGet", json!({"name": "root"})),
        ("UserAdd", json!({"name": "eve", "options": {"no_password": true}})),
        ("UserChangePassword", json!({"name": "root", "password": "x"})),
        ("UserGrantRole", json!({"user": "ann", "role": "root"})),
        ("RoleGet", json!({"role": "root"})),
        ("RoleGrantPermission", grant("app", "READ", prefix(""))),
    ] {
        for (client, expected) in [(&ann, DENIED), (&guest, "etcdserver: user name is empty")] {
            let response = client.begin(method, request.clone()).next().await;
            assert_eq!(response["message"], expected, "{method} {request}: {response}");
        }
    }
    for keys in [secret, prefix(""), range("/a/", "\0"), range("", "/b")] {
        let response = ann.begin("Watch", json!({"create_request": keys})).next().await;
        assert!(response["cancel_reason"].as_str().unwrap().ends_with(DENIED), "{response}");
    }
    assert_eq!(revision(&ann.ok("Range", range("/a/", "/c")).await), before, "two rights cover it together");
}

#[tokio::test]
async fn a_watch_ends_with_its_right() {
    for (method, request) in [
        ("RoleRevokePermission", with(prefix("/a/"), json!({"role": "app"}))),
        ("UserDelete", json!({"name": "ann"})),
    ] {
        let (_member, guest) = start(&[]).await;
        let (root, ann) = set_up(&guest).await;
        let mut watch = ann.watch(prefix("/a/")).await;
        root.ok("RoleAdd", json!({"name": "unrelated"})).await;
        root.put("/a/k", "1").await;
        assert_eq!(list(&watch.next().await["events"]).len(), 1);
        root.ok(method, request).await;
        root.put("/a/k", "2").await;
        let response = watch.next().await;
        assert!(response["canceled"] == true && response["events"].is_null(), "{method}: {response}");
    }
}

/// After `UNAVAILABLE`, clients log in again and resume. A cancellation is final.
#[tokio::test]
async fn a_watch_stream_is_unavailable_when_it_needs_a_new_login() {
    let (_member, guest) = start(&[]).await;
    let early = guest.watch(prefix("/a/")).await;
    let (root, ann) = set_up(&guest).await;
    let (with_event, with_request) = (ann.watch(prefix("/a/")).await, ann.watch(prefix("/b")).await);
    root.ok("UserChangePassword", json!({"name": "ann", "password": "pw"})).await;
    root.put("/a/k", "1").await;
    with_request.send(json!({"create_request": prefix("/b")}));
    for mut stream in [early, with_event, with_request] {
        let response = stream.next().await;
        assert_eq!(response["code"], tonic::Code::Unavailable as i32, "{response}");
    }
    let refusal = ann.begin("Watch", json!({"create_request": prefix("/a/")})).next().await;
    assert!(refusal["cancel_reason"].as_str().unwrap().ends_with(INVALID_TOKEN), "{refusal}");
}

#[tokio::test]
async fn a_watch_that_needs_a_new_login_resumes_before_the_event_that_it_has_not_got() {
    let (_member, guest) = start(&[]).await;
    let (root, ann) = set_up(&guest).await;
    let mut stream = ann.watch(prefix("/a/")).await;
    for key in ["/a/k", "/b"] {
        stream.send(json!({"create_request": {"key": b64(key), "progress_notify": true}}));
        assert_eq!(stream.next().await["created"], true);
    }
    root.put("/other", "1").await;
    let compacted = root.put("/other", "2").await;
    root.ok("Compact", json!({"revision": compacted})).await;
    root.ok("UserChangePassword", json!({"name": "ann", "password": "pw"})).await;
    let withheld = root.put("/a/k", "1").await;
    assert_eq!(last_words(&mut stream).await.0, [(1, withheld - 1), (2, withheld)]);
}

#[tokio::test]
async fn a_watch_continues_if_the_remaining_rights_cover_all_its_keys() {
    let (_member, guest) = start(&[]).await;
    let (root, ann) = set_up(&guest).await;
    root.ok("RoleGrantPermission", grant("app", "READ", range("/x", "\0"))).await;
    let mut watches = Vec::new();
    for end in ["", "/xz", "/z", "\0"] {
        watches.push(ann.watch(range("/xa", end)).await);
    }
    // Each right replaces the one before, and is too small for the last watch that is left.
    for (old, new) in
        [(("/x", "\0"), ("/xa", "/z")), (("/xa", "/z"), ("/x", "/xz")), (("/x", "/xz"), ("/xa", ""))]
    {
        root.ok("RoleGrantPermission", grant("app", "READ", range(new.0, new.1))).await;
        root.ok("RoleRevokePermission", with(range(old.0, old.1), json!({"role": "app"}))).await;
        root.put("/xa", "1").await;
        assert_eq!(watches.pop().unwrap().next().await["canceled"], true, "{new:?}");
        for watch in &mut watches {
            assert_eq!(list(&watch.next().await["events"]).len(), 1, "{new:?}");
        }
    }
}

#[tokio::test]
async fn not_even_root_sees_a_discovery_token() {
    let (member, guest) = start(&[]).await;
    let url = member.connect().get("/new?size=3").unwrap().text();
    let token = url.rsplit('/').next().unwrap();
    let key = format!("/_etcd/registry/{token}/m1");
    assert!(member.connect().put(&format!("/{token}/m1"), "value=v").unwrap().is_written());
    let (root, _) = set_up(&guest).await;
    for keys in [prefix(""), prefix("/_etcd/"), prefix("/_etcd/registry/"), range(&key, "")] {
        for options in [json!({}), json!({"count_only": true}), json!({"limit": 1}), json!({"revision": 1})] {
            let found = root.ok("Range", with(keys.clone(), options)).await;
            assert_eq!(found, json!({"header": found["header"]}), "{keys}");
        }
        let compared = root.ok("Txn", json!({"compare": [keys]})).await;
        assert_eq!(compared["succeeded"], true, "the version of a missing key is 0");
        let mut watch = root.watch(with(keys.clone(), json!({"start_revision": 1}))).await;
        watch.send(json!({"progress_request": {}}));
        assert_eq!(watch.next().await["watch_id"], "-1", "progress comes after all events");
        assert!(root.ok("DeleteRange", keys).await["deleted"].is_null());
    }
    // This is another key with the same name.
    assert!(root.ok("Put", json!({"key": b64(&key), "prev_kv": true})).await["prev_kv"].is_null());
    root.ok("AuthDisable", json!({})).await;
    assert_eq!(member.connect().get(&format!("/{token}/m1")).unwrap().json()["node"]["value"], "v");
}

#[tokio::test]
async fn both_apis_have_the_same_users() {
    let (member, guest) = start(&[]).await;
    let (root, ann) = set_up(&guest).await;
    let v2 = |login: &str, request: Request| {
        member.connect().request(&request.header("Authorization", format!("Basic {}", b64(login)))).unwrap()
    };
    let role = v2("root:pw", Request::get("/v2/auth/roles/app")).json();
    assert_eq!(role["permissions"]["kv"], json!({"read": ["/a/*"], "write": ["/a/*", "/w/*"]}));
    assert_eq!(
        role["permissions"]["ranges"],
        json!([{"key": "/a0", "rangeEnd": "/c", "read": true, "write": false}])
    );
    let change = json!({"role": "app", "grant": {"kv": {"write": ["/x"]}}});
    assert_eq!(v2("root:pw", Request::new("PUT", "/v2/auth/roles/app").json(&change)).status, 200);
    ann.put("/x", "1").await;
    for (path, status) in [("/v2/keys/b", 404), ("/v2/keys/b?recursive=true", 404), ("/v2/keys/c", 401)] {
        assert_eq!(v2("ann:pw", Request::get(path)).status, status, "{path}");
    }
    for password in ["p".to_owned(), "p".repeat(32 << 10)] {
        let user = json!({"user": "bob", "password": password});
        assert!(v2("root:pw", Request::new("PUT", "/v2/auth/users/bob").json(&user)).is_written());
        assert_eq!(v2(&format!("bob:{password}"), Request::get("/v2/stats/store")).status, 200);
        guest.ok("Authenticate", json!({"name": "bob", "password": password})).await;
    }
    root.ok("UserAdd", json!({"name": "machine", "options": {"no_password": true}})).await;
    assert_eq!(v2("machine:", Request::get("/v2/stats/store")).status, 401);
    assert_eq!(guest.call("Authenticate", json!({"name": "machine"})).await["code"], 3);
    let gateway = || Request::new("POST", "/v3/kv/range").json(&prefix("/a/"));
    for (token, status) in [(ann.metadata[0].1.as_str(), 200), ("wrong", 401), ("", 400)] {
        assert_eq!(
            member.connect().request(&gateway().header("Authorization", token)).unwrap().status,
            status
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn all_members_accept_a_token_until_the_password_changes() {
    let mut cluster = Cluster::start_with(3, |config| {
        // When all members stop, the leader tries a leadership transfer for an election timeout.
        use_default_election_timeout(config);
        config.snapshot_count = 2; // so the restart reads the tokens from a checkpoint
    })
    .await;
    let guest = connect(&cluster, 0).await;
    guest.get("ready").await;
    let (root, ann) = set_up(&guest).await;
    cluster.check("the logins").await;
    cluster.restart().await;
    cluster.check("the restart").await;
    let call = async |at, user: &Client, method, request| {
        let mut client = connect(&cluster, at).await;
        client.metadata.clone_from(&user.metadata);
        client.call(method, request).await["message"].take()
    };
    for at in 0..3 {
        assert_eq!(call(at, &ann, "Range", prefix("/b")).await, Value::Null);
    }
    assert_eq!(
        call(1, &root, "UserChangePassword", json!({"name": "ann", "password": "pw"})).await,
        Value::Null
    );
    assert_eq!(call(2, &ann, "Put", json!({"key": b64("/a/k")})).await, INVALID_TOKEN);
    for method in ["AuthDisable", "AuthEnable"] {
        assert_eq!(call(0, &root, method, json!({})).await, Value::Null);
    }
    assert_eq!(call(1, &root, "Range", prefix("/")).await, INVALID_TOKEN);
}

#[tokio::test]
async fn only_an_unused_token_expires_and_its_streams_continue() {
    let (_member, guest) = start(&["-auth-token-ttl", "4"]).await;
    guest.grant(7, 600).await;
    let (_, ann) = set_up(&guest).await;
    let mut watch = ann.watch(prefix("/a/")).await;
    let root = login(&guest, "root").await;
    // Tokens and leases follow the clock of the cluster, which stops during a pause.
    let ttl = async || number(&root.ok("LeaseTimeToLive", json!({"ID": 7})).await["TTL"]);
    let before = ttl().await;
    eventually("more than five seconds of cluster time", async || {
        root.get("/a/k").await;
        // Right after a pause, one reading can be too low.
        before - ttl().await.max(ttl().await) > 5
    })
    .await;
    root.put("/a/k", "1").await;
    assert_eq!(ann.call("Range", prefix("/a/")).await["message"], INVALID_TOKEN);
    assert_eq!(list(&watch.next().await["events"]).len(), 1);
    watch.send(json!({"create_request": prefix("/b")}));
    assert!(watch.next().await["canceled"].is_null());
}

#[tokio::test]
#[ignore = "needs etcd"]
async fn users_and_roles_are_managed_as_in_etcd() {
    let (etcd, (_member, ours)) = (Single::start(Product::Etcd, &[]), start(&[]).await);
    let theirs = Client::connect(etcd.address).await;
    assert_eq!(ours.call("AuthEnable", json!({})).await, theirs.call("AuthEnable", json!({})).await);
    let roots = [set_up(&ours).await.0, set_up(&theirs).await.0];
    for (method, request) in [
        ("AuthEnable", json!({})),
        ("Authenticate", json!({"name": "ann", "password": "wrong"})),
        ("Authenticate", json!({"name": "nobody", "password": "pw"})),
        ("UserAdd", json!({"name": "ann", "password": "x"})),
        ("UserAdd", json!({"password": "x"})),
        ("UserList", json!({})),
        ("UserGet", json!({"name": "ann"})),
        ("UserGet", json!({"name": "nobody"})),
        ("UserDelete", json!({"name": "root"})),
        ("UserDelete", json!({"name": "nobody"})),
        ("UserChangePassword", json!({"name": "nobody", "password": "x"})),
        ("UserGrantRole", json!({"user": "ann", "role": "app"})),
        ("UserGrantRole", json!({"user": "ann", "role": "none"})),
        ("UserRevokeRole", json!({"name": "ann", "role": "none"})),
        ("UserRevokeRole", json!({"name": "root", "role": "root"})),
        ("RoleAdd", json!({"name": "app"})),
        ("RoleAdd", json!({})),
        ("RoleList", json!({})),
        ("RoleGrantPermission", grant("none", "READ", prefix("/"))),
        ("RoleGrantPermission", grant("app", "WRITE", prefix("/a/"))),
        ("RoleGrantPermission", grant("app", "READ", prefix(""))),
        ("RoleGrantPermission", grant("app", "READ", range("k*", ""))),
        ("RoleRevokePermission", with(prefix("/w/"), json!({"role": "app"}))),
        ("RoleRevokePermission", with(prefix("/w/"), json!({"role": "app"}))),
        ("RoleGet", json!({"role": "app"})),
        ("RoleDelete", json!({"role": "root"})),
        ("RoleDelete", json!({"role": "app"})),
        ("RoleGet", json!({"role": "app"})),
        ("UserGet", json!({"name": "ann"})),
        ("MemberAdd", json!({"peerURLs": ["nonsense"]})),
        ("MemberRemove", json!({"ID": 1})),
        ("MoveLeader", json!({"targetID": 1})),
        ("Alarm", json!({})),
        ("AuthDisable", json!({})),
        ("Authenticate", json!({"name": "ann", "password": "pw"})),
    ] {
        let answer =
            async |root: &Client| with(root.call(method, request.clone()).await, json!({"header": null}));
        assert_eq!(answer(&roots[0]).await, answer(&roots[1]).await, "{method} {request}");
    }
}
