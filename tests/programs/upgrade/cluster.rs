//! This version continues clusters of three members that earlier releases have written.
//!
//! Each archive also contains the responses of its release. See `tests/recorded/README.md`.

use super::cluster_v3::Client;
use super::{CHECKPOINT, CREDENTIALS, PASSWORD, recorded, samples, tar, v3};
use crate::support::http::{Connection, Request, Response};
use crate::support::process::{ETCD_FLAGS, Process, flags};
use crate::support::single::{Product, Single};
use crate::support::wait::{HANG_FLAG, wait_until};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use tempfile::TempDir;

pub(super) const QUORATE: &str = env!("CARGO_BIN_EXE_quorate");
pub(super) const KEYS: &str = "/v2/keys/?recursive=true&sorted=true&quorum=true";

pub(super) struct Cluster {
    pub(super) members: Vec<Process>,
    /// The members keep their addresses, so each archive has its own network, such as `127.5.9`.
    pub(super) network: String,
    pub(super) dir: TempDir,
}

impl Cluster {
    pub(super) fn new(program: &str, network: &str, dir: TempDir) -> Self {
        let url = |at: usize, port: u16| format!("http://{network}.{}:{port}", at + 1);
        let all = [0, 1, 2].map(|at| format!("m{at}={}", url(at, 12701))).join(",");
        let member = |at| {
            let data = dir.path().join(format!("data/m{at}"));
            let mut command = vec![program.to_owned(), CHECKPOINT.to_owned()];
            command.extend(flags(&format!("m{at}"), &data, &url(at, 12401), &url(at, 12701), &all));
            Process::new(command, dir.path().join(format!("m{at}.log")))
        };
        Self { members: (0..3).map(member).collect(), network: network.to_owned(), dir }
    }

    /// Returns the stopped cluster in an archive, and the responses of its release by target.
    pub(super) fn extract(archive: &Path) -> (Self, Value) {
        let dir = TempDir::new().unwrap();
        tar(&["--extract", "--gzip", "--no-same-owner"], archive, dir.path());
        let read = |name| fs::read_to_string(dir.path().join("data").join(name)).unwrap();
        let (network, responses) = (read("network"), read("responses.json"));
        (Self::new(QUORATE, &network, dir), serde_json::from_str(&responses).unwrap())
    }

    pub(super) fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join("data").join(name)
    }

    /// Returns the responses of the release to v3 clients, if it served them.
    fn v3_responses(&self) -> Option<Value> {
        let path = self.path("responses-v3.json");
        path.exists().then(|| serde_json::from_slice(&fs::read(path).unwrap()).unwrap())
    }

    fn address(&self, at: usize) -> SocketAddr {
        format!("{}.{}:12401", self.network, at + 1).parse().unwrap()
    }

    pub(super) fn wait(&mut self, what: &str, mut is_done: impl FnMut(&mut Self) -> bool) {
        wait_until(what, || {
            if is_done(self) {
                Ok(())
            } else {
                Err(self.members.iter().map(Process::log_tail).collect::<Vec<_>>())
            }
        });
    }

    pub(super) fn restart(&mut self, members: &[usize]) {
        for &at in members {
            self.members[at].kill();
            self.members[at].start().unwrap();
        }
        for &at in members {
            let read = Request::get(KEYS);
            self.wait("a read", |cluster| {
                send(cluster.address(at), &read).is_some_and(|found| found.status == 200)
            });
        }
    }

    fn request(&self, at: usize, request: &Request) -> Response {
        let response = send(self.address(at), request).expect("the member responds");
        assert!(response.status < 300, "{request:?}: {}", response.text());
        response
    }

    pub(super) fn put(&self, key: &str, form: &str) -> u64 {
        self.request(0, &Request::put(&format!("/v2/keys/{key}"), form)).index().unwrap()
    }

    /// Waits out an election, which a busy machine can cause at any time.
    pub(super) fn get(&self, at: usize, target: &str) -> Value {
        let response = wait_until(target, || {
            let response = send(self.address(at), &Request::get(target)).expect("the member responds");
            if response.status < 500 { Ok(response) } else { Err(response.text()) }
        });
        assert_eq!(response.status, 200, "{target}: {}", response.text());
        comparable(response.json())
    }

    fn etcdctl(&self, at: usize, arguments: &str) -> String {
        let mut command = Command::new(env!("CARGO_BIN_EXE_etcdctl"));
        command.args([
            "--no-sync",
            "--timeout",
            HANG_FLAG,
            "--total-timeout",
            HANG_FLAG,
            "-u",
            &format!("root:{PASSWORD}"),
        ]);
        command.arg(format!("--endpoints=http://{}", self.address(at))).args(arguments.split(' '));
        run(&mut command)
    }
}

fn send(address: SocketAddr, request: &Request) -> Option<Response> {
    Connection::new(address).request(&request.clone().header("Authorization", CREDENTIALS)).ok()
}

fn run(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Removes dates from a response, and rounds its TTLs to 1,000 seconds.
fn comparable(response: Value) -> Value {
    let field = |(name, value): (String, Value)| match name.as_str() {
        "expiration" => None,
        "ttl" => Some((name, json!((value.as_i64().unwrap() + 500) / 1000))),
        _ => Some((name, comparable(value))),
    };
    match response {
        Value::Object(fields) => fields.into_iter().filter_map(field).collect(),
        Value::Array(values) => values.into_iter().map(comparable).collect(),
        other => other,
    }
}

pub(super) fn random_network() -> String {
    format!("127.{}.{}", rand::random_range(1..255), rand::random::<u8>())
}

/// Leaves a member that was killed, one that was stopped, and one that lags behind.
#[test]
#[ignore = "only for a release"]
fn record() {
    let variable = |name, default: &str| std::env::var(name).unwrap_or_else(|_| default.to_owned());
    let (program, name) =
        (variable("RECORD_PROGRAM", QUORATE), variable("RECORD_NAME", env!("CARGO_PKG_VERSION")));
    let network = random_network();
    let mut cluster = Cluster::new(&program, &network, TempDir::new().unwrap());
    cluster.restart(&[0, 1, 2]);
    let last = write_history(&mut cluster);
    let mut targets = Vec::from([KEYS, "/v2/keys/_hidden/key", "/v2/members"].map(str::to_owned));
    targets.extend((1..=last).map(|index| format!("/v2/keys/?wait=true&recursive=true&waitIndex={index}")));
    targets.extend(["/v2/auth/users", "/v2/auth/enable"].map(str::to_owned));
    let root = json!({"user": "root", "password": PASSWORD});
    cluster.request(0, &Request::new("PUT", "/v2/auth/users/root").json(&root));
    cluster.request(0, &Request::new("PUT", "/v2/auth/enable").json(&json!({})));
    let root = Client::login(cluster.address(0), "root");
    root.add_user();
    fs::write(cluster.path("backup"), cluster.request(0, &Request::get("/v2/backup")).body).unwrap();
    fs::write(cluster.path("snapshot.db"), root.snapshot()).unwrap();
    let revision = root.revision();
    let responses = json!({"revision": revision, "state": root.state(0), "history": root.history(revision)});
    fs::write(cluster.path("responses-v3.json"), responses.to_string()).unwrap();
    let responses: Value = targets.iter().map(|target| (target.clone(), cluster.get(1, target))).collect();
    fs::write(cluster.path("responses.json"), responses.to_string()).unwrap();
    fs::write(cluster.path("network"), network).unwrap();
    cluster.members[0].kill();
    cluster.members[1].signal(Signal::TERM);
    cluster.wait("the stop", |cluster| !cluster.members[1].is_running());
    let archive = recorded().join(format!("clusters/{name}.tar.gz"));
    tar(&["--create", "--gzip", "--sparse", "--owner=0", "--group=0"], &archive, cluster.dir.path());
}

/// Returns the index of the last write.
fn write_history(cluster: &mut Cluster) -> u64 {
    cluster.put("a/deep/key", "value=first");
    cluster.put("_hidden/key", "value=hidden");
    cluster.put("empty", "dir=true&ttl=2000000");
    cluster.put("expired", "value=soon&ttl=1");
    cluster.get(0, "/v2/keys/expired?wait=true&waitIndex=5");
    cluster.put("service", "value=10.0.0.1%3A80&ttl=5000");
    cluster.put("service", "refresh=true&ttl=1000000");
    cluster.put("large", &format!("value={}", "x".repeat(300_000)));
    cluster.put("gone/key", "value=1");
    cluster.request(0, &Request::new("DELETE", "/v2/keys/gone?recursive=true"));
    v3::write(&mut Connection::new(cluster.address(0)), "/checkpoint", 2);
    for number in 0..50 {
        cluster.put(&format!("many/{}", number % 20), &format!("value={number}"));
        // Leaves time for the checkpoints.
        std::thread::sleep(Duration::from_millis(50));
    }
    let fourth = json!({"peerURLs": [format!("http://{}.4:12701", cluster.network)]});
    let added = cluster.request(0, &Request::new("POST", "/v2/members").json(&fourth)).json();
    Connection::new(cluster.address(0)).remove_member(added["id"].as_str().unwrap());
    cluster.members[2].kill();
    cluster.restart(&[0, 1]);
    v3::write(&mut Connection::new(cluster.address(0)), "/log", 3);
    cluster.request(0, &Request::new("POST", "/v2/keys/queue").form("value=job&ttl=3000000"));
    cluster.put("a/deep/key", "value=second&prevValue=first")
}

/// Three archives run at a time, because their clusters often wait for elections. All of them together
/// would starve each other on a slow machine.
#[test]
fn the_clusters_of_all_releases_continue() {
    let archives = samples("clusters");
    assert!(archives.len() >= 3);
    for group in archives.chunks(3) {
        std::thread::scope(|scope| {
            for archive in group {
                // A panic names its thread.
                let thread = std::thread::Builder::new().name(archive.display().to_string());
                let check = || {
                    check_upgrade(archive);
                    check_late_member(archive);
                    check_wiped_member(archive);
                    check_backups(archive);
                };
                thread.spawn_scoped(scope, check).unwrap();
            }
        });
    }
}

fn check_upgrade(archive: &Path) {
    let (mut cluster, responses) = Cluster::extract(archive);
    // Requests get 15 seconds. A longer timeout would make each split vote after a restart expensive.
    for member in &mut cluster.members {
        member.command.push("--election-timeout=5000".into());
    }
    // One member has crashed while it replaced its identity, and another one crashes after that.
    fs::write(cluster.path("m0/member/identity.tmp"), "{\"form").unwrap();
    cluster.members[1].start().unwrap();
    cluster.wait("the start", |cluster| cluster.members[1].log_text().contains("with this state"));
    let is_converted = cluster.members[1].log_text().contains("stop all of them");
    assert_eq!(is_converted, archive.ends_with("bbf44a1.tar.gz"));
    // In the second round, the members start from checkpoints of this version.
    for _ in 0..2 {
        cluster.restart(&[0, 1, 2]);
        for (target, expected) in responses.as_object().unwrap() {
            for at in 0..3 {
                assert_eq!(cluster.get(at, target), *expected, "{target} of member {at}");
            }
        }
        if let Some(expected) = cluster.v3_responses() {
            check_v3(&cluster, &expected);
        }
        assert_eq!(cluster.etcdctl(0, "set --ttl 9000 /_new value"), "value\n");
        assert_eq!(cluster.etcdctl(1, "get /_new"), "value\n");
        assert_eq!(cluster.etcdctl(2, "watch --after-index 1 /a/deep/key"), "second\n");
        for _ in 0..45 {
            cluster.put("_filler", "value=1");
        }
    }
}

/// A majority raises the command version without an operator, and the absent member follows when it returns.
fn check_late_member(archive: &Path) {
    let (mut cluster, responses) = Cluster::extract(archive);
    // Older data is raised to version 8, and no further.
    let version = if archive.ends_with("0.10.0.tar.gz") { 9 } else { 8 };
    cluster.restart(&[0, 1]);
    cluster.put("_early", "value=1");
    assert_eq!(cluster.get(0, "/v2/upgrade")["enabled"], version);
    assert_eq!(cluster.get(0, "/v2/status")["selfHealing"], false);

    cluster.restart(&[2]);
    assert_eq!(cluster.get(2, "/v2/keys/_early")["node"]["value"], "1");
    assert_eq!(cluster.get(2, "/v2/upgrade")["enabled"], version);
    for target in [KEYS, "/v2/members"].into_iter().filter(|target| responses.get(target).is_some()) {
        assert_eq!(cluster.get(2, target), responses[target], "{target}");
    }
    if cluster.v3_responses().is_none() {
        let range = json!({"key": v3::encoded("/a/deep/key")});
        let found = if responses.get("/v2/auth/users").is_some() {
            Client::login(cluster.address(2), "root").call("kv/range", &range)
        } else {
            v3::call(&mut Connection::new(cluster.address(2)), "kv/range", &range)
        };
        let index = cluster.get(2, "/v2/keys/a/deep/key")["node"]["modifiedIndex"].as_u64().unwrap();
        assert_eq!(found["kvs"][0]["value"], v3::encoded("second"));
        assert_eq!(found["kvs"][0]["mod_revision"], (index + 1).to_string());
    }
}

fn check_v3(cluster: &Cluster, expected: &Value) {
    let revision = expected["revision"].as_u64().unwrap();
    assert_eq!(expected["state"]["reads of ann"], json!([200, 200, 403]));
    for at in 0..3 {
        let root = Client::login(cluster.address(at), "root");
        assert_eq!(root.state(revision), expected["state"], "member {at}");
        assert_eq!(root.history(revision), expected["history"], "member {at}");
    }
}

/// The other members recognize one that loses its data during the upgrade.
fn check_wiped_member(archive: &Path) {
    let (mut cluster, _) = Cluster::extract(archive);
    fs::remove_dir_all(cluster.path("m2")).unwrap();
    cluster.restart(&[0, 1]);
    cluster.members[2].start().unwrap();
    cluster
        .wait("the refusal", |cluster| cluster.members[2].log_text().contains("with another data directory"));
}

/// Restores a new backup of an old directory, and the backup and the snapshot that the release has made.
fn check_backups(archive: &Path) {
    let (cluster, responses) = Cluster::extract(archive);
    run(Command::new(QUORATE).arg("check").arg(cluster.path("m0")));
    run(Command::new(QUORATE)
        .args(["backup", "--data-dir"])
        .arg(cluster.path("m0"))
        .arg("--out")
        .arg(cluster.path("new")));
    let has_users = responses.get("/v2/auth/users").is_some();
    let v3_responses = cluster.v3_responses();
    let names = [Some("new"), has_users.then_some("backup"), v3_responses.is_some().then_some("snapshot.db")];
    for name in names.into_iter().flatten() {
        let member = Single::start_with(Product::Quorate, &[], |dir| {
            run(Command::new(QUORATE)
                .arg("restore")
                .arg(cluster.path(name))
                .arg("--data-dir")
                .arg(dir.join("data")));
        });
        let keys = comparable(send(member.address, &Request::get(KEYS)).unwrap().json());
        assert_eq!(keys, responses[KEYS], "{name}");
        assert_eq!(member.connect().get(KEYS).unwrap().status, if has_users { 401 } else { 200 });
        if let Some(expected) = &v3_responses {
            assert_eq!(Client::login(member.address, "root").state(0), expected["state"], "{name}");
        }
    }
}

/// Leaves two members that have taken over from an etcd, and a third one with the outdated files of that etcd.
#[test]
#[ignore = "only for a release"]
fn record_majority() {
    let network = random_network();
    let mut cluster = Cluster::new("etcd", &network, TempDir::new().unwrap());
    cluster.members.iter_mut().for_each(|member| member.command.extend(ETCD_FLAGS.map(Into::into)));
    cluster.restart(&[0, 1, 2]);
    cluster.put("of_all", "value=etcd");
    cluster.members[2].kill();
    cluster.restart(&[0, 1]);
    cluster.put("of_two", "value=etcd");
    v3::call(&mut Connection::new(cluster.address(0)), "kv/put", &json!({"key": v3::encoded("/v3")}));

    for member in &mut cluster.members {
        member.kill();
        member.command[0] = QUORATE.into();
    }
    cluster.restart(&[0, 1]);
    cluster.put("later", "value=quorate");

    fs::write(cluster.path("responses.json"), cluster.get(1, KEYS).to_string()).unwrap();
    fs::write(cluster.path("network"), network).unwrap();
    cluster.members.iter_mut().for_each(Process::kill);
    let archive = recorded().join(concat!("majority/", env!("CARGO_PKG_VERSION"), ".tar.gz"));
    fs::create_dir_all(archive.parent().unwrap()).unwrap();
    tar(&["--create", "--gzip", "--sparse", "--owner=0", "--group=0"], &archive, cluster.dir.path());
}

/// The late member must follow the votes that the release has saved, and not found a cluster with its own data.
#[test]
fn the_last_member_joins_a_takeover_that_a_release_has_begun() {
    for archive in samples("majority") {
        let (mut cluster, keys) = Cluster::extract(&archive);
        let names: Vec<_> =
            keys["node"]["nodes"].as_array().unwrap().iter().map(|node| &node["key"]).collect();
        assert_eq!(names, ["/later", "/of_all", "/of_two", "/v3"]);
        assert!(cluster.path("m2/member/snap/db").exists());
        cluster.restart(&[0, 1, 2]);
        for at in 0..3 {
            assert_eq!(cluster.get(at, KEYS), keys, "member {at} of {}", archive.display());
        }
    }
}
