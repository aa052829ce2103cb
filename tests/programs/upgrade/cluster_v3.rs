//! What v3 clients write to the recorded clusters, and what they must read from them later.

use super::PASSWORD;
use super::v3::encoded;
use crate::support::http::{Connection, Request, Response};
use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Value, json};
use std::net::SocketAddr;

/// A client of the JSON gateway.
pub(super) struct Client {
    address: SocketAddr,
    token: String,
}

impl Client {
    pub(super) fn login(address: SocketAddr, name: &str) -> Self {
        let mut client = Self { address, token: String::new() };
        let response = client.call("auth/authenticate", &json!({"name": name, "password": PASSWORD}));
        response["token"].as_str().unwrap().clone_into(&mut client.token);
        client
    }

    fn send(&self, method: &str, body: &Value) -> Response {
        let request = Request::new("POST", format!("/v3/{method}")).json(body);
        Connection::new(self.address).request(&request.header("Authorization", self.token.as_str())).unwrap()
    }

    pub(super) fn call(&self, method: &str, body: &Value) -> Value {
        let response = self.send(method, body);
        assert_eq!(response.status, 200, "{method}: {}", response.text());
        response.json()
    }

    /// Adds the user ann, who may read one range and write another one.
    pub(super) fn add_user(&self) {
        let grant = |kind: &str, key: &str, end: &str| {
            let permission = json!({"permType": kind, "key": encoded(key), "range_end": encoded(end)});
            json!({"name": "app", "perm": permission})
        };
        self.call("auth/role/add", &json!({"name": "app"}));
        self.call("auth/role/grant", &grant("READ", "/checkpoint/", "/log"));
        self.call("auth/role/grant", &grant("READWRITE", "/log/", "/log0"));
        self.call("auth/user/add", &json!({"name": "ann", "password": PASSWORD}));
        self.call("auth/user/grant", &json!({"user": "ann", "role": "app"}));
    }

    /// Returns the file of `etcdctl snapshot save`.
    pub(super) fn snapshot(&self) -> Vec<u8> {
        let part = |line: &str| {
            let message: Value = serde_json::from_str(line).unwrap();
            BASE64_STANDARD.decode(message["result"]["blob"].as_str().unwrap()).unwrap()
        };
        self.send("maintenance/snapshot", &json!({})).text().lines().flat_map(part).collect()
    }

    pub(super) fn revision(&self) -> u64 {
        let found = self.call("kv/range", &json!({"key": "AA=="}));
        found["header"]["revision"].as_str().unwrap().parse().unwrap()
    }

    /// For each revision up to `last`: the number of keys and the changed ones, or the error.
    pub(super) fn history(&self, last: u64) -> Value {
        let changes = |revision: u64| {
            let range = json!({"key": "AA==", "range_end": "AA==", "revision": revision, "min_mod_revision": revision});
            let found = self.send("kv/range", &range).json();
            json!([found["count"], found["kvs"], found["message"]])
        };
        (1..=last).map(changes).collect()
    }

    /// All keys at a revision, where 0 is the newest one, and all leases and users.
    pub(super) fn state(&self, revision: u64) -> Value {
        let range = json!({"key": "AA==", "range_end": "AA==", "revision": revision});
        let lease = |id: i64| {
            let found = self.call("lease/timetolive", &json!({"ID": id, "keys": true}));
            json!([id, found["grantedTTL"], found["keys"]])
        };
        let ann = Self::login(self.address, "ann");
        let read_by_ann = |key: &str| ann.send("kv/range", &json!({"key": encoded(key)})).status;
        json!({
            "keys": self.call("kv/range", &range)["kvs"],
            "leases": ([2, -2, 3, -3].map(lease)),
            "users": self.call("auth/user/list", &json!({}))["users"],
            "rights": self.call("auth/role/get", &json!({"role": "app"}))["perm"],
            "reads of ann": (["/checkpoint/v2", "/log/v2", "/service"].map(read_by_ann)),
        })
    }
}
