//! This version continues each start that an earlier one has recorded, and the previous release continues after it.

use super::cluster::{QUORATE, random_network};
use super::{extract, recorded, samples, tar};
use crate::support::http::Connection;
use crate::support::process::{Process, flags};
use crate::support::single::{Product, Single};
use crate::support::wait::wait_until;
use serde_json::{Value, json};
use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::mpsc;
use tempfile::TempDir;

/// No member answers there.
const ELSEWHERE: &str = "http://127.0.0.1:9";

/// The data directories `data/STATE` of one machine.
struct Machine {
    dir: PathBuf,
    program: String,
    host: String,
}

impl Machine {
    fn flags(&self, state: &str, peer_port: u16, token: &str) -> Vec<String> {
        let [client, peer] = [12411, peer_port].map(|port| format!("http://{}:{port}", self.host));
        flags("machine", &self.dir.join("data").join(state), &client, &peer, token)
    }

    fn spawn(&self, state: &str, peer_port: u16, token: &str) -> Process {
        let log = self.dir.join("log");
        _ = fs::remove_file(&log);
        let mut process =
            Process::new([vec![self.program.clone()], self.flags(state, peer_port, token)].concat(), log);
        process.start().unwrap();
        process
    }

    fn start(&self, state: &str, token: &str) -> Process {
        let process = self.spawn(state, 12711, token);
        wait_until(&format!("the start of {state}"), || self.get("/health")["health"] == "true");
        process
    }

    fn get(&self, target: &str) -> Value {
        let response = Connection::new(format!("{}:12411", self.host).parse().unwrap()).get(target);
        response.ok().filter(|it| it.status == 200).map_or_default(|it| it.json())
    }

    fn run(&self, line: &str, flags: &[String]) -> bool {
        let mut command = Command::new(&self.program);
        command.args(line.split(' ')).args(flags).current_dir(&self.dir);
        command
            .env("ETCDCTL_ENDPOINTS", format!("http://{}:12411", self.host))
            .output()
            .unwrap()
            .status
            .success()
    }

    fn must(&self, line: &str) {
        wait_until(line, || self.run(line, &[]));
    }

    fn wait_for_size(&self, size: usize) {
        wait_until(&format!("the size {size}"), || {
            let healing = self.get("/v2/healing");
            healing["enabled"] == true && healing["activeSize"] == size
        });
    }

    fn entry(&self) -> Value {
        let members = self.get("/v2/members");
        members["members"].as_array().unwrap().iter().find(|it| it["name"] == "machine").unwrap().clone()
    }

    fn notes(&self, state: &str) -> Vec<String> {
        let notes = fs::read_dir(self.dir.join("data").join(state).join("member/notes")).unwrap();
        let mut names: Vec<_> = notes.map(|note| note.unwrap().file_name().into_string().unwrap()).collect();
        names.retain(|name| !["client-urls", "default-quota"].contains(&&**name));
        names
    }
}

fn new_token(service: &Single, size: usize) -> String {
    service
        .connect()
        .get(&format!("/new?size={size}"))
        .unwrap()
        .text()
        .replace("http://localhost", &service.client_url)
}

/// Starts a proxy for the service that holds back each write, and reports it. Returns a token behind that proxy.
fn token_without_writes(service: &Single) -> (String, mpsc::Receiver<TcpStream>) {
    let (listener, (held, writes)) = (TcpListener::bind("127.0.0.1:0").unwrap(), mpsc::channel());
    let (url, target): (_, SocketAddr) =
        (format!("http://{}", listener.local_addr().unwrap()), service.address);
    std::thread::spawn(move || {
        for mut client in listener.incoming().flatten() {
            let (mut server, held) = (TcpStream::connect(target).unwrap(), held.clone());
            let (mut from, mut to) = (server.try_clone().unwrap(), client.try_clone().unwrap());
            std::thread::spawn(move || std::io::copy(&mut from, &mut to));
            std::thread::spawn(move || {
                let mut request = [0; 4096];
                while let Ok(length @ 1..) = client.read(&mut request) {
                    if request.starts_with(b"PUT") {
                        _ = held.send(client);
                        return;
                    }
                    server.write_all(&request[..length]).unwrap();
                }
            });
        }
    });
    (new_token(service, 3).replace(&service.client_url, &url), writes)
}

#[test]
#[ignore = "only for a release"]
fn record() {
    let variable = |name, default: &str| std::env::var(name).unwrap_or_else(|_| default.to_owned());
    let (dir, service) = (TempDir::new().unwrap(), Single::start(Product::Quorate, &[]));
    let (program, host) = (variable("RECORD_PROGRAM", QUORATE), format!("{}.1", random_network()));
    let machine = Machine { dir: dir.path().to_owned(), program, host };
    let tokens = json!({"founder": new_token(&service, 1), "claimed": new_token(&service, 3), "restored-with-token": new_token(&service, 3)});
    let token = |state: &str| tokens[state].as_str().unwrap_or_default().to_owned();

    for state in ["alone", "claiming", "claimed", "moving"] {
        let _process = machine.start(state, "");
        machine.must("ctl put /key v");
    }
    let process = machine.start("claimed", &token("claimed"));
    machine.wait_for_size(3);
    drop(process);
    let (slow_token, writes) = token_without_writes(&service);
    let process = machine.spawn("claiming", 12711, &slow_token);
    drop((writes.recv().unwrap(), process));

    let process = machine.start("founder", &token("founder"));
    machine.wait_for_size(1);
    machine.must("ctl put /key v");
    machine.must("backup --out backup.gz");
    drop(process);
    for state in ["restored", "restored-with-token"] {
        assert!(machine.run("restore backup.gz", &machine.flags(state, 12711, &token(state))));
    }

    // The process ends during a move, and the cluster lists another address. A move is quick, so this may take several attempts.
    let notes = dir.path().join("data/moving/member/notes");
    let is_moving = || {
        let record = fs::read(notes.join("start")).unwrap_or_default();
        notes.join("moving").exists() || String::from_utf8_lossy(&record).contains(r#""is_moving":true"#)
    };
    while !is_moving() {
        let process = machine.start("moving", "");
        machine.must("ctl put /key v");
        machine.must(&format!(
            "ctl member update {} --peer-urls {ELSEWHERE}",
            machine.entry()["id"].as_str().unwrap()
        ));
        drop(process);
        let mut process = machine.spawn("moving", 12712, "");
        let has_moved =
            || fs::read_to_string(dir.path().join("log")).is_ok_and(|log| log.contains("has moved"));
        while process.is_running() && !is_moving() && !has_moved() {}
    }

    let process = machine.spawn("seeking", 12711, &new_token(&service, 3));
    wait_until("the waiting room", || process.log_text().contains("waiting for 2 more"));
    drop(process);
    assert!(
        Command::new("cp")
            .args(["-a", "data/seeking", "data/copy"])
            .current_dir(&dir)
            .status()
            .unwrap()
            .success()
    );
    let process = machine.start("copy", &new_token(&service, 1));
    let facts = json!({"host": machine.host, "tokens": tokens, "id": machine.entry()["id"]});
    drop(process);
    fs::remove_dir_all(dir.path().join("data/copy")).unwrap();

    fs::write(dir.path().join("data/facts.json"), facts.to_string()).unwrap();
    let file =
        recorded().join(format!("starts/{}.tar.gz", variable("RECORD_NAME", env!("CARGO_PKG_VERSION"))));
    fs::create_dir_all(file.parent().unwrap()).unwrap();
    tar(&["--create", "--gzip", "--sparse", "--owner=0", "--group=0"], &file, dir.path());
}

/// Runs each directory of the sample with these programs in turn. The last one must be this version.
fn check(sample: &Path, programs: &[&str]) {
    let (dir, service) = (TempDir::new().unwrap(), Single::start(Product::Quorate, &[]));
    extract(sample, dir.path());
    let facts: Value =
        serde_json::from_slice(&fs::read(dir.path().join("data/facts.json")).unwrap()).unwrap();
    let host = facts["host"].as_str().unwrap().to_owned();
    let with = |program: &str| Machine {
        dir: dir.path().to_owned(),
        program: program.to_owned(),
        host: host.clone(),
    };

    // The service of the recorded tokens is gone. The other members get a new one.
    for (state, size) in [
        ("founder", 1),
        ("claimed", 3),
        ("restored-with-token", 3),
        ("alone", 5),
        ("claiming", 5),
        ("restored", 5),
        ("moving", 0),
    ] {
        let token = facts["tokens"][state].as_str().map(str::to_owned);
        let token =
            token.unwrap_or_else(|| if size == 0 { String::new() } else { new_token(&service, size) });
        let mut process = None;
        for machine in programs.iter().map(|program| with(program)) {
            drop(process.take());
            process = Some(machine.start(state, &token));
            assert_eq!(machine.get("/v2/keys/key")["node"]["value"], "v", "{state}");
            let own_url = json!([format!("http://{host}:12711")]);
            wait_until("the right address", || machine.entry()["peerURLs"] == own_url);
            if size > 0 {
                machine.wait_for_size(size);
            }
        }
        with(QUORATE).must("ctl upgrade finish");
        wait_until(&format!("one note in {state}"), || with(QUORATE).notes(state) == ["start"]);
    }

    // A new cluster has the version of its program, so only the last one may form it.
    for program in programs {
        let process = with(program).spawn("seeking", 12711, &new_token(&service, 3));
        wait_until("the waiting room", || process.log_text().contains("waiting for 2 more"));
    }
    let _process = with(QUORATE).start("seeking", &new_token(&service, 1));
    assert_eq!(with(QUORATE).entry()["id"], facts["id"]);
}

#[test]
fn each_recorded_start_continues() {
    std::thread::scope(|scope| {
        for sample in samples("starts") {
            scope.spawn(move || check(&sample, &[QUORATE]));
        }
    });
}

#[test]
#[ignore = "needs the previous release in QUORATE_OLDER"]
fn each_recorded_start_goes_back() {
    let older = std::env::var("QUORATE_OLDER").unwrap();
    check(&recorded().join("starts/0.10.0.tar.gz"), &[QUORATE, &older, QUORATE]);
}
