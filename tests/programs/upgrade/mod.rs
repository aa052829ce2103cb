//! This version opens data directories that earlier versions have written.
//!
//! Each release adds one; see `tests/recorded/README.md`.

mod cluster;
mod cluster_v3;
mod foundings;
mod healing;
mod limits;
mod moves;
mod origins;
mod places;
mod restarts;
mod secret;
mod sizes;
mod starts;
mod takeover;
mod users;
mod v3;

use crate::support::http::{Connection, Request, Response};
use crate::support::single::{Product, Single};
use crate::support::wait::wait_until;
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::process::Command;

/// The password is not secret. `cm9vdDpwYXNzd29yZC1vZi1yb290` is its Base64 form with the name.
const PASSWORD: &str = "password-of-root";
const CREDENTIALS: &str = "Basic cm9vdDpwYXNzd29yZC1vZi1yb290";

/// Number of writes between two checkpoints, so that the recorded state is partly in a checkpoint and
/// partly in the log.
const CHECKPOINT: &str = "--snapshot-count=20";

/// For members with self-healing, which counts in election timeouts.
const DEFAULT_ELECTION: &str = "--election-timeout=1000";

fn recorded() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/recorded")
}

fn tar(arguments: &[&str], archive: &Path, dir: &Path) {
    let mut command = Command::new("tar");
    command.args(arguments).arg("--file").arg(archive).arg("--directory").arg(dir);
    let recorded = ["data", sizes::BACKUP_FILE, sizes::TOKEN_FILE].into_iter();
    let recorded = recorded.filter(|name| arguments[0] == "--create" && dir.join(name).exists());
    let status = command.args(recorded).status().unwrap();
    assert!(status.success(), "tar {arguments:?}");
}

/// The files in a folder of `tests/recorded`.
fn samples(folder: &str) -> Vec<PathBuf> {
    let files = std::fs::read_dir(recorded().join(folder)).unwrap();
    let files: Vec<_> = files.map(|file| file.unwrap().path()).collect();
    assert!(!files.is_empty(), "{folder} is empty");
    files
}

fn extract(sample: &Path, dir: &Path) {
    tar(&["--extract", "--gzip", "--no-same-owner"], sample, dir);
}

fn request(connection: &mut Connection, request: Request) -> Response {
    connection.request(&request.header("Authorization", CREDENTIALS)).unwrap()
}

fn get(connection: &mut Connection, target: &str) -> Response {
    request(connection, Request::get(target))
}

/// Writes the data directory of this version.
#[test]
#[ignore = "only for a release"]
fn record() {
    let mut member = Single::start(Product::Quorate, &[CHECKPOINT]);
    let mut connection = member.connect();
    let mut put = |target: &str, form: &str| {
        let response = request(&mut connection, Request::put(target, form));
        assert!(response.is_written(), "{target}: {}", response.text());
    };
    put("/v2/keys/a/deep/key", "value=first");
    put("/v2/keys/_hidden/key", "value=hidden");
    put("/v2/keys/empty", "dir=true");
    put("/v2/keys/expired", "value=soon&ttl=1");
    wait_until("the expiry", || get(&mut member.connect(), "/v2/keys/expired").status == 404);
    put("/v2/keys/service", "value=10.0.0.1%3A80&ttl=1000000");
    for number in 0..30 {
        put(&format!("/v2/keys/many/{number}"), &format!("value={number}"));
    }
    let root = json!({"user": "root", "password": PASSWORD});
    for (target, body) in [("/v2/auth/users/root", root), ("/v2/auth/enable", json!({}))] {
        let response = request(&mut connection, Request::new("PUT", target).json(&body));
        assert!(response.status < 300, "{target}: {}", response.text());
    }
    let last = request(&mut connection, Request::put("/v2/keys/a/deep/key", "value=second&prevValue=first"));
    assert_eq!(last.index(), Some(37), "{}", last.text());
    // Not a clean shutdown: the last write is only in the log.
    member.process.kill();
    let archive = recorded().join(concat!(env!("CARGO_PKG_VERSION"), ".tar.gz"));
    tar(
        &["--create", "--gzip", "--sparse", "--owner=0", "--group=0"],
        &archive,
        member.data_dir.parent().unwrap(),
    );
}

#[test]
fn this_version_opens_the_data_directories_of_all_earlier_ones() {
    let mut count = 0;
    for entry in std::fs::read_dir(recorded()).unwrap() {
        let archive = entry.unwrap().path();
        if archive.extension().is_none_or(|extension| extension != "gz") {
            continue;
        }
        println!("{}", archive.display());
        let mut member = Single::start_with(Product::Quorate, &[CHECKPOINT], |dir| extract(&archive, dir));
        check(&mut member.connect());
        member.restart();
        let connection = &mut member.connect();
        assert_eq!(get(connection, "/v2/keys/new").json()["node"]["modifiedIndex"], 38);
        assert!(member.data_dir.join("member/snap").exists(), "the file that keeps etcd out");
        count += 1;
    }
    assert!(count > 0);
}

/// Checks what [`record`] has written.
fn check(connection: &mut Connection) {
    let mut node = |target: &str| get(connection, target).json()["node"].clone();
    let key = |key: &str, value: &str, created: u64, modified: u64| json!({"key": key, "value": value, "createdIndex": created, "modifiedIndex": modified});
    assert_eq!(node("/v2/keys/_hidden/key"), key("/_hidden/key", "hidden", 2, 2));
    assert_eq!(node("/v2/keys/many/29"), key("/many/29", "29", 36, 36));
    assert_eq!(node("/v2/keys/a/deep/key"), key("/a/deep/key", "second", 1, 37));
    assert_eq!(node("/v2/keys/empty")["dir"], true);
    assert_eq!(node("/v2/keys/expired"), Value::Null);
    let ttl = node("/v2/keys/service")["ttl"].as_u64().unwrap();
    assert!((990_000..=1_000_000).contains(&ttl), "{ttl}");

    let event = get(connection, "/v2/keys/expired?wait=true&waitIndex=5").json();
    assert_eq!((&event["action"], &event["node"]["modifiedIndex"]), (&json!("expire"), &json!(5)));
    assert_eq!(connection.get("/v2/keys/empty").unwrap().status, 401, "authentication is enabled");
    let written = request(connection, Request::put("/v2/keys/new", "value=1"));
    assert_eq!(written.index(), Some(38), "{}", written.text());
}
