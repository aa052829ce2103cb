//! Clusters with the certificates of `quorate cert`. The variables and commands are those in `deploy/tls.md`.

use crate::support::certificates::Authority;
use crate::support::http::Connection;
use crate::support::load::Load;
use crate::support::process::{LONG_ELECTION_FLAG, Process, free_port};
use crate::support::wait::{HANG_FLAG, wait_until};
use rustix::process::Signal;
use std::collections::BTreeMap;
use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime};
use tempfile::TempDir;

const QUORATE: &str = env!("CARGO_BIN_EXE_quorate");

/// An election takes up to two seconds, and longer on a busy machine.
const OUTAGE_MAX: Duration = Duration::from_secs(6);

/// A member with its own address, like a machine. It can listen on a plain port and on one with TLS, for
/// clients and for members.
struct Member {
    name: String,
    clients: [SocketAddr; 2],
    peers: [SocketAddr; 2],
    process: Process,
}

/// Each member has its own address. No other test uses these, so that no port is taken between two starts.
fn address(number: u8) -> Ipv4Addr {
    Ipv4Addr::new(127, 21, 0, number)
}

impl Member {
    fn new(dir: &Path, number: u8) -> Self {
        let name = format!("n{number}");
        let ports = || [(); 2].map(|()| SocketAddr::from((address(number), free_port())));
        let process = Process::new([QUORATE, LONG_ELECTION_FLAG], dir.join(format!("{name}.log")));
        Self { name, clients: ports(), peers: ports(), process }
    }

    fn with_default_timeouts(mut self) -> Self {
        self.process.command.truncate(1);
        self
    }

    fn plain_client_url(&self) -> String {
        format!("http://{}", self.clients[0])
    }

    fn secure_client_url(&self) -> String {
        format!("https://{}", self.clients[1])
    }

    fn plain_peer_url(&self) -> String {
        format!("http://{}", self.peers[0])
    }

    fn secure_peer_url(&self) -> String {
        format!("https://{}", self.peers[1])
    }

    fn stop(&mut self) {
        self.process.signal(Signal::TERM);
        wait_until("the end of the process", || !self.process.is_running());
        self.process.kill();
    }

    /// Starts the member, after stopping it like an operator. The first URLs are advertised.
    fn restart(&mut self, dir: &Path, client_urls: &[String], peer_urls: &[String], more: &[String]) {
        self.stop();
        let mut settings = vec![
            format!("ETCD_NAME={}", self.name),
            format!("ETCD_DATA_DIR={}", dir.join("data").join(&self.name).display()),
            format!("ETCD_LISTEN_CLIENT_URLS={}", client_urls.join(",")),
            format!("ETCD_ADVERTISE_CLIENT_URLS={}", client_urls[0]),
            format!("ETCD_LISTEN_PEER_URLS={}", peer_urls.join(",")),
            format!("ETCD_INITIAL_ADVERTISE_PEER_URLS={}", peer_urls[0]),
        ];
        settings.extend_from_slice(more);
        self.process.prefix = std::iter::once("env".into()).chain(settings.iter().map(Into::into)).collect();
        self.process.start().unwrap();
    }

    /// Starts a member with TLS on the peer port. Clients can use both ports.
    fn restart_with_tls(&mut self, dir: &Path, more: &[String]) {
        let clients = [self.secure_client_url(), self.plain_client_url()];
        let settings = [tls_settings(dir, &self.name), more.to_vec()].concat();
        self.restart(dir, &clients, &[self.secure_peer_url()], &settings);
    }

    fn start_with_tls(&mut self, dir: &Path, more: &[String]) {
        self.restart_with_tls(dir, more);
        self.wait_until_healthy();
    }

    fn get(&self, path: &str) -> String {
        Connection::new(self.clients[0]).get(path).unwrap().text()
    }

    fn wait_until_healthy(&self) {
        wait_until("health", || match Connection::new(self.clients[0]).get("/health") {
            Ok(response) if response.status == 200 => Ok(()),
            other => Err((other.map(|response| response.text()), self.process.log_tail())),
        });
    }

    /// The URLs of the last connections to each peer, according to the log.
    fn last_urls(&self) -> Vec<String> {
        let log = self.process.log_text();
        let mut urls = BTreeMap::new();
        for line in log.lines().filter(|line| line.contains("connected to peer")) {
            // `peer=m2 (7580dc34944d915e) url=http://...`, without the name before it is known.
            let (peer, url) = line.split_once("peer=").unwrap().1.split_once(" url=").unwrap();
            let id = peer.rsplit(' ').next().unwrap().trim_matches(['(', ')']);
            urls.insert(id.to_owned(), url.split(' ').next().unwrap().to_owned());
        }
        urls.into_values().collect()
    }
}

/// Runs a command. Returns what it prints, or its error message.
fn run(program: &str, arguments: &[&str]) -> Result<String, String> {
    let output = Command::new(program).args(arguments).output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    if output.status.success() { Ok(text(output.stdout)) } else { Err(text(output.stderr)) }
}

fn etcdctl(arguments: &[&str]) -> Result<String, String> {
    run(
        env!("CARGO_BIN_EXE_etcdctl"),
        &[&["--timeout", HANG_FLAG, "--total-timeout", HANG_FLAG], arguments].concat(),
    )
}

/// Runs `quorate cert`. The certificates are in the folder `certs` of `dir`.
fn cert(dir: &Path, arguments: &[&str]) {
    let certs = dir.join("certs");
    run(QUORATE, &[&["cert", "--dir", certs.to_str().unwrap()], arguments].concat()).unwrap();
}

/// Creates the certificates of a member, which uses them at once.
fn cert_member(dir: &Path, number: u8) {
    let install_dir = dir.join("certs").join(format!("n{number}"));
    let host = format!("n{number}={}", address(number));
    cert(dir, &["member", "--install-dir", install_dir.to_str().unwrap(), &host]);
}

fn tls_settings(dir: &Path, member: &str) -> Vec<String> {
    let text = fs::read_to_string(dir.join("certs").join(member).join("tls.env")).unwrap();
    text.lines().map(str::to_owned).collect()
}

/// Copies the files of a client, which then outlive its revocation. Returns their folder.
fn copy_of_client(dir: &Path, name: &str) -> PathBuf {
    let copy = dir.join(format!("copy of {name}"));
    fs::create_dir(&copy).unwrap();
    for file in ["ca.crt", "client.crt", "client.key"] {
        fs::copy(dir.join("certs").join(name).join(file), copy.join(file)).unwrap();
    }
    copy
}

/// Writes a key with TLS and the certificate of a client.
fn put_as(client: &Path, member: &Member) -> Result<String, String> {
    let file = |name: &str| client.join(name).to_str().unwrap().to_owned();
    let (ca, cert, key) = (file("ca.crt"), file("client.crt"), file("client.key"));
    let url = member.secure_client_url();
    let flags =
        ["--no-sync", "--endpoints", &url, "--ca-file", &ca, "--cert-file", &cert, "--key-file", &key];
    etcdctl(&[&flags[..], &["set", "/k", "v"]].concat())
}

fn wait_until_revoked(client: &Path, member: &Member) {
    wait_until("the revocation", || match put_as(client, member) {
        Err(error) if error.contains("revoked certificate") => Ok(()),
        other => Err(other),
    });
}

/// Writes until `stop` is set, with any member that answers. Returns the longest time without a success.
fn longest_outage(members: &[SocketAddr], stop: &AtomicBool) -> Duration {
    let (mut longest, mut last) = (Duration::ZERO, Instant::now());
    for address in members.iter().cycle() {
        let mut connection = Connection::with_timeout(*address, Duration::from_millis(500));
        while connection.put("/v2/keys/probe", "value=x").is_ok_and(|response| response.is_written()) {
            longest = longest.max(last.elapsed());
            last = Instant::now();
            if stop.load(Ordering::Relaxed) {
                return longest;
            }
            std::thread::sleep(Duration::from_millis(5));
        }
        std::thread::sleep(Duration::from_millis(5));
    }
    longest
}

/// Changes the peer URL of every member, and waits until all members use it.
fn update_peer_urls(members: &[Member], url: impl Fn(&Member) -> String) {
    let endpoint = members[0].plain_client_url();
    let listed = etcdctl(&["--endpoints", &endpoint, "member", "list"]).unwrap();
    for member in members {
        let line = listed.lines().find(|line| line.contains(&format!("name={} ", member.name))).unwrap();
        let id = line.split(':').next().unwrap();
        etcdctl(&["--endpoints", &endpoint, "member", "update", id, &url(member)]).unwrap();
    }
    let all: Vec<String> = members.iter().map(&url).collect();
    for member in members {
        wait_until("connection to the new URLs", || {
            let urls = member.last_urls();
            urls.len() == members.len() - 1 && urls.iter().all(|url| all.contains(url))
        });
    }
}

fn start_without_tls(dir: &Path, members: &mut [Member]) {
    let cluster: Vec<String> =
        members.iter().map(|member| format!("{}={}", member.name, member.plain_peer_url())).collect();
    let cluster = [format!("ETCD_INITIAL_CLUSTER={}", cluster.join(","))];
    for member in &mut *members {
        member.restart(dir, &[member.plain_client_url()], &[member.plain_peer_url()], &cluster);
    }
    members.iter().for_each(Member::wait_until_healthy);
}

/// The cluster must accept writes while each member is down, and lose none.
fn move_to_tls_and_back(dir: &Path, members: &mut [Member]) {
    let addresses: Vec<SocketAddr> = members.iter().map(|member| member.clients[0]).collect();
    let load = Load::start(&addresses, 2);
    // The plain client port stays open, because the clients of this test do not use TLS.
    let restart_all = |members: &mut [Member], peer_urls: &dyn Fn(&Member) -> Vec<String>, tls: bool| {
        for member in members {
            let mut clients = vec![member.plain_client_url()];
            clients.extend(tls.then(|| member.secure_client_url()));
            let settings = if tls { tls_settings(dir, &member.name) } else { Vec::new() };
            member.stop();
            // Each of the two clients may still count a write from before the stop.
            let before = load.acknowledged() + 2;
            wait_until("a write without the stopped member", || load.acknowledged() > before);
            member.restart(dir, &clients, &peer_urls(member), &settings);
            member.wait_until_healthy();
            load.check(member.clients[0]).unwrap();
        }
    };
    (1..=3).for_each(|number| cert_member(dir, number));
    cert(dir, &["client", "admin"]);
    restart_all(members, &|member| vec![member.plain_peer_url(), member.secure_peer_url()], true);
    update_peer_urls(members, Member::secure_peer_url);
    restart_all(members, &|member| vec![member.secure_peer_url()], true);
    assert!(members.iter().all(|member| member.last_urls().iter().all(|url| url.starts_with("https"))));
    for member in &*members {
        put_as(&dir.join("certs/admin"), member).unwrap();
    }

    restart_all(members, &|member| vec![member.secure_peer_url(), member.plain_peer_url()], true);
    update_peer_urls(members, Member::plain_peer_url);
    restart_all(members, &|member| vec![member.plain_peer_url()], false);
    assert!(load.stop() > 0);
}

#[test]
fn a_cluster_moves_to_tls_and_back_without_an_outage() {
    let dir = TempDir::new().unwrap();
    let mut members = [1, 2, 3].map(|number| Member::new(dir.path(), number));
    start_without_tls(dir.path(), &mut members);
    move_to_tls_and_back(dir.path(), &mut members);
}

#[test]
#[ignore = "needs an idle machine: tests/run timed"]
fn timed_a_move_to_tls_and_back_delays_writes_only_briefly() {
    let dir = TempDir::new().unwrap();
    let mut members = [1, 2, 3].map(|number| Member::new(dir.path(), number).with_default_timeouts());
    start_without_tls(dir.path(), &mut members);
    let addresses = members.each_ref().map(|member| member.clients[0]);
    let stop = Arc::new(AtomicBool::new(false));
    let probe = std::thread::spawn({
        let stop = Arc::clone(&stop);
        move || longest_outage(&addresses, &stop)
    });
    move_to_tls_and_back(dir.path(), &mut members);
    stop.store(true, Ordering::Relaxed);
    let outage = probe.join().unwrap();
    println!("longest time without a successful write: {outage:?}");
    assert!(outage < OUTAGE_MAX, "{outage:?}");
}

#[test]
fn certificates_are_renewed_and_revoked_without_a_restart() {
    let temp = TempDir::new().unwrap();
    let dir = temp.path();
    cert_member(dir, 1);
    cert(dir, &["client", "admin", "guest"]);
    let mut member = Member::new(dir, 1);
    member.start_with_tls(dir, &[]);
    let certs = dir.join("certs");
    let (admin, guest) = (certs.join("admin"), copy_of_client(dir, "guest"));
    put_as(&guest, &member).unwrap();

    cert(dir, &["revoke", "guest"]);
    member.process.signal(Signal::HUP);
    wait_until_revoked(&guest, &member);
    put_as(&admin, &member).unwrap();

    let file = certs.join("n1/server.crt");
    let days_left = |member: &Member| {
        let metrics = member.get("/metrics");
        let metric = format!("quorate_tls_expiry_seconds{{port=\"client\",file=\"{}\"}} ", file.display());
        let line = metrics.lines().find(|line| line.starts_with(&metric)).expect(&metrics);
        line.rsplit(' ').next().unwrap().parse::<u64>().unwrap() / (24 * 3600)
    };
    assert_eq!(days_left(&member), 824);
    cert(dir, &["renew", "--days", "100", "n1"]);
    wait_until("renewed certificate", || days_left(&member) == 99); // without a signal
    put_as(&admin, &member).unwrap();

    let is_invalid = |member: &Member| member.get("/metrics").contains("files_invalid{port=\"client\"} 1");
    assert!(!is_invalid(&member));
    let set_mode = |mode| fs::set_permissions(certs.join("n1/server.key"), fs::Permissions::from_mode(mode));
    set_mode(0o644).unwrap();
    member.process.signal(Signal::HUP);
    wait_until("warning", || member.process.log_text().contains("can read the private key"));
    fs::rename(&file, dir.join("away")).unwrap();
    member.process.signal(Signal::HUP);
    wait_until("alarm", || is_invalid(&member));
    put_as(&admin, &member).unwrap();
    fs::rename(dir.join("away"), &file).unwrap();
    wait_until("end of the alarm", || !is_invalid(&member));

    // A certificate of many years that expires tomorrow.
    let tomorrow = SystemTime::now() + Duration::from_hours(24);
    Authority::new(&certs.join("n1"), "other").issue_until(tomorrow, "server", 1, &["127.0.0.1"]);
    wait_until("warning", || member.process.log_text().contains("expires soon"));
}

#[test]
fn members_renew_their_connections_without_a_signal_and_admit_a_new_member() {
    let temp = TempDir::new().unwrap();
    let dir = temp.path();
    (1..=2).for_each(|number| cert_member(dir, number));
    cert(dir, &["client", "admin", "guest"]);
    let (admin, guest) = (dir.join("certs/admin"), copy_of_client(dir, "guest"));
    let mut members = [1, 2].map(|number| Member::new(dir, number));
    let entry = |member: &Member| format!("{}={}", member.name, member.secure_peer_url());
    let cluster = format!("ETCD_INITIAL_CLUSTER={}", members.each_ref().map(entry).join(","));
    for member in &mut members {
        member.restart_with_tls(dir, std::slice::from_ref(&cluster));
    }
    for member in &members {
        member.wait_until_healthy();
        put_as(&guest, member).unwrap();
    }

    let connections = |member: &Member| member.process.log_text().matches("connected to peer").count();
    let before = members.each_ref().map(connections);
    cert(dir, &["renew"]);
    cert(dir, &["revoke", "guest"]);
    for (member, before) in members.iter().zip(before) {
        wait_until_revoked(&guest, member);
        put_as(&admin, member).unwrap();
        wait_until("connection with the new certificate", || connections(member) > before);
        assert!(!member.process.log_text().contains("lost the connection"), "{}", member.process.log_tail());
    }

    cert_member(dir, 3);
    let mut added = Member::new(dir, 3);
    let endpoint = members[0].plain_client_url();
    etcdctl(&["--no-sync", "--endpoints", &endpoint, "member", "add", "n3", &added.secure_peer_url()])
        .unwrap();
    let join = [format!("{cluster},{}", entry(&added)), "ETCD_INITIAL_CLUSTER_STATE=existing".to_owned()];
    added.start_with_tls(dir, &join);
    put_as(&admin, &added).unwrap();
}

#[test]
fn a_member_with_tls_is_a_discovery_service() {
    let temp = TempDir::new().unwrap();
    let dir = temp.path();
    (1..=3).for_each(|number| cert_member(dir, number));
    let mut service = Member::new(dir, 1);
    service.start_with_tls(dir, &[]);
    let registry = "/v2/keys/_etcd/registry/0123456789";
    let mut connection = Connection::new(service.clients[0]);
    assert!(connection.put(&format!("{registry}/_config/size"), "value=1").unwrap().is_written());
    let discovery = format!("ETCD_DISCOVERY={}{registry}", service.secure_client_url());
    // Self-healing counts in election timeouts.
    let [mut founder, mut standby] = [2, 3].map(|number| Member::new(dir, number).with_default_timeouts());
    founder.start_with_tls(dir, std::slice::from_ref(&discovery));
    // The cluster is full, so this member asks the first one to add it.
    standby.start_with_tls(dir, &[discovery]);
    assert!(standby.get("/v2/members").contains(&founder.secure_peer_url()));
}
