//! This version opens what command version 6 has brought: the short TTLs of keys, and their restarts.

use super::{CHECKPOINT, extract, recorded, samples, tar};
use crate::support::http::Request;
use crate::support::single::{Product, Single};
use crate::support::wait::wait_until;
use std::path::Path;

fn put(member: &Single, key: &str, form: &str) {
    let response = member.connect().request(&Request::put(&format!("/v2/keys/{key}"), form)).unwrap();
    assert!(response.is_written(), "{key}: {}", response.text());
}

/// The read sees all entries before this write, so also the restart.
fn ttl(member: &Single, key: &str) -> u64 {
    put(member, "other", "value=v");
    member.connect().get(&format!("/v2/keys/{key}")).unwrap().json()["node"]["ttl"].as_u64().unwrap()
}

/// Each start of a single member restarts the TTLs. `spent` has had all its restarts, partly in a checkpoint.
fn write_sample(file: &Path) {
    let mut member = Single::start(Product::Quorate, &[CHECKPOINT]);
    wait_until("the newest command version", || {
        let versions = member.connect().get("/v2/upgrade").unwrap().json();
        versions["enabled"] == versions["newest"]
    });
    put(&member, "spent", "value=v&ttl=60");
    for round in 0..3 {
        if round == 2 {
            put(&member, "checkpoint", "value=v&ttl=60");
            let checkpoints = || member.process.log_text().matches("wrote a checkpoint").count();
            let before = checkpoints();
            wait_until("a checkpoint", || ttl(&member, "spent") > 0 && checkpoints() > before + 1);
        }
        wait_until("time passes", || ttl(&member, "spent") < 60);
        member.restart();
    }
    put(&member, "log", "value=v&ttl=60");
    wait_until("time passes", || ttl(&member, "log") <= 55);
    member.process.kill();
    tar(
        &["--create", "--gzip", "--sparse", "--owner=0", "--group=0"],
        file,
        member.data_dir.parent().unwrap(),
    );
}

#[test]
#[ignore = "only for a release"]
fn record() {
    std::fs::create_dir_all(recorded().join("restarts")).unwrap();
    write_sample(&recorded().join(concat!("restarts/", env!("CARGO_PKG_VERSION"), ".tar.gz")));
}

#[test]
fn keys_keep_their_ttls_and_the_number_of_their_restarts() {
    for sample in samples("restarts") {
        let member = Single::start_with(Product::Quorate, &[], |dir| extract(&sample, dir));
        let restarted = ["checkpoint", "log"].map(|key| ttl(&member, key));
        let spent = ttl(&member, "spent");
        assert!(restarted.iter().all(|ttl| *ttl >= spent + 3), "{restarted:?} and {spent}");
    }
}
