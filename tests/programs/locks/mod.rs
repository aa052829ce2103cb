//! The commands that run a job under a lock.

use crate::support::single::{Product, Single};
use std::process::Command;

#[test]
fn locking_a_key_keeps_its_value() {
    let member = Single::start(Product::Quorate, &[]);
    assert!(member.connect().put("/v2/keys/config/db", "value=41").unwrap().is_written());

    let output = Command::new(env!("CARGO_BIN_EXE_etcdctl"))
        .args(["--endpoints", &member.client_url, "--timeout", "3m", "--total-timeout", "3m"])
        .args(["lock", "/config/db", "--", "true"])
        .output()
        .unwrap();

    assert!(String::from_utf8_lossy(&output.stderr).contains("Not a directory"), "{output:?}");
    assert_eq!(member.connect().get("/v2/keys/config/db").unwrap().json()["node"]["value"], "41");
}
