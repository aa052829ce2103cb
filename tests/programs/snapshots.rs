//! The data of the v3 API moves from an etcd to Quorate and back. Each test runs with etcd 3.4, and
//! with the newer one in the directory `ETCD_V3_DIR`.

use crate::support::certificates::Authority;
use crate::support::http::Request;
use crate::support::member::{Member, QUORATE, initial_cluster};
use crate::support::process::free_port;
use crate::support::wait::{HANG_FLAG, wait_until};
use base64::Engine as _;
use base64::prelude::BASE64_STANDARD as BASE64;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Value, json};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The server, the client, and the tool for snapshots of each version.
fn etcds() -> [[String; 3]; 2] {
    let dir = std::env::var("ETCD_V3_DIR").expect("ETCD_V3_DIR contains etcd, etcdctl and etcdutl");
    [
        ["etcd", "etcdctl", "etcdctl"].map(str::to_owned),
        ["etcd", "etcdctl", "etcdutl"].map(|name| format!("{dir}/{name}")),
    ]
}

/// Runs a command line in `dir`. Returns all of its output.
fn run(dir: &Path, program: &str, args: &str) -> Result<String, String> {
    let output = Command::new(program).current_dir(dir).args(args.split_whitespace()).output().unwrap();
    let text = String::from_utf8_lossy(&[output.stderr, output.stdout].concat()).into_owned();
    if output.status.success() { Ok(text) } else { Err(text) }
}

/// A cluster of one member, whose data directory has its name.
struct Server {
    member: Member,
    dir: PathBuf,
    /// The flags that a restore needs.
    identity: String,
    token: String,
}

impl Server {
    fn new(dir: &Path, program: &str, name: &str, extra: &str) -> Self {
        let mut member = Member::new(program, dir, name);
        let cluster = initial_cluster(std::slice::from_ref(&member));
        let extra = extra.replace("ADDRESS", &member.address.to_string());
        member.configure(&cluster, &extra.split_whitespace().collect::<Vec<_>>());
        let peer = &member.peer_url;
        let identity = format!(
            "--name={name} --data-dir={name} --initial-advertise-peer-urls={peer} --initial-cluster={cluster}"
        );
        Self { member, dir: dir.to_owned(), identity, token: String::new() }
    }

    fn restored(dir: &Path, name: &str, file: &str) -> Self {
        let server = Self::new(dir, QUORATE, name, "");
        run(dir, QUORATE, &format!("restore {file} {}", server.identity)).unwrap();
        server.start()
    }

    fn start(mut self) -> Self {
        self.member.restart();
        self.member.wait_until_healthy();
        self
    }

    fn ctl(&self, etcdctl: &str, args: &str) -> Result<String, String> {
        run(
            &self.dir,
            etcdctl,
            &format!(
                "--endpoints={} --dial-timeout={HANG_FLAG} --command-timeout={HANG_FLAG} {args}",
                self.member.address
            ),
        )
    }

    fn call(&self, method: &str, body: &Value) -> Value {
        let mut request = Request::new("POST", format!("/v3/{method}")).json(body);
        if !self.token.is_empty() {
            request = request.header("Authorization", self.token.as_str());
        }
        self.member.connect().request(&request).unwrap().json()
    }

    fn log_in(&mut self, user: &str) {
        self.token.clear();
        let response = self.call("auth/authenticate", &json!({"name": user, "password": "pw"}));
        response["token"].as_str().unwrap_or_else(|| panic!("{response}")).clone_into(&mut self.token);
    }

    /// Sends a request of the v2 API as root.
    fn v2(&self, request: Request) -> Value {
        let request = request.header("Authorization", "Basic cm9vdDpwdw=="); // root:pw
        let response = self.member.connect().request(&request).unwrap();
        assert!(response.status < 300, "{}", response.text());
        serde_json::from_str(&response.text()).unwrap_or_default()
    }

    /// The revision, and all keys from `first` on.
    fn keys(&self, first: &str) -> (u64, Value) {
        let found = self.call("kv/range", &json!({"key": BASE64.encode(first), "range_end": "AA=="}));
        assert!(found["kvs"].is_array(), "{found}");
        (found["header"]["revision"].as_str().unwrap().parse().unwrap(), found["kvs"].clone())
    }

    fn leases(&self) -> Vec<Value> {
        (1..=3).map(|id| self.call("lease/timetolive", &json!({"ID": id}))["grantedTTL"].clone()).collect()
    }

    /// Lets `ann` use the keys from `/a` up to `/b`, through a role with this name.
    fn enable_users(&self, role: &str) {
        let right =
            json!({"permType": "READWRITE", "key": BASE64.encode("/a"), "range_end": BASE64.encode("/b")});
        self.call("auth/role/add", &json!({"name": role}));
        self.call("auth/role/grant", &json!({"name": role, "perm": right}));
        for (user, role) in [("root", "root"), ("ann", role)] {
            self.call("auth/user/add", &json!({"name": user, "password": "pw"}));
            self.call("auth/user/grant", &json!({"user": user, "role": role}));
        }
        assert!(self.call("auth/enable", &json!({}))["header"].is_object());
    }

    fn check_rights(&mut self) {
        let may_read = |member: &Self, key| {
            member.call("kv/range", &json!({"key": BASE64.encode(key)}))["header"].is_object()
        };
        self.token.clear();
        assert!(!may_read(self, "/a"));
        self.log_in("ann");
        assert!(may_read(self, "/a") && !may_read(self, "/b"));
        self.log_in("root");
    }

    /// Many of these requests fail. Versions of etcd differ in the rights that a transaction needs.
    fn random_writes(&self, random: &mut StdRng, with_transactions: bool) {
        for _ in 0..120 {
            let lease = json!({"ID": random.random_range(1..=3), "TTL": random.random_range(900..999)});
            match random.random_range(0..20) {
                0..3 => self.call("lease/grant", &lease),
                3 => self.call("lease/revoke", &json!({"ID": lease["ID"]})),
                4 => self.call("kv/deleterange", &json!({"key": key(random), "range_end": key(random)})),
                5..12 if with_transactions => self.call("kv/txn", &transaction(random, 1)),
                _ => self.call("kv/put", &put(random)),
            };
        }
    }
}

fn key(random: &mut StdRng) -> String {
    const KEYS: [&[u8]; 10] =
        [b"/", b"/a", b"/a/", b"/a/b", b"/a/b/c", b"/a-b/c", b"/a/_b", b"/b//c", b"k", b"\xff\0"];
    BASE64.encode(KEYS.choose(random).unwrap())
}

fn put(random: &mut StdRng) -> Value {
    let value = BASE64.encode(vec![random.random::<u8>(); *[0, 1, 1, 9000].choose(random).unwrap()]);
    match random.random_range(0..6) {
        0 => json!({"key": key(random), "ignore_value": true}),
        1 => json!({"key": key(random), "value": value, "ignore_lease": true}),
        _ => json!({"key": key(random), "value": value, "lease": random.random_range(0..=3)}),
    }
}

fn transaction(random: &mut StdRng, depth: u8) -> Value {
    let targets = [
        ("VERSION", "version", json!(1)),
        ("CREATE", "create_revision", json!(0)),
        ("MOD", "mod_revision", json!(90)),
        ("VALUE", "value", json!("gA==")),
        ("LEASE", "lease", json!(2)),
    ];
    let (target, field, value) = targets.choose(random).unwrap().clone();
    let end = if random.random_bool(0.3) { key(random) } else { String::new() };
    let compare = json!({"key": key(random), "range_end": end, "target": target, field: value, "result": random.random_range(0..4)});
    let mut operation = || match random.random_range(0..8) {
        0 => json!({"request_delete_range": {"key": key(random)}}),
        1 => json!({"request_range": {"key": key(random), "revision": random.random_range(0..200)}}),
        2 if depth > 0 => json!({"request_txn": transaction(random, depth - 1)}),
        _ => json!({"request_put": put(random)}),
    };
    json!({"compare": [compare], "success": [operation(), operation()], "failure": [operation()]})
}

fn seeded() -> StdRng {
    StdRng::seed_from_u64(std::env::var("IMPORT_SEED").map_or(1, |seed| seed.parse().unwrap()))
}

#[test]
#[ignore = "needs etcd 3.4 and ETCD_V3_DIR"]
fn snapshots_and_data_directories_of_etcd_move_in() {
    let mut random = seeded();
    for [server, etcdctl, _] in etcds() {
        let temp = tempfile::tempdir().unwrap();
        let dir = temp.path();
        let mut etcd = Server::new(dir, &server, "etcd", "").start();
        etcd.random_writes(&mut random, true);
        etcd.ctl(&etcdctl, "compact 20").unwrap();
        etcd.member.stop();
        let database = dir.join("etcd/member/snap/db");
        let old = fs::read(&database).unwrap();
        let mut etcd = etcd.start();
        etcd.enable_users("guest");
        for user in ["root", "ann"] {
            etcd.log_in(user);
            etcd.random_writes(&mut random, user == "root");
        }
        etcd.call("auth/user/grant", &json!({"user": "ann", "role": "root"}));
        etcd.check_rights();
        let ((revision, keys), leases) = (etcd.keys("\0"), etcd.leases());
        etcd.ctl(&etcdctl, "--user=root:pw snapshot save snapshot.db").unwrap();
        let import = || run(dir, QUORATE, "import --v3 --from-dir etcd --out import.gz");
        assert!(import().unwrap_err().contains("running etcd"));
        etcd.member.process.kill();
        // After a crash, the last requests are only in the log.
        fs::write(&database, old).unwrap();
        assert!(import().unwrap().contains("now called guest-v3"));

        for (name, file) in [("saved", "snapshot.db"), ("imported", "import.gz")] {
            let mut new = Server::restored(dir, name, file);
            new.check_rights();
            let (continued, found) = new.keys("\0");
            assert_eq!(found, keys, "{server} {file}");
            assert!(continued > revision + 1_000_000_000, "{server} {file}");
            assert_eq!(new.leases(), leases);
        }

        let good = fs::read(dir.join("snapshot.db")).unwrap();
        let mut flipped = good.clone();
        flipped[good.len() / 2] ^= 1;
        for bad in [&flipped[..], &good[..100], &good[..8192], &good[..good.len() - 32]] {
            fs::write(dir.join("bad.db"), bad).unwrap();
            let error = run(dir, QUORATE, "restore bad.db --data-dir=bad").unwrap_err();
            assert!(error.contains("bad.db is damaged") && !dir.join("bad").exists(), "{error}");
        }
        run(dir, QUORATE, "import --from-dir bad.db --skip-hash-check --out unchecked.gz").unwrap();
        let shown = run(dir, QUORATE, "check --json unchecked.gz").unwrap();
        assert_eq!(shown.matches("modRevision").count(), keys.as_array().unwrap().len());
    }
}

#[test]
#[ignore = "needs etcd 3.4 and ETCD_V3_DIR"]
fn a_lost_database_is_rebuilt_from_a_complete_log_and_otherwise_refused() {
    for [server, ..] in etcds() {
        let temp = tempfile::tempdir().unwrap();
        let dir = temp.path();
        let database = dir.join("etcd/member/snap/db");
        let import = || run(dir, QUORATE, "import --v3 --from-dir etcd --out import.gz");
        let put = |etcd: &Server, keys: std::ops::Range<u32>| {
            for key in keys {
                etcd.call("kv/put", &json!({"key": BASE64.encode(format!("/{key}"))}));
            }
        };
        let mut etcd = Server::new(dir, &server, "etcd", "--snapshot-count=20").start();
        put(&etcd, 0..3);
        etcd.member.process.kill();
        fs::remove_file(&database).unwrap();
        assert!(import().unwrap().contains(": 3 keys"));

        let mut etcd = etcd.start();
        put(&etcd, 3..50);
        etcd.member.stop();
        assert!(import().unwrap().contains(": 50 keys"));
        fs::remove_file(&database).unwrap();
        assert!(import().unwrap_err().contains("missing or empty"));
        // This start fails, and leaves a database without keys.
        etcd.member.process.kill();
        etcd.member.process.start().unwrap();
        wait_until("the end of etcd", || !etcd.member.process.is_running());
        assert!(database.exists() && import().unwrap_err().contains("missing or empty"));
    }
}

#[test]
#[ignore = "needs etcd 3.4"]
fn the_right_to_a_v3_key_does_not_reach_the_keys_below_it() {
    let temp = tempfile::tempdir().unwrap();
    let dir = temp.path();
    let mut etcd = Server::new(dir, "etcd", "etcd", "").start();
    for key in ["/a/own/x", "/b/foreign"] {
        etcd.call("kv/put", &json!({"key": BASE64.encode(key)}));
    }
    etcd.enable_users("app");
    etcd.log_in("root");
    etcd.call(
        "auth/role/grant",
        &json!({"name": "app", "perm": {"permType": "WRITE", "key": BASE64.encode("/b")}}),
    );
    etcd.ctl("etcdctl", "--user=root:pw snapshot save snapshot.db").unwrap();
    let new = Server::restored(dir, "new", "snapshot.db");
    for (key, form, status) in [("a/own", "ttl=9", 200), ("b", "ttl=9", 401), ("b", "", 401)] {
        let request = Request::put(&format!("/v2/keys/{key}?dir=true&prevExist=true"), form);
        let request = request.header("Authorization", "Basic YW5uOnB3"); // ann:pw
        assert_eq!(new.member.connect().request(&request).unwrap().status, status, "{key} {form}");
    }
}

#[test]
#[ignore = "needs etcd 3.4"]
fn damage_that_no_hash_reveals_leaves_no_data_directory() {
    let temp = tempfile::tempdir().unwrap();
    let dir = temp.path();
    let old = Server::new(dir, QUORATE, "old", "").start();
    old.v2(Request::put("/v2/keys/parent/child", "dir=true"));
    old.ctl("etcdctl", "snapshot save snapshot.db").unwrap();
    let mut bytes = fs::read(dir.join("snapshot.db")).unwrap();
    let at = bytes.windows(13).position(|name| name == b"/parent/child").unwrap();
    bytes[at + 1] = b'q';
    fs::write(dir.join("bad.db"), bytes).unwrap();
    run(dir, QUORATE, "import --from-dir bad.db --skip-hash-check --out bad.gz").unwrap();
    let error = run(dir, QUORATE, "restore bad.gz --data-dir=bad").unwrap_err();
    assert!(error.contains("bad.gz is damaged") && !dir.join("bad").exists(), "{error}");
}

#[test]
#[ignore = "needs etcd 3.4"]
fn the_operator_decides_conflicts_between_the_two_apis() {
    let temp = tempfile::tempdir().unwrap();
    let dir = temp.path();
    let mut etcd = Server::new(dir, "etcd", "etcd", "--enable-v2").start();
    for (key, form) in [("both", "value=2"), ("file", "value=2"), ("expiring", "dir=true&ttl=1000")] {
        etcd.v2(Request::put(&format!("/v2/keys/{key}"), form));
    }
    for key in ["/both", "/file/x", "/expiring/x", "/a", "/a/b", "/_etcd/x"] {
        etcd.ctl("etcdctl", &format!("put {key} 3")).unwrap();
    }
    let file = etcd.v2(Request::get("/v2/keys/file"));
    etcd.v2(Request::new("PUT", "/v2/auth/users/root").json(&json!({"user": "root", "password": "pw"})));
    etcd.enable_users("app");
    etcd.member.stop();
    let import =
        |args: &str| run(dir, QUORATE, &format!("import --v3 --from-dir etcd --out import.gz {args}"));
    for (args, text) in
        [("", "--users v2 or"), ("--users v3", "both APIs: 1 (/both)"), ("--users v2", "to everybody")]
    {
        let error = import(args).unwrap_err();
        assert!(error.contains(text) && !dir.join("import.gz").exists(), "{error}");
    }
    let mut etcd = etcd.start();
    etcd.v2(Request::new("PUT", "/v2/auth/enable"));
    etcd.member.stop();
    for api in ["2", "3"] {
        let output = import(&format!("--users v{api} --prefer v{api}")).unwrap();
        for text in ["only v3 sees: 4", "not imported from", "can now access"] {
            assert!(output.contains(text), "{text}: {output}");
        }
        let mut new = Server::restored(dir, api, "import.gz");
        assert_eq!(new.member.connect().get("/v2/keys/a/b").unwrap().status, 401, "v2's guest had /*");
        assert_eq!(new.v2(Request::get("/v2/keys/both"))["node"]["value"], api);
        assert_eq!(new.v2(Request::get("/v2/keys/a/b"))["node"]["value"], "3");
        assert_eq!(new.v2(Request::get("/v2/keys/file")), file);
        new.log_in("root");
        assert_eq!(new.keys("\0").1.as_array().unwrap().len(), 7);
    }
}

#[test]
#[ignore = "needs etcd 3.4 and ETCD_V3_DIR"]
fn a_snapshot_of_quorate_is_restored_by_both() {
    let temp = tempfile::tempdir().unwrap();
    let dir = temp.path();
    let mut old = Server::new(dir, QUORATE, "old", "").start();
    old.random_writes(&mut seeded(), true);
    let v2_nodes = [("0/empty", "dir=true"), ("0/_hidden", "value=1"), ("_etcd/own", "value=2")];
    for (key, form) in
        v2_nodes.into_iter().chain([("0/expiring", "dir=true&ttl=500"), ("0/expiring/x", "value=3")])
    {
        old.v2(Request::put(&format!("/v2/keys/{key}"), form));
    }
    // Enough for two levels of branches. The last revision is a deletion.
    for number in 0..125 {
        old.v2(Request::put(&format!("/v2/keys/0/large/{number}"), &format!("value={}", "v".repeat(17_000))));
    }
    old.v2(Request::new("DELETE", "/v2/keys/0/large/0"));
    old.enable_users("app");
    old.log_in("root");
    let (revision, keys) = old.keys("/a");
    let authority = Authority::new(dir, "ca");
    authority.issue("server", 1, &["127.0.0.1"]);
    authority.issue("root", 2, &["127.0.0.1"]);

    for (number, [server, etcdctl, etcdutl]) in etcds().into_iter().enumerate() {
        assert!(
            old.ctl(&etcdctl, "--user=ann:pw snapshot save denied.db")
                .unwrap_err()
                .contains("permission denied")
        );
        old.ctl(&etcdctl, "--user=root:pw snapshot save snapshot.db").unwrap();
        let status = run(dir, &etcdutl, "snapshot status snapshot.db -w json").unwrap();
        assert!(status.contains(&format!(r#""revision":{revision},"#)), "{status}");

        let (secure, files) = (format!("https://127.0.0.1:{}", free_port()), dir.display());
        let tls = format!(
            "--listen-client-urls=http://ADDRESS,{secure} --client-cert-auth --trusted-ca-file={files}/ca.crt \
             --cert-file={files}/server.crt --key-file={files}/server.key"
        );
        let etcd = Server::new(dir, &server, &format!("etcd{number}"), &tls);
        run(dir, &etcdutl, &format!("snapshot restore snapshot.db {}", etcd.identity)).unwrap();
        let mut etcd = etcd.start();
        assert!(
            etcd.call("auth/authenticate", &json!({"name": "root", "password": "pw"}))["token"].is_null()
        );
        // The procedure of deploy/migrate.md.
        let as_root =
            format!("{etcdctl} --endpoints={secure} --cacert=ca.crt --cert=root.crt --key=root.key");
        for user in ["root", "ann"] {
            let script = format!("echo pw | {as_root} user passwd {user} --interactive=false");
            let output = Command::new("sh").current_dir(dir).args(["-c", &script]).output().unwrap();
            assert!(output.status.success(), "{output:?}");
        }
        etcd.check_rights();
        assert_eq!(etcd.keys("/a"), (revision, keys.clone()));
        let lease =
            &etcd.call("kv/range", &json!({"key": BASE64.encode("/0/expiring/x")}))["kvs"][0]["lease"];
        let ttl = &etcd.call("lease/timetolive", &json!({"ID": lease}))["grantedTTL"];
        assert!((300..=500).contains(&ttl.as_str().unwrap().parse::<u32>().unwrap()));

        // The etcd can change these pages, and its own snapshot does not bring the old state back.
        for command in [
            "del --prefix /0/large/",
            &format!("compact --physical {}", revision + 1),
            "snapshot save back.db",
        ] {
            etcd.ctl(&etcdctl, &format!("--user=root:pw {command}")).unwrap();
        }
        let back = run(dir, QUORATE, "check --json back.db").unwrap();
        assert!(back.contains("/0/_hidden") && !back.contains("/0/large"));
    }

    let mut new = Server::restored(dir, "new", "snapshot.db");
    new.check_rights();
    assert!(new.keys("\0").1 == old.keys("\0").1 && new.leases() == old.leases());
    for (key, _) in v2_nodes {
        let [found, expected] =
            [&new, &old].map(|member| member.v2(Request::get(&format!("/v2/keys/{key}"))));
        assert_eq!(found, expected);
    }
    assert!(new.v2(Request::get("/v2/keys/0/expiring"))["node"]["ttl"].is_u64());
}

#[test]
#[ignore = "needs etcd 3.4"]
fn a_copy_to_the_v2_api_names_what_only_v3_has() {
    let temp = tempfile::tempdir().unwrap();
    let old = Server::new(temp.path(), QUORATE, "old", "").start();
    let etcd = Server::new(temp.path(), "etcd", "etcd", "--enable-v2").start();
    old.call("lease/grant", &json!({"ID": 10, "TTL": 500}));
    for key in ["/leased", "flat"] {
        old.call("kv/put", &json!({"key": BASE64.encode(key), "lease": 10}));
    }
    let output = run(
        temp.path(),
        QUORATE,
        &format!("import --from http://{} --to http://{}", old.member.address, etcd.member.address),
    )
    .unwrap();
    assert!(output.contains("not copied: 1 (flat)") && output.contains("a TTL instead: 1 (a)"), "{output}");
    assert!(etcd.v2(Request::get("/v2/keys/leased"))["node"]["ttl"].is_u64());
}
