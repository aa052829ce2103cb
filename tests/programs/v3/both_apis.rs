//! What each API sees of the other's writes: one test for each row of the table in
//! `src/frontend/v3/README.md`, in its order.

use super::client::{self, Client, Stream, b64, list, number, prefix, revision, text};
use crate::client::DEFAULT_ELECTION_FLAG;
use crate::support::http::Request;
use crate::support::single::Single;
use serde_json::{Value, json};

struct Both {
    member: Single,
    v3: Client,
    /// Of all keys.
    watch: Stream,
}

impl Both {
    async fn start() -> Self {
        Self::start_with(&[]).await
    }

    async fn start_with(flags: &[&str]) -> Self {
        let (member, v3) = client::start(flags).await;
        Self { member, watch: v3.watch(prefix("")).await, v3 }
    }

    fn v2(&self, method: &str, target: &str) -> Value {
        self.member.connect().request(&Request::new(method, format!("/v2/keys{target}"))).unwrap().json()
    }

    /// The action and the key of the v2 event with this index.
    fn v2_event(&self, index: u64) -> String {
        let event = self.v2("GET", &format!("/?wait=true&recursive=true&waitIndex={index}"));
        format!("{} {}", event["action"].as_str().unwrap(), event["node"]["key"].as_str().unwrap())
    }

    /// Checks the next v3 events, each as revision, type and key.
    async fn expect_v3_events(&mut self, expected: &[&str]) {
        let mut events = Vec::new();
        while events.len() < expected.len() {
            for event in list(&self.watch.next().await["events"]) {
                let (kind, pair) = (event["type"].as_str().unwrap_or("PUT"), &event["kv"]);
                events.push(format!("{} {kind} {}", number(&pair["mod_revision"]), text(&pair["key"])));
            }
        }
        assert_eq!(events, expected);
    }

    /// Grants the lease 7, and puts keys on it.
    async fn put_with_lease(&self, keys: &[&str], ttl: i64) {
        self.v3.grant(7, ttl).await;
        let puts: Vec<_> =
            keys.iter().map(|key| json!({"request_put": {"key": b64(key), "lease": 7}})).collect();
        self.v3.ok("Txn", json!({"success": puts})).await;
    }
}

#[tokio::test]
async fn v2_writes_or_deletes_a_key() {
    let mut both = Both::start().await;
    both.v2("PUT", "/a/b?value=1");
    both.v2("PUT", "/a/b?value=2");
    let pair = json!({"key": b64("/a/b"), "value": b64("2"), "create_revision": "2", "mod_revision": "3", "version": "2"});
    assert_eq!(both.v3.get("/a/b").await, pair);
    both.v2("DELETE", "/a/b");
    both.expect_v3_events(&["2 PUT /a/b", "3 PUT /a/b", "4 DELETE /a/b"]).await;
}

#[tokio::test]
async fn v2_sets_or_refreshes_a_ttl() {
    let mut both = Both::start().await;
    both.v2("PUT", "/a?value=1&ttl=600");
    let pair = both.v3.get("/a").await;
    assert_eq!((number(&pair["version"]), number(&pair["lease"])), (1, 0));
    both.v2("PUT", "/a?refresh=true&prevExist=true&ttl=1");
    both.expect_v3_events(&["2 PUT /a", "3 DELETE /a"]).await;
}

#[tokio::test]
async fn v2_creates_a_directory() {
    let both = Both::start().await;
    assert_eq!(both.v2("PUT", "/a?dir=true&ttl=600")["node"]["dir"], true);
    let all = both.v3.ok("Range", prefix("")).await;
    assert_eq!((revision(&all), number(&all["count"])), (1, 0));
}

#[tokio::test]
async fn v2_removes_a_directory() {
    let mut both = Both::start().await;
    for key in ["/d/a/x", "/d/a-b", "/d/flat/"] {
        both.v3.put(key, "").await;
    }
    both.expect_v3_events(&["2 PUT /d/a/x", "3 PUT /d/a-b", "4 PUT /d/flat/"]).await;
    both.v2("DELETE", "/d?recursive=true");
    both.expect_v3_events(&["5 DELETE /d/a-b", "5 DELETE /d/a/x"]).await;
    assert_eq!(both.v3.keys("").await, ["/d/flat/"]);
}

#[tokio::test]
async fn v2_writes_or_refreshes_a_key_with_a_lease() {
    let mut both = Both::start().await;
    both.put_with_lease(&["/a", "/b"], 600).await;
    both.v2("PUT", "/a?value=1");
    both.v2("PUT", "/b?refresh=true&prevExist=true&ttl=600");
    both.v3.ok("LeaseRevoke", json!({"ID": 7})).await;
    assert_eq!(both.v3.keys("").await, ["/a", "/b"]);
    both.expect_v3_events(&["2 PUT /a", "2 PUT /b", "3 PUT /a", "4 PUT /b"]).await;
}

#[tokio::test]
async fn v2_creates_a_hidden_key() {
    let mut both = Both::start().await;
    both.v2("PUT", "/a/_b/c?value=1");
    both.v3.put("/a/_x", "").await;
    assert_eq!(both.v3.keys("/a/").await, ["/a/_x"]);
    assert_eq!(both.v3.ok("Range", prefix("/a/")).await["count"], "1");
    assert_eq!(both.v3.keys("/a/_b/").await, ["/a/_b/c"]);
    both.expect_v3_events(&["3 PUT /a/_x"]).await;
}

#[tokio::test]
async fn v2_creates_a_discovery_token() {
    let mut both = Both::start().await;
    let url = both.member.connect().get("/new?size=3").unwrap().text();
    let size = format!("/_etcd/registry/{}/_config/size", url.trim().rsplit('/').next().unwrap());
    for start in ["", "/_etcd/", &size] {
        assert_eq!(number(&both.v3.ok("Range", prefix(start)).await["count"]), 0);
        assert_eq!(number(&both.v3.ok("DeleteRange", prefix(start)).await["deleted"]), 0);
    }
    let is_absent = json!({"compare": [{"key": b64(&size), "target": "CREATE"}]});
    assert_eq!(both.v3.ok("Txn", is_absent).await["succeeded"], true);
    both.v3.put(&size, "5").await;
    assert_eq!(both.v2("GET", &size)["node"]["value"], "3");
    assert_eq!(both.v3.keys("/_etcd/").await, [size.as_str()]);
    both.expect_v3_events(&[&format!("2 PUT {size}")]).await;
}

#[tokio::test]
async fn v2_writes_the_path_of_a_flat_key() {
    let both = Both::start().await;
    both.v3.put("/a", "").await;
    both.v3.put("/a/b", "flat").await;
    both.v2("DELETE", "/a");
    assert_eq!(both.v2("PUT", "/a/b?value=1&prevExist=false")["errorCode"], 105);
    both.v2("PUT", "/a/b?value=2");
    assert_eq!(both.v3.keys("").await, ["/a/b"]);
    assert_eq!(text(&both.v3.get("/a/b").await["value"]), "2");
}

#[tokio::test]
async fn v3_puts_a_path() {
    let both = Both::start().await;
    both.v3.put("/a/b", "1").await;
    assert_eq!(both.v2("GET", "/a")["node"]["nodes"][0]["value"], "1");
    assert_eq!(both.v2_event(1), "set /a/b");
}

#[tokio::test]
async fn v3_puts_a_key_that_is_no_clean_path() {
    let both = Both::start().await;
    let keys = ["/", "/a/", "/a/../b", "/a//b", "a"];
    for key in keys {
        both.v3.put(key, "").await;
    }
    assert_eq!(both.v3.keys("").await, keys);
    assert_eq!(both.v2("GET", "/")["node"], json!({"dir": true}));
}

#[tokio::test]
async fn v3_puts_a_key_at_a_directory_or_below_a_key() {
    let both = Both::start().await;
    for key in ["/a/b", "/a", "/a/b/c"] {
        both.v3.put(key, key).await;
    }
    assert_eq!(both.v3.keys("").await, ["/a", "/a/b", "/a/b/c"]);
    assert_eq!(both.v2("GET", "/a")["node"]["nodes"][0]["value"], "/a/b");
    both.v2("DELETE", "/a/b");
    assert_eq!(both.v2("GET", "/a/b/c")["errorCode"], 100);
    both.v3.put("/a/b/c", "fits").await;
    assert_eq!(both.v2("GET", "/a/b/c")["node"]["value"], "fits");
}

#[tokio::test]
async fn v3_puts_a_key_with_a_lease() {
    let both = Both::start().await;
    both.put_with_lease(&["/a"], 600).await;
    let node = &both.v2("GET", "/a")["node"];
    assert!((500..=600).contains(&node["ttl"].as_i64().unwrap()) && node["expiration"].is_string(), "{node}");
    both.v3.ok("LeaseKeepAlive", json!({"ID": 7})).await;
    both.v3.put("/b", "").await;
    assert_eq!(both.v2_event(2), "set /b");
}

#[tokio::test]
async fn v3_puts_a_key_that_has_a_ttl() {
    let both = Both::start().await;
    both.v2("PUT", "/a?value=1&ttl=600");
    both.v3.ok("Put", json!({"key": b64("/a"), "ignore_lease": true})).await;
    assert!(both.v2("GET", "/a")["node"]["ttl"].is_number());
    both.v3.put("/a", "").await;
    assert!(both.v2("GET", "/a")["node"]["ttl"].is_null());
}

#[tokio::test]
async fn v3_deletes_keys_or_revokes_a_lease() {
    let both = Both::start().await;
    both.v2("PUT", "/old?dir=true");
    both.put_with_lease(&["/new/a", "/new/b", "/old/c"], 600).await;
    both.v3.ok("DeleteRange", prefix("/new/")).await;
    both.v3.ok("LeaseRevoke", json!({"ID": 7})).await;
    assert_eq!(
        [5, 6, 7].map(|index| both.v2_event(index)),
        ["delete /new/a", "delete /new/b", "delete /old/c"]
    );
    assert_eq!(both.v2("GET", "/new")["errorCode"], 100);
    assert_eq!(both.v2("GET", "/old")["node"]["dir"], true);
}

#[tokio::test]
async fn v3_lets_a_lease_expire() {
    let mut both = Both::start_with(&[DEFAULT_ELECTION_FLAG]).await;
    // The clock of the cluster stops during a pause, so the lease lasts until the put.
    both.put_with_lease(&["/b", "/a"], 3).await;
    both.expect_v3_events(&["2 PUT /b", "2 PUT /a", "3 DELETE /a", "3 DELETE /b"]).await;
    assert_eq!([3, 4].map(|index| both.v2_event(index)), ["expire /a", "expire /b"]);
}

#[tokio::test]
async fn v3_compacts() {
    let both = Both::start().await;
    both.v3.put("/a", "").await;
    let revision = both.v3.put("/b", "").await;
    both.v3.ok("Compact", json!({"revision": revision})).await;
    assert_eq!(both.v2_event(1), "set /a");
}
