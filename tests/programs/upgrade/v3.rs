//! This version opens the v3 data that earlier ones have written, and gives the same responses.

use super::{recorded, tar};
use crate::support::http::{Connection, Request};
use crate::support::single::{Product, Single};
use crate::support::wait::wait_until;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Value, json};
use std::fs;
use std::path::Path;

/// The first half of the writes is in a checkpoint, and the second one only in the log.
const CHECKPOINT: &str = "--snapshot-count=20";

pub(super) fn encoded(text: &str) -> String {
    BASE64_STANDARD.encode(text)
}

pub(super) fn call(connection: &mut Connection, method: &str, body: &Value) -> Value {
    connection.request(&Request::new("POST", format!("/v3/{method}")).json(body)).unwrap().json()
}

/// Writes each kind of command, with keys below `dir`.
pub(super) fn write(connection: &mut Connection, dir: &str, lease: i64) {
    for name in ["v2", "_hidden"] {
        assert!(
            connection
                .request(&Request::put(&format!("/v2/keys{dir}/{name}"), "value=v2"))
                .unwrap()
                .is_written()
        );
    }
    let key = |name: &str| encoded(&format!("{dir}{name}"));
    let put = |name: &str, lease: i64| json!({"key": key(name), "value": encoded(name), "lease": lease});
    let nested =
        json!({"success": [{"request_put": put("/gone/2", 0)}, {"request_range": {"key": key("/v2")}}]});
    let txn = json!({
        "compare": [{"key": key("/v2"), "target": "VERSION", "result": "GREATER", "version": 0}],
        "success": [{"request_put": put("/gone/1", 0)}, {"request_txn": nested}],
    });
    for (method, body) in [
        ("lease/grant", json!({"ID": lease, "TTL": 1_000_000})),
        ("lease/grant", json!({"ID": -lease, "TTL": 1_000_000})),
        ("kv/put", put("/v2", lease)),
        ("kv/put", put("/flat/", lease)),
        ("kv/put", put("/_shown", 0)),
        ("kv/put", put("/revoked", -lease)),
        ("kv/put", json!({"key": key("/v2"), "ignore_value": true, "ignore_lease": true})),
        ("kv/txn", txn),
        ("kv/deleterange", json!({"key": key("/gone/"), "range_end": key("/gone0")})),
        ("lease/keepalive", json!({"ID": lease})),
        ("lease/revoke", json!({"ID": -lease})),
        ("kv/compaction", json!({"revision": lease})),
    ] {
        let response = call(connection, method, &body);
        assert!(response.get("result").unwrap_or(&response)["header"].is_object(), "{method}: {response}");
    }
}

/// All keys at each revision, and all leases.
pub(super) fn responses(connection: &mut Connection) -> Value {
    let mut all = Vec::new();
    for revision in 0..30 {
        let found =
            call(connection, "kv/range", &json!({"key": "AA==", "range_end": "AA==", "revision": revision}));
        all.push(json!([found["header"]["revision"], found["kvs"], found["message"]]));
    }
    for lease in [2, -2, 3, -3] {
        let found = call(connection, "lease/timetolive", &json!({"ID": lease, "keys": true}));
        all.push(json!([found["grantedTTL"], found["keys"]]));
    }
    all.into()
}

#[test]
#[ignore = "only for a release"]
fn record() {
    let mut member = Single::start(Product::Quorate, &[CHECKPOINT]);
    let connection = &mut member.connect();
    write(connection, "/checkpoint", 2);
    for _ in 0..5 {
        call(connection, "lease/keepalive", &json!({"ID": 2}));
    }
    wait_until("a checkpoint", || {
        connection.get("/metrics").unwrap().text().contains("quorate_checkpoint_duration_seconds_count 1")
    });
    write(connection, "/log", 3);
    let archive = recorded().join(concat!("v3/", env!("CARGO_PKG_VERSION"), ".tar.gz"));
    fs::create_dir_all(archive.parent().unwrap()).unwrap();
    fs::write(member.data_dir.join("responses.json"), responses(connection).to_string()).unwrap();
    member.process.kill();
    tar(
        &["--create", "--gzip", "--sparse", "--owner=0", "--group=0"],
        &archive,
        member.data_dir.parent().unwrap(),
    );
}

#[test]
fn revisions_flat_keys_and_leases_of_earlier_versions_are_unchanged() {
    for entry in fs::read_dir(recorded().join("v3")).unwrap() {
        let archive = entry.unwrap().path();
        let extract = |dir: &Path| tar(&["--extract", "--gzip", "--no-same-owner"], &archive, dir);
        let member = Single::start_with(Product::Quorate, &[CHECKPOINT], extract);
        let expected: Value =
            serde_json::from_slice(&fs::read(member.data_dir.join("responses.json")).unwrap()).unwrap();
        assert_eq!(expected[0][1].as_array().map(Vec::len), Some(6));
        assert_eq!(responses(&mut member.connect()), expected, "{}", archive.display());
    }
}
