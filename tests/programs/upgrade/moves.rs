//! This version reads the notes that tie a member to its data directory instead of its address: the key of a machine
//! that waits at a token, and the peer URLs of the last start.

use super::cluster::{QUORATE, random_network};
use super::limits::quorate;
use super::{extract, recorded, samples, tar};
use crate::support::http::Connection;
use crate::support::process::{Process, flags};
use crate::support::single::{Product, Single};
use crate::support::wait::wait_until;
use serde_json::{Value, json};
use std::fs;
use std::path::Path;
use tempfile::TempDir;

/// An operator has set this peer URL, as behind NAT.
const SET_BY_OPERATOR: &str = "http://127.0.0.1:9";

/// Starts a machine with the directory `data/NAME` at a new token.
fn start(dir: &Path, name: &str, host: &str, service: &Single, size: usize) -> Process {
    let token = service.connect().get(&format!("/new?size={size}")).unwrap().text();
    let token = token.replace("http://localhost", &service.client_url);
    let [client, peer] = [12401, 12701].map(|port| format!("http://{host}:{port}"));
    let mut command = vec![QUORATE.to_owned()];
    command.extend(flags(name, &dir.join("data").join(name), &client, &peer, &token));
    let mut process = Process::new(command, dir.join(format!("{name}.log")));
    process.start().unwrap();
    process
}

/// The entry of the only member, when that is ready.
fn entry(host: &str) -> Value {
    let get = |path| Connection::new(format!("{host}:12401").parse().unwrap()).get(path).ok();
    wait_until("a healthy member", || get("/health").is_some_and(|response| response.status == 200));
    wait_until("a write", || quorate(Path::new("/"), &format!("http://{host}:12401"), "ctl put /key v"));
    get("/v2/members").unwrap().json()["members"][0].clone()
}

#[test]
#[ignore = "only for a release"]
fn record() {
    let (dir, network, service) =
        (TempDir::new().unwrap(), random_network(), Single::start(Product::Quorate, &[]));
    let (dir, [first, second]) = (dir.path(), [1, 2].map(|number| format!("{network}.{number}")));

    let waiting = start(dir, "waiting", &first, &service, 3);
    wait_until("the waiting room", || waiting.log_text().contains("waiting for 2 more"));
    drop(waiting);
    let copied = std::process::Command::new("cp")
        .args(["-a", "waiting", "copy"])
        .current_dir(dir.join("data"))
        .status();
    assert!(copied.unwrap().success());
    let copy = start(dir, "copy", &first, &service, 1);
    let id = entry(&first)["id"].clone();
    drop(copy);
    fs::remove_dir_all(dir.join("data/copy")).unwrap();

    let moved = start(dir, "moved", &first, &service, 1);
    let own = entry(&first)["id"].as_str().unwrap().to_owned();
    drop(moved);
    let moved = start(dir, "moved", &second, &service, 1);
    let record = || fs::read(dir.join("data/moved/member/notes/start")).unwrap();
    wait_until("the move", || String::from_utf8_lossy(&record()).contains(&second));
    let update = format!("ctl member update {own} --peer-urls {SET_BY_OPERATOR}");
    quorate(dir, &format!("http://{second}:12401"), &update).unwrap();
    drop(moved);

    fs::write(dir.join("data/facts.json"), json!({"id": id, "host": second}).to_string()).unwrap();
    let file = recorded().join(concat!("moves/", env!("CARGO_PKG_VERSION"), ".tar.gz"));
    fs::create_dir_all(file.parent().unwrap()).unwrap();
    tar(&["--create", "--gzip", "--sparse", "--owner=0", "--group=0"], &file, dir);
}

#[test]
fn a_waiting_machine_keeps_its_id_and_a_member_knows_that_it_has_not_moved_again() {
    let service = Single::start(Product::Quorate, &[]);
    for sample in samples("moves") {
        let dir = TempDir::new().unwrap();
        extract(&sample, dir.path());
        let facts: Value =
            serde_json::from_slice(&fs::read(dir.path().join("data/facts.json")).unwrap()).unwrap();
        let host = facts["host"].as_str().unwrap();

        let waiting = start(dir.path(), "waiting", host, &service, 1);
        assert_eq!(entry(host)["id"], facts["id"]);
        drop(waiting);
        let _moved = start(dir.path(), "moved", host, &service, 1);
        assert_eq!(entry(host)["peerURLs"], json!([SET_BY_OPERATOR]));
    }
}
