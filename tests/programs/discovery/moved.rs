//! Members whose peer addresses change while they are down, as processes.

use crate::support::member::{Member, QUORATE, free_url, initial_cluster, new_members, start_all};
use crate::support::single::{Product, Single};
use crate::support::wait::wait_until;
use std::io;
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::Command;
use std::sync::mpsc;
use tempfile::TempDir;

/// A member looks for new addresses after it has lost its leader, which takes election timeouts.
const FLAGS: &[&str] = &["--election-timeout=1000"];

fn writes(member: &Member, value: &str) -> bool {
    let written = member.connect().put("/v2/keys/k", &format!("value={value}"));
    written.is_ok_and(|response| response.is_written())
}

fn reads(member: &Member, value: &str) -> bool {
    member.connect().get("/v2/keys/k?quorum=true").is_ok_and(|found| found.json()["node"]["value"] == value)
}

/// Whether a member lists the present peer URL of another one.
fn lists(member: &Member, other: &Member) -> bool {
    let listed = member.connect().get("/v2/members").map_or_default(|found| found.json());
    let mut entries = listed["members"].as_array().into_iter().flatten();
    entries.any(|entry| entry["name"] == other.name && entry["peerURLs"][0] == other.peer_url)
}

/// Waits until each member accepts writes, all see the last one, and all list the present addresses.
fn check(members: &[Member], after: &str) {
    for member in members {
        member.wait_until(&format!("a write after {after}"), || {
            writes(member, &format!("{after} {}", member.name))
        });
    }
    let last = format!("{after} {}", members[members.len() - 1].name);
    for member in members {
        member.wait_until(&format!("the value {last:?}"), || reads(member, &last));
        for other in members {
            member
                .wait_until(&format!("the address of {} after {after}", other.name), || lists(member, other));
        }
    }
}

/// A running cluster of three.
fn start(dir: &TempDir) -> Vec<Member> {
    let mut members = new_members(QUORATE, dir.path(), 3);
    start_all(&mut members, FLAGS);
    check(&members, "the start");
    members
}

#[test]
fn a_member_with_a_new_address_continues() {
    let dir = TempDir::new().unwrap();
    let mut members = start(&dir);
    let old = initial_cluster(&members);
    for cluster in ["", "old", "new"] {
        members[2].process.kill();
        members[2].peer_url = free_url();
        let flag = match cluster {
            "old" => old.clone(),
            "new" => initial_cluster(&members),
            _ => String::new(),
        };
        members[2].start(&flag, FLAGS);
        check(&members, &format!("a move with the {cluster:?} initial cluster"));
    }
}

#[test]
fn all_members_with_new_addresses_find_each_other() {
    let dir = TempDir::new().unwrap();
    let mut members = start(&dir);
    let restart = |members: &mut Vec<Member>, after: &str| {
        for member in members.iter_mut() {
            member.process.kill();
        }
        start_all(members, FLAGS);
        check(members, after);
    };
    for member in &mut members {
        member.peer_url = free_url();
    }
    restart(&mut members, "new addresses for all");
    let urls: Vec<String> = members.iter().map(|member| member.peer_url.clone()).collect();
    for (at, member) in members.iter_mut().enumerate() {
        member.peer_url.clone_from(&urls[(at + 1) % 3]);
    }
    restart(&mut members, "an exchange of addresses");
}

/// A running cluster of three that has formed with the returned discovery URL.
fn start_with_discovery(service: &Single, dir: &TempDir) -> (Vec<Member>, String) {
    let url = service.connect().get("/new?size=3").unwrap().text();
    let url = url.replace("http://localhost", &service.client_url);
    let mut members = new_members(QUORATE, dir.path(), 3);
    for member in &mut members {
        member.start(&url, FLAGS);
    }
    check(&members, "the start");
    (members, url)
}

#[test]
fn all_members_with_new_addresses_find_each_other_with_the_discovery_url() {
    let (service, dir) = (Single::start(Product::Quorate, &[]), TempDir::new().unwrap());
    let (mut members, url) = start_with_discovery(&service, &dir);
    for member in &mut members {
        member.process.kill();
    }
    for member in &mut members {
        member.peer_url = free_url();
        member.start(&url, FLAGS);
    }
    check(&members, "new addresses for all");
}

/// Another host that forwards connections to `member` as soon as the member runs. Returns its URL, and a
/// message for each connection.
fn forward(member: &Member) -> (String, mpsc::Receiver<()>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let address: SocketAddr = member.peer_url.strip_prefix("http://").unwrap().parse().unwrap();
    let (called, calls) = mpsc::channel();
    let copy = |mut from: TcpStream, mut to: TcpStream| {
        std::thread::spawn(move || drop(io::copy(&mut from, &mut to)));
    };
    std::thread::spawn(move || {
        for caller in listener.incoming().map_while(Result::ok) {
            let _ = called.send(());
            std::thread::spawn(move || {
                let member = wait_until("the start of the member", || TcpStream::connect(address));
                copy(caller.try_clone().unwrap(), member.try_clone().unwrap());
                copy(member, caller);
            });
        }
    });
    (url, calls)
}

#[test]
fn a_false_address_at_the_discovery_service_does_not_redirect_a_member() {
    let (service, dir) = (Single::start(Product::Quorate, &[]), TempDir::new().unwrap());
    let (mut members, url) = start_with_discovery(&service, &dir);
    members[1].process.kill();
    members[2].process.kill();
    let (false_url, calls) = forward(&members[2]);
    let path = url.strip_prefix(&service.client_url).unwrap();
    let registered = service.connect().get(path).unwrap().json();
    let mut registered = registered["node"]["nodes"].as_array().unwrap().iter();
    let registration = registered.find(|node| node["value"].as_str().unwrap().starts_with("m3=")).unwrap();
    let id = registration["key"].as_str().unwrap().rsplit('/').next().unwrap();
    let moved = format!("value=m3%3D{false_url}");
    assert!(service.connect().put(&format!("{path}/{id}?prevExist=true"), &moved).unwrap().is_written());
    wait_until("a call of m1 at the false address", || calls.try_recv());
    members[2].start(&url, FLAGS);
    check(&members[..1], "the attack");
    members[1].start(&url, FLAGS);
    check(&members, "the return of the others");
    let log = members[0].process.log_text();
    let redirected = log.lines().find(|line| line.contains("connected to peer") && line.contains(&false_url));
    assert_eq!(redirected, None);
}

#[test]
fn a_copy_of_a_running_member_stops_for_good() {
    let dir = TempDir::new().unwrap();
    let mut members = start(&dir);
    members[2].process.kill();
    let mut copy = Member::new(QUORATE, dir.path(), "copy");
    let copied = Command::new("cp").arg("-a").arg(&members[2].data_dir).arg(&copy.data_dir).status();
    assert!(copied.unwrap().success());
    members[2].start("", FLAGS);
    check(&members, "a restart");
    for cluster in [String::new(), initial_cluster(&members)] {
        copy.start(&cluster, FLAGS);
        wait_until("the end of the copy", || copy.process.exit_status().is_some());
        let log = copy.process.log_tail();
        let expected = format!("already runs at {}, with a copy of this data directory", members[2].peer_url);
        assert!(log.contains(&expected) && log.contains("move this directory aside"), "{log}");
        let status = copy.process.exit_status().unwrap().code().unwrap().to_string();
        let unit = include_str!("../../../deploy/systemd/quorate.service");
        let listed = unit.lines().find_map(|line| line.strip_prefix("RestartPreventExitStatus=")).unwrap();
        assert!(
            listed.split(' ').any(|listed| listed == status),
            "systemd would restart it after status {status}"
        );
    }
    check(&members, "the copy");

    // Without the original, it is a member that has moved.
    copy.name.clone_from(&members[2].name);
    members[2] = copy;
    members[2].start("", FLAGS);
    check(&members, "the move");
}
