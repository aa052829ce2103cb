//! `quorate import --from-dir` finds the same keys and indexes as the etcd that wrote the directory.

use crate::support::http::{Connection, Request, Response};
use crate::support::process::flags;
use crate::support::single::{Product, Single};
use crate::support::wait::wait_until;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

const SEED: &str = "IMPORT_SEED";

/// Runs `quorate`. Returns its output, or its error message.
fn quorate(args: &[&str]) -> Result<String, String> {
    let output = Command::new(env!("CARGO_BIN_EXE_quorate")).args(args).output().unwrap();
    let text = |bytes: Vec<u8>| String::from_utf8(bytes).unwrap();
    if output.status.success() {
        Ok(text(output.stderr) + &text(output.stdout))
    } else {
        Err(text(output.stderr))
    }
}

fn import(data_dir: &Path, out: &Path) -> Result<String, String> {
    import_with(data_dir, out, &["--v3=false"])
}

fn import_with(data_dir: &Path, out: &Path, flags: &[&str]) -> Result<String, String> {
    quorate(
        &[&["import", "--from-dir", data_dir.to_str().unwrap(), "--out", out.to_str().unwrap()], flags]
            .concat(),
    )
}

/// The keys of a backup, in the form of [`comparable`].
fn keys(backup: &Path) -> BTreeMap<String, Value> {
    let lines = quorate(&["check", "--json", backup.to_str().unwrap()]).unwrap();
    let nodes = lines.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    nodes.map(|node| (node["key"].as_str().unwrap().to_owned(), comparable(&node))).collect()
}

/// The fields of a node that the import must preserve exactly. The remaining TTL depends on the time.
fn comparable(node: &Value) -> Value {
    let has_ttl = !node["ttl"].is_null();
    json!([node["dir"], node["value"], node["createdIndex"], node["modifiedIndex"], has_ttl])
}

/// Makes random requests. Most of them succeed.
fn random_requests(connection: &mut Connection, random: &mut StdRng, count: usize) -> BTreeSet<String> {
    const DIRS: [&str; 5] = ["", "/a", "/a/b", "/_hidden", "/a/_hidden"];
    const NAMES: [&str; 4] = ["x", "y", "_z", "b"];
    const FORMS: [&str; 14] = [
        "value=1",
        "value=2",
        "value=%c3%a9%00&ttl=1000",
        "value=short&ttl=1",
        "value=&ttl=0",
        "dir=true",
        "dir=true&ttl=1",
        "value=3&prevExist=true",
        "value=4&prevExist=false&ttl=2000",
        "value=5&prevValue=1",
        "value=6&prevIndex=20",
        "refresh=true&ttl=3000",
        "refresh=true&ttl=1&prevExist=true",
        "dir=true&prevExist=true&ttl=1500",
    ];
    const DELETIONS: [&str; 4] = ["", "?recursive=true", "?dir=true", "?prevValue=2"];
    let mut written = BTreeSet::new();
    for _ in 0..count {
        let dir = DIRS.choose(random).unwrap();
        let target = format!("/v2/keys{dir}/{}", NAMES.choose(random).unwrap());
        let request = match random.random_range(0..10) {
            0 => Request::new("DELETE", target + DELETIONS.choose(random).unwrap()),
            1 => Request::new("POST", format!("/v2/keys{dir}")).form("value=queued"),
            _ => Request::put(&target, FORMS.choose(random).unwrap()),
        };
        let response = connection.request(&request).unwrap();
        if let Some(key) = response.json()["node"]["key"].as_str() {
            let parents =
                key.match_indices('/').filter(|(at, _)| *at > 0).map(|(at, _)| key[..at].to_owned());
            written.extend(parents.chain([key.to_owned()]));
        }
    }
    written
}

/// Changes the members through their API. Etcd refuses some of the changes when it applies them.
fn change_members(etcd: &Single) {
    let mut connection = etcd.connect();
    // Etcd answers a change before its Raft knows that it was applied, and until then drops the next one.
    // It knows when a later entry has been applied.
    let settle = || {
        let read = etcd.connect().get("/v2/keys/?quorum=true").unwrap();
        assert_eq!(read.status, 200);
    };
    let same_url = json!({"peerURLs": [etcd.peer_url]});
    let add = Request::new("POST", "/v2/members").json(&same_url);
    assert_eq!(connection.request(&add).unwrap().status, 409);
    let id = connection.get("/v2/members").unwrap().json()["members"][0]["id"].as_str().unwrap().to_owned();
    let update = Request::new("PUT", format!("/v2/members/{id}")).json(&same_url);
    settle();
    assert_eq!(connection.request(&update).unwrap().status, 204);
    let etcdctl = |args: &[&str]| {
        settle();
        let mut command = Command::new("etcdctl");
        command.env("ETCDCTL_API", "3").args(["--endpoints", &etcd.client_url]).args(args);
        String::from_utf8(command.output().unwrap().stdout).unwrap()
    };
    let added = etcdctl(&["member", "add", "l1", "--learner", "--peer-urls=http://127.0.0.1:1"]);
    let learner = added.split_whitespace().nth(1).unwrap();
    assert_eq!(etcdctl(&["member", "add", "l2", "--learner", "--peer-urls=http://127.0.0.1:2"]), "");
    assert!(etcdctl(&["member", "remove", learner]).contains("removed"));
    etcdctl(&["put", "key-of-the-v3-api", "value"]);
}

/// `etcdctl backup` omits some log entries, so later indexes and the names of in-order keys differ.
fn check_backup_by_etcdctl(data_dir: &Path, expected: &BTreeMap<String, Value>) {
    let dir = tempfile::tempdir().unwrap();
    let (saved, imported) = (dir.path().join("saved"), dir.path().join("keys.gz"));
    let mut etcdctl = Command::new("etcdctl");
    etcdctl
        .env("ETCDCTL_API", "2")
        .arg("backup")
        .arg("--data-dir")
        .arg(data_dir)
        .arg("--backup-dir")
        .arg(&saved);
    assert!(etcdctl.output().unwrap().status.success());
    import_with(&saved, &imported, &[]).unwrap();
    let without_indexes = |keys: &BTreeMap<String, Value>| -> Vec<Value> {
        let is_in_order = |key: &str| key.rsplit('/').next().unwrap().len() == 20;
        let keys = keys.iter().filter(|(key, _)| !is_in_order(key));
        keys.map(|(key, node)| json!([key, node[0], node[1], node[4]])).collect()
    };
    assert_eq!(without_indexes(&keys(&imported)), without_indexes(expected));
}

/// Changes or truncates the files at random positions. An import then fails, warns, or finds the same keys.
fn damage_files(data_dir: &Path, expected: &BTreeMap<String, Value>, random: &mut StdRng) {
    let dir = tempfile::tempdir().unwrap();
    let backup = dir.path().join("keys.gz");
    let mut noticed = 0;
    for path in ["wal", "snap"].iter().flat_map(|name| files(&data_dir.join("member").join(name))) {
        let file = File::options().read(true).write(true).open(&path).unwrap();
        let length = file.metadata().unwrap().len();
        // etcd allocates the log in advance. The unused part contains zeros.
        let content = std::fs::read(&path).unwrap();
        let used = content.iter().rposition(|byte| *byte != 0).unwrap_or(0);
        for attempt in 0..8 {
            let at = random.random_range(0..=used);
            if attempt < 5 {
                file.write_all_at(&[content[at] ^ 1 << random.random_range(0..8)], at as u64).unwrap();
            } else {
                file.set_len(at as u64).unwrap();
            }
            match import(data_dir, &backup) {
                Ok(output) => {
                    // A log that ends between two records is valid, because etcd 2 does not allocate it in
                    // advance.
                    let found = keys(&backup);
                    assert!(
                        found == *expected || attempt >= 5 || output.contains("incomplete write"),
                        "{} at {at}: {found:?}",
                        path.display()
                    );
                    noticed += usize::from(output.contains(path.to_str().unwrap()));
                    std::fs::remove_file(&backup).unwrap();
                }
                Err(error) => {
                    assert!(error.contains(path.to_str().unwrap()), "{error}");
                    assert_eq!(files(dir.path()), Vec::<PathBuf>::new());
                    noticed += 1;
                }
            }
            file.set_len(length).unwrap();
            file.write_all_at(&content[at..=used], at as u64).unwrap();
        }
    }
    assert!(noticed > 8, "only {noticed} imports have named the damaged file");
}

fn files(dir: &Path) -> Vec<PathBuf> {
    std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path()).collect()
}

#[test]
#[ignore = "needs etcd 3.4"]
fn an_import_has_the_keys_and_indexes_of_the_running_etcd() {
    let seed = std::env::var(SEED).map_or_else(|_| rand::random(), |seed| seed.parse().unwrap());
    println!("{SEED}={seed}");
    let mut random = StdRng::seed_from_u64(seed);
    let mut etcd = Single::start(Product::Etcd, &["--snapshot-count=150"]);
    let out = tempfile::tempdir().unwrap();
    let backup = out.path().join("keys.gz");
    let mut written = BTreeSet::new();
    // First without a snapshot, then with one and a log after it.
    for count in [60, 500] {
        written.extend(random_requests(&mut etcd.connect(), &mut random, count));
        change_members(&etcd);
        written.extend(random_requests(&mut etcd.connect(), &mut random, count));
        let mut connection = etcd.connect();
        for key in &written {
            wait_until("the end of a short TTL", || {
                let node = connection.get(&format!("/v2/keys{key}")).unwrap().json()["node"].clone();
                node["expiration"].is_null() || node["ttl"].as_i64() > Some(1)
            });
        }
        connection.put("/v2/keys/last", "value=acknowledged").unwrap();
        written.insert("/last".into());
        let mut get = |key: &String| connection.get(&format!("/v2/keys{key}")).unwrap();
        let index = get(&"/".into()).index().unwrap();
        let found = written.iter().map(|key| (key.clone(), get(key)));
        let node = |response: Response| comparable(&response.json()["node"]);
        let expected: BTreeMap<String, Value> =
            found.filter(|(_, found)| found.status == 200).map(|(key, found)| (key, node(found))).collect();

        etcd.process.kill();
        let summary = import(&etcd.data_dir, &backup).unwrap();
        assert!(summary.contains(&format!("at index {index}\n")), "{summary}");
        assert_eq!(keys(&backup), expected);
        if count == 500 {
            check_backup_by_etcdctl(&etcd.data_dir, &expected);
            damage_files(&etcd.data_dir, &expected, &mut random);
        }
        etcd.restart();
    }
    let snapshots = std::fs::read_dir(etcd.data_dir.join("member/snap")).unwrap();
    assert!(snapshots.count() > 1, "there was no snapshot");
}

#[test]
#[ignore = "needs etcd 3.4"]
fn users_come_along_and_everything_else_is_named() {
    let mut etcd = Single::start(Product::Etcd, &["--snapshot-count=5"]);
    let mut connection = etcd.connect();
    let mut send = |request: Request| {
        let response = connection.request(&request.header("Authorization", "Basic cm9vdDpwdw==")).unwrap(); // root:pw
        assert!(response.status < 300, "{}", response.text());
    };
    let deep = "/d".repeat(300);
    for key in ["/a/b", "/twin%FE", "/twin%FF", &deep] {
        send(Request::put(&format!("/v2/keys{key}"), "value=1"));
    }
    for (path, body) in [
        ("users/root", json!({"user": "root", "password": "pw"})),
        ("roles/r", json!({"role": "r", "permissions": {"kv": {"read": ["/a/*"]}}})),
        ("users/ann", json!({"user": "ann", "password": "pw", "roles": ["r"]})),
        ("enable", json!({})),
        ("roles/guest", json!({"role": "guest", "revoke": {"kv": {"read": ["/*"], "write": ["/*"]}}})),
    ] {
        send(Request::new("PUT", format!("/v2/auth/{path}")).json(&body));
    }
    etcd.connect().request(&Request::new("POST", "/v3/kv/put").json(&json!({"key": "Zm9v"}))).unwrap();
    send(Request::put("/v2/keys/torn", &format!("value={}", "T".repeat(4096))));
    let backup = etcd.data_dir.with_file_name("keys.gz");
    assert!(import_with(&etcd.data_dir, &backup, &[]).unwrap_err().contains("in use by a running etcd"));
    etcd.process.kill();

    // A power cut has kept the end of the last write from the disk.
    let log = etcd.data_dir.join("member/wal/0000000000000000-0000000000000000.wal");
    let at = std::fs::read(&log).unwrap().windows(8).position(|bytes| bytes == b"TTTTTTTT").unwrap();
    File::options()
        .write(true)
        .open(&log)
        .unwrap()
        .write_all_at(&[0; 8192], at.next_multiple_of(512) as u64)
        .unwrap();
    let refused = import_with(&etcd.data_dir, &backup, &[]).unwrap_err();
    assert!(
        refused.contains("keys: 1 (foo)") && refused.contains("--v3=false") && !backup.exists(),
        "{refused}"
    );
    let output = import(&etcd.data_dir, &backup).unwrap();
    for text in ["incomplete write", "not UTF-8: 1 (/twin", "same name: 1 (/twin", "Users: 2, roles: 2"] {
        assert!(output.contains(text), "{text}: {output}");
    }

    let new = restore(&backup);
    etcd.restart();
    for (user, key, status) in [
        ("", "/a/b", 401),
        ("Basic YW5uOnB3", "/a/b", 200), // ann:pw
        ("Basic YW5uOnh4", "/a/b", 401), // ann:xx
        ("Basic YW5uOnB3", &deep, 401),
        ("Basic cm9vdDpwdw==", &deep, 200),
        ("Basic cm9vdDpwdw==", "/torn", 404),
    ] {
        let request = Request::get(&format!("/v2/keys{key}")).header("Authorization", user);
        let found = [&etcd, &new].map(|server| server.connect().request(&request).unwrap().status);
        assert_eq!(found, [status; 2], "{user} {key}");
    }
}

/// Starts a member with the content of a file.
fn restore(file: &Path) -> Single {
    let mut new = Single::start(Product::Quorate, &[]);
    new.process.kill();
    std::fs::remove_dir_all(&new.data_dir).unwrap();
    let flags = flags("m1", &new.data_dir, &new.client_url, &new.peer_url, &format!("m1={}", new.peer_url));
    let mut args = vec!["restore", file.to_str().unwrap()];
    args.extend(flags.iter().map(String::as_str));
    quorate(&args).unwrap();
    new.restart();
    new
}
