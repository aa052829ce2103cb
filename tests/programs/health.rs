//! `/health`, as scripts use it that replace and restart members, and when a new member begins to
//! serve clients. The members are processes.

use crate::support::http::{Request, Response};
use crate::support::member::{Member, QUORATE, initial_cluster, new_members, start_all};
use crate::support::wait::wait_until;
use rustix::process::Signal;
use serde_json::json;
use std::path::Path;
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// The default election timeout of the members.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(1);

/// For members that must notice a lost quorum, and for measurements.
const DEFAULT_TIMEOUTS: &[&str] = &["--election-timeout=1000"];

/// With [`DEFAULT_TIMEOUTS`], a request fails after this time without a quorum.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(7);

/// `/health` never waits for anything.
const HEALTH_TIMEOUT: Duration = Duration::from_millis(100);

/// The flag of a member that an operator has added.
const JOIN: &[&str] = &["--initial-cluster-state=existing"];

fn put(member: &Member, key: &str) -> Response {
    member.connect().put(&format!("/v2/keys/{key}"), "value=v").unwrap()
}

fn is_healthy(member: &Member) -> bool {
    let response = member.connect().get("/health").unwrap();
    let expected = match response.status {
        200 => "{\"health\":\"true\"}",
        _ => "{\"health\":\"false\"}\n",
    };
    assert_eq!(response.text(), expected, "status {}", response.status);
    response.status == 200
}

/// The median response time of `/health`.
fn health_latency(member: &Member) -> Duration {
    let mut times = [(); 9].map(|()| measure(|| is_healthy(member)));
    times.sort_unstable();
    times[times.len() / 2]
}

fn wait_until_it_listens(member: &Member) {
    member.wait_until("an open port", || std::net::TcpStream::connect(member.address).is_ok());
}

fn wait_until_healthy(member: &Member) {
    wait_until_it_listens(member);
    member.wait_until("health", || is_healthy(member));
}

fn measure<T>(work: impl FnOnce() -> T) -> Duration {
    let begun = Instant::now();
    work();
    begun.elapsed()
}

fn find_leader(members: &[Member]) -> &Member {
    wait_until("a leader", || members.iter().find(|member| member.is_leader()))
}

/// Creates three members of a new cluster without starting them.
fn three(dir: &Path) -> (Vec<Member>, String) {
    let members = new_members(QUORATE, dir, 3);
    let initial = initial_cluster(&members);
    (members, initial)
}

fn start_three(dir: &Path, flags: &[&str]) -> Vec<Member> {
    let mut members = new_members(QUORATE, dir, 3);
    start_all(&mut members, flags);
    members.iter().for_each(wait_until_healthy);
    members
}

/// Removes a dead member with the help of another one, and starts a new one in its place.
fn replace(dir: &Path, members: &mut [Member], at: usize, new_name: &str, flags: &[&str]) {
    let helper = &members[(at + 1) % members.len()];
    let listed = helper.connect().get("/v2/members").unwrap().json();
    let dead = listed["members"].as_array().unwrap().iter().find(|entry| entry["name"] == *members[at].name);
    helper.connect().remove_member(dead.expect("the dead member is listed")["id"].as_str().unwrap());
    let new = Member::new(QUORATE, dir, new_name);
    let add = Request::new("POST", "/v2/members").json(&json!({ "peerURLs": [new.peer_url] }));
    let added = helper.connect().request(&add).unwrap();
    assert_eq!(added.status, 201, "{}", added.text());
    members[at] = new;
    let initial = initial_cluster(members);
    members[at].start(&initial, &[JOIN, flags].concat());
}

/// Each step follows the health of the new member only, as scripts for rolling replacements do.
/// Returns the longest time that a write took after a member was killed.
fn replace_all(rounds: usize, flags: &[&str]) -> Duration {
    let dir = TempDir::new().unwrap();
    let mut members = start_three(dir.path(), flags);
    // The new members have something to copy.
    for number in 0..50 {
        let value = "x".repeat(20_000);
        let put = members[0].connect().put(&format!("/v2/keys/old/{number}"), &format!("value={value}"));
        assert!(put.unwrap().is_written());
    }
    let mut longest = Duration::ZERO;
    for number in 0..rounds * 3 {
        let at = number % 3;
        members[at].process.kill();
        let begun = Instant::now();
        let written = put(&members[(at + 1) % 3], "during");
        assert!(written.is_written(), "no quorum after stop {number}: {}", written.text());
        longest = longest.max(begun.elapsed());
        replace(dir.path(), &mut members, at, &format!("n{number}"), flags);
        wait_until_healthy(&members[at]);
    }
    let old = members[0].connect().get("/v2/keys/old").unwrap().json();
    assert_eq!(old["node"]["nodes"].as_array().unwrap().len(), 50);
    longest
}

#[test]
fn all_members_are_replaced_one_after_the_other() {
    replace_all(3, &[]);
}

#[test]
#[ignore = "needs an idle machine: tests/run timed"]
fn timed_a_replacement_delays_writes_only_briefly() {
    let longest = replace_all(1, DEFAULT_TIMEOUTS);
    assert!(longest < 5 * ELECTION_TIMEOUT, "a write took {longest:?}");
}

/// Clients such as etcdctl first ask for the client URLs of all members, and fail if there are none.
#[test]
fn a_new_member_serves_clients_when_its_client_urls_are_known() {
    let dir = TempDir::new().unwrap();
    let (mut members, initial) = three(dir.path());
    members[0].start(&initial, &[]);
    wait_until_it_listens(&members[0]);
    let mut held = [Request::get("/v2/members"), Request::put("/v2/keys/k", "value=v")].map(|request| {
        let mut client = members[0].connect();
        client.send(&request).unwrap();
        client
    });
    for client in &mut held {
        let response = client.response_within(Duration::from_millis(500));
        assert!(response.is_err(), "there was no quorum yet: {response:?}");
    }
    assert!(!is_healthy(&members[0]));
    assert_eq!(members[0].connect().get("/metrics").unwrap().status, 200);
    for member in &mut members[1..] {
        member.start(&initial, &[]);
    }
    let [listed, written] = held.map(|mut client| client.response().unwrap());
    assert!(listed.text().contains(&members[0].client_url), "{}", listed.text());
    assert!(written.is_written(), "{}", written.text());
    members.iter().for_each(wait_until_healthy);

    // A member that is known already does not need the others. The log contains the commit of an entry
    // when the next one is written.
    assert!(put(&members[0], "next").is_written());
    for member in &mut members {
        member.process.kill();
    }
    members[0].process.start().unwrap();
    wait_until_it_listens(&members[0]);
    // A request that the member holds would end with an error.
    let read = members[0].connect().get("/v2/keys/k?quorum=false").unwrap();
    assert_eq!((read.status, &read.json()["node"]["value"]), (200, &"v".into()));
    assert!(!is_healthy(&members[0]));
}

/// Freezes the followers until the leader is unhealthy. Returns how long that took, and the leader's
/// [`health_latency`] without a quorum.
fn isolate_leader(members: &[Member]) -> (Duration, Duration) {
    let leader = find_leader(members);
    let signal_followers = |signal| {
        let followers = members.iter().filter(|member| member.name != leader.name);
        followers.for_each(|follower| follower.process.signal(signal));
    };
    // The connections stay open, as after a failure of the network.
    signal_followers(Signal::STOP);
    let noticed = measure(|| wait_until("an unhealthy leader", || !is_healthy(leader)));
    let latency = health_latency(leader);
    signal_followers(Signal::CONT);
    members.iter().for_each(wait_until_healthy);
    (noticed, latency)
}

#[test]
#[ignore = "needs an idle machine: tests/run timed"]
fn timed_health_responds_at_once_and_soon_shows_a_lost_quorum() {
    let dir = TempDir::new().unwrap();
    let members = start_three(dir.path(), DEFAULT_TIMEOUTS);
    let (noticed, without_quorum) = isolate_leader(&members);
    assert!(noticed < 2 * ELECTION_TIMEOUT + HEALTH_TIMEOUT, "{noticed:?}");

    let other_dir = TempDir::new().unwrap();
    let joining = start_joining_alone(other_dir.path());
    let latencies = [health_latency(&members[0]), without_quorum, health_latency(&joining)];
    assert!(latencies.iter().all(|latency| *latency < HEALTH_TIMEOUT), "{latencies:?}");
}

#[test]
fn a_member_without_a_quorum_is_not_healthy() {
    let dir = TempDir::new().unwrap();
    let members = start_three(dir.path(), DEFAULT_TIMEOUTS);
    isolate_leader(&members);

    let leader = find_leader(&members);
    leader.process.signal(Signal::STOP);
    let followers = || members.iter().filter(|member| member.name != leader.name);
    wait_until("another leader", || followers().any(Member::is_leader));
    followers().for_each(wait_until_healthy);
}

/// Kills and restarts a member. Returns how long `/ok-to-stop` of the others took to show the loss.
fn stop_one_of_three() -> Duration {
    let dir = TempDir::new().unwrap();
    let mut members = start_three(dir.path(), DEFAULT_TIMEOUTS);
    let can_stop = |member: &Member| {
        let response = member.connect().get("/ok-to-stop").unwrap();
        assert_eq!(response.text().contains("[+]quorum ok"), response.status == 200, "{}", response.text());
        response.status == 200
    };
    for member in &members {
        wait_until("a member that can be stopped", || can_stop(member));
    }
    members[1].process.kill();
    let needed = || !can_stop(&members[0]) && !can_stop(&members[2]);
    let noticed = measure(|| wait_until("members that are needed", needed));
    members[1].process.start().unwrap();
    wait_until_healthy(&members[1]);
    for member in &members {
        wait_until("a member that can be stopped again", || can_stop(member));
    }
    noticed
}

/// The rule for restarts: stop a member only if its `/ok-to-stop` returns 200.
#[test]
fn one_of_three_members_can_be_stopped_but_not_two() {
    stop_one_of_three();
}

#[test]
#[ignore = "needs an idle machine: tests/run timed"]
fn timed_ok_to_stop_shows_a_killed_member_within_an_election_timeout() {
    let noticed = stop_one_of_three();
    assert!(noticed < ELECTION_TIMEOUT, "{noticed:?}");
}

/// Reads from the last running member, before and after its restart. Returns the longest time until
/// a read succeeded.
fn read_without_quorum() -> Duration {
    let dir = TempDir::new().unwrap();
    let mut members = start_three(dir.path(), &[DEFAULT_TIMEOUTS, &["-strict-reads=false"]].concat());
    // After a restart, a member does not know yet whether the last entry of its log is committed.
    for key in ["service", "next"] {
        wait_until("a write", || put(&members[0], key).is_written());
    }
    wait_until("the key on the last member", || {
        members[2].connect().get("/v2/keys/next?quorum=false").unwrap().status == 200
    });
    members[0].process.kill();
    members[1].process.kill();
    let mut longest = Duration::ZERO;
    for restarted in [false, true] {
        if restarted {
            members[2].restart();
            wait_until_it_listens(&members[2]);
        }
        let begun = Instant::now();
        let read = wait_until("a read without a quorum", || {
            let read = members[2].connect().get("/v2/keys/service").unwrap();
            if read.status == 200 {
                return Some(read);
            }
            // A paused member may reach the request timeout before it has noticed the loss.
            assert!(begun.elapsed() >= REQUEST_TIMEOUT, "{}", read.text());
            None
        });
        longest = longest.max(begun.elapsed());
        assert_eq!(read.json()["node"]["value"], "v");
        let age = read.header("x-quorate-stale").expect("a warning that the value may be old");
        match age.parse::<f64>() {
            Ok(seconds) => assert!(!restarted && seconds >= 2.0, "{seconds}"),
            Err(_) => assert!(restarted && age == "unknown", "{age}"),
        }
        let ready = members[2].connect().get("/readyz").unwrap();
        assert_eq!(ready.status, 503);
        assert!(ready.text().contains("[-]leader failed: "), "{}", ready.text());
        assert_eq!(members[2].connect().get("/livez").unwrap().status, 200);
    }
    let (mut strict, sent) = (members[2].connect(), Instant::now());
    strict.send(&Request::get("/v2/keys/service?quorum=true")).unwrap();
    if let Ok(response) = strict.response_within(Duration::from_secs(2)) {
        assert!(response.status >= 500 && sent.elapsed() >= REQUEST_TIMEOUT, "{}", response.text());
    }

    members[0].process.start().unwrap();
    wait_until_healthy(&members[2]);
    for query in ["", "?quorum=true"] {
        wait_until("a read without the warning", || {
            let read = members[2].connect().get(&format!("/v2/keys/service{query}")).unwrap();
            read.status == 200 && read.header("x-quorate-stale").is_none()
        });
    }
    longest
}

#[test]
fn reads_that_are_not_strict_return_the_state_of_the_member_if_there_is_no_quorum() {
    read_without_quorum();
}

#[test]
#[ignore = "needs an idle machine: tests/run timed"]
fn timed_the_first_read_without_a_quorum_succeeds() {
    let longest = read_without_quorum();
    assert!(longest < REQUEST_TIMEOUT, "{longest:?}");
}

/// Starts a member that wants to join a cluster whose other members are down.
fn start_joining_alone(dir: &Path) -> Member {
    let (mut members, initial) = three(dir);
    members[0].start(&initial, JOIN);
    wait_until_it_listens(&members[0]);
    members.remove(0)
}

#[test]
fn a_member_that_still_looks_for_the_others_responds() {
    let dir = TempDir::new().unwrap();
    let mut member = start_joining_alone(dir.path());
    for _ in 0..20 {
        assert!(!is_healthy(&member));
        std::thread::sleep(Duration::from_millis(50));
    }
    assert!(member.process.is_running());
}

/// Adds a standby, and then kills and restarts all voters. Returns how long the standby stayed
/// healthy without them.
fn add_standby_and_restart_voters(flags: &[&str]) -> Duration {
    let dir = TempDir::new().unwrap();
    let mut members = start_three(dir.path(), flags);
    assert!(put(&members[0], "k").is_written());
    let standby = Member::new(QUORATE, dir.path(), "standby");
    let add =
        Request::new("POST", "/v2/members").json(&json!({ "peerURLs": [standby.peer_url], "standby": true }));
    assert_eq!(members[0].connect().request(&add).unwrap().status, 201);
    members.push(standby);
    let initial = initial_cluster(&members);
    members[3].start(&initial, &[JOIN, flags].concat());
    wait_until_healthy(&members[3]);
    assert_eq!(members[3].connect().get("/v2/keys/k?quorum=false").unwrap().status, 200);
    let listed = members[0].connect().get("/v2/members").unwrap().json();
    let learners = listed["members"].as_array().unwrap().iter().filter(|entry| entry["isLearner"] == true);
    assert_eq!(learners.count(), 1);

    // It notices the loss of the leader, although it never campaigns.
    for member in &mut members[..3] {
        member.process.kill();
    }
    let noticed = measure(|| wait_until("an unhealthy standby", || !is_healthy(&members[3])));
    for member in &mut members[..3] {
        member.process.start().unwrap();
    }
    members.iter().for_each(wait_until_healthy);
    noticed
}

/// A standby never gets a vote, so it does not wait for one.
#[test]
fn a_standby_is_healthy_when_it_has_copied_the_data() {
    add_standby_and_restart_voters(&[]);
}

#[test]
#[ignore = "needs an idle machine: tests/run timed"]
fn timed_a_standby_soon_notices_the_loss_of_the_leader() {
    let noticed = add_standby_and_restart_voters(DEFAULT_TIMEOUTS);
    assert!(noticed < 2 * ELECTION_TIMEOUT, "{noticed:?}");
}
