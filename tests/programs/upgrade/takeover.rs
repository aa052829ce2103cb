//! This version opens the directories that earlier ones have taken over from an etcd.

use super::v3::{call, encoded, responses, write};
use super::{extract, recorded, samples, tar};
use crate::support::http::Request;
use crate::support::process::{Process, flags};
use crate::support::single::{Product, Single};
use crate::support::wait::wait_until;
use serde_json::{Value, json};
use std::fs;

/// The IDs, the keys of both APIs, the revisions and the leases.
fn state(member: &Single) -> Value {
    let connection = &mut member.connect();
    let header = &call(connection, "kv/range", &json!({"key": "AA=="}))["header"];
    json!({
        "ids": [header["cluster_id"], header["member_id"]],
        "v2": connection.get("/v2/keys/etcd/v2").unwrap().json(),
        "v3": responses(connection),
    })
}

#[test]
#[ignore = "only for a release"]
fn record() {
    let mut member = Single::start(Product::Etcd, &[]);
    let connection = &mut member.connect();
    assert!(connection.request(&Request::put("/v2/keys/etcd/v2", "value=old")).unwrap().is_written());
    call(connection, "lease/grant", &json!({"ID": 2, "TTL": 1_000_000}));
    for (key, lease) in [("/etcd/changed", 0), ("/etcd/leased", 2)] {
        call(connection, "kv/put", &json!({"key": encoded(key), "value": encoded("old"), "lease": lease}));
    }
    member.process.command[0] = env!("CARGO_BIN_EXE_quorate").into();
    member.restart();
    // The files of the etcd lack these writes, so a second takeover would lose them.
    let connection = &mut member.connect();
    call(connection, "kv/put", &json!({"key": encoded("/etcd/changed"), "value": encoded("new")}));
    write(connection, "/quorate", 6);
    fs::write(member.data_dir.join("responses.json"), state(&member).to_string()).unwrap();
    member.process.kill();
    let sample = recorded().join(concat!("takeover/", env!("CARGO_PKG_VERSION"), ".tar.gz"));
    fs::create_dir_all(sample.parent().unwrap()).unwrap();
    let arguments = ["--create", "--gzip", "--sparse", "--owner=0", "--group=0"];
    tar(&arguments, &sample, member.data_dir.parent().unwrap());
}

#[test]
fn the_writes_before_and_after_a_takeover_remain() {
    for sample in samples("takeover") {
        let mut member = Single::start_with(Product::Quorate, &[], |dir| extract(&sample, dir));
        let expected = fs::read(member.data_dir.join("responses.json")).unwrap();
        let expected: Value = serde_json::from_slice(&expected).unwrap();
        let keys = &expected["v3"][0][1];
        assert_eq!((&keys[0]["value"], &keys[1]["lease"]), (&json!(encoded("new")), &json!("2")));
        assert_eq!(expected["v2"]["node"]["value"], "old");
        assert_eq!(state(&member), expected, "{}", sample.display());
        assert!(!member.data_dir.join("member/snap/db").exists(), "an old backup job would succeed");
        member.restart();
        assert_eq!(state(&member), expected, "{} after a restart", sample.display());
    }
}

#[test]
#[ignore = "needs etcd"]
fn etcd_refuses_the_directory_until_the_way_back() {
    for sample in samples("takeover") {
        let mut member = Single::start_with(Product::Quorate, &[], |dir| extract(&sample, dir));
        member.process.kill();
        let (mut command, cluster) = (vec!["etcd".to_owned()], format!("m1={}", member.peer_url));
        command.extend(flags("m1", &member.data_dir, &member.client_url, &member.peer_url, &cluster));
        let mut etcd = Process::new(command, member.data_dir.with_file_name("etcd.log"));
        etcd.start().unwrap();
        wait_until("the end of etcd", || !etcd.is_running());
        assert!(etcd.log_text().contains("invalid datadir"), "{}", etcd.log_tail());
        super::limits::quorate(&member.data_dir, "", "swap back --discard-writes --data-dir .").unwrap();
        etcd.kill();
        etcd.start().unwrap();
        wait_until("the old value", || {
            let value = super::limits::quorate(&member.data_dir, &member.client_url, "ctl get /etcd/changed");
            value.is_ok_and(|value| value == "/etcd/changed\nold\n")
        });
    }
}
