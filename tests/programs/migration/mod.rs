//! `quorate import`: moves the keys of an etcd of three members to a new cluster under load, while
//! the importer and members on both sides are killed. The clients in `load` find lost writes and
//! events.
//!
//! `MIGRATION_KEYS=100000` copies more keys than the default.

mod accidents;
mod load;
mod secure;

use crate::support::http::{Connection, Request};
use crate::support::member::{Member, QUORATE, initial_cluster, new_members};
use crate::support::process::ETCD_FLAGS;
use crate::support::single::{Product, Single};
use crate::support::wait::wait_until;
use load::{Clients, Servers};
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tempfile::TempDir;

const KEYS: usize = 2_000;

/// For a cluster whose leaders are killed while clients refresh short TTLs.
const DEFAULT_TIMEOUTS: &[&str] = &["--election-timeout=1000"];

/// Three members that run as processes.
struct Cluster {
    members: Vec<Member>,
    addresses: Vec<SocketAddr>,
    _dir: TempDir,
}

impl Cluster {
    fn start(program: &str, extra: &[&str]) -> Self {
        Self::start_behind(program, extra, |port| port)
    }

    /// `listen_port` gets the peer port that a member advertises, and returns the one that it listens on.
    fn start_behind(program: &str, extra: &[&str], mut listen_port: impl FnMut(u16) -> u16) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut members = new_members(program, dir.path(), 3);
        let cluster = initial_cluster(&members);
        for member in &mut members {
            let advertised = member.peer_url.rsplit(':').next().unwrap().parse().unwrap();
            let listen = format!("--listen-peer-urls=http://127.0.0.1:{}", listen_port(advertised));
            member.start(&cluster, &[&[listen.as_str()], extra].concat());
        }
        members.iter().for_each(Member::wait_until_healthy);
        Self { addresses: members.iter().map(|member| member.address).collect(), members, _dir: dir }
    }

    /// Kills the leader with SIGKILL, and starts it again.
    fn kill_and_restart_leader(&mut self) {
        let at = wait_until("a leader", || self.members.iter().position(Member::is_leader));
        let leader = &mut self.members[at];
        leader.process.kill();
        std::thread::sleep(Duration::from_millis(500));
        leader.restart();
        leader.wait_until_healthy();
    }

    fn urls(&self) -> String {
        self.addresses.iter().map(|address| format!("http://{address}")).collect::<Vec<_>>().join(",")
    }
}

/// Starts `quorate import`.
fn import(args: &[&str]) -> Child {
    let mut command = Command::new(QUORATE);
    command.arg("import").args(args).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
}

/// Waits for `quorate import`. Returns its output, or its error message.
fn finish(import: Child) -> Result<String, String> {
    let output = import.wait_with_output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    if output.status.success() {
        Ok(text(output.stderr) + &text(output.stdout))
    } else {
        Err(text(output.stderr))
    }
}

/// Writes `/bulk/...`, and some hidden keys.
fn fill(etcd: &[SocketAddr], keys: usize) {
    std::thread::scope(|scope| {
        for client in 0..16 {
            scope.spawn(move || {
                let mut connection = Connection::new(etcd[client % etcd.len()]);
                for number in (client..keys).step_by(16) {
                    let form = format!("value=value-{number}");
                    let response = connection.put(&format!("/v2/keys/bulk/{}/{number}", number % 100), &form);
                    assert!(response.unwrap().is_written());
                }
            });
        }
    });
    let mut connection = Connection::new(etcd[0]);
    assert!(connection.put("/v2/keys/_secret/old", "value=1").unwrap().is_written());
}

/// All values below a directory by key, without the load of the clients.
fn bulk_values(server: SocketAddr) -> Vec<(String, String, u64, u64)> {
    fn collect(node: &serde_json::Value, found: &mut Vec<(String, String, u64, u64)>) {
        if let Some(value) = node["value"].as_str() {
            let index = |name: &str| node[name].as_u64().unwrap();
            let key = node["key"].as_str().unwrap().to_owned();
            found.push((key, value.to_owned(), index("createdIndex"), index("modifiedIndex")));
        }
        node["nodes"].as_array().into_iter().flatten().for_each(|node| collect(node, found));
    }
    let mut found = Vec::new();
    let response =
        Connection::new(server).get("/v2/keys/bulk?recursive=true&sorted=true&quorum=true").unwrap();
    collect(&response.json()["node"], &mut found);
    found
}

#[test]
#[ignore = "needs etcd 3.4"]
fn a_migration_under_load_loses_no_write_and_no_event() {
    let keys = std::env::var("MIGRATION_KEYS").map_or(KEYS, |keys| keys.parse().unwrap());
    let mut etcd = Cluster::start("etcd", &ETCD_FLAGS);
    let mut quorate = Cluster::start(QUORATE, DEFAULT_TIMEOUTS);
    fill(&etcd.addresses, keys);
    let servers = Arc::new(Servers::new(&etcd.addresses));
    let clients = Clients::start(&servers);

    let (from, to) = (etcd.urls(), quorate.urls());
    let started = Instant::now();
    let copy = || import(&["--from", &from, "--to", &to, "--also", "/_secret"]);
    let mut killed = copy();
    std::thread::sleep(Duration::from_millis(300));
    killed.kill().unwrap();
    killed.wait().unwrap();
    quorate.kill_and_restart_leader();
    let output = finish(copy()).unwrap();
    println!("in sync after {:?}: {}", started.elapsed(), output.lines().last().unwrap());

    let refused = finish(import(&["--to", &to, "--cut-over", "--observe", "2"])).unwrap_err();
    // The second reason is found later, if the copy lags behind.
    let reasons = ["written to the etcd directly", "clients write to it directly"];
    assert!(reasons.iter().any(|reason| refused.contains(reason)), "{refused}");

    servers.replace(&quorate.addresses);
    quorate.kill_and_restart_leader();
    etcd.kill_and_restart_leader();
    std::thread::sleep(Duration::from_secs(2));
    let before = bulk_values(etcd.addresses[0]);
    assert_eq!(before.len(), keys);

    let (output, duration) = wait_until("the cut-over", || {
        let started = Instant::now();
        finish(import(&["--to", &to, "--cut-over", "--observe", "1"]))
            .map(|output| (output, started.elapsed()))
    });
    println!("cut over in {duration:?}: {output}");
    etcd.members.clear();
    std::thread::sleep(Duration::from_secs(1));
    quorate.kill_and_restart_leader();
    std::thread::sleep(Duration::from_secs(1));

    println!("{}", clients.stop());
    for address in &quorate.addresses {
        assert!(bulk_values(*address) == before, "the copy differs from the keys of the etcd");
        let hidden = Connection::new(*address).get("/v2/keys/_secret/old").unwrap();
        assert_eq!(hidden.json()["node"]["value"], "1");
    }
}

#[test]
#[ignore = "needs etcd 3.4"]
fn a_lost_etcd_is_replaced_and_a_migration_is_aborted() {
    let mut etcd = Cluster::start("etcd", &ETCD_FLAGS);
    let quorate = Cluster::start(QUORATE, &[]);
    let (from, to) = (etcd.urls(), quorate.urls());
    let request = |address: SocketAddr, request: &Request| Connection::new(address).request(request).unwrap();
    // Many directories, and one that cannot exist, because `/a` is a file.
    let also = (0..500).map(|number| format!("/dir/{number}/_hidden")).chain(["/a/_hidden".to_owned()]);
    let also = also.collect::<Vec<_>>().join(",");
    let copy = || finish(import(&["--from", &from, "--to", &to, "--also", &also]));

    // Guests must be able to read all keys. Users keep their rights.
    let by_root = |request: Request| request.header("Authorization", "Basic cm9vdDpwdw=="); // root:pw
    let put = |path: &str, body: &Value| {
        let response = request(etcd.addresses[0], &by_root(Request::new("PUT", path).json(body)));
        assert!(matches!(response.status, 200 | 201), "{}", response.text());
    };
    put("/v2/auth/users/root", &json!({"user": "root", "password": "pw"}));
    put("/v2/auth/enable", &json!({}));
    let change_guest = |change: &str| {
        let rights = json!({"kv": {"read": ["/*"], "write": null}});
        put("/v2/auth/roles/guest", &json!({"role": "guest", change: rights}));
    };
    put("/v2/auth/roles/guest", &json!({"role": "guest", "revoke": {"kv": {"read": null, "write": ["/*"]}}}));
    change_guest("revoke");
    let refused = copy().unwrap_err();
    assert!(refused.contains("the members may not read all keys"), "{refused}");
    change_guest("grant");
    copy().unwrap();
    let write = || Request::put("/v2/keys/a", "value=1&ttl=100");
    assert_eq!(request(quorate.addresses[0], &write()).status, 401);
    let set = request(quorate.addresses[0], &by_root(write()));
    assert_eq!(set.status, 201);
    for flags in [&["--observe", "0"][..], &["--force"]] {
        let refused = finish(import(&[&["--to", &to, "--cut-over"], flags].concat())).unwrap_err();
        assert!(refused.lines().last().unwrap().contains("everybody could change all keys"), "{refused}");
    }
    let disable = by_root(Request::new("DELETE", "/v2/auth/enable"));
    assert_eq!(request(etcd.addresses[0], &disable).status, 200);
    let index = request(etcd.addresses[0], &Request::get("/v2/keys/a")).index().unwrap();

    let forwarded = request(quorate.addresses[1], &Request::put("/v2/keys/b?prevExist=false", "value=2"));
    assert_eq!((forwarded.status, forwarded.index()), (201, Some(index + 1)));
    assert_eq!(
        request(etcd.addresses[2], &Request::get("/v2/keys/b?quorum=true")).json()["node"]["value"],
        "2"
    );
    finish(import(&["--to", &to, "--abort"])).unwrap();
    assert_eq!(request(quorate.addresses[1], &Request::get("/v2/keys/b")).status, 404);

    copy().unwrap();
    etcd.members.clear();
    let refused = finish(import(&["--to", &to, "--cut-over", "--observe", "0"])).unwrap_err();
    assert!(refused.contains("no member of the etcd answers"), "{refused}");
    let output = finish(import(&["--to", &to, "--cut-over", "--force"])).unwrap();
    assert!(output.contains("each TTL begins again"), "{output}");
    let found = request(quorate.addresses[2], &Request::get("/v2/keys/a")).json();
    assert_eq!(found["node"]["value"], "1");
    assert!((90..=100).contains(&found["node"]["ttl"].as_u64().unwrap()), "{found}");
    let written = request(quorate.addresses[0], &Request::put("/v2/keys/c", "value=3"));
    assert!(written.index().unwrap() > index + 1_000);

    // The way out.
    let other = Single::start(Product::Etcd, &[]);
    let not_utf8 = "/v2/keys/not-utf-8%FF";
    assert!(request(quorate.addresses[0], &Request::put(not_utf8, "value=4")).is_written());
    let refused = finish(import(&["--from", &to, "--to", &other.client_url])).unwrap_err();
    assert!(refused.contains("is not UTF-8"), "{refused}");
    request(quorate.addresses[0], &Request::new("DELETE", not_utf8));
    for server in [quorate.addresses[0], other.address] {
        assert!(request(server, &Request::put("/v2/keys/_hidden", "value=5")).is_written());
    }
    let refused = finish(import(&["--from", &to, "--to", &other.client_url])).unwrap_err();
    assert!(refused.contains("already contains the hidden key /_hidden"), "{refused}");
    request(other.address, &Request::new("DELETE", "/v2/keys/_hidden"));
    let output = finish(import(&["--from", &to, "--to", &other.client_url])).unwrap();
    assert!(output.contains("Copied 4 keys"), "{output}");
    let found = request(other.address, &Request::get("/v2/keys/a")).json();
    assert!((1..=100).contains(&found["node"]["ttl"].as_u64().unwrap()), "{found}");
    let refused = finish(import(&["--from", &to, "--to", &other.client_url])).unwrap_err();
    assert!(refused.contains("already contains keys"), "{refused}");
}
